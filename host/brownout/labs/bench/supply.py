"""Power for boards whose supplies can also set a voltage, within the limit in [safety].

A supply is read back after every command. One that exceeds its board's limit, or does not reach the requested voltage,
is switched off. Must not decide when a voltage drops: faults do.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from typing import Any, cast

from ...config.rig.boards import BoardSpec
from ...config.rig.ledger import SafetySpec
from ...config.rig.outlets import OutletsSpec, open_outlets
from ...contracts import Adjustable, Gateway, Reading
from ...errors import RigError, join_with_cleanup_error
from .hub_discovery import open_wired_outlets
from .power import BenchPower, PowerFeed, PowerSwitch

TOLERANCE_V = 0.1  # the tolerance of a reading: the specified accuracy of 30 V supplies, plus the drop along a cable
USB_DRIVERS = ("uhubctl", "usbrelay")
COMMAND_TIMEOUT_S = 30.0
SETTLE_TIMEOUT_S = 3.0  # without a load a supply's own capacitors keep its voltage up for a while


class AdjustablePower(BenchPower):
    """Implements contracts.Power, and also contracts.Supply and contracts.Meter for outlets that set a voltage.

    outlets: the rig file's [power] tables. boards: their ports show where their hubs are.
    """

    def __init__(
        self,
        feeds: Mapping[str, PowerFeed],
        outlets: Mapping[str, OutletsSpec],
        gateway_of: Callable[[str], Gateway],
        *arguments: Any,
        boards: Sequence[BoardSpec] = (),
        **more: Any,
    ) -> None:
        # Commands to one USB hub or relay card must not overlap, even if several tables name it.
        locks = {
            (spec.gateway, spec.device): threading.Lock() for spec in outlets.values() if spec.driver in USB_DRIVERS
        }
        switches = {
            name: PowerSwitch(
                gateway_of(spec.gateway),
                open_wired_outlets(spec, gateway_of(spec.gateway), boards),
                locks.get((spec.gateway, spec.device)) or nullcontext(),
            )
            if spec.volts is None
            # Tools that set a voltage take seconds, and use a serial port that only one can have open at a time.
            else PowerSwitch(gateway_of(spec.gateway), open_outlets(spec), threading.Lock(), COMMAND_TIMEOUT_S)
            for name, spec in outlets.items()
        }
        super().__init__(feeds, switches, *arguments, **more)
        safety: SafetySpec = self._ledger.safety
        self._max_volts = {
            name: safety.voltage_limit_v(spec.volts) for name, spec in outlets.items() if spec.volts is not None
        }

    def adjustable_boards(self, boards: Sequence[str]) -> list[str]:
        """Those of these boards whose voltage can be set."""
        return [board for board in boards if board in self._feeds and self._feeds[board].switch in self._max_volts]

    def switch_on(self, boards: Sequence[str]) -> None:
        super().switch_on(boards)
        self.read(self.adjustable_boards(boards))

    def set(self, boards: Sequence[str], volts: float) -> None:
        for board in boards:
            max_v = self._max_volts.get(self._feeds[board].switch)
            if max_v is None:
                raise RigError(
                    f"board {board}: its switch sets no voltage; docs/guides/supply.md names supplies that do"
                )
            if volts > max_v:
                raise RigError(
                    f"board {board}: {volts:g} V would exceed its limit of {max_v:g} V; if it tolerates more, raise "
                    "`most_volts` in [safety] of the rig file"
                )

        def set_voltage(name: str, feeds: list[PowerFeed]) -> None:
            for feed in feeds:
                outlets = _adjustable_outlets(self._switches[name])
                self._enforce_voltage(feed, self._query_reading(feed, outlets.set(feed.outlet, volts)), volts)

        self._run_per_switch(boards, set_voltage)

    def read(self, boards: Sequence[str]) -> dict[str, Reading]:
        def measure(_name: str, feeds: list[PowerFeed]) -> dict[str, Reading]:
            return {feed.board: self._enforce_voltage(feed, self._measure_outlet(feed)) for feed in feeds}

        return {
            board: reading for readings in self._run_per_switch(boards, measure) for board, reading in readings.items()
        }

    def drawn(self, boards: Sequence[str]) -> dict[str, list[tuple[float, Reading]]]:
        """Implements contracts.Meter."""

        def fetch_recordings(name: str, feeds: list[PowerFeed]) -> dict[str, list[tuple[float, Reading]]]:
            switch = self._switches[name]
            outlets = _adjustable_outlets(switch)
            return {
                feed.board: outlets.recorded(switch.run(outlets.record(feed.outlet)).stdout, feed.outlet)
                for feed in feeds
            }

        return {
            board: rows
            for recordings in self._run_per_switch(self.adjustable_boards(boards), fetch_recordings)
            for board, rows in recordings.items()
        }

    def restore(self) -> list[str]:
        boards = self.adjustable_boards(list(self._feeds))
        powered_boards = [board for board, on in self._read_switch_states(boards).items() if on]
        changes = []
        for board, reading in self.read(powered_boards).items():
            volts = _adjustable_outlets(self._switches[self._feeds[board].switch]).volts
            if abs(reading.volts - volts) > TOLERANCE_V:
                self.set([board], volts)
                changes.append(f"{board} has its {volts:g} V again, after {reading.volts:.2f} V")
        return changes

    def _measure_outlet(self, feed: PowerFeed) -> Reading:
        return self._query_reading(feed, _adjustable_outlets(self._switches[feed.switch]).measure(feed.outlet))

    def _query_reading(self, feed: PowerFeed, argv: Sequence[str]) -> Reading:
        switch = self._switches[feed.switch]
        return switch.query([argv], lambda outputs: _adjustable_outlets(switch).measured(outputs[0], feed.outlet))

    def _enforce_voltage(self, feed: PowerFeed, reading: Reading, target_volts: float | None = None) -> Reading:
        """Returns the reading once it reaches `target_volts`. Switches off if it never does, or is too high."""
        max_v = self._max_volts[feed.switch]
        deadline_s = time.monotonic() + SETTLE_TIMEOUT_S
        while (
            target_volts is not None
            and abs(reading.volts - target_volts) > TOLERANCE_V
            and reading.volts <= max_v + TOLERANCE_V
        ):
            if self._read_switch_states([feed.board])[feed.board] is False:
                return reading  # an output that is off cannot reach the voltage
            if time.monotonic() > deadline_s:
                raise self._shut_down_supply(
                    feed, f"gives {reading.volts:.2f} V instead of {target_volts:g} V: is its current limited?"
                )
            reading = self._measure_outlet(feed)
        if reading.volts > max_v + TOLERANCE_V:
            raise self._shut_down_supply(feed, f"gives {reading.volts:.2f} V, but its board's limit is {max_v:g} V")
        return reading

    def _shut_down_supply(self, feed: PowerFeed, reason: str) -> RigError:
        """Switches the supply off, and returns the error to raise."""
        error = RigError(f"the supply of {feed.board} ({feed.switch}) {reason}. It was switched off", definite=False)
        try:
            self._switch_and_verify([feed.board], False)
        except RigError as switch_error:
            return RigError(join_with_cleanup_error(error, switch_error), definite=False)
        return error


def _adjustable_outlets(switch: PowerSwitch) -> Adjustable:
    return cast("Adjustable", switch.outlets)
