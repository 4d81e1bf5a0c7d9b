"""Turns the proof of a violation into steps in the order of time, and picks those that fit a screen."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import Any

from ...history.causes import CauseStep
from ...history.evidence_types import EvidenceType, evidence_type
from . import words
from .faults import FaultSpan

MAX_MERGED_SPAN_S = 0.5  # boards that did the same within this time share a step
MAX_LEADING_EFFECTS = 3  # so many restarts and copies come before other faults


class Role(Enum):
    EVENT = auto()
    OPERATION = auto()
    FAULT_START = auto()
    FAULT_END = auto()
    DEADLINE = auto()


FAULT_ROLES = (Role.FAULT_START, Role.FAULT_END)


@dataclass(frozen=True)
class Step:
    """One line of a story, and one row of its picture."""

    role: Role
    at_s: float | None  # None if the evidence has no time
    boards: tuple[str, ...]
    text: str  # what happened, without the boards
    label: str  # the same in a word or two
    until_s: float | None = None  # when an operation was answered
    answer: str = ""  # to an operation
    fault: FaultSpan | None = None
    entry: Mapping[str, Any] = field(default_factory=dict)  # the evidence; that of the first board if there are several
    is_offence: bool = False
    is_ahead: bool = False  # it shows a board that had what the offender lacked when a deadline passed
    cause: CauseStep | None = None  # if it comes from the trace of the run
    distance: int = 0  # above 0 for a step that is only on the way to the offence; the farthest is left out first
    is_on_path: bool = False  # it is one of the few traced steps that are closest to the offence
    is_aside: bool = False  # nothing shows that it matters, so it is told only if there is room
    brief: str = ""  # the text without the fields of its message, for a crowded screen

    @property
    def is_event(self) -> bool:
        """Whether a board has reported it."""
        return evidence_type(self.entry) is EvidenceType.EVENT

    @property
    def has_changes(self) -> bool:
        return bool(self.cause and self.cause["changes"])

    @property
    def is_setback(self) -> bool:
        return bool(self.cause and self.cause.get("is_setback"))

    @property
    def first_s(self) -> float:
        """For sorting. Without a time, an offence comes last and any other step first."""
        if self.at_s is None:
            return math.inf if self.is_offence else -math.inf
        return self.at_s

    @property
    def shown_s(self) -> float | None:
        """The time beside its text. An answer has the time at which it came, not that of its request."""
        return self.at_s if self.until_s is None else self.until_s

    @property
    def last_s(self) -> float:
        return self.until_s or self.first_s


def build_step(entry: Mapping[str, Any], board_names: Mapping[int, str]) -> Step:
    """The step of an entry that is no fault."""
    at_s = entry["at_s"] if isinstance(entry.get("at_s"), int | float) else None
    boards = (str(entry["board"]),) if entry.get("board") else ()
    note = str(entry.get("note") or "")
    entry_type = evidence_type(entry)
    if entry_type is EvidenceType.EVENT:
        text = "; ".join(filter(None, (words.describe_event(entry, board_names), note))).replace("; with ", ", with ")
        return Step(Role.EVENT, at_s, boards, text, words.label_event(entry), entry=entry)
    if entry_type is EvidenceType.OPERATION:
        return _build_operation_step(entry)
    if entry_type is EvidenceType.DEADLINE:
        return Step(Role.DEADLINE, at_s, (), f"{describe_limit(entry)} ran out", "deadline", entry=entry)
    text = "; ".join(filter(None, (words.describe_other(entry), note))) or "the check fails here"
    return Step(Role.EVENT, at_s, boards, text, text, entry=entry)


def describe_limit(deadline: Mapping[str, Any]) -> str:
    setting = f" ({deadline['setting']})" if "setting" in deadline else ""
    return f"the limit of {deadline['limit_s']:g} s{setting}"


def _build_operation_step(entry: Mapping[str, Any]) -> Step:
    request, answer = words.describe_request(entry), words.describe_answer(entry)
    until_s = None if entry.get("outcome") == "info" else entry.get("finished_s")
    client = f"client {entry.get('client')}, request {entry['request']}"
    if until_s is None:
        text = f"left {request} unanswered ({client})"
    else:
        height = f" at height {entry['height']}" if entry.get("height") else ""
        text = (
            f"answered {request} with {answer}{height} ({client}, after {format_elapsed(until_s - entry['invoked_s'])})"
        )
    text += f"; {entry['note']}" if entry.get("note") else ""
    boards = (str(entry.get("answered") or entry.get("board") or ""),)
    return Step(Role.OPERATION, entry["invoked_s"], boards, text, request, until_s, answer, entry=entry)


def format_elapsed(seconds: float) -> str:
    return f"{seconds * 1000:.0f} ms" if seconds < 1 else f"{seconds:.1f} s"


def build_fault_steps(span: FaultSpan, until_s: float) -> list[Step]:
    """The start of a fault, and its end if that came by then."""
    if span.takes_power:
        start_text, end_text = f"lost power ({span.name})", f"had power again ({span.id})"
    else:
        start_text, end_text = f"{span.name} began{': ' * bool(span.targets)}{span.targets}", f"{span.name} ended"
    boards = span.boards if span.takes_power else ()
    steps = [Step(Role.FAULT_START, span.from_s, boards, start_text, span.name, fault=span)]
    if span.until_s is not None and span.until_s <= until_s:
        steps.append(Step(Role.FAULT_END, span.until_s, boards, end_text, f"{span.id} ends", fault=span))
    return steps


def order_steps(steps: Sequence[Step]) -> list[Step]:
    """Sorts steps by time, and makes one of those in which several boards did the same."""
    ordered: list[Step] = []
    for step in sorted(steps, key=lambda step: (step.last_s, step.is_offence)):
        twins = (index for index, earlier in enumerate(ordered) if _are_twins(earlier, step))
        if (index := next(twins, None)) is None:
            ordered.append(step)
        else:
            boards = tuple(sorted({*ordered[index].boards, *step.boards}, key=lambda name: (len(name), name)))
            ordered[index] = replace(ordered[index], boards=boards)
    return ordered


def _are_twins(earlier: Step, later: Step) -> bool:
    if earlier.text != later.text or earlier.role is not later.role or earlier.is_offence or later.is_offence:
        return False
    return abs((later.at_s or 0) - (earlier.at_s or 0)) <= MAX_MERGED_SPAN_S


def select_steps(steps: Sequence[Step], count: int) -> list[Step]:
    """At most so many of the steps, in their order."""
    return [steps[index] for index in sorted(rank_steps(steps)[:count])]


def rank_steps(steps: Sequence[Step]) -> list[int]:
    """Their indexes, the most important first."""
    all_indexes = list(reversed(range(len(steps))))
    latest_first = [index for index in all_indexes if not steps[index].is_aside]
    proof = [index for index in latest_first if steps[index].role not in FAULT_ROLES and not steps[index].distance]
    # One request without an answer says as much as several.
    unanswered = [index for index in proof if steps[index].role is Role.OPERATION and steps[index].until_s is None]
    on_the_way = sorted((index for index in latest_first if steps[index].distance), key=lambda i: steps[i].distance)
    effects = [index for index in on_the_way if steps[index].fault and steps[index].has_changes]
    path = [index for index in on_the_way if steps[index].is_on_path]
    # Faults that kept messages from the boards on the path come before the others.
    exposing = [index for index in on_the_way if steps[index].role is Role.FAULT_START]
    starts = [*exposing, *(index for index in latest_first if steps[index].role is Role.FAULT_START)]
    by_importance = [
        *(index for index in latest_first if steps[index].is_offence),
        *find_contradicted_step(steps),
        *(index for index in proof if steps[index].cause),
        *(index for index in (*effects[:1], *path[:1]) if steps[index].is_setback),
        *starts[:1],
        *(index for index in path if index in effects),
        *(index for index in effects[:1] if len(effects) <= MAX_LEADING_EFFECTS),
        *(index for index in proof if index not in unanswered[:-1]),
        *path[:1],
        *effects[:1],
        *exposing,
        *effects[:MAX_LEADING_EFFECTS],
        *starts,
        *effects,
        *(index for index in on_the_way if steps[index].fault),
        *path,
        *(index for index in latest_first if index not in unanswered),
        *(index for index in all_indexes if steps[index].is_aside),
        *unanswered,
    ]
    return list(dict.fromkeys(by_importance))


def find_contradicted_step(steps: Sequence[Step]) -> list[int]:
    """Its index: the last answer before an offending request was sent, or else the first step of the proof."""
    indexes = [index for index, step in enumerate(steps) if not (step.fault or step.cause or step.is_offence)]
    indexes = [index for index in indexes if not steps[index].is_aside]
    request = next((step for step in steps if step.is_offence and step.role is Role.OPERATION), None)
    answered = [index for index in indexes if request and (steps[index].until_s or math.inf) <= request.first_s]
    return answered[-1:] or indexes[:1]
