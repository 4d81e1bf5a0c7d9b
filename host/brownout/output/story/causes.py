"""Turns the causes of a violation (history/causes.py) into steps of its story. Must not judge."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import cast

from ...errors import UsageError
from ...history.causes import CAUSES_FILE, Causes, CauseStep
from ...history.evidence_types import CHANGE_KEY
from ...history.folder import read_json_object
from .faults import FaultSpan
from .steps import Role, Step

SAME_STEP_S = 0.0011  # a board dates its events in whole milliseconds


def read_causes(folder: Path | None) -> Causes | None:
    """A story can do without them, so a damaged file counts as none."""
    if folder is not None and (folder / CAUSES_FILE).exists():
        with suppress(UsageError):
            document = read_json_object(folder, CAUSES_FILE)
            return cast("Causes", document) if document.keys() >= Causes.__required_keys__ else None
    return None


def tell_fault(span: FaultSpan, effects: Sequence[CauseStep], board: str, until_s: float) -> Step:
    """One step for a fault: what it did to a board, or else where and when it acted. board: the offending one."""
    own_effects = [effect for effect in effects if effect["fault"] == span.id]
    if effect := max(own_effects, key=lambda one: (bool(one["changes"]), one["board"] == board), default=None):
        return replace(_build_step(effect, span), distance=1 + effects.index(effect))
    has_ended = span.until_s is not None and span.until_s <= until_s + SAME_STEP_S
    text = ": ".join(filter(None, (span.name, span.targets))) + (f", until {span.until_s:.3f} s" if has_ended else "")
    return Step(Role.FAULT_START, span.from_s, (), text, span.name, fault=span)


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
        is_needless = distance and cause and cause["fault"] and cause["fault"] not in causes["faults"]
        if cause is not None and not is_needless and all(step.cause != cause for step in story_steps):
            story_steps.append(replace(_build_step(cause, None), distance=distance))
    return _merge_offence(story_steps, causes["offence"])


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


def _build_step(cause: CauseStep, span: FaultSpan | None) -> Step:
    if not cause["trigger"]:
        others = f" of {len(span.boards)} boards" if span and len(span.boards) > 1 else ""
        text = label = f"restarted ({span.name}{others})" if span else "restarted"
    else:
        message = cause["trigger"] + (f"({cause['fields']})" if cause["fields"] else "")
        label, text = f"on {cause['trigger']}", f"on {message}" + (f" from {cause['source']}" * bool(cause["source"]))
        if cause["is_copy"]:
            copy = f"a copy ({cause['fault']})" if cause["fault"] else "a copy"
            label = f"{copy} of {cause['trigger']}"
            text = f"on {copy} of {message}, sent by {cause['source']} at {cause['sent_s']:.3f} s"
    text = ": ".join(filter(None, (text, cause["changes"])))
    return Step(Role.EVENT, cause["at_s"], (cause["board"],), text, label, fault=span, cause=cause)
