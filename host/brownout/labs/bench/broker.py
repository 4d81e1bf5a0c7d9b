"""Kills, suspends and starts a bench's broker, which is a systemd service on its gateway.

    systemctl kill -s SIGKILL|SIGSTOP|SIGCONT -- UNIT    ... show -p MainPID -- UNIT
    systemctl reset-failed -- UNIT    ... start -- UNIT

The unit must not restart by itself (Restart=no), or a kill would be over before it is noticed.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Sequence
from typing import Any

from ...contracts import Gateway

OWN_UNIT = "brownout-broker"
# ROOT is set on the gateways of a mock bench, whose setup script writes below that folder.
READ_CONFIGURATION_SCRIPT = 'cat "${ROOT-}/etc/mosquitto/brownout.conf"'


def find_plain_port(gateway: Gateway) -> int | None:
    """The port on loopback that the setup script chose for Brownout's own broker; None if the gateway has none."""
    configuration = gateway.run(["sh", "-c", READ_CONFIGURATION_SCRIPT], check=False).stdout
    match = re.search(r"^listener (\d+) 127\.0\.0\.1$", configuration, re.MULTILINE)
    return int(match[1]) if match else None


def guard_file(control: str) -> str:
    """Where a gateway notes what to undo if the host of the bench with this `control` dies."""
    return f".brownout/guard-{hashlib.sha256(control.encode()).hexdigest()[:16]}.json"


def revival_commands() -> list[Sequence[str]]:
    """The commands that bring a broker back, whether it was killed or suspended."""
    return [["systemctl", *verb, "--", OWN_UNIT] for verb in (("kill", "-s", "SIGCONT"), ("reset-failed",), ("start",))]


class BenchBroker:
    """Implements contracts.Broker."""

    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway
        self.on_stall_change: Callable[[bool], None] = lambda _is_stalled: None

    def _send_signal(self, signal: str) -> None:
        self._gateway.run(["systemctl", "kill", "-s", signal, "--", OWN_UNIT])

    def kill(self) -> None:
        self._send_signal("SIGKILL")

    def stall(self) -> None:
        self.on_stall_change(True)
        self._send_signal("SIGSTOP")

    def start(self) -> None:
        state = self.state()
        if state["stalled"]:
            self._send_signal("SIGCONT")
        elif not state["running"]:
            # systemd allows five starts in ten seconds, manual ones included, unless its counter is reset.
            self._gateway.run(["systemctl", "reset-failed", "--", OWN_UNIT], check=False)
            self._gateway.run(["systemctl", "start", "--", OWN_UNIT])
        self.on_stall_change(False)

    def state(self) -> dict[str, Any]:
        output = self._gateway.run(["systemctl", "show", "-p", "MainPID", "--", OWN_UNIT]).stdout
        properties = dict(line.partition("=")[::2] for line in output.splitlines())
        pid = properties.get("MainPID", "0")
        process_state = ""
        if pid.isascii() and pid.isdigit() and pid != "0":
            process_state = self._gateway.run(["ps", "-o", "stat=", "-p", pid], check=False).stdout.strip()
        stalled = process_state.startswith("T")
        return {
            "running": bool(process_state) and not stalled,
            "stalled": stalled,
            "pid": pid,
            "process": process_state,
        }
