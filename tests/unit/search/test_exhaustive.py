"""The exhaustive search of tiny clusters: it sees all that a naive one sees, and finds bugs by their shortest way."""

from __future__ import annotations

import copy
import random
from collections.abc import Iterator
from pathlib import Path

import pytest
from brownout.cli import main
from brownout.search.exhaustive.board import COMMAND, TIME_OUT, ModelBoard
from brownout.search.exhaustive.messages import MessageTable, SearchScope
from brownout.search.exhaustive.search import StateSpaceSearch, search_exhaustively
from brownout_node.core import schema
from exhaustive_runs import ReferenceBoard, run_exhaustive_search
from patched_firmware import copy_and_patch_firmware, copy_firmware_with_bug
from thoroughness import quick_or_long

pytestmark = pytest.mark.rest

ObservedState = tuple[tuple[frozenset[int], tuple[tuple[int, bytes], ...]], ...]


def brute_force_states(scope: SearchScope, messages: MessageTable) -> set[ObservedState]:
    """What boards have sent and decided behind every path of the scope, each walked on its own; no state is merged."""
    commands = scope.client_commands()
    seen: set[ObservedState] = set()

    def enabled_inputs(
        boards: list[ReferenceBoard], index: int, timeouts_left: int, submitted: frozenset[int]
    ) -> Iterator[tuple[str, int]]:
        for other in boards:
            for number in sorted(other.sent_message_ids) if other is not boards[index] else ():
                if messages.by_number[number].to in (index + 1, schema.VOTERS):
                    yield "deliver", number
        for number, command in enumerate(commands):
            if command.board == index + 1 and number not in submitted:
                yield "submit", number
        if timeouts_left:
            yield "time", 0

    def walk(
        boards: list[ReferenceBoard], depth: int, crashes_left: int, timeouts_left: int, submitted: frozenset[int]
    ) -> None:
        seen.add(
            tuple((frozenset(board.sent_message_ids), tuple(sorted(board.decided_log.items()))) for board in boards)
        )
        if depth == 0:
            return
        for index in range(len(boards)):
            for kind, argument in enabled_inputs(boards, index, timeouts_left, submitted):
                after = copy.deepcopy(boards, {id(messages): messages})
                effect_count = after[index].apply_input(kind, argument, commands)
                remaining = (
                    timeouts_left - (kind == "time"),
                    submitted | {argument} if kind == "submit" else submitted,
                )
                walk(after, depth - 1, crashes_left, *remaining)
                for cut in range(1, effect_count) if crashes_left else ():
                    after = copy.deepcopy(boards, {id(messages): messages})
                    after[index].apply_input(kind, argument, commands, cut)
                    walk(after, depth - 1, crashes_left - 1, *remaining)
            if crashes_left:
                after = copy.deepcopy(boards, {id(messages): messages})
                after[index].apply_input("restart", 0, commands)
                walk(after, depth - 1, crashes_left - 1, timeouts_left, submitted)

    walk(
        [ReferenceBoard(number, scope.boards, messages) for number in range(1, scope.boards + 1)],
        *scope_budgets(scope),
        frozenset(),
    )
    return seen


def scope_budgets(scope: SearchScope) -> tuple[int, int, int]:
    return scope.depth, scope.crashes, scope.timeouts


@pytest.mark.parametrize(
    "scope",
    [
        SearchScope(2, 1, 1, 1, quick_or_long(3, 4)),
        SearchScope(3, 2, 1, 1, quick_or_long(2, 3)),
        SearchScope(1, 2, 2, 1, quick_or_long(3, 4)),
    ],
)
def test_search_matches_brute_force_states(scope: SearchScope) -> None:
    searcher = StateSpaceSearch(scope)
    end_reason, *_ = searcher.run(lambda: False, 10**6, lambda _depth, _states: None)
    assert end_reason in ("depth", "exhausted")
    boards = searcher.cluster.boards
    seen = set()
    for state in searcher.visits:
        logs = [
            tuple(sorted(board.decided_log(board_state).items()))
            for board, board_state in zip(boards, state.board_states, strict=True)
        ]
        seen.add(tuple(zip(state.sent, logs, strict=True)))
    assert len(seen) > 10
    assert seen == brute_force_states(scope, searcher.cluster.messages)


