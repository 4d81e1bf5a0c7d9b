"""Shows the convergence figures: the chart of each board's lag, and the tables that page, Markdown and terminal share.

Takes its numbers from measuring/metrics/figures.py. Must not compute any, and must not judge.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from markupsafe import Markup

from ...checkers.analysis.holdings.holdings import Holdings
from ...checkers.analysis.run.run import Run
from ...checkers.analysis.service.waiting import DOWNTIME_OF
from ...checkers.analysis.stats.distribution import MAX_ERROR_SHARE, pick_statistic
from ...checkers.analysis.timeline.judged_time import JudgedTime
from ...measuring.degradation.slow_cases import has_many_faults
from ...measuring.metrics.fault_summary import (
    CATCH_UP_OF,
    CUT_SHORT,
    CUT_SHORT_KEY,
    FIGURES,
    LEADERLESS,
    MEDIAN_INTERVAL_KEY,
    NOT_JUDGED,
    NOTHING,
    ONSET_DOWNTIME,
    RECOVERY,
    UNDER_LOAD,
    group_by_kind,
    has_left_nobody_behind,
    is_part_figure,
    keeps_log,
    list_own_faults,
    list_part_figures,
    rank_worst_first,
    read_figure,
    select_samples,
    summarise_by_kind,
)
from ...measuring.metrics.figures import ALL_PHASES
from ...util.plurals import format_count
from . import svg
from .svg import CHART_WIDTH, LEFT_GUTTER, RIGHT_MARGIN, AxisScale
from .timelines import FURTHER_ROUND, draw_fault_shading, run_time_scale

UNDER_LOAD_TEXT = "under load"  # in place of a catch-up that a request may have ended
NO_VALUE, NOBODY_BEHIND = "–", "nobody behind"
MIN_SHOWN_ERROR_MS = 10
MARKS_NOTE = (
    "“>” marks a case that had not finished, “≤” an upper bound, “±” the error of the measurement, and “?” a value"
    " whose error has no bound. “*” marks a value that another fault cut into."
)
# The legend of the terminal's tables: what their headings mean, and the cells that have words in place of a time.
CELL_MEANINGS = {
    RECOVERY: "how long the boards took to agree again after the fault",
    LEADERLESS: "how long no board was the leader",
    ONSET_DOWNTIME: "how long clients were not served when the fault began or ended",
    "downtime": "the longest time in which clients were not served, at any point of the fault",
    "log downtime": "the longest time in which the voted log served nobody, at any point of the fault",
    "median spread": "from a write during the fault until all running boards had it",
    "boot": "from the return of the power until the firmware had loaded",
    "join": "from the end of the boot until the board was connected",
    "store catch-up": "from when all boards were connected until they had the updates that they had missed",
    "log catch-up": "from when all boards were connected until they had the log entries that they had missed",
    UNDER_LOAD_TEXT: "not timed, as requests help boards to catch up; `quiet_heals = 1` pauses a random load",
    NOBODY_BEHIND: "no board missed an update; for a time, write more often or lengthen the fault",
}
# The pattern of each mark in a figure, and its meaning.
MARK_MEANINGS = {
    r"medians +faults": "faults: how many had a recovery to time, of how many",
    r"> \d": "> had not finished",
    r"≤ \d": "≤ an upper bound",
    r"[s%\d]\?": "? uncertain: events were lost, a time is unknown, or the bench was slow",
    r"[s?]\*": "* another fault came before it had ended",
    r"s \[\d": "[ ] the median's interval of 95 %",
    rf"\({FURTHER_ROUND}|\d further": "further: repeated by Brownout after the campaign's own faults",
    rf"  {NO_VALUE}": f"{NO_VALUE} nothing to measure",
}
MIN_COUNTS = {"min": 1, "p50": 1, "p90": 10, "p99": 100, "max": 1}  # the 99th percentile of ten values is their maximum
KIND_STYLES = ("first", "third", "fourth")  # of the lines for kinds of data; more kinds share the line of the store
MIN_HEADLINE_BOOT_MS = 1000  # a quicker boot or join is not worth its place in a line
Figures = Mapping[str, Any]


class Table(NamedTuple):
    header: list[str]
    rows: list[list[str]]


def format_ms(ms: float) -> str:
    """Three digits, with the unit."""
    if ms < 999.5:
        return f"{ms:.1f} ms" if 0 < ms < 9.95 else f"{ms:.0f} ms"
    return f"{ms / 1000:.{2 if ms < 9995 else 1 if ms < 99_950 else 0}f} s"


def format_number(value: float | None, digits: int = 4) -> str:
    """Rounds the decimals to so many significant digits. Keeps whole digits, as far as a float has them."""
    if not value:
        return NO_VALUE if value is None else "0"
    if abs(value) >= 1e16:
        return f"{value:.{digits}g}"
    text = f"{value:.{max(0, digits - 1 - math.floor(math.log10(abs(value))))}f}"
    return text.rstrip("0").rstrip(".") if "." in text else text


def name_figure(metric: str) -> str:
    """The name that people read for a metric of a run: `store_catch_up_ms` is `store catch-up`."""
    words = metric.removesuffix("_ms")
    if words.startswith("operation_"):
        return f"client's {words.removeprefix('operation_')}"
    return words.replace("_", " ").replace("catch up", "catch-up").replace("failover", "fail-over")


def mark_figure(text: str, marks: Figures) -> str:
    """marks: any table of a report or a study that has the keys of `Figure.marks`."""
    bound = "> " if marks.get("more_than") else "≤ " if marks.get("at_most") else ""
    return f"{bound}{text}{'?' if marks.get('uncertain') else ''}"


def explain_cells(lines: Iterable[str]) -> list[str]:
    """A line for each metric that heads a column of a table in these lines, and for each cell that has words."""
    cells = {cell for line in lines for cell in re.split(r" {2,}", line)[1:]}
    return [f"{name}: {meaning}" for name, meaning in CELL_MEANINGS.items() if name in cells]


def explain_marks(lines: Iterable[str]) -> str:
    """What the marks in these lines of figures mean; empty if they have none."""
    text = "\n".join(lines)
    return "; ".join(meaning for pattern, meaning in MARK_MEANINGS.items() if re.search(pattern, text))


def is_within_error(value_ms: float, marks: Figures) -> bool:
    """Whether the time may as well be zero, so that only a bound of it is known."""
    return bool(marks.get("error_ms")) and marks["error_ms"] >= value_ms


def _should_show_error(value_ms: float, marks: Figures) -> bool:
    error_ms: float = marks.get("error_ms") or 0.0
    return max(MIN_SHOWN_ERROR_MS, MAX_ERROR_SHARE * value_ms) <= error_ms < math.inf


def is_only_bound(value_ms: float, marks: Figures) -> bool:
    """Whether it is written as a bound that includes its error. `> 169 ± 139` would say no more than `> 30`."""
    return is_within_error(value_ms, marks) or bool(marks.get("more_than") and _should_show_error(value_ms, marks))


def _find_known_bound(value_ms: float, marks: Figures) -> tuple[float, Figures]:
    """The bound that is known of a time in spite of its error, and the marks of that bound."""
    if marks.get("more_than"):
        bound_ms = max(0, math.floor(value_ms - marks["error_ms"]))
        return bound_ms - bound_ms % 10 ** max(0, len(str(bound_ms)) - 3), marks
    # It is rounded up to the digits that are printed, so that it remains a bound.
    bound_ms = value_ms + marks["error_ms"]
    step_ms = 0.1 if bound_ms < 9.9 else max(1, 10 ** (math.floor(math.log10(bound_ms)) - 2))
    return math.ceil(round(bound_ms / step_ms, 6)) * step_ms, {**marks, "at_most": True}


def format_time(duration: Figures | None) -> str:
    """Formats a duration of verdict.json as what is known of it: `170 ms`, `170 ± 40 ms` or `≤ 340 ms`."""
    if duration is None:
        return NO_VALUE
    if duration.get(UNDER_LOAD):
        return UNDER_LOAD_TEXT
    text = format_ms(duration["ms"])
    if is_only_bound(duration["ms"], duration):
        bound_ms, duration = _find_known_bound(duration["ms"], duration)
        text = format_ms(bound_ms)
    elif _should_show_error(duration["ms"], duration):
        # Rounding up must not make the error larger than the time.
        if duration["ms"] < 999.5:
            value_ms = round(duration["ms"])
            text = f"{value_ms} ± {min(value_ms, math.ceil(duration['error_ms']))} ms"
        else:
            value_s = round(duration["ms"] / 1000, 2)
            text = f"{value_s:.2f} ± {min(value_s, math.ceil(duration['error_ms'] / 10) / 100):.2f} s"
    return mark_figure(text, duration) + ("*" if CUT_SHORT_KEY in duration else "")


def format_statistic(summary: Figures, name: str) -> str:
    """Formats one statistic of a distribution, if there are enough values for it."""
    if summary["count"] < MIN_COUNTS[name]:
        return NO_VALUE
    duration = {"ms": summary[name], **pick_statistic(summary, name).marks}

    # If only a bound of the median is known, a higher statistic must not read as less than that bound.
    median_marks = pick_statistic(summary, "p50").marks
    if name not in ("min", "p50") and is_within_error(summary["p50"], median_marks) and not duration.get("more_than"):
        median_bound_ms, _ = _find_known_bound(summary["p50"], median_marks)
        if duration["ms"] < median_bound_ms:
            own_bound_ms, marks = _find_known_bound(duration["ms"], {"error_ms": 0.0} | duration)
            return mark_figure(format_ms(max(median_bound_ms, own_bound_ms)), marks)
    return format_time(duration)


def format_median_interval(summary: Figures) -> str:
    """`[94, 103]`, in the median's unit. Empty if the summary has none, or if only a bound of the median is known."""
    interval_ms = summary.get(MEDIAN_INTERVAL_KEY)
    if interval_ms is None or is_within_error(summary["p50"], pick_statistic(summary, "p50").marks):
        return ""
    low_ms, high_ms = interval_ms
    if summary["p50"] < 999.5:
        return f"[{math.floor(low_ms)}, {math.ceil(high_ms)}]"
    return f"[{math.floor(low_ms / 10) / 100:.2f}, {math.ceil(high_ms / 10) / 100:.2f}]"


