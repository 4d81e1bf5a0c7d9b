"""brownout demo, run, report, heal: run campaigns, show their results, and clean up after them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from ..errors import UsageError
from .common import (
    NEW_FILE,
    PATH,
    all_checks_option,
    complete_campaigns,
    force_run_option,
    json_option,
    open_rig_for_command,
    plain_option,
    require_expected_option,
    rig_option,
    run_argument,
    trust_switches_option,
    where_option,
)
from .consent import confirm_rig_files, trust_code_option
from .firmware import firmware_option, import_firmware
from .live import serve_live_page
from .printing import echo_line, print_path, print_result

REPORT_FORMATS = ("html", "md", "json", "junit", "github")
DEMO_SEED = "1"

out_option = click.option(
    "--out",
    "folder",
    type=PATH,
    default=Path("runs"),
    show_default=True,
    help="The folder in which runs are saved, each in a subfolder.",
)
live_page_option = click.option(
    "--live",
    is_flag=True,
    help="Show the run on a web page while it lasts. Brownout must be installed as `brownout[live]`.",
)
live_port_option = click.option(
    "--live-port",
    type=click.IntRange(0, 65535),
    default=0,
    show_default="any free one",
    help="With --live: the TCP port of the web page.",
)


@click.command()
@click.option(
    "--seed",
    default=DEMO_SEED,
    show_default=True,
    help="The seed for the run's random choices, a non-negative integer.",
)
@out_option
@firmware_option("Run this firmware instead of the built-in one")
@json_option
@plain_option
@all_checks_option
@live_page_option
@live_port_option
def demo(seed: str, folder: Path, as_json: bool, live: bool, live_port: int, firmware: Path | None = None) -> int:
    """Run five virtual boards with three faults.

    Injects a power cut during a vote, a network partition and a torn flash write, then prints the verdict.
    """
    return run_on_virtual_boards(
        "demo", seed=seed, folder=folder, firmware=firmware, as_json=as_json, live=live, live_port=live_port
    )


def run_on_virtual_boards(campaign: str, **options: Any) -> int:
    """Does what `brownout run CAMPAIGN --rig virtual` does. options: the parameters of `run` that differ."""
    assert run.callback is not None
    defaults = {"firmware": None, "trust_switches": False, "force": False, "live": False, "live_port": 0}
    defaults |= {"no_search": True}
    exit_code: int = run.callback(campaign=(campaign,), rig_name="virtual", **(defaults | options))
    return exit_code


@click.command()
@click.argument("campaign", nargs=-1, required=True, shell_complete=complete_campaigns)
@rig_option("virtual", is_chosen_later=True)
@click.option(
    "--seed",
    help="The seed for the run's random choices, a non-negative integer. The same seed gives the same plan of "
    "faults. By default a random seed is chosen and shown.",
)
@click.option(
    "--seeds",
    help="Run once for each seed in this range, such as 1-10. Prints one table and returns one exit code for all runs.",
)
@click.option(
    "--notify",
    metavar="COMMAND",
    help="Run this shell command at the end, if a run is not valid or ends with an error. The environment variable "
    "BROWNOUT_FOUND holds the reason. The command also runs at once, with BROWNOUT_RUNNING=1: at the first violation "
    "if 30 s or more of the campaign remain, when a board is lost, when a gateway or the broker has been away for a "
    "minute, when the run can no longer end valid, and when it is resumed.",
)
@click.option(
    "--resume",
    is_flag=True,
    help="On real boards: continue their last run, wherever its folder is, if that is an unfinished run of this "
    "campaign. Otherwise begin one that outlives a power cut of this computer. Give the same options as before.",
)
@click.option(
    "--afresh",
    is_flag=True,
    help="In place of --resume: give up an unfinished run, and begin a new one that can be resumed.",
)
@click.option(
    "--stop-at-violation",
    is_flag=True,
    help="At the first violation, heal the faults and stop, so that you can inspect the boards. No further run begins.",
)
@click.option(
    "--for",
    "how_long",
    metavar="TIME",
    help="Override the campaign's duration, such as 8h. If this makes the run longer, the campaign's faults repeat. "
    "A fault is left out if its `at_s`, `jitter_s` and `for_s` add up to more than the new duration; if no fault of "
    "its kind remains, the run cannot be valid.",
)
@click.option(
    "--set",
    "settings",
    metavar="KEY=VALUE",
    multiple=True,
    help="Override a setting of the campaign file, written as TABLE.KEY=VALUE, such as campaign.voters=3. May be "
    "repeated.",
)
@click.option(
    "--no-search",
    is_flag=True,
    help="Leave out the check `search`, which searches a protocol of your own for bugs in the simulator.",
)
@click.option(
    "--outage",
    "outages",
    metavar="KIND",
    multiple=True,
    help="In a test of your own firmware: try only this kind of outage, named as in the table of results. May be "
    "repeated.",
)
@where_option
@out_option
@firmware_option("Run this firmware instead of the built-in one")
@click.option("--image", type=NEW_FILE, help="The MicroPython UF2 image for emulated chips (--rig chip).")
@trust_switches_option
@require_expected_option
@force_run_option
@json_option
@plain_option
@all_checks_option
@live_page_option
@live_port_option
def run(
    campaign: tuple[str, ...],
    rig_name: str,
    seed: str | None,
    folder: Path,
    firmware: Path | None,
    trust_switches: bool,
    force: bool,
    as_json: bool,
    live: bool,
    live_port: int,
    **options: Any,
) -> int:
    """Run CAMPAIGN as written, and judge it.

    CAMPAIGN is a campaign file, or a name from `brownout campaign list`. Several campaigns run one after the other.

    Some campaigns name a program for the boards to run, or define their own MQTT brokers. If any campaign on the
    command line does so and you give no --rig, all of them run on virtual boards, even if this folder has a rig file
    for real ones.
    """
    firmware = _firmware_to_flash(firmware, rig_name)  # first, since the next line imports the firmware
    from .run_steps import RunCommand, RunOptions

    options |= {"trust_switches": trust_switches, "force": force, "as_json": as_json}
    command = RunCommand(RunOptions(campaign, rig_name, seed=seed, folder=folder, firmware=firmware, **options))
    with serve_live_page(command.runs_folder, live, live_port):
        command.run()
    return command.report()


def _firmware_to_flash(firmware: Path | None, rig_name: str) -> Path | None:
    """Returns the firmware to flash, or None if Python imports it instead (simulated boards, or a run's firmware)."""
    if firmware is None:
        return None
    from ..config.rig.file import load_rig
    from ..execution.recording.firmware import has_recorded_firmware

    if not load_rig(rig_name).place.imports_firmware and not has_recorded_firmware(firmware):
        return firmware
    import_firmware(firmware)
    return None


@click.command()
@run_argument
@click.option(
    "--format",
    "form",
    type=click.Choice(REPORT_FORMATS),
    default="html",
    show_default=True,
    help="`html` writes report.html to the run's folder. The others are printed: Markdown, JSON, JUnit XML, or "
    "annotations for GitHub Actions.",
)
def report(run: Path, form: str) -> None:
    """Write or print the report of a RUN.

    The HTML report has the verdict, its evidence and, for a campaign, the metrics (docs/concepts/report.md).
    """
    from ..output.export.masked_run import find_unmasked_secrets
    from ..output.report import write_report
    from ..output.report.formats import render_report
    from ..power_cuts.report import is_search_folder, render_search_report

    is_search, stand_ins = is_search_folder(run), find_unmasked_secrets(run)
    if form == "html":
        path = Path(render_search_report(run, form)) if is_search else write_report(run)
        path.write_bytes(stand_ins.mask(path.read_bytes(), path.name))
        print_path(path)
        return
    text = render_search_report(run, form) if is_search else render_report(run, form)
    for line in stand_ins.mask(text).split("\n"):  # keep the :: of our annotations, but escape their contents
        annotation_prefix = "::" if form == "github" and line.startswith("::") else ""
        echo_line(line.removeprefix(annotation_prefix), raw_prefix=annotation_prefix)


@click.command()
@click.argument("runs", type=PATH, required=False)
@click.option(
    "--rig",
    "rig_name",
    help="Instead of one run's faults, undo those on this whole rig: restore its links, broker, serial cables and "
    "power.",
)
@trust_code_option
@json_option
def heal(runs: Path | None, rig_name: str | None, as_json: bool) -> None:
    """Undo faults that a killed run left behind.

    RUNS is the run's folder, or a folder that contains runs; by default `runs`.
    """
    from ..runner import heal_killed_runs as heal_runs

    if rig_name is not None and runs is not None:
        raise UsageError("heal takes the folder of a run or --rig, not both")
    if rig_name is not None:
        location_text = f"on the rig {rig_name}"
        with open_rig_for_command(rig_name) as open_rig:
            actions = open_rig.heal()
    else:
        location_text = (
            f"in {(runs or Path('runs')).absolute()}; faults that were injected by hand: brownout heal --rig NAME"
        )
        confirm_rig_files(runs or Path("runs"))
        actions = heal_runs(runs or Path("runs"))
    print_result(as_json, {"healed": actions}, actions or [f"there was nothing to heal {location_text}"])
