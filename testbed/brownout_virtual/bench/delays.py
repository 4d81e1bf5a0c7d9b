"""How long the hardware of a mock bench takes. `--instant` makes all of it take no time, for quick tests."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Delays:
    # Linux sleeps for twice a hub's power-on delay after switching a port (commit b84cc80610a8): 0.2 s at least, and
    # 0.7 s for a VIA 2109:2822. uhubctl pays that for each port and each half of a USB 3 hub.
    hub_port_s: float = 0.7
    chip_boot_s: float = 0.18  # an RP2040, from power until its program starts
    firmware_load_s: float = 2.0  # loading the protocols and opening the journal: 1.3 to 2.4 s on an emulated Pico
    wifi_join_s: float = 3.0  # an ESP32, with DHCP: 2 to 4 s, by estimate
    computer_boot_s: float = 25.0  # a Raspberry Pi, until sshd and its services run


INSTANT = Delays(0.0, 0.0, 0.0, 0.0, 0.0)
