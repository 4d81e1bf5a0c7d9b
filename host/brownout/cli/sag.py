"""brownout sag: finds the voltages at which boards lose data, and at which they turn off."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from ..util.plurals import format_count, format_times, inflect
from .common import NEW_FILE, complete_campaigns, fixed_rig_option, json_option, parse_positive_duration, plain_option
from .exit_codes import EXIT_CODES
from .printing import format_shell_command, print_json, rich_console, styled_text
from .progress import LiveProgress
from .run import out_option

if TYPE_CHECKING:
    from ..subjects.own_firmware.sags.band import VoltageBandSearch, VoltageRange


@click.command()
@click.argument("campaign", default="outage", shell_complete=complete_campaigns)
@fixed_rig_option("virtual", "The boards to use: a rig file, or a name from `brownout rig list`.")
@click.option("--image", type=NEW_FILE, help="The UF2 image for emulated chips (--rig chip).")
@click.option("--boards", default="", help="The boards to test, such as b1,b2; by default all.")
@click.option(
    "--trials",
    type=click.IntRange(1, 1_000_000),
    default=100,
    show_default=True,
    help="The number of trials with a power cut, per board. Before them, a few without one find the voltage at which "
    "the board turns off.",
)
@click.option(
    "--lasts", metavar="TIME", default="2s", show_default=True, help="How long the voltage stays low in each trial."
)
@click.option("--time-limit", metavar="TIME", help="Start no more trials after this time, such as 90s, 20m or 8h.")
@out_option
@plain_option
@json_option
def sag(
    campaign: str, rig_name: str, image: Path | None, boards: str, trials: int, lasts: str, time_limit: str | None,
    folder: Path, as_json: bool,
) -> int:  # fmt: skip
    """Find the voltages at which boards lose data.

    The command repeatedly lowers a board's supply voltage for a while, cuts the power, and checks that the board still
    has the data that it reported as stored.

    CAMPAIGN is `outage` by default. Its `[under_test]` table describes the console lines with which the firmware
    reports stored data. Exit code 3 means that no board lost data, but not all trials were run.
    """
    from .. import load_campaign, load_rig, runner
    from ..subjects.own_firmware.sags import find

    low_s = parse_positive_duration(lasts, "--lasts")
    loaded_campaign, rig = load_campaign(campaign), load_rig(rig_name)
    if image is not None:
        rig = rig.with_image(image)
    selected_boards = find.select_boards(loaded_campaign, rig, boards.split(",") if boards else ())
    with LiveProgress() as progress:
        bands = find.find_voltage_bands(
            loaded_campaign,
            rig,
            selected_boards,
            partial(runner.run, out=folder),
            low_s=low_s,
            trial_count=trials,
            time_limit_s=None if time_limit is None else parse_positive_duration(time_limit),
            progress=progress,
        )
    worst_case_paths = [
        find.write_worst_trial_campaign(loaded_campaign, rig, rig_name, band, low_s, Path()) for band in bands
    ]
    has_data_loss = any(outcome.is_bad for band in bands for outcome in band.outcomes)
    verdict = "invalid" if has_data_loss else "unknown" if any(band.stop_reason for band in bands) else "valid"
    if as_json:
        rows = {
            band.board: {
                "off_v": band.off_v,
                "rows": [asdict(row) for row in band.voltage_ranges()],
                "without_cut": asdict(band.summarise_uncut_trials()),
                "ended": band.stop_reason,
                "campaign": None if path is None else str(path),
            }
            for band, path in zip(bands, worst_case_paths, strict=True)
        }
        print_json({"verdict": verdict, "boards": rows})
        return EXIT_CODES[verdict]
    models = {board.name: board.model for board in rig.boards}
    for band, path in zip(bands, worst_case_paths, strict=True):
        if band.outcomes:
            print_voltage_band(band, models.get(band.board, rig.place.model))
        if band.stop_reason:
            reason = f"   {band.board}: {band.stop_reason}"
            rich_console().print(styled_text("unknown", "yellow"), reason, highlight=False)
        if path is not None:
            image_args = ("--image", image) if image is not None else ()
            rerun_command = format_shell_command("run", path, "--rig", rig_name, *image_args)
            rich_console().print(
                styled_text("invalid", "red"), f"   {rerun_command}      repeats the worst one", highlight=False
            )
    return EXIT_CODES[verdict]


def print_voltage_band(band: VoltageBandSearch, model: str) -> None:
    """Prints lines such as `b2 esp32   2.66 to 2.43 V   80 cycles   forgot `count` 9 times, first at 2.66 V`."""
    label = f"{band.board} {model}"
    for row in band.voltage_ranges():
        voltage_range = f"{row.from_v:.2f} to {row.to_v:.2f} V"
        rich_console().print(
            f"{label:<12} {voltage_range:<16} {row.trials:>4} {inflect(row.trials, 'cycle'):6}  "
            f" {_describe_range_outcome(row)}",
            highlight=False,
        )
        label = ""
    reasons = [reason for outcome in band.outcomes for reason in outcome.reset_reasons]
    reset_summary = "no boot gave brown-out as its reason"
    if brownout_count := sum("brown" in reason.lower() for reason in reasons):
        reset_summary = f"{brownout_count} of {format_count(len(reasons), 'boot')} gave brown-out as their reason"
    rich_console().print(f"{label:<12} {f'below {band.on_v:.2f} V':<16} {'':>13}off; {reset_summary}", highlight=False)
    if (uncut_trials := band.summarise_uncut_trials()).first_v is not None:
        finding = f"   {band.board} in sags without a power cut: {_describe_range_outcome(uncut_trials)}"
        rich_console().print(styled_text("invalid", "red"), finding, highlight=False)


def _describe_range_outcome(voltage_range: VoltageRange) -> str:
    if not voltage_range.trials:
        return "not tested"
    parts: Sequence[str] = [f"forgot `{key}` {format_times(count)}" for key, count in voltage_range.forgot.items()]
    if voltage_range.dead:
        parts = [*parts, f"did not work again {format_times(voltage_range.dead)}"]
    return f"{', '.join(parts)}, first at {voltage_range.first_v:.2f} V" if parts else "recovers, and loses no data"
