"""The part of a run's transcript that goes into its report: the lead-up to the failing step, and a little after it.

`transcript.js` makes a table of it, and `diagram.js` draws its messages. Must not judge.
"""

from __future__ import annotations

from collections import deque
from pathlib import Path
from typing import Any

from ...checkers.analysis.run import transcript
from ...checkers.analysis.run.run import Run
from ...execution.recording.transcript import NOTE, TRANSCRIPT_FILE, TranscriptLine
from ...history.verdict import VerdictDocument

MAX_LINES = 20_000
MAX_TEXT_LENGTH = 600
# the longest delay between writing a reply that is evidence and the client receiving it
MAX_REPLY_DELAY_NS = 2_000_000_000


def build_transcript_data(
    folder: Path, run: Run, verdict: VerdictDocument, max_lines: int = MAX_LINES
) -> dict[str, Any] | None:
    """Returns the transcript for the report, or None if the run has none.

    rows: (microseconds in the record, board, direction, text, kind, label, index of the sender's row or -1).
    evidence: indexes of rows.
    requests: `CLIENT REQUEST` of those rows -> the index of the last one.
    failing: the index at which the table opens, or -1.
    count: the number of lines in the whole run.
    """
    if not (folder / TRANSCRIPT_FILE).exists():
        return None
    evidence_matcher = transcript.EvidenceMatcher(verdict, run.zero_ns)
    window: deque[TranscriptLine] = deque(maxlen=max_lines)
    line_count, remaining_count = 0, max_lines // 10  # lines to keep after the failing step
    for line in transcript.annotated_lines(folder, run.history):
        line_count += 1
        if line_count <= max_lines or (remaining_count > 0 and evidence_matcher.first_violation_ns is not None):
            window.append(line)
            remaining_count -= (
                evidence_matcher.first_violation_ns is not None and line.at_ns > evidence_matcher.first_violation_ns
            )
    lines = list(window)
    meanings = [transcript.parse_transcript_line(line) for line in lines]
    senders = transcript.match_reads_to_sends(lines, meanings)
    evidence_indexes = [index for index, line in enumerate(lines) if evidence_matcher.is_evidence(line)]
    return {
        "rows": [
            (
                line.at_ns // 1000,
                line.board,
                line.direction,
                _truncate_text(line.text),
                meaning.kind,
                meaning.label,
                senders.get(index, -1),
            )
            for index, (line, meaning) in enumerate(zip(lines, meanings, strict=True))
        ],
        "evidence": evidence_indexes,
        "requests": {
            "{} {}".format(*meanings[index].match_key): index for index in evidence_indexes if meanings[index].match_key
        },
        "failing": _failing_line_index(lines, evidence_indexes, evidence_matcher.first_violation_ns),
        "count": line_count,
    }


def _failing_line_index(lines: list[TranscriptLine], evidence_indexes: list[int], failed_ns: int | None) -> int:
    """The index of the last evidence up to the violation or, if there is none, of the last line up to then."""
    if failed_ns is None:
        return evidence_indexes[-1] if evidence_indexes else -1
    recent_evidence = [
        index for index in evidence_indexes if failed_ns - MAX_REPLY_DELAY_NS <= lines[index].at_ns <= failed_ns
    ]
    earlier_indexes = (index for index, line in enumerate(lines) if line.at_ns <= failed_ns and line.direction != NOTE)
    return max(recent_evidence or earlier_indexes, default=-1)


def _truncate_text(text: str) -> str:
    return text if len(text) <= MAX_TEXT_LENGTH else text[: MAX_TEXT_LENGTH - 1] + "…"
