"""Checks that the boards make progress after the last fault: operations succeed in time, and voters catch up.

No progress is required while faults last, since a majority may be unreachable.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from functools import cache

from ..consistency.workloads import operation_definition
from ..history.finding_kinds import FindingKind, Remedy
from ..history.held_versions import LOG, MIRROR
from ..history.manifest import MessageStorm
from ..history.types import Check, Operation, Outcome
from ..protocols.operations import GOSSIP_OPERATIONS, LOCAL_READ_OPERATIONS
from ..util.plurals import format_count, join_names
from .analysis.run.run import Run, implied_next_height
from .analysis.service.waiting import find_served_try_ns, list_tries
from .analysis.stats.interval_index import Span, duration_excluding_ns, subtract_spans
from .analysis.timeline.board_lives import NEVER_NS
from .busy_boards import report_busy_boards
from .convergence import report_missed_heals
from .dead_operations import list_undue_operations, report_dead_operations
from .evidence import Findings, deadline, step

WRONG = (
    "after the last fault, no operation succeeded within `progress_within_s` of the first attempt, or a voter did "
    "not catch up. Operations on the gossip store do not count, since a board serves them alone. Or one of your "
    "operations [was not served again](../reference/rules.md#operations-that-die), by all boards or by one. "
    "In a search, it also fails on a "
    "[storm of messages](../reference/search.md#storms)"
)
# a board answers these by itself, whatever happens to the others
SINGLE_BOARD_OPERATIONS = (*GOSSIP_OPERATIONS, *LOCAL_READ_OPERATIONS)


def check(run: Run) -> Check:
    findings = Findings("liveness", run.piece)
    if storm := run.manifest.storm:
        _report_storm(storm, findings)
        return findings.check("")
    warnings = report_dead_operations(run, findings)
    report_busy_boards(run, findings)
    return replace(_check_any_progress(run, findings), warnings=warnings)


def _check_any_progress(run: Run, findings: Findings) -> Check:
    if run.lacks_quorum:
        return findings.not_tested("faults have taken so many voters for good that no progress is due")
    has_active_fault = any(outage.until_ns is None and not run.is_lasting(outage.fault) for outage in run.outages)
    if has_active_fault and run.piece.is_last and not run.finished:
        return findings.not_tested("the run ended before its faults were healed")
    is_healed_early = bool(run.outages) and run.last_heal_ns < run.healed_ns
    if is_healed_early and not run.piece.has_faults_to_come:
        _check_progress(run, findings, run.last_heal_ns)
    metrics = dict(findings.metrics)
    if not run.piece.is_last:
        return findings.not_tested("the run is still going")
    if not (findings.invalid or findings.unknown):  # they may also have stalled since
        _check_progress(run, findings, run.healed_ns)
    findings.metrics |= metrics
    if run.has_log:
        _check_voters_caught_up(run, findings)
        _check_awaited_logs(run, findings)
    report_missed_heals(run, findings, MIRROR, *[LOG] * run.has_log)
    first_ok_s = findings.metrics.get("first_ok_after_heal_s")
    since = "the last heal" if run.outages or not run.plan.workload.operations else "the start"
    summaries = [] if first_ok_s is None else [f"an operation succeeded {first_ok_s:.2f} s after {since}"]
    summaries += ["every voter has caught up"] if run.has_log and any(run.of("decided")) else []
    return (
        findings.check(", and ".join(summaries))
        if summaries
        else findings.not_tested("no operation needed the cluster")
    )


def _report_storm(storm: MessageStorm, findings: Findings) -> None:
    board, duration_s = storm["board"], (storm["until_ns"] - storm["from_ns"]) / 1e9
    note = f"received {storm['messages']:,} messages in {duration_s:g} s"
    note += f", mostly {storm['kind']}" if "kind" in storm else ""
    evidence = {"board": board, "at_s": storm["until_ns"] / 1e9, "note": note}
    findings.wrong(f"a storm of messages ended the run: {board} {note}", evidence)


def _check_progress(run: Run, findings: Findings, since_ns: int) -> None:
    """Checks that an operation that began after `since_ns` succeeded in time."""
    ignored_operations = _list_ignored_operations(run)
    cluster_operations = [
        operation for operation in run.history.operations if operation.operation not in ignored_operations
    ]
    piece, name = run.piece, f"liveness since {since_ns}"
    operations_after_heal = [
        operation
        for operation in cluster_operations
        if operation.invoked_ns >= since_ns
        and piece.has(operation.invoked_ns)
        and (operation.answered or operation.board) not in run.lost_boards
    ]
    if not run.manifest.examination.get("is_due", True):  # otherwise it asks for each write
        operations_after_heal = select_writes(run, operations_after_heal) or operations_after_heal
    tried_count = findings.metrics["operations_after_heal"] = piece.add_up(f"{name} tried", len(operations_after_heal))
    done_count = piece.add_up(f"{name} done", sum(map(_was_decided, operations_after_heal)))
    asked = [_find_asking_span(run, operation) for operation in operations_after_heal]
    silences = subtract_spans([(since_ns, NEVER_NS)], asked)
    silences = piece.add_up(f"{name} silences", silences, lambda earlier, _own: subtract_spans(earlier, asked))
    first_tries_ns = piece.add_up(f"{name} first tries", _find_first_tries_ns(operations_after_heal), _keep_first_tries)
    has_refusals = piece.add_up(f"{name} refusals", sum(one.status == "refused" for one in operations_after_heal)) > 0
    operations_after_heal = piece.add_up(name, operations_after_heal, _keep_earliest)
    if not piece.is_last or not (cluster_operations or tried_count):
        return
    if not operations_after_heal and run.led_until_ns:
        return  # no progress is due during steps, and no client has asked since
    if not operations_after_heal and since_ns > run.last_heal_ns and run.outages:
        return  # the load ended with the campaign, and has shown progress since the heal
    if not operations_after_heal and not run.outages and since_ns > run.zero_ns:
        _check_progress(run, findings, run.zero_ns)  # without a fault, listed operations count whenever they came
        return
    if not operations_after_heal and run.manifest.runs_as_written:
        return  # a script runs as written, and the other checks say whether the boards came to agree
    if not operations_after_heal:
        findings.open("no operation was tried after the last heal", remedy=Remedy.MORE_LOAD)
        return
    decided_operations = [operation for operation in operations_after_heal if _was_decided(operation)]
    findings.metrics["operations_after_heal_done"] = done_count
    first_tried_ns = min(operation.invoked_ns for operation in operations_after_heal)
    waited_ns = run.ended_ns - first_tried_ns
    if not decided_operations:
        detail = (
            f"none of {format_count(tried_count, 'operation')} after the last heal succeeded,"
            f" in {waited_ns / 1e9:.1f} s"
        )
        last_asked_ns = silences[-1][0]
        if last_asked_ns - first_tried_ns < run.progress_ns <= waited_ns:
            findings.open(f"{detail}, but the clients soon stopped asking", remedy=Remedy.MORE_LOAD)
            return
        unasked_boards = [board for board in run.live_boards() if board not in first_tries_ns]
        if has_refusals and unasked_boards and not (run.has_log or run.plan.workload.operations):
            findings.open(f"{detail}, but no client asked {join_names(unasked_boards)}", remedy=Remedy.MORE_LOAD)
            return
        findings.overdue(
            run,
            first_tried_ns,
            run.progress_ns,
            detail,
            *operations_after_heal[:8],
            setting="progress_within_s",
            kind=FindingKind.REFUSAL,
        )
        return
    first_decided = min(decided_operations, key=lambda operation: operation.finished_ns or 0)
    first_tried_ns = min(
        (operation.invoked_ns for operation in operations_after_heal if run.was_taken(operation)),
        default=first_tried_ns,
    )
    elapsed_ns = (first_decided.finished_ns or 0) - first_tried_ns
    findings.metrics["first_ok_after_heal_s"] = round(((first_decided.finished_ns or 0) - since_ns) / 1e9, 3)
    if duration_excluding_ns(first_tried_ns, first_tried_ns + elapsed_ns, silences) > run.progress_ns:
        detail = (
            f"the first operation after the last heal succeeded only after {elapsed_ns / 1e9:.1f} s; the limit is"
            f" {run.progress_ns / 1e9:.1f} s"
        )
        # Boards may leave the work to one of them. That one could not work before a client asked it.
        server = first_decided.answered or first_decided.board
        asked_ns = first_tries_ns.get(server, first_tried_ns)
        has_served_in_time = (first_decided.finished_ns or 0) - asked_ns <= run.progress_ns
        if asked_ns == find_served_try_ns(first_decided) and has_served_in_time and not run.has_log:
            findings.open(f"{detail}, but no client had asked {server} before", first_decided, remedy=Remedy.MORE_LOAD)
            return
        findings.overdue(
            run,
            first_tried_ns,
            run.progress_ns,
            detail,
            first_decided,
            until_ns=first_decided.finished_ns,
            setting="progress_within_s",
            remedy=Remedy.RAISE_LIMIT,
        )


def _list_ignored_operations(run: Run) -> set[str]:
    """Those that show no progress, and those that say that they need more boards than are left."""
    names = set(() if run.plan.workload.model else SINGLE_BOARD_OPERATIONS)
    return names | list_undue_operations(run) if run.manifest.operation_groups else names


def _find_first_tries_ns(operations: Iterable[Operation]) -> dict[str, int]:
    """Board -> when the first of these operations, or a copy of one, was sent to it."""
    tries = (attempt for operation in operations for attempt in (*list_tries(operation), *operation.repeated))
    return {board: sent_ns for sent_ns, board in sorted(tries, reverse=True)}


def _keep_first_tries(earlier: dict[str, int], later: dict[str, int]) -> dict[str, int]:
    return later | earlier


def _find_asking_span(run: Run, operation: Operation) -> Span:
    """The time for which this operation shows that a client wanted something of the boards.

    A log keeps a request that it has taken. Other boards may lose one, so it counts for half the limit, and beyond that
    only while its client repeats it or its answer is on the way.
    """
    until_ns = operation.finished_ns or operation.invoked_ns
    if operation.finished_ns is None and run.has_log:
        until_ns = operation.invoked_ns + run.progress_ns
    if operation.finished_ns is None and len(operation.tried) > 1:
        until_ns = max(until_ns, operation.gave_up_ns or run.ended_ns)
    return operation.invoked_ns, max(until_ns, operation.invoked_ns + run.progress_ns // 2)


def _keep_earliest(earlier: list[Operation], later: list[Operation]) -> list[Operation]:
    """The first few that were tried, and the first that succeeded."""
    operations = earlier + later
    return operations[:8] + sorted(filter(_was_decided, operations[8:]), key=lambda done: done.finished_ns or 0)[:1]


def select_writes(run: Run, operations: Iterable[Operation]) -> list[Operation]:
    """Without those that found a store full, which is no stall."""
    is_write = cache(lambda name: operation_definition(run.plan.workload.model, name).is_write)
    return [
        operation
        for operation in operations
        if operation.value is not None and operation.status != "full" and is_write(operation.operation)
    ]


def _was_decided(operation: Operation) -> bool:
    """Whether the log decided the operation. A cas that found another value needed a decision too."""
    return operation.finished_ns is not None and (operation.outcome is Outcome.OK or operation.status == "mismatch")


def _check_awaited_logs(run: Run, findings: Findings) -> None:
    """Checks that the voters caught up while the run waited for that. By its end, the load has stopped."""
    outages = {outage.fault: outage for outage in run.outages}
    for missed in run.manifest.missed_heals:
        voters = [board for board in missed["boards"] if board in run.voters]
        if missed["state"] != LOG or not voters or not missed["faults"] or not outages.keys() >= {*missed["faults"]}:
            continue
        healed_ns = max(run.timeline.date_recovery(outages[fault]).latest_ns for fault in missed["faults"])
        until_ns = healed_ns + round(missed["waited_s"] * 1e9)
        others = [outage for outage in run.outages_in(healed_ns, until_ns) if outage.fault not in missed["faults"]]
        if not others and run.timeline.find_deadline_ns(healed_ns, run.progress_ns) <= until_ns:
            findings.wrong(
                f"{join_names(voters)} had not caught up with the log {missed['waited_s']:.1f} s after"
                f" {join_names(missed['faults'])}; the limit is {run.progress_ns / 1e9:g} s",
                *(outages[fault].applied for fault in missed["faults"]),
                causes=[deadline(healed_ns, run.progress_ns, "progress_within_s")],
                kind=FindingKind.LATE,
                board=voters[0],
            )


def _check_voters_caught_up(run: Run, findings: Findings) -> None:
    """Checks that at the end every running voter has all that was decided one bound earlier, or by the last heal."""
    voters = [board for board in run.voters if not run.is_dark_at_end(board)]
    cutoff_ns = max(run.healed_ns, run.ended_ns - run.progress_ns)
    target_height = run.highest(cutoff_ns)
    findings.metrics["heights"] = run.highest()
    if target_height == 0:
        return
    waited_ns = run.ended_ns - cutoff_ns
    for board in voters:
        boot = run.last_boot(board)
        reached_height = run.next_height(board)
        if reached_height >= target_height:
            continue
        detail = (
            f"{board} is at height {reached_height} at the end,"
            f" and {target_height} had been reached {waited_ns / 1e9:.1f} s before"
            if boot is not None
            else f"{board} was never heard from"
        )
        highest_event = max(boot.events, key=implied_next_height) if boot else None
        last_event = step(boot.events[-1], "its last event") if boot else None
        ahead = [event for event in run.at_height(target_height - 1, "decided") if event.board != board][:1]
        findings.overdue(
            run,
            cutoff_ns,
            run.progress_ns,
            detail,
            highest_event,
            last_event,
            context=ahead,
            setting="progress_within_s",
            board=board,
            peers=[event.board for event in ahead],
        )
