"""Checks that no acknowledged write is lost.

A write to the log must stay in every log that reached its height; liveness.py checks that all voters get there. A
gossip write must stay, or be replaced by one with a greater stamp, both in the boards' events and in their answers
(ledger.py). A user's own protocol has no such log, so there the last read of each key must return the last write, or
one that may have followed it. A write is excused if it existed only on a board whose journal a fault destroyed.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from operator import or_
from typing import Any

from ..history.finding_kinds import FindingKind
from ..history.types import DELIVERY_NS, BoardEvent, Check, Operation, Outcome
from ..protocols.operations import GOSSIP_OPERATIONS
from ..util.plurals import format_count
from .analysis.holdings.store_holdings import LINEAGE_SHIFT
from .analysis.run.run import STATUS_NAMES, Run, implied_next_height
from .evidence import Findings, deadline, operation
from .gossip_store import (
    GossipItem,
    gossip_digests,
    have_same_final_digest,
    iter_board_updates,
    reconstruct_store,
    replay_updates_after_digest,
    store_at_digest,
)
from .ledger import check_reads_against_ledger

WRONG = "an acknowledged write is lost. A gossip write is exempt if all boards that had it lost their journals"
GossipStore = dict[str, GossipItem]  # by key
UpdateVersion = tuple[int, int]  # stamp, writer


def check(run: Run) -> Check:
    findings = Findings("durability", run.piece, kind=FindingKind.LOST)
    log_writes, gossip_writes = (
        [write for write in run.acknowledged(names) if run.piece.has(write.invoked_ns)]
        for names in (("put", "cas"), GOSSIP_OPERATIONS)
    )
    if run.has_log:
        _check_log_writes_survive(run, log_writes, findings)
    elif run.piece.is_last:
        _check_final_reads(run, log_writes, findings)
    lost_count = run.piece.add_up("durability.lost", _check_gossip_writes_survive(run, gossip_writes, findings))
    if "gossip" in run.manifest.examination.get("cluster", {}).get("models", ()):
        findings.count("reads_held_to_ledger", check_reads_against_ledger(run.whole, findings))
    log_count = findings.count("acknowledged_in_the_log", len(log_writes))
    gossip_count = findings.count("acknowledged_by_gossip", len(gossip_writes))
    if not (log_count or gossip_count):
        return findings.not_tested("no write was acknowledged")
    # Nothing here knows what a user's own protocol stores, or what a later write has covered up where there is no log.
    findings.can_rule_out_loss = (run.has_log or not log_count) and not (lost_count or run.plan.sources)
    summaries = [format_count(log_count, "acknowledged log write")] if run.has_log else []
    summaries += [format_count(gossip_count, "gossip write")] if gossip_count or run.has_log else []
    # Without a log, only a key's last value can be read back. An earlier write may have been lost before it.
    final_text = ""
    if log_count and not run.has_log:
        key_count = len(run.piece.add_up("durability.keys", {write.key for write in log_writes}, or_))
        final_text = (
            f"of {format_count(log_count, 'acknowledged write')}, the last on each key ({key_count}) could still be"
            " verified, and none of those is lost"
        )
    if not summaries:
        return findings.check(final_text)
    suffix = f"; {final_text}" if final_text else ""
    if lost_count:
        findings.metrics["lost_with_journals"] = lost_count
        loss_text = f"{lost_count} were lost with every journal that had them, which the fault explains"
        return findings.check(f"of {' and '.join(summaries)}, {loss_text}; no other is lost{suffix}")
    return findings.check(f"{' and '.join(summaries)} are all still there{suffix}")


def _check_log_writes_survive(run: Run, acknowledged_writes: list[Operation], findings: Findings) -> None:
    applied_by_request: dict[tuple[int, int], list[BoardEvent]] = defaultdict(list)
    applied_by_height: dict[int, dict[str, list[BoardEvent]]] = defaultdict(lambda: defaultdict(list))
    for event in run.of("applied"):
        if STATUS_NAMES.get(event.fields["status"]) != "expired":
            applied_by_request[(event.fields["client"], event.fields["request"])].append(event)
            applied_by_height[event.fields["height"]][event.board].append(event)
    voters = [board for board in run.live_boards() if run.weights[board] > 0]
    next_heights = {board: run.next_height(board) for board in voters}
    first_unreached_height = max(next_heights.values(), default=0)
    for write in acknowledged_writes:
        events = applied_by_request.get((write.client, write.request), [])
        height = events[0].fields["height"] if events else write.height
        if height is None:
            findings.open(f"no record says at which height request {write.request} was applied", write)
            continue
        if voters and not run.lacks_quorum and height >= first_unreached_height:
            if not run.piece.is_last or not _had_time_for_events_to_arrive(run, write):
                continue
            detail = f"an acknowledged {write.operation} of key {write.key!r} at height {height} vanished:"
            heights_text = ", ".join(f"{reached} on {board}" for board, reached in sorted(next_heights.items()))
            detail += f" at the end, the next height of the running voters is {heights_text}"
            findings.wrong(
                detail, write, *[max(run.boots[board][-1].events, key=implied_next_height) for board in voters]
            )
        elif not events and applied_by_height.get(height):
            _report_missing_command(run, write, height, applied_by_height[height], findings)


def _check_final_reads(run: Run, acknowledged_writes: list[Operation], findings: Findings) -> None:
    """Checks that the last read of each key returns the last acknowledged write, or one that may have replaced it."""
    last_reads = {call.key: call for call in sorted(run.acknowledged(["get"]), key=lambda call: call.invoked_ns)}
    for key in sorted({call.key for call in acknowledged_writes}):
        read = last_reads.get(key)
        read_ns = 0 if read is None else read.invoked_ns
        earlier_writes = [
            call for call in acknowledged_writes if call.key == key and (call.finished_ns or 0) <= read_ns
        ]
        if read is None or len(earlier_writes) < sum(call.key == key for call in acknowledged_writes):
            findings.open(f"no client read {key!r} after its last write")
        if read is None or not earlier_writes:
            continue
        last_write = max(earlier_writes, key=lambda call: call.invoked_ns)
        operations = (*run.past.operations, *run.history.operations)
        possible_sources = [call for call in operations if _may_have_written_result(call, read)]
        if not any(call.finished_ns is None or call.finished_ns >= last_write.invoked_ns for call in possible_sources):
            detail = f"an acknowledged {last_write.operation} of {key!r} is gone: at the end it holds {read.result!r}"
            findings.wrong(detail, last_write, operation(read, "the last read"))


def _may_have_written_result(candidate: Operation, read: Operation) -> bool:
    """Whether this operation may have written the value that was read."""
    is_write = candidate.operation in ("put", "cas") and (candidate.key, candidate.value) == (read.key, read.result)
    return is_write and candidate.outcome is not Outcome.FAIL


def _had_time_for_events_to_arrive(run: Run, write: Operation) -> bool:
    """Whether the run went on long enough after an operation for its events to arrive."""
    return (
        (run.finished or not run.piece.is_last)
        and write.finished_ns is not None
        and run.seen_ns(write.finished_ns, run.ended_ns) >= DELIVERY_NS
    )


def _report_missing_command(
    run: Run, write: Operation, height: int, applied_by_board: dict[str, list[BoardEvent]], findings: Findings
) -> None:
    """Reports an operation that is missing at its height, if some board's record of that height is complete."""
    for board, events in applied_by_board.items():
        last_event = events[-1]
        if run.life_of(last_event).whole_after(last_event.sequence):
            detail = (
                f"an acknowledged {write.operation} of key {write.key!r} is not among the commands that {board} applied"
            )
            findings.wrong(f"{detail} at height {height}", write, *events)
            return


