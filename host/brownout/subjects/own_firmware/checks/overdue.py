"""Reports a board that did not do again, in time, what it did before an outage."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.stats.interval_index import duration_excluding_ns
from ....checkers.evidence import Findings
from ....checkers.finding import Diagnosis
from ....history.finding_kinds import FindingKind
from .expectations import BoardExpectations, Expectation


def report_if_overdue(
    run: Run,
    expectations: BoardExpectations,
    expectation: Expectation,
    describe: Callable[[int], Diagnosis | str],
    findings: Findings,
    console_gaps: Sequence[tuple[int, int]] = (),
    note: str = "",
) -> bool:
    """Returns whether there was anything to report.

    describe: takes the time from which the board could have acted. note: what it does then, for the failure's steps.
    """
    board = expectation.cause.board
    period = expectations.find_overdue_period(expectation)
    if period is None:
        last_periods = expectations.find_undisturbed_periods(expectation)[-1:] if expectation.met_ns is None else []
        if not any(until_ns == run.ended_ns for _from_ns, until_ns in last_periods):
            return False
        detail = f"the run ended before {board} had to be back, so it is unknown whether {describe(last_periods[0][0])}"
        findings.open(detail, expectation.cause)
        return True
    evidence = {"board": board, "at_s": period[0] / 1e9} | ({"note": note} if note else {})
    if run.fair_ns(*period, board) <= expectation.timeout_ns:
        findings.open(f"{describe(period[0])}; the machine was too slow to say", evidence)
    elif duration_excluding_ns(*period, console_gaps) <= expectation.timeout_ns:
        findings.open(f"{describe(period[0])}; console lines were lost in that time", evidence)
    else:
        findings.wrong(describe(period[0]), evidence, kind=FindingKind.REFUSAL)
    return True


def is_proven_by(expectations: BoardExpectations, expectation: Expectation) -> bool:
    """Whether the board met this expectation after an outage that is known to have happened."""
    faults = expectations.timeline.find_faults(*expectations.span_of(expectation))
    return expectation.met_ns is not None and any(fault.is_proven for fault in faults)
