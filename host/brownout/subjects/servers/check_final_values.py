"""Checks that after the last fault every board answers each key, and that all answer the same.

Where reads may be stale, `linearizability` and `durability` do not apply. Then this check also finds an answer that no
client has written, a `cas` that never matches, and a key that ends up empty, or with a value that an acknowledged write
has replaced.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence

from ...checkers.analysis.run.quiet_heals import find_quiet_from_ns, find_unaided_until_ns
from ...checkers.analysis.run.run import Run
from ...checkers.analysis.timeline.stretches import overlaps_of
from ...checkers.convergence import report_missed_heals
from ...checkers.evidence import Findings, deadline
from ...consistency.workloads.model import (
    WorkloadProblem,
    end_time_ns,
    find_divergence,
    ok_operations,
    possibly_applied_operations,
)
from ...history.examination import all_operations
from ...history.finding_kinds import FindingKind
from ...history.held_versions import STORE
from ...history.types import CLOSING, Check, Operation
from ...util.plurals import format_count
from .campaign import WEAK_LEVELS
from .catch_up import MARKER_KEY, find_stale_read
from .load import KEPT_KEYS, NEVER_WRITTEN, OWN_CAS_PREFIX
from .replaced_values import WRITES, ReplacedValues, answering_board

LATE_READS_NS = 500_000_000  # under load, a run goes on reading for so long after a deadline
WRONG = (
    "after the last fault, a server did not answer, or the servers did not agree on a key, within `converge_within_s`; "
    "or one answered with a value that no client had written, or ended with one that an acknowledged write had"
    " replaced; or its `cas` never matched the key's value"
)


def select_operations(operations: Iterable[Operation]) -> list[Operation]:
    """Those that lead to the final values."""
    passing_keys = {MARKER_KEY, *KEPT_KEYS}
    return [operation for operation in operations if operation.purpose != CLOSING and operation.key not in passing_keys]


def find_last_reads(operations: Sequence[Operation]) -> dict[str, dict[str, Operation]]:
    """Key -> board -> its last read of those that began after all writes had ended. An answered one is preferred."""
    last_write_ns = max((end_time_ns(write) for write in operations if write.operation in WRITES), default=0)
    reads = [read for read in operations if read.operation == "get" and read.invoked_ns >= last_write_ns]
    last_reads: dict[str, dict[str, Operation]] = defaultdict(dict)
    for read in (*reads, *ok_operations(reads, "get")):
        last_reads[read.key][read.answered or read.board] = read
    return last_reads


def find_disagreements(
    operations: Sequence[Operation], boards: Collection[str], consistency: str | None
) -> Iterator[WorkloadProblem]:
    """Yields what more time might mend: a board that has not answered a key, or two that answer it differently."""
    # Otherwise no time mends a lost write, and `durability` finds it.
    weak_operations = operations if consistency in WEAK_LEVELS else []
    acknowledged_writes = {write.key: write for write in ok_operations(weak_operations, *WRITES)}
    replaced_values = ReplacedValues(weak_operations)
    for key, reads_by_board in sorted(find_last_reads(operations).items()):
        reads = {board: read for board, read in reads_by_board.items() if board in boards}
        answers = {board: read for board, read in reads.items() if read.succeeded_ns}
        for board in sorted(reads.keys() - answers.keys()):
            yield WorkloadProblem(
                f"{board} does not answer a `get` of {key!r} at the end", (reads[board],), True, FindingKind.REFUSAL
            )
        for problem in find_divergence(answers, lambda read: read.result):
            yield WorkloadProblem(f"key {key!r}: {problem.detail}", problem.evidence, True)
        if key in acknowledged_writes and answers and all(read.result is None for read in answers.values()):
            detail = f"an acknowledged write of {key!r} is gone: at the end, no board has that key"
            yield WorkloadProblem(detail, (acknowledged_writes[key], *answers.values()), True, FindingKind.LOST)
        elif answers and len({read.result for read in answers.values()}) == 1:
            read = next(iter(answers.values()))
            # A board that is gone for good may have taken its last writes along.
            writes = [one for one in replaced_values.list_replacing_writes(read) if answering_board(one) in boards]
            if writes:
                detail = (
                    f"key {key!r} ends with {read.result!r} on every board, although {answering_board(writes[0])} had"
                    f" shown that value, and then acknowledged a write of {writes[0].value!r}"
                )
                yield WorkloadProblem(detail, (writes[0], *answers.values()), True, FindingKind.LOST)


def find_invented_values(operations: Iterable[Operation]) -> Iterator[Operation]:
    """Yields each `get`, and each `cas` that matched, whose value nobody had begun to write to its key."""
    operations = list(operations)
    writes = reversed(possibly_applied_operations(operations, *WRITES))
    first_written_ns = {(write.key, write.value): write.invoked_ns for write in writes}
    for read in ok_operations(operations, "get", "cas"):
        value = read.expected if read.operation == "cas" else read.result
        written_ns = first_written_ns.get((read.key, value))
        if value is not None and (written_ns is None or written_ns > end_time_ns(read)):
            yield read


def find_lasting_mismatches(operations: Iterable[Operation]) -> Iterator[list[Operation]]:
    """Yields the tries of each `cas` that expected what a board's own key held, and still did not match at the last."""
    tries: dict[tuple[str, str | None], list[Operation]] = defaultdict(list)
    for cas in operations:
        if cas.operation == "cas" and cas.key.startswith(OWN_CAS_PREFIX) and cas.expected != NEVER_WRITTEN:
            tries[cas.key, cas.expected].append(cas)
    return (series for series in tries.values() if series[-1].status == "mismatch")


