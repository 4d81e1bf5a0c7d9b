"""Forwards the serial ports of other machines over SSH. Each appears as a local path for as long as it exists."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from pathlib import Path

from ...config.rig.boards import GatewaySpec
from ...config.rig.lock import BoardUse
from ...contracts import Gateway
from ...hardware.gateway.connection import SshGateway, open_gateway
from ...hardware.gateway.serial_tunnel import SerialTunnel, with_dead_peer_timeout
from ...hardware.gateway.setup import SERIAL_TOOL, setup_gateway
from ..bench.outages import GatewayPresence


class PortForwarder:
    """Installs the forwarding tool on each gateway that lacks it. guard, use: as for a gateway and a tunnel."""

    def __init__(self, guard: Callable[[], None] = lambda: None, use: BoardUse | None = None) -> None:
        self._guard, self._use = guard, use
        self.presence = GatewayPresence()
        self.gateways: dict[str, Gateway] = {}
        self._exit_stack = ExitStack()
        self._folder = Path(self._exit_stack.enter_context(tempfile.TemporaryDirectory(prefix="brownout-ports-")))

    def connect(self, spec: GatewaySpec) -> SshGateway:
        gateway = open_gateway(with_dead_peer_timeout(spec), self._guard)
        assert isinstance(gateway, SshGateway)
        self._exit_stack.callback(gateway.close)
        self.gateways[spec.name] = gateway
        return gateway

    def forward_ports(self, spec: GatewaySpec, ports: Mapping[str, str]) -> dict[str, str]:
        """Forwards the ports (name -> remote path), waits for them to open, and returns name -> local path."""
        gateway = self.gateways.get(spec.name) or self.connect(spec)
        assert isinstance(gateway, SshGateway)
        setup_gateway(gateway, spec.tools)
        folder = self._folder / spec.name
        tunnel = SerialTunnel(gateway, f"{spec.tools}/{SERIAL_TOOL}", ports, folder, None, self._use)
        self._exit_stack.callback(tunnel.close)
        tunnel.start()
        self.presence.add_gateway(gateway, tunnel)
        tunnel.wait_for_ports(list(ports))
        return {name: str(folder / name) for name in ports}

    def close(self) -> None:
        self._exit_stack.close()
