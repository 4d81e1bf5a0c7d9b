"""Each rule of the vote's specification finds the step that breaks it, in copies of a run with one thing changed."""

from __future__ import annotations

from dataclasses import replace

import pytest
from altered_histories import find_matching_history, first_event, with_altered_event
from brownout.checkers import voting
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.evidence import Findings
from brownout.checkers.voting_steps import QuorumRuleChecker
from brownout.history.types import Check, FaultRecord, FaultStage, History, Verdict

CAMPAIGN = """
[campaign]
name = "rounds"
duration_s = 2.0
voters = 5
protocols = ["membership", "vote"]
[workload]
clients = 2
operations_per_s = 12.0
mix = { put = 1 }
[[fault]]
kind = "split"
shape = "halves"
at_s = 0.5
for_s = 0.8
[[fault]]
kind = "loss"
percent = 40
at_s = 0.3
for_s = 1.2
"""


def has_second_round_and_catch_up(history: History) -> bool:
    """A height takes two rounds, and boards catch up. Both rounds are quick, so a moved step precedes its votes."""
    decided = [event for event in history.events if event.kind == "decided"]
    second = next((event for event in decided if event.fields["round"] == 1), None)
    if second is None or not any(event.fields["caught_up"] for event in decided):
        return False
    height = second.fields["height"]
    prevotes = [first_event(history.events, "prevoted", height=height, round=number) for number in (0, 1)]
    first_round_ns = prevotes[1].received_ns - prevotes[0].received_ns
    return first_round_ns < 300_000_000 and second.received_ns - prevotes[1].received_ns < 50_000_000


@pytest.fixture(scope="module")
def history() -> History:
    return find_matching_history(CAMPAIGN, has_second_round_and_catch_up)


def voting_result(history: History) -> Check:
    return voting.check(Run(history))


# which event: kind, fields; earlier_ms, what it says instead
EventChange = tuple[str, dict[str, object], int, dict[str, object]]
VIOLATIONS: dict[str, EventChange] = {
    "was the turn of": ("round", {}, 0, {"proposer": 0}),
    "where no board can have precommitted it": ("proposed", {"round": 1}, 0, {"valid_round": 0}),
    "which no board had proposed there": ("proposed", {"round": 1}, 0, {"value_id": "ee" * 8}),
    "when only 0 boards (weight 0 of 5) can have prevoted": ("precommitted", {"round": 1}, 100, {}),
    "precommitted nothing": ("precommitted", {"round": 0, "value_id": None}, 300, {}),
    "can have precommitted in round 0": ("round", {}, 300, {}),
    "only 0 boards (weight 0 of 5) can have precommitted it": ("decided", {"round": 1}, 100, {}),
    "with weight 2 of 5, which is no majority": ("decided", {"round": 1}, 0, {"weight": 2}),
    "which no board had decided": ("decided", {"caught_up": True}, 0, {"value_id": "ee" * 8}),
    "and had gone on to round 1": ("precommitted", {"round": 1}, 0, {"round": 0, "value_id": None}),
    "and had not prevoted there": ("prevoted", {"round": 1}, 0, {"height": 999}),
}


def test_unchanged_run_is_valid(history: History) -> None:
    check = voting_result(history)
    assert check.verdict is Verdict.VALID, check
    assert check.metrics["decisions_recounted"] > 5


@pytest.mark.parametrize("message", VIOLATIONS)
def test_illegal_step_is_detected(history: History, message: str) -> None:
    kind, fields, earlier_ms, overrides = VIOLATIONS[message]
    if "caught_up" not in fields:
        fields = {**fields, "height": first_event(history.events, "decided", round=1).fields["height"]}
    check = voting_result(
        with_altered_event(history, first_event(history.events, kind, **fields), earlier_ms, **overrides)
    )
    assert check.verdict is Verdict.INVALID, check
    assert message in check.detail
    assert check.evidence


def test_valid_round_above_0_needs_a_majority_of_prevotes(history: History) -> None:
    proposal = first_event(history.events, "proposed", round=1)
    findings = Findings("voting")
    checker = QuorumRuleChecker(Run(history), findings)
    event = replace(proposal, fields={**proposal.fields, "round": 2, "valid_round": 1})
    checker.check_proposal(event, ("proposed", event.fields["height"], 2), "ee" * 8, event.received_ns)
    assert "for a majority of round 1, where only" in findings.check("").detail


def test_round_0_has_one_value(history: History) -> None:
    """A proposer sends a second value. Each vote is for something that it has proposed."""
    first = first_event(history.events, "proposed", round=0)
    other = first_event(history.events, "proposed", round=0, height=first.fields["height"] + 5)
    check = voting_result(with_altered_event(history, other, height=first.fields["height"]))
    assert other.board == first.board and check.verdict is Verdict.INVALID
    assert any("round 0, which also had" in finding["detail"] for finding in check.findings)


def test_precommit_in_round_0_needs_the_proposal(history: History) -> None:
    precommit = first_event(history.events, "precommitted", round=0)
    check = voting_result(with_altered_event(history, precommit, value_id="ee" * 8))
    assert any("which no board had proposed there" in finding["detail"] for finding in check.findings)


def test_run_of_an_earlier_release_needs_prevotes_in_round_0(history: History) -> None:
    manifest = {key: value for key, value in history.manifest.items() if key != "has_short_vote"}
    check = voting_result(replace(history, manifest=manifest))
    assert check.verdict is Verdict.INVALID and "round 0" in check.detail and "prevoted" in check.detail


def test_clock_skew_permits_any_step_order(history: History) -> None:
    """Boards' clocks were wrong in this run; the host received both events in the order that it should have."""
    height = first_event(history.events, "decided", round=1).fields["height"]
    early = with_altered_event(history, first_event(history.events, "precommitted", height=height, round=1), 100)
    skewed = FaultRecord("f09", "skew", FaultStage.APPLIED, 0, 0, ("b1",), "injected")
    assert voting_result(early).verdict is Verdict.INVALID
    assert voting_result(replace(early, faults=[*early.faults, skewed])).verdict is Verdict.VALID


def test_possibly_lost_votes_count_as_cast(history: History) -> None:
    """Three of five tell nothing of the second round any more, and the others decide in it."""
    since_ns = first_event(history.events, "round", round=1).received_ns
    remaining = [event for event in history.events if event.board in ("b1", "b5") or event.received_ns < since_ns]
    assert voting_result(replace(history, events=remaining)).verdict is Verdict.VALID


def test_round_may_be_skipped_after_hand_over(history: History) -> None:
    """Only a board that heard of it is left to say so: the proposer lost power before it told."""
    entered = first_event(history.events, "round", round=1)
    early = with_altered_event(history, entered, 300)
    assert voting_result(early).verdict is Verdict.INVALID
    replaced = first_event(early.events, "submitted")
    promised = replace(replaced, kind="promised", fields={"from_height": entered.fields["height"]})
    events = [promised if event is replaced else event for event in early.events]
    assert voting_result(replace(early, events=events)).verdict is Verdict.VALID
