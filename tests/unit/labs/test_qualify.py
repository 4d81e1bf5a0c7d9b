"""What is concluded from switches and ports: hubs that brown out under load, seen on the bus and on the console."""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from pathlib import Path

import pytest
from brownout.errors import RigError
from brownout.labs.bench.qualify import BROWN_OUT_PATTERN, OutletFinding, qualify_outlets, run_hub_load_test
from brownout.labs.bench.switch_times import SwitchWindow
from brownout_virtual.bench.physics import INRUSH_S, Outlet, Supply

LOAD_S = 0.2


def ignore_progress(_label: str, _done: int, _total: int) -> None:
    """Nobody looks."""


class FakeHubBoards:
    """Boards at a supply; what browns out drops off the bus until somebody asked for it a few times, or says so."""

    def __init__(
        self, folder: Path, outlets: Sequence[Outlet], weak_hubs: Sequence[str], *, has_usb_bridge: bool = False
    ) -> None:
        self.clock_s = 0.0
        self.has_usb_bridge = has_usb_bridge
        self.brownout_countdown: dict[str, int] = {}
        self.powered: set[str] = {outlet.board for outlet in outlets if outlet.board}
        self.outlet_by_board = {outlet.board: outlet for outlet in outlets if outlet.board}
        self.supply = Supply(self.set_power, list(outlets), frozenset(weak_hubs), self.brown_out, lambda: self.clock_s)
        self.stagger_s = 0.0
        self.switch_windows: dict[str, SwitchWindow] = {}
        self.ports: dict[str, tuple[int, str]] = {}
        for board in self.outlet_by_board:
            master, slave = os.openpty()
            self.ports[board] = (master, os.ttyname(slave))

    def set_power(self, board: str, on: bool) -> None:
        (self.powered.add if on else self.powered.discard)(board)

    def brown_out(self, boards: Sequence[str]) -> None:
        for board in boards:
            if self.has_usb_bridge:
                os.write(self.ports[board][0], b"Brownout detector was triggered\r\n")
            else:
                self.brownout_countdown[board] = 3

    def is_enumerated(self, board: str) -> bool:
        """A port is seen first, and goes then."""
        if board in self.brownout_countdown and board in self.powered:
            self.brownout_countdown[board] -= 1
            if self.brownout_countdown[board] < 0:
                del self.brownout_countdown[board]
                return True
            return self.brownout_countdown[board] == 2
        return board in self.powered

    def port_path(self, board: str) -> str:
        return self.ports[board][1]

    def switch_without_waiting(self, board: str, on: bool) -> bool:
        now_ns = time.monotonic_ns()
        self.switch_windows[board] = SwitchWindow(now_ns - (1_400_000_000 if on else 700_000_000), now_ns)
        return self.supply.switch(self.outlet_by_board[board].device, self.outlet_by_board[board].number, on)

    def off(self, boards: Sequence[str]) -> None:
        for board in boards:
            self.switch_without_waiting(board, False)

    def on(self, boards: Sequence[str]) -> None:
        for board in boards:
            self.switch_without_waiting(board, True)
            self.clock_s += self.stagger_s


def initial_findings(outlets: Sequence[Outlet]) -> list[OutletFinding]:
    return [OutletFinding(outlet.board or "", f"{outlet.device}/{outlet.number}") for outlet in outlets]


OUTLETS = (("1-1", 1, "b1"), ("1-1", 2, "b2"), ("1-2", 1, "b3"), ("1-2", 2, "b4"), ("relay", 1, "b5"))


@pytest.mark.parametrize("has_usb_bridge", [False, True])
def test_weak_hub_is_reported_with_its_boards(tmp_path: Path, has_usb_bridge: bool) -> None:
    outlets = [Outlet(*fields) for fields in OUTLETS]
    boards = FakeHubBoards(tmp_path, outlets, ["1-2"], has_usb_bridge=has_usb_bridge)
    findings = initial_findings(outlets)
    run_hub_load_test(findings, boards, boards.is_enumerated, boards.port_path, ignore_progress, LOAD_S)
    assert {finding.board: finding.verdict for finding in findings} == {
        "b1": "proven", "b2": "proven", "b3": "weak", "b4": "weak", "b5": "proven",
    }  # fmt: skip
    symptom = "reported a brown-out on its console" if has_usb_bridge else "dropped off the bus"
    assert f"b3 {symptom}" in findings[2].detail
    assert "1-2 browns out when its 2 boards get power together" in findings[3].detail
    assert boards.powered == {"b1", "b2", "b3", "b4", "b5"}


def test_staggered_power_on_avoids_brownout(tmp_path: Path) -> None:
    outlets = [Outlet(*fields) for fields in OUTLETS]
    boards = FakeHubBoards(tmp_path, outlets, ["1-2"])
    boards.stagger_s = 2 * INRUSH_S
    findings = initial_findings(outlets)
    run_hub_load_test(findings, boards, boards.is_enumerated, boards.port_path, ignore_progress, LOAD_S)
    assert {finding.verdict for finding in findings} == {"proven"}


def test_unproven_boards_skip_load_test(tmp_path: Path) -> None:
    outlets = [Outlet(*fields) for fields in OUTLETS]
    boards = FakeHubBoards(tmp_path, outlets, ["1-2"])
    findings = initial_findings(outlets)
    findings[3].verdict = "lies"
    run_hub_load_test(findings, boards, boards.is_enumerated, boards.port_path, ignore_progress, LOAD_S)
    assert [finding.verdict for finding in findings[2:4]] == ["proven", "lies"]


