"""A virtual board from outside: what its flash, its power switch and its cable do, with the real MicroPython in it."""

from __future__ import annotations

import json
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from brownout.labs.components.flash_image import Geometry, read_files
from mqtt_helpers import wait_until
from processes import has_exited
from virtual_lab_helpers import HostSerialPort, LabUnderTest, start_lab

pytestmark = [pytest.mark.rest, pytest.mark.system]

JOURNAL_OFFSET = Geometry().filesystem_blocks * 4096

COUNTER_PROGRAM = b"""
import brownout_rom, time
print("boot", brownout_rom.reset_cause, brownout_rom.heap_limit)
while True:
    time.sleep_ms(20)
"""
FLOOD_PROGRAM = b"""
import brownout_rom
for i in range(3000):
    print("line", i, "x" * 100)
brownout_rom.flash.journal.writeblocks(0, b"done", 0)
"""
ECHO_PROGRAM = b"""
import sys
print("echo")
left = 1000
while left:
    data = sys.stdin.buffer.read(1)
    sys.stdout.buffer.write(data)
    left -= 1
"""
# Every way in which firmware may ask for something, chosen over the journal's first byte, which only ever loses bits.
RESET_MODES_PROGRAM = b"""
import brownout_rom, sys
wish = bytearray(1)
brownout_rom.flash.journal.readblocks(0, wish, 0)
print("cause", brownout_rom.reset_cause, wish[0])
brownout_rom.flash.journal.writeblocks(0, bytes([wish[0] >> 1]), 0)
if wish[0] == 255:
    sys.exit()
if wish[0] == 127:
    brownout_rom.reset("watchdog")
if wish[0] == 63:
    sys.stdin.read(1)  # its port goes with the power, so it waits until the host has read everything
    brownout_rom.power_off()
print("settled")
"""
# What becomes of MicroPython's unix port where an interrupt meets it at a bad moment: it waits for its heap's lock, and
# nothing gets it out of there, or it ends.
DEADLOCK_PROGRAM = b"""
import _thread, brownout_rom, time
print("cause", brownout_rom.reset_cause)
if brownout_rom.reset_cause == "power on":
    lock = _thread.allocate_lock()
    try:
        time.sleep(3600)
    except KeyboardInterrupt:
        lock.acquire()
    while True:
        try:
            lock.acquire()
        except KeyboardInterrupt:
            continue
"""
SELF_KILL_PROGRAM = b"""
import brownout_rom, os, time
print("cause", brownout_rom.reset_cause)
if brownout_rom.reset_cause == "power on":
    try:
        time.sleep(3600)
    except KeyboardInterrupt:
        os.system("kill -9 $PPID")
"""
# Raises KeyboardInterrupt as Ctrl-C may on the unix port: in the middle of the file system's next read from the flash.
INTERRUPTED_READ_PROGRAM = b"""
import brownout_rom, os
class InterruptedFile:
    def seek(self, position):
        brownout_rom.flash.file = flash_file
        raise KeyboardInterrupt
flash_file = brownout_rom.flash.file
name = "boot%d" % len(os.listdir())
open(name, "w").close()
os.stat(name)
brownout_rom.flash.file = InterruptedFile()
os.stat(name)
"""
FILES_BY_BOARD = {
    "counter": {"main.py": COUNTER_PROGRAM},
    "flood": {"main.py": FLOOD_PROGRAM},
    "echo": {"main.py": ECHO_PROGRAM},
    "wishes": {"main.py": RESET_MODES_PROGRAM},
    "blank": {},
    "boots": {"boot.py": b"import lib_a\nfrom_boot = 41\n", "main.py": b"print('sum', from_boot + lib_a.one)\n"},
    "ended": {"main.py": SELF_KILL_PROGRAM},
    "locked": {"main.py": DEADLOCK_PROGRAM},
    "bare": {},
    "reader": {"main.py": INTERRUPTED_READ_PROGRAM},
}
FILES_BY_BOARD["boots"]["lib/lib_a.py"] = b"one = 1\n"


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabUnderTest]:
    with start_lab(tmp_path_factory.mktemp("chips"), *FILES_BY_BOARD, "flash", initial_files=FILES_BY_BOARD) as lab:
        yield lab


