"""The lines that a virtual lab adds to a board's console. They arrive in order with the board's own output."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from typing import Any

COMMAND_ENDED = "brownout: the command ended with "  # systems.py treats a signal or a non-zero exit code as a crash
COMMAND_RESTARTS = "brownout: the command starts again"
BOARD_STARTS = "brownout: the board starts"  # one that runs a MicroPython project, when its power comes
BOARD_WAKES = f"{BOARD_STARTS} after deep sleep"
OVERFLOW, UNPLUGGED = "overflow", "unplugged"  # why output was lost
_LOSS_NOTICE_PATTERN = re.compile(r"brownout: the console lost (\d{1,18}) bytes( while it was unplugged)?")
_EXPRESSION_PATTERN = re.compile(r"brownout: (state|leads) is (\{.*\})")
_OBSERVATION_MARK = "brownout: observed "
_PROMPT_PATTERN = re.compile(r">>>|MicroPython \S+ on \d{4}-|Code done running\.")  # the last is CircuitPython's


def is_end_of_program(line: str) -> bool:
    """Whether the line is the lab's notice of that, or comes from an interpreter that has nothing left to run."""
    return line.startswith(COMMAND_ENDED) or _PROMPT_PATTERN.match(line) is not None


def format_loss_notice(byte_count: int, reason: str) -> str:
    return f"brownout: the console lost {byte_count} bytes{' while it was unplugged' if reason == UNPLUGGED else ''}"


def parse_loss_notice(line: str) -> tuple[int, str] | None:
    """Returns the arguments of `format_loss_notice`, or None for any other line."""
    match = _LOSS_NOTICE_PATTERN.fullmatch(line)
    return None if match is None else (int(match[1]), UNPLUGGED if match[2] else OVERFLOW)


def parse_expression_notice(line: str) -> tuple[str, dict[str, Any]] | None:
    """For the new value of a campaign's expression: its key, and either `values` and `is_true`, or `error`."""
    with suppress(ValueError):
        if match := _EXPRESSION_PATTERN.fullmatch(line):
            return match[1], json.loads(match[2])
    return None


def split_observation_notice(line: str) -> tuple[str, str, bool] | None:
    """For a report of rom/lib/stock/observations.py, which may come in the middle of one of the program's lines.

    Returns the program's text before it, a piece of the report, and whether that piece is its last.
    """
    own_text, mark, piece = line.partition(_OBSERVATION_MARK)
    return (own_text, piece[:-1], piece[-1] == ".") if mark and piece.endswith((".", "+")) else None


def is_lab_notice(line: str) -> bool:
    if line.startswith((COMMAND_ENDED, COMMAND_RESTARTS, BOARD_STARTS, "brownout: state is ", "brownout: leads is ")):
        return True
    if line.startswith(_OBSERVATION_MARK):
        return True
    return parse_loss_notice(line) is not None
