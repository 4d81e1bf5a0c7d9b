"""Faults that cut boards' power, including those that also wipe a board, restore an old state or flash new firmware.

The proof is the switch's state plus silence on every console. The fault is healed when the boards report a new boot.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Any

from ...config.faults import kinds
from ...errors import PortClosedError
from ...history.types import BoardEvent, FaultStage
from .boards import MAX_COMMAND_ATTEMPTS
from .lifecycle import PROOF_TIMEOUT_S, ActiveFault
from .monitor import restoration_keys_for_restart

RESTORE_TIMEOUT_S = 15.0  # for restoring a saved state, once the board has booted
WRITE_TIMEOUT_S = 20.0  # for the next flash write; a board writes only when it has something to decide
OTHER_BOARDS_POLL_S = 0.25
SILENCE_S = 0.25  # a console counts as silent after this long without a byte


def run_power_fault(active: ActiveFault) -> None:
    handlers = {"cut_mid_write": _run_cut_mid_write, "power_flap": _run_power_flap, "reset": _run_reset_fault}
    handlers.get(active.fault.kind, _run_power_cut)(active)


def _run_power_cut(active: ActiveFault, *, record_healed: bool = True) -> None:
    """Switches boards off and on again. The kinds `wipe` and `restore` also erase the journal meanwhile."""
    should_wipe = active.fault.kind in kinds.JOURNAL_LOSS_KINDS
    stagger_s = float(active.fault.parameters.get("stagger_s", 0.0))
    hand_over_evidence = _request_hand_overs(active) if active.fault.parameters.get("first") == kinds.HAND_OVER else {}
    boot_numbers = active.testbed.cluster_state.boot_numbers(active.boards)
    off_times_ns = {}
    if stagger_s:
        for index, board in enumerate(active.boards):
            if index:
                active.shared.stop.wait(stagger_s)
            active.power_off([board])
            off_times_ns[board] = [active.testbed.now_ns()]
    else:
        active.power_off(active.boards)
    stagger_evidence = {"off_ns": off_times_ns} if stagger_s else {}
    active.record_stage(FaultStage.APPLIED, {"last_boots": boot_numbers, **hand_over_evidence, **stagger_evidence})
    active.record_proof(*_collect_cut_evidence(active))
    if should_wipe:
        active.testbed.storage.wipe(active.boards)
    active.hold_for_duration()
    evidence = active.wait_for_boot_evidence(active.power_on(active.boards), boot_numbers, wiped=should_wipe)
    if record_healed:
        active.record_stage(FaultStage.HEALED, evidence)


def _request_hand_overs(active: ActiveFault) -> dict[str, Any]:
    """Asks boards to hand over their turns, and returns their answers. One that is too slow loses power anyway."""
    started_ns = active.testbed.now_ns()
    replies: dict[str, Any] = {}
    for board in active.boards:
        event: BoardEvent | None = None
        for _ in range(MAX_COMMAND_ATTEMPTS):
            with suppress(PortClosedError):  # another fault keeps the board off
                active.testbed.request_hand_over(board)
            event = active.testbed.cluster_state.wait_for_hand_over(
                board, started_ns, PROOF_TIMEOUT_S / MAX_COMMAND_ATTEMPTS
            )
            if event is not None or active.shared.stop.is_set():
                break
        replies[board] = None if event is None else dict(event.fields)
    return {"asked_ns": started_ns, "handed_over": replies}


def _collect_cut_evidence(active: ActiveFault) -> tuple[bool, dict[str, Any]]:
    """A cut is proven if the switch reports off and, as a second witness, every board's console falls silent."""
    states = active.switch_states = active.testbed.power.state(active.boards)
    silent_boards = _find_silent_boards(active, list(states))
    evidence: dict[str, Any] = {
        board: {"on": state.on, **dict(state.evidence), "silent": board in silent_boards}
        for board, state in states.items()
    }
    proven = all(not entry["on"] and entry["silent"] for entry in evidence.values())
    return proven and len(evidence) == len(active.boards), evidence


def _find_silent_boards(active: ActiveFault, boards: list[str]) -> set[str]:
    """Listens to all consoles at once, so that the proof takes no longer with more boards."""
    silent_boards: set[str] = set()

    def listen(board: str) -> None:
        if active.testbed.wait_for_silence(board, SILENCE_S, PROOF_TIMEOUT_S):
            silent_boards.add(board)

    tasks = [active.testbed.clock.start(partial(listen, board), f"silence of {board}") for board in boards[1:]]
    for board in boards[:1]:
        listen(board)
    for task in tasks:
        task.join()
    return silent_boards


