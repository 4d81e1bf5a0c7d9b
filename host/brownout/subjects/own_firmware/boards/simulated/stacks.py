"""Reads the stacks that a board's rom/lib/stock/unwinding.py has written."""

from __future__ import annotations

import re
from collections import Counter

from .....history.consoles.tracebacks import (
    TRACEBACK_HEADER,
    CaughtError,
    Frame,
    Inspection,
    ReturnedTask,
    Stack,
    list_frames,
)
from .loop import ORIGIN_US

STACK_HEADER = re.compile(r"^stack (task|waits|spins|caught) ?(\d*)$", re.MULTILINE)
RETURNED_TASK = re.compile(r"^returned (\d+) (\d+) (\w+)$", re.MULTILINE)


def parse_inspection(text: str) -> Inspection:
    returned_tasks = [
        ReturnedTask(int(number), function, 1000 * (1000 * int(woken_ms) - ORIGIN_US))
        for number, woken_ms, function in RETURNED_TASK.findall(text)
    ]
    return Inspection(_parse_stacks(text), sorted(returned_tasks), _parse_repeated_errors(text))


def _parse_repeated_errors(text: str) -> list[CaughtError]:
    parts = STACK_HEADER.split(text)
    counts: Counter[CaughtError] = Counter()
    for kind, traceback in zip(parts[1::3], parts[3::3], strict=True):
        lines = traceback.strip().splitlines()
        if kind == "caught" and (frames := list_frames(lines)):
            description = next((line for line in lines[1:] if not line.startswith(" ")), "")
            counts[CaughtError(description, tuple(frames))] += 1
    return [error for error, count in counts.items() if count > 1]


def _parse_stacks(text: str) -> list[Stack]:
    """Threads come before tasks. The list is empty if the program has ended, since its tasks then wait for nothing."""
    parts = STACK_HEADER.split(text)
    threads: list[Stack] = []
    tasks: list[Stack] = []
    for kind, number, tracebacks in zip(parts[1::3], parts[2::3], parts[3::3], strict=True):
        if kind != "caught" and (frames := _join_tracebacks(tracebacks)):
            (tasks if kind == "task" else threads).append(Stack(kind == "spins", frames, int(number or 0)))
    # A thread that is in asyncio's own loop only waits for the tasks.
    busy_threads = [stack for stack in threads if not (tasks and stack.frames[-1].file == "asyncio/core.py")]
    return busy_threads + tasks if threads else []


def _join_tracebacks(text: str) -> list[Frame]:
    """The first ends in the function that caught it. A later one that has left this function shows its callers."""
    tracebacks = [list_frames(part.splitlines()) for part in text.split(TRACEBACK_HEADER)]
    frames, *later_ones = [frames for frames in tracebacks if frames] or [[]]
    for later in later_ones:
        functions = [(frame.file, frame.function) for frame in later]
        if (catcher := (frames[0].file, frames[0].function)) in functions:
            frames = later[: functions.index(catcher)] + frames
    return frames
