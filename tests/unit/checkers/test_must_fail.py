"""Every checker that judges a run has a history that it must fail, beside one that differs in that alone and passes.

The table is compared to the registered checkers, so that one without such a pair cannot be added. What each checker
finds and shows in detail is tested where it is at home. Must not say anything of how a checker works.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from pathlib import Path

import pytest
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.of_protocols.check_work import block_work
from brownout.history.types import Check, FaultStage, Gap, Verdict
from brownout.protocols.registry import PROTOCOLS
from brownout_node.core import codec
from brownout_node.core.mirror import COUNTER
from history_builder import HistoryBuilder, booted_builder, build_healthy_run, event_matcher
from protocol_checks import select_checks

Scenario = Callable[[bool], HistoryBuilder]  # with the violation, or without


def checker_name(checker: Callable[[Run], Check]) -> str:
    return checker.__module__.rpartition(".")[2].removeprefix("check_")


def agreement(violate: bool) -> HistoryBuilder:
    builder = build_healthy_run()
    if violate:
        builder.alter_events(event_matcher("b2", "decided", height=4), value_id="f" * 16)
    return builder


def promises(violate: bool) -> HistoryBuilder:
    builder = build_healthy_run()
    builder.prevote("b3", "ab" * 8)
    builder.cut_power("f02", "b3", **({"prevote_round": -1, "prevoted": None} if violate else {}))
    return builder


def voting(violate: bool) -> HistoryBuilder:
    builder = build_healthy_run(5)
    builder.run_operation("put", "k0", "x", voting=["b1", "b2"] if violate else ["b1", "b2", "b3"])
    return builder


def validity(violate: bool) -> HistoryBuilder:
    builder = build_healthy_run()
    if violate:
        builder.decide([(1000, 999, "put", "k0", "planted", None)])
    else:
        builder.run_operation("put", "k0", "asked for")
    return builder


def durability(violate: bool) -> HistoryBuilder:
    builder = build_healthy_run()
    builder.write("b1", "note", "x", merged_by=["b2"] if violate else ["b2", "b3"])
    builder.advance_time(9.0)
    return builder


def register(violate: bool) -> HistoryBuilder:
    builder = build_healthy_run()
    builder.run_operation("put", "k0", "new")
    read = builder.run_operation("get", "k0")
    if violate:
        read.result = "after3"
    return builder


def gossip(violate: bool) -> HistoryBuilder:
    builder = booted_builder()
    old = builder.write("b1", "colour", "red", merged_by=["b2"])
    tombstone = builder.write("b3", "colour", None, merged_by=["b1"])
    builder.merge("b1", old if violate else tombstone)
    builder.merge("b2", tombstone)
    builder.boards["b1"].items = dict(builder.boards["b3"].items)
    builder.emit_digests()
    return builder


def membership(violate: bool) -> HistoryBuilder:
    builder = build_healthy_run()
    builder.emit("b1", "member", channel="mqtt", board=3, state=2, incarnation=1)
    if not violate:
        builder.emit("b1", "member", channel="mqtt", board=3, state=0, incarnation=2)
    return builder


def byzantine(violate: bool) -> HistoryBuilder:
    builder = booted_builder(4)
    for board in builder.boards:
        builder.emit(board, "byzantine_standing", may_vote=True, next_height=1)
    for board in builder.boards:
        value_id = "bb" if violate and board == "b2" else "aa"
        builder.emit(board, "byzantine_decided", height=1, view=0, value_id=value_id, weight=3, caught_up=False)
    return builder


def breaker(violate: bool) -> HistoryBuilder:
    builder = build_healthy_run()
    builder.emit("b1", "breaker", state=1, cause=1)
    if not violate:
        builder.emit("b1", "breaker", state=0, cause=0)
    builder.emit("b1", "submitted", client=1000, request=99, operation=1)
    return builder


def mirror(violate: bool) -> HistoryBuilder:
    """One increment; a board that lost it and holds the same as the others again counts one less."""
    builder = booted_builder()
    increment = builder.invoke_operation("increment", "clicks", "3")
    dot = {"line": 1, "number": 1}
    request = {"client": increment.client, "request": increment.request}
    builder.emit("b1", "incremented", **dot, key="clicks", added=3, taken=0, **request)
    builder.complete_operation(increment, "ok", None, 0)
    for board in ("b2", "b3"):
        builder.emit(board, "mirrored", **dot, type=COUNTER, key="clicks", value=None, a=3, b=0)
    row = codec.pack("uuukvuu", (1, 1, COUNTER, "clicks", None, 3, 0))
    for board in builder.boards:
        builder.emit(
            board, "digest", protocol="mirror", height=0, digest=hashlib.sha256(row).digest()[:8].hex(), count=1
        )
    builder.advance_time(9.0)
    read = builder.invoke_operation("count", "clicks")
    builder.complete_operation(read, "ok", "2" if violate else "3", 0)
    return builder


def work(violate: bool) -> HistoryBuilder:
    builder = booted_builder()
    target = 1 << 20
    for height in (1, 2):
        parent = f"{height - 1:016x}"
        block = {"height": height, "id": f"{height:016x}", "parent": parent, "target": target}
        builder.emit("b1", "mined", **block)
        for board in builder.boards:
            is_forged = violate and height == 2 and board == "b3"
            changed = {"id": "e" * 16, "parent": "f" * 16} if is_forged else {}
            builder.emit(board, "adopted", **{**block, **changed}, total=height * block_work(target))
    return builder


def sampling(violate: bool) -> HistoryBuilder:
    builder = booted_builder()
    for value in ("red", "blue"):
        operation = builder.invoke_operation("choose", "colour", value)
        builder.complete_operation(operation, "ok" if value == "red" else "mismatch", "red", 0)
    for board in builder.boards:
        builder.emit(board, "accepted", key="colour", value="blue" if violate and board == "b2" else "red", polls=8)
    builder.advance_time(9.0)
    return builder


def hand_over(violate: bool) -> HistoryBuilder:
    """b1 hands its turns over to b2, and goes on proposing, or does not."""
    builder = booted_builder()
    height = builder.height
    builder.emit("b1", "passing", number=1, from_height=height, successor=2)
    for board in ("b2", "b3"):
        builder.emit(board, "promised", board=1, boot=1, number=1, from_height=height, height=height)
    builder.emit("b1", "handed_over", number=1, from_height=height, successor=2, height=height, weight=3)
    builder.emit("b1" if violate else "b2", "proposed", height=height, round=1, value_id="00" * 8, valid_round=-1)
    return builder


def stake(violate: bool) -> HistoryBuilder:
    """Stakes of 10 and 40 free, as the options' defaults have it; a board that makes 5 more out of nothing."""
    builder = HistoryBuilder(3)
    builder.manifest["protocols"] = ["membership", "stake"]
    builder.boot()
    for board in builder.boards:
        builder.emit(board, "purse", height=1, free=45 if violate and board == "b2" else 40, leaving=0)
        for number in (1, 2, 3):
            builder.emit(board, "staked", height=1, board=number, stake=10, coming=10, priority=0)
    return builder


