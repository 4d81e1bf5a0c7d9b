"""Applies, proves and heals faults of a board's flash and heap, and hands those of its clock to clocks.py.

Bit rot is proven by reading the flash back; what the board finds at its next boot is recorded too. Must not judge how
protocols react.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping, Sequence
from functools import partial
from random import Random
from typing import Any
from zlib import crc32

from ...history.types import FaultStage
from .clocks import run_clock_fault
from .holds import FLASH, HEAP
from .journals import edit_journals_and_power_off
from .lifecycle import ActiveFault
from .testbed import OpenJournal

BLOCK_BYTES = 4096
JOURNAL_BLOCK_MAGIC = 0x314C4A42  # marks a journal block; see firmware/brownout_node/storage/journal.py
BLOCK_HEADER_BYTES = 16
FRAME_HEADER_BYTES = 6  # the size of a frame's header, including its checksum


def run_flash_clock_or_heap_fault(active: ActiveFault) -> None:
    """Carries out one of these faults, once it is due."""
    handlers = {
        "bitrot": _run_bitrot_fault,
        "full": _fail_flash_operations,
        "worn": _fail_flash_operations,
        "pressure": _apply_heap_pressure,
    }
    handlers.get(active.fault.kind, run_clock_fault)(active)


def _run_bitrot_fault(active: ActiveFault) -> None:
    """Flips bits in the journal's older blocks, then restarts the board, which reads them all only at boot."""
    parameters = active.fault.parameters
    boot_numbers = active.testbed.cluster_state.boot_numbers(active.boards)
    is_wired = active.testbed.rig.place.is_wired
    stays_running = parameters.get("board", "off") == "running" and not is_wired
    choose_flips = partial(choose_bit_flips, bit_count=int(parameters.get("bits", 16)), seed=int(parameters["draw"]))

    def flip_at_prompt(journal: OpenJournal) -> tuple[list[tuple[int, int]], list[tuple[int, int]]]:
        flips = choose_flips(journal.read_headers())
        return flips, journal.flip(flips)

    if is_wired:
        results = edit_journals_and_power_off(active, active.boards, flip_at_prompt)
        boot_numbers = active.testbed.cluster_state.boot_numbers(active.boards)  # it may have waited for a boot
        bit_flips, read_back = ({board: result[part] for board, result in results.items()} for part in (0, 1))
    else:
        if not stays_running:
            active.power_off(active.boards)
        bit_flips = {board: choose_flips(active.conditions.headers(board)) for board in active.boards}
        read_back = {board: active.conditions.flip(board, bit_flips[board]) for board in active.boards}
    active.record_stage(
        FaultStage.APPLIED, {"last_boots": boot_numbers, "board": "running" if stays_running else "off"}
    )
    flipped_counts = {
        board: sum(
            before ^ after == 1 << bit
            for (before, after), (_offset, bit) in zip(byte_pairs, bit_flips[board], strict=True)
        )
        for board, byte_pairs in read_back.items()
    }
    blocks = {board: sorted({offset // BLOCK_BYTES for offset, _bit in flips}) for board, flips in bit_flips.items()}
    active.record_board_proofs(
        (board for board, flips in bit_flips.items() if flips and flipped_counts[board] == len(flips)),
        {"bits_turned": flipped_counts, "in_blocks": blocks},
        {board: f"the journal of {board} had no older block" for board, flips in bit_flips.items() if not flips},
    )
    active.hold_for_duration()
    stop_evidence = {}
    if stays_running:
        active.power_off(active.boards)
        stop_evidence = {"off_ns": {board: [active.testbed.now_ns()] for board in active.boards}}
        boot_numbers = active.testbed.cluster_state.boot_numbers(active.boards)
    powered_on = active.power_on(active.boards)
    evidence = active.wait_for_boot_evidence(powered_on, boot_numbers)
    for board in powered_on:
        event = active.testbed.cluster_state.last_boot_event(board)
        if "boot" in evidence.get(board, {}) and event is not None:
            evidence[board]["journal"] = event.fields["journal"]
    active.record_stage(FaultStage.HEALED, evidence | stop_evidence)


def _fail_flash_operations(active: ActiveFault) -> None:
    """Makes flash operations fail. A board that hits a failure stops, reports it, and restarts when it can.

    If the failure is silent, the board suspects a weak supply and retries for a few seconds, so it may keep running.
    """
    parameters = active.fault.parameters
    failure_mode = "full" if active.fault.kind == "full" else str(parameters.get("way", "fails"))
    sectors = [int(sector) for sector in parameters.get("which", range(32))]

    def switch_flash(boards: list[str], _before: object, demand: tuple[str, Sequence[int], int] | None) -> None:
        active.conditions.refuse(boards, *(demand or ("", (), 0)))

    switched = active.take(
        FLASH, active.boards, switch_flash, (failure_mode, tuple(sectors), int(parameters.get("after", 0)))
    )
    started_ns = active.testbed.now_ns()
    boot_numbers = active.testbed.cluster_state.boot_numbers(active.boards)
    active.record_stage(FaultStage.APPLIED, {"way": failure_mode, "sectors": sectors, "last_boots": boot_numbers})
    shared_boards = [board for board in active.boards if board not in switched]  # an equal fault is under way on them
    earlier_counts = active.conditions.refused(shared_boards) if shared_boards else {}
    active.hold_for_duration()
    rejection_counts = {
        board: count - earlier_counts.get(board, 0) for board, count in active.conditions.refused(active.boards).items()
    }
    degraded_reasons = {
        board: active.testbed.cluster_state.degraded_reason(board, started_ns) for board in active.boards
    }
    evidence = {
        board: {"refused": rejection_counts[board], "the_board_said": degraded_reasons[board]}
        for board in active.boards
    }
    idle = {board: f"{board} neither wrote nor erased a failing sector" for board in active.boards}
    active.record_board_proofs(filter(rejection_counts.get, active.boards), evidence, idle)
    active.release(FLASH)
    evidence = {
        board: {"went_on": True}
        for board in active.boards
        if rejection_counts[board] and degraded_reasons[board] is None
    }
    active.record_stage(FaultStage.HEALED, evidence | _wait_for_degraded_boards(active, degraded_reasons))


def _wait_for_degraded_boards(active: ActiveFault, reasons: Mapping[str, str | None]) -> dict[str, Any]:
    """Waits for their restarts. One during the fault does not count if the board has degraded again since."""
    boots = {
        board: active.testbed.cluster_state.degraded_boot_number(board)
        for board in reasons
        if reasons[board] and not active.rivals(board, FLASH, HEAP)
    }
    return active.wait_for_boot_evidence(boots, boots)


def _apply_heap_pressure(active: ActiveFault) -> None:
    """Fills the heap. A board that runs out of memory stops, reports it, and restarts when there is room again."""
    parameters = active.fault.parameters
    free_kib = int(parameters.get("kib", 8))

    def switch_heap(boards: list[str], _before: object, owner: str | None) -> None:
        active.conditions.press(boards, *((free_kib, int(parameters["draw"])) if owner else (None, 0)))

    active.take(HEAP, active.boards, switch_heap, active.fault.id)
    started_ns = active.testbed.now_ns()
    boot_numbers = active.testbed.cluster_state.boot_numbers(active.boards)
    active.record_stage(FaultStage.APPLIED, {"kib_left": free_kib, "last_boots": boot_numbers})
    restarts = active.hold_until_restart(boot_numbers)
    pressure_counts = active.conditions.pressed(active.boards)
    degraded_reasons = {
        board: active.testbed.cluster_state.degraded_reason(board, started_ns) for board in active.boards
    }
    evidence = {
        board: {"pressed": pressure_counts[board], "the_board_said": degraded_reasons[board]} for board in active.boards
    }
    idle = {board: f"{board} did not run short of memory" for board in active.boards}
    active.record_board_proofs(filter(pressure_counts.get, active.boards), evidence, idle)
    active.release(HEAP)
    boots = _wait_for_degraded_boards(active, degraded_reasons)
    active.record_stage(
        FaultStage.HEALED, {board: boots.get(board, {}) | restarts.get(board, {}) for board in {**boots, **restarts}}
    )


def choose_bit_flips(headers: Sequence[bytes], bit_count: int, seed: int) -> list[tuple[int, int]]:
    """Chooses bits to flip, as (offset, bit), in distinct bytes of the log's blocks other than the one being written.

    To any log, a bad checksum in the latest data looks like a write torn by a power cut, so a board cannot be blamed
    for missing rot there. The same goes for blocks that the log no longer uses.
    """
    valid_headers = {block: parsed for block, header in enumerate(headers) if (parsed := _parse_block_header(header))}
    if not valid_headers:
        return []
    head_block = max(valid_headers, key=lambda block: valid_headers[block])
    head_sequence, oldest_sequence = valid_headers[head_block]
    used_blocks = [
        block for block, (sequence, _oldest) in valid_headers.items() if oldest_sequence <= sequence < head_sequence
    ]
    newest_first = sorted(used_blocks, key=lambda block: -valid_headers[block][0])
    if not newest_first:
        return []
    random = Random(seed)
    # One bit is sure to matter: it is in the first record of the second-newest block. It avoids that block's header,
    # because a missing block is detected just by counting blocks, so rot in records would never be tested alone.
    required_offset = newest_first[0] * BLOCK_BYTES + BLOCK_HEADER_BYTES + random.randrange(FRAME_HEADER_BYTES)
    samples = random.sample(range(len(newest_first) * BLOCK_BYTES), bit_count)
    drawn = (newest_first[sample // BLOCK_BYTES] * BLOCK_BYTES + sample % BLOCK_BYTES for sample in samples)
    offsets = list(dict.fromkeys((required_offset, *drawn)))[:bit_count]
    return [(offset, random.randrange(8)) for offset in sorted(offsets)]


def _parse_block_header(header: bytes) -> tuple[int, int] | None:
    """Parses a block header: (its number, the oldest block in use when it was begun). Returns None if it is invalid."""
    magic, sequence, oldest, checksum = struct.unpack("<IIII", header)
    return (int(sequence), int(oldest)) if magic == JOURNAL_BLOCK_MAGIC and checksum == crc32(header[:12]) else None
