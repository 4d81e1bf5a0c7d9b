"""The part of the check `reconnects` that needs no broker: boards join Wi-Fi again, and hear each other again."""

from __future__ import annotations

from functools import partial

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.timeline.excuses import FAULTS
from ....checkers.evidence import Findings
from ....checkers.finding import Diagnosis
from ....config.rig.health_checks import RUNNING_SIGN
from ....history.finding_kinds import FindingKind
from ..projects.activity import HEARD, LOST_WIFI, WITNESSED_KEY
from .causes import advise
from .company import PARTITION_KINDS
from .contacts import MIN_HABIT_S, ContactLog
from .expectations import JOIN, BoardExpectations, Expectation
from .overdue import report_if_overdue
from .uptime import is_record_of_search, under_test_config
from .work_timeline import OutagePeriod, merge_periods

SHOW_HABIT = (
    f"set `state`, or let the boards talk regularly for over {MIN_HABIT_S} s before the first fault, if need be by an"
    " input with `throughout = true`"
)


def report_missing_joins(run: Run, findings: Findings) -> None:
    for board in sorted({event.board for event in run.of(LOST_WIFI)}):
        expectations = BoardExpectations(run, board)
        for join in expectations.of(JOIN):
            if expectations.timeline.find_faults(*expectations.span_of(join)):
                report_if_overdue(run, expectations, join, partial(_describe_missing_join, run, join), findings)


def _describe_missing_join(run: Run, join: Expectation, from_ns: int) -> Diagnosis:
    return (
        f"{join.cause.board} did not join Wi-Fi again within {join.timeout_ns / 1e9:g} s, from {run.moment(from_ns)}"
    ) + advise("it gives up on Wi-Fi", "look at isconnected() from time to time, and call connect() again")


def report_lost_contacts(run: Run, findings: Findings) -> None:
    """Contacts are recorded only without `state` and `leads`, which show more. A search does not wait for them."""
    under_test = under_test_config(run)
    if under_test.state_signs or is_record_of_search(run):
        return
    log = ContactLog(under_test)
    log.feed(run.of(HEARD))
    faults = run.stretches.excuses(None, causes=FAULTS)
    outages = merge_periods(OutagePeriod(one.from_ns, one.until_ns, frozenset([one.cause])) for one in faults)
    are_all_quiet = all(under_test.health_checks(board)["works"] == RUNNING_SIGN for board in run.boards)
    if are_all_quiet and outages and not log.find_owed(outages[0].from_ns, is_partition=False).links:
        remedy = SHOW_HABIT if len(run.boards) > 1 else "have it print a line regularly, so that a hang would show"
        findings.open("nothing shows that the boards do more than run", remedy=remedy)
    is_unread = run.history.manifest.get(WITNESSED_KEY) and not any(run.of(HEARD))
    if is_unread and any(fault.cause in PARTITION_KINDS for fault in faults):
        findings.open("no board ever read what another had sent, so the partition tested nothing")
    next_starts_ns = [*(outage.from_ns for outage in outages), run.ended_ns][1:]
    for outage, next_ns in zip(outages, next_starts_ns, strict=True):
        owed = log.find_owed(outages[0].from_ns, is_partition=not outage.causes.isdisjoint(PARTITION_KINDS))
        from_ns, due_ns = outage.until_ns, outage.until_ns + owed.timeout_ns
        is_cut_short = next_ns < min(due_ns, run.ended_ns) or from_ns >= run.ended_ns
        if is_cut_short or not (link := log.find_missing(owed, from_ns, next_ns)):
            continue
        sender, receiver = link
        evidence = {"board": receiver, "at_s": from_ns / 1e9}
        detail = f"{receiver} heard nothing more from {sender} for {(next_ns - from_ns) / 1e9:.0f} s"
        detail += f" after the outage, from {run.moment(from_ns)}"
        if not owed.is_habit:
            findings.open(f"{detail}, but they may have had nothing to say", evidence, remedy=SHOW_HABIT)
        elif run.fair_ns(from_ns, next_ns, receiver) < owed.timeout_ns:
            findings.open(f"{detail}; it was not watched for long enough", evidence)
        else:
            advice = Diagnosis(remedy="keep looking for a peer that has gone, and take it back when it answers")
            findings.wrong(detail + advice, evidence, kind=FindingKind.REFUSAL, peers=[sender])
