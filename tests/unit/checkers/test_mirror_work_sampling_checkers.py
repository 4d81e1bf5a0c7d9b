"""The checkers of the mirror, of work and of sampling: small true stories, and each with its own thing gone wrong."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable
from typing import Any

import pytest
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.of_protocols import check_mirror as mirror
from brownout.checkers.of_protocols import check_sampling as sampling
from brownout.checkers.of_protocols import check_work as work
from brownout.history.types import Check, Operation, Outcome, Verdict
from brownout_node.core import codec
from brownout_node.core.mirror import COUNTER, ELEMENT, REGISTER
from history_builder import HistoryBuilder, assert_invalid, assert_valid, booted_builder, event_matcher

Checker = Callable[[Run], Check]


def run_checker(checker: Checker, builder: HistoryBuilder, **options: dict[str, int]) -> Check:
    history = builder.history()
    history.plan["options"] = options
    return checker(Run(history))


def assert_check_passes(checker: Checker, builder: HistoryBuilder, **options: dict[str, int]) -> Check:
    return assert_valid(run_checker(checker, builder, **options))


def assert_check_fails(checker: Checker, builder: HistoryBuilder, *fragments: str, **options: dict[str, int]) -> Check:
    return assert_invalid(run_checker(checker, builder, **options), *fragments)


# The mirror.


class MirrorHistoryBuilder(HistoryBuilder):
    """Three boards; every update is merged by all others at once, unless a test says otherwise."""

    def __init__(self) -> None:
        super().__init__(3)
        self.rows: dict[tuple[int, int], tuple[Any, ...]] = {}
        self.update_counts: dict[str, int] = {}
        self.boot()

    def next_dot(self, board: str) -> dict[str, int]:
        self.update_counts[board] = self.update_counts.get(board, 0) + 1
        return {"line": self.boards[board].number, "number": self.update_counts[board]}

    def write(  # type: ignore[override]
        self,
        board: str,
        operation: str,
        key: str,
        value: str,
        receivers: Iterable[str] | None = None,
        emit_event: bool = True,
    ) -> Operation:
        client_operation = self.invoke_operation(operation, key, value, board=board)
        request = {"client": client_operation.client, "request": client_operation.request, "key": key}
        dot = self.next_dot(board)
        row_key = (dot["line"], dot["number"])
        if operation == "increment":
            previous_rows = [
                row for row in self.rows.values() if row[0] == row_key[0] and row[2] == COUNTER and row[3] == key
            ]
            added, subtracted = previous_rows[0][5:] if previous_rows else (0, 0)
            added, subtracted = added + max(0, int(value)), subtracted + max(0, -int(value))
            self.rows = {other_key: row for other_key, row in self.rows.items() if row not in previous_rows}
            self.rows[row_key] = (*row_key, COUNTER, key, None, added, subtracted)
            fields = {**dot, "amount": int(value), "added": added, "taken": subtracted}
            kind = "incremented"
        elif operation == "add":
            self.rows[row_key] = (*row_key, ELEMENT, key, value, 0, 0)
            kind, fields = "added", {**dot, "value": value}
        else:
            stamp = self.stamp + 1
            self.rows = {other_key: row for other_key, row in self.rows.items() if row[2] != REGISTER or row[3] != key}
            self.rows[row_key] = (*row_key, REGISTER, key, value, stamp, 0)
            kind, fields = "assigned", {**dot, "value": value, "stamp": stamp}
        if emit_event:
            self.emit(board, kind, **request, **fields)
        row = self.rows[row_key]
        for other in self.board_names(receivers):
            if other != board:
                self.emit(other, "mirrored", **dot, type=row[2], key=row[3], value=row[4], a=row[5], b=row[6])
        self.complete_operation(client_operation, "ok", None, 0)
        return client_operation

    def remove(self, board: str, key: str, value: str) -> None:
        operation = self.invoke_operation("remove", key, value, board=board)
        for row_key in [
            row_key for row_key, row in self.rows.items() if row[2] == ELEMENT and row[3:5] == (key, value)
        ]:
            del self.rows[row_key]
            dot = {"line": row_key[0], "number": row_key[1]}
            request = {"client": operation.client, "request": operation.request, "key": key, "value": value}
            self.emit(board, "removed", **request, **dot, replaced=False)
        self.complete_operation(operation, "ok", None, 0)

    def rows_digest(self) -> str:
        combined = 0
        for row in self.rows.values():
            combined ^= int.from_bytes(hashlib.sha256(codec.pack("uuukvuu", row)).digest()[:8], "big")
        return combined.to_bytes(8, "big").hex()

    def emit_final_digests(self, **digest_overrides: str) -> None:
        """All tell the digest of the same rows, or another one where a test says so."""
        for board in self.boards:
            digest = digest_overrides.get(board, self.rows_digest())
            self.emit(board, "digest", protocol="mirror", height=0, digest=digest, count=len(self.rows))
        self.advance_time(6.0)

    def read(self, operation: str, key: str, result: str, height: int = 0) -> None:
        self.complete_operation(self.invoke_operation(operation, key), "ok", result, height)


def build_mirror_run(**digest_overrides: str) -> MirrorHistoryBuilder:
    builder = MirrorHistoryBuilder()
    builder.write("b1", "increment", "hits", "5")
    builder.write("b2", "increment", "hits", "-2")
    builder.write("b1", "increment", "hits", "3")
    builder.write("b1", "add", "team", "ada")
    builder.write("b2", "add", "team", "bob")
    builder.write("b3", "assign", "mode", "day")
    builder.write("b1", "assign", "mode", "night")
    builder.remove("b3", "team", "ada")
    builder.emit_final_digests(**digest_overrides)
    return builder


def test_mirror_accepts_consistent_history() -> None:
    builder = build_mirror_run()
    builder.read("count", "hits", "6")
    builder.read("members", "team", "bob", 1)
    check = assert_check_passes(mirror.check, builder)
    assert check.metrics["rows"] == 4
    assert check.metrics["updates_untold"] == 0


def test_mirror_detects_divergent_digest() -> None:
    assert_check_fails(mirror.check, build_mirror_run(b3="00" * 8), "b3 hold something else")


@pytest.mark.parametrize(("max_rows", "verdict"), [(2, Verdict.UNKNOWN), (3, Verdict.INVALID)])
def test_mirror_divergence_is_unknown_when_full(max_rows: int, verdict: Verdict) -> None:
    """Four rows are all that fits where each board alone takes two."""
    assert run_checker(mirror.check, build_mirror_run(b3="00" * 8), mirror={"rows": max_rows}).verdict is verdict
    assert_check_passes(mirror.check, build_mirror_run(), mirror={"rows": max_rows})


def test_mirror_detects_digest_inconsistent_with_updates() -> None:
    """An update that all have lost in the same way: nothing but the sum of the updates shows it."""
    wrong_digest = "11" * 8
    assert_check_fails(
        mirror.check, build_mirror_run(b1=wrong_digest, b2=wrong_digest, b3=wrong_digest), "not the 4 rows"
    )


@pytest.mark.parametrize("result", ["5", "7", "0"])
def test_mirror_detects_wrong_counter_value(result: str) -> None:
    builder = build_mirror_run()
    builder.read("count", "hits", result)
    assert_check_fails(mirror.check, builder, f"is {result} at the end", "6 to 6")


@pytest.mark.parametrize(("age_s", "is_behind", "is_wrong"), [(3, True, False), (3, False, True), (30, True, True)])
@pytest.mark.parametrize(("write", "read", "stale"), [("increment", "count", "0"), ("add", "members", "")])
def test_mirror_gives_a_board_that_is_behind_its_time_to_converge(write, read, stale, age_s, is_behind, is_wrong):
    builder = MirrorHistoryBuilder()
    builder.write("b2", write, "k", "5", receivers=["b3"] if is_behind else None)
    builder.advance_time(age_s)
    builder.read(read, "k", stale)
    builder.advance_time(0.3)
    if is_behind:
        names = ("line", "number", "type", "key", "value", "a", "b")
        builder.emit("b1", "mirrored", **dict(zip(names, builder.rows[2, 1], strict=True)))
    builder.emit_final_digests()
    findings = run_checker(mirror.check, builder).findings
    assert any("at the end" in finding["detail"] for finding in findings) == is_wrong


def test_mirror_allows_either_outcome_of_indeterminate_increment() -> None:
    for result, verdict in (("6", Verdict.VALID), ("16", Verdict.VALID), ("17", Verdict.INVALID)):
        builder = build_mirror_run()
        operation = builder.invoke_operation("increment", "hits", "10")
        operation.outcome = Outcome.INFO
        builder.read("count", "hits", result)
        assert run_checker(mirror.check, builder).verdict is verdict


def test_mirror_detects_request_applied_twice() -> None:
    builder = build_mirror_run()
    builder.alter_events(event_matcher("b1", "incremented", number=2), request=1)
    assert_check_fails(mirror.check, builder, "twice")


@pytest.mark.parametrize(
    ("members", "message"), [("ada bob", "every add of it was removed"), ("", "nobody removed it")]
)
def test_mirror_detects_wrong_set_members(members: str, message: str) -> None:
    builder = build_mirror_run()
    builder.read("members", "team", members, len(members.split()))
    assert_check_fails(mirror.check, builder, message)


@pytest.mark.parametrize(("value", "verdict"), [("night", Verdict.VALID), ("day", Verdict.INVALID)])
def test_mirror_register_must_hold_last_assignment(value: str, verdict: Verdict) -> None:
    builder = build_mirror_run()
    builder.read("recall", "mode", value)
    check = run_checker(mirror.check, builder)
    assert check.verdict is verdict, check
    assert (
        verdict is Verdict.VALID
        or "register 'mode' is 'day' at the end; the last value assigned was 'night'" in check.detail
    )


def test_mirror_excuses_update_lost_in_wipe() -> None:
    builder = MirrorHistoryBuilder()
    builder.write("b1", "increment", "hits", "5")
    builder.write("b2", "increment", "hits", "4", receivers=[])
    del builder.rows[2, 1]
    builder.cut_power("f01", "b2", kind="wipe", journal=1)
    builder.emit_final_digests()
    builder.read("count", "hits", "5")
    assert assert_check_passes(mirror.check, builder).metrics["updates_lost_with_a_journal"] == 1
    builder.read("count", "hits", "4")
    assert_check_fails(mirror.check, builder, "5 to 9")


def test_mirror_excuses_removal_lost_in_wipe() -> None:
    for wiped in ("b3", "b2"):
        builder = MirrorHistoryBuilder()
        builder.write("b1", "add", "team", "ada")
        row = builder.rows[1, 1]
        builder.remove("b3", "team", "ada")
        builder.rows[1, 1] = row
        builder.cut_power("f01", wiped, kind="wipe", journal=1)
        builder.emit_final_digests()
        builder.read("members", "team", "ada", 1)
        if wiped == "b3":
            assert_check_passes(mirror.check, builder)
        else:
            assert_check_fails(mirror.check, builder, "not the 0 rows")


def test_mirror_tolerates_unreported_update() -> None:
    builder = MirrorHistoryBuilder()
    builder.write("b1", "add", "team", "ada", receivers=[], emit_event=False)
    builder.emit_final_digests()
    assert assert_check_passes(mirror.check, builder).detail == "nothing was written"


# Work.

MINING_TARGET = 1 << 20


def block_fields(height: int, branch: str = "a", parent: str | None = None) -> dict[str, Any]:
    parent_id = f"{branch * 12}{height - 1:04x}" if parent is None else parent
    return {
        "height": height,
        "id": f"{branch * 12}{height:04x}",
        "parent": parent_id,
        "target": MINING_TARGET,
        "total": height * work.block_work(MINING_TARGET),
        "miner": 1,
        "elapsed_ms": 100,
    }


def build_run_with_chain(tip_height: int = 12, board_count: int = 3) -> HistoryBuilder:
    builder = booted_builder(board_count)
    for height in range(1, tip_height + 1):
        for board in builder.boards:
            builder.emit(board, "adopted", **block_fields(height))
    return builder


def test_work_accepts_single_chain() -> None:
    assert assert_check_passes(work.check, build_run_with_chain()).metrics["final_height"] == 7
    assert (
        assert_check_passes(work.check, build_run_with_chain(), work={"confirmations": 3}).metrics["final_height"] == 10
    )


def test_work_limits_reorganisation_depth() -> None:
    for depth in (2, 5):
        builder = build_run_with_chain()
        builder.emit("b1", "reorganised", depth=depth, height=12 - depth, old="", new="")
        for height in range(13 - depth, 13):
            is_fork_point = height == 13 - depth
            builder.emit(
                "b1", "adopted", **block_fields(height, "b", "a" * 12 + f"{height - 1:04x}" if is_fork_point else None)
            )
        if depth == 2:
            assert assert_check_passes(work.check, builder).metrics["deepest_reorganisation"] == 2
            assert_check_fails(work.check, builder, "b1 undid 2 blocks that were final", work={"confirmations": 1})
        else:
            assert_check_passes(work.check, builder)
            assert_check_fails(work.check, builder, "undid 2 blocks", work={"confirmations": 4})


def test_work_lets_wiped_board_resync_through_fork() -> None:
    for journal in (1, 0):
        builder = build_run_with_chain()
        builder.cut_power("f01", "b3", kind="wipe" if journal else "cut", journal=journal)
        if journal:
            for height in (1, 2, 3):
                builder.emit("b3", "adopted", **block_fields(height))
            builder.emit("b3", "adopted", **block_fields(4, "b", "a" * 12 + "0003"))
        builder.emit("b3", "reorganised", depth=1, height=3, old="", new="")
        for height in range(4, 13):
            builder.emit("b3", "adopted", **block_fields(height))
        if journal:
            assert_check_passes(work.check, builder)
        else:
            assert_check_fails(work.check, builder, "b3 undid 4 blocks")


@pytest.mark.parametrize("first_reported_height", [5, 6])
def test_work_tolerates_reorganisation_hidden_by_power_cut(first_reported_height: int) -> None:
    """Where it was for more work: a block above the one that was told last."""
    builder = build_run_with_chain(3)
    for board in builder.boards:
        builder.emit(board, "adopted", **block_fields(4, "b" if board == "b3" else "a", "a" * 12 + "0003"))
    builder.cut_power("f01", "b3")
    for height in range(5, 13):
        for board in builder.boards:
            if board != "b3" or height >= first_reported_height:
                builder.emit(board, "adopted", **block_fields(height))
    if first_reported_height == 6:
        assert_check_passes(work.check, builder)
    else:
        assert_check_fails(work.check, builder, "b3 gave up a branch at height 4 for another with no more work")


def test_work_requires_more_work_to_switch_branch() -> None:
    for extra_blocks in (0, 1):
        builder = build_run_with_chain()
        builder.emit("b1", "reorganised", depth=1, height=11, old="", new=block_fields(12 + extra_blocks, "b")["id"])
        builder.emit("b1", "adopted", **block_fields(12, "b", "a" * 12 + f"{11:04x}"))
        if extra_blocks:
            builder.emit("b1", "adopted", **block_fields(13, "b"))
            assert_check_passes(work.check, builder)
        else:
            assert_check_fails(work.check, builder, "b1 gave up a branch at height 12")


def test_work_detects_different_final_blocks() -> None:
    builder = build_run_with_chain(4)
    for height in range(5, 13):
        forked_block = block_fields(height, "c", "a" * 12 + "0004" if height == 5 else None)
        for board in builder.boards:
            builder.emit(board, "adopted", **(forked_block if board == "b2" else block_fields(height)))
    assert_check_fails(work.check, builder, "b1 and b2 have different final blocks at height 5")


@pytest.mark.parametrize(
    ("changed", "message"),
    [({"parent": "f" * 16}, "parent is not the block"), ({"total": 5}, "wrong total")],
)
def test_work_detects_malformed_chain(changed: dict[str, Any], message: str) -> None:
    builder = build_run_with_chain()
    builder.alter_events(event_matcher("b2", "adopted", height=8), **changed)
    assert_check_fails(work.check, builder, "b2", message)


def test_work_detects_unreported_block_replacement() -> None:
    builder = build_run_with_chain()
    builder.emit("b3", "adopted", **{**block_fields(12, "b"), "parent": block_fields(11)["id"]})
    assert_check_fails(work.check, builder, "without reporting a reorganisation")


def test_work_detects_adopted_block_differing_from_mined() -> None:
    builder = build_run_with_chain()
    fields = block_fields(6)
    builder.emit(
        "b1", "mined", height=6, id=fields["id"], parent=fields["parent"], target=MINING_TARGET + 1, elapsed_ms=1
    )
    assert_check_fails(work.check, builder, "whose target differs")


def build_run_with_post(
    included: bool = True, value: str = "hello", duplicate_height: int | None = None
) -> HistoryBuilder:
    builder = booted_builder()
    operation = builder.invoke_operation("post", "note", "hello")
    request = {"client": operation.client, "request": operation.request, "value": value}
    for height in range(1, 13):
        for board in builder.boards:
            builder.emit(board, "adopted", **block_fields(height))
            if (included and height == 2) or height == duplicate_height:
                builder.emit(board, "included", height=height, id=block_fields(height)["id"], **request)
    builder.complete_operation(operation, "ok", None, 2)
    return builder


def test_work_requires_answered_post_in_chain_once() -> None:
    assert assert_check_passes(work.check, build_run_with_post()).metrics["posts_answered"] == 1
    assert_check_fails(work.check, build_run_with_post(included=False), "not in the block")
    assert_check_fails(work.check, build_run_with_post(value="forged"), "never asked for")
    assert_check_fails(work.check, build_run_with_post(duplicate_height=4), "at heights [2, 4]")


@pytest.mark.parametrize(("answer_height", "verdict"), [(7, Verdict.VALID), (6, Verdict.INVALID)])
def test_work_requires_confirmations_before_answer(answer_height: int, verdict: Verdict) -> None:
    """Six blocks from height 2 on reach up to height 7."""
    builder = booted_builder()
    operation = builder.invoke_operation("post", "note", "hello")
    operation.answered = "b1"
    request = {"client": operation.client, "request": operation.request, "value": "hello"}
    for height in range(1, 13):
        for board in builder.boards:
            builder.emit(board, "adopted", **block_fields(height))
            if height == 2:
                builder.emit(board, "included", height=height, id=block_fields(height)["id"], **request)
        if height == answer_height:
            builder.complete_operation(operation, "ok", None, 2)
        builder.advance_time(2.0)
    check = run_checker(work.check, builder)
    assert check.verdict is verdict, check
    assert verdict is Verdict.VALID or "answered a post at height 2 when its chain ended at 6" in check.detail


def test_work_detects_lagging_board() -> None:
    builder = build_run_with_chain(6)
    for height in range(7, 13):
        for board in ("b1", "b2"):
            builder.emit(board, "adopted", **block_fields(height))
    builder.emit("b3", "fork_refused", height=12, id="e" * 16, source=1)
    builder.advance_time(8.0)
    assert_check_fails(work.check, builder, "b3 is at height 6", "refused a deep fork")


# Sampling.


def build_sampling_run(
    values: dict[str, str] | None = None, reply: str = "red", requested: str = "red", poll_count: int = 12
) -> HistoryBuilder:
    builder = booted_builder(5)
    operation = builder.invoke_operation("choose", "colour", requested)
    for board in builder.boards:
        value = (values or {}).get(board, "red")
        if value:
            builder.emit(board, "accepted", key="colour", value=value, polls=poll_count, unclear=2)
    builder.complete_operation(operation, "ok" if reply == requested else "mismatch", reply, poll_count)
    builder.advance_time(6.0)
    return builder


def test_sampling_accepts_agreement_and_reports_error_bound() -> None:
    options = {"k": 3, "alpha": 2, "beta": 4}
    check = assert_check_passes(sampling.check, build_sampling_run(), sampling=options)
    # 60 polls of 3 among 4 others, of which 1 prefers something else: two of those cannot be drawn.
    assert check.metrics["error_bound"] == 0.0
    options = {"k": 1, "alpha": 1, "beta": 4}
    assert assert_check_passes(sampling.check, build_sampling_run(), sampling=options).metrics[
        "error_bound"
    ] == pytest.approx(60 / 4**4)


def test_sampling_detects_conflicting_values() -> None:
    builder = build_sampling_run({"b4": "blue"})
    builder.complete_operation(builder.invoke_operation("choose", "colour", "blue"), "mismatch", "red", 3)
    assert_check_fails(sampling.check, builder, "b1 accepted 'red'", "b4 accepted 'blue'")


def test_sampling_detects_unrequested_value() -> None:
    assert_check_fails(sampling.check, build_sampling_run(requested="green", reply="red"), "which nobody asked for")


@pytest.mark.parametrize(("poll_count", "verdict"), [(10, Verdict.VALID), (9, Verdict.INVALID)])
def test_sampling_requires_enough_polls(poll_count: int, verdict: Verdict) -> None:
    """Two of them had no outcome."""
    check = run_checker(sampling.check, build_sampling_run(poll_count=poll_count))
    assert check.verdict is verdict, check
    assert verdict is Verdict.VALID or "after 7 polls with an outcome; it takes 8 in a row" in check.detail


def test_sampling_detects_answer_without_acceptance() -> None:
    builder = build_sampling_run()
    builder.complete_operation(builder.invoke_operation("chosen", "colour"), "ok", "blue", 0)
    assert_check_fails(sampling.check, builder, "which no board accepted")
    builder = build_sampling_run()
    operation = builder.invoke_operation("choose", "colour", "blue")
    builder.complete_operation(operation, "ok", "red", 0)
    assert_check_fails(sampling.check, builder, "was told ok with 'red'")


def test_sampling_detects_board_that_never_accepts() -> None:
    assert_check_fails(sampling.check, build_sampling_run({"b5": ""}), "b5 has not accepted 1 key,")


def test_sampling_requires_wiped_board_to_accept_again() -> None:
    builder = build_sampling_run()
    builder.cut_power("f01", "b2", kind="wipe", journal=1)
    builder.advance_time(8.0)
    assert_check_fails(sampling.check, builder, "b2 has not accepted")
    builder.emit("b2", "digest", protocol="sampling", height=0, digest="ab" * 8, count=1)
    assert_check_passes(sampling.check, builder)
