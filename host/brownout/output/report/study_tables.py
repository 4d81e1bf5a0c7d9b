"""The tables and sentences about a study that its page and the terminal share.

Takes the contents of study.json. Must not compute statistics, and must not judge.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import product
from typing import Any

from ...checkers.analysis.stats.confidence import MIN_VALUES, MIN_VALUES_FOR_MEAN
from ...checkers.analysis.stats.distribution import MAX_ERROR_SHARE
from ...checkers.asked_for import describe_demand_counts
from ...history.study_folder import BOARDS, FIRMWARE, RIG
from ...measuring.metrics.kind_metrics import divide_by_kind, list_shown_kinds
from ...measuring.metrics.metric_table import metric_label, name_kind_metric
from ...util.plurals import format_count
from .convergence import (
    NO_VALUE,
    Table,
    find_upper_bound,
    format_figure_with_interval,
    format_number,
    is_only_bound,
    is_only_upper_bound,
    name_figure,
)

MAX_COLUMN_VALUES = 4  # a key with more values goes into the rows of a table
KEY_LABELS = {"timing.gossip_fanout": "fan-out"}
UNIT_BY_SUFFIX = {"per_s": "per s", "percent": "%", "ms": "ms", "s": "s"}
COUNTED_THINGS = (BOARDS, "voters", "learners")
WHOLE_RUN = "whole run"
DOWNTIME = "downtime_ms"
MEDIAN, MEAN = "median", "mean"
STATISTIC_TABLES = {MEDIAN: "metrics", MEAN: "means"}  # where a cell has each
Summary = Mapping[str, Any]
Cell = Mapping[str, Any]
Column = tuple[str, list[str]]  # its heading, and its texts


def list_varied_keys(summary: Summary) -> list[str]:
    """The keys that have several values, or else the first key."""
    varied = [key for key in summary["keys"] if len({cell["values"][key] for cell in summary["cells"]}) > 1]
    return varied or summary["keys"][:1]


def format_key(summary: Summary, key: str) -> str:
    """What a key is called in a heading or on an axis. Its unit, if it has one, follows after a comma."""
    labels = summary.get("labels", {})
    if label := labels.get(key) or (key == "campaign.boards" and labels.get(BOARDS)):
        return str(label)
    if key == "campaign.voters" and all(cell["values"][key] == cell[BOARDS] for cell in summary["cells"]):
        return BOARDS
    if key in KEY_LABELS:
        return KEY_LABELS[key]
    name = key.removeprefix("campaign.").removeprefix("timing.").removeprefix("network.")
    option = key.rpartition(".")[2]
    if key.startswith("protocol.") and sum(other.endswith(f".{option}") for other in summary["keys"]) == 1:
        name = option
    if option == "for_s":
        return f"length of the {name.split('.')[-2]}, s"
    for suffix, unit in UNIT_BY_SUFFIX.items():
        if name.endswith((f"_{suffix}", f".{suffix}")):
            words = name[: -len(suffix) - 1].removeprefix("fault.").removeprefix("workload.")
            return f"{words.replace('_', ' ')}, {unit}"
    return name


def _is_share(summary: Summary, name: str) -> bool:
    """Whether a metric is a share, or either 0 or 1 in each run. Its median may then hide the runs that matter."""
    unit = summary.get("own_metrics", {}).get(name, {}).get("unit")
    has_ones = any(name in cell.get("ones", ()) for cell in summary["cells"])
    return has_ones or unit in ("share", "%") or name.endswith("_share") or name == "residue"


def describe_cell(summary: Summary, cell: Cell, keys: Iterable[str]) -> str:
    """Such as `fan-out 2, 30 % loss, virtual`."""
    return ", ".join(_describe_setting(summary, key, cell["values"][key]) for key in keys)


def _describe_setting(summary: Summary, key: str, value: Any) -> str:
    """A unit follows its number, and so does what is counted: `30 % loss`, `delay 5 ms`, `8 boards`."""
    if key in (RIG, FIRMWARE):
        return str(value)
    label = format_key(summary, key)
    if label in COUNTED_THINGS:
        return format_count(value, label.removesuffix("s"))
    name, has_unit, unit = label.rpartition(", ")
    if not has_unit:
        return f"{label} {value}"
    return f"{value} % {name}" if unit == "%" else f"{name} {value} {unit}"


def group_cells(summary: Summary, keys: Sequence[str]) -> list[list[Cell]]:
    groups: dict[tuple[Any, ...], list[Cell]] = {}
    for cell in summary["cells"]:
        groups.setdefault(tuple(cell["values"][key] for key in keys), []).append(cell)
    return list(groups.values())


def count_seeds(summary: Summary) -> int:
    return int(summary["seeds"][1] - summary["seeds"][0] + 1)


def describe_metric(summary: Summary, name: str, statistics: Sequence[str] = (MEDIAN,)) -> str:
    better = summary.get("own_metrics", {}).get(name, {}).get("better")
    direction = f" ({better} is better)" if better else ""
    return f"{label_metric(summary, name)}{direction}: {describe_method(summary, statistics)}"


def describe_method(summary: Summary, statistics: Sequence[str]) -> str:
    count = count_seeds(summary)
    if count == 1:
        return "one run"
    has_interval = count >= (MIN_VALUES if MEDIAN in statistics else MIN_VALUES_FOR_MEAN)
    return f"{' and '.join(statistics)} of {count} runs{' [95 % interval]' * has_interval}"


def choose_statistic(summary: Summary, name: str) -> str:
    """The statistic over the runs that a metric shows first."""
    has_means = count_seeds(summary) > 1 and all("means" in cell for cell in summary["cells"])
    return MEAN if has_means and _is_share(summary, name) else MEDIAN


def label_metric(summary: Summary, name: str) -> str:
    return summary.get("labels", {}).get(name) or summary["metrics"].get(name) or metric_label(name) or name


def list_metric_tables(summary: Summary, name: str) -> list[tuple[str, Table]]:
    """(title, table): one with medians and means side by side, or one for each if a varied key makes the columns."""
    if count_seeds(summary) == 1:
        parts = [[MEDIAN]]
    else:
        parts = [[MEDIAN], [MEAN]] if _divide_keys(summary, name)[1] else [[MEDIAN, MEAN]]
    return [(describe_metric(summary, name, part), metric_table(summary, name, part)) for part in parts]


def _divide_keys(summary: Summary, name: str) -> tuple[list[str], list[str]]:
    """(the keys of the rows, the key of the columns if there is one). With a formula, each cell has a row."""
    *keys, last_key = list_varied_keys(summary)
    has_columns = keys and len(group_cells(summary, [last_key])) <= MAX_COLUMN_VALUES
    return (keys, [last_key]) if has_columns and name not in summary.get("formulas", ()) else ([*keys, last_key], [])


def metric_table(summary: Summary, name: str, statistics: Sequence[str] = (MEDIAN,)) -> Table:
    """The last varied key makes the columns. The theory gets one too, if it is the same for all of them."""
    row_keys, column_keys = _divide_keys(summary, name)
    groups, seed_count = group_cells(summary, row_keys), count_seeds(summary)
    columns = _list_key_columns(summary, row_keys, [cells[0] for cells in groups])
    for column_cells, statistic in product(zip(*groups, strict=True), statistics):
        heading = describe_cell(summary, column_cells[0], column_keys) or (statistic if seed_count > 1 else "measured")
        texts = [_format_cell(summary, cell, name, statistic, _list_verdict_remarks(cell)) for cell in column_cells]
        columns.append((heading, texts))
    if len(statistics) > 1:
        columns.append(("10 % to 90 % of runs", [_format_spread(cell, name) for (cell,) in groups]))
    predictions = [{predicted_value(cell, name) for cell in cells} for cells in groups]
    if all(len(values) == 1 for values in predictions) and any(values != {None} for values in predictions):
        heading = "formula" if name in summary.get("formulas", ()) else "theory"
        columns.append((heading, [format_number(values.pop(), 3) for values in predictions]))
    return _join_columns(columns)


def list_answer_metrics(summary: Summary) -> list[str]:
    """The main metrics, with catch-up and downtime divided by kind of fault."""
    return list(dict.fromkeys(part for name in summary["main_metrics"] for part in _divide(summary, name) or [name]))


def _divide(summary: Summary, name: str) -> list[str]:
    """A metric that the user has defined, or has given a formula or a label, stays whole."""
    if any(name in summary.get(table, ()) for table in ("own_metrics", "formulas", "labels")):
        return []
    return divide_by_kind(name, summary["metrics"])


def drop_bounded_downtime(summary: Summary) -> Summary:
    """Takes the downtime from the main metrics if it is only an upper bound everywhere: no request met an outage."""
    names = _divide(summary, DOWNTIME) or [DOWNTIME]
    figures = [cell["metrics"][name] for cell in summary["cells"] for name in names if name in cell["metrics"]]
    other_names = [name for name in summary["main_metrics"] if name != DOWNTIME]
    if other_names and all(is_only_upper_bound(figure, MEDIAN) for figure in figures):
        return {**summary, "main_metrics": other_names}
    return summary


def answer_table(summary: Summary) -> tuple[str, Table]:
    """(title, table) of all main metrics: a column for each, and a row for each cell and kind of fault."""
    names = summary["main_metrics"]
    if len(list_answer_metrics(summary)) == 1:
        tables = list_metric_tables(summary, names[0])
        return tables[-1] if choose_statistic(summary, names[0]) == MEAN else tables[0]

    # The metrics that belong to no kind of fault get rows of their own, above those of the kinds.
    divided_names = [name for name in names if _divide(summary, name)]
    kinds = [WHOLE_RUN] if divided_names != names else []
    kinds += list_shown_kinds(summary["metrics"]) if divided_names else []
    places = list(product(kinds, summary["cells"]))
    columns = [("fault", [kind for kind, _ in places])] if divided_names else []
    columns += _list_key_columns(summary, list_varied_keys(summary), [cell for _, cell in places])
    for name in names:
        columns += _list_answer_columns(summary, name, places)
    remarks = [", ".join(_list_verdict_remarks(cell)) for _, cell in places]
    if any(remarks):
        columns.append(("runs", remarks))
    return describe_method(summary, [MEDIAN]), _join_columns(columns)


def _list_answer_columns(summary: Summary, name: str, places: Sequence[tuple[str, Cell]]) -> list[Column]:
    """A metric's column, and that of its theory if it has one. places: the kind of fault and the cell of each row."""
    statistic, is_divided = choose_statistic(summary, name), bool(_divide(summary, name))
    texts, means, predictions = [], [], []
    for kind, cell in places:
        belongs_in_row = is_divided == (kind != WHOLE_RUN)
        row_name = name_kind_metric(name, kind) if is_divided else name
        texts.append(_format_cell(summary, cell, row_name, statistic) if belongs_in_row else "")
        means.append(_format_cell(summary, cell, row_name, MEAN) if belongs_in_row else "")
        prediction = predicted_value(cell, row_name) if belongs_in_row else None
        predictions.append("" if prediction is None else format_number(prediction, 3))
    heading = name_figure(name) + (", ms" if name.endswith("_ms") else "")
    if name in summary.get("labels", ()) or name in summary.get("own_metrics", ()):
        heading = label_metric(summary, name)
    columns = [(f"{heading} (mean)" if statistic == MEAN else heading, texts)]
    # A user's formula is often an expected value, which the median would seem to contradict.
    if statistic == MEDIAN and name in summary.get("formulas", ()) and count_seeds(summary) > 1:
        columns.append((MEAN, means))
    if any(predictions):
        columns.append(("formula" if name in summary.get("formulas", ()) else "theory", predictions))
    return columns


