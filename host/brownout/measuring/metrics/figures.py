"""The figures of a run, for the whole of it and for each fault. Every output takes them from here.

docs/concepts/convergence.md defines them. They are measured on the timelines of `Run`, which the checks read too.
A figure for which the run has no case is None. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from itertools import chain
from typing import Any, Final

from ...checkers.analysis.holdings.divergence import Divergence
from ...checkers.analysis.holdings.gossip_spread import UNCERTAIN_FROM_SHARE, Spread
from ...checkers.analysis.holdings.holdings import LOG_KEY, Holdings
from ...checkers.analysis.run.quiet_heals import list_recovered_faults
from ...checkers.analysis.run.run import Run
from ...checkers.analysis.service.client_request import Request
from ...checkers.analysis.service.latency import DecisionTiming, measure_vote_delays_ms, time_decisions
from ...checkers.analysis.service.waiting import GOSSIP, LOG, NOTABLE_OUTAGE_NS
from ...checkers.analysis.stats import theory
from ...checkers.analysis.stats.confidence import round_significant
from ...checkers.analysis.stats.distribution import (
    CERTAIN_KEY,
    Duration,
    duration_percentile,
    duration_to_json,
    round_error,
    summarise_durations,
)
from ...checkers.analysis.timeline.boots import Outage
from ...checkers.analysis.timeline.link_faults import SLOWED
from ...checkers.analysis.timeline.views import Suspicion
from ...config.campaign.network import Network
from ...config.campaign.workload import AFTERMATH_S
from ...history.types import History
from .failover import FailOver, measure_failovers
from .fault_figures import DOWNTIMES, FaultFigures
from .fault_row import MeasuredFault, Time, Views
from .fault_summary import FIGURES, LEADERLESS, ONSET_DOWNTIME
from .kind_metrics import list_metric_samples
from .leaders import list_terms, measure_leader_changes
from .metric_table import STALENESS_DELAYS_MS, name_kind_spread

MAX_ROUNDS = 23
DURING = ("during",)
ALL_PHASES: Final = ("before", "during", "after")


class RunFigures:
    """faults: those to measure; by default all that end in the run's piece. overall.py adds up the pieces."""

    def __init__(self, run: Run, faults: Sequence[Outage] | None = None) -> None:
        self.run = run
        self._faults = run.outages_in_piece if faults is None else faults
        all_spreads = run.store.spreads if run.store else []
        self.spreads = [spread for spread in all_spreads if run.is_before_further_round(spread.update.at_ns)]
        edges_ns = (at_ns for fault in run.outages for at_ns in run.span_ns(fault))
        self._boundaries_ns = sorted({run.zero_ns, run.measured_until_ns, run.ended_ns, *edges_ns})

    @cached_property
    def judged_spreads(self) -> list[Spread]:
        """Those that no mishap has touched, and that summaries cover."""
        return list(filter(self._is_judged, self.spreads))

    def _is_judged(self, spread: Spread) -> bool:
        return self._is_measured(spread.update.at_ns, spread.update.at_ns + round(spread.all.ms * 1e6))

    def _is_measured(self, from_ns: int, until_ns: int) -> bool:
        return self.run.is_before_further_round(from_ns) and self.run.judged_time.covers(from_ns, until_ns)

    def select_judged(self, requests: Iterable[Request]) -> list[Request]:
        return [request for request in requests if self._is_measured(request.planned_ns, request.until_ns)]

    @cached_property
    def divergence(self) -> Divergence | None:
        run = self.run
        return Divergence(run.store.holdings, run.store.timeline, run.ended_ns) if run.store and self.spreads else None

    @cached_property
    def decisions(self) -> list[DecisionTiming]:
        run = self.run
        timings = (timing for timing in time_decisions(run) if run.piece.has(timing.decided_ns))
        return [timing for timing in timings if run.is_before_further_round(timing.decided_ns)]

    @cached_property
    def failovers(self) -> list[FailOver]:
        """Their errors cover the date of the cut, and the clocks of the boards that reported what followed."""
        failovers = []
        for failover in self._find_failovers():
            if failover.fault in self.run.further_ids:
                continue
            clock_error_ms = sum(self.run.timeline.report_dates.bound_clock_errors_ns(failover.cut_ns)) / 1e6
            commit_error_ms = failover.commit_error_ms + clock_error_ms
            takeover_error_ms = failover.takeover_error_ms + clock_error_ms
            failover = replace(failover, commit_error_ms=commit_error_ms, takeover_error_ms=takeover_error_ms)
            commit = self.run.timeline.delays.mark(failover.commit or Duration(0.0), failover.cut_ns)
            failovers.append(replace(failover, touched_by=commit.touched_by))
        return failovers

    def _find_failovers(self) -> list[FailOver]:
        run = self.run
        if not any(fault.get("select") == "proposer" for fault in run.planned_faults.values()):
            return measure_leader_changes(run)
        events = run.of("proposed", "decided", "submitted")
        dated_events = [replace(event, received_ns=run.times.happened_ns(event)) for event in events]
        return measure_failovers(replace(run.history, events=dated_events)) or measure_leader_changes(run)

    def decision_spreads(self) -> list[Duration]:
        """For each height, the time from its proposal until every running voter had decided it."""
        run = self.run
        proposals = [(timing.proposed_ns, timing.height) for timing in self.decisions if timing.proposed_ns is not None]
        if run.log is None:  # a user's own log: its boards may catch up without saying so
            return [Duration(timing.all_voters_ms) for timing in self.decisions if timing.all_voters_ms is not None]
        voters = frozenset(run.voters)
        return [run.log.time_until_held(at_ns, {LOG_KEY: height + 1}, voters) for at_ns, height in proposals]

    def latencies_by_operation(self) -> dict[str, list[Duration]]:
        latencies: dict[str, list[Duration]] = defaultdict(list)
        for waits in self.run.waits.values():
            for request in self.select_judged(waits.requests):
                if self.run.piece.has(request.planned_ns):
                    latencies[request.name].append(request.latency)
        return dict(sorted(latencies.items()))

    def list_write_latencies(self, from_ns: int, until_ns: int) -> list[Duration]:
        """Those of the log's writes that were due in that period, and went to a board that could answer."""
        return [write.latency for write in self.select_judged(self.run.waits[LOG].list_writes(from_ns, until_ns))]

    def calm_writes(self) -> list[Duration]:
        """The latencies of the writes that were due outside every fault and its aftermath."""
        latencies, calm_from_ns = [], self.run.zero_ns
        for from_ns, until_ns in sorted(map(self.run.span_ns, self.run.outages)):
            latencies += self.list_write_latencies(calm_from_ns, from_ns)
            calm_from_ns = max(calm_from_ns, until_ns + round(AFTERMATH_S * 1e9))
        return latencies + self.list_write_latencies(calm_from_ns, self.run.ended_ns)

    def summarise_spreads(self, durations: Iterable[Duration]) -> dict[str, Any]:
        """Like `summarise_durations`; updates of which only the number is known count as uncertain."""
        holdings, piece = self.run.store.holdings if self.run.store else Holdings(), self.run.piece
        own_count = None if piece.is_whole else holdings.unreported_in_piece
        own_count = holdings.unreported_count if own_count is None else own_count
        return summarise_durations(durations, piece.add_up("unreported updates", own_count))

    # A period.

    def measure_period(self, from_ns: int, until_ns: int) -> dict[str, Any]:
        """The figures of the updates and operations that began in that period, and of its time."""
        run = self.run
        indexes = run.store.updates_between(from_ns, until_ns) if run.store else range(0)
        spreads = self.spreads[indexes.start : indexes.stop]
        spread = summarise_durations(spread.all for spread in spreads if self._is_judged(spread))
        if run.store and run.store.holdings.unreported_count and run.store.is_blind(from_ns, until_ns):
            spread.setdefault("uncertain", 1)  # an update of this period may be missing altogether
            spread.pop("errors_ms", None)
            spread.pop(CERTAIN_KEY, None)
        requests_by_class = {name: waits.planned_between(from_ns, until_ns) for name, waits in run.waits.items()}
        return {
            "spread_ms": spread,
            "staleness": self._measure_staleness(from_ns, until_ns),
            "divergence": self._measure_divergence(from_ns, until_ns),
            "outage": {
                name: duration_to_json(waits.longest_outage(from_ns, until_ns)) for name, waits in run.waits.items()
            },
            "latency_ms": {
                name: summarise_durations(request.latency for request in self.select_judged(requests))
                for name, requests in requests_by_class.items()
            },
            "false_suspicions": self._count_false_alarms("false_suspicions", from_ns, until_ns),
            "false_deaths": self._count_false_alarms("false_deaths", from_ns, until_ns),
            "has_log": run.has_log or run.log is not None,
        }

    @property
    def spread_from_ns(self) -> int:
        """From when spread and divergence count: the campaign's beginning, or an update that came before it."""
        return min([self.run.zero_ns, *(spread.update.at_ns for spread in self.spreads[:1])])

    @cached_property
    def overall(self) -> dict[str, Any]:
        figures = self.measure_period(self.run.zero_ns, self.run.measured_until_ns)
        figures["divergence"] = self._measure_divergence(self.spread_from_ns, self.run.measured_until_ns)
        return {**figures, "spread_ms": self.summarise_spreads(spread.all for spread in self.judged_spreads)}

    def list_judged_writes(self, from_ns: int, until_ns: int) -> list[range]:
        """The indexes of the updates of that period whose staleness falls into judged time."""
        store, margin_ns = self.run.store, STALENESS_DELAYS_MS[-1] * 1_000_000
        stretches = self.run.judged_time.list_stretches(from_ns, until_ns + margin_ns)
        ranges = [store.updates_between(start_ns, end_ns - margin_ns) for start_ns, end_ns in stretches if store]
        return list(filter(None, ranges))

    def _measure_staleness(self, from_ns: int, until_ns: int) -> dict[str, Any] | None:
        store, ranges = self.run.store, self.list_judged_writes(from_ns, until_ns)
        if store is None or not ranges:
            return None
        shares = store.stale_shares(chain(*ranges), STALENESS_DELAYS_MS)
        return {
            **{f"after_{ms}_ms": _round_share(share) for ms, share in zip(STALENESS_DELAYS_MS, shares, strict=True)},
            "uncertain": any(store.are_stale_shares_uncertain(indexes, STALENESS_DELAYS_MS) for indexes in ranges),
            **({"at_most": True} if store.holdings.is_inferred else {}),
        }

    def _measure_divergence(self, from_ns: int, until_ns: int) -> dict[str, Any] | None:
        if self.divergence is None or until_ns <= from_ns:
            return None
        share, longest = self.divergence.measure(from_ns, until_ns)
        doubt_ms, _ = self.divergence.measure_doubt_ms(from_ns, until_ns)
        is_doubted = doubt_ms * 1e6 >= UNCERTAIN_FROM_SHARE * self.run.judged_time.length_ns(from_ns, until_ns)
        is_uncertain = is_doubted or bool(longest.touched_by)
        return {"share": _round_share(share), "uncertain": is_uncertain, "longest": longest.to_json()}

    def _count_false_alarms(self, name: str, from_ns: int, until_ns: int) -> dict[str, Any] | None:
        views = self.run.views
        judged_time = self.run.judged_time
        stretches = judged_time.list_stretches(from_ns, until_ns)
        if views is None or not stretches:
            return None
        alarms: list[Suspicion] = getattr(views, name)
        suspicions: list[Suspicion] = []
        for start_ns, end_ns in stretches:
            suspicions += alarms[bisect_left(alarms, (start_ns,)) : bisect_left(alarms, (end_ns,))]
        count = sum(not suspicion.is_uncertain for suspicion in suspicions)
        return {
            "count": count,
            "per_minute": round(count * 60e9 / judged_time.length_ns(from_ns, until_ns), 3),
            "uncertain": count < len(suspicions) or any(views.is_blind(*stretch) for stretch in stretches),
        }

    # Each fault.

    @cached_property
    def _figures_by_fault(self) -> dict[str, FaultFigures]:
        terms = list_terms(self.run)
        return {fault.fault: FaultFigures(self.run, fault, terms) for fault in self._faults}

    @property
    def main_downtime(self) -> str:
        """The figure that counts as the downtime: that of the log, or of gossip if there are no other requests."""
        return DOWNTIMES[LOG if self.run.waits[LOG].requests else GOSSIP]

    def fault_rows(self, phases: Iterable[str] = ALL_PHASES) -> list[MeasuredFault]:
        """One row for each fault. `before` and `after` reach to the nearest start or end of another fault."""
        return [self._build_fault_row(fault, phases) for fault in self._faults]

    def _build_fault_row(self, fault: Outage, phases: Iterable[str]) -> MeasuredFault:
        run, figures = self.run, self._figures_by_fault[fault.fault]
        cases = {figure: case.to_json() for figure, case in figures.cases.items()}
        from_ns, until_ns = run.span_ns(fault)
        boundaries_ns = self._boundaries_ns
        previous_ns = boundaries_ns[max(0, bisect_left(boundaries_ns, from_ns) - 1)]
        next_ns = boundaries_ns[min(len(boundaries_ns) - 1, bisect_right(boundaries_ns, until_ns))]
        periods_ns = {"before": (previous_ns, from_ns), "during": (from_ns, until_ns), "after": (until_ns, next_ns)}
        periods = {phase: self.measure_period(*periods_ns[phase]) for phase in phases}
        if "during" in periods:  # a downtime that outlasts its fault counts in full
            periods["during"]["outage"] = {name: cases[figure] for name, figure in DOWNTIMES.items()}
            median_write = duration_percentile(self.list_write_latencies(from_ns, until_ns), 50)
            periods["during"]["write"] = duration_to_json(median_write)
        row: MeasuredFault = {
            "fault": fault.fault,
            "kind": fault.kind,
            "boards": [board for board in run.boards if board in fault.applied.boards],
            "parameters": figures.list_parameters(),
            "is_judged": figures.is_judged,
            "is_quiet": figures.quiet_from_ns is not None,
            "began_s": round(run.since_s(from_ns), 3),
            "released_s": round(run.since_s(figures.released_ns), 3),
            "lasted_ms": round_significant((until_ns - from_ns) / 1e6),
            "lasted_error_ms": round_error(Duration.between(figures.beginning, figures.end).error_ms),
            "dated_within_ms": {
                "fault": round_error(figures.beginning.error_ms),
                "heal": round_error(figures.end.error_ms),
                **({"boot": round(error_ms, 1)} if (error_ms := fault.power_return_error_ms()) else {}),
            },
            "boot": cases["boot"],
            "join": cases["join"],
            "catch_up": {"store": cases["store catch-up"], "log": cases["log catch-up"]},
            "recovery": figures.describe_recovery(),
            "membership": {
                "fault": _pair_views(cases["first suspicion"], cases["all suspect"]),
                "heal": _pair_views(cases["first cleared"], cases["all cleared"]),
            },
            "states": figures.list_states(),
        }
        if fault.fault in run.further_ids:
            row["is_further"] = True
        if fault.fault in run.plan.full_length_ids:
            row["is_full_length"] = True
        if downtimes_at_heal := figures.list_downtimes_at_heal():
            row["downtimes_at_heal"] = downtimes_at_heal
        if own_catch_up := cases["own catch-up"]:
            row["own_catch_up"] = own_catch_up
        if parts := {figure: case for figure, case in cases.items() if figure not in FIGURES}:
            row["parts"] = parts
        if onset_downtime := cases[ONSET_DOWNTIME]:
            row["onset_downtime"] = onset_downtime
        if leaderless_time := cases[LEADERLESS]:
            row["leaderless_time"] = leaderless_time
        for phase in ALL_PHASES:
            if phase in periods:
                row[phase] = periods[phase]
        return row

    def list_outages_without_fault(self) -> list[dict[str, Any]]:
        """The outages that began in the run's piece, and belong to no fault."""
        run, rows = self.run, []
        from_ns, until_ns = max(run.zero_ns, run.piece.from_ns), min(run.ended_ns, run.piece.until_ns)
        for name, waits in ((run.group_waits or {LOG: run.waits[LOG]}) | {GOSSIP: run.waits[GOSSIP]}).items():
            for start_ns, outage in waits.iter_notable_outages(from_ns, until_ns):
                end_ns = start_ns + round(outage.ms * 1e6)
                earlier_faults = run.outages_in(start_ns - round(AFTERMATH_S * 1e9), end_ns)
                spans_ns = (FaultFigures(run, fault).find_downtime_span_ns(waits) for fault in earlier_faults)
                if not any(span_ns[0] - NOTABLE_OUTAGE_NS < start_ns < span_ns[1] for span_ns in spans_ns):
                    rows.append({"of": name, "began_s": round(run.since_s(start_ns), 3), **outage.to_json()})
        return sorted(rows, key=lambda row: row["began_s"])

    @cached_property
    def study_fault_rows(self) -> list[MeasuredFault]:
        """The table of faults of the verdict and of a study, from which all their summaries are made."""
        rows, failovers = self.fault_rows(DURING), {failover.fault: failover for failover in self.failovers}
        for row in rows:
            if failover := failovers.get(row["fault"]):
                commit, takeover = map(duration_to_json, (failover.commit, failover.takeover))
                row["failover"] = {"commit": commit, "takeover": takeover}
        return rows

    @cached_property
    def study_samples(self) -> dict[str, list[Duration]]:
        """`samples`, and those that only studies show."""
        run = self.run
        samples = {**self.samples, "fault_spread_ms": self.spreads_during_faults()}
        samples |= list_metric_samples(self.study_fault_rows, self.main_downtime)
        if run.outages:  # without a fault, the latencies of the operations already say it
            samples["calm_write_ms"] = self.calm_writes()
        if (own := run.own_store) is not None and own is not run.store and own.spreads:
            samples["own_spread_ms"] = [spread.all for spread in own.spreads if self._is_judged(spread)]
        for kind, spreads in self.spreads_by_kind.items():
            samples[name_kind_spread(kind)] = [spread.all for spread in spreads]
        return samples

    @cached_property
    def spreads_by_kind(self) -> dict[str, list[Spread]]:
        """The judged ones, for each kind of a user's data."""
        return {kind: list(filter(self._is_judged, meter.spreads)) for kind, meter in self.run.kind_stores.items()}

    def list_durations(self, figure: str) -> dict[str, Duration]:
        """Fault -> that figure, whatever its state is. For a summary, take the samples of fault_summary.py."""
        faults = (outage.fault for outage in list_recovered_faults(self.run))
        cases = {fault: self._figures_by_fault[fault].cases[figure] for fault in faults}
        return {fault: case.duration for fault, case in cases.items() if case.duration is not None}

    def spreads_during_faults(self) -> list[Duration]:
        """The spread of each update that was written while any fault lasted."""
        if (store := self.run.store) is None:
            return []
        indexes = {index for fault in self.run.outages for index in store.updates_between(*self.run.span_ns(fault))}
        return [store.spreads[index].all for index in sorted(indexes) if self._is_judged(store.spreads[index])]

    def first_suspicions(self) -> list[Duration]:
        """For each fault and each board that it took out of reach, the time until another first suspected it."""
        durations: dict[tuple[str, str], list[Duration]] = defaultdict(list)
        for fault, figures in self._figures_by_fault.items():
            is_sample = figures.is_judged and fault not in self.run.further_ids
            for subject, duration in figures.view_changes[0] if is_sample else ():
                durations[fault, subject].append(duration)
        return [first for _, group in sorted(durations.items()) if (first := duration_percentile(group, 0))]

    # Beside the theory.

    def measure_rumours(self) -> dict[str, Any]:
        """The share of the running boards that had an update, by rounds of gossip since it was written.

        residue: the share that still lacked it at the end.
        """
        run, round_ms = self.run, self.run.setting("gossip_period_ms")
        if run.store is None or not self.spreads or len(run.boards) < 2:
            return {"updates": 0, "residue": None, "round_ms": round_ms, "curve": []}
        delays_ms = [number * round_ms for number in range(MAX_ROUNDS + 1) if "gossip" in run.protocols]
        stale_shares = run.store.stale_shares(range(len(self.spreads)), delays_ms)
        curve = []
        for number, (stale_share, expected) in enumerate(zip(stale_shares, self._expected_shares(), strict=False)):
            if stale_share is not None:
                curve.append({"round": number, "share": _round_share(1 - stale_share), "expected": expected})
            if not stale_share and (expected is None or expected > 0.999):
                break
        residue = _round_share(run.store.residue())
        rumours = {"updates": len(self.spreads), "residue": residue, "round_ms": round_ms, "curve": curve}
        return {**rumours, "uncertain": "uncertain" in self.overall["spread_ms"]}

    def _expected_shares(self) -> list[float | None]:
        """The mean of the theory's curves for the loss and the running boards at each update.

        Left out if an update met a fault that the theory does not know: any other fault of links between boards.
        """
        run, board_count = self.run, len(self.run.boards)
        if run.network != Network() or "gossip" not in run.protocols:
            return [None] * (MAX_ROUNDS + 1)
        curves = []
        for spread in self.spreads:
            period = run.timeline.period_at(spread.update.at_ns)
            arrival_share = 1.0
            for fault in period.link_faults:
                if fault.effect != SLOWED or not fault.loss or len(fault.links) < board_count * (board_count - 1):
                    return [None] * (MAX_ROUNDS + 1)
                arrival_share *= 1 - fault.loss
            running_count, fanout = max(1, len(period.running)), run.setting("gossip_fanout")
            curves.append(
                theory.expected_push_shares(board_count, running_count, fanout, 1 - arrival_share, MAX_ROUNDS)
            )
        return [_round_share(sum(shares) / len(curves)) for shares in zip(*curves, strict=True)]

    # For comparing runs.

    @cached_property
    def samples(self) -> dict[str, list[Duration]]:
        """Metric -> its values in this run. They are not independent, so only their median or their tail counts."""
        of_faults = list_metric_samples(self.study_fault_rows, self.main_downtime)
        durations: Mapping[str, Iterable[Duration | None]] = {
            **{name: map(Duration, values) for name, values in measure_vote_delays_ms(self.run).items()},
            "failover_commit_ms": [failover.commit for failover in self.failovers],
            "failover_takeover_ms": [failover.takeover for failover in self.failovers],
            **{f"operation_{name}_ms": latencies for name, latencies in self.latencies_by_operation().items()},
            "spread_ms": [spread.all for spread in self.judged_spreads],
            **{name: of_faults[name] for name in ("downtime_ms", "store_catch_up_ms", "log_catch_up_ms")},
            "first_suspicion_ms": self.first_suspicions(),
        }
        return {name: [value for value in values if value is not None] for name, values in durations.items()}


def measure_run(history: History) -> RunFigures:
    return RunFigures(Run(history))


def _pair_views(first: Time | None, last: Time | None) -> Views | None:
    return {"first": first, "last": last} if last else None


def _round_share(share: float | None) -> float | None:
    return None if share is None else round(share, 6)
