"""The main figures of a long run over its time, so that a leak or a slow decline shows. Gives no verdicts."""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from ...checkers.analysis.service.waiting import LOG
from ...checkers.analysis.stats.distribution import duration_percentile, duration_to_json
from ..metrics.figures import RunFigures

MIN_DURATION_S = 90  # a shorter campaign has no trend
MAX_PERIODS, MIN_PERIOD_S = 96, 10


def measure_trend(figures: RunFigures) -> list[dict[str, Any]]:
    """One row for each period of the run so far that is over: its medians, and each board's free heap.

    Garbage makes the free heap rise and fall all the time, so a period has the most that the board reported in it.
    """
    run, piece = figures.run, figures.run.piece
    if (duration_s := run.plan.duration_s) < MIN_DURATION_S:
        return []
    period_ns = round(max(MIN_PERIOD_S, duration_s / MAX_PERIODS) * 1e9)
    requests = figures.select_judged(run.waits[LOG].requests)
    timed_samples: list[tuple[int, str, Any]] = [
        *((spread.update.at_ns, "spread", spread.all) for spread in figures.judged_spreads),
        *((request.planned_ns, "log_latency", request.latency) for request in requests),
        *((event.received_ns, "heap", (event.fields["heap_free"], event.board)) for event in run.of("metrics")),
    ]
    open_samples = []  # of the period that goes on in the next piece
    samples_by_period: dict[int, dict[str, list[Any]]] = defaultdict(lambda: defaultdict(list))
    own_samples = (sample for sample in timed_samples if piece.has(sample[0]) and sample[0] >= run.zero_ns)
    for at_ns, name, value in (*piece.earlier_totals.get("trend.open", ()), *own_samples):
        period = (at_ns - run.zero_ns) // period_ns
        if run.zero_ns + (period + 1) * period_ns > piece.until_ns:
            open_samples.append((at_ns, name, value))
        elif run.zero_ns + period * period_ns + period_ns // 2 <= run.ended_ns:  # a short rest has too few values
            samples_by_period[period][name].append(value)
    piece.add_up("trend.open", open_samples, lambda _earlier, later: later)
    rows = [
        {
            "from_s": round(period * period_ns / 1e9, 3),
            "until_s": round((period + 1) * period_ns / 1e9, 3),
            **{name: duration_to_json(duration_percentile(samples[name], 50)) for name in ("spread", "log_latency")},
            "heap_free_bytes": {board: free_bytes for free_bytes, board in sorted(samples["heap"])},
        }
        for period, samples in sorted(samples_by_period.items())
    ]
    return piece.add_up("trend", rows)
