"""Adjustable power supplies for simulated boards and emulated chips.

A board runs if its switch is on and its voltage is high enough. weak_supply.py says what each voltage does.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import TYPE_CHECKING

from ...contracts import Reading
from ..weak_supply import NO_FLASH_ERRORS, NOMINAL_V, VoltageThresholds, flash_error_rates

if TYPE_CHECKING:
    from .board import SimBoard

MAX_EFFECTS_BEFORE_CUT = 12  # bounds the effects that a board may still carry out while its switch opens


class PowerRails:
    """Decides which boards run, from their switches and their voltages."""

    def __init__(self, boards: Mapping[str, SimBoard]) -> None:
        self.boards = boards
        self._undervolted: dict[str, bool] = {}  # board without enough voltage -> whether its switch is on

    def switch_on(self, board: str) -> None:
        """Closes the board's switch. The board starts only if its voltage is high enough."""
        if board in self._undervolted or self.boards[board].flash.error_rates is not None:
            self._undervolted[board] = True  # a board cannot boot from a failing flash
        else:
            self.boards[board].power_on()

    def switch_off(self, board: str) -> None:
        if board in self._undervolted:
            self._undervolted[board] = False
        self.boards[board].power_off()

    def is_running(self, board: str) -> bool:
        return self.boards[board].on

    def on_voltage_falling(self, board: str) -> None:
        """Notes the position of the switch, before the board stops for lack of voltage and no longer shows it."""
        self._undervolted.setdefault(board, self.boards[board].on)

    def on_undervoltage(self, board: str) -> None:
        """Stops a board whose voltage is too low for its processor."""
        self.on_voltage_falling(board)
        self.boards[board].power_off("its supply was too low")

    def on_voltage_restored(self, board: str) -> None:
        """Restarts a stopped board, if its switch is on, once the voltage suffices for processor and flash."""
        if self._undervolted.pop(board, False):
            self.boards[board].power_on()


class SimSupply:
    """Implements contracts.Supply. random: the stream shared by all switches."""

    def __init__(
        self, rails: PowerRails, thresholds: VoltageThresholds, wait_for_switching: Callable[[], None], random: Random
    ) -> None:
        self._rails = rails
        self._thresholds = thresholds
        self._wait_for_switching = wait_for_switching
        self._random = random
        self._volts: dict[str, float] = {}

    def set(self, boards: Sequence[str], volts: float) -> None:
        error_rates = flash_error_rates(self._thresholds, volts)
        if error_rates is None:  # the power fails in the middle of whatever the board is doing
            for board in filter(self._rails.is_running, boards):
                self._rails.on_voltage_falling(board)
                self._rails.boards[board].power_off_after_effects(self._random.randrange(MAX_EFFECTS_BEFORE_CUT))
        self._wait_for_switching()
        for board in boards:
            self._volts[board] = volts
            if error_rates is None:
                self._rails.on_undervoltage(board)
                continue
            self._rails.boards[board].flash.error_rates = None if error_rates == NO_FLASH_ERRORS else error_rates
            if error_rates == NO_FLASH_ERRORS:
                self._rails.on_voltage_restored(board)

    def read(self, boards: Sequence[str]) -> dict[str, Reading]:
        return {board: Reading(self._volts.get(board, NOMINAL_V)) for board in boards}

    def restore(self) -> list[str]:
        changed_boards = [board for board, volts in self._volts.items() if volts != NOMINAL_V]
        if changed_boards:
            self.set(changed_boards, NOMINAL_V)
        return [f"supply back to {NOMINAL_V:g} V: {', '.join(changed_boards)}"] if changed_boards else []
