"""Turns the few steps to which a failure was shrunk (history/causes.py) into those of its story. Must not judge."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace

from ...history.causes import CauseStep, Origin, ShrunkSteps, ToldStep
from ...util.plurals import join_names
from .steps import Role, Step, build_step

AFTER_S = 1e-5  # puts a line after another of the same time


def build_shrunk_steps(
    shrunk: ShrunkSteps, board: str, board_names: Mapping[int, str], cite: Callable[[Origin], str]
) -> list[Step]:
    """The steps, what changes and what the check cites in the time after them, and the violation.

    board: the offending one. cite: says which line of a field log a fault stands for; empty if none.
    """
    told = shrunk["steps"]
    steps = [_build_told_step(step, len(told) - index, cite) for index, step in enumerate(told)]
    if not told:
        steps.append(Step(Role.EVENT, 0.0, (), "the boards start, and no message arrives", "no message arrives"))
    ended_s = max([shrunk["ended_s"], *(step.last_s for step in steps)]) + AFTER_S
    if shrunk["ending"]:
        steps.append(Step(Role.EVENT, ended_s, (), shrunk["ending"], "the boards run freely"))
        proof = [replace(build_step(entry, board_names), distance=1) for entry in shrunk["proof"]]
        later = [_build_told_step(step, 1, cite) for step in shrunk.get("later_steps", ())]
        later = [replace(step, at_s=max(step.first_s, ended_s + AFTER_S)) for step in later]
        steps += sorted([*later, *proof], key=lambda step: round(step.last_s, 3))
    at_s = max((step.last_s for step in steps), default=0.0) + AFTER_S
    boards = (board,) if board else ()
    sentence = shrunk["sentence"].removeprefix(f"{board} ")  # the line begins with that name
    return [*steps, Step(Role.EVENT, at_s, boards, sentence, "breaks the rule", is_offence=True)]


def _build_told_step(told: ToldStep, distance: int, cite: Callable[[Origin], str]) -> Step:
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
        distance=0 if told["is_fault"] else distance,
        is_on_path=bool(effects),
        brief=told["label"] + source + effects,
    )
