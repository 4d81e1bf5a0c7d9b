"""The metric `costs` of verdict.json: what the boards have spent, what has decayed, and the figures of each stretch.

docs/reference/run-folder.md has its keys. A figure that the rig cannot measure is None. Gives no verdicts.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, TypedDict

from ...checkers.analysis.run.own_metrics import HIGHER
from ...checkers.analysis.run.run import Run
from ...checkers.analysis.service.waiting import GOSSIP, LOG
from ...checkers.analysis.stats.confidence import round_significant
from ...checkers.analysis.stats.distribution import Figure
from ...checkers.analysis.stats.rank_test import MAX_CHANCE, MIN_GROUP_SIZE
from ...config.rig.boards import load_board_model
from ...errors import UsageError
from ...history.cost_readings import MEMORY_GROWTH_KEY
from ..metrics.metric_table import (
    COSTS,
    ERASES,
    JOURNAL,
    LATENCY,
    MEMORY,
    MESSAGES,
    METRICS,
    SPREAD,
    STRETCH,
    SUSPICIONS,
    TRAFFIC,
    name_statistic,
)
from .cost_series import TIMES, CostSeries, list_cost_series
from .cost_table import (
    MAX_EVEN_BINS,
    OWN,
    PROGRAMS,
    TIME,
    WRITTEN,
    CostTable,
    Spending,
    count_journal_blocks,
    gather_costs,
)
from .decay import Decay, find_decays, find_middle_s
from .trend import MIN_DURATION_S

# A figure of single boards -> the metric under which that of the costliest board is compared.
BOARD_METRICS = {
    metric.figure: name for name, metric in METRICS.items() if metric.sampled == STRETCH and metric.figure not in TIMES
}
SPENT_METRICS = (*BOARD_METRICS.values(), "journal_fill_share", "least_free_memory_bytes", "flash_life_days")
MIN_STRETCH_S = 3.0


class DecayRecord(TypedDict):
    """A cost that has risen. Its times are on the axis that `against` names."""

    figure: str
    board: str | None  # None for all boards together
    detail: str | None  # for memory, the attribute or variable that has grown most, if the simulator has seen it
    is_tail: bool
    against: str
    before: float
    before_s: float
    after: float
    after_s: float
    is_rising: bool
    limit: float | None
    limit_in_s: float | None  # from the run's end, if it goes on rising as it did; for erases, until the flash is worn


def measure_costs(run: Run) -> dict[str, Any] | None:
    """None for the brief runs of a search, for users' own firmware, and for all pieces of a run but the last."""
    if run.history.plan.get("workload", {}).get("is_brief") or not _has_costs(run):
        return None
    table = gather_costs(run)
    if not run.piece.is_last:
        return None
    all_series = list_cost_series(table)
    stretch_s = max(MIN_STRETCH_S, run.plan.duration_s / MAX_EVEN_BINS)
    compared = _choose_compared_series(all_series)
    spent = _sum_up_spending(run, table.spending)
    for name in (BOARD_METRICS[MESSAGES], BOARD_METRICS[TRAFFIC]):
        if busiest := compared.get(name):
            spent[name] = _describe_amount(busiest.key.board, busiest.measure(busiest.points))
    followed = {series.key.figure for series in all_series if len(series.points) >= 2 * MIN_GROUP_SIZE}
    if MESSAGES in followed:  # suspicions are read with them, and a sound run has too few for a series
        followed.add(SUSPICIONS)
    return {
        "spent": {name: spent.get(name) for name in SPENT_METRICS},
        "decays": list_decays(run, table, all_series) if is_followed(run) else None,
        "not_followed": [figure for figure in COSTS if figure not in followed or not is_followed(run)],
        "stretch_s": round(stretch_s, 3),
        "stretches": {
            name: [round_significant(value) for value in series.list_stretch_values(stretch_s)]
            for name, series in compared.items()
        },
    }


def _has_costs(run: Run) -> bool:
    """Firmware that only the host times reports none of them."""
    return not run.subject.is_seen_from_outside


def is_followed(run: Run) -> bool:
    """Whether the run is long enough to look for decay."""
    return _has_costs(run) and run.plan.duration_s >= MIN_DURATION_S


def summarise_costs(costs: Mapping[str, Any] | None) -> dict[str, Figure]:
    """Metric -> its value, for a study and for `compare`."""
    spent = costs["spent"] if costs else {}
    return {name: Figure(amount["value"]) for name, amount in spent.items() if amount}


