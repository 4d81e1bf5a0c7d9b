"""Devices that talk and are no MicroPython at its prompt: each is named in time, however much it says."""

from __future__ import annotations

import contextlib
import os
import termios
import threading
import time
from pathlib import Path

import pytest
from brownout.cli import main
from brownout.cli.console import describe_board_state
from brownout.config.rig.boards import load_board_model
from brownout.errors import RigError
from brownout.hardware.flashing.build import Firmware
from brownout.hardware.flashing.console import run_console
from brownout.hardware.flashing.flash import flash_boards
from brownout.hardware.flashing.prompt import (
    PROMPT_TIMEOUT_S,
    RAW_BANNER,
    BoardPrompt,
    InterruptIgnoredError,
    interrupt_during_boot,
)
from brownout.hardware.flashing.session import FlashTarget
from brownout.hardware.transport.cable import open_port
from brownout.labs.desk.ports import identify_ports
from brownout_node.transport.serial import MESH, encode_to_host, events_payload
from fake_devices import fake_serial_device


@pytest.mark.system
def test_foreign_devices_are_identified() -> None:
    """A scale, one that never reads, a loop back, something like a prompt all the time, and nobody."""
    with (
        fake_serial_device(lambda received, since_s: b"weight 12.5 g\r\n") as scale,
        fake_serial_device(lambda received, since_s: b"$GPGGA,1,2*5B\r\n", reads_input=False) as gps,
        fake_serial_device(lambda received, since_s: received) as echo,
        fake_serial_device(lambda received, since_s: b"menu\r\n>>> ") as menu,
        fake_serial_device(lambda received, since_s: b"") as silent,
    ):
        answers = {answer.port: answer for answer in identify_ports([scale, gps, echo, menu])}
        assert [answers[port].console_line for port in (scale, gps)] == ["weight 12.5 g", "$GPGGA,1,2*5B"]
        assert all(answer.is_foreign and not answer.problem for answer in answers.values())
        with pytest.raises(RigError, match="is MicroPython on it, and is it powered"):
            BoardPrompt("b1", silent).enter_raw_repl(timeout_overall=0.5)


@pytest.mark.rest
def test_blank_esp32_is_not_foreign_firmware() -> None:
    with (
        fake_serial_device(lambda received, since_s: b"invalid header: 0xffffffff\r\n") as blank,
        BoardPrompt("b1", blank, enter=False) as prompt,
    ):
        with pytest.raises(RigError, match="is MicroPython on it") as caught:
            prompt.enter_raw_repl()
        assert not isinstance(caught.value, InterruptIgnoredError)


@pytest.mark.rest
def test_slow_board_gets_extra_prompt_time() -> None:
    """It says at once that it was interrupted, and has the prompt only seconds later."""
    started = time.monotonic()

    def respond_slowly(received: bytes, since_s: float) -> bytes:
        if time.monotonic() - started > PROMPT_TIMEOUT_S + 1:
            return RAW_BANNER + b">" if b"\x01" in received else b"\r\n>>> " if received else b""
        return b"Traceback (most recent call last):\r\nKeyboardInterrupt: \r\n" if b"\x03" in received else b""

    with fake_serial_device(respond_slowly) as port, BoardPrompt("b1", port) as prompt:
        assert prompt.in_raw_repl


@pytest.mark.rest
def test_board_sending_frames_is_reported_busy() -> None:
    """What it says are our firmware's frames, so nobody is told to write or to erase anything."""
    frame = encode_to_host(events_payload(0, b"what a board has to tell"))
    with fake_serial_device(lambda received, since_s: frame) as port:
        (answer,) = identify_ports([port])
        assert answer.problem == f"port {port} is busy or slow, and gave no prompt in time; ask again"
        (result,) = flash_boards([FlashTarget("b1", port, load_board_model("esp32"), Firmware((), ""), {})])
        assert result.error == "board b1 at " + f"{port} is busy or slow, and gave no prompt in time; flash it again"


