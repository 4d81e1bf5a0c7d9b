"""brownout replay --lines: prints what programs read and wrote in a run. Must not run a program."""

from __future__ import annotations

import json
from collections.abc import Iterator
from itertools import islice, takewhile
from pathlib import Path
from typing import Any

from ..checkers.analysis.run import transcript
from ..checkers.analysis.timeline.timebase import campaign_start_ns
from ..errors import UsageError
from ..execution.recording.transcript import NOTE, READ, TRANSCRIPT_FILE, WROTE, TranscriptLine
from ..history.folder import load_history
from ..history.manifest import Manifest
from ..subject_table import find_subject
from ..verdicts import load_verdict
from .printing import echo_line, print_json

DIRECTION_KEYS = {READ: "input", WROTE: "effect", NOTE: "note"}


def print_transcript(run: Path, board: str | None, until_s: float | None, as_json: bool) -> None:
    """Prints the lines of one board, or of all, up to the campaign time `until_s`."""
    history = load_history(run, kinds=("boot",))
    if not (run / TRANSCRIPT_FILE).exists():
        reason = (
            "an earlier release made it: run it again"
            if find_subject(history.plan).has_transcript
            else "its boards ran no program"
        )
        raise UsageError(f"--lines: {run} has no {TRANSCRIPT_FILE}; {reason}")
    board_names = [name for _, name, _ in Manifest.of(history).roster]
    if board is not None and board not in board_names:
        raise UsageError(f"--board {board}: the run had {', '.join(board_names)}")
    start_ns = campaign_start_ns(history)
    evidence_matcher = transcript.EvidenceMatcher(load_verdict(run), start_ns)
    board_lines = (
        line for line in transcript.annotated_lines(run, history) if board is None or line.board in (board, "")
    )
    timed_lines: Iterator[tuple[float, TranscriptLine]] = (
        ((line.at_ns - start_ns) / 1e9, line) for line in board_lines
    )
    timed_lines = takewhile(lambda timed_line: until_s is None or round(timed_line[0], 3) <= until_s, timed_lines)
    if as_json:
        print_json([_line_to_json(at_s, line, evidence_matcher.is_evidence(line)) for at_s, line in timed_lines])
        return
    name_width = max(map(len, board_names), default=0)
    while batch := list(islice(timed_lines, 1000)):
        rows = (
            f"{'!' if evidence_matcher.is_evidence(line) else ' '}{at_s:8.3f}"
            f" {line.board:{name_width}} {line.direction} {line.text}"
            for at_s, line in batch
        )
        echo_line("\n".join(rows))


def _line_to_json(at_s: float, line: TranscriptLine, is_evidence: bool) -> dict[str, Any]:
    try:
        content = line.text if line.direction == NOTE else json.loads(line.text)
    except (ValueError, RecursionError):
        content = line.text
    return {
        "at_s": round(at_s, 6),
        "board": line.board or None,
        DIRECTION_KEYS[line.direction]: content,
        "evidence": is_evidence,
    }
