"""The subject of a campaign with [server]: each board runs a server that somebody else wrote."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from html import escape
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ...config.campaign.check_table import ALWAYS, CheckRow, Holds, Needs, list_replica_rows
from ...consistency.workloads.model import EVENTUAL
from ...contracts import Support
from ...errors import UsageError
from ...util.toml_writer import format_table
from ..interface import Subject
from .campaign import SERVER_KEYS, ServerTable, parse_server_campaign, register_operations
from .catch_up import measure_catch_up

if TYPE_CHECKING:
    from ...checkers.analysis.distribution import Duration
    from ...checkers.analysis.run import Run
    from ...config.campaign.file import Campaign
    from ...config.campaign.planner import Plan
    from ...config.rig.file import Rig
    from ...execution.base_session import BaseSession
    from ...execution.clients import Workload
    from ...history.types import Check
    from ...labs.kinds import RunSetup
    from ...util.toml_reader import TomlTable

CUT_KINDS = ("cut", "cycle", "power_flap", "blackout")
PROCESS_KINDS = ("reset", "pause")
LINK_KINDS = ("isolate", "split", "one_way", "loss")
CHECKS_OF_ONE_COPY = ("durability", "linearizability")  # an eventually consistent store promises neither
PAGE_CACHE_NOTE = (
    "A cut on a virtual board is a SIGKILL, which spares the page cache, so a missing fsync goes unnoticed. To test"
    " that, use brownout power-cuts, or Raspberry Pis."
)


class Servers(Subject):
    keys = SERVER_KEYS
    has_examination = True
    may_serve_reads_alone = True
    firmware_name = "server"
    stores_by_itself = True
    why_not_simulated = "its boards ran servers, which run only in real time"
    why_not_replayed = "it cannot be replayed: its boards ran servers, and no two runs of those are the same"

    def __init__(self, settings: Mapping[str, Any]) -> None:
        super().__init__(settings)
        self.server = ServerTable(**settings)

    # The campaign file.

    @classmethod
    def parse_campaign(cls, document: TomlTable) -> Campaign:
        return parse_server_campaign(document)

    def format_tables(self, campaign: Campaign) -> list[str]:
        """It names the folder of the files, since the campaign may be saved in any folder."""
        from ...config.campaign.toml_format import format_replica_tables

        values = SERVER_KEYS.values_of(self.server)
        return format_replica_tables(campaign, format_table("[server]", values))

    def describe_boards(self, campaign: Campaign) -> str:
        return f"{super().describe_boards(campaign)}; server {self.server.start}, client {self.server.client}"

    def list_own_files(self) -> list[Path]:
        return [self.server.client_path, *(Path(self.server.folder, word) for word in self.server.files)]

    # The plan.

    def fault_support(self, rig: Rig) -> Mapping[str, Support]:
        return {
            **dict.fromkeys(rig.support, Support.ABSENT),
            **{kind: rig.support[kind] for kind in CUT_KINDS},
            **dict.fromkeys(PROCESS_KINDS, Support.PHYSICAL),
            **dict.fromkeys(LINK_KINDS, Support.INJECTED),
        }

    def require_rig(self, campaign: Campaign, rig: Rig) -> None:
        if not (rig.computers or (rig.rung == "virtual" and rig.place.creates_boards)):
            raise UsageError(
                f"{campaign.source}: a server runs only in real time on Linux: use `brownout run` with --rig virtual,"
                f" or with a rig of Raspberry Pis, not {rig.name!r}"
            )

    def with_chosen_boards(self, campaign: Campaign, rig: Rig, board_names: Sequence[str]) -> Campaign:
        if rig.computers and (chips := [name for name in board_names if name not in rig.computers]):
            raise UsageError(
                f"{rig.source}: a server needs a Raspberry Pi, which {chips[0]} is not; try --where raspberry-pi"
            )
        return campaign

    def load_code(self) -> None:
        register_operations()

    # The run.

    def validate_plan(self, plan: Plan, rig: Rig, *, trust_switches: bool) -> None:
        from ...labs.kinds import lab_kind_for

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

    def create_testbed(self, rig: Rig, setup: RunSetup) -> Any:
        from .machines import Machines
        from .namespaces import Namespaces
        from .pis import Pis
        from .testbed import ServerTestbed

        machines: Machines
        if rig.computers:
            has_link_faults = any(fault.kind in LINK_KINDS for fault in setup.plan.faults)
            machines = Pis(rig, f"the run in {setup.directory}", setup.progress, has_link_faults)
        else:
            machines = Namespaces(setup.directory / "lab")
        return ServerTestbed(self.server, machines, rig, setup, self.fault_support(rig))

    def choose_clients(self) -> type[Workload]:
        from .clients import ServerWorkload

        return ServerWorkload

    def heal_run(self, rig: Rig, folder: Path) -> list[str]:
        """The runner removes that folder next."""
        return ["the servers' data in lab/ removed; their logs stay"] if (folder / "lab").exists() else []

    @classmethod
    def heal_rig(cls, rig: Rig) -> list[str]:
        if not rig.computers:
            return []
        from .pis import remove_servers

        return remove_servers(rig)

    # The verdict.

    def list_checks(self, plan: Mapping[str, Any], manifest: Mapping[str, Any]) -> list[CheckRow]:
        rows = list_replica_rows(manifest)
        own_row = CheckRow("final_values", ALWAYS, Holds.AT_END, module=f"{__package__}.check_final_values")
        if plan["workload"].get("consistency") == EVENTUAL:
            rows = [row for row in rows if row.name not in CHECKS_OF_ONE_COPY]
            own_row = replace(own_row, needs=Needs.OPERATIONS)
        place = next(index for index, row in enumerate(rows) if row.name == "examination")
        return [*rows[:place], own_row, *rows[place:]]

    def measure_catch_up(self, run: Run, recovered_ns: int) -> Duration | None:
        return measure_catch_up(run, recovered_ns)

    def add_to_verdict(self, document: dict[str, Any], run: Run, checks: list[Check]) -> None:
        has_cut = any(kind in CUT_KINDS for kind in document["coverage"]["faults"])
        if has_cut and document["rung"] == "virtual":
            document["notes"] = [PAGE_CACHE_NOTE]

    def list_report_sections(self, run: Run, verdict: Mapping[str, Any]) -> list[tuple[str, str]]:
        if "addresses" not in run.history.manifest:  # the servers did not start
            return []
        logs = ", ".join(
            f'<a href="serial/{escape(board)}.log">{escape(board)}</a> ({escape(address)})'
            for board, address in run.history.manifest["addresses"].items()
        )
        html = (
            f"<p>Each board ran <code>{escape(self.server.start)}</code>. Their output: {logs}.</p>"
            f'<p>The client was <code>{escape(self.server.client)}</code>. <a href="clients.log">Its exceptions</a>'
            " count as requests without an answer.</p>"
        )
        return [("Servers", html)]


SUBJECT = Servers
