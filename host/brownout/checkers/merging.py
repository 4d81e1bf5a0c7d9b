"""Merges the results that one check gave for the parts of a run: the pieces of a long run, or its trials.

`Findings.add` decides the verdict, the count and the earliest finding, as it does for a check that calls others.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import fields, replace
from typing import Any

from ..history.types import Check, Verdict
from .analysis.run.own_metrics import combine_measures, find_common_value
from .evidence import Findings

Combiner = Callable[[Sequence[Any]], Any]  # from a metric's values in the parts that have it, to that of the run


def check_from_json(document: Mapping[str, Any]) -> Check:
    """Reads one of the `checks` of verdict.json."""
    values = {field.name: document[field.name] for field in fields(Check) if field.name in document}
    return Check(**{**values, "verdict": Verdict(document["verdict"])})


def select_worst(parts: Sequence[Check]) -> list[Check]:
    """Those with the worst result. One that has passed says more than one that had nothing to test."""

    def rank(check: Check) -> tuple[bool, bool, bool]:
        return check.verdict is Verdict.INVALID, check.verdict is Verdict.UNKNOWN, check.tested

    worst_rank = max(map(rank, parts))
    return [part for part in parts if rank(part) == worst_rank]


def merge_checks(parts: Sequence[Check], combiners: Mapping[str, Combiner]) -> Check:
    """One result for all parts. combiners: by metric. A measure says by itself how it combines."""
    worst = select_worst(parts)
    merged = worst[0]
    if len(worst) > 1 and merged.verdict is not Verdict.VALID:
        findings = Findings(merged.name)
        findings.add(*worst)
        merged = findings.check("")
    measures = combine_by_name([part.measures for part in parts], {}, combine_measures)
    metrics = combine_by_name([part.metrics for part in parts], combiners)
    metrics |= {name: measures[name]["value"] for name in metrics if name in measures}
    return replace(
        merged,
        metrics=metrics,
        measures=measures,
        findings=[finding for part in worst for finding in part.findings],
        rules_out_loss=all(part.rules_out_loss for part in parts),
    )


def combine_by_name(
    tables: Sequence[Mapping[str, Any]], combiners: Mapping[str, Combiner], default: Combiner = find_common_value
) -> dict[str, Any]:
    """Combines the values that the tables have under each name."""
    values_by_name: dict[str, list[Any]] = {}
    for table in tables:
        for name, value in table.items():
            values_by_name.setdefault(name, []).append(value)
    return {name: combiners.get(name, default)(values) for name, values in values_by_name.items()}
