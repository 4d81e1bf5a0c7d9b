"""brownout compare: shows whether a change affected a metric, and by how much."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Container, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import click

from ..util.earlier_files import keep_foreign_text
from ..util.plurals import format_count
from ..util.renamed_metrics import former_metric_name
from .common import PATH, json_option
from .printing import align_columns, echo_line, print_result
from .progress import LiveProgress

RUNS_FOLDER = Path("runs")
MAX_NAMED_ROWS = 6


def _parse_percent(_context: click.Context, _parameter: click.Parameter, text: str | None) -> float | None:
    if text is not None and not re.fullmatch(r"[0-9]{1,6}(\.[0-9]+)? ?%?", text):
        raise click.BadParameter(f"{text!r}; allowed: a percentage, such as 20%")
    return None if text is None else float(text.removesuffix("%"))


@click.command()
@click.argument("runs", type=PATH, nargs=-1)
@click.option(
    "--by",
    default="firmware",
    show_default=False,
    metavar="KEY",
    help="What to group the runs by: `firmware`, `folder`, a setting that the study varies, or a key in every run's "
    "manifest.json, such as timing.gossip_period_ms if the campaign sets it.",
)
@click.option(
    "--fail-above",
    metavar="PERCENT",
    callback=_parse_percent,
    help="Exit with 1 if a metric gets significantly worse, by more than this, such as 20%, or if more "
    "runs are invalid than in the first group. Exit with 3 if there is too little data to tell.",
)
@click.option("--metric", "metrics", metavar="NAME", multiple=True, help="Compare only this metric. May be repeated.")
@click.option(
    "--all",
    "shows_all",
    is_flag=True,
    help="Print every metric. By default only the main ones and the largest significant changes are printed.",
)
@click.option("--out", "page", type=PATH, help="Write an HTML page with charts to this file.")
@json_option
def compare(
    runs: tuple[Path, ...],
    by: str,
    page: Path | None,
    as_json: bool,
    fail_above: float | None = None,
    metrics: tuple[str, ...] = (),
    shows_all: bool = False,
) -> int:
    """Show what a change did to the figures.

    Divides runs into two to eight groups, and compares the metrics of each group, such as convergence times, with those
    of the first. RUNS are single runs, folders that contain runs (by default `runs`), or studies, which are the folders
    that `brownout sweep` writes.

    For the statistical test, each run counts as one sample; in a study, a group's runs with the same seed count as one.
    The command warns if a group has fewer than six samples, and more samples reveal smaller changes. Two groups are
    compared seed by seed (a paired test) if both ran the same seeds once each, and there are enough seeds for that test
    to show a difference.

    Two nights are compared over their faults instead: if a group has fewer than six runs, but each has a run with more
    than ten faults, the recovery, catch-up and downtime of each kind of fault get an interval.

    Beside boards that keep a log, a server's catch-up counts as that of its log. The rows are then the figures that
    both have: a calm write, and for each kind of fault the downtime, a write during it, and the catch-up.

    Without --by, the groups depend on what you name. Runs are normally grouped by the version of their firmware. A
    version is known by the name of the firmware's folder or, if all runs have the same name, by its files. Your own
    firmware, in a campaign's `[under_test]` table, is known only by the name of its `program`. If you name
    several folders of runs, each folder is a group; but if the folders together hold exactly two versions of the
    firmware, each version is a group. If you name two runs of one version, each is a group. If you name several
    studies, each study is a group. If you name one study that varies a single setting, each value of that setting is a
    group.
    """
    from ..checkers.analysis.compare import compare_groups, explain_inconclusive, find_regressions, select_main_rows
    from ..checkers.analysis.compare_nights import are_nights
    from ..checkers.analysis.groups import read_groups, select_metrics
    from ..output.report.comparison import name_row, write_comparison

    is_key_given = click.get_current_context().get_parameter_source("by") is not click.core.ParameterSource.DEFAULT
    with LiveProgress() as progress:
        groups = read_groups(runs or (RUNS_FOLDER,), by if is_key_given else None, progress)
        document = compare_groups(select_metrics(groups, metrics, with_kinds=are_nights(groups)) if metrics else groups)
    exit_code, last_lines = 0, []
    if page is not None:
        with keep_foreign_text(page):
            last_lines.append(f"drawn     {write_comparison(document, page)}")
    if fail_above is not None:
        document["regressions"] = [name_row(document, row) for row in find_regressions(document, fail_above)]
        if document["regressions"]:
            exit_code, result = 1, f"REGRESSION above {fail_above:g} %: {', '.join(document['regressions'])}"
        elif failing_groups := _find_groups_with_more(document, "invalid"):
            exit_code, result = 1, f"REGRESSION: a larger share of the runs is invalid in {', '.join(failing_groups)}"
        elif reason := explain_inconclusive(document, metrics):
            exit_code, result = 3, f"UNKNOWN: {reason}"
        elif unjudged_groups := _find_groups_with_more(document, "unknown"):
            exit_code, result = 3, f"UNKNOWN: a larger share of the runs is unknown in {', '.join(unjudged_groups)}"
        else:
            result = f"no significant regression above {fail_above:g} %"
        document["caveats"] = _list_caveats(document, fail_above)
        last_lines += [*document["caveats"], result]
    rows = document["metrics"] if shows_all or metrics else select_main_rows(document["metrics"], groups)
    json_document = _comparison_to_json(document, groups.own_metrics, fail_above)
    print_result(as_json, json_document, lambda: _print_comparison(document, rows, last_lines))
    return exit_code


def _comparison_to_json(
    document: Mapping[str, Any], own_names: Container[str], fail_above: float | None
) -> dict[str, Any]:
    """Programs find a row by its `metric`, so that keeps its former name. The new one is in `name`."""
    from ..checkers.analysis.compare import find_regressions
    from ..output.report.comparison import name_row

    rows = [
        {**row, "name": row["metric"], "metric": former_metric_name(row["metric"], own_names)}
        for row in document["metrics"]
    ]
    result = {**document, "metrics": rows}
    if fail_above is not None:
        result["regressions"] = [name_row(result, row) for row in find_regressions(result, fail_above)]
    return result


def _list_caveats(document: Mapping[str, Any], above_percent: float) -> list[str]:
    """What the result of --fail-above rests on, and what it leaves out."""
    from ..checkers.analysis.compare import explain_doubt, find_regressions, is_tested, is_worse
    from ..output.report.comparison import name_row

    rows, regressions = document["metrics"], find_regressions(document, above_percent)
    rows_by_caveat: dict[str, list[Mapping[str, Any]]] = defaultdict(list)
    for row in regressions:
        if doubt := explain_doubt(row):
            rows_by_caveat[f"these regressions rest on a metric that is {doubt}"].append(row)
    for row in rows:
        if not row["better"]:
            rows_by_caveat["not judged, since the check does not say which way is `better`"].append(row)
        elif row["within_error"] and is_worse(row, above_percent):
            rows_by_caveat["these got worse, but by less than the errors of their measurements"].append(row)
        elif document["faults"] and "faults" not in row:
            continue  # the line on the nights says that these are not tested
        elif document["faults"] and not is_tested(row):
            rows_by_caveat["not tested, since too few faults have them"].append(row)
        elif document["faults"] and not row["moved"] and is_worse(row, above_percent):
            rows_by_caveat["these look worse, but it takes more faults to tell that from chance"].append(row)
        elif not regressions and _is_marked(row):
            rows_by_caveat["a regression could hide in these, which are uncertain or only bounds"].append(row)
    return [
        f"{caveat}: {', '.join(name_row(document, row) for row in listed[:MAX_NAMED_ROWS])}"
        + (f" and {len(listed) - MAX_NAMED_ROWS} more" if len(listed) > MAX_NAMED_ROWS else "")
        for caveat, listed in rows_by_caveat.items()
    ]


def _is_marked(row: Mapping[str, Any]) -> bool:
    from ..checkers.analysis.compare import read_sides

    sides = filter(None, read_sides(row))
    return any(side.get(mark) for side in sides for mark in ("more_than", "uncertain", "at_most"))


def _find_groups_with_more(document: Mapping[str, Any], verdict: str) -> list[str]:
    """The groups in which a larger share of the runs has this verdict than in the first group."""
    shares = {name: counts.get(verdict, 0) / sum(counts.values()) for name, counts in document["verdicts"].items()}
    return [name for name, share in shares.items() if share > next(iter(shares.values()))]


def _print_comparison(document: Mapping[str, Any], rows: Sequence[Any], last_lines: Iterable[str]) -> None:
    from ..checkers.analysis.compare import format_verdict_summary
    from ..output.report.comparison import comparison_tables, describe_method
    from ..output.report.convergence import MARKS_NOTE

    echo_line(f"grouped by {document['by']}; --by chooses another key", err=True)
    for name, reason in document["passed_over"].items():
        echo_line(f"skipped {name}: {reason}", err=True)
    lines = [format_verdict_summary(document), *describe_method(document), *document["notes"]]
    lines += ["runs with equal seeds are paired"] if any(row["paired"] for row in document["metrics"]) else []
    for table in comparison_tables({**document, "metrics": rows}):
        lines += ["", *align_columns([table.header, *table.rows])]
    if hidden_count := len(document["metrics"]) - len(rows):
        moved_count = sum(row["moved"] for row in document["metrics"]) - sum(row["moved"] for row in rows)
        moved_text = f", {moved_count or 'none'} of them significant" if moved_count or not document["faults"] else ""
        lines.append(f"{format_count(hidden_count, 'more row')}{moved_text}; --all prints them")
    lines += [MARKS_NOTE] if any(map(_is_marked, rows)) else []
    for line in (*lines, *last_lines):
        echo_line(line)