def _list_key_columns(summary: Summary, keys: Sequence[str], cells: Sequence[Cell]) -> list[Column]:
    columns = [(format_key(summary, key), [str(cell["values"][key]) for cell in cells]) for key in keys]
    if summary["against"] == BOARDS and keys[0] == "campaign.learners":
        columns[0] = format_key(summary, BOARDS), [str(cell[BOARDS]) for cell in cells]
    return columns


def _join_columns(columns: Sequence[Column]) -> Table:
    rows = zip(*(texts for _, texts in columns), strict=True)
    return Table([heading for heading, _ in columns], [list(row) for row in rows])


def _format_spread(cell: Cell, name: str) -> str:
    if (spread := cell.get("over_runs", {}).get(name)) is None:
        return NO_VALUE
    is_open = not spread["points"] or spread["points"][-1][1] < 0.9  # the others are lower bounds
    return f"{format_number(spread['p10'], 3)} to {'> ' * is_open}{format_number(spread['p90'], 3)}"


def predicted_value(cell: Cell, name: str) -> float | None:
    return float(cell["theory"][name]["value"]) if name in cell["theory"] else None


def _list_verdict_remarks(cell: Cell) -> list[str]:
    # Runs that only measure are `unknown` too, but not unexpectedly.
    counts = {**cell["verdicts"], "valid": 0, "unknown": cell["unexpected"].get("unknown", 0)}
    return [f"{count} {verdict}" for verdict, count in sorted(counts.items()) if count]


