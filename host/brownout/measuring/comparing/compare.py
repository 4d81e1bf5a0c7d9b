"""Compares the metrics of groups of runs, each candidate with the baseline, which is the first. Must not judge a run.

With enough runs, each gives one value for each metric: values within a run are not independent, so pooling them would
show differences that do not exist. With fewer, a metric is compared over its faults or stretches, if it has any.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from ...checkers.analysis.stats.change import estimate_change
from ...checkers.analysis.stats.confidence import MIN_VALUES, round_significant
from ...checkers.analysis.stats.distribution import Figure
from ..metrics.metric_table import FAULT, RUN, STRETCH, Metric, find_metric, name_statistic
from .families import find_originals, share_false_alarms
from .groups import Groups, Trial
from .lengths import leave_out_growing_metrics
from .limits import (
    DEFAULT_LIMIT_PERCENT,
    hold_against_limit,
    is_below_error,
    is_cut_short,
    is_significant,
    is_within_error,
    may_be_luck_of_few_cases,
    rank_row,
)
from .run_summary import summarise_runs

MIN_PAIRED_SHARE = 2 / 3  # of the values of either side; with fewer pairs, all values are compared without pairing
TYPICAL_DIGITS = 4  # those that are shown, so that a row's change is exactly that of its two values
CHANGE_KEYS = ("shift", "percent", "low", "high", "chance")  # of a row
Values = Mapping[Hashable, Figure]  # in order; values with the same key make a pair


def compare_groups(groups: Groups, limit_percent: float = DEFAULT_LIMIT_PERCENT) -> dict[str, Any]:
    """Builds the output of `brownout compare`. Its rows are sorted, with the worst first."""
    groups = leave_out_growing_metrics(groups)
    smallest_size = min(map(len, groups.trials.values()))
    has_samples = all(trial.samples for trials in groups.trials.values() for trial in trials)
    are_nights = smallest_size < MIN_VALUES and has_samples
    rows = [row for name in list(groups.trials)[1:] for row in _compare_with_baseline(groups, name, are_nights)]
    _judge_rows(rows, groups, limit_percent)
    verdicts = {name: _count_verdicts(trials) for name, trials in groups.trials.items()}
    fault_counts = {name: _count_faults(trials) for name, trials in groups.trials.items()}
    length_s = min(sum(trial.duration_s for trial in trials) for trials in groups.trials.values())
    too_few = f"too few runs to compare: one group has {smallest_size}, and each needs {MIN_VALUES}"
    return {
        "by": groups.key,
        "limit_percent": limit_percent,
        "groups": {name: counts.total() for name, counts in verdicts.items()},
        "sizes": {name: len(trials) for name, trials in groups.trials.items()},
        "verdicts": {name: dict(sorted(counts.items())) for name, counts in verdicts.items()},
        "too_few": too_few if smallest_size < MIN_VALUES else None,
        "passed_over": groups.skipped,
        "notes": list(groups.notes),
        "metrics": sorted(rows, key=rank_row),
        "faults": fault_counts if are_nights else None,
        "nights": {"faults": fault_counts, "length_s": length_s} if are_nights else None,
        "are_heals_alike": groups.are_heals_alike,
        "differences": list(groups.differences),
    }


def _judge_rows(rows: Sequence[dict[str, Any]], groups: Groups, limit_percent: float) -> None:
    """Adds to each row whether it has changed by more than chance, and how it stands against the limit."""
    for row, original in zip(rows, find_originals(rows), strict=True):
        row["same_as"] = None if original is row else original["metric"]
        row |= {key: original[key] for key in ("before", "after", *CHANGE_KEYS)}
    for row, share in zip(rows, share_false_alarms(rows), strict=True):
        row["share"], row["within_error"], row["moved"] = round_significant(share), False, False

        # The test of runs is one-sided. Samples within a run depend on each other, so theirs keeps the margin.
        row["p_value"] = row["chance"] and round_significant(row["chance"] / (2 if row["over"] == RUN else 1))
        if row["p_value"] is not None:
            row["chance"] = round_significant(min(1.0, row["p_value"] / share))
        if is_significant(row):
            row["within_error"] = is_within_error(row)
            row["moved"] = not (row["within_error"] or is_cut_short(row, "before" if row["shift"] > 0 else "after"))
        metric = _describe_metric(groups, row["metric"])
        row |= hold_against_limit(row, metric, limit_percent, groups.are_nights_on_boards)
    tested_rows = {(row["group"], row["cell"], row["metric"]): row for row in rows if row["low"] is not None}
    for row in rows:
        metric = _describe_metric(groups, row["metric"])
        whole = tested_rows.get((row["group"], row["cell"], metric.part_of))
        if whole is not None and may_be_luck_of_few_cases(row, metric, whole):
            row["doubt"] = None


def _count_verdicts(trials: Sequence[Trial]) -> Counter[str]:
    return Counter(verdict for trial in trials for verdict in trial.verdicts)


def _count_faults(trials: Sequence[Trial]) -> dict[str, int]:
    return dict(sum((Counter(trial.fault_counts) for trial in trials), Counter[str]()))


def _describe_metric(groups: Groups, name: str) -> Metric:
    """That of the table, unless a user's check has reported it, or its slow tail."""
    for own_name, details in groups.own_metrics.items():
        if name == own_name or (name == name_statistic(own_name) and name not in groups.own_metrics):
            metric = Metric(own_name, details.get("unit", ""), RUN, "", details.get("better"), own_family=own_name)
            return metric if name == own_name else replace(metric, words=f"slow tail of {own_name}", part_of=own_name)
    return find_metric(name) or Metric(name, "", RUN, "", own_family=name)


