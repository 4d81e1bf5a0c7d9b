"""An open desk: the ports and switches of local boards or boards behind SSH, with a broker and links for each run.

The broker listens only on loopback. Boards with Wi-Fi connect to the link proxy, each with its own port and password;
the others take part over their cables. Must not flash or watch a board.
"""

from __future__ import annotations

import json
import os
import secrets
import socket
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from ...config.rig.boards import BoardSpec
from ...config.rig.file import Rig
from ...config.rig.health_checks import BoardOverrides
from ...config.rig.ledger import SafetySpec, WearLedger
from ...contracts import Gateway, LinkCount, Power, PowerState, Switches
from ...errors import RigError, UsageError
from ...hardware.flashing.board_image import JOURNAL_BLOCKS
from ...hardware.flashing.restart import restart_board, restart_with_borrowed_ports, try_pin_reset
from ...hardware.gateway.connection import LocalGateway
from ...hardware.transport.cable import open_port, require_local_port
from ...hardware.transport.cables import SerialHub
from ...history.checkpoint import LOGINS
from ...on_gateway.links.rule import LinkRule
from ...on_gateway.serial_agent import GatewayPort
from ...util.atomic_write import write_bytes
from ..bench.jig import Jig, JigCable, JigStorage
from ..bench.plan_validation import boards_without_reset_pin
from ..bench.power import PowerFeed
from ..bench.qualify import boards_with_self_powered_ports
from ..bench.supply import AdjustablePower
from ..lab import Lab, LabSetup, wait_until
from ..virtual.lab import LabOptions, VirtualLab
from . import DeskSpec
from .port_forwarding import PortForwarder
from .ports import locate_boards

POLL_INTERVAL_S = 0.05
# a documentation address; no packet is sent, the kernel only picks the source address
ROUTE_PROBE_ADDRESS = ("192.0.2.1", 9)


def local_ip_address() -> str:
    """This machine's address on its default route. Raises RigError if it has none."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect(ROUTE_PROBE_ADDRESS)
            return str(probe.getsockname()[0])
        except OSError as error:
            raise RigError(
                f"this machine is not on a network that boards could reach ({error}); set the address that they should "
                'use with [broker] host = "..." in the rig file, or remove their Wi-Fi from it'
            ) from error


def broker_host(rig: Rig, *, allow_loopback: bool) -> str:
    """The address at which boards find a run's broker. allow_loopback: use loopback if this machine has no network."""
    try:
        return local_ip_address() if rig.broker is None else rig.broker.host
    except RigError:
        if not allow_loopback:
            raise
        return "127.0.0.1"


def _boards_by_client_key(identities: Mapping[str, BoardOverrides], rig: Rig) -> dict[str, str]:
    """Address or MQTT client identifier -> board. Boards that share a port are also known by their names."""
    port_counts = Counter(rig.board(name).mqtt_port for name in identities)
    port_sharing_identities = {
        name: identity for name, identity in identities.items() if port_counts[rig.board(name).mqtt_port] > 1
    }
    boards_by_name = {
        key: name for name, identity in port_sharing_identities.items() for key in (name, identity.topic_name) if key
    }
    return boards_by_name | {
        key: name for name, identity in identities.items() for key in (identity.address, identity.client_id) if key
    }


