"""What a check or a script of one's own reads of the objects that `brownout` offers is still there."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from brownout import Findings, Run, load_campaign, load_rig, plan, simulate

RELEASED_ATTRIBUTES = json.loads(
    Path(__file__).with_name("data").joinpath("attributes.json").read_text(encoding="utf-8")
)


@pytest.mark.rest
def test_public_objects_keep_released_attributes() -> None:
    """Those of 0.1.0, as dir() told them there."""
    campaign, rig = load_campaign("blackout"), load_rig("sim")
    run_plan = plan(campaign, rig, 1)
    simulated = simulate(run_plan, rig)
    history, run = simulated.history, Run(simulated.history)
    findings = Findings("mine")
    instances = [run.boots["b1"][0], run.outages[0], run, campaign, run_plan, findings, history.events[0]]
    instances += [findings.check("fine"), history.faults[0], history, history.operations[0], rig, simulated]
    assert {type(instance).__name__ for instance in instances} == set(RELEASED_ATTRIBUTES)
    missing = {
        f"{type(instance).__name__}.{name}"
        for instance in instances
        for name in RELEASED_ATTRIBUTES[type(instance).__name__].split()
        if name not in dir(instance)
    }
    assert not missing
    findings.wrong("late")
    assert (findings.invalid, findings.unknown) == (["late"], [])
