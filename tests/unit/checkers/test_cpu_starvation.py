"""What only a machine without time for its virtual boards has caused is held against no board, whichever check looks.

Each story is a breach where boards had the processor, by the kernel's count, and is `unknown` with the reason, or no
finding at all, where they had not. Safety needs no time: a machine that was short of it excuses no broken promise.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from brownout import verdicts
from brownout.checkers import gossip, liveness, majority, membership
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.of_protocols import check_breaker as breaker
from brownout.checkers.of_protocols import check_hand_over as hand_over
from brownout.checkers.of_protocols import check_mirror as mirror
from brownout.checkers.of_protocols import check_sampling as sampling
from brownout.checkers.of_protocols import check_work as work
from brownout.history.types import Check, Verdict
from history_builder import (
    SECOND_NS,
    HistoryBuilder,
    booted_builder,
    build_healthy_run,
    build_run_with_lagging_board,
    build_run_with_undetected_failure,
)
from sim_runner import run_on_sim

Scenario = Callable[[], HistoryBuilder]


def starvation_manifest(*intervals: tuple[int, int]) -> dict[str, Any]:
    """What the manifest has of a lab whose kernel counts."""
    return {"bound_percent": 50, "spells": [[from_ns, until_ns, 90] for from_ns, until_ns in intervals]}


def check_with_starvation(
    checker: Callable[[Run], Check], builder: HistoryBuilder, *intervals: tuple[int, int], **manifest: Any
) -> Check:
    return checker(Run(builder.history(processor=starvation_manifest(*intervals), **manifest)))


def build_run_with_unanswered_puts() -> HistoryBuilder:
    builder = booted_builder()
    for number in range(3):
        builder.invoke_operation("put", "k0", f"tried{number}")
    builder.advance_time(8.0)
    return builder


def build_run_with_isolated_board(opens: bool = False) -> HistoryBuilder:
    """b1 is cut off; its breaker stays closed, or the others decide nothing meanwhile."""
    builder = booted_builder()
    pairs = {f"{source} -> {target}": {} for source, target in (("b1", "b2"), ("b2", "b1"), ("b1", "b3"), ("b3", "b1"))}
    for stage in ("planned", "applied"):
        builder.record_fault("f01", "isolate", stage, "b1")
    builder.record_fault("f01", "isolate", "proven", "b1", **pairs)
    builder.invoke_operation("put", "k1", "tried", board="b2")
    builder.advance_time(12.0)
    builder.record_fault("f01", "isolate", "healed", "b1")
    builder.emit("b1", "round", height=1, round=1, proposer=1)
    return builder


def build_run_with_false_death() -> HistoryBuilder:
    builder = build_healthy_run()
    builder.emit("b1", "member", channel="mqtt", board=3, state=2, incarnation=1)
    return builder


def build_run_with_missing_increment() -> HistoryBuilder:
    """An increment was answered, and three seconds later another board's count does not have it."""
    builder = booted_builder()
    for board in ("b1", "b2", "b3"):
        builder.emit(board, "digest", protocol="mirror", height=0, digest="00" * 8, count=0)
    operation = builder.invoke_operation("increment", "hits", "5", board="b1")
    builder.emit(
        *("b1", "incremented"),
        client=operation.client,
        request=operation.request,
        key="hits",
        line=1,
        number=1,
        amount=5,
        added=5,
        taken=0,
    )
    builder.complete_operation(operation, "ok", None, 0)
    builder.advance_time(3.0)
    builder.complete_operation(builder.invoke_operation("count", "hits", board="b2"), "ok", "0", 0)
    return builder


def build_run_with_unaccepted_value() -> HistoryBuilder:
    builder = booted_builder()
    operation = builder.invoke_operation("choose", "colour", "red")
    for board in ("b1", "b2"):
        builder.emit(board, "accepted", key="colour", value="red", polls=9)
    builder.complete_operation(operation, "ok", "red", 9)
    builder.advance_time(8.0)
    return builder


def build_run_with_lagging_chain() -> HistoryBuilder:
    builder = booted_builder()
    for height in range(1, 4):
        fields = {"id": f"{height:016x}", "parent": f"{height - 1:016x}", "target": 1 << 20, "total": height << 10}
        for board in ("b1", "b2", "b3") if height < 3 else ("b1", "b2"):
            builder.emit(board, "adopted", height=height, **fields, miner=1, elapsed_ms=100)
    builder.advance_time(8.0)
    return builder


def build_run_with_unconfirmed_hand_over() -> HistoryBuilder:
    """b1 hands over, and nobody's promise has arrived two seconds later."""
    builder = booted_builder()
    builder.run_operation("put", "k", "before")
    height = builder.height
    builder.emit("b1", "passing", number=1, from_height=height, successor=2)
    builder.emit("b1", "handed_over", number=1, from_height=height, successor=2, height=height, weight=3)
    builder.advance_time(3.0)
    builder.emit_digests()
    return builder


