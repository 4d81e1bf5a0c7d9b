"""How long each supported board takes to start and to write. The mock bench and the simulator read this table."""

from __future__ import annotations

from typing import NamedTuple


class Pace(NamedTuple):
    """The times of one kind of board.

    boot_s: from power until a program can start. load_s: to load the protocols and open the journal.
    join_s: from then until the board can reach its broker. program_ms, erase_ms: one write and one erase of its flash.
    """

    boot_s: float
    load_s: float
    join_s: float
    program_ms: float
    erase_ms: float

    def to_sim_times(self) -> dict[str, float]:
        """As keys of [sim]."""
        start_times = {"boot_ms": 1000 * (self.boot_s + self.load_s), "connect_ms": 1000 * self.join_s}
        return start_times | {"program_ms": self.program_ms, "erase_ms": self.erase_ms}


# The boot is that of an RP2040. Loading takes 1.3 to 2.4 s on an emulated Pico, and a join with DHCP 2 to 4 s, by
# estimate. The flash has the typical times of a serial NOR chip, as virtual boards do with `real_timings`.
MICROCONTROLLER = Pace(boot_s=0.18, load_s=2.0, join_s=3.0, program_ms=0.4, erase_ms=45.0)
WITHOUT_WIFI = MICROCONTROLLER._replace(join_s=0.015)
RASPBERRY_PI = WITHOUT_WIFI._replace(boot_s=25.0, load_s=0.0)  # until sshd and its services run
PACES = {
    **dict.fromkeys(("esp32", "esp32-c3", "esp32-c6", "esp32-s2", "esp32-s3", "pico-w", "pico-2-w"), MICROCONTROLLER),
    **dict.fromkeys(("pico", "pico-2"), WITHOUT_WIFI),
    "raspberry-pi": RASPBERRY_PI,
}
