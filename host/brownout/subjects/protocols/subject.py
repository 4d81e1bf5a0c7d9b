"""The default subject: Brownout's firmware, with shipped protocols or the user's own."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from ...config.campaign.check_table import CheckRow, list_replica_rows
from ...config.campaign.file import Campaign, parse_replica_campaign
from ...util.plurals import format_count
from ..interface import Subject
from .registry import protocols_reporting_digests

if TYPE_CHECKING:
    from ...config.campaign.planner import Plan
    from ...config.rig.file import Rig
    from ...execution.base_session import BaseSession
    from ...execution.clients import Workload
    from ...labs.kinds import RunSetup
    from ...util.toml_reader import TomlTable


class Replicas(Subject):
    is_flashed = True
    runs_in_this_process = True
    has_examination = True
    can_slow_down = True
    reports_state = True
    crash_prefix = "the firmware of {board} ended with"

    @classmethod
    def parse_campaign(cls, document: TomlTable) -> Campaign:
        return parse_replica_campaign(document)

    def format_tables(self, campaign: Campaign) -> list[str]:
        from ...config.campaign.toml_format import format_replica_tables

        return format_replica_tables(campaign)

    def describe_boards(self, campaign: Campaign) -> str:
        return (
            f"{format_count(campaign.voters, 'voter')}, {format_count(campaign.learners, 'learner')},"
            f" {campaign.serial_only} of them on serial only; "
            f"{campaign.duration_s:g} s; protocols {', '.join(campaign.protocols)}"
        )

    def validate_plan(self, plan: Plan, rig: Rig, *, trust_switches: bool) -> None:
        from ...labs.kinds import lab_kind_for

        lab_kind_for(rig).validate_plan(plan, trust_switches=trust_switches)

    def choose_session(self, campaign: Campaign, run_campaign: Callable[..., object]) -> Callable[..., BaseSession]:
        from ...execution.session import RunSession

        return RunSession

    def create_testbed(self, rig: Rig, setup: RunSetup) -> Any:
        from ...labs.kinds import lab_kind_for

        return lab_kind_for(rig).create_testbed(setup)

    def choose_clients(self) -> type[Workload]:
        from ...execution.clients import Workload

        return Workload

    def list_digest_protocols(self, protocols: Sequence[str]) -> Sequence[str]:
        return protocols_reporting_digests(protocols)

    def list_checks(self, plan: Mapping[str, Any], manifest: Mapping[str, Any]) -> list[CheckRow]:
        return list_replica_rows(manifest)


SUBJECT = Replicas
