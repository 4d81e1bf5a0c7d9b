"""Compares two nights, where there are too few runs to compare those. Must not judge a run.

A night is a run with many faults. The figures of faults are compared over the faults of each kind, since the kinds
differ too much. Spread, latency and what the boards spend are compared over stretches of the night.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from statistics import fmean, median
from typing import Any

from ...checkers.analysis.stats.confidence import CONFIDENCE, MIN_VALUES, round_significant
from ...checkers.analysis.stats.dependence import estimate_shift, leads_at_the_ends
from ...checkers.analysis.stats.distribution import Duration, Figure, does_error_matter, duration_percentile
from ..degradation.slow_cases import MAX_FAULTS_IN_ORDER
from ..metrics.kind_metrics import list_kind_metrics
from .groups import Groups, Trial

FAULTS, STRETCHES = "faults", "stretches"  # the keys under which a row has its samples
MAY_BE_LONGER = "may_be_much_longer"  # the key of a median that unfinished cases could raise by much
RISEN_MEAN = "risen_mean"  # the key of a row whose faults have clearly got slower, even if their median has not
MIN_MEAN_RISE = 1.5  # a slow spell of the bench can raise a mean by less
MAX_CHANCE_OF_RISE = 0.002  # for each of the twenty or so figures of faults that a night has
NEGLIGIBLE_MS = 5.0  # a change of a time that is too small to matter, whatever its percentage
# A night that has one of these must also have it between its faults, or it has left a main figure unmeasured.
MAIN_STRETCH_METRICS = ("spread_ms",)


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


def describe_nights(groups: Groups) -> dict[str, Any]:
    """length_s: that of the group with the least time; 0 if it is unknown."""
    return {
        "faults": count_faults(groups),
        "length_s": min(sum(trial.duration_s for trial in trials) for trials in groups.trials.values()),
        "own_metrics": list(groups.own_metrics),
    }


def find_sample_key(row: Mapping[str, Any]) -> str:
    """FAULTS or STRETCHES; empty if the row compares runs."""
    return next((key for key in (FAULTS, STRETCHES) if key in row), "")


def compare_over_samples(rows: Sequence[Mapping[str, Any]], groups: Groups) -> dict[int, dict[str, Any]]:
    """The index of each row that has a sample for each fault or stretch -> the entries that its samples give it.

    The intervals hold all together, so that many figures do not make a false alarm likelier.
    """
    before = next(iter(groups.trials.values()))
    samples_by_index = {}
    for index, row in enumerate(rows):
        # What the runs themselves show is the stronger result, since it holds from run to run.
        if not row["moved"] and row["metric"] not in groups.own_metrics:
            sides = [_join_samples(trials, row["metric"]) for trials in (before, groups.trials[row["group"]])]
            if any(sides) or row["metric"] in MAIN_STRETCH_METRICS:
                samples_by_index[index] = sides

    # A row with very few samples can raise no alarm, so it does not widen the intervals of the others.
    pair_count = sum(len(old) * len(new) >= MIN_VALUES**2 for old, new in samples_by_index.values())
    confidence = 1 - (1 - CONFIDENCE) / max(1, pair_count)
    return {
        index: _compare_samples(
            FAULTS if rows[index]["metric"] in list_kind_metrics() else STRETCHES, old, new, confidence
        )
        for index, (old, new) in samples_by_index.items()
    }


def _join_samples(trials: Sequence[Trial], metric: str) -> list[Duration]:
    """Those of one run after another, each in the order of its faults or stretches."""
    samples: list[Duration] = []
    for trial in trials:
        samples += trial.faults.samples.get(metric, ())
        samples += map(Duration, trial.stretches.get(metric, ()))
    return samples


def _compare_samples(key: str, old: Sequence[Duration], new: Sequence[Duration], confidence: float) -> dict[str, Any]:
    entries: dict[str, Any] = {key: {"before": _summarise(old), "after": _summarise(new)}, "chance": None}
    if not old or not new:
        return entries | dict.fromkeys(("shift", "low", "high"))
    old_ms, new_ms = [sample.ms for sample in old], [sample.ms for sample in new]
    shift = estimate_shift(old_ms, new_ms, confidence)
    has_mean_risen = key == FAULTS and fmean(new_ms) > MIN_MEAN_RISE * fmean(old_ms)
    if has_mean_risen and leads_at_the_ends([ms + NEGLIGIBLE_MS for ms in old_ms], new_ms, MAX_CHANCE_OF_RISE):
        entries[RISEN_MEAN] = {"before": round_significant(fmean(old_ms)), "after": round_significant(fmean(new_ms))}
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
