"""The subject of a campaign with [program]: each board runs the user's program in place of protocols."""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from ...config.campaign.check_table import ChecksPart
from ...config.campaign.file import MAX_MAELSTROM_NODES, MAX_VOTERS, Campaign, CampaignPart, parse_replica_campaign
from ...config.campaign.plan_part import PlanPart
from ...config.faults import kinds
from ...config.rig.file import Rig
from ...contracts import Support
from ...errors import UsageError
from ...protocols.programs.command import BACKENDS_BY_LINE_PROTOCOL, MAELSTROM, PROGRAM_KEYS, Program, read_program
from ...protocols.programs.maelstrom import OPERATION_FORMATS
from ...protocols.programs.protocol import PROGRAM, program_options, register_program_protocol
from ...subject_table import Subject
from ...util.toml_reader import TomlTable
from ...util.toml_writer import format_table
from .code_files import list_code_files
from .data_files import watch_data_files

# A program that speaks JSON lines is told the time, by a number that never wraps.
LINES_FAULTS = tuple(kind for kind in kinds.KINDS if kind != kinds.UPTIME)
# Faults that can be applied to a Maelstrom node from outside.
MAELSTROM_FAULTS = (
    *("cut", "cycle", "power_flap", "blackout", "reset", "wipe", "pause"),
    *("isolate", "split", "one_way", "loss", "delay", "bandwidth", "link_flap", "broker_kill", "broker_stall"),
    *("drop", "hold", "duplicate"),
)


class Programs(Subject, CampaignPart, PlanPart, ChecksPart):
    keys = PROGRAM_KEYS
    reports_state = True
    can_slow_down = True
    needs_virtual_boards = True
    stores_by_itself = True
    has_message_bodies = True
    has_transcript = True

    def __init__(self, settings: Program | Mapping[str, Any]) -> None:
        super().__init__(settings)
        self.program = settings if isinstance(settings, Program) else Program.from_json(settings)
        self._is_maelstrom = self.program.speaks == MAELSTROM
        if self._is_maelstrom:
            self.why_not_simulated = "its boards ran Maelstrom nodes, which run only in real time"
            self.counts_messages_of_load = True

    def plan_fields(self) -> Mapping[str, object]:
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

    def format_table(self) -> str:
        values = {**asdict(self.program), "operations": self.program.operations or None}
        values["only_leader_answers"] = self.program.only_leader_answers or None
        values["declare"] = {name: declaration.to_table() for name, declaration in self.program.declare} or None
        return format_table("[program]", values)

    def with_paths_from(self, campaign: Campaign, folder: Path) -> Campaign:
        def shorten(word: str) -> str:
            is_own_file = word.startswith(f"{self.program.folder}{os.sep}") and Path(word).is_file()
            return f"./{os.path.relpath(word, self.program.folder)}" if is_own_file else word

        run = tuple(map(shorten, self.program.run))
        relative_folder = os.path.relpath(self.program.folder, folder.resolve())
        return replace(campaign, program=replace(self.program, run=run, folder=relative_folder))

    def list_own_files(self) -> list[Path]:
        """Its code, and what its command names."""
        folder = Path(self.program.folder)
        arguments = (folder / argument for argument in self.program.run[1:])
        return [Path(self.program.executable or ""), *arguments, *list_code_files(folder).paths]

    def watch_data_files(self) -> AbstractContextManager[set[Path] | None]:
        return watch_data_files(Path(self.program.folder))

    def fault_support(self, rig: Rig) -> Mapping[str, Support]:
        allowed = MAELSTROM_FAULTS if self._is_maelstrom else LINES_FAULTS
        return {kind: support if kind in allowed else Support.ABSENT for kind, support in rig.support.items()}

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

    def explain_missing_observations(self, protocols: Sequence[str]) -> str:
        return ""

    def load_code(self, model: str | None) -> None:
        register_program_protocol(self.program)

    def board_options(self, fault_kinds: Collection[str]) -> dict[str, dict[str, int]]:
        return program_options(self.program, shows_clock=any(kind in kinds.CLOCK_KINDS for kind in fault_kinds))


SUBJECT = Programs
