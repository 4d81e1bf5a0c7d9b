"""The check of byzantine agreement passes a run with a malicious board, and fails each breach among honest ones."""

import pytest
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.of_protocols import check_byzantine as byzantine
from brownout.history.types import Check, Operation, Verdict
from history_builder import HistoryBuilder, assert_invalid, assert_valid, assert_verdict, event_matcher

BPUT, BGET = 96, 97


class ByzantineWorld(HistoryBuilder):
    """Four voters that decide by byzantine.py; b4 may be malicious."""

    def __init__(self) -> None:
        super().__init__(4)
        self.boot()
        for name in self.boards:
            self.emit(name, "byzantine_standing", may_vote=True, next_height=1)

    def decide_command(
        self, operation: Operation, *boards: str, value_id: str = "aa", result: str | None = None
    ) -> None:
        """One height with one command, at these boards."""
        height = self.height
        self.emit("b1", "byzantine_proposed", height=height, view=0, value_id=value_id)
        for phase in (1, 2, 3, 4):
            for name in boards:
                self.emit(name, "byzantine_voted", height=height, view=0, phase=phase, value_id=value_id)
        for name in boards:
            self.emit(name, "byzantine_decided", height=height, view=0, value_id=value_id, weight=3, caught_up=False)
            self.emit_applied(name, operation, height, result)
        self.height += 1

    def emit_applied(self, board: str, operation: Operation, height: int, result: str | None = None) -> None:
        command_fields = {
            "client": operation.client,
            "request": operation.request,
            "key": operation.key,
            "value": operation.value,
        }
        command_fields |= {
            "operation": BPUT if operation.operation == "bput" else BGET,
            "origin": self.boards[operation.board].number,
        }
        self.emit(board, "byzantine_applied", height=height, status=0, result=result, **command_fields)

    def apply_on_honest_boards(self, operation: Operation, height: int) -> None:
        """All honest boards apply it, and tell of something else afterwards."""
        for name in HONEST_BOARDS:
            self.emit_applied(name, operation, height)
            self.emit(name, "metrics")

    def complete_operation(
        self, client_operation: Operation, status: str, result: str | None, height: int | None
    ) -> None:
        """The board that was asked answers."""
        super().complete_operation(client_operation, status, result, height)
        client_operation.answered = client_operation.board

    def emit_digest(self, board: str, digest: str) -> None:
        self.emit(board, "digest", protocol="byzantine", height=self.height, digest=digest, count=1)


ALL_BOARDS = ("b1", "b2", "b3", "b4")
HONEST_BOARDS = ALL_BOARDS[:3]


def world_without_adversary() -> ByzantineWorld:
    """The same history without its malicious board."""
    world = world_with_adversary()
    world.drop_events(lambda event: event.kind in ("adversary", "byzantine_heard"))
    world.faults.clear()
    return world


def world_with_adversary() -> ByzantineWorld:
    world = ByzantineWorld()
    put = world.invoke_operation("bput", "k", "v")
    world.decide_command(put, *ALL_BOARDS)
    world.complete_operation(put, "ok", None, 1)
    world.record_fault("f01", "equivocate", "planned", "b4")
    world.record_fault("f01", "equivocate", "applied", "b4")
    world.emit("b4", "adversary", behaviour=2, split=2, acted=0)
    world.record_fault("f01", "equivocate", "proven", "b4")
    get = world.invoke_operation("bget", "k", None, board="b2")
    world.decide_command(get, *HONEST_BOARDS, result="v", value_id="bb")
    world.complete_operation(get, "ok", "v", 2)
    world.emit("b4", "byzantine_voted", height=2, view=0, phase=1, value_id="bb")
    world.emit("b1", "byzantine_heard", board=4, height=2, view=0, phase=1, value_id="cc")
    world.emit("b4", "adversary", behaviour=0, split=0, acted=7)
    world.record_fault("f01", "equivocate", "healed", "b4")
    world.emit("b4", "byzantine_caught_up", first=2, next=3, copied=False)
    for name in ALL_BOARDS:
        world.emit_digest(name, "dd")
        world.emit(name, "metrics")
    return world


def run_checker(world: HistoryBuilder) -> Check:
    return byzantine.check(Run(world.history(protocols=["adversary", "byzantine"])))


def assert_violation(world: HistoryBuilder, expected_text: str) -> None:
    assert_invalid(run_checker(world), expected_text)


