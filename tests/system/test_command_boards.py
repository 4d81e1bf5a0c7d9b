"""Boards that are any command: whole runs of a program as a process and under QEMU, and the power switch by itself."""

from __future__ import annotations

import asyncio
import errno
import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from brownout.config.campaign.file import read_campaign
from brownout.config.rig.file import read_rig
from brownout.errors import RigError
from brownout.hardware.transport.cable import open_port
from brownout.history.consoles.parser import BootStart, ConsoleCrash, ConsoleParser
from brownout.labs.components.process import process_state
from brownout.power_cuts.tracing.ptrace import CAN_RESTART_SYSCALLS
from brownout_virtual.command.board import CommandBoard
from brownout_virtual.command.flash_file import FlashFile
from campaign_process import fault_records
from cli_runner import run_brownout
from processes import wait_for_exit
from virtual_lab_helpers import LabUnderTest, start_lab

pytestmark = [pytest.mark.rest, pytest.mark.system, pytest.mark.needs("cc")]

SOURCES_DIR = Path(__file__).parent / "odometer"
NO_BUG, NO_CHECKSUM, ONE_SECTOR = range(3)
PROCESS_COMMAND = "./odometer {flash} {host} {port} {name} BUG"
QEMU_COMMAND = """qemu-system-arm -M ast1030-evb,fmc-model=w25q80bl -display none -kernel odometer.elf
    -serial stdio -serial tcp:{host}:{port} -drive if=mtd,format=raw,file={flash}
    -device loader,addr=0x80000,data={number},data-len=4 -device loader,addr=0x80004,data=BUG,data-len=4"""
# The odometer erases and programs by turns, so of two cuts that follow each other one tears each.
CAMPAIGN = """
[campaign]
name = "writes"
duration_s = 2
boards = 1
[under_test]
works = { topic = "odometer/{board}/state" }
every_s = 5
back_within_s = 20
""" + "".join(
    f'[[fault]]\nkind = "cut_mid_write"\nat_s = {number / 4}\nfor_s = 0.2\noperation = {number + 2}\nbyte = 3\n'
    for number in range(1, 5)
)
needs_qemu = pytest.mark.needs("qemu-system-arm", "arm-none-eabi-gcc")


@pytest.fixture
def odometer_executable(tmp_path: Path) -> None:
    subprocess.run(
        ["cc", "-o", tmp_path / "odometer", SOURCES_DIR / "odometer.c", SOURCES_DIR / "process.c"], check=True
    )


@pytest.fixture
def odometer_qemu_image(tmp_path: Path) -> None:
    compiler = ["arm-none-eabi-gcc", "-mcpu=cortex-m4", "-mthumb", "-O1", "-ffreestanding", "-nostdlib"]
    layout = "-Wl,--section-start=.vectors=0,-Ttext=0x100,-estart"
    sources = (SOURCES_DIR / "odometer.c", SOURCES_DIR / "ast1030.c")
    subprocess.run([*compiler, layout, "-o", tmp_path / "odometer.elf", *sources], check=True)


def assert_run_detects_only_planted_bug(folder: Path, command: str, bug: int) -> None:
    """The correct program is valid after cuts inside erases and programs; a planted bug is named by `remembers`."""
    rig_text = f'[virtual]\nflash = "1m"\nrun = """{command}"""\n'
    (folder / "rig.toml").write_text(rig_text.replace("BUG", str(bug)))
    (folder / "writes.toml").write_text(CAMPAIGN)
    result = run_brownout("run", "writes.toml", "--rig", "rig.toml", "--seed", "1", "--json", folder=folder)
    failed_checks = [check for check in json.loads(result.stdout)["checks"] if check["verdict"] != "valid"]
    if bug == NO_BUG:
        assert (result.returncode, failed_checks) == (0, [])
    else:
        assert (result.returncode, [check["name"] for check in failed_checks]) == (1, ["remembers"])
        assert "b1 lost `count`" in failed_checks[0]["detail"]
    records = fault_records(folder / "runs")
    cuts = [record["evidence"]["b1"]["cut"] for record in records if record["stage"] == "proven"]
    assert [cut["torn"] for cut in cuts] == [True] * 4