def commit(violate: bool) -> HistoryBuilder:
    builder = booted_builder()
    transfer = builder.invoke_operation("transfer", "ada", "bob:30")
    request = {"client": transfer.client, "request": transfer.request, "version": 1}
    builder.complete_operation(transfer, "ok", None, 0)
    for board, key, change in (("b2", "ada", -30), ("b3", "bob", 30)):
        if board == "b3" and violate:
            builder.emit(board, "commit_aborted", coordinator=1, number=1)
        else:
            fields = {"key": key, "change": change, "balance": 100 + change}
            builder.emit(board, "commit_applied", coordinator=1, number=1, **request, **fields)
    for board, total in (("b1", 0), ("b2", 70), ("b3", 130)):
        builder.emit(board, "commit_shard", total=total, accounts=total > 0, prepared=0)
    return builder


def liveness(violate: bool) -> HistoryBuilder:
    builder = build_healthy_run()
    builder.cut_power("f02", "b1")
    if violate:
        builder.invoke_operation("put", "k0", "x")
    else:
        builder.run_operation("put", "k0", "x")
    builder.advance_time(6.0)
    return builder


def majority(violate: bool) -> HistoryBuilder:
    builder = build_healthy_run()
    builder.record_fault("f02", "cut", "planned", "b3")
    builder.record_fault("f02", "cut", "applied", "b3", last_boots={"b3": builder.boards["b3"].boot})
    builder.record_fault("f02", "cut", "proven", "b3")
    if violate:
        builder.invoke_operation("put", "k0", "x")
    else:
        builder.run_operation("put", "k0", "x", boards=["b1", "b2"], voting=["b1", "b2"])
    builder.advance_time(7.0)
    builder.boot("b3")
    builder.record_fault("f02", "cut", "healed", "b3")
    return builder


