"""Checks mirror.py: all boards converge to the merge of all updates, and no increment is lost.

The evidence is the boards' events about their own and merged updates, the clients' answers, and the final reads. An
update that was in flight during a power cut may or may not count. Losing an update is not a violation if its only copy
was in a journal that a fault destroyed.
"""

import hashlib
from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any

from brownout import (
    CLOCK_ERROR_NS,
    BoardEvent,
    Check,
    FindingKind,
    Findings,
    Operation,
    Outcome,
    Run,
    SpreadMeter,
    build_mirror_holdings,
    check_convergence,
    check_every_stretch,
    last_boot_digests,
)
from brownout_node.core import codec

from .check_mirror_answers import check_answers

PLACE = 110
COUNTER, ELEMENT, REGISTER = range(3)  # the field `type` of the event `mirrored`
MIN_PROPAGATION_NS = 2_000_000_000  # a read this soon after an update may miss it
Dot = tuple[int, int]
ROW_TYPE_BY_EVENT = {"incremented": COUNTER, "added": ELEMENT, "assigned": REGISTER}
WRITE_OPERATIONS = ("increment", "add", "remove", "assign")


@dataclass
class RecordedUpdates:
    """The recorded updates. rows: by dot. by_request: (client, request) -> the first event of that request."""

    rows: dict[Dot, tuple[Any, ...]] = field(default_factory=dict)
    origin_events: dict[Dot, BoardEvent] = field(default_factory=dict)
    mirrored_dots: set[Dot] = field(default_factory=set)
    last_merges: dict[str, BoardEvent] = field(default_factory=dict)  # by board
    removal_events: dict[Dot, BoardEvent] = field(default_factory=dict)
    by_request: dict[tuple[int, int], BoardEvent] = field(default_factory=dict)


def check(run: Run) -> Check:
    findings = Findings("mirror")
    updates = _collect_updates(run, findings)
    _check_applied_once(run.whole, findings)
    _check_acknowledged_writes_happened(run, updates, findings)
    check_answers(run, findings)
    if overfull := _overfull_boards(run):
        description = (
            f"{2 * run.option('mirror', 'rows')} rows, and accept no more from others until something is removed"
        )
        findings.open(f"{', '.join(overfull)} hold {description}")
        return findings.check("")
    if any(run.by_kind.get(kind) for kind in (*ROW_TYPE_BY_EVENT, "mirrored")):
        digest = check_convergence(run, findings, "mirror", (*ROW_TYPE_BY_EVENT, "removed"), "hold something else than")
        if digest is not None:
            _check_digest_matches_merge(run, updates, digest, findings)
        if not findings.invalid and (holdings := build_mirror_holdings(run, run.timeline)) is not None:
            check_every_stretch(run, findings, SpreadMeter(holdings, run.timeline, run.ended_ns))
    counter_count = _check_counters(run, updates, findings)
    _check_sets(run, updates, findings)
    _check_registers(run, updates, findings)
    findings.metrics["updates"] = len(updates.origin_events)
    findings.metrics["increments_acknowledged"] = len(run.acknowledged(("increment",)))
    converged_after_s = findings.metrics.get("converged_after_s")
    if converged_after_s is None:
        return findings.not_tested("nothing was written")
    return findings.check(
        f"all boards converged {converged_after_s:.2f} s after the last change or heal;"
        f" {counter_count} counters hold every increment"
    )


def _collect_updates(run: Run, findings: Findings) -> RecordedUpdates:
    updates = RecordedUpdates()
    for event in run.of("incremented", "added", "assigned", "mirrored", "removed"):
        fields = event.fields
        dot = (fields["line"], fields["number"])
        if event.kind == "removed":
            updates.removal_events[dot] = event
        elif event.kind == "mirrored":
            _check_own_update_was_kept(run, updates, dot, event, findings)
            updates.mirrored_dots.add(dot)
            updates.last_merges[event.board] = event
            updates.rows[dot] = (*dot, fields["type"], fields["key"], fields["value"], fields["a"], fields["b"])
        else:
            updates.rows[dot] = _row_from_event(event, dot)
            updates.origin_events[dot] = event
        if event.kind != "mirrored":
            updates.by_request.setdefault((fields["client"], fields["request"]), event)
    return updates


