"""A broker, host or lab that fails is named, and no board is accused of it."""

from __future__ import annotations

from dataclasses import asdict, replace
from typing import Any

import pytest
from brownout.history.types import History, InfrastructureFailure
from brownout.verdicts import check_history
from history_builder import SECOND_NS, build_healthy_run


def infrastructure_failure(component: str, state: str, from_s: float, until_s: float) -> dict[str, Any]:
    return asdict(InfrastructureFailure(component, state, int(from_s * SECOND_NS), int(until_s * SECOND_NS)))


def verdict_and_detail(history: History, check_name: str) -> tuple[str, str]:
    """The verdict and the words of one check."""
    return next(
        (row["verdict"], row["detail"]) for row in check_history(history)["checks"] if row["name"] == check_name
    )


@pytest.mark.parametrize(
    ("component", "state"), [("broker", "gone"), ("host", "at a standstill"), ("machine", "asleep for 20 s")]
)
def test_infrastructure_failure_is_unknown_only_during_fault(component: str, state: str) -> None:
    builder = build_healthy_run()
    fault_s = builder.faults[0].at_ns / SECOND_NS
    for from_s, expected in ((90, "valid"), (fault_s, "unknown")):
        history = builder.history(surroundings=[infrastructure_failure(component, state, from_s, from_s + 0.5)])
        verdict, detail = verdict_and_detail(history, "faults")
        assert (verdict, check_history(history)["verdict"]) == (expected, expected)
        assert f"the {component} was {state} from {from_s:.1f} s to {from_s + 0.5:.1f} s" in detail


def test_detail_lists_all_failures_and_late_faults() -> None:
    builder = build_healthy_run()
    planned = builder.record_fault("f02", "cut", "planned", "b2")
    builder.faults[-1] = replace(planned, planned_ns=planned.at_ns - 7 * SECOND_NS)
    failures = [infrastructure_failure(component, "gone", 90, 95) for component in ("lab", "b2", "recorder")]
    verdict, detail = verdict_and_detail(builder.history(surroundings=failures), "faults")
    assert verdict == "unknown"
    for fragment in ("the lab was gone", "b2 was gone", "f02 (cut) came 7 s later than planned", "a replay ends there"):
        assert fragment in detail


def test_failure_before_campaign_keeps_verdict_valid() -> None:
    history = build_healthy_run().history(
        surroundings=[infrastructure_failure("lab", "at a standstill", 0, 1)], began_ns=SECOND_NS
    )
    assert verdict_and_detail(history, "faults")[0] == "valid"


def test_recorder_failure_is_reported_but_valid() -> None:
    failure = infrastructure_failure("recorder", "gone", 90, 95)
    verdict, detail = verdict_and_detail(build_healthy_run().history(surroundings=[failure]), "faults")
    assert (verdict, "so a replay ends there" in detail) == ("valid", True)


def test_unproven_fault_shows_per_board_reason() -> None:
    builder = build_healthy_run()
    builder.record_fault("f02", "cut", "applied", "b2")
    builder.record_fault("f02", "cut", "unproven", "b2", b2="no boot event within 10 s of power on")
    assert "could not be proven: b2: no boot event within 10 s" in verdict_and_detail(builder.history(), "faults")[1]


@pytest.mark.parametrize(
    ("before_s", "after_s", "is_mishap"), [(1, 1, False), (8, 1, True), (1, 8, True), (8, -4, True)]
)
def test_broker_fault_explains_outage_only_while_active(before_s: int, after_s: int, is_mishap: bool) -> None:
    builder = build_healthy_run()
    builder.advance_time(10.0)
    at_s = builder.now_ns / SECOND_NS
    for stage in ("applied", "proven", "healed"):
        builder.record_fault("f02", "broker_kill", stage)
    outage = infrastructure_failure("broker", "gone", at_s - before_s, at_s + after_s)
    assert bool(check_history(builder.history(surroundings=[outage]))["mishaps"]) == is_mishap