class DeskLab(Lab):
    """Until `start` is called it has only the boards' ports, which is enough for manual commands."""

    ports_appear_late = True  # a board's USB port disappears while it restarts

    def __init__(self, rig: Rig, guard: Callable[[], None] = lambda: None) -> None:
        """guard: raises RigError once the boards are somebody else's."""
        if rig.computers:
            raise UsageError(
                f"{rig.source}: {', '.join(rig.computers)}: Raspberry Pis need [links]; see docs/guides/bench.md"
            )
        self.rig = rig
        self._virtual_lab: VirtualLab | None = None
        assert isinstance(rig.place, DeskSpec)
        self.spec = rig.place
        # switched power may have been left off
        self.restores_power_on_failure = self.was_already_running = rig.place.is_persistent
        self.ledger: WearLedger = WearLedger(rig.source, rig.safety or SafetySpec())
        self._forwarder = PortForwarder(guard, rig.use)
        try:
            self._ports = self._locate_ports()
        except BaseException:
            self.close()
            raise
        self.directory = Path(rig.source).absolute().parent
        self._passwords: dict[str, str] = {}
        self._listen_address = ""
        self._hub: SerialHub | None = None
        self._runs_custom_firmware = False  # the boards run the user's own firmware

    def _locate_ports(self) -> dict[str, str]:
        """board -> its local port. Ports on other machines are forwarded here."""
        remote_gateways = {name: spec for name, spec in self.rig.gateways.items() if spec.transport != "local"}
        local_boards = [board for board in self.rig.boards if board.gateway not in remote_gateways]
        for board in local_boards:
            require_local_port(board.port)
        ports = locate_boards(local_boards)
        for name, spec in remote_gateways.items():
            remote_ports = {board.name: board.port for board in self.rig.boards if board.gateway == name}
            ports |= self._forwarder.forward_ports(spec, remote_ports) if remote_ports else {}
        return ports

    def start(self, setup: LabSetup) -> None:
        """Starts the broker and the links for a run's boards."""
        setup.directory.mkdir(parents=True, exist_ok=True)
        networked_boards = [name for name in setup.board_names if name not in setup.serial_only_boards]
        self._runs_custom_firmware = setup.foreign is not None
        boards_by_client_key: dict[str, str] = {}
        if setup.foreign is not None:
            identities = setup.foreign.identities
            networked_boards = [
                name
                for name, identity in identities.items()
                if name in networked_boards or identity.client_id or identity.address
            ]
            boards_by_client_key = _boards_by_client_key(
                {name: identities[name] for name in networked_boards}, self.rig
            )
        if networked_boards:
            self._listen_address = broker_host(self.rig, allow_loopback=self._runs_custom_firmware)
        self._passwords = (
            {} if self._runs_custom_firmware else {name: secrets.token_urlsafe(12) for name in networked_boards}
        )
        fixed_port_boards = [
            board
            for board in map(self.rig.board, networked_boards)
            if self._runs_custom_firmware and self._probe_mqtt_port(board, setup)
        ]
        ports = {board.name: board.mqtt_port for board in fixed_port_boards}
        logins_path = setup.directory.parent / LOGINS
        if logins_path.exists():  # the run is resumed, and its boards know these
            ports, self._passwords = json.loads(logins_path.read_bytes())
        passwords_path = setup.directory / "passwords.json"
        write_bytes(passwords_path, json.dumps(self._passwords).encode(), private=True)
        options = LabOptions(
            boards=setup.board_names,
            serial_only=setup.serial_only_boards,
            bed=self.rig.bed,
            seed=setup.seed,
            local_gateway=True,
            protocols=setup.write_custom_protocols(),
            real=True,
            listen=self._listen_address,
            passwords=passwords_path,
            foreign=self._runs_custom_firmware,
            certificate=setup.foreign.certificate if setup.foreign else "",
            key=setup.foreign.key if setup.foreign else "",
            ports=ports,
            addresses=boards_by_client_key,
        )
        self._virtual_lab = VirtualLab.start(setup.directory, options)
        if self._passwords and logins_path.parent.exists() and not logins_path.exists():
            ports = {board: self.broker_address(board)[1] for board in self._passwords}
            write_bytes(logins_path, json.dumps([ports, self._passwords]).encode(), private=True)

    def _probe_mqtt_port(self, board: BoardSpec, setup: LabSetup) -> bool:
        """Whether the board's MQTT port is free. If not, raises RigError unless the board needs no broker."""
        assert setup.foreign is not None
        try:
            for host in {self._listen_address, "127.0.0.1"}:
                socket.create_server((host, board.mqtt_port)).close()
        except OSError as error:
            problem = (
                f"the run's broker cannot listen on {self._listen_address}:{board.mqtt_port}"
                f" ({os.strerror(error.errno or 0)})"
            )
            if board.name in setup.foreign.broker_users:
                raise RigError(
                    f"{problem}; stop what listens there, such as another mosquitto, or change `mqtt_port` of "
                    f"{board.name} or [broker] `host` in {self.rig.source}"
                ) from error
            setup.progress(f"{problem}, so network faults do not reach {board.name}", 1, 1)
            return False
        return True

    def close(self) -> None:
        if self._virtual_lab is not None:
            self._virtual_lab.close()
        self._forwarder.close()

    def set_serial_hub(self, hub: SerialHub) -> None:
        """Remembers the hub that has the boards' ports open, so that a reset can borrow them."""
        self._hub = hub

    # The Lab interface.

    @property
    def description(self) -> dict[str, Any]:
        boards: dict[str, Any] = {board.name: {} for board in self.rig.boards}
        if self._virtual_lab is None:
            return {"boards": boards, "mqtt": {}, "pid": None, "started": None}
        return {**self._virtual_lab.description, "boards": boards | self._virtual_lab.description["boards"]}

    def serial_port(self, board: str) -> str:
        return self._ports[board]

    def broker_address(self, board: str | None = None) -> tuple[str, int]:
        if self._virtual_lab is None or (board is not None and board not in self._virtual_lab.description["boards"]):
            named_host = self.rig.broker.host if board is not None and self.rig.broker is not None else ""
            return self._listen_address or named_host or "127.0.0.1", 1883
        host, port = self._virtual_lab.broker_address(board)
        return (self._listen_address if board in self._passwords else host), port

    def mqtt_options(self, board: str) -> dict[str, Any]:
        return {"user": board, "password": self._passwords[board]} if board in self._passwords else {}

    def wait_for_ports(self, boards: Sequence[str]) -> list[str]:
        timeout_s = max((self.rig.boots_within_s(name) for name in boards), default=0.0)
        wait_until(lambda: all(map(self.is_enumerated, boards)), timeout_s, POLL_INTERVAL_S)
        return [name for name in boards if not self.is_enumerated(name)]

    def explain_missing_ports(self, _boards: Sequence[str]) -> str:
        return "is it plugged in? brownout rig new finds boards whose cables were moved"

    def is_enumerated(self, board: str) -> bool:
        return Path(self._ports[board]).exists()

    def unreachable_gateways(self) -> dict[str, int]:
        return self._forwarder.presence.list_unreachable()

    def _record_wipe(self, boards: Sequence[str]) -> None:
        self.ledger.record_erases(dict.fromkeys(boards, JOURNAL_BLOCKS))

    def _connect_remote_gateway(self, name: str) -> Gateway | None:
        """Returns None if the name stands for this machine."""
        spec = self.rig.gateways.get(name)
        if spec is None or spec.transport == "local":
            return None
        return self._forwarder.gateways.get(name) or self._forwarder.connect(spec)

    def open_switches(self) -> Switches:
        local_gateway = LocalGateway()
        unswitched_power = UnswitchedPower(self.rig, self._ports, lambda: self._hub, self._runs_custom_firmware)
        jig = Jig(self.spec.jig, dict.fromkeys(self._ports, local_gateway), self._ports)
        jig.restart_boards = unswitched_power.reset
        jig.pinless_boards = boards_without_reset_pin(self.rig)
        power: Power = replace(unswitched_power, jig=jig)
        adjustable_supply: AdjustablePower | None = None
        if self.spec.is_persistent:
            feeds = PowerFeed.for_boards(board for board in self.rig.boards if board.outlet)
            power = switched_power = AdjustablePower(
                feeds,
                self.spec.outlets,
                lambda name: self._connect_remote_gateway(name) or local_gateway,
                jig,
                self.is_enumerated,
                self.ledger,
                boards=self.rig.boards,
            )
            switched_power.self_powered_ports |= boards_with_self_powered_ports(self.rig.source)
            adjustable_supply = switched_power if switched_power.adjustable_boards(list(self._ports)) else None
            jig.restart_boards = partial(unswitched_power.reset, switched_power=power)
        switches = Switches(
            gateway=local_gateway,
            power=power,
            link=NoLinks(),
            broker=NoBroker(),
            cable=JigCable(jig),
            storage=JigStorage(jig, lambda boards: list(filter(self.is_enumerated, boards)), self._record_wipe),
            supply=adjustable_supply,
            meter=adjustable_supply,
        )
        if self._virtual_lab is not None:
            lab_switches = self._virtual_lab.open_switches()
            switches.gateway, switches.link, switches.broker = (
                lab_switches.gateway,
                lab_switches.link,
                lab_switches.broker,
            )
        return switches


