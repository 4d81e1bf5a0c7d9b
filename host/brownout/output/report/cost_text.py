"""Says in words what the boards have spent and what has decayed, for the page, the terminal and the live news.

Takes the metric `costs` of a verdict (measuring/degradation/costs.py). Must not compute a figure itself.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby
from typing import Any

from ...checkers.analysis.run.own_metrics import gather_measures
from ...checkers.analysis.service.waiting import GOSSIP, LOG
from ...measuring.degradation.cost_table import OWN, RECEIVED, UPTIME
from ...measuring.degradation.own_series import OwnDegradation, find_own_degradations
from ...measuring.metrics.metric_table import ERASES, JOURNAL, LATENCY, MEMORY, MESSAGES, SPREAD, SUSPICIONS, TRAFFIC
from ...util.plurals import join_names
from .convergence import format_ms, format_number

FIGURE_NAMES = {
    LATENCY: "latency",
    SPREAD: "spread",
    MESSAGES: "messages",
    ERASES: "flash erases",
    JOURNAL: "the journal",
    MEMORY: "memory",
    TRAFFIC: "bytes sent",
    SUSPICIONS: "false suspicions",
}
# What happens when a figure reaches its limit.
LIMIT_PHRASES = {
    LATENCY: "requests would time out in",
    SPREAD: "it would exceed `converge_within_s` in",
    ERASES: "a new flash would last",
    JOURNAL: "the journal would be full in",
    MEMORY: "memory would run out in",
}
SECONDS_PER_UNIT = {"years": 365 * 86_400, "days": 86_400, "hours": 3600, "minutes": 60, "s": 1}
MAX_NAMED_BOARDS = 5


def format_bytes(size_bytes: float) -> str:
    return f"{size_bytes:.0f} bytes" if size_bytes < 1024 else f"{size_bytes / 1024:.1f} KiB"


def format_roughly(time_s: float) -> str:
    """In the largest unit of which it has two."""
    unit = next((unit for unit, unit_s in SECONDS_PER_UNIT.items() if time_s >= 2 * unit_s), "s")
    return f"{time_s / SECONDS_PER_UNIT[unit]:.0f} {unit}"


def format_cost(figure: str, value: float) -> str:
    if figure in (LATENCY, SPREAD):
        return format_ms(value)
    if figure in (JOURNAL, MEMORY):
        return format_bytes(value)
    if figure == MESSAGES:
        return f"{value:.1f} a second"
    return f"{value:,.0f} " + {TRAFFIC: "a second", SUSPICIONS: "a minute", ERASES: "an hour"}[figure]


def describe_spending(costs: Mapping[str, Any] | None) -> str:
    """One line; empty if the run was too short to say anything about a night."""
    if not costs or costs["decays"] is None:
        return ""
    spent, parts, unmeasured = costs["spent"], [], []
    if free := spent["least_free_memory_bytes"]:
        parts.append(f"least free memory {format_bytes(free['value'])} ({free['board']})")
    else:
        unmeasured.append("free memory")
    if fill := spent["journal_fill_share"]:
        parts.append(f"journal at most {100 * fill['value']:.0f} % full ({fill['board']})")
    else:
        unmeasured.append("the journal's fill")
    if erases := spent["erases_per_hour"]:
        parts.append(f"{erases['value']:,.0f} flash erases an hour ({erases['board']})")
        if life := spent["flash_life_days"]:
            parts[-1] += f", at which a new flash lasts {format_roughly(life['value'] * 86_400)}"
    else:
        unmeasured.append("flash erases")
    if spent["calm_messages_per_s"] and not spent.get("calm_bytes_per_s"):
        unmeasured.append("the bytes sent over time")
    if unmeasured:
        parts.append(f"this rig does not measure {join_names(unmeasured)}")

    # What the rig cannot measure at all has just been named.
    amounts = {MEMORY: spent["memory_bytes"], JOURNAL: fill, ERASES: erases, TRAFFIC: spent.get("calm_bytes_per_s")}
    amounts[SUSPICIONS] = None  # they are read with the messages
    if unfollowed := [FIGURE_NAMES[figure] for figure in costs["not_followed"] if amounts.get(figure, True)]:
        parts.append(f"too few readings between the faults to tell a degradation of {join_names(unfollowed)}")
    return "; ".join(parts)


def describe_degradations(verdict: Mapping[str, Any]) -> list[str]:
    """A sentence for each cost, and for each series of the user's check, that has got worse over the run."""
    costs = verdict.get("metrics", {}).get("costs")
    if not costs or costs["decays"] is None:
        return []
    own_degradations = find_own_degradations(gather_measures(verdict.get("checks", ())))
    return [*list_decay_remarks(costs["decays"]), *map(_describe_own_degradation, own_degradations)]


