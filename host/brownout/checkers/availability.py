"""Checks that the share of operations that succeed, even during faults, is at least the campaign's `availability`.

An operation succeeds only if the first board that was asked answered it.
"""

from __future__ import annotations

from ..history.finding_kinds import FindingKind
from ..history.types import Check, Operation, Outcome
from ..util.plurals import format_count
from .analysis.run.run import Run
from .evidence import Findings

WRONG = "the share of operations that succeeded without a retry at another board is below the campaign's `availability`"


def check(run: Run) -> Check:
    findings = Findings("availability")
    operations = [
        operation for operation in run.history.operations if run.is_before_further_round(operation.invoked_ns)
    ]
    required_fraction = run.plan.workload.availability
    timeout_ns = int(run.plan.workload.operation_timeout_s * 1e9)
    failed = [operation for operation in operations if not _has_succeeded(operation)]

    def is_excused(operation: Operation) -> bool:
        """Whether it got no answer in time while the machine was too busy, or because the run ended first."""
        until_ns = operation.invoked_ns + timeout_ns
        was_host_late = run.was_late(operation.invoked_ns, until_ns)
        if len(operation.tried) > 1:  # its first attempt timed out before the run ended
            return was_host_late
        return operation.finished_ns is None and (was_host_late or until_ns > run.ended_ns)

    unexcused = [operation for operation in failed if not is_excused(operation)]
    success_count = len(operations) - len(failed)
    findings.metrics["share"] = round(success_count / len(operations), 4) if operations else None
    detail = (
        f"{success_count} of {format_count(len(operations), 'operation')} succeeded;"
        f" {required_fraction * 100:g}% have to"
    )
    if len(operations) - len(unexcused) < required_fraction * len(operations):
        findings.wrong(detail, *unexcused, kind=FindingKind.REFUSAL)
    elif success_count < required_fraction * len(operations):
        findings.open(f"{detail}; {run.reserve}", *failed)
    if not operations:
        return findings.not_tested("there were no operations")
    return findings.check(detail)


def _has_succeeded(operation: Operation) -> bool:
    return (operation.outcome is Outcome.OK or operation.status == "mismatch") and len(operation.tried) <= 1
