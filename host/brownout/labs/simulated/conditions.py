"""Applies faults to the clocks, flash and heap of simulated boards. Must not draw from the run's random streams."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random

from .board import PoweredBoard, SimBoard
from .flash import BLOCK_BYTES

MAX_ALLOCATIONS = 64  # under memory pressure, one of the next this many allocations fails


class PauseAndUptime:
    """The conditions that need nothing of a board's firmware."""

    def __init__(self, boards: Mapping[str, PoweredBoard]) -> None:
        self._boards = boards

    def pause(self, boards: Sequence[str], *, paused: bool) -> None:
        for board in boards:
            self._boards[board].set_paused(paused)

    def paused(self, boards: Sequence[str]) -> dict[str, bool | None]:
        return {board: self._boards[board].is_paused or None for board in boards}

    def set_uptime(self, boards: Sequence[str], uptime_us: int) -> None:
        for board in boards:
            self._boards[board].next_uptime_us = uptime_us

    def uptimes_us(self, boards: Sequence[str]) -> dict[str, int]:
        return {board: self._boards[board].read_uptime_us() for board in boards}

    def heal(self) -> list[str]:
        paused = [name for name, board in self._boards.items() if board.is_paused]
        self.pause(paused, paused=False)
        return [f"runs again: {name}" for name in paused]


class SimConditions(PauseAndUptime):
    """Implements contracts.Conditions."""

    _boards: Mapping[str, SimBoard]

    def clock(self, boards: Sequence[str], *, ppm: int, ms: int) -> None:
        for board in boards:
            self._boards[board].adjust_clock(ppm, ms)

    def read_clocks(self, boards: Sequence[str]) -> dict[str, tuple[int, int, int]]:
        running = (self._boards[board] for board in boards if self._boards[board].is_clock_running)
        return {board.name: (board.generation, board.engine.now_ns, board.counted_ms()) for board in running}

    def headers(self, board: str) -> list[bytes]:
        data = self._boards[board].flash.data
        return [bytes(data[offset : offset + 16]) for offset in range(0, len(data), BLOCK_BYTES)]

    def flip(self, board: str, bits: Sequence[tuple[int, int]]) -> list[tuple[int, int]]:
        flash = self._boards[board].flash
        changes = []
        for position, bit in bits:
            old_byte = flash.data[position]
            flash.flip_bit(position, bit)
            changes.append((old_byte, flash.data[position]))
        return changes

    def refuse(self, boards: Sequence[str], way: str, sectors: Sequence[int], after: int) -> None:
        for board in boards:
            self._boards[board].flash.fail_operations(way, frozenset(sectors), after)

    def refused(self, boards: Sequence[str]) -> dict[str, int]:
        return {board: self._boards[board].flash.failed_operation_count for board in boards}

    def press(self, boards: Sequence[str], kib: int | None, draw: int) -> None:
        for board in boards:
            # The heap is not modelled: the board runs on for a while, and then an allocation fails.
            after = None if kib is None else Random(f"{draw} {board}").randrange(MAX_ALLOCATIONS)
            self._boards[board].set_memory_pressure(after)

    def pressed(self, boards: Sequence[str]) -> dict[str, int]:
        return {board: self._boards[board].failed_allocations for board in boards}

    def heal(self) -> list[str]:
        repairs = super().heal()
        for name, board in self._boards.items():
            if board.flash.failure_mode:
                board.flash.fail_operations("", frozenset(), 0)
                repairs.append(f"flash works again: {name}")
            if board.allocations_left is not None:
                board.set_memory_pressure(None)
                repairs.append(f"memory is free again: {name}")
            if board.drift_ppm:
                board.adjust_clock(-board.drift_ppm, 0)
                repairs.append(f"clock runs as it should: {name}")
        return repairs
