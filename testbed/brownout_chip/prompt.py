"""Drives MicroPython's raw REPL over an emulated chip's cable, in the chip's virtual time.

    prompt = Prompt(chip)
    prompt.execute("print(6 * 7)")  ->  b"42\\r\\n"

Must not know about real ports; mpremote handles those.
"""

from __future__ import annotations

from .chip import Chip, Halted

LOOK_NS = 10_000_000
WITHIN_S = 30.0
ENDS_WITHIN_NS = 300_000_000
END = b"\x04"
RAW = b"raw REPL; CTRL-B to exit\r\n>"


class PromptError(Exception):
    """The chip did not answer, or the code that it ran raised an error."""


class Prompt:
    def __init__(self, chip: Chip, within_s: float = WITHIN_S) -> None:
        self.chip = chip
        self.within_ns = int(within_s * 1e9)
        self._waits = b""

    def read_until(self, mark: bytes) -> bytes:
        """Returns the chip's output up to and including `mark`."""
        until_ns = self.chip.now_ns + self.within_ns
        while mark not in self._waits:
            if self.chip.now_ns >= until_ns or self.chip.halted != Halted.NOT:
                state = self.chip.halted.name.lower().replace("_", " ")
                raise PromptError(f"no {mark!r} within {self.within_ns / 1e9:g} s (halted: {state}); {self._waits!r}")
            self._waits += self.chip.run(min(until_ns, self.chip.now_ns + LOOK_NS))
        said, _, self._waits = self._waits.partition(mark)
        return said + mark

    def write(self, data: bytes) -> None:
        """Writes all of `data`, as fast as the chip accepts it."""
        until_ns = self.chip.now_ns + self.within_ns
        while data:
            data = data[self.chip.give(data) :]
            if data:
                if self.chip.now_ns >= until_ns:
                    raise PromptError(f"the chip is not reading its input: {len(data)} bytes are left")
                self._waits += self.chip.run(self.chip.now_ns + LOOK_NS)

    def enter(self) -> None:
        """Interrupts the running program and enters the raw REPL."""
        self.write(b"\r\x03\x03\x01")
        until_ns = self.chip.now_ns + ENDS_WITHIN_NS
        while RAW not in self._waits and self.chip.now_ns < until_ns:
            self._waits += self.chip.run(min(until_ns, self.chip.now_ns + LOOK_NS))
        if RAW not in self._waits:
            self.write(b"\x01")  # the running program consumed the first Ctrl-A
        self.read_until(RAW)

    def execute(self, code: str) -> bytes:
        """Runs `code` at the raw REPL and returns its output."""
        self.enter()
        self.write(code.encode() + END)
        self.read_until(b"OK")
        said = self.read_until(END)[:-1]
        error = self.read_until(END)[:-1]
        if error:
            raise PromptError(error.decode(errors="replace"))
        return said
