"""Checks clients' results against the model that the campaign names: a counter, a set, a log, and so on.

The models in consistency/workloads/ find the problems. This module decides whether boards had enough time to converge.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from ..consistency.workloads import MODELS
from ..consistency.workloads.model import STRONG, WorkloadModel, end_time_ns, ok_operations, reads_after_last_write
from ..execution.survivors import doubt_lost_answers
from ..history.finding_kinds import FindingKind
from ..history.stored_plan import StoredPlan
from ..history.types import Check, History, Operation
from ..util.plurals import format_count
from .analysis.run.run import Run
from .analysis.timeline.stretches import overlaps_of
from .evidence import Findings


def checkable_model(history: History) -> WorkloadModel | None:
    """The campaign's model, if it has its own judge. Registers have none: register.py and durability.py check them."""
    workload = StoredPlan.of(history).workload
    model = MODELS.get(workload.model or "")
    if model is None or model.check is None:
        return None
    consistency_level = workload.consistency
    return replace(model, check=partial(model.check, level=consistency_level)) if consistency_level else model


def check(run: Run) -> Check:
    model = checkable_model(run.history)
    assert model is not None and model.check is not None, "asked for where there is one"
    findings = Findings(model.name)
    run = run.whole  # the closing examination's answers count too
    operations = doubt_lost_answers(run.history.operations, run.lost_boards if model.converges else ())
    write_name, *read_names = (spec.name for spec in model.operations)
    quiet_since_ns = max(
        [run.healed_ns, *(end_time_ns(operation) for operation in operations if operation.operation == write_name)]
    )
    for problem in model.check(operations):
        if problem.may_resolve:
            until_ns = max(map(end_time_ns, problem.evidence))
            findings.overdue(
                run,
                quiet_since_ns,
                run.converge_ns,
                problem.detail,
                *problem.evidence,
                until_ns=until_ns,
                setting="converge_within_s",
                kind=problem.kind or FindingKind.LATE,
            )
        else:
            findings.wrong(problem.detail, *problem.evidence, kind=problem.kind)
    if model.converges and STRONG in model.levels and run.has_examination and not findings.invalid:
        _check_every_stretch(run, model, operations, findings)
    answers = ok_operations(operations, write_name, *read_names)
    if model.converges and answers:
        final_reads = reads_after_last_write(operations, write_name, read_names[0])
        if unread_boards := [board for board in run.live_boards() if board not in final_reads]:
            findings.open(f"{', '.join(unread_boards)} answered no read after the last {write_name}")
    findings.metrics["answers"] = len(answers)
    if not answers:
        return findings.not_tested("no operation was answered")
    return findings.check(
        f"{format_count(len(answers), 'answer is', 'answers are')} consistent with the model {model.name}"
    )


def _check_every_stretch(run: Run, model: WorkloadModel, operations: Sequence[Operation], findings: Findings) -> None:
    """Once no fault has touched any board for the time to converge, a read must include all that is that old.

    So each such read is judged as a strongly consistent one that began that much earlier. The others are left out.
    """
    assert model.check is not None
    limit_ns, read_name = run.converge_ns, model.operations[1].name
    stretches = overlaps_of(run.stretches.across_standstills.of_cluster, run.zero_ns, run.healed_ns)
    deadlines = list(run.timeline.iter_deadlines(stretches, limit_ns))
    earlier_reads = [
        (replace(read, invoked_ns=run.timeline.find_limit_start_ns(read.invoked_ns, limit_ns)), read)
        for read in ok_operations(operations, read_name)
        if any(due_ns <= read.invoked_ns < until_ns for _, due_ns, until_ns in deadlines)
    ]
    if not earlier_reads:
        return
    true_reads = {id(earlier): read for earlier, read in earlier_reads}
    writes = [operation for operation in operations if operation.operation != read_name]
    for problem in model.check([*writes, *(earlier for earlier, _ in earlier_reads)], level=STRONG):
        if not problem.may_resolve:
            evidence = [true_reads.get(id(operation), operation) for operation in problem.evidence]
            reason = (
                f"no fault had touched any board for {limit_ns / 1e9:g} s, so it had to show every write of that age"
            )
            findings.wrong(f"{problem.detail}; {reason}", *evidence, kind=FindingKind.STALE)
            return
