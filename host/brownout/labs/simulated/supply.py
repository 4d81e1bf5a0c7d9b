"""Adjustable power supplies for simulated boards and emulated chips.

A board runs if its switch is on and its voltage is high enough. weak_supply.py says what each voltage does.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import TYPE_CHECKING

from ...contracts import Reading
from ..weak_supply import OWN_V, STRONG, Chip, weakness

if TYPE_CHECKING:
    from .board import SimBoard

MOST_EFFECTS = 12  # bounds the effects that a board may still carry out while its switch opens


class Fed:
    """Decides which boards run, from their switches and their voltages."""

    def __init__(self, boards: Mapping[str, SimBoard]) -> None:
        self.boards = boards
        self._starved: dict[str, bool] = {}  # board without enough voltage -> whether its switch is on

    def on(self, board: str) -> None:
        """Closes the board's switch. The board starts only if its voltage is high enough."""
        if board in self._starved or self.boards[board].flash.weakness is not None:
            self._starved[board] = True  # a board cannot boot from a failing flash
        else:
            self.boards[board].power_on()

    def off(self, board: str) -> None:
        if board in self._starved:
            self._starved[board] = False
        self.boards[board].power_off()

    def runs(self, board: str) -> bool:
        return self.boards[board].on

    def starve(self, board: str) -> None:
        """Stops a board whose voltage is too low for its processor."""
        if board not in self._starved:
            self._starved[board] = self.boards[board].on
            self.boards[board].power_off("its supply was too low")

    def feed(self, board: str) -> None:
        """Restarts a starved board, if its switch is on, once the voltage suffices for processor and flash."""
        if self._starved.pop(board, False):
            self.boards[board].power_on()


class SimSupply:
    """Implements contracts.Supply. wait: sleeps for the switching time. random: the stream shared by all switches."""

    def __init__(self, fed: Fed, chip: Chip, wait: Callable[[], None], random: Random) -> None:
        self._fed = fed
        self._chip = chip
        self._wait = wait
        self._random = random
        self._volts: dict[str, float] = {}

    def set(self, boards: Sequence[str], volts: float) -> None:
        weak = weakness(self._chip, volts)
        if weak is None:  # the power fails in the middle of whatever the board is doing
            for board in filter(self._fed.runs, boards):
                self._fed.boards[board].power_off_within(self._random.randrange(MOST_EFFECTS))
        self._wait()
        for board in boards:
            self._volts[board] = volts
            if weak is None:
                self._fed.starve(board)
                continue
            self._fed.boards[board].flash.weakness = None if weak == STRONG else weak
            if weak == STRONG:
                self._fed.feed(board)

    def read(self, boards: Sequence[str]) -> dict[str, Reading]:
        return {board: Reading(self._volts.get(board, OWN_V)) for board in boards}

    def restore(self) -> list[str]:
        low = [board for board, volts in self._volts.items() if volts != OWN_V]
        if low:
            self.set(low, OWN_V)
        return [f"supply back to {OWN_V:g} V: {', '.join(low)}"] if low else []
