"""How servers are started, loaded and cleaned up. What needs Linux is imported late, since `heal` runs anywhere."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

from ...config.campaign.file import Campaign
from ...config.campaign.planner import Plan
from ...config.campaign.slow_boots import restarts_boards
from ...config.rig.file import Rig
from ...execution.base_session import BaseSession
from ...execution.load.wire import WireFormat
from ...execution.replica_testbed import ReplicaTestbed
from ...execution.session import ClientsPart
from ...labs.kinds import RunSetup, lab_kind_for
from ...labs.run_part import RunPart
from .subject import CUT_KINDS, LINK_KINDS, Servers


class ServerRun(Servers, RunPart, ClientsPart):
    def validate_plan(self, plan: Plan, rig: Rig, *, trust_switches: bool) -> None:
        lab_kind = lab_kind_for(rig)  # which refuses other systems than Linux
        if rig.computers:
            cuts = tuple(fault for fault in plan.faults if fault.kind in CUT_KINDS)  # no other fault needs an outlet
            lab_kind.validate_plan(replace(plan, faults=cuts), trust_switches=trust_switches)
        else:
            from .namespaces import require_tools

            require_tools()

    def choose_session(self, campaign: Campaign, run_campaign: Callable[..., object]) -> Callable[..., BaseSession]:
        from .session import ServerSession

        return ServerSession

    def create_testbed(self, rig: Rig, setup: RunSetup) -> ReplicaTestbed:
        from .machines import Machines
        from .namespaces import Namespaces
        from .pis import Pis
        from .testbed import ServerTestbed

        machines: Machines
        if rig.computers:
            has_link_faults = any(fault.kind in LINK_KINDS for fault in setup.plan.faults)
            machines = Pis(rig, f"the run in {setup.directory}", setup.progress, has_link_faults, setup.awaits_resume)
        else:
            machines = Namespaces(setup.directory / "lab")
        return ServerTestbed(self.server, machines, rig, setup, self.fault_support(rig))

    def may_not_survive_restart(self, plan: Plan) -> bool:
        return not any(map(restarts_boards, plan.faults))

    def choose_wire_format(self) -> type[WireFormat]:
        from .load import ServerWireFormat

        return ServerWireFormat

    def list_digest_protocols(self, protocols: Sequence[str]) -> Sequence[str]:
        return ()

    def heal_run(self, rig: Rig, folder: Path) -> list[str]:
        """The runner removes that folder next."""
        return ["the servers' data in lab/ removed; their logs stay"] if (folder / "lab").exists() else []

    @classmethod
    def heal_rig(cls, rig: Rig) -> list[str]:
        if not rig.computers:
            return []
        from .pis import remove_servers

        return remove_servers(rig)


SUBJECT = ServerRun
