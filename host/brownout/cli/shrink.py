"""brownout shrink: finds the smallest campaign that still shows a run's violation."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from ..errors import UsageError, require_writable_file
from ..util.atomic_write import write_text
from ..util.earlier_files import write_and_keep_earlier
from ..util.plurals import format_count
from .common import FOLDER, PATH, json_option, parse_positive_duration, plain_option, run_argument, warn_of_idle_options
from .firmware import import_firmware, recorded_firmware_source
from .printing import print_result, rich_console
from .progress import LiveProgress

if TYPE_CHECKING:
    from ..config.campaign.file import Campaign
    from ..search.shrink import ShrinkResult

DEFAULT_TIME_LIMIT = "5m"


@click.command()
@run_argument
@click.option(
    "--out", "file", type=PATH, default=Path("minimal.toml"), show_default=True, help="The campaign to write."
)
@click.option(
    "--check",
    help="The name of the check that must keep failing. By default, Brownout picks one that the run failed. It "
    "prefers `crashes`, `promises` and `voting`, because these checks point at one board's mistake rather than "
    "at its consequences.",
)
@click.option(
    "--time-limit",
    metavar="TIME",
    default=DEFAULT_TIME_LIMIT,
    show_default=True,
    help="Stop after this time with the smallest campaign so far.",
)
@click.option(
    "--verify",
    type=click.IntRange(0, 1000),
    default=0,
    help="Afterwards, run the reduced campaign this many times on --rig, and count how often the check fails.",
)
@click.option("--rig", "rig_name", default="virtual", show_default=True, help="The rig for --verify.")
@click.option(
    "--firmware",
    type=FOLDER,
    metavar="FOLDER",
    help="The firmware for --verify, and for shrinking if the run did not record its own. FOLDER is a copy of "
    "Brownout's `firmware/`.",
)
@click.option("--runs", "folder", type=PATH, default=Path("runs"), help="The folder for the runs of --verify.")
@plain_option
@json_option
def shrink(
    run: Path,
    file: Path,
    check: str | None,
    time_limit: str,
    verify: int,
    rig_name: str,
    firmware: Path | None,
    folder: Path,
    as_json: bool,
) -> int:
    """Reduce a failing RUN to a minimal campaign.

    Removes faults, client requests and boards, and shortens the run, as long as a check that RUN failed still fails in
    the simulator. If the run recorded its firmware, that firmware is used.

    If a simulated run fails only with its exact timing, the result has a table `[chance]` that fixes the seed.

    Of a long run, on any rig, it first tries the minute before the violation, and wider stretches only if that minute
    does not fail by itself.

    Runs that cannot be simulated cannot be reduced: those of programs written for Maelstrom (see `brownout test`),
    those with an `uptime` fault, and outage tests of your own firmware (campaigns with an `[under_test]` table).

    On success the exit code is 1 (invalid), because the reduced campaign still fails the check. It is 2 if the
    simulator cannot reproduce the failure.
    """
    import_firmware(recorded_firmware_source(run) or firmware)
    if firmware and recorded_firmware_source(run) and (not verify or rig_name == "sim"):
        warn_of_idle_options(["firmware"], "the simulator runs the firmware that the run has recorded")
        firmware = None
    from ..config.campaign.toml_format import format_campaign
    from ..config.rig.file import load_rig
    from ..search.explicit import read_failed_run
    from ..search.shrink import shrink_run as search

    time_limit_s = parse_positive_duration(time_limit)
    recorded_run = read_failed_run(run)
    require_writable_file(file)
    _reject_source_conflicts(file.parent, recorded_run.plan_json.get("sources", {}))
    is_written = False

    def save_smallest(campaign: Campaign, violation_flags: str) -> None:
        """Writes the smallest campaign so far that violates the check."""
        nonlocal is_written
        for name, source in campaign.sources.items() if not is_written else ():
            write_text(file.parent / name, source)
        origin = f"seed {recorded_run.plan_json['seed']} of {recorded_run.plan_json['campaign']}"
        write = write_text if is_written else write_and_keep_earlier
        is_written = True  # set first, because an interrupt may arrive right after the write
        write(
            file, format_campaign(campaign, f"Shrunk by `brownout shrink` from {origin}: violates {violation_flags}.")
        )

    current_step, size_note = "reproducing the violation", ""

    def on_step(step_name: str, size: dict[str, int]) -> None:
        nonlocal current_step, size_note
        # While the load is still random, the number of its operations is not known.
        size = {name: count for name, count in size.items() if count or name != "operations"}
        current_step, size_note = step_name, f"; the smallest so far has {_format_campaign_size(size)}"

    try:
        with LiveProgress() as progress:
            shrink_result = search(
                recorded_run,
                load_rig("sim"),
                check=check,
                time_limit_s=time_limit_s,
                progress=on_step,
                on_simulation=lambda count: progress(
                    "shrink", count, 0, f"{current_step}, {format_count(count, 'try', 'tries')}{size_note}"
                ),
                on_smallest=save_smallest,
            )
    except KeyboardInterrupt:
        raise KeyboardInterrupt(
            f"the smallest so far is kept in {file}" if is_written and file.exists() else ""
        ) from None
    violated_check = _verify_violation_on_rig(file, shrink_result.check, verify, rig_name, folder, firmware)
    document = _shrink_result_to_json(shrink_result, file, rig_name, violated_check)
    print_result(as_json, document, lambda: _print_shrink_result(shrink_result, run, file, rig_name, violated_check))
    return 1


def _reject_source_conflicts(folder: Path, sources: dict[str, str]) -> None:
    """Raises UsageError if the run's own protocols or check would overwrite files that have changed since."""
    for name, source in sources.items():
        target = folder / name
        if Path(name).name != name:
            raise UsageError(f"the run names {name!r} as one of its files, but that path is outside its folder")
        if target.exists() and (not target.is_file() or target.read_bytes() != source.encode()):
            raise UsageError(
                f"{target}: differs from the run's version, which shrink writes next to the campaign; "
                f"give a folder without it: --out FOLDER/minimal.toml"
            )