def _run_power_flap(active: ActiveFault) -> None:
    flap_count = int(active.fault.parameters.get("times", 3))
    period_s = float(active.fault.parameters.get("period_s", 0.3))
    boot_numbers = active.testbed.cluster_state.boot_numbers(active.boards)
    start_counts_before = {
        board: state.evidence.get("starts") for board, state in active.testbed.power.state(active.boards).items()
    }
    off_times_ns = []
    for flap_index in range(flap_count):
        active.power_off(active.boards)
        off_times_ns.append(active.testbed.now_ns())
        if flap_index == 0:
            active.record_stage(FaultStage.APPLIED, {"times": flap_count, "period_s": period_s})
        active.shared.stop.wait(period_s / 2)
        active.power_on(active.boards)
        if flap_index + 1 < flap_count:
            active.shared.stop.wait(period_s / 2)
    start_counts_after = {
        board: state.evidence.get("starts") for board, state in active.testbed.power.state(active.boards).items()
    }
    boot_evidence = active.wait_for_boot_evidence(active.boards, boot_numbers)
    proven = all("boot" in entry for entry in boot_evidence.values())
    start_counts = {"starts_before": start_counts_before, "starts_after": start_counts_after}
    active.record_proof(proven, {**start_counts, "off_ns": dict.fromkeys(active.boards, off_times_ns)})
    active.record_stage(FaultStage.HEALED, boot_evidence)


def _run_reset_fault(active: ActiveFault) -> None:
    boot_numbers = active.testbed.cluster_state.boot_numbers(active.boards)
    active.shared.restoration_log.record(restoration_keys_for_restart(active.boards))
    # first: a fast board may boot before its switch replies
    active.record_stage(FaultStage.APPLIED, {"last_boots": boot_numbers})
    active.testbed.power.reset(active.boards)
    evidence = active.wait_for_boot_evidence(active.boards, boot_numbers)
    active.record_proof(all("boot" in entry for entry in evidence.values()), evidence)
    active.record_stage(FaultStage.HEALED, evidence)


def _run_cut_mid_write(active: ActiveFault) -> None:
    """Cuts power during a flash write: the planned one, or the next one if the board writes too rarely to get that far.

    A board that has nothing to write loses power anyway once the time is up.
    """
    parameters = active.fault.parameters
    operation, byte = int(parameters.get("operation", 1)), int(parameters.get("byte", 7))
    boot_numbers = active.testbed.cluster_state.boot_numbers(active.boards)
    for board in active.boards:
        active.testbed.power.cut_mid_write(board, operation=operation, byte=byte)
    active.record_stage(FaultStage.APPLIED, {"operation": operation, "byte": byte, "last_boots": boot_numbers})
    timeout_s = min(WRITE_TIMEOUT_S, active.shared.next_write_timeout_s / 2 or WRITE_TIMEOUT_S)
    deadline_ns = active.testbed.now_ns() + int(max(active.fault.for_s, timeout_s) * 1e9)
    powered_off = [board for board in active.boards if _wait_for_power_loss(active, board, deadline_ns)]
    slow_writers = (
        [board for board in active.boards if board not in powered_off] if active.shared.next_write_timeout_s else []
    )
    for board in slow_writers:
        active.testbed.power.cut_mid_write(board, operation=1, byte=byte)
    deadline_ns = active.testbed.now_ns() + int(active.shared.next_write_timeout_s * 1e9)
    powered_off += [board for board in slow_writers if _wait_for_power_loss(active, board, deadline_ns)]
    with active.shared.lock_switches(powered_off if active.testbed.may_store_nothing else ()):
        if active.testbed.may_store_nothing:  # another fault may have cut their power, and restored it since
            powered_off = [board for board, state in active.testbed.power.state(powered_off).items() if not state.on]
        active.shared.power_holds.hold(active.fault.id, powered_off)
    idle_boards = (
        [board for board in active.boards if board not in powered_off] if active.testbed.may_store_nothing else []
    )
    if idle_boards and not active.shared.stop.is_set():
        for board in idle_boards:  # disarm, or a board behind a stuck switch would lose power later, unnoticed
            active.testbed.power.cut_mid_write(board, operation=0, byte=0)
        active.power_off(idle_boards)
        powered_off += idle_boards
    states = active.switch_states = active.testbed.power.state(active.boards)
    evidence = {
        board: {
            "on": state.on,
            **dict(state.evidence),
            **({"wrote": board not in idle_boards} if board in slow_writers + idle_boards else {}),
        }
        for board, state in states.items()
    }
    is_still_on = any(states[board].on for board in idle_boards)
    active.record_proof(len(powered_off) == len(active.boards) and not is_still_on, evidence)
    active.hold_for_duration()
    for board in active.boards:  # including boards that are off, since another fault may have cut their power
        active.testbed.power.cut_mid_write(board, operation=0, byte=0)  # disarm
    powered_on = active.power_on(powered_off)
    active.record_stage(FaultStage.HEALED, active.wait_for_boot_evidence(powered_on, boot_numbers))