def test_memoized_board_matches_live_board() -> None:
    """Random inputs, to boards that just run and to the search's, which remembers what equal states did."""
    generator = random.Random(7)
    messages = MessageTable()
    commands = SearchScope(commands=3).client_commands()
    model_boards = [ModelBoard(number, 3, commands, messages) for number in (1, 2, 3)]
    compared_count = decided_count = 0
    for _ in range(40):
        reference_boards = [ReferenceBoard(number, 3, messages) for number in (1, 2, 3)]
        model_states = [model_board.initial_state for model_board in model_boards]
        for _ in range(40):
            index = generator.randrange(3)
            board, model_board = reference_boards[index], model_boards[index]
            deliverable = [
                number for other in reference_boards if other is not board for number in other.sent_message_ids
            ]
            deliverable = [
                number for number in sorted(deliverable) if messages.by_number[number].to in (index + 1, schema.VOTERS)
            ]
            kind = generator.choice(["deliver"] * 12 + ["submit", "time", "restart"])
            if kind == "deliver" and not deliverable:
                continue
            argument = generator.choice(deliverable) if kind == "deliver" else generator.randrange(3)
            sent_before, board.sent_message_ids = board.sent_message_ids, set()
            board.apply_input(kind, argument, commands)
            if kind == "deliver":
                outcome = model_board.input_outcomes(model_states[index], argument)[0]
            elif kind == "submit":
                outcome = model_board.input_outcomes(model_states[index], COMMAND - argument)[0]
            elif kind == "restart":
                outcome = model_board.restart_outcome(model_states[index])
            elif not (outcomes := model_board.input_outcomes(model_states[index], TIME_OUT)):
                assert not board.sent_message_ids
                board.sent_message_ids = sent_before
                break
            else:
                outcome = outcomes[0]
            assert set(outcome.sent) == board.sent_message_ids
            model_states[index] = outcome.next_state
            assert model_board.decided_log(outcome.next_state) == board.decided_log
            assert outcome.violation == ""
            board.sent_message_ids |= sent_before
            compared_count += 1
            decided_count += bool(board.decided_log)
    assert compared_count > 800 and decided_count > 100


@pytest.mark.long
def test_restarts_survive_journal_garbage_collection() -> None:
    board = ModelBoard(1, 3, [], MessageTable())
    board_state = board.initial_state
    for _ in range(530):
        outcome = board.restart_outcome(board_state)
        assert outcome.violation == ""
        board_state = outcome.next_state


@pytest.mark.long
def test_firmware_is_safe_in_small_scope() -> None:
    result = search_exhaustively(SearchScope(commands=1, crashes=1, timeouts=1, depth=50))
    assert result.broken is None
    assert result.ended == "exhausted" and result.completed_depth < 50
    assert result.states == sum(result.levels) > 10_000
    assert result.transitions > result.states
    assert result.runs < result.states / 2, "what equal states did is remembered"


def test_larger_scope_has_more_states() -> None:
    base_state_count = search_exhaustively(SearchScope(2, 1, 0, 0, depth=3)).states
    larger_scopes = (
        SearchScope(3, 1, 0, 0, 3),
        SearchScope(2, 2, 0, 0, 3),
        SearchScope(2, 1, 1, 0, 3),
        SearchScope(2, 1, 0, 1, 3),
        SearchScope(2, 1, 0, 0, 4),
    )
    for scope in larger_scopes:
        assert search_exhaustively(scope).states > base_state_count
    assert search_exhaustively(SearchScope(2, 0, 0, 0, depth=5)).states == 1


def test_limits_and_interrupt_end_search() -> None:
    wide_scope = SearchScope(3, 2, 3, 3, depth=100)
    result = search_exhaustively(wide_scope, time_limit_s=0)
    assert (result.ended, result.states, result.completed_depth) == ("time", 1, 0)
    result = search_exhaustively(wide_scope, max_states=2000)
    assert result.ended == "states" and 2000 < result.states < 20_000 and 0 < result.completed_depth < 10
    progress_calls = []

    def interrupt(depth: int, states: int) -> None:
        progress_calls.append((depth, states))
        if depth == 3:
            raise KeyboardInterrupt

    result = search_exhaustively(wide_scope, progress=interrupt)
    assert (result.ended, result.completed_depth, result.broken) == ("interrupted", 2, None)
    assert progress_calls[0] == (1, 1) and progress_calls[-1][1] == result.states


# What is wrong with a firmware comes out. Each changed one runs in a process of its own.