def _check_gossip_writes_survive(run: Run, acknowledged_writes: list[Operation], findings: Findings) -> int:
    """Matches acknowledged writes with the boards' events, then looks for each on every live board at the end.

    Returns the number of writes that were lost with their journals.
    """
    lost_count = 0
    writes_by_board: dict[str, list[Operation]] = defaultdict(list)
    for write in acknowledged_writes:
        writes_by_board[write.board].append(write)
    final_stores = _reconstruct_final_stores(run)
    newest_deletes = _newest_delete_versions(run)
    # Recent writes may not have spread yet; the gossip check covers the final state as a whole.
    has_converged = have_same_final_digest(run) and not run.was_late(run.ended_ns - run.converge_ns, run.ended_ns)
    min_age_ns = DELIVERY_NS if has_converged else run.converge_ns
    is_end_undisturbed = run.finished and run.seen_ns(0, run.ended_ns) >= min_age_ns
    update_events_by_writer = _find_update_events(run)
    for board, writes in writes_by_board.items():
        update_events = update_events_by_writer[run.ids.get(board)]
        unmatched = [
            write
            for write in _find_unmatched_writes(writes, update_events)
            if _had_time_for_events_to_arrive(run, write)
        ]
        _report_unmatched_writes(run, board, unmatched, update_events, findings)
        acknowledged_pairs = {(write.key, _written_value(write)) for write in writes}
        lost_count += sum(run.lost_journal_after(board, write.invoked_ns) for write in unmatched)
        for event in run.piece.select(update_events.values()):
            if (event.fields["key"], event.fields["value"]) in acknowledged_pairs and _is_lost(run, board, event):
                lost_count += not _was_overwritten(run, event, run.ids[board])
                continue
            is_old_enough = is_end_undisturbed and run.ended_ns - event.received_ns >= min_age_ns
            if is_old_enough and (event.fields["key"], event.fields["value"]) in acknowledged_pairs:
                _check_update_survives(run, board, event, final_stores, newest_deletes, findings)
    return lost_count


