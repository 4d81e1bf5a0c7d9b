"""An open bench of real boards: its gateways, its boards' serial ports, its broker and its switches.

This is the counterpart of a virtual lab for rigs whose boards exist permanently. Must not flash or watch a board, or
apply faults to it.
"""

from __future__ import annotations

import json
import tempfile
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path
from typing import Any

from ...config.rig.file import Rig
from ...config.rig.ledger import SafetySpec, WearLedger
from ...contracts import CommandResult, Gateway, Power, Switches
from ...errors import GatewayToolError, RigError, UsageError
from ...hardware.flashing.board_image import JOURNAL_BLOCKS
from ...hardware.flashing.build import FirmwareFile
from ...hardware.flashing.restart import restart_board, restart_with_borrowed_ports
from ...hardware.gateway.certificates import SERVER_NAME, has_late_start_date
from ...hardware.gateway.computers import JIG_COMMANDS, ComputerBoards
from ...hardware.gateway.connection import SshGateway, open_gateway
from ...hardware.gateway.leases import GatewayLeases
from ...hardware.gateway.lock_session import undo_if_host_dies
from ...hardware.gateway.serial_tunnel import SerialTunnel, with_dead_peer_timeout
from ...hardware.gateway.setup import LEASE_TOOL, SERIAL_TOOL
from ...hardware.gateway.tcp_forwarding import ForwardedPort
from ...hardware.transport import broker_keys
from ...hardware.transport.broker_keys import BrokerCredentials
from ...hardware.transport.cables import SerialHub
from ...history.path_delays import PathDelay
from ...history.types import InfrastructureFailure
from ...on_gateway.links.rule import LinkRule
from ...on_gateway.links.server import DEVICES, REPLICAS
from ..lab import Lab, wait_until
from ..processor_time import read_mock_bench_starvation
from ..virtual.switches import LabControlClient
from . import SETUP_ADVICE, BenchSpec, require_gateway
from .access_points import AccessPointControl, Station
from .broker import OWN_UNIT, BenchBroker, guard_file, revival_commands
from .devices import DeviceBroker, DeviceEvents, is_device_login_refused
from .hub_discovery import open_wired_outlets
from .jig import Jig, JigCable, JigStorage
from .links import BY_PORT, PROXY_TIMEOUT_S, BenchLink, LeaseHolder, LinkMechanism, NftablesIsolation
from .outages import GatewayPresence, ProxyFailureLog
from .path_watch import PathWatch, ProbeReports, measure_capacity
from .plan_validation import boards_without_reset_pin
from .power import POLL_INTERVAL_S, PORT_LOSS_TIMEOUT_S, PowerFeed
from .qualify import boards_with_self_powered_ports
from .supply import AdjustablePower
from .traffic_shaping import TrafficShaper

UNKNOWN_COMMAND = 2  # linkctl's exit code
PROXY_STATE_LIFE_NS = 3_000_000_000  # the probe brings a new one every second
CA_ON_BOARD = "brownout_node.der"  # not in a folder brownout_node, which would hide an image's frozen modules


class GatewayGroup:
    """All gateways of a bench as one, for the manifest. Implements only that much of contracts.Gateway."""

    name = "all"
    transport = "ssh"

    def __init__(self, gateways: dict[str, Gateway]) -> None:
        self.by_name = gateways

    @property
    def commands(self) -> list[CommandResult]:
        return [result for gateway in self.by_name.values() for result in gateway.commands]

    @commands.setter
    def commands(self, commands: list[CommandResult]) -> None:
        raise UsageError("commands are recorded per gateway")

    def run(self, argv: Sequence[str], *, timeout_s: float = 10.0, check: bool = True) -> CommandResult:
        raise UsageError("a command belongs to one gateway")

    def close(self) -> None:
        for gateway in self.by_name.values():
            gateway.close()