def format_figure(figure: Figures, statistic: str, digits: int = 4) -> str:
    """Formats the `median` or the `mean` of several runs, without a unit."""
    if is_only_bound(figure[statistic], figure):
        bound, marks = _find_known_bound(figure[statistic], figure)
        return mark_figure(format_number(bound, 3), marks)
    return _format_estimate(figure, statistic, digits)


def is_only_upper_bound(figure: Figures, statistic: str) -> bool:
    """Whether the `median` or the `mean` of several runs may as well be zero."""
    return is_within_error(figure[statistic], figure) and not figure.get("more_than")


def find_upper_bound(figure: Figures, statistic: str) -> float:
    return _find_known_bound(figure[statistic], figure)[0]


def format_figure_with_interval(figure: Figures, statistic: str, *, is_among_bounds: bool = False) -> str:
    """Like `format_figure`, with the interval of the runs if they have one: `170 [150, 210]`.

    is_among_bounds: it would read as less than the bounds beside it, only because its error is too short to be shown.
    """
    text = format_figure(figure, statistic, 3)
    if figure.get("more_than") and is_only_bound(figure[statistic], figure):
        return text  # the interval leaves out the error, and so would contradict this bound
    hides_error = is_among_bounds and not figure.get("more_than") and not pick_shown_error(figure, statistic)
    if hides_error or is_only_upper_bound(figure, statistic):
        # An upper bound is shown only if it holds for the whole interval, which then adds nothing to it.
        bound, marks = _find_known_bound(figure[statistic], figure)
        if figure["low"] is None or (figure["high"] is not None and figure["high"] <= bound):
            return mark_figure(format_number(bound, 3), marks)
        text = _format_estimate(figure, statistic, 3)
    if figure["low"] is None:
        return text
    high = "∞" if figure["high"] is None else format_number(figure["high"], 3)
    return f"{text} [{format_number(figure['low'], 3)}, {high}]"


