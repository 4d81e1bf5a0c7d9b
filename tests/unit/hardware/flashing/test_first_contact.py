"""Whatever a port does, and at whichever step, each command ends in time and says what became of the board."""

from __future__ import annotations

import os
import re
import subprocess
import sys
import threading
from random import Random
from types import SimpleNamespace

import pytest
from brownout.config.rig.boards import load_board_model
from brownout.hardware.flashing import chip_image
from brownout.hardware.flashing.board_output import Trouble, read_board_output
from brownout.hardware.flashing.board_port import (
    PortGoneError,
    PortSharedError,
    PortTracker,
    classify_port_failure,
    find_other_reader,
    find_port_by_serial_number,
)
from brownout.hardware.flashing.build import Firmware
from brownout.hardware.flashing.first_start import BoardConsole, watch_start
from brownout.hardware.flashing.flash import flash_boards
from brownout.hardware.flashing.session import FlashTarget
from brownout.hardware.flashing.tool_process import ToolResult
from brownout.hardware.transport.cable import open_port
from brownout.labs import premises
from brownout.labs.desk import ports
from simulated_ports import BABBLE, BAD_STARTS, GOOD_STARTS, FlashableBoard, SimulatedDevice, UsbBus

# Each command returns its complaint, which is empty if it calls the board fine.


def write_chip(device):
    console = BoardConsole(PortTracker(device.path).find_port)
    result = watch_start(console, "esp32", device.path, is_micropython=True, tell_user=lambda _text: None)
    assert bool(result.problem) != bool(result.release)
    return result.problem


def describe_port(device, identify=ports.identify_by_prompt):
    identity = identify(device.path)
    if identity.problem:
        return identity.describe_problem()
    return "" if identity.model else "its own firmware"


def flash_board(device):
    target = FlashTarget("b1", device.path, load_board_model("esp32"), Firmware((), ""), {"cluster": 7, "board": 1})
    (result,) = flash_boards([target])
    assert result.error or "config.json" in device.board.files
    return result.error or ""


def ask_as_doctor(device):
    board = SimpleNamespace(
        name="b1", model="esp32", gateway="", port=device.path, computer=False, console_baud_rate=115_200
    )
    rig, lab = SimpleNamespace(wifi=None, gateways={}), SimpleNamespace(serial_port=lambda _name: board.port)
    answer = premises._ask_board(rig, lab, board, "")
    return f"{'FAILED' if answer.has_failed else 'UNKNOWN'} {answer.text}" if answer.is_missing else ""


COMMANDS = {
    "chip write": write_chip,
    "rig new": lambda device: describe_port(device, ports.identify_by_listening),
    "rig new --ask": describe_port,
    "flash": flash_board,
    "rig doctor": ask_as_doctor,
}
MISHAPS = ("", "vanishes", "is renamed", "is shared", "falls silent", "babbles")
REMEDIES = {"vanishes": "check its cable|plugged in", "is shared": "serial monitor; close that program"}
STEP_COUNTS = {"chip write": 5, "flash": 110}  # about as many as the command takes; the others take 35


def draw_start(draw, kind, last_words):
    at_s, start = 0.0, []
    for part in (*GOOD_STARTS[kind], last_words):
        start.append((at_s, part))
        at_s += draw.uniform(0.05, 1.0)
    return start


@pytest.mark.parametrize(
    "seed", [*range(300), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(300, 3000))]
)
def test_board_is_judged_by_where_it_ends_up(tmp_path, monkeypatch, seed):
    draw, command = Random(seed), list(COMMANDS)[seed % len(COMMANDS)]
    mishap = MISHAPS[seed % len(MISHAPS)]
    board = FlashableBoard(can_paste=draw.random() < 0.7)
    loop = draw.choice(list(BAD_STARTS.values())) if draw.random() < 0.15 else b""
    start = [] if loop or draw.random() < 0.3 else draw_start(draw, draw.choice(list(GOOD_STARTS)), board.banner)
    # Without --ask, a board that prints lines of its own is left alone.
    timer_s = draw.choice([0, 0, 0.02, 0.4]) if command != "rig new" else 0
    step = draw.randrange(STEP_COUNTS.get(command, 35))
    device = SimulatedDevice(
        tmp_path, monkeypatch, board, start=start, loop=loop, timer_s=timer_s, mishap=mishap, mishap_step=step
    )
    device.babble = draw.choice(BABBLE)

    complaint = COMMANDS[command](device)

    # The only further lines are those that quote the board, and the remedy after them.
    assert len([line for line in complaint.splitlines() if not line.startswith("  ")]) <= 2
    if loop:
        assert complaint
    elif not device.has_mishap:
        assert not complaint
    elif complaint:
        # A board that is heard no more after a failed start cannot be told from one that has stopped there.
        is_cut_short = mishap in ("falls silent", "babbles") and device.was_starting_at_mishap
        assert is_cut_short or not re.search("FAILED|does not run|no program|keeps restarting", complaint)
        assert re.search(REMEDIES.get(mishap, ""), complaint)
        # The doctor does not wait for a port, and none can be followed that was never opened.
        assert mishap != "is renamed" or command == "rig doctor" or step == 0


@pytest.mark.parametrize("kind", GOOD_STARTS)
@pytest.mark.parametrize("command", ["chip write", "rig new"])
def test_other_firmware_that_starts_draws_no_alarm(tmp_path, monkeypatch, command, kind):
    start = draw_start(Random(kind), kind, b"cistern: level 41 cm\r\n")
    device = SimulatedDevice(tmp_path, monkeypatch, lambda *_: b"", start=start)
    if command == "rig new":
        identity = ports.identify_by_listening(device.path)
        assert (identity.is_foreign, identity.problem, device.received) == (True, "", b"")
    else:
        console = BoardConsole(lambda: device.path)
        assert not watch_start(console, "esp32", device.path, is_micropython=False, tell_user=print).problem


