"""Checks that a board that answered the host's requests (`ask`) before an outage answers them again after it.

A board that has lost its subscription goes on publishing, so nothing else would show that it no longer takes commands.
"""

from __future__ import annotations

from functools import partial

from ....checkers.analysis.run.run import Run
from ....checkers.evidence import Findings
from ....checkers.finding import Diagnosis
from ....config.faults.kinds import kinds_where
from ....history.types import Check
from ....util.plurals import format_count
from .answers import DELIVERY
from .causes import advise, find_last_faults, join_fault_names
from .expectations import ANSWER, BoardExpectations, Expectation
from .overdue import is_proven_by, report_if_overdue
from .uptime import find_console_gaps, sorted_board_events, under_test_config

WRONG = "a board that answered requests before an outage did not answer them after it"
STATE_LOSING_KINDS = frozenset(kinds_where(lambda kind: kind.loses_sessions))
SECOND_NS = 1_000_000_000


def check(run: Run) -> Check:
    findings = Findings("still listens")
    if under_test_config(run).ask is None:
        return findings.not_tested("the campaign sends no requests (`ask`)")
    outage_count = sum(_check_answers(run, board, findings) for board in run.boards)
    findings.metrics["outages"] = outage_count
    if not outage_count:
        return findings.not_tested("no board was seen to answer a request before an outage")
    return findings.check(f"{format_count(outage_count, 'outage')}, and requests were answered again after each")


def _check_answers(run: Run, board: str, findings: Findings) -> int:
    """Returns the number of outages after which the board answered again."""
    expectations = BoardExpectations(run, board, with_answers=True)
    dropped_lines = [
        (event.received_ns - SECOND_NS, event.received_ns) for event in sorted_board_events(run, board, "unkept")
    ]
    console_gaps = sorted([*find_console_gaps(run, board), *dropped_lines])
    answered_outages, reported_until_ns = set(), 0
    for expectation in expectations.of(ANSWER):  # several channels of one outage make one finding
        assert expectation.channel is not None
        describe = partial(_describe_deafness, run, expectations, expectation)
        gaps = console_gaps if expectation.channel.is_on_console else []
        if expectation.since_ns < reported_until_ns:
            continue
        if report_if_overdue(run, expectations, expectation, describe, findings, gaps):
            reported_until_ns = expectations.span_of(expectation)[1]
        elif expectation.channel.method != DELIVERY and is_proven_by(expectations, expectation):
            answered_outages.add(expectations.timeline.find_excused_period(expectation.met_ns or 0))
    return len(answered_outages)


def _describe_deafness(run: Run, expectations: BoardExpectations, expectation: Expectation, from_ns: int) -> Diagnosis:
    board, channel = expectation.cause.board, expectation.channel
    assert channel is not None
    faults = find_last_faults(run, expectations.timeline, from_ns)
    fault_kinds, outage_text = {fault.kind for fault in faults}, join_fault_names(faults) or "an outage"
    detail = f"{board} answered no request for {expectation.timeout_ns / 1e9:g} s"
    detail += f" after {outage_text}, from {run.moment(from_ns)}"
    if channel.method != DELIVERY:
        answer_text = f"lines like {channel.example!r}" if channel.is_on_console else channel.example
        return f"{detail}: it no longer answered with {answer_text}" + advise(
            "it stops receiving when it reconnects", "set the callback and subscribe after every connect"
        )
    topic = under_test_config(run).topic_for_board(board, channel.example)
    lost_state_text = "" if STATE_LOSING_KINDS.isdisjoint(fault_kinds) else "the broker lost its sessions, and "
    return (f"{detail}: {lost_state_text}it connected again without a subscription to {topic}") + advise(
        "it subscribes once at startup", "subscribe after every connect"
    )
