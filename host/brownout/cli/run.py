"""brownout demo, run, report, heal: run campaigns, show their results, and clean up after them."""

from __future__ import annotations

import secrets
import sys
from contextlib import nullcontext, redirect_stdout
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import click

from ..config.campaign.plan_part import PlanPart
from ..errors import RigError, UsageError
from .closing import print_verdict
from .common import (
    NEW_FILE,
    PATH,
    all_checks_option,
    choose_default_rig,
    combine_options,
    complete_campaigns,
    force_run_option,
    json_option,
    open_rig_for_command,
    parse_positive_duration,
    parse_seed_range,
    plain_option,
    require_expected_option,
    rig_option,
    run_argument,
    warn_of_idle_options,
    warn_of_ineffective_settings,
    where_option,
)
from .consent import confirm_rig_files
from .firmware import firmware_option, import_firmware
from .live import serve_live_page
from .printing import echo_line, print_path, print_result
from .progress import HEALING_NOTICE, LiveProgress, announce_interrupt

if TYPE_CHECKING:
    from .. import Campaign, RunResult

REPORT_FORMATS = ("html", "md", "json", "junit", "github")
EXIT_CODES = {"valid": 0, "invalid": 1, "unknown": 3}
EXIT_USAGE, EXIT_RIG_FAILURE, EXIT_INTERRUPTED = 2, 4, 130
DEMO_SEED = "1"
MIN_SIMULATED_NEWS_S = 120  # a shorter simulated run is over before its news would come

out_option = click.option(
    "--out",
    "folder",
    type=PATH,
    default=Path("runs"),
    show_default=True,
    help="The folder in which runs are saved, each in a subfolder.",
)
_legacy_plain_option = click.option("--live-less", "--no-live", "live_less", is_flag=True, hidden=True)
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


