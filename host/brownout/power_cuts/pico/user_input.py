"""A simulated user, who types lines and presses buttons while the program is idle. Many programs save only then.

The user waits until the program listens, since many programs discard what arrives while they start. Must not know how
the program reacts.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from .program import ProgramUnderTest

INPUT_REPEAT_COUNT = 4  # how often all input is repeated in one start
IDLE_NS = 200_000_000  # a program with no output or flash write for this long counts as idle
MAX_WAIT_NS = 600_000_000  # the longest wait, for programs that print constantly
PRESS_NS = 150_000_000  # longer than programs take to debounce a button

HeldPins = tuple[int, int]  # the GPIOs that are held, and their levels, one bit each
RELEASED_PINS: HeldPins = (0, 0)


class SimulatedUser:
    """boot_number: needed so that {count} keeps increasing across starts."""

    def __init__(self, chip: Any, program: ProgramUnderTest, boot_number: int) -> None:
        self._chip = chip
        self._inputs = _user_inputs(program, boot_number)
        self._next_input = next(self._inputs, None)
        self._listens_ns = program.listens_ns
        self.first_input_ns = self.last_input_ns = 0

    @property
    def is_done(self) -> bool:
        """Whether all input has been given, and the program has had time to wake up."""
        return self._next_input is None and (not self.last_input_ns or self._chip.now_ns > self.last_input_ns)

    def send_next_input(self, last_busy_ns: int, port: int) -> None:
        """Gives the next input if the program is idle. port: 0 is USB, 1-2 UARTs."""
        now_ns, next_input = self._chip.now_ns, self._next_input
        waits_since_ns = max(self.last_input_ns, self._listens_ns)
        ready_ns = min(max(last_busy_ns, waits_since_ns) + IDLE_NS, waits_since_ns + MAX_WAIT_NS)
        if next_input is None or now_ns < (self.last_input_ns + PRESS_NS if next_input == RELEASED_PINS else ready_ns):
            return
        if isinstance(next_input, tuple):
            self._chip.hold_pins(*next_input)
        else:
            accepted_bytes = self._chip.give_serial(next_input, port - 1) if port else self._chip.give(next_input)
            if accepted_bytes < len(next_input):
                self._next_input = next_input[accepted_bytes:]  # the rest is sent once there is room
                return
        self._next_input, self.last_input_ns = next(self._inputs, None), now_ns
        self.first_input_ns = self.first_input_ns or now_ns


def _user_inputs(program: ProgramUnderTest, boot_number: int) -> Iterator[bytes | HeldPins]:
    """Yields the lines and button presses. A button may be active low or high, so both levels are tried."""
    for text in program.setup_lines if boot_number == 1 else ():
        yield text.encode() + program.line_ending
    first_count = 1 + INPUT_REPEAT_COUNT * (boot_number - 1)
    for count in range(first_count, first_count + INPUT_REPEAT_COUNT):
        for text in program.typed_lines:
            yield program.encode_typed_line(text, count)
        for gpio in program.button_gpios:
            for level in (0, 1):
                yield 1 << gpio, level << gpio
                yield RELEASED_PINS