def test_valid_run_lists_malicious_contradictions() -> None:
    check = assert_valid(run_checker(world_with_adversary()))
    assert check.metrics["malicious_boards"] == ["b4"]
    assert check.metrics["acted"] == {"equivocate": 7}
    assert (check.metrics["answers_compared"], check.metrics["reads_compared"]) == (2, 1)
    assert run_checker(world_without_adversary()).metrics["answers_compared"] == 2
    (proof,) = check.evidence
    assert proof["contradiction"] == "b4 said two things for phase 1 of view 0 of height 2"
    assert {entry["value_id"] for entry in proof["told"]} == {"bb", "cc"}


def test_differing_honest_decisions_are_invalid() -> None:
    world = world_with_adversary()
    world.emit("b3", "byzantine_decided", height=2, view=1, value_id="ee", weight=3, caught_up=False)
    assert_violation(world, "height 2 was decided differently by honest boards: b1 bb, b3 ee")


@pytest.mark.parametrize(("weight", "verdict"), [(3, Verdict.VALID), (2, Verdict.INVALID)])
def test_decision_needs_over_two_thirds_weight(weight: int, verdict: Verdict) -> None:
    world = world_with_adversary()
    world.alter_events(event_matcher("b3", "byzantine_decided", height=2), weight=weight)
    assert_verdict(run_checker(world), verdict, "b3 decided height 2 by a weight of 2 of 4")


@pytest.mark.parametrize("malicious", ["b4", "b3 b4"])
def test_too_many_malicious_boards_are_reported(malicious: str) -> None:
    world = world_with_adversary()
    for name in malicious.split()[:-1]:
        world.emit(name, "adversary", behaviour=2, split=2, acted=0)
    assert ("a third or more, so nothing is promised" in run_checker(world).detail) is (malicious != "b4")


def test_decision_of_malicious_board_is_ignored() -> None:
    world = world_with_adversary()
    world.emit("b4", "byzantine_decided", height=2, view=1, value_id="ee", weight=3, caught_up=False)
    assert run_checker(world).verdict is Verdict.VALID


@pytest.mark.parametrize(
    ("final_voters", "later_value", "verdict"),
    [("b1 b2", "ee", Verdict.INVALID), ("b1", "ee", Verdict.VALID), ("b1 b2", "dd", Verdict.VALID)],
    ids=["two and the malicious one decide", "one and the malicious one do not", "the same value once more"],
)
def test_vote_against_possible_decision_is_invalid(final_voters: str, later_value: str, verdict: Verdict) -> None:
    """Though nobody honest has seen a decision: of the malicious board nobody knows whom it told what."""
    world = world_with_adversary()
    for name in final_voters.split():
        world.emit(name, "byzantine_voted", height=3, view=0, phase=4, value_id="dd")
    world.emit("b3", "byzantine_voted", height=3, view=1, phase=1, value_id=later_value)
    expected_text = "b3 voted for ee in phase 1 of view 1 of height 3, where it was not safe"
    assert_verdict(run_checker(world), verdict, expected_text)


def test_differing_honest_digests_are_invalid() -> None:
    world = world_with_adversary()
    world.emit_digest("b3", "ee")
    assert_violation(world, "honest boards' state at height 3 differs")


def test_differing_applied_commands_are_invalid() -> None:
    world = world_with_adversary()
    world.alter_events(event_matcher("b2", "byzantine_applied", height=1), value="w")
    assert_violation(world, "applied different commands")


def test_forged_command_with_honest_origin_is_invalid() -> None:
    world = world_with_adversary()
    forged = Operation(1, 1000, 99, "bput", "k", "forged", None, "b2", world.now_ns)
    world.apply_on_honest_boards(forged, 2)
    assert_violation(world, "a command that no client sent to b2")


def test_forged_command_with_malicious_origin_is_valid() -> None:
    world = world_with_adversary()
    forged = Operation(1, 1000, 99, "bput", "k", "forged", None, "b4", world.now_ns)
    world.apply_on_honest_boards(forged, 2)
    check = assert_valid(run_checker(world))
    assert check.metrics["commands_invented"] == 3


def test_command_applied_twice_is_invalid() -> None:
    world = world_with_adversary()
    world.apply_on_honest_boards(world.operations[0], 2)
    assert_violation(world, "twice")


# Answers, with a board malicious or without.

