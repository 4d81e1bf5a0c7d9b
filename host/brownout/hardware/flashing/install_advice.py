"""Tells users how to install MicroPython on a board: which image to use, and the command that writes it.

An ESP32 is restarted in order to ask its boot loader for the chip's name. Must not write to a board.
"""

from __future__ import annotations

import re
import shlex
import sys
from collections.abc import Sequence
from pathlib import Path

from ...config.rig.boards import BoardModel, load_board_models
from .board_output import BoardOutput, Trouble
from .tool_process import RP2_CHIPS, run_while_it_progresses
from .uf2 import MOUNT_ROOTS, find_uf2_drives

DOWNLOADS_URL = "https://micropython.org/download"
FLASH_NUKE_URL = "https://datasheets.raspberrypi.com/soft/flash_nuke.uf2"
BOOT_LOADER_TIMEOUT_S = 20.0  # for esptool with one attempt
_CHIP_PATTERN = re.compile(r"Connected to (ESP[0-9A-Z-]+) on")


def format_install_advice(model: BoardModel, board: str, port: str) -> str:
    """Returns advice on installing MicroPython. port: the local port; empty if the board is on another machine."""
    if not model.image:
        return ""
    if model.chip in RP2_CHIPS:  # without a program, it appears only as a drive and has no serial port
        instruction = f"hold BOOTSEL while you power it on, then run `brownout chip uf2 {model.image}.uf2`"
    else:
        board_argument = shlex.quote(f"{board}={port or 'PORT'}")
        machine_note = "" if port else " on the machine it is plugged into"
        instruction = (
            f"write it with `brownout chip write --chip {model.chip} {model.image}.bin {board_argument}`{machine_note}"
        )
    return f"Its image is {model.image} from {DOWNLOADS_URL}/{model.image}; {instruction}"


def format_erase_advice(model: BoardModel | None, port: str) -> str:
    """Returns advice on erasing a board whose program cannot be interrupted, even after a reset."""
    if model is not None and not model.image:
        return ""
    instruction = _format_erase_instruction(model.chip if model else "", port)
    return (
        f"If nothing else helps, erase its flash, including all its files ({instruction}), then reinstall MicroPython"
    )


def format_remedy(output: BoardOutput, model: BoardModel | None, port: str) -> str:
    """Returns what to do about the trouble that a board's output shows, or "" if its cause is not certain.

    port: the local port; empty if the board is on another machine.
    """
    return format_remedy_for_chip(output, model.chip if model else "", port)


def format_remedy_for_chip(output: BoardOutput, chip: str, port: str) -> str:
    if output.trouble is Trouble.DAMAGED_FILES:
        return format_reinstall_advice(chip, port)
    if output.trouble in (Trouble.BROWN_OUT_LOOP, Trouble.BROWN_OUT):
        return "Give it a stronger supply or a shorter cable"
    if output.trouble is Trouble.BOOT_LOADER:
        return "Press its RESET button, without holding BOOT"
    return ""


def format_reinstall_advice(chip: str, port: str) -> str:
    """The remedy for a file system that MicroPython cannot mount."""
    instruction = _format_erase_instruction(chip, port)
    return f"Erase its flash, including all its files ({instruction}), then reinstall MicroPython"


def _format_erase_instruction(chip: str, port: str) -> str:
    """chip: empty if it is not known."""
    pico_instruction = f"hold BOOTSEL while you power it on and copy {FLASH_NUKE_URL} to its drive"
    machine_note = "" if port else " on the machine it is plugged into"
    esp32_instruction = f"`esptool --port {shlex.quote(port or 'PORT')} erase-flash`{machine_note}"
    if not chip:
        return f"an ESP32: {esp32_instruction}; a Pico: {pico_instruction}"
    return pico_instruction if chip in RP2_CHIPS else esp32_instruction


def describe_drives_awaiting_image(roots: Sequence[Path] = MOUNT_ROOTS) -> list[str]:
    """Returns a message for each RP2 board that is mounted as a drive, waiting for an image."""
    models = load_board_models()
    messages = []
    for drive, chip in find_uf2_drives(roots).items():
        images = " or ".join(model.image for model in models if model.chip == chip)
        messages.append(
            f"{drive}: an {chip.upper()} without MicroPython. Its image is {images} from {DOWNLOADS_URL}; "
            "write it with `brownout chip uf2 IMAGE`"
        )
    return messages


def detect_esp32_model(port: str) -> BoardModel | None:
    """Returns a model that matches the ESP32 chip at this port, or None if no boot loader answers."""
    argv = [sys.executable, "-m", "esptool", "--port", port, "--connect-attempts", "1", "--no-stub", "read-mac"]
    output = run_while_it_progresses(argv, max_silence_s=BOOT_LOADER_TIMEOUT_S).output
    match = _CHIP_PATTERN.search(output)
    chip = match[1].replace("-", "").lower() if match else ""
    return next((model for model in load_board_models() if chip and model.chip == chip), None)
