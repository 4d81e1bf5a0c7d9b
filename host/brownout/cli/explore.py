"""brownout explore: simulates many seeds of a campaign, and shows what they found."""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from ..errors import UsageError
from ..util.plurals import format_count, inflect
from .closing import print_verdict
from .common import (
    NEW_FILE,
    all_checks_option,
    complete_campaigns,
    fixed_rig_option,
    json_option,
    parse_positive_duration,
    parse_seed_range,
    plain_option,
    warn_of_idle_options,
    warn_of_ineffective_settings,
)
from .exit_codes import EXIT_CODES, EXIT_INTERRUPTED
from .firmware import firmware_option, import_firmware
from .last_find import forget_find, remember_find
from .printing import print_json, print_result, rich_console, styled_text
from .progress import LiveProgress
from .run import out_option
from .runs import VERDICT_COLOURS
from .screen import Layout, Line, create_layout, is_screen_folded, print_lines, wants_all_checks

if TYPE_CHECKING:
    from .. import Campaign, Rig
    from ..search.seed_results import ExplorationResult

EXIT_INTERNAL_ERROR = 70
MAX_FOLDED_SEEDS, MAX_FINDING_LINES = 3, 3
PLOT_WIDTH, PLOT_HEIGHT = 60, 6  # size of the plotted curve, in characters


@click.command()
@click.argument("campaign", shell_complete=complete_campaigns)
@click.option("--seeds", default="1..1000", show_default=True, help="The seeds to try, inclusive: A..B or A-B.")
@click.option(
    "--seed", type=click.IntRange(0), help="Run only this seed's variation, and save it as a run with a report."
)
@click.option(
    "--jobs",
    type=click.IntRange(1, 1024),
    help="Number of processes, by default one per core, or just one for emulated Picos.",
)
@click.option(
    "--time-limit",
    metavar="TIME",
    help="Stop after this time, such as 90s, 20m or 8h. Unless you also give --seeds, the search is then not limited "
    "to the default range of seeds.",
)
@click.option("--all", "collect_all", is_flag=True, help="Collect all violations instead of stopping at the first.")
@click.option(
    "--dask",
    metavar="ADDRESS",
    help="Spread the search over several computers with Dask, a Python library for that. ADDRESS is its scheduler, "
    "such as tcp://host:8786.",
)
@fixed_rig_option(
    "sim", "The boards to use: `sim` (the simulator), `chip` (emulated Picos), or a rig file of either kind."
)
@click.option("--image", type=NEW_FILE, help="The MicroPython UF2 image for emulated chips (--rig chip).")
@firmware_option("Search this firmware instead of the built-in one")
@out_option
@plain_option
@all_checks_option
@json_option
def explore(
    campaign: str, seeds: str, seed: int | None, jobs: int | None, time_limit: str | None, collect_all: bool,
    dask: str | None, rig_name: str, image: Path | None, firmware: Path | None, folder: Path, as_json: bool,
) -> int:  # fmt: skip
    """Vary CAMPAIGN at random to find bugs.

    Simulates one variation of the campaign for each seed, until one fails a check. The seed determines the number of
    boards, the faults, the load, the timing and the network conditions. A `brownout shrink` right afterwards takes the
    first seed that has failed.
    """
    started_s = time.monotonic()
    time_limit_s = None if time_limit is None else parse_positive_duration(time_limit)
    if firmware is not None and dask is not None:
        raise UsageError("--firmware: not with --dask, whose workers run the firmware that is installed on them")
    import_firmware(firmware)
    from .. import load_campaign, load_rig
    from ..search.explore import explore_seeds as search

    loaded_campaign, rig = load_campaign(campaign), load_rig(rig_name)
    if image is not None:
        rig = rig.with_image(image)
    warn_of_ineffective_settings(loaded_campaign, rig)
    if seed is not None:
        warn_of_idle_options(("seeds", "jobs", "time_limit", "collect_all", "dask"), "--seed makes a single run")
        return rerun_seed(loaded_campaign, rig, seed, folder, as_json)
    warn_of_idle_options(["folder"], "a search saves no runs; --seed saves one")
    first_seed, last_seed = parse_seed_range(seeds)
    seed_count = last_seed - first_seed + 1
    are_seeds_given = click.get_current_context().get_parameter_source("seeds") is not ParameterSource.DEFAULT
    with LiveProgress() as progress:

        def report_progress(result: ExplorationResult) -> None:
            done, progress_total = result.tried, seed_count
            if time_limit_s is not None:
                done, progress_total = min(int(result.seconds), int(time_limit_s)), int(time_limit_s)
            progress(f"explore {loaded_campaign.name}", done, progress_total, format_progress_note(result))

        result = search(
            loaded_campaign,
            seeds_to_try(first_seed, last_seed, are_seeds_given, time_limit_s),
            rig,
            jobs=jobs,
            time_limit_s=time_limit_s and max(time_limit_s / 2, time_limit_s - (time.monotonic() - started_s)),
            stop_at_first=not collect_all,
            progress=report_progress,
            dask_address=dask,
            check_repeatability=True,
        )
    if result.violations:
        remember_find(_list_replay_arguments(campaign, rig_name, result.violations[0].seed, image))
    else:
        forget_find()
    if as_json:
        print_json(exploration_to_json(result, campaign, rig_name, image))
    elif is_screen_folded() and not result.errors:
        warn_if_nondeterministic(result)
        print_lines(_fold_result(result, partial(format_replay_command, campaign, rig_name, image=image)))
    else:
        print_exploration_result(result, campaign, rig_name, image)
    return choose_exit_code(result)


