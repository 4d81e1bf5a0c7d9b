"""The options of a bench. Must not create anything."""

from __future__ import annotations

from dataclasses import dataclass, replace
from pathlib import Path

from brownout.labs.components.flash_image import Geometry
from brownout.labs.components.memory import BoardMemory

from .delays import INSTANT, Delays


@dataclass(frozen=True)
class Settings:
    """The options given to `up`. port_bytes_per_s: None if serial ports are not rate-limited.

    liar: the board whose hub lies. weak_hub: the gateway whose boards all share one hub without its own power supply.
    """

    directory: Path
    gateways: dict[str, tuple[str, ...]]
    bed: str
    memory: BoardMemory
    geometry: Geometry
    real_timings: bool
    liar: str | None
    weak_hub: str | None
    movable_clocks: bool
    port_bytes_per_s: int | None
    serial_only: tuple[str, ...]
    computers: tuple[str, ...]
    bare: bool = False  # see bare.py
    instant: bool = False  # switches and boots take no time
    load_s: float | None = None  # these two replace the usual times of `Delays`
    join_s: float | None = None
    sudo_password: str | None = None  # see ordinary_user.py

    @property
    def delays(self) -> Delays:
        delays = INSTANT if self.instant else Delays()
        return replace(
            delays,
            firmware_load_s=self.load_s or delays.firmware_load_s,
            wifi_join_s=self.join_s or delays.wifi_join_s,
        )

    @property
    def plain_boards(self) -> tuple[str, ...]:
        """The boards that connect without TLS, for which a plain ESP32 has no memory."""
        return tuple(board for board in self.boards if self.memory.is_plain_esp32 and board not in self.computers)

    @property
    def boards(self) -> tuple[str, ...]:
        return tuple(board for boards in self.gateways.values() for board in boards)
