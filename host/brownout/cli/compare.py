"""brownout compare: shows whether a change affected a metric, and by how much."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ..errors import UsageError
from ..util.outputs import open_output
from .common import PATH, json_option
from .printing import align_columns, print_result
from .progress import LiveProgress
from .runs import VERDICT_COLOURS
from .screen import LABEL_WIDTH, create_layout, print_lines

if TYPE_CHECKING:
    from ..contracts import Progress
    from ..measuring.comparing.groups import Groups
    from .compare_gate import GateResult

RUNS_FOLDER, PAGE_NAME = Path("runs"), "comparison.html"
EXIT_COLOURS = {0: "green", 1: "bold red", 3: "bold yellow"}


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
    help="What to group the runs by: `firmware`, `folder`, a setting that the study varies, or a key of the runs' "
    "campaigns or of their manifest.json, such as timing.gossip_period_ms.",
)
@click.option(
    "--fail-above",
    metavar="PERCENT",
    callback=_parse_percent,
    help="Exit with 1 if a metric gets significantly worse, by more than this, such as 20%, or if more runs are "
    "invalid than in the baseline. Exit with 3 if there is too little data to tell.",
)
@click.option(
    "--metric",
    "metrics",
    metavar="NAME",
    multiple=True,
    help="Compare only this metric, with its slow tail and its kinds of fault. May be repeated.",
)
@click.option(
    "--all",
    "shows_all",
    is_flag=True,
    help="Also print a table of all metrics, except for those that repeat the samples of another.",
)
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
    version is known by the name of the firmware's folder or, if all runs have the same name, by its files. The
    same goes for the `program` of an application, of which the files that differ are named. If you name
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
    page_text = str(page)
    if page is not None:
        with open_output(page) as draft:
            write_comparison(document, draft)
    elif not as_json:
        page_text = _write_default_page(document, groups.last_folder / PAGE_NAME)
    rows = select_table_rows(document, groups, shows_all or bool(metrics))
    json_document = _comparison_to_json(document, gate)
    print_result(as_json, json_document, lambda: _print_comparison(document, rows, page_text, gate))
    return gate.exit_code if gate else 0


def _write_default_page(document: Mapping[str, Any], path: Path) -> str:
    """Returns what to say of it. Runs may be compared where they cannot be changed."""
    from ..output.report.comparison import write_comparison

    try:
        path.unlink(missing_ok=True)  # in somebody else's folder, it could be a link to any file
        return str(write_comparison(document, path))
    except (OSError, UsageError):
        return f"none, since {path} cannot be written; --out names another file"


def select_table_rows(document: Mapping[str, Any], groups: Groups, shows_all: bool) -> list[Mapping[str, Any]]:
    """None, unless the user asks for all, or a server stands beside a log: then the metrics that both have."""
    from ..measuring.comparing.servers_beside_log import SERVER_NOTE
    from ..output.report.comparison_text import list_distinct_rows

    if shows_all:
        return list_distinct_rows(document)
    names = groups.main_metrics if SERVER_NOTE in groups.notes else ()
    return [row for name in names for row in document["metrics"] if row["metric"] == name]


def _read_groups(
    paths: Sequence[Path], key: str | None, asked_names: Sequence[str], shows_all: bool, progress: Progress
) -> Groups:
    """Long runs are analysed again only if the user asks for metrics that their verdicts lack."""
    from ..history.study_folder import is_study_folder
    from ..measuring.comparing.groups import read_groups

    groups = read_groups(paths, key, progress, is_thorough=shows_all)
    if shows_all or is_study_folder(paths[0]):  # studies are always read in full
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


def _print_comparison(document: Mapping[str, Any], rows: Sequence[Any], page: str, gate: GateResult | None) -> None:
    from ..output.report import comparison_text
    from ..output.report.convergence import explain_marks

    layout, answer = create_layout(), comparison_text.list_answer_lines(document)
    label_width = max(LABEL_WIDTH - 1, *(len(line.label) for line in answer))
    lines = []
    for label, text, style in answer:
        lines += layout.wrap(f"{label:{label_width}} ", text, VERDICT_COLOURS.get(style, ""))

    table = comparison_text.tabulate(document, rows, has_keys=True)
    if rows:
        lines += [(text, "") for text in ("", *_fit_table([table.header, *table.rows], layout.width))]
    marks = explain_marks([*(line.text for line in answer), *map(" ".join, table.rows)])
    remarks = [marks, *comparison_text.list_method_lines(document), *document["notes"], *(gate.caveats if gate else ())]
    remarks += [f"skipped {name}: {reason}" for name, reason in document["passed_over"].items()]
    remarks.append(
        f"grouped by {document['by']}; --by chooses another key" + ", and --all prints each metric" * (not rows)
    )
    lines.append(("", ""))
    for remark in filter(None, remarks):
        lines += layout.wrap("", remark, "dim")
    lines.append((f"page      {page}", ""))
    print_lines(lines + (layout.wrap("", gate.line, EXIT_COLOURS[gate.exit_code]) if gate else []))
