"""Checks that a board works steadily again after each outage, within the time that the campaign allows.

It also must not stop working while it has power and network. Only outages that were proven count as survived. Boards
are not blamed if the host could not observe them.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from itertools import pairwise
from typing import Any

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.stats.interval_index import duration_excluding_ns
from ....checkers.analysis.timeline.excuses import FAULTS, Excuse
from ....checkers.analysis.timeline.mishaps import has_lost_power_with
from ....checkers.analysis.timeline.run_index import POWER_OFF_KINDS
from ....checkers.analysis.timeline.unplanned import SILENCE
from ....checkers.evidence import EvidenceSource, Findings
from ....checkers.finding import Diagnosis
from ....config.campaign.under_test import LINE
from ....config.faults.kinds import FLICKER_KINDS, WRAPS, kind_named
from ....config.faults.planned import PlannedFault
from ....history.consoles.tracebacks import TRACEBACK_HEADER
from ....history.finding_kinds import FindingKind, Remedy, Rule
from ....history.types import DEAD_CONNECTION, BoardEvent, Check, MqttEventKind
from ....util.plurals import format_count
from ..projects.activity import PEERS_KEY
from .causes import (
    advise_on_futile_attempts,
    advise_on_memory,
    describe_unnoticed_dead_connection,
    explain_outage,
    find_last_faults,
    join_fault_names,
)
from .company import PARTITION_KINDS
from .kind_results import find_kind_results
from .retained_commands import RESTART_WINDOW_NS
from .starved_boots import describe_starved_boots
from .uptime import (
    NETWORK,
    POWER,
    event_time_ns,
    find_console_gaps,
    sorted_board_events,
    under_test_config,
)
from .work_timeline import BAD_NETWORK, OutagePeriod, OutageRecovery, WorkSilence, WorkTimeline
from .world_faults import count_met_faults
from .wraps import explain_by_wrap, report_rushes

WRONG = "a board did not work again in time after an outage, or stopped working without one"
CAUSE_LABELS = {POWER: "power cut", NETWORK: "network outage", BAD_NETWORK: "bad network"}
BACK_AFTER_KEY = "back_after_s"  # among the metrics; unlike `slowest_s`, it includes connecting again
NOT_JUDGED = "the next fault or the end of the run came before the board had worked steadily, or run out of time"
MAX_EVIDENCE_LINES = 3


def check(run: Run) -> Check:
    findings = Findings("comes back")
    timelines = {board: WorkTimeline(run, board) for board in run.boards}
    recoveries: list[OutageRecovery] = []
    for board, timeline in timelines.items():
        board_recoveries = timeline.find_recoveries()
        recoveries += board_recoveries
        if not run.boots.get(board):
            findings.open(f"nothing was seen of {board}: is its port in use, or its cable loose?", {"board": board})
        elif not sorted_board_events(run, board, "works"):
            error = run.manifest.sign_errors.get(board)
            detail = f"{board} never worked" + (f": {error}" if error else "")
            if find_console_gaps(run, board):
                findings.open(detail, {"board": board})
            else:
                findings.wrong(detail + advise_on_memory(run, board), {"board": board})
        else:
            SilenceReporter(run, board, timeline, findings).report_silences()
            report_rushes(run, board, findings)
            for detail in describe_starved_boots(run, board, timeline):
                findings.open(detail, {"board": board})
    _report_unplanned_restarts(run, timelines, findings)
    summary = _report_recovery_coverage(run, recoveries, findings) + _report_limits(run, timelines, findings)
    if _has_worked_through_trial(run, recoveries):
        partitions = [fault for fault in run.stretches.excuses(None, causes=PARTITION_KINDS) if fault.is_proven]
        if partitions and not under_test_config(run).state_signs:  # otherwise they are there to test agreement
            return findings.check(f"the boards worked through {format_count(len(partitions), 'partition')}")
        # A trial need not test agreement, as long as another one does.
        must_agree = under_test_config(run).state_signs and not under_test_config(run).is_trial
        if (wifi_count := _count_wifi_outages_without_broker(run)) and not must_agree:
            return findings.check(
                f"the boards worked through {format_count(wifi_count, 'outage')} of Wi-Fi or its uplink"
            )
        if (world_count := count_met_faults(run)) and not must_agree:
            return findings.check(f"the boards worked after {format_count(world_count, 'fault')}")
        return findings.not_tested("the health signal did not stop in this outage")
    if not any(recovery.is_proven for recovery in recoveries):
        return findings.not_tested("no board had an outage")
    return findings.check(summary)


def _count_wifi_outages_without_broker(run: Run) -> int:
    """Those that hit a virtual board which had joined the router. Without a broker, only its sign can show a harm."""
    joined_boards = set() if any(run.of(MqttEventKind.LOGIN)) else set(run.history.manifest.get("joined_boards", ()))
    faults = (fault for fault in run.plan.faults if _is_router_fault(fault) and fault["id"] in run.effective)
    return sum(not joined_boards.isdisjoint(fault.get("boards", ())) for fault in faults)


def _is_router_fault(fault: Mapping[str, Any]) -> bool:
    return bool(fault["kind"] == "roaming" or fault.get("parameters", {}).get("way") == "no internet")


def _has_worked_through_trial(run: Run, recoveries: Sequence[OutageRecovery]) -> bool:
    """A trial has one kind of outage, which need not stop a sign that needs no network. `reconnects` judges it.

    Nor need a fault that is aimed at what boards share, which `state`, rules or clients judge.
    """
    under_test = under_test_config(run)
    is_network_trial = under_test.is_trial and any(run.of(MqttEventKind.LOGIN))
    is_network_trial |= bool(_count_wifi_outages_without_broker(run) or count_met_faults(run))
    has_other_checks = bool(under_test.state_signs or under_test.has_rules or under_test.requests)
    is_about_sharing = has_other_checks or run.stretches.is_excused(None, causes=(*PARTITION_KINDS, "jump"))
    return (is_network_trial or is_about_sharing) and not any(each.is_proven for each in recoveries)


def _report_limits(run: Run, timelines: dict[str, WorkTimeline], findings: Findings) -> str:
    """Says how far the network faults went, since firmware may give up or run out of memory just beyond that."""
    longest_ns = most_reconnects = 0
    for board, timeline in timelines.items():
        for period in _find_powered_network_outages(run, board):
            if timeline.is_outage_proven(period, NETWORK):
                longest_ns = max(longest_ns, period.until_ns - period.from_ns)
        count, is_cut = 0, False
        events = sorted_board_events(run, board, MqttEventKind.CUT, MqttEventKind.LOGIN, POWER)
        for event in sorted(events, key=event_time_ns):
            if event.kind == POWER:
                count, is_cut = 0, False
            elif event.kind == MqttEventKind.CUT:
                is_cut = True
            elif is_cut and event.fields["accepted"]:
                count, is_cut = count + 1, False
                most_reconnects = max(most_reconnects, count)
    findings.metrics |= {"longest_outage_s": round(longest_ns / 1e9, 1), "most_reconnects": most_reconnects}
    limits = [f"{longest_ns / 1e9:.0f} s without a network"] if longest_ns else []
    if most_reconnects:
        limits.append(f"{format_count(most_reconnects, 'reconnect')} without a power cut")
    return f"; the run tested up to {' and '.join(limits)}" if limits else ""


def _find_powered_network_outages(run: Run, board: str) -> Iterator[OutagePeriod]:
    """A dead connection is left out: the board could have opened another."""
    missing: set[str] = set()
    since_ns = 0
    for event in sorted_board_events(run, board, POWER, NETWORK):
        supply, is_power = event.fields["why"], event.kind == POWER
        if missing and POWER not in missing:
            yield OutagePeriod(since_ns, event.received_ns)
        if is_power or not missing:
            since_ns = event.received_ns
        if event.fields["there"] or supply in (DEAD_CONNECTION, "reset"):
            missing.discard(POWER if is_power else supply)
        else:
            missing.add(POWER if is_power else supply)


def _report_unjudged_outages(run: Run, recoveries: Sequence[OutageRecovery], findings: Findings) -> None:
    proven = [recovery for recovery in recoveries if recovery.is_proven]
    for cause in (POWER, NETWORK):
        of_cause = [recovery for recovery in proven if recovery.cause == cause]
        # Earlier releases began the next fault after a board's first sign of work.
        if of_cause and not any(recovery.is_conclusive or recovery.has_resumed for recovery in of_cause):
            detail = f"none of {_format_outage_counts(of_cause)} could be judged: {NOT_JUDGED}"
            findings.open(detail, {"board": of_cause[0].board})
    is_test_without_outage = run.plan.is_driven and not proven
    needs_outage = not (is_test_without_outage or _has_worked_through_trial(run, recoveries))
    if needs_outage and not any(recovery.is_conclusive for recovery in proven):
        findings.open("the run did not see the end of any outage")
    for recovery in recoveries:
        if recovery.until_ns >= run.ended_ns and not recovery.is_conclusive:
            restored_at = run.moment(recovery.restored_ns)
            detail = (
                f"the run ended before {recovery.board} had worked steadily after its last outage, at {restored_at}"
            )
            findings.open(detail, {"board": recovery.board})


def _report_recovery_coverage(run: Run, recoveries: Sequence[OutageRecovery], findings: Findings) -> str:
    """Reports where evidence is missing, and returns a description of the outages that boards recovered from."""
    conclusive = [recovery for recovery in recoveries if recovery.is_proven and recovery.is_conclusive]
    inconclusive = [recovery for recovery in recoveries if recovery.is_proven and not recovery.is_conclusive]
    slowest_s = max((recovery.duration_s for recovery in conclusive), default=0.0)
    findings.metrics |= {
        "outages": len(conclusive),
        "survived": sum(not recovery.has_failed for recovery in conclusive),
        "not_judged": len(inconclusive),
        "slowest_s": round(slowest_s, 3),
        "by_fault": _summarise_recoveries_by_fault(conclusive),
    }
    if conclusive and not any(recovery.has_failed for recovery in conclusive):
        findings.measure("longest_recovery_ms", round(1000 * slowest_s), "ms")
    for cause in (POWER, NETWORK):
        findings.metrics[cause] = sum(recovery.cause == cause for recovery in conclusive)
    _report_unjudged_outages(run, recoveries, findings)
    rows = find_kind_results(run, ())
    back_after_s = findings.metrics[BACK_AFTER_KEY] = max(
        [round(slowest_s, 2), *(row.back_after_s or 0.0 for row in rows)]
    )
    board_count = len({recovery.board for recovery in conclusive})
    boards_text = format_count(board_count, "board")
    skipped_text = f"; not judged: {_format_outage_counts(inconclusive)}, since {NOT_JUDGED}" if inconclusive else ""
    return f"{_format_outage_counts(conclusive)} on {boards_text}, recovered within {back_after_s:.1f} s{skipped_text}"


class SilenceReporter:
    """Turns one board's silences into findings."""

    def __init__(self, run: Run, board: str, timeline: WorkTimeline, findings: Findings) -> None:
        self._run, self._board, self._timeline, self._findings = run, board, timeline, findings
        self._under_test = under_test_config(run)

    def report_silences(self) -> None:
        for silence in self._timeline.silences:
            if not silence.is_in_grace_period:
                self._report_violation(silence)
            elif not silence.ends_with_work and not self._is_ended_by_ongoing_fault(silence):
                detail = f"{self._board} stopped working at {self._run.moment(silence.from_ns)}, soon after it began,"
                reason = "and the next fault or the end of the run came before its time to recover was over"
                self._findings.open(f"{detail} {reason}", *self._find_evidence(silence))

    def _is_ended_by_ongoing_fault(self, silence: WorkSilence) -> bool:
        return self._timeline.is_ended_by_ongoing_fault(silence.from_ns + silence.allowed_ns, silence.until_ns)

    def _report_violation(self, silence: WorkSilence) -> None:
        detail, evidence = self._describe_silence(silence), self._find_evidence(silence)
        if excuse := self._find_excuse_for_silence(silence):
            self._findings.open(f"{detail}; {excuse}", *evidence)
        else:
            self._findings.wrong(
                detail,
                *evidence,
                kind=FindingKind.LATE if silence.ends_with_work else FindingKind.REFUSAL,
                rule="works again" if silence.follows_outage else "keeps working",
            )

    def _describe_silence(self, silence: WorkSilence) -> Diagnosis | str:
        if not silence.follows_outage:
            return self._describe_pause(silence)
        return self._describe_unnoticed_connection(silence) or self._describe_missed_recovery(silence)

    def _describe_pause(self, silence: WorkSilence) -> Diagnosis | str:
        run, board = self._run, self._board
        detail = f"{board} did not work from {run.moment(silence.from_ns)} to {run.moment(silence.until_ns)}"
        if wrap_text := explain_by_wrap(run, board, silence.from_ns, silence.until_ns):
            return f"{detail}: {wrap_text}"
        return f"{detail}, and no fault explains that" + self._suggest_needs(silence)

    def _describe_missed_recovery(self, silence: WorkSilence) -> Diagnosis | str:
        faults = find_last_faults(self._run, self._timeline, silence.from_ns)
        detail = (
            f"{self._board} did not work again within {round(silence.allowed_ns / 1e9, 1):g} s of"
            f" {self._name_start_of_recovery(silence, faults)} at {self._run.moment(silence.from_ns)}"
        )
        return detail + self._diagnose_missed_recovery(silence, faults)

    def _name_start_of_recovery(self, silence: WorkSilence, faults: Sequence[PlannedFault]) -> str:
        """The event from which the board's time to recover was counted."""
        timeline, kinds_text = self._timeline, join_fault_names(faults)
        if not kinds_text:
            if needed := next((lack.needed for lack in timeline.lacks if lack.until_ns == silence.from_ns), ""):
                return f"the return of {needed}"
            if timeline.find_excused_period(silence.from_ns) in timeline.announced_restarts:
                return "the restart that it announced"
        if any(period.until_ns == silence.from_ns for period in timeline.dead_connections):
            return "the end of its dead connection"  # which has outlasted the fault
        return f"the end of {kinds_text}" if kinds_text else "a start without a fault"

    def _diagnose_missed_recovery(self, silence: WorkSilence, faults: Sequence[PlannedFault]) -> Diagnosis | str:
        if silence.ends_with_work:
            late_text = f", only after {(silence.until_ns - silence.from_ns) / 1e9:.1f} s"
            return Diagnosis(late_text, remedy="retry sooner, or raise `back_within_s` if that time is acceptable")
        fault_kinds = {fault.kind for fault in faults}
        if FLICKER_KINDS.isdisjoint(fault_kinds) and self._has_logged_in_during(silence):
            return Diagnosis(
                ", although it connected to the broker",
                "it subscribes or starts its work only once, at startup",
                "do that after every connect",
                Rule.IDLE_AFTER_LOGIN,
            )
        if fault_kinds.issubset(POWER_OFF_KINDS) and (peer := self._find_absent_peer(silence)):
            return Diagnosis(
                f": {peer}, which it needs, was off too", remedy="keep looking for it, and give every wait a timeout"
            )
        advice = advise_on_futile_attempts(self._run, self._board, silence.from_ns, silence.until_ns)
        return advice or explain_outage(faults)

    def _describe_unnoticed_connection(self, silence: WorkSilence) -> Diagnosis | str:
        deadline_ns = silence.from_ns + silence.allowed_ns
        return describe_unnoticed_dead_connection(self._run, self._board, silence.from_ns, deadline_ns)

    def _suggest_needs(self, silence: WorkSilence) -> Diagnosis | str:
        """For a silence that began just when a fault took other boards away."""
        due_ns = silence.from_ns + silence.allowed_ns
        for fault in self._run.stretches.excuses(None, silence.from_ns, due_ns, FAULTS):
            parted_boards = {one for link in fault.links if self._board in link for one in link} or fault.boards
            if fault.in_place[0] >= silence.from_ns - silence.allowed_ns and (others := parted_boards - {self._board}):
                other = min(others)
                return Diagnosis(
                    remedy=f'if it cannot work without {other}, set `needs = {{ {self._board} = ["{other}"] }}`'
                )
        return ""

    def _has_logged_in_during(self, silence: WorkSilence) -> bool:
        logins = sorted_board_events(self._run, self._board, MqttEventKind.LOGIN)
        return any(
            login.fields["accepted"] and silence.from_ns <= login.received_ns <= silence.until_ns for login in logins
        )

    def _find_excuse_for_silence(self, silence: WorkSilence) -> str:
        """Returns why the board may not be to blame for this silence, or an empty string."""
        run, span = self._run, (silence.from_ns, silence.until_ns)
        if run.fair_ns(*span, self._board) <= silence.allowed_ns:
            return "the machine was too slow to say"
        if duration_excluding_ns(*span, self._console_gaps) <= silence.allowed_ns:
            return "console lines were lost in that time"
        if not (run.finished or silence.follows_outage):
            return "the run was interrupted"
        if not silence.ends_with_work and any(
            self._may_be_undetected_power_cut(fault, silence) for fault in self._timeline.faults
        ):
            return "a cut in a flash write may have come earlier than it was noticed"
        return ""

    def _may_be_undetected_power_cut(self, fault: Excuse, silence: WorkSilence) -> bool:
        """Earlier releases noticed a board's cut late if they were waiting for another board to write."""
        is_armed = kind_named(fault.cause).interrupts_write and fault.from_ns < silence.until_ns <= fault.in_place[0]
        entries = (record.evidence.get(self._board) for record in fault.records)
        has_written = not any(isinstance(entry, dict) and entry.get("wrote") is False for entry in entries)
        return is_armed and len(fault.boards) > 1 and has_written

    @cached_property
    def _console_gaps(self) -> list[tuple[int, int]]:
        is_on_console = self._under_test.health_checks(self._board)["works"][0] == LINE
        return find_console_gaps(self._run, self._board) if is_on_console else []

    @cached_property
    def _console_lines(self) -> list[BoardEvent]:
        """Of a traceback only the exception, since the findings name its place."""
        lines = sorted_board_events(self._run, self._board, "line")
        return [line for line in lines if not line.fields["text"].startswith((TRACEBACK_HEADER, '  File "'))]

    def _find_absent_peer(self, silence: WorkSilence) -> str:
        """A board that this one needs, and that had a power cut of its own in this outage. Empty if none had."""
        outage = self._timeline.find_excused_period(silence.from_ns)
        from_ns = outage.from_ns if outage else silence.from_ns
        for needed in self._under_test.needed_boards(self._board):
            cuts = self._run.stretches.excuses(needed, from_ns, silence.from_ns, POWER_OFF_KINDS)
            if any(self._board not in cut.boards for cut in cuts):
                return needed
        return ""

    def _find_evidence(self, silence: WorkSilence) -> Sequence[EvidenceSource]:
        """The first console lines of the silence. For a board that never came back: else its last line."""
        first_index = bisect_right(self._console_lines, silence.from_ns, key=lambda event: event.received_ns)
        lines = [
            line
            for line in self._console_lines[first_index : first_index + MAX_EVIDENCE_LINES]
            if line.received_ns < silence.until_ns
        ]
        last_line = self._console_lines[max(0, first_index - 1) : first_index] if silence.follows_outage else []
        # The latest piece of evidence dates the finding, and the last line may be from long before the outage.
        # A pause that another board's fault has caused began just before that fault, so it is dated by its limit.
        is_caused_elsewhere = not silence.follows_outage and self._suggest_needs(silence)
        at_ns = silence.from_ns + (silence.allowed_ns if is_caused_elsewhere else 0)
        note = "does not work again" if silence.follows_outage else "shows no work"
        if silence.follows_outage and self._describe_unnoticed_connection(silence):
            note = "has not noticed in time that its connection is dead"
        return lines or [*last_line, {"board": self._board, "at_s": at_ns / 1e9, "note": note}]


