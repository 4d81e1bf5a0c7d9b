"""Turns the few steps to which a failure was shrunk (history/causes.py) into those of its story. Must not judge."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import NamedTuple

from ...checkers.analysis.timeline.timebase import move_times
from ...history.causes import CauseStep, Origin, ShrunkSteps, ToldStep
from ...util.plurals import join_names
from .clock import MOMENT_PATTERN, RunClock
from .steps import Role, Step, build_step

AFTER_S = 1e-5  # puts a line after another of the same time


class RunFinding(NamedTuple):
    """The violation in the failed run. board: the offending one."""

    sentence: str
    board: str
    at_s: float | None
    clock: RunClock


def build_shrunk_steps(
    shrunk: ShrunkSteps, finding: RunFinding, board_names: Mapping[int, str], cite: Callable[[Origin], str]
) -> list[Step]:
    """The steps, what changes and what the check cites in the time after them, and the violation.

    Their times are moved so that the rule breaks when it did in the run.
    cite: says which line of a field log a fault stands for; empty if none.
    """
    steps = _list_steps(shrunk, board_names, cite)
    broken_s = max([shrunk.get("broken_s", 0.0), *(step.last_s for step in steps)])
    later_s = 0.0
    if finding.at_s is not None and not shrunk.get("is_at_end"):  # otherwise the finding's time is not that of the end
        later_s = round(round(finding.at_s, 3) - round(broken_s, 3), 3)
    steps = _list_steps(_move_steps(shrunk, later_s, finding.clock), board_names, cite)
    boards = (finding.board,) if finding.board else ()
    sentence = _restate_sentence(shrunk, finding).removeprefix(f"{finding.board} ")  # the line begins with that name
    return [*steps, Step(Role.EVENT, broken_s + later_s, boards, sentence, "breaks the rule", is_offence=True)]


def _list_steps(shrunk: ShrunkSteps, board_names: Mapping[int, str], cite: Callable[[Origin], str]) -> list[Step]:
    told = shrunk["steps"]
    steps = [build_told_step(step, len(told) - index, cite) for index, step in enumerate(told)]
    if not told:
        text = "the boards have started, and no message has arrived"
        steps.append(Step(Role.EVENT, shrunk["ended_s"], (), text, "no message arrives"))
    if not shrunk["ending"]:
        return steps
    ended_s = max([shrunk["ended_s"], *(step.last_s for step in steps)]) + AFTER_S
    steps.append(Step(Role.EVENT, ended_s, (), shrunk["ending"], "the boards run freely"))
    proof = [replace(build_step(entry, board_names), distance=1) for entry in shrunk["proof"]]
    later = [build_told_step(step, 1, cite) for step in shrunk.get("later_steps", ())]
    later = [replace(step, at_s=max(step.first_s, ended_s + AFTER_S)) for step in later]
    return steps + sorted([*later, *proof], key=lambda step: round(step.last_s, 3))


def _move_steps(shrunk: ShrunkSteps, later_s: float, clock: RunClock) -> ShrunkSteps:
    def move(step: ToldStep) -> ToldStep:
        moved = step.copy()
        moved["at_s"], moved["action"] = step["at_s"] + later_s, clock.restate_moments(step["action"], later_s)
        moved["sent_s"] = None if step["sent_s"] is None else step["sent_s"] + later_s
        return moved

    moved = shrunk.copy()
    moved["steps"] = list(map(move, shrunk["steps"]))
    moved["later_steps"] = list(map(move, shrunk.get("later_steps", ())))
    moved["ended_s"] = shrunk["ended_s"] + later_s
    moved["proof"] = [move_times(entry, later_s) for entry in shrunk["proof"]]
    return moved


def _restate_sentence(shrunk: ShrunkSteps, finding: RunFinding) -> str:
    """The moments in a sentence are rounded, so those of the run are taken if only they differ."""
    sentence = shrunk["sentence"]
    if MOMENT_PATTERN.sub("", sentence) == MOMENT_PATTERN.sub("", finding.sentence):
        return finding.clock.restate_moments(finding.sentence)
    if finding.at_s is None or "found_s" not in shrunk:
        return sentence
    return finding.clock.restate_moments(sentence, finding.at_s - shrunk["found_s"])


def build_told_step(told: ToldStep, distance: int, cite: Callable[[Origin], str]) -> Step:
    cause = CauseStep(
        board=next(iter(told["boards"]), ""),
        at_s=told["at_s"],
        trigger=told["label"],
        fields="",
        source=next(iter(told["sources"]), ""),
        sent_s=told["sent_s"],
        is_copy=False,
        changes=told["effects"],
        is_setback=False,
        fault="",
    )
    effects = f": {told['effects']}" if told["effects"] else ""
    source = f" from {join_names(told['sources'])}" if told["sources"] else ""
    each = "each " if len(told["boards"]) > 1 else ""
    citation = cite(told["origin"]) if "origin" in told else ""
    return Step(
        Role.EVENT,
        told["at_s"],
        tuple(told["boards"]),
        each + told["action"] + source + citation + effects,
        told["label"],
        cause=cause,
        is_offence=told.get("is_offence", False),
        distance=0 if told["is_fault"] else distance,
        is_on_path=bool(effects),
        brief=told["label"] + source + effects,
    )
