"""What a campaign may say about the links between users' own boards and about their clocks, and on which rigs."""

from __future__ import annotations

from dataclasses import replace

import pytest
from brownout import load_rig, plan
from brownout.config.campaign.toml_format import format_campaign
from brownout.errors import UsageError
from brownout.labs.virtual.command import BoardCommand
from brownout.subjects.own_firmware.lab import require_rig_support
from brownout.subjects.own_firmware.projects.imitated_links import describe_unknown_peers
from sim_runner import parse_campaign_text

HEAD = '[campaign]\nname = "c"\nduration_s = 30\n'
OUTAGE = '[under_test]\nworks = { line = "ok" }\n'
JUMP = '[[fault]]\nkind = "jump"\nat_s = 1\n'


def make_plan(text, rig=None):
    return plan(parse_campaign_text(HEAD + text), rig or load_rig("virtual"), 1)


@pytest.mark.parametrize(("keys", "ms"), [("ms = -5000", -5000), ("years = -4\nms = 1", 1 - 1461 * 86_400_000)])
def test_wall_clock_jumps_either_way(keys, ms):
    assert make_plan(OUTAGE + JUMP + keys).faults[0].parameters == {"ms": ms}


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        (OUTAGE + JUMP, "a jump of 0 ms"),
        (JUMP + "ms = -5000", "from 20 to 3600000"),
        (JUMP + "years = 1", "have a date"),
        (OUTAGE + 'boards.b1.mac = "ff:ff:ff:ff:ff:ff"', "a single device"),
        (OUTAGE + 'boards.b1.mac = "24:0a:c4"', "a single device"),
        (OUTAGE + 'boards.b1.mac = "24:0a:c4:00:00:01"\nboards.b2.mac = "240AC4000001"', "several boards have"),
    ],
)
def test_impossible_setting_is_refused(text, complaint):
    with pytest.raises(UsageError, match=complaint):
        make_plan(text)


@pytest.mark.parametrize(
    ("fault", "complaint"),
    [
        (JUMP + "years = 1", "only the clocks of virtual MicroPython boards"),
        ('[[fault]]\nkind = "one_way"\nfrom = ["b1"]\nto = ["host"]\nat_s = 1\nfor_s = 1', "acts between boards"),
    ],
)
def test_fault_that_the_rig_cannot_cause_is_refused(fault, complaint):
    rig = load_rig("virtual")
    emulators = replace(rig, place=replace(rig.place, command=BoardCommand(("true",), ".")))
    with pytest.raises(UsageError, match=complaint):
        require_rig_support(make_plan(OUTAGE + fault), emulators, trust_switches=False)


def test_lone_program_may_count_as_working_while_it_merely_runs():
    quiet = "[under_test]\nworks = { running = true }\n"
    campaign = parse_campaign_text(HEAD + quiet + "state = { expression = 'x' }")
    assert campaign.under_test.alone is None
    assert parse_campaign_text(format_campaign(campaign)).under_test == campaign.under_test


def test_unknown_peer_names_the_key_that_would_make_it_known():
    assert "set `mac` in" in describe_unknown_peers(["24:0a:c4:00:00:01"])
    assert "set `address` in" in describe_unknown_peers(["10.0.0.7"])