def _check_own_update_was_kept(
    run: Run, updates: RecordedUpdates, dot: Dot, merge: BoardEvent, findings: Findings
) -> None:
    """Checks that a board does not get an update back from another that it had made itself, with the same journal."""
    origin = updates.origin_events.get(dot)
    if origin is not None and origin.board == merge.board and run.has_examination:
        boots = run.boots[merge.board][run.life_of(origin).order + 1 : run.life_of(merge).order + 1]
        if not any(boot.lost_journal for boot in boots):
            findings.wrong(
                f"{merge.board} lost its own update of {origin.fields['key']!r}, and got it back",
                origin,
                merge,
                kind=FindingKind.LOST,
            )


def _check_acknowledged_writes_happened(run: Run, updates: RecordedUpdates, findings: Findings) -> None:
    """Checks that a board has reported each write that it acknowledged. A later write may hide it from all reads."""
    for write in run.acknowledged(("assign", "add")) if run.has_examination else ():
        if (write.client, write.request) in updates.by_request or write.finished_ns is None:
            continue
        for boot in run.boots.get(write.answered or write.board, ()):
            has_answered = boot.events[0].received_ns <= write.invoked_ns
            has_gone_on = run.times.happened_ns(boot.events[-1]) > write.finished_ns + CLOCK_ERROR_NS
            if has_answered and has_gone_on and boot.is_whole and not boot.left_out:
                findings.wrong(
                    f"{boot.board} acknowledged {write.operation} of {write.key!r}, but did not do it",
                    write,
                    kind=FindingKind.LOST,
                )
                return


def _check_applied_once(run: Run, findings: Findings) -> None:
    """Checks that no write is applied twice. The closing examination sends each one twice.

    A repeat that a campaign lists may reach a board that cannot know the request.
    """
    repeated = {(operation.client, operation.request) for operation in run.history.operations if operation.repeated}
    first_events: dict[tuple[int, int, str], BoardEvent] = {}
    for event in run.of(*ROW_TYPE_BY_EVENT, "removed"):
        client, request = event.fields["client"], event.fields["request"]
        earlier = first_events.setdefault((client, request, event.kind), event)
        is_same_boot = (earlier.board, earlier.boot) == (event.board, event.boot)
        is_further_row = event.kind == "removed" and is_same_boot and earlier.now_ms == event.now_ms
        if earlier is not event and not is_further_row and (is_same_boot or (client, request) not in repeated):
            findings.wrong(f"{event.board} carried out request {request} of client {client} twice", earlier, event)


def _row_from_event(event: BoardEvent, dot: Dot) -> tuple[Any, ...]:
    """Returns the row as the board stores it."""
    fields = event.fields
    if event.kind == "incremented":
        return (*dot, COUNTER, fields["key"], None, fields["added"], fields["taken"])
    if event.kind == "added":
        return (*dot, ELEMENT, fields["key"], fields["value"], 0, 0)
    return (*dot, REGISTER, fields["key"], fields["value"], fields["stamp"], 0)


def _overfull_boards(run: Run) -> list[str]:
    """If boards differ, returns those with twice their limit of rows, which accept no more from others."""
    last_digests = {board: last_boot_digests(run, board, "mirror")[-1:] for board in run.live_boards()}
    if len({event.fields["digest"] for digests in last_digests.values() for event in digests}) < 2:
        return []
    max_rows = 2 * run.option("mirror", "rows")
    return [board for board, digests in last_digests.items() if digests and digests[0].fields["count"] >= max_rows]


def _is_lost_with_journal(run: Run, updates: RecordedUpdates, dot: Dot) -> bool:
    """Whether only a board that later lost its journal had the update. A merged later dot of its line is a copy."""
    event = updates.origin_events.get(dot)
    if event is None or any(origin_id == dot[0] and number >= dot[1] for origin_id, number in updates.mirrored_dots):
        return False
    return _was_wiped_after(run, event)


def _was_wiped_after(run: Run, event: BoardEvent) -> bool:
    """Whether the board that reported the event later lost its journal."""
    boots = run.boots[event.board]
    return any(boot.lost_journal for boot in boots[run.life_of(event).order + 1 :])


def _may_row_reappear(run: Run, updates: RecordedUpdates, dot: Dot) -> bool:
    """Whether the row was dropped by a board that later lost its journal. Others may not have seen the removal."""
    event = updates.removal_events.get(dot)
    return event is not None and _was_wiped_after(run, event)


