"""Compares the verdicts and metrics of groups of runs, each with the first.

Each run contributes one value for each metric: values within a run are not independent, so pooling them would show
differences that do not exist. Where there are too few runs for that, compare_nights.py compares two nights.
This module must not judge a run.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import groupby
from math import inf
from operator import itemgetter
from typing import Any

from ...checkers.analysis.run.own_metrics import HIGHER, LOWER
from ...checkers.analysis.stats.confidence import (
    CONFIDENCE,
    MIN_VALUES,
    compare_medians,
    estimate_paired_shift,
    round_significant,
)
from ...checkers.analysis.stats.permutation import compute_p_values
from ..degradation.costs import HIGHER_IS_BETTER
from ..metrics.kind_metrics import NIGHT_METRICS, divide_by_kind, list_kind_metrics
from .compare_nights import (
    FAULTS,
    MAY_BE_LONGER,
    RISEN_MEAN,
    are_nights,
    compare_over_samples,
    describe_nights,
    find_sample_key,
)
from .groups import Groups, Trial
from .night_limits import find_negligible_change, is_mean_worse
from .run_setups import select_unlike
from .run_summary import MAIN_METRICS, summarise_runs

MAX_MAIN_METRICS, MAX_OTHER_CHANGES = 6, 4
MIN_FAULTS = 10  # of one kind, on each side; about so many give an interval


def compare_groups(groups: Groups) -> dict[str, Any]:
    """Builds the output of `brownout compare`."""
    (_, before), *others = groups.trials.items()
    verdicts = {
        name: Counter(verdict for trial in trials for verdict in trial.verdicts)
        for name, trials in groups.trials.items()
    }
    smallest_size = min(map(len, groups.trials.values()))
    rows = [row for name, after in others for row in _compare_two_groups(before, after, name, len(others))]
    nights = describe_nights(groups) if are_nights(groups) else None
    for index, entries in compare_over_samples(rows, groups).items() if nights else ():
        rows[index] |= entries
    are_measured_alike = groups.differences is not None and not select_unlike(groups.differences)
    for row in rows:
        usual_details = {"better": HIGHER if row["metric"] in HIGHER_IS_BETTER else LOWER}
        details = groups.own_metrics.get(row["metric"], usual_details)
        row |= {"percent": _express_in_percent(row), "better": details.get("better"), "unit": details.get("unit", "")}
        row |= _allow_for_errors(row, are_measured_alike)
    has_fault_intervals = any(FAULTS in row and is_tested(row) for row in rows)
    return {
        "by": groups.key,
        "groups": {name: counts.total() for name, counts in verdicts.items()},
        "verdicts": {name: dict(sorted(counts.items())) for name, counts in verdicts.items()},
        "too_few": f"too few runs to compare: one group has {smallest_size}, and each needs {MIN_VALUES}"
        if smallest_size < MIN_VALUES
        else None,
        "passed_over": groups.skipped,
        "notes": list(groups.notes),
        "metrics": rows,
        FAULTS: nights[FAULTS] if nights and has_fault_intervals else None,
        "nights": nights,
        "are_heals_alike": groups.are_heals_alike,
        "differences": list(groups.differences or ()),
    }


def read_sides(row: Mapping[str, Any]) -> tuple[Any, Any]:
    """The medians that a row compares, with their marks: those of its samples, or else those of the runs."""
    source = row.get(find_sample_key(row), row)
    return source["before"], source["after"]


def is_tested(row: Mapping[str, Any]) -> bool:
    """Whether the row has a p-value, or an interval over its samples."""
    return row["low" if find_sample_key(row) else "chance"] is not None


def _allow_for_errors(row: Mapping[str, Any], are_measured_alike: bool) -> dict[str, Any]:
    """The entries that the errors of the two measurements change. A shift that they could make up is no change."""
    # Nights that were measured alike share the fixed part of each error, such as the gap between probes or the delay of
    # a switch. The rest scatters from fault to fault, so their interval covers it already.
    if are_measured_alike and find_sample_key(row):
        return {"within_error": False}
    errors_ms = sum(side.get("error_ms") or 0.0 for side in read_sides(row) if side)
    is_within_error = row["moved"] and errors_ms >= abs(row["shift"]) > 0
    entries = {"moved": row["moved"] and not is_within_error, "within_error": is_within_error}
    if RISEN_MEAN in row and errors_ms >= row[RISEN_MEAN]["after"] - row[RISEN_MEAN]["before"]:
        entries[RISEN_MEAN] = None

    # An interval over faults stands in for a p-value, so it must not promise more than was measured.
    if FAULTS in row and is_tested(row):
        entries["low"] = round_significant(min(row["low"], row["shift"] - errors_ms))
        entries["high"] = round_significant(max(row["high"], row["shift"] + errors_ms))
    return entries


def _express_in_percent(row: Mapping[str, Any]) -> float | None:
    """The shift as a share of the first group's median. None if either median is a bound, or lies below its error."""
    before, after = read_sides(row)
    if not before or not after or not before["median"] or row["shift"] is None:
        return None
    has_bound = any(side.get(mark) for side in (before, after) for mark in ("at_most", "more_than"))
    if has_bound or any((side.get("error_ms") or -1.0) >= abs(side["median"]) for side in (before, after)):
        return None
    # Paired runs can fall by more than that median, if the slow ones fall most. No time falls by more than all of it,
    # so the change of the medians is given then.
    change = row["shift"] if row["shift"] >= -abs(before["median"]) else after["median"] - before["median"]
    return round_significant(100 * change / abs(before["median"]))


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
    if len(before) == 1 or len(after) == 1:  # one run does not show how much the runs of its group differ
        p_values = {key: p_value for key, p_value in p_values.items() if p_value * comparison_count <= 1 - CONFIDENCE}
    keys = dict.fromkeys(key for trial in (*before, *after) for key in trial.figures)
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
    old, new = ([trial.figures[key] for trial in trials if key in trial.figures] for trials in (before, after))
    old_values, new_values = [figure.value for figure in old], [figure.value for figure in new]
    pairs = zip(before, after, strict=True) if is_paired else ()
    shift: Sequence[float] = (inf, inf, inf)
    if differences := [
        b.figures[key].value - a.figures[key].value for a, b in pairs if key in a.figures and key in b.figures
    ]:
        shift = estimate_paired_shift(differences)
    elif change := compare_medians(old_values, new_values):
        shift = change.shift, change.low, change.high
    return {
        "values": {"before": old_values, "after": new_values},
        "before": summarise_runs(old) if old else None,
        "after": summarise_runs(new) if new else None,
        **dict(zip(("shift", "low", "high"), map(round_significant, shift), strict=True)),
    }


