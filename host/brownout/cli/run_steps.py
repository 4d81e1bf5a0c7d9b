"""The steps of `brownout run`: load what the options name, run, and report."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import click

from .. import Campaign, Rig, RunResult
from ..config.campaign.plan_part import PlanPart
from ..errors import RigError, UsageError
from . import series
from .closing import print_verdict
from .common import (
    choose_default_rig,
    parse_positive_duration,
    parse_seed_range,
    warn_of_idle_options,
    warn_of_ineffective_settings,
)
from .exit_codes import EXIT_CODES, EXIT_RIG_FAILURE, EXIT_USAGE
from .printing import echo_line, print_result
from .progress import HEALING_NOTICE, LiveProgress, announce_interrupt

MIN_SIMULATED_NEWS_S = 120  # a shorter simulated run is over before its news would come


@dataclass(frozen=True)
class RunOptions:
    """The command line of `brownout run`."""

    campaign: tuple[str, ...]
    rig_name: str
    seed: str | None
    folder: Path
    firmware: Path | None
    trust_switches: bool
    force: bool
    as_json: bool
    where: str | None = None
    image: Path | None = None
    seeds: str | None = None
    notify: str | None = None
    how_long: str | None = None
    settings: tuple[str, ...] = ()
    require_expected: bool = False
    stop_at_violation: bool = False
    outages: tuple[str, ...] = ()
    resume: bool = False
    afresh: bool = False
    no_search: bool = False

    @property
    def is_series(self) -> bool:
        return self.seeds is not None or len(self.campaign) > 1


class RunCommand:
    """One call of `brownout run`. Creating it loads campaigns and rig, and raises UsageError if anything is wrong."""

    def __init__(self, options: RunOptions) -> None:
        self._options = options
        self.runs_folder = options.folder  # A run that is resumed may lie in another one.
        from ..config.campaign.settings import load_campaign_with_settings
        from .expectations import Expectations
        from .news import NewsPrinter

        self._campaigns = {name: load_campaign_with_settings(name, options.settings) for name in options.campaign}
        self._rig = self._load_rig()
        self._campaigns = {name: self._apply_options(campaign) for name, campaign in self._campaigns.items()}
        self._run_functions = {name: self._choose_run_function(one) for name, one in self._campaigns.items()}
        self._seeds = self._choose_seeds()
        self._print_warnings()
        self._expectations = Expectations()
        self._news = NewsPrinter(options.notify, as_json=options.as_json, stops_at_violation=options.stop_at_violation)
        self._rows: list[dict[str, Any]] = []  # one for each run
        self._exit_code = 0
        self._single_result: RunResult | None = None

    # Loading.

    def _apply_options(self, campaign: Campaign) -> Campaign:
        from ..config.campaign.fit import with_duration

        options = self._options
        if options.how_long is not None:
            campaign = with_duration(campaign, parse_positive_duration(options.how_long, "--for"))
        if options.outages:
            from ..subjects.own_firmware.lab.trials import select_outage

            campaign = select_outage(campaign, *options.outages)
        return campaign

    def _choose_run_function(self, campaign: Campaign) -> Callable[..., RunResult]:
        from .. import runner
        from ..search.searched_run import SearchedCampaign, is_search_due

        if is_search_due(campaign) and not self._options.no_search:
            return SearchedCampaign(campaign).run
        return partial(runner.run, campaign)

    def _load_rig(self) -> Rig:
        from .. import load_rig

        options, name = self._options, self._options.rig_name
        context = click.get_current_context(silent=True)
        if context and context.get_parameter_source("rig_name") is click.core.ParameterSource.DEFAULT:
            is_virtual = any(map(_needs_virtual_boards, self._campaigns.values()))
            reason = "since a campaign has a program or brokers of its own" if is_virtual else ""
            name = choose_default_rig(name, fixed_reason=reason)
        rig = load_rig(name)
        if options.where is not None:
            rig = rig.where(options.where)
        return rig if options.image is None else rig.with_image(options.image)

    def _choose_seeds(self) -> Sequence[int]:
        from ..history.documents import read_manifest
        from ..util.toml_reader import parse_seed

        options = self._options
        if options.seed is not None and options.seeds is not None:
            raise UsageError("--seed and --seeds: use only one of them")
        if options.resume and options.is_series:
            raise UsageError("--resume continues one run: give one campaign, and no --seeds")
        if options.afresh and options.is_series:
            raise UsageError("--afresh begins one run: give one campaign, and no --seeds")
        if options.seeds is not None:
            first_seed, last_seed = parse_seed_range(options.seeds)
            return range(first_seed, last_seed + 1)
        seed = None if options.seed is None else parse_seed(options.seed)
        if options.resume and not options.afresh:
            campaign = self._campaigns[options.campaign[0]]
            if unfinished := self._find_run_to_resume(campaign, seed):
                self.runs_folder = unfinished.parent
                return [read_manifest(unfinished)["seed"]]
        return [secrets.randbelow(10**6) if seed is None else seed]

    def _find_run_to_resume(self, campaign: Campaign, seed: int | None) -> Path | None:
        from ..runner.last_run import find_last_run

        try:
            return find_last_run(self._options.folder, campaign, self._rig, seed).to_resume
        except (UsageError, RigError) as error:
            self._notify_of_error(self._options.campaign[0], seed or 0, error)
            raise

    def _print_warnings(self) -> None:
        from ..config.campaign.fit import fit_campaign_to_rig

        for campaign in self._campaigns.values():
            for note in fit_campaign_to_rig(campaign, self._rig)[1]:
                echo_line(f"{campaign.name}: {note}", err=True)
            warn_of_ineffective_settings(campaign, self._rig, self._options.firmware)
            if self._options.stop_at_violation and (warning := campaign.subject.why_judged_at_end):
                echo_line(f"{campaign.name}: warning: --stop-at-violation: {warning}", err=True)
        if not any(campaign.expects for campaign in self._campaigns.values()):
            warn_of_idle_options(["require_expected"], "no campaign has `expects`")
        if not self._rig.place.is_wired:
            warn_of_idle_options(["resume", "afresh"], "only a run on real boards can be resumed; name them with --rig")

    # Running.

    def run(self) -> None:
        if self._options.is_series:
            self._run_series()
        else:
            self._run_single(self._options.campaign[0], self._seeds[0])

    def _run_series(self) -> None:
        options = self._options
        planned_runs = [(name, seed) for name in options.campaign for seed in self._seeds]
        self._exit_code, self._rows = series.run_series(
            planned_runs,
            options.folder,
            self._run_once,
            as_json=options.as_json,
            stop_at_violation=options.stop_at_violation,
        )
        for line in self._expectations.describe():
            echo_line(line, err=options.as_json)

    def _run_single(self, name: str, seed: int) -> None:
        from ..runner import RunInterrupted

        try:
            self._single_result = self._run_once(name, seed)
        except RunInterrupted as interrupt:
            print_result(self._options.as_json, interrupt.result.document, partial(print_run_result, interrupt.result))
            raise
        except (UsageError, RigError) as error:
            self._notify_of_error(name, seed, error)
            raise
        self._rows = [series.run_summary_row(self._single_result)]
        self._exit_code = EXIT_CODES[self._single_result.verdict]

    def _run_once(self, name: str, seed: int) -> RunResult:
        options, campaign = self._options, self._campaigns[name]
        has_news = not self._rig.place.imports_firmware or campaign.duration_s >= MIN_SIMULATED_NEWS_S
        with (
            LiveProgress() as progress,
            announce_interrupt(HEALING_NOTICE, progress),
        ):
            result = self._run_functions[name](
                self._rig,
                seed,
                options.folder,
                progress=progress,
                firmware=options.firmware,
                trust_switches=options.trust_switches,
                force=options.force,
                on_news=partial(self._news.show, progress.print_above, campaign, seed) if has_news else None,
                stop_at_violation=options.stop_at_violation,
                resume=options.resume,
                afresh=options.afresh,
            )
            self._news.withdraw_alarms(progress.print_above, campaign, seed, result.document)
        self._expectations.add_run(name, campaign.expects, result.document)
        return result

    # Reporting.

    def report(self) -> int:
        """Prints the verdict of a single run, notifies if that is due, and returns the exit code."""
        options = self._options
        if (result := self._single_result) is not None:
            campaign = self._campaigns[options.campaign[0]]
            print_result(options.as_json, result.document, partial(print_run_result, result, campaign))
        exit_code, missed = self._exit_code, ""
        if options.require_expected:
            exit_code, missed = self._expectations.choose_exit_code(self._rows), self._expectations.describe_missed()
        self._news.wait_for_notification()
        if exit_code:
            self._notify(exit_code, missed)
        return exit_code

    def _notify_of_error(self, name: str, seed: int, error: UsageError | RigError) -> None:
        self._rows = [series.failed_run_row(name, seed, error)]
        self._notify(EXIT_RIG_FAILURE if isinstance(error, RigError) else EXIT_USAGE)

    def _notify(self, exit_code: int, missed: str = "") -> None:
        options = self._options
        if options.notify is not None:
            series.run_notify_command(
                options.notify, exit_code, self._rows, self.runs_folder, as_json=options.as_json, missed=missed
            )


def _needs_virtual_boards(campaign: Campaign) -> bool:
    """Whether it brings a program or brokers of its own, which real boards would not get."""
    return bool(campaign.sites) or PlanPart.of(campaign.subject).needs_virtual_boards


def print_run_result(result: RunResult, campaign: Campaign | None = None) -> None:
    """Prints the verdict with its reasons, the report's path, and the commands that may come next.

    campaign: if it expects a violation, also prints whether that occurred. The verdict and exit code are unaffected.
    """
    from ..checkers.expected_violations import describe_outcomes, find_expected_violations

    expected = find_expected_violations(campaign.expects if campaign else (), result.document["checks"])
    print_verdict(result.document, result.folder, list(describe_outcomes(expected)))