def _wait_for_power_loss(active: ActiveFault, board: str, deadline_ns: int) -> bool:
    """Waits until the board has lost power. Returns False if time runs out or the run ends first."""
    # Users' firmware may write seldom. If another board's cut went unnoticed meanwhile, its silence would be a hang.
    polls_others = active.testbed.may_store_nothing and len(active.boards) > 1
    timeout_s = OTHER_BOARDS_POLL_S if polls_others else PROOF_TIMEOUT_S
    while not active.testbed.wait_for_power(board, on=False, within_s=timeout_s):
        if polls_others:
            active.testbed.power.state(active.boards)
        if active.testbed.now_ns() >= deadline_ns or active.shared.no_new_faults.is_set():
            return False
    return True


def run_upgrade_fault(active: ActiveFault) -> None:
    """Interrupts the running firmware, flashes the next release, and power-cycles the boards."""
    flash_next_release = active.testbed.prepare_upgrade(active.boards)
    boot_numbers = active.testbed.cluster_state.boot_numbers(active.boards)
    old_hashes = _firmware_hashes(active)
    active.record_stage(FaultStage.APPLIED, {"last_boots": boot_numbers, "firmware": old_hashes})
    # flashing interrupts the firmware, even if it is halted
    active.shared.restoration_log.record(restoration_keys_for_restart(active.boards))
    flash_next_release()
    active.power_off(active.boards)
    active.record_proof(*_collect_cut_evidence(active))
    active.hold_for_duration()
    # the interrupt may have restarted a board with the old firmware
    boot_numbers = active.testbed.cluster_state.boot_numbers(active.boards)
    powered_on = active.power_on(active.boards)
    active.testbed.reconnect(powered_on)
    evidence = active.wait_for_boot_evidence(powered_on, boot_numbers)
    new_hashes = _firmware_hashes(active)
    unchanged_boards = [board for board in powered_on if new_hashes[board] == old_hashes[board]]
    if unchanged_boards:
        active.record_stage(
            FaultStage.UNPROVEN, dict.fromkeys(unchanged_boards, "it reports the same firmware as before")
        )
    active.record_stage(FaultStage.HEALED, {**evidence, "firmware": new_hashes})


def _firmware_hashes(active: ActiveFault) -> dict[str, str | None]:
    """Returns the firmware hash that each board reported at its last boot."""
    boot_events = {board: active.testbed.cluster_state.last_boot_event(board) for board in active.boards}
    return {board: None if event is None else event.fields["firmware"] for board, event in boot_events.items()}


def run_restore_fault(active: ActiveFault) -> None:
    """Saves boards' states, wipes the boards later, and restores the states. The log must supply everything newer."""
    with active.testbed.create_state_client() as state_client:
        fetched_states = {board: state_client.fetch(board, PROOF_TIMEOUT_S) for board in active.boards}
        saved_states = {board: state for board, state in fetched_states.items() if state is not None}
        if len(saved_states) < len(fetched_states):
            active.record_proof(
                False, {"saved": sorted(saved_states), "not_saved": sorted(set(fetched_states) - set(saved_states))}
            )
            return
        active.shared.stop.wait(float(active.fault.parameters.get("age_s", 1.0)))
        _run_power_cut(active, record_healed=False)
        evidence: dict[str, Any] = {}
        for board, state in saved_states.items():
            result = state_client.send_state(board, state, RESTORE_TIMEOUT_S)
            evidence[board] = {
                "saved_below_height": state.height,
                "given_back": result.complete,
                "next_height": result.next_height,
                "reason": result.reason,
            }
    if not all(entry["given_back"] for entry in evidence.values()):
        active.record_proof(False, evidence)
    active.record_stage(FaultStage.HEALED, evidence)
