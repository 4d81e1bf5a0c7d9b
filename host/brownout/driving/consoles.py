"""What the boards of a driven run have printed, for `expect` to read. Must not wait."""

from __future__ import annotations

import re
import threading
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field

from ..history.consoles.lines import PartialLine, restore_printed_text

MAX_KEPT_LINES = 100_000
QUOTED_LINE_COUNT = 3


@dataclass
class Line:
    """One line of a board's console.

    text: as the run records it. printed: the same with the prompt before it, and the blanks after it.

    read_length: how much of `printed` was read while the line was unfinished.
    skip_reason: why `expect` no longer reads it.
    """

    boot: int
    text: str
    printed: str
    is_unfinished: bool
    read_length: int = 0
    skip_reason: str = ""

    def search(self, pattern: re.Pattern[str]) -> re.Match[str] | None:
        if not self.read_length:
            return pattern.search(self.text) or pattern.search(self.printed)
        return pattern.search(self.printed[self.read_length :])


def _create_queue() -> deque[Line]:
    return deque(maxlen=MAX_KEPT_LINES)


@dataclass
class Console:
    """One board's lines, oldest first: those that are `skipped`, `searched` in vain by the current wait, and `unread`.

    first_boot: the lines of earlier boots no longer count, because of `last_fault`.
    """

    skipped: deque[Line] = field(default_factory=_create_queue)
    searched: deque[Line] = field(default_factory=_create_queue)
    unread: deque[Line] = field(default_factory=_create_queue)
    last_lines: deque[Line] = field(default_factory=lambda: deque(maxlen=QUOTED_LINE_COUNT))
    first_boot: int = 0
    last_fault: str = ""

    def append(self, line: Line) -> None:
        last = self.last_lines[-1] if self.last_lines else None
        if last and last.is_unfinished and last.boot == line.boot and line.printed.startswith(last.printed):
            self._replace_unfinished(last, line)
        self.last_lines.append(line)
        if line.boot < self.first_boot:
            line.skip_reason = f"the board printed it before {self.last_fault} took effect"
            self.skipped.append(line)
        elif line.read_length < len(line.printed):
            self.unread.append(line)

    def _replace_unfinished(self, last: Line, line: Line) -> None:
        """A prompt arrives again once its line goes on. What has been read of it must not be found a second time."""
        line.read_length = len(last.printed) if last.skip_reason else last.read_length
        for lines in (self.searched, self.unread, self.last_lines):
            if lines and lines[-1] is last:
                lines.pop()

    def skip(self, lines: deque[Line], reason: str) -> None:
        for line in lines:
            line.skip_reason = reason
        self.skipped.extend(lines)
        lines.clear()


class Consoles:
    """The consoles of all boards. Thread-safe."""

    def __init__(self, boards: Sequence[str]) -> None:
        self._consoles = {board: Console() for board in boards}
        self._lock = threading.Lock()

    def on_line(self, board: str, boot: int, text: str) -> None:
        with self._lock:
            line = Line(boot, str(text), restore_printed_text(text), isinstance(text, PartialLine))
            self._consoles[board].append(line)

    def skip_earlier_lines(self, board: str, fault: str, first_boot: int) -> None:
        """Called when a fault begins, so that no line from before it can pass for the board's reaction."""
        with self._lock:
            console = self._consoles[board]
            for lines in (console.searched, console.unread):
                console.skip(lines, f"the board printed it before {fault}")
            if first_boot > console.first_boot:
                console.first_boot, console.last_fault = first_boot, fault

    def begin_search(self, board: str) -> None:
        """A search in vain has consumed nothing, so the next one reads its lines again."""
        with self._lock:
            console = self._consoles[board]
            console.searched.extend(console.unread)
            console.unread, console.searched = console.searched, _create_queue()

    def search(self, board: str, pattern: re.Pattern[str]) -> re.Match[str] | None:
        """Goes on with the search. A match consumes its line and all earlier ones."""
        with self._lock:
            console = self._consoles[board]
            while console.unread:
                console.searched.append(line := console.unread.popleft())
                if match := line.search(pattern):
                    console.skip(console.searched, f"an earlier expect has read on to {line.printed!r}")
                    return match
        return None

    def explain_miss(self, board: str, pattern: re.Pattern[str]) -> str:
        """Names the latest skipped line that would have matched. Empty if there is none."""
        with self._lock:
            for line in reversed(self._consoles[board].skipped):
                if line.search(pattern):
                    return f"the line {line.printed!r} matches, but {line.skip_reason}"
        return ""

    def list_last_lines(self, board: str) -> list[str]:
        with self._lock:
            return [line.printed for line in self._consoles[board].last_lines]