def _check_awaited_heals(run: Run, findings: Findings) -> None:
    """Checks that no server was still behind once the run had waited for it for the whole limit."""
    for fault in run.outages_in_piece:
        is_quiet = find_quiet_from_ns(run, fault) is not None
        if not (is_quiet or fault.fault in run.further_ids) or run.timeline.mishaps_touching(fault.fault):
            continue
        from_ns = run.timeline.recovered_ns(fault)
        due_ns = run.timeline.find_deadline_ns(from_ns, run.converge_ns, ())
        is_calm = overlaps_of(run.stretches.across_standstills.of_cluster, from_ns, due_ns, run.converge_ns)
        until_ns = find_unaided_until_ns(run, fault) if is_quiet else due_ns + LATE_READS_NS
        if is_calm and (read := find_stale_read(run, from_ns, due_ns, until_ns)):
            detail = f"{read.board} still lacked a write {run.converge_ns / 1e9:g} s after {fault.fault} had ended"
            missed = deadline(due_ns - run.converge_ns, run.converge_ns, "converge_within_s")
            findings.wrong(detail, read, causes=[missed], kind=FindingKind.LATE, board=read.board)
            return


def check(run: Run) -> Check:
    findings, operations = Findings("final_values", run.piece), select_operations(all_operations(run.history))
    consistency = run.plan.workload.consistency
    if consistency in WEAK_LEVELS:  # otherwise `linearizability` finds these
        for read in find_invented_values(all_operations(run.history)):
            answer = f"matched {read.expected!r}" if read.operation == "cas" else f"answered {read.result!r}"
            findings.wrong(f"{read.answered} {answer} for {read.key!r}, which no client wrote", read)
    _check_awaited_heals(run, findings)
    report_missed_heals(run, findings, STORE)
    if not run.piece.is_last or not run.finished:
        return findings.not_tested("the run did not reach its final reads")
    if run.lacks_quorum:
        return findings.not_tested("too many voters are gone for good")
    boards = [board for board in run.live_boards() if board not in run.lost_boards]
    quiet_ns = max([run.healed_ns, *(end_time_ns(write) for write in operations if write.operation in WRITES)])
    for problem in find_disagreements(operations, boards, consistency):
        findings.overdue(
            run,
            quiet_ns,
            run.converge_ns,
            problem.detail,
            *problem.evidence,
            setting="converge_within_s",
            kind=problem.kind or FindingKind.LATE,
        )
    for tries in find_lasting_mismatches(operations):
        first, last = tries[0], tries[-1]
        held = "was missing" if last.expected is None else f"held {last.expected!r}"
        detail = f"a `cas` at {last.board} never matched, although {last.key!r} {held}, as it expected"
        findings.overdue(
            run,
            first.invoked_ns,
            run.converge_ns,
            detail,
            first,
            last,
            setting="converge_within_s",
            kind=FindingKind.REFUSAL,
        )
    key_count = findings.metrics["keys"] = len(find_last_reads(operations))
    if not key_count or not ok_operations(operations, *WRITES):
        return findings.not_tested("no write was acknowledged")
    return findings.check(
        f"in the end {format_count(len(boards), 'board')} gave the same value for each of"
        f" {format_count(key_count, 'key')}"
    )
