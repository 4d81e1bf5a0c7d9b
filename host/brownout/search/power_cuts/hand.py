"""Somebody at the chip, who types lines and presses buttons when its program waits: many programs save only then.

Must not know what the program makes of it.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from .program import Program

TIMES = 4  # that everything is typed and pressed in one start
COUNT = "{count}"  # in what is typed: a number that grows
QUIET_NS = 200_000_000  # who has said and written nothing for so long waits
PATIENCE_NS = 600_000_000  # with those who always say something
PRESS_NS = 150_000_000  # longer than programs wait for a contact to settle

Pins = tuple[int, int]  # the GPIOs that are held, and their levels, one bit each
RELEASED: Pins = (0, 0)


class Hand:
    """start: which start of the chip this is, so that numbers go on growing from one to the next."""

    def __init__(self, chip: Any, program: Program, start: int) -> None:
        self._chip = chip
        self._moves = _moves(program, start)
        self._next = next(self._moves, None)
        self._moved_ns = 0

    @property
    def is_done(self) -> bool:
        """Whether all was typed and pressed, and the program has had time to wake up."""
        return self._next is None and (not self._moved_ns or self._chip.now_ns > self._moved_ns)

    def move(self, quiet_ns: int, port: int) -> None:
        """Do what is next if the program waits; it was last busy then. port: 0 is the cable, 1 and 2 serial ports."""
        now_ns, move = self._chip.now_ns, self._next
        ready_ns = min(max(quiet_ns, self._moved_ns) + QUIET_NS, self._moved_ns + PATIENCE_NS)
        if move is None or now_ns < (self._moved_ns + PRESS_NS if move == RELEASED else ready_ns):
            return
        if isinstance(move, tuple):
            self._chip.hold_pins(*move)
        else:
            taken = self._chip.give_serial(move, port - 1) if port else self._chip.give(move)
            if taken < len(move):
                self._next = move[taken:]  # there is room for the rest soon
                return
        self._next, self._moved_ns = next(self._moves, None), now_ns


def _moves(program: Program, start: int) -> Iterator[bytes | Pins]:
    """What is typed and pressed. Some buttons pull their pin down, others up: each is held at both levels by turns."""
    for text in program.setup if start == 1 else ():
        yield text.encode() + program.enter
    first = 1 + TIMES * (start - 1)
    for count in range(first, first + TIMES):
        for text in program.asks:
            yield text.replace(COUNT, str(count)).encode() + program.enter
        for gpio in program.presses:
            for level in (0, 1):
                yield 1 << gpio, level << gpio
                yield RELEASED