def _choose_compared_series(all_series: Sequence[CostSeries]) -> dict[str, CostSeries]:
    """Metric -> its series over the night: of all boards for a time, and of the costliest board for the others."""
    compared: dict[str, CostSeries] = {}
    for series in (series for series in all_series if series.axis == TIME):
        figure, board, detail, is_tail = series.key
        if figure == SPREAD and not board and detail in (WRITTEN, OWN):
            name = "own_spread_ms" if detail == OWN else "spread_ms"
            compared[name_statistic(name) if is_tail else name] = series
        elif figure == LATENCY and not board and detail not in (LOG, GOSSIP):
            name = f"operation_{detail}_ms"
            compared[name_statistic(name) if is_tail else name] = series
        elif figure not in TIMES and board and detail != PROGRAMS:
            rival = compared.setdefault(BOARD_METRICS[figure], series)
            if series.measure(series.points) > rival.measure(rival.points):
                compared[BOARD_METRICS[figure]] = series
    return compared


# What the boards have spent.


def _describe_amount(board: str, value: float) -> dict[str, Any]:
    return {"value": round_significant(value), "board": board}


def _sum_up_spending(run: Run, spending: Mapping[str, Spending]) -> dict[str, dict[str, Any]]:
    """Metric -> its value on the board that is worst off."""
    values: dict[str, dict[str, float]] = {name: {} for name in SPENT_METRICS}
    for board, spent in sorted(spending.items()):
        if spent.least_free_bytes:
            values["least_free_memory_bytes"][board] = spent.least_free_bytes
        if spent.most_memory_bytes:
            values["memory_bytes"][board] = spent.most_memory_bytes
        if spent.most_journal_bytes and spent.latest.journal_capacity:
            values["journal_bytes"][board] = spent.most_journal_bytes
            values["journal_fill_share"][board] = spent.most_journal_bytes / spent.latest.journal_capacity
        if spent.latest.at_ns > spent.first_ns:
            erases_per_hour = spent.erases * 3600e9 / (spent.latest.at_ns - spent.first_ns)
            values["erases_per_hour"][board] = erases_per_hour
            if life_s := _estimate_flash_life_s(run, board, erases_per_hour):
                values["flash_life_days"][board] = life_s / 86_400

    amounts = {}
    for name, value_by_board in values.items():
        if value_by_board:
            board = (min if METRICS[name].better == HIGHER else max)(value_by_board, key=value_by_board.__getitem__)
            amounts[name] = _describe_amount(board, value_by_board[board])
    return amounts


def _estimate_flash_life_s(run: Run, board: str, erases_per_hour: float) -> float | None:
    """How long a new flash would last at this rate. The journal wears its blocks evenly."""
    model_names = [entry.get("model") for entry in run.plan.boards if entry["name"] == board or not board]
    if not erases_per_hour or not model_names or not model_names[0]:
        return None
    try:
        erase_cycles = load_board_model(str(model_names[0])).erase_cycles
    except UsageError:  # the run's model is not installed here
        return None
    return erase_cycles * count_journal_blocks(run) / erases_per_hour * 3600


# What has decayed.


def list_decays(
    run: Run, table: CostTable, all_series: Sequence[CostSeries], max_chance: float = MAX_CHANCE
) -> list[DecayRecord]:
    decays = find_decays(all_series, run.manifest.rung == "sim", max_chance)
    records = [_describe_decay(run, table, decay) for decay in decays]
    return sorted(records, key=lambda record: COSTS.index(record["figure"]))


def _describe_decay(run: Run, table: CostTable, decay: Decay) -> DecayRecord:
    figure, board, detail, is_tail = decay.series.key
    if figure == MEMORY:
        detail = run.history.manifest.get(MEMORY_GROWTH_KEY, {}).get(board, "")
    before, after = decay.values
    limit = _find_limit(run, figure, table.spending.get(board))
    limit_in_s = None
    if figure == ERASES:
        limit_in_s = _estimate_flash_life_s(run, board, after)
    elif limit is not None and decay.rise_per_s:
        elapsed_s = decay.series.points[-1].at_s - find_middle_s(decay.after)
        limit_in_s = max(0.0, (limit - after) / decay.rise_per_s - elapsed_s)
    return {
        "figure": figure,
        "board": board or None,
        "detail": detail if detail and detail != PROGRAMS else None,
        "is_tail": is_tail,
        "against": decay.series.axis,
        "before": round(before, 2),
        "before_s": round(find_middle_s(decay.before), 1),
        "after": round(after, 2),
        "after_s": round(find_middle_s(decay.after), 1),
        "is_rising": decay.rise_per_s > 0,
        "limit": limit,
        "limit_in_s": None if limit_in_s is None else round(limit_in_s, 1),
    }


def _find_limit(run: Run, figure: str, spent: Spending | None) -> float | None:
    """The value at which the figure would break a promise, or the board; None if there is none, or it is unknown."""
    if figure == LATENCY:
        return run.plan.workload.operation_timeout_s * 1000
    if figure == SPREAD:
        return run.converge_ns / 1e6
    if figure == JOURNAL and spent:
        return spent.latest.journal_capacity or None
    if figure == MEMORY and spent and spent.latest.free_memory_bytes:
        return spent.latest.memory_bytes + spent.latest.free_memory_bytes
    return None
