"""After an image is written: the board is watched until it runs, in simulated time. And the tools that write it."""

from __future__ import annotations

import sys
from types import SimpleNamespace

import pytest
from brownout.hardware.flashing import chip_image, first_start
from brownout.hardware.flashing.chip_image import ImageTarget, write_images
from brownout.hardware.flashing.partitions import required_flash_bytes
from brownout.hardware.flashing.tool_process import ToolResult, run_while_it_progresses
from esp32_images import PARTITIONS_WITH_VFS, stock_micropython_image
from fake_devices import CORRUPTED

ROM_START = b"rst:0xc (SW_CPU_RESET),boot:0x13 (SPI_FAST_FLASH_BOOT)\r\nentry 0x400805e4\r\n"
BANNER = b'MicroPython v1.27.0 on 2025-12-09; Generic ESP32 module with ESP32\r\nType "help()" for more.\r\n>>> '
DOWNLOAD_MODE = b"rst:0x1 (POWERON_RESET),boot:0x3 (DOWNLOAD_BOOT(UART0/UART1))\r\nwaiting for download\r\n"


@pytest.fixture
def watch(monkeypatch):
    """Watches a board that prints `script`, which maps seconds to bytes, and gives `answers` to what it is sent."""
    board = SimpleNamespace(now_s=0.0, sent=b"", requests=[])

    def sleep(seconds):
        board.now_s += seconds

    monkeypatch.setattr(first_start, "time", SimpleNamespace(monotonic=lambda: board.now_s, sleep=sleep))

    def run(script, answers=None, *, is_micropython=True, has_port=True):
        unread = []

        def write(data):
            board.sent += data
            unread.extend(answer for question, answer in (answers or {}).items() if question in data)

        def read(_count):
            sleep(first_start.POLL_S)
            unread.extend(script.pop(at_s) for at_s in sorted(script) if at_s <= board.now_s)
            return unread.pop(0) if unread else b""

        port = SimpleNamespace(timeout=0, write=write, read=read, close=lambda: None) if has_port else None
        console = first_start.BoardConsole(lambda: "/no/such/port", port)
        board.result = first_start.watch_start(
            console, "esp32", "/dev/ttyUSB0", is_micropython=is_micropython, tell_user=board.requests.append
        )
        return board

    return run


def test_slow_first_start_is_not_interrupted(watch):
    board = watch({0.2: ROM_START, 1: b"Performing initial setup\r\n", 15: BANNER})
    assert board.result == first_start.StartResult(release="MicroPython v1.27.0")
    assert b"\x03" not in board.sent
    assert board.now_s < 15.5


def test_banner_of_a_fork_is_a_prompt_too(watch):
    banner = BANNER.replace(b"v1.27.0 on", b"1.20.3 (77aa01b) built on")
    assert watch({0.2: ROM_START, 1: banner}).result.release == "MicroPython 1.20.3"


def test_banner_that_nobody_heard_is_asked_for(watch):
    board = watch({}, {b"\x02": BANNER})
    assert board.result.release == "MicroPython v1.27.0"
    assert set(board.sent) == {2}


def test_earlier_program_is_interrupted_and_started_again(watch):
    board = watch({0.2: ROM_START, 1: b"21 C\r\n"}, {b"\x03": BANNER})
    assert board.result.release == "MicroPython v1.27.0"
    assert board.sent.endswith(b"\x04")


@pytest.mark.parametrize("is_micropython", [True, False])
def test_boot_loop_is_a_problem(watch, is_micropython):
    loop = {boot * 0.8: ROM_START + b"E (301) spi_flash: Probe failed.\r\nRebooting...\r\n" for boot in range(50)}
    problem = watch(loop, is_micropython=is_micropython).result.problem
    assert "It keeps restarting, and printed:\n  E (301) spi_flash: Probe failed." in problem


