"""Runs esptool or picotool for as long as it makes progress. A large image on a slow cable may take any time."""

from __future__ import annotations

import subprocess
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass

RP2_CHIPS = ("rp2040", "rp2350")  # picotool writes these, and esptool the others
MAX_SILENCE_S = 60.0  # both tools print their progress every few seconds


@dataclass(frozen=True)
class ToolResult:
    """output: both of its streams. has_stalled: it was ended, because it had printed nothing for too long."""

    exit_code: int
    output: str
    has_stalled: bool


def run_while_it_progresses(
    argv: Sequence[str], take_line: Callable[[str], bool] = lambda _line: False, max_silence_s: float = MAX_SILENCE_S
) -> ToolResult:
    """take_line: gets each line as it is printed, and returns True to leave it out of the result."""
    lines: list[str] = []
    has_printed, has_stalled = threading.Event(), threading.Event()

    # In text mode a carriage return ends a line too, so each step of a progress bar counts.
    with subprocess.Popen(
        argv,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        encoding="utf-8",
        errors="replace",
    ) as process:

        def end_when_silent() -> None:
            while process.returncode is None:
                if not has_printed.wait(max_silence_s) and process.returncode is None:
                    has_stalled.set()
                    process.kill()
                    return
                has_printed.clear()

        threading.Thread(target=end_when_silent, daemon=True).start()
        for line in process.stdout or ():
            has_printed.set()
            if not take_line(line):
                lines.append(line)
    has_printed.set()
    return ToolResult(process.returncode, "".join(lines), has_stalled.is_set())
