"""The check `degradation`, which `[checks] allow_degradation = false` asks for. It reads metrics, unlike all others."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from ..checkers.analysis.run.own_metrics import gather_measures
from ..checkers.analysis.run.run import Run
from ..history.finding_kinds import FindingKind
from ..history.types import DEGRADATION_CHECK, Check, Verdict
from ..measuring.degradation.fault_growth import find_growths, is_growth
from ..measuring.degradation.own_series import find_own_degradations, list_unfollowed
from ..measuring.degradation.recovery_patterns import find_patterns
from ..measuring.degradation.trend import MIN_DURATION_S
from ..measuring.metrics.fault_summary import RECOVERY_PARTS, FaultRow
from ..util.plurals import join_names


def is_degradation_checked(run: Run) -> bool:
    is_forbidden = run.history.manifest.get("checks", {}).get("allow_degradation") is False
    is_brief = run.history.plan.get("workload", {}).get("is_brief")  # a search or a shrink has cut the run short
    return is_forbidden and run.piece.is_last and run.finished and not is_brief


def check_degradation(
    costs: Mapping[str, Any] | None, rows: Sequence[FaultRow], other_checks: Iterable[Mapping[str, Any]]
) -> Check:
    """costs, rows: the metrics `costs` and `faults` of the whole run. other_checks: they have the user's metrics."""
    if not costs or costs["decays"] is None:
        detail = f"only a run with clients, of {MIN_DURATION_S} s or more, can show a degradation"
        remedy = "raise `duration_s`, or set `allow_degradation = true`"
        return Check(DEGRADATION_CHECK, Verdict.UNKNOWN, detail, remedy=remedy)
    measures = gather_measures(other_checks)
    patterns, _outliers = find_patterns(rows)
    figures = [pattern.series.figure for pattern in [*patterns, *find_growths(rows, patterns)] if is_growth(pattern)]
    names = [
        *map(_name_cost, costs["decays"]),
        *(RECOVERY_PARTS.get(figure, figure) for figure in figures),
        *(degradation.name for degradation in find_own_degradations(measures)),
    ]
    if names:
        detail = f"these got worse over the run: {join_names(list(dict.fromkeys(names)))}"
        return Check(DEGRADATION_CHECK, Verdict.INVALID, detail, kind=FindingKind.CONTRADICTION)
    unfollowed = [*costs["not_followed"], *list_unfollowed(measures)]
    left_out = f"; too few readings over time of {join_names(unfollowed)}" if unfollowed else ""
    return Check(DEGRADATION_CHECK, Verdict.VALID, f"no metric got worse over the run{left_out}")


def _name_cost(decay: Mapping[str, Any]) -> str:
    detail = f" ({decay['detail']})" if decay["detail"] else ""
    return f"{decay['figure']} on {decay['board'] or 'all boards'}{detail}"
