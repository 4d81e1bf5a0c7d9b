"""What broke first is the finding whose evidence was complete first, whatever the order of checks and findings."""

from __future__ import annotations

import pytest
from brownout.checkers.analysis.run.first_violation import describe_affected_boards, describe_first_violation
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.evidence import Findings
from history_builder import booted_builder

SPLIT = {"parameters": {"groups": [["b1", "b2"], ["b3"]]}}
ONE_WAY = {"parameters": {"from": ["b1"], "to": ["b2", "b3"]}}
BRIDGE = {"parameters": {"bridge": "b3", "cuts": [[["b1"], ["b2"]], [["b2"], ["b1"]]]}}


@pytest.mark.parametrize(
    ("fault", "boards", "expected"),
    [
        (SPLIT, ["b1", "b2", "b3"], "b1 b2 / b3"),
        (ONE_WAY, ["b1", "b2", "b3"], "b1 -> b2 b3"),
        (BRIDGE, ["b1", "b2"], "b1 / b2, both reach b3"),
        ({}, ["b1", "b2", "b3"], "all 3 boards"),
        ({}, ["b2"], "b2"),
        ({}, [], ""),
    ],
)
def test_fault_description_lists_affected_boards(fault, boards, expected):
    assert describe_affected_boards(fault, boards, 3) == expected


def test_first_finding_is_earliest_in_time():
    findings = Findings("order")
    findings.wrong("late", {"at_s": 1.0}, {"at_s": 9.0})
    findings.wrong("early", {"at_s": 2.0}, {"at_s": 3.0})
    findings.wrong("untimed", {"key": "k1"})
    check = findings.check("")
    assert check.detail == "late (and 2 more findings)"
    assert check.first == {"detail": "early", "at_s": 3.0, "proof": [{"at_s": 2.0}, {"at_s": 3.0}]}


def test_first_violation_names_surrounding_fault():
    builder = booted_builder()
    builder.advance_time(2.0)
    builder.cut_power("f01", "b2")
    builder.advance_time(2.0)
    run = Run(builder.history())
    (outage,) = run.outages
    during_s, after_s = outage.from_ns / 1e9 + 0.01, (outage.until_ns or 0) / 1e9 + 0.5

    def violation_context_at(at_s):
        checks = [
            {"name": "fine", "verdict": "valid", "detail": ""},
            {"name": "late", "verdict": "invalid", "detail": "x", "first": {"detail": "later", "at_s": 99.0}},
            {"name": "early", "verdict": "invalid", "detail": "x", "first": {"detail": "sooner", "at_s": at_s}},
        ]
        violation = describe_first_violation(lambda: run, checks)
        assert (violation["check"], violation["detail"], violation["at_s"]) == ("early", "sooner", at_s)
        return violation["when"], violation["faults"]

    assert violation_context_at(0.001) == ("before the first fault", [])
    assert violation_context_at(during_s) == ("under cut (b2)", [outage.fault])
    assert violation_context_at(after_s) == ("0.5 s after cut (b2) was healed", [outage.fault])
    assert describe_first_violation(lambda: run, [{"name": "fine", "verdict": "valid", "detail": ""}]) is None
