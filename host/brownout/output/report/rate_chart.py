"""Draws how many requests of each operation were served, refused and left unanswered over time. Must not judge."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence

from markupsafe import Markup

from ...checkers.analysis.run.run import Run
from ...history.types import Operation, Outcome
from . import svg
from .svg import CHART_WIDTH, LEFT_GUTTER, RIGHT_MARGIN, AxisScale
from .timelines import draw_fault_shading, run_time_scale

COLUMN_COUNT = 120
COLUMN_WIDTH = (CHART_WIDTH - RIGHT_MARGIN - LEFT_GUTTER) / COLUMN_COUNT
LANE_HEIGHT, LANE_GAP, TOP = 52.0, 8.0, 18.0
MAX_LANES, MAX_NAME_LENGTH = 10, 14
OUTCOME_WORDS = {"done": "served", "refused": "refused", "open": "unanswered"}  # by style, from the bottom up


def operations_chart(run: Run) -> Markup | None:
    """One lane for each operation, with its requests by the time they were sent, stacked by outcome."""
    lanes = _divide_into_lanes(run.history.operations)
    if not lanes:
        return None
    scale, bottom = run_time_scale(run), TOP + LANE_HEIGHT * len(lanes)
    parts = [draw_fault_shading(run, scale, TOP, bottom), svg.time_axis(scale, TOP, bottom)]
    for index, (name, requests) in enumerate(lanes.items(), 1):
        parts += _draw_lane(name, requests, scale, TOP + LANE_HEIGHT * index)
    return svg.chart(bottom + 24, "Requests of each operation over time, by outcome", parts)


def _divide_into_lanes(requests: Sequence[Operation]) -> dict[str, list[Operation]]:
    """If there are too many operations, the rarest share the last lane."""
    counts = Counter(request.operation for request in requests)
    own_names = {name for name, _count in counts.most_common(MAX_LANES - (len(counts) > MAX_LANES))}
    lanes: dict[str, list[Operation]] = defaultdict(list, {name: [] for name in sorted(own_names)})
    for request in requests:
        lanes[request.operation if request.operation in own_names else "all others"].append(request)
    return lanes


def _draw_lane(name: str, requests: Sequence[Operation], scale: AxisScale, baseline: float) -> list[Markup]:
    columns: dict[int, Counter[str]] = defaultdict(Counter)
    for request in requests:
        index = int((scale(request.invoked_ns / 1e9) - LEFT_GUTTER) / COLUMN_WIDTH)
        columns[min(COLUMN_COUNT - 1, max(0, index))][_choose_style(request)] += 1
    peak_count, height = max(counts.total() for counts in columns.values()), LANE_HEIGHT - LANE_GAP
    peak_per_s = peak_count * COLUMN_COUNT / scale.shown_span
    label = name if len(name) <= MAX_NAME_LENGTH else f"{name[: MAX_NAME_LENGTH - 1]}…"
    parts = [
        svg.line(LEFT_GUTTER, baseline, CHART_WIDTH - RIGHT_MARGIN, baseline, "rule"),
        svg.text(LEFT_GUTTER - 10, baseline - 2, label, "name", "end"),
        svg.text(LEFT_GUTTER - 10, baseline - height + 10, f"{float(f'{peak_per_s:.2g}'):g}/s", "tick", "end"),
    ]
    for index, counts in sorted(columns.items()):
        x, y = LEFT_GUTTER + index * COLUMN_WIDTH, baseline
        for style in filter(counts.get, OUTCOME_WORDS):
            bar_height = height * counts[style] / peak_count
            y -= bar_height
            title = f"{scale.name_moment(scale.value_at(x))}: {counts[style]} {name} {OUTCOME_WORDS[style]}"
            parts.append(svg.rectangle(x + 0.5, round(y, 1), COLUMN_WIDTH - 1, round(bar_height, 1), style, title))
    return parts


def _choose_style(request: Operation) -> str:
    if request.outcome is Outcome.INFO:
        return "open"
    return "refused" if request.outcome is Outcome.FAIL and request.status != "mismatch" else "done"
