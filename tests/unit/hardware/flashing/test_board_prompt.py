"""Getting a board's prompt while its firmware talks: bytes of frames can look like one."""

from __future__ import annotations

import os
import threading

import pytest
from brownout.hardware.flashing.prompt import RAW_BANNER, BoardPrompt


def test_prompt_lookalike_in_frame_costs_one_attempt(
    monkeypatch: pytest.MonkeyPatch, terminal: tuple[int, str]
) -> None:
    # who waits that long for the program's start is lost
    monkeypatch.setattr("brownout.hardware.flashing.prompt.START_TIMEOUT_S", 60.0)
    board_fd, port = terminal
    interrupts = []

    def emulate_board() -> None:
        while len(interrupts) < 2:
            if b"\x03" in os.read(board_fd, 4096):
                interrupts.append(len(interrupts))
                os.write(board_fd, b"\x00\x17frame\n>more\x00" if len(interrupts) == 1 else b"\r\n>>> ")
        received = b""
        while b"pass" not in received:
            received += os.read(board_fd, 4096)
        os.write(board_fd, RAW_BANNER + b">OK")

    thread = threading.Thread(target=emulate_board, daemon=True)
    thread.start()
    prompt = BoardPrompt("b1", port, enter=False)
    with prompt:
        prompt.interrupt_and_start_program("pass")
        assert prompt.in_raw_repl
        thread.join(10.0)
        assert len(interrupts) == 2


def test_reset_is_awaited_until_the_boot_rom_reports_it(terminal: tuple[int, str]) -> None:
    board_fd, port = terminal
    with BoardPrompt("b1", port, enter=False) as prompt:
        os.write(board_fd, b"ok\r\n")
        boot = threading.Timer(0.3, os.write, (board_fd, b"rst:0xc (SW_CPU_RESET)\r\n"))
        boot.start()
        prompt.wait_for_reset()
        boot.join()
        assert b"rst:" in prompt.serial.buffer
