"""Tells the user what to change in a project whose program ends while it starts. No verdict may rest on it."""

from __future__ import annotations

import builtins
from collections.abc import Collection, Sequence
from pathlib import PurePosixPath
from typing import NamedTuple

from ....history.consoles.tracebacks import FRAME_LOCATION, TracebackFinder, without_lab_frames
from .hints import PIN_READING, describe_placeholders, find_lines
from .imitated_links import list_imitated_links
from .project import Project

BUSES = ("I2C", "SPI", "UART", "SDCard")
# What a driver raises when its device gives a wrong answer, or none. It may also have a class of its own.
DRIVER_ERRORS = ("OSError", "RuntimeError", "ValueError", "AssertionError", "TimeoutError", "Exception")
WEB_SERVER_ADVICE = (
    "Each web server that is no board answers only `{}`, or the text of --web-answer. If the program reads the answer,"
    """ give one like that of its real server, as in --web-answer '{"degrees": 5}'"""
)
EARLY_CALL_ADVICE = (
    "It may have called {server} before that was listening, as it can after a power cut of both. Have it try again, or"
    " put time.sleep(10) before that call to see the other outages"
)
MAX_LINE_LENGTH = 120


class StartFailure(NamedTuple):
    """An uncaught exception. frames: the name of each file and a line's number in it, the outermost first."""

    exception: str
    frames: list[tuple[str, int]]
    at_s: float


def find_start_failure(lines: Sequence[tuple[float, str]]) -> StartFailure | None:
    """The exception with which these console lines end. Each comes with its time."""
    finder, failure = TracebackFinder(), None
    for at_s, text in lines:
        if found := finder.feed(text):
            matches = map(FRAME_LOCATION.match, without_lab_frames(found[1].splitlines()))
            frames = [(match[1], int(match[2])) for match in matches if match]
            failure = StartFailure(text.partition(":")[0], frames, at_s)
        elif text.strip():
            failure = None
    return failure


def advise_on_ending(project: Project, failure: StartFailure | None, stand_ins: Collection[str]) -> list[str]:
    """Returns the lines of the advice. stand_ins: those that the program has used."""
    if failure is None:
        advice = "Only a program that keeps running can recover. If it has done its work, repeat that in a loop"
        return [advice, *_advise_on_switches(project, stand_ins), *advise_on_settings(project)]
    if failure.exception == "MemoryError":
        return ["The board ran out of memory. Unless the program leaks, write a campaign with a larger `heap_kib`"]
    ends = dict.fromkeys(failure.frames[:1] + failure.frames[-1:])
    lines = [quote for name, number in ends if (quote := _quote_line(project, name, number))]
    if failure.exception in DRIVER_ERRORS or not hasattr(builtins, failure.exception):
        lines += advise_on_devices(stand_ins)
    return lines + advise_on_web_server(stand_ins) + advise_on_settings(project)


def advise_on_web_server(stand_ins: Collection[str]) -> list[str]:
    return [WEB_SERVER_ADVICE] if "HTTP" in list_imitated_links(stand_ins) else []


def _advise_on_switches(project: Project, stand_ins: Collection[str]) -> list[str]:
    if "Pin" not in stand_ins or not (places := find_lines(project, PIN_READING)):
        return []
    return [
        f"No switch is closed while a virtual board starts. If one that is read at {' or '.join(places)} chooses the"
        " program's mode, replace that reading by its level in a copy of the project"
    ]


def advise_on_devices(stand_ins: Collection[str]) -> list[str]:
    if not (buses := [bus for bus in BUSES if bus in stand_ins]):
        return []
    return [
        f"A virtual board has no real device on its {' or '.join(buses)}. If the program has checked for one, take"
        " that check out in a copy of the project"
    ]


def advise_on_settings(project: Project) -> list[str]:
    lines = []
    if project.unfilled_files:
        lines.append(f"The project lacks {' and '.join(project.unfilled_files)}; add that with your own values")
    if placeholders := describe_placeholders(project):
        lines.append(f"{placeholders}. Any MAC or address will do, such as 02:00:00:00:00:01 or 192.168.1.50")
    return lines


def _quote_line(project: Project, name: str, number: int) -> str:
    """Empty unless exactly one module has this name."""
    paths = [path for path in project.modules if PurePosixPath(path).name == name]
    lines = project.files[paths[0]].splitlines() if len(paths) == 1 else []
    if not 0 < number <= len(lines):
        return ""
    return f"{paths[0]}:{number} is `{lines[number - 1].decode(errors='replace').strip()[:MAX_LINE_LENGTH]}`"
