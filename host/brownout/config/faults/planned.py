"""One fault of a plan, and the link rules that implement it. Pure data."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any

from ...on_gateway.links.rule import LinkRule
from . import partitions
from .kinds import AT_THE_END, ISOLATION_ACTIONS, ROAMING
from .lengths import TimedFault

# kind -> the parameter with its amount
AMOUNT_PARAMETERS = {"loss": "percent", "delay": "ms", "bandwidth": "bytes_per_s"}


@dataclass(frozen=True)
class PlannedFault(TimedFault):
    """One fault of a plan.

    boards: the selected boards; empty, with `select` set, if they are known only at run time.
    parameters: depend on the kind (see kinds.py). A split also has `cuts`, a list of [sources, targets].
    """

    id: str
    kind: str
    at_s: float
    for_s: float
    boards: tuple[str, ...]
    select: str | None = None
    when: str | None = None
    parameters: Mapping[str, Any] = field(default_factory=dict)

    @classmethod
    def from_json(cls, entry: Mapping[str, Any]) -> PlannedFault:
        return cls(**{"at_s": 0.0, "for_s": 0.0, **entry, "boards": tuple(entry.get("boards", ()))})

    def to_json(self) -> dict[str, Any]:
        return {**asdict(self), "boards": list(self.boards), "parameters": _to_sorted_json(self.parameters)}


def _to_sorted_json(value: Any) -> Any:
    """Converts to plain JSON data with sorted keys, so that equal plans serialise to equal bytes."""
    if isinstance(value, Mapping):
        return {str(key): _to_sorted_json(value[key]) for key in sorted(value)}
    if isinstance(value, list | tuple):
        return [_to_sorted_json(entry) for entry in value]
    return value


def link_rules(fault: PlannedFault, boards: Sequence[str], all_boards: Sequence[str]) -> list[LinkRule]:
    """Returns the rules that implement a link fault or a message fault.

    boards: the boards that its selector chose at run time.
    """
    action, amount, cuts = _link_action_and_cuts(fault, boards, all_boards)
    return [
        LinkRule(
            id=f"{fault.id}.{number}",
            action=action,
            sources=tuple(sources),
            targets=tuple(targets),
            kinds=tuple(fault.parameters.get("kinds", ())),
            height=fault.parameters.get("height"),
            nth=fault.parameters.get("nth"),
            amount=amount,
            late_ms=fault.parameters.get("late_ms", 0),
            keeps_copies=fault.parameters.get("arrive") == AT_THE_END,
            body=json.dumps(fault.parameters["body"]) if "body" in fault.parameters else None,
        )
        for number, (sources, targets) in enumerate(cuts, start=1)
    ]


def _link_action_and_cuts(
    fault: PlannedFault, boards: Sequence[str], all_boards: Sequence[str]
) -> tuple[str, float | None, Sequence[partitions.LinkCut]]:
    parameters = fault.parameters
    kind = fault.kind
    if kind in ("isolate", "link_flap"):
        return ISOLATION_ACTIONS[parameters.get("way", "dropped")], None, partitions.isolation_cuts(boards)
    if kind == ROAMING:
        return "reset", parameters.get("channel"), [((board,), (partitions.ALL_OTHERS,)) for board in boards]
    if kind == "split":
        return "drop", None, [(tuple(sources), tuple(targets)) for sources, targets in parameters["cuts"]]
    if kind == "one_way":
        return "drop", None, partitions.one_way_cuts(parameters["from"], parameters["to"])
    if kind in AMOUNT_PARAMETERS:
        return kind, float(parameters[AMOUNT_PARAMETERS[kind]]), partitions.links_involving_boards(boards, all_boards)
    if kind in ("drop", "hold", "duplicate"):
        cuts = partitions.one_way_cuts(parameters.get("from", all_boards), parameters.get("to", all_boards))
        return kind, float(parameters["copies"]) if kind == "duplicate" else None, cuts
    raise ValueError(f"fault {fault.id}: {kind!r} is not a link fault")