@pytest.fixture
def open_port(lab: LabUnderTest) -> Iterator[Any]:
    ports: list[HostSerialPort] = []

    def open_board_port(board: str) -> HostSerialPort:
        ports.append(HostSerialPort(lab.directory / "serial" / board))
        return ports[-1]

    yield open_board_port
    for port in ports:
        port.close()


def power_cycle_board(lab: LabUnderTest, board: str, port: HostSerialPort) -> None:
    lab.labctl_json("power", "off", board)
    port.drain()
    lab.labctl_json("power", "on", board)


def read_journal_bytes(lab: LabUnderTest, board: str, size: int, offset: int = 0) -> bytes:
    with (lab.directory / "flash" / f"{board}.bin").open("rb") as file:
        file.seek(JOURNAL_OFFSET + offset)
        return file.read(size)


def test_board_boots_from_its_file_system(lab: LabUnderTest, open_port: Any) -> None:
    port = open_port("boots")
    power_cycle_board(lab, "boots", port)
    port.read_until(b"sum 42\n")


def test_board_root_is_its_own_flash(lab: LabUnderTest) -> None:
    output = lab.run_mpremote("boots", "exec", "import os, sys; print(sorted(os.listdir('/')), os.getcwd(), sys.path)")
    assert output.strip() == "['boot.py', 'lib', 'main.py'] / ['', '.frozen', '/lib']"


def test_copied_file_runs_after_reset(lab: LabUnderTest, open_port: Any, tmp_path: Path) -> None:
    script = tmp_path / "new.py"
    script.write_text("import brownout_rom\nprint('new firmware', brownout_rom.reset_cause)\n")
    assert lab.run_mpremote("blank", "exec", "print(6 * 7)").strip() == "42"
    lab.run_mpremote("blank", "fs", "cp", str(script), ":main.py")
    port = open_port("blank")
    assert lab.labctl_json("reset", "blank")["blank"]["reset_cause"] == "reset"
    port.read_until(b"new firmware reset\n")
    lab.labctl_json("power", "cycle", "blank")
    port.read_until(b"new firmware power on\n")
    port.read_until(b">>> ")
    start_count = lab.power_state("blank")["starts"]
    port.write(b"\x04")  # a soft reset
    port.read_until(b"new firmware reset\n")
    state = lab.power_state("blank")
    assert (state["starts"], state["exit"]) == (start_count + 1, "exit 0")
    lab.labctl_json("power", "off", "blank")
    assert read_files(lab.directory / "flash" / "blank.bin", Geometry()) == {"main.py": script.read_bytes()}


def test_interrupted_read_hides_no_file(lab: LabUnderTest, open_port: Any) -> None:
    port = open_port("reader")
    for _ in range(12):  # so that each of the folder's two blocks is the newer one at some time
        power_cycle_board(lab, "reader", port)
        port.read_until(b"KeyboardInterrupt")
        port.read_until(b">>> ")
        port.write(b"print('is', 'listed:', name in os.listdir())\r")
        port.read_until(b"is listed: ")
        assert port.read_until(b"\n").strip() == b"True"


def test_power_off_kills_process_and_removes_port(lab: LabUnderTest, open_port: Any) -> None:
    port_symlink = lab.directory / "serial" / "counter"
    port = open_port("counter")
    initial_state = lab.power_state("counter")
    off_state = lab.labctl_json("power", "off", "counter")["counter"]
    assert initial_state["on"] and not off_state["on"]
    assert (off_state["pid"], off_state["process"], off_state["exit"], off_state["starts"]) == (
        None,
        None,
        "signal 9",
        initial_state["starts"],
    )
    assert has_exited(initial_state["pid"])
    assert not port_symlink.is_symlink()
    port.drain()
    port.write(b"nobody hears this\r\n")
    assert port.is_silent(0.2)
    assert lab.labctl_json("power", "off", "counter")["counter"] == off_state
    on_state = lab.labctl_json("power", "on", "counter")["counter"]
    assert (on_state["on"], on_state["starts"], on_state["reset_cause"]) == (
        True,
        initial_state["starts"] + 1,
        "power on",
    )
    assert port_symlink.is_symlink()
    assert port.read_until(b"\n") == b"boot power on 229376\n"  # by the handle that was open all the time


def test_each_power_cycle_is_counted(lab: LabUnderTest) -> None:
    start_count = lab.power_state("counter")["starts"]
    pids = {lab.labctl_json("power", "cycle", "counter")["counter"]["pid"] for _ in range(5)}
    assert len(pids) == 5
    assert lab.power_state("counter")["starts"] == start_count + 5


