"""How long the hardware of a mock bench takes. `--instant` makes all of it take no time, for quick tests."""

from __future__ import annotations

from dataclasses import dataclass

from brownout.config.rig.paces import MICROCONTROLLER, RASPBERRY_PI


@dataclass(frozen=True)
class Delays:
    # Linux sleeps for twice a hub's power-on delay after switching a port (commit b84cc80610a8): 0.2 s at least, and
    # 0.7 s for a VIA 2109:2822. uhubctl pays that for each port and each half of a USB 3 hub.
    hub_port_s: float = 0.7
    chip_boot_s: float = MICROCONTROLLER.boot_s
    firmware_load_s: float = MICROCONTROLLER.load_s
    wifi_join_s: float = MICROCONTROLLER.join_s
    computer_boot_s: float = RASPBERRY_PI.boot_s


INSTANT = Delays(0.0, 0.0, 0.0, 0.0, 0.0)
