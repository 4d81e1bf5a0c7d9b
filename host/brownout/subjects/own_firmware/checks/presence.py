"""Checks that a board whose last will said "offline" says "online" again, so that others do not take it for dead.

This is expected only of a board that has published something else to the topic of its will before. Likewise a
board that has published retained configuration has to do that again when the broker has lost it.
"""

from __future__ import annotations

from functools import partial

from ....checkers.analysis.run.run import Run
from ....checkers.evidence import Findings
from ....checkers.finding import Diagnosis
from ....history.types import Check
from ....util.plurals import format_count, format_times
from .causes import advise
from .expectations import CONFIGURATION, ONLINE, BoardExpectations, Expectation
from .overdue import report_if_overdue

WRONG = "a board was back, but its last will remained its status, or the broker stayed without its configuration"


def check(run: Run) -> Check:
    findings = Findings("presence")
    met_count = 0
    republished_causes = set()
    for board in run.boards:
        expectations = BoardExpectations(run, board)
        for expectation in expectations.of(ONLINE):
            report_if_overdue(run, expectations, expectation, partial(_describe_absence, run, expectation), findings)
            met_count += expectation.met_ns is not None
        reported_causes = set()  # one finding for all topics
        for expectation in expectations.of(CONFIGURATION):
            cause, describe = (board, expectation.since_ns), partial(_describe_lost_configuration, run, expectation)
            if cause not in reported_causes and report_if_overdue(run, expectations, expectation, describe, findings):
                reported_causes.add(cause)
            elif expectation.met_ns is not None:
                republished_causes.add(cause)
    findings.metrics["wills"] = met_count
    if not (met_count or republished_causes):
        return findings.not_tested("no last will replaced a status that a board had published")
    wills_text = f"{format_count(met_count, 'last will')}, each replaced by the board's own status"
    count_text = format_times(len(republished_causes))
    configuration_text = f"retained configuration was lost {count_text}, and published again"
    return findings.check("; ".join([wills_text] * bool(met_count) + [configuration_text] * bool(republished_causes)))


def _describe_lost_configuration(run: Run, expectation: Expectation, from_ns: int) -> Diagnosis:
    return (
        f"{expectation.cause.board} did not publish its retained {expectation.topic} again for"
        f" {expectation.timeout_ns / 1e9:g} s after the broker had lost it, from {run.moment(from_ns)}"
    ) + advise("it publishes its configuration once at startup", "publish it after every connect")


def _describe_absence(run: Run, expectation: Expectation, from_ns: int) -> Diagnosis:
    will = expectation.cause
    is_late_will = from_ns == expectation.since_ns
    cause = (
        "its client identifier changes, so the will of an old connection comes after the new status"
        if is_late_will
        else "it publishes its status once at startup"
    )
    return (
        f"{will.board} stayed {will.fields['text']!r} on {will.fields['topic']} for {expectation.timeout_ns / 1e9:g} s"
        f" while it was connected, from {run.moment(from_ns)}"
    ) + advise(cause, "keep one client identifier" if is_late_will else "publish it after every connect")
