"""Draws what the report of a run with many faults opens with: how long the boards took to agree after each.

It needs only the verdict's table of faults, so the report of a long run has it too. Must not measure.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from statistics import median
from typing import Any

from markupsafe import Markup

from ...checkers.analysis.run.run import Run
from ...checkers.analysis.stats.distribution import Duration, does_error_matter
from ...measuring.degradation.slow_cases import has_many_faults
from ...measuring.metrics.fault_summary import (
    MEASURED,
    NOT_JUDGED,
    NOTHING,
    RECOVERY,
    RECOVERY_PARTS,
    UNDER_LOAD,
    FaultRow,
    group_by_kind,
    list_own_faults,
    list_samples,
    list_slowest,
    read_sample,
    read_state,
    summarise_figure,
)
from ...util.plurals import format_count
from . import recovery_text, svg, timelines
from .chart_files import BOX, DOT, LINE, Chart, Legend
from .convergence import format_coverage, format_ms, format_statistic, is_within_error
from .curves import CURVE_STYLES
from .remarks import list_remarks
from .svg import CHART_WIDTH, LEFT_GUTTER, RIGHT_MARGIN, AxisScale

TOP, BOTTOM, ROW_HEIGHT = 14.0, 154.0, 14.0
MIN_SHOWN_MS = 10.0  # a quicker recovery is drawn at this height
MIN_FAULTS_PER_MEDIAN, MAX_MEDIANS = 8, 8  # of the line that follows a kind over the run
MAX_TITLED_POINTS = 4000  # more points get no tooltips, which keeps the page small
UNSAMPLED_ROWS = {NOTHING: "nobody behind", UNDER_LOAD: "under load", NOT_JUDGED: "not judged"}
PART_STYLES = {"booting_ms": "booting", "connecting_ms": "connecting", "exchanging_ms": "exchanging"}
BAR_ROW_HEIGHT, BAR_HEIGHT = 36.0, 14.0  # a row has its numbers above its bar, where a narrow screen has room for them
LAG_STYLES = {"store": "first", "log": "second"}
LAG_NOTE = (
    "Each line is the age of the oldest update that the board lacks; the height of a lane is given at the top."
    " Time counts from the fault's end. Shaded: the boards that it hit."
)
LOWER_BOUND, UPPER_BOUND, UNCERTAIN = "at least", "at most", "uncertain"
# The paths around a point whose time is not exact: two arrowheads, and a cross.
MARK_PATHS = {LOWER_BOUND: "m-4 3l4-6l4 6", UPPER_BOUND: "m-4-3l4 6l4-6", UNCERTAIN: "m-3-3l6 6m0-6l-6 6"}
MARKED_POINT = Markup('<path d="M{} {}{}" class="{} bound">{}</path>')
FURTHER_RING = Markup('<circle cx="{}" cy="{}" r="{}" class="further"/>')
CASE_LEAD_SHARE = 0.25  # of a recovery; its picture begins so long before the fault's end


def build_recovery_context(run: Run, metrics: Mapping[str, Any]) -> dict[str, Any] | None:
    """For the macro `recoveries` of findings.html. None if the run has few faults, or no state that converges."""
    rows = metrics["faults"]
    if not has_many_faults(rows) or not any(row[RECOVERY] for row in rows):
        return None
    scale = timelines.run_time_scale(run)
    format_moment = partial(scale.clock.format, digits=0)
    styles = {kind: CURVE_STYLES[index % len(CURVE_STYLES)] for index, kind in enumerate(group_by_kind(rows))}
    rows_by_fault = {row["fault"]: row for row in rows}
    slow_cases = [(rows_by_fault[case["fault"]], case) for case in metrics.get("slow_cases", ())]
    part_legend = [(BOX.format(PART_STYLES[part]), name) for part, name in RECOVERY_PARTS.items()]
    lag_legend = [(LINE.format(style), name) for name, style in LAG_STYLES.items()]
    points, bars = draw_recoveries(rows, scale, styles), draw_parts(rows)
    return {
        "summary": recovery_text.describe_typical_recovery(rows),
        "remarks": list_remarks(rows, format_moment),
        "points": Chart(
            "From each fault's end until the boards agree",
            points,
            _list_point_legend(rows, styles),
            "Lines follow the medians." if "<polyline" in points else "",
        ),
        "bars": bars and Chart("The median of each part of the recovery", bars, part_legend),
        "cases": [
            Chart(
                recovery_text.describe_case(row, format_moment),
                draw_case(scale, row, case),
                part_legend + lag_legend,
                LAG_NOTE,
            )
            for row, case in slow_cases
        ],
    }


def name_recovery_charts(context: Mapping[str, Any]) -> dict[str, Chart]:
    """The charts of `build_recovery_context`, by the stems of their files."""
    charts = {"recovery": context["points"], "recovery-parts": context["bars"]}
    charts |= {f"slowest-{number}": chart for number, chart in enumerate(context["cases"], 1)}
    return {stem: chart for stem, chart in charts.items() if chart}


# Each fault over the run.


def draw_recoveries(rows: Sequence[FaultRow], scale: AxisScale, styles: Mapping[str, str]) -> Markup:
    """A point for each fault. The scale is logarithmic, so that an outlier does not flatten a drift."""
    samples = [(row, sample) for row in rows if (sample := read_sample(row, RECOVERY)) is not None]
    times_ms = [max(MIN_SHOWN_MS, sample.ms) for _, sample in samples] or [MIN_SHOWN_MS]
    low_ms = min(times_ms) / 1.3
    y_scale = AxisScale(low_ms, max(1.3 * max(times_ms), 5 * low_ms), BOTTOM, TOP, True)
    factors = (1, 2, 5) if y_scale.high < 200 * low_ms else (1,)
    ticks = [factor * 10**power for power in range(9) for factor in factors]
    ticks = [tick for tick in ticks if y_scale.low <= tick <= y_scale.high]
    own_rows = list_own_faults(rows)
    states = [state for state in UNSAMPLED_ROWS if any(read_state(row, RECOVERY) == state for row in own_rows)]
    bottom = BOTTOM + (6 + ROW_HEIGHT * len(states) if states else 0)
    parts = [svg.time_axis(scale, TOP, bottom), svg.horizontal_grid(y_scale, ticks, timelines.format_milliseconds)]

    def place(row: FaultRow) -> float:
        return scale(scale.zero + row["released_s"])

    # The faults that are no samples get a row of their own, below the scale.
    radius = 3.0 if len(rows) <= 400 else 1.8
    for index, state in enumerate(states):
        y = BOTTOM + ROW_HEIGHT * (index + 1)
        parts.append(svg.text(LEFT_GUTTER - 8, y + 4, UNSAMPLED_ROWS[state], "tick small", "end"))
        for kind, kind_rows in group_by_kind(row for row in own_rows if read_state(row, RECOVERY) == state).items():
            parts.append(svg.dot_row(map(place, kind_rows), y, radius * 0.7, f"point {styles[kind]}"))

    for row, sample in samples:
        title = f"{recovery_text.name_fault(row)}: {recovery_text.format_recovery(row)}"
        title = f"{title}, {recovery_text.describe_longest_part(row)}" if len(samples) <= MAX_TITLED_POINTS else ""
        style = f"point {styles[row['kind']]}"
        if does_error_matter(sample.ms, sample.error_ms):
            low_y, high_y = y_scale(sample.ms - sample.error_ms), y_scale(sample.ms + sample.error_ms)
            parts.append(svg.line(place(row), low_y, place(row), high_y, f"error {styles[row['kind']]}"))
        point = _draw_point(place(row), y_scale(sample.ms), radius, style, title, _name_mark(sample))
        parts.append(svg.link_to_fault(row["fault"], point))
        parts += [FURTHER_RING.format(place(row), y_scale(sample.ms), 7)] if row.get("is_further") else []

    for kind, kind_rows in group_by_kind(row for row, _ in samples).items():
        medians = _follow_median([(place(row), sample.ms) for row, sample in samples if row["kind"] == kind])
        title = f"the median of {len(kind_rows)} faults of the kind {kind}, over the run"
        if len(medians) > 1:
            parts.append(svg.polyline([(x, y_scale(ms)) for x, ms in medians], f"curve {styles[kind]}", title))

    for row in list_slowest(rows)[:1]:
        label = f"{row['fault']}, {row[RECOVERY]['board'] or 'all'}: {recovery_text.format_recovery(row)}"
        text = svg.point_label(place(row), y_scale(max(times_ms)) - 2, label, "label", CHART_WIDTH * 0.8, 8)
        parts.append(svg.link_to_fault(row["fault"], text))
    return svg.chart(bottom + 22, "The time until the boards agreed after each fault, over the run", parts)


def _name_mark(sample: Duration) -> str:
    """A key of MARK_PATHS, or nothing if the time has no mark."""
    if sample.is_unfinished:
        return LOWER_BOUND
    if sample.is_uncertain:
        return UNCERTAIN
    return UPPER_BOUND if sample.is_upper_bound or is_within_error(sample.ms, sample.to_json()) else ""


def _list_point_legend(rows: Sequence[FaultRow], styles: Mapping[str, str]) -> Legend:
    samples = list_samples(rows, RECOVERY)
    marks = set(map(_name_mark, samples))
    legend = [(DOT.format(style), recovery_text.name_kind(kind)) for kind, style in styles.items()]
    legend += [(_draw_point(11, 6, 0, "point seventh", "", mark), mark) for mark in MARK_PATHS if mark in marks]
    if any(does_error_matter(sample.ms, sample.error_ms) for sample in samples):
        legend.append((svg.line(11, 0, 11, 12, "error seventh"), "error"))
    if any(row.get("is_further") and read_sample(row, RECOVERY) for row in rows):
        legend.append((FURTHER_RING.format(11, 6, 5), timelines.FURTHER_ROUND))
    return legend


def _draw_point(x: float, y: float, radius: float, style: str, title: str, mark: str) -> Markup:
    """A dot, or the path of the mark."""
    tooltip = Markup("<title>{}</title>").format(title) if title else ""
    if mark:
        return MARKED_POINT.format(x, y, MARK_PATHS[mark], style, tooltip)
    dot = Markup('<path d="M{} {}h0" class="{}" stroke-width="{}" stroke-linecap="round">{}</path>')
    return dot.format(x, y, style, 2 * radius, tooltip)


def _follow_median(points: Sequence[tuple[float, float]]) -> list[tuple[float, float]]:
    """Divides the points into successive groups of equal size, and returns the middle of each."""
    ordered = sorted(points)
    count = min(MAX_MEDIANS, len(ordered) // MIN_FAULTS_PER_MEDIAN)
    groups = [ordered[len(ordered) * index // count : len(ordered) * (index + 1) // count] for index in range(count)]
    return [(round(median(x for x, _ in group), 1), median(ms for _, ms in group)) for group in groups]


# The parts of the recovery.


def draw_parts(rows: Sequence[FaultRow]) -> Markup | None:
    """For each kind, a bar of the medians of the three parts, and the median of the whole as a text."""
    bars = []
    for kind, kind_rows in group_by_kind(rows).items():
        recoveries = [row[RECOVERY] for row in kind_rows if read_state(row, RECOVERY) == MEASURED]
        parts_ms = {part: median(one[part] for one in recoveries) for part in RECOVERY_PARTS if recoveries}
        bars.append((kind, parts_ms, summarise_figure(kind_rows, RECOVERY), kind_rows))
    longest_ms = max(sum(parts_ms.values()) for _, parts_ms, *_ in bars)
    if not longest_ms:
        return None
    scale = AxisScale(0, longest_ms, LEFT_GUTTER, CHART_WIDTH - RIGHT_MARGIN)
    bottom = BAR_ROW_HEIGHT * len(bars)
    unit, unit_ms = ("s", 1000) if longest_ms >= 2000 else ("ms", 1)
    parts = [svg.vertical_grid(scale.convert(0, unit_ms), 0, bottom, unit, 6)]
    for index, (kind, parts_ms, summary, kind_rows) in enumerate(bars):
        y, from_ms = BAR_ROW_HEIGHT * index, 0.0
        parts.append(svg.text(LEFT_GUTTER - 8, y + 29, recovery_text.name_kind(kind), "name", "end"))
        for part, part_ms in parts_ms.items():
            x, title = scale(from_ms), f"{RECOVERY_PARTS[part]}: a median of {format_ms(part_ms)}"
            from_ms += part_ms
            if part_ms:
                parts.append(svg.rectangle(x, y + 18, scale(from_ms) - x, BAR_HEIGHT, PART_STYLES[part], title))
        label = f"nothing to measure in {format_count(len(list_own_faults(kind_rows)), 'fault')}"
        if summary["count"]:
            label = f"median {format_statistic(summary, 'p50')}, longest {format_statistic(summary, 'max')}"
            label += f" ({format_coverage(kind_rows, RECOVERY, ' faults')})"
        parts.append(svg.text(LEFT_GUTTER, y + 14, label, "label"))
    return svg.chart(bottom + 22, "The parts of the recovery after each kind of fault", parts)


# One case.


def draw_case(whole: AxisScale, row: FaultRow, case: Mapping[str, Any]) -> Markup:
    """Each board's lag from just before the fault's end until the boards agreed. case: as slow_cases.py noted it."""
    released_s, agreed_s = whole.zero + row["released_s"], whole.zero + row["released_s"] + case["ms"] / 1000
    began_s, recovery_s = whole.zero + row["began_s"], agreed_s - released_s
    scale = whole.between(released_s - CASE_LEAD_SHARE * recovery_s, agreed_s + 0.04 * recovery_s)
    first_s = scale.low - whole.zero
    lags = [lag for states in case["lags_s"].values() for state_lags in states.values() for lag in state_lags]
    peak_s = max([0.001, *(until_s - written_s for _, until_s, written_s in lags)])
    lane_height, top = 22.0, 28.0
    bottom = top + lane_height * len(case["lags_s"])
    # Most recoveries are too short for the run's clock, so the axis counts from the fault's end, which the title names.
    unit, unit_s = ("s", 1.0) if recovery_s >= 2 else ("ms", 0.001)
    parts = [svg.vertical_grid(replace(scale, zero=released_s).convert(released_s, unit_s), top - 10, bottom, unit, 8)]
    parts.append(svg.text(LEFT_GUTTER - 10, top - 1, format_ms(1000 * peak_s), "tick", "end"))

    from_s = released_s
    for part, name in RECOVERY_PARTS.items():
        x, part_ms = scale(from_s), row[RECOVERY][part]
        from_s += part_ms / 1000
        if part_ms:
            title = f"{name}: {format_ms(part_ms)}"
            parts.append(svg.rectangle(x, top - 10, scale(from_s) - x, 7, PART_STYLES[part], title))

    for index, (board, states) in enumerate(case["lags_s"].items()):
        baseline = top + lane_height * (index + 1)
        y_scale = AxisScale(0, peak_s, baseline, baseline - lane_height + 2)
        if board in row["boards"] or not row["boards"]:
            style = f"shade {timelines.fault_css_class(row['kind'])}" + " further" * bool(row.get("is_further"))
            x, width = scale(began_s), scale(released_s) - scale(began_s)
            title = recovery_text.name_fault(row)
            shade = svg.rectangle(x, baseline - lane_height + 1, width, lane_height - 1, style, title)
            parts.append(svg.link_to_fault(row["fault"], shade))
        parts.append(svg.line(LEFT_GUTTER, baseline, CHART_WIDTH - RIGHT_MARGIN, baseline, "rule"))
        parts.append(svg.text(LEFT_GUTTER - 10, baseline - 1, board, "name", "end"))
        for name, state_lags in states.items():
            corners = []
            for lag_from_s, until_s, written_s in (lag for lag in state_lags if lag[1] > first_s):
                start_s = max(lag_from_s, first_s)
                corners += [(start_s, 0), (start_s, start_s - written_s), (until_s, until_s - written_s), (until_s, 0)]
            points = [(scale(whole.zero + at_s), y_scale(lag_s)) for at_s, lag_s in corners]
            parts.append(svg.polyline(points, f"curve thin {LAG_STYLES[name]}", f"{board}, {name}"))
    return svg.chart(bottom + 24, f"How far each board lagged behind around {row['fault']}", parts)
