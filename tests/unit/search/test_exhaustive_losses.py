"""The exhaustive search by losses: boards do in it what they do by themselves, and it comes to where a lock matters."""

from __future__ import annotations

from itertools import permutations
from pathlib import Path

import pytest
from brownout.cli import main
from brownout.search.exhaustive.board import TICK_MS
from brownout.search.exhaustive.messages import SearchScope
from brownout.search.exhaustive.search import StateSpaceSearch, search_exhaustively
from brownout.search.exhaustive.steps import LOCKSTEP_TIMINGS
from brownout_node.core import schema
from exhaustive_runs import ReferenceBoard, run_exhaustive_search
from patched_firmware import copy_firmware_with_bug

pytestmark = pytest.mark.rest


def test_lossless_search_matches_live_boards() -> None:
    """Tick by tick, until every board has decided."""
    searcher = StateSpaceSearch(SearchScope(3, 2, 0, 0, losses=0))
    cluster = searcher.cluster
    boards = [ReferenceBoard(number, 3, cluster.messages, LOCKSTEP_TIMINGS) for number in (1, 2, 3)]
    for command in cluster.commands:
        board = boards[command.board - 1]
        board.node.command(command.client, 1, schema.PUT, command.key, command.value, None, 0)
        board.run_step()
    state = cluster.initial_state
    for _tick in range(12):
        sent_by_board = [board.sent_message_ids for board in boards]
        for index, board in enumerate(boards):
            peer_messages, board.sent_message_ids = (
                [number for other, sent in enumerate(sent_by_board) if other != index for number in sent],
                set(),
            )
            arriving = {number for number in peer_messages if index + 1 in cluster.recipients(number)}
            assert set(state.inboxes[0]) == arriving
            for number in state.inboxes[0]:
                message = cluster.messages.by_number[number]
                board.node.receive(message.source, message.data, board.node.now_ms)
                board.run_step()
            board.node.tick(board.node.now_ms + TICK_MS)
            board.run_step()
            while len(state.sent) == index + 1 and not (index == 2 and state.starts_tick):
                state = next(cluster.possible_steps(state)).next_state
            assert cluster.boards[index].decided_log(state.board_states[index]) == board.decided_log
    assert all(board.decided_log for board in boards)


# What it finds.


def test_firmware_is_safe_with_locks_across_rounds() -> None:
    result = search_exhaustively(SearchScope(3, 1, 0, 0, losses=4))
    assert (result.ended, result.broken, result.completed_depth) == ("exhausted", None, 4)
    assert result.rounds >= 2 and result.locked_rounds >= 1
    assert result.states == sum(result.levels) > 1000


RING_CUTS = tuple(f"b{one} -> b{other}" for one, other in permutations(range(1, 6), 2) if (one - other) % 5 in (2, 3))
STAR_CUTS = tuple(f"b{one} -> b{other}" for one, other in permutations(range(2, 5), 2))


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    "scope",
    [
        SearchScope(5, 1, 0, 0, losses=1, lost=RING_CUTS),
        SearchScope(4, 2, 0, 0, losses=2, rounds=2, lost=STAR_CUTS),
        pytest.param(SearchScope(5, 1, 0, 0, losses=3, lost=RING_CUTS), marks=pytest.mark.long),
        pytest.param(SearchScope(5, 1, 1, 0, losses=1, lost=RING_CUTS), marks=pytest.mark.long),
    ],
    ids=["ring", "star", "ring-three-losses", "ring-crash"],
)
def test_following_a_precommit_is_safe(scope: SearchScope) -> None:
    """In these shapes no decision is possible unless boards take a precommit as proof of a quorum."""
    searcher = StateSpaceSearch(scope)
    assert searcher.run(lambda: False, 1_000_000, lambda *_: None)[0] == "exhausted"
    hub = searcher.cluster.boards[0]
    assert any(hub.decided_log(state_number) for state_number in range(len(hub.states)))


def test_crashes_timeouts_and_losses_add_states() -> None:
    base_state_count = search_exhaustively(SearchScope(3, 1, 0, 0, losses=0)).states
    for scope in (
        SearchScope(3, 1, 1, 0, losses=0),
        SearchScope(3, 1, 0, 1, losses=0),
        SearchScope(3, 1, 0, 0, losses=1),
    ):
        result = search_exhaustively(scope)
        assert (result.ended, result.broken) == ("exhausted", None)
        assert result.states > base_state_count


# A board asks for a proposal that it has missed, so a round fails only if the answer is lost too.
LOCK_BUGS = [
    ("lock-ignored", ("--losses", "4"), "voting", "which had no quorum since"),
    ("votes-sent-once", ("--losses", "2"), "liveness", "it never answers"),
    ("valid-value-forgotten", ("--losses", "3", "--crashes", "1"), "agreement", "b3 decides"),
]
LOCK_BUG_PARAMS = [
    pytest.param(*row, id=row[0], marks=pytest.mark.long if row in LOCK_BUGS[2:] else ()) for row in LOCK_BUGS
]


