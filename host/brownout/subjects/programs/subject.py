"""The subject of a campaign with [program]: each board runs the user's program in place of protocols."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ...config.campaign.file import MAX_MAELSTROM_NODES, MAX_VOTERS, Campaign, parse_replica_campaign
from ...config.faults import kinds
from ...errors import UsageError
from ...util.toml_writer import format_table
from ..protocols.subject import Replicas
from .code_files import list_code_files
from .command import BACKENDS_BY_LINE_PROTOCOL, MAELSTROM, PROGRAM_KEYS, Program, read_program
from .maelstrom import OPERATION_FORMATS
from .protocol import PROGRAM, program_options, register_program_protocol

if TYPE_CHECKING:
    from ...checkers.analysis.run import Run
    from ...checkers.evidence import Findings
    from ...config.campaign.planner import Plan
    from ...config.rig.file import Rig
    from ...execution.clients import Workload
    from ...labs.kinds import RunSetup
    from ...util.toml_reader import TomlTable

# A program that speaks JSON lines is told the time, by a number that never wraps.
LINES_FAULTS = tuple(kind for kind in kinds.KINDS if kind != kinds.UPTIME)
# Faults that can be applied to a Maelstrom node from outside.
MAELSTROM_FAULTS = (
    *("cut", "cycle", "power_flap", "blackout", "reset", "wipe", "pause"),
    *("isolate", "split", "one_way", "loss", "delay", "bandwidth", "link_flap", "broker_kill", "broker_stall"),
    *("drop", "hold", "duplicate"),
)


class Programs(Replicas):
    keys = PROGRAM_KEYS
    runs_in_this_process = False
    needs_virtual_boards = True
    stores_by_itself = True
    has_message_bodies = True
    has_transcript = True
    crash_prefix = "{board}:"

    def __init__(self, settings: Program | Mapping[str, Any]) -> None:
        super().__init__(settings)
        self.program = settings if isinstance(settings, Program) else Program.from_json(settings)
        self._is_maelstrom = self.program.speaks == MAELSTROM
        self.fault_kinds = MAELSTROM_FAULTS if self._is_maelstrom else LINES_FAULTS
        if self._is_maelstrom:
            self.why_not_simulated = "its boards ran Maelstrom nodes, which run only in real time"
            self.counts_messages_of_load = True

    @property
    def plan_fields(self) -> dict[str, Any]:
        return {"program": self.program}

    @classmethod
    def parse_campaign(cls, document: TomlTable) -> Campaign:
        campaign_table = document.get_table("campaign")
        program = read_program(document.get_table("program"))
        if "protocols" in campaign_table:
            raise campaign_table.make_error("protocols", "cannot be combined with [program]", "one of the two")
        register_program_protocol(program)
        max_voters = MAX_MAELSTROM_NODES if program.speaks == MAELSTROM else MAX_VOTERS
        return replace(parse_replica_campaign(document, (PROGRAM,), max_voters), program=program)

    def format_tables(self, campaign: Campaign) -> list[str]:
        from ...config.campaign.toml_format import format_replica_tables

        values = {**asdict(self.program), "operations": self.program.operations or None}
        return format_replica_tables(campaign, format_table("[program]", values))

    def list_own_files(self) -> list[Path]:
        """Its code, and what its command names."""
        folder = Path(self.program.folder)
        arguments = (folder / argument for argument in self.program.run[1:])
        return [Path(self.program.executable or ""), *arguments, *list_code_files(folder).paths]

    def list_study_warnings(self) -> list[str]:
        if list_code_files(Path(self.program.folder)).has_subfolders:
            return []
        return [
            f"{self.program.folder} holds too much to watch, so a change to code in its subfolders will not repeat the"
            " runs; give the program a folder of its own"
        ]

    def require_rig(self, campaign: Campaign, rig: Rig) -> None:
        line_protocol, model = self.program.speaks, campaign.workload.model
        if rig.rung not in BACKENDS_BY_LINE_PROTOCOL[line_protocol] or not rig.place.creates_boards:
            raise UsageError(
                f"{rig.source}: a program that speaks {line_protocol!r} runs with --rig"
                f" {' or '.join(BACKENDS_BY_LINE_PROTOCOL[line_protocol])}"
            )
        if self._is_maelstrom and model and model not in OPERATION_FORMATS:
            allowed = ", ".join(OPERATION_FORMATS)
            raise UsageError(
                f"{campaign.source}: workload.model: {model!r} is not a Maelstrom model; allowed: {allowed}"
            )

    def load_code(self) -> None:
        register_program_protocol(self.program)

    def board_options(self, plan: Plan) -> dict[str, dict[str, int]]:
        return program_options(self.program, shows_clock=any(fault.kind in kinds.CLOCK_KINDS for fault in plan.faults))

    def create_testbed(self, rig: Rig, setup: RunSetup) -> Any:
        """In the simulator a program is a protocol like any other. Virtual boards are its processes."""
        if rig.place.imports_firmware:
            return super().create_testbed(rig, setup)
        from ...labs.virtual.lines import JsonLinesTestbed
        from ...labs.virtual.maelstrom import MaelstromTestbed

        testbed_class = MaelstromTestbed if self._is_maelstrom else JsonLinesTestbed
        return testbed_class(self.program, setup.plan, rig, setup.directory)

    def choose_clients(self) -> type[Workload]:
        from ...execution.program_clients import ChunkedReplyWorkload, JsonWorkload

        return JsonWorkload if self._is_maelstrom else ChunkedReplyWorkload

    def list_digest_protocols(self, protocols: Sequence[str]) -> Sequence[str]:
        return super().list_digest_protocols(protocols) if self.program.same is False else protocols

    def report_void_faults(self, run: Run, findings: Findings) -> list[str]:
        from .side_channels import report_side_channel

        return report_side_channel(run, findings)


SUBJECT = Programs
