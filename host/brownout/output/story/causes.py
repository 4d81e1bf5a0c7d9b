"""Turns the causes of a violation (history/causes.py) into steps of its story. Must not judge."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import cast

from ...config.faults.kinds import kind_named
from ...errors import UsageError
from ...history.causes import CAUSES_FILE, Causes, CauseStep
from ...history.evidence_types import CHANGE_KEY
from ...history.integrity import read_json_object
from .clock import RunClock
from .faults import ROUNDING_S, FaultSpan
from .steps import Role, Step, build_step

MAX_NAMED_FAULTS = 8  # more are only counted
SAME_STEP_S = 0.0011  # a board dates its events in whole milliseconds


def read_causes(folder: Path | None) -> Causes | None:
    """A story can do without them, so a damaged file counts as none."""
    if folder is not None and (folder / CAUSES_FILE).exists():
        with suppress(UsageError):
            document = read_json_object(folder, CAUSES_FILE)
            return cast("Causes", document) if document.keys() >= Causes.__required_keys__ else None
    return None


def describe_enough_faults(spans: Sequence[FaultSpan], causes: Causes) -> str:
    """`it also fails with only 3 of its 57 faults: split f01 f04, reset f02`. Empty if none could be left out."""
    if "enough" not in causes:
        return ""
    enough = [span for span in spans if span.id in causes["enough"]]
    if all(span in enough for span in spans if span.from_s <= causes["at_s"]):
        return ""
    if any(span.from_s > causes["at_s"] for span in enough):
        return ""  # those only bring the violation to light
    if not enough:
        return "it also fails without any of its faults"
    counts = Counter(span.kind.replace("_", " ") for span in enough)
    counted = ", ".join(f"{count} {kind}" for kind, count in counts.items())
    listed = list_ids_by_kind(enough) if len(enough) <= MAX_NAMED_FAULTS else counted
    return f"it also fails with only {len(enough)} of its {len(spans)} faults: {listed}"


def list_ids_by_kind(spans: Sequence[FaultSpan]) -> str:
    """`reset f02, split f01 f04`. The rarest kind comes first, since a screen may cut the list short."""
    ids_by_kind: dict[str, list[str]] = {}
    for span in dict.fromkeys(spans):
        ids_by_kind.setdefault(span.kind.replace("_", " "), []).append(span.id)
    fewest_first = sorted(ids_by_kind.items(), key=lambda pair: len(pair[1]))
    return ", ".join(" ".join((kind, *ids)) for kind, ids in fewest_first)


def tell_fault(span: FaultSpan, causes: Causes | None, board: str, until_s: float, clock: RunClock) -> Step:
    """One step for a fault: what it did to a board, or else where and when it acted. board: the offending one."""
    if causes is not None and (step := _tell_effect(span, causes, board)):
        return step
    text = ": ".join(filter(None, (span.name, span.targets)))
    if span.until_s is not None and span.until_s <= until_s + SAME_STEP_S:
        text += f", until {clock.format(span.until_s)}"
    step = Step(Role.FAULT_START, span.from_s, (), text, span.name, fault=span)
    if causes is None:
        return step
    exposing_ids = causes.get("exposing", [])
    return replace(
        step,
        text="; ".join(filter(None, (text, causes.get("losses", {}).get(span.id)))),
        distance=1 + exposing_ids.index(span.id) if span.id in exposing_ids else 0,
        is_aside=kind_named(span.kind).makes_copies,  # none of its copies is on the way to the offence
    )


def _tell_effect(span: FaultSpan, causes: Causes, board: str) -> Step | None:
    """The boot or the copy that says most of what the fault did; None if it led to neither."""

    def rank(effect: CauseStep) -> tuple[bool, ...]:
        is_close = effect == causes["offence"] or effect in causes["path"]
        return is_close, bool(effect["changes"]), effect["board"] == board

    effect = max((one for one in causes["effects"] if one["fault"] == span.id), key=rank, default=None)
    if effect is None:
        return None
    return replace(_build_step(effect, span), distance=1 + causes["effects"].index(effect))


def add_path(steps: Sequence[Step], causes: Causes) -> list[Step]:
    """Adds what boards handled on the way, and puts their values in place of their digests."""
    story_steps = list(steps)
    if values := causes["values"]:
        story_steps = [step for step in story_steps if step.is_event or "digest" not in step.entry]
        story_steps += [
            Step(Role.EVENT, causes["at_s"], (board,), f"had {text}", text) for board, text in values.items()
        ]
    # The network's random noise makes copies too, and those belong to no fault.
    noise = [effect for effect in causes["effects"] if effect["is_copy"] and effect["changes"] and not effect["fault"]]
    for distance, cause in enumerate((causes["offence"], *noise[:1], *causes["path"])):
        if cause is not None and not any(step.cause == cause and step.is_on_path for step in story_steps):
            own_step = next((step for step in story_steps if step.cause == cause), _build_step(cause, None))
            story_steps = [step for step in story_steps if step is not own_step]
            story_steps.append(replace(own_step, distance=distance, is_on_path=True))
    if loss := causes.get("random_loss"):
        label = f"missed {loss['trigger']}"
        text = f"missed {_describe_message(loss)} from {loss['source']}, its last random loss"
        story_steps.append(Step(Role.EVENT, loss["at_s"], (loss["board"],), text, label, is_aside=True))
    return _merge_offence(_merge_restarts(story_steps), causes["offence"])


def build_last_changes(causes: Causes, board_names: Mapping[int, str]) -> list[Step]:
    """What the failing boards last reported. On a crowded screen, the earliest of these are left out first."""
    entries = causes.get("last_changes", [])
    steps = (build_step(entry, board_names) for entry in entries)
    return [replace(step, distance=len(entries) - index, is_on_path=True) for index, step in enumerate(steps)]


def _merge_restarts(steps: list[Step]) -> list[Step]:
    """A proof may have the very report that shows what a restart changed. The two become one step."""
    for restart in [step for step in steps if step.cause and not step.cause["trigger"]]:
        reports = (step for step in steps if step.entry.get("step") == "observed" and step.boards == restart.boards)
        if report := next((step for step in reports if abs(step.first_s - restart.first_s) <= ROUNDING_S), None):
            steps = [step for step in steps if step is not restart and step is not report]
            steps.append(replace(restart, is_offence=report.is_offence, entry=report.entry, distance=0))
    return steps


def _merge_offence(steps: list[Step], cause: CauseStep | None) -> list[Step]:
    """The check and the trace both tell the violating step. The trace's account goes first, or replaces a mere note."""
    offence = next((step for step in steps if step.is_offence), None)
    if cause is None or offence is None or abs(offence.first_s - cause["at_s"]) > SAME_STEP_S:
        return steps
    traced = next(step for step in steps if step.cause == cause)
    others = [step for step in steps if step is not offence and step is not traced]
    if offence.entry.get(CHANGE_KEY):
        return [*others, replace(traced, is_offence=True, entry=offence.entry, distance=0)]
    return [*others, replace(traced, at_s=offence.at_s, distance=0), offence]


