"""Dates the beginning and the end of a fault from its records, each as the best observation with its bounds.

A record is written some time after the change that it reports; on a busy host, hundreds of milliseconds later. Rigs
that run in real time therefore note the interval in which each change really happened, and those intervals count here.
Figures, pictures and exports use the best observation. Checks use the bound that favours the boards.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from .types import UNDONE_NS, FaultRecord, FaultStage, ObservedChange, observed_changes


class Dated(NamedTuple):
    """A moment on the run's clock: the best observation, and the bounds between which the true moment lies."""

    at_ns: int
    earliest_ns: int
    latest_ns: int

    @classmethod
    def exactly(cls, at_ns: int) -> Dated:
        return cls(at_ns, at_ns, at_ns)

    @classmethod
    def first_of(cls, moments: Iterable[Dated]) -> Dated:
        return cls(*map(min, zip(*moments, strict=True)))

    @classmethod
    def last_of(cls, moments: Iterable[Dated]) -> Dated:
        return cls(*map(max, zip(*moments, strict=True)))

    @property
    def error_ms(self) -> float:
        """How far the true moment can be from the best observation."""
        return max(self.at_ns - self.earliest_ns, self.latest_ns - self.at_ns) / 1e6


def date_change(change: ObservedChange) -> Dated:
    """A board stops at its last sign of life, where the interval begins. Any other change is dated to the middle."""
    if change.is_taken and change.stops_or_starts_board:
        return Dated(change.earliest_ns, change.earliest_ns, change.latest_ns)
    return Dated((change.earliest_ns + change.latest_ns) // 2, change.earliest_ns, change.latest_ns)


def date_beginning(records: Sequence[FaultRecord], *, is_triggered: bool) -> Dated | None:
    """When a fault first took something away; None if it was never applied.

    is_triggered: applying only arms it, as with a trap. It then begins when it has struck on all its boards.
    """
    applied = _list_stage(records, FaultStage.APPLIED)
    if not applied:
        return None
    proofs = _list_stage(records, FaultStage.PROVEN)
    if is_triggered and proofs:
        return _date_strike(proofs[-1])
    taken = [date_change(change) for change in observed_changes(records) if change.is_taken]
    return Dated.first_of(taken) if taken else Dated.exactly(applied[0].at_ns)


def _date_strike(proof: FaultRecord) -> Dated:
    cuts = [change for change in observed_changes([proof]) if change.is_taken and change.stops_or_starts_board]
    if cuts:
        return Dated.last_of(map(date_change, cuts))
    first_stops_ns = [times_ns[0] for times_ns in proof.evidence.get("off_ns", {}).values()]
    return Dated.exactly(max(first_stops_ns, default=proof.at_ns))


def date_end(records: Sequence[FaultRecord]) -> Dated | None:
    """When a fault had returned all that it took; None if it was never healed.

    A fault that restarts boards lasts until they have booted. The records show only when the host learnt of that, and
    `RunIndex.date_end` improves on it with the boards' own clocks.
    """
    healed = _list_stage(records, FaultStage.HEALED)
    if not healed:
        return None
    returns = [change for change in observed_changes(records) if not change.is_taken]
    has_restarted = any(change.stops_or_starts_board for change in returns) or _names_boot(healed[-1])
    if returns and not has_restarted:
        return Dated.last_of(map(date_change, returns))

    # In simulated time a change takes no time, and no interval is noted. A fault that is recorded as healed only after
    # a wait says when it ended: by the last of its cuts, or by the time at which it was undone.
    ends_ns = [until_ns for record in records for _, until_ns in record.evidence.get("cuts_ns", ())]
    return Dated.exactly(max(ends_ns, default=healed[-1].evidence.get(UNDONE_NS) or healed[-1].at_ns))


def _names_boot(record: FaultRecord) -> bool:
    return any(isinstance(entry, dict) and "boot" in entry for entry in record.evidence.values())


def _list_stage(records: Sequence[FaultRecord], stage: FaultStage) -> list[FaultRecord]:
    return [record for record in records if record.stage is stage]
