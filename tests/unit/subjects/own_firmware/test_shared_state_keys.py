"""The keys for boards that work together are read, written back, refused with a reason, and turned into times."""

from __future__ import annotations

import re
from unittest.mock import Mock

import pytest
from brownout import load_rig, plan
from brownout.config.campaign.toml_format import format_campaign
from brownout.errors import UsageError
from brownout.subjects.own_firmware.lab.inputs import InputGiver, iter_due_inputs
from sim_runner import parse_campaign_text

HEAD = """
fault = [
    { kind = "split", groups = [["b1"], ["b2", "b3"]], at_s = 2, for_s = 4 },
    { kind = "cycle", at_s = 9, for_s = 1 },
]
[campaign]
name = "c"
duration_s = 12
[checks]
converge_within_s = 3
[under_test]
works = { line = "ok" }
"""
ALL_KEYS = """
program = { b1 = ".", others = ".." }
files = { "a.txt" = "same", "b.txt" = { b2 = "two", others = "" } }
state = { topic = "t/{board}", payload = '(?P<value>\\d+)', tolerance = 2, counts_per_s = 1, boards = ["b1", "b2"] }
leads = { expression = "node.is_master", majority = true }
needs = { others = ["b1"] }
inputs = [
    { each_fault = true, text = ["red", "red", "blue"] },
    { at_s = 0, every_s = 5, pin = 0, level = 1, for_s = 0, boards = ["b2"] },
    { at_s = 7, text = "x", topic = "set/{board}" },
]
"""


def test_keys_are_written_back(tmp_path):
    campaign = parse_campaign_text(HEAD + ALL_KEYS, str(tmp_path / "c.toml"))
    written = parse_campaign_text(format_campaign(campaign), str(tmp_path / "c.toml"))
    assert (written.under_test, written.checks.converge_within_s) == (campaign.under_test, 3)


def test_inputs_come_in_order_of_time():
    campaign = parse_campaign_text(HEAD + ALL_KEYS)
    due_inputs = iter_due_inputs(campaign.under_test.inputs, campaign.faults, campaign.duration_s)
    assert list(due_inputs) == [(0, 1, 1), (4, 0, 1), (5, 1, 2), (7, 2, 1), (9.5, 0, 2), (10, 1, 3)]


def test_each_board_gets_another_text():
    keys = 'inputs = [{ every_s = 1, boards = ["b1", "b2"], text = ["red {count}", "blue {count}"] }]'
    campaign = parse_campaign_text(f"{HEAD}{keys}\n")
    testbed = Mock(under_test=campaign.under_test, observer=Mock(earlier_input_count=0))
    testbed.clock.start = lambda give_inputs, _name: give_inputs
    InputGiver(testbed, iter_due_inputs(campaign.under_test.inputs, (), 2.5), is_due=lambda _due: True).task()
    lines = [call.args for call in testbed.send_console_line.call_args_list]
    assert lines == [("b1", "red 1"), ("b2", "blue 2"), ("b1", "blue 3"), ("b2", "red 4")]


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ('state = { line = "colour" }', "lacks (?P<value>...)"),
        ('state = { topic = "lamps" }', "is the same for all boards"),
        ('state = { expression = "a +" }', "a Python expression"),
        ('state = { expression = "a", topic = "{board}" }', "2 signals"),
        ('state = { expression = "a", counts_per_s = 1 }', "a `tolerance` beside it"),
        ('state = { expression = "a", boards = ["b9"] }', "unknown board 'b9'"),
        ('leads = { line = "a", payload = "b" }', "only MQTT messages have one"),
        ('follows = { line = "a" }', "`leads` beside it"),
        ('inputs = [{ text = "a" }]', "the input has no time"),
        ("inputs = [{ at_s = 1 }]", "either `text` or `pin`"),
        ('inputs = [{ at_s = 13, text = "a" }]', "from 0 to 12"),
        ('inputs = [{ at_s = 1, text = "a", level = 1 }]', "an input with `pin`"),
        ('needs = { b2 = ["hub"] }', "unknown board 'hub'"),
        ('program = { b1 = "." }', "b2 has none"),
    ],
)
def test_mistake_is_refused_with_its_reason(line, reason):
    with pytest.raises(UsageError, match=re.escape(reason)):
        plan(parse_campaign_text(HEAD + line), load_rig("virtual"), 1)
