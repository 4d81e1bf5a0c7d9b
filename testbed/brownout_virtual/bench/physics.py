"""Simulates the power supply of a bench's boards: hub ports, relays, GPIO lines, and one hub that lies.

The stand-ins for uhubctl, usbrelay and gpioset read and switch this model; boards are powered through `feed`. A lying
port reports off but keeps powering its board; ganged ports switch together. A USB 3 port has two halves and one supply,
and loses power only when both are off. A pin keeps its level while a process holds it. If two boards start at once on a
weak hub, all its boards brown out. Must not format anything.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from dataclasses import dataclass, field


@dataclass
class Outlet:
    """One switchable outlet. honest: whether it does what it reports. gang: outlets of one gang switch together.

    halves: for a USB 3 port, whether each of the two hubs that Linux sees has it on. is_held: by a process.
    """

    device: str  # 1-1, HW348, gpiochip0
    number: int
    board: str | None = None
    on: bool = True
    honest: bool = True
    gang: str = ""
    halves: dict[str, bool] = field(default_factory=dict)
    is_held: bool = False


INRUSH_S = 0.3  # how long a starting board draws extra current


def usb3_hub_halves(hub: str) -> dict[str, bool]:
    """The two hubs that Linux sees for one USB 3 hub, such as 2-1 and 1-1, in the order in which uhubctl lists them."""
    bus, _, path = hub.partition("-")
    return {f"{int(bus) + 1}-{path}": True, hub: True}


def _is_powered_but_off_usb_bus(outlet: Outlet) -> bool:
    """True if the outlet's board has power, but no USB 2 connection."""
    return outlet.honest and any(outlet.halves.values()) and not outlet.halves[outlet.device]


@dataclass
class Supply:
    """All outlets of one gateway. feed(board, on) switches a board's power.

    weak: hubs that cannot handle two boards starting at once. brown_out(boards): these boards briefly lose power.
    connect(board, on): a powered board joins or leaves its USB bus.
    """

    feed: Callable[[str, bool], None]
    outlets: list[Outlet] = field(default_factory=list)
    weak: frozenset[str] = frozenset()
    brown_out: Callable[[list[str]], None] = lambda _boards: None
    clock: Callable[[], float] = time.monotonic
    connect: Callable[[str, bool], None] = lambda _board, _on: None
    inrush_s: float = INRUSH_S
    _last_start_s: dict[str, float] = field(default_factory=dict)  # hub -> when it last powered up a board

    def of(self, device: str) -> list[Outlet]:
        return [outlet for outlet in self.outlets if outlet.device == device]

    def devices(self) -> list[str]:
        return list(dict.fromkeys(outlet.device for outlet in self.outlets))

    def switch(self, device: str, number: int, on: bool) -> bool:
        """Switches an outlet. False if there is none."""
        outlets = [outlet for outlet in self.of(device) if outlet.number == number]
        if not outlets:
            return False
        for outlet in outlets:
            self._set_usb3_port_halves(outlet, dict.fromkeys(outlet.halves, on))
        self._set_outlet_power(outlets, on)
        return True

    def switch_usb3_port_half(self, outlet: Outlet, hub: str, on: bool) -> None:
        """Switches one half of a USB 3 port. With only the USB 2 half off, a board leaves the bus but keeps power."""
        self._set_usb3_port_halves(outlet, outlet.halves | {hub: on})
        if any(outlet.halves.values()) != outlet.on:
            self._set_outlet_power([outlet], not outlet.on)

    def _set_usb3_port_halves(self, outlet: Outlet, halves: dict[str, bool]) -> None:
        was_off_bus, outlet.halves = _is_powered_but_off_usb_bus(outlet), halves
        if _is_powered_but_off_usb_bus(outlet) != was_off_bus and outlet.board is not None:
            self.connect(outlet.board, was_off_bus)

    def set_pins_held(self, device: str, numbers: Collection[int], is_held: bool) -> None:
        """Marks pins as held or released. Released pins return to their state after boot, which powers their boards."""
        for outlet in self.of(device):
            if outlet.number in numbers:
                outlet.is_held = is_held
                if not is_held and not outlet.on:
                    self.switch(device, outlet.number, True)

    def _set_outlet_power(self, targets: Collection[Outlet], on: bool) -> None:
        gangs = {outlet.gang for outlet in targets if outlet.gang}
        for outlet in self.outlets:
            is_starting = on and outlet in targets and not outlet.on
            if outlet in targets:
                outlet.on = on
            # A lying port can switch power on, but not off.
            if (outlet in targets or outlet.gang in gangs) and (outlet.honest or on) and outlet.board is not None:
                self.feed(outlet.board, on)
            if is_starting and outlet.device in self.weak:
                self._record_inrush(outlet.device)

    def _record_inrush(self, device: str) -> None:
        """Records that a board is starting on a weak hub, which browns out if another board has just started."""
        now_s, previous_start_s = self.clock(), self._last_start_s.get(device, float("-inf"))
        self._last_start_s[device] = now_s
        if now_s - previous_start_s < self.inrush_s:
            self.brown_out([outlet.board for outlet in self.of(device) if outlet.on and outlet.board is not None])