def test_port_is_never_missing_while_the_board_restarts(lab: LabUnderTest, prompt: HostSerialPort) -> None:
    """A link that was removed and made again, however quickly, would have a later date."""
    link = lab.directory / "serial" / "flash"
    made_ns, start_count = link.lstat().st_mtime_ns, lab.power_state("flash")["starts"]
    prompt.write(b"brownout_rom.reset()\r")
    wait_until(lambda: lab.power_state("flash")["starts"] > start_count, "the board restarts")
    assert link.lstat().st_mtime_ns == made_ns


def test_reset_needs_power(lab: LabUnderTest) -> None:
    lab.labctl_json("power", "off", "boots")
    initial_state = lab.power_state("counter")
    result = lab.run_labctl("reset", "counter", "boots")
    assert (result.returncode, result.stdout) == (1, "")
    assert "boots has no power" in result.stderr
    assert lab.power_state("counter")["pid"] == initial_state["pid"]
    lab.labctl_json("power", "on", "boots")


def test_firmware_can_exit_reset_and_power_off(lab: LabUnderTest, open_port: Any) -> None:
    lab.labctl_json("power", "off", "wishes")
    lab.labctl_json("flash", "wipe-journal", "wishes")
    lab.labctl_json("power", "on", "wishes")
    port = open_port("wishes")
    port.read_until(b"cause power on 255\n")
    port.read_until(b"cause reset 127\n")
    port.read_until(b"cause watchdog 63\n")
    port.write(b"\n")
    wait_until(lambda: not lab.power_state("wishes")["on"], "it let go of its supply")
    lab.labctl_json("power", "on", "wishes")
    port.read_until(b"cause power on 31\nsettled\n")


# Flash.


@pytest.fixture
def prompt(lab: LabUnderTest, open_port: Any) -> HostSerialPort:
    """The prompt of the board `flash`, freshly started with an erased journal region."""
    lab.labctl_json("power", "off", "flash")
    lab.labctl_json("flash", "wipe-journal", "flash")
    port = power_on_and_open_prompt(lab, open_port)
    port.write(b"import brownout_rom; journal = brownout_rom.flash.journal\r")
    port.read_until(b"flash.journal\r\n")
    port.read_until(b">>> ")
    return port


def power_on_and_open_prompt(lab: LabUnderTest, open_port: Any) -> HostSerialPort:
    lab.labctl_json("power", "on", "flash")
    port = open_port("flash")
    port.write(b"\r")
    port.read_until(b">>> ")
    return port


def run_at_prompt(port: HostSerialPort, line: str) -> str:
    """Type a line and return what it printed."""
    port.drain()
    port.write(line.encode() + b"\r")
    port.read_until(b"\n")
    return port.read_until(b">>> ")[:-4].decode().replace("\r\n", "\n").strip()


def test_flash_programming_only_clears_bits(lab: LabUnderTest, prompt: HostSerialPort) -> None:
    run_at_prompt(prompt, "journal.writeblocks(2, bytes([0xF0, 0x0F, 0xFF]), 100)")
    run_at_prompt(prompt, "journal.writeblocks(2, bytes([0x3C, 0xFF, 0x12]), 100)")
    assert read_journal_bytes(lab, "flash", 5, 2 * 4096 + 99) == bytes([0xFF, 0x30, 0x0F, 0x12, 0xFF])
    assert (
        run_at_prompt(prompt, "b = bytearray(4); journal.readblocks(2, b, 99); print(list(b))") == "[255, 48, 15, 18]"
    )
    run_at_prompt(prompt, "journal.ioctl(6, 2)")
    assert read_journal_bytes(lab, "flash", 4096, 2 * 4096) == b"\xff" * 4096


def test_operations_are_counted_by_page_and_block(lab: LabUnderTest, prompt: HostSerialPort) -> None:
    counts_before = lab.power_state("flash")["flash"]["journal"]
    # 56 bytes of a page, three whole ones, 176 of another
    run_at_prompt(prompt, "journal.writeblocks(1, bytes(1000), 200)")
    run_at_prompt(prompt, "journal.ioctl(6, 1)")
    counts_after = lab.power_state("flash")["flash"]["journal"]
    assert (counts_after["programs"] - counts_before["programs"], counts_after["erases"] - counts_before["erases"]) == (
        5,
        1,
    )
    assert (
        run_at_prompt(prompt, "print(journal.programs, journal.erases)")
        == f"{counts_after['programs']} {counts_after['erases']}"
    )
    assert run_at_prompt(prompt, "print(journal.ioctl(4, 0), journal.ioctl(5, 0))") == "32 4096"


