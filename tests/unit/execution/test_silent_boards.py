"""Clients avoid boards that do not answer, keep probing them, and return to them once they answer."""

from __future__ import annotations

import pytest
from brownout import load_rig, plan, simulate
from brownout.config.campaign.file import parse_campaign
from brownout.execution.silent_boards import SilentBoards
from brownout.history.types import Operation
from brownout.util.toml_reader import TomlTable

pytestmark = pytest.mark.rest

BOARDS = ["b1", "b2", "b3"]


@pytest.fixture
def silent_boards() -> SilentBoards:
    boards = SilentBoards(attempt_timeout_s=1.0)
    boards.mark_awaiting_reply("b1", (1001, 1), 10.0)
    return boards


def test_silent_board_is_last_and_gets_occasional_copies(silent_boards: SilentBoards) -> None:
    choices = [silent_boards.choose_boards(BOARDS, now_s, True) for now_s in (10.1, 10.6, 10.7, 11.2)]
    assert choices == [(["b2", "b3", "b1"], probed) for probed in (None, "b1", None, "b1")]


def test_uncopyable_operation_probes_silent_board_rarely(silent_boards: SilentBoards) -> None:
    choices = [silent_boards.choose_boards(BOARDS, now_s, False) for now_s in (11.0, 14.5, 15.0)]
    assert [(boards[0], probed) for boards, probed in choices] == [("b2", None), ("b1", None), ("b2", None)]


def test_board_order_is_kept_when_all_silent(silent_boards: SilentBoards) -> None:
    for board in BOARDS:
        silent_boards.mark_awaiting_reply(board, (1001, 2), 10.0)
    assert silent_boards.choose_boards(BOARDS, 20.0, True) == (BOARDS, None)


def test_only_awaited_reply_clears_silent_status(silent_boards: SilentBoards) -> None:
    silent_boards.record_reply("b1", (1002, 7), is_pending=False)
    assert silent_boards.choose_boards(BOARDS, 10.1, True)[0][0] == "b2"
    silent_boards.record_reply("b1", (1001, 1), is_pending=False)
    assert silent_boards.choose_boards(BOARDS, 10.1, True) == (BOARDS, None)


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(("kind", "unreachable"), [("cut", ["b2"]), ("isolate", ["b2", "b3"])])
def test_detected_minority_delays_no_operation(kind: str, unreachable: list[str]) -> None:
    table = {
        "campaign": {"name": "away", "duration_s": 17.0, "voters": 5},
        "workload": {"clients": 3, "operations_per_s": 12.0},
        "fault": [{"kind": kind, "select": unreachable, "at_s": 0.5, "for_s": 11.0}],
    }
    rig = load_rig("sim")
    run = simulate(plan(parse_campaign(TomlTable(table, "test")), rig, 1), rig)
    assert run.verdict == "valid"

    def operations_between(from_s: float, until_s: float) -> list[Operation]:
        operations = (operation for operation in run.history.operations if operation.operation in ("put", "get", "cas"))
        return [operation for operation in operations if from_s <= operation.invoked_ns / 1e9 < until_s]

    during_fault = operations_between(7.0, 11.0)
    assert len(during_fault) > 30
    assert all(
        operation.finished_ns is not None and operation.finished_ns - operation.invoked_ns < 50e6
        for operation in during_fault
    )
    assert {board for operation in during_fault for _at_ns, board in operation.repeated} == set(unreachable)
    assert {operation.tried[0] for operation in operations_between(14.0, 17.0)} >= set(unreachable)