WITH_AND_WITHOUT_ADVERSARY = pytest.mark.parametrize("scenario", [world_without_adversary, world_with_adversary])


@WITH_AND_WITHOUT_ADVERSARY
def test_wrong_answer_from_honest_board_is_invalid(scenario) -> None:  # noqa: ANN001
    world = scenario()
    world.operations[1].result = "w"
    assert_violation(
        world, "b2 answered client 1000's request 2 with ('ok', 'w', 2), but b1 applied it with a different result"
    )


def test_answer_from_shared_session_is_valid() -> None:
    """b1 was asked last; the same read of b2 and b3 was applied, around a put, and the later one's answer kept."""
    world = world_with_adversary()
    get = world.invoke_operation("bget", "k", None, board="b2")
    world.decide_command(get, *HONEST_BOARDS, result="v", value_id="ee")
    world.decide_command(world.invoke_operation("bput", "k", "w"), *HONEST_BOARDS, value_id="dd")
    get.board = "b3"
    world.decide_command(get, *HONEST_BOARDS, result="w", value_id="ff")
    get.board = "b1"
    world.complete_operation(get, "ok", "w", 5)
    assert_valid(run_checker(world))
    get.result = "x"
    assert_violation(world, "applied it with a different result")


def test_answer_is_attributed_to_its_sender() -> None:
    """The client asked an honest board last; the answer that came first was the malicious one's."""
    world = world_with_adversary()
    world.operations[1].result = "w"
    world.operations[1].answered = "b4"
    check = assert_valid(run_checker(world))
    assert check.metrics["answers_compared"] == 1


def test_unattributed_answer_counts_only_without_adversary() -> None:
    for make_world, verdict in ((world_with_adversary, Verdict.VALID), (world_without_adversary, Verdict.INVALID)):
        world = make_world()
        world.operations[1].result = "w"
        world.operations[1].answered = None
        assert run_checker(world).verdict is verdict


def test_answer_from_malicious_board_is_ignored() -> None:
    world = world_with_adversary()
    read = world.invoke_operation("bget", "k", None, board="b4")
    world.decide_command(read, *HONEST_BOARDS, result="v", value_id="ee")
    world.complete_operation(read, "ok", "lie", 3)
    assert run_checker(world).verdict is Verdict.VALID


@WITH_AND_WITHOUT_ADVERSARY
def test_real_time_order_violation_is_invalid(scenario) -> None:  # noqa: ANN001
    world = scenario()
    late_put = world.invoke_operation("bput", "k", "late")
    world.apply_on_honest_boards(late_put, 1)
    world.complete_operation(late_put, "ok", None, 1)
    assert_violation(world, "ended before it began is at height 2")


def test_malicious_origin_is_exempt_from_ordering() -> None:
    world = world_with_adversary()
    late_put = world.invoke_operation("bput", "k", "late", board="b4")
    world.apply_on_honest_boards(late_put, 1)
    late_put.board = "b1"
    world.complete_operation(late_put, "ok", None, 1)
    for name in HONEST_BOARDS:
        world.alter_events(event_matcher(name, "byzantine_applied", height=2), result="late")
    world.operations[1].result = "late"
    check = assert_valid(run_checker(world))
    assert (check.metrics["answers_compared"], check.metrics["answers_in_order"]) == (3, 2)


def test_answer_for_forged_request_number_is_invalid() -> None:
    world = world_with_adversary()
    genuine = world.invoke_operation("bput", "k", "own", board="b2")
    invented = Operation(9, genuine.client, genuine.request, "bput", "k", "invented", None, "b4", world.now_ns)
    world.decide_command(invented, *HONEST_BOARDS, value_id="ee")
    world.complete_operation(genuine, "ok", None, 3)
    assert_violation(world, "applied a different command under that number")


@pytest.mark.parametrize(("operation_name", "verdict"), [("bget", Verdict.VALID), ("bput", Verdict.INVALID)])
def test_only_reads_may_apply_once_per_origin(operation_name: str, verdict: Verdict) -> None:
    world = world_with_adversary()
    operation = world.invoke_operation(operation_name, "k", "v" if operation_name == "bput" else None, board="b2")
    world.decide_command(operation, *HONEST_BOARDS, value_id="ee", result="v" if operation_name == "bget" else None)
    operation.board = "b3"
    world.decide_command(operation, *HONEST_BOARDS, value_id="ff", result="v" if operation_name == "bget" else None)
    world.complete_operation(operation, "ok", "v" if operation_name == "bget" else None, 4)
    for board in ALL_BOARDS:
        world.emit(board, "byzantine_caught_up", first=3, next=5, copied=False)
    assert_verdict(run_checker(world), verdict, "twice")