def _find_largest_bound(summary: Summary, name: str, statistic: str) -> float:
    """Among the cells in which only an upper bound of this metric is known."""
    figures = filter(None, (cell.get(STATISTIC_TABLES[statistic], {}).get(name) for cell in summary["cells"]))
    return max((find_upper_bound(one, statistic) for one in figures if is_only_upper_bound(one, statistic)), default=0)


def _format_cell(summary: Summary, cell: Cell, name: str, statistic: str, verdict_remarks: Sequence[str] = ()) -> str:
    text, figure = NO_VALUE, cell.get(STATISTIC_TABLES[statistic], {}).get(name)
    remarks = list(verdict_remarks)
    if figure:
        has_large_error = figure.get("error_ms", 0) >= MAX_ERROR_SHARE * figure[statistic] > 0
        is_near_bounds = has_large_error and not is_only_upper_bound(figure, statistic)
        is_among_bounds = is_near_bounds and figure[statistic] < _find_largest_bound(summary, name, statistic)
        text = format_figure_with_interval(figure, statistic, is_among_bounds=is_among_bounds)
        if one_count := cell.get("ones", {}).get(name):
            remarks.insert(0, f"1 in {one_count} of {figure['count']} runs")
        remarks += [f"from {figure['count']} of the runs"] if figure["count"] < count_seeds(summary) else []
    return f"{text} ({', '.join(remarks)})" if remarks and statistic == MEDIAN else text


