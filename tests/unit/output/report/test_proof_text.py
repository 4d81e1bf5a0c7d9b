"""What proved a fault is a sentence: for every way in which faults note their evidence, and for what nobody foresaw."""

from __future__ import annotations

from typing import Any

import pytest
from brownout.output.report.evidence import format_evidence_line
from brownout.output.report.proof_text import describe_fault_proof, format_fields

BOOT_EVIDENCE = {"b1": {"boot": 4, "reset_cause": "power on"}}
FLASH_COUNTERS = {"programs": 478, "erases": 73, "journal": {"programs": 114, "erases": 36}, "refused": 0}
VIRTUAL_OFF_EVIDENCE = {
    "on": False,
    "pid": None,
    "starts": 2,
    "exit": "signal 9",
    "flash": FLASH_COUNTERS,
    "held": 0,
    "cut": None,
}
TORN_WRITE = {"operation": "program", "part": "journal", "at": 1080064, "bytes": 13, "of": 112, "start": 2}


@pytest.mark.parametrize(
    ("evidence", "healed", "expected"),
    [
        (
            {"b1": {"on": False, "switch": "off", "enumerated": False, "starts": 3, "silent": True}},
            BOOT_EVIDENCE,
            "off: serial port gone, the switch says off, silent for 2.1 s, next boot 4",
        ),
        (
            {"b1": {**VIRTUAL_OFF_EVIDENCE, "silent": True}},
            BOOT_EVIDENCE,
            "off: process ended by signal 9, silent for 2.1 s, next boot 4",
        ),
        (
            {"b1": {**VIRTUAL_OFF_EVIDENCE, "cut": TORN_WRITE}},
            BOOT_EVIDENCE,
            "off: process ended by signal 9, stopped after 13 of the 112 bytes of a write, next boot 4",
        ),
        (
            {"b1": {"on": True, "enumerated": True, "silent": False}},
            {},
            "still on: serial port still there, still sending",
        ),
        ({"b1": {"on": False, "silent": True}}, {"b1": {"booted": False}}, "off: silent for 2.1 s, did not boot again"),
        ({"b1": "no boot event within 9 s of power on"}, {}, "no boot event within 9 s of power on"),
        (
            {"b1 -> b2": {"matched": 6, "passed": 0}, "b2 -> b1": {"matched": 3, "passed": 0}},
            {},
            "none of 9 messages got through, over 2 links",
        ),
        ({"b1 -> b2": {"matched": 6, "passed": 4}}, {}, "4 of 10 messages got through, over one link"),
        ({"b1": {"port_gone": True}}, {}, "serial port gone"),
        (
            {"state": {"running": False}, "answers_a_connection": False},
            {},
            "the broker is down, it accepts no connections",
        ),
        ({"b1": {"link_gone": True}, "silent_s": 1.5}, {}, "link down; no messages for 1.5 s"),
        ({"b1": {"refused": 4, "the_board_said": None}}, {}, "4 flash operations failed"),
        ({"bits_turned": {"b1": 16}, "in_blocks": {"b1": [3, 7]}}, {}, "bits turned (b1 16), in blocks (b1 3 7)"),
        ({"b1": {"of_tomorrow": {"so_many": 3, "never": None}}}, {}, "of tomorrow (so many 3)"),
        ({}, {}, ""),
    ],
)
def test_fault_evidence_is_formatted_as_sentence(
    evidence: dict[str, Any], healed: dict[str, Any], expected: str
) -> None:
    assert describe_fault_proof(evidence, healed, {"b1": 2.12}, ["b1"]) == expected


def test_boards_with_equal_evidence_are_grouped() -> None:
    off = {"on": False, "silent": True}
    text = describe_fault_proof({"b1": off, "b2": off, "b3": {**off, "silent": False}}, {}, {}, ["b1", "b2", "b3"])
    assert text == "b1, b2 off: silent; b3 off: still sending"


def test_false_and_empty_fields_are_omitted() -> None:
    fields = {"height": 6, "value_id": "bb60", "weight": 3, "caught_up": False, "late": True, "seen": None, "of": []}
    assert format_fields(fields) == "height 6, value bb60, weight 3, late"


def test_period_is_shown_in_seconds() -> None:
    period = {"from_ns": 803_000_000, "until_ns": 3_303_000_000}
    assert format_evidence_line(period) == "lasted 2.5 s"
    assert format_evidence_line({**period, "said": "the broker was gone"}) == "the broker was gone: lasted 2.5 s"


def test_evidence_accepts_integer_seconds() -> None:
    step = {"board": "b1", "boot": 1, "sequence": 2, "step": "decided", "at_s": 3}
    assert format_evidence_line(step) == format_evidence_line({**step, "at_s": 3.0})
    assert format_evidence_line(step).startswith("3.000 s  b1  decided")


def test_evidence_that_is_only_a_moment_says_so():
    assert format_evidence_line({"board": "b1", "at_s": 73.617}) == "73.617 s  b1  the check fails here"
