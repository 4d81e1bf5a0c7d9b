"""Faults in the world of a MicroPython project: a slow join, a failing web server, a silent visitor, old timestamps,
and a cut in a new file.

Some outlast their duration, since their end would rescue a program that cannot cope with them. Must not judge.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from ...config.faults.kinds import WEB_ERRORS
from ...history.types import DEAD_CONNECTION, NOT_MET, NOT_RESUMED, UNDONE_NS, FaultStage
from .holds import ARMED_FILE, WEB_SERVER, Resource
from .lifecycle import ActiveFault
from .testbed import WorldGroup

POLL_INTERVAL_S = 0.5
VISITOR_STAY_S = 1.0  # of one that leaves
AGE_PARTS = 5  # the stamps grow older after each part of the fault's duration but the last


def run_world_fault(active: ActiveFault) -> None:
    handlers = {
        "slow_join": _slow_down_join,
        "web_error": _fail_web_server,
        "silent_visitor": _send_silent_visitor,
        "age": _age_timestamps,
        "cut_new_file": _cut_new_file,
    }
    handlers[active.fault.kind](active, active.require(active.testbed.groups.world))


def _wait_until(active: ActiveFault, condition: Callable[[], bool], timeout_s: float) -> bool:
    deadline_ns = active.testbed.now_ns() + timeout_s * 1e9
    while not condition():
        if active.testbed.now_ns() >= deadline_ns or active.shared.no_new_faults.wait(POLL_INTERVAL_S):
            return False
    return True


def _take_setting(active: ActiveFault, world: WorldGroup, resource: Resource, name: str, value: int) -> None:
    active.take(resource, active.boards, lambda boards, _old, new: world.change(boards, name, new or 0), value)


def _prove_setting(active: ActiveFault, world: WorldGroup, name: str) -> dict[str, Any]:
    """Reads the setting back from where the boards take it. Returns the state of each board's world."""
    active.record_stage(FaultStage.APPLIED, dict(active.fault.parameters))
    states = {board: world.read_state(board) for board in active.boards}
    active.record_proof(all(state[name] for state in states.values()), states)
    return states


def _hold_as_network_outage(active: ActiveFault, world: WorldGroup) -> None:
    world.record_network(active.boards, active.label, is_there=False)
    try:
        active.hold_for_duration()
    finally:
        world.record_network(active.boards, active.label, is_there=True)


def _list_not_resumed(active: ActiveFault, has_resumed: dict[str, bool], what: str) -> dict[str, str]:
    """Empty if the run has stopped waiting early."""
    is_cut_short = active.shared.no_new_faults.is_set()
    return {board: what for board in has_resumed if not (has_resumed[board] or is_cut_short)}


def _slow_down_join(active: ActiveFault, world: WorldGroup) -> None:
    """The lab keeps a board's joins slow until it has completed one."""
    world.change(active.boards, "join_ms", round(1000 * active.fault.parameters["join_s"]))
    _prove_setting(active, world, "join_ms")
    _hold_as_network_outage(active, world)
    active.record_stage(FaultStage.HEALED, {})


def _fail_web_server(active: ActiveFault, world: WorldGroup) -> None:
    way = active.fault.parameters["way"]
    _take_setting(active, world, WEB_SERVER, "web_error", WEB_ERRORS.index(way) + 1)
    before = _prove_setting(active, world, "web_error")
    _hold_as_network_outage(active, world)
    active.release(WEB_SERVER)
    evidence: dict[str, Any] = {UNDONE_NS: active.testbed.now_ns()}
    counts = {board: world.read_state(board)["requests"] for board in active.boards}
    failed_boards = [board for board in active.boards if counts[board] > before[board]["requests"]]

    def wait_for_request(board: str) -> None:
        world.record_network([board], DEAD_CONNECTION, is_there=False)
        _wait_until(active, lambda: world.read_state(board)["requests"] > counts[board], world.notice_s)
        world.record_network([board], DEAD_CONNECTION, is_there=True)

    if way == "silent":  # a board may still be waiting, and its time to recover begins after its timeout
        active.run_concurrently(wait_for_request, failed_boards)
    evidence[NOT_MET] = "" if failed_boards else "no request came while the web server failed"
    active.record_stage(FaultStage.HEALED, evidence)


def _send_silent_visitor(active: ActiveFault, world: WorldGroup) -> None:
    """The page need not be the board's sign of work, so the fault asks for it before and afterwards."""
    port = active.fault.parameters["port"]
    stay_s = VISITOR_STAY_S if active.fault.parameters["way"] == "leaves" else 0.0

    def connect(board: str) -> dict[str, bool]:
        has_served = world.is_serving(board, port)
        is_connected = _wait_until(active, lambda: world.visit_silently(board, port, stay_s), world.patience_s)
        return {"served": has_served, "connected": is_connected}

    def wait_for_page(board: str) -> bool:
        return _wait_until(active, lambda: world.is_serving(board, port), world.patience_s)

    active.record_stage(FaultStage.APPLIED, dict(active.fault.parameters))
    visits = active.run_concurrently(connect, active.boards)
    idle = {board: f"{board} did not listen at port {port}" for board in active.boards}
    active.record_board_proofs([board for board in visits if visits[board]["connected"]], visits, idle)
    active.in_effect_ns = active.testbed.now_ns()
    active.hold_for_duration()
    undone_ns = active.testbed.now_ns()
    has_resumed = active.run_concurrently(wait_for_page, [board for board in visits if all(visits[board].values())])
    active.record_healed(undone_ns, {NOT_RESUMED: _list_not_resumed(active, has_resumed, f"answer at port {port}")})


def _age_timestamps(active: ActiveFault, world: WorldGroup) -> None:
    world.change(active.boards, "age_step_ms", max(1, round(1000 * active.fault.for_s / AGE_PARTS)))
    _prove_setting(active, world, "age_step_ms")
    active.hold_for_duration()
    active.record_stage(FaultStage.HEALED, {})


def _cut_new_file(active: ActiveFault, world: WorldGroup) -> None:
    testbed, parameters = active.testbed, active.fault.parameters
    boot_numbers = dict(testbed.cluster_state.boot_numbers(active.boards))
    active.power_off(active.boards)
    active.record_stage(FaultStage.APPLIED, {**parameters, "last_boots": dict(boot_numbers)})
    world.restore_fresh_flash(active.boards)
    _take_setting(active, world, ARMED_FILE, "cut_file", parameters["nth"])
    active.shared.stop.wait(active.fault.for_s)
    active.power_on(active.boards)

    def restart_after_cut(board: str) -> dict[str, str]:
        _wait_until(active, lambda: bool(world.read_state(board)["file"]), parameters["within_s"])
        active.release(ARMED_FILE, [board])
        if file := world.read_state(board)["file"]:
            active.power_off([board])
            active.shared.stop.wait(active.fault.for_s)
            boot_numbers.update(testbed.cluster_state.boot_numbers([board]))
            active.power_on([board])
        return {"file": file}

    cuts = active.run_concurrently(restart_after_cut, active.boards)
    active.record_proof(True, cuts)  # a board that does not boot takes this back
    is_met = any(cut["file"] for cut in cuts.values())
    evidence = {NOT_MET: "" if is_met else "no such file was created within `within_s`"}
    active.record_stage(FaultStage.HEALED, evidence | active.wait_for_boot_evidence(active.boards, boot_numbers))