def test_faulty_outlet_never_cuts_power() -> None:
    power_changes: list[tuple[str, bool]] = []
    faulty_outlet = Outlet("1-2", 1, "b2", honest=False)
    supply = Supply(lambda board, on: power_changes.append((board, on)), [faulty_outlet])
    supply.switch("1-2", 1, False)
    assert not faulty_outlet.on
    assert power_changes == []
    supply.switch("1-2", 1, True)
    assert power_changes == [("b2", True)]


class FakeBootTracker:
    """What boards remember of their last boot. silent: those that answer nobody."""

    def __init__(self, boards: FakeHubBoards, keeps_running: Sequence[str] = (), silent: Sequence[str] = ()) -> None:
        self.boards, self.keeps_running, self.silent = boards, keeps_running, silent
        self.was_cut: dict[str, bool] = {}
        set_power = boards.set_power

        def set_power_and_record(board: str, on: bool) -> None:
            set_power(board, on)
            if not on:
                self.was_cut[board] = True

        boards.supply.feed = set_power_and_record

    def mark_boot(self, board: str) -> None:
        if board in self.silent:
            raise RigError(f"board {board} gives no prompt")
        self.was_cut[board] = False

    def observe_while_off(self, board: str) -> None:
        pass

    def has_rebooted(self, board: str) -> bool:
        return self.was_cut[board] and board not in self.keeps_running


@pytest.mark.rest
def test_only_new_boot_proves_outlet(tmp_path: Path) -> None:
    outlets = [Outlet("1-1", number, f"b{number}", honest=number != 4) for number in range(1, 5)]
    boards = FakeHubBoards(tmp_path, outlets, [])
    boot_tracker = FakeBootTracker(boards, keeps_running=["b2"], silent=["b3"])
    outlet_by_board = {outlet.board or "": f"1-1/{outlet.number}" for outlet in outlets}
    findings = qualify_outlets(
        outlet_by_board, boards, boards.is_enumerated, ignore_progress, reboot_detector=boot_tracker
    )
    assert [finding.verdict for finding in findings] == ["proven", "lies", "failed", "lies"]
    assert (findings[0].switch_ms, findings[0].boot_ms is None, findings[1].boot_ms) == (1400.0, False, None)
    assert "its port vanished, but the board kept running" in findings[1].detail
    assert "gives no prompt" in findings[2].detail
    assert findings[3].detail == "the switch says off, and the board is still there after 4 s"


def test_persistent_port_is_proven_by_new_boot(tmp_path: Path) -> None:
    boards = FakeHubBoards(tmp_path, [Outlet("1-1", 1, "b1")], [])
    [finding] = qualify_outlets(
        {"b1": "1-1/1"}, boards, lambda _board: True, ignore_progress, reboot_detector=FakeBootTracker(boards)
    )
    assert (finding.verdict, finding.port_stays) == ("proven", True)


@pytest.mark.parametrize(("dropout_count", "verdict"), [(1, "proven"), (2, "ganged")])
def test_single_dropout_does_not_mean_ganged_outlet(tmp_path: Path, dropout_count: int, verdict: str) -> None:
    outlets = [Outlet("1-1", 1, "b1"), Outlet("1-1", 2, "b2")]
    boards = FakeHubBoards(tmp_path, outlets, [])
    cuts: list[str] = []
    real_switch = boards.switch_without_waiting

    def switch_without_waiting(board: str, on: bool) -> bool:
        if board == "b2" and not on:
            cuts.append(board)
        if board == "b2" and len(cuts) <= dropout_count:
            boards.set_power("b1", on)
        return real_switch(board, on)

    boards.switch_without_waiting = switch_without_waiting  # type: ignore[method-assign]
    findings = qualify_outlets({"b1": "1-1/1", "b2": "1-1/2"}, boards, boards.is_enumerated, ignore_progress)
    assert [(finding.board, finding.verdict) for finding in findings] == [("b1", "proven"), ("b2", verdict)]
    assert findings[1].also == ([] if verdict == "proven" else ["b1"])


@pytest.mark.parametrize(
    ("line", "is_brownout"),
    [
        (b"Brownout detector was triggered", True),
        (b"rst:0xf (RTCWDT_BROWN_OUT_RESET),boot:0x13", True),
        (b"rst:0xf (BROWNOUT_RST),boot:0xc", True),
        (b"brownout: no broker: [Errno 111] ECONNREFUSED", False),
        (b'File "brownout_node/shell.py", line 1, in run', False),
    ],
)
def test_brownout_pattern_ignores_project_name(line: bytes, is_brownout: bool) -> None:
    assert bool(BROWN_OUT_PATTERN.search(line)) == is_brownout


class LostReplyHubBoards(FakeHubBoards):
    """Its switches obey, and one answer is lost after that."""

    has_lost_reply = False

    def switch_without_waiting(self, board: str, on: bool) -> bool:
        obeyed = super().switch_without_waiting(board, on)
        if not on and not self.has_lost_reply:
            self.has_lost_reply = True
            raise RigError("gateway east: no answer")
        return obeyed


def test_power_is_restored_after_failed_trial(tmp_path: Path) -> None:
    outlets = [Outlet(*fields) for fields in OUTLETS[:1]]
    boards = LostReplyHubBoards(tmp_path, outlets, [])
    [finding] = qualify_outlets({"b1": "1-1/1"}, boards, boards.is_enumerated, ignore_progress)
    assert (finding.verdict, boards.powered) == ("failed", {"b1"})
