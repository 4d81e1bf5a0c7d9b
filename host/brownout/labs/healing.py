"""Undoes everything that faults may have left on a rig: links, broker, cables, power, conditions.

Each part and each gateway is healed separately, so that one that does not answer blocks nothing else. On a bench,
failed steps are retried for a while, since a restarting gateway is soon back. The power state comes from switches and
boards, not from a run's records. Must not judge, and must not report anything as healed that it has not seen alive.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from ..contracts import Power, Switches
from ..errors import HealError, RigError
from ..hardware.gateway.patience import GatewayUnreachableError

RETRY_TIMEOUT_S = 20.0  # how long to retry if gateways are remote; a local one gets a single attempt
RETRY_INTERVAL_S = 0.5


class StillPoweredOffError(RigError):
    """These boards are off and could not be switched on."""

    def __init__(self, boards: Sequence[str], reason: str) -> None:
        super().__init__(reason, definite=False)
        self.boards = tuple(boards)


def ensure_powered(power: Power, boards: Sequence[str], wait_for_ports: Callable[[Sequence[str]], None]) -> list[str]:
    """Switches on those of these boards that are off, and returns them. Raises RigError if any stay off."""
    try:
        powered_off = list(_powered_off_boards(power, boards))
    except GatewayUnreachableError:
        raise
    except RigError:  # a switch that cannot be read may still obey
        with suppress(RigError):
            power.on(boards)
        raise
    if not powered_off:
        return []
    error_suffix = ""
    try:
        power.on(powered_off)
    except RigError as error:  # the next reading of the switches decides
        error_suffix = f"; {error}"
    wait_for_ports(powered_off)
    if still_off := _powered_off_boards(power, powered_off):
        message = ", ".join(f"{board} {reason}" for board, reason in still_off.items())
        raise StillPoweredOffError(list(still_off), f"{message}{error_suffix}")
    return powered_off


def _powered_off_boards(power: Power, boards: Sequence[str]) -> dict[str, str]:
    """Maps each board that is not seen alive to the reason. A switch whose state is unknown does not count as on."""
    reasons = {}
    for board, state in power.state(boards).items():
        switch_state = state.evidence.get("switch", "on" if state.on else "off")
        if switch_state == "unknown":
            reasons[board] = "may have no power: its switch cannot be read"
        elif switch_state != "on":
            reasons[board] = f"has no power: its switch says {switch_state}"
        elif not state.on:
            reasons[board] = (
                "has no serial port, although its switch says on; is it plugged in? If the port has a new "
                "name, brownout rig discover shows the stable names"
            )
    return reasons


class RigHealer:
    """wait_for_ports: waits until boards that have power can be reached.

    is_remote: the gateways are other machines, which may be down for a while and hold faults unknown to this process.
    """

    def __init__(
        self,
        switches: Switches,
        boards_by_gateway: Sequence[Sequence[str]],
        wait_for_ports: Callable[[Sequence[str]], None],
        is_remote: bool,
        has_broker: bool = True,
    ) -> None:
        self._switches = switches
        self._wait_for_ports = wait_for_ports
        self._is_remote = is_remote
        self.repairs: list[str] = []
        self.dead_boards: list[str] = []  # those that the last attempt could not bring back
        self._had_link_faults = False
        self._steps: dict[str, Callable[[], None]] = {}
        if has_broker:  # and with it the link proxy
            self._steps = {"links": self._heal_links, "broker": self._heal_broker}
        for boards in boards_by_gateway:
            self._steps[f"power of {', '.join(boards)}"] = partial(self._heal_cables_and_power, boards)
        if switches.conditions is not None:
            self._steps["conditions"] = partial(self._run_repair, switches.conditions.heal)
        if switches.supply is not None:  # first, before the boards' power is checked
            self._steps = {"voltage": partial(self._run_repair, switches.supply.restore), **self._steps}

    def run(self, timeout_s: float | None, retry_command: str) -> list[str]:
        """Returns a sentence for each thing undone. Raises HealError with what is left when the time is up.

        timeout_s: how long to retry failed steps; None for the default. retry_command: the command to suggest
        on failure.
        """
        default_timeout_s = RETRY_TIMEOUT_S if self._is_remote else 0.0
        deadline_s = time.monotonic() + (default_timeout_s if timeout_s is None else timeout_s)
        while failures := self._run_pending_steps():
            if time.monotonic() > deadline_s:
                raise HealError(failures, retry_command)
            time.sleep(RETRY_INTERVAL_S)
        return self.repairs

    def _run_pending_steps(self) -> dict[str, RigError]:
        """Runs the remaining steps, and returns the error of each one that failed."""
        failures: dict[str, RigError] = {}
        self.dead_boards = []
        for step_name, step in list(self._steps.items()):
            try:
                step()
                del self._steps[step_name]
            except StillPoweredOffError as error:
                self.dead_boards += error.boards
                failures[f"power of {', '.join(error.boards)}"] = error
            except RigError as error:
                failures[step_name] = error
        return failures

    def _heal_links(self) -> None:
        link = self._switches.link
        try:
            self._had_link_faults = self._had_link_faults or bool(link.counts())
        except RigError:  # the state is unknown, so clear the links anyway; that shows whether it worked
            self._had_link_faults = True
        if self._had_link_faults or self._is_remote:
            link.clear()
        if self._had_link_faults:
            self.repairs.append("links cleared")

    def _heal_broker(self) -> None:
        broker = self._switches.broker
        state = broker.state()
        broker.start()
        if not state.get("running", True) or state.get("stalled"):
            self.repairs.append("broker started")

    def _heal_cables_and_power(self, boards: Sequence[str]) -> None:
        cable, power = self._switches.cable, self._switches.power
        unplugged = [board for board, plugged in cable.state(boards).items() if not plugged]
        if unplugged:
            cable.plug(unplugged)
            self.repairs.append(f"cables plugged in: {', '.join(unplugged)}")
        self._wait_for_ports(boards)
        if switched_on := ensure_powered(power, boards, self._wait_for_ports):
            self.repairs.append(f"power switched on: {', '.join(switched_on)}")

    def _run_repair(self, undo: Callable[[], list[str]]) -> None:
        self.repairs += undo()
