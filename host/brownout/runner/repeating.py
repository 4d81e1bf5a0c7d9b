"""Repeats a campaign that shows its failure only sometimes, so that a pass means something."""

from __future__ import annotations

from collections.abc import Callable

from ..contracts import Progress
from ..util.toml_reader import MAX_SEED
from .judging import RunResult

SEED_STRIDE = 1_000_000  # so that the repetitions of one seed are not those of the next


def repeat_run(run_once: Callable[[int], RunResult], seed: int, run_count: int, progress: Progress) -> RunResult:
    """Returns the first run that is invalid, or else the first that is unknown, or else the last."""
    results = []
    for index in range(run_count):
        result = run_once((seed + index * SEED_STRIDE) % (MAX_SEED + 1))
        if result.verdict == "invalid":
            return result
        results.append(result)
        progress(f"run {index + 1} of {run_count} is {result.verdict}; this campaign fails only sometimes", 1, 1)
    return next((result for result in results if result.verdict != "valid"), results[-1])
