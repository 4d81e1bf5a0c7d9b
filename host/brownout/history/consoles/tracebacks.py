"""Finds Python tracebacks in a board's console output. Each means that a program ended with an error.

Three kinds are ignored: those caused by Ctrl-C, those of input at the REPL, and those from a flash or heap failure,
after which the board runs on without its node and reports that in the preceding line. Must not depend on what the
program does.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

TRACEBACK_HEADER = "Traceback (most recent call last):"
DEGRADED_NOTICE = "brownout: degraded"  # firmware/brownout_node/shell.py
MAX_TRACEBACK_LINES = 100  # of a longer traceback, the middle is left out
FRAME_LOCATION = re.compile(r'  File "(?:.*/)?([^"]+)", line (\d+)')

# Modules that were stripped to save heap (NAME.mpy) have meaningless function names; see
# hardware/flashing/short_names.py. Their line numbers still match the sources.
STRIPPED_FRAME = re.compile(r'(  File "(?:.*/)?brownout_node/[^"]+\.mpy", line \d+), in \S+')
# A board that is short of memory has them without line numbers, and then prints line 1, which never holds their code.
UNNUMBERED_FRAME = re.compile(r'(  File "(?:.*/)?brownout_node/[^"]+\.mpy"), line 1\b(?:, in \S+)?')
FRAME_FILE = re.compile(r'  File "(?:.*/)?([^"]+)"(?:, line (\d+))?')
LAB_FRAME = re.compile(r'  File "(?:[/.]rom/|rom\.mpy")')  # of a virtual board's boot ROM and stand-ins
FRAME = re.compile(r'  File "([^"]+)", line (\d+), in (\S+)')
# What MicroPython prints before the traceback of a task or a thread that has died.
DEATH_NOTICE = re.compile(r"Task exception wasn't retrieved|future: <.*> coro= |Unhandled exception in thread")


class Frame(NamedTuple):
    file: str
    line: int
    function: str

    def __str__(self) -> str:
        if self.file.startswith("asyncio/") and self.line == 1:  # it is built in, without its line numbers
            return self.file
        return f"{self.file.lstrip('/')}:{self.line}"


class Stack(NamedTuple):
    """Where a task or a thread is. frames: the outermost first. task: its number in this boot; 0 for a thread."""

    is_spinning: bool
    frames: list[Frame]
    task: int = 0


class ReturnedTask(NamedTuple):
    """A task whose function has returned, and was not started again. woken_ns: when its last wait ended."""

    number: int
    function: str
    woken_ns: int


class CaughtError(NamedTuple):
    """An exception that a program has caught more than once. frames: from its handler to where it was raised."""

    description: str  # such as "OSError: [Errno 104] ECONNRESET"
    frames: tuple[Frame, ...]


class Inspection(NamedTuple):
    """What a board's program was doing at some moment. returned_tasks: the oldest first."""

    stacks: Sequence[Stack] = ()
    returned_tasks: Sequence[ReturnedTask] = ()
    errors: Sequence[CaughtError] = ()


def list_frames(lines: Iterable[str]) -> list[Frame]:
    """Those of a user's own code and of its libraries, the outermost first."""
    matches = (FRAME.match(line) for line in lines if not LAB_FRAME.match(line))
    return [Frame(match[1], int(match[2]), match[3]) for match in matches if match and match[1] != "<stdin>"]


def without_lab_frames(lines: list[str]) -> list[str]:
    """Leaves the frames of a user's own code, and of its libraries."""
    return [
        line
        for line, next_line in zip(lines, [*lines[1:], ""], strict=False)
        if not (LAB_FRAME.match(line) or (line.startswith('  File "<stdin>"') and LAB_FRAME.match(next_line)))
    ]


def find_report_lines(lines: Iterable[str]) -> set[str]:
    """Those that belong to the report of an exception: its preface, its frames, and the message after them."""
    report_lines, is_in_traceback = set(), False
    for line in lines:
        if is_in_traceback or TRACEBACK_HEADER in line or DEATH_NOTICE.match(line):
            report_lines.add(line)
        is_in_traceback = TRACEBACK_HEADER in line or (is_in_traceback and line.startswith(" "))
    return report_lines


class TracebackFinder:
    """Finds the tracebacks of one board, line by line."""

    def __init__(self) -> None:
        self._lines: list[str] = []
        self._previous_line = ""

    def feed(self, line: str) -> tuple[str, str] | None:
        """Returns (error with its location, full traceback) if this line completes a traceback."""
        if not self._lines:
            # If there is no memory even for a traceback, the MemoryError line appears alone.
            if TRACEBACK_HEADER not in line and not line.startswith("MemoryError"):
                self._previous_line = line or self._previous_line
                return None
            if TRACEBACK_HEADER in line:
                self._lines = [TRACEBACK_HEADER]
                return None
        self._lines.append(STRIPPED_FRAME.sub(r"\1", UNNUMBERED_FRAME.sub(r"\1", line)))
        if len(self._lines) > MAX_TRACEBACK_LINES:
            del self._lines[MAX_TRACEBACK_LINES // 2]
        if line.startswith(" "):
            return None
        lines, self._lines = self._lines, []
        is_degraded, self._previous_line = DEGRADED_NOTICE in self._previous_line, ""
        if is_degraded or line.startswith("KeyboardInterrupt"):
            return None
        locations = [match.groups() for match in map(FRAME_FILE.match, lines) if match]
        own_locations = [match.groups() for match in map(FRAME_FILE.match, without_lab_frames(lines)) if match]
        if [file for file, _ in locations] == ["<stdin>"]:
            return None
        location_text = f" ({':'.join(filter(None, own_locations[-1]))})" if own_locations else ""
        return line.strip() + location_text, "\n".join(lines)
