"""Measures the time from each healed fault to the next decision, the next operation, and the boards catching up."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import accumulate
from typing import Any

from ...checkers.analysis.run.quiet_heals import list_recovered_faults
from ...checkers.analysis.run.run import Run
from ...checkers.analysis.service.waiting import LOG
from ...checkers.analysis.stats.distribution import UNKNOWN_ERROR, Duration, round_error
from ...checkers.analysis.timeline.board_lives import CONNECTED_KINDS, date_boot, date_join, iter_power_returns
from ...checkers.analysis.timeline.boots import Outage
from ...history.absences import list_overdue_boards
from ...history.fault_dates import Dated


@dataclass(frozen=True)
class FaultRecovery:
    """The recovery from one fault, in seconds after it was healed; None for anything that never happened."""

    fault: str
    kind: str
    healed_s: float
    first_decision_s: float | None
    first_operation_s: float | None  # of those that were planned after the heal, and that need the cluster
    caught_up_s: Mapping[str, float | None]  # affected board -> until it had the log, or else the store, of the heal
    uncertain: bool = False  # lost events could change those times
    error_ms: float | None = None  # the largest error among the times to catch up

    def to_json(self) -> dict[str, Any]:
        return {name: _round_seconds(value) for name, value in vars(self).items()}


def _round_seconds(value: Any) -> Any:
    """Rounds seconds to the millisecond, including those in a mapping by board."""
    if isinstance(value, Mapping):
        return {board: _round_seconds(seconds) for board, seconds in sorted(value.items())}
    return round(value, 3) if isinstance(value, float) else value


def time_recoveries(run: Run) -> list[FaultRecovery]:
    """One entry per healed fault, in the order of healing."""
    decisions_ns = [update.at_ns for update in run.log.holdings.updates] if run.log else []
    served = [request for request in run.waits[LOG].requests if request.is_served]
    planned_ns = [request.planned_ns for request in served]
    earliest_ends_ns = list(accumulate((request.until_ns for request in reversed(served)), min))[::-1]
    meter = run.log or run.store
    recoveries = []
    for outage in sorted(
        (outage for outage in list_recovered_faults(run) if outage.until_ns is not None), key=run.date_end
    ):
        healed_ns = run.date_end(outage).at_ns
        first_decision_s, first_operation_s = (
            (ends_ns[index] - healed_ns) / 1e9 if (index := bisect_left(starts_ns, healed_ns)) < len(ends_ns) else None
            for starts_ns, ends_ns in ((decisions_ns, decisions_ns), (planned_ns, earliest_ends_ns))
        )
        catch_ups = (
            {
                board: meter.measure_catch_up(run.timeline.date_recovery(outage), board)
                for board in outage.applied.boards
            }
            if meter
            else {}
        )
        caught_up_s = {board: None if time.is_unfinished else time.ms / 1e3 for board, time in catch_ups.items()}
        times_s = healed_ns / 1e9, first_decision_s, first_operation_s, caught_up_s
        is_uncertain = any(time.is_uncertain for time in catch_ups.values())
        error_ms = max((time.error_ms for time in catch_ups.values() if not is_uncertain), default=UNKNOWN_ERROR)
        recoveries.append(FaultRecovery(outage.fault, outage.kind, *times_s, is_uncertain, round_error(error_ms)))
    return recoveries


def measure_boots(run: Run, outage: Outage) -> list[Duration]:
    """For each board that a fault restarted, the time from power-on until its firmware had loaded and could work."""
    records = run.fault_records[outage.fault]
    last_returns_ns = {board: at_ns for board, at_ns, _error_ms in iter_power_returns(outage, records)}
    durations = [
        Duration((uptime.from_ns - uptime.powered_ns) / 1e6).with_error(
            uptime.powered_error_ms + date_boot(run, uptime).error_ms
        )
        for uptime in run.timeline.restarts_after(outage)
        if uptime.powered_ns is not None and uptime.boot.board in last_returns_ns
    ]
    # A board whose boot the fault gave up waiting for took at least that long.
    for board in filter(last_returns_ns.__contains__, list_overdue_boards(records[-1])):
        durations.append(Duration((records[-1].at_ns - last_returns_ns[board]) / 1e6, is_unfinished=True))
    return durations


def measure_joins(run: Run, outage: Outage) -> list[Duration]:
    """For each board that a fault restarted, the time from its boot until it had reached its broker, if it uses one."""
    durations = []
    for uptime in run.timeline.restarts_after(outage):
        if uptime.joined_ns > uptime.from_ns or uptime.boot.of(CONNECTED_KINDS):
            end = Dated.first_of([date_join(run, uptime), Dated.exactly(run.ended_ns)])
            duration = Duration.between(date_boot(run, uptime), end, is_unfinished=not uptime.has_joined)
            durations.append(run.timeline.delays.mark(duration, uptime.from_ns))
    return durations