def choose_exit_code(result: ExplorationResult) -> int:
    if result.ended == "interrupted":
        return EXIT_INTERRUPTED
    return EXIT_INTERNAL_ERROR if result.errors and not result.violations else EXIT_CODES[result.verdict]


def seeds_to_try(first_seed: int, last_seed: int, are_seeds_given: bool, time_limit_s: float | None) -> Iterable[int]:
    """Returns the seeds to try: an endless sequence if there is a time limit but no --seeds."""
    return range(first_seed, last_seed + 1) if are_seeds_given or time_limit_s is None else itertools.count(first_seed)


def _list_replay_arguments(campaign: str, rig: str, seed: int, image: Path | None) -> list[str]:
    from ..execution.recording import firmware, rerun_command

    arguments = rerun_command.rerun_argv(campaign, rig, seed, from_explore=True, image=image)
    folder = firmware.selected_folder()
    return arguments if folder is None else [*arguments, "--firmware", str(folder)]


def format_replay_command(campaign: str, rig: str, seed: int, image: Path | None = None) -> str:
    from ..execution.recording import rerun_command

    return rerun_command.format_command(_list_replay_arguments(campaign, rig, seed, image), None, relative=True)


def exploration_to_json(
    result: ExplorationResult, campaign: str, rig: str, image: Path | None = None
) -> dict[str, Any]:
    document = asdict(result)
    document["checks_unknown"] = dict(result.checks_unknown)
    document["acted"] = dict(sorted(result.acted.items()))
    document["limits"] = dict(sorted(result.limits.items()))
    document["demands"] = result.demands.to_json()
    del document["novelty"], document["reached"], document["valid_faultless"]
    document["coverage"] = result.novelty.to_json()
    for entry in (*document["violations"], *document["unknown"], *document["errors"]):
        del entry["met"], entry["limits"], entry["reached"]
        entry["replay"] = format_replay_command(campaign, rig, entry["seed"], image)
    return document


def format_progress_note(result: ExplorationResult) -> str:
    """Returns a summary for the progress line."""
    seeds_per_s = result.tried / result.seconds if result.seconds else 0.0
    novelty = result.novelty
    since_new_state_s = result.seconds - novelty.last_new_seconds
    return (
        f"{format_count(result.tried, 'seed')}, {seeds_per_s:.1f}/s; {novelty.state_count} states,"
        f" none new for {since_new_state_s:.0f} s"
    )


