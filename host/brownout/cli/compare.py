"""brownout compare: shows whether a change affected a metric, and by how much."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import click

from .common import PATH, json_option
from .printing import align_columns, echo_line, print_json, rich_console
from .progress import LiveProgress

RUNS_FOLDER = Path("runs")


@click.command()
@click.argument("runs", type=PATH, nargs=-1)
@click.option("--by", default="firmware", show_default=True, metavar="KEY",
              help="The manifest key that separates the two groups.")  # fmt: skip
@click.option("--out", "page", type=PATH, help="Write an HTML page with charts to this file.")
@json_option
def compare(runs: tuple[Path, ...], by: str, page: Path | None, as_json: bool) -> None:
    """Compare two groups of RUNS.

    RUNS: run folders, or a folder that contains runs (default: runs).

    The runs are grouped by a key of their manifests, such as timing.gossip_period_ms. Each run counts once per metric,
    by its median. Use at least six runs per group.
    """
    from ..checkers.analysis.compare import compare_runs, format_verdict_summary

    with LiveProgress() as progress:
        document = compare_runs(_expand_run_folders(runs or (RUNS_FOLDER,)), by, progress)
    if page is not None:
        from ..output.report.comparison import write_comparison

        write_comparison(document, page)
    if as_json:
        print_json(document)
        return
    for name, reason in document["passed_over"].items():
        echo_line(f"skipped {name}: {reason}", err=True)
    rich_console().print(format_verdict_summary(document))
    if document["too_few"]:
        rich_console().print(document["too_few"])
    rows = [["metric", *document["groups"], "shift", "95 % interval", "p-value", "significant"]]
    for metric in document["metrics"]:
        medians = [_format_number(metric[side] and metric[side]["median"]) for side in ("before", "after")]
        interval = f"{_format_number(metric['low'])} .. {_format_number(metric['high'])}"
        change = _format_number(metric["shift"]), interval, _format_number(metric["chance"])
        rows.append([metric["metric"], *medians, *change, "yes" if metric["moved"] else "no"])
    for line in align_columns(rows):
        echo_line(line)
    if page is not None:
        echo_line(f"drawn     {page}")


def _expand_run_folders(runs: Iterable[Path]) -> list[Path]:
    """Expands each folder of runs into the runs that it contains, oldest first."""
    from ..history.runs import list_run_folders

    expanded: list[Path] = []
    for run in runs:
        contained_runs = [] if (run / "manifest.json").exists() else list_run_folders(run)
        expanded += reversed(contained_runs) if contained_runs else [run]
    return expanded


def _format_number(value: Any) -> str:
    return "?" if value is None else f"{value:.0f}" if abs(value) >= 1000 else f"{value:.4g}"
