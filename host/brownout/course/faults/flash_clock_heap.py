"""Faults of a board's flash, clock and heap: how each is applied, proven from a second side, and healed.

A clock is proven by the stamps of the board's own events against the host's clock; bits by reading the flash back, and
by what the board finds at its next boot. Must not judge what the protocols make of it.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from random import Random
from statistics import median
from zlib import crc32

from ...history.types import FaultStage
from .life import ActiveFault

BLOCK_BYTES = 4096
MAGIC = 0x314C4A42  # of a block of the journal: firmware/brownout_node/storage/journal.py
HEADER_BYTES = 16  # of a block
RECORD_BYTES = 6  # of a frame's own header, its checksum included
READ_WITHIN_S = 5.0
READINGS = 5  # of a clock; the median counts
SLACK_MS = 25.0  # what telemetry may add to the difference of two readings, and its median not take away


def run(life: ActiveFault) -> None:
    """The life of one such fault, after its moment has come."""
    others = {"bitrot": _bitrot, "full": _refuse, "worn": _refuse, "pressure": _pressure}
    others.get(life.fault.kind, _clock)(life)


def _bitrot(life: ActiveFault) -> None:
    """The older blocks rot; the board starts anew, since only then it reads them all."""
    parameters = life.fault.parameters
    boots = life.testbed.watch.boots(life.boards)
    running = parameters.get("board", "off") == "running"
    if not running:
        life.off(life.boards)
    bits = {
        board: rotten(life.conditions.headers(board), int(parameters.get("bits", 16)), int(parameters["draw"]))
        for board in life.boards
    }
    read_back = {board: life.conditions.flip(board, bits[board]) for board in life.boards}
    life.note(FaultStage.APPLIED, {"last_boots": boots, "board": "running" if running else "off"})
    turned = {
        board: sum(before ^ after == 1 << bit for (before, after), (_at, bit) in zip(found, bits[board], strict=True))
        for board, found in read_back.items()
    }
    blocks = {board: sorted({position // BLOCK_BYTES for position, _bit in drawn}) for board, drawn in bits.items()}
    proven = all(bits[board] and turned[board] == len(bits[board]) for board in life.boards)
    life.record_proof(proven, {"bits_turned": turned, "in_blocks": blocks})
    life.keep()
    if running:
        life.off(life.boards)
    free = life.on(life.boards)
    evidence = life.boot_evidence(free, boots)
    for board in free:
        event = life.testbed.watch.boot(board)
        if "boot" in evidence.get(board, {}) and event is not None:
            evidence[board]["journal"] = event.fields["journal"]
    life.note(FaultStage.HEALED, evidence)


def _refuse(life: ActiveFault) -> None:
    """The flash does not do what it is asked; a board that met it stops, says so, and starts anew when it can.

    One that is not told of it takes its supply for weak, and tries again for some seconds: it may go on.
    """
    parameters = life.fault.parameters
    way = "full" if life.fault.kind == "full" else str(parameters.get("way", "fails"))
    sectors = [int(sector) for sector in parameters.get("which", range(32))]
    boots = life.testbed.watch.boots(life.boards)
    from_ns = life.testbed.now_ns()
    life.conditions.refuse(life.boards, way, sectors, int(parameters.get("after", 0)))
    life.note(FaultStage.APPLIED, {"way": way, "sectors": sectors, "last_boots": boots})
    life.keep()
    refused = life.conditions.refused(life.boards)
    told = {board: life.testbed.watch.degraded(board, from_ns) for board in life.boards}
    evidence = {board: {"refused": refused[board], "the_board_said": told[board]} for board in life.boards}
    life.record_proof(all(refused.values()), evidence)
    life.conditions.refuse(life.boards, "", (), 0)
    evidence = {board: {"went_on": True} for board in life.boards if refused[board] and told[board] is None}
    life.note(FaultStage.HEALED, evidence | life.boot_evidence([board for board in told if told[board]], boots))


def _pressure(life: ActiveFault) -> None:
    """The heap is full; a board that met it stops, says so, and starts anew when there is room."""
    parameters = life.fault.parameters
    boots = life.testbed.watch.boots(life.boards)
    from_ns = life.testbed.now_ns()
    kib = int(parameters.get("kib", 8))
    life.conditions.press(life.boards, kib, int(parameters["draw"]))
    life.note(FaultStage.APPLIED, {"kib_left": kib, "last_boots": boots})
    life.keep()
    pressed = life.conditions.pressed(life.boards)
    told = {board: life.testbed.watch.degraded(board, from_ns) for board in life.boards}
    evidence = {board: {"pressed": pressed[board], "the_board_said": told[board]} for board in life.boards}
    life.record_proof(all(pressed.values()), evidence)
    life.conditions.press(life.boards, None, 0)
    life.note(FaultStage.HEALED, life.boot_evidence([board for board in life.boards if told[board]], boots))


def rotten(headers: Sequence[bytes], bits: int, draw: int) -> list[tuple[int, int]]:
    """Different bytes of the log's blocks, with one bit of each, but none of the block that is being written.

    What was written last and does not match its checksum looks like a write that was cut by a loss of power, to any
    log; so rot there is no fault that a board could be blamed for. Nor is rot of blocks that the log has left behind.
    """
    numbered = {block: found for block, header in enumerate(headers) if (found := _numbers(header))}
    if not numbered:
        return []
    head = max(numbered, key=lambda block: numbered[block])
    last, oldest = numbered[head]
    counting = [block for block, (number, _oldest) in numbered.items() if oldest <= number < last]
    newest = sorted(counting, key=lambda block: -numbered[block][0])
    if not newest:
        return []
    random = Random(draw)
    # One bit is certain to count: in the first record of the block before the newest. Not in that block's own header: a
    # log with a hole is noticed by whoever counts blocks, and rot of records would never be met alone.
    certain = newest[0] * BLOCK_BYTES + HEADER_BYTES + random.randrange(RECORD_BYTES)
    places = random.sample(range(len(newest) * BLOCK_BYTES), bits)
    positions = {certain, *(newest[place // BLOCK_BYTES] * BLOCK_BYTES + place % BLOCK_BYTES for place in places)}
    return [(position, random.randrange(8)) for position in sorted(positions)]


def _numbers(header: bytes) -> tuple[int, int] | None:
    """The number of a block of the log, and of the oldest that counted when it was begun; None where it is none."""
    magic, sequence, oldest, check = struct.unpack("<IIII", header)
    return (int(sequence), int(oldest)) if magic == MAGIC and check == crc32(header[:12]) else None


def _clock(life: ActiveFault) -> None:
    kind, parameters = life.fault.kind, life.fault.parameters
    ppm = int(parameters["ppm"]) if kind == "drift" else 0
    ahead_ms = 0 if kind == "drift" else int(parameters["ms"])
    before = {board: _reading(life, board) for board in life.boards}
    from_ns = life.testbed.now_ns()
    life.conditions.clock(life.boards, ppm=ppm, ms=ahead_ms)
    life.note(FaultStage.APPLIED, {"ppm": ppm, "ms": ahead_ms})
    life.keep()
    lasted_s = (life.testbed.now_ns() - from_ns) / 1e9
    after = {board: _reading(life, board) for board in life.boards}
    expected_ms = ahead_ms + ppm * lasted_s / 1000
    moved_ms = {
        board: None if (was := before[board]) is None or (now := after[board]) is None else round(now - was, 1)
        for board in life.boards
    }
    slack_ms = max(SLACK_MS, abs(expected_ms) / 4)
    proven = all(moved is not None and abs(moved - expected_ms) <= slack_ms for moved in moved_ms.values())
    life.record_proof(
        proven, {"expected_ms": round(expected_ms, 1), "moved_ms": moved_ms, "within_ms": round(slack_ms, 1)}
    )
    if kind != "jump":  # a clock that jumped stays ahead
        life.conditions.clock(life.boards, ppm=-ppm, ms=-ahead_ms)
    left = {board: _reading(life, board) for board in life.boards}
    life.note(FaultStage.HEALED, {"ahead_ms": {board: ms and round(ms, 1) for board, ms in left.items()}})


def _reading(life: ActiveFault, board: str) -> float | None:
    """How far the board's clock is ahead of the run's; None where it does not tell, or starts anew meanwhile."""
    after_ns = life.testbed.now_ns()
    found = []
    boots = set()
    for _ in range(READINGS):
        told = life.testbed.watch.ahead_ms(board, after_ns, READ_WITHIN_S)
        if told is None:
            break
        boots.add(told[0])
        found.append(told[1])
        after_ns = life.testbed.now_ns()
    return median(found) if found and len(boots) == 1 else None