def print_exploration_result(result: ExplorationResult, campaign: str, rig: str, image: Path | None = None) -> None:
    from ..checkers.asked_for import describe_demand_counts

    console = rich_console()
    for trial in result.violations:
        console.print(styled_text("invalid", "red"), f" seed {trial.seed}: {', '.join(trial.violated)}: {trial.detail}")
        console.print(f"         {format_replay_command(campaign, rig, trial.seed, image)}")
        for note in filter(None, (describe_settings(trial.settings), trial.remedy)):
            console.print(f"         {note}")
    for trial in result.errors:
        console.print(styled_text("error", "red"), f"   seed {trial.seed}: {trial.detail}")
        console.print("         this is a bug in brownout, not a verdict; to see the traceback:")
        console.print(f"         {format_replay_command(campaign, rig, trial.seed, image)}")
    for name, count in result.checks_unknown.most_common():
        example = next(trial for trial in result.unknown if name in trial.unknown)
        reason = example.reasons.get(name, example.detail)
        console.print(styled_text("unknown", "yellow"), f" {count} by {name}, such as seed {example.seed}: {reason}")
    warn_if_nondeterministic(result)
    for warning in list_warnings(result):
        console.print(styled_text("warning", "yellow"), f" {warning}")
    for line in describe_demand_counts(result.demands.to_json(), result.tried, "seed"):
        console.print(line)
    if result.unproven:
        console.print(f"in {result.unproven} of {result.tried} seeds a fault had no effect, e.g. no message to hold")
    if result.acted:
        effective_faults = ", ".join(f"{kind} {count}" for kind, count in sorted(result.acted.items()))
        console.print(f"seeds in which each kind of fault did something: {effective_faults}")
    console.print(_describe_totals(result))
    if result.ended != "first violation":  # a bug ends the search early, so the curve would be meaningless
        for line in plot_ascii_curve(result.novelty.curve, "seeds", "states"):
            console.print(line)
        for sentence in result.unreached:
            console.print(sentence)
        if not result.reached or wants_all_checks():
            _print_firmware_limits(result)
        console.print(result.novelty.format_advice())


def _print_firmware_limits(result: ExplorationResult) -> None:
    from ..protocols.registry import custom_protocols

    counts = {name: count for name, count in result.limits.items() if not custom_protocols([name.partition(".")[0]])}
    if unreached_limits := sorted(name for name, count in counts.items() if count == 0):
        rich_console().print(f"limits in the firmware that no seed reached: {', '.join(unreached_limits)}")
    if unmeasured_count := list(counts.values()).count(None):
        rich_console().print(f"{unmeasured_count} of {len(counts)} limits cannot be measured; --json names them")


def _describe_totals(result: ExplorationResult) -> str:
    seeds_per_s = result.tried / result.seconds if result.seconds else 0.0
    count = result.rollout_count
    short_runs = f" and {count:,} {inflect(count, 'short run')}" if count else ""
    return (
        f"{format_count(result.tried, 'seed')}{short_runs} of {result.campaign}:"
        f" {format_count(len(result.violations), 'violation')},"
        f" {len(result.unknown)} unknown, "
        f"in {result.seconds:.1f} s ({seeds_per_s:.1f} a second); ended by: {result.ended}"
        + (", which cut the last seed short" if result.is_last_seed_cut_short else "")
    )


def _fold_result(result: ExplorationResult, format_command: Callable[[int], str]) -> list[Line]:
    """One screen: what the seeds have found, the verdict, and what to do next. format_command: repeats a seed."""
    from ..checkers.asked_for import describe_demand_counts

    layout = create_layout()
    lines = _fold_findings(result, layout)
    for warning in list_warnings(result):
        lines += layout.label("warning", warning, "yellow")
    if not result.violations:
        for text in describe_demand_counts(result.demands.to_json(), result.tried, "seed"):
            lines += layout.wrap("", text)
        for sentence in result.unreached:
            lines += layout.wrap("", sentence)
    lines += layout.wrap("", _describe_totals(result))
    verdict_text = f"{result.verdict.upper()} (campaign {result.campaign}, {format_count(result.tried, 'seed')})"
    lines += layout.wrap("", verdict_text, f"bold {VERDICT_COLOURS[result.verdict]}")

    if result.verdict == "valid":
        lines += layout.label("to do", f"try more seeds with --seeds or --time-limit. {result.novelty.format_advice()}")
    if examples := result.violations or result.unknown:
        lines += layout.label("to do", examples[0].remedy) if examples[0].remedy else ()
        lines += layout.command("see why", format_command(examples[0].seed))
    return lines


def _fold_findings(result: ExplorationResult, layout: Layout) -> list[Line]:
    lines: list[Line] = []
    for found in result.violations[:MAX_FOLDED_SEEDS]:
        text = f"seed {found.seed}: {', '.join(found.violated)}: {found.detail}"
        lines += layout.label("invalid", text, "red", MAX_FINDING_LINES)
        lines += layout.label("", describe_settings(found.settings), max_lines=1)
    if others := result.violations[MAX_FOLDED_SEEDS:]:
        lines += layout.label("", f"and {format_count(len(others), 'more seed')} (--all-checks lists them)")
    for name, count in () if result.violations else result.checks_unknown.most_common(MAX_FOLDED_SEEDS):
        example = next(found for found in result.unknown if name in found.unknown)
        reason = example.reasons.get(name, example.detail)
        text = f"{name} could not tell in {format_count(count, 'seed')}, such as {example.seed}: {reason}"
        lines += layout.label("unknown", text, "yellow", MAX_FINDING_LINES)
    return lines


