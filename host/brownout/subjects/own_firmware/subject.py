"""The subject of a campaign with [under_test]: firmware as it is, judged by what it shows outside."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ...config.campaign.check_table import ALWAYS, RUN_HEALTH_ROWS, CheckRow, Holds, Needs
from ...config.campaign.under_test import UNDER_TEST_KEYS, UnderTest
from ...config.rig.wired import PROMPT_KINDS
from ...contracts import Support
from ...errors import UsageError
from ...history.folder import MANIFEST, TRIALS_KEY, RunFolder, read_json_object
from ...util.plurals import format_count
from ..interface import Subject
from .campaign_file import format_under_test, parse_outage_campaign
from .faults import WIRED_FAULTS

if TYPE_CHECKING:
    from ...checkers.analysis.run import Run
    from ...config.campaign.file import Campaign
    from ...config.campaign.planner import Plan
    from ...config.rig.file import Rig
    from ...execution.base_session import BaseSession
    from ...history.types import Check
    from ...labs.kinds import RunSetup
    from ...util.toml_reader import TomlTable

PREINSTALLED_FIRMWARE = "preinstalled"  # its name, if the boards had it before the run
CHECK_NAMES = (
    *("comes_back", "remembers", "reconnects", "works_alone"),
    *("reset_reasons", "still_listens", "presence", "retained_commands"),
)


class OwnFirmware(Subject):
    keys = UNDER_TEST_KEYS
    why_not_simulated = "its boards ran third-party firmware, which cannot be simulated"
    has_device_proxy = True
    has_clients = False
    why_judged_at_end = "a test of your own firmware is judged at its end; `stop_after_misses` stops it early"
    lists_every_finding = True
    crashes_show_on_console = True
    crash_prefix = "the firmware of {board} ended with"

    def __init__(self, settings: UnderTest | Mapping[str, Any]) -> None:
        super().__init__(settings)
        self._values = vars(settings) if isinstance(settings, UnderTest) else settings
        self.needs_virtual_boards = bool(self._values.get("program"))
        self.firmware_name = Path(self._values.get("program") or "").name or PREINSTALLED_FIRMWARE

    @cached_property
    def under_test(self) -> UnderTest:
        return self.settings if isinstance(self.settings, UnderTest) else UnderTest.from_json(self.settings)

    @property
    def plan_fields(self) -> dict[str, Any]:
        return {"under_test": self.under_test}

    @classmethod
    def parse_campaign(cls, document: TomlTable) -> Campaign:
        return parse_outage_campaign(document)

    def format_tables(self, campaign: Campaign) -> list[str]:
        return [format_under_test(self.under_test)]

    def describe_boards(self, campaign: Campaign) -> str:
        kind, text = self.under_test.works
        return (
            f"{format_count(campaign.boards, 'unmodified board')}; this {kind} shows that they work: {text};"
            f" {campaign.duration_s:g} s"
        )

    def with_other_duration(self, campaign: Campaign) -> Campaign:
        """A duration is that of a single timeline, so there are no trials."""
        return replace(campaign, under_test=replace(self.under_test, by_kind=False))

    def list_own_files(self) -> list[Path]:
        path = Path(self.under_test.program)
        return [path, *sorted(path.rglob("*.*py"))] if self.under_test.program else []

    def fault_support(self, rig: Rig) -> Mapping[str, Support]:
        if rig.place.is_wired:  # only Brownout's firmware opens its journal
            absent_kinds = ("bitrot",) if "wipe" in rig.place.jig else PROMPT_KINDS
            return {**rig.support, **dict.fromkeys(absent_kinds, Support.ABSENT)}
        if rig.place.is_serial_only:
            return {kind: support if kind in WIRED_FAULTS else Support.ABSENT for kind, support in rig.support.items()}
        return rig.support

    def require_rig(self, campaign: Campaign, rig: Rig) -> None:
        if rig.place.imports_firmware:
            raise UsageError(
                f"{rig.source}: simulated boards run only Brownout's own firmware; for campaign {campaign.name!r},"
                " --rig virtual runs programs for MicroPython, and --rig chip any image for the RP2040"
            )

    def list_missing_software(self, rig: Rig) -> list[str]:
        if self.under_test.program and not rig.place.creates_boards:
            return ["its example firmware on the boards (`brownout new outage` tests yours)"]
        return []

    def with_chosen_boards(self, campaign: Campaign, rig: Rig, board_names: Sequence[str]) -> Campaign:
        return replace(campaign, under_test=self.under_test.with_rig_settings(board_names, rig.boards, campaign.source))

    def validate_plan(self, plan: Plan, rig: Rig, *, trust_switches: bool) -> None:
        from ...labs.outage import require_rig_support

        require_rig_support(plan, rig, trust_switches=trust_switches)

    def choose_session(self, campaign: Campaign, run_campaign: Callable[..., object]) -> Callable[..., BaseSession]:
        from ...labs.outage.session import OutageSession
        from ...labs.outage.trials import TrialsSession, split_into_trials

        if self.under_test.by_kind:
            return partial(TrialsSession, split_into_trials(campaign), run_campaign)
        return OutageSession

    def create_testbed(self, rig: Rig, setup: RunSetup) -> Any:
        from ...labs.outage import create_testbed

        return create_testbed(setup.plan, rig, setup.directory, setup.progress)

    def finish_run(self, rig: Rig, setup: RunSetup) -> bool:
        """Makes the search of `search_s`, and adds its summary to the manifest."""
        if not self.under_test.search_s:
            return False
        from ...checkers.outage.power_cuts import MANIFEST_KEY
        from .power_cut_search import search_in_campaign

        folder = setup.directory
        summary = search_in_campaign(setup.plan, rig, folder, setup.progress)
        RunFolder(folder).write_manifest({**read_json_object(folder, MANIFEST), MANIFEST_KEY: summary})
        return summary.get("ended") == "interrupted"

    def list_checks(self, plan: Mapping[str, Any], manifest: Mapping[str, Any]) -> list[CheckRow]:
        names = (*CHECK_NAMES, "power_cuts") if self._values.get("search_s") else CHECK_NAMES
        rows = (CheckRow(name, ALWAYS, Holds.AT_END, Needs.EVERYTHING, f"outage.{name}") for name in names)
        return [*RUN_HEALTH_ROWS, *rows]

    def judge(self, run: Run) -> dict[str, Any] | None:
        """Combines the verdicts of its trials, if the kinds of outage were runs of their own."""
        if TRIALS_KEY not in run.history.manifest:
            return None
        from ...checkers import build_verdict, check_history
        from ...checkers.outage import power_cuts, provisions, trial_verdicts

        trials = trial_verdicts.TrialVerdicts(run.history, check_history)
        checks = trials.checks + ([power_cuts.check(run)] if self.under_test.search_s else [])
        document = build_verdict(run.history, checks, run)
        return document | {
            "first": trials.first or document["first"],
            "outages": trials.rows,
            "provisions": provisions.build_provision_rows(checks, trials.rows),
        }

    def add_to_verdict(self, document: dict[str, Any], run: Run, checks: list[Check]) -> None:
        from ...checkers.outage import kind_results, provisions

        document["outages"] = kind_results.summarise_outages(run, checks)
        document["provisions"] = provisions.build_provision_rows(checks, document["outages"])

    def render_report(self, folder: Path, verdict: dict[str, Any]) -> str | None:
        from .report import render_outage_report

        return render_outage_report(folder, verdict) if "provisions" in verdict else None

    def create_live_section(self, plan: Mapping[str, Any]) -> Any:
        from .live_status import FirmwareStatus

        return FirmwareStatus(plan)


SUBJECT = OwnFirmware
