"""Finds out in which respect a rig is too slow for a failure, by making its model quicker."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from itertools import islice
from math import sqrt
from typing import Any

from ....config.campaign.file import Campaign
from ....labs.simulated.rig_model import RigModel
from .model_oracle import ModelOracle

# What can be too slow -> the times of the model that make it up.
PARTS = {
    "a start of the campaign": ("start_ms",),
    "a message's hop": ("hop_ms", "work_ms"),
    "a change of the links": ("link_ms",),
    "a switch of the power": ("power_ms",),
    "a boot": ("boot_ms", "connect_ms"),
}
QUICKEST_MS = 0.5
SEEDS = (1, 2, 3, 4, 5)
MAX_DRAFTS = 16
PRECISION = 1.3  # the bound that is named lies within this factor of the true one


def find_needed_speed(oracle: ModelOracle, drafts: Iterable[Campaign]) -> str:
    """Returns a phrase such as "a boot within 80 ms". Empty if speed is not what these drafts lack."""
    rig_model = oracle.model

    def fails_always(draft: Campaign, limits_ms: dict[str, float]) -> bool:
        oracle.model = _speed_up(rig_model, limits_ms)
        try:
            return not oracle.list_passing_seeds(draft, SEEDS, 0)
        finally:
            oracle.model = rig_model

    limits_ms = dict.fromkeys(PARTS, QUICKEST_MS)
    draft = next((draft for draft in islice(drafts, MAX_DRAFTS) if fails_always(draft, limits_ms)), None)
    if draft is None:
        return ""

    # Each part gets the rig's own time back if the failure allows it. For the others, bisection finds the bound.
    for part in PARTS:
        relaxed = {name: limit_ms for name, limit_ms in limits_ms.items() if name != part}
        limits_ms = relaxed if fails_always(draft, relaxed) else limits_ms
    for part in limits_ms:
        too_slow_ms = sum(getattr(rig_model, name)[1] for name in PARTS[part])
        while too_slow_ms > PRECISION * limits_ms[part]:
            middle_ms = sqrt(too_slow_ms * limits_ms[part])
            if fails_always(draft, {**limits_ms, part: middle_ms}):
                limits_ms[part] = middle_ms
            else:
                too_slow_ms = middle_ms
    phrases = (f"{part} within {float(f'{limit_ms:.2g}'):g} ms" for part, limit_ms in limits_ms.items())
    return "" if oracle.is_out_of_time else " and ".join(phrases)


def _speed_up(model: RigModel, limits_ms: dict[str, float]) -> RigModel:
    """The model in which each of these parts takes just so long, shared evenly among its times."""
    times: dict[str, Any] = {
        name: (limit_ms / len(PARTS[part]),) * 2 for part, limit_ms in limits_ms.items() for name in PARTS[part]
    }
    return replace(model, **times)