def _unreported_writes(run: Run, updates: RecordedUpdates) -> list[Operation]:
    """Returns the writes that may have taken effect but that no board reported."""
    return [
        operation
        for operation in run.history.operations
        if operation.operation in WRITE_OPERATIONS
        and operation.outcome is not Outcome.FAIL
        and (operation.client, operation.request) not in updates.by_request
    ]


# The merge of all updates.


def _check_digest_matches_merge(run: Run, updates: RecordedUpdates, digest: object, findings: Findings) -> None:
    """Compares the boards' digest with that of the merge of all updates, if every update is known."""
    unreported = _unreported_writes(run, updates)
    uncertain_dots = [
        dot for dot in updates.rows if _is_lost_with_journal(run, updates, dot) or _may_row_reappear(run, updates, dot)
    ]
    findings.metrics["updates_untold"] = len(unreported)
    findings.metrics["updates_lost_with_a_journal"] = len(uncertain_dots)
    if unreported or uncertain_dots or run.history.gaps or _has_changed_since_digest(run):
        return
    rows = _merge_updates(updates)
    hash_xor = 0
    for row in rows:
        hash_xor ^= int.from_bytes(hashlib.sha256(codec.pack("uuukvuu", row)).digest()[:8], "big")
    findings.metrics["rows"] = len(rows)
    if hash_xor.to_bytes(8, "big").hex() != digest:
        last_digests = [last_boot_digests(run, board, "mirror")[-1] for board in run.live_boards()]
        findings.wrong(
            f"all boards hold the same, but not the {len(rows)} rows that result from all updates", *last_digests
        )


def _has_changed_since_digest(run: Run) -> bool:
    """Whether a running board reported a change after its last digest, too late to report a new digest."""
    last_digests = {board: last_boot_digests(run, board, "mirror")[-1] for board in run.live_boards()}
    return any(
        event.board in last_digests
        and (event.boot, event.sequence) > (last_digests[event.board].boot, last_digests[event.board].sequence)
        and run.seen_ns(event.received_ns, run.ended_ns) < run.converge_ns
        for event in run.of(*ROW_TYPE_BY_EVENT, "removed", "mirrored")
    )


def _merge_updates(updates: RecordedUpdates) -> list[tuple[Any, ...]]:
    """Returns the rows that remain after all updates, using only the rules of the types and not the sync protocol."""
    counters: dict[tuple[int, str], tuple[Any, ...]] = {}
    registers: dict[str, tuple[Any, ...]] = {}
    elements = []
    for dot, row in sorted(updates.rows.items()):
        origin_id, _, kind, key = row[:4]
        if kind == COUNTER:
            counters[origin_id, key] = row  # sorted: the highest number comes last
        elif kind == ELEMENT:
            if dot not in updates.removal_events:
                elements.append(row)
        elif key not in registers or (registers[key][5], registers[key][0]) < (row[5], origin_id):
            registers[key] = row
    return [*counters.values(), *registers.values(), *elements]


# Final reads.


def _last_reads(run: Run, operation_name: str) -> dict[str, Operation]:
    """Returns each key's last successful read that began after the last heal."""
    reads: dict[str, Operation] = {}
    for operation in run.history.operations:
        if (
            operation.operation == operation_name
            and operation.outcome is Outcome.OK
            and operation.invoked_ns >= run.healed_ns
        ):
            reads[operation.key] = operation
    return reads


def _had_time_to_propagate(run: Run, updates: RecordedUpdates, since_ns: int | None, read: Operation) -> bool:
    """Whether an update made at `since_ns` had time to reach every board before the read.

    Updates that a fault kept from some boards reach them by periodic sync, so the time counts from the last heal. Under
    load a sync can take many periods, so a board that merged more after the read gets the whole time to converge.
    """
    if since_ns is None:
        return False
    allowed_ns = max(MIN_PROPAGATION_NS, 2_000_000 * run.setting("sync_period_ms"))
    last_merge = updates.last_merges.get(read.answered or read.board)
    if last_merge is not None and run.life_of(last_merge).done_ns(last_merge) > read.invoked_ns:
        allowed_ns = max(allowed_ns, run.converge_ns)
    return run.seen_ns(max(since_ns, run.healed_ns), read.invoked_ns) >= allowed_ns