@pytest.mark.long
@pytest.mark.usefixtures("odometer_executable")
@pytest.mark.parametrize(
    ("command", "bug"),
    [
        pytest.param(PROCESS_COMMAND, NO_BUG, marks=pytest.mark.rest),
        (PROCESS_COMMAND, NO_CHECKSUM),
        pytest.param(f"{PROCESS_COMMAND} mapped", NO_BUG, marks=pytest.mark.rest),
        pytest.param(f"{PROCESS_COMMAND} mapped", ONE_SECTOR, marks=pytest.mark.rest),
    ],
    ids=["correct", "no checksum", "mapped, correct", "mapped, one sector"],
)
def test_mid_write_cuts_find_bugs_in_process(tmp_path: Path, command: str, bug: int) -> None:
    assert_run_detects_only_planted_bug(tmp_path, command, bug)


@pytest.mark.long
@needs_qemu
@pytest.mark.usefixtures("odometer_qemu_image")
@pytest.mark.parametrize("bug", [NO_BUG, NO_CHECKSUM], ids=["correct", "no checksum"])
def test_mid_write_cuts_find_bugs_under_qemu(tmp_path: Path, bug: int) -> None:
    assert_run_detects_only_planted_bug(tmp_path, QEMU_COMMAND, bug)


@pytest.mark.long
@pytest.mark.usefixtures("odometer_executable")
def test_new_outage_generates_files_from_command(tmp_path: Path) -> None:
    command = PROCESS_COMMAND.replace("BUG", str(NO_BUG))
    result = run_brownout(
        "new", "outage", "--run", command, "--flash", "8k", "--listen", "5", folder=tmp_path, stdin_text=""
    )
    assert result.returncode == 0, result.stderr
    assert read_rig(tmp_path / "rig.toml").place.command.words == tuple(command.split())
    campaign = read_campaign(tmp_path / "outage.toml")
    assert campaign.under_test.works == ("topic", "odometer/{board}/state")
    for pattern, line in (
        (campaign.under_test.promised, "promised count 7"),
        (campaign.under_test.found, "found count 7"),
    ):
        assert re.search(pattern, line).groupdict() == {"key": "count", "value": "7"}
    kinds = [fault.kind for fault in campaign.faults]
    assert kinds.count("cut_mid_write") > 10
    assert "isolate" in kinds
    assert campaign.under_test.search_s


@pytest.mark.long
def test_new_outage_reports_failing_command(tmp_path: Path) -> None:
    result = run_brownout(
        "new", "outage", "--run", "sh -c 'echo no such machine >&2; exit 3'", folder=tmp_path, stdin_text=""
    )
    assert result.returncode == 4
    assert "ended with exit 3\n  no such machine" in result.stderr
    assert not list(tmp_path.glob("*.toml"))


@pytest.mark.long
def test_each_board_gets_free_health_check_port(tmp_path: Path) -> None:
    server_command = f"{sys.executable} -m http.server --bind {{host}} {{free}}"
    (tmp_path / "rig.toml").write_text(f"[virtual]\nrun = {json.dumps(server_command)}\n")
    (tmp_path / "web.toml").write_text(
        '[campaign]\nname = "web"\nduration_s = 1\nboards = 2\n[under_test]\nworks = { port = "{address}:{free}" }\n'
        '[[fault]]\nkind = "blackout"\nat_s = 0.2\nfor_s = 0.3\n'
    )
    result = run_brownout("run", "web.toml", "--rig", "rig.toml", "--json", folder=tmp_path)
    checks = {check["name"]: check for check in json.loads(result.stdout)["checks"]}
    assert checks["comes back"]["verdict"] == "valid"
    assert "2 power cuts on 2 boards" in checks["comes back"]["detail"]


# One board, without a lab around it.


