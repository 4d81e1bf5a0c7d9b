"""The subject of a campaign with [under_test]: firmware as it is, judged by what it shows outside."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any

from ...config.campaign.check_table import ALWAYS, RUN_HEALTH_ROWS, CheckRow, ChecksPart, Holds, Needs
from ...config.campaign.file import Campaign, CampaignPart
from ...config.campaign.plan_part import PlanPart
from ...config.campaign.under_test import UNDER_TEST_KEYS, UnderTest, is_index_url, is_project
from ...config.faults.kinds import WIRED_FAULTS, WORLD_KINDS
from ...config.faults.outage_kinds import group_into_outages, name_outage
from ...config.rig.file import Rig
from ...config.rig.wired import PROMPT_KINDS
from ...contracts import Support
from ...errors import UsageError
from ...history.stored_plan import StoredPlan
from ...subject_table import Subject
from ...util.plurals import format_count
from ...util.toml_reader import TomlTable
from .campaign_file import format_under_test, parse_outage_campaign
from .serving.operations import register_operations
from .virtual_only import without_virtual_keys, without_virtual_outages

PREINSTALLED_FIRMWARE = "preinstalled"  # its name, if the boards had it before the run
CHECK_NAMES = (
    *("comes_back", "remembers", "reconnects", "works_alone"),
    *("reset_reasons", "still_listens", "presence", "retained_commands"),
)
KEY_BY_OPTIONAL_CHECK = {"agreement": "state", "one_leader": "leads", "power_cuts": "search_s"}
SIMULATED_ONLY_FOR_PROJECTS = ("broker_off", "broker_refuse", "broker_drop", "retained_command", "uptime", *WORLD_KINDS)


def _explain_need_for_real_time(values: Mapping[str, Any]) -> str:
    """values: those of [under_test]. Returns an empty text if the simulator can run it."""
    if not is_project(str(values.get("program") or "")):
        return "its firmware cannot be simulated, since it is no MicroPython project in `program`"
    return "its boards use TLS, which cannot be simulated" if values.get("certificate") else ""


class OwnFirmware(Subject, CampaignPart, PlanPart, ChecksPart):
    keys = UNDER_TEST_KEYS
    why_not_replayed = "your own firmware records nothing to replay; with --rig sim, the same seed gives the same run"
    has_device_proxy = True
    unused_sim_keys = ("serial_ms", "connect_ms", "work_ms", "program_ms", "erase_ms")
    has_wall_clocks = True
    why_judged_at_end = "a test of your own firmware is judged at its end; `stop_after_misses` stops it early"
    is_seen_from_outside = True

    def __init__(self, settings: UnderTest | Mapping[str, Any]) -> None:
        super().__init__(settings)
        self._values = vars(settings) if isinstance(settings, UnderTest) else settings
        self.has_clients = bool(self._values.get("requests"))
        self.needs_virtual_boards = bool(self._values.get("program"))
        self.firmware_name = Path(self._values.get("program") or "").name or PREINSTALLED_FIRMWARE
        self.why_not_simulated = _explain_need_for_real_time(self._values)

    @cached_property
    def under_test(self) -> UnderTest:
        return self.settings if isinstance(self.settings, UnderTest) else UnderTest.from_json(self._values)

    def plan_fields(self) -> Mapping[str, object]:
        return {"under_test": self.under_test}

    @classmethod
    def parse_campaign(cls, document: TomlTable) -> Campaign:
        return parse_outage_campaign(document)

    def format_table(self) -> str:
        return format_under_test(self.under_test)

    def describe_boards(self, campaign: Campaign) -> str:
        kind, text = self.under_test.works
        return (
            f"{format_count(campaign.boards, 'unmodified board')}; this {kind} shows that they work: {text};"
            f" {campaign.duration_s:g} s"
        )

    def with_other_duration(self, campaign: Campaign) -> Campaign:
        """A duration is that of a single timeline, so there are no trials."""
        return replace(campaign, under_test=replace(self.under_test, by_kind=False))

    def with_paths_from(self, campaign: Campaign, folder: Path) -> Campaign:
        def relative(text: str) -> str:
            return os.path.relpath(text, folder.resolve()) if text and not is_index_url(text) else text

        paths: dict[str, Any] = {
            name: relative(self._values[name]) for name in ("program", "library", "certificate", "key")
        }
        paths["programs"] = {board: relative(text) for board, text in self.under_test.programs.items()}
        return replace(campaign, under_test=replace(self.under_test, **paths))

    def for_study(self, campaign: Campaign) -> Campaign:
        """Figures are measured on a single timeline, so the outages come one after the other."""
        if not self.under_test.by_kind:
            return campaign
        kinds = self.under_test.chosen_kinds
        outages = [one for one in group_into_outages(campaign.faults) if not kinds or name_outage(one) in kinds]
        if not outages:
            raise UsageError(f"{campaign.source} has no outage {self.under_test.only!r}")
        under_test = replace(self.under_test, by_kind=False, only="", labs=0)
        return replace(campaign, under_test=under_test, faults=tuple(fault for outage in outages for fault in outage))

    def list_own_files(self) -> list[Path]:
        paths = map(Path, self.under_test.all_programs)
        return [file for path in paths for file in (path, *sorted(path.rglob("*.*py")))]

    def fault_support(self, rig: Rig) -> Mapping[str, Support]:
        if rig.place.is_wired:  # only Brownout's firmware opens its journal
            absent_kinds = ("bitrot",) if "wipe" in rig.place.jig else PROMPT_KINDS
            return {**rig.support, **dict.fromkeys(absent_kinds, Support.ABSENT)}
        if rig.place.is_serial_only:
            return {kind: support if kind in WIRED_FAULTS else Support.ABSENT for kind, support in rig.support.items()}
        if rig.place.imports_firmware:
            return {**rig.support, **dict.fromkeys(SIMULATED_ONLY_FOR_PROJECTS, Support.INJECTED)}
        return rig.support

    def require_rig(self, campaign: Campaign, rig: Rig) -> None:
        if not rig.place.imports_firmware:
            return
        if self.why_not_simulated:
            raise UsageError(
                f"campaign {campaign.name!r}: {self.why_not_simulated}; use --rig virtual, a rig file, or --rig chip"
                " for an image for the RP2040"
            )
        if sys.platform != "linux":
            raise UsageError("simulated boards that run a MicroPython project need Linux, or WSL on Windows")

    def without_impossible_parts(self, campaign: Campaign, rig: Rig, notes: list[str]) -> Campaign:
        """A campaign of `new outage` has every kind of outage that the simulator knows, and each stands by itself."""
        if rig.place.creates_boards:
            return campaign
        if self.under_test.skip_virtual:
            campaign = without_virtual_keys(campaign, notes)
        if self.under_test.skip_virtual or (self.under_test.by_kind and self.under_test.program):
            campaign = without_virtual_outages(campaign, self.fault_support(rig), notes)
        return campaign

    def with_chosen_boards(self, campaign: Campaign, rig: Rig, board_names: Sequence[str]) -> Campaign:
        return replace(campaign, under_test=self.under_test.with_rig_settings(board_names, rig.boards, campaign.source))

    def load_code(self, model: str | None) -> None:
        if self.has_clients:
            register_operations(self.under_test.requests, model)

    def explain_unknown_leader(self, campaign: Campaign) -> tuple[str, str]:
        return "faults cannot select the leader of your own firmware", "boards by name, or other selectors"

    def explain_missing_observations(self, protocols: Sequence[str]) -> str:
        return "" if self.under_test.is_observed else "[under_test] has neither `observe` nor `state`"

    def list_checks(self, plan: StoredPlan) -> list[CheckRow]:
        names = (*CHECK_NAMES, *(name for name, key in KEY_BY_OPTIONAL_CHECK.items() if self._values.get(key)))
        rows = (
            CheckRow(name, ALWAYS, Holds.AT_END, Needs.EVERYTHING, f"{__package__}.checks.{name}") for name in names
        )
        shared_rows = super().list_checks(plan) if self.has_clients else ()
        client_rows = [row for row in shared_rows if row not in RUN_HEALTH_ROWS]
        return [*RUN_HEALTH_ROWS, *rows, *client_rows]


SUBJECT = OwnFirmware
