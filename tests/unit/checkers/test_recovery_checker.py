"""The check `recovery`: histories that must fail it, some that must not, and a simulated disaster that cannot heal."""

from __future__ import annotations

from pathlib import Path

import pytest
from brownout.checkers import recovery
from brownout.checkers.analysis.run.run import Run
from brownout.config.campaign.file import load_campaign
from brownout.config.campaign.planner import plan
from brownout.config.rig.file import load_rig
from brownout.history.types import Check, Verdict
from brownout.labs.simulated.runs import simulate
from brownout.verdicts import check_history
from history_builder import HistoryBuilder, booted_builder

MAJORITY_LOST_CAMPAIGN = """
[campaign]
name = "majority-lost"
description = "a majority of the journals is gone after a blackout"
duration_s = 8.0
voters = 5

[workload]
clients = 3
operations_per_s = 40.0

[[fault]]
kind = "split"
groups = [["b4", "b5"], ["b1", "b2", "b3"]]
at_s = 2.0
for_s = 5.9

[[fault]]
kind = "blackout"
at_s = 5.0
for_s = 1.0

[[fault]]
kind = "wipe"
select = ["b1", "b2", "b3"]
at_s = 5.3
for_s = 0.3

[checks]
progress_within_s = 4.0
converge_within_s = 4.0
"""


def recovery_result(builder: HistoryBuilder) -> Check:
    return recovery.check(Run(builder.history()))


def build_run_with_one_put(voter_count: int = 3) -> HistoryBuilder:
    builder = booted_builder(voter_count)
    builder.run_operation("put", "k", "a")
    return builder


def restore_state(builder: HistoryBuilder, board: str, height: int, digest: str = "d1", may_vote: bool = False) -> None:
    builder.emit(board, "caught_up", first=1, next=height, source=0)
    builder.emit(board, "restored", height=height, check="c1", digest=digest, votes=may_vote)
    builder.boards[board].next_height = height


def test_restored_board_awaiting_admission_is_valid() -> None:
    builder = build_run_with_one_put()
    builder.cut_power("f01", "b2", journal=1, kind="restore")
    restore_state(builder, "b2", builder.height)
    builder.admit("b2")
    builder.run_operation("put", "k", "b")
    check = recovery_result(builder)
    assert check.verdict == Verdict.VALID, check.detail
    assert check.metrics == {"journals_lost": 1, "states_restored": 1}


def test_restored_board_voting_immediately_is_invalid() -> None:
    builder = build_run_with_one_put()
    builder.cut_power("f01", "b2", journal=1, kind="restore")
    restore_state(builder, "b2", builder.height)
    builder.run_operation("put", "k", "b")
    check = recovery_result(builder)
    assert check.verdict == Verdict.INVALID
    assert "b2 was restored from a saved state and votes at height 2 before the log has admitted it" in check.detail


def test_restored_board_voting_after_reboot_is_invalid() -> None:
    builder = build_run_with_one_put()
    builder.cut_power("f01", "b2", journal=1, kind="restore")
    restore_state(builder, "b2", builder.height)
    builder.boot("b2")
    builder.run_operation("put", "k", "b")
    assert "votes at height 2" in recovery_result(builder).detail


def test_restored_board_claiming_vote_is_invalid() -> None:
    builder = build_run_with_one_put()
    builder.cut_power("f01", "b2", journal=1, kind="restore")
    restore_state(builder, "b2", builder.height, may_vote=True)
    assert "says that it may vote with a state that was saved" in recovery_result(builder).detail


def test_restored_state_must_match_log() -> None:
    builder = build_run_with_one_put()
    builder.emit("b1", "digest", protocol="vote", height=builder.height, digest="d1", count=1)
    builder.cut_power("f01", "b2", journal=1, kind="restore")
    restore_state(builder, "b2", builder.height, digest="d2")
    builder.admit("b2")
    assert "b2 was restored to a state that differs from that of b1 at height 2" in recovery_result(builder).detail


def test_majority_loss_lists_lost_operations() -> None:
    builder = build_run_with_one_put()
    builder.run_operation("put", "k", "b")
    builder.run_operation("put", "other", "c", boards=["b1", "b2"], voting=["b1", "b2"])
    builder.cut_power("f01", "b1", "b2", journal=1, kind="wipe")
    check = recovery_result(builder)
    assert check.verdict == Verdict.INVALID
    assert "b1, b2 lost their journals" in check.detail
    assert "b3 still knows the log below height 3" in check.detail
    assert "1 acknowledged operation is lost, put other = 'c' at height 3 first" in check.detail
    assert [(entry["key"], entry["value"], entry["note"]) for entry in check.evidence] == [("other", "c", "lost")]
    assert check.metrics["operations_lost"] == 1
    assert check.first["board"] == "b2", "dated by the loss, not by what was lost"
    assert check.first["at_s"] > check.evidence[0]["finished_s"]


def test_majority_loss_is_invalid_without_data_loss() -> None:
    builder = build_run_with_one_put()
    builder.cut_power("f01", "b1", "b2", journal=1, kind="wipe")
    check = recovery_result(builder)
    assert check.verdict == Verdict.INVALID
    assert "which is everything that was acknowledged" in check.detail


def test_one_lost_journal_is_named_in_the_singular() -> None:
    builder = build_run_with_one_put(voter_count=2)
    builder.cut_power("f01", "b1", journal=1, kind="wipe")
    assert "b1 lost its journal, and the rest lack a majority" in recovery_result(builder).detail


def test_minority_loss_is_valid() -> None:
    builder = build_run_with_one_put(5)
    builder.cut_power("f01", "b1", "b2", journal=1, kind="wipe")
    assert recovery_result(builder).verdict == Verdict.VALID


@pytest.mark.rest
def test_simulated_majority_loss_lists_lost_operations(tmp_path: Path) -> None:
    file = tmp_path / "majority-lost.toml"
    file.write_text(MAJORITY_LOST_CAMPAIGN)
    rig = load_rig("sim")
    history = simulate(plan(load_campaign(str(file)), rig, 1), rig).history
    verdict = check_history(history)
    recovery_check = next(check for check in verdict["checks"] if check["name"] == "recovery")
    assert (verdict["verdict"], recovery_check["verdict"]) == ("invalid", "invalid")
    assert "b1, b2, b3 lost their journals" in recovery_check["detail"]
    recoverable_below = recovery_check["metrics"]["recoverable_below_height"]
    lost = [
        operation
        for operation in history.operations
        if operation.operation in ("put", "cas")
        and operation.status == "ok"
        and operation.height is not None
        and operation.height >= recoverable_below
    ]
    # what the three decided while the others were cut off
    assert len(lost) == recovery_check["metrics"]["operations_lost"] > 1
    reported = {(entry["client"], entry["request"]) for entry in recovery_check["evidence"]}
    assert reported <= {(operation.client, operation.request) for operation in lost}
    assert len(reported) == min(len(lost), recovery.MAX_LISTED_OPERATIONS)
