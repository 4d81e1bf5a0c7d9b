"""Reads the console of a board that runs Brownout's firmware, with the parser that reads any other firmware's.

It finds the crashes, and the lines that blame a start on the supply or on a watchdog. Must not judge.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from ..types import ConsoleReset, Crash
from .parser import MAY_HAVE_CRASHED, ConsoleCrash, ConsoleParser, ResetReason
from .systems import CRASH_PREFACE, PREFACE_LINES
from .tracebacks import TracebackFinder

BROWN_OUT, WATCHDOG, POWER_ON = "brown-out", "watchdog", "power"  # keys of systems.RESET_KINDS
CONTEXT_LINES = 8  # of a native crash, before its message and after it
MAX_RESETS = 1000  # a board in a boot loop reports one each second


class ReplicaConsole:
    """crashes: the list to which it adds those of this board."""

    def __init__(self, board: str, now_ns: Callable[[], int], crashes: list[Crash]) -> None:
        self._board, self._now_ns, self._crashes = board, now_ns, crashes
        self._parser, self._tracebacks = ConsoleParser(), TracebackFinder()
        self._recent_lines: deque[str] = deque(maxlen=CONTEXT_LINES)
        self._native_crash: Crash | None = None  # the latest, while further lines may belong to it
        self._lines_left = 0
        self._preface_lines_left = 0  # within these, a line may still name the latest crash
        self.resets: deque[ConsoleReset] = deque(maxlen=MAX_RESETS)

    def on_boot(self) -> None:
        """Without a line that shows the start, the parser would take the next crash for a part of the last."""
        self._parser, self._lines_left = ConsoleParser(), 0
        self._preface_lines_left = 0
        self._recent_lines.clear()

    def feed(self, line: str) -> None:
        self._recent_lines.append(line)
        if self._native_crash is not None and self._lines_left:
            self._native_crash.trace += f"\n{line}"
            self._lines_left -= 1
        has_named_crash = self._name_crash_after_preface(line)
        # The parser gives only the last line of a traceback, and leaves out one that soon follows another.
        if traceback := self._tracebacks.feed(line):
            self._crashes.append(Crash(self._board, self._now_ns(), *traceback))
        for finding in self._parser.feed(line):
            if isinstance(finding, ResetReason) and finding.kind in (BROWN_OUT, WATCHDOG):
                if finding.kind == BROWN_OUT or not finding.power_fits:  # some chips name a watchdog at each power-on
                    self.resets.append(ConsoleReset(self._board, self._now_ns(), finding.kind, line.strip()))
                elif self._parser.has_rom_retried_at_power_on:  # the firmware will report a watchdog's reset
                    self.resets.append(ConsoleReset(self._board, self._now_ns(), POWER_ON, line.strip()))
            elif has_named_crash:
                continue
            # A power cut in the middle of a boot loader's output also leaves addresses before a start.
            elif (
                isinstance(finding, ConsoleCrash) and not traceback and not finding.message.startswith(MAY_HAVE_CRASHED)
            ):
                trace = "\n".join(self._recent_lines)
                self._native_crash = Crash(self._board, self._now_ns(), finding.message, trace, is_native=True)
                self._lines_left = CONTEXT_LINES
                self._preface_lines_left = PREFACE_LINES if finding.message.startswith(CRASH_PREFACE) else 0
                self._crashes.append(self._native_crash)

    def _name_crash_after_preface(self, line: str) -> bool:
        """If this line says what kind of crash a preface has announced, it replaces the preface."""
        if self._native_crash is None or not self._preface_lines_left:
            return False
        self._preface_lines_left -= 1
        if not any(isinstance(finding, ConsoleCrash) for finding in ConsoleParser().feed(line)):
            return False
        self._native_crash.error, self._native_crash.trace = line.strip(), "\n".join(self._recent_lines)
        self._preface_lines_left, self._lines_left = 0, CONTEXT_LINES
        return True
