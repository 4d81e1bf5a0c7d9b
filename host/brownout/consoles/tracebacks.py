"""Finds tracebacks in what a board's console says: each is a program that has ended with an error.

No end is one that somebody made by Ctrl-C, nor one of a flash or a heap that has failed: then the board goes on without
its node, and says so in the line before. Must not know what a program is for.
"""

from __future__ import annotations

import re

HEAD = "Traceback (most recent call last):"
GOES_ON = "brownout: degraded"  # firmware/brownout_node/shell.py
MOST_LINES = 100  # of one traceback
PLACE = re.compile(r'  File "(?:.*/)?([^"]+)", line (\d+)')

# In modules that were stripped for a board's heap (NAME.mpy), functions have names that mean nothing; see
# flashing/short_names.py. Their line numbers are those of the sources.
NAMELESS = re.compile(r'(  File "(?:.*/)?brownout_node/[^"]+\.mpy", line \d+), in \S+')


class Tracebacks:
    """Those of one board, as its lines come."""

    def __init__(self) -> None:
        self._lines: list[str] = []
        self._before = ""

    def take(self, line: str) -> tuple[str, str] | None:
        """(error and its place, the traceback), where this line is the last of one."""
        if not self._lines:
            # Where not even a traceback finds room, a MemoryError comes alone.
            if HEAD not in line and not line.startswith("MemoryError"):
                self._before = line or self._before
                return None
            if HEAD in line:
                self._lines = [HEAD]
                return None
        self._lines.append(NAMELESS.sub(r"\1", line))
        if line.startswith(" ") and len(self._lines) < MOST_LINES:
            return None
        lines, self._lines = self._lines, []
        goes_on, self._before = GOES_ON in self._before, ""
        if goes_on or line.startswith(("KeyboardInterrupt", " ")):
            return None
        places = [found.groups() for found in map(PLACE.match, lines) if found]
        where = f" ({places[-1][0]}:{places[-1][1]})" if places else ""
        return line.strip() + where, "\n".join(lines)
