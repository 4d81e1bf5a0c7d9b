"""A real esptool writes and verifies images to mock boot loaders, many at once, and names the ports that fail."""

from __future__ import annotations

import json
import os
import random
import subprocess
import sys
import threading
from contextlib import ExitStack
from pathlib import Path

import pytest
from boot_button import board_with_boot_button
from brownout.cli import main
from brownout.config.rig.lock import hold_bench_lock
from brownout.errors import UsageError
from brownout.hardware.flashing.board_image import build_littlefs_image
from brownout.hardware.flashing.chip_image import (
    ImageResult,
    ImageTarget,
    WrittenImages,
    picotool_command,
    write_images,
)
from brownout.hardware.flashing.prompt import RAW_BANNER
from brownout.hardware.flashing.uf2 import encode_uf2
from cli_runner import BROWNOUT_ARGV, run_brownout
from esp32_images import random_program_image, stock_micropython_image
from esp32_mock_bootloader import mock_bootloader
from fake_devices import CORRUPTED
from thoroughness import quick_or_long

pytestmark = [pytest.mark.rest, pytest.mark.system]
BOARD_COUNT = quick_or_long(2, 8)
PICO_IMAGE = encode_uf2(bytes(4096), 0x10000000, "rp2040")


def test_parallel_write_reports_missing_board(tmp_path: Path) -> None:
    image = tmp_path / "firmware.bin"
    image.write_bytes(b"\xe9" + random.Random(1).randbytes(8191))
    with ExitStack() as stack:
        mocks = [stack.enter_context(mock_bootloader(chip="esp32")) for _ in range(BOARD_COUNT)]
        targets = [ImageTarget(f"b{number}", mock.url(), "esp32", image) for number, mock in enumerate(mocks, 1)]
        targets.append(ImageTarget(f"b{BOARD_COUNT + 1}", "socket://127.0.0.1:1", "esp32", image))
        results = write_images(targets, jobs=BOARD_COUNT)
    assert [result.board for result in results] == [f"b{number}" for number in range(1, BOARD_COUNT + 2)]
    assert [result.error for result in results[:BOARD_COUNT]] == [None] * BOARD_COUNT
    assert f"b{BOARD_COUNT + 1} at socket://127.0.0.1:1" in (results[BOARD_COUNT].error or "")


