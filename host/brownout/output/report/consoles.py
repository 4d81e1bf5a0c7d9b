"""Excerpts of the boards' consoles around the findings, without repeating any line."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from ...checkers.analysis.run.run import Run

CONTEXT_S = 2.0  # console output shown before and after a finding
MAX_EXCERPT_LINES = 60
MAX_CONSOLES = 6
HOST_LINE_PREFIX = "-- "  # prefix of the host's own lines, about ports opening and closing
# a line of serial/BOARD.log: seconds since the run began, and the text
LOG_LINE_PATTERN = re.compile(r"(\d+\.\d+) (.*)")


def console_excerpts(run: Run, evidence: Sequence[Mapping[str, Any]], folder: Path) -> list[dict[str, Any]]:
    """Returns each board's lines and how many were cut off. Silent boards are left out. folder: the run's folder."""
    times_by_board: dict[str, list[float]] = {}
    for entry in evidence:
        if entry.get("board") in run.boards and "at_s" in entry:
            times_by_board.setdefault(entry["board"], []).append(float(entry["at_s"]))
    excerpts = []
    for board, finding_times_s in times_by_board.items():
        lines = [(run.since_s(at_ns), text) for at_ns, text in _read_console_log(board, folder)]
        nearby_lines = [
            (at_s, text)
            for at_s, text in lines
            if any(abs(at_s - finding_s) <= CONTEXT_S for finding_s in finding_times_s)
        ]
        rows: list[dict[str, Any]] = []
        previous_s = nearby_lines[0][0] if nearby_lines else 0.0
        for at_s, text in nearby_lines[:MAX_EXCERPT_LINES]:
            rows.append({"at_s": at_s, "text": text, "apart": at_s - previous_s > CONTEXT_S})
            previous_s = at_s
        if any(not row["text"].startswith(HOST_LINE_PREFIX) for row in rows):
            excerpts.append({"board": board, "lines": rows, "more": max(0, len(nearby_lines) - MAX_EXCERPT_LINES)})
    return excerpts[:MAX_CONSOLES]


def _read_console_log(board: str, folder: Path) -> list[tuple[int, str]]:
    """Returns (time in ns, text) for each line of the board's console."""
    path = folder / "serial" / f"{board}.log"
    if not path.is_file():
        return []
    matches = map(LOG_LINE_PATTERN.fullmatch, path.read_text(encoding="utf-8", errors="replace").splitlines())
    return [(round(float(match[1]) * 1e9), match[2]) for match in matches if match]