def test_damaged_file_system_gets_the_erase_command(watch):
    assert "`esptool --port /dev/ttyUSB0 erase-flash`" in watch({0.2: ROM_START, 1: CORRUPTED}).result.problem


@pytest.mark.parametrize("is_pressed", [True, False])
@pytest.mark.parametrize("rom_output", [b"", DOWNLOAD_MODE, b"rst:0x1 (POWERON_RESET),boot:0xf (UART_BOOT(UART0))\r\n"])
def test_chip_in_its_boot_loader_asks_for_reset(watch, rom_output, is_pressed):
    script = {0.2: rom_output} | ({12: ROM_START, 13: BANNER} if is_pressed else {})
    board = watch(script, {first_start.SYNC_COMMAND: b"\xc0\x01\x08\x04\x00\x07\x07\x12\x20\x00\x00\xc0"})
    assert board.requests == ["it stays in its boot loader; press its RESET button"]
    assert (bool(board.result.release), "RESET" in board.result.problem) == (is_pressed, not is_pressed)


def test_board_that_stops_is_quoted(watch):
    problem = watch({0.2: ROM_START, 1: b"PSRAM: no chip\r\n"}).result.problem
    assert problem.startswith("it gives no prompt within 30 s. It last printed:")
    assert problem.endswith("  PSRAM: no chip")


def test_other_firmware_is_sent_nothing(watch):
    board = watch({0.2: b"rst:0x1 (POWERON_RESET),boot:0x13\r\n", 1: b"21 C\r\n"}, is_micropython=False)
    assert (board.result, board.sent) == (first_start.StartResult(), b"")
    assert board.now_s < 2.5


@pytest.mark.parametrize("is_micropython", [True, False])
def test_port_that_stays_away_is_no_success(watch, is_micropython):
    result = watch({}, has_port=False, is_micropython=is_micropython).result
    assert (bool(result.problem), result.release) == (is_micropython, "")
    assert "not seen to start: its port has not come back" in result.problem + result.note


@pytest.mark.parametrize("chip", ["esp32", "esp32s3"])
@pytest.mark.parametrize("flash_mib", [4, 8, 16])
def test_image_needs_the_flash_that_its_header_names(chip, flash_mib):
    image = stock_micropython_image(chip=chip, flash_mib=flash_mib, size=64)
    assert required_flash_bytes(image, chip, 0x1000 if chip == "esp32" else 0) == flash_mib << 20
    assert required_flash_bytes(image, chip, 0x200000) == 0x200000 + len(image)


def test_image_needs_the_flash_that_its_partitions_take():
    assert required_flash_bytes(stock_micropython_image(PARTITIONS_WITH_VFS, flash_mib=2), "esp32", 0x1000) == 4 << 20


@pytest.mark.parametrize("fails_when_fast", [True, False])
def test_only_a_failure_at_the_fast_speed_is_tried_again(tmp_path, monkeypatch, fails_when_fast):
    speeds = []

    def run_esptool(_target, request, facts, _progress):
        speeds.append(request.baud_rate)
        facts.update(step="write-flash", is_fast=fails_when_fast)
        return ToolResult(2 if len(speeds) == 1 else 0, "A fatal error occurred: noise", has_stalled=False)

    monkeypatch.setattr(chip_image, "_run_esptool", run_esptool)
    (tmp_path / "image.bin").write_bytes(b"data")
    (result,) = write_images([ImageTarget("b1", "port", "esp32", tmp_path / "image.bin")])
    assert (speeds, result.error is None) == (([460_800, 115_200], True) if fails_when_fast else ([460_800], False))


@pytest.mark.rest
@pytest.mark.system
def test_tool_is_ended_for_silence_and_not_for_its_duration():
    program = "import time\nfor step in range(15): print(step, end='\\r\\r'); time.sleep(0.1)\ntime.sleep(600)"
    result = run_while_it_progresses([sys.executable, "-ISuc", program], max_silence_s=1.2)
    assert result.has_stalled
    assert result.output.split()[-1] == "14"