def _compare_with_baseline(groups: Groups, group: str, are_nights: bool) -> list[dict[str, Any]]:
    """One row for each cell and metric."""
    baseline, candidate = sides = next(iter(groups.trials.values())), groups.trials[group]
    keys = {key for trial in (*baseline, *candidate) for key in trial.figures}
    old_names = _list_sampled_names(baseline) if are_nights else set()
    new_names = _list_sampled_names(candidate) if are_nights else set()
    sampled_names = old_names & new_names
    rows = []
    for cell, name in sorted(keys | {("", name) for name in sampled_names}):
        metric, over = _describe_metric(groups, name), RUN
        before, after = (_list_run_values(trials, (cell, name)) for trials in sides)
        if metric.figure and (name in sampled_names or (name in old_names and not after)):
            over = FAULT if metric.sampled == FAULT else STRETCH
            before, after = (_list_samples(trials, name) for trials in sides)
        if before or after:
            unit = "" if metric.figure else metric.unit  # our own metrics have it in their names
            description = {"metric": name, "cell": cell, "group": group, "better": metric.better, "unit": unit}
            description |= {"family": metric.family, "words": metric.words}
            change = _measure_change(before, after, over != RUN, metric.linear_share)
            rows.append({**description, "over": over, **change})
    return rows


def _list_sampled_names(trials: Sequence[Trial]) -> set[str]:
    return {name for trial in trials for name in trial.samples}


def _list_run_values(trials: Sequence[Trial], key: tuple[str, str]) -> Values:
    numbered = _number_repeats([trial.seed for trial in trials])
    return {seed: trial.figures[key] for seed, trial in zip(numbered, trials, strict=True) if key in trial.figures}


def _list_samples(trials: Sequence[Trial], name: str) -> Values:
    """Those of one run after another. Only runs with the same plan of faults have keys in common."""
    schedules = _number_repeats([trial.schedule for trial in trials])
    return {
        (schedule, key): sample
        for schedule, trial in zip(schedules, trials, strict=True)
        for key, sample in trial.samples.get(name, {}).items()
    }


def _number_repeats(keys: Sequence[Hashable]) -> list[Hashable]:
    """A key of its own for each: [7, 7] -> [(7, 0), (7, 1)]. None is unknown, and so equals no other key."""
    return [object() if key is None else (key, keys[:index].count(key)) for index, key in enumerate(keys)]


def _measure_change(before: Values, after: Values, is_in_order: bool, linear_share: float) -> dict[str, Any]:
    shared_keys = [key for key in before if key in after]
    is_paired = len(shared_keys) >= MIN_PAIRED_SHARE * max(len(before), len(after))
    is_paired &= len(shared_keys) >= MIN_VALUES or min(len(before), len(after)) < MIN_VALUES
    if is_paired:
        old, new = [before[key] for key in shared_keys], [after[key] for key in shared_keys]
    else:
        old, new = list(before.values()), list(after.values())
    old_values, new_values = [figure.value for figure in old], [figure.value for figure in new]
    entries: dict[str, Any] = {
        "paired": is_paired,
        "values": {"before": old_values, "after": new_values},
        "before": _summarise_side(old, linear_share),
        "after": _summarise_side(new, linear_share),
        **dict.fromkeys(CHANGE_KEYS),
    }
    if not old or not new:
        return entries
    change = estimate_change(
        old_values, new_values, is_paired=is_paired, is_in_order=is_in_order, linear_share=linear_share
    )
    baseline = entries["before"]["typical"] = _round_typical(change.before)
    candidate = entries["after"]["typical"] = _round_typical(change.after)
    shift = candidate - baseline
    entries["shift"] = round_significant(shift)
    if baseline and not (is_below_error(entries["before"]) or is_below_error(entries["after"])):
        entries["percent"] = round_significant(100 * shift / abs(baseline))
    if change.low is not None and change.high is not None:
        rounding = shift - (change.after - change.before)
        entries["low"], entries["high"] = (round_significant(end + rounding) for end in (change.low, change.high))
        entries["chance"] = change.chance
    return entries


def _round_typical(value: float) -> float:
    return float(f"{value:.{TYPICAL_DIGITS}g}")


def _summarise_side(figures: Sequence[Figure], linear_share: float) -> dict[str, Any] | None:
    """Its `typical` value stands only until both sides are put on one scale."""
    if not figures:
        return None
    values = [figure.value for figure in figures]
    change = estimate_change(values, values[:1], is_paired=False, is_in_order=False, linear_share=linear_share)
    return {
        **summarise_runs(figures),
        "typical": _round_typical(change.before),
        "unfinished": sum(figure.is_lower_bound for figure in figures),
    }