def describe_settings(settings: Sequence[str]) -> str:
    return f"changed by the search: {', '.join(settings)}" if settings else ""


def list_warnings(result: ExplorationResult) -> list[str]:
    from ..search.full_journals import describe_filling

    warnings = [describe_filling(result.filling_requests)] if result.filling_requests else []
    if 2 * result.faultless > result.tried and not result.violations:
        warnings.append(
            f"{result.faultless} of {result.tried} seeds made no fault that had an effect, so they tested little;"
            " give the campaign more time or load"
        )
    if result.redrawn:
        warnings.append(
            f"{format_count(result.redrawn, 'seed')} ran again with your own settings, because the drawn ones were too"
            " slow or failed without any fault"
        )
    for check, reason in () if result.violations else result.left_out.items():
        warnings.append(f"the quick loop has left out {check}, since {reason}; the slower search got its time")
    return warnings


def warn_if_nondeterministic(result: ExplorationResult) -> None:
    if result.unrepeatable is not None:
        rich_console().print(
            styled_text("warning", "yellow"),
            f" the program is not deterministic: seed {result.unrepeatable} gave two different runs, so a violation may"
            " not replay or shrink. Draw random numbers from `seed`, read no clock, sort maps before iterating over"
            " them, and reset all state at `boot`",
        )


def rerun_seed(campaign: Campaign, rig: Rig, seed: int, folder: Path, as_json: bool) -> int:
    """Reruns the variation that `explore` generates for this seed, stores it as a run, and prints the result."""
    from .. import runner as runner
    from ..execution.recording.rerun_command import CAMPAIGN_COPY
    from ..protocols.user_code import discard_prints
    from ..search.assumptions import list_changed_settings
    from ..search.seed_runs import draw_run_for_rig

    with discard_prints():
        variation = draw_run_for_rig(rig, campaign, seed)
    with LiveProgress() as progress:
        result = runner.run(
            variation.campaign, rig, seed, folder, progress=progress, weather=variation.noise, drawn=True
        )
    settings = list_changed_settings(campaign, variation.campaign) if result.verdict == "invalid" else ()
    notes = [describe_settings(settings)] if settings else []
    notes += [f"these steps are saved as {CAMPAIGN_COPY}, beside the report"] if variation.campaign.steps else []
    print_result(as_json, result.document, lambda: print_verdict(result.document, result.folder, notes))
    return EXIT_CODES[result.verdict]


def plot_ascii_curve(points: Sequence[tuple[int, int]], x_label: str, y_label: str) -> list[str]:
    """Plots a rising curve in ASCII, so that it works in any terminal or log. A flat curve gives no lines.

    points: (x, y) pairs; neither x nor y ever decreases.
    """
    if len(points) < 2 or points[0][1] == points[-1][1]:
        return []
    (first_x, min_y), (last_x, max_y) = points[0], points[-1]
    rows = [[" "] * PLOT_WIDTH for _ in range(PLOT_HEIGHT)]
    point_index = 0
    for column in range(PLOT_WIDTH):
        x = first_x + (last_x - first_x) * column / (PLOT_WIDTH - 1)
        while point_index + 1 < len(points) and points[point_index + 1][0] <= x:
            point_index += 1
        rows[round((PLOT_HEIGHT - 1) * (points[point_index][1] - min_y) / (max_y - min_y))][column] = "*"
    labels = {PLOT_HEIGHT - 1: f"{max_y} {y_label}", 0: str(min_y)}
    margin = max(map(len, labels.values()))
    lines = [f"{labels.get(row, ''):>{margin}} |{''.join(rows[row]).rstrip()}" for row in reversed(range(PLOT_HEIGHT))]
    x_axis_labels = f"{first_x}{f'{last_x} {x_label}':>{PLOT_WIDTH - len(str(first_x))}}"
    return [*lines, f"{'':{margin}} +{'-' * PLOT_WIDTH}", f"{'':{margin}}  {x_axis_labels}"]