class BenchLab(Lab):
    """An open bench. `description` has the same shape as a virtual lab's. Closing it leaves the bench as it is."""

    is_remote = ports_appear_late = restores_power_on_failure = was_already_running = True
    ledger: WearLedger
    device_events: DeviceEvents | None = None  # set while the proxy serves users' own firmware
    _counts_syns = False
    _hub: SerialHub | None = None

    def __init__(
        self, rig: Rig, guard: Callable[[], None] = lambda: None, carried_boards: Collection[str] | None = None
    ) -> None:
        """guard: raises RigError once the bench is somebody else's. carried_boards: open only these ports."""
        if not isinstance(rig.place, BenchSpec) or rig.broker is None:
            raise RigError(f"{rig.source}: it has no [links], so no campaign can run on it; see docs/guides/bench.md")
        self.rig = rig
        self.spec = rig.place
        self._guard = guard
        self.ledger = WearLedger(rig.source, self.spec.safety or SafetySpec())
        self._exit_stack = ExitStack()
        self._gateways: dict[str, Gateway] = {}
        self._exit_stack.callback(GatewayGroup(self._gateways).close)
        self._tunnels: list[SerialTunnel] = []
        self._presence = GatewayPresence()
        self._proxy_log = ProxyFailureLog()
        self._path_watches: list[PathWatch] = []  # one for each gateway
        self._proxy_restorers: list[Callable[[], None]] = []
        self._broker_addresses: dict[str, tuple[str, int]] = {}  # MQTT user -> where this machine connects as that user
        self._emulated_cables: dict[str, Callable[[bool], None]] = {}  # plugs or unplugs each computer's "cable"
        self.computers = ComputerBoards(rig, self._gateways)
        # Computers are left out: isolating one would also cut the SSH session with it.
        networked_boards = [board for board in rig.boards if board.mesh == "mqtt" and not board.computer]
        self._addresses = {board.name: board.address for board in networked_boards if board.address}
        self._network_devices = {board.name: board.device for board in networked_boards if board.device}
        self._proxy_ports = {board.name: str(board.mqtt_port) for board in networked_boards}
        self._stations = self._find_stations()
        self.directory = Path(self._exit_stack.enter_context(tempfile.TemporaryDirectory(prefix="brownout-bench-")))
        try:
            self._read_secrets()
            self._connect_gateways(guard, self._board_names() if carried_boards is None else carried_boards)
        except BaseException:
            self.close()
            raise

    def _find_stations(self) -> dict[str, Station]:
        """The radios of the boards that use an access point run by a gateway."""
        access_points = self.spec.access_points
        return {
            board.name: Station(
                access_points[board.access_point].gateway, access_points[board.access_point].device, board.station
            )
            for board in self.rig.boards
            if board.mesh == "mqtt" and board.access_point
        }

    def _read_secrets(self) -> None:
        try:
            self._passwords: dict[str, str] = json.loads(Path(self.spec.broker.passwords).read_text(encoding="utf-8"))
            ca_path = Path(self.spec.broker.ca)
            self.ca_certificate = ca_path.with_suffix(".der").read_bytes()
            if has_late_start_date(ca_path):
                raise ValueError(f"{ca_path} is not yet valid at the time that the boards' clocks start from")
        except (OSError, ValueError) as error:
            raise RigError(f"{self.rig.source}: the bench's secrets: {error}; try: brownout rig setup") from error
        missing = [name for name in ("host", *self._board_names()) if name not in self._passwords]
        if missing:
            raise RigError(f"{self.spec.broker.passwords}: no password for {', '.join(missing)}; brownout rig setup")

    def _board_names(self) -> list[str]:
        return [board.name for board in self.rig.boards]

    def _connect_gateways(self, guard: Callable[[], None], carried_boards: Collection[str]) -> None:
        for name, spec in self.rig.gateways.items():
            self._gateways[name] = open_gateway(with_dead_peer_timeout(spec), guard)
        boards = [board for board in self.rig.boards if board.name in carried_boards]
        for name, gateway in self._gateways.items():
            ports = {board.name: board.port for board in boards if board.gateway == name}
            tunnel = None
            if ports and isinstance(gateway, SshGateway):
                tool = f"{self.rig.gateways[name].tools}/{SERIAL_TOOL}"
                boot_timeout_s = self.rig.boots_within_s(name) if name in self.rig.computers else None
                tunnel = SerialTunnel(gateway, tool, ports, self.directory / "serial", boot_timeout_s, self.rig.use)
                self._exit_stack.callback(tunnel.close)
                tunnel.start()
                self._tunnels.append(tunnel)
                if name in self.rig.computers:
                    self._emulated_cables[name] = partial(tunnel.set_plugged, name)
            if isinstance(gateway, SshGateway) and name not in self.rig.computers:
                self._presence.add_gateway(gateway, tunnel)
        assert self.rig.broker is not None
        self._register_broker_user("host", self.rig.broker.host, self.rig.broker.port)
        for board in self.rig.boards:
            self._register_broker_user(board.name, self.rig.broker.host, board.mqtt_port, has_tls=board.tls)

    def _register_broker_user(self, user: str, host: str, port: int, has_tls: bool = True) -> None:
        gateway = self._gateways[self.spec.broker.gateway]
        if isinstance(gateway, SshGateway) and (gateway.login.is_indirect or self.spec.broker.through_ssh):
            host, port = self._exit_stack.enter_context(closing(ForwardedPort(gateway, (host, port)))).address
        self._broker_addresses[user] = host, port
        ca_path = self.spec.broker.ca if has_tls else ""
        credentials = BrokerCredentials(user, self._passwords[user], ca_path, SERVER_NAME)
        broker_keys.register_credentials(host, port, credentials)

    # The Lab interface.

    @property
    def description(self) -> dict[str, Any]:
        assert self.rig.broker is not None
        return {
            "boards": {name: {} for name in self._board_names()},
            "mqtt": {
                "broker": "mosquitto",
                "version": OWN_UNIT,
                "port": self.rig.broker.port,
                "counts_syns": self._counts_syns,
            },
            "pid": None,
            "started": None,
        }

    def serial_port(self, board: str) -> str:
        return str(self.directory / "serial" / board)

    def broker_address(self, board: str | None = None) -> tuple[str, int]:
        assert self.rig.broker is not None
        return (self.rig.broker.host, self.rig.board(board).mqtt_port) if board else self._broker_addresses["host"]

    def bridge_address(self, board: str) -> tuple[str, int]:
        return self._broker_addresses[board]

    def mqtt_options(self, board: str) -> dict[str, Any]:
        tls = {"tls": {"ca": CA_ON_BOARD, "server_name": SERVER_NAME}} if self.rig.board(board).tls else {}
        return {"user": board, "password": self._passwords[board], **tls}

    def extra_board_files(self, board: str = "") -> list[FirmwareFile]:
        if board and not self.rig.board(board).tls:
            return []
        return [FirmwareFile.of(CA_ON_BOARD, self.ca_certificate)]

    def prepare_for_replicas(self) -> None:
        self._choose_proxy(REPLICAS)

    def prepare_for_devices(self) -> None:
        """Gives the boards' ports to the proxy for users' own firmware. Must come before `open_switches`."""
        for board in self._board_names():
            if is_device_login_refused(self.broker_address(), self.spec.broker.ca, board, self._passwords[board]):
                raise RigError(f"the broker does not let {board} use topics of its own; {SETUP_ADVICE}")
        self._counts_syns = self._choose_proxy(DEVICES).get("counts_syns", False)
        spec = with_dead_peer_timeout(self.rig.gateways[self.spec.links.gateway])
        gateway = self._exit_stack.enter_context(closing(open_gateway(spec, self._guard)))
        self.device_events = DeviceEvents(gateway, self.spec.links.control)

    def fetch_device_events(self) -> list[dict[str, Any]]:
        """It is called several times a second, so it also notices a proxy that has restarted, and sets that up."""
        if self.device_events is None:
            return []
        try:
            events = self.device_events.fetch()
        except GatewayToolError:
            self._restore_device_proxy()
            return []
        self._proxy_log.note_answer()
        return events

    def _restore_device_proxy(self) -> None:
        """A proxy starts in the mode for Brownout's firmware, in which it does not know the commands for devices."""
        links = self.spec.links
        argv = [links.control, DEVICES, "probe"]
        if self._gateways[links.gateway].run(argv, timeout_s=PROXY_TIMEOUT_S, check=False).exit_code == UNKNOWN_COMMAND:
            self._ask_proxy_for_state()  # records the death of the old one
            self._choose_proxy(DEVICES)
            for restore in self._proxy_restorers:
                restore()

    @property
    def sees_devices(self) -> bool:
        """Whether a board with its user's firmware has connected to the proxy."""
        return self.device_events is not None and self.device_events.has_seen_any

    def applies_by_address(self, rule: LinkRule) -> bool:
        """Whether such a board meets this rule at its access point, firewall or tc, and not at the proxy."""
        return not self.sees_devices or (rule.action == "reset" and set(rule.sources) <= set(self._stations))

    def _choose_proxy(self, subject: str) -> dict[str, Any]:
        """Returns the proxy's settings. Raises RigError if they are not those of the rig file."""
        links = self.spec.links
        gateway = self._gateways[links.gateway]
        result = gateway.run([links.control, "serve", subject], timeout_s=PROXY_TIMEOUT_S, check=False)
        if result.exit_code:
            raise RigError(f"the link proxy on gateway {gateway.name}: {result.stderr.strip()}; {SETUP_ADVICE}")
        settings: dict[str, Any] = json.loads(result.stdout)
        for board in self.rig.boards:
            is_installed = settings["ports"].get(board.name) == board.mqtt_port
            if board.mesh == "mqtt" and not (is_installed and board.tls != (board.name in settings["plain"])):
                raise RigError(
                    f"the link proxy on gateway {gateway.name} has another `mqtt_port` or `tls` for {board.name} than"
                    f" {self.rig.source}; {SETUP_ADVICE}"
                )
        return settings

    def is_enumerated(self, board: str) -> bool:
        """Whether the gateway has the board's port, even if another program holds it."""
        return (self.directory / "serial" / board).is_symlink() or board in self._port_refusals()

    def _port_refusals(self) -> dict[str, str]:
        return {board: refusal for tunnel in self._tunnels for board, refusal in tunnel.refusals().items()}

    def require_free_ports(self, boards: Sequence[str]) -> None:
        for tunnel in self._tunnels:
            tunnel.wait_for_first_report()
        if refused_boards := [board for board in boards if board in self._port_refusals()]:
            for tunnel in self._tunnels:
                tunnel.wait_for_ports(refused_boards)
        if explanation := self._explain_refusals(boards):
            raise RigError(explanation)

    def _explain_refusals(self, boards: Sequence[str]) -> str:
        return "; ".join(
            f"the port of {board} on gateway {self.rig.board(board).gateway} is {refusal}"
            + ("; end that, and try again" if refusal.startswith("busy") else f"; {SETUP_ADVICE}")
            for board, refusal in self._port_refusals().items()
            if board in boards
        )

    def _revive(self, board: str) -> bool:
        """See BenchPower.revive. Raises RigError if the port is there after all, so that nothing is switched."""
        board_spec = self.rig.board(board)
        if board_spec.computer:
            return self.computers.revive(board)
        if self._gateways[board_spec.gateway].run(["test", "-e", board_spec.port], check=False).exit_code:
            return False
        if self.wait_for_ports([board]) and not self.is_enumerated(board):
            raise RigError(
                f"the port of {board} is there on gateway {board_spec.gateway}, but busy, or {SERIAL_TOOL} does not"
                f" run; end the program that holds it, or try: {SETUP_ADVICE}"
            )
        return True

    def stop_computers(self, boards: Sequence[str]) -> None:
        self.computers.stop_firmware(boards)
        wait_until(lambda: not any(map(self.is_enumerated, boards)), PORT_LOSS_TIMEOUT_S, POLL_INTERVAL_S)

    def start_computers(self, boards: Sequence[str]) -> None:
        self.computers.start_firmware(boards)

    def undo_faults_if_host_dies(self, boards: Sequence[str]) -> None:
        """Makes the gateways switch these boards on and start the broker, if this process vanishes before `close`."""
        commands: dict[str, list[Sequence[str]]] = {self.spec.broker.gateway: revival_commands()}
        feeds = PowerFeed.for_boards(map(self.rig.board, boards)).values()
        for name, spec in self.spec.outlets.items():
            if numbers := [feed.outlet for feed in feeds if feed.switch == name]:
                outlets = open_wired_outlets(spec, self._gateways[spec.gateway], self.rig.boards)
                commands.setdefault(spec.gateway, []).extend(outlets.switch(numbers, True))
        path = guard_file(self.spec.links.control)
        for name, undo_commands in commands.items():
            if isinstance(self._gateways[name], SshGateway):
                # Its own connection: the others close with the switches, which would look like the host's death.
                gateway = self._exit_stack.enter_context(closing(SshGateway(self.rig.gateways[name])))
                gateway.guard = self._guard  # after a break, it must not replace the commands of another run
                self._exit_stack.enter_context(undo_if_host_dies(gateway, path, undo_commands, self.spec.links.lease_s))

    def wait_for_ports(self, boards: Sequence[str]) -> list[str]:
        """Returns the boards whose ports do not appear in time. First sets up any computers that are not yet boards.

        Raises RigError if a computer answers but cannot be set up.
        """
        unreachable = self.computers.set_up_boards(boards)
        reachable = [name for name in boards if name not in unreachable]
        return [*unreachable, *(name for tunnel in self._tunnels for name in tunnel.wait_for_ports(reachable))]

    def discard_console_output(self) -> None:
        for tunnel in self._tunnels:
            tunnel.discard_unread_output()

    def explain_missing_ports(self, boards: Sequence[str]) -> str:
        return self._explain_refusals(boards) or self.computers.explain_missing_ports(boards)

    def gateways_for_board(self, board: str) -> tuple[str, ...]:
        """The names of the gateways that a board needs: its own, and that of its switch."""
        board_spec = self.rig.board(board)
        outlets = self.spec.outlets.get(board_spec.outlet.rpartition("/")[0])
        return (board_spec.gateway,) if outlets is None else (board_spec.gateway, outlets.gateway)

    @property
    def gateways(self) -> dict[str, Gateway]:
        return self._gateways

    def open_switches(self) -> Switches:
        for board in self.rig.boards:
            require_gateway(self.rig, board.name)
        board_gateways = {board.name: self._gateways[board.gateway] for board in self.rig.boards}
        computers = self.rig.computers
        ports = {board.name: board.port for board in self.rig.boards}
        jig = Jig(self.spec.jig, board_gateways, ports, dict.fromkeys(computers, JIG_COMMANDS))
        power = AdjustablePower(
            PowerFeed.for_boards(self.rig.boards),
            self.spec.outlets,
            self._gateways.__getitem__,
            jig,
            self.is_enumerated,
            self.ledger,
            computers,
            boards=self.rig.boards,
        )
        power.revive = self._revive
        jig.pinless_boards = boards_without_reset_pin(self.rig)
        jig.restart_boards = partial(self._restart_at_prompts, power)
        power.self_powered_ports |= boards_with_self_powered_ports(self.rig.source)
        adjustable_supply = power if power.adjustable_boards(self._board_names()) else None
        mechanisms, lease_holders = self._build_link_mechanisms(
            {board: gateway for board, gateway in board_gateways.items() if board not in computers}
        )
        links = self.spec.links
        link = BenchLink(self._gateways[links.gateway], links.control, links.lease_s, mechanisms, lease_holders)
        self._exit_stack.callback(link.close)
        broker = BenchBroker(self._gateways[self.spec.broker.gateway])
        broker.on_stall_change = self._note_planned_stall
        control = LabControlClient(self._gateways[links.gateway], links.control, PROXY_TIMEOUT_S)
        device_broker = DeviceBroker(broker, control)
        self._proxy_restorers = [device_broker.restore_mode, link.restore_rules]
        return Switches(
            gateway=GatewayGroup(self._gateways),
            power=power,
            link=link,
            broker=broker if self.device_events is None else device_broker,
            cable=JigCable(jig, emulated_cables=self._emulated_cables),
            storage=JigStorage(
                jig,
                lambda boards: list(filter(self.is_enumerated, boards)),
                lambda boards: self.ledger.record_erases(dict.fromkeys(boards, JOURNAL_BLOCKS)),
            ),
            supply=adjustable_supply,
            meter=adjustable_supply,
        )

    def set_serial_hub(self, hub: SerialHub) -> None:
        self._hub = hub

    def _restart_at_prompts(self, power: Power, boards: Sequence[str]) -> None:
        def restart(board: str) -> None:
            restart_board(board, self.serial_port(board), self.rig.board(board).console_baud_rate, power)

        restart_with_borrowed_ports(self._hub, boards, restart)

    def _build_link_mechanisms(
        self, board_gateways: dict[str, Gateway]
    ) -> tuple[list[LinkMechanism], list[LeaseHolder]]:
        """Builds the mechanisms that the rig file uses instead of the proxy, and the holders of their leases."""
        links = self.spec.links
        mechanisms: list[LinkMechanism] = []
        lease_holders: list[LeaseHolder] = []
        if links.isolate == "nftables":
            isolation = NftablesIsolation(self._addresses, board_gateways, links.lease_s)
            mechanisms.append(isolation)
            lease_holders.append(isolation)
        elif links.isolate == "nftables-port":
            proxy_gateways = dict.fromkeys(self._proxy_ports, self._gateways[links.gateway])
            isolation = NftablesIsolation(self._proxy_ports, proxy_gateways, links.lease_s, BY_PORT)
            mechanisms.append(isolation)
            lease_holders.append(isolation)
        shaping_gateways = {board: board_gateways[board].name for board in self._network_devices if links.by_tc}
        leasing_gateways = {*shaping_gateways.values(), *(station.gateway for station in self._stations.values())}
        tools = {name: f"{self.rig.gateways[name].tools}/{LEASE_TOOL}" for name in sorted(leasing_gateways)}
        leases = GatewayLeases(self._gateways, tools, links.lease_s)
        if tools:
            lease_holders.append(leases)
        if self._stations:
            mechanisms.append(AccessPointControl(self._stations, leases, isolates=links.isolate == "hostapd"))
        if shaping_gateways:
            mechanisms.append(TrafficShaper(self._network_devices, shaping_gateways, leases, links.by_tc))
        return mechanisms, lease_holders

    def start_probes(self, slow_from_ms: float) -> None:
        for name, spec in self.rig.gateways.items():
            if settings := self._choose_probe_settings(name):
                watch = PathWatch(spec, settings, ProbeReports(name, slow_from_ms, self._proxy_log.add_state))
                self._path_watches.append(self._exit_stack.enter_context(closing(watch)))

    def measure_capacity(self, meanwhile: Callable[[float], None] = lambda _until_s: None) -> float:
        """How many messages a second the gateway with the proxy can carry, as `path_watch.measure_capacity` says."""
        name = self.spec.links.gateway
        return measure_capacity(self.rig.gateways[name], self._choose_probe_settings(name), meanwhile)

    def flush_gateways(self) -> None:
        for watch in self._path_watches:
            watch.flush()

    def _choose_probe_settings(self, gateway: str) -> dict[str, str]:
        """A computer that is a board is under test, so its own serial agent does not count as the bench's."""
        settings: dict[str, str] = {}
        if gateway == self.spec.links.gateway:
            settings |= {"control": self.spec.links.control, "user": "host", "password": self._passwords["host"]}
        ports = [board.port for board in self.rig.boards if board.gateway == gateway and not board.computer]
        if ports:
            settings |= {"serial_tool": f"{self.rig.gateways[gateway].tools}/{SERIAL_TOOL}", "port": ports[0]}
        return settings

    def _note_planned_stall(self, is_stalled: bool) -> None:
        for watch in self._path_watches:
            watch.reports.note_planned_stall(is_stalled, time.monotonic_ns())

    def list_path_delays(self) -> list[PathDelay]:
        return [period for watch in self._path_watches for period in watch.reports.list_periods()]

    def infrastructure_failures(self) -> list[InfrastructureFailure]:
        """When the link proxy was gone, and when it or a serial agent stood still."""
        if not self._path_watches or time.monotonic_ns() - self._proxy_log.answered_ns > PROXY_STATE_LIFE_NS:
            self._ask_proxy_for_state()
        standstills = [failure for watch in self._path_watches for failure in watch.reports.list_standstills()]
        return [*self._proxy_log.failures, *standstills]

    def _ask_proxy_for_state(self) -> None:
        links = self.spec.links
        with suppress(RigError):  # its gateway is away, which is reported by itself
            control = LabControlClient(self._gateways[links.gateway], links.control, PROXY_TIMEOUT_S)
            self._proxy_log.add_state(control.request("link", "state"), time.monotonic_ns())

    def starvation(self) -> dict[str, Any] | None:
        assert self.rig.broker is not None
        return read_mock_bench_starvation(self.rig.broker.host)

    def unreachable_gateways(self) -> dict[str, int]:
        return self._presence.list_unreachable()

    def mark_serial_only(self, boards: Sequence[str]) -> None:
        """These boards run without their network, so their gateways cannot apply link faults to them."""
        for board in boards:
            self._addresses.pop(board, None)
            self._proxy_ports.pop(board, None)
            self._network_devices.pop(board, None)
            self._stations.pop(board, None)

    def close(self) -> None:
        self._exit_stack.close()