def _check_counters(run: Run, updates: RecordedUpdates, findings: Findings) -> int:
    """Checks that counters include all acknowledged increments, and any of those in doubt. Returns the number read."""
    by_key: dict[str, list[Operation]] = defaultdict(list)
    for operation in run.history.operations:
        if operation.operation == "increment" and operation.outcome is not Outcome.FAIL:
            by_key[operation.key].append(operation)
    lost_dots = {dot for dot in updates.origin_events if _is_lost_with_journal(run, updates, dot)}
    reads = _last_reads(run, "count")
    for key, read in reads.items():
        lower_bound = upper_bound = 0
        for operation in by_key[key]:
            event = updates.by_request.get((operation.client, operation.request))
            amount = int(operation.value or 0)
            is_lost = event is not None and (event.fields["line"], event.fields["number"]) in lost_dots
            maybe_wiped = event is None and any(boot.lost_journal for boot in run.boots.get(operation.board, ()))
            is_certain = (
                operation.outcome is Outcome.OK
                and _had_time_to_propagate(run, updates, operation.finished_ns, read)
                and not is_lost
                and not maybe_wiped
            )
            lower_bound += amount if is_certain or amount < 0 else 0
            upper_bound += amount if is_certain or amount > 0 else 0
        if not lower_bound <= int(read.result or 0) <= upper_bound:
            description = f"the acknowledged increments and those in doubt add up to {lower_bound} to {upper_bound}"
            findings.wrong(f"counter {key!r} is {read.result} at the end; {description}", read, *by_key[key][-8:])
    return len(reads)


def _check_sets(run: Run, updates: RecordedUpdates, findings: Findings) -> None:
    """Checks that a set holds an element exactly if at least one add of it was not removed."""
    in_doubt = {(operation.key, operation.value) for operation in _unreported_writes(run, updates)}
    adds: dict[tuple[str, str], list[Dot]] = defaultdict(list)
    for dot, row in updates.rows.items():
        if row[2] == ELEMENT:
            adds[row[3], row[4]].append(dot)
    for key, read in _last_reads(run, "members").items():
        members = (read.result or "").split()
        if read.height != len(members):
            continue  # the answer was truncated
        for (set_key, element), dots in sorted(adds.items()):
            events = [updates.origin_events[dot] for dot in dots if dot in updates.origin_events]
            events += [updates.removal_events[dot] for dot in dots if dot in updates.removal_events]
            is_recent = not all(_had_time_to_propagate(run, updates, event.received_ns, read) for event in events)
            if (
                set_key != key
                or (key, element) in in_doubt
                or is_recent
                or any(_is_lost_with_journal(run, updates, dot) for dot in dots)
            ):
                continue
            if any(_may_row_reappear(run, updates, dot) for dot in dots):
                continue
            live_dots = [dot for dot in dots if dot not in updates.removal_events]
            if bool(live_dots) != (element in members):
                membership = "not in" if live_dots else "in"
                reason = "nobody removed it" if live_dots else "every add of it was removed"
                last_events = sorted(events, key=lambda event: event.received_ns)[-6:]
                findings.wrong(
                    f"{element!r} is {membership} the set {key!r} at the end, though {reason}", read, *last_events
                )


def _check_registers(run: Run, updates: RecordedUpdates, findings: Findings) -> None:
    """Checks that each register holds the value with the latest stamp."""
    keys_in_doubt = {operation.key for operation in _unreported_writes(run, updates) if operation.operation == "assign"}
    assigned: dict[str, list[Dot]] = defaultdict(list)
    for dot, row in updates.rows.items():
        if row[2] == REGISTER:
            assigned[row[3]].append(dot)
    for key, read in _last_reads(run, "recall").items():
        dots = assigned.get(key, [])
        events = [updates.origin_events[dot] for dot in dots if dot in updates.origin_events]
        is_recent = not all(_had_time_to_propagate(run, updates, event.received_ns, read) for event in events)
        if (
            key in keys_in_doubt
            or is_recent
            or len(events) < len(dots)
            or any(_is_lost_with_journal(run, updates, dot) for dot in dots)
        ):
            continue
        latest = max(events, key=lambda event: (event.fields["stamp"], event.fields["line"]), default=None)
        value = None if latest is None else latest.fields["value"]
        if read.result != value:
            detail = f"register {key!r} is {read.result!r} at the end; the last value assigned was {value!r}"
            findings.wrong(detail, read, latest)