def _format_estimate(figure: Figures, statistic: str, digits: int) -> str:
    text, error = format_number(figure[statistic], digits), pick_shown_error(figure, statistic)
    return mark_figure(text + (f" ± {min(error, math.floor(figure[statistic]))}" if error else ""), figure)


def pick_shown_error(figure: Figures, statistic: str) -> int:
    """The error that people should see beside the `median` or the `mean` of several runs; 0 if there is none."""
    return math.ceil(figure["error_ms"]) if _should_show_error(figure[statistic], figure) else 0


def format_marks(figure: Figures, statistic: str) -> str:
    """What a chart writes beside such a figure: only its marks, or all of it if its error matters."""
    return format_figure(figure, statistic, 3) if needs_value(figure, statistic) else mark_figure("", figure)


def needs_value(figure: Figures, statistic: str) -> bool:
    """Whether its marks alone would not say what is known of it."""
    return bool(pick_shown_error(figure, statistic)) or is_only_bound(figure[statistic], figure)


def _format_share(share: float | None, marks: Figures) -> str:
    if share is None:
        return NO_VALUE
    return mark_figure(f"{100 * share:.{0 if share >= 0.1 or not share else 1}f} %", {**marks, "more_than": False})


def _format_catch_up(row: Figures, figure: str) -> str:
    return NOBODY_BEHIND if has_left_nobody_behind(row, figure) else format_time(read_figure(row, figure))