def select_main_rows(rows: Sequence[Mapping[str, Any]], groups: Groups) -> list[Mapping[str, Any]]:
    """The rows of the metrics that matter for the campaign, and after them the largest of the other changes."""
    night_rows = [row for row in rows if find_sample_key(row)]
    rows = [row for row in rows if not find_sample_key(row)]
    present = {row["metric"] for row in rows}
    latencies = sorted(name for name in present if re.fullmatch(r"operation_.*(?<!_p\d\d)_ms", name))
    usual = [*groups.own_metrics, *(() if night_rows else (*MAIN_METRICS, *latencies, "messages_sent"))]
    names = [name for name in groups.main_metrics or usual if name in present]
    names = [name for name in names if not night_rows or name not in NIGHT_METRICS]  # those pool the kinds
    del names[max(MAX_MAIN_METRICS, len(groups.main_metrics), len(groups.own_metrics)) :]
    names = list(dict.fromkeys(part for name in names for part in (name, *divide_by_kind(name, present))))
    selected: list[Mapping[str, Any]] = night_rows
    for _table, grouped in groupby(rows, itemgetter("group", "cell")):
        table = list(grouped)
        changed = [row for row in table if row["moved"] and row["metric"] not in names]
        selected += [row for name in names for row in table if row["metric"] == name] if names or night_rows else table
        changed.sort(key=lambda row: -inf if row["percent"] is None else -abs(row["percent"]))
        selected += changed[:MAX_OTHER_CHANGES] if names or night_rows else ()
    return selected


