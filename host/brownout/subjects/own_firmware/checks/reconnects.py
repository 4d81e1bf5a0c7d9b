"""Checks that boards connect again, and in an orderly way: not too often in a second, and not all at the same instants.

Many boards that all retry at once can keep a broker from starting, or an access point from serving any client.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from functools import partial

from ....checkers.analysis.run.run import Run
from ....checkers.evidence import Findings
from ....checkers.finding import Diagnosis
from ....config.campaign.under_test import HTTP, PORT, TOPIC
from ....config.faults.kinds import kind_named, kinds_where
from ....history.types import Check, MqttEventKind
from ....util.plurals import format_count
from ..projects.activity import MQTT_ONLY_KEY, WITNESSED_KEY
from ..projects.imitated_links import (
    IMITATED_LINK_NOTE,
    WEB,
    describe_unknown_peers,
    list_imitated_links,
    list_possible_bus_links,
)
from . import in_touch, lockstep
from .causes import (
    advise,
    advise_on_futile_attempts,
    describe_unnoticed_dead_connection,
    explain_outage,
    find_last_faults,
)
from .expectations import ALL_CONNECTIONS, CONNECT, BoardExpectations, Expectation
from .leaks import report_leak
from .missed_calls import read_web_calls, report_missed_calls
from .overdue import report_if_overdue
from .restless import report_restless_connections
from .silent_tasks import report_silent_tasks
from .uptime import NETWORK, event_time_ns, sorted_board_events, under_test_config
from .web_calls import WebCallLog
from .world_faults import report_unresumed_work

WRONG = (
    "a board did not connect to its broker, Wi-Fi or peers again, never stopped reconnecting, lost memory with each "
    "reconnect, or retried too fast or in lockstep"
)
SECOND_NS = 1_000_000_000
PORT_CLOSING_KINDS = frozenset(kinds_where(lambda kind: kind.closes_port))


def _is_visited(run: Run) -> bool:
    return any(under_test_config(run).health_checks(board)["works"][0] in (PORT, HTTP) for board in run.boards)


def _describe_untested_buses(run: Run) -> str:
    """Boards with different programs and no other link presumably talk through a cable or a radio module."""
    buses = list_possible_bus_links(run.history.manifest)
    if not buses or len({under_test_config(run).program_for_board(board) for board in run.boards}) < 2:
        return ""
    return (
        f"no link between the boards was tested: {' and '.join(buses)} {IMITATED_LINK_NOTE}. Use real boards, or test"
        " each program by itself"
    )


def _describe_untested_link(run: Run, imitated_links: str, peers_note: str) -> str:
    """For boards that called no broker: a sentence if their only link was a stand-in, and otherwise nothing."""
    under_test = under_test_config(run)
    # Boards may talk only after an input, which a short power cut swallows. `agreement` asks for a test in some trial.
    may_be_silent = under_test.is_trial and under_test.state and under_test.inputs
    if may_be_silent or run.manifest.direct_links or _is_visited(run):
        return ""
    if not imitated_links:
        return _describe_untested_buses(run)
    detail = f"the program's only link was not tested: {imitated_links} {IMITATED_LINK_NOTE}"
    return "; ".join(filter(None, [detail, peers_note]))


def _list_untested_links(run: Run, web_calls: WebCallLog) -> list[str]:
    """A web server is a link that faults can break. But one of several programs may have meant to call another."""
    under_test = under_test_config(run)
    has_roles = len(set(map(under_test.program_for_board, run.boards))) > 1
    is_web_judged = under_test.calls_every_s or any(map(web_calls.is_watched, web_calls.list_callers()))
    return [
        link for link in list_imitated_links(run.manifest.stand_ins) if link != WEB or has_roles or not is_web_judged
    ]


def check(run: Run) -> Check:
    findings = Findings("reconnects")
    in_touch.report_missing_joins(run, findings)
    in_touch.report_lost_contacts(run, findings)
    report_unresumed_work(run, findings)
    web_calls = read_web_calls(run)
    report_missed_calls(run, web_calls, findings)
    report_silent_tasks(run, web_calls, findings)
    attempts_by_board = {
        board: sorted(map(event_time_ns, sorted_board_events(run, board, MqttEventKind.ATTEMPT)))
        for board in run.boards
    }
    _report_unused_clients(run, attempts_by_board, findings)
    imitated_links = " and ".join(_list_untested_links(run, web_calls))
    peers_note = describe_unknown_peers(run.manifest.unknown_peers)
    if not any(attempts_by_board.values()) and (doubt := _describe_untested_link(run, imitated_links, peers_note)):
        findings.open(doubt)
        return findings.check("")
    link_notes = [imitated_links and f"not tested: {imitated_links} {IMITATED_LINK_NOTE}", peers_note]
    if not any(attempts_by_board.values()):
        return findings.not_tested(
            "; ".join(filter(None, ["no attempt to connect to the broker was counted", *link_notes]))
        )
    max_attempts = under_test_config(run).attempts_per_s
    for board, times_ns in attempts_by_board.items():
        attempt_count, from_ns = busiest_second(times_ns)
        if attempt_count > max_attempts:
            findings.wrong(
                f"{board} tried the broker {attempt_count} times in the second from {run.moment(from_ns)};"
                f" limit: {max_attempts}",
                {"board": board, "at_s": round(from_ns / 1e9, 6), "attempts": attempt_count},
                rule="too many attempts",
            )
        has_logged_in = sorted_board_events(run, board, MqttEventKind.LOGIN, "message")
        if times_ns and run.history.manifest.get(WITNESSED_KEY) and not has_logged_in:
            findings.open(
                f"{board} called the broker but never logged in, so that link was not tested", {"board": board}
            )
        _report_missing_connections(run, board, findings)
        report_restless_connections(run, board, findings)
        report_leak(run, board, findings)
    all_times_ns = sorted(at_ns for times_ns in attempts_by_board.values() for at_ns in times_ns)
    peak_count, from_ns = busiest_second(all_times_ns)
    findings.metrics |= {"attempts": len(all_times_ns), "most_in_a_second": peak_count}
    summary = (
        f"{format_count(len(all_times_ns), 'connection attempt')},"
        f" at most {peak_count} per second from all boards together"
    )
    notes = [
        _report_lockstep(run, attempts_by_board, findings),
        _report_uncounted_attempts(run, findings),
        *link_notes,
    ]
    return findings.check("; ".join([f"{summary}, at {run.moment(from_ns)}", *filter(None, notes)]))


def _report_unused_clients(run: Run, attempts_by_board: Mapping[str, Sequence[int]], findings: Findings) -> None:
    """A run without any outage of the network claims nothing about that link."""
    for board in run.history.manifest.get(MQTT_ONLY_KEY, ()):
        if not attempts_by_board.get(board) and sorted_board_events(run, board, NETWORK):
            findings.open(
                f"{board} has an MQTT client but never called the broker, so that link was not tested",
                {"board": board},
                remedy="check the program's settings, or give it more time before the first fault",
            )


def _report_missing_connections(run: Run, board: str, findings: Findings) -> None:
    """If the sign of work is a topic, `comes back` already shows whether the board connected again."""
    expectations = BoardExpectations(run, board)
    for expectation in expectations.of(ALL_CONNECTIONS):
        describe = partial(_describe_missing_second_connection, run, expectation)
        report_if_overdue(run, expectations, expectation, describe, findings)
    if under_test_config(run).health_checks(board)["works"][0] != TOPIC:
        for expectation in expectations.of(CONNECT):
            describe = partial(_describe_missing_connection, run, expectations, expectation)
            report_if_overdue(run, expectations, expectation, describe, findings)


def _describe_missing_second_connection(run: Run, expectation: Expectation, from_ns: int) -> Diagnosis | str:
    return (
        f"{expectation.cause.board} had {expectation.cause.fields['connections']} connections to its broker, and not"
        f" all were back within {expectation.timeout_ns / 1e9:g} s of the first, from {run.moment(from_ns)}"
    ) + advise("only one of its clients reconnects", "reconnect each of them")


def _describe_missing_connection(
    run: Run, expectations: BoardExpectations, expectation: Expectation, from_ns: int
) -> Diagnosis | str:
    board, timeout_ns = expectation.cause.board, expectation.timeout_ns
    advice = advise_on_futile_attempts(run, board, from_ns, from_ns + timeout_ns) or explain_outage(
        find_last_faults(run, expectations.timeline, from_ns)
    )
    return describe_unnoticed_dead_connection(run, board, from_ns, from_ns + timeout_ns) or (
        f"{board} did not connect to its broker again within {timeout_ns / 1e9:g} s, from {run.moment(from_ns)}"
        + advice
    )


def _report_lockstep(run: Run, attempts_by_board: Mapping[str, Sequence[int]], findings: Findings) -> str:
    """Returns a note for the summary. Lockstep is a violation only if the campaign asks for staggered retries."""
    if (compared := lockstep.count_retries(run, attempts_by_board, min_boards=2)).total:
        findings.metrics |= {lockstep.COMPARED_KEY: compared.total, lockstep.COINCIDING_KEY: compared.in_step}
    counts = lockstep.count_retries(run, attempts_by_board)
    if not counts.total:
        return ""
    findings.metrics |= {"retries": counts.total, "retries_in_step": counts.in_step, "lockstep": counts.is_lockstep}
    if not counts.is_lockstep:
        return ""
    detail = (
        f"{counts.boards} boards retry in lockstep: {counts.in_step} of {counts.total} retries coincided"
        " with the others'"
    ) + advise("the delay between attempts has no random part", "add one")
    if under_test_config(run).staggered:
        findings.wrong(detail, {"at_s": round(counts.first_ns / 1e9, 6)})
    return str(detail)


def _report_uncounted_attempts(run: Run, findings: Findings) -> str:
    """Returns a note if the lab could not see attempts at a closed port."""
    kinds = {outage.kind for outage in run.outages}
    if any(kind_named(kind).refuses_logins for kind in kinds):
        findings.metrics |= {"retries_seen": True, "retries_unseen": False}
    if run.manifest.counts_syns or not kinds & PORT_CLOSING_KINDS:
        return ""
    if "retries_seen" not in findings.metrics:
        findings.metrics["retries_unseen"] = True
    return "attempts at a closed port were not counted, which takes root or CAP_NET_RAW"


def busiest_second(times_ns: list[int]) -> tuple[int, int]:
    """Returns the largest number of these times that fall within one second, and when that second began."""
    windows = [(bisect_left(times_ns, at_ns + SECOND_NS) - index, at_ns) for index, at_ns in enumerate(times_ns)]
    return max(windows, key=lambda window: window[0], default=(0, 0))