def _format_view(views: Figures | None, which: str) -> str:
    return format_time(views and views[which])


def _format_staleness(period: Figures, delay_ms: int) -> str:
    staleness = period["staleness"]
    return _format_share(staleness[f"after_{delay_ms}_ms"], staleness) if staleness else NO_VALUE


def _format_divergence(period: Figures) -> str:
    divergence = period["divergence"]
    # In the verdicts of earlier releases, the share has no mark of its own.
    return _format_share(divergence["share"], divergence["longest"] | divergence) if divergence else NO_VALUE


def _format_false_suspicions(period: Figures) -> str:
    suspicions = period["false_suspicions"]
    return mark_figure(f"{suspicions['per_minute']:.3g}", suspicions) if suspicions else NO_VALUE


Columns = Mapping[str, Callable[[Figures], str]]
FAULT_COLUMNS: Columns = {
    "lasted": lambda row: format_time({"ms": row["lasted_ms"], "error_ms": row.get("lasted_error_ms")}),
    ONSET_DOWNTIME: lambda row: format_time(FIGURES[ONSET_DOWNTIME](row)),
    "log downtime": lambda row: format_time(row["during"]["outage"]["log"]),
    "gossip downtime": lambda row: format_time(row["during"]["outage"]["gossip"]),
    LEADERLESS: lambda row: format_time(FIGURES[LEADERLESS](row)),
    "median spread": lambda row: format_statistic(row["during"]["spread_ms"], "p50"),
    "boot": lambda row: format_time(row["boot"]),
    "join": lambda row: format_time(row["join"]),
    "store catch-up": lambda row: _format_catch_up(row, "store catch-up"),
    "log catch-up": lambda row: _format_catch_up(row, "log catch-up"),
    RECOVERY: lambda row: _format_catch_up(row, RECOVERY),
    "first suspicion": lambda row: _format_view(row["membership"]["fault"], "first"),
    "all suspect": lambda row: _format_view(row["membership"]["fault"], "last"),
    "first cleared": lambda row: _format_view(row["membership"]["heal"], "first"),
    "all cleared": lambda row: _format_view(row["membership"]["heal"], "last"),
}
COUNTED_STATES = {
    CUT_SHORT: "cut short",
    NOTHING: "nothing to measure",
    NOT_JUDGED: "not judged",
    UNDER_LOAD: UNDER_LOAD_TEXT,
}
DOWNTIME_COLUMNS = (ONSET_DOWNTIME, "log downtime", "downtime")
MAIN_COLUMNS = (RECOVERY, LEADERLESS, ONSET_DOWNTIME, "log downtime")
DETAIL_COLUMNS = ("median spread", "boot", "join", "store catch-up", "log catch-up")
TERMINAL_COLUMNS = (*MAIN_COLUMNS, *DETAIL_COLUMNS)
PERIOD_COLUMNS: Columns = {
    "updates": lambda period: str(period["spread_ms"]["count"] or NO_VALUE),
    "median spread": lambda period: format_statistic(period["spread_ms"], "p50"),
    "p90 spread": lambda period: format_statistic(period["spread_ms"], "p90"),
    "stale after 10 ms": lambda period: _format_staleness(period, 10),
    "stale after 100 ms": lambda period: _format_staleness(period, 100),
    "stale after 1 s": lambda period: _format_staleness(period, 1000),
    "stores differ": _format_divergence,
    "longest difference": lambda period: format_time(period["divergence"] and period["divergence"]["longest"]),
    "log downtime": lambda period: format_time(period["outage"]["log"]),
    "gossip downtime": lambda period: format_time(period["outage"]["gossip"]),
    "median log latency": lambda period: format_statistic(period["latency_ms"]["log"], "p50"),
    "longest log latency": lambda period: format_statistic(period["latency_ms"]["log"], "max"),
    "median gossip latency": lambda period: format_statistic(period["latency_ms"]["gossip"], "p50"),
    "false suspicions a minute": _format_false_suspicions,
}


