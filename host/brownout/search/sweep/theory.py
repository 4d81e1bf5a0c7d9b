"""Says what the user's formulas, and those in checkers/analysis/stats/theory.py, predict for the metrics of a cell.

A prediction is left out if the campaign has a fault that its model does not know. Must not look at results.
"""

from __future__ import annotations

from collections.abc import Mapping
from math import prod
from typing import Any

from ...checkers.analysis.stats import theory
from ...config.campaign.file import Campaign, FaultSpec
from ...config.campaign.formula import FormulaError, evaluate_formula
from ...config.campaign.settings import parse_setting_quantity
from ...config.campaign.sweep import iter_dotted_keys
from ...errors import UsageError
from ...protocols.registry import option_values, single_board_config

PUSH = (
    "push gossip in rounds, which takes about log₂ n + ln n of them at fan-out 1 without loss. Boards are faster if"
    " their rounds are not in step, or with anti-entropy"
)
PUSH_PULL = (
    "push-pull anti-entropy in rounds, which takes about log₃ n + log₂ ln n of them. Boards are faster if their rounds"
    " are not in step"
)
DEMERS = "table 1 of Demers et al. (1987): rumour mongering with feedback and a counter, on 1,000 sites"
SWIM = "SWIM's mean time to the first suspicion (Das, Gupta and Motivala, 2002)"
Predictions = dict[str, tuple[float, str]]  # metric -> (its value, the model)


def apply_formulas(formulas: Mapping[str, str], campaign: Campaign, settings: Mapping[str, Any]) -> Predictions:
    """Evaluates the user's formulas for one cell. Raises UsageError if one is wrong."""
    predictions, variables = {}, _list_variables(campaign, settings) if formulas else {}
    for name, text in formulas.items():
        try:
            value = evaluate_formula(text, variables)
        except FormulaError as error:
            raise UsageError(f"{campaign.source}: sweep.formulas.{name}: {error}") from None
        if value is not None:
            predictions[name] = value, text
    return predictions


def _list_variables(campaign: Campaign, settings: Mapping[str, Any]) -> dict[str, float]:
    """The campaign's numbers by their keys, and by the last parts of these, for which varied keys come first."""
    written = iter_dotted_keys(campaign.document.values if campaign.document else {})
    options = {f"protocol.{name}": option_values(name, campaign.options) for name in campaign.protocols}
    own_options = {key: options[key] for key in options if key.partition(".")[2] + ".py" in campaign.sources}
    values = {**dict(written), **dict(iter_dotted_keys(own_options)), **settings}
    numbers = {
        key: number
        for key, value in values.items()
        if type(value) in (int, float, str) and type(number := parse_setting_quantity(key, value)) in (int, float)
    }
    in_order = sorted(numbers, key=settings.__contains__)
    return {key.rpartition(".")[2]: numbers[key] for key in in_order} | {"boards": campaign.boards} | numbers


def predict_metrics(campaign: Campaign) -> Predictions:
    if campaign.boards < 3 or campaign.nemesis or campaign.churn or campaign.network or campaign.sim:
        return {}
    config = single_board_config(campaign.timing)
    # A delay within one tick only keeps an update from making two hops in one round.
    faults = [fault for fault in campaign.faults if fault.kind != "delay" or fault.parameters["ms"] >= config.tick_ms]
    predictions = _predict_gossip(campaign, config, faults) if "gossip" in campaign.protocols else {}
    if "membership" in campaign.protocols and faults and all(map(_cuts_one_board, faults)):
        is_in_step = config.tick_ms >= config.probe_period_ms
        count_periods = theory.expected_detection_periods if is_in_step else theory.expected_first_suspicion_periods
        period_ms = max(config.probe_period_ms, config.tick_ms)
        predictions["first_suspicion_mean_ms"] = count_periods(campaign.boards) * period_ms, SWIM
    return predictions


def _predict_gossip(campaign: Campaign, config: Any, faults: list[FaultSpec]) -> Predictions:
    if config.gossip_feedback:
        row = None if faults or config.gossip_fanout > 1 else theory.DEMERS_TABLE_1.get(config.gossip_rounds)
        return {"residue": (row[0], DEMERS), "copies_per_board": (row[1], DEMERS)} if row else {}
    if len(others := [fault for fault in faults if not _drops_all_rumours(fault)]) < len(faults):
        catch_up_ms = theory.expected_push_pull_rounds(campaign.boards) * max(config.sync_period_ms, config.tick_ms)
        is_one_apart = [min(map(len, fault.groups or [()])) for fault in others] == [1]
        return {"longest_catch_up_ms": (catch_up_ms, PUSH_PULL)} if is_one_apart else {}
    if config.gossip_early:  # an update then makes many hops before the first round
        return {}
    if len(faults) > 1 or any(fault.kind != "loss" or fault.select != "all" for fault in faults):
        return {}
    if not (arrival_share := prod(1 - fault.parameters["percent"] / 100 for fault in faults)):
        return {}
    rounds = theory.expected_push_rounds(campaign.boards, config.gossip_fanout, arrival_share)
    names = ("fault_spread_ms",) if faults else ("spread_ms", "spread_mean_ms")
    return dict.fromkeys(names, (rounds * max(config.gossip_period_ms, config.tick_ms), PUSH))


def _cuts_one_board(fault: FaultSpec) -> bool:
    is_single = fault.select in ("one", "random:1") or (isinstance(fault.select, tuple) and len(fault.select) == 1)
    return fault.kind in ("cut", "cycle") and is_single


def _drops_all_rumours(fault: FaultSpec) -> bool:
    return fault.kind == "drop" and fault.parameters == {"kinds": ("rumour",)}
