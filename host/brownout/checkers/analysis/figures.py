"""The figures of a run, for the whole of it and for each fault. Every output takes them from here.

docs/concepts/convergence.md defines them. They are measured on the timelines of `Run`, which the checks read too.
A figure for which the run has no case is None. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cached_property, partial
from typing import Any

from ...config.campaign.network import Network
from ...history.fault_dates import Dated
from ...history.types import History
from . import theory
from .boots import Outage
from .confidence import round_significant
from .distribution import Duration, duration_percentile, duration_to_json, round_error, summarise_durations
from .divergence import Divergence
from .failover import FailOver, measure_failovers
from .gossip_spread import Spread
from .holdings import LOG_KEY, Holdings
from .latency import DecisionTiming, measure_vote_delays_ms, time_decisions
from .leaders import measure_leader_changes
from .link_faults import SLOWED
from .mishaps import Mishap, is_stall_of_host
from .recovery import measure_boots, measure_joins
from .run import Run
from .verdict_part import VerdictPart
from .views import Suspicion, ViewChange
from .waiting import GOSSIP, LOG

STALENESS_DELAYS_MS = (10, 100, 1000)
MAX_ROUNDS = 23
DURING, ALL_PHASES = ("during",), ("before", "during", "after")


class RunFigures:
    """faults: those to measure; by default all that end in the run's piece. overall.py adds up the pieces."""

    def __init__(self, run: Run, faults: Sequence[Outage] | None = None) -> None:
        self.run = run
        self._faults = run.outages_in_piece if faults is None else faults
        self.spreads: list[Spread] = run.store.spreads if run.store else []
        self._boundaries_ns = sorted(
            {run.zero_ns, run.ended_ns, *(at_ns for fault in run.outages for at_ns in self.run.span_ns(fault))}
        )

    @cached_property
    def divergence(self) -> Divergence | None:
        run = self.run
        return Divergence(run.store.holdings, run.store.timeline, run.ended_ns) if run.store and self.spreads else None

    @cached_property
    def decisions(self) -> list[DecisionTiming]:
        return [timing for timing in time_decisions(self.run) if self.run.piece.has(timing.decided_ns)]

    @cached_property
    def failovers(self) -> list[FailOver]:
        """Their errors cover the date of the cut, and the clocks of the boards that reported what followed."""
        failovers = []
        for failover in self._find_failovers():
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
            for request in waits.requests:
                if self.run.piece.has(request.planned_ns):
                    latencies[request.name].append(request.latency)
        return dict(sorted(latencies.items()))

    def summarise_spreads(self, durations: Iterable[Duration]) -> dict[str, Any]:
        """Like `summarise_durations`; updates of which only the number is known count as uncertain."""
        summary = summarise_durations(durations)
        holdings, piece = self.run.store.holdings if self.run.store else Holdings(), self.run.piece
        own_count = None if piece.is_whole else holdings.unreported_in_piece
        if count := piece.add_up("unreported updates", holdings.unreported_count if own_count is None else own_count):
            summary["uncertain"] = summary.get("uncertain", 0) + count
            summary.pop("errors_ms", None)
        return summary

    # A period.

    def measure_period(self, from_ns: int, until_ns: int) -> dict[str, Any]:
        """The figures of the updates and operations that began in that period, and of its time."""
        run = self.run
        indexes = run.store.updates_between(from_ns, until_ns) if run.store else range(0)
        spread = summarise_durations(self.spreads[index].all for index in indexes)
        if run.store and run.store.holdings.unreported_count and run.store.is_blind(from_ns, until_ns):
            spread.setdefault("uncertain", 1)  # an update of this period may be missing altogether
            spread.pop("errors_ms", None)
        return {
            "spread_ms": spread,
            "staleness": self._measure_staleness(indexes),
            "divergence": self._measure_divergence(from_ns, until_ns),
            "outage": {
                name: duration_to_json(waits.longest_outage(from_ns, until_ns)) for name, waits in run.waits.items()
            },
            "latency_ms": {
                name: summarise_durations(request.latency for request in waits.planned_between(from_ns, until_ns))
                for name, waits in run.waits.items()
            },
            "false_suspicions": self._count_false_alarms("false_suspicions", from_ns, until_ns),
            "false_deaths": self._count_false_alarms("false_deaths", from_ns, until_ns),
        }

    @property
    def spread_from_ns(self) -> int:
        """From when spread and divergence count: the campaign's beginning, or an update that came before it."""
        return min([self.run.zero_ns, *(spread.update.at_ns for spread in self.spreads[:1])])

    @cached_property
    def overall(self) -> dict[str, Any]:
        figures = self.measure_period(self.run.zero_ns, self.run.ended_ns)
        figures["divergence"] = self._measure_divergence(self.spread_from_ns, self.run.ended_ns)
        return {**figures, "spread_ms": self.summarise_spreads(spread.all for spread in self.spreads)}

    def _measure_staleness(self, indexes: range) -> dict[str, Any] | None:
        if self.run.store is None or not indexes:
            return None
        shares = self.run.store.stale_shares(indexes, STALENESS_DELAYS_MS)
        return {
            **{f"after_{ms}_ms": _round_share(share) for ms, share in zip(STALENESS_DELAYS_MS, shares, strict=True)},
            "uncertain": self.run.store.are_stale_shares_uncertain(indexes, STALENESS_DELAYS_MS),
            **({"at_most": True} if self.run.store.holdings.is_inferred else {}),
        }

    def _measure_divergence(self, from_ns: int, until_ns: int) -> dict[str, Any] | None:
        if self.divergence is None or until_ns <= from_ns:
            return None
        share, longest = self.divergence.measure(from_ns, until_ns)
        return {"share": _round_share(share), "longest": longest.to_json()}

    def _count_false_alarms(self, name: str, from_ns: int, until_ns: int) -> dict[str, Any] | None:
        views = self.run.views
        if views is None or until_ns <= from_ns:
            return None
        alarms: list[Suspicion] = getattr(views, name)
        suspicions = alarms[bisect_left(alarms, (from_ns,)) : bisect_left(alarms, (until_ns,))]
        count = sum(not suspicion.is_uncertain for suspicion in suspicions)
        return {
            "count": count,
            "per_minute": round(count * 60e9 / (until_ns - from_ns), 3),
            "uncertain": count < len(suspicions) or views.is_blind(from_ns, until_ns),
        }

    # Each fault.

    @cached_property
    def _view_changes(self) -> dict[str, tuple[list[ViewChange], list[ViewChange]]]:
        views = self.run.views
        return {fault.fault: views.measure_fault(fault) if views else ([], []) for fault in self._faults}

    @cached_property
    def _catch_ups(self) -> dict[str, dict[str, Duration | None]]:
        """Fault -> "store" and LOG -> the time to catch up; None if it was never healed, or nothing is replicated."""
        meters = {"store": self.run.store if self.spreads else None, LOG: self.run.log}
        measures: dict[str, Callable[[Dated], Duration | None] | None] = {
            name: meter.measure_catch_up if meter else None for name, meter in meters.items()
        }
        measures["store"] = measures["store"] or partial(VerdictPart.of(self.run.subject).measure_catch_up, self.run)

        def measure(name: str, fault: Outage) -> Duration | None:
            if fault.until_ns is None or (measure_from := measures[name]) is None:
                return None
            return measure_from(self.run.timeline.date_recovery(fault))

        return {fault.fault: {name: measure(name, fault) for name in measures} for fault in self._faults}

    def _measure_downtime(self, fault: Outage, name: str) -> Duration | None:
        """A fault's downtime of the operations of LOG or GOSSIP."""
        beginning, end = self.run.date_beginning(fault), self.run.date_end(fault)
        downtime = self.run.waits[name].measure_fault_downtime(beginning, end)
        if downtime and any(away.overlaps(beginning.at_ns, end.at_ns) for away in self._absences_of_host):
            return Duration(downtime.ms, downtime.is_unfinished, is_uncertain=True)
        return downtime

    @cached_property
    def _absences_of_host(self) -> list[Mishap]:
        """The clients run on the host. While it is dead or asleep, nobody sees whether the boards would serve."""
        stalls = filter(is_stall_of_host, self.run.timeline.mishaps)
        timeout_ns = self.run.plan.workload.operation_timeout_s * 1e9
        return [stall for stall in stalls if stall.is_break or stall.until_ns - stall.from_ns > timeout_ns]

    def _unavailable(self, fault: Outage) -> Duration | None:
        """A fault's downtime: of the log's operations, or of gossip's if there are no others."""
        return self._measure_downtime(fault, LOG if self.run.waits[LOG].requests else GOSSIP)

    def fault_rows(self, phases: Iterable[str] = ALL_PHASES) -> list[dict[str, Any]]:
        """One row for each fault. `before` and `after` reach to the nearest start or end of another fault."""
        rows = []
        for fault in self._faults:
            from_ns, until_ns = self.run.span_ns(fault)
            beginning, end = self.run.date_beginning(fault), self.run.date_end(fault)
            boundaries_ns = self._boundaries_ns
            previous_ns = boundaries_ns[max(0, bisect_left(boundaries_ns, from_ns) - 1)]
            next_ns = boundaries_ns[min(len(boundaries_ns) - 1, bisect_right(boundaries_ns, until_ns))]
            periods_ns = {"before": (previous_ns, from_ns), "during": (from_ns, until_ns), "after": (until_ns, next_ns)}
            periods = {phase: self.measure_period(*periods_ns[phase]) for phase in phases}
            if "during" in periods:  # a downtime that outlasts its fault counts in full
                periods["during"]["outage"] = {
                    name: duration_to_json(self._measure_downtime(fault, name)) for name in self.run.waits
                }
            unavailable, catch_ups = self._unavailable(fault), self._catch_ups[fault.fault]
            store = catch_ups["store"] or Duration(0.0, is_unfinished=True)
            is_known = not (store.is_unfinished or store.is_uncertain)
            departures, returns = self._view_changes[fault.fault]
            rows.append(
                {
                    "fault": fault.fault,
                    "kind": fault.kind,
                    "lasted_ms": round_significant((until_ns - from_ns) / 1e6),
                    "lasted_error_ms": round_error(Duration.between(beginning, end).error_ms),
                    "dated_within_ms": {
                        "fault": round_error(beginning.error_ms),
                        "heal": round_error(end.error_ms),
                        **({"boot": round(error_ms, 1)} if (error_ms := fault.power_return_error_ms()) else {}),
                    },
                    "unavailable_ms": None if unavailable is None else round_significant(unavailable.ms),
                    "converged_ms": round_significant(store.ms) if is_known else None,
                    "boot": duration_to_json(duration_percentile(measure_boots(self.run, fault), 100)),
                    "join": duration_to_json(duration_percentile(measure_joins(self.run, fault), 100)),
                    "catch_up": {name: duration_to_json(duration) for name, duration in catch_ups.items()},
                    "membership": {"fault": _first_and_last(departures), "heal": _first_and_last(returns)},
                    **periods,
                }
            )
        return rows

    @cached_property
    def study_fault_rows(self) -> list[dict[str, Any]]:
        """The rows from which a study takes its table of faults, and its metrics for each kind."""
        return self.fault_rows(DURING)

    @cached_property
    def study_samples(self) -> dict[str, list[Duration]]:
        """`samples`, and those that only studies show."""
        run = self.run
        samples = {**self.samples, "fault_spread_ms": self.spreads_during_faults()}
        for name in (LOG, GOSSIP):
            downtimes = (self._measure_downtime(fault, name) for fault in run.outages)
            samples[f"{name}_downtime_ms"] = list(filter(None, downtimes))
        if (own := run.own_store) is not None and own is not run.store and own.spreads:
            recoveries = [run.timeline.date_recovery(fault) for fault in run.outages if fault.until_ns is not None]
            samples["own_spread_ms"] = [spread.all for spread in own.spreads]
            samples["own_catch_up_ms"] = list(map(own.measure_catch_up, recoveries))
        return samples

    def spreads_during_faults(self) -> list[Duration]:
        """The spread of each update that was written while any fault lasted."""
        if (store := self.run.store) is None:
            return []
        indexes = {index for fault in self.run.outages for index in store.updates_between(*self.run.span_ns(fault))}
        return [self.spreads[index].all for index in sorted(indexes)]

    def first_suspicions(self) -> list[Duration]:
        """For each fault and each board that it took out of reach, the time until another first suspected it."""
        durations: dict[tuple[str, str], list[Duration]] = defaultdict(list)
        for fault, (departures, _) in self._view_changes.items():
            for subject, duration in departures:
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
        faults = self.run.outages
        catch_ups = self._catch_ups.values()
        durations: Mapping[str, Iterable[Duration | None]] = {
            **{name: map(Duration, values) for name, values in measure_vote_delays_ms(self.run).items()},
            "failover_commit_ms": [failover.commit for failover in self.failovers],
            "failover_takeover_ms": [failover.takeover for failover in self.failovers],
            **{f"operation_{name}_ms": latencies for name, latencies in self.latencies_by_operation().items()},
            "spread_ms": [spread.all for spread in self.spreads],
            "downtime_ms": map(self._unavailable, faults),
            "store_catch_up_ms": [catch_up["store"] for catch_up in catch_ups],
            "log_catch_up_ms": [catch_up[LOG] for catch_up in catch_ups],
            "first_suspicion_ms": self.first_suspicions(),
        }
        return {name: [value for value in values if value is not None] for name, values in durations.items()}


def measure_run(history: History) -> RunFigures:
    return RunFigures(Run(history))


def _first_and_last(changes: Iterable[ViewChange]) -> dict[str, Any] | None:
    durations = [change.until_right for change in changes]
    first, last = duration_percentile(durations, 0), duration_percentile(durations, 100)
    return {"first": duration_to_json(first), "last": duration_to_json(last)} if durations else None


def _round_share(share: float | None) -> float | None:
    return None if share is None else round(share, 6)