class CommandBoardHarness:
    """A board with 8 KiB of erased flash, which its Python program gets as `flash`."""

    def __init__(self, folder: Path, program: str) -> None:
        self.flash_path = folder / "flash" / "flash.bin"
        prelude = (
            f"import mmap, os, sys, threading, time\nflash = {str(self.flash_path)!r}\nfile = os.open(flash,"
            " os.O_RDWR)\n"
        )
        argv = [sys.executable, "-ISuc", prelude + program]
        self.board = CommandBoard("b1", argv, folder, FlashFile(self.flash_path, size=8192), folder / "port", seed=1)
        self._port_fd = os.open(folder / "port", os.O_RDWR | os.O_NONBLOCK | os.O_NOCTTY)
        self._output = b""

    @property
    def output(self) -> str:
        try:
            self._output += os.read(self._port_fd, 1 << 16)
        except BlockingIOError:
            return self._output.decode()
        return self.output

    async def wait_until(self, condition: Callable[[], object]) -> None:
        async with asyncio.timeout(30):
            while not condition():
                self.board.check()
                await asyncio.sleep(0.005)

    async def cut_mid_write(self, operation: int, byte: int) -> dict[str, Any]:
        """Arms a cut while the program waits for a line, and types one."""
        self.board.power_on()
        await self.wait_until(lambda: "ready" in self.output)
        self.board.arm_cut(operation, byte)
        self.type_line()
        await self.wait_until(lambda: not self.board.on)
        return dict(self.board.state()["cut"])

    def type_line(self) -> None:
        os.write(self._port_fd, b"\n")

    def close(self) -> None:
        self.board.close()
        os.close(self._port_fd)


def run_with_harness(folder: Path, program: str, scenario: Callable[[CommandBoardHarness], Any]) -> Any:
    async def run() -> Any:
        with closing(CommandBoardHarness(folder, program)) as harness:
            return await scenario(harness), harness.output, harness.flash_path.read_bytes()

    return asyncio.run(run())


WRITE_LOOP_TEMPLATE = "print('ready')\ninput()\nfor n in range(9):\n    %s\n    print('stored', n)\ninput()\n"
MMAP_PRELUDE = "cells = mmap.mmap(file, 0)\n"


@pytest.mark.parametrize(
    "program",
    [
        WRITE_LOOP_TEMPLATE % "os.pwrite(file, bytes(16), 16 * n)",
        WRITE_LOOP_TEMPLATE % "os.pwrite(file, bytes(16), 16 * n); os.pwrite(file, bytes(16), 16 * n)",
        WRITE_LOOP_TEMPLATE % "os.fork() or (os.pwrite(file, bytes(16), 16 * n), os._exit(0)); os.wait()",
        MMAP_PRELUDE + WRITE_LOOP_TEMPLATE % "cells[16 * n : 16 * n + 16] = bytes(16); cells.flush()",
    ],
    ids=["written", "a write that changes nothing does not count", "by a child", "mapped and synced"],
)
def test_cut_tears_third_write_and_stops_program(tmp_path: Path, program: str) -> None:
    cut, output, flash_bytes = run_with_harness(tmp_path, program, lambda harness: harness.cut_mid_write(3, 4))
    assert (cut["operation"], cut["at"], cut["bytes"], cut["of"]) == ("program", 32, 4, 16)
    assert output == "ready\nstored 0\nstored 1\n"
    assert (flash_bytes[:32], flash_bytes[48:]) == (bytes(32), b"\xff" * (8192 - 48))
    assert int.from_bytes(flash_bytes[32:48]).bit_count() == 128 * 3 // 4


@pytest.mark.parametrize(
    ("program", "operation", "expected_flash"),
    [
        (WRITE_LOOP_TEMPLATE % "open(flash, 'wb').write(b'new')", "truncate", b""),
        (
            WRITE_LOOP_TEMPLATE % "open(flash + '~', 'wb').write(b'new'); os.rename(flash + '~', flash)",
            "rename",
            b"new",
        ),
        (MMAP_PRELUDE + WRITE_LOOP_TEMPLATE % "cells[1:] = bytes(8191); cells[0] = 0", "several stores", bytes(8192)),
    ],
    ids=["truncate", "rename", "data, then its commit flag"],
)
def test_multi_step_change_is_not_torn(tmp_path: Path, program: str, operation: str, expected_flash: bytes) -> None:
    cut, output, flash_bytes = run_with_harness(tmp_path, program, lambda harness: harness.cut_mid_write(1, 4))
    assert (cut["operation"], cut["torn"], output, flash_bytes) == (operation, False, "ready\n", expected_flash)


