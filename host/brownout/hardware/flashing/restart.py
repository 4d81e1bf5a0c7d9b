"""Restarts a board that has no reset command of its own: at its prompt, by its switch, or by its cable's lines."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

import serial
from mpremote.transport import TransportError

from ...contracts import Power
from ...errors import RigError
from ...on_gateway.serial_agent import GatewayPort
from ..power_cycle import switch_on_afterwards
from ..transport.cable import open_port
from ..transport.cables import SerialHub
from .prompt import BoardPrompt, pulse_reset_pin

RESTART_SCRIPT = """
try:
    import brownout_rom
    brownout_rom.reset("reset")
except ImportError:
    import machine
    machine.reset()
"""


def try_pin_reset(port: str, baud_rate: int) -> bool:
    """Resets a board through its cable's control lines. Returns False if they are not wired to a reset pin."""
    try:
        if GatewayPort(port).has_native_usb():
            return False
        with open_port(port, baud_rate) as cable:
            pulse_reset_pin(cable)
    except (OSError, RigError):
        return False
    return True


def restart_board(board: str, port: str, baud_rate: int, switched_power: Power | None = None) -> None:
    """Restarts a board, whatever it is running."""
    try:
        with BoardPrompt(board, port, baud_rate) as prompt:
            prompt.in_raw_repl = False  # the board resets before the raw REPL can be left
            prompt.exec_raw_no_follow(RESTART_SCRIPT)
        return
    except (TransportError, serial.SerialException, OSError):
        return  # the port disappeared as the board reset
    except RigError as error:
        prompt_error = error
    if switched_power is not None:
        with switch_on_afterwards([board], switched_power.on):
            switched_power.off([board])
        return
    if not try_pin_reset(port, baud_rate):
        message = f"board {board} gives no prompt, and its cable cannot reset it; unplug it and plug it in again"
        raise RigError(message, definite=False) from prompt_error


def restart_with_borrowed_ports(hub: SerialHub | None, boards: Sequence[str], restart: Callable[[str], None]) -> None:
    """Calls `restart` for all boards at once. If a run has their ports open, it does without them meanwhile."""

    def borrow_and_restart(board: str) -> None:
        if hub is not None:
            hub.release_port(board)
        try:
            restart(board)
        finally:
            if hub is not None:
                hub.open_when_present(board)

    with ThreadPoolExecutor(max(1, len(boards))) as pool:
        list(pool.map(borrow_and_restart, boards))
