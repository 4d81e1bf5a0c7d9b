"""Boards without MicroPython: the mock of an ESP32's boot loader at a serial port, and who says what to write there."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest
from brownout.cli import main
from brownout.config.rig.boards import load_board_model
from brownout.config.rig.file import read_rig
from brownout.hardware.flashing.flash import flash_boards
from brownout.hardware.flashing.install_advice import describe_drives_awaiting_image, format_install_advice
from brownout.labs.open_rig import OpenRig
from esp32_images import random_program_image

pytestmark = [pytest.mark.rest, pytest.mark.system]
RIG_TEMPLATE = """\
[rig]
name = "blank"
rung = "bench"
[[board]]
name = "b1"
model = "esp32-c3"
port = "{port}"
mesh = "serial"
"""


@contextmanager
def blank_board_port() -> Iterator[str]:
    """The port of an ESP32-C3 that has nothing but its boot loader."""
    argv = [str(Path(sys.executable).parent / "esp32-mock-bootloader"), "run", "--pty", "--chip", "esp32c3"]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as mock:
        assert mock.stdout is not None
        try:
            yield mock.stdout.readline().strip()
        finally:
            mock.kill()


def flash_error(rig: Path) -> str:
    """What the flasher says of b1, which nobody resets for it."""
    with OpenRig(read_rig(rig)) as open_rig:
        (result,) = flash_boards(open_rig.flash_targets_outside_run())
    return str(result.error)


@pytest.mark.long
def test_blank_board_error_gives_working_write_command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    command = "brownout chip write --chip esp32c3 ESP32_GENERIC_C3.bin b1="
    with blank_board_port() as first_port, blank_board_port() as second_port, ThreadPoolExecutor() as pool:
        (tmp_path / "own.toml").write_text(RIG_TEMPLATE.format(port=first_port))
        error_future = pool.submit(flash_error, tmp_path / "own.toml")
        assert main(["rig", "new", "--ask", "--port", second_port]) == 4
        stderr = " ".join(capsys.readouterr().err.split())
        assert (
            f"port {second_port}: an ESP32-C3 without MicroPython. Its image is ESP32_GENERIC_C3 from https://"
            in stderr
        )
        assert f"write it with `{command}{second_port}`" in stderr
        assert f"write it with `{command}{first_port}`" in error_future.result()
        (tmp_path / "ESP32_GENERIC_C3.bin").write_bytes(random_program_image("esp32c3", 4096))
        assert main(f"{command}{first_port}".split()[1:]) == 0
    assert "written and verified" in capsys.readouterr().out


def test_blank_pico_is_detected_by_its_drive(tmp_path: Path) -> None:
    assert "hold BOOTSEL" in format_install_advice(load_board_model("pico-w"), "b1", "/dev/ttyACM0")
    assert "then run `brownout chip uf2 RPI_PICO_W.uf2`" in format_install_advice(load_board_model("pico-w"), "b1", "")
    assert "b1=PORT` on the machine it is plugged into" in format_install_advice(load_board_model("esp32"), "b1", "")
    assert format_install_advice(load_board_model("virtual"), "b1", "/dev/pts/1") == ""
    drive = tmp_path / "RPI-RP2"
    drive.mkdir()
    (drive / "INFO_UF2.TXT").write_text("UF2 Bootloader v3.0\nModel: Raspberry Pi RP2\nBoard-ID: RPI-RP2\n")
    (hint,) = describe_drives_awaiting_image([tmp_path])
    assert hint.startswith(f"{drive}: an RP2040 without MicroPython. Its image is RPI_PICO or RPI_PICO_W from")
