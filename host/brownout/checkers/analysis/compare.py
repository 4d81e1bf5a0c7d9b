"""Compares the verdicts and metrics of groups of runs, each with the first.

Each run contributes one value for each metric: values within a run are not independent, so pooling them would show
differences that do not exist. This module must not judge a run.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from math import inf
from pathlib import Path
from typing import Any

from ...contracts import Progress, quiet
from .confidence import (
    CONFIDENCE,
    MIN_VALUES,
    compare_medians,
    estimate_paired_shift,
    median,
    round_significant,
)
from .distribution import Duration
from .groups import Groups, Trial, group_run_folders
from .permutation import compute_p_values
from .run_summary import summarise_runs


def compare_runs(runs: Sequence[Path], group_by: str, progress: Progress = quiet) -> dict[str, Any]:
    """Compares run folders. Raises UsageError unless there are at least two groups.

    group_by: a key of the manifests. `firmware` groups by the --firmware folder, or by the boards'
    files if the folder is the same.
    """
    return compare_groups(group_run_folders(dict.fromkeys(runs, ()), group_by, progress))


def compare_groups(groups: Groups) -> dict[str, Any]:
    """Builds the output of `brownout compare`."""
    (_, before), *others = groups.trials.items()
    verdicts = {
        name: Counter(verdict for trial in trials for verdict in trial.verdicts)
        for name, trials in groups.trials.items()
    }
    smallest_size = min(map(len, groups.trials.values()))
    return {
        "by": groups.key,
        "groups": {name: counts.total() for name, counts in verdicts.items()},
        "verdicts": {name: dict(sorted(counts.items())) for name, counts in verdicts.items()},
        "too_few": f"too few runs to compare: one group has {smallest_size}, and each needs {MIN_VALUES}"
        if smallest_size < MIN_VALUES
        else None,
        "passed_over": groups.skipped,
        "metrics": [row for name, after in others for row in _compare_two_groups(before, after, name, len(others))],
    }


def _compare_two_groups(
    before: Sequence[Trial], after: Sequence[Trial], group: str, comparison_count: int
) -> list[dict[str, Any]]:
    """One row for each cell and metric. Runs are paired if both groups have the same seeds, each once."""
    after_by_seed = {trial.seed: trial for trial in after if trial.seed is not None}
    is_paired = {trial.seed for trial in before} == set(after_by_seed) and len(before) == len(after) == len(
        after_by_seed
    )
    # n pairs give a p-value of at least 2 / 2^n, so with too few, only the unpaired test can show a difference.
    is_paired &= 2 * comparison_count * 0.5 ** len(before) <= 1 - CONFIDENCE
    after = [after_by_seed[trial.seed] for trial in before if trial.seed is not None] if is_paired else after
    p_values = compute_p_values(
        [trial.values for trial in before], [trial.values for trial in after], is_paired=is_paired
    )
    keys = dict.fromkeys(key for trial in (*before, *after) for key in trial.values)
    cells = list(dict.fromkeys(cell for cell, _ in keys))
    rows = []
    for key in sorted(keys, key=lambda key: (cells.index(key[0]), key[1])):
        p_value = min(1.0, p_values[key] * comparison_count) if key in p_values else None
        rows.append(
            {
                "metric": key[1],
                "cell": key[0],
                "group": group,
                "paired": is_paired,
                **_measure_change(key, before, after, is_paired),
                "chance": p_value and round_significant(p_value),
                "moved": p_value is not None and p_value <= 1 - CONFIDENCE,
            }
        )
    return rows


def _measure_change(
    key: tuple[str, str], before: Sequence[Trial], after: Sequence[Trial], is_paired: bool
) -> dict[str, Any]:
    old, new = (
        [Duration(trial.values[key], key in trial.lower_bounds) for trial in trials if key in trial.values]
        for trials in (before, after)
    )
    old_values, new_values = [value.ms for value in old], [value.ms for value in new]
    pairs = zip(before, after, strict=True) if is_paired else ()
    shift: Sequence[float] = (inf, inf, inf)
    if differences := [b.values[key] - a.values[key] for a, b in pairs if key in a.values and key in b.values]:
        shift = estimate_paired_shift(differences)
    elif change := compare_medians(old_values, new_values):
        shift = change.shift, change.low, change.high
    base = median(sorted(old_values)) if old else 0
    return {
        "values": {"before": old_values, "after": new_values},
        "before": summarise_runs(old) if old else None,
        "after": summarise_runs(new) if new else None,
        **dict(zip(("shift", "low", "high"), map(round_significant, shift), strict=True)),
        "percent": round_significant(100 * shift[0] / base) if base else None,
    }


def find_regressions(document: Mapping[str, Any], above_percent: float) -> list[Mapping[str, Any]]:
    """The rows that rose significantly, by more than this share of the first group's median."""
    return [
        row
        for row in document["metrics"]
        if row["moved"] and row["shift"] > above_percent / 100 * row["before"]["median"]
    ]


def explain_inconclusive(document: Mapping[str, Any]) -> str | None:
    """Why a regression could have gone unnoticed, or None."""
    for row in document["metrics"]:
        if row["after"] is None and row["before"]["count"] >= MIN_VALUES:
            return f"no run of {row['group']} has {row['metric']}"
    return document["too_few"] or (None if document["metrics"] else "these runs have no metrics")


def format_verdict_summary(document: Mapping[str, Any]) -> str:
    """Summarises the verdicts in one line: `new: 7 of 10 not valid; shipped: all 10 valid`."""
    parts = []
    for name, counts in document["verdicts"].items():
        judged_count, valid_count = sum(counts.values()) - counts.get("none", 0), counts.get("valid", 0)
        tally = (
            f"all {judged_count} valid"
            if valid_count == judged_count
            else f"{judged_count - valid_count} of {judged_count} not valid"
        )
        parts.append(f"{name}: {tally if judged_count else 'not judged'}")
    return "; ".join(parts)
