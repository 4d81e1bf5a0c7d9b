"""Tells whether a board has really lost its power: by a word in the memory of its MicroPython, else by its console."""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Protocol

from ...errors import RigError
from ...flashing.console import execute
from ...flashing.prompt import Deaf, NoPrompt
from ...wire.cable import open_port

TALKS_WITHIN_S = 10.0  # a console that says nothing for so long cannot prove anything
LEAST_SILENT_S = 2.0


class Boots(Protocol):
    """Tells one boot of a board from the next."""

    def remember(self, board: str) -> None: ...

    def watch_off(self, board: str) -> None:
        """Its switch is off, and its port is still there."""

    def is_new(self, board: str) -> bool | None:
        """None if nothing can tell."""


class PromptBoots:
    """port: board -> its serial port on this machine. foreign: boards that get no byte -> their consoles' baud rates.

    A board that gives no prompt is treated as one of these. Such a board has booted if it fell silent while its switch
    was off, for three times as long as it was before, and talks again.
    """

    def __init__(self, port: Callable[[str], str], foreign: Mapping[str, int] = MappingProxyType({})) -> None:
        self._port = port
        self._word = secrets.token_hex(8)
        self.foreign = dict(foreign)
        self._pause_s: dict[str, float] = {}  # of those that talk
        self._was_silent: dict[str, bool] = {}

    def remember(self, board: str) -> None:
        if board not in self.foreign:
            try:
                self._ask(board, f"brownout_boot = {self._word!r}", restart=False)
                return
            except (NoPrompt, Deaf):
                self.foreign[board] = 115_200
        began_s = time.monotonic()
        if self._talks(board, TALKS_WITHIN_S, lines=3):
            self._pause_s[board] = (time.monotonic() - began_s) / 2

    def watch_off(self, board: str) -> None:
        if board in self._pause_s:
            self._was_silent[board] = not self._talks(board, max(LEAST_SILENT_S, 3 * self._pause_s[board]))
        elif board in self.foreign:
            self._was_silent[board] = not self._talks(board, LEAST_SILENT_S)

    def is_new(self, board: str) -> bool | None:
        """What the board ran before is started again."""
        if board not in self.foreign:
            return self._ask(board, "print(globals().get('brownout_boot'))", restart=True) != self._word
        if board not in self._was_silent:  # its port went with its power
            return True
        if not self._was_silent[board]:
            return False
        return True if board in self._pause_s and self._talks(board, 3 * TALKS_WITHIN_S) else None

    def _talks(self, board: str, within_s: float, lines: int = 1) -> bool:
        """Whether so many lines come in time. Bytes alone may be the noise of a wire that nothing drives."""
        until_s = time.monotonic() + within_s
        try:
            with open_port(self._port(board), self.foreign[board]) as cable:
                while lines and (left_s := until_s - time.monotonic()) > 0:
                    cable.timeout = left_s
                    lines -= cable.readline().endswith(b"\n")
        except OSError as error:
            raise RigError(f"board {board}: its console cannot be read: {error}", definite=False) from error
        return not lines

    def _ask(self, board: str, program: str, *, restart: bool) -> str:
        said, complaint = execute(board, self._port(board), program, restart=restart)
        if complaint:
            raise RigError(f"board {board}: {complaint.splitlines()[-1]}", definite=False)
        return said.strip()
