"""Faults that cut boards' power, including those that also wipe a board, restore an old state or flash new firmware.

The proof is the switch's state plus silence on every console. The fault is healed when the boards report a new boot.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from ...config.faults import kinds
from ...errors import PortClosedError
from ...history.types import SILENT_BOOT, BoardEvent, FaultStage
from .boards import MAX_COMMAND_ATTEMPTS
from .holds import CABLE, FIRMWARE, POWER, PROCESSOR, SUPPLY
from .journals import edit_journals_and_power_off
from .lifecycle import PROOF_TIMEOUT_S, SILENCING_RESOURCES, ActiveFault
from .traps import run_cut_mid_write

RESTORE_TIMEOUT_S = 15.0  # for restoring a saved state, once the board has booted
SILENCE_S = 0.25  # a console counts as silent after this long without a byte


def run_power_fault(active: ActiveFault) -> None:
    handlers = {"cut_mid_write": run_cut_mid_write, "power_flap": _run_power_flap, "reset": _run_reset_fault}
    handlers.get(active.fault.kind, _run_power_cut)(active)


def _run_power_cut(active: ActiveFault, *, record_healed: bool = True) -> None:
    """Switches boards off and on again. The kinds `wipe` and `restore` also erase the journal meanwhile."""
    should_wipe = active.fault.kind in kinds.JOURNAL_LOSS_KINDS
    stagger_s = float(active.fault.parameters.get("stagger_s", 0.0))
    hand_over_evidence = _request_hand_overs(active) if active.fault.parameters.get("first") == kinds.HAND_OVER else {}
    boot_numbers = active.testbed.cluster_state.boot_numbers(active.boards)
    off_times_ns = {}
    rig = active.testbed.rig
    has_no_wipe_command = "wipe" not in rig.place.jig or set(active.boards) & set(rig.computers)
    should_wipe_at_prompt = should_wipe and rig.place.is_wired and has_no_wipe_command
    if should_wipe_at_prompt:
        edit_journals_and_power_off(active, active.boards, lambda journal: journal.wipe())
    elif stagger_s:
        for index, board in enumerate(active.boards):
            if index:
                active.shared.stop.wait(stagger_s)
            active.power_off([board])
            off_times_ns[board] = [active.testbed.now_ns()]
    else:
        active.power_off(active.boards)
    if rig.place.is_wired:
        # A board may have booted while this fault waited for its switch, or for another fault to give it back.
        boot_numbers = active.testbed.cluster_state.boot_numbers(active.boards)
    stagger_evidence = {"off_ns": off_times_ns} if stagger_s else {}
    active.record_stage(FaultStage.APPLIED, {"last_boots": boot_numbers, **hand_over_evidence, **stagger_evidence})
    active.record_proof(*_collect_cut_evidence(active))
    if should_wipe and not should_wipe_at_prompt:
        active.firmware.storage.wipe(active.boards)
    if active.is_lasting:  # once its duration is over, holding it is one last look at the power
        active.shared.dead_boards.update(active.boards)
        active.shared.lasting.append((active, active.hold_for_duration))
        active.hold_for_duration()
        return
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
                active.firmware.request_hand_over(board)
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
    is_silent = active.run_concurrently(
        lambda board: active.testbed.wait_for_silence(board, SILENCE_S, PROOF_TIMEOUT_S), list(states)
    )
    evidence: dict[str, Any] = {
        board: {"on": state.on, **dict(state.evidence), "silent": is_silent[board]} for board, state in states.items()
    }
    proven = all(not entry["on"] and entry["silent"] for entry in evidence.values())
    return proven and len(evidence) == len(active.boards), evidence


def _run_power_flap(active: ActiveFault) -> None:
    flap_count = int(active.fault.parameters.get("times", 3))
    period_s = float(active.fault.parameters.get("period_s", 0.3))
    boot_numbers: Mapping[str, int] = {}
    starts_before = _count_starts(active)
    off_times_ns = []
    idle: dict[str, str] = {}
    cycled: set[str] = set()  # the boards that it switched on itself at least once
    for flap_index in range(flap_count):
        active.power_off(active.boards)
        off_times_ns.append(active.testbed.now_ns())
        if flap_index == 0:
            active.record_stage(FaultStage.APPLIED, {"times": flap_count, "period_s": period_s})
        active.shared.stop.wait(period_s / 2)
        idle |= active.explain_idle_boards(active.boards, POWER)
        # A board may boot between two cuts. It is back only with the boot that follows the last one.
        boot_numbers = active.testbed.cluster_state.boot_numbers(active.boards)
        cycled.update(active.power_on(active.boards))
        if flap_index + 1 < flap_count:
            active.shared.stop.wait(period_s / 2)
    starts_after = _count_starts(active)
    boot_evidence = active.wait_for_boot_evidence(active.boards, boot_numbers)
    proven = [
        board for board in cycled if _has_restarted(active, board, boot_evidence[board], starts_before, starts_after)
    ]
    start_counts = {"starts_before": starts_before, "starts_after": starts_after}
    active.record_board_proofs(proven, {**start_counts, "off_ns": dict.fromkeys(active.boards, off_times_ns)}, idle)
    active.record_stage(FaultStage.HEALED, boot_evidence)


def _run_reset_fault(active: ActiveFault) -> None:
    testbed = active.testbed
    with active.shared.lock_switches(active.boards):
        states = testbed.power.state(active.boards)
        idle = active.explain_idle_boards((board for board in active.boards if not states[board].on), POWER, SUPPLY)
        boards = [board for board in active.boards if board not in idle]
        boot_numbers = testbed.cluster_state.boot_numbers(active.boards)
        active.end_halts(boards)
        # first: a fast board may boot before its switch replies
        active.record_stage(FaultStage.APPLIED, {"last_boots": boot_numbers})
        if boards:
            started_ns = testbed.now_ns()
            testbed.power.reset(boards)
            active.note_change(FIRMWARE, boards, started_ns, is_taken=True)
            active.started_boards_ns |= dict.fromkeys(boards, testbed.now_ns())
        stop_evidence = _stop_evidence(active, boards)
        starts_after = _count_starts(active)
    starts_before = {board: state.evidence.get("starts") for board, state in states.items()}
    evidence = active.wait_for_boot_evidence(boards, boot_numbers)
    proven = [board for board in boards if _has_restarted(active, board, evidence[board], starts_before, starts_after)]
    active.record_board_proofs(proven, evidence | stop_evidence, idle)
    active.record_stage(FaultStage.HEALED, evidence)


def _stop_evidence(active: ActiveFault, boards: Sequence[str]) -> dict[str, Any]:
    """Says that these boards have just been stopped."""
    return {"off_ns": {board: [active.testbed.now_ns()] for board in boards}}


def _count_starts(active: ActiveFault) -> dict[str, Any]:
    """Returns how many times each board has started; None if its switch does not count."""
    return {board: state.evidence.get("starts") for board, state in active.testbed.power.state(active.boards).items()}


def _has_restarted(
    active: ActiveFault,
    board: str,
    boot_evidence: Mapping[str, Any],
    starts_before: Mapping[str, Any],
    starts_after: Mapping[str, Any],
) -> bool:
    """Whether the board has reported a new boot. If it could not, the rig's count of its starts must have risen."""
    boot = active.testbed.cluster_state.last_boot_event(board)
    if "boot" in boot_evidence and boot is not None and not boot.fields.get(SILENT_BOOT):
        return True
    return ("boot" in boot_evidence or "held_by" in boot_evidence) and starts_after[board] != starts_before[board]