@pytest.mark.long
def test_interrupted_write_resumes_with_remaining_boards(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    image, progress_file = tmp_path / "firmware.bin", tmp_path / "bench.flashed.json"
    image.write_bytes(random_program_image("esp32", 4096))
    options = ["--chip", "esp32", "--no-reset", "--done", str(progress_file)]
    with mock_bootloader(chip="esp32") as mock:
        board_args = [f"b1={mock.url()}", "b2=socket://127.0.0.1:1"]
        assert main(["chip", "write", str(image), *board_args, *options]) == 4
        assert "b2 at socket://127.0.0.1:1" in capsys.readouterr().err
        assert main(["chip", "write", str(image), f"b1={tmp_path}/unplugged", *options]) == 4
        assert "has it already" not in capsys.readouterr().out
        with mock_bootloader(chip="esp32") as second:
            assert main(["chip", "write", str(image), board_args[0], f"b2={second.url()}", *options]) == 0
    output = capsys.readouterr().out
    assert "b1           has it already" in output
    assert "b2           written and verified" in output
    image.write_bytes(random_program_image("esp32", 2048))  # another image: everybody gets it
    assert main(["chip", "write", str(image), board_args[0], *options]) == 4
    assert list(json.loads(progress_file.read_text())) == ["b2 image"]  # b1 may hold half of one, and is not believed


def test_replaced_board_is_written_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    image, log = tmp_path / "firmware.uf2", tmp_path / "log"
    image.write_bytes(PICO_IMAGE)
    (tmp_path / "picotool").write_text(f'#!/bin/sh\necho "$@" >> {log}\n')
    (tmp_path / "picotool").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    for serial_number in ("E660583883720001", "e660583883720001", "E660583883720002"):
        assert (
            main(
                ["chip", "write", str(image), f"b1={serial_number}", "--chip", "rp2040", "--done", str(tmp_path / "d")]
            )
            == 0
        )
    assert [line.split()[-2] for line in log.read_text().splitlines()] == ["E660583883720001", "E660583883720002"]
    assert capsys.readouterr().out.count("b1           has it already") == 1
    unplugged = f"b1={tmp_path}/usb-Pico_E660583883720002-if00"
    assert main(["chip", "write", str(image), unplugged, "--chip", "rp2040", "--done", str(tmp_path / "d")]) == 4

    written_images = WrittenImages(tmp_path / "esp32")
    esp32_target = ImageTarget("b1", "/dev/ttyUSB0", "esp32", image)
    written_images.record_image(esp32_target, "24:0a:c4:00:00:01")
    assert [
        written_images.has_image(esp32_target, serial_number)
        for serial_number in ("24:0a:c4:00:00:01", "24:0a:c4:00:00:02")
    ] == [True, False]


def test_pico_stays_in_boot_loader_without_reset(tmp_path: Path) -> None:
    pico = ImageTarget("b1", "e66038b7", "rp2040", tmp_path / "firmware.uf2", None, reset=False)
    assert not {"-x", "-f"} & set(picotool_command(pico))


def test_pico_image_is_written_at_given_offset(tmp_path: Path) -> None:
    image = tmp_path / "b1.littlefs"
    pico = ImageTarget("b1", "e66038b7", "rp2040", image, 0x10100000, reset=True)
    assert picotool_command(pico) == [
        "picotool", "load", "-v", "-x", str(image), "-t", "bin", "-o", "0x10100000", "--ser", "E66038B7", "-f",
    ]  # fmt: skip


def test_missing_image_is_rejected_before_writing(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="no image"):
        write_images([ImageTarget("b1", "socket://127.0.0.1:1", "esp32", tmp_path / "missing.bin")])


# picotool finds no board until the third time that it is asked.
FAKE_PICOTOOL_SCRIPT = """#!/bin/sh
echo "$@" >> {log}
[ $(wc -l < {log}) -ge 3 ] || {{ echo "No accessible RP-series devices in BOOTSEL mode were found."; exit 249; }}
"""


def test_running_pico_is_sent_to_bootloader(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, terminal: tuple[int, str]
) -> None:
    image, log, ports_dir = tmp_path / "firmware.uf2", tmp_path / "log", tmp_path / "by-id"
    image.write_bytes(b"UF2\n")
    (tmp_path / "picotool").write_text(FAKE_PICOTOOL_SCRIPT.format(log=log))
    (tmp_path / "picotool").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    board_fd, port = terminal
    ports_dir.mkdir()
    (ports_dir / "usb-MicroPython_Board_in_FS_mode_e66038b7-if00").symlink_to(port)
    (ports_dir / "usb-MicroPython_Board_in_FS_mode_e66038b8-if00").symlink_to("/dev/null")
    programs: list[bytes] = []

    def expect_and_reply(expected: bytes, reply: bytes) -> bytes:
        received = b""
        while expected not in received:
            received += os.read(board_fd, 4096)
        os.write(board_fd, reply)
        return received

    def emulate_repl() -> None:  # MicroPython's prompt without the raw-paste mode
        expect_and_reply(b"\x03", b"\r\n>>> ")
        expect_and_reply(b"\x01", RAW_BANNER + b">")
        expect_and_reply(b"\x05A\x01", b"R\x00")
        programs.append(expect_and_reply(b"\x04", b"OK"))

    thread = threading.Thread(target=emulate_repl, daemon=True)
    thread.start()
    results = write_images([ImageTarget("b1", "E66038B7", "rp2040", image, reset=True)], ports_folder=ports_dir)
    thread.join(10.0)
    assert results[0].error is None
    assert b"machine.bootloader()" in programs[0]
    assert log.read_text().splitlines() == [f"load -v -x {image} -t uf2 --ser E66038B7 -f"] * 3


def test_pico_serial_number_is_parsed_from_port(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """`rig discover` prints that name, and picotool takes the number alone."""
    image, log = tmp_path / "firmware.uf2", tmp_path / "log"
    image.write_bytes(PICO_IMAGE)
    (tmp_path / "picotool").write_text(f'#!/bin/sh\necho "$@" >> {log}\n')
    (tmp_path / "picotool").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    argv = ["chip", "write", str(image), "--chip", "rp2040", "--no-reset"]
    assert main([*argv, "b1=/dev/serial/by-id/usb-MicroPython_Board_in_FS_mode_e66038b7-if00"]) == 0
    assert log.read_text().split()[-2:] == ["--ser", "E66038B7"]
    assert main([*argv, "b1=/dev/ttyACM0"]) == 2
    assert "USB serial number, such as b1=" in " ".join(capsys.readouterr().err.split())


def test_silent_board_gets_esptools_reason_and_advice(tmp_path: Path, terminal: tuple[int, str]) -> None:
    image = tmp_path / "firmware.bin"
    image.write_bytes(b"\xe9" + bytes(4095))
    ports = (terminal[1], str(tmp_path / "missing"))
    silent, missing = write_images([ImageTarget("b1", port, "esp32", image) for port in ports])
    assert "Failed to connect to ESP32: No serial data received; hold the board's BOOT button" in str(silent.error)
    assert "is the board plugged in?" in str(missing.error)


@pytest.mark.long
@pytest.mark.parametrize("has_files", [False, True])
def test_other_firmware_is_cleared_but_files_stay(tmp_path: Path, has_files: bool) -> None:
    earlier, image, head = (tmp_path / name for name in ("earlier.bin", "micropython.bin", "head.bin"))
    earlier.write_bytes(build_littlefs_image({"a": b"b"}, 8) if has_files else random.Random(1).randbytes(8192))
    image.write_bytes(stock_micropython_image(size=0x1000))
    with mock_bootloader(chip="esp32") as mock:
        target = ImageTarget("b1", mock.url(), "esp32", image)
        assert write_images([ImageTarget("b1", mock.url(), "esp32", earlier, 0x200000)])[0].error is None
        assert write_images([target]) == [ImageResult("b1", cleared=not has_files)]
        esptool = [sys.executable, "-m", "esptool", "--port", mock.url(), "--before", "no-reset", "--after", "no-reset"]
        subprocess.run([*esptool, "--no-stub", "read-flash", "0x200000", "4096", str(head)], check=True)
    assert head.read_bytes() == (earlier.read_bytes()[:4096] if has_files else b"\xff" * 4096)


def test_board_of_a_locked_rig_is_not_written(tmp_path: Path) -> None:
    (tmp_path / "firmware.bin").write_bytes(bytes(16))
    (tmp_path / "rig.toml").write_text(f'[[board]]\nname = "b1"\nmodel = "esp32"\nport = "{tmp_path}/port"\n')
    with hold_bench_lock(str(tmp_path / "rig.toml"), "a long run"):
        command = ("chip", "write", "firmware.bin", f"b1={tmp_path}/port", "--chip", "esp32")
        assert "a long run" in run_brownout(*command, code=4, folder=tmp_path).stderr


@pytest.mark.parametrize("chip", ["esp32", pytest.param("esp32s3", marks=pytest.mark.long)])
@pytest.mark.long
def test_boot_button_may_be_let_go_when_the_writing_begins(tmp_path: Path, chip: str) -> None:
    image = tmp_path / "micropython.bin"
    image.write_bytes(stock_micropython_image(size=0x1000) if chip == "esp32" else random_program_image(chip, 8192))
    with board_with_boot_button(chip) as (board, url):
        command = ["chip", "write", "--chip", chip, str(image), f"b1={url}", "--done", str(tmp_path / "done")]
        with subprocess.Popen([*BROWNOUT_ARGV, *command], stderr=subprocess.PIPE, text=True) as process:
            for line in process.stderr:
                board.is_boot_held &= "the writing begins" not in line
        assert (process.returncode, board.is_boot_held) == (0, False)
        # One reset led into the boot loader. The only other one came last, and started the image.
        assert board.resets_into_loader == [True, False]


def test_image_for_a_larger_flash_is_refused_before_writing(tmp_path: Path) -> None:
    (tmp_path / "image.bin").write_bytes(stock_micropython_image(flash_mib=8, size=0x1000))
    with mock_bootloader(chip="esp32") as mock:
        command = ("chip", "write", "image.bin", f"b1={mock.url()}", "--chip", "esp32", "--no-reset")
        errors = run_brownout(*command, code=4, folder=tmp_path).stderr
    assert "the image needs 8 MB of flash, and the chip has 4 MB" in errors
    assert "the writing begins" not in errors


@pytest.mark.long
@pytest.mark.parametrize(
    ("console", "exit_code", "expected"),
    [
        (b"MicroPython v1.22.2 on 2024-02-22; ESP32\r\n>>> ", 0, ("; MicroPython v1.22.2 runs", "1.24 or later")),
        (CORRUPTED, 4, ("  The filesystem appears to be corrupted", "erase-flash")),
    ],
    ids=["old release", "damaged files"],
)
def test_write_ends_with_what_the_board_says(tmp_path: Path, console, exit_code, expected) -> None:
    (tmp_path / "image.bin").write_bytes(stock_micropython_image(size=0x1000) + b"MicroPython".ljust(16))
    with board_with_boot_button("esp32") as (board, url):
        board.console = console
        command = [*BROWNOUT_ARGV, "chip", "write", "--chip", "esp32", str(tmp_path / "image.bin"), f"b1={url}"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
            output = ""
            for line in process.stdout:
                board.is_boot_held &= "the writing begins" not in line
                output += line
    assert process.returncode == exit_code, output
    assert all(text in output for text in expected), output
