"""Each rule of TetraBFT's specification finds the step that breaks it, in copies of a run with one thing changed."""

import pytest
from altered_histories import find_matching_history, first_event, with_altered_event
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.evidence import Findings
from brownout.checkers.of_protocols import check_byzantine_steps
from brownout.history.types import Check, History, Verdict
from history_builder import assert_invalid

CAMPAIGN = """
[campaign]
name = "views"
duration_s = 2.0
voters = 4
protocols = ["adversary", "byzantine"]
[protocol.byzantine]
view_timeout_ms = 120
view_step_ms = 30
[workload]
clients = 2
operations_per_s = 12.0
mix = { bput = 1 }
spare_clients = 0
quiet_heals = 0
[[fault]]
kind = "loss"
percent = 50
at_s = 0.3
for_s = 1.2
[[fault]]
kind = "isolate"
at_s = 0.5
for_s = 0.6
"""


def height_with_late_view(history: History) -> int | None:
    """One that some decide in a view, and others go on with in the next."""
    votes = [event.fields for event in history.events if event.kind == "byzantine_voted"]
    final_vote_views = {vote["height"]: vote["view"] for vote in votes if vote["phase"] == 4}
    return next(
        (vote["height"] for vote in votes if vote["view"] > final_vote_views.get(vote["height"], vote["view"])), None
    )


def has_late_view_and_catch_up(history: History) -> bool:
    has_catch_up = any(event.kind == "byzantine_decided" and event.fields["caught_up"] for event in history.events)
    return has_catch_up and height_with_late_view(history) is not None


@pytest.fixture(scope="module")
def history() -> History:
    return find_matching_history(CAMPAIGN, has_late_view_and_catch_up, 19)


def run_checker(history: History) -> Check:
    run = Run(history)
    findings = Findings("steps")
    check_byzantine_steps.check_steps(run, run.boards, findings)
    return findings.check("fine")


def test_unmodified_run_is_valid(history: History) -> None:
    assert run_checker(history).verdict is Verdict.VALID


# Which event (kind, fields), how much earlier it was, and what it says instead.
EventMutation = tuple[str, dict[str, object], int, dict[str, object]]
VIOLATIONS: dict[str, EventMutation] = {
    "where it was not safe": ("byzantine_proposed", {"last": True}, 0, {"value_id": "ee" * 8}),
    "which nobody had proposed": ("byzantine_voted", {"last": True, "phase": 1}, 0, {"value_id": "ee" * 8}),
    "can have voted for": ("byzantine_voted", {"phase": 2}, 200, {}),
    "decided": ("byzantine_decided", {"caught_up": False}, 200, {}),
    "by a weight of 2 of 4": ("byzantine_decided", {"caught_up": False}, 0, {"weight": 2}),
    "which no honest board had decided": ("byzantine_decided", {"caught_up": True}, 0, {"value_id": "ee" * 8}),
}


@pytest.mark.parametrize("expected_text", VIOLATIONS)
def test_step_breaking_rule_is_invalid(history: History, expected_text: str) -> None:
    kind, fields, earlier_ms, overrides = VIOLATIONS[expected_text]
    fields = {**fields, "height": height_with_late_view(history)}
    if fields.pop("last", False):
        candidates = [event.fields for event in history.events if event.kind == kind]
        fields["view"] = max(candidate["view"] for candidate in candidates if candidate["height"] == fields["height"])
    assert_invalid(
        run_checker(with_altered_event(history, first_event(history.events, kind, **fields), earlier_ms, **overrides)),
        expected_text,
    )


def test_huge_view_number_is_checked_quickly(history: History) -> None:
    """Events may come from anybody who can reach a broker."""
    vote = first_event(history.events, "byzantine_voted", height=height_with_late_view(history), phase=1)
    assert run_checker(with_altered_event(history, vote, 0, view=2**62)).verdict is Verdict.INVALID