def run_upgrade_fault(active: ActiveFault) -> None:
    """Interrupts the running firmware, flashes the next release, and power-cycles the boards."""
    flash_next_release = active.firmware.prepare_upgrade(active.boards)
    boot_numbers = active.testbed.cluster_state.boot_numbers(active.boards)
    old_hashes = _firmware_hashes(active)
    active.record_stage(FaultStage.APPLIED, {"last_boots": boot_numbers, "firmware": old_hashes})
    active.end_halts(active.boards)  # flashing interrupts the firmware, even if it is halted
    started_ns = active.testbed.now_ns()
    upgraded_before = active.shared.upgraded_boards & set(active.boards)
    active.shared.upgraded_boards.update(active.boards)
    active.spoiled_boards.update(active.boards)  # if flashing fails, they have parts of two releases
    flash_next_release()
    active.spoiled_boards.clear()
    is_instant = active.testbed.now_ns() == started_ns  # otherwise flashing has stopped the boards, at an unknown time
    active.power_off(active.boards)
    stop_evidence = _stop_evidence(active, active.boards) if is_instant else {}
    is_proven, evidence = _collect_cut_evidence(active)
    active.record_proof(is_proven, evidence | stop_evidence)
    active.hold_for_duration()
    # the interrupt may have restarted a board with the old firmware
    boot_numbers = active.testbed.cluster_state.boot_numbers(active.boards)
    powered_on = active.power_on(active.boards)
    active.firmware.reconnect(powered_on)
    evidence = active.wait_for_boot_evidence(powered_on, boot_numbers)
    new_hashes = _firmware_hashes(active)
    unchanged_boards = [
        board for board in powered_on if "boot" in evidence[board] and new_hashes[board] == old_hashes[board]
    ]
    if unchanged_boards:
        problems = dict.fromkeys(unchanged_boards, "it reports the same firmware as before")
        is_repeated = upgraded_before >= set(unchanged_boards)
        active.record_proof(
            False, problems, f"{', '.join(unchanged_boards)} had the next release" if is_repeated else ""
        )
    active.record_stage(FaultStage.HEALED, {**evidence, "firmware": new_hashes})


def _firmware_hashes(active: ActiveFault) -> dict[str, str | None]:
    """Returns the firmware hash that each board reported at its last boot."""
    boot_events = {board: active.testbed.cluster_state.last_boot_event(board) for board in active.boards}
    return {board: None if event is None else event.fields["firmware"] for board, event in boot_events.items()}


def run_restore_fault(active: ActiveFault) -> None:
    """Saves boards' states, wipes the boards later, and restores the states. The log must supply everything newer."""
    with active.firmware.create_state_client() as state_client:
        idle = active.explain_idle_boards(active.boards, *SILENCING_RESOURCES)
        fetched_states = {board: state_client.fetch(board, PROOF_TIMEOUT_S) for board in active.boards}
        saved_states = {board: state for board, state in fetched_states.items() if state is not None}
        if len(saved_states) < len(fetched_states):
            active.record_board_proofs(
                saved_states,
                {"saved": sorted(saved_states), "not_saved": sorted(set(fetched_states) - set(saved_states))},
                idle | active.explain_idle_boards(active.boards, *SILENCING_RESOURCES),
            )
            return
        active.shared.stop.wait(float(active.fault.parameters.get("age_s", 1.0)))
        _run_power_cut(active, record_healed=False)
        evidence: dict[str, Any] = {}
        for board, state in saved_states.items():
            active.wait_for_release(board, POWER, PROCESSOR, CABLE)
            if active.fault.parameters.get("backup") == kinds.DAMAGED_FIRST:
                state_client.offer_damaged_copy(board, state, RESTORE_TIMEOUT_S)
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