def fault_table(faults: Sequence[Figures], columns: Sequence[str] = tuple(FAULT_COLUMNS)) -> Table:
    """One row for each fault: in the order of time if there are few, otherwise the worst first."""
    faults = rank_worst_first(faults) if has_many_faults(faults) else faults
    labelled = [(_label_fault(row), row) for row in faults]
    has_log = keeps_log(faults)
    formatters = {name_column(name, has_log): choose_formatter(name) for name in add_part_columns(columns, faults)}
    return _build_table("fault", labelled, formatters)


def add_part_columns(columns: Iterable[str], faults: Sequence[Figures]) -> list[str]:
    """The parts of a user's protocol take the place of the columns that would blur them into one."""
    downtimes, catch_ups = (list_part_figures(faults, prefix) for prefix in (DOWNTIME_OF, CATCH_UP_OF))
    replacements = {RECOVERY: [RECOVERY, *catch_ups]}
    if catch_ups and not any("own_catch_up" in row for row in faults):  # otherwise the store is a built-in one
        replacements["store catch-up"] = []
    if downtimes and not keeps_log(faults):
        replacements["log downtime"] = downtimes
        replacements[ONSET_DOWNTIME] = [ONSET_DOWNTIME] if len(downtimes) == 1 else []
    elif downtimes:
        replacements["log downtime"] = ["log downtime", *downtimes]
    return [name for column in columns for name in replacements.get(column, [column])]


def choose_formatter(column: str) -> Callable[[Figures], str]:
    """For one of FAULT_COLUMNS, or the figure of a part."""
    if column.startswith(DOWNTIME_OF):
        return lambda row: format_time(read_figure(row, column))
    return FAULT_COLUMNS.get(column) or partial(_format_catch_up, figure=column)


def mark_further_fault(row: Figures) -> str:
    """What follows the name of a fault of the further round. Its figures depend on its length, so that is named."""
    return f" ({FURTHER_ROUND}, {row['lasted_ms'] / 1000:.1f} s)" if row.get("is_further") else ""


def format_coverage(rows: Sequence[Figures], figure: str, noun: str = "") -> str:
    """How many of the campaign's faults a summary covers: `3 of 5`, or `0 of 1, and 1 further`."""
    covered_rows = [sample.row for sample in select_samples(rows, figure)]
    own_count = len(list_own_faults(covered_rows))
    text = f"{own_count} of {len(list_own_faults(rows))}{noun}"
    return text + (f", and {len(covered_rows) - own_count} further" if len(covered_rows) > own_count else "")


def _label_fault(row: Figures) -> str:
    label = f"{row['fault']} {row['kind']}{mark_further_fault(row)}"
    return label + ("" if row.get("is_judged", True) else ", not judged")


def name_column(name: str, has_log: bool) -> str:
    """Without a log, what is stored as `log downtime` is the downtime of the user's own operations."""
    return name if has_log or is_part_figure(name) else name.replace("log ", "")


def drop_gaps_between_requests(table: Table) -> Table:
    """Leaves out each downtime that is only an upper bound in every row: no request has met an outage there.

    If all are like that, the first one stays, since it still says that there was no long outage.
    """
    columns = list(zip(table.header, *table.rows, strict=True))
    downtimes = [column for column in columns if column[0] in DOWNTIME_COLUMNS or column[0].startswith(DOWNTIME_OF)]
    idle = [column for column in downtimes if all(cell.startswith(("≤", NO_VALUE)) for cell in column[1:])]
    dropped = idle[1:] if idle == downtimes else idle
    header, *rows = (list(row) for row in zip(*(column for column in columns if column not in dropped), strict=True))
    return Table(header, rows if len(header) > 1 else [])


