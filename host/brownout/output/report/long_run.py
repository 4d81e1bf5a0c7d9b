"""The report of a long run, and the parts of it that any run of many faults or minutes gets.

It is made from the verdict and the fault records alone, so its cost does not depend on the number of events.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from markupsafe import Markup

from ...checkers.analysis.run.run import Run
from ...history.folder import read_faults, read_manifest_and_plan
from ...history.types import History
from ...history.verdict import VerdictDocument
from ...measuring.degradation.slow_cases import MAX_FAULTS_IN_ORDER
from ...measuring.metrics.fault_summary import pick_headline_figures
from ..story import Story, read_story_of_search, tell_story
from . import convergence, page, svg, timelines
from .chart_files import LINE, Chart, Legend, write_chart_files
from .curves import CURVE_STYLES
from .fault_csv import write_fault_csv
from .minute import draw_minute
from .recovery_charts import build_recovery_context, name_recovery_charts
from .templates import TEMPLATE_FOLDER

FAULTS_BEFORE_VIOLATION = 8
MIN_ZOOMED_RUN_S = 120.0  # in a shorter run, the charts of the whole run show the minute of a violation well enough
CHART_TOP, CHART_BOTTOM = 18.0, 156.0
TREND_TITLES = {"spread": "Median spread of an update", "log_latency": "Median latency of an operation"}
HEAP_NOTE = "The most that each board reported in a period, so garbage counts as free."

Curves = Mapping[str, Sequence[tuple[float, float]]]  # name -> (seconds since the campaign began, value)


def render_long_run_report(folder: Path, verdict: VerdictDocument) -> str:
    manifest, plan = read_manifest_and_plan(folder)
    run, metrics = Run(History([], [], read_faults(folder), [], manifest, plan)), verdict["metrics"]
    write_fault_csv(folder, run, metrics["faults"])
    checks = page.check_table_rows(verdict, run.history)
    for row in (row for check in checks for row in check["shown"]):
        row.pop("event", None)  # this page has no diagram to link to
    return page.render_run_page(
        TEMPLATE_FOLDER / "long_run.html",
        run,
        folder,
        verdict,
        checks,
        verdict["coverage"]["heights"],
        metrics["faults"],
        stopped=page.describe_early_stop(run),
        facts=page.run_metadata(run),
        convergence=convergence.describe_convergence(metrics["overall"]),
        kind_table=convergence.fault_kind_table(metrics["faults"]),
        fault_table=convergence.fault_table(metrics["faults"]),
        period_table=convergence.period_table(metrics["overall"], ()),
        marks_note=convergence.MARKS_NOTE,
        latencies=page.latency_rows(verdict),
        anomalies=metrics["anomalies"],
        **build_long_run_context(folder, run, verdict, tell_story(verdict, run.history, folder)),
    )


def build_long_run_context(folder: Path, run: Run, verdict: VerdictDocument, story: Story | None) -> dict[str, Any]:
    """For the macro `first_violation` of story.html, and for `lead_up`, `recoveries` and `trends` of findings.html.

    A run with many faults also gets these charts as files.
    """
    recovery_context = build_recovery_context(run, verdict["metrics"])
    trend_charts = _draw_trends(run, verdict["metrics"].get("trend", ()), story)
    if recovery_context:
        write_chart_files(folder, name_recovery_charts(recovery_context) | trend_charts)
    return {
        "bug": page.build_story_context(story or read_story_of_search(verdict, folder), folder),
        "recovery_context": recovery_context,
        "minute": draw_minute(folder, run, story) if story and run.since_s(run.ended_ns) > MIN_ZOOMED_RUN_S else None,
        "faults_before": _list_faults_before_violation(run, verdict, story),
        "trend_charts": list(trend_charts.values()),
    }


def _draw_trends(run: Run, trend: Sequence[Mapping[str, Any]], story: Story | None) -> dict[str, Chart]:
    """The charts of the figures over the run, by the stems of their files."""
    rows = [((row["from_s"] + row["until_s"]) / 2, row) for row in trend]
    contents: dict[str, tuple[str, str, Curves, str]] = {}  # title, unit, curves and note
    for name, title in TREND_TITLES.items():
        points = [(at_s, row[name]["ms"]) for at_s, row in rows if row[name]]
        contents[name.replace("_", "-")] = title, "ms", {"": points}, _describe_marks(trend, name)
    heaps = {
        board: [(at_s, row["heap_free_bytes"][board] / 1024) for at_s, row in rows if board in row["heap_free_bytes"]]
        for board in run.boards
    }
    contents["free-heap"] = "Free heap", "KiB", heaps, HEAP_NOTE
    return {
        stem: Chart(title, _draw_trend(run, story, title, unit, curves), _list_legend(curves), note)
        for stem, (title, unit, curves, note) in contents.items()
        if any(len(points) > 1 for points in curves.values())
    }


def _describe_marks(trend: Sequence[Mapping[str, Any]], name: str) -> str:
    words = {"more_than": "lower bounds", "at_most": "upper bounds", "uncertain": "uncertain"}
    counts = {word: sum(bool(row[name] and row[name].get(mark)) for row in trend) for mark, word in words.items()}
    period_text = f"One value for each {trend[0]['until_s'] - trend[0]['from_s']:.0f} s" if trend else ""
    return "; ".join([period_text, *(f"{word}: {count}" for word, count in counts.items() if count)]) + "."


def _list_faults_before_violation(run: Run, verdict: VerdictDocument, story: Story | None) -> list[dict[str, Any]]:
    """Those of the story and, unless it has all that matter, the latest."""
    at_s = first["at_s"] if (first := verdict.get("first")) else None
    if at_s is None or len(run.outages) <= MAX_FAULTS_IN_ORDER:  # the timeline shows so few
        return []
    figures = {row["fault"]: row for row in verdict["metrics"]["faults"]}
    earlier = [
        row for row in timelines.fault_rows(run) if row["id"] in figures and run.since_s(row["applied_ns"]) <= at_s
    ]
    latest = [] if story and story.has_all_faults else earlier[-FAULTS_BEFORE_VIOLATION:]
    shown_ids = {row["id"] for row in latest} | (story.fault_ids if story else set())
    return [
        {**row, "figures": convergence.describe_headline_figures(pick_headline_figures(figures[row["id"]]))}
        for row in earlier
        if row["id"] in shown_ids
    ]


def _list_legend(curves: Curves) -> Legend:
    """With more curves than colours, only their tooltips name them."""
    if not 1 < len(curves) <= len(CURVE_STYLES):
        return []
    return [(LINE.format(style), name) for style, name in zip(CURVE_STYLES, curves, strict=False)]


def _draw_trend(run: Run, story: Story | None, title: str, unit: str, curves: Curves) -> Markup:
    values = [value for points in curves.values() for _at_s, value in points]
    x_scale = timelines.run_time_scale(run)
    y_scale = svg.AxisScale(0, 1.1 * max(values) or 1, CHART_BOTTOM, CHART_TOP)
    parts = [
        svg.time_axis(x_scale, CHART_TOP, CHART_BOTTOM),
        svg.horizontal_grid(y_scale, y_scale.ticks(5), lambda value: f"{svg.format_tick(value)} {unit}"),
    ]
    for index, (name, points) in enumerate(curves.items()):
        pixels = [(x_scale(x_scale.zero + at_s), y_scale(value)) for at_s, value in points]
        parts.append(svg.polyline(pixels, f"curve {CURVE_STYLES[index % len(CURVE_STYLES)]}", name))
    if story is not None and story.at_s is not None:
        x, label = x_scale(x_scale.zero + story.at_s), f"{story.check} broke"
        label += f" after {story.fault.name}" if story.fault else ""
        parts.append(svg.line(x, 2, x, CHART_BOTTOM, "break"))
        parts.append(svg.point_label(x, CHART_TOP - 5, label, "break", svg.CHART_WIDTH / 2, 5))
    return svg.chart(CHART_BOTTOM + 24, f"{title} over the run", parts)