def find_regressions(document: Mapping[str, Any], above_percent: float) -> list[Mapping[str, Any]]:
    """The rows that got worse significantly, by more than this share of the first group's median."""
    return [
        row
        for row in document["metrics"]
        if (row["moved"] and is_worse(row, above_percent)) or is_mean_worse(row, above_percent)
    ]


def is_worse(row: Mapping[str, Any], above_percent: float) -> bool:
    """Whether a row that has a shift got worse by more than this share, significantly or not."""
    worsening = row["shift"] * (-1 if row["better"] == HIGHER else 1)
    if find_sample_key(row) and worsening <= find_negligible_change(row["metric"]):
        return False
    return bool(row["better"] and worsening > above_percent / 100 * abs(read_sides(row)[0]["median"]))


def explain_doubt(row: Mapping[str, Any]) -> str | None:
    """Why a row's rise may not be real, or None."""
    before, after = read_sides(row)
    if before["uncertain"] or after["uncertain"]:
        return "uncertain"
    return "only a bound" if before["more_than"] or after.get("at_most") else None


def explain_inconclusive(document: Mapping[str, Any], asked_names: Sequence[str] = ()) -> str | None:
    """Why a regression could have gone unnoticed, or None. asked_names: the metrics that the user has chosen."""
    if not document.get("are_heals_alike", True):
        return "only some of these runs had quiet heals, so their recoveries cannot be compared; repeat the others"
    if document.get("nights"):
        return _explain_inconclusive_nights(document, asked_names)
    for row in document["metrics"]:
        if row["after"] is None and row["metric"] in list_kind_metrics():
            continue  # other seeds may draw other kinds of fault; the metric of all faults still has to be there
        if row["after"] is None and row["before"]["count"] >= MIN_VALUES:
            return f"no run of {row['group']} has {row['metric']}"
        if reason := _explain_unfinished(row):
            return reason
    return document["too_few"] or (None if document["metrics"] else "these runs have no metrics")


def _explain_unfinished(row: Mapping[str, Any]) -> str | None:
    # A tail is a lower bound as soon as one request times out, so only medians count.
    is_median = not re.search(r"^longest_|_(p90|p99|mean)_ms$", row["metric"])
    before, after = read_sides(row)
    mark = MAY_BE_LONGER if find_sample_key(row) else "more_than"
    if is_median and before and after and after[mark] > before[mark]:
        return f"{row['metric']} did not finish in {row['group']}, so it may have risen by more than is shown"
    return None


def _explain_inconclusive_nights(document: Mapping[str, Any], asked_names: Sequence[str]) -> str | None:
    rows = [row for row in document["metrics"] if find_sample_key(row)]
    night_names = {*NIGHT_METRICS, *list_kind_metrics(), *(row["metric"] for row in rows)}
    if not night_names.issuperset(asked_names):
        return str(document["too_few"])
    first_group = next(iter(document["groups"]))
    for group in list(document["groups"])[1:]:
        if not any(row["group"] == group and is_tested(row) for row in rows):
            return f"{group} has too few faults of the kinds that {first_group} has"
    for row in rows:
        if is_tested(row) and (reason := _explain_unfinished(row)):
            return reason
        if is_tested(row) or FAULTS not in row:
            continue

        # Both nights had enough of these faults, but only the later one has enough cases: its boards were left behind
        # more often, and there is nothing to compare their times with.
        _metric, kind = list_kind_metrics()[row["metric"]]
        old_count, new_count = (side["count"] if side else 0 for side in read_sides(row))
        if document["nights"][FAULTS][first_group].get(kind, 0) >= MIN_FAULTS and new_count >= max(
            MIN_FAULTS, 3 * old_count
        ):
            return f"{row['metric']} has {new_count} cases in {row['group']}, and only {old_count} in {first_group}"
    return None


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
        if judged_count == 1:
            tally = next(verdict for verdict in counts if verdict != "none")
        parts.append(f"{name}: {tally if judged_count else 'not judged'}")
    return "; ".join(parts)