def test_gc_flushes_unclosed_files(lab: LabUnderTest, prompt: HostSerialPort) -> None:
    run_at_prompt(prompt, "import gc; open('left', 'w').write('x' * 9000); gc.collect()")
    assert run_at_prompt(prompt, "print(len(open('left').read()))") == "9000"


@pytest.mark.parametrize("error_rates", ["0,0,0", "99,99,99"])
def test_flash_works_with_locked_heap(lab: LabUnderTest, prompt: HostSerialPort, error_rates: str) -> None:
    run_at_prompt(prompt, "from micropython import heap_lock, heap_unlock; flash = brownout_rom.flash.filesystem")
    run_at_prompt(prompt, "b, c = bytes(700), bytearray(700); flash.readblocks(255, c, 0)")
    assert run_at_prompt(prompt, "print(c == b'\\xff' * 700)") == "True", "files lie in the last block"
    lab.labctl_json("supply", "set", "2500", error_rates, "flash")
    flash_calls = ("writeblocks(255, b, 30)", "writeblocks(255, b, 0)", "readblocks(255, c, 0)", "ioctl(6, 255)")
    statements = "; ".join(f"flash.{flash_call}" for flash_call in flash_calls)
    run_at_prompt(prompt, f"exec('def work(): heap_lock(); {statements}; heap_unlock()')")
    assert run_at_prompt(prompt, "work(); print(sum(c) < 9000, any(c))") == f"True {error_rates != '0,0,0'}"
    lab.labctl_json("supply", "set", "3300", "0,0,0", "flash")
    lab.labctl_json("power", "cut-mid-write", "flash", "1", "8")
    prompt.write(b"heap_lock(); flash.ioctl(6, 255)\r")
    wait_until(lambda: not lab.power_state("flash")["on"], "power is cut")


@pytest.mark.parametrize("byte", [0, 1, 100, 255, 256, 4000])
def test_cut_during_programming_writes_proportional_bits(lab: LabUnderTest, prompt: HostSerialPort, byte: int) -> None:
    armed = lab.labctl_json("power", "cut-mid-write", "flash", "3", str(byte))["flash"]["armed"]
    assert armed == {"operation": 3, "byte": byte}
    prompt.write(b"journal.writeblocks(4, bytes(1024), 0)\r")
    wait_until(lambda: not lab.power_state("flash")["on"], "power is cut")
    state = lab.power_state("flash")
    written_bytes = min(byte, 256)
    offset = JOURNAL_OFFSET + 4 * 4096 + 512
    expected_cut = {
        "operation": "program",
        "part": "journal",
        "at": offset,
        "bytes": written_bytes,
        "of": 256,
        "start": state["starts"],
    }
    assert (state["cut"], state["exit"], state["armed"], state["pid"]) == (expected_cut, "signal 9", None, None)
    block = read_journal_bytes(lab, "flash", 4096, 4 * 4096)
    assert (block[:512], block[768:]) == (bytes(512), b"\xff" * 3328)
    assert int.from_bytes(block[512:768], "big").bit_count() == 8 * (256 - written_bytes)
    assert lab.labctl_json("power", "on", "flash")["flash"]["on"]


@pytest.mark.parametrize(("byte", "min_bits", "max_bits"), [(0, 32768, 32768), (200, 1, 4096), (1000, 0, 0)])
def test_cut_during_erase_leaves_expected_bits(
    lab: LabUnderTest, prompt: HostSerialPort, byte: int, min_bits: int, max_bits: int
) -> None:
    run_at_prompt(prompt, "journal.writeblocks(7, bytes(4096), 0)")
    lab.labctl_json("power", "cut-mid-write", "flash", "1", str(byte))
    prompt.write(b"journal.ioctl(6, 7)\r")
    wait_until(lambda: not lab.power_state("flash")["on"], "power is cut")
    assert lab.power_state("flash")["cut"]["operation"] == "erase"
    unerased_bits = 32768 - int.from_bytes(read_journal_bytes(lab, "flash", 4096, 7 * 4096), "big").bit_count()
    assert min_bits <= unerased_bits <= max_bits


