"""Checks that a board has its subscriptions again after an outage, and answers the host's requests (`ask`) again.

A board that has lost its subscription goes on publishing, so nothing else would show that it no longer takes commands.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from functools import partial

from ....checkers.analysis.run.run import Run
from ....checkers.evidence import Findings
from ....checkers.finding import Diagnosis
from ....config.faults.kinds import kinds_where
from ....history.types import Check
from ....util.plurals import format_count, join_names
from .answers import DELIVERY
from .causes import advise, find_last_faults, join_fault_names
from .expectations import ANSWER, SUBSCRIPTIONS, BoardExpectations, Expectation
from .overdue import is_proven_by, report_if_overdue
from .uptime import find_console_gaps, sorted_board_events, under_test_config

WRONG = "a board worked again after an outage, but without a subscription that it had, or without answering requests"
NO_ANSWERS = "no board was seen to answer a request before an outage"
RENEWALS_KEY = "renewals"  # among the metrics: the outages after which a board had its subscriptions again
MAX_NAMED_TOPICS = 3
STATE_LOSING_KINDS = frozenset(kinds_where(lambda kind: kind.loses_sessions))
SECOND_NS = 1_000_000_000


def check(run: Run) -> Check:
    findings = Findings("still listens")
    has_requests = under_test_config(run).ask is not None
    answered_count = renewal_count = 0
    for board in run.boards:
        expectations = BoardExpectations(run, board, with_answers=has_requests)
        deaf_from_ns = _check_subscriptions(run, board, expectations, findings)
        renewal_count += _count_renewals(expectations)
        answered_count += _check_answers(run, board, expectations, deaf_from_ns, findings)
    findings.metrics |= {"outages": answered_count, RENEWALS_KEY: renewal_count}
    if answered_count:
        return findings.check(f"{format_count(answered_count, 'outage')}, and requests were answered again after each")
    if renewal_count:
        return findings.check(f"{format_count(renewal_count, 'outage')}, and no subscription was missing after any")
    return findings.not_tested(NO_ANSWERS if has_requests else "no outage met a subscription, and there is no `ask`")


def _check_subscriptions(run: Run, board: str, expectations: BoardExpectations, findings: Findings) -> list[int]:
    """Returns the times of the logins for which it has reported a missing subscription."""
    works_ns = [event.received_ns for event in sorted_board_events(run, board, "works")]
    deaf_from_ns = []
    for expectation in expectations.of(SUBSCRIPTIONS):
        from_ns, until_ns = expectations.span_of(expectation)

        # A board that hangs or crashes before it subscribes is for other checks.
        has_worked = bisect_left(works_ns, from_ns) < bisect_left(works_ns, until_ns)
        if not (expectation.missing_topics and has_worked):
            continue
        describe = partial(_describe_missing_subscriptions, run, expectations, expectation)
        note = f"is connected without a subscription to {_name_topics(expectation.missing_topics)}"
        if report_if_overdue(run, expectations, expectation, describe, findings, note=note):
            deaf_from_ns.append(from_ns)
    return deaf_from_ns


def _count_renewals(expectations: BoardExpectations) -> int:
    timeline = expectations.timeline
    outages = {
        timeline.find_excused_period(expectation.since_ns)
        for expectation in expectations.of(SUBSCRIPTIONS)
        if not expectation.missing_topics
    }
    faults_by_outage = (timeline.find_faults(outage.from_ns, outage.until_ns) for outage in outages if outage)
    return sum(any(fault.is_proven for fault in faults) for faults in faults_by_outage)


def _name_topics(topics: Sequence[str]) -> str:
    others = [f"{len(topics) - MAX_NAMED_TOPICS} more"] if len(topics) > MAX_NAMED_TOPICS else []
    return join_names([*topics[:MAX_NAMED_TOPICS], *others])


def _describe_missing_subscriptions(
    run: Run, expectations: BoardExpectations, expectation: Expectation, from_ns: int
) -> Diagnosis:
    faults = find_last_faults(run, expectations.timeline, from_ns)
    outage_text = f" after {join_fault_names(faults)}" if faults else ""
    has_lost_state = any(fault.kind in STATE_LOSING_KINDS for fault in faults)
    topics_text = _name_topics(expectation.missing_topics)
    return (
        f"{expectation.cause.board} worked again{outage_text}, but without a subscription to {topics_text} for"
        f" {expectation.timeout_ns / 1e9:.0f} s, from {run.moment(from_ns)}"
        + (": the broker lost its sessions" if has_lost_state else "")
    ) + advise(
        f"it subscribes once at startup, and so loses {topics_text}",
        "subscribe after every connect, or list what it needs only once in `optional_subscriptions`",
    )


def _check_answers(
    run: Run, board: str, expectations: BoardExpectations, deaf_from_ns: Sequence[int], findings: Findings
) -> int:
    """Returns the number of outages after which the board answered again. deaf_from_ns: what is reported already."""
    dropped_lines = [
        (event.received_ns - SECOND_NS, event.received_ns) for event in sorted_board_events(run, board, "unkept")
    ]
    console_gaps = sorted([*find_console_gaps(run, board), *dropped_lines])
    answered_outages, reported_until_ns = set(), 0
    for expectation in expectations.of(ANSWER):  # several channels of one outage make one finding
        assert expectation.channel is not None
        describe = partial(_describe_deafness, run, expectations, expectation)
        gaps = console_gaps if expectation.channel.is_on_console else []
        from_ns, until_ns = expectations.span_of(expectation)
        if from_ns < reported_until_ns or any(from_ns <= deaf_ns < until_ns for deaf_ns in deaf_from_ns):
            continue
        if report_if_overdue(run, expectations, expectation, describe, findings, gaps):
            reported_until_ns = until_ns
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
