"""The check of planned hand-overs: histories that it has to refuse, and those it must not; the fault, its metrics."""

from pathlib import Path
from typing import Any

import pytest
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.of_protocols import check_hand_over as checker
from brownout.config.campaign.file import parse_campaign
from brownout.config.campaign.planner import plan
from brownout.config.rig.file import load_rig
from brownout.errors import UsageError
from brownout.history.types import BoardEvent, Verdict
from brownout.measuring.metrics.failover import failover_metrics, measure_failovers
from brownout.output.report import write_report
from brownout.util.toml_reader import TomlTable
from eventful_runs import write_run_folder
from history_builder import MILLISECOND_NS, HistoryBuilder, assert_invalid, assert_valid, assert_verdict, booted_builder
from sim_runner import run_on_sim

pytestmark = pytest.mark.rest

PROTOCOLS = ["membership", "vote", "hand_over"]


def run_checker(world: HistoryBuilder) -> Any:
    return checker.check(Run(world.history(protocols=PROTOCOLS)))


def emit_promise(world: HistoryBuilder, board: str, boot: int = 1, height: int | None = None) -> BoardEvent:
    from_height = world.height
    fields = {"board": 1, "boot": boot, "number": 1, "from_height": from_height}
    return world.emit(board, "promised", **fields, height=from_height if height is None else height)


def world_with_hand_over(
    promising_boards: str = "b2 b3", height: int = 0, weight: int = 3, boot: int = 1
) -> HistoryBuilder:
    """b1 hands over to b2 from the height on that comes next."""
    world = booted_builder()
    world.run_operation("put", "k", "before")
    from_height = world.height
    world.emit("b1", "passing", number=1, from_height=from_height, successor=2)
    for board in promising_boards.split():
        emit_promise(world, board, boot)
    fields = {
        "number": 1,
        "from_height": from_height,
        "successor": 2,
        "height": height or from_height,
        "weight": weight,
    }
    world.emit("b1", "handed_over", **fields)
    world.advance_time(3.0)
    world.emit_digests()
    return world


def emit_proposal(world: HistoryBuilder, board: str = "b1") -> None:
    world.emit(board, "proposed", height=world.height, round=0, value_id="00" * 8, valid_round=-1)


def test_correct_hand_over_is_valid() -> None:
    world = world_with_hand_over()
    emit_proposal(world, "b2")
    result = assert_valid(run_checker(world))
    assert (result.metrics["hand_overs"], result.metrics["handed_over"]) == (1, 1)


def test_proposal_after_hand_over_is_invalid() -> None:
    world = world_with_hand_over()
    emit_proposal(world)
    assert_invalid(run_checker(world), "proposed at a height that it had handed over")


def test_in_flight_and_resumed_proposals_are_valid() -> None:
    world = booted_builder()
    world.emit("b1", "passing", number=1, from_height=world.height + 1, successor=2)
    emit_proposal(world)
    world.emit("b1", "resumed", number=1, handed_over=False)
    world.height += 1
    emit_proposal(world)
    assert run_checker(world).verdict is Verdict.VALID
    rebooted = world_with_hand_over()
    rebooted.boot("b1")
    emit_proposal(rebooted)
    assert run_checker(rebooted).verdict is Verdict.VALID, "another boot"


def test_lagging_successor_is_invalid() -> None:
    assert_invalid(run_checker(world_with_hand_over(height=1)), "had decided only the heights below 1")


@pytest.mark.parametrize(
    "world",
    [world_with_hand_over(promising_boards=""), world_with_hand_over(boot=2)],
    ids=["nobody", "of another boot"],
)
def test_hand_over_without_quorum_is_invalid(world: HistoryBuilder) -> None:
    assert_invalid(run_checker(world), "no quorum had promised")