def test_disarmed_cut_does_not_fire(lab: LabUnderTest, prompt: HostSerialPort) -> None:
    lab.labctl_json("power", "cut-mid-write", "flash", "1", "5")
    assert lab.labctl_json("power", "cut-mid-write", "flash", "0", "0")["flash"]["armed"] is None
    assert run_at_prompt(prompt, "journal.writeblocks(0, bytes(10), 0); print('alive')") == "alive"


def test_cut_armed_while_off_fires_after_boot(lab: LabUnderTest, prompt: HostSerialPort) -> None:
    lab.labctl_json("power", "off", "flash")
    lab.labctl_json("power", "cut-mid-write", "flash", "1", "8")
    port = prompt
    lab.labctl_json("power", "on", "flash")
    port.drain()
    port.write(b"\r")
    port.read_until(b">>> ")
    port.write(b"import brownout_rom; brownout_rom.flash.journal.writeblocks(0, bytes(10), 0)\r")
    wait_until(lambda: not lab.power_state("flash")["on"], "power is cut")
    assert int.from_bytes(read_journal_bytes(lab, "flash", 10), "big").bit_count() == 16


def test_journal_wipe_requires_power_off(lab: LabUnderTest, prompt: HostSerialPort) -> None:
    run_at_prompt(prompt, "journal.writeblocks(0, bytes(10), 0)")
    result = lab.run_labctl("flash", "wipe-journal", "flash")
    assert result.returncode == 1
    assert "flash has power" in result.stderr
    assert read_journal_bytes(lab, "flash", 10) == bytes(10)


def test_missing_file_system_halts_board_with_fault(lab: LabUnderTest, open_port: Any) -> None:
    lab.labctl_json("power", "off", "bare")
    image = lab.directory / "flash" / "bare.bin"
    image.write_bytes(b"\xff" * image.stat().st_size)
    lab.labctl_json("power", "on", "bare")
    port = open_port("bare")
    wait_until(lambda: lab.power_state("bare")["fault"], "the boot ROM reports")
    assert "no file system on the flash" in lab.power_state("bare")["fault"]
    start_count = lab.power_state("bare")["starts"]
    port.drain()
    port.write(b"\x03\x03\r\nprint(1)\r\n")
    assert port.is_silent(0.3)
    assert lab.power_state("bare")["starts"] == start_count


def test_boot_rom_uses_little_heap(lab: LabUnderTest) -> None:
    used_bytes = int(lab.run_mpremote("counter", "exec", "import gc; gc.collect(); print(gc.mem_alloc())"))
    # 1,000 of it for faults of clocks and memory; an empty interpreter takes 2,000,
    assert used_bytes < 12_000  # a mounted LittleFS 2,600, what mpremote sent 300


@pytest.mark.parametrize("seed", range(3))
def test_end_of_pressure_frees_the_heap_despite_a_stale_pointer(
    lab: LabUnderTest, prompt: HostSerialPort, seed: int
) -> None:
    """MicroPython's collector keeps an object alive if any word, even a leftover one, holds its address."""

    def measure_free_kib() -> int:
        # The ROM acts on a request when the board reads its clock.
        return int(run_at_prompt(prompt, "_ = brownout_rom.ticks_ms(); _ = gc.collect(); gc.mem_free() // 1024"))

    draw = random.Random(seed)
    run_at_prompt(prompt, "import gc")
    free_before_kib = measure_free_kib()
    lab.labctl_json("memory", "press", str(draw.randint(20, 60)), "flash")
    assert measure_free_kib() < free_before_kib - 100

    # A variable that points into the ROM's chain of blocks stands in for such a word. The ROM's names are shortened,
    # so the chain is found by its place in a list.
    link = "[one[2] for one in brownout_rom.__dict__.values() if type(one) is list and type(one[2]) is not int][0]"
    link += "[1]" * draw.randint(0, 40)
    assert run_at_prompt(prompt, f"stale = {link}; len(stale[0])") == "1024"
    lab.labctl_json("memory", "release", "flash")
    assert measure_free_kib() > free_before_kib - 10


# Cable.