SCENARIOS = [
    (gossip.check, build_run_with_lagging_board, {}),
    (liveness.check, build_run_with_lagging_board, {}),
    (liveness.check, build_run_with_unanswered_puts, {}),
    (majority.check, build_run_with_isolated_board, {}),
    (breaker.check, build_run_with_isolated_board, {"protocols": ["membership", "vote", "breaker"]}),
    (membership.check, build_run_with_undetected_failure, {}),
    (membership.check, build_run_with_false_death, {}),
    (mirror.check, build_run_with_missing_increment, {"protocols": ["mirror"]}),
    (sampling.check, build_run_with_unaccepted_value, {"protocols": ["sampling"]}),
    (work.check, build_run_with_lagging_chain, {"protocols": ["work"]}),
    (hand_over.check, build_run_with_unconfirmed_hand_over, {"protocols": ["membership", "vote", "hand_over"]}),
]


@pytest.mark.parametrize(
    ("checker", "scenario", "manifest"), SCENARIOS, ids=lambda value: getattr(value, "__module__", None)
)
def test_starvation_excuses_timing_violations(
    checker: Callable[[Run], Check], scenario: Scenario, manifest: dict[str, Any]
) -> None:
    builder = scenario()
    unstarved = check_with_starvation(checker, builder, **manifest)
    assert unstarved.verdict is Verdict.INVALID, unstarved
    starved = check_with_starvation(checker, builder, (0, builder.now_ns), **manifest)
    assert starved.verdict is not Verdict.INVALID, starved
    assert starved.verdict is Verdict.VALID or "the host was too slow" in starved.detail


def test_late_ticks_without_starvation_are_no_excuse() -> None:
    builder = build_run_with_lagging_board()
    for board in ("b1", "b2", "b3"):
        builder.emit(board, "metrics", channel="mqtt", late_worst_ms=900)
    for checker in (gossip.check, liveness.check):
        assert check_with_starvation(checker, builder).verdict is Verdict.INVALID
        assert checker(Run(builder.history())).verdict is Verdict.UNKNOWN, "ticks are all there is without a count"


def test_deadline_restarts_after_starvation_ends() -> None:
    builder = build_run_with_lagging_board()
    starvation_end_ns = builder.now_ns - 5 * SECOND_NS
    for offset_ns, verdict in ((-SECOND_NS // 2, Verdict.INVALID), (SECOND_NS, Verdict.UNKNOWN)):
        assert check_with_starvation(gossip.check, builder, (0, starvation_end_ns + offset_ns)).verdict is verdict


def test_starvation_never_excuses_safety_violation() -> None:
    builder = build_healthy_run()
    builder.alter_events(
        lambda event: event.board == "b2" and event.kind == "decided" and event.fields["height"] == 3, value_id="00"
    )
    verdict = verdicts.check_history(builder.history(processor=starvation_manifest((0, builder.now_ns))))
    assert verdict["verdict"] == "invalid"


def test_total_starvation_time_is_reported() -> None:
    builder = build_healthy_run()
    verdict = verdicts.check_history(
        builder.history(processor=starvation_manifest((0, 2 * SECOND_NS), (3 * SECOND_NS, 4 * SECOND_NS)))
    )
    assert verdict["verdict"] == "valid"
    assert verdict["checks"][-1]["metrics"]["starved_s"] == 3.0


@pytest.mark.parametrize("has_started", [False, True])
def test_unstarted_run_has_no_valid_checks(has_started: bool) -> None:
    history = HistoryBuilder(3).history(
        finished=False, reason="board b1 has power, but no boot event came\nits log ends with:"
    )
    if has_started:
        history.manifest["began_ns"] = SECOND_NS
    verdict = verdicts.check_history(history)
    assert verdict["verdict"] == "unknown"
    by_check = {check["name"]: check["verdict"] for check in verdict["checks"]}
    if has_started:
        assert "valid" in by_check.values()
    else:
        assert by_check == {"telemetry": "unknown"}
        check = verdict["checks"][0]
        assert check["detail"] == "the run never began: board b1 has power, but no boot event came"
        assert check["evidence"] == [{"said": "its log ends with:", "evidence_type": "note"}]


@pytest.mark.long
def test_progress_that_starved_boards_made_counts() -> None:
    history = run_on_sim("minority-down").history
    starved = replace(history, manifest={**history.manifest, "processor": starvation_manifest((0, 1000 * SECOND_NS))})
    idle_check, starved_check = majority.check(Run(history)), majority.check(Run(starved))
    assert idle_check.metrics["outages_of_a_minority_checked"] > 0
    assert (starved_check.verdict, starved_check.detail) == (Verdict.VALID, idle_check.detail)


def test_stall_of_starved_boards_is_unknown() -> None:
    builder = build_run_with_isolated_board()
    verdict = verdicts.check_history(builder.history(processor=starvation_manifest((0, builder.now_ns))))
    (check,) = [check for check in verdict["checks"] if check["name"] == "majority"]
    assert check["verdict"] == "unknown" and "the host was too slow" in check["detail"]
