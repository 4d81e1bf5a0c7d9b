"""Holds the reads of the gossip store to a ledger of its updates. This is part of the check `durability`.

A board stores an update before it acknowledges or reports it. From then on, and through any reboot, it may answer a
read only with that update or a newer one. In this example the last answer breaks the rule:

    b2: write k = "old"      b1: delete k      b1 restarts      b1: read k -> "old"

convergence.py sees to it that an acknowledged update reaches the other boards, which then owe the same. The ledger says
which of two updates is the newer. It keeps a few values for each key, and is carried from piece to piece.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from ..config.faults.kinds import BYZANTINE_KINDS, kinds_where
from ..history.finding_kinds import FindingKind
from ..history.piece import STATE_PREFIX
from ..history.types import BoardEvent, Operation, Outcome
from ..protocols.operations import GOSSIP_OPERATIONS
from .analysis.run.run import Run
from .analysis.timeline.stretches import overlaps_of
from .evidence import Findings, step
from .gossip_store import GossipItem, iter_board_updates

LEDGER_KEY = f"{STATE_PREFIX}durability.ledger"
MAX_VALUES = 64  # for each key; a read of an older value is for the check `answers`
LOSS_REPORT_NS = 10_000_000_000  # a board may answer this long before its report of a lost journal arrives
JOURNAL_HARMING_KINDS = kinds_where(lambda kind: bool(kind.journal_effect) or kind.damages_flash)
Version = tuple[int, int]  # stamp, writer
Value = str | None  # None for a deletion


@dataclass(frozen=True)
class KeyLedger:
    """versions: value -> its newest version. unplaced: values that a board may have taken, though no event says so."""

    versions: Mapping[Value, Version] = field(default_factory=dict)
    unplaced: tuple[Value, ...] = ()


def check_reads_against_ledger(run: Run, findings: Findings) -> int:
    """Returns the number of reads that were held to an update."""
    if run.stretches.is_excused(None, causes=BYZANTINE_KINDS):  # a malicious board may forge updates
        return 0
    ledger = _update_ledger(run)
    reads_by_board: dict[str, list[Operation]] = defaultdict(list)
    for read in run.history.operations:
        if read.operation == "read" and read.outcome is Outcome.OK and run.piece.has(read.finished_ns):
            reads_by_board[read.answered or read.board].append(read)
    wipes_ns = [boot.began_ns for boots in run.boots.values() for boot in boots if boot.lost_journal]
    wipes_ns += [run.past.horizon_ns] if run.past.wiped_boards else []
    judged_count = 0
    for board, reads in reads_by_board.items():
        for read, (stamp, writer, event) in _iter_stored_updates(run, board, reads):
            if event.fields["value"] is not None or not _may_be_revived(run, read, wipes_ns):
                judged_count += 1
                if _is_older(ledger[read.key], read.result, (stamp, writer)):
                    _report_lost_update(run, read, event, findings)
    return judged_count


def _may_be_revived(run: Run, read: Operation, wipes_ns: list[int]) -> bool:
    """A board that has lost its journal can bring back a key whose deletion all others have forgotten.

    Repairs drop that key again, once the whole cluster has had its time to converge.
    """
    last_wipe_ns = max((at_ns for at_ns in wipes_ns if at_ns <= (read.finished_ns or 0) + LOSS_REPORT_NS), default=None)
    if last_wipe_ns is None:
        return False
    stretches = overlaps_of(run.stretches.across_standstills.of_cluster, last_wipe_ns, read.invoked_ns)
    return not any(run.timeline.iter_deadlines(stretches, run.converge_ns))


def _update_ledger(run: Run) -> dict[str, KeyLedger]:
    """The ledger of the earlier pieces, with all that this one knows."""
    earlier: Mapping[str, KeyLedger] = run.piece.earlier_totals.get(LEDGER_KEY, {})
    versions = defaultdict(dict, {key: dict(entry.versions) for key, entry in earlier.items()})
    unplaced = defaultdict(list, {key: list(entry.unplaced) for key, entry in earlier.items()})
    last_reported_ns: dict[tuple[str, Value, int], int] = {}  # by key, value and writer
    for board in run.boots:
        for event, key, item in iter_board_updates(run, board):
            if key is not None and item is not None:
                value = event.fields["value"]
                versions[key][value] = max(item[:2], versions[key].get(value, item[:2]))
                update = key, value, item[1]
                last_reported_ns[update] = max(event.received_ns, last_reported_ns.get(update, 0))
    for write in run.history.operations:
        if write.operation in GOSSIP_OPERATIONS and write.outcome is not Outcome.FAIL:
            reported_ns = last_reported_ns.get((write.key, write.value, run.ids.get(write.board, 0)), -1)
            if reported_ns < write.invoked_ns and _may_have_left_no_trace(run, write):
                unplaced[write.key] += [write.value] * (write.value not in unplaced[write.key])
    ledger = {key: _trim(versions[key], unplaced[key]) for key in list(versions)}
    if not run.piece.is_last:
        run.piece.totals.setdefault(LEDGER_KEY, ledger)
    return ledger


def _may_have_left_no_trace(run: Run, write: Operation) -> bool:
    """Whether the board ran when it was asked, and events of that boot from then on may be missing."""
    until_ns = write.finished_ns or write.gave_up_ns or run.ended_ns
    if any(mishap.is_break for mishap in run.timeline.mishaps_between(write.invoked_ns, until_ns)):
        return True
    uptimes = run.timeline.uptimes.get(write.board, [])
    for uptime, next_uptime in zip(uptimes, [*uptimes[1:], None], strict=False):
        # A boot that has ended at an unknown time may have run until the next one.
        ran_until_ns = uptime.until_ns if uptime.is_end_known or next_uptime is None else next_uptime.from_ns
        if uptime.from_ns <= until_ns and write.invoked_ns <= ran_until_ns:
            has_reported_since = run.times.happened_ns(uptime.boot.events[-1]) > until_ns
            if not (has_reported_since and uptime.boot.is_whole):
                return True
    return False


def _trim(versions: Mapping[Value, Version], unplaced: list[Value]) -> KeyLedger:
    """Deletions stay in any case."""
    newest = sorted(versions, key=lambda value: (value is None, versions[value]))[-MAX_VALUES:]
    recent = sorted(unplaced, key=lambda value: value is None)[-MAX_VALUES:]
    return KeyLedger({value: versions[value] for value in newest}, tuple(recent))


def _iter_stored_updates(run: Run, board: str, reads: list[Operation]) -> Iterator[tuple[Operation, GossipItem]]:
    """Yields each read with the newest update of its key that the board had stored, and had no excuse for losing."""
    losses_ns: list[int] = []
    stored_by_key: dict[str, list[GossipItem]] = defaultdict(list)
    for event, key, item in iter_board_updates(run, board):
        if key is None or item is None:
            losses_ns.append(event.received_ns)
        else:
            stored_by_key[key].append(item)
    for stored in stored_by_key.values():
        stored.sort(key=lambda item: item[2].received_ns)
    for read in reads:
        stored = stored_by_key[read.key]
        known_count = bisect_right(stored, read.invoked_ns, key=lambda item: item[2].received_ns)
        if not known_count:
            continue
        item, until_ns = stored[known_count - 1], read.finished_ns or run.ended_ns
        from_ns = min(item[2].received_ns, run.times.happened_ns(item[2]))
        has_lost_journal = any(from_ns <= at_ns <= until_ns + LOSS_REPORT_NS for at_ns in losses_ns)
        if not has_lost_journal and not run.stretches.is_excused(board, from_ns, until_ns, JOURNAL_HARMING_KINDS):
            yield read, item


def _is_older(ledger: KeyLedger, result: Value, version: Version) -> bool:
    """Whether that result surely comes from before that version. A key that was never deleted began without a value."""
    result_version = ledger.versions.get(result, (-1, 0) if result is None else None)
    return result_version is not None and result_version < version and result not in ledger.unplaced


def _report_lost_update(run: Run, read: Operation, event: BoardEvent, findings: Findings) -> None:
    value = event.fields["value"]
    update = "its deletion" if value is None else f"the newer value {value!r}"
    findings.wrong(
        f"{event.board} answered read of {read.key!r} with {read.result!r}, although it had stored {update} at"
        f" {run.moment(event.received_ns)}",
        step(event, "what it had stored"),
        read,
        kind=FindingKind.LOST,
    )
