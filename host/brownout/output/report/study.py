"""Writes the page of a study, and its charts. The page answers the study's question first, and folds the rest away.

Takes the contents of study.json. Must not compute statistics, and must not judge.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from ...history.folder import REPORT
from ...history.stored_study import FORMER_METRIC_NAMES
from ...history.study_folder import BOARDS, RIG
from ...measuring.metrics.kind_metrics import divide_by_kind
from ...measuring.metrics.metric_table import metric_label, split_kind_metric
from ...util.atomic_write import write_text
from . import templates
from .chart_files import CHARTS_FOLDER
from .convergence import MARKS_NOTE, format_marks, needs_value, pick_shown_error
from .study_chart import MAX_LINES, ChartLine, ChartPoint, draw_curve_chart, draw_study_chart
from .study_tables import (
    MEAN,
    STATISTIC_TABLES,
    Summary,
    answer_table,
    choose_statistic,
    count_seeds,
    describe_cell,
    describe_method,
    describe_precision,
    describe_verdicts,
    format_key,
    group_cells,
    label_metric,
    list_answer_metrics,
    list_metric_tables,
    list_varied_keys,
    predicted_value,
)

MAX_DRAWN_VALUE = 1e100  # a formula that gives more is left out of the chart
MAX_LEGEND_LENGTH = 50  # of a formula that is written out in a chart
MAX_ANSWER_CHARTS = 8


def _list_chart_lines(summary: Summary, name: str, statistic: str) -> tuple[str, list[ChartLine]]:
    """Returns the label of the x axis, and one line for each combination of the keys after the first."""
    x_key, *line_keys = list_varied_keys(summary)
    against = summary["against"] if summary["against"] != name else None
    x_label = format_key(summary, x_key)
    formula = summary.get("formulas", {}).get(name, "theory")
    lines, table = [], STATISTIC_TABLES[statistic]
    for cells in group_cells(summary, line_keys):
        line_name = describe_cell(summary, cells[0], line_keys or [RIG] * (x_key != RIG)) or "measured"
        line = ChartLine(line_name, [], [], formula if len(formula) <= MAX_LEGEND_LENGTH else "formula")
        for cell in cells:
            x = theory_x = cell[BOARDS] if against == BOARDS else cell["values"][x_key]
            if against not in (None, BOARDS):
                x, theory_x = cell[table].get(against, {}).get(statistic), predicted_value(cell, str(against))
            if (figure := cell.get(table, {}).get(name)) and x is not None:
                marks, error = format_marks(figure, statistic), pick_shown_error(figure, statistic)
                if against not in (None, BOARDS) and (x_marks := format_marks(cell[table][against], statistic)):
                    marks = f"{marks} (x {x_marks.strip()})".lstrip()
                line.points.append(ChartPoint(x, figure[statistic], figure["low"], figure["high"], marks, error))
            prediction = predicted_value(cell, name)
            if prediction is not None and theory_x is not None and abs(prediction) <= MAX_DRAWN_VALUE:
                line.theory.append(ChartPoint(theory_x, prediction))
        lines += [line] if line.points else []
    return label_metric(summary, against) if against else x_label, lines


def draw_metric_charts(summary: Summary, name: str) -> dict[str, str]:
    """File name -> chart. A study with many lines gets several."""
    stem, label = re.sub(r"[^\w-]", "_", name), label_metric(summary, name)
    charts = _draw_statistic(summary, name, choose_statistic(summary, name), stem)
    if count_seeds(summary) > 1 and name in (*summary["main_metrics"], *summary.get("own_metrics", ())):
        charts |= _draw_mean_and_spread(summary, name, stem)
    cells = [cell for cell in summary["cells"] if cell.get("curves", {}).get(name, {}).get("points")]
    series_x_label = summary.get("own_metrics", {}).get(name, {}).get("x_label")
    curves = [
        ChartLine(_name_curve(summary, cell, name), _list_curve_points(cell["curves"][name]), []) for cell in cells
    ]
    if series_x_label is not None:
        parts = _divide_lines(f"{stem}-series", curves)
        return {**{file: draw_curve_chart(part, series_x_label, label) for file, part in parts}, **charts}
    return charts | {
        file: draw_curve_chart(part, label, "share of the cases up to this value (CDF)", is_cumulative=True)
        for file, part in _divide_lines(f"{stem}-cdf", curves)
    }


def _draw_statistic(summary: Summary, name: str, statistic: str, stem: str) -> dict[str, str]:
    """The chart of the medians over the runs, or of their means. It says which, so that it can stand alone."""
    x_label, lines = _list_chart_lines(summary, name, statistic)
    # The charts of one metric for several kinds of fault are read side by side, so they share their y axis.
    whole_name, _kind = split_kind_metric(name) or ("", "")
    neighbours: list[ChartLine] = []
    for other_name in divide_by_kind(whole_name, summary["metrics"]):
        neighbours += _list_chart_lines(summary, other_name, statistic)[1]
    label, method = label_metric(summary, name), describe_method(summary, [statistic])
    return {
        file: draw_study_chart(part, x_label, label, method, neighbours) for file, part in _divide_lines(stem, lines)
    }


def _draw_mean_and_spread(summary: Summary, name: str, stem: str) -> dict[str, str]:
    """The chart of the means, and the cumulative distribution over the runs of each cell."""
    label, charts = label_metric(summary, name), _draw_statistic(summary, name, MEAN, f"{stem}-mean")
    curves = [
        ChartLine(_name_curve(summary, cell, name), _list_curve_points(spread), [])
        for cell in summary["cells"]
        if (spread := cell.get("over_runs", {}).get(name)) and spread["points"]
    ]
    return charts | {
        file: draw_curve_chart(part, label, "share of the runs up to this value (CDF)", is_cumulative=True)
        for file, part in _divide_lines(f"{stem}-runs", curves)
    }


def _name_curve(summary: Summary, cell: Mapping[str, Any], name: str) -> str:
    """A cell's name in a legend, with the marks and the error of its median."""
    description = describe_cell(summary, cell, list_varied_keys(summary))
    marks = format_marks(cell["metrics"][name], "median")
    if needs_value(cell["metrics"][name], "median"):
        marks = f"(median {marks})"
    return f"{description} {marks}".strip()


