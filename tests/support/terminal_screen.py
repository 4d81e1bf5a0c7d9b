"""Runs a command on a pseudo-terminal, and keeps what a person would see there, with the lines that scrolled away."""

from __future__ import annotations

import fcntl
import os
import pty
import re
import select
import struct
import subprocess
import termios
from collections.abc import Callable
from pathlib import Path

import mutants
from cli_runner import BROWNOUT_ARGV
from patched_firmware import copy_firmware_with_bug

TIMEOUT_S = 300.0
PROMPT_PATTERN = re.compile(rb"\n\[\w+\] \Z")  # a question with its default, which Enter accepts
TOKEN_PATTERN = re.compile(r"\x1b\[([0-9;?]*)([A-Za-z])|(.)", re.DOTALL)


def render_screen(output: str) -> list[str]:
    """The lines after carriage returns, moves up and erasures. A line that is too long stays long, to be noticed."""
    lines, row, column = [""], 0, 0
    for parameter, command, character in TOKEN_PATTERN.findall(output):
        if command == "A":
            row = max(0, row - int(parameter or 1))
        elif command == "K":
            lines[row] = "" if parameter == "2" else lines[row][:column]
        elif character == "\r":
            column = 0
        elif character == "\n":
            row += 1
            lines += [""] * (row == len(lines))
        elif character:
            lines[row] = lines[row][:column].ljust(column) + character + lines[row][column + 1 :]
            column += 1
    return "\n".join(line.rstrip() for line in lines).rstrip().split("\n")


def run_on_terminal(
    *args: str, folder: Path, columns: int = 80, press_ctrl_c: Callable[[str], bool] = lambda _output: False
) -> tuple[int, list[str]]:
    """Returns the exit code of `brownout ARGS`, and its lines. press_ctrl_c: gets the output so far; it acts once."""
    controller_fd, terminal_fd = pty.openpty()
    fcntl.ioctl(terminal_fd, termios.TIOCSWINSZ, struct.pack("HHHH", 24, columns, 0, 0))
    environment = {name: value for name, value in os.environ.items() if name not in ("COLUMNS", "LINES", "NO_COLOR")}
    with subprocess.Popen(
        ["setsid", "--ctty", "--wait", *BROWNOUT_ARGV, *args],
        cwd=folder,
        env=environment | {"TERM": "xterm", "PYTHONIOENCODING": "utf-8"},
        **dict.fromkeys(("stdin", "stdout", "stderr"), terminal_fd),
    ) as process:
        os.close(terminal_fd)
        output, has_pressed = b"", False
        try:
            while select.select([controller_fd], [], [], TIMEOUT_S)[0]:
                output += os.read(controller_fd, 65536)
                if PROMPT_PATTERN.search(output):
                    os.write(controller_fd, b"\n")
                if not has_pressed and press_ctrl_c(output.decode(errors="replace")):
                    has_pressed = bool(os.write(controller_fd, b"\x03"))
            process.kill()
        except OSError:  # the command has ended, and its terminal with it
            pass
    os.close(controller_fd)
    return process.returncode, render_screen(output.decode(errors="replace"))


def closing_lines(lines: list[str]) -> list[str]:
    """Those after the last line of news. No progress bar may be left on the screen."""
    assert not any("━" in line for line in lines), lines
    lines = [line for line in lines if not line.startswith("rig  ")]
    news = re.match(r"(?s:.*\n)?\d\d:\d\d:\d\d .*\n(?: .*\n)*", text := "\n".join(lines))
    return text[news.end() if news else 0 :].split("\n")


def run_known_bug(name: str, folder: Path, chosen_seed: int | None = None) -> list[str]:
    """Runs a seed that finds the bug on a terminal, and returns the lines. The run is saved in `folder`/runs.

    Without `chosen_seed`, the seed comes from the page of known bugs, which `make mutants` rewrites.
    """
    mutant = mutants.read_mutant(name)
    copy_firmware_with_bug(folder / "bug", name)
    own_campaign = mutants.CAMPAIGNS_FOLDER / f"{mutant.campaign}.toml"
    if own_campaign.exists():
        (folder / own_campaign.name).write_text(own_campaign.read_text())
    campaign = own_campaign.name if own_campaign.exists() else mutant.campaign
    page_seed = mutants.parse_table_rows(mutants.MUTANTS_PAGE.read_text())[name].split("|")[-2].strip()
    seed = page_seed if chosen_seed is None else str(chosen_seed)
    exit_code, lines = run_on_terminal("explore", campaign, "--seed", seed, "--firmware", "bug", folder=folder)
    if exit_code != 1:  # the seed is older than the search
        seed = str(mutants.hunt_until_confirmed(mutant, 10_000, 240).seeds)
        exit_code, lines = run_on_terminal("explore", campaign, "--seed", seed, "--firmware", "bug", folder=folder)
    assert exit_code == 1, lines
    return lines