plain_option_with_aliases = combine_options(plain_option, _legacy_plain_option)  # --plain, and its former names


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
@plain_option_with_aliases
@all_checks_option
@live_page_option
@live_port_option
def demo(
    seed: str, folder: Path, as_json: bool, live_less: bool, live: bool, live_port: int, firmware: Path | None = None
) -> int:
    """Run five virtual boards with three faults.

    Injects a power cut during a vote, a network partition and a torn flash write, then prints the verdict.
    """
    assert run.callback is not None
    exit_code: int = run.callback(
        ("demo",), "virtual", seed, folder, firmware, False, False, as_json, live_less, live, live_port
    )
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
    "minute, and when the run can no longer end valid.",
)
@click.option(
    "--stop-at-violation",
    is_flag=True,
    help="At the first violation, heal the faults and stop, so that the boards can be examined. No further run begins.",
)
@click.option(
    "--for",
    "how_long",
    metavar="TIME",
    help="Override the campaign's duration, such as 8h. If this makes the run longer, the campaign's faults repeat. "
    "A fault is left out if its `at_s`, `jitter_s` and `for_s` add up to more than the new duration.",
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
    "--outage",
    metavar="KIND",
    help="In a test of your own firmware: try only this kind of outage, named as in the table of results.",
)
@where_option
@out_option
@firmware_option("Run this firmware instead of the built-in one")
@click.option("--image", type=NEW_FILE, help="The MicroPython UF2 image for emulated chips (--rig chip).")
@click.option(
    "--trust-switches",
    is_flag=True,
    help="Also use power switches that have failed `brownout rig qualify`.",
)
@require_expected_option
@force_run_option
@json_option
@plain_option_with_aliases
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
    live_less: bool,
    live: bool,
    live_port: int,
    where: str | None = None,
    image: Path | None = None,
    seeds: str | None = None,
    notify: str | None = None,
    how_long: str | None = None,
    settings: tuple[str, ...] = (),
    require_expected: bool = False,
    stop_at_violation: bool = False,
    outage: str | None = None,
) -> int:
    """Run CAMPAIGN as written, and judge it.

    CAMPAIGN is a campaign file, or a name from `brownout campaign list`. Several campaigns run one after the other.

    Some campaigns name a program for the boards to run, or define their own MQTT brokers. If any campaign on the
    command line does so and you give no --rig, all of them run on virtual boards, even if this folder has a rig file
    for real ones.
    """
    firmware = _firmware_to_flash(firmware, rig_name)
    from .. import load_rig
    from .. import runner as runner
    from ..config.campaign.fit import fit_campaign_to_rig, with_duration
    from ..config.campaign.settings import load_campaign_with_settings
    from ..util.toml_reader import parse_seed

    # A user's protocol may print, both when it is loaded and when it is simulated.
    protect_json = redirect_stdout(sys.stderr) if as_json else nullcontext()
    with protect_json:
        campaigns = {name: load_campaign_with_settings(name, settings) for name in campaign}
    context = click.get_current_context(silent=True)
    is_default_rig = context and context.get_parameter_source("rig_name") is click.core.ParameterSource.DEFAULT
    if is_default_rig:
        is_virtual = any(map(_needs_virtual_boards, campaigns.values()))
        reason = "since a campaign has a program or brokers of its own" if is_virtual else ""
        rig_name = choose_default_rig(rig_name, fixed_reason=reason)
    rig = load_rig(rig_name) if where is None else load_rig(rig_name).where(where)
    if seed is not None and seeds is not None:
        raise UsageError("--seed and --seeds: use only one of them")
    seed_number = parse_seed(secrets.randbelow(10**6) if seed is None else seed)
    if image is not None:
        rig = rig.with_image(image)
    if how_long is not None:
        campaigns = {
            name: with_duration(loaded_campaign, parse_positive_duration(how_long, "--for"))
            for name, loaded_campaign in campaigns.items()
        }
    if outage is not None:
        from ..subjects.own_firmware.lab.trials import select_outage

        campaigns = {name: select_outage(loaded_campaign, outage) for name, loaded_campaign in campaigns.items()}
    for loaded_campaign in campaigns.values():
        for note in fit_campaign_to_rig(loaded_campaign, rig)[1]:
            echo_line(f"{loaded_campaign.name}: {note}", err=True)
        warn_of_ineffective_settings(loaded_campaign, rig, firmware)
        if stop_at_violation and (warning := loaded_campaign.subject.why_judged_at_end):
            echo_line(f"{loaded_campaign.name}: warning: --stop-at-violation: {warning}", err=True)
    if not any(loaded_campaign.expects for loaded_campaign in campaigns.values()):
        warn_of_idle_options(["require_expected"], "no campaign has `expects`")
    from . import series
    from .expectations import Expectations
    from .news import NewsPrinter

    expectations, news = Expectations(), NewsPrinter(notify, as_json=as_json, stops_at_violation=stop_at_violation)

    def run_once(name: str, seed_number: int) -> RunResult:
        with protect_json, LiveProgress(live=not live_less) as progress, announce_interrupt(HEALING_NOTICE, progress):
            has_news = not rig.place.imports_firmware or campaigns[name].duration_s >= MIN_SIMULATED_NEWS_S
            result = runner.run(
                campaigns[name],
                rig,
                seed_number,
                folder,
                progress=progress,
                firmware=firmware,
                trust_switches=trust_switches,
                force=force,
                on_news=partial(news.show, progress.print_above, campaigns[name], seed_number) if has_news else None,
                stop_at_violation=stop_at_violation,
            )
        expectations.add_run(name, campaigns[name].expects, result.document)
        return result

    with serve_live_page(folder, live, live_port):
        if seeds is not None or len(campaign) > 1:
            first_seed, last_seed = (seed_number, seed_number) if seeds is None else parse_seed_range(seeds)
            planned_runs = [(name, run_seed) for name in campaign for run_seed in range(first_seed, last_seed + 1)]
            exit_code, rows = series.run_series(
                planned_runs, folder, run_once, as_json=as_json, stop_at_violation=stop_at_violation
            )
            for line in expectations.describe():
                echo_line(line, err=as_json)
        else:
            try:
                result = run_once(campaign[0], seed_number)
            except runner.RunInterrupted as interrupt:
                print_result(as_json, interrupt.result.document, partial(print_run_result, interrupt.result))
                raise
            except (UsageError, RigError) as error:
                if notify is not None:
                    failed_row = series.failed_run_row(campaign[0], seed_number, error)
                    exit_code = EXIT_RIG_FAILURE if isinstance(error, RigError) else EXIT_USAGE
                    series.run_notify_command(notify, exit_code, [failed_row], folder, as_json=as_json)
                raise
            exit_code, rows = EXIT_CODES[result.verdict], []
    if not rows:
        print_result(as_json, result.document, lambda: print_run_result(result, campaigns[campaign[0]]))
        rows = [series.run_summary_row(result)]
    if require_expected:
        exit_code = expectations.choose_exit_code(rows)
    news.wait_for_notification()
    if exit_code and notify is not None:
        missed = expectations.describe_missed() if require_expected else ""
        series.run_notify_command(notify, exit_code, rows, folder, as_json=as_json, missed=missed)
    return exit_code


def _needs_virtual_boards(campaign: Campaign) -> bool:
    """Whether it brings a program or brokers of its own, which real boards would not get."""
    return bool(campaign.sites) or PlanPart.of(campaign.subject).needs_virtual_boards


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


def print_run_result(result: RunResult, campaign: Campaign | None = None) -> None:
    """Prints the verdict with its reasons, the report's path, and the commands that may come next.

    campaign: if it expects a violation, also prints whether that occurred. The verdict and exit code are unaffected.
    """
    from ..checkers.expected_violations import describe_outcomes, find_expected_violations

    expected = find_expected_violations(campaign.expects if campaign else (), result.document["checks"])
    print_verdict(result.document, result.folder, list(describe_outcomes(expected)))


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
    from ..output.report import write_report
    from ..output.report.formats import render_report
    from ..power_cuts.report import is_search_folder, render_search_report

    is_search = is_search_folder(run)
    if form == "html":
        print_path(Path(render_search_report(run, form)) if is_search else write_report(run))
        return
    text = render_search_report(run, form) if is_search else render_report(run, form)
    for line in text.split("\n"):  # keep the :: of our annotations, but escape their contents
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