def test_tracing_forwards_signals_and_detaches_on_disarm(tmp_path: Path) -> None:
    program = """import signal
signal.signal(signal.SIGUSR1, lambda *_: print("signal"))
print("pid", os.getpid())
while True:
    signal.pause()
    print("tracer", open("/proc/self/status").read().split("TracerPid:")[1].split()[0])
"""

    async def scenario(harness: CommandBoardHarness) -> int | None:
        harness.board.power_on()
        await harness.wait_until(lambda: harness.output.endswith("\n"))
        pid = int(harness.output.split()[1])
        for count, operation in enumerate((1, 0), 1):
            harness.board.arm_cut(operation, 0)
            await harness.wait_until(lambda: process_state(pid) == "S")
            os.kill(pid, signal.SIGUSR1)
            await harness.wait_until(lambda count=count: len(re.findall(r"tracer \d+\n", harness.output)) == count)
        return harness.board.pid

    supervisor_pid, output, _flash_bytes = run_with_harness(tmp_path, program, scenario)
    assert output.splitlines()[1:] == ["signal", f"tracer {supervisor_pid}", "signal", "tracer 0"]


WAIT_LOOP_TEMPLATE = """import ctypes, select, signal
libc, waiter = ctypes.CDLL(None, use_errno=True), select.epoll()
waiter.register(0, select.EPOLLIN)
signal.signal(signal.SIGUSR1, lambda *_: None)
buffer = ctypes.create_string_buffer(128)
print("pid", os.getpid())
while True:
    print("result", %s, ctypes.get_errno())
"""


@pytest.mark.parametrize(
    "call",
    ["libc.epoll_wait(waiter.fileno(), buffer, 1, 60_000)", "libc.sigwaitinfo(buffer, None)"],
    ids=["epoll_wait", "sigwaitinfo"],
)
@pytest.mark.skipif(not CAN_RESTART_SYSCALLS, reason="elsewhere the interruption is recorded as a failure of the lab")
def test_only_handled_signal_interrupts_traced_wait(tmp_path: Path, call: str) -> None:
    async def scenario(harness: CommandBoardHarness) -> None:
        harness.board.power_on()
        await harness.wait_until(lambda: harness.output.endswith("\n"))
        pid = int(harness.output.split()[1])

        def is_waiting() -> bool:
            status = Path(f"/proc/{pid}/status").read_text()
            return "State:\tS" in status and "ShdPnd:\t0000000000000000" in status

        for operation in (1, 0, 1):
            await harness.wait_until(is_waiting)
            harness.board.arm_cut(operation, 0)
            await harness.wait_until(is_waiting)
            os.kill(pid, signal.SIGWINCH)  # ignored
        await harness.wait_until(is_waiting)
        os.kill(pid, signal.SIGUSR1)
        await harness.wait_until(lambda: "result" in harness.output)
        await harness.wait_until(is_waiting)
        harness.board.power_off()

    assert run_with_harness(tmp_path, WAIT_LOOP_TEMPLATE % call, scenario)[1].splitlines()[1:] == [
        f"result -1 {errno.EINTR}"
    ]


def test_write_at_high_offset_is_torn(tmp_path: Path) -> None:
    async def scenario(harness: CommandBoardHarness) -> tuple[dict[str, Any], dict[str, int]]:
        harness.flash_path.write_bytes(b"\xff" * (3 << 20))
        return await harness.cut_mid_write(3, 4), harness.board.state()["flash_changes"]

    (cut, changes), _, flash_bytes = run_with_harness(
        tmp_path, WRITE_LOOP_TEMPLATE % "os.pwrite(file, bytes(16), (n << 20) + 32)", scenario
    )
    assert (cut["at"], cut["of"], changes) == ((2 << 20) + 32, 16, {"seen": 3, "cut": 1})
    assert len(flash_bytes) == 3 << 20 and flash_bytes.count(0) >= 32
    assert int.from_bytes(flash_bytes[cut["at"] : cut["at"] + 16]).bit_count() == 128 * 3 // 4


