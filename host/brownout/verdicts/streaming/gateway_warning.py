"""Warns early if a gateway is slower than a run was planned for, and names a stretch that would do. Must not judge."""

from __future__ import annotations

from collections.abc import Sequence
from math import ceil

from ...checkers.analysis.run.run import Run
from ...checkers.analysis.stats.interval_index import duration_excluding_ns, merge_spans
from ...config.campaign.board_settings import find_tolerated_delay_ms
from ...config.campaign.fit import TIME_KEYS
from ...config.campaign.message_rate import FACTOR_STEP, LESS_LOAD_ADVICE, MAX_FACTOR
from ...history.absences import GATEWAY_AWAY
from ...history.path_delays import PathDelay

FIRST_LOOK_S, LAST_LOOK_S = 60.0, 600.0  # in the campaign's time; earlier, one hitch would be too large a share
# Boards bear a delay that is a little too long. It is a danger if it is frequent, and at times half of their timeouts.
MAX_SLOW_SHARE, DANGEROUS_DELAY_FACTOR = 0.25, 5
STANDSTILL_MS, MAX_STANDSTILLS = 2000, 1  # each costs the fault that it overlaps
MIN_GROWTH = 1.5  # a smaller step would hardly change anything


def warn_of_slow_gateway(run: Run) -> str | None:
    """A sentence if a gateway has been far too slow, or has stood still repeatedly, in the run's first minutes."""
    if not FIRST_LOOK_S <= run.since_s(run.ended_ns) <= LAST_LOOK_S:
        return None
    # A gateway that was out of reach is a mishap of its own, and is slow for a while as it boots.
    outages_ns = [(failure.from_ns, failure.until_ns) for failure in run.failures if failure.how == GATEWAY_AWAY]
    for gateway in sorted({period.gateway for period in run.path_delays}):
        periods = [
            period
            for period in run.path_delays
            if period.is_slow and period.gateway == gateway
            if not any(from_ns <= period.until_ns and period.from_ns <= until_ns for from_ns, until_ns in outages_ns)
        ]
        spans_ns = [(period.from_ns, period.until_ns) for period in periods]
        slow_share = 1 - duration_excluding_ns(run.zero_ns, run.ended_ns, spans_ns) / (run.ended_ns - run.zero_ns)
        dangerous_ms = min(STANDSTILL_MS, DANGEROUS_DELAY_FACTOR * find_tolerated_delay_ms(run.manifest.timing))
        is_too_slow = slow_share > MAX_SLOW_SHARE and any(period.worst_ms >= dangerous_ms for period in periods)
        standstills = merge_spans((one.from_ns, one.until_ns) for one in periods if one.worst_ms >= STANDSTILL_MS)
        if is_too_slow or len(standstills) > MAX_STANDSTILLS:
            finding = f"gateway {gateway} has been too slow for {slow_share:.0%} of the time"
            return f"the run will probably end UNKNOWN: {finding}; {_suggest_setting(run, periods)}"
    return None


def _suggest_setting(run: Run, slow_periods: Sequence[PathDelay]) -> str:
    """The boards' timeouts grow with the stretch, so it has to grow until they tolerate the delay that was seen."""
    factor, timing = run.history.manifest.get("slowdown", 1.0), run.manifest.timing
    has_own_times = factor == 1 and timing.keys() >= TIME_KEYS.keys()
    if has_own_times or factor >= MAX_FACTOR:
        return LESS_LOAD_ADVICE
    probe_count = sum(period.probes for period in slow_periods)
    delay_ms = sum(period.mean_ms * period.probes for period in slow_periods) / probe_count
    growth = max(MIN_GROWTH, delay_ms / find_tolerated_delay_ms(timing))
    new_factor = min(MAX_FACTOR, ceil(factor * growth / FACTOR_STEP) * FACTOR_STEP)
    return f"set `slower = {new_factor:g}` in [links] of the rig file, and start a new run"
