"""Measures the figures of one fault, and finds the state of each. fault_summary.py explains the states.

    fault       |------ no power ------|
    recovery                           |- booting -|- connecting -|- exchanging data -|
    figures                            |   boot    |     join     |     catch-up      |

A board that has kept its power may have lost its connection. The part of the catch-up until it has connected again
counts as connecting too. Gives no verdicts.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from typing import Any, NamedTuple

from ...checkers.analysis.holdings.gossip_spread import SpreadMeter
from ...checkers.analysis.holdings.state_part import Term
from ...checkers.analysis.run.quiet_heals import find_quiet_from_ns, find_unaided_until_ns
from ...checkers.analysis.run.run import Run
from ...checkers.analysis.run.verdict_part import VerdictPart
from ...checkers.analysis.service.waiting import GOSSIP, LOG, NOTABLE_OUTAGE_NS, RECENT_ANSWER_NS, Waits
from ...checkers.analysis.stats.distribution import Duration, does_error_matter, duration_percentile
from ...checkers.analysis.stats.interval_index import Span
from ...checkers.analysis.timeline.board_lives import CONNECTED_KINDS, NEVER_NS
from ...checkers.analysis.timeline.boots import Outage
from ...checkers.analysis.timeline.link_faults import CUT
from ...checkers.analysis.timeline.mishaps import is_stall_of_host
from ...checkers.analysis.timeline.views import ViewChange
from ...config.campaign.workload import AFTERMATH_S, ONSET_S
from ...config.faults.kinds import CANDIDATES, SPARED
from ...config.faults.planned import PlannedFault
from ...history.fault_dates import Dated
from .fault_summary import (
    CATCH_UP_OF,
    CUT_SHORT,
    CUT_SHORT_KEY,
    FIGURES,
    LEADERLESS,
    MEASURED,
    NOT_JUDGED,
    NOTHING,
    ONSET_DOWNTIME,
    RECOVERY,
    UNDER_LOAD,
    name_key,
    name_longest_part,
)
from .leaderless import measure_leaderless_time
from .recovery import measure_boots, measure_joins

DOWNTIMES = {LOG: "log downtime", GOSSIP: "gossip downtime"}
CATCH_UPS = ("store catch-up", "log catch-up", "own catch-up")
# These are drawn from the others, or are too long for a table.
INNER_PARAMETERS = frozenset(("cuts", "draw", "which", CANDIDATES, SPARED))


class Case(NamedTuple):
    """One figure of a fault. cut_short_after_ms: how long it had lasted when another fault came."""

    duration: Duration | None
    state: str = NOTHING
    cut_short_after_ms: float | None = None

    def to_json(self) -> dict[str, Any] | None:
        if self.duration is None:
            return None
        if self.state == UNDER_LOAD:
            return {**self.duration.to_json(), UNDER_LOAD: True}
        if self.cut_short_after_ms is None:
            return self.duration.to_json()
        return {**self.duration.to_json(), CUT_SHORT_KEY: round(self.cut_short_after_ms, 3)}


def _hides_end(onset_downtime: Duration) -> bool:
    """For an outage that went on into a silence. The middle between its limits then mostly shows that silence."""
    least_ms = onset_downtime.ms - onset_downtime.error_ms
    return least_ms * 1e6 > RECENT_ANSWER_NS and does_error_matter(onset_downtime.ms, onset_downtime.error_ms)


class FaultFigures:
    """The figures of one fault. `cases` has one for each of FIGURES, and for each part of a user's protocol."""

    def __init__(self, run: Run, fault: Outage, terms: Sequence[Term] = ()) -> None:
        self._run, self._fault, self._terms = run, fault, terms
        self.beginning, self.end = run.date_beginning(fault), run.date_end(fault)
        self.quiet_from_ns = find_quiet_from_ns(run, fault)
        self.is_judged = fault.fault in run.effective and not run.timeline.mishaps_touching(fault.fault)

    @cached_property
    def cases(self) -> dict[str, Case]:
        run, fault = self._run, self._fault
        cases = {figure: self._measure_downtime(run.waits[name]) for name, figure in DOWNTIMES.items()}
        cases |= {figure: self._measure_downtime(waits) for figure, waits in run.group_waits.items()}
        cases[ONSET_DOWNTIME] = self._measure_onset_downtime()
        cases |= self._catch_ups
        cases["boot"] = self._classify(duration_percentile(measure_boots(run, fault), 100), self.released_ns)
        cases["join"] = self._classify(duration_percentile(measure_joins(run, fault), 100), self.end.at_ns)
        cases[RECOVERY] = self._measure_recovery()
        cases[LEADERLESS] = self._measure_leaderless_time()
        departures, returns = ([change.until_right for change in changes] for changes in self.view_changes)
        for figure, durations, percent, from_ns in (
            ("first suspicion", departures, 0, self.beginning.at_ns),
            ("all suspect", departures, 100, self.beginning.at_ns),
            ("first cleared", returns, 0, self._catch_up_start.at_ns),
            ("all cleared", returns, 100, self._catch_up_start.at_ns),
        ):
            cases[figure] = self._classify(duration_percentile(durations, percent), from_ns)
        return cases

    @cached_property
    def view_changes(self) -> tuple[list[ViewChange], list[ViewChange]]:
        """The views that the fault made wrong: by taking a board out of reach, and by bringing it back."""
        return self._run.views.measure_fault(self._fault) if self._run.views else ([], [])

    def list_states(self) -> dict[str, str]:
        figures = dict.fromkeys((*FIGURES, *self.cases))
        return {name_key(figure): self.cases[figure].state if self.is_judged else NOT_JUDGED for figure in figures}

    def list_parameters(self) -> dict[str, Any]:
        """Those of the plan, unless other boards had to stand in for absent ones."""
        planned = self._run.planned_faults.get(self._fault.fault, {}).get("parameters", {})
        parameters = self._run.fault_records[self._fault.fault][0].evidence.get("parameters", planned)
        return {name: value for name, value in parameters.items() if name not in INNER_PARAMETERS}

    # What else happened meanwhile.

    def _classify(self, duration: Duration | None, from_ns: int) -> Case:
        """Gives its state to a figure that began then."""
        if duration is None:
            return Case(None)
        until_ns = from_ns + round(duration.ms * 1e6)
        if not self._run.judged_time.covers(from_ns, until_ns):
            return Case(duration, NOT_JUDGED)
        next_ns = self._find_next_fault_ns(from_ns, until_ns)
        if next_ns < until_ns or (next_ns == until_ns and duration.is_unfinished):
            return Case(duration, CUT_SHORT, max(0, next_ns - from_ns) / 1e6)
        return Case(duration, MEASURED)

    def _find_next_fault_ns(self, from_ns: int, until_ns: int) -> int:
        """When the first other fault began that may have changed a figure of that period; NEVER_NS if none did.

        One that was there before this fault is the condition under which it is measured, as a lossy network is. But
        a recovery cannot end while such a fault still keeps boards apart.
        """
        run = self._run
        starts_ns = [NEVER_NS]
        for other in run.outages_in(from_ns, until_ns):
            other_from_ns, other_until_ns = run.span_ns(other)
            if other.fault == self._fault.fault or other_until_ns < from_ns:
                continue
            if self._is_later(other) or (from_ns >= self.end.at_ns and self._cuts_links(other, from_ns)):
                starts_ns.append(other_from_ns)
        return min(starts_ns)

    def _is_later(self, other: Outage) -> bool:
        """Faults that are planned for the same moment begin together, although their switches take turns."""
        planned = self._run.planned_faults
        own_s, other_s = (planned.get(outage.fault, {}).get("at_s") for outage in (self._fault, other))
        return other.from_ns > self._fault.from_ns and (own_s is None or own_s != other_s)

    def _cuts_links(self, other: Outage, at_ns: int) -> bool:
        """Whether that fault still cuts links between survivors then, and is not about to end with this one."""
        if self._run.is_lasting(other.fault):
            return False
        link_faults = self._run.timeline.period_at(at_ns).link_faults
        is_cutting = any(fault.fault == other.fault and fault.effect == CUT for fault in link_faults)
        return is_cutting and self._planned_end_s(other) != self._planned_end_s(self._fault)

    def _planned_end_s(self, outage: Outage) -> float:
        planned = self._run.planned_faults.get(outage.fault, {})
        if "for_s" not in planned:
            return outage.from_ns  # without a plan, no two faults end together
        return round(PlannedFault.from_json(planned).end_s, 3)

    # Downtime.

    def find_downtime_span_ns(self, waits: Waits) -> tuple[int, int]:
        """From when and until when the outages of these requests belong to this fault.

        An outage belongs to what it follows. So the aftermath ends early if a mishap comes, or another fault comes or
        goes.
        """
        run, healed_ns = self._run, self.end.at_ns
        ends_ns = [healed_ns + round(AFTERMATH_S * 1e9)]
        for other in run.outages_in(healed_ns, ends_ns[0]):
            if self._planned_end_s(other) != self._planned_end_s(self._fault):
                other_from_ns = run.date_beginning(other).earliest_ns
                ends_ns += (at_ns for at_ns in (other_from_ns, run.date_end(other).at_ns) if at_ns >= healed_ns)
        judged_stretches = run.judged_time.list_stretches(healed_ns, ends_ns[0])
        ends_ns.append(next((end_ns for start_ns, end_ns in judged_stretches if start_ns == healed_ns), healed_ns))
        return self.beginning.at_ns, waits.find_aftermath_end_ns(healed_ns, min(ends_ns))

    def list_downtimes_at_heal(self) -> list[str]:
        """Those whose outage lasted until the heal, or came after it; see downtime_samples.py."""
        run = self._run
        if self._fault.until_ns is None:
            return []
        waits_by_figure = {figure: run.waits[name] for name, figure in DOWNTIMES.items()} | run.group_waits
        waits_by_figure[ONSET_DOWNTIME] = self._onset_waits
        figures = []
        for figure, waits in waits_by_figure.items():
            if self.cases[figure].duration is None:
                continue
            _from_ns, until_ns = self.find_downtime_span_ns(waits)
            if waits.does_outage_meet_heal(self.end, until_ns, self.quiet_from_ns):
                figures.append(figure)
        return figures

    @property
    def _onset_waits(self) -> Waits:
        waits = self._run.waits
        return waits[LOG] if waits[LOG].requests else waits[GOSSIP]

    def _measure_downtime(self, waits: Waits) -> Case:
        from_ns, until_ns = self.find_downtime_span_ns(waits)
        downtime = waits.measure_fault_downtime(self.beginning, self.end, until_ns, self.quiet_from_ns)
        if downtime is None:
            return Case(None)
        if self._was_host_away():
            downtime = Duration(downtime.ms, downtime.is_unfinished, is_uncertain=True)
        if not self._run.judged_time.covers(from_ns, until_ns):
            return Case(downtime, NOT_JUDGED)

        # An outage that was going on when a mishap came may have lasted longer.
        if not self._run.judged_time.covers(until_ns, until_ns + 1):
            last_outage = waits.longest_outage(until_ns - NOTABLE_OUTAGE_NS, until_ns)
            if last_outage is not None and last_outage.ms * 1e6 >= NOTABLE_OUTAGE_NS:
                return Case(downtime, NOT_JUDGED)

        # The next fault matters only if the longest outage had not ended when it came.
        next_ns = self._find_next_fault_ns(from_ns, until_ns)
        if next_ns < until_ns:
            own_part = waits.longest_outage(from_ns, max(from_ns, next_ns)) or Duration(0.0)
            if own_part.ms < downtime.ms:
                # If this fault was over and had shown no outage, the other has cut none short. The error covers the
                # case that one was going on unseen.
                is_waiting = waits.longest_outage(next_ns, next_ns) is not None
                if next_ns >= self.end.at_ns and own_part.ms * 1e6 < NOTABLE_OUTAGE_NS and not is_waiting:
                    own_downtime = downtime._replace(ms=own_part.ms, is_unfinished=False)
                    return Case(own_downtime.with_bounds(0.0, downtime.ms + downtime.error_ms), MEASURED)
                return Case(downtime, CUT_SHORT, own_part.ms)
        return Case(downtime, MEASURED)

    def _measure_onset_downtime(self) -> Case:
        """The longest outage where the probes are dense: as the fault acts, and as it ends."""
        run = self._run
        if not run.plan.workload.onset_per_s:
            return Case(None)
        if self.quiet_from_ns is not None and self.quiet_from_ns < self.beginning.latest_ns + ONSET_S * 1e9:
            return Case(None)  # the fault was so short that its quiet heal has left no time for probes
        waits = self._onset_waits
        gaps_ns: list[Span] = []
        silence_ns = self._find_silence_ns(waits)
        has_probed_end = self._fault.until_ns is not None and silence_ns is None
        for edge in (self.beginning, self.end) if has_probed_end else (self.beginning,):
            edge_gaps_ns = waits.list_onset_gaps(edge, self.beginning)
            if silence_ns is not None:
                edge_gaps_ns = [gap_ns for gap_ns in edge_gaps_ns if gap_ns[0] < silence_ns[0]]
            if edge_gaps_ns:  # what begins after the next fault belongs to that
                next_ns = self._find_next_beginning_ns(edge.at_ns, edge_gaps_ns[-1][1])
                gaps_ns += (gap_ns for gap_ns in edge_gaps_ns if gap_ns[0] < next_ns)
        if not gaps_ns:
            return Case(None)
        downtime = waits.measure_longest_of_gaps(gaps_ns, self.beginning, self.end)
        if self.quiet_from_ns is not None and silence_ns is None and _hides_end(downtime):
            downtime = downtime._replace(ms=downtime.ms - downtime.error_ms, is_unfinished=True, error_ms=0.0)
        if self._was_host_away():
            downtime = Duration(downtime.ms, downtime.is_unfinished, is_uncertain=True)
        if not all(run.judged_time.covers(*gap_ns) for gap_ns in gaps_ns):
            return Case(downtime, NOT_JUDGED)

        # The next fault matters only if it came during the longest gap.
        from_ns, until_ns = max(gaps_ns, key=lambda gap_ns: gap_ns[1] - gap_ns[0])
        next_ns = self._find_next_beginning_ns(from_ns, until_ns)
        if next_ns < until_ns:
            own_gaps_ns = [(from_ns, next_ns), *(gap_ns for gap_ns in gaps_ns if gap_ns[0] != from_ns)]
            own_part = waits.measure_longest_of_gaps(own_gaps_ns, self.beginning, self.end)
            return Case(downtime, CUT_SHORT, min(downtime.ms, own_part.ms))
        return Case(downtime, MEASURED)

    def _find_silence_ns(self, waits: Waits) -> Span | None:
        """The time of a quiet heal in which nobody asked for service. None if an outage went on into it."""
        if self.quiet_from_ns is None:
            return None
        return waits.find_silence_ns(self.quiet_from_ns, self.end.latest_ns)

    def _find_next_beginning_ns(self, from_ns: int, until_ns: int) -> int:
        """When the first later fault began within that period; NEVER_NS if none did."""
        others = self._run.outages_in(from_ns, until_ns)
        starts_ns = (self._run.span_ns(other)[0] for other in others if self._is_later(other))
        return min((start_ns for start_ns in starts_ns if start_ns >= from_ns), default=NEVER_NS)

    def _was_host_away(self) -> bool:
        """The clients run on the host. While it is dead or asleep, nobody sees whether the boards would serve."""
        timeout_ns = self._run.plan.workload.operation_timeout_s * 1e9
        mishaps = self._run.timeline.mishaps_between(self.beginning.at_ns, self.end.at_ns)
        stalls = filter(is_stall_of_host, mishaps)
        return any(stall.is_break or stall.until_ns - stall.from_ns > timeout_ns for stall in stalls)

    def _measure_leaderless_time(self) -> Case:
        """It counts until the boards' time to recover is over, or the next fault comes."""
        if not self._terms:
            return Case(None)
        run, from_ns = self._run, self.beginning.at_ns
        last_ns = min(run.ended_ns, self._catch_up_start.at_ns + run.progress_ns)
        until_ns = min(last_ns, self._find_next_beginning_ns(from_ns, last_ns))
        duration = measure_leaderless_time(run, self._terms, self.beginning, until_ns)
        if duration is None or not (duration.ms or duration.is_unfinished):
            return Case(duration)
        if not run.judged_time.covers(from_ns, min(until_ns, max(self.end.at_ns, from_ns + round(duration.ms * 1e6)))):
            return Case(duration, NOT_JUDGED)
        if duration.is_unfinished and until_ns < last_ns:
            return Case(duration, CUT_SHORT, duration.ms)
        return Case(duration, MEASURED)

    # Catch-up.

    @cached_property
    def _catch_up_start(self) -> Dated:
        return self._run.timeline.date_recovery(self._fault)

    @cached_property
    def _meters(self) -> dict[str, SpreadMeter | None]:
        """For each of CATCH_UPS and each kind of data; None if the boards report no such state."""
        run = self._run
        store = run.store if run.store and run.store.holdings.updates else None
        has_own = run.own_store is not run.store and run.own_store and run.own_store.holdings.updates
        meters = dict(zip(CATCH_UPS, (store, run.log, run.own_store if has_own else None), strict=True))
        meters |= {CATCH_UP_OF + kind: meter for kind, meter in run.kind_stores.items()}

        # A board that is cut off for good goes on running, but only the survivors can catch up.
        link_faults = run.timeline.period_at(self.end.at_ns).link_faults
        if run.lost_boards and any(fault.effect == CUT and run.is_lasting(fault.fault) for fault in link_faults):
            survivors = run.timeline.without(run.lost_boards)
            return {name: one and SpreadMeter(one.holdings, survivors, run.ended_ns) for name, one in meters.items()}
        return meters

    @cached_property
    def _catch_ups(self) -> dict[str, Case]:
        cases = dict.fromkeys(self._meters, Case(None))
        if self._fault.until_ns is None:
            return cases
        run, start = self._run, self._catch_up_start
        # Without any fault, an update that gossip has missed may wait for the next comparison of the stores.
        usual_ms = run.setting("gossip_period_ms") + run.setting("sync_period_ms")
        for figure, meter in self._meters.items():
            if meter is not None:
                duration = meter.measure_catch_up(start)
                cases[figure] = self._classify_catch_up(duration, start.at_ns)
                if not meter.was_any_left_behind(start, duration, usual_ms):
                    cases[figure] = Case(duration, NOTHING)
            elif figure == "store catch-up":
                watched = VerdictPart.of(run.subject).measure_catch_up(run, start)
                cases[figure] = self._classify_catch_up(watched, start.at_ns)
        return cases

    def _classify_catch_up(self, duration: Duration | None, from_ns: int) -> Case:
        """Like `_classify`, for a time that ends when the boards agree."""
        case = self._classify(duration, from_ns)
        if duration is None or case.state == NOT_JUDGED:
            return case
        unaided_until_ns = find_unaided_until_ns(self._run, self._fault)
        sample_ms = duration.ms if case.cut_short_after_ms is None else case.cut_short_after_ms
        if from_ns + round(sample_ms * 1e6) <= unaided_until_ns:
            return case
        # Boards that have used up their deadline must not drop out of the summaries, where they are the slowest.
        if unaided_until_ns - self._catch_up_start.at_ns >= self._run.converge_ns:
            unaided_ms = (unaided_until_ns - from_ns) / 1e6
            return Case(Duration(unaided_ms, is_unfinished=True, is_uncertain=duration.is_uncertain), MEASURED)
        return Case(duration, UNDER_LOAD)

    # Recovery.

    @cached_property
    def released_ns(self) -> int:
        """When the fault let go: its end, or the return of the power to the board that was the last to boot."""
        uptimes = self._run.timeline.restarts_after(self._fault)
        last_uptime = max(uptimes, key=lambda uptime: uptime.from_ns, default=None)
        if last_uptime is None or last_uptime.powered_ns is None:
            return self.end.at_ns
        return min(self.end.at_ns, last_uptime.powered_ns)

    @cached_property
    def _longest_catch_up(self) -> str | None:
        """The catch-up that ended last. One that had nothing to measure counts only if all are like that."""
        durations = {figure: case.duration for figure, case in self._catch_ups.items() if case.duration}
        ranks = {figure: (self._catch_ups[figure].state != NOTHING, time.ms) for figure, time in durations.items()}
        return max(ranks, key=ranks.__getitem__, default=None)

    def _measure_recovery(self) -> Case:
        if self._longest_catch_up is None:
            return Case(None)
        catch_up, state, _ = self._catch_ups[self._longest_catch_up]
        assert catch_up is not None
        before_ms = (self._catch_up_start.at_ns - self.released_ns) / 1e6
        duration = catch_up._replace(
            ms=before_ms + catch_up.ms, error_ms=catch_up.error_ms + self._fault.power_return_error_ms()
        )
        return Case(duration, NOTHING) if state == NOTHING else self._classify_catch_up(duration, self.released_ns)

    def describe_recovery(self) -> dict[str, Any] | None:
        """The recovery as JSON, with its parts, and the `board` that held up the longest of them.

        The parts of one that was cut short reach until then.
        """
        case = self.cases[RECOVERY]
        if case.duration is None or self._longest_catch_up is None:
            return None
        total_ms = case.duration.ms if case.cut_short_after_ms is None else case.cut_short_after_ms
        agreed_ns = self.released_ns + round(total_ms * 1e6)
        uptimes = self._run.timeline.restarts_after(self._fault)
        last_boot = max(((uptime.from_ns, uptime.boot.board) for uptime in uptimes), default=(0, ""))
        connections = [(uptime.joined_ns, uptime.boot.board) for uptime in uptimes]
        last_connection = max([*connections, *self._list_reconnections(agreed_ns)], default=(0, ""))

        booted_ns = min(agreed_ns, self.end.at_ns)
        connected_ns = min(agreed_ns, max(booted_ns, last_connection[0]))
        parts_ns = {
            "booting_ms": booted_ns - self.released_ns,
            "connecting_ms": connected_ns - booted_ns,
            "exchanging_ms": agreed_ns - connected_ns,
        }
        parts_ms = {name: round(part_ns / 1e6, 3) for name, part_ns in parts_ns.items()}
        board = {"booting_ms": last_boot[1], "connecting_ms": last_connection[1]}.get(name_longest_part(parts_ms))
        if board is None and (meter := self._meters[self._longest_catch_up]):
            board = meter.find_last_board(self._catch_up_start.at_ns)
        return {**(case.to_json() or {}), **parts_ms, "board": board or None}

    def _list_reconnections(self, until_ns: int) -> list[tuple[int, str]]:
        """(when, board) for each connection to a broker between the fault's end and that time."""
        reconnections = []
        for board, uptimes in self._run.timeline.uptimes.items():
            running = (up for up in uptimes if up.from_ns <= until_ns and up.until_ns >= self.end.at_ns)
            for event in (event for uptime in running for event in uptime.boot.of(CONNECTED_KINDS)):
                if self.end.at_ns <= (at_ns := self._run.times.happened_ns(event)) <= until_ns:
                    reconnections.append((at_ns, board))
        return reconnections
