"""Samples a run's console output, to help a user whose pattern matches no line. This module must not judge a run."""

from __future__ import annotations

import re

from ....checkers.analysis.run.run import Run

MAX_SAMPLE_LINES = 5
DIGITS = re.compile(r"\d+")


def format_sample_lines(run: Run) -> str:
    """Quotes a few lines that differ in more than their numbers, preferring those printed soon after a boot."""
    samples: dict[str, str] = {}
    for event in sorted(run.of("line"), key=lambda event: (event.now_ms, event.board)):
        samples.setdefault(DIGITS.sub("0", event.fields["text"]), event.fields["text"])
        if len(samples) == MAX_SAMPLE_LINES:
            break
    return f"the boards printed {', '.join(map(repr, samples.values()))}" if samples else "the boards printed nothing"