def _is_lost(run: Run, writer: str, event: BoardEvent) -> bool:
    """Whether every board that is known to have had this update has lost its journal since."""
    is_wiped = run.lost_journal_after(writer, event.received_ns)
    return (is_wiped or writer in run.lost_boards) and not _has_surviving_copy(run, writer, event)


def _was_overwritten(run: Run, update: BoardEvent, writer_id: int) -> bool:
    """Whether a board has replaced this update by a newer one, before it lost its journal."""
    version = update.fields["stamp"], writer_id
    held_since_ns: dict[str, int] = {}
    for event in sorted(run.of("written", "merged"), key=lambda event: event.received_ns):
        if event.fields["key"] != update.fields["key"]:
            continue
        other_version = event.fields["stamp"], event.fields.get("writer", run.ids[event.board])
        if other_version == version:
            held_since_ns[event.board] = event.received_ns
        elif other_version > version and event.board in held_since_ns:
            wipes_ns = (boot.events[0].received_ns for boot in run.boots[event.board] if boot.lost_journal)
            if not any(held_since_ns[event.board] < at_ns <= event.received_ns for at_ns in wipes_ns):
                return True
    return False


def _newest_delete_versions(run: Run) -> dict[str, UpdateVersion]:
    """key -> (stamp, writer) of the greatest delete that any board ever had; a later write may have followed it."""
    newest: dict[str, UpdateVersion] = {}
    for board in run.boots:
        for _, key, item in iter_board_updates(run, board):
            if key is not None and item is not None and item[2].fields["value"] is None:
                newest[key] = max(newest.get(key, item[:2]), item[:2])
    return newest


