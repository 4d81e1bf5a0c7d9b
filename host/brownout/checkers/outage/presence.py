"""Checks that a board whose last will said "offline" says "online" again, so that others do not take it for dead.

This is expected only of a board that has published something else to the topic of its will before.
"""

from __future__ import annotations

from functools import partial

from ...history.types import Check
from ..analysis.expectations import ONLINE, BoardExpectations, Expectation
from ..analysis.run import Run
from ..evidence import Findings
from .overdue import report_if_overdue

WRONG = "a board was back, but its last will remained the last word on its status topic"


def check(run: Run) -> Check:
    findings = Findings("presence")
    met_count = 0
    for board in run.boards:
        expectations = BoardExpectations(run, board)
        for expectation in expectations.of(ONLINE):
            report_if_overdue(run, expectations, expectation, partial(_describe_absence, run, expectation), findings)
            met_count += expectation.met_ns is not None
    findings.metrics["wills"] = met_count
    if not met_count:
        return findings.not_tested("no last will replaced a status that a board had published")
    return findings.check(
        f"{met_count} last will{'' if met_count == 1 else 's'}, each replaced by the board's own status"
    )


def _describe_absence(run: Run, expectation: Expectation, from_ns: int) -> str:
    will = expectation.cause
    is_late_will = from_ns == expectation.since_ns
    cause = (
        "its client identifier changes, so the will of an old connection comes after the new status"
        if is_late_will
        else "it publishes its status once at startup, not after every connect"
    )
    return (
        f"{will.board} stayed {will.fields['text']!r} on {will.fields['topic']} for {expectation.timeout_ns / 1e9:g} s"
        f" while it was connected, from {run.moment(from_ns)}; usual cause: {cause}"
    )
