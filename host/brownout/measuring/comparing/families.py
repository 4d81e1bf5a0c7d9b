"""Orders the rows of a comparison within their families, and shares out the chance of a false alarm between them.

Many metrics must not make a false alarm likelier, so each test gets a share of that chance (Bonferroni's method, with
weights). Equal shares would let a family's dozens of tails and kinds of fault drown its main metric.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Sequence

from ..metrics.metric_table import (
    EXTREME,
    FAMILIES,
    find_metric,
    is_part_metric,
    metric_sort_key,
    split_kind_metric,
)
from .limits import Row

MAIN_SHARE = 3 / 4  # of a family's share, for its main metrics
# How well a row speaks for its family, with the best first.
PART, MAIN, WHOLE, KIND, TAIL = range(5)


def order_families(name: str) -> int:
    """Those of the user's check come first, and the others as in the table."""
    return list(FAMILIES).index(name) if name in FAMILIES else -1


def rank_in_family(row: Row) -> int:
    name, family = row["metric"], FAMILIES.get(row["family"])
    metric = find_metric(name)
    if family is None or metric is None:  # a metric of the user's check is a family of its own, with its tail
        return MAIN if name == row["family"] else TAIL
    if split_kind_metric(name):
        return KIND
    if metric.part_of or metric.sampled == EXTREME:
        return TAIL
    return PART if is_part_metric(name) else MAIN if name in family.main_metrics else WHOLE


def order_in_family(row: Row) -> tuple[int, bool, tuple[int, str]]:
    """Among rows of one rank, those of a protocol's parts come first, and the others as in the table of metrics."""
    return rank_in_family(row), not is_part_metric(row["metric"]), metric_sort_key(row["metric"])


def _identify_samples(row: Row) -> Hashable:
    return row["group"], row["cell"], row["family"], row["better"], *map(tuple, row["values"].values())


def find_originals(rows: Sequence[Row]) -> list[Row]:
    """For each row, the one that stands for all of its family that have the very same samples."""
    originals: dict[Hashable, Row] = {}
    for row in sorted(rows, key=order_in_family):
        originals.setdefault(_identify_samples(row), row)
    return [originals[_identify_samples(row)] for row in rows]


def share_false_alarms(rows: Sequence[Row]) -> list[float]:
    """Each row's share. A duplicate has that of its original, and a row that cannot raise an alarm takes none away."""
    tests: dict[str, dict[bool, list[Row]]] = defaultdict(lambda: defaultdict(list))
    for row in rows:
        if row["chance"] is not None and row["low"] != row["high"] and not row["same_as"]:
            tests[row["family"]][rank_in_family(row) <= MAIN].append(row)

    weights = {name: FAMILIES[name].weight if name in FAMILIES else 1 for name in tests}
    shares: dict[Hashable, float] = {}
    for name, rows_by_rank in tests.items():
        for are_main, own_rows in rows_by_rank.items():
            within_family = 1.0 if len(rows_by_rank) == 1 else MAIN_SHARE if are_main else 1 - MAIN_SHARE
            share = weights[name] / sum(weights.values()) * within_family / len(own_rows)
            shares |= dict.fromkeys(map(_identify_samples, own_rows), share)
    return [shares.get(_identify_samples(row), 1.0) for row in rows]