def fault_kind_table(faults: Sequence[Figures], figure_names: Sequence[str] = tuple(FIGURES)) -> Table:
    """One row for each kind of fault and each figure that it has. No rows if there are few faults."""
    summaries = summarise_by_kind(faults) if has_many_faults(faults) else {}
    rows_by_kind = group_by_kind(faults)
    rows = [
        [f"{kind}: {name_column(name, keeps_log(faults))}", format_coverage(rows_by_kind[kind], name)]
        + [format_statistic(summary[name], statistic) for statistic in ("p50", "p99", "max")]
        + [str(summary[name]["states"].get(state, NO_VALUE)) for state in COUNTED_STATES]
        + [format_median_interval(summary[name]) or NO_VALUE]
        for kind, summary in summaries.items()
        for name in add_part_columns(figure_names, faults)
        if summary[name]["count"]
    ]
    return Table(
        ["kind", "faults", "median", "p99", "worst", *COUNTED_STATES.values(), "median's interval of 95 %"], rows
    )


def period_table(overall: Figures, faults: Sequence[Figures]) -> Table:
    """One row for the whole run, and three for each fault of the campaign."""
    labelled = [
        (f"{phase} {row['fault']} {row['kind']}", row[phase])
        for row in list_own_faults(faults)
        for phase in ALL_PHASES
        if phase in row
    ]
    columns = {name_column(name, overall.get("has_log", True)): cell for name, cell in PERIOD_COLUMNS.items()}
    if list_part_figures(faults, DOWNTIME_OF):
        columns.pop("downtime", None)  # it would blur the groups into one
    return _build_table("period", [("whole run", overall), *labelled], columns)


def _build_table(label_header: str, labelled_rows: Sequence[tuple[str, Figures]], columns: Columns) -> Table:
    """Leaves out the columns that have no value. If none has, there are no rows either."""
    cells = {name: [format_cell(row) for _, row in labelled_rows] for name, format_cell in columns.items()}
    cells = {name: column for name, column in cells.items() if set(column) - {NO_VALUE}}
    rows = zip([label for label, _ in labelled_rows], *cells.values(), strict=True) if cells else ()
    return Table([label_header, *cells], [list(row) for row in rows])


def describe_headline_figures(figures: Figures) -> str:
    """Those of `pick_headline_figures` that have a value, for one line."""
    texts = {
        ONSET_DOWNTIME: format_time(figures.get("onset_downtime")),
        "downtime": format_time(figures.get("outage")),
        LEADERLESS: format_time(figures.get("leaderless_time")),
        "spread": format_statistic(figures.get("spread_ms", {"count": 0}), "p50"),
        **{name: format_time(figures[name]) for name in ("boot", "join") if _is_noticeable(figures.get(name))},
        "catch-up": format_time(figures.get("catch_up")),
    }
    # Beside the onset, a downtime that is only known to be shorter than a gap between probes is not worth its place.
    if texts[ONSET_DOWNTIME] != NO_VALUE and texts["downtime"].startswith("≤"):
        del texts["downtime"]
    parts = [f"{name} {text}" for name, text in texts.items() if text != NO_VALUE]
    return "   ".join(parts + ["left nobody behind"] * bool(figures.get("left_nobody_behind")))


def _is_noticeable(duration: Figures | None) -> bool:
    return duration is not None and duration["ms"] >= MIN_HEADLINE_BOOT_MS


def describe_convergence(overall: Figures, with_divergence: bool = True) -> str:
    """The whole run in one line; empty if nothing spread."""
    spread = overall["spread_ms"]
    if not spread["count"]:
        return ""
    count, unfinished_count = spread["count"], spread.get("unfinished", 0)
    is_inferred = (overall["staleness"] or {}).get("at_most")
    reach = f"{format_count(count, 'update')} reached all boards"
    if unfinished_count:
        reach = f"{count - unfinished_count} of {reach}, and {unfinished_count} did not"
        reach += ", to go by the digests" if is_inferred else ""
    text = f"{reach}: median {format_statistic(spread, 'p50')}, longest {format_statistic(spread, 'max')}"
    if with_divergence:
        text += f"; stores differed {_format_divergence(overall)} of the time (normal while updates spread)"
    if is_inferred:
        text += ". Digests give only bounds; for exact times, report each update with `holds`"
    return text


def describe_kind_spreads(metrics: Figures) -> str:
    """`alarm: median 12 ms, longest 3.10 s; badges: …`, from a verdict's metrics. Empty if the data has no kinds."""
    return "; ".join(
        f"{kind}: median {format_statistic(spread, 'p50')}, longest {format_statistic(spread, 'max')}"
        for kind, spread in metrics.get("spread_ms_by_kind", {}).items()
        if spread["count"]
    )


