"""Which outages `brownout new outage` plans in its time, and that it names those that it leaves out."""

from __future__ import annotations

import pytest
from brownout import load_rig
from brownout.config.campaign.under_test import UnderTest
from brownout.labs.outage.field_outages import FaultTargets, describe_omissions
from brownout.labs.outage.wizard import build_campaign


def plan_faults(*, night=False, **device):
    targets = FaultTargets(["b1"], ["b1"], ["b1"], load_rig("virtual").support, 1.5, True, ("set", "1"), **device)
    campaign = build_campaign(UnderTest(("topic", "lux"), every_s=3 * targets.period_s), targets, night=night)
    return campaign.faults, describe_omissions(campaign, targets)


@pytest.mark.parametrize("period_s", [1.0, 10.0, 180.0])
@pytest.mark.parametrize("keep_alive_s", [0, 15, 60, 120, 300, 3600])
def test_outage_is_either_planned_or_named(keep_alive_s, period_s):
    faults, note = plan_faults(keep_alive_s=keep_alive_s, period_s=period_s)
    planned = {fault.parameters.get("reason", fault.kind) for fault in faults}
    for name in ("no answer", "unavailable", "broker_drop", "broker_off", "power_flap"):
        assert (name in planned) != (name in note), name
        assert name in planned or period_s > 1 or keep_alive_s > 60
    assert ("isolate" in planned) != ("dead connection" in note)


@pytest.mark.parametrize("keep_alive_s", [2, 10, 15, 16, 60])
def test_endless_reconnects_have_time_to_show_or_are_named(keep_alive_s):
    faults, note = plan_faults(keep_alive_s=keep_alive_s)
    index = [fault.kind for fault in faults].index("isolate")
    has_time = faults[index + 1].at_s - faults[index].at_s > 5 * keep_alive_s
    assert (has_time, "endless reconnects" in note) == (keep_alive_s <= 15, keep_alive_s > 15)


@pytest.mark.parametrize(
    ("options", "for_s"), [({}, 30), ({"night": True}, 300), ({"long_outage_s": 600.0, "period_s": 180.0}, 600)]
)
def test_longest_outage_follows_the_options(options, for_s):
    assert max(fault.for_s for fault in plan_faults(**options)[0]) == for_s


def test_sleeping_device_cannot_sleep_through_every_outage():
    faults, _note = plan_faults(period_s=150.0, holds_connection=False)
    assert max(fault.for_s for fault in faults if fault.kind == "broker_kill") > 150


@pytest.mark.parametrize("keep_alive_s", [0, 5, 15, 60])
def test_cuts_inside_writes_displace_no_kind_of_outage(keep_alive_s):
    assert plan_faults(keep_alive_s=keep_alive_s, writes_flash=True)[1] == plan_faults(keep_alive_s=keep_alive_s)[1]
