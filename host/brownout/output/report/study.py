"""Shows a study: the tables that its page and the terminal share, and the page itself.

Takes the contents of study.json. Must not compute statistics, and must not judge.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import product
from pathlib import Path
from typing import Any

from ...checkers.analysis.confidence import MIN_VALUES, MIN_VALUES_FOR_MEAN
from ...checkers.analysis.run_summary import metric_label
from ...checkers.asked_for import describe_demand_counts
from ...history.folder import REPORT
from ...history.study_folder import BOARDS, FIRMWARE, RIG
from ...util.atomic_write import write_text
from ...util.plurals import format_count
from ...util.renamed_metrics import current_metric_name, former_metric_name
from ...util.toml_reader import time_unit_of_key
from . import templates
from .convergence import MARKS_NOTE, NO_VALUE, Table, format_number, mark_figure
from .study_chart import MAX_LINES, ChartLine, ChartPoint, draw_curve_chart, draw_study_chart

CHARTS_FOLDER = "charts"
MAX_COLUMN_VALUES = 4  # a key with more values goes into the rows of a table
KEY_LABELS = {"timing.gossip_fanout": "fan-out", "fault.loss.percent": "loss, %", "network.loss_percent": "loss, %"}
MEDIAN, MEAN = "median", "mean"
STATISTIC_TABLES = {MEDIAN: "metrics", MEAN: "means"}  # where a cell has each
MAX_DRAWN_VALUE = 1e100  # a formula that gives more is left out of the chart
MAX_LEGEND_LENGTH = 50  # of a formula that is written out in a chart
Summary = Mapping[str, Any]
Cell = Mapping[str, Any]


def list_varied_keys(summary: Summary) -> list[str]:
    """The keys that have several values, or else the first key."""
    varied = [key for key in summary["keys"] if len({cell["values"][key] for cell in summary["cells"]}) > 1]
    return varied or summary["keys"][:1]


def _format_key(summary: Summary, key: str) -> str:
    labels = summary.get("labels", {})
    if label := labels.get(key) or (key == "campaign.boards" and labels.get(BOARDS)):
        return str(label)
    if key == "campaign.voters" and all(cell["values"][key] == cell[BOARDS] for cell in summary["cells"]):
        return BOARDS
    option = key.rpartition(".")[2]
    if key.startswith("protocol.") and sum(other.endswith(f".{option}") for other in summary["keys"]) == 1:
        return option
    return KEY_LABELS.get(key, key.removeprefix("campaign.").removeprefix("timing.").removeprefix("network."))


def _is_share(summary: Summary, name: str) -> bool:
    """Whether a metric is a share, or either 0 or 1 in each run. Its median may then hide the runs that matter."""
    unit = summary.get("own_metrics", {}).get(name, {}).get("unit")
    has_ones = any(name in cell.get("ones", ()) for cell in summary["cells"])
    return has_ones or unit in ("share", "%") or name.endswith("_share") or name == "residue"


def describe_cell(summary: Summary, cell: Cell, keys: Iterable[str]) -> str:
    """Such as `fan-out 2, virtual`."""
    return ", ".join(
        f"{'' if key in (RIG, FIRMWARE) else _format_key(summary, key)} {cell['values'][key]}".strip() for key in keys
    )


def _group_cells(summary: Summary, keys: Sequence[str]) -> list[list[Cell]]:
    groups: dict[tuple[Any, ...], list[Cell]] = {}
    for cell in summary["cells"]:
        groups.setdefault(tuple(cell["values"][key] for key in keys), []).append(cell)
    return list(groups.values())


def _count_seeds(summary: Summary) -> int:
    return int(summary["seeds"][1] - summary["seeds"][0] + 1)


# Tables and sentences.


def describe_metric(summary: Summary, name: str, statistics: Sequence[str] = (MEDIAN,)) -> str:
    count = _count_seeds(summary)
    has_interval = count >= (MIN_VALUES if MEDIAN in statistics else MIN_VALUES_FOR_MEAN)
    method = (
        "one run" if count == 1 else f"{' and '.join(statistics)} of {count} runs{' [95 % interval]' * has_interval}"
    )
    better = summary.get("own_metrics", {}).get(name, {}).get("better")
    return f"{_label_metric(summary, name)}{f' ({better} is better)' if better else ''}: {method}"


def _label_metric(summary: Summary, name: str) -> str:
    return summary.get("labels", {}).get(name) or summary["metrics"].get(name) or metric_label(name) or name


def list_metric_tables(summary: Summary, name: str) -> list[tuple[str, Table]]:
    """(title, table): one with medians and means side by side, or one for each if a varied key makes the columns."""
    if _count_seeds(summary) == 1:
        parts = [[MEDIAN]]
    else:
        parts = [[MEDIAN], [MEAN]] if _divide_keys(summary, name)[1] else [[MEDIAN, MEAN]]
    return [(describe_metric(summary, name, part), metric_table(summary, name, part)) for part in parts]


def _divide_keys(summary: Summary, name: str) -> tuple[list[str], list[str]]:
    """(the keys of the rows, the key of the columns if there is one). With a formula, each cell has a row."""
    *keys, last_key = list_varied_keys(summary)
    has_columns = keys and len(_group_cells(summary, [last_key])) <= MAX_COLUMN_VALUES
    return (keys, [last_key]) if has_columns and name not in summary.get("formulas", ()) else ([*keys, last_key], [])


def metric_table(summary: Summary, name: str, statistics: Sequence[str] = (MEDIAN,)) -> Table:
    """The last varied key makes the columns. The theory gets one too, if it is the same for all of them."""
    row_keys, column_keys = _divide_keys(summary, name)
    groups, seed_count = _group_cells(summary, row_keys), _count_seeds(summary)
    columns = [(_format_key(summary, key), [str(cells[0]["values"][key]) for cells in groups]) for key in row_keys]
    if summary["against"] == BOARDS and row_keys[0] == "campaign.learners":
        columns[0] = _format_key(summary, BOARDS), [str(cells[0][BOARDS]) for cells in groups]
    for column_cells, statistic in product(zip(*groups, strict=True), statistics):
        heading = describe_cell(summary, column_cells[0], column_keys) or (statistic if seed_count > 1 else "measured")
        columns.append((heading, [_format_cell(cell, name, seed_count, statistic) for cell in column_cells]))
    if len(statistics) > 1:
        columns.append(("10 % to 90 % of runs", [_format_spread(cell, name) for (cell,) in groups]))
    predictions = [{_predicted_value(cell, name) for cell in cells} for cells in groups]
    if all(len(values) == 1 for values in predictions) and any(values != {None} for values in predictions):
        heading = "formula" if name in summary.get("formulas", ()) else "theory"
        columns.append((heading, [format_number(values.pop(), 3) for values in predictions]))
    rows = zip(*(texts for _, texts in columns), strict=True)
    return Table([heading for heading, _ in columns], [list(row) for row in rows])


def _format_spread(cell: Cell, name: str) -> str:
    if (spread := cell.get("over_runs", {}).get(name)) is None:
        return NO_VALUE
    is_open = not spread["points"] or spread["points"][-1][1] < 0.9  # the others are lower bounds
    return f"{format_number(spread['p10'], 3)} to {'> ' * is_open}{format_number(spread['p90'], 3)}"


def _predicted_value(cell: Cell, name: str) -> float | None:
    return float(cell["theory"][name]["value"]) if name in cell["theory"] else None


def _format_cell(cell: Cell, name: str, seed_count: int, statistic: str) -> str:
    text, figure = NO_VALUE, cell.get(STATISTIC_TABLES[statistic], {}).get(name)
    # Runs that only measure are `unknown` too, but not unexpectedly.
    counts = {**cell["verdicts"], "valid": 0, "unknown": cell["unexpected"].get("unknown", 0)}
    remarks = [f"{count} {verdict}" for verdict, count in sorted(counts.items()) if count]
    if figure:
        text = mark_figure(format_number(figure[statistic], 3), figure)
        if figure["low"] is not None:
            high = "∞" if figure["high"] is None else format_number(figure["high"], 3)
            text += f" [{format_number(figure['low'], 3)}, {high}]"
        if one_count := cell.get("ones", {}).get(name):
            remarks.insert(0, f"1 in {one_count} of {figure['count']} runs")
        remarks += [f"from {figure['count']} of the runs"] if figure["count"] < seed_count else []
    return f"{text} ({', '.join(remarks)})" if remarks and statistic == MEDIAN else text


def describe_verdicts(summary: Summary) -> str:
    run_count = sum(sum(cell["verdicts"].values()) for cell in summary["cells"])
    return "; ".join([_count_verdicts(summary), *describe_demand_counts(summary.get("demands", {}), run_count, "run")])


def _count_verdicts(summary: Summary) -> str:
    counts = sum((Counter(cell["verdicts"]) for cell in summary["cells"]), Counter[str]())
    planned_count = _count_seeds(summary) * len(summary["cells"])
    if counts["valid"] == planned_count:
        return f"all {planned_count} runs are valid" if planned_count > 1 else "the run is valid"
    measured_count = counts["unknown"] - sum(cell["unexpected"].get("unknown", 0) for cell in summary["cells"])
    if measured_count == planned_count and not any(summary.get("demands", {}).values()):
        return f"{format_count(planned_count, 'run')} measured without a verdict, since no check had anything to test"
    counts.update({"unknown": -measured_count, "measured without a verdict": measured_count})
    expected_count = counts["invalid"] - sum(cell["unexpected"].get("invalid", 0) for cell in summary["cells"])
    counts.update({"not run yet": planned_count - counts.total(), "invalid": -expected_count})
    counts["invalid as the campaign expects"] = expected_count
    return f"{planned_count} runs: " + ", ".join(f"{count} {verdict}" for verdict, count in (+counts).items())


def describe_precision(summary: Summary) -> str:
    """How many more runs a tighter answer would take. An interval narrows with the square root of their number."""
    (first_seed, _), count = summary["seeds"], _count_seeds(summary)
    if count < MIN_VALUES:
        return (
            f"intervals need {MIN_VALUES} runs in a cell, {MIN_VALUES - count} more:"
            f" --seeds {first_seed}-{first_seed + MIN_VALUES - 1}"
        )
    half_widths = [
        ((figure["high"] - figure["low"]) / 2 / abs(figure["median"]), name, cell)
        for cell in summary["cells"]
        for name in summary["main_metrics"]
        if name not in cell.get("ones", ())
        if (figure := cell["metrics"].get(name)) and figure["median"] and figure["high"] is not None
    ]
    if not any(half_width for half_width, _, _ in half_widths):
        return ""
    half_width, name, cell = max(half_widths, key=lambda entry: entry[0])
    labels = [_label_metric(summary, name)] if len(summary["main_metrics"]) > 1 else []
    labels += [describe_cell(summary, cell, list_varied_keys(summary))] if len(summary["cells"]) > 1 else []
    location = f" ({'; '.join(labels)})" if labels else ""
    return (
        f"the widest interval is ±{format_number(100 * half_width, 2)} %{location};"
        f" about {3 * count} more runs in a cell would halve it: --seeds {first_seed}-{first_seed + 4 * count - 1}"
    )


# Charts and the page.


def _list_chart_lines(summary: Summary, name: str, statistic: str) -> tuple[str, list[ChartLine]]:
    """Returns the label of the x axis, and one line for each combination of the keys after the first."""
    x_key, *line_keys = list_varied_keys(summary)
    against, unit = summary["against"] if summary["against"] != name else None, time_unit_of_key(x_key)
    x_label = _format_key(summary, x_key).removesuffix(f"_{unit}") + (f", {unit}" if unit else "")
    x_label = summary.get("labels", {}).get(x_key, x_label)
    formula = summary.get("formulas", {}).get(name, "theory")
    lines, table = [], STATISTIC_TABLES[statistic]
    for cells in _group_cells(summary, line_keys):
        line_name = describe_cell(summary, cells[0], line_keys or [RIG] * (x_key != RIG)) or "measured"
        line = ChartLine(line_name, [], [], formula if len(formula) <= MAX_LEGEND_LENGTH else "formula")
        for cell in cells:
            x = theory_x = cell[BOARDS] if against == BOARDS else cell["values"][x_key]
            if against not in (None, BOARDS):
                x, theory_x = cell[table].get(against, {}).get(statistic), _predicted_value(cell, str(against))
            if (figure := cell.get(table, {}).get(name)) and x is not None:
                marks = mark_figure("", figure)
                line.points.append(ChartPoint(x, figure[statistic], figure["low"], figure["high"], marks))
            prediction = _predicted_value(cell, name)
            if prediction is not None and theory_x is not None and abs(prediction) <= MAX_DRAWN_VALUE:
                line.theory.append(ChartPoint(theory_x, prediction))
        lines += [line] if line.points else []
    return _label_metric(summary, against) if against else x_label, lines


def draw_metric_charts(summary: Summary, name: str) -> dict[str, str]:
    """File name -> chart. A study with many lines gets several."""
    shows_mean = (
        _is_share(summary, name) and _count_seeds(summary) > 1 and all("means" in cell for cell in summary["cells"])
    )
    x_label, lines = _list_chart_lines(summary, name, MEAN if shows_mean else MEDIAN)
    stem = re.sub(r"[^\w-]", "_", name)
    label = _label_metric(summary, name)
    charts: dict[str, str] = {
        file: draw_study_chart(part, x_label, f"{'mean ' * shows_mean}{label}")
        for file, part in _divide_lines(stem, lines)
    }
    if _count_seeds(summary) > 1 and name in (*summary["main_metrics"], *summary.get("own_metrics", ())):
        charts |= _draw_mean_and_spread(summary, name, stem)
    cells = [cell for cell in summary["cells"] if cell.get("curves", {}).get(name, {}).get("points")]
    keys, series_x_label = list_varied_keys(summary), summary.get("own_metrics", {}).get(name, {}).get("x_label")
    curves = [
        ChartLine(
            f"{describe_cell(summary, cell, keys)} {mark_figure('', cell['metrics'][name])}".strip(),
            _list_curve_points(cell["curves"][name]),
            [],
        )
        for cell in cells
    ]
    if series_x_label is not None:
        parts = _divide_lines(f"{stem}-series", curves)
        return {**{file: draw_curve_chart(part, series_x_label, label) for file, part in parts}, **charts}
    return charts | {
        file: draw_curve_chart(part, label, "share of the cases up to this value (CDF)", is_cumulative=True)
        for file, part in _divide_lines(f"{stem}-cdf", curves)
    }


def _draw_mean_and_spread(summary: Summary, name: str, stem: str) -> dict[str, str]:
    """The chart of the means, and the cumulative distribution over the runs of each cell."""
    (x_label, lines), label = _list_chart_lines(summary, name, MEAN), _label_metric(summary, name)
    charts: dict[str, str] = {
        file: draw_study_chart(part, x_label, f"mean {label}") for file, part in _divide_lines(f"{stem}-mean", lines)
    }
    curves = [
        ChartLine(describe_cell(summary, cell, list_varied_keys(summary)), _list_curve_points(spread), [])
        for cell in summary["cells"]
        if (spread := cell.get("over_runs", {}).get(name)) and spread["points"]
    ]
    return charts | {
        file: draw_curve_chart(part, label, "share of the runs up to this value (CDF)", is_cumulative=True)
        for file, part in _divide_lines(f"{stem}-runs", curves)
    }


def _list_curve_points(curve: Mapping[str, Any]) -> list[ChartPoint]:
    band = {x: bounds for x, *bounds in curve.get("band", ())}
    return [ChartPoint(x, y, *band.get(x, ())) for x, y in curve["points"]]


def _divide_lines(stem: str, lines: Sequence[ChartLine]) -> list[tuple[str, Sequence[ChartLine]]]:
    """(file name, its lines) for as many charts as the lines need."""
    return [
        (f"{stem}{f'-{first // MAX_LINES + 1}' if first else ''}.svg", lines[first : first + MAX_LINES])
        for first in range(0, len(lines), MAX_LINES)
    ]


def write_study_report(summary: Summary, folder: Path) -> Path:
    """Writes report.html and the charts, and returns the page's path."""
    sections = [
        {
            "name": name,
            "is_main": name in summary["main_metrics"],
            "tables": list_metric_tables(summary, name),
            "charts": draw_metric_charts(summary, name),
            "models": sorted({cell["theory"][name]["model"] for cell in summary["cells"] if name in cell["theory"]}),
        }
        for name in dict.fromkeys([*summary["main_metrics"], *summary["metrics"]])
        if name == current_metric_name(name, summary.get("own_metrics", ()))  # study.json repeats the renamed ones
    ]
    (folder / CHARTS_FOLDER).mkdir(exist_ok=True)
    for path in (folder / CHARTS_FOLDER).glob("*.svg"):
        if (
            metric_label(name := path.stem.partition("-")[0]) or name in summary["metrics"]
        ):  # drawn from an earlier grid
            path.unlink()
    for section in sections:
        former_name = former_metric_name(section["name"], summary.get("own_metrics", ()))
        for file_name, chart in section["charts"].items():
            # A paper may include the chart of a renamed metric by its former file name.
            for saved_name in {file_name, file_name.replace(section["name"], former_name, 1)}:
                (folder / CHARTS_FOLDER / saved_name).write_text(f"{chart}\n", encoding="utf-8", errors="replace")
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
            verdicts=describe_verdicts(summary),
            precision=describe_precision(summary),
            marks_note=MARKS_NOTE,
            notes=sorted({f"{cell['values'][RIG]}: {note}" for cell in summary["cells"] for note in cell["notes"]}),
            findings=[finding for cell in summary["cells"] for finding in cell["findings"]],
        )
    )
    write_text(folder / REPORT, html)
    return folder / REPORT
