"""Compares two nights over their faults, where there are too few runs to compare those. Must not judge a run.

A night is a run with many faults. Its figures are compared for each kind of fault, since the kinds differ too much.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from statistics import median
from typing import Any

from .confidence import CONFIDENCE, MIN_VALUES, round_significant
from .dependence import estimate_shift
from .distribution import Duration, Figure, does_error_matter, duration_percentile
from .groups import Groups, Trial
from .slow_cases import MAX_FAULTS_IN_ORDER

FAULTS = "faults"  # the key of a row that is compared over faults
MAY_BE_LONGER = "may_be_much_longer"  # the key of a median that unfinished cases could raise by much


def are_nights(groups: Groups) -> bool:
    """Whether there are too few runs to compare, but each group has one with many faults."""
    if min(map(len, groups.trials.values())) >= MIN_VALUES:
        return False
    return all(any(map(_has_many_faults, trials)) for trials in groups.trials.values())


def _has_many_faults(trial: Trial) -> bool:
    return sum(trial.faults.counts.values()) > MAX_FAULTS_IN_ORDER


def count_faults(groups: Groups) -> dict[str, dict[str, int]]:
    """Group -> kind -> how many of its faults were judged."""
    counts: dict[str, Counter[str]] = {name: Counter() for name in groups.trials}
    for name, trials in groups.trials.items():
        for trial in trials:
            counts[name].update(trial.faults.counts)
    return {name: dict(kinds) for name, kinds in counts.items()}


def compare_over_faults(rows: Sequence[Mapping[str, Any]], groups: Groups) -> dict[int, dict[str, Any]]:
    """The index of each row that has a sample for each fault -> the entries that its faults give it.

    The intervals hold all together, so that many kinds of fault do not make a false alarm likelier.
    """
    before = next(iter(groups.trials.values()))
    samples_by_index = {}
    for index, row in enumerate(rows):
        # What the runs themselves show is the stronger result, since it holds from run to run.
        if not row["moved"] and row["metric"] not in groups.own_metrics:
            sides = [_join_samples(trials, row["metric"]) for trials in (before, groups.trials[row["group"]])]
            if any(sides):
                samples_by_index[index] = sides
    pair_count = sum(all(sides) for sides in samples_by_index.values())
    confidence = 1 - (1 - CONFIDENCE) / max(1, pair_count)
    return {index: _compare_samples(old, new, confidence) for index, (old, new) in samples_by_index.items()}


def _join_samples(trials: Sequence[Trial], metric: str) -> list[Duration]:
    """Those of one run after another, each in the order of its faults."""
    return [sample for trial in trials for sample in trial.faults.samples.get(metric, ())]


def _compare_samples(old: Sequence[Duration], new: Sequence[Duration], confidence: float) -> dict[str, Any]:
    entries: dict[str, Any] = {FAULTS: {"before": _summarise(old), "after": _summarise(new)}, "chance": None}
    if not old or not new:
        return entries
    shift = estimate_shift([sample.ms for sample in old], [sample.ms for sample in new], confidence)
    return entries | {
        **dict(zip(("shift", "low", "high"), map(round_significant, shift), strict=True)),
        "moved": shift.low > 0 or shift.high < 0,
    }


def _summarise(samples: Sequence[Duration]) -> dict[str, Any] | None:
    middle = duration_percentile(samples, 50)
    if middle is None:
        return None

    # One case that was cut short can make the median a lower bound, but it seldom leaves it much room to rise.
    room_ms = median(math.inf if sample.is_unfinished else sample.ms for sample in samples) - middle.ms
    return {
        "median": round_significant(middle.ms),
        "count": len(samples),
        **Figure(*middle).marks,
        MAY_BE_LONGER: room_ms == math.inf or does_error_matter(middle.ms, room_ms),
        "values": [round_significant(sample.ms) for sample in samples],
    }
