"""What is under test: the flash that a program starts from, and how it says what it promises and what it finds."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from ...errors import UsageError
from ...flashing.board_image import BLOCK_BYTES, littlefs_image
from ...labs.emulated.image import FILES_BYTES, FLASH_BYTES, ChipImage, flash_of
from .memory import FOUND, PROMISED, SAVING, Told

APP = "app.py"
STARTS = "power is back"
# The host needs a moment to open the port; what is printed before is lost.
# The program runs as main.py would, so that its `__name__` is "__main__".
MAIN = f"import time\ntime.sleep_ms(250)\nprint({STARTS!r})\nexecfile({APP!r})\n".encode()


def _lines(word: str) -> re.Pattern[str]:
    return re.compile(rf"^{word} (\S+) (.+)$")


@dataclass(frozen=True)
class Program:
    """flash: all of it, before the first start. has_to_end: a run that goes on for ever was not seen whole.

    saving: lines that announce a write; they promise what it leaves. asks: what is typed. presses: GPIOs with buttons.
    setup: what is typed once, at the beginning of the first start. enter: the bytes that end a typed line.
    is_silent: it says nothing where no power was cut either. counting: keys that each start counts before it says them.
    """

    flash: bytes
    is_micropython: bool = False
    promised: re.Pattern[str] = _lines(PROMISED)
    found: re.Pattern[str] = _lines(FOUND)
    has_to_end: bool = False
    saving: re.Pattern[str] = _lines(SAVING)
    asks: tuple[str, ...] = ()
    presses: tuple[int, ...] = ()
    is_silent: bool = False
    counting: frozenset[str] = frozenset()
    setup: tuple[str, ...] = ()
    enter: bytes = b"\r\n"

    def counted(self, told: Told) -> Told:
        """What the flash held, where a start says its own number."""
        if told.kind != FOUND or told.key not in self.counting or not told.value.isdecimal():
            return told
        return told._replace(value=str(int(told.value) - 1))


def read(pattern: re.Pattern[str], line: str) -> tuple[str, str] | None:
    """(key, value) of a line. A pattern with one group has the value alone; one without has only that it matched."""
    match = pattern.search(line)
    if match is None:
        return None
    groups = [group.strip() for group in match.groups(default="")]
    return (groups[0], groups[1]) if len(groups) > 1 else ("", groups[0] if groups else "")


def micropython(image: ChipImage, files: Mapping[str, bytes]) -> Program:
    """app.py among these files, on that MicroPython."""
    if APP not in files:
        raise UsageError(f"power cuts need a program, as {APP}")
    volume = littlefs_image({**files, "main.py": MAIN}, FILES_BYTES // BLOCK_BYTES)
    return Program(image.data.ljust(FLASH_BYTES - FILES_BYTES, b"\xff") + volume, is_micropython=True)


def any_image(path: Path) -> Program:
    """Any program for an RP2040: a UF2, an ELF file, or the flash's first bytes."""
    return Program(flash_of(path))