def test_cable_passes_all_bytes_except_ctrl_c(lab: LabUnderTest, open_port: Any) -> None:
    port = open_port("echo")
    power_cycle_board(lab, "echo", port)
    port.read_until(b"echo\n")
    sent = bytes(byte for byte in range(256) if byte != 3) * 3
    port.write(sent)
    port.write(b"end")
    assert port.read_until(b"end") == sent + b"end"


def test_unread_output_does_not_block_board(lab: LabUnderTest) -> None:
    lab.labctl_json("power", "off", "flood")
    lab.labctl_json("flash", "wipe-journal", "flood")
    lab.labctl_json("power", "on", "flood")
    wait_until(lambda: read_journal_bytes(lab, "flood", 4) == b"done", "all 300 KB were printed", 20.0)
    state = lab.labctl_json("cable", "state", "flood")["flood"]
    assert state["plugged"]
    assert state["dropped"] > 100_000
    assert lab.run_mpremote("flood", "exec", "print('still there')").strip() == "still there"


def test_interrupt_reaches_board_with_full_input(lab: LabUnderTest, open_port: Any) -> None:
    port = open_port("counter")
    power_cycle_board(lab, "counter", port)
    port.read_until(b"boot power on")
    port.write(b"#" * 20_000)
    port.write(b"\x03")
    port.read_until(b"KeyboardInterrupt")
    port.read_until(b">>> ")


def test_interpreter_survives_early_and_repeated_interrupts(lab: LabUnderTest, open_port: Any) -> None:
    port = open_port("counter")
    for _ in range(5):
        lab.labctl_json("power", "off", "counter")
        port.drain()
        start_count = lab.labctl_json("power", "on", "counter")["counter"]["starts"]
        port.write(b"\r\x03\x03")  # perhaps before the board has booted
        port.write(b"\x03")
        port.read_until(b"KeyboardInterrupt")
        port.read_until(b">>> ")
        assert lab.power_state("counter")["starts"] == start_count


@pytest.mark.parametrize(("board", "cause"), [("locked", "watchdog"), ("ended", "reset")])
def test_interrupt_is_redelivered_after_interpreter_restart(
    lab: LabUnderTest, open_port: Any, board: str, cause: str
) -> None:
    port = open_port(board)
    power_cycle_board(lab, board, port)
    port.read_until(b"cause power on\n")
    start_count = lab.power_state(board)["starts"]
    port.write(b"\r\x03\r\x01")  # as mpremote does, which tries once
    port.read_until(b"raw REPL; CTRL-B to exit")
    state = lab.power_state(board)
    # the real interpreter did not survive the interrupt that it got again, either
    if state["starts"] > start_count + 1:
        cause = "reset"
    assert state["starts"] > start_count
    assert state["reset_cause"] == cause


def test_unplug_closes_port_but_board_keeps_running(lab: LabUnderTest, open_port: Any) -> None:
    port = open_port("counter")
    power_cycle_board(lab, "counter", port)
    port.read_until(b"boot power on 229376\n")
    pid = lab.power_state("counter")["pid"]
    assert lab.labctl_json("cable", "unplug", "counter")["counter"] | {"dropped": 0} == {
        "plugged": False,
        "port": False,
        "dropped": 0,
    }
    assert port.has_hung_up()
    assert not (lab.directory / "serial" / "counter").is_symlink()
    assert lab.power_state("counter")["pid"] == pid
    lab.labctl_json("power", "cycle", "counter")
    assert not lab.labctl_json("cable", "state", "counter")["counter"]["port"]
    lab.labctl_json("cable", "plug", "counter")
    assert lab.run_mpremote("counter", "exec", "print('again')").strip() == "again"


def test_invalid_labctl_commands_change_nothing(lab: LabUnderTest) -> None:
    initial_state = json.dumps(lab.labctl_json("power", "state", "counter"))
    for args in (
        ("power", "off", "counter", "b99"),
        ("power", "off"),
        ("power", "fade", "counter"),
        ("power", "cut-mid-write", "counter", "-1", "2"),
        ("power", "cut-mid-write", "counter", "1"),
        ("reset", ""),
        ("explode",),
        (),
    ):
        result = lab.run_labctl(*args)
        assert (result.returncode, result.stdout) == (2, ""), args
        assert result.stderr.startswith("labctl: "), args
    assert "unknown board 'b99'; the boards are: counter, flood" in lab.run_labctl("power", "off", "b99").stderr
    assert json.dumps(lab.labctl_json("power", "state", "counter")) == initial_state