def _report_unplanned_restarts(run: Run, timelines: dict[str, WorkTimeline], findings: Findings) -> None:
    """Reports restarts that no fault explains. A restart during a network outage may be how a board reconnects."""
    restarted_boards = {restart.board for restart in run.unplanned}
    expected_boots = {boot for board in restarted_boards for boot in _find_requested_boots(run, board)}
    for restart in run.unplanned:
        if restart.kind == SILENCE or (restart.board, restart.evidence[-1].boot) in expected_boots:
            continue
        if any(has_lost_power_with(run, mishap, restart) for mishap in run.timeline.mishaps):
            continue
        if wrap_text := explain_by_wrap(run, restart.board, restart.from_ns, restart.until_ns):
            findings.wrong(f"{restart.description}: {wrap_text}", *restart.evidence, kind=FindingKind.CRASH)
            continue
        timeline = timelines[restart.board]
        if not any(
            period.from_ns <= restart.until_ns
            and period.until_ns + timeline.recovery_timeout_ns(period.until_ns) >= restart.from_ns
            for period in _list_link_outages(run, restart.board, timeline)
        ):
            findings.open(
                f"{restart.description}, and no fault explains that", *restart.evidence, remedy=Remedy.SUSPECT_FIRMWARE
            )


def _list_link_outages(run: Run, board: str, timeline: WorkTimeline) -> list[OutagePeriod]:
    """The periods in which a board could not reach its network, or a peer."""
    periods = [*timeline.network_outages, *(period for period in timeline.disturbances if period.causes)]
    periods += (OutagePeriod(lack.from_ns, lack.until_ns) for lack in timeline.lacks)
    periods += (OutagePeriod(*fault.in_place) for fault in timeline.faults if fault.cause in PARTITION_KINDS)
    for peer in run.history.manifest.get(PEERS_KEY, {}).get(board, ()):
        cuts = run.stretches.excuses(peer, causes=POWER_OFF_KINDS)
        periods += (OutagePeriod(*cut.in_place) for cut in cuts if board not in cut.boards)
    return periods


