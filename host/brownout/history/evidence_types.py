"""The five types of evidence that a finding can have, as they are stored in verdict.json."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Any, NotRequired, TypedDict, cast

# These say nothing about the run itself.
TYPE_KEY, OFFENCE_KEY, CHANGE_KEY = MARK_KEYS = ("evidence_type", "is_offence", "is_change")


class EvidenceType(StrEnum):
    EVENT = "event"
    OPERATION = "operation"
    FAULT = "fault"
    DEADLINE = "deadline"
    NOTE = "note"


class _Marks(TypedDict, total=False):
    evidence_type: str  # earlier releases did not store it
    note: str
    is_offence: bool  # this step breaks the rule, although it need not be the last one


class EventEvidence(_Marks):
    """What a board reported. The event's own fields are further keys."""

    board: str
    boot: int
    sequence: int
    step: str  # the kind of event
    at_s: float


class OperationEvidence(_Marks):
    """A client's request and its answer, with the fields of `Operation`."""

    client: int
    request: int
    operation: str
    key: str
    value: str | None
    board: str
    status: str | None
    result: str | None
    height: int | None
    invoked_s: float
    finished_s: float | None
    outcome: str
    answered: NotRequired[str]  # the board that replied, if another was asked
    expected: NotRequired[str]


class FaultEvidence(_Marks):
    """One stage in the life of a fault."""

    fault: str
    kind: str
    stage: str
    boards: list[str]
    at_s: float
    evidence: dict[str, object]


class DeadlineEvidence(_Marks):
    """The end of a time limit."""

    limit_s: float
    at_s: float
    setting: NotRequired[str]  # the campaign's key that sets it


class NoteEvidence(_Marks, total=False):
    """Anything else that a check has seen. It may have further keys."""

    board: str
    at_s: float
    is_change: bool  # the note only says how a step has changed the board's observation


Evidence = EventEvidence | OperationEvidence | FaultEvidence | DeadlineEvidence | NoteEvidence


def evidence_type(entry: Mapping[str, Any]) -> EvidenceType:
    """A check may give any mapping as evidence. Until it is stored, only its keys tell its type."""
    if entry.get(TYPE_KEY) in tuple(EvidenceType):
        return EvidenceType(entry[TYPE_KEY])
    if "step" in entry:
        return EvidenceType.EVENT
    if "request" in entry and "invoked_s" in entry:
        return EvidenceType.OPERATION
    if "fault" in entry and "stage" in entry:
        return EvidenceType.FAULT
    return EvidenceType.DEADLINE if entry.keys() - {"setting"} == {"limit_s", "at_s"} else EvidenceType.NOTE


def with_types(entries: Iterable[Mapping[str, Any]]) -> list[Evidence]:
    """Returns copies that name their type."""
    return [cast("Evidence", {**entry, TYPE_KEY: str(evidence_type(entry))}) for entry in map(dict, entries)]


def evidence_time_s(entry: Mapping[str, Any]) -> float:
    """0 if it has no time."""
    return float(entry.get("at_s") or entry.get("finished_s") or entry.get("invoked_s") or 0.0)


def acting_board(entry: Mapping[str, Any]) -> str:
    """The board that took this step or gave this answer; empty if there is none."""
    is_operation = evidence_type(entry) is EvidenceType.OPERATION
    return str((is_operation and entry.get("answered")) or entry.get("board") or "")


def find_offending_board(entries: Iterable[Mapping[str, Any]]) -> str:
    """The board of the entry that is marked as the offence, or else that of the latest one."""

    def rank(entry: Mapping[str, Any]) -> tuple[bool, float]:
        return bool(entry.get(OFFENCE_KEY)), 0.0 if isinstance(entry.get("at_s"), str) else evidence_time_s(entry)

    offence = max(filter(acting_board, entries), key=rank, default=None)
    return "" if offence is None else acting_board(offence)
