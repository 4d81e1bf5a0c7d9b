"""Carries a shrunk failure of a user's own firmware over to a rig, whose boots and switches take longer.

Brownout cannot name that firmware's messages. Its inputs keep their order among the faults on any rig, so all that a
campaign may lack is a wait for boards that are still starting.
"""

from __future__ import annotations

from dataclasses import replace

from ....config.campaign.file import Campaign
from ....config.campaign.waits import MAX_WAIT_S, UP, Wait
from ....config.faults.kinds import POWER_FAULTS
from ....config.rig.file import Rig
from ....labs.simulated.rig_model import RigModel
from ..failure_oracle import FailureOracle
from .aim import EXACT_TIMING, MORE_TIME, Aim
from .rig_times import model_rig

SLOWNESSES = (1.0, 0.0, 0.5, 0.75, 0.25)  # each try lies this far between the rig's least and its most


def with_fresh_files(campaign: Campaign, rig: Rig) -> Campaign:
    """The simulator's boards begin without data, and what a failure has damaged must not decide the next run."""
    assert campaign.under_test is not None
    if rig.place.creates_boards or campaign.under_test.starts_without_data:
        return campaign
    return replace(campaign, under_test=replace(campaign.under_test, fresh_files=True))


def aim_outages_at_rig(campaign: Campaign, oracle: FailureOracle, rig: Rig) -> Aim:
    model, free = model_rig(rig), replace(campaign, chance={}, sim={})
    waiting = _wait_for_boots(free)
    best = Aim(None, 0.0, EXACT_TIMING)
    for candidate in [free] if waiting == free else [waiting, free]:
        tries = (_with_times(candidate, model, slowness, seed) for seed, slowness in enumerate(SLOWNESSES, 1))
        results = [fails for one in tries for fails in oracle.simulate_each_seed(one, 1)]
        if len(results) < len(SLOWNESSES):
            return replace(best, needs=MORE_TIME, is_cut_short=True)
        if all(results):
            return Aim(candidate, 1.0)
        if (rate := sum(results) / len(results)) > best.rate:
            best = Aim(candidate, rate, EXACT_TIMING)
    return best


def _wait_for_boots(campaign: Campaign) -> Campaign:
    """Adds a wait after each restart that an input follows."""
    under_test = campaign.under_test
    assert under_test is not None
    last_input_s = max((entry.at_s for entry in under_test.inputs if entry.at_s is not None), default=0.0)
    ends_s = {fault.end_s for fault in campaign.faults if fault.kind in POWER_FAULTS}
    ends_s -= {wait.at_s for wait in campaign.waits}
    within_s = min(under_test.back_within_s, MAX_WAIT_S)
    waits = (Wait(end_s, UP, within_s=within_s) for end_s in sorted(ends_s) if end_s < last_input_s)
    return replace(campaign, waits=(*campaign.waits, *waits))


def _with_times(campaign: Campaign, model: RigModel, slowness: float, seed: int) -> Campaign:
    boot_ms, switch_ms, hop_ms = (
        least_ms + slowness * (most_ms - least_ms)
        for least_ms, most_ms in (model.boot_ms, model.power_ms, model.hop_ms)
    )
    times = {"boot_ms": boot_ms, "switch_ms": switch_ms, "latency": "exponential", "latency_ms": (hop_ms / 2,) * 2}
    return replace(campaign, sim=times, chance={"seed": seed})
