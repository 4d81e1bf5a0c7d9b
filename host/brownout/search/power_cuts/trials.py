"""Starts chips with what a cut has left in their flash: many times, so from as late a moment as possible.

Until a program reads what a cut can have changed, all its starts are the same. So that moment is looked for once, and
kept as a snapshot. Must not decide which cuts there are.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from threading import local

from ...labs.emulated.image import FLASH_BYTES, new_chip
from .cells import Written
from .life import STEP_NS, ChipStart, Trouble
from .memory import Memory, Pair
from .program import Program

STARTS_WITHIN_NS = 3_000_000_000
FINDS_WITHIN_NS = 10_000_000_000
MARGIN_NS = 3_000  # a chip stops so much later than it is told, at most


@dataclass(frozen=True)
class HeadStart:
    """A starting chip, just before it reads what a cut can change, and what it has said by then."""

    snapshot: bytes
    pieces: list[tuple[int, bytes]]


def head_start(program: Program, first: int, last: int) -> HeadStart | None:
    """first, last: where cuts change the flash. None where the program reads that at once, or in a way not watched."""

    program = replace(program, asks=(), presses=(), setup=())

    def started(cells: bytes, until_ns: int) -> ChipStart:
        chip = new_chip()
        chip.write_flash(0, cells)
        chip.watch_reads(first, last - first)
        chip.power_on(seed=2)
        life = ChipStart(chip, program, writes=False)
        while chip.now_ns < until_ns and chip.read_ns is None:
            life.go_on(min(until_ns, chip.now_ns + STEP_NS))
        return life

    chip = started(program.flash, STARTS_WITHIN_NS).chip
    touched_ns = [one.at_ns for one in chip.operations()]  # a program may write there before it reads
    touched_ns += [] if chip.read_ns is None else [chip.read_ns]
    if not touched_ns or min(touched_ns) < 2 * MARGIN_NS:
        return None
    until_ns = min(touched_ns) - MARGIN_NS
    life = started(program.flash, until_ns)
    # Finds reads that were not watched: if these bytes differ, the chip must still be in the same state.
    garbled = bytearray(program.flash)
    garbled[first:last] = bytes(byte ^ 0x5A for byte in garbled[first:last])
    snapshot, other = life.chip.snapshot(), started(bytes(garbled), until_ns).chip.snapshot()
    return HeadStart(snapshot, life.pieces) if snapshot[:-FLASH_BYTES] == other[:-FLASH_BYTES] else None


@dataclass(frozen=True)
class Result:
    """odd: what it found, and should not have. written, life: of a start that went well, whose writes are to be cut."""

    trouble: Trouble | None
    odd: Pair | None
    text: str
    lacks: tuple[str, ...]
    life: ChipStart | None = None

    @property
    def written(self) -> list[Written]:
        return [] if self.life is None else self.life.written


class Trials:
    """One chip for each thread. first, last: the part of the flash that cuts change; the rest stays."""

    def __init__(self, program: Program, first: int, last: int) -> None:
        self._program = program
        self._first, self._last = first, last
        self._start = head_start(program, first, last)
        self._own = local()
        self.within_ns = FINDS_WITHIN_NS

    def run(self, cells: bytes, memory: Memory, *, goes_on: bool = False, start: int = 2) -> Result:
        """Start with these cells. goes_on: up to its next promise, to see what it writes until then."""
        if not hasattr(self._own, "chip"):
            self._own.chip = new_chip()
            self._own.chip.write_flash(0, self._program.flash)
        chip = self._own.chip
        if self._start is not None:
            chip.restore(self._start.snapshot, flash=False)
        chip.write_flash(self._first, cells)
        if self._start is None:
            chip.power_on(seed=2)
            chip.hold_pins(0, 0)
        life = ChipStart(chip, self._program, writes=goes_on, start=start)
        if self._start is not None:
            life.listen(self._start.pieces)
        trouble = life.judge(memory, self.within_ns)
        took_ns = chip.now_ns
        if goes_on and trouble is None:
            while not life.promises and chip.now_ns < took_ns + STARTS_WITHIN_NS and not life.ended()[0]:
                life.go_on(chip.now_ns + STEP_NS)
        for operation in chip.operations():  # the next trial begins with the same flash around these cells
            if operation.address < self._first or operation.address >= self._last:
                end = operation.address + operation.length
                chip.write_flash(operation.address, self._program.flash[operation.address : end])
        goes_on = goes_on and trouble is None
        return Result(trouble, life.odd, life.console.text, chip.lacks, life if goes_on else None)
