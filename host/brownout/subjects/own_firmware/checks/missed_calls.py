"""The part of the check `reconnects` for web clients: after an outage, they call their server again."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.timeline.excuses import FAULTS
from ....checkers.evidence import Findings
from ....history.consoles.tracebacks import DEATH_NOTICE
from ....history.finding_kinds import FindingKind, Rule
from ..projects.activity import CALLED_WEB
from .causes import explain_outage, list_planned_faults
from .code_places import describe_dead_task
from .contacts import SECOND_NS
from .explanations import CONTROL_KEY, TASK_REMEDY, ControlFinding
from .shown_states import INPUT
from .uptime import sorted_board_events, under_test_config
from .web_calls import OTHER_LINK_KINDS, WebCallLog
from .work_timeline import OutagePeriod, merge_periods

INTERVALS_KEY = "control_calls_every_s"  # in the manifest: what `find_intervals_s` gives for the run without its faults


class MissedCall(NamedTuple):
    """A board made no call from the end of an outage until the next one began, or the run ended."""

    board: str
    outage: OutagePeriod
    until_ns: int
    timeout_ns: int

    def to_control_finding(self) -> ControlFinding:
        return ControlFinding(
            check="reconnects",
            board=self.board,
            kind=FindingKind.REFUSAL,
            rule=Rule.NO_WEB_CALL,
            at_ns=self.outage.until_ns,
            is_silence=False,
            pause_ns=None,
        )


def read_web_calls(run: Run) -> WebCallLog:
    log = WebCallLog(under_test_config(run), (fault.kind for fault in list_planned_faults(run)))
    for kind in (CALLED_WEB, *OTHER_LINK_KINDS):
        log.feed(run.of(kind))
    return log


def iter_outages(run: Run) -> Iterator[tuple[OutagePeriod, int]]:
    """Each with the time at which the next one began, or the run ended."""
    faults = run.stretches.excuses(None, causes=FAULTS)
    outages = merge_periods(OutagePeriod(one.from_ns, one.in_place[1], frozenset([one.cause])) for one in faults)
    next_starts_ns = [*(outage.from_ns for outage in outages), run.ended_ns][1:]
    return zip(outages, next_starts_ns, strict=True)


def iter_missed_calls(run: Run, log: WebCallLog) -> Iterator[MissedCall]:
    for outage, next_ns in iter_outages(run):
        for board in run.boards:
            if outage.until_ns >= run.ended_ns or log.list_calls_ns(board, outage.until_ns, next_ns):
                continue
            timeout_ns = log.find_timeout_ns(board, outage.until_ns)
            # If the next outage came before the board's time was up, the call is owed after that one.
            if timeout_ns and next_ns >= min(outage.until_ns + timeout_ns, run.ended_ns):
                yield MissedCall(board, outage, next_ns, timeout_ns)


def list_calls_missed_anyway(run: Run, control: Run) -> list[ControlFinding]:
    """Those for which the same run without its faults had no call either, from the outage's start on."""
    control_log = read_web_calls(control)
    return [
        missed.to_control_finding()
        for missed in iter_missed_calls(run, read_web_calls(run))
        if control.ended_ns >= missed.until_ns
        and not control_log.list_calls_ns(missed.board, missed.outage.from_ns, missed.until_ns)
    ]


def find_intervals_s(control: Run) -> dict[str, int]:
    """For the boards that kept calling until the end of this run."""
    log = read_web_calls(control)
    intervals_s = {board: log.find_habit_s(board, control.ended_ns) for board in log.list_callers()}
    return {board: interval_s for board, interval_s in intervals_s.items() if interval_s}


def report_missed_calls(run: Run, log: WebCallLog, findings: Findings) -> None:
    for missed in iter_missed_calls(run, log):
        _report_missed_call(run, log, missed, findings)
    for board in filter(log.is_watched, log.list_callers()):
        _report_death_beside_calls(run, log, board, findings)


def _report_death_beside_calls(run: Run, log: WebCallLog, board: str, findings: Findings) -> None:
    """A task may die before its first call, or may have fed the one that calls."""
    if not any(DEATH_NOTICE.match(event.fields["text"]) for event in sorted_board_events(run, board, "line")):
        return  # which saves a pass over its console for each outage
    for outage, next_ns in iter_outages(run):
        death = describe_dead_task(run, board, outage.from_ns, next_ns)
        if death and log.list_calls_ns(board, outage.until_ns, next_ns):
            detail = f"{board} still calls a web server, but {death}, and its work may have ended with it"
            findings.open(detail, {"board": board, "at_s": outage.until_ns / 1e9}, remedy=TASK_REMEDY)


def _report_missed_call(run: Run, log: WebCallLog, missed: MissedCall, findings: Findings) -> None:
    board, outage, until_ns, timeout_ns = missed
    last_call_ns = max(log.list_calls_ns(board, 0, outage.from_ns), default=0)
    if _had_nothing_to_send(run, missed, last_call_ns):
        return

    has_dead_task = bool(describe_dead_task(run, board, outage.from_ns, until_ns))
    # An input to any board counts, since boards may pass it on.
    has_input = any(last_call_ns <= event.received_ns < until_ns for event in run.of(INPUT))
    waited_s = (until_ns - outage.until_ns) / 1e9
    detail = f"{board} did not call its web server again in {waited_s:.0f} s, from {run.moment(outage.until_ns)}"
    evidence = {"board": board, "at_s": outage.until_ns / 1e9}
    if run.fair_ns(outage.until_ns, until_ns, board) < timeout_ns:
        findings.open(f"{detail}; it was not watched for long enough", evidence)
    elif not has_dead_task and not _was_call_due(run, log, missed):
        remedy = f"set `calls_every_s = {{ {board} = SECONDS }}`, with 0 if it need not call again"
        earlier_death = describe_dead_task(run, board, last_call_ns, outage.from_ns)
        doubt = f"{earlier_death} before the outage" if earlier_death else "it may have had nothing to send"
        findings.open(f"{detail}, but {doubt}", evidence, remedy=remedy)
    elif not has_dead_task and has_input:
        remedy = "if so, set its `calls_every_s` to 0; otherwise run the campaign without `inputs`"
        findings.open(f"{detail}, but an input may have told it to stop", evidence, remedy=remedy)
    else:
        fault_ids = {one.fault for one in run.stretches.excuses(None, outage.from_ns, outage.until_ns, FAULTS)}
        advice = explain_outage([fault for fault in list_planned_faults(run) if fault.id in fault_ids])
        findings.wrong(detail + advice, evidence, kind=FindingKind.REFUSAL, rule=Rule.NO_WEB_CALL)


def _was_call_due(run: Run, log: WebCallLog, missed: MissedCall) -> bool:
    """By the campaign, by the board's calls before the outage, or by its calls without any faults."""
    board, outage = missed.board, missed.outage
    if board in under_test_config(run).calls_every_s or log.find_habit_s(board, outage.from_ns):
        return True
    interval_s: int = run.history.manifest.get(INTERVALS_KEY, {}).get(board, 0)
    return interval_s > 0 and log.to_timeout_ns(interval_s * SECOND_NS) <= missed.timeout_ns


def _had_nothing_to_send(run: Run, missed: MissedCall, last_call_ns: int) -> bool:
    """Whether the board is as quiet without faults, and neither the campaign nor an exception says that it is wrong."""
    if missed.board in under_test_config(run).calls_every_s:
        return False
    is_quiet_anyway = missed.to_control_finding() in run.history.manifest.get(CONTROL_KEY, ())
    return is_quiet_anyway and not describe_dead_task(run, missed.board, last_call_ns, missed.until_ns)