def test_unrecorded_promises_are_not_violations() -> None:
    with_gaps = world_with_hand_over()
    with_gaps.drop_events(lambda event: event.kind == "promised")
    assert run_checker(with_gaps).verdict is Verdict.VALID, "their numbers show that something is missing"
    with_power_cut = world_with_hand_over()
    cut_ns = next(event.received_ns for event in with_power_cut.events if event.kind == "promised")
    with_power_cut.drop_events(lambda event: event.board != "b1" and event.received_ns >= cut_ns)
    with_power_cut.boot("b2", "b3")
    with_power_cut.advance_time(3.0)
    with_power_cut.emit_digests()
    assert run_checker(with_power_cut).verdict is Verdict.VALID, "they lost power, and what they had not told yet"


def world_with_several_hand_overs(*boards: str, interval_s: float = 0.0, reboot: bool = False) -> HistoryBuilder:
    """Of five, these are told one after the other that their power may go; every other one has promised."""
    world = booted_builder(5)
    world.advance_time(1.0)
    for name in boards:
        number = world.boards[name].number
        hand_over_fields = {"number": 1, "from_height": world.height, "successor": number % 5 + 1}
        world.emit(name, "passing", **hand_over_fields)
        for other in world.board_names():
            if other != name:
                promise_fields = {"board": number, "boot": 1, "number": 1, "from_height": world.height}
                world.emit(other, "promised", **promise_fields, height=world.height)
        world.emit(name, "handed_over", **hand_over_fields, height=world.height, weight=5)
        if interval_s:
            world.advance_time(interval_s)
            world.emit(name, "resumed", number=1, handed_over=True)
        if reboot:
            world.cut_power(f"f-{name}", name)
    world.advance_time(3.0)
    world.emit_digests()
    return world


def test_remaining_proposers_must_form_quorum() -> None:
    two_absent = run_checker(world_with_several_hand_overs("b2", "b3"))
    assert two_absent.verdict is Verdict.VALID and two_absent.metrics["handed_over_at_once"] == 2
    three_absent = run_checker(world_with_several_hand_overs("b2", "b3", "b4"))
    assert three_absent.verdict is Verdict.INVALID and three_absent.detail.startswith(
        "b2, b3, b4 had all handed over"
    ), three_absent
    assert len(three_absent.evidence) == 3


def test_sequential_hand_overs_are_valid() -> None:
    assert run_checker(world_with_several_hand_overs("b2", "b3", "b4", interval_s=11.0)).verdict is Verdict.VALID, (
        "each resumes after hold_ms"
    )
    assert run_checker(world_with_several_hand_overs("b2", "b3", "b4", reboot=True)).verdict is Verdict.VALID, (
        "each is back before the next"
    )


@pytest.mark.parametrize("is_violation", [False, True])
def test_hand_over_with_waiting_client_is_invalid(is_violation: bool) -> None:
    world = booted_builder()
    operation = world.invoke_operation("put", "k", "v")
    request = {"client": operation.client, "request": operation.request}
    world.emit("b1", "submitted", **request, operation=1)
    hand_over_fields = {"number": 1, "from_height": 2, "successor": 2}
    world.emit("b1", "passing", **hand_over_fields)
    for name in ("b2", "b3"):
        world.emit(name, "promised", board=1, boot=1, number=1, from_height=2, height=2)
    for kind in ("handed_over", "applied") if is_violation else ("applied", "handed_over"):
        world.emit("b1", kind, **(request if kind == "applied" else {**hand_over_fields, "height": 2, "weight": 3}))
    world.advance_time(3.0)
    world.emit_digests()
    assert_verdict(run_checker(world), Verdict.INVALID if is_violation else Verdict.VALID, "a client was still waiting")