@pytest.mark.parametrize("kind", BAD_STARTS)
def test_failed_starts_count_only_until_one_succeeds(tmp_path, monkeypatch, kind):
    board, failures = FlashableBoard(), BAD_STARTS[kind] * 4
    success = GOOD_STARTS["plain"][0] + board.banner
    assert read_board_output(failures).has_lasting_trouble
    assert read_board_output(failures + success).trouble is None
    assert read_board_output(failures + success + failures).has_lasting_trouble
    assert not write_chip(SimulatedDevice(tmp_path, monkeypatch, board, start=[(0, failures), (2, success)]))


def test_one_failed_start_is_a_cause_if_nothing_follows(tmp_path, monkeypatch):
    device = SimulatedDevice(tmp_path, monkeypatch, lambda *_: b"", start=[(0, GOOD_STARTS["slow flash"][0])])
    assert Trouble.NO_PROGRAM.value in write_chip(device)


@pytest.mark.parametrize("command", list(COMMANDS)[1:])
@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"interpreter": "circuitpython"}, "runs CircuitPython; save its files, and install MicroPython"),
        ({"has_files": False}, "no file system is mounted, so it cannot store a file. Erase its flash"),
    ],
)
def test_board_is_asked_for_its_interpreter_and_its_files(tmp_path, monkeypatch, command, options, words):
    complaint = COMMANDS[command](SimulatedDevice(tmp_path, monkeypatch, FlashableBoard(**options)))
    assert words in complaint and "UNKNOWN" not in complaint


@pytest.mark.parametrize("command", list(COMMANDS)[1:])
def test_board_whose_answers_get_lost_is_not_called_busy(tmp_path, monkeypatch, command):
    board = FlashableBoard()
    device = SimulatedDevice(tmp_path, monkeypatch, lambda *heard: board(*heard).replace(b"raw REPL", b""))
    assert "another program may have its port open" in COMMANDS[command](device)


def test_flash_names_a_timer_that_outlives_a_soft_reset(tmp_path, monkeypatch):
    board = FlashableBoard()

    def answer_without_reset_notice(data, since_s):
        return board(data, since_s).replace(b"soft reboot", b"")

    device = SimulatedDevice(tmp_path, monkeypatch, answer_without_reset_notice, timer_s=0.3)
    assert "a timer or a thread keeps printing" in flash_board(device)


@pytest.mark.parametrize(
    ("serial_number", "comeback", "is_found"),
    [
        ("", {"usb_socket": "1-2"}, True),
        ("A1", {"usb_socket": "1-2", "product": "4001", "serial_number": "a1b2"}, True),
        ("A1", {"usb_socket": "1-4", "serial_number": "A1"}, True),
        ("A1", {"usb_socket": "1-4", "serial_number": "A2"}, False),
        ("0001", {"usb_socket": "1-4", "serial_number": "0001"}, False),
        ("A1", {"usb_socket": "1-2", "serial_number": "A1", "interface": "1.2"}, False),
    ],
)
def test_board_is_found_by_its_socket_or_serial_number(tmp_path, monkeypatch, serial_number, comeback, is_found):
    bus = UsbBus(tmp_path, monkeypatch)
    tracker = PortTracker(bus.plug_in("ttyACM0", "1-2", serial_number))
    bus.unplug("ttyACM0")
    other_path = bus.plug_in("ttyACM0", "1-3", "B7")
    new_path = bus.plug_in("ttyACM1", **comeback)
    assert tracker.find_port() == (new_path if is_found else "")
    assert find_port_by_serial_number("b7") == other_path


def test_real_port_that_is_shared_is_told_from_one_that_is_gone():
    device_fd, port_fd = os.openpty()
    path = os.ttyname(port_fd)
    with open_port(path, 115_200) as port:
        assert find_other_reader(path) == ""
        program = "import sys; sys.stdin.read()"
        with subprocess.Popen([sys.executable, "-ISc", program], stdin=subprocess.PIPE, stdout=port_fd) as monitor:
            error = classify_port_failure(port, path)
        assert isinstance(error, PortSharedError) and f"(process {monitor.pid})" in str(error)
        os.close(device_fd)
        assert isinstance(classify_port_failure(port, path), PortGoneError)
    os.close(port_fd)


def test_only_one_picotool_runs_at_a_time(tmp_path, monkeypatch):
    claim, has_collided = threading.Lock(), threading.Event()

    def run_picotool(_argv):
        if not claim.acquire(blocking=False):
            has_collided.set()
            return ToolResult(chip_image.NO_DEVICE_EXIT_CODE, "No accessible RP-series devices", has_stalled=False)
        has_collided.wait(0.05)
        claim.release()
        return ToolResult(0, "", has_stalled=False)

    monkeypatch.setattr(chip_image, "run_while_it_progresses", run_picotool)
    (tmp_path / "image.uf2").write_bytes(b"data")
    targets = [
        chip_image.ImageTarget(f"b{number}", f"E6{number}", "rp2040", tmp_path / "image.uf2") for number in range(5)
    ]
    assert [result.error for result in chip_image.write_images(targets)] == [None] * 5


def test_link_that_vanishes_while_it_is_followed_is_a_port_that_is_away(tmp_path, monkeypatch):
    link, read_link = tmp_path / "b1", os.readlink
    link.symlink_to("/dev/null")

    def remove_and_read(path):
        link.unlink(missing_ok=True)
        return read_link(path)

    monkeypatch.setattr(os, "readlink", remove_and_read)
    assert PortTracker(str(link)).find_port() == ""
