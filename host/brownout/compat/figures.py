"""The preview's functions for single figures, kept for programs that use them through names.py."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from markupsafe import Markup

from ..checkers.analysis.board_lives import NEVER_NS
from ..checkers.analysis.figures import measure_run
from ..checkers.analysis.latency import VOTE_DELAY_NAMES, DecisionTiming
from ..checkers.analysis.recovery import FaultRecovery, time_recoveries
from ..checkers.analysis.run import Run
from ..checkers.analysis.run_database import RunDatabase
from ..checkers.analysis.run_metrics import analyse_run
from ..history.types import History
from ..output.report import curves, svg, timelines

NANOSECONDS = 1e6
INTERVALS = {
    "spread": ("rumour_to_all_ms", "fault_unavailable_ms", "heal_to_agreement_ms"),
    "delays": VOTE_DELAY_NAMES,
    "detection": ("first_suspicion_ms",),
}
DELAYS = """SELECT (first.at_ns - proposed.at_ns) / 1e6, second.now_ms - first.now_ms, decided.now_ms - second.now_ms
FROM (FROM votes WHERE kind = 'decided' AND NOT caught_up) AS decided
JOIN (FROM votes WHERE kind = 'precommitted') AS second USING (board, boot, height, round, value_id)
JOIN (FROM votes WHERE kind = 'prevoted') AS first USING (board, boot, height, round, value_id)
JOIN (SELECT height, round, value_id, min(at_ns) AS at_ns FROM votes WHERE kind = 'proposed' GROUP BY ALL) AS proposed
    USING (height, round, value_id) ORDER BY height, board"""
OWN = """SELECT CAST(min(decided.now_ms - proposed.now_ms) AS DOUBLE)
FROM (FROM votes WHERE step = 'proposal') AS proposed JOIN (FROM votes WHERE step = 'decision' AND NOT caught_up)
    AS decided USING (board, boot, height, round, value_id) GROUP BY height ORDER BY height"""
SPREAD = """SELECT w.board, w.key, w.stamp, w.at_ns, list(m.board ORDER BY m.board), list(m.at_ns ORDER BY m.board)
FROM (FROM items WHERE kind = 'written') AS w
LEFT JOIN (SELECT writer, key, stamp, board, min(at_ns) AS at_ns FROM items WHERE kind = 'merged' GROUP BY ALL) AS m
    ON m.writer = {numbers} AND m.key = w.key AND m.stamp = w.stamp AND m.board <> w.board
GROUP BY w.board, w.key, w.stamp, w.at_ns ORDER BY w.at_ns"""


@dataclass(frozen=True)
class Spread:
    key: str
    writer: str
    stamp: int
    written_ns: int
    arrivals_ms: tuple[float, ...]
    half_ms: float | None
    most_ms: float | None
    all_ms: float | None


def item_spreads(history: History) -> list[Spread]:
    run = Run(history)
    if run.store is None or "gossip" not in run.protocols:
        return []
    spreads = []
    for (written_ns, key, version), *durations in run.store.spreads:
        arrivals_ns = sorted(run.store.holdings.arrival_ns(board, key, version, written_ns) for board in run.boards)
        arrivals_ms = tuple((at_ns - written_ns) / 1e6 for at_ns in arrivals_ns if at_ns != NEVER_NS)
        reached_ms = (None if duration.is_unfinished else duration.ms for duration in durations)
        spreads.append(Spread(key, run.names.get(version[1], ""), version[0], written_ns, arrivals_ms, *reached_ms))
    return spreads


def mean_curve(updates: Sequence[Sequence[float]], boards: int, points: int = 120) -> list[tuple[float, float]]:
    complete = [delays_ms for delays_ms in updates if len(delays_ms) + 1 >= boards]
    delays_ms = sorted(delay_ms for update in complete for delay_ms in update)
    times_ms = [(max(delays_ms, default=0.0) or 1.0) * point / points for point in range(points + 1)]
    total = len(complete) * boards
    return [(ms, min(1.0, (len(complete) + bisect_right(delays_ms, ms)) / total)) for ms in times_ms] if total else []


def median_weights(count: int) -> tuple[float, ...]:
    """For each of `count` sorted values, the probability that it is the lower median of a resample."""

    def at_most(share: float) -> float:  # the probability that at least half of the draws lie in that lowest share
        if share in (0, 1):
            return share
        return math.fsum(
            math.exp(math.log(math.comb(count, hits)) + hits * math.log(share) + (count - hits) * math.log1p(-share))
            for hits in range((count + 1) // 2, count + 1)
        )

    cumulative = [at_most(rank / count) for rank in range(count + 1)]
    return tuple(cumulative[rank + 1] - cumulative[rank] for rank in range(count))


def decision_times(history: History) -> list[DecisionTiming]:
    return measure_run(history).decisions


def recoveries(history: History) -> list[FaultRecovery]:
    return time_recoveries(Run(history))


def divergence(record: RunDatabase) -> Any:
    return analyse_run(record)["divergence"]


def faults(record: RunDatabase) -> list[dict[str, Any]]:
    return [dict(row) for row in record.figures.fault_rows()]


def own_decisions(record: RunDatabase) -> list[float]:
    return [timing.proposer_ms for timing in record.figures.decisions if timing.proposer_ms is not None]


def rumours(record: RunDatabase) -> dict[str, Any]:
    return {**record.figures.measure_rumours(), "to_all_ms": [spread.all.ms for spread in record.figures.spreads]}


def updates(record: RunDatabase) -> list[tuple[str, int, list[float]]]:
    spreads = item_spreads(record.figures.run.history)
    return [(spread.key, spread.written_ns, list(spread.arrivals_ms[1:])) for spread in spreads]


def convergence_figure(record: RunDatabase) -> Markup | None:
    return curves.convergence_chart(record.figures)


def latency_samples(record: RunDatabase) -> dict[str, list[float]]:
    return curves.latency_samples(record.figures)


def divergence_figure(run: Run, changes: Sequence[Sequence[float]]) -> Markup | None:
    if not changes:
        return None
    scale, y_scale = timelines.run_time_scale(run), svg.AxisScale(0, max(count for _, count in changes), 104, 10)
    xs = [*(scale(at_s + run.zero_ns / 1e9) for at_s, _ in changes), scale(run.ended_ns / 1e9)]
    points = [(x, y_scale(count)) for index, (_, count) in enumerate(changes) for x in xs[index : index + 2]]
    parts = [svg.time_axis(scale, 10, 104), svg.polyline(points, "curve first")]
    return svg.chart(128, "Distinct states over time", parts)


def intervals(metrics: Mapping[str, Any]) -> dict[str, list[tuple[str, Mapping[str, Any]]]]:
    tables = {**INTERVALS, "operations": tuple(name for name in metrics if name.startswith("operation_"))}
    return {
        table: [(name.replace("_ms", ", ms").replace("_", " "), metrics[name]) for name in names if metrics.get(name)]
        for table, names in tables.items()
    }