def _find_requested_boots(run: Run, board: str) -> set[tuple[str, int]]:
    """The boots that `ask` caused: if the board restarts after most requests, they are commands to restart."""
    events = sorted_board_events(run, board, "asked", "boot")
    boots = {
        (board, event.boot)
        for request, event in pairwise(events)
        if (request.kind, event.kind) == ("asked", "boot")
        and event.received_ns - request.received_ns <= RESTART_WINDOW_NS
        and not run.stretches.is_excused(board, request.received_ns, event.received_ns, FAULTS)
    }
    undisturbed_requests = [
        event
        for event in events
        if event.kind == "asked" and not run.stretches.is_excused(board, event.received_ns, event.received_ns, FAULTS)
    ]
    return boots if 2 * len(boots) > len(undisturbed_requests) else set()


def _label_outage(recovery: OutageRecovery) -> str:
    """The restart with which `uptime` begins only serves to set the clock."""
    effects = {kind_named(kind).clock_effect for kind in recovery.fault_kinds}
    return "long uptime" if effects == {WRAPS} else CAUSE_LABELS[recovery.cause]


def _format_outage_counts(recoveries: Sequence[OutageRecovery]) -> str:
    counts = Counter(map(_label_outage, recoveries))
    return ", ".join(format_count(count, name) for name, count in counts.items())


def _summarise_recoveries_by_fault(recoveries: Sequence[OutageRecovery]) -> dict[str, dict[str, float]]:
    """Fault kinds -> the number of outages, and the median and longest time until the board worked again.

    A board that never worked again has no such time. It is counted as `not_recovered`.
    """
    recoveries_by_kinds: dict[str, list[OutageRecovery]] = {}
    for recovery in recoveries:
        recoveries_by_kinds.setdefault(", ".join(recovery.fault_kinds) or "none", []).append(recovery)
    summaries: dict[str, dict[str, float]] = {}
    for kinds, own in sorted(recoveries_by_kinds.items()):
        times_s = sorted(round(recovery.duration_s, 3) for recovery in own if recovery.steady_from_ns is not None)
        summaries[kinds] = {"count": len(own)}
        if times_s:
            summaries[kinds] |= {"median_s": times_s[len(times_s) // 2], "slowest_s": times_s[-1]}
        if len(times_s) < len(own):
            summaries[kinds]["not_recovered"] = len(own) - len(times_s)
    return summaries
