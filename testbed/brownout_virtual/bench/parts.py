"""The components of a running bench, shared by its daemon and by the modules that describe or break it.

Must not start or stop anything.
"""

from __future__ import annotations

from pathlib import Path

from brownout.labs.components.broker import Broker

from ..directory import Paths
from .air import Air
from .computer import Computer
from .namespaces import Network, Node
from .physics import Supply
from .servers import FIRST_LINK_PORT, GatewaySshd
from .settings import Settings
from .units import Units
from .wired_chip import WiredChip


class BenchComponents:
    """The components of the gateways and boards, by name."""

    network: Network

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.root = settings.directory
        self.paths = Paths(self.root)
        self.chips: dict[str, WiredChip] = {}
        self.computers: dict[str, Computer] = {}
        self.supplies: dict[str, Supply] = {}
        self.sshd: dict[str, GatewaySshd] = {}
        self.broker: Broker | None = None
        self.units: dict[str, Units] = {}
        self.access_points: dict[str, Air] = {}
        self.pin_holder_pids: set[int] = set()  # processes on gateways that hold pins

    @property
    def broker_gateway(self) -> Node:
        return next(iter(self.network.gateways.values()))

    def gateway_folder(self, gateway: str) -> Path:
        return self.root / "gateways" / gateway

    def link_ports(self) -> dict[str, int]:
        return {board: FIRST_LINK_PORT + number for number, board in enumerate(self.settings.boards)}

    def serial_port_path(self, board: str) -> str:
        """The path of the board's serial port on its gateway, or "ssh" for a computer."""
        return "ssh" if board in self.computers else str(self.paths.serial / board)

    def libgpiod_version(self, gateway: str) -> int:
        """The gateway's libgpiod version. 1 and 2 alternate, so that a bench with several gateways has both."""
        return 1 if list(self.settings.gateways).index(gateway) % 2 else 2
