"""Each checker passes the run in which all went right, and fails the one in which its own thing went wrong.

A test tells the story of one breach, asks the one checker that must find it, and looks for the boards and steps in the
evidence.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any

import pytest
from brownout import checkers, verdicts
from brownout.checkers import (
    agreement,
    crashes,
    durability,
    faults,
    gossip,
    liveness,
    membership,
    promises,
    register,
    telemetry,
    validity,
    voting,
)
from brownout.checkers.analysis.run.run import Run
from brownout.history.types import Check, FaultStage, Gap, Outcome, Verdict
from brownout.verdicts import check_history
from brownout_node.core import schema
from eventful_runs import write_run_folder
from history_builder import (
    SECOND_NS,
    HistoryBuilder,
    assert_invalid,
    assert_valid,
    booted_builder,
    build_healthy_run,
    build_run_with_lagging_board,
    build_run_with_undetected_failure,
    event_matcher,
)


def run_checker(checker: Callable[[Run], Check], builder: HistoryBuilder, **manifest: object) -> Check:
    return checker(Run(builder.history(**manifest)))


def assert_check_fails(
    checker: Callable[[Run], Check], builder: HistoryBuilder, *fragments: str, **manifest: object
) -> Check:
    return assert_invalid(run_checker(checker, builder, **manifest), *fragments)


def assert_check_unknown(
    checker: Callable[[Run], Check], builder: HistoryBuilder, *fragments: str, **manifest: object
) -> Check:
    check = run_checker(checker, builder, **manifest)
    assert check.verdict is Verdict.UNKNOWN, check
    for fragment in fragments:
        assert fragment in check.detail
    return check


def assert_check_passes(checker: Callable[[Run], Check], builder: HistoryBuilder, **manifest: object) -> Check:
    return assert_valid(run_checker(checker, builder, **manifest))


@pytest.mark.parametrize(("voter_count", "learner_count"), [(3, 0), (5, 2)])
def test_healthy_run_passes_all_checks(voter_count: int, learner_count: int) -> None:
    verdict = check_history(build_healthy_run(voter_count, learner_count).history())
    assert verdict["verdict"] == "valid", [check for check in verdict["checks"] if check["verdict"] != "valid"]
    assert [check["name"] for check in verdict["checks"]] == [
        "agreement",
        "promises",
        "voting",
        "validity",
        "durability",
        "linearizability",
        "gossip",
        "membership",
        "liveness",
        "majority",
        "recovery",
        "faults",  # no `crashes`: nobody looked for any
        "telemetry",
    ]
    assert verdict["metrics"]["decision_ms_on_the_proposers_clock"]["count"] == 14
    assert verdict["coverage"]["faults"] == {"cut": {"applied": 1, "healed": 1, "planned": 1, "proven": 1}}


def test_empty_history_is_unknown() -> None:
    builder = HistoryBuilder(3)
    assert check_history(builder.history())["verdict"] == "unknown"
    history = replace(builder.history(), manifest={})
    assert check_history(history)["verdict"] == "unknown"


@pytest.mark.parametrize("operation", ["commit", "stake", "vote"])
def test_operation_name_does_not_load_protocol_checks(operation: str) -> None:
    builder = booted_builder()
    for _ in range(12):
        builder.complete_operation(builder.invoke_operation(operation, "k", "v"), "ok", None, None)
    checks = check_history(builder.history(protocols=["own"]))["checks"]
    assert {check["name"]: check["verdict"] for check in checks} == dict.fromkeys(
        ("liveness", "faults", "telemetry"), "valid"
    )


def test_invalid_outranks_unknown() -> None:
    checks = [Check("a", Verdict.VALID, ""), Check("b", Verdict.UNKNOWN, ""), Check("c", Verdict.INVALID, "")]
    assert checkers.overall_verdict(checks) is Verdict.INVALID
    assert checkers.overall_verdict(checks[:2]) is Verdict.UNKNOWN
    assert checkers.overall_verdict(checks[:1]) is Verdict.VALID


def test_word_that_is_no_verdict_counts_as_unknown() -> None:
    word: Any = "failed"
    assert checkers.overall_verdict([Check("own", word, "")]) is Verdict.UNKNOWN
    assert checkers.overall_verdict([Check("own", word, ""), Check("b", Verdict.INVALID, "")]) is Verdict.INVALID


LIST_LOADED_MODULES_SCRIPT = """
import sys
from brownout import load_campaign, load_rig, plan, simulate
rig = load_rig("sim")
run = simulate(plan(load_campaign("roaming"), rig, 1), rig)
checkers = {name.rpartition(".")[2] for name in sys.modules if name.startswith("brownout.checkers.")}
core = {name.rpartition(".")[2] for name in sys.modules if name.startswith("brownout_node.core.")}
print(*(check["name"] for check in run.document["checks"]))
print(*sorted(checkers & {"agreement", "breaker", "byzantine", "gossip", "mirror", "sites", "work"}))
print(*sorted(core & {"breaker", "byzantine", "gossip", "membership", "mirror", "stake", "vote", "work"}))
"""


@pytest.mark.rest
def test_run_loads_only_its_protocols_and_checkers() -> None:
    process = subprocess.run(
        [sys.executable, "-c", LIST_LOADED_MODULES_SCRIPT], capture_output=True, text=True, timeout=120, check=True
    )
    check_names, checker_modules, protocol_modules = process.stdout.splitlines()
    assert check_names == (
        "agreement promises voting validity durability linearizability gossip membership answers examination liveness"
        " majority recovery crashes faults telemetry"
    )
    assert (checker_modules, protocol_modules) == ("agreement gossip", "gossip membership vote")


def test_check_run_writes_verdict_file(tmp_path: Path) -> None:
    history = build_healthy_run().history()
    folder = write_run_folder(history, tmp_path)
    verdict = verdicts.check_run_folder(folder)
    assert verdict == check_history(history)
    assert (folder / "verdict.json").exists()


# Agreement.


def test_agreement_detects_two_values_at_one_height() -> None:
    builder = build_healthy_run()
    builder.alter_events(event_matcher("b2", "decided", height=4), value_id="ffffffffffffffff")
    check = assert_check_fails(agreement.check, builder, "height 4", "b1", "b2")
    assert {entry["board"] for entry in check.evidence} >= {"b1", "b2"}


def test_agreement_detects_changed_decision_after_reboot() -> None:
    builder = build_healthy_run()
    builder.emit("b3", "decided", height=2, round=0, value_id="0" * 16, weight=2, caught_up=False)
    assert_check_fails(agreement.check, builder, "height 2")


def test_agreement_detects_different_applied_commands() -> None:
    builder = build_healthy_run()
    builder.alter_events(event_matcher("b3", "applied", height=2), value="other")
    assert_check_fails(agreement.check, builder, "height 2", "b3")
    builder = build_healthy_run()
    builder.drop_events(event_matcher("b2", "applied", height=2))
    assert_check_passes(agreement.check, builder)  # nothing told is not another thing told


def test_agreement_ignores_boots_with_incomplete_commands() -> None:
    """As a run of fifty boards on a machine that was too slow: each board's record lacked another one's part."""
    builder = build_healthy_run()
    applied = [event for event in builder.events if event.kind == "applied" and event.fields["height"] == 2]
    assert len({event.board for event in applied}) > 1
    for event in applied:
        next_event_key = (event.board, event.boot, event.sequence + 1)
        builder.drop_events(
            lambda other, next_event_key=next_event_key: (other.board, other.boot, other.sequence) == next_event_key
        )
    builder.alter_events(event_matcher("b1", "applied", height=2), value="the other command")
    assert_check_passes(agreement.check, builder)


def test_agreement_detects_different_state_digests() -> None:
    builder = build_healthy_run()
    builder.emit("b1", "digest", protocol="vote", height=9, digest="aa" * 8, count=2)
    builder.emit("b2", "digest", protocol="vote", height=9, digest="bb" * 8, count=2)
    assert_check_fails(agreement.check, builder, "state at height 9")


# Promises.


def test_promises_detects_lost_height() -> None:
    builder = build_healthy_run()
    builder.alter_events(lambda event: event.board == "b3" and event.kind == "boot" and event.boot == 2, next_height=3)
    check = assert_check_fails(promises.check, builder, "b3 forgot height 9", "boot 2")
    assert [entry["step"] for entry in check.evidence] == ["decided", "boot"]


@pytest.mark.parametrize(
    ("vote", "boot_fields", "message"),
    [
        ("prevote", {"prevote_round": -1, "prevoted": None}, "forgot its prevote"),
        ("precommit", {"precommit_round": -1, "precommitted": None}, "forgot its precommit"),
        ("precommit", {"locked_round": -1, "locked": None}, "forgot its lock"),
        ("precommit", {"locked": "dd" * 8}, "forgot its lock"),
    ],
)
def test_promises_detects_lost_vote_or_lock(vote: str, boot_fields: dict[str, object], message: str) -> None:
    builder = build_healthy_run()
    builder.prevote("b3", "ab" * 8)
    if vote == "precommit":
        builder.precommit("b3", "ab" * 8)
    builder.cut_power("f02", "b3", **boot_fields)
    check = assert_check_fails(promises.check, builder, "b3", message)
    assert check.evidence[-1]["boot"] == 3
    builder = build_healthy_run()
    builder.prevote("b3", "ab" * 8)
    builder.precommit("b3", "ab" * 8)
    builder.cut_power("f02", "b3")
    assert_check_passes(promises.check, builder)


@pytest.mark.parametrize(
    ("boot_fields", "message"),
    [({"incarnation": 0}, "incarnation"), ({"gossip_number": 0}, "forgot its own gossip update")],
)
def test_promises_detects_lost_counters(boot_fields: dict[str, object], message: str) -> None:
    builder = build_healthy_run()
    builder.cut_power("f02", "b3", **boot_fields)
    assert_check_fails(promises.check, builder, "b3", message)


def test_promises_detects_clock_regression_across_reboot() -> None:
    builder = build_healthy_run()
    builder.record_fault("f02", "cut", "applied", "b2")
    builder.stamp = 5
    builder.boot("b2")
    assert_check_fails(promises.check, builder, "clock of b2")


def test_promises_detects_unexplained_journal_loss() -> None:
    builder = build_healthy_run()
    builder.cut_power("f02", "b2", journal=2)
    assert_check_fails(promises.check, builder, "b2", "invalid journal")
    builder = build_healthy_run()
    builder.cut_power("f02", "b2", journal=1, kind="wipe")
    assert_check_passes(promises.check, builder)


def test_promises_detects_accepted_corrupt_journal() -> None:
    builder = build_healthy_run()
    builder.cut_power("f02", "b2", kind="bitrot")
    assert_check_fails(promises.check, builder, "b2 accepted a corrupt journal as valid at boot 2", "f02")
    builder = build_healthy_run()
    builder.cut_power("f02", "b2", journal=2, kind="bitrot")
    builder.cut_power("f03", "b2")
    assert_check_passes(promises.check, builder)


def test_promises_detects_lost_acknowledged_height() -> None:
    builder = build_healthy_run()
    builder.run_operation("put", "k0", "answered", board="b2", boards=["b1", "b3"], voting=["b1", "b3"])
    builder.cut_power("f02", "b2")
    check = assert_check_fails(promises.check, builder, "b2 had answered a put at height 15", "starts from height 15")
    assert check.evidence[0]["operation"] == "put"


def test_promises_holds_no_board_to_a_read_that_another_has_answered() -> None:
    builder = build_healthy_run()
    builder.run_operation("get", "k0", board="b2", boards=["b1", "b3"], voting=["b1", "b3"])
    builder.cut_power("f02", "b2")
    history = builder.history()
    history.manifest["has_short_vote"] = True
    assert "b2 had answered a get" in promises.check(Run(history)).detail
    history.operations[-1].answered = "b1"
    assert promises.check(Run(history)).verdict is Verdict.VALID


def test_promises_detects_vote_at_decided_height() -> None:
    builder = build_healthy_run()
    builder.emit("b2", "prevoted", height=3, round=1, value_id=None, valid_round=-1)
    assert_check_fails(promises.check, builder, "b2 prevoted at height 3")


# Voting.


@pytest.mark.parametrize("kind", ["prevoted", "precommitted"])
def test_voting_detects_double_vote_across_wipe(kind: str) -> None:
    builder = build_healthy_run()
    cast_vote = builder.prevote if kind == "prevoted" else builder.precommit
    if kind == "precommitted":
        builder.prevote("b2", "ab" * 8)
    cast_vote("b2", "ab" * 8)
    height = builder.boards["b2"].next_height
    builder.cut_power("f02", "b2", journal=1, kind="wipe")
    builder.boards["b2"].next_height = height
    cast_vote("b2", "cd" * 8)
    check = assert_check_fails(voting.check, builder, f"b2 {kind} twice at height {height}")
    assert [entry["boot"] for entry in check.evidence[:2]] == [1, 0x10000010]


def test_voting_detects_violated_lock() -> None:
    builder = build_healthy_run()
    builder.prevote("b1", "ab" * 8, round=1)
    builder.precommit("b1", "ab" * 8, round=1)
    builder.prevote("b1", "cd" * 8, round=2)
    assert_check_fails(voting.check, builder, "b1 was locked on abab", "without a later majority")
    builder = build_healthy_run()
    builder.prevote("b1", "ab" * 8, round=1)
    builder.precommit("b1", "ab" * 8, round=1)
    builder.prevote("b1", "cd" * 8, round=3, valid_round=2)
    assert_check_passes(voting.check, builder)


def test_voting_detects_lock_violated_after_reboot() -> None:
    builder = build_healthy_run()
    builder.prevote("b1", "ab" * 8, round=1)
    builder.precommit("b1", "ab" * 8, round=1)
    builder.cut_power("f02", "b1")
    builder.prevote("b1", "cd" * 8, round=2)
    check = assert_check_fails(voting.check, builder, "b1 was locked")
    assert [entry["boot"] for entry in check.evidence] == [1, 2]


def test_voting_detects_vote_by_wiped_board() -> None:
    builder = build_healthy_run()
    builder.cut_power("f02", "b2", journal=1, kind="wipe")
    builder.boards["b2"].next_height = builder.height
    builder.run_operation("put", "k0", "x")
    check = assert_check_fails(voting.check, builder, "b2 prevoted", "has not been admitted")
    assert check.evidence[0]["journal"] == 1


def test_voting_detects_wiped_board_claiming_voting_right() -> None:
    builder = build_healthy_run()
    builder.cut_power("f02", "b2", journal=1, kind="wipe", may_vote=True)
    assert_check_fails(voting.check, builder, "b2 has no valid journal", "may vote")
    builder = build_healthy_run()
    builder.cut_power("f02", "b2", journal=1, kind="wipe")
    builder.cut_power("f03", "b2")
    assert_check_fails(voting.check, builder, "b2 lost its journal", "never admitted again")


def test_voting_allows_readmitted_board() -> None:
    builder = build_healthy_run()
    builder.cut_power("f02", "b2", journal=1, kind="wipe")
    builder.admit("b2")
    builder.run_operation("put", "k0", "x")
    assert_check_passes(voting.check, builder)
    builder.cut_power("f03", "b2")
    assert_check_passes(voting.check, builder)


def test_voting_detects_vote_below_admission_height() -> None:
    builder = build_healthy_run()
    builder.cut_power("f02", "b2", journal=1, kind="wipe")
    builder.emit("b2", "admitted", board=2, height=builder.height + 1)
    builder.boards["b2"].next_height = builder.height
    builder.prevote("b2", "ab" * 8)
    assert_check_fails(voting.check, builder, f"admitted from {builder.height + 1} on")


def test_voting_detects_reported_weight_below_quorum() -> None:
    builder = build_healthy_run(5)
    builder.run_operation("put", "k0", "x", voting=["b1", "b2"])
    check = assert_check_fails(voting.check, builder, "weight 2 of 5", "no majority")
    assert {entry["board"] for entry in check.evidence} >= {"b1", "b2"}


def test_voting_detects_miscounted_quorum() -> None:
    builder = build_healthy_run(5)
    builder.run_operation("put", "k0", "x", voting=["b1", "b2"])
    builder.alter_events(event_matcher("b1", "decided", height=15, weight=2), weight=3)
    builder.alter_events(event_matcher("b2", "decided", height=15, weight=2), weight=3)
    builder.run_operation("put", "k0", "y")
    assert_check_fails(voting.check, builder, "only b1, b2 (weight 2 of 5) can have precommitted")


def test_voting_tolerates_votes_lost_in_power_cut() -> None:
    builder = build_healthy_run(5)
    all_boards = ["b1", "b2", "b3", "b4", "b5"]
    builder.run_operation("put", "k0", "x", boards=["b1", "b2", "b4", "b5"])
    builder.drop_events(lambda event: event.board == "b3" and event.fields.get("height") == 15)
    builder.drop_events(
        lambda event: event.board in ("b4", "b5") and event.kind.startswith("pre") and event.fields["height"] == 15
    )
    for name in all_boards:
        builder.boards[name].next_height = 16
    builder.cut_power("f02", "b3", "b4", "b5", kind="blackout")
    builder.drop_events(
        lambda event: event.board in ("b4", "b5") and event.kind in ("decided", "applied") and event.boot == 1
    )
    assert_check_passes(voting.check, builder)


# Validity.


def test_validity_detects_unrequested_command() -> None:
    builder = build_healthy_run()
    builder.decide([(1000, 999, "put", "k0", "planted", None)])
    assert_check_fails(validity.check, builder, "no client asked for")


def test_validity_detects_altered_command() -> None:
    builder = build_healthy_run()
    builder.alter_events(event_matcher("b2", "applied", height=2), value="other")
    assert_check_fails(validity.check, builder, "b2", "content that differs")


def test_validity_detects_request_applied_twice() -> None:
    builder = build_healthy_run()
    operation = builder.operations[0]
    builder.decide([(operation.client, operation.request, "put", operation.key, operation.value, None)])
    assert_check_fails(validity.check, builder, "request 1 at height 1 and again at 15")


def test_validity_detects_wrong_reply_value() -> None:
    builder = build_healthy_run()
    operation = next(operation for operation in builder.operations if operation.operation == "get")
    operation.result = "invented"
    assert_check_fails(validity.check, builder, "'invented'")


def test_validity_detects_forged_gossip_item() -> None:
    builder = build_healthy_run()
    builder.alter_events(event_matcher("b3", "merged", key="shape"), value="square")
    assert_check_fails(validity.check, builder, "b3", "shape")
    builder = build_healthy_run()
    builder.alter_events(event_matcher("b3", "merged", key="shape"), writer=99)
    assert_check_fails(validity.check, builder, "not in the rig")


# Durability.


def test_durability_detects_write_lost_in_blackout() -> None:
    builder = build_healthy_run()
    operation = builder.invoke_operation("put", "k0", "lost")
    builder.complete_operation(operation, "ok", None, builder.height)
    builder.cut_power("f02", "b1", "b2", "b3", kind="blackout")
    builder.advance_time(9.0)
    check = assert_check_fails(durability.check, builder, "acknowledged put", "vanished")
    assert check.evidence[0]["value"] == "lost" and {entry["board"] for entry in check.evidence[1:]} == {
        "b1",
        "b2",
        "b3",
    }


def test_durability_detects_write_missing_from_log() -> None:
    builder = build_healthy_run()
    operation = builder.invoke_operation("put", "k0", "lost")
    builder.complete_operation(operation, "ok", None, 3)
    builder.advance_time(9.0)
    assert_check_fails(durability.check, builder, "not among the commands that", "height 3")


def test_durability_ignores_write_at_end_of_run() -> None:
    builder = build_healthy_run()
    builder.complete_operation(builder.invoke_operation("put", "k0", "late"), "ok", None, builder.height)
    assert_check_passes(durability.check, builder)


def test_durability_detects_unstored_gossip_write() -> None:
    builder = build_healthy_run()
    builder.complete_operation(builder.invoke_operation("write", "lost", "x", board="b2"), "ok", None, None)
    builder.cut_power("f02", "b2")
    builder.advance_time(9.0)
    assert_check_fails(durability.check, builder, "b2 acknowledged a write of 'lost'")


def test_durability_infers_gossip_write_from_counter() -> None:
    builder = build_healthy_run()
    builder.complete_operation(builder.invoke_operation("write", "unheard", "x", board="b2"), "ok", None, None)
    builder.boards["b2"].gossip_number += 1
    builder.cut_power("f02", "b2")
    builder.advance_time(9.0)
    assert_check_passes(durability.check, builder)


def test_durability_is_unknown_if_events_are_missing() -> None:
    builder = build_healthy_run()
    builder.complete_operation(builder.invoke_operation("write", "overrun", "x", board="b2"), "ok", None, None)
    builder.boards["b2"].sequence += 1  # its ring of events was full
    builder.emit_digests("b2")
    builder.advance_time(9.0)
    assert_check_unknown(durability.check, builder, "the last boot of b2 lacks 1 event:")
    builder.complete_operation(builder.invoke_operation("write", "lost", "x", board="b2"), "ok", None, None)
    builder.advance_time(9.0)
    assert_check_fails(durability.check, builder, "b2 acknowledged a write of 'lost'", "2 writes are missing")


def test_durability_detects_unreplicated_gossip_write() -> None:
    builder = build_healthy_run()
    builder.write("b1", "missing", "x", merged_by=["b2"])
    builder.advance_time(9.0)
    check = assert_check_fails(durability.check, builder, "'missing'", "b3")
    assert check.evidence[0]["step"] == "written"


def test_durability_excuses_write_lost_in_wipe() -> None:
    builder = build_healthy_run()
    builder.write("b2", "mine", "x", merged_by=[])
    builder.cut_power("f02", "b2", journal=1, kind="wipe")
    builder.advance_time(9.0)
    assert "mine" not in run_checker(durability.check, builder).detail


def test_durability_excuses_collected_tombstone_after_wipe() -> None:
    builder = build_healthy_run()
    builder.cut_power("f02", "b2", journal=1, kind="wipe")
    shape = next(event for event in builder.events if event.kind == "written" and event.fields["key"] == "shape")
    builder.merge("b2", shape, repair=True)
    builder.advance_time(9.0)
    # `colour` was deleted before; b2 has neither its value nor its tombstone
    assert_check_passes(durability.check, builder)


# Linearizability of a run.


def test_linearizability_detects_stale_get() -> None:
    builder = build_healthy_run()
    builder.run_operation("put", "k0", "new")
    operation = builder.run_operation("get", "k0")
    operation.result = "after3"
    check = assert_check_fails(register.check, builder, "key 'k0'", "'after3'", "b1")
    assert check.evidence[-1]["note"] == "no order explains this one"


def test_linearizability_allows_reading_unanswered_put() -> None:
    builder = build_healthy_run()
    builder.invoke_operation("put", "k0", "unanswered")
    operation = builder.run_operation("get", "k0")
    operation.result = "unanswered"
    assert_check_passes(register.check, builder)
    operation.outcome, operation.status, operation.result = Outcome.OK, "ok", "never written"
    assert_check_fails(register.check, builder, "'never written'")


def test_linearizability_detects_stale_cas_mismatch() -> None:
    builder = build_healthy_run()
    builder.run_operation("put", "k0", "new")
    operation = builder.run_operation("cas", "k0", "x", "nonsense")
    operation.result = "after0"
    assert_check_fails(register.check, builder, "'mismatch'")


def test_linearizability_is_unknown_at_step_limit() -> None:
    check = register.check(Run(build_healthy_run().history()), steps=2)
    assert check.verdict is Verdict.UNKNOWN and "given up" in check.detail


# Gossip.


def test_gossip_detects_resurrected_key() -> None:
    builder = booted_builder()
    old = builder.write("b1", "colour", "red", merged_by=["b2"])
    builder.write("b3", "colour", None, merged_by=["b1"])
    builder.merge("b1", old)
    check = assert_check_fails(gossip.check, builder, "b1 brought back the deleted key 'colour'")
    assert [entry["note"] for entry in check.evidence] == ["the tombstone", "the older update"]


def test_gossip_detects_resurrection_after_tombstone_collection() -> None:
    builder = booted_builder()
    old = builder.write("b1", "colour", "red", merged_by=["b2"])
    tombstone = builder.write("b3", "colour", None)
    builder.emit("b3", "forgotten", key="colour", stamp=tombstone.fields["stamp"], writer=3)
    builder.cut_power("f01", "b3")
    builder.merge("b3", old)
    assert_check_fails(gossip.check, builder, "b3 brought back")


def test_gossip_detects_value_regression() -> None:
    builder = booted_builder()
    old = builder.write("b1", "colour", "red")
    builder.write("b1", "colour", "blue")
    builder.merge("b2", old)
    assert_check_fails(gossip.check, builder, "b2 fell back at key 'colour'")


def test_gossip_detects_missing_convergence() -> None:
    builder = build_healthy_run()
    builder.write("b1", "late", "x", merged_by=["b2"])
    builder.emit_digests()
    builder.advance_time(6.0)
    check = assert_check_fails(gossip.check, builder, "b3 hold a different gossip store")
    assert any(entry.get("key") == "late" for entry in check.evidence)
    assert_check_unknown(gossip.check, builder, "ended before the time limit", checks={"converge_within_s": 20.0})


def test_gossip_detects_late_convergence() -> None:
    builder = build_healthy_run()
    written = builder.write("b1", "late", "x", merged_by=["b2"])
    builder.emit_digests()
    builder.advance_time(6.0)
    builder.merge("b3", written)
    builder.emit_digests("b3")
    assert_check_fails(gossip.check, builder, "took 6.01 s to get the update of 'late'", "the limit is 5 s")


def test_gossip_is_unknown_without_digest() -> None:
    builder = build_healthy_run()
    builder.drop_events(event_matcher("b2", "digest"))
    assert_check_unknown(gossip.check, builder, "b2 reported no digest")


# Membership.


@pytest.mark.parametrize(
    ("protocol", "confirmed", "after_s", "verdict"),
    [
        ("membership", False, 0.21, Verdict.VALID),
        ("membership", False, 0.15, Verdict.INVALID),
        ("lifeguard", False, 1.21, Verdict.VALID),
        ("lifeguard", False, 0.9, Verdict.INVALID),
        ("lifeguard", True, 0.21, Verdict.VALID),
    ],
)
def test_membership_requires_full_suspicion_timeout(
    protocol: str, confirmed: bool, after_s: float, verdict: Verdict
) -> None:
    """200 ms of suspicion; with lifeguard six times as long, unless others suspect the same board."""
    builder = HistoryBuilder(5)
    builder.manifest["protocols"] = [protocol]
    builder.boot()
    for board in ("b1", "b2", "b3", "b4") if confirmed else ("b1",):
        builder.emit(board, "member", channel="mqtt", board=5, state=1, incarnation=1)
    builder.advance_time(after_s)
    for state in (2, 0):
        builder.emit("b1", "member", channel="mqtt", board=5, state=state, incarnation=1 + (not state))
    check = membership.check(Run(builder.history()))
    assert check.verdict is verdict, check
    assert verdict is Verdict.VALID or "b1 declared b5 dead after" in check.detail


@pytest.mark.parametrize(("was_running", "verdict"), [(True, Verdict.INVALID), (False, Verdict.VALID)])
def test_overlong_suspicion_is_excused_while_the_board_is_blocked(was_running: bool, verdict: Verdict) -> None:
    builder = HistoryBuilder(5)
    builder.manifest |= {"protocols": ["membership"], "examination": {}}
    builder.boot()
    builder.emit("b1", "member", board=5, state=1, incarnation=1)
    builder.advance_time(1.5)
    if was_running:
        builder.emit("b1", "member", board=4, state=0, incarnation=1)
    builder.advance_time(1.5)
    for state in (2, 0):
        builder.emit("b1", "member", board=5, state=state, incarnation=1 + (not state))
    assert membership.check(Run(builder.history())).verdict is verdict


def test_membership_detects_live_board_considered_dead() -> None:
    builder = build_healthy_run()
    builder.emit("b1", "member", channel="mqtt", board=3, state=2, incarnation=1)
    assert_check_fails(membership.check, builder, "b1 still considers b3 dead")
    builder.emit("b1", "member", channel="mqtt", board=3, state=0, incarnation=2)
    assert_check_passes(membership.check, builder)


def test_membership_detects_unnoticed_dead_board() -> None:
    check = assert_check_fails(membership.check, build_run_with_undetected_failure(), "b2 never declared b3 dead")
    assert check.metrics["outages_checked"] == 2


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(
    ("place", "verdict"), [("before", Verdict.VALID), ("after", Verdict.INVALID), ("next boot", Verdict.INVALID)]
)
def test_only_events_lost_before_an_outage_ended_excuse_its_observer(seed: int, place: str, verdict: Verdict) -> None:
    builder = build_run_with_undetected_failure()
    builder.advance_time(Random(seed).uniform(0.1, 3))
    later_event = builder.emit("b2", "member", channel="mqtt", board=1, state=0, incarnation=2)
    builder.cut_power("f03", "b2", for_s=0.2)
    boot, sequence = {
        "before": (later_event.boot, later_event.sequence - 1),
        "after": (later_event.boot, later_event.sequence + 1),
        "next boot": (later_event.boot + 1, 50),
    }[place]
    builder.gaps.append(Gap("b2", boot, sequence, sequence, "lost", has_safety_events=False))
    assert membership.check(Run(builder.history())).verdict is verdict


@pytest.mark.parametrize("kind", ["cut", "cut_mid_write"])
def test_membership_ignores_unproven_cut(kind: str) -> None:
    builder = build_healthy_run()
    builder.emit("b1", "member", channel="mqtt", board=2, state=1, incarnation=1)
    builder.emit("b1", "member", channel="mqtt", board=2, state=0, incarnation=2)
    builder.record_fault("f02", kind, "applied", "b3")
    builder.advance_time(8.0)
    builder.record_fault("f02", kind, "unproven", "b3")
    builder.record_fault("f02", kind, "healed", "b3")
    check = assert_check_passes(membership.check, builder)
    assert check.metrics["outages_checked"] == 0


@pytest.mark.parametrize(("revived_s", "verdict"), [(0.01, Verdict.INVALID), (5.99, Verdict.VALID)])
def test_board_that_was_dead_before_a_split_may_revive_while_it_heals(revived_s: float, verdict: Verdict) -> None:
    builder, boards = build_healthy_run(), ("b1", "b2", "b3")
    observations = [("b1", 3), ("b2", 3), ("b3", 1), ("b3", 2)]
    for observer, unreachable in observations:
        builder.emit(observer, "member", board=unreachable, state=2, incarnation=2)
    builder.advance_time(0.1)
    builder.record_fault("f02", "split", "applied", *boards)
    pairs = {f"{observer} -> b{unreachable}": {"matched": 5} for observer, unreachable in observations}
    builder.record_fault("f02", "split", "proven", *boards, **pairs)
    builder.advance_time(revived_s)
    for observer, unreachable in observations:
        builder.emit(observer, "member", board=unreachable, state=0, incarnation=3)
    builder.advance_time(6 - revived_s)
    builder.record_fault("f02", "split", "healed", *boards)
    assert membership.check(Run(builder.history())).verdict is verdict


def test_membership_requires_detection_across_split() -> None:
    def build_run_with_split(all_report: bool) -> HistoryBuilder:
        builder = build_healthy_run()
        pairs = {
            f"{source} -> {target}": {"matched": 5}
            for source, target in (("b1", "b3"), ("b3", "b1"), ("b2", "b3"), ("b3", "b2"))
        }
        builder.record_fault("f02", "split", "applied", "b1", "b2", "b3")
        builder.record_fault("f02", "split", "proven", "b1", "b2", "b3", **pairs)
        observations = [("b1", 3), ("b2", 3), ("b3", 1), ("b3", 2)]
        for observer, unreachable in observations:
            if all_report or observer != "b2":
                builder.emit(observer, "member", channel="mqtt", board=unreachable, state=2, incarnation=2)
        builder.advance_time(6.0)
        builder.record_fault("f02", "split", "healed", "b1", "b2", "b3")
        for observer, unreachable in observations:
            builder.emit(observer, "member", channel="mqtt", board=unreachable, state=0, incarnation=3)
        return builder

    assert assert_check_passes(membership.check, build_run_with_split(True)).metrics["outages_checked"] == 4
    assert_check_fails(membership.check, build_run_with_split(False), "b2 never declared b3 dead")


# Liveness.


def test_liveness_detects_no_progress_after_heal() -> None:
    builder = build_healthy_run()
    builder.cut_power("f02", "b1")
    for _ in range(3):
        builder.invoke_operation("put", "k0", "x")
    builder.advance_time(6.0)
    check = assert_check_fails(liveness.check, builder, "none of 3 operations")
    assert check.evidence[0]["operation"] == "put"
    assert_check_unknown(liveness.check, builder, "before the time limit", checks={"progress_within_s": 60})


def test_liveness_is_unknown_without_operations_after_heal() -> None:
    builder = build_healthy_run()
    builder.cut_power("f02", "b1")
    assert_check_unknown(liveness.check, builder, "no operation was tried")


def test_liveness_detects_lagging_voter() -> None:
    builder = build_healthy_run()
    builder.run_operation("put", "k0", "x", boards=["b1", "b2"], voting=["b1", "b2"])
    builder.advance_time(6.0)
    assert_check_fails(liveness.check, builder, "b3 is at height 15", "16 had been reached")


def test_liveness_detects_voter_that_never_returns() -> None:
    builder = build_healthy_run(5)
    builder.record_fault("f02", "cut", "applied", "b5")
    builder.record_fault("f02", "cut", "healed", "b5")
    others = ["b1", "b2", "b3", "b4"]
    builder.run_operation("put", "k0", "x", boards=others, voting=others)
    builder.advance_time(6.0)
    assert_check_fails(liveness.check, builder, "b5 is at height 15")


# Faults and telemetry: what makes a run unknown.


def test_unproven_fault_is_unknown() -> None:
    builder = build_healthy_run()
    builder.faults = [record for record in builder.faults if record.stage is not FaultStage.PROVEN]
    assert_check_unknown(faults.check, builder, "f01", "never proven")
    builder.record_fault("f01", "cut", "unproven", "b3", on=True)
    check = assert_check_unknown(faults.check, builder, "f01", "could not be proven")
    assert check.evidence[0]["evidence"] == {"on": True}


def test_unproven_split_mentions_board_still_booting() -> None:
    """It had no message of that board to stop. Where all had started, nobody blames the fault before."""
    for is_late in (True, False):
        builder = build_healthy_run()
        builder.emit("b2", "connected", transport="mqtt")
        builder.record_fault("f02", "reset", "applied", "b2")
        if not is_late:
            builder.boot("b2")
            builder.emit("b2", "connected", transport="mqtt")
        builder.record_fault("f03", "split", "applied", "b1", "b2", "b3")
        builder.advance_time(1.0)
        builder.record_fault("f03", "split", "unproven", "b1", "b2", "b3", **{"b1 -> b3": {"matched": 9, "passed": 0}})
        if is_late:
            builder.boot("b2")
            builder.advance_time(9.4)
            builder.emit("b2", "connected", transport="mqtt")
        builder.record_fault("f02", "reset", "proven", "b2")
        builder.record_fault("f02", "reset", "healed", "b2")
        builder.record_fault("f03", "split", "healed", "b1", "b2", "b3")
        check = assert_check_unknown(faults.check, builder, "fault f03 (split) could not be proven")
        hint = "b2 was still starting after f02 (reset), which took it 9.4 s; leave more time between the faults"
        assert (hint in check.detail) == is_late


def test_unapplied_or_unhealed_fault_is_unknown() -> None:
    builder = build_healthy_run()
    builder.plan.append({"id": "f09", "kind": "split"})
    assert_check_unknown(faults.check, builder, "f09", "never applied")
    builder = build_healthy_run()
    builder.faults = [record for record in builder.faults if record.stage is not FaultStage.HEALED]
    assert_check_unknown(faults.check, builder, "f01", "never healed")


def test_telemetry_gaps_make_run_unknown() -> None:
    builder = build_healthy_run()
    builder.gaps.append(Gap("b2", 1, 30, 32, "lost on the way"))
    assert_check_unknown(telemetry.check, builder, "events 30 to 32 of b2")
    builder = build_healthy_run()
    builder.drop_events(lambda event: event.board == "b2" and event.sequence == 30)
    assert_check_unknown(telemetry.check, builder, "events 30 to 30 of b2")
    builder = build_healthy_run()
    builder.emit("b2", "lost_events", first=3, last=9)
    assert_check_passes(telemetry.check, builder)  # all of them had left before they fell out of the board's ring
    builder.drop_events(lambda event: event.board == "b2" and event.sequence == 9)
    assert_check_unknown(telemetry.check, builder, "b2 lost its events 3 to 9")


def test_crashes_lists_unsupported_chip_features_used() -> None:
    chips = {"b1": {"lacks": ["DMA"]}, "b2": {"lacks": ["PIO", "DMA"]}, "b3": {"lacks": []}}
    assert_check_unknown(crashes.check, build_healthy_run(), "hardware that is not emulated: DMA, PIO", chips=chips)
    detail = assert_check_passes(crashes.check, build_healthy_run(), chips={"b1": {"lacks": ["PIO"]}}).detail
    assert detail == "no board crashed; it used hardware that is not emulated: PIO"
    assert "lack" not in assert_check_passes(crashes.check, build_healthy_run(), chips={"b1": {"lacks": []}}).detail


def test_wifi_out_of_memory_is_unknown_with_hint() -> None:
    error = "OSError: no memory for Wi-Fi: 868 bytes left (shell.mpy:412)"
    crash = {"board": "b2", "at_ns": 5_000_000_000, "error": error, "trace": "shell.mpy, line 412"}
    check = assert_check_unknown(
        crashes.check, build_healthy_run(), "b2 ran out of memory for Wi-Fi: 868 bytes left, at ", crashes=[crash]
    )
    assert 'its cable instead of Wi-Fi (mesh = "serial")' in check.detail and check.evidence
    assert_check_fails(
        crashes.check,
        build_healthy_run(),
        "ended with MemoryError",
        crashes=[crash | {"error": "MemoryError: "}, crash],
    )


def test_omitted_events_are_counted_and_excuse_membership() -> None:
    for kind, name, assert_verdict in (
        (schema.METRICS, "metrics", assert_check_fails),
        (schema.MEMBER, "member", assert_check_passes),
    ):
        builder = build_healthy_run()
        builder.emit("b2", "member", board=3, state=schema.DEAD, incarnation=1)
        omitted = builder.emit("b2", "member", board=3, state=schema.ALIVE, incarnation=1)
        builder.drop_events(lambda event, omitted=omitted: event is omitted)  # type: ignore[misc]
        builder.emit("b2", "left_out", events=bytes((0, omitted.sequence, kind)).hex())
        builder.advance_time(60)
        check = assert_check_passes(telemetry.check, builder)
        assert check.metrics["events_left_out"] == 1
        assert check.detail.endswith(f"dropped events that no safety check needs: 1 of kind {name}")
        assert_verdict(membership.check, builder)


def test_host_lag_is_reported_unless_broker_stalled() -> None:
    builder = build_healthy_run()
    lag = {"worst_ms": 3200.0, "bound_ms": 2000, "late_ns": [[90 * SECOND_NS, 93 * SECOND_NS]]}
    assert "the host was too slow, and read events late from 90.0 s to 93.0 s" in (
        assert_check_passes(faults.check, builder, host_lag=lag).detail
    )
    assert (
        assert_check_passes(telemetry.check, builder, host_lag={**lag, "late_ns": []}).metrics["host_lag_worst_ms"]
        == 3200.0
    )
    builder.record_fault("f02", "broker_stall", "applied")
    assert not Run(builder.history(host_lag=lag)).timeline.mishaps


def test_host_lag_makes_missed_deadlines_unknown() -> None:
    builder = build_healthy_run()
    written = builder.write("b1", "late", "x", merged_by=["b2"])
    builder.run_operation("put", "k0", "x", boards=["b1", "b2"], voting=["b1", "b2"])
    builder.emit_digests()
    builder.advance_time(6.0)
    lag = {
        "worst_ms": 4000.0,
        "bound_ms": 2000,
        "late_ns": [[builder.now_ns - 5 * SECOND_NS, builder.now_ns - SECOND_NS]],
    }
    for checker in (gossip.check, liveness.check):
        assert_check_fails(checker, builder, "b3")
        assert_check_unknown(checker, builder, "b3", "the host was too slow", host_lag=lag)
    builder.merge("b3", written)
    builder.emit_digests("b3")
    assert_check_fails(gossip.check, builder, "to get the update")
    assert_check_passes(gossip.check, builder, host_lag=lag)  # it came in time after the lag


@pytest.mark.parametrize(
    ("backend", "late_ms", "excused"),
    [("virtual", (300, 250, 20), True), ("virtual", (300, 40, 20), False), ("bench", (300, 300, 300), False)],
)
def test_overloaded_host_excuses_only_virtual_boards(backend: str, late_ms: tuple[int, ...], excused: bool) -> None:
    builder = build_run_with_lagging_board()
    for board, worst_ms in zip(("b1", "b2", "b3"), late_ms, strict=True):
        builder.emit(board, "metrics", channel="mqtt", late_worst_ms=worst_ms)
    for checker in (gossip.check, liveness.check):
        if excused:
            assert_check_unknown(checker, builder, "b3", "the host was too slow for 3 virtual boards", rung=backend)
        else:
            assert_check_fails(checker, builder, "b3", rung=backend)


def test_violation_outlasting_host_lag_is_invalid() -> None:
    builder = build_run_with_lagging_board(3.0)
    lag = {"worst_ms": 4000.0, "bound_ms": 2000, "late_ns": [[builder.now_ns - 2 * SECOND_NS, builder.now_ns]]}
    builder.advance_time(6.0)
    for checker in (gossip.check, liveness.check, durability.check):
        assert_check_fails(checker, builder, "b3", host_lag=lag)


def test_lost_channel_tail_is_not_gap() -> None:
    builder = build_healthy_run()
    builder.emit("b3", "metrics", channel="mqtt")
    lost = builder.emit("b3", "metrics", channel="mqtt")
    builder.emit("b3", "digest", protocol="vote", height=15, digest="aa", count=1)
    builder.events.remove(lost)
    builder.cut_power("f02", "b3")
    assert_check_passes(telemetry.check, builder)


def test_broker_kill_explains_non_safety_gap() -> None:
    builder = build_healthy_run()
    builder.gaps.append(Gap("b2", 1, 30, 32, "lost on the way by mqtt, none of them a safety event"))
    assert_check_unknown(telemetry.check, builder, "events 30 to 32")
    builder.record_fault("f02", "broker_kill", "applied")
    assert assert_check_passes(telemetry.check, builder).metrics["events_lost_with_the_broker"] == 3


def test_power_cut_explains_non_safety_gap() -> None:
    for board, assert_verdict in (
        ("b2", assert_check_passes),
        ("b1", lambda check, builder: assert_check_unknown(check, builder, "events 30 to 32")),
    ):
        builder = build_healthy_run()
        builder.gaps.append(Gap("b2", 1, 30, 32, "lost on the way by mqtt, none of them a safety event"))
        builder.cut_power("f02", board)
        assert_verdict(telemetry.check, builder)


def test_telemetry_detects_missing_boot_event() -> None:
    builder = build_healthy_run()
    builder.drop_events(lambda event: event.board == "b2" and event.kind == "boot")
    assert_check_unknown(telemetry.check, builder, "boot 1 of b2 has no boot event")


def test_late_unplug_does_not_explain_missing_boot_event() -> None:
    builder = build_healthy_run()
    builder.drop_events(lambda event: event.board == "b2" and event.kind == "boot")
    builder.record_fault("f02", "unplug", "applied", "b2")
    builder.advance_time(0.1)
    last = [event for event in builder.events if event.board == "b2"][-1]
    builder.events.append(replace(last, sequence=last.sequence + 1, received_ns=builder.now_ns))
    builder.cut_power("f03", "b2")
    assert_check_unknown(telemetry.check, builder, "boot 1 of b2 has no boot event")


def test_telemetry_detects_silent_boot() -> None:
    builder = build_healthy_run()
    builder.advance_time(20.0)
    builder.boards["b2"].boot += 1
    builder.boot("b2")
    assert_check_unknown(telemetry.check, builder, "boot 2 of b2 was never heard")


@pytest.mark.parametrize(("gateway", "verdict"), [("east", Verdict.VALID), ("west", Verdict.UNKNOWN)])
def test_silent_boot_belongs_to_reboot_of_own_gateway(gateway: str, verdict: Verdict) -> None:
    builder = build_healthy_run()
    outage = {"what": f"gateway {gateway}", "how": "out of reach", "from_ns": builder.now_ns + 10**9}
    builder.advance_time(20.0)
    builder.boards["b2"].boot += 1
    builder.boot("b2")
    surroundings = [{**outage, "until_ns": builder.now_ns}]
    history = builder.history(surroundings=surroundings, board_gateways={"b2": ["east"]})
    assert telemetry.check(Run(history)).verdict is verdict


def test_boot_cut_before_first_event_is_not_gap() -> None:
    builder = build_healthy_run()
    builder.boards["b2"].boot += 1
    builder.cut_power("f02", "b2", kind="power_flap")
    builder.gaps.append(Gap("b2", 2, 0, 0, "nothing of this boot arrived"))
    assert assert_check_passes(telemetry.check, builder).metrics["boots_cut_before_they_spoke"] == 1


def test_telemetry_detects_silent_board() -> None:
    builder = HistoryBuilder(3)
    builder.boot("b1", "b2")
    for _ in range(12):
        builder.run_operation("put", "k0", "x", boards=["b1", "b2"], voting=["b1", "b2"])
    assert_check_unknown(telemetry.check, builder, "b3 was never heard from")


def test_interrupted_short_or_damaged_run_is_unknown() -> None:
    assert_check_unknown(telemetry.check, build_healthy_run(), "interrupted", finished=False)
    builder = booted_builder()
    assert_check_unknown(telemetry.check, builder, "only 0 operations")
    assert_check_unknown(
        telemetry.check, build_healthy_run(), "damaged", damage=["events.jsonl line 9 is torn: 17 bytes dropped"]
    )


def test_interrupted_run_skips_end_state_checks() -> None:
    builder = build_healthy_run()
    builder.run_operation("put", "k0", "x", boards=["b1", "b2"], voting=["b1", "b2"])
    builder.write("b1", "missing", "x", merged_by=["b2"])
    builder.emit("b1", "member", channel="mqtt", board=3, state=2, incarnation=1)
    builder.now_ns += 10 * SECOND_NS
    verdict = check_history(builder.history(finished=False))
    assert verdict["verdict"] == "unknown", [check for check in verdict["checks"] if check["verdict"] == "invalid"]