def _reconstruct_final_stores(run: Run) -> dict[str, GossipStore]:
    """What each live board is known to hold: its own updates, and those of boards with the same last digest.

    The digests are needed because a merge just before a power cut is durable, while its event may be lost.
    """
    stores = {board: reconstruct_store(run, board) for board in run.live_boards()}
    last_digests = [event for board in stores for event in gossip_digests(run, board)[-1:]]
    store_by_digest: dict[Any, GossipStore] = defaultdict(dict)
    # deletes dropped by a board with that digest
    dropped_by_digest: dict[Any, dict[str, UpdateVersion]] = defaultdict(dict)
    for event in last_digests:
        shared_store, dropped_deletes = (
            store_by_digest[event.fields["digest"]],
            dropped_by_digest[event.fields["digest"]],
        )
        for key, item in store_at_digest(run, event).items():
            if key not in shared_store or shared_store[key][:2] < item[:2]:
                shared_store[key] = item
        for drop_event in run.of("forgotten"):
            if drop_event.board == event.board and drop_event.received_ns <= event.received_ns:
                version = (drop_event.fields["stamp"], drop_event.fields["writer"])
                dropped_deletes[drop_event.fields["key"]] = max(
                    dropped_deletes.get(drop_event.fields["key"], version), version
                )
    for event in last_digests:
        shared_store, dropped_deletes = (
            store_by_digest[event.fields["digest"]],
            dropped_by_digest[event.fields["digest"]],
        )
        final_store = {
            key: item
            for key, item in shared_store.items()
            if key not in dropped_deletes or item[:2] > dropped_deletes[key]
        }
        stores[event.board] = replay_updates_after_digest(run, event, final_store)
    return stores


def _written_value(write: Operation) -> str | None:
    return None if write.operation == "delete" else write.value


def _find_update_events(run: Run) -> dict[int | None, dict[tuple[int, int], BoardEvent]]:
    """A writer's id -> its updates by (number, stamp), from its own events or those of the boards that merged them."""
    update_events: dict[int | None, dict[tuple[int, int], BoardEvent]] = defaultdict(dict)
    for event in run.of("written"):
        update_events[run.ids.get(event.board)][event.fields["number"], event.fields["stamp"]] = event
    for event in run.of("merged"):
        update_events[event.fields["writer"]].setdefault((event.fields["number"], event.fields["stamp"]), event)
    return update_events


def _find_unmatched_writes(
    writes: list[Operation], update_events: dict[tuple[int, int], BoardEvent]
) -> list[Operation]:
    """The acknowledged writes that no event accounts for. Each event accounts for one write."""
    remaining_counts = Counter((event.fields["key"], event.fields["value"]) for event in update_events.values())
    unmatched = []
    for write in writes:
        key_value = (write.key, _written_value(write))
        if remaining_counts[key_value]:
            remaining_counts[key_value] -= 1
        else:
            unmatched.append(write)
    return unmatched


def _report_unmatched_writes(
    run: Run, board: str, unmatched: list[Operation], update_ids: Iterable[tuple[int, int]], findings: Findings
) -> None:
    """Reports acknowledged writes without an event, unless lost events can explain them.

    A board numbers its updates, so each gap in those numbers may hide one write. So may each event that is missing from
    its last boot.
    """
    if not unmatched or board in run.lost_boards or run.lost_journal_after(board, 0):
        return
    last_boot = run.last_boot(board)
    if last_boot is None or (run.piece.is_last and run.is_dark_at_end(board)):
        findings.open(
            f"{board} is not running, so it cannot account for"
            f" {format_count(len(unmatched), 'acknowledged gossip write')}"
        )
        return
    unreported_count = _count_unreported_updates(run, board, [number for number, _ in update_ids])
    missing_event_count = last_boot.events[-1].sequence - last_boot.trimmed.last_sequence - len(last_boot.recent_events)
    if unreported_count < len(unmatched) <= unreported_count + missing_event_count:
        findings.open(
            f"the last boot of {board} lacks {format_count(missing_event_count, 'event')}:"
            f" {format_count(len(unmatched), 'write')} may be in them"
        )
    elif len(unmatched) > unreported_count:
        write = unmatched[-1]
        detail = f"{board} acknowledged a {write.operation} of {write.key!r}, and no board ever had it:"
        detail += (
            f" {format_count(len(unmatched), 'write is', 'writes are')} missing,"
            f" and lost events can explain only {unreported_count}"
        )
        end = {"board": board, "at_s": run.ended_ns / 1e9, "note": "until the end, no board reported that write"}
        findings.wrong(detail, write, last_boot.start, context=[end], board=board)