def test_second_interrupt_stops_program_that_catches_first() -> None:
    """As MicroPython on a Pico does it: the second one has to come while the first is dealt with, and not with it."""
    stopped = threading.Event()

    def catch_first_interrupt(received: bytes, since_s: float) -> bytes:
        if b"\x01" in received and stopped.is_set():
            return RAW_BANNER + b">"
        if b"\x03" in received and since_s < 0.005:
            stopped.set()
        if stopped.is_set():
            return b"\r\n>>> " if received else b""
        return b"no exit\r\n" if b"\x03" in received else b"temperature 21.5\r\n"

    with fake_serial_device(catch_first_interrupt) as port, BoardPrompt("b1", port) as prompt:
        assert prompt.in_raw_repl


@pytest.mark.rest
def test_flash_progress_names_steps_of_slow_board() -> None:
    """So that nobody takes it for dead. Quick ones are counted, no more."""
    updates: list[tuple[str, int, int]] = []
    with fake_serial_device(lambda received, since_s: b"") as port:
        flash_boards(
            [FlashTarget("b1", port, load_board_model("esp32"), Firmware((), ""), {})],
            progress=lambda *update: updates.append(update),
        )
    assert updates[0] == ("flashing", 0, 1)
    assert updates[1] == ("b1: interrupting it", 0, 0)
    assert updates[-2:] == [("flashing", 1, 1), ("b1: interrupting it", 1, 1)]


@pytest.mark.parametrize("has_reset_pin", [True, False])
def test_reset_pin_rescues_a_board_that_the_rig_cannot_restart(monkeypatch, has_reset_pin):
    booting = threading.Event()
    if has_reset_pin:
        monkeypatch.setattr("brownout.hardware.flashing.prompt.pulse_reset_pin", lambda cable: booting.set())

    def restart():
        raise RigError("no switch")

    with (
        fake_serial_device(lambda received, since_s: b">>> " if booting.is_set() and received else b"21 C\r\n") as port,
        contextlib.nullcontext() if has_reset_pin else pytest.raises(RigError, match="no switch"),
    ):
        interrupt_during_boot(port, 115_200, restart, 10 if has_reset_pin else 0.1)
    assert booting.is_set() == has_reset_pin


def test_piped_console_ends_although_the_board_keeps_sending_frames(monkeypatch, capfd):
    with (
        fake_serial_device(lambda *_: encode_to_host(bytes((MESH, 1, 2)))) as port,
        Path(os.devnull).open() as no_input,
    ):
        monkeypatch.setattr("sys.stdin", no_input)
        run_console("b1", port, lambda *output: describe_board_state("b1", *output))
    assert "b1 runs the firmware" in capfd.readouterr().err


def test_console_uses_the_baud_rate_of_the_rig_file(tmp_path, monkeypatch):
    with fake_serial_device(lambda received, _: received and b">>> ") as port, Path(os.devnull).open() as no_input:
        monkeypatch.setattr("sys.stdin", no_input)
        board = f'[[board]]\nname = "b1"\nmodel = "esp32"\nport = "{port}"\nbaud_rate = 9600\n'
        (tmp_path / "rig.toml").write_text(f'[rig]\nname = "desk"\nrung = "bench"\n{board}')
        assert main(["console", "b1", "--rig", str(tmp_path / "rig.toml")]) == 0
        with os.fdopen(os.open(port, os.O_RDONLY | os.O_NOCTTY)) as terminal:
            assert termios.tcgetattr(terminal)[4] == termios.B9600


def test_port_that_returns_right_after_a_failed_open_is_tried_again(tmp_path, monkeypatch):
    link = tmp_path / "b1"

    def open_and_plug_in(*arguments):
        try:
            return open_port(*arguments)
        except RigError:
            link.symlink_to(port)
            raise

    monkeypatch.setattr("brownout.hardware.flashing.prompt.open_port", open_and_plug_in)
    with fake_serial_device(lambda *_: b"x") as port, BoardPrompt("b1", str(link), enter=False) as prompt:
        assert prompt.serial.read(1) == b"x"
