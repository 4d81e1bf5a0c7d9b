"""What faults can change in the world of a board that runs a project. rom/lib/stock/world.py is the board's side."""

from __future__ import annotations

import struct
from pathlib import Path
from typing import Any

# In the order of the file. Each is 0 without a fault.
SETTINGS = (
    "join_ms",  # how long it takes to join Wi-Fi, until the board has done so once
    "web_error",  # the place of the server's way in WEB_ERRORS, counted from 1
    "cut_file",  # the power fails when the program has created this many files
    "age_step_ms",  # old timestamps grow older at this interval
    "aged_from_ms",  # those from before this time do, by the interpreter's ticks
)


class BoardWorld:
    """Holds the settings, and counts what the board has met."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._layout = struct.Struct(f"<{len(SETTINGS)}Q")
        path.write_bytes(bytes(self._layout.size))
        self.request_count = 0
        self.empty_file = ""  # the one whose creation was cut, since the flash was fresh
        self._is_joined = False

    def _read(self) -> dict[str, int]:
        return dict(zip(SETTINGS, self._layout.unpack(self.path.read_bytes()), strict=True))

    def change(self, name: str, value: int, now_ms: int = 0) -> None:
        settings = self._read() | {name: value}
        if name == "age_step_ms":
            settings["aged_from_ms"] = now_ms if value else 0
        with self.path.open("r+b") as file:
            file.write(self._layout.pack(*settings.values()))

    def note_station(self, *, is_joined: bool) -> None:
        if is_joined and not self._is_joined:
            self.change("join_ms", 0)
        self._is_joined = is_joined

    def state(self) -> dict[str, Any]:
        return {**self._read(), "requests": self.request_count, "file": self.empty_file}