@pytest.mark.parametrize(("name", "bounds", "promise", "detail"), LOCK_BUG_PARAMS)
def test_lock_bugs_are_detected_from_initial_state(
    name: str, bounds: tuple[str, ...], promise: str, detail: str, tmp_path: Path
) -> None:
    code, result = run_exhaustive_search(copy_firmware_with_bug(tmp_path / "firmware", name), *bounds)
    assert (code, result["ended"], result["broken"]["promise"]) == (1, "violation", promise)
    assert detail in result["broken"]["detail"]
    assert result["completed"] == int(bounds[1]) - 1
    trace = " ".join(result["broken"]["steps"])
    assert trace.count(" is lost") + trace.count(" is overtaken") == int(bounds[1])


@pytest.mark.long
@pytest.mark.parametrize("bounds", [row[1] for row in LOCK_BUGS[2:]], ids=" ".join)
def test_unpatched_firmware_passes_lock_bug_scopes(bounds: tuple[str, ...]) -> None:
    code, result = run_exhaustive_search(None, *bounds)
    assert (code, result["ended"], result["broken"], result["completed"]) == (0, "exhausted", None, int(bounds[1]))


# b2 alone locks on what client 1000 asked for, then b1 alone on something else. b2 never gets that value.
LOST_MESSAGES_PREFIX = """
b2 -> b1 proposal h1 r0; b2 -> b3 proposal h1 r0; b3 -> b2 proposal h1 r1; b1 -> b2 proposal h1 r1
b1 -> b3 prevote h1 r1; b1 -> b3 precommit h1 r1; b1 -> b2 proposal h1 r2; b1 -> b3 proposal h1 r2
b2 -> b1 request; b2 -> b3 request; b3 -> b1 request; b3 -> b2 request; b2 -> b1 entries; b2 -> b3 entries
"""


def test_fourth_round_bug_is_detected_from_prefix(tmp_path: Path) -> None:
    prefix_file = tmp_path / "course.txt"
    prefix_file.write_text(LOST_MESSAGES_PREFIX, encoding="utf-8")
    bounds = ("--losses", "1", "--commands", "2", "--lost", str(prefix_file))
    code, result = run_exhaustive_search(copy_firmware_with_bug(tmp_path / "firmware", "any-majority-unlocks"), *bounds)
    assert (code, result["broken"]["promise"]) == (1, "voting")
    assert "at h1 r1 and prevotes" in result["broken"]["detail"] and "at r3" in result["broken"]["detail"]
    code, result = run_exhaustive_search(None, *bounds)
    assert (code, result["ended"], result["broken"]) == (0, "exhausted", None)
    assert result["locked_rounds"] >= 2


# b1 alone locks, and b3, which proposes next, knows of nothing.
LONE_LOCK_PREFIX = "b2 -> b3 proposal h1 r0; b1 -> b3 proposal h1 r0; b1 -> b2 precommit h1 r0; b2 -> b3 request"


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("name", ["lock-forgotten-at-boot", "lock-not-persisted", None])
def test_lock_must_survive_a_crash_at_any_point(name: str | None, tmp_path: Path) -> None:
    prefix_file = tmp_path / "course.txt"
    prefix_file.write_text(LONE_LOCK_PREFIX, encoding="utf-8")
    firmware = copy_firmware_with_bug(tmp_path / "firmware", name) if name else None
    code, result = run_exhaustive_search(firmware, "--losses", "0", "--crashes", "1", "--lost", str(prefix_file))
    if name:
        assert code == 1 and "which had no quorum since" in result["broken"]["detail"]
    else:
        assert (code, result["ended"], result["broken"]) == (0, "exhausted", None)


# The command.


def test_cli_prints_loss_coverage(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["exhaustive", "--losses", "3"]) == 0
    output = " ".join(capsys.readouterr().out.split())
    assert "3 boards, 1 command, 0 crashes, 0 time-outs, at most 3 lost messages: " in output
    assert "states a second)" in output
    assert "every execution with up to 3 lost messages was seen, however long" in output
    assert "with a lock from an earlier one" in output


def test_time_limit_reports_completed_loss_count(capsys: pytest.CaptureFixture[str]) -> None:
    code = main(["exhaustive", "--losses", "20", "--time-limit", "0.5s"])
    output = " ".join(capsys.readouterr().out.split())
    assert code == 3
    assert "ended by --time-limit" in output and "up to 20 lost messages was seen" not in output


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--losses", "2", "--depth", "3"], "--depth: not with --losses"),
        (["--rounds", "2"], "--lost, --rounds: only with --losses"),
        (["--losses", "2", "--lost", __file__.replace("losses", "nothing")], "does not exist"),
        (["--losses", "2", "--lost", "EMPTY"], "lists no message"),
    ],
)
def test_conflicting_arguments_exit_with_usage_error(
    arguments: list[str], message: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "empty.txt").write_text("b1 says nothing\n", encoding="utf-8")
    args = [str(tmp_path / "empty.txt") if argument == "EMPTY" else argument for argument in arguments]
    assert main(["exhaustive", *args]) == 2
    assert message in capsys.readouterr().err
