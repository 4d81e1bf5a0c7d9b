"""What users' own firmware needs of a lab, in the lab's terms."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ....config.campaign.shared_state import pick_for_board
from ....config.campaign.under_test import TOPIC, UnderTest
from ....config.rig.file import PlannedBoard, Rig
from ....config.rig.health_checks import RUNNING_SIGN
from ....contracts import Progress
from ....labs.lab import ForeignBoards, LabSetup
from ....labs.virtual import VirtualSpec

PARTITION_KINDS = ("split", "one_way")


def runs_projects(rig: Rig) -> bool:
    """Whether its boards are virtual or simulated MicroPython boards, whose radios and clocks belong to the lab."""
    return rig.place.imports_firmware or (isinstance(rig.place, VirtualSpec) and rig.place.command is None)


def list_quiet_boards(under_test: UnderTest, boards: Sequence[str]) -> list[str]:
    """Those whose only sign of work is that their program runs."""
    return [board for board in boards if under_test.health_checks(board)["works"] == RUNNING_SIGN]


def describe_project(under_test: UnderTest, boards: Sequence[str]) -> dict[str, Any]:
    """What virtual boards run, as fields of LabOptions."""
    project = {name: getattr(under_test, name) for name in ("program", "library", "board", "files")}
    has_settings = under_test.heap_kib or under_test.own_networks or under_test.web_answer
    if under_test.programs or under_test.board_files or has_settings:
        project["roles"] = {board: _describe_role(under_test, board) for board in boards}
    expressions = [
        (key, sign.expression, re.findall(r"[^\W\d]\w*", sign.expression))  # with the names that it may use
        for key, sign in under_test.state_signs.items()
        if sign.expression
    ]
    quiet_boards = list_quiet_boards(under_test, boards)
    if expressions or quiet_boards or any(entry.pin is not None for entry in under_test.inputs):
        project["watched"] = {"expressions": expressions, "quiet_boards": quiet_boards}
    return project


def _describe_role(under_test: UnderTest, board: str) -> dict[str, Any]:
    texts = {name: pick_for_board(by_board, board) for name, by_board in under_test.board_files.items()}
    files = {name: text for name, text in texts.items() if text is not None}
    return {
        "program": under_test.program_for_board(board),
        "files": files,
        "heap_kib": under_test.heap_kib,
        "own_networks": under_test.own_networks,
        "web_answer": under_test.web_answer,
    }


def build_lab_setup(
    under_test: UnderTest, directory: Path, boards: Sequence[PlannedBoard], seed: int, progress: Progress
) -> LabSetup:
    identities = {board.name: under_test.board_overrides(board.name) for board in boards}
    broker_users = frozenset(
        name
        for name, identity in identities.items()
        if identity.client_id
        or any(kind == TOPIC for kind, _text in under_test.health_checks(name).values())
        or any(sign.topic for sign in under_test.state_signs.values())
    )
    foreign = ForeignBoards(
        identities,
        broker_users,
        certificate=under_test.certificate,
        key=under_test.key,
        project=describe_project(under_test, [*identities]),
        is_short_lived=bool(under_test.only),
    )
    return LabSetup(directory, boards, seed, {}, None, progress, foreign)