def _count_unreported_updates(run: Run, board: str, reported_numbers: Iterable[int]) -> int:
    """The gaps in the numbers of a board's updates. Numbers from before the run, or between two lineages, are none."""
    boot_events = [event for event in run.of("boot") if event.board == board]
    numbers_at_boot = [event.fields["gossip_number"] for event in boot_events]
    old_events = (event for event in run.of("boot", "written") if event.received_ns < run.past.horizon_ns)
    old_fields = (event.fields for event in old_events if event.board == board)
    old_numbers = [fields.get("number", fields.get("gossip_number")) for fields in old_fields]
    if (first_boot := run.boots[board][0].start) is not None and run.past.horizon_ns < 0:
        old_numbers.append(first_boot.fields["gossip_number"])
    old_number = max(old_numbers, default=0)
    update_numbers = {number for number in reported_numbers if number > old_number}

    highest_by_lineage = {number >> LINEAGE_SHIFT: number for number in sorted([*update_numbers, *numbers_at_boot])}
    issued_count = 0
    for lineage, highest_number in highest_by_lineage.items():
        issued_count += max(0, highest_number - max(old_number, lineage << LINEAGE_SHIFT))
    return issued_count - len(update_numbers)


def _check_update_survives(
    run: Run,
    writer: str,
    event: BoardEvent,
    final_stores: dict[str, GossipStore],
    newest_deletes: dict[str, UpdateVersion],
    findings: Findings,
) -> None:
    """An update is lost if no board has it any more, or if a board had it and has not. Otherwise that board is late."""
    key, version = event.fields["key"], (event.fields["stamp"], run.ids[writer])

    def has_update(store: GossipStore) -> bool:
        # A delete that has replaced it is forgotten once every board has had that delete.
        return (store[key][:2] if key in store else newest_deletes.get(key, (0, 0))) >= version

    holders = [board for board, store in final_stores.items() if has_update(store)]
    board = next((board for board in final_stores if board not in holders), None)
    if board is None:
        return
    item = final_stores[board].get(key)
    kept = None if item is None else item[2]
    detail = f"an acknowledged write of {key!r} at {writer} is not on {board} at the end"
    since_ns = max(event.received_ns, run.timeline.last_recovery_ns)
    has_had_its_time = run.ended_ns - since_ns >= run.converge_ns
    is_only_missing = bool(holders) and not _has_ever_had(run, board, key, version)
    if board in run.gapped_boards:  # the event of its merge may have been lost
        findings.open(detail, event, kept)
    elif is_only_missing and has_had_its_time:
        detail = f"{board} did not get the write of {key!r} at {writer} in time; {', '.join(holders)} kept it"
        missed = deadline(since_ns, run.converge_ns, "converge_within_s")
        findings.wrong(detail, event, kept, causes=[missed], kind=FindingKind.LATE, board=board, peers=holders)
    else:
        holding = "no value" if item is None else f"only the update with stamp {item[0]} of board {item[1]}"
        end = {"board": board, "at_s": run.ended_ns / 1e9, "note": f"at the end, {key!r} has {holding}"}
        # The run has ended before the deadline only because the board claimed to have what the others have.
        kind = FindingKind.CONTRADICTION if is_only_missing else FindingKind.LOST
        findings.wrong(detail, event, kept, causes=[end], kind=kind)


def _has_ever_had(run: Run, board: str, key: str, version: UpdateVersion) -> bool:
    items = (item for _, changed_key, item in iter_board_updates(run, board) if changed_key == key)
    return any(item is not None and item[:2] >= version for item in items)


def _has_surviving_copy(run: Run, writer: str, update: BoardEvent) -> bool:
    """Whether another board had this update and did not lose its journal afterwards."""
    writer_id, stamp, number = run.ids[writer], update.fields["stamp"], update.fields["number"]
    return any(
        event.fields["stamp"] == stamp and event.fields["writer"] == writer_id and event.fields["number"] == number
        for event in run.of("merged")
        if event.board not in run.lost_boards and not run.lost_journal_after(event.board, event.received_ns)
    )