DETECTED_BUGS = [
    ("quorum-off-by-one", ("--timeouts", "3", "--depth", "6"), "agreement", 5, "b3 decides an empty batch"),
    ("persist-after-send", ("--depth", "6"), "durability", 3, "which its journal does not hold"),
    ("prevote-twice-after-reboot", ("--depth", "6"), "voting", 6, "two prevotes at h1 r0"),
    ("height-saved-seldom", ("--depth", "6"), "durability", 3, "it starts from h1, which is decided in its journal"),
    ("answered-before-decided", ("--depth", "6"), "durability", 1, "which its journal does not hold"),
    ("lock-ignored", ("--timeouts", "3", "--crashes", "0", "--depth", "9"), "voting", 6, "which had no quorum since"),
]


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize(
    ("name", "scope_args", "promise", "step_count", "detail"),
    [pytest.param(*row, id=row[0], marks=pytest.mark.long if row[3] > 5 else ()) for row in DETECTED_BUGS],
)
def test_known_bugs_yield_shortest_counterexample(
    name: str, scope_args: tuple[str, ...], promise: str, step_count: int, detail: str, tmp_path: Path
) -> None:
    code, result = run_exhaustive_search(copy_firmware_with_bug(tmp_path / "firmware", name), *scope_args)
    assert code == 1
    assert result["ended"] == "violation" and result["completed"] == step_count - 1
    assert result["broken"]["promise"] == promise
    assert detail in result["broken"]["detail"]
    assert len(result["broken"]["steps"]) == step_count
    assert result["broken"]["steps"][0].startswith("client 1000 asks b2 to put k = v1; b2 sends request of client 1000")


def test_invented_command_violates_validity(tmp_path: Path) -> None:
    patched_line = "commands = self.pool.batch() + [(1999, 1, schema.PUT, 'k', 'made up', None)]"
    firmware = copy_and_patch_firmware(
        tmp_path / "firmware", "core/vote.py", "commands = self.pool.batch()", patched_line
    )
    code, result = run_exhaustive_search(firmware, "--crashes", "0")
    assert (code, result["broken"]["promise"]) == (1, "validity")
    assert "what no client asked for: (1999, 1)" in result["broken"]["detail"]


def test_erased_decision_violates_durability(tmp_path: Path) -> None:
    # A boot that forgets the log: the last entry of each slot is overwritten by an empty one.
    old = "        self._reset()\n        self._restore_votes(stored)\n"
    new = old + "        node.persist(schema.JOURNAL_LOG + 1, None)\n"
    firmware = copy_and_patch_firmware(tmp_path / "firmware", "core/vote.py", old, new)
    code, result = run_exhaustive_search(firmware, "--timeouts", "0", "--depth", "12")
    assert (code, result["broken"]["promise"]) == (1, "durability")
    assert "no longer holds what it decided at h1" in result["broken"]["detail"]
    assert "power fails" in result["broken"]["steps"][-1]


def test_firmware_exception_is_violation(tmp_path: Path) -> None:
    new = "if kind == PRECOMMIT:\n            raise ValueError('no such vote')\n        if height < next_height:"
    firmware = copy_and_patch_firmware(tmp_path / "firmware", "core/vote.py", "if height < next_height:", new)
    code, result = run_exhaustive_search(firmware, "--crashes", "0")
    assert (code, result["broken"]["promise"]) == (1, "crashes")
    assert "ValueError: no such vote" in result["broken"]["detail"]
    assert " precommit h1 r0 " in result["broken"]["steps"][-1]


@pytest.mark.long
def test_unpatched_firmware_passes_bug_scopes() -> None:
    code, result = run_exhaustive_search(None, "--timeouts", "3", "--depth", "6", hash_seed="1")
    assert (code, result["ended"], result["broken"], result["completed"]) == (0, "depth", None, 6)
    assert result["states"] > 15_000
    in_process = search_exhaustively(SearchScope(timeouts=3, depth=4))
    assert list(in_process.levels) == result["levels"][:5], "under any hash seed"


# The command.


def test_cli_prints_search_summary(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["exhaustive", "--depth", "30", "--crashes", "0", "--timeouts", "0"]) == 0
    output = capsys.readouterr().out
    assert "3 boards, 1 command, 0 crashes, 0 time-outs: " in output
    assert "distinct states, " in output and "states a second)" in output
    assert "was seen; there are no more states at any depth" in output


def test_search_that_falls_short_of_its_depth_is_unknown(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["exhaustive", "--depth", "90", "--commands", "3", "--time-limit", "0.2s"]) == 3
    output = capsys.readouterr().out
    assert "every state down to depth " in output and "ended by --time-limit" in output
    assert "down to depth 90" not in output


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["split-brain"], "unexpected extra argument (split-brain)"),
        (["--boards", "6"], "6 is not in the range"),
        (["--time-limit", "0s"], "a time above zero"),
    ],
)
def test_invalid_arguments_exit_with_usage_error(
    arguments: list[str], message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["exhaustive", *arguments]) == 2
    assert message in capsys.readouterr().err