def _describe_message(cause: CauseStep) -> str:
    return cause["trigger"] + (f"({cause['fields']})" if cause["fields"] else "")


def _build_step(cause: CauseStep, span: FaultSpan | None) -> Step:
    if not cause["trigger"]:
        others = f" of {len(span.boards)} boards" if span and len(span.boards) > 1 else ""
        text = brief = label = f"restarted ({span.name}{others})" if span else "restarted"
    else:
        message, label = _describe_message(cause), f"on {cause['trigger']}"
        origin = f" from {cause['source']}" if cause["source"] else ""
        origin += f", after {cause['parted_by']} had come between them" if cause.get("parted_by") else ""
        text, brief = f"on {message}{origin}", label + origin
        if cause["is_copy"]:
            copy = f"a copy ({cause['fault']})" if cause["fault"] else "a copy"
            label = f"{copy} of {cause['trigger']}"
            origin = f", sent by {cause['source']} at {cause['sent_s']:.3f} s"
            text, brief = f"on {copy} of {message}{origin}", f"on {label}{origin}"
    text, brief = (": ".join(filter(None, (head, cause["changes"]))) for head in (text, brief))
    return Step(Role.EVENT, cause["at_s"], (cause["board"],), text, label, fault=span, cause=cause, brief=brief)