@pytest.mark.parametrize("sent_after_passing", [False, True])
def test_new_operation_after_passing_is_invalid(sent_after_passing: bool) -> None:
    world = booted_builder()
    operation = world.invoke_operation("put", "k", "v")
    world.emit("b1", "passing", number=1, from_height=1, successor=2)
    if sent_after_passing:
        operation = world.invoke_operation("put", "k", "w")
    world.emit("b1", "submitted", client=operation.client, request=operation.request, operation=1)
    assert_verdict(
        run_checker(world),
        Verdict.INVALID if sent_after_passing else Verdict.VALID,
        "a new operation after it had given up its turns",
    )


@pytest.mark.parametrize(("completed", "after_s", "is_late"), [(False, 4, False), (False, 6, True), (True, 8, False)])
def test_board_must_resume_proposing_in_time(completed: bool, after_s: int, is_late: bool) -> None:
    """After the 3 s time-out, or 10 s without its turns."""
    world = world_with_hand_over() if completed else HistoryBuilder(3)
    if not completed:
        world.boot()
        world.emit("b1", "passing", number=1, from_height=1, successor=2)
    world.advance_time(after_s)
    world.emit("b1", "resumed", number=1, handed_over=completed)
    assert_verdict(
        run_checker(world), Verdict.INVALID if is_late else Verdict.VALID, "should have taken its turns back after 3000"
    )


# The fault, and its metrics.


def restart_campaign(*first_actions: str | None, protocols: list[str] | None = None) -> TomlTable:
    cuts = [
        {"kind": "cut", "select": ["b2"], "at_s": 1.0 + 2.5 * index, "for_s": 1.5}
        for index in range(len(first_actions))
    ]
    faults = [{**cut, "first": first} if first else cut for cut, first in zip(cuts, first_actions, strict=True)]
    header = {"name": "restarts", "duration_s": 6.0, "voters": 4, "protocols": protocols or PROTOCOLS}
    workload = {"clients": 6, "operations_per_s": 40.0}
    return TomlTable({"campaign": header, "workload": workload, "fault": faults}, "test")


@pytest.mark.long
def test_planned_restart_is_cheaper_than_crash(tmp_path: Path) -> None:
    table = restart_campaign(None, "hand over")
    for fault in table.values["fault"]:
        fault |= {"select": "proposer", "when": "proposal in flight"}
    table.values["timing"] = {"notice_absence": 0}  # so that a crash always costs the proposer's timeout
    simulated = run_on_sim(parse_campaign(table), 3)
    assert simulated.verdict == "valid", simulated.document["checks"]
    crash, planned = measure_failovers(simulated.history)
    assert (crash.is_planned, planned.is_planned) == (False, True)
    assert crash.log_wait_ms is not None and planned.log_wait_ms is not None
    assert crash.log_wait_ms >= 400 and planned.log_wait_ms < 40
    measurements = failover_metrics(simulated.history)
    assert (measurements["cuts"], measurements["planned"]["cuts"]) == (1, 1)
    applied = next(record for record in simulated.history.faults if record.evidence.get("handed_over"))
    assert planned.cut_ns == applied.evidence["asked_ns"] < applied.at_ns - MILLISECOND_NS
    simulated.history.manifest["campaign"] = "restarts"
    text = write_report(write_run_folder(simulated.history, tmp_path)).read_text(encoding="utf-8")
    assert "From the power cut" in text and "From the request to hand over" in text


def test_failed_hand_over_still_cuts_power() -> None:
    table = restart_campaign("hand over")
    table.values["fault"].append({"kind": "isolate", "select": ["b2"], "at_s": 0.5, "for_s": 5.5})
    simulated = run_on_sim(parse_campaign(table))
    applied = next(
        record for record in simulated.history.faults if record.kind == "cut" and "handed_over" in record.evidence
    )
    assert applied.evidence["handed_over"] == {"b2": None}


def test_campaign_without_protocol_is_rejected() -> None:
    with pytest.raises(UsageError, match="first: 'hand over' needs a protocol that supports it"):
        plan(parse_campaign(restart_campaign("hand over", protocols=["membership", "vote"])), load_rig("sim"), 1)
