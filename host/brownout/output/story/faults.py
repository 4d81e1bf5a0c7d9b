"""Finds the fault that came before a violation, and says how the two are related in time. Must not judge."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ...checkers.analysis.run.first_violation import describe_affected_boards
from ...config.faults.kinds import KINDS, OFF_WHEN_TRIGGERED, POWERS_OFF
from ...history.evidence_types import EvidenceType, evidence_type
from ...history.fault_dates import date_beginning, date_end
from ...history.manifest import Manifest
from ...history.types import FaultStage, History

ROUNDING_S = 1e-6  # of the times in evidence; a limit that began with a fault's end did not begin during it
MIN_LINGERING_S = 1.0  # a shorter fault leaves a board nothing to get over
MAX_CAUSE_AGE_S = 60.0  # a fault on the offending board is preferred to later ones on others only for so long


@dataclass(frozen=True)
class FaultSpan:
    """A fault that was applied. Times are seconds of the campaign; until_s is None if it was never undone."""

    id: str
    kind: str
    boards: tuple[str, ...]
    targets: str  # the boards in words, such as the sides of a split
    from_s: float
    until_s: float | None

    @property
    def takes_power(self) -> bool:
        return self.kind in KINDS and KINDS[self.kind].power_effect in (POWERS_OFF, OFF_WHEN_TRIGGERED)

    @property
    def restarts_boards(self) -> bool:
        return self.kind in KINDS and bool(KINDS[self.kind].power_effect)

    @property
    def name(self) -> str:
        return f"{self.id} {self.kind.replace('_', ' ')}"

    def is_active_at(self, at_s: float) -> bool:
        return self.from_s <= at_s and (self.until_s is None or at_s < self.until_s)

    def relate_to(self, at_s: float) -> str:
        """`0.1 s after f03 cut (b4) ended`, or `during f04 split (b1 b2 / b3)`."""
        label = f"{self.name} ({self.targets})" if self.targets else self.name
        if self.until_s is None or at_s < self.until_s - ROUNDING_S:
            return f"during {label}"
        elapsed = "right" if at_s - self.until_s < 0.05 else f"{at_s - self.until_s:.1f} s"
        if self.takes_power and len(self.boards) == 1:
            return f"{elapsed} after the power of {self.boards[0]} returned ({self.name})"
        return f"{elapsed} after {label} ended"


def list_fault_spans(history: History) -> list[FaultSpan]:
    """The faults that took effect, by their start. history: needs no events."""
    zero_ns, planned_faults = history.manifest.get("began_ns", 0), history.planned_faults()
    spans = []
    for fault_id, records in history.fault_records().items():
        by_stage = {record.stage: record for record in records}
        if (start := by_stage.get(FaultStage.APPLIED)) is None:
            continue
        # A trap, or a cut within a write, is applied when it is armed. Its proof says when it has fired.
        is_triggered = start.kind in KINDS and KINDS[start.kind].power_effect == OFF_WHEN_TRIGGERED
        beginning, end = date_beginning(records, is_triggered=is_triggered), date_end(records)
        if beginning is None or (is_triggered and FaultStage.PROVEN not in by_stage):
            continue
        until_s = None if end is None else (max(beginning.at_ns, end.at_ns) - zero_ns) / 1e9
        board_count = len(Manifest.of(history).roster)
        targets = describe_affected_boards(planned_faults.get(fault_id, {}), start.boards, board_count)
        if kinds := planned_faults.get(fault_id, {}).get("parameters", {}).get("kinds"):
            targets = f"{' '.join(kinds)}, {targets}".removesuffix(", ")
        spans.append(FaultSpan(fault_id, start.kind, start.boards, targets, (beginning.at_ns - zero_ns) / 1e9, until_s))
    return sorted(spans, key=lambda span: span.from_s)


def list_cited_spans(proof: Sequence[Mapping[str, Any]]) -> list[FaultSpan]:
    """For a run that consists of trials, and so has no faults of its own: those whose start and end a proof has."""
    entries = {(entry["fault"], entry["stage"]): entry for entry in proof if evidence_type(entry) is EvidenceType.FAULT}
    return [
        FaultSpan(fault_id, start["kind"], tuple(start["boards"]), "", start["at_s"], end["at_s"])
        for (fault_id, stage), start in entries.items()
        if stage == FaultStage.APPLIED and (end := entries.get((fault_id, FaultStage.HEALED)))
    ]


def find_fault_before(
    spans: Sequence[FaultSpan], at_s: float, board: str, boards: Collection[str], has_rebooted: bool
) -> FaultSpan | None:
    """The fault that most likely brought the violation about; None if none had begun.

    board: the one that broke the rule. boards: all in the proof. has_rebooted: the proof spans a boot of that board.
    """

    board_count = max((len(span.boards) for span in spans), default=0)

    def rank(span: FaultSpan) -> tuple[bool, bool, bool, float, float]:
        last_s = at_s if span.until_s is None else min(at_s, span.until_s)
        is_recent = at_s - last_s < MAX_CAUSE_AGE_S
        # A board needs about as long to get over its own fault as that lasted. This outweighs a later fault on all.
        is_own = board in span.boards and len(span.boards) < board_count and last_s - span.from_s >= MIN_LINGERING_S
        return (
            has_rebooted and span.restarts_boards and board in span.boards,
            is_recent and (board in span.boards or not span.boards),
            is_recent and not set(boards).isdisjoint(span.boards),
            last_s + (last_s - span.from_s) * is_own,
            span.from_s,
        )

    return max((span for span in spans if span.from_s <= at_s + 2 * ROUNDING_S), key=rank, default=None)
