"""brownout sweep: runs a campaign with every combination of some settings, and shows how the figures depend on them."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ..errors import RigError, UsageError
from ..util.plurals import format_count
from .common import (
    NEW_FILE,
    PATH,
    choose_default_rig,
    complete_campaigns,
    complete_rigs,
    force_run_option,
    json_option,
    parse_seed_range,
    plain_option,
    require_expected_option,
    warn_of_idle_options,
)
from .printing import align_columns, echo_line, print_result
from .progress import LiveProgress, announce_interrupt
from .series import combine_exit_codes

if TYPE_CHECKING:
    from ..history.study_folder import ResultStore
    from ..search.sweep.grid import Study
    from ..search.sweep.runs import StudyRun

MAX_SILENCE_S = 60.0  # finished runs show the progress, and one on real boards takes about this long
STOPPING_NOTICE = b"\nbrownout: interrupted; ending the current runs and saving the results so far\n"
MAX_FINDINGS_SHOWN = 3


@click.command()
@click.argument("campaign", shell_complete=complete_campaigns)
@click.option(
    "--set",
    "settings",
    metavar="KEY=A,B",
    multiple=True,
    help="A setting of the campaign and the values to try, such as campaign.voters=3,5 or a range, 3..7. "
    "May be repeated. The first setting that the study varies is the x axis of the charts, unless `against` in "
    "the campaign's `[sweep]` table puts a metric or the number of boards there.",
)
@click.option(
    "--rig",
    "rigs",
    metavar="RIG",
    multiple=True,
    shell_complete=complete_rigs,
    help="A rig file, or a name from `brownout rig list`. May be repeated. By default the rigs in the campaign's "
    "`[sweep]` table, otherwise this folder's only rig file with real boards, otherwise `sim`.",
)
@click.option(
    "--firmware",
    "firmwares",
    metavar="FOLDER",
    multiple=True,
    help="The firmware to run: a copy of Brownout's `firmware/`, or `shipped` for the built-in one. May be repeated.",
)
@click.option(
    "--seeds",
    help="The range of seeds for each combination, as A-B; by default that in the campaign's `[sweep]` table, "
    "otherwise 1-10.",
)
@click.option(
    "--metric",
    "metrics",
    metavar="NAME",
    multiple=True,
    help="A metric to show first, named like its column in runs.csv; also one of your own check. May be repeated.",
)
@click.option("--out", "folder", type=PATH, show_default="studies/CAMPAIGN", help="The study's folder.")
@click.option("--jobs", type=click.IntRange(1, 1024), help="Processes for simulated runs, by default one per core.")
@click.option(
    "--dask",
    metavar="ADDRESS",
    help="Simulate on several computers with Dask, a Python library for that. ADDRESS is its scheduler, such as "
    "tcp://host:8786.",
)
@click.option("--image", type=NEW_FILE, help="The MicroPython UF2 image for emulated chips (--rig chip).")
@click.option(
    "--trust-switches",
    is_flag=True,
    help="Also use power switches that have failed `brownout rig qualify`.",
)
@require_expected_option
@force_run_option
@json_option
@plain_option
def sweep(
    campaign: str, settings: tuple[str, ...], rigs: tuple[str, ...], firmwares: tuple[str, ...], seeds: str | None,
    metrics: tuple[str, ...], folder: Path | None, jobs: int | None, dask: str | None, image: Path | None,
    trust_switches: bool, force: bool, as_json: bool, require_expected: bool = False,
) -> int:  # fmt: skip
    """Repeat CAMPAIGN over a grid of settings.

    Runs CAMPAIGN with every combination of the given values, rigs and firmware, each with the same seeds. The result is
    a study: a folder with tables of all runs (runs.csv) and of their faults (faults.csv), and a report with charts. If
    you repeat the command after an interruption, or with more values or seeds, it does only the missing runs.

    CAMPAIGN is a campaign file, a shipped campaign or a shipped study. The file can describe the study in a `[sweep]`
    table; options on the command line override that table.

    The shipped studies measure how fast an update spreads (spread-by-size, spread-under-loss), how many boards it never
    reaches compared with the messages that it costs (residue-and-traffic), how soon a failed board is noticed
    (detection-by-size), how often a working board is taken for failed (false-suspicions), how the catch-up depends on
    a partition's length (catch-up), and how size and loss affect it after a partition and after a power cut
    (catch-up-by-fault).
    """
    from ..checkers.expected_violations import is_any_missed
    from ..config.campaign.settings import parse_settings
    from ..config.campaign.sweep import read_campaign_sweep
    from ..history.stored_study import require_continuable
    from ..history.study_folder import FIRMWARE, RIG, STUDIES_FOLDER, ResultStore
    from ..search.sweep.grid import plan_study, require_known_metrics
    from ..search.sweep.runs import list_missing_runs, require_rigs_ready

    spec, grid = read_campaign_sweep(campaign), parse_settings(settings)
    grid |= {key: [*grid.get(key, ()), *names] for key, names in ((RIG, rigs), (FIRMWARE, firmwares)) if names}
    if RIG not in grid and RIG not in spec.grid:
        grid[RIG] = [choose_default_rig("sim")]
    spec = replace(spec, grid={**spec.grid, **grid}, metrics=metrics or spec.metrics)
    first_seed, last_seed = parse_seed_range(seeds or spec.seeds)
    seed_range = range(first_seed, last_seed + 1)
    study = plan_study(campaign, spec, seed_range, image=image, force=force, trust_switches=trust_switches)
    if dask is not None and any(cell.firmware for cell in study.cells):
        raise UsageError("--firmware: not with --dask, whose workers run the firmware that is installed on them")
    if not any(cell.campaign.expects for cell in study.cells):
        warn_of_idle_options(["require_expected"], "the campaign has no `expects`")
    if not any(cell.is_simulated for cell in study.cells):
        warn_of_idle_options(("jobs", "dask"), "runs in real time are made one after the other")
    folder = folder or STUDIES_FOLDER / study.cells[0].campaign.name
    require_continuable(folder)
    with closing(ResultStore(folder)) as store:
        runs = list_missing_runs(study, store)
        require_rigs_ready(study, runs)
        try:
            _execute_with_progress(study, runs, store, jobs, dask)
        except (KeyboardInterrupt, RigError):
            _write_results(study, store)
            echo_line(f"the results so far are in {store.folder}; the same command continues the study", err=True)
            raise
        summary = _write_results(study, store)
    if not any(cell["unexpected"] for cell in summary["cells"]):  # a check that fails may not get to its metrics
        require_known_metrics(spec, summary["own_metrics"])
    print_result(as_json, summary, lambda: _print_summary(summary, store.folder, bool(spec.metrics)))
    if require_expected and any(is_any_missed(cell["expected"]) for cell in summary["cells"]):
        return 1
    return combine_exit_codes(verdict for cell in summary["cells"] for verdict in cell["unexpected"])


def _print_study_notes(study: Study, store: ResultStore) -> None:
    from ..search.sweep.grid import list_study_warnings

    if other_count := store.count_other_rows({cell.fingerprint for cell in study.cells}):
        echo_line(
            f"{format_count(other_count, 'earlier run is', 'earlier runs are')} left out: their campaign, firmware,"
            " rig or Brownout version differs",
            err=True,
        )
    for note in dict.fromkeys(f"{cell.rig_name}: {note}" for cell in study.cells for note in cell.notes):
        echo_line(note, err=True)
    for warning in list_study_warnings(study):
        echo_line(f"warning: {warning}", err=True)


def _execute_with_progress(
    study: Study, runs: Sequence[StudyRun], store: ResultStore, jobs: int | None, dask: str | None
) -> None:
    from ..search.sweep.runs import estimate_run_s, execute_runs

    estimates_s = {cell.fingerprint: estimate_run_s(cell, jobs) for cell in study.cells}
    total_s, run_count = sum(estimates_s[run.cell.fingerprint] for run in runs), len(study.cells) * len(study.seeds)
    plan_text = format_count(run_count, "run")
    if len(study.cells) > 1 and len(study.seeds) > 1:
        plan_text += f" ({len(study.cells)} cells × {len(study.seeds)} seeds)"
    plan_text += f", {len(runs) or 'none'} of them left to do" if len(runs) < run_count else ""
    # A simulation's speed depends on the machine and on the user's code, so it is not known before it is measured.
    is_pace_known = bool(runs) and not any(run.cell.is_simulated for run in runs)
    echo_line(plan_text + (f", roughly {_format_estimate(total_s)}" if is_pace_known else ""), err=True)
    _print_study_notes(study, store)
    if not runs:
        return
    started_s, done_s = time.monotonic(), 0.0
    with (
        LiveProgress(max_silence_s=MAX_SILENCE_S) as progress,
        closing(execute_runs(study, runs, store, jobs, dask, lambda line: echo_line(line, err=True))) as results,
        announce_interrupt(STOPPING_NOTICE),
    ):
        progress("sweep", 0, len(runs), f"0 of {format_count(len(runs), 'run')}")
        for done_count, (fingerprint, _) in enumerate(results, 1):
            done_s += estimates_s[fingerprint]
            is_pace_measured = done_s > total_s / 20
            pace = (time.monotonic() - started_s) / done_s if is_pace_measured else 1.0
            time_left = ""
            if done_count < len(runs) and (is_pace_known or is_pace_measured):
                time_left = f", {_format_estimate((total_s - done_s) * pace)} left"
            progress("sweep", done_count, len(runs), f"{done_count} of {format_count(len(runs), 'run')}{time_left}")


def _format_estimate(seconds: float) -> str:
    if seconds < 100:
        return f"{max(1, seconds):.0f} s"
    return f"{seconds / 60:.0f} min" if seconds < 6000 else f"{seconds / 3600:.1f} h"


def _write_results(study: Study, store: ResultStore) -> dict[str, Any]:
    from ..output.report.study import write_study_report
    from ..search.sweep.summary import write_study_tables

    summary = write_study_tables(study, store)
    write_study_report(summary, store.folder)
    known_notes = {note for cell in study.cells for note in cell.notes}
    for note in sorted({note for cell in summary["cells"] for note in cell["notes"]} - known_notes):
        echo_line(f"some runs were made {note}; see the column slowdown", err=True)
    return summary


def _print_summary(summary: Mapping[str, Any], folder: Path, are_metrics_chosen: bool) -> None:
    from ..checkers.expected_violations import describe_outcomes
    from ..history.folder import REPORT
    from ..history.study_folder import RUNS_CSV
    from ..output.report.convergence import explain_marks
    from ..output.report.study_tables import answer_table, describe_precision, describe_verdicts, drop_bounded_downtime

    if not are_metrics_chosen:
        summary = drop_bounded_downtime(summary)
    lines = []
    if summary["main_metrics"]:
        title, table = answer_table(summary)
        lines += [title, *align_columns([table.header, *table.rows]), ""]
    lines += filter(None, [explain_marks(lines), describe_precision(summary), describe_verdicts(summary)])
    cell_count = len(summary["cells"])
    outcome_counts = Counter(line for cell in summary["cells"] for line in describe_outcomes(cell["expected"]))
    for line, count in outcome_counts.items():
        lines.append(f"{line} in {count} of {cell_count} cells" if cell_count > 1 else line)
    for run in [finding for cell in summary["cells"] for finding in cell["findings"]][:MAX_FINDINGS_SHOWN]:
        lines += [f"{run['verdict']:9} {run['found']}", f"run again {run['command']}"]
    for line in (*lines, f"{folder / REPORT}   {folder / RUNS_CSV}"):
        echo_line(line)