def _describe_own_degradation(degradation: OwnDegradation) -> str:
    name, unit, before, after = degradation
    first_value, last_value = (f"{format_number(level.value, 3)} {unit}".rstrip() for level in (before, after))
    return (
        f"Your metric `{name}` {'grew' if after.value > before.value else 'fell'} from {first_value}"
        f" at {format_roughly(before.at_s)} into the run to {last_value} at {format_roughly(after.at_s)}."
    )


def list_decay_remarks(decays: Sequence[Mapping[str, Any]] | None) -> list[str]:
    """A sentence for each figure that has decayed. It gives the values of the worst board, and names the others."""
    remarks = []
    for _figure, grouped in groupby(decays or (), lambda decay: decay["figure"]):
        worst, *others = sorted(grouped, key=lambda decay: decay["before"] - decay["after"])
        remark = _describe_decay(worst)
        if boards := sorted(decay["board"] for decay in others):
            named = join_names(boards) if len(boards) <= MAX_NAMED_BOARDS else f"{len(boards)} other boards"
            remark += f" It also grew on {named}."
        remarks.append(remark)
    return remarks


def describe_withdrawal(figures: Iterable[str]) -> str:
    names = join_names([FIGURE_NAMES[figure] for figure in sorted(figures)])
    return f"The earlier alarm about {names} is withdrawn: the readings since then do not bear it out."


def _name_subject(decay: Mapping[str, Any]) -> str:
    figure, detail, board = decay["figure"], decay["detail"], decay["board"] or "all boards"
    tail = "slow tail (p90) of the " if decay.get("is_tail") else ""
    if figure == LATENCY:
        operations = {LOG: "", GOSSIP: " of the gossip store"}.get(detail, f" of `{detail}`")
        return f"The {tail}latency{operations} on {board}"
    if figure == SPREAD and detail == OWN:
        return f"The {tail}spread in your protocol"
    if figure == SPREAD:
        return f"The {tail}spread of updates {'to' if detail == RECEIVED else 'from'} {board}"
    if figure == SUSPICIONS:
        return "The rate of false suspicions"
    if figure in (MESSAGES, TRAFFIC):
        return f"The rate of {FIGURE_NAMES[figure]} from {decay['board'] or 'each board'}"
    if figure == ERASES:
        return f"The rate of flash erases on {decay['board'] or 'each board'}"
    return f"The {'journal' if figure == JOURNAL else 'memory in use'} on {board}"


def _describe_decay(decay: Mapping[str, Any]) -> str:
    figure = decay["figure"]
    before, after = (format_cost(figure, decay[side]) for side in ("before", "after"))
    first_time, last_time = (format_roughly(decay[side]) for side in ("before_s", "after_s"))
    if decay["against"] == UPTIME:
        course = f"grows with the uptime, from {before} at {first_time} after a boot to {after} at {last_time}"
    else:
        course = f"grew from {before} at {first_time} into the run to {after} at {last_time}"
    outlook = ""
    if decay["limit_in_s"] is not None:
        outlook = f"; at this rate {LIMIT_PHRASES[figure]} about {format_roughly(decay['limit_in_s'])}"
    place = f" `{decay['detail']}` grew most." if figure == MEMORY and decay["detail"] else ""
    return f"{_name_subject(decay)} {course}{outlook}.{place}"
