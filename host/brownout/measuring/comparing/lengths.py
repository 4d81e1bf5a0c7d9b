"""Leaves out of a comparison what grows with a run's length, if the groups ran for different times. Must not judge."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from statistics import median

from ..metrics.metric_table import Metric, find_metric
from .groups import Groups, Trial

MAX_LENGTH_RATIO = 1.1  # half of the usual limit of a comparison
LENGTH_NOTE = "the runs have different lengths, so what grows with the length is not compared: {}"


def leave_out_growing_metrics(groups: Groups) -> Groups:
    if _do_lengths_differ(groups, lambda trial: trial.duration_s):
        note = LENGTH_NOTE.format("journal, memory, sums of traffic, and the longest times")
        return _leave_out(groups, lambda metric: metric.grows, note)

    # Equal campaigns still take different times, as when only one of them needs a long fault in its further round.
    # The sums of traffic cover all that time, and their rates remain.
    if _do_lengths_differ(groups, _find_counted_s):
        return _leave_out(groups, lambda metric: metric.grows and bool(metric.counted_from), note="")
    return groups


def _find_counted_s(trial: Trial) -> float:
    """The time for which its traffic was counted; 0 if that is not known."""
    counted_s = 0.0
    for (cell, name), figure in trial.figures.items():
        if name == "messages_sent_per_s" and figure.value and (cell, "messages_sent") in trial.figures:
            counted_s += trial.figures[cell, "messages_sent"].value / figure.value
    return counted_s


def _do_lengths_differ(groups: Groups, find_length_s: Callable[[Trial], float]) -> bool:
    lengths_s = [median(map(find_length_s, trials)) for trials in groups.trials.values()]
    return min(lengths_s) > 0 and max(lengths_s) > MAX_LENGTH_RATIO * min(lengths_s)


def _leave_out(groups: Groups, is_left_out: Callable[[Metric], bool], note: str) -> Groups:
    def is_kept(name: str) -> bool:
        metric = find_metric(name)
        return name in groups.own_metrics or metric is None or not is_left_out(metric)

    def thin_out(trials: Sequence[Trial]) -> list[Trial]:
        return [
            trial._replace(
                figures={key: figure for key, figure in trial.figures.items() if is_kept(key[1])},
                samples={name: samples for name, samples in trial.samples.items() if is_kept(name)},
            )
            for trial in trials
        ]

    trials = {name: thin_out(trials) for name, trials in groups.trials.items()}
    return groups._replace(trials=trials, notes=[*groups.notes, note] if note else groups.notes)
