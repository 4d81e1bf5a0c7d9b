"""Notices when a bench's gateways are out of reach or overloaded, and when its link proxy has died. Must not judge."""

from __future__ import annotations

import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from ...config.rig.lock import BenchInUseError
from ...errors import RigError
from ...hardware.gateway.connection import SshGateway
from ...hardware.gateway.serial_tunnel import SerialTunnel
from ...history.types import InfrastructureFailure
from ...util.clock import Task

PROXY_LABEL = "links' proxy"
PROBE_INTERVAL_NS = 2_000_000_000
PROBE_TIMEOUT_S = 3.0
BREAK_ECHO_NS = 1_200_000_000  # a run looks twice a second


class GatewayPresence:
    """A gateway with boards has a session that carries their ports. One without boards is asked now and then.

    One that was away, or too busy to answer, counts as out of reach until it runs a command quickly again.
    """

    def __init__(self) -> None:
        self._gateways: dict[str, SshGateway] = {}
        self._tunnels: dict[str, SerialTunnel] = {}
        self._answered_ns: dict[str, int] = {}  # of the gateways without boards
        self._speed_checks: dict[str, Task] = {}

    def add_gateway(self, gateway: SshGateway, tunnel: SerialTunnel | None) -> None:
        self._gateways[gateway.name] = gateway
        if tunnel is not None:
            self._tunnels[gateway.name] = tunnel
        else:
            self._answered_ns[gateway.name] = gateway.clock.now_ns()

    def list_unreachable(self) -> dict[str, int]:
        """Gateway -> when it was last heard from, by the monotonic clock. Raises BenchInUseError if it is lost."""
        for tunnel in self._tunnels.values():
            if tunnel.lock_error is not None:
                raise tunnel.lock_error
        starts_ns = {name: self._find_trouble_start_ns(gateway) for name, gateway in self._gateways.items()}
        return {name: since_ns for name, since_ns in starts_ns.items() if since_ns is not None}

    def _find_trouble_start_ns(self, gateway: SshGateway) -> int | None:
        tunnel = self._tunnels.get(gateway.name)
        since_ns = self._probe(gateway) if tunnel is None else _find_break_start_ns(tunnel, gateway.clock.now_ns())
        if since_ns is not None:
            gateway.patience.note_trouble(since_ns)
            return since_ns
        if (since_ns := gateway.patience.in_trouble_since_ns) is not None:
            check = self._speed_checks.get(gateway.name)
            if check is None or not check.is_alive():
                self._speed_checks[gateway.name] = gateway.clock.start(partial(_check_speed, gateway), "checks speed")
        return since_ns

    def _probe(self, gateway: SshGateway) -> int | None:
        """Returns when a gateway without boards was last heard from, if it does not answer now."""
        answered_ns = self._answered_ns[gateway.name]
        if gateway.clock.now_ns() - answered_ns < PROBE_INTERVAL_NS:
            return None
        try:
            gateway.run(["true"], timeout_s=PROBE_TIMEOUT_S)
        except BenchInUseError:
            raise
        except RigError:
            return answered_ns
        self._answered_ns[gateway.name] = gateway.clock.now_ns()
        return None


def _check_speed(gateway: SshGateway) -> None:
    """A gateway that is still in trouble then gets a pause, so that the checks are no load of their own."""
    with suppress(RigError):
        gateway.check_speed()
    if gateway.patience.in_trouble_since_ns is not None:
        gateway.clock.sleep(PROBE_INTERVAL_NS / 1e9)


def _find_break_start_ns(tunnel: SerialTunnel, now_ns: int) -> int | None:
    """A session that has died in silence, as when the host's address changes, is replaced as soon as that is noticed.

    So a break still counts for a moment after its end. Otherwise only the boards would seem to have been away.
    """
    since_ns, last_break_ns = tunnel.broken_since_ns, tunnel.last_break_ns
    if since_ns is None and last_break_ns is not None and now_ns - last_break_ns[1] < BREAK_ECHO_NS:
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
        started_ns = answered_ns - int(state["up_s"] * 1e9)
        with self._lock:
            # A proxy that has started since the last answer is a new one, so the old one died in between.
            if started_ns > self.answered_ns:
                death = InfrastructureFailure(PROXY_LABEL, "gone at some time", self.answered_ns, started_ns)
                self.failures = [*self.failures, death]
            self.answered_ns = max(self.answered_ns, answered_ns)
