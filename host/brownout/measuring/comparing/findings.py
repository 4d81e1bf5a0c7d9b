"""Reduces the rows of a comparison to its findings: one for each family that changed, and what could not be told.

A finding is shown by the row that speaks best for it. Must not change what the gate decides.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from operator import itemgetter
from statistics import NormalDist
from typing import Any, NamedTuple

from ...checkers.analysis.stats.confidence import MIN_VALUES, NORMAL_QUANTILE
from ..metrics.metric_table import DOUBLED_RATIO, RUN
from .families import PART, WHOLE, order_families, order_in_family, rank_in_family
from .limits import (
    CANNOT_BE_TOLD,
    DOUBTS,
    FALSE_ALARM_CHANCE,
    LOOKS_WORSE,
    MAY_HAVE_DOUBLED,
    WORSE,
    Row,
    find_worsening,
    is_beyond_limit,
    is_significant,
    is_within_error,
)

BETTER, SLIGHTLY_WORSE, CHANGED = "better", "slightly worse", "changed"
SORTS = (WORSE, BETTER, SLIGHTLY_WORSE, CHANGED)  # in the order in which they are told
MIN_TOLD_SHARE = 0.05  # a smaller change is no finding
POWER_QUANTILE = 0.84  # so many more standard errors decide a question in four of five cases


class Finding(NamedTuple):
    """A clear change in one family of metrics, which a comparison tells in one line.

    sort: one of SORTS. row: the one that speaks best for the family.
    other_rows: the family's other parts and cells of which the same holds.
    """

    sort: str
    row: Row
    other_rows: Sequence[Row]


class Effort(NamedTuple):
    """The further runs or minutes that each side needs to decide a row. One of the two is 0.

    is_minimum: they only make a test possible.
    """

    row: Row
    run_count: int
    minutes: int
    is_minimum: bool


def classify_row(row: Row) -> str | None:
    """One of SORTS, if the row has clearly changed."""
    if row["result"] == WORSE:
        return WORSE
    if not row["moved"] or abs(row["shift"]) <= MIN_TOLD_SHARE * abs(row["before"]["typical"]):
        return None
    if not row["better"]:
        return CHANGED
    return BETTER if find_worsening(row) < 0 else SLIGHTLY_WORSE


def measure_ratio(row: Row) -> float:
    """How many times as large the larger side is, at least. A value counts as no less than its error."""
    if row["shift"] is None:
        return 1.0
    sides = sorted((row["before"], row["after"]), key=lambda side: abs(side["typical"]))
    smaller = max(abs(sides[0]["typical"]), sides[0].get("error_ms") or 0.0) or row["allowed"] or 1e-9
    return float(abs(sides[1]["typical"]) / smaller)


def _group_by_family(rows: Iterable[Row]) -> list[list[Row]]:
    """The rows of each family and candidate, with the one that speaks best for them first."""
    groups: dict[tuple[str, str], list[Row]] = defaultdict(list)
    for row in rows:
        groups[row["group"], row["family"]].append(row)
    keys = sorted(groups, key=lambda key: order_families(key[1]))
    return [sorted(groups[key], key=lambda row: (order_in_family(row)[:2], -measure_ratio(row))) for key in keys]


def pick_family_rows(rows: Iterable[Row]) -> list[Row]:
    """One of these rows for each family and candidate."""
    return [own_rows[0] for own_rows in _group_by_family(rows)]


def list_findings(rows: Sequence[Row]) -> list[Finding]:
    """In the order of SORTS. A family is told twice only if it changed both ways, and is not better while in doubt."""
    findings: list[Finding] = []
    doubted = {(row["group"], row["family"]) for row in rows if row["doubt"]}
    for sort in SORTS:
        told = doubted if sort == BETTER else {(one.row["group"], one.row["family"]) for one in findings}
        own_rows = [row for row in rows if classify_row(row) == sort and (row["group"], row["family"]) not in told]
        for first, *others in _group_by_family(own_rows):
            peers = [row for row in others if rank_in_family(row) == PART or row["metric"] == first["metric"]]
            findings.append(Finding(sort, first, peers))
    return findings


def _is_striking(row: Row) -> bool:
    """Whether the row has doubled or halved, by more than its errors, though that may be chance."""
    if row["shift"] is None or not row["better"] or is_within_error(row):
        return False
    return measure_ratio(row) >= DOUBLED_RATIO and abs(row["shift"]) > row["allowed"]


def find_striking_row(rows: Sequence[Row], do_sides_differ: bool) -> Row | None:
    """A large change that has too few samples for a test, if that is the only news about two different set-ups.

    Between equal set-ups it is chance. So it is in the longest times, unless both sides had the same faults.
    """
    if not do_sides_differ or list_findings(rows):
        return None
    untested = [row for row in rows if row["low"] is None and not row["same_as"] and _is_striking(row)]
    telling = [row for row in untested if rank_in_family(row) <= WHOLE or row["paired"]]
    return next(iter(pick_family_rows(telling)), None)


def list_undecided(rows: Sequence[Row], do_sides_differ: bool) -> list[Row]:
    """One row for each family that has no finding, and may have changed by more than the limit.

    A row that stands in the way of a pass speaks for its family, unless that has the striking row, which comes first.
    """
    candidates = list(filter(None, [find_striking_row(rows, do_sides_differ)]))
    sorts = {(finding.row["group"], finding.row["family"], finding.sort) for finding in list_findings(rows)}
    rows = [row for row in rows if (row["group"], row["family"], WORSE) not in sorts]
    told_families = {(group, family) for group, family, _sort in sorts}
    quiet_rows = [row for row in rows if (row["group"], row["family"]) not in told_families]
    for doubt in DOUBTS:
        candidates += pick_family_rows(row for row in rows if row["doubt"] == doubt)
    candidates += pick_family_rows(
        row for row in quiet_rows if row["result"] == CANNOT_BE_TOLD and row["better"] and rank_in_family(row) <= WHOLE
    )
    first_rows: dict[tuple[str, str], Row] = {}
    for row in candidates:
        first_rows.setdefault((row["group"], row["family"]), row)
    return list(first_rows.values())


def _estimate_growth(row: Row) -> float | None:
    """How many times as many samples would decide the row. None if more of them would not help."""
    if row["shift"] is None or row["doubt"] not in (None, LOOKS_WORSE, MAY_HAVE_DOUBLED):
        return None
    if is_significant(row) or (is_beyond_limit(row) and is_within_error(row)):
        return None
    if row["low"] is None:
        return float(MIN_VALUES / min(row["before"]["count"], row["after"]["count"]))

    # The standard error shrinks with the square root of the samples. A large change has to become significant.
    # Any other has to be shown to lie within the limit, which takes longest if it is real, so none is assumed.
    if (_is_striking(row) or row["doubt"] == LOOKS_WORSE) and 0 < row["p_value"] < 1 / 2:
        score = -NormalDist().inv_cdf(row["p_value"])
        needed_score = -NormalDist().inv_cdf(FALSE_ALARM_CHANCE * row["share"]) + POWER_QUANTILE
        return float(needed_score / score) ** 2
    error = (row["high"] - row["low"]) / 2 / NORMAL_QUANTILE
    return float((NORMAL_QUANTILE + POWER_QUANTILE) * error / row["allowed"]) ** 2 if row["allowed"] else None


def _round_effort(amount: float, is_minimum: bool) -> int:
    """An estimate is rough, so it is rounded up to its first digit."""
    count = max(1, math.ceil(round(amount, 6)))
    step = 1 if is_minimum else 10 ** (len(str(count)) - 1)
    return int(step * math.ceil(count / step))


def estimate_effort(document: Mapping[str, Any], rows: Sequence[Row]) -> Effort | None:
    """For the row that needs most: longer runs, if those have samples of all these rows, and else more runs."""
    growths = [(growth, row) for row in rows if (growth := _estimate_growth(row)) is not None]
    if not growths:
        return None
    if document["nights"] and all(row["over"] != RUN for _growth, row in growths):
        growth, row = max(growths, key=itemgetter(0))
        minutes, is_minimum = (growth - 1) * document["nights"]["length_s"] / 60, row["low"] is None
        return Effort(row, 0, _round_effort(minutes, is_minimum), is_minimum)
    run_count = min(document["sizes"].values())
    needed_counts = [(growth * run_count if row["over"] == RUN else MIN_VALUES, row) for growth, row in growths]
    needed_count, row = max(needed_counts, key=itemgetter(0))
    is_minimum = row["low"] is None or row["over"] != RUN
    return Effort(row, _round_effort(needed_count - run_count, is_minimum), 0, is_minimum)