def test_command_removing_flash_is_not_lab_failure(tmp_path: Path) -> None:
    async def scenario(harness: CommandBoardHarness) -> tuple[str, list[Any]]:
        cut = await harness.cut_mid_write(1, 4)
        harness.board.power_on()
        await harness.wait_until(lambda: "FileNotFoundError" in harness.output)
        harness.flash_path.touch()
        return cut["operation"], harness.board.failures

    assert run_with_harness(tmp_path, WRITE_LOOP_TEMPLATE % "os.unlink(flash)", scenario)[0] == ("remove", [])


def test_flash_deleted_while_armed_is_lab_failure(tmp_path: Path) -> None:
    async def scenario(harness: CommandBoardHarness) -> list[str]:
        harness.board.power_on()
        await harness.wait_until(lambda: "ready" in harness.output)
        harness.board.arm_cut(1, 4)
        harness.type_line()
        await harness.wait_until(lambda: "stored 8" in harness.output)
        harness.flash_path.unlink()
        harness.type_line()
        await harness.wait_until(lambda: harness.output.count("ready") == 2)
        return [failure.how for failure in harness.board.failures]

    assert run_with_harness(tmp_path, WRITE_LOOP_TEMPLATE % "pass", scenario)[0] == ["the flash file of b1 was deleted"]


def test_supervisor_traceback_stays_off_console(tmp_path: Path) -> None:
    async def scenario(harness: CommandBoardHarness) -> list[str]:
        harness.board.power_on()
        await harness.wait_until(lambda: "ready" in harness.output)
        harness.flash_path.unlink()
        harness.flash_path.mkdir()  # the supervisor cannot read this
        harness.board.arm_cut(1, 4)
        await harness.wait_until(lambda: harness.board.failures)
        harness.flash_path.rmdir()
        harness.flash_path.touch()
        return [failure.how for failure in harness.board.failures]

    (failure,), output, _ = run_with_harness(tmp_path, WRITE_LOOP_TEMPLATE % "pass", scenario)
    assert failure.startswith("Brownout's supervisor of b1 ended with IsADirectoryError")
    assert output == "ready\n"


def test_killed_command_is_crash_and_restarts(tmp_path: Path) -> None:
    async def scenario(harness: CommandBoardHarness) -> None:
        harness.board.power_on()
        await harness.wait_until(lambda: harness.output.count("BOOT)\n") == 2)

    program = "print('rst:0x1 (POWERON_RESET),boot:0x12 (SPI_FAST_FLASH_BOOT)')\nos.kill(os.getpid(), 9)"
    console = ConsoleParser()
    lines = run_with_harness(tmp_path, program, scenario)[1].splitlines()[:5]
    event_types = [
        type(event) for line in lines for event in console.feed(line) if isinstance(event, BootStart | ConsoleCrash)
    ]
    assert event_types == [BootStart, ConsoleCrash, BootStart]


# In a lab.

# A child in a session of its own, whose parent is gone, and one that stays in the group.
PROCESS_TREE_SCRIPT = "(setsid sleep 600 & echo $!); sleep 600 & echo $!; echo $$; wait"


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[LabUnderTest]:
    command = {"words": ["sh", "-c", PROCESS_TREE_SCRIPT], "folder": str(tmp_path), "flash": "", "erased_bytes": 0}
    with start_lab(tmp_path / "lab", "b1", foreign=True, command=command) as running_lab:
        yield running_lab


def start_process_tree(lab: LabUnderTest) -> list[int]:
    with open_port(lab.serial_port("b1"), 115200) as port:
        port.timeout = 30
        lab.open_switches().power.on(["b1"])
        pids = [int(port.readline()) for _ in range(3)]
    assert all(map(process_state, pids))
    return pids


def test_descendants_die_with_power_or_lab(lab: LabUnderTest) -> None:
    pids = start_process_tree(lab)
    lab.open_switches().power.off(["b1"])
    assert not any(map(process_state, pids))
    with pytest.raises(RigError, match="these run a command"):
        lab.open_switches().storage.wipe(["b1"])
    pids = start_process_tree(lab)
    os.kill(lab.description["pid"], signal.SIGKILL)
    wait_for_exit(pids)