def crashes(violate: bool) -> HistoryBuilder:
    builder = build_healthy_run()
    crash = {"board": "b2", "at_ns": 5_000_000_000, "error": "ValueError: x", "trace": "node.py, line 3"}
    builder.manifest["crashes"] = [crash] if violate else []
    return builder


def faults(violate: bool) -> HistoryBuilder:
    builder = build_healthy_run()
    if violate:
        builder.faults = [record for record in builder.faults if record.stage is not FaultStage.PROVEN]
    return builder


def telemetry(violate: bool) -> HistoryBuilder:
    builder = build_healthy_run()
    if violate:
        builder.gaps.append(Gap("b2", 1, 30, 32, "lost on the way"))
    return builder


def recovery(violate: bool) -> HistoryBuilder:
    """A board takes back a saved state: it may vote only once the log has admitted it."""
    builder = build_healthy_run()
    builder.emit("b3", "restored", height=2, check="c1", digest="d2", votes=violate)
    return builder


SCENARIOS: dict[str, Scenario] = {
    scenario.__name__: scenario
    for scenario in (
        agreement,
        promises,
        voting,
        validity,
        durability,
        register,
        gossip,
        membership,
        byzantine,
        breaker,
        mirror,
        work,
        sampling,
        commit,
        stake,
        hand_over,
        liveness,
        majority,
        recovery,
        crashes,
        faults,
        telemetry,
    )
}
# These say whether the record is whole, not whether boards did right: the worst that they find makes a run unknown.
RECORD_INTEGRITY_CHECKS = {"faults", "telemetry"}


CHECKERS = [checker for checker in select_checks(PROTOCOLS) if checker_name(checker) in SCENARIOS]


def test_every_checker_has_failing_scenario() -> None:
    """A check that comes later may have it in a file of its own; one of a protocol has it in the protocol's folder."""
    core_checkers = {
        checker_name(checker) for checker in select_checks(PROTOCOLS) if ".checkers." in checker.__module__
    }
    uncovered = [
        name
        for name in core_checkers - set(SCENARIOS)
        if not Path(__file__).with_name(f"test_{name}_checker.py").exists()
    ]
    assert not uncovered
    assert set(SCENARIOS) == {checker_name(checker) for checker in CHECKERS}


@pytest.mark.parametrize("checker", CHECKERS, ids=checker_name)
def test_checker_fails_only_scenario_with_violation(
    checker: Callable[[Run], Check],
) -> None:
    scenario = SCENARIOS[checker_name(checker)]
    passed = checker(Run(scenario(False).history()))
    assert passed.verdict is Verdict.VALID, passed
    failed = checker(Run(scenario(True).history()))
    assert failed.verdict is (
        Verdict.UNKNOWN if checker_name(checker) in RECORD_INTEGRITY_CHECKS else Verdict.INVALID
    ), failed
    assert failed.detail != passed.detail
    if failed.verdict is Verdict.INVALID:
        assert failed.evidence
