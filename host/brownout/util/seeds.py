"""Reads a range of seeds."""

from __future__ import annotations

import re

from ..errors import UsageError

MAX_SEEDS = 10**9


def parse_seeds(text: str) -> range:
    """Parses A..B or A-B."""
    match = re.fullmatch(r"([0-9]{1,18})(?:(?:\.\.|-)([0-9]{1,18}))?", text)
    if match is None:
        raise UsageError(f"--seeds: {text!r}; allowed: A..B or A-B, two integers from 0, such as 1..1000")
    first, last = int(match[1]), int(match[2] or match[1])
    if last < first or last - first >= MAX_SEEDS:
        raise UsageError(f"--seeds: {text!r}; allowed: A..B with A <= B, and at most {MAX_SEEDS} seeds")
    return range(first, last + 1)
