"""brownout runs: lists past runs, to show what broke, since when, and with which firmware."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import click

from ..util.columns import pad_columns
from .common import PATH, TimeParamType, json_option
from .printing import echo_line, print_json, print_result, rich_console, styled_text

MAX_RUNS_SHOWN = 30  # runs listed on the terminal
MAX_FINDING_CHARS = 200  # the most characters shown of a finding
VERDICTS = ("valid", "invalid", "unknown", "running", "none")
VERDICT_COLOURS = {"valid": "green", "invalid": "red", "unknown": "yellow", "failed": "red"}
MAX_AGE_H = 24.0 * 365 * 10


@click.command()
@click.argument("folder", type=PATH, default=Path("runs"))
@click.option("--campaign", help="Only runs of this campaign.")
@click.option(
    "--firmware",
    help="Only runs with this firmware, named as in this command's output: for example, `shipped` for the built-in "
    "one.",
)
@click.option(
    "--verdict",
    type=click.Choice(VERDICTS),
    help="Only runs with this verdict. `running` selects runs in progress, and `none` those that ended without a "
    "verdict.",
)
@click.option("--since", type=TimeParamType(0, MAX_AGE_H, "h"), help="Only runs newer than this, such as 12h.")
@click.option(
    "--by-campaign",
    is_flag=True,
    help="Show a row for each campaign and firmware: how many runs were invalid, the time of the first invalid run "
    "since the last valid one, and which seeds have had both verdicts.",
)
@click.option("--all", "every", is_flag=True, help=f"List all runs, not just the newest {MAX_RUNS_SHOWN}.")
@json_option
def runs(
    folder: Path,
    campaign: str | None,
    firmware: str | None,
    verdict: str | None,
    since: float | None,
    by_campaign: bool,
    every: bool,
    as_json: bool,
) -> None:
    """List the runs in FOLDER, newest first.

    The searches of `brownout power-cuts` are listed too; with `--json`, only if you pass `--campaign power-cuts`.

    FOLDER is `runs` by default. Commands that take a RUN use the newest run in `runs` if you name none.
    """
    from ..history.runs import has_outcome, summarize_campaigns, summarize_runs, summarize_searches

    filters = {"campaign": campaign, "firmware": firmware}
    earliest_start = ""
    if since is not None:
        earliest_start = (datetime.now(UTC) - timedelta(hours=since)).strftime("%Y-%m-%dT%H:%M:%SZ")
    active_filters = {key: value for key, value in filters.items() if value is not None}
    all_runs = summarize_runs(folder, lambda refusal: echo_line(refusal, err=True))
    lists_searches = not by_campaign and (not as_json or campaign == "power-cuts")  # programs take each row for a run
    if lists_searches and (searches := summarize_searches(folder)):
        all_runs = sorted(all_runs + searches, key=lambda row: str(row["started"] or ""), reverse=True)
    recent_runs = [row for row in all_runs if str(row["started"] or "") >= earliest_start]
    matching_runs = [row for row in recent_runs if all(str(row[key]) == value for key, value in active_filters.items())]
    matching_runs = [row for row in matching_runs if verdict is None or has_outcome(row, verdict)]
    if by_campaign:
        campaign_stats = summarize_campaigns(matching_runs)
        print_result(as_json, campaign_stats, lambda: _print_campaign_stats(campaign_stats))
        return
    if as_json:
        print_json(matching_runs)
        return
    if not matching_runs:
        echo_line(
            f"{folder}: no such run" if all_runs else f"{folder}: no run yet; brownout run demo --rig sim makes one"
        )
        return
    print_run_rows(matching_runs if every else matching_runs[:MAX_RUNS_SHOWN])
    if len(matching_runs) > MAX_RUNS_SHOWN and not every:
        echo_line(f"and {len(matching_runs) - MAX_RUNS_SHOWN} more: --all")


def print_run_rows(rows: Sequence[Mapping[str, Any]]) -> None:
    """Prints one aligned line per run, with its first finding below it."""
    from ..history.runs import name_outcome

    cell_rows = [
        ["" if row[name] is None else str(row[name]) for name in ("campaign", "seed", "firmware", "rig")]
        for row in rows
    ]
    outcome_width = max([8, *(len(name_outcome(row)) for row in rows)])
    for row, cells in zip(rows, pad_columns(cell_rows), strict=True):
        columns = "  ".join(cells)
        colour = VERDICT_COLOURS.get("failed" if row.get("failed_test") else row["verdict"], "")
        rich_console().print(
            styled_text(f"{name_outcome(row):{outcome_width}}", colour),
            f"{columns}  {_format_start_time(row['started'])}",
        )
        if row.get("failed_test"):
            rich_console().print(styled_text(f"         {_shorten(row['failed_test'])}", VERDICT_COLOURS["failed"]))
        if row["found"]:
            rich_console().print(f"         {_shorten(row['found'])}")


def _shorten(text: str) -> str:
    return text if len(text) <= MAX_FINDING_CHARS else text[: MAX_FINDING_CHARS - 1] + "…"


def _format_start_time(started: str | None) -> str:
    return (started or "").replace("T", " ").removesuffix("Z")[:16]


def _print_campaign_stats(rows: list[dict[str, Any]]) -> None:
    from rich.table import Table

    table = Table("campaign", "firmware", "runs", "invalid", "unknown", "invalid since", "flaky seeds", box=None)
    for row in rows:
        counts = [str(row[name]) for name in ("runs", "invalid", "unknown")]
        table.add_row(
            row["campaign"],
            row["firmware"],
            *counts,
            _format_start_time(row["since"]),
            " ".join(map(str, row["flaky"])),
        )
    rich_console().print(table)
