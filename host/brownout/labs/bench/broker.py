"""Kills, suspends and starts a bench's broker, which is a systemd service on its gateway.

    systemctl kill -s SIGKILL|SIGSTOP|SIGCONT -- mosquitto    ... show -p MainPID -- mosquitto
    systemctl reset-failed -- mosquitto    ... start -- mosquitto

systemctl accepts unit patterns and, after -H, other hosts, so the unit's name is validated, not only quoted. The unit
must not restart by itself (Restart=no), or a kill would be over before it is noticed.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from ...contracts import Gateway
from ...errors import UsageError
from . import is_unit_name


def revival_commands(unit: str) -> list[Sequence[str]]:
    """The commands that bring a broker back, whether it was killed or suspended."""
    return [["systemctl", *verb, "--", unit] for verb in (("kill", "-s", "SIGCONT"), ("reset-failed",), ("start",))]


class BenchBroker:
    """Implements contracts.Broker."""

    def __init__(self, gateway: Gateway, unit: str) -> None:
        self._gateway = gateway
        if not is_unit_name(unit):
            raise UsageError(f"broker: {unit!r} is not a valid name for a systemd unit")
        self._unit = unit

    def _send_signal(self, signal: str) -> None:
        self._gateway.run(["systemctl", "kill", "-s", signal, "--", self._unit])

    def kill(self) -> None:
        self._send_signal("SIGKILL")

    def stall(self) -> None:
        self._send_signal("SIGSTOP")

    def start(self) -> None:
        state = self.state()
        if state["stalled"]:
            self._send_signal("SIGCONT")
        elif not state["running"]:
            # systemd allows five starts in ten seconds, manual ones included, unless its counter is reset.
            self._gateway.run(["systemctl", "reset-failed", "--", self._unit], check=False)
            self._gateway.run(["systemctl", "start", "--", self._unit])

    def state(self) -> dict[str, Any]:
        output = self._gateway.run(["systemctl", "show", "-p", "MainPID", "--", self._unit]).stdout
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
