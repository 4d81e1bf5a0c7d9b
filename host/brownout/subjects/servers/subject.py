"""The subject of a campaign with [server]: each board runs a server that somebody else wrote."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from ...config.campaign.check_table import ALWAYS, CheckRow, ChecksPart, Holds, Needs, RunFacts
from ...config.campaign.file import Campaign, CampaignPart
from ...config.campaign.plan_part import PlanPart
from ...config.rig.file import Rig
from ...contracts import Support
from ...errors import UsageError
from ...history.stored_plan import StoredPlan
from ...subject_table import Subject
from ...util.plurals import format_count
from ...util.toml_reader import TomlTable
from ...util.toml_writer import format_table
from .campaign import SEQUENTIAL, SERVER_KEYS, WEAK_LEVELS, ServerTable, parse_server_campaign, register_operations
from .manifest_keys import SHARES_WRITES_KEY

CUT_KINDS = ("cut", "cycle", "power_flap", "blackout")
PROCESS_KINDS = ("reset", "pause")
LINK_KINDS = ("isolate", "split", "one_way", "loss")
CHECKS_OF_ONE_COPY = ("durability", "linearizability")  # a store whose reads may be stale promises neither


def _has_tried_writers(facts: RunFacts) -> bool:
    """Earlier releases did not find out which boards take writes, so it is unknown what each of those owed."""
    return not facts.manifest or SHARES_WRITES_KEY in facts.manifest


class Servers(Subject, CampaignPart, PlanPart, ChecksPart):
    keys = SERVER_KEYS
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

    def format_table(self) -> str:
        """It names the folder of the files, since the campaign may be saved in any folder."""
        return format_table("[server]", SERVER_KEYS.values_of(self.server))

    def with_paths_from(self, campaign: Campaign, folder: Path) -> Campaign:
        table = {**campaign.subject_tables["server"], "folder": os.path.relpath(self.server.folder, folder.resolve())}
        return replace(campaign, subject_tables={"server": table})

    def describe_boards(self, campaign: Campaign) -> str:
        boards = format_count(campaign.boards, "board")
        return f"{boards}; {campaign.duration_s:g} s; server {self.server.start}, client {self.server.client}"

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

    def explain_unknown_leader(self, campaign: Campaign) -> tuple[str, str] | None:
        if self.server.leader:
            return None
        return (
            "the proposer is unknown",
            "other selectors, or `leader` in [server], which names a function of the client",
        )

    def load_code(self, model: str | None) -> None:
        register_operations()

    def list_checks(self, plan: StoredPlan) -> list[CheckRow]:
        rows = super().list_checks(plan)
        own_rows = [CheckRow("service", _has_tried_writers, Holds.IF_COMPLETE, module=f"{__package__}.check_service")]
        if not plan.workload.model:  # which has a check of its own
            is_weak = plan.workload.consistency in WEAK_LEVELS
            rows = [row for row in rows if not (is_weak and row.name in CHECKS_OF_ONE_COPY)]
            names = ["final_values", "sequential"] if plan.workload.consistency == SEQUENTIAL else ["final_values"]
            needs = Needs.OPERATIONS if is_weak else Needs.PIECE
            own_rows += [CheckRow(name, ALWAYS, Holds.AT_END, needs, f"{__package__}.check_{name}") for name in names]
        place = next(index for index, row in enumerate(rows) if row.name == "examination")
        return [*rows[:place], *own_rows, *rows[place:]]


SUBJECT = Servers