@WITH_AND_WITHOUT_ADVERSARY
def test_answer_for_unapplied_command_is_invalid(scenario) -> None:  # noqa: ANN001
    world = scenario()
    unapplied_put = world.invoke_operation("bput", "k", "lost", board="b3")
    world.complete_operation(unapplied_put, "ok", None, 2)
    assert_violation(world, "b3 answered client 1000's request 3 as done at height 2, where b")


def test_answer_at_unrecorded_height_is_valid() -> None:
    """The boards that applied it lost power before they told."""
    world = world_with_adversary()
    unrecorded_put = world.invoke_operation("bput", "k", "lost", board="b3")
    world.complete_operation(unrecorded_put, "ok", None, 3)
    assert run_checker(world).verdict is Verdict.VALID


@WITH_AND_WITHOUT_ADVERSARY
@pytest.mark.parametrize("result", ["w", None])
def test_read_missing_latest_put_is_invalid(scenario, result: str | None) -> None:  # noqa: ANN001
    world = scenario()
    for name in world.boards:
        if any(event.board == name and event.fields.get("result") == "v" for event in world.events):
            world.alter_events(event_matcher(name, "byzantine_applied", height=2), result=result)
    world.operations[1].result = result
    assert_violation(world, "'v' had been put last")


def test_read_of_unwritten_value_is_invalid() -> None:
    world = world_with_adversary()
    get = world.invoke_operation("bget", "other", None, board="b2")
    world.decide_command(get, *HONEST_BOARDS, result="v", value_id="ff")
    world.complete_operation(get, "ok", "v", 3)
    for name in HONEST_BOARDS:
        world.emit(name, "metrics")
    assert_violation(world, "b1 read 'v' from 'other' at height 3, where nothing had been put")


def test_read_after_unrecorded_height_is_skipped() -> None:
    world = world_with_adversary()
    world.height += 1  # what height 3 did nobody tells
    get = world.invoke_operation("bget", "other", None, board="b2")
    world.decide_command(get, *HONEST_BOARDS, result="v", value_id="ff")
    world.complete_operation(get, "ok", "v", 4)
    for name in HONEST_BOARDS:
        world.emit(name, "byzantine_caught_up", first=3, next=5, copied=False)
    assert run_checker(world).verdict is Verdict.VALID


@pytest.mark.parametrize("reboot", [False, True])
def test_double_vote_in_phase_is_invalid(reboot: bool) -> None:
    world = world_with_adversary()
    if reboot:
        world.boot("b2")
    world.emit("b2", "byzantine_voted", height=2, view=0, phase=4, value_id="ee")
    assert_violation(world, "b2 voted for two values in phase 4 of view 0 of height 2")


def test_vote_in_abandoned_view_is_invalid() -> None:
    world = world_with_adversary()
    world.emit("b2", "byzantine_view", height=3, view=2, leader=1)
    world.emit("b2", "byzantine_voted", height=3, view=1, phase=1, value_id="ee")
    assert_violation(world, "which it had left")


def test_conflicting_vote_from_honest_board_is_invalid() -> None:
    world = world_with_adversary()
    world.emit("b1", "byzantine_heard", board=3, height=2, view=0, phase=2, value_id="ff")
    assert_violation(world, "b3 is honest, but said two things for phase 2 of view 0 of height 2")


def test_contradiction_event_accusing_honest_board_is_invalid() -> None:
    world = world_with_adversary()
    world.emit("b1", "contradiction", board=3, height=9, view=0, phase=0, first="ee", second="ff")
    assert_violation(world, "b3 is honest, but said two things for the proposal of view 0 of height 9")


def test_permanently_lagging_honest_voter_is_invalid() -> None:
    world = world_with_adversary()
    for name in ("b1", "b2"):
        world.emit(name, "byzantine_decided", height=3, view=0, value_id="ee", weight=3, caught_up=False)
    world.advance_time(30)
    world.emit("b1", "metrics")
    assert_violation(world, "b3 is at height 3 at the end, but 4 had been reached")
