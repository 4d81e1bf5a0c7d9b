"""Remembers which checks have passed on which storage, for all workers of a search.

Many cuts leave the same storage once the program has recovered and saved again. That storage is checked only once.
"""

from __future__ import annotations

import mmap

SLOT_COUNT = 65_521  # a prime; a check that loses its slot to another is just made again


class PassedChecks:
    def __init__(self) -> None:
        self._slots = memoryview(mmap.mmap(-1, 8 * SLOT_COUNT)).cast("q")  # forked workers share this memory

    def __contains__(self, check: int | None) -> bool:
        return bool(check and self._slots[check % SLOT_COUNT] == check)

    def add(self, check: int | None) -> None:
        if check:
            self._slots[check % SLOT_COUNT] = check