def _list_curve_points(curve: Mapping[str, Any]) -> list[ChartPoint]:
    band = {x: bounds for x, *bounds in curve.get("band", ())}
    return [ChartPoint(x, y, *band.get(x, ())) for x, y in curve["points"]]


def _divide_lines(stem: str, lines: Sequence[ChartLine]) -> list[tuple[str, Sequence[ChartLine]]]:
    """(file name, its lines) for as many charts as the lines need."""
    return [
        (f"{stem}{f'-{first // MAX_LINES + 1}' if first else ''}.svg", lines[first : first + MAX_LINES])
        for first in range(0, len(lines), MAX_LINES)
    ]


def _pick_answer_charts(summary: Summary, sections: Sequence[Mapping[str, Any]]) -> list[tuple[str, str]]:
    """(file name, chart) for the top of the page: the first chart of each metric that answers the question."""
    names = list_answer_metrics(summary)
    answering = [section for section in sections if section["name"] in names and section["charts"]]
    return [next(iter(section["charts"].items())) for section in answering[:MAX_ANSWER_CHARTS]]


def write_study_report(summary: Summary, folder: Path) -> Path:
    """Writes report.html and the charts, and returns the page's path."""
    sections: list[dict[str, Any]] = [
        {
            "name": name,
            "label": label_metric(summary, name),
            "tables": list_metric_tables(summary, name),
            "charts": draw_metric_charts(summary, name),
            "models": sorted({cell["theory"][name]["model"] for cell in summary["cells"] if name in cell["theory"]}),
        }
        for name in dict.fromkeys([*list_answer_metrics(summary), *summary["main_metrics"], *summary["metrics"]])
    ]
    (folder / CHARTS_FOLDER).mkdir(exist_ok=True)
    for path in (folder / CHARTS_FOLDER).glob("*.svg"):
        name = path.stem.partition("-")[0]
        if metric_label(name) or name in summary["metrics"] or name in FORMER_METRIC_NAMES:
            path.unlink()  # it was drawn before the study was continued
    for section in sections:
        for file_name, chart in section["charts"].items():
            (folder / CHARTS_FOLDER / file_name).write_text(f"{chart}\n", encoding="utf-8", errors="replace")
        # The first chart of a share already shows its mean. Both files are written, but the page shows it once.
        file_by_chart: dict[str, str] = {}
        for file_name, chart in section["charts"].items():
            file_by_chart.setdefault(chart, file_name)
        section["charts"] = {file_name: chart for chart, file_name in file_by_chart.items()}
    html = (
        templates.create_environment()
        .get_template("study.html")
        .render(
            study=summary,
            sections=sections,
            answer_charts=_pick_answer_charts(summary, sections),
            answer_table=answer_table(summary),
            verdicts=describe_verdicts(summary),
            precision=describe_precision(summary),
            marks_note=MARKS_NOTE,
            notes=sorted({f"{cell['values'][RIG]}: {note}" for cell in summary["cells"] for note in cell["notes"]}),
            findings=[finding for cell in summary["cells"] for finding in cell["findings"]],
        )
    )
    write_text(folder / REPORT, html)
    return folder / REPORT
