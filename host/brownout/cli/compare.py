"""brownout compare: shows whether a change affected a metric, and by how much."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ..util.outputs import open_output
from ..util.plurals import format_count
from .common import PATH, json_option
from .printing import align_columns, echo_line, print_result
from .progress import LiveProgress
from .screen import create_layout

if TYPE_CHECKING:
    from ..contracts import Progress
    from ..measuring.comparing.groups import Groups
    from .compare_gate import GateResult

RUNS_FOLDER = Path("runs")


def _parse_percent(_context: click.Context, _parameter: click.Parameter, text: str | None) -> float | None:
    if text is not None and not re.fullmatch(r"[0-9]{1,6}(\.[0-9]+)? ?%?", text):
        raise click.BadParameter(f"{text!r}; allowed: a percentage, such as 20%")
    return None if text is None else float(text.removesuffix("%"))


SPARE_COLUMNS = ("faults", "stretches", "shift", "p-value", "95 % interval")  # the least needed first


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
    "runs are invalid than in the first group. Exit with 3 if there is too little data to tell, or if two nights "
    "are not both valid, were not measured alike, or have a figure that looks worse than this.",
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

    If a group has fewer than six runs, but each has a run with more than ten faults, they are compared as two nights:
    recovery, catch-up and downtime over the faults of each kind, and spread, latency, messages, erases, journal and
    memory over stretches of the night. What differs between the nights, such as rig or load, is named.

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
    from ..measuring.comparing.compare import compare_groups, select_main_rows
    from ..measuring.comparing.compare_nights import are_nights
    from ..measuring.comparing.groups import select_metrics
    from ..measuring.comparing.night_limits import hold_against_limit
    from ..output.report.comparison import write_comparison
    from .compare_gate import judge_comparison

    is_key_given = click.get_current_context().get_parameter_source("by") is not click.core.ParameterSource.DEFAULT
    with LiveProgress() as progress:
        groups = _read_groups(runs or (RUNS_FOLDER,), by if is_key_given else None, metrics, shows_all, progress)
        document = compare_groups(select_metrics(groups, metrics, with_kinds=are_nights(groups)) if metrics else groups)
    gate = None
    if fail_above is not None:
        gate = judge_comparison(document, fail_above, metrics)
        document |= {"caveats": gate.caveats, "result": gate.line}
        for row in document["metrics"] if document["nights"] else ():
            row["result"] = hold_against_limit(row, fail_above)
    last_lines = [*gate.caveats, gate.line] if gate else []
    if page is not None:
        with open_output(page) as draft:
            write_comparison(document, draft)
        last_lines.insert(0, f"drawn     {page}")
    rows = document["metrics"] if shows_all or metrics else select_main_rows(document["metrics"], groups)
    json_document = _comparison_to_json(document, gate)
    print_result(as_json, json_document, lambda: _print_comparison(document, rows, last_lines))
    return gate.exit_code if gate else 0


def _read_groups(
    paths: Sequence[Path], key: str | None, asked_names: Sequence[str], shows_all: bool, progress: Progress
) -> Groups:
    """Long nights are analysed again only if the user asks for metrics that their verdicts lack."""
    from ..measuring.comparing.groups import read_groups

    groups = read_groups(paths, key, progress, is_thorough=shows_all)
    if shows_all or groups.differences is None:  # studies are always read in full
        return groups
    asked = set(asked_names)
    names_by_trial = [{name for _cell, name in trial.figures} for trials in groups.trials.values() for trial in trials]
    is_complete = all(asked <= names for names in names_by_trial)
    return groups if is_complete else read_groups(paths, key, progress, is_thorough=True)


def _comparison_to_json(document: Mapping[str, Any], gate: GateResult | None) -> dict[str, Any]:
    """Programs find a row by its `metric`, or by its `name`."""
    from ..output.report.comparison_text import name_row

    result = {**document, "metrics": [{**row, "name": row["metric"]} for row in document["metrics"]]}
    if gate is not None:
        result["regressions"] = [name_row(result, row) for row in gate.regressions]
    return result


def _fit_table(rows: Sequence[Sequence[str]], width: int | None) -> list[str]:
    """Leaves out the least needed columns until the table fits a terminal. A pipe and the page get them all."""
    for name in SPARE_COLUMNS:
        if width is not None and name in rows[0] and max(map(len, align_columns(rows))) > width:
            index = rows[0].index(name)
            rows = [[*row[:index], *row[index + 1 :]] for row in rows]
    return align_columns(rows)


def _print_comparison(document: Mapping[str, Any], rows: Sequence[Any], last_lines: Iterable[str]) -> None:
    from ..measuring.comparing.compare import format_verdict_summary
    from ..output.report.comparison import comparison_tables, describe_method
    from ..output.report.comparison_text import describe_no_change, list_changes, list_difference_lines
    from ..output.report.convergence import MARKS_NOTE
    from .compare_gate import is_marked

    echo_line(f"grouped by {document['by']}; --by chooses another key", err=True)
    for name, reason in document["passed_over"].items():
        echo_line(f"skipped {name}: {reason}", err=True)
    lines = [f"{sort:9} {change}" for sort, change in list_changes(document)] or [describe_no_change(document)]
    lines += [*list_difference_lines(document), format_verdict_summary(document)]
    lines += [line for line in describe_method(document) if line not in lines]
    lines += document["notes"]
    lines += ["runs with equal seeds are paired"] if any(row["paired"] for row in document["metrics"]) else []
    for table in comparison_tables({**document, "metrics": rows}):
        lines += ["", *_fit_table([table.header, *table.rows], create_layout().width)]
    if hidden_count := len(document["metrics"]) - len(rows):
        moved_count = sum(row["moved"] for row in document["metrics"]) - sum(row["moved"] for row in rows)
        moved_text = f", {moved_count or 'none'} of them significant" if moved_count or not document["nights"] else ""
        lines.append(f"{format_count(hidden_count, 'more row')}{moved_text}; --all prints them")
    lines += [MARKS_NOTE] if any(map(is_marked, rows)) else []
    for line in (*lines, *last_lines):
        echo_line(line)
