"""brownout compare: shows whether a change affected a metric, and by how much."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ..errors import UsageError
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

RUNS_FOLDER, PAGE_NAME = Path("runs"), "comparison.html"
MAX_ROWS, MAX_MAIN_ROWS = 15, 5


def _parse_percent(_context: click.Context, _parameter: click.Parameter, text: str | None) -> float | None:
    if text is not None and not re.fullmatch(r"[0-9]{1,6}(\.[0-9]+)? ?%?", text):
        raise click.BadParameter(f"{text!r}; allowed: a percentage, such as 20%")
    return None if text is None else float(text.removesuffix("%"))


SPARE_COLUMNS = ("samples", "95 % interval")  # the least needed first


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
    help="Exit with 1 if a metric gets significantly worse, by more than this, such as 20%, or if more runs are "
    "invalid than in the baseline. Exit with 3 if one looks worse than this but could not be tested, or if there is "
    "too little data to tell.",
)
@click.option(
    "--metric",
    "metrics",
    metavar="NAME",
    multiple=True,
    help="Compare only this metric, with its slow tail and its kinds of fault. May be repeated.",
)
@click.option("--all", "shows_all", is_flag=True, help="Print every metric, and not only fifteen.")
@click.option(
    "--out",
    "page",
    type=PATH,
    help=f"Write the HTML page to this file, and not to {PAGE_NAME} in the last run or study. --json writes only this.",
)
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
    """Show what a change did to the metrics.

    Divides runs into two to eight groups. The first is the baseline, and each other is a candidate, whose metrics are
    compared with the baseline's. RUNS are single runs, folders that contain runs (by default `runs`), or studies, which
    are the folders that `brownout sweep` writes.

    With six runs or more in each group, each run is one sample. Fewer runs are compared over their faults, and over the
    intervals between them; a study always needs six seeds. Use the same seeds on both sides: they are then compared run
    by run or fault by fault, which shows far smaller changes.

    Beside boards that keep a log, a server's catch-up counts as that of its log. The rows are then the metrics that
    both have: a write between faults, and for each kind of fault the downtime, a write during it, and the catch-up.

    Without --by, the groups depend on what you name. Runs are normally grouped by the version of their firmware. A
    version is known by the name of the firmware's folder or, if all runs have the same name, by its files. Your own
    firmware, in a campaign's `[under_test]` table, is known only by the name of its `program`. If you name
    several folders of runs, each folder is a group; but if the folders together hold exactly two versions of the
    firmware, each version is a group. If you name two runs of one version, each is a group. If you name several
    studies, each study is a group. If you name one study that varies a single setting, each value of that setting is a
    group.
    """
    from ..measuring.comparing.compare import compare_groups
    from ..measuring.comparing.groups import select_metrics
    from ..measuring.comparing.limits import DEFAULT_LIMIT_PERCENT
    from ..output.report.comparison import write_comparison
    from .compare_gate import judge_comparison

    is_key_given = click.get_current_context().get_parameter_source("by") is not click.core.ParameterSource.DEFAULT
    with LiveProgress() as progress:
        groups = _read_groups(runs or (RUNS_FOLDER,), by if is_key_given else None, metrics, shows_all, progress)
        limit_percent = DEFAULT_LIMIT_PERCENT if fail_above is None else fail_above
        document = compare_groups(select_metrics(groups, metrics) if metrics else groups, limit_percent)
    gate = None
    if fail_above is not None:
        gate = judge_comparison(document)
        document |= {"caveats": gate.caveats, "result": gate.line}
    last_lines = [*gate.caveats, gate.line] if gate else []
    if page is not None:
        with open_output(page) as draft:
            write_comparison(document, draft)
        last_lines.insert(0, f"page      {page}")
    elif not as_json:
        last_lines.insert(0, f"page      {_write_default_page(document, groups.last_folder / PAGE_NAME)}")
    rows = document["metrics"] if shows_all else select_shown_rows(document["metrics"], groups)
    json_document = _comparison_to_json(document, gate)
    print_result(as_json, json_document, lambda: _print_comparison(document, rows, last_lines))
    return gate.exit_code if gate else 0


def _write_default_page(document: Mapping[str, Any], path: Path) -> str:
    """Returns what to say of it. Runs may be compared where they cannot be changed."""
    from ..output.report.comparison import write_comparison

    try:
        path.unlink(missing_ok=True)  # in somebody else's folder, it could be a link to any file
        return str(write_comparison(document, path))
    except (OSError, UsageError):
        return f"none, since {path} cannot be written; --out names another file"


def select_shown_rows(rows: Sequence[Mapping[str, Any]], groups: Groups) -> list[Mapping[str, Any]]:
    """What is worse than the limit or in doubt, then the main metrics, then other changes. They keep their order."""
    from ..measuring.comparing.limits import blocks_pass, is_beyond_limit, is_unchanged
    from ..measuring.comparing.run_summary import list_main_metrics
    from ..measuring.comparing.servers_beside_log import SERVER_NOTE
    from ..output.report.comparison_text import is_worth_telling

    if all(map(is_unchanged, rows)):
        return []
    main_names = groups.main_metrics or [*groups.own_metrics, *list_main_metrics(row["metric"] for row in rows)]
    main_rows = [row for name in main_names for row in rows if row["metric"] == name]
    if SERVER_NOTE in groups.notes:
        return main_rows[:MAX_ROWS]
    if len(rows) <= MAX_ROWS:
        return list(rows)
    preferred = [
        *filter(blocks_pass, rows),
        *filter(is_beyond_limit, rows),
        *main_rows[:MAX_MAIN_ROWS],
        *filter(is_worth_telling, rows),
    ]
    shown_ids = list(dict.fromkeys(map(id, preferred)))[:MAX_ROWS]
    return [row for row in rows if id(row) in shown_ids]


def _read_groups(
    paths: Sequence[Path], key: str | None, asked_names: Sequence[str], shows_all: bool, progress: Progress
) -> Groups:
    """Long runs are analysed again only if the user asks for metrics that their verdicts lack."""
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


def _describe_hidden_rows(all_rows: Sequence[Any], shown_rows: Sequence[Any]) -> str:
    from ..measuring.comparing.limits import blocks_pass

    if len(shown_rows) == len(all_rows):
        return ""
    hidden_text = format_count(len(all_rows) - len(shown_rows), "more row")
    grave_count = sum(map(blocks_pass, all_rows)) - sum(map(blocks_pass, shown_rows))
    grave_text = f", {grave_count} of them worse than the limit or in doubt" if grave_count else ""
    return f"{hidden_text} on the page{grave_text}; --all prints them"


def _print_comparison(document: Mapping[str, Any], rows: Sequence[Any], last_lines: Iterable[str]) -> None:
    from ..measuring.comparing.compare import format_verdict_summary
    from ..output.report import comparison_text
    from ..output.report.convergence import explain_marks

    echo_line(f"grouped by {document['by']}; --by chooses another key", err=True)
    for name, reason in document["passed_over"].items():
        echo_line(f"skipped {name}: {reason}", err=True)
    lines = [f"{role:11} {name}" for role, name in comparison_text.list_sides(document)]
    changes = [f"{sort:11} {change}" for sort, change in comparison_text.list_changes(document)]
    lines += changes or [comparison_text.describe_no_change(document)]
    lines += [format_verdict_summary(document), *comparison_text.list_method_lines(document), *document["notes"]]
    if rows:
        table = comparison_text.tabulate(document, rows)
        lines += ["", *_fit_table([table.header, *table.rows], create_layout().width)]
        lines += filter(None, [explain_marks(" ".join(row) for row in table.rows)])
        lines += filter(None, [_describe_hidden_rows(document["metrics"], rows)])
    for line in (*lines, *last_lines):
        echo_line(line)