# The chart.


def lag_lines(run: Run) -> list[tuple[str, str, Holdings]]:
    """(style, name, timeline) for each replicated state that had updates."""
    meters = [("first", "store", run.store), ("second", "log", run.log)]
    if run.store is run.own_store and 0 < len(run.kind_stores) <= len(KIND_STYLES):
        meters[:1] = [(style, *kind) for style, kind in zip(KIND_STYLES, run.kind_stores.items(), strict=False)]
    return [
        (style, name + ", at most" * meter.holdings.is_inferred, meter.holdings)
        for style, name, meter in meters
        if meter and meter.holdings.updates
    ]


def lag_chart(run: Run) -> Markup | None:
    """One lane for each board: the age of the oldest update that it lacks, over time."""
    scale = run_time_scale(run)
    # The lag of a board that has gone for good would grow without end, and flatten the lines of all others.
    ends_ns = dict.fromkeys(run.boards, run.ended_ns)
    ends_ns |= {absence.board: absence.from_ns for absence in run.absences if absence.until_ns is None}
    lines = [
        (index, style, name, find_lags_by_column(holdings, board, scale, ends_ns[board], run.judged_time))
        for style, name, holdings in lag_lines(run)
        for index, board in enumerate(run.boards)
    ]
    if not lines:
        return None
    lane_height, top = max(9.0, min(44.0, 440 / len(run.boards))), 16.0
    bottom = top + lane_height * len(run.boards)
    peak_ms = max(lag_ms for *_, lags_ms in lines for lag_ms in (1.0, *lags_ms.values()))
    parts = [draw_fault_shading(run, scale, top, bottom), svg.time_axis(scale, top, bottom)]
    for index, board in enumerate(run.boards):
        baseline = top + lane_height * (index + 1)
        parts.append(svg.line(LEFT_GUTTER, baseline, CHART_WIDTH - RIGHT_MARGIN, baseline, "rule"))
        parts.append(svg.text(LEFT_GUTTER - 10, baseline - 1, board, "name" + " small" * (lane_height < 14), "end"))
    parts.append(svg.text(LEFT_GUTTER - 10, top - 1, format_ms(peak_ms), "tick", "end"))
    for index, style, name, lags_ms in lines:
        baseline = top + lane_height * (index + 1)
        y_scale = AxisScale(0, peak_ms, baseline, baseline - lane_height + 2)
        points = [(float(x), y_scale(lags_ms.get(x, 0.0))) for x in range(LEFT_GUTTER, CHART_WIDTH - RIGHT_MARGIN + 1)]
        title = f"{run.boards[index]}, {name}: at most {format_ms(max(lags_ms.values(), default=0.0))} behind"
        parts.append(svg.polyline(_drop_level_points(points), f"curve thin {style}", title))
    return svg.chart(bottom + 24, "How far each board lags behind over time, faults shaded", parts)


def find_lags_by_column(
    holdings: Holdings, board: str, scale: AxisScale, end_ns: int, judged_time: JudgedTime | None = None
) -> dict[int, float]:
    """Column of pixels -> the board's greatest lag in it, in ms. Time that is not judged does not count."""
    lags_ms: dict[int, float] = {}
    judged_time = judged_time or JudgedTime()
    for lag_from_ns, lag_until_ns, written_ns in holdings.iter_lags(board, end_ns):
        for from_ns, until_ns in judged_time.restrict([(lag_from_ns, lag_until_ns)]):
            for x in range(math.floor(scale(from_ns / 1e9)), math.floor(scale(until_ns / 1e9)) + 1):
                at_ns = min(until_ns, round(1e9 * scale.value_at(x + 1)))
                lags_ms[x] = max(judged_time.length_ns(written_ns, at_ns) / 1e6, lags_ms.get(x, 0.0))
    return lags_ms


def _drop_level_points(points: Sequence[tuple[float, float]]) -> list[tuple[float, float]]:
    """Keeps the file small: a level stretch needs only its ends."""
    inner = zip(points, points[1:], points[2:], strict=False)
    return [points[0], *(point for before, point, after in inner if not before[1] == point[1] == after[1]), points[-1]]