# Stand-ins for what cannot be switched here.


@dataclass(frozen=True)
class UnswitchedPower:
    """Implements contracts.Power for boards that are always powered, and so can only be reset."""

    rig: Rig
    ports: Mapping[str, str]
    get_hub: Callable[[], SerialHub | None]
    # prefer the reset pin to a command at the prompt, which other firmware may not have
    prefers_reset_pin: bool = False
    jig: Jig | None = None  # takes over the resets

    def off(self, boards: Sequence[str]) -> None:
        """Does nothing: the boards keep running, as `state` reports."""

    def on(self, boards: Sequence[str]) -> None:
        """Does nothing: the boards are always on."""

    def state(self, boards: Sequence[str]) -> dict[str, PowerState]:
        return {board: PowerState(board, True, {"switch": "on", "switched_by": "nobody"}) for board in boards}

    def reset(self, boards: Sequence[str], switched_power: Power | None = None) -> None:
        """Resets each board by a command at its prompt, else by its switch, else by its cable's control lines.

        Those lines may be wired to its reset pin. switched_power: the boards' power, if it can be switched.
        """

        def restart(board: str) -> None:
            port, baud_rate = self.ports[board], self.rig.board(board).console_baud_rate
            if not self.prefers_reset_pin or not try_pin_reset(port, baud_rate):
                restart_board(board, port, baud_rate, switched_power if self.rig.board(board).outlet else None)

        if self.jig is None:
            restart_with_borrowed_ports(self.get_hub(), boards, restart)
        else:
            self.jig.run("reset", boards)

    def cut_mid_write(self, board: str, *, operation: int, byte: int) -> None:
        raise RigError(
            f"board {board}: nothing switches its power: it needs an `outlet` of a [power.NAME], and `arm` in [jig]"
        )


def has_reset_pin(port: str) -> bool:
    """Whether the cable has the control lines that `try_pin_reset` uses. This only reads them."""
    try:
        with open_port(port, 115_200, keep_input=True) as cable:
            return not GatewayPort(port).has_native_usb() and cable.cts in (True, False)
    except (OSError, RigError):
        return False


class NoLinks:
    """Implements contracts.Link outside a run, when there are no links."""

    def apply(self, rules: Sequence[LinkRule]) -> None:
        raise RigError("the links of boards at this machine exist only while a campaign runs")

    def clear(self, ids: Sequence[str] | None = None) -> None:
        """Does nothing: there are no rules."""

    def counts(self, ids: Collection[str] | None = None) -> list[LinkCount]:
        return []

    def silences(self, rules: Sequence[LinkRule]) -> bool:
        return False


class NoBroker:
    """Implements contracts.Broker outside a run, when there is no broker."""

    def kill(self) -> None:
        raise RigError("the broker of boards at this machine exists only while a campaign runs")

    stall = kill

    def start(self) -> None:
        """Does nothing: each run starts its own broker."""

    def state(self) -> dict[str, Any]:
        return {"running": True}