def _format_campaign_size(size: dict[str, int]) -> str:
    return ", ".join(format_count(count, plural.removesuffix("s")) for plural, count in size.items())


def _verify_violation_on_rig(
    file: Path, check: str, run_count: int, rig_name: str, folder: Path, firmware: Path | None
) -> list[bool]:
    """Runs the campaign `run_count` times on a rig. Returns, for each run, whether it violated the check."""
    from .. import load_campaign, load_rig
    from .. import runner as runner

    campaign, rig = load_campaign(str(file)), load_rig(rig_name)
    violation_flags = []
    with LiveProgress() as progress:
        for seed in range(1, run_count + 1):
            result = runner.run(campaign, rig, seed, folder, firmware=firmware)
            failed_checks = [entry["name"] for entry in result.document["checks"] if entry["verdict"] == "invalid"]
            violation_flags.append(check in failed_checks)
            progress(f"verify on {rig_name}", seed, run_count)
    return violation_flags


def _shrink_result_to_json(result: ShrinkResult, file: Path, rig: str, violation_flags: list[bool]) -> dict[str, Any]:
    document = {key: value for key, value in asdict(result).items() if key != "campaign"}
    document["file"] = str(file)
    if violation_flags:
        document["verified"] = {"rig": rig, "runs": len(violation_flags), "violated": sum(violation_flags)}
    return document


def _print_shrink_result(result: ShrinkResult, run: Path, file: Path, rig: str, violation_flags: list[bool]) -> None:
    from ..execution.recording import rerun_command

    console = rich_console()
    window = "" if result.window_s is None else ", from {:.0f} s to {:.0f} s of the run".format(*result.window_s)
    console.print(f"from      {_format_campaign_size(result.before)}{window}")
    console.print(f"to        {_format_campaign_size(result.after)}, {result.campaign.duration_s:g} s ({result.ended})")
    console.print(f"violates  {result.check}, in {100 * result.rate:.0f}% of simulated runs")
    if result.campaign.chance:
        console.print("          it needs exact timing, which its [chance] fixes in the simulator only")
    if violation_flags:
        console.print(
            f"          and in {sum(violation_flags)} of {format_count(len(violation_flags), 'run')} on {rig}"
        )
    console.print(f"written   {file}, after {format_count(result.tries, 'simulation')} in {result.seconds:.1f} s")
    # Use the run's firmware, since the campaign may pass with the installed firmware.
    console.print(f"run it    {rerun_command.command_for_campaign(file, run)}")
