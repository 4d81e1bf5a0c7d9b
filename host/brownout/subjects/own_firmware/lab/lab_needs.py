"""What users' own firmware needs of a lab, in the lab's terms."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from ....config.campaign.shared_state import pick_for_board
from ....config.campaign.under_test import TOPIC, UnderTest
from ....config.rig.file import PlannedBoard, Rig
from ....config.rig.health_checks import RUNNING_SIGN
from ....contracts import Progress
from ....labs.lab import ForeignBoards, LabSetup
from ....labs.virtual import VirtualSpec
from ..projects.connection import spell_boolean
from .requests import fill_placeholders

PARTITION_KINDS = ("split", "one_way")


def runs_projects(rig: Rig) -> bool:
    """Whether its boards are virtual or simulated MicroPython boards, whose radios and clocks belong to the lab."""
    return rig.place.imports_firmware or (isinstance(rig.place, VirtualSpec) and rig.place.command is None)


def list_quiet_boards(under_test: UnderTest, boards: Sequence[str]) -> list[str]:
    """Those whose only sign of work is that their program runs."""
    return [board for board in boards if under_test.health_checks(board)["works"] == RUNNING_SIGN]


def describe_project(under_test: UnderTest, boards: Sequence[str], *, drives_pins: bool = False) -> dict[str, Any]:
    """What virtual boards run, as fields of LabOptions. drives_pins: even if the campaign has no such input."""
    project = {name: getattr(under_test, name) for name in ("program", "library", "board")}
    project["files"] = _fill_in_values(under_test, under_test.files)
    has_settings = under_test.heap_kib or under_test.own_networks or under_test.web_answer or under_test.is_observed
    has_settings = has_settings or under_test.micropython
    if under_test.programs or under_test.board_files or has_settings:
        project["roles"] = {board: _describe_role(under_test, board) for board in boards}
    expressions = [
        (key, sign.expression, _list_used_names(sign.expression))
        for key, sign in under_test.state_signs.items()
        if sign.expression
    ]
    quiet_boards = list_quiet_boards(under_test, boards)
    if expressions or quiet_boards or drives_pins or any(entry.pin is not None for entry in under_test.inputs):
        project["watched"] = {"expressions": expressions, "quiet_boards": quiet_boards}
    return project


def _fill_in_values(under_test: UnderTest, files: Mapping[str, str]) -> dict[str, str]:
    """A boolean is written as the kind of file has it."""
    filled = {}
    for name, text in files.items():
        values = {
            key: spell_boolean(value, name) if isinstance(value, bool) else value
            for key, value in under_test.values.items()
        }
        filled[name] = fill_placeholders(text, values)
    return filled


def _list_used_names(expression: str) -> list[str]:
    return re.findall(r"[^\W\d]\w*", expression)


def _describe_observed(under_test: UnderTest, board: str) -> dict[str, Any] | None:
    """For rom/lib/stock/observations.py; None if the board has nothing to report. `state` has the empty name."""
    values, state = under_test.list_observed_values(board), under_test.state
    pins = sorted({value.pin for value in values.values() if value.pin is not None})
    texts = {name: value.expression for name, value in values.items() if value.expression}
    if under_test.is_observed and state and state.expression and (not state.boards or board in state.boards):
        texts[""] = state.expression
    expressions = [(name, text, _list_used_names(text)) for name, text in texts.items()]
    return {"pins": pins, "expressions": expressions} if pins or expressions else None


def list_file_templates(under_test: UnderTest, board: str) -> dict[str, str]:
    """A board's `files`, in which only its connection is still to be filled in."""
    return _fill_in_values(under_test, {**under_test.files, **_pick_board_files(under_test, board)})


def _pick_board_files(under_test: UnderTest, board: str) -> dict[str, str]:
    texts = {name: pick_for_board(by_board, board) for name, by_board in under_test.board_files.items()}
    return {name: text for name, text in texts.items() if text is not None}


def _describe_role(under_test: UnderTest, board: str) -> dict[str, Any]:
    return {
        "program": under_test.program_for_board(board),
        "files": _fill_in_values(under_test, _pick_board_files(under_test, board)),
        "heap_kib": under_test.heap_kib,
        "micropython": under_test.micropython,
        "own_networks": under_test.own_networks,
        "web_answer": under_test.web_answer,
        "observed": _describe_observed(under_test, board),
    }


def list_broker_users(under_test: UnderTest, boards: Sequence[str]) -> frozenset[str]:
    """Those that cannot be judged without the broker."""
    return frozenset(
        name
        for name in boards
        if under_test.board_overrides(name).client_id
        or any(kind == TOPIC for kind, _text in under_test.health_checks(name).values())
        or any(sign.topic for sign in under_test.state_signs.values())
        or any(value.topic for value in under_test.list_observed_values(name).values())
        or any(form.uses_broker and form.is_served_by(name) for form in under_test.requests.values())
    )


def build_lab_setup(
    under_test: UnderTest,
    directory: Path,
    boards: Sequence[PlannedBoard],
    seed: int,
    progress: Progress,
    *,
    drives_pins: bool = False,
) -> LabSetup:
    identities = {board.name: under_test.board_overrides(board.name) for board in boards}
    foreign = ForeignBoards(
        identities,
        list_broker_users(under_test, [*identities]),
        certificate=under_test.certificate,
        key=under_test.key,
        project=describe_project(under_test, [*identities], drives_pins=drives_pins),
        is_short_lived=bool(under_test.only),
    )
    return LabSetup(directory, boards, seed, {}, None, progress, foreign)
