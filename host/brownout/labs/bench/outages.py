"""Notices when a bench's gateways are out of reach, and when its link proxy has died. Must not judge."""

from __future__ import annotations

import threading
import time
from collections.abc import Mapping
from typing import Any

from ...config.rig.lock import BenchInUseError
from ...contracts import Gateway
from ...errors import RigError
from ...hardware.gateway.serial_tunnel import SerialTunnel
from ...history.types import InfrastructureFailure

PROXY_LABEL = "links' proxy"
PROBE_INTERVAL_NS = 2_000_000_000
PROBE_TIMEOUT_S = 3.0
BREAK_ECHO_NS = 1_200_000_000  # a run looks twice a second


class GatewayPresence:
    """A gateway with boards has a session that carries their ports. One without boards is asked now and then."""

    def __init__(self) -> None:
        self._tunnels: dict[str, SerialTunnel] = {}
        self._probed: dict[str, Gateway] = {}
        self._answered_ns: dict[str, int] = {}

    def add_gateway(self, gateway: Gateway, tunnel: SerialTunnel | None) -> None:
        if tunnel is not None:
            self._tunnels[gateway.name] = tunnel
        else:
            self._probed[gateway.name], self._answered_ns[gateway.name] = gateway, time.monotonic_ns()

    def list_unreachable(self) -> dict[str, int]:
        """Gateway -> when it was last heard from, by the monotonic clock. Raises BenchInUseError if it is lost."""
        for tunnel in self._tunnels.values():
            if tunnel.lock_error is not None:
                raise tunnel.lock_error
        broken_since_ns = {name: _find_break_start_ns(tunnel) for name, tunnel in self._tunnels.items()}
        unreachable = {name: since_ns for name, since_ns in broken_since_ns.items() if since_ns is not None}
        for name, gateway in self._probed.items():
            if time.monotonic_ns() - self._answered_ns[name] < PROBE_INTERVAL_NS:
                continue
            try:
                gateway.run(["true"], timeout_s=PROBE_TIMEOUT_S)
                self._answered_ns[name] = time.monotonic_ns()
            except BenchInUseError:
                raise
            except RigError:
                unreachable[name] = self._answered_ns[name]
        return unreachable


def _find_break_start_ns(tunnel: SerialTunnel) -> int | None:
    """A session that has died in silence, as when the host's address changes, is replaced as soon as that is noticed.

    So a break still counts for a moment after its end. Otherwise only the boards would seem to have been away.
    """
    since_ns, last_break_ns = tunnel.broken_since_ns, tunnel.last_break_ns
    if since_ns is None and last_break_ns is not None and time.monotonic_ns() - last_break_ns[1] < BREAK_ECHO_NS:
        return last_break_ns[0]
    return since_ns


class ProxyFailureLog:
    """Notes each death of the proxy, which shows as a new start. Times are those of the monotonic clock."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self.failures: list[InfrastructureFailure] = []
        self.answered_ns = 0

    def note_answer(self) -> None:
        """The same proxy as before has answered just now."""
        with self._lock:
            self.answered_ns = time.monotonic_ns()

    def add_state(self, state: Mapping[str, Any], answered_ns: int) -> None:
        """state: the proxy's answer to `link state`."""
        if "up_s" not in state:  # installed by an earlier release
            return
        started_ns = answered_ns - int(state["up_s"] * 1e9)
        with self._lock:
            # A proxy that has started since the last answer is a new one, so the old one died in between.
            if started_ns > self.answered_ns:
                death = InfrastructureFailure(PROXY_LABEL, "gone at some time", self.answered_ns, started_ns)
                self.failures = [*self.failures, death]
            self.answered_ns = max(self.answered_ns, answered_ns)