def describe_verdicts(summary: Summary) -> str:
    run_count = sum(sum(cell["verdicts"].values()) for cell in summary["cells"])
    return "; ".join([_count_verdicts(summary), *describe_demand_counts(summary.get("demands", {}), run_count, "run")])


def _count_verdicts(summary: Summary) -> str:
    counts = sum((Counter(cell["verdicts"]) for cell in summary["cells"]), Counter[str]())
    planned_count = count_seeds(summary) * len(summary["cells"])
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
    (first_seed, _), count = summary["seeds"], count_seeds(summary)
    if count < MIN_VALUES:
        return (
            f"intervals need {MIN_VALUES} runs in a cell, {MIN_VALUES - count} more:"
            f" --seeds {first_seed}-{first_seed + MIN_VALUES - 1}"
        )
    half_widths = [
        ((figure["high"] - figure["low"]) / 2 / abs(figure["median"]), name, cell)
        for cell in summary["cells"]
        for name in list_answer_metrics(summary)
        if name not in cell.get("ones", ())
        if (figure := cell["metrics"].get(name)) and figure["median"] and figure["high"] is not None
        if not is_only_bound(figure["median"], figure)
    ]
    if not any(half_width for half_width, _, _ in half_widths):
        return ""
    half_width, name, cell = max(half_widths, key=lambda entry: entry[0])
    labels = [label_metric(summary, name)] if len(list_answer_metrics(summary)) > 1 else []
    labels += [describe_cell(summary, cell, list_varied_keys(summary))] if len(summary["cells"]) > 1 else []
    location = f" ({'; '.join(labels)})" if labels else ""
    return (
        f"the widest interval is ±{format_number(100 * half_width, 2)} %{location};"
        f" about {3 * count} more runs in a cell would halve it: --seeds {first_seed}-{first_seed + 4 * count - 1}"
    )
