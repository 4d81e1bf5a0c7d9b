"""A running bench: gateways and boards in network namespaces, wired together like a real bench.

It simulates the hardware: the hubs, relays and pins that the stand-in tools on the gateways switch, and the boards that
they power. The host never talks to it, only to sshd, mosquitto and nftables on the gateways; it only reads the file of
starvation.py. When it ends, all its processes die and its namespaces are removed. Must not know what a campaign is.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import pwd
import sys
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from brownout.hardware.gateway import certificates
from brownout.hardware.gateway.setup import LEASE_TOOL, SERIAL_TOOL, lease_tool_path, serial_agent_path
from brownout.labs.bench import links_service
from brownout.labs.components.broker import Broker
from brownout.labs.components.chip import Chip, ChipModel
from brownout.labs.components.flash_image import create, prepare
from brownout.labs.components.process import (
    BoundedLog,
    CommandError,
    LabError,
    find_micropython,
    niceness_of,
    start_time,
)

from .. import directory
from ..directory import install_script
from .air import Air
from .computer import Computer
from .mishaps import NAME as MISHAP
from .mishaps import Mishaps, clock
from .namespaces import ROOT_ADVICE, Network, Node, kill_node_processes
from .ordinary_user import SUDO_TOOL
from .parts import BenchComponents
from .physics import INRUSH_S, Outlet, Supply, usb3_hub_halves
from .rig_file import write_rig
from .servers import BROKER_PORT, PLAIN_PORT, BenchBroker, GatewaySshd, LinkServer, make_key, program
from .settings import Settings
from .standins import TOOLS, Answer, iter_uhubctl_steps, power_tools_for
from .starvation import StarvationReport
from .tool_io import Enumeration, ToolReply, encode_reply
from .truth import TruthLog
from .units import EXIT_NOT_RUNNING, Units
from .wired_chip import WiredChip
from .wires import Jig, unit

ANSWER_WITHIN_S = 5.0
SAGS_AFTER_S = 1.0  # a weak hub browns out after this delay, when its boards are on the bus
BROWN_OUT_S = 0.3  # how long a weak hub and its boards are then without power
HUB = "1-1"  # each gateway's hub; a lying hub is separate
MAX_REQUEST_BYTES = 1 << 20
VERSION = 1


class Bench(BenchComponents):
    """A running bench. Use: `await start(progress)`, then `await ended.wait()`, then `await stop()`."""

    stand_in_tools: tuple[str, ...] = (*TOOLS, "hostapd_cli", "systemctl", "boardjig")
    sshd_prefix: tuple[str, ...] = ()  # a command through which sshd is run

    def __init__(self, settings: Settings) -> None:
        super().__init__(settings)
        clocks = (
            {name: clock(self.gateway_folder(name)) for name in settings.gateways} if settings.movable_clocks else {}
        )
        self.network = Network(self.root, settings.gateways, clocks)
        self.secrets = self.root / "secrets"
        self.broker_start_times_s: list[float] = []  # when the broker's unit was started; systemd limits the rate
        self.ended = asyncio.Event()
        self._servers: list[asyncio.Server] = []
        self._truth = TruthLog(self.paths.log)
        self._starvation = StarvationReport(self)
        self._hub_locks: dict[tuple[str, str], asyncio.Lock] = defaultdict(asyncio.Lock)  # by gateway and hub

    async def start(self, progress: Callable[[str], None]) -> None:
        if os.geteuid() != 0:
            raise LabError(ROOT_ADVICE)
        micropython = find_micropython().path
        program("nft")
        self.network.make()
        progress(f"network: {len(self.network.gateways)} gateways, {len(self.network.boards)} boards")
        self._create_certificates()
        make_key(self.root / "user_key", "brownout host")
        known_hosts = "".join([await self._start_gateway(node) for node in self.network.gateways.values()])
        await self._start_broker(progress)
        directory.install_rom(self.paths)
        model = ChipModel(
            micropython,
            self.paths.rom,
            self.settings.geometry,
            self.settings.memory,
            real_timings=self.settings.real_timings or not (self.settings.memory.heap_bytes or self.settings.instant),
            niceness=niceness_of(len(self.settings.boards)),
        )
        await self._start_boards(model)
        (self.root / "known_hosts").write_text(
            known_hosts + "".join(computer.known_host for computer in self.computers.values()), encoding="utf-8"
        )
        progress(f"boards: {len(self.chips) + len(self.computers)} have power")
        self._write_files_for_host()
        self._starvation.start()
        directory.write_document(self.paths, self.to_document())

    def _write_files_for_host(self) -> None:
        write_rig(self)

    @property
    def _broker(self) -> Broker:
        assert self.broker is not None, "started before anything asks for it"
        return self.broker

    def _create_certificates(self) -> None:
        certificates.ensure_authority_certificate(self.secrets)
        (self.secrets / "server.key").unlink(missing_ok=True)  # the address may have changed since last time
        certificates.ensure_server_certificate(self.secrets, [self.broker_gateway.address])
        certificates.add_missing_passwords(self.secrets, ["host", *self.settings.boards])

    async def _start_gateway(self, node: Node) -> str:
        """Starts one gateway's tools, sshd and control socket. Returns its line for known_hosts."""
        folder = self.gateway_folder(node.name)
        tools_folder = folder / "bin"
        tools_folder.mkdir(parents=True, exist_ok=True)
        for tool in self.stand_in_tools:
            install_script(Path(__file__).with_name("tool.pl"), tools_folder / tool, program("perl"))
        install_script(serial_agent_path(), tools_folder / SERIAL_TOOL)
        install_script(lease_tool_path(), tools_folder / LEASE_TOOL)
        await self._open_tool_socket(node.name)
        sshd = GatewaySshd(
            node,
            folder,
            pwd.getpwuid(0).pw_name,
            self.root / "user_key",
            BoundedLog(self.paths.log / f"{node.name}.log"),
            self.sshd_prefix,
        )
        known_host = sshd.make_files()
        sshd.start()
        self.sshd[node.name] = sshd
        log = BoundedLog(self.paths.log / f"{node.name}-units.log")
        self.units[node.name] = Units(node, folder / "home" / ".config" / "systemd" / "user", log)
        weak_hubs = frozenset({HUB} if node.name == self.settings.weak_hub else ())
        self.supplies[node.name] = Supply(
            self._set_board_power,
            self._assign_outlets(node.name),
            weak_hubs,
            self._schedule_brown_out,
            connect=self._set_usb_connection,
            inrush_s=INRUSH_S + self.settings.delays.wifi_join_s,
        )
        wireless_boards = [name for name in self.settings.gateways[node.name] if name not in self.settings.computers]
        stations = {self.network.boards[name].station: name for name in wireless_boards}
        self.access_points[node.name] = Air(stations, self.network.link, asyncio.get_running_loop().call_later)
        return known_host

    async def _open_tool_socket(self, machine: str) -> None:
        """Opens the socket that a machine's stand-in tools connect to."""
        socket_path = Path("gateways") / machine / "control.sock"
        socket_path.unlink(missing_ok=True)
        self._servers.append(
            await asyncio.start_unix_server(
                partial(self._handle_tool_connection, machine), socket_path, limit=MAX_REQUEST_BYTES
            )
        )

    def _assign_outlets(self, gateway: str) -> list[Outlet]:
        """Puts most boards on a hub, the next on a relay, the last on a pin, and the liar on its own hub.

        A weak hub gets all of the boards.
        """
        boards = [board for board in self.settings.gateways[gateway] if board != self.settings.liar]
        hub_boards = boards if gateway == self.settings.weak_hub else boards[:-2] or boards[:1]
        outlets = [
            Outlet(HUB, number, board, halves=usb3_hub_halves(HUB)) for number, board in enumerate(hub_boards, 1)
        ]
        other_boards = boards[len(outlets) :]
        if other_boards:
            outlets.append(Outlet("BRLY1", 1, other_boards[0]))
        if other_boards[1:]:
            outlets.append(Outlet("gpiochip0", 17, other_boards[1]))
        if self.settings.liar in self.settings.gateways[gateway]:
            outlets.append(Outlet("1-2", 1, self.settings.liar, honest=False, halves=usb3_hub_halves("1-2")))
        return outlets

    def _set_board_power(self, board: str, on: bool) -> None:
        if on:
            self._board_by_name(board).power_on()
        else:
            self._board_by_name(board).power_off()

    def _set_usb_connection(self, board: str, on: bool) -> None:
        """Connects a board with power to its USB bus, or disconnects it, as when half of a USB 3 port is off."""
        if board in self.chips:
            self.chips[board].set_on_usb_bus(on)

    def _on_chip_power(self, board: str, has_power: bool) -> None:
        self._truth.record_power(board, has_power)
        if has_power and (boot_s := self.chips[board].boot_s):
            node = self.network.boards[board]
            self.access_points[node.gateway].join_after(node.station, boot_s + self.settings.delays.wifi_join_s)

    def _on_firmware_loaded(self, board: str) -> None:
        """Our firmware asks for its Wi-Fi only now. Other firmware is taken to do so as soon as it has power."""
        node, join_s = self.network.boards[board], self.settings.delays.wifi_join_s
        self._truth.record_start(board, join_s)
        self.access_points[node.gateway].join_after(node.station, join_s)

    def _board_by_name(self, board: str) -> Chip | Computer:
        return self.computers.get(board) or self.chips[board]

    def _schedule_brown_out(self, boards: list[str]) -> None:
        """Briefly cuts the power of an overloaded hub's boards. They come back unless they have been switched off."""
        asyncio.get_running_loop().call_later(SAGS_AFTER_S, self._start_brown_out, boards)

    def _start_brown_out(self, boards: list[str]) -> None:
        loop = asyncio.get_running_loop()
        for board in boards:
            if not self.ended.is_set() and self._board_by_name(board).on:
                self._board_by_name(board).power_off()
                loop.call_later(BROWN_OUT_S, self._end_brown_out, board)

    def _end_brown_out(self, board: str) -> None:
        outlets = [outlet for supply in self.supplies.values() for outlet in supply.outlets]
        if not self.ended.is_set() and any(outlet.on for outlet in outlets if outlet.board == board):
            self._board_by_name(board).power_on("brown-out")

    async def _start_broker(self, progress: Callable[[str], None]) -> None:
        node = self.broker_gateway
        folder = self.gateway_folder(node.name) / "broker"
        folder.mkdir(exist_ok=True)
        access_list = certificates.format_access_list(self.settings.bed, self.settings.boards)
        self.broker = BenchBroker(node, folder, self.secrets, access_list, BoundedLog(self.paths.log / "broker.log"))
        await self.broker.start()
        settings = links_service.proxy_settings(
            self.settings.bed, self.link_ports(), node.address, PLAIN_PORT, self.settings.plain_boards
        )
        await LinkServer(
            self.units[node.name], self.gateway_folder(node.name) / "links", self.secrets, settings
        ).start()
        progress(f"broker: mosquitto {self.broker.version} on {node.address}:{BROKER_PORT}, TLS")

    async def _start_boards(self, model: ChipModel) -> None:
        template = self.paths.flash / "empty.image"
        create(template, model.geometry)
        for name in self.settings.boards:  # they begin as boards that have booted long ago
            if not self.settings.instant:
                self._truth.watch_link(name, self.network.boards[name].namespace)
            if name in self.settings.computers:
                await self._start_computer(name, model.micropython)
                continue
            image = self.paths.flash / f"{name}.bin"
            prepare(image, model.geometry, template, erase=False)
            namespace = self.network.boards[name].namespace
            command_prefix = (program("nsenter"), f"--net=/run/netns/{namespace}")
            port, on_power = Path(self.serial_port_path(name)), partial(self._on_chip_power, name)
            on_loaded = partial(self._on_firmware_loaded, name)
            self.chips[name] = WiredChip(name, model, image, port, command_prefix, on_power, on_loaded)
            if self.settings.port_bytes_per_s is not None:
                self.chips[name].cable.bytes_per_s = self.settings.port_bytes_per_s
            self.chips[name].power_on()
            self.chips[name].boot_s = self.settings.delays.chip_boot_s
            self.chips[name].load_s = self.settings.delays.firmware_load_s
        template.unlink()

    async def _start_computer(self, name: str, micropython: str) -> None:
        folder = self.gateway_folder(name)
        folder.mkdir(parents=True, exist_ok=True)
        await self._open_tool_socket(name)
        node, user = self.network.boards[name], pwd.getpwuid(0).pw_name
        self.computers[name] = Computer(
            node, folder, user, self.root / "user_key", micropython, self.paths.log, self.settings.sudo_password
        )
        if (ordinary_user := self.computers[name].ordinary_user) and not self.settings.bare:
            ordinary_user.grant_nft()
        self.computers[name].on_power = partial(self._truth.record_power, name)
        self.computers[name].power_on()
        self.computers[name].boot_s = self.settings.delays.computer_boot_s

    def to_document(self) -> dict[str, Any]:
        """The contents of lab.json, for `lab status`. The host reads the rig file instead."""
        return {
            "version": VERSION,
            "kind": "bench",
            "pid": os.getpid(),
            "started": start_time(os.getpid()),
            "directory": str(self.root),
            "rig": str(self.root / "rig.toml"),
            "namespaces": [node.namespace for node in (*self.network.gateways.values(), *self.network.boards.values())],
            "gateways": {name: {"address": node.address} for name, node in self.network.gateways.items()},
            "boards": {
                name: {"gateway": node.gateway, "address": node.address, "serial": self.serial_port_path(name)}
                for name, node in self.network.boards.items()
            },
        }

    # Events: child processes that end, and commands from stand-in tools.

    def check_children(self) -> None:
        if self.ended.is_set():
            return
        servers = (self.broker, *self.sshd.values(), *self.units.values())
        components: list[Any] = [*servers, *self.chips.values(), *self.computers.values()]
        for component in components:
            if component is not None:
                component.check()

    async def _handle_tool_connection(
        self, gateway: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Serves one stand-in tool: reads NUL-separated arguments, and replies with the exit code and the output."""
        with contextlib.closing(writer):
            try:
                async with asyncio.timeout(ANSWER_WITHIN_S):
                    length = min(int(await reader.readline() or b"0"), MAX_REQUEST_BYTES)
                    request = await reader.readexactly(length)
                argv = request.decode(errors="surrogateescape").split("\0")
                try:
                    reply = await self._run_stand_in_tool(gateway, argv[0], argv[1:])
                except CommandError as error:
                    reply = ToolReply(2, stderr=f"{argv[0]}: {error}\n")
                except LabError as error:
                    reply = ToolReply(1, stderr=f"{argv[0]}: {error}\n")
                writer.write(encode_reply(reply))
                await writer.drain()
                if reply.held_pins is not None:
                    await self._hold_pins_until_exit(gateway, reply.held_pins, reader)
            except (ConnectionError, TimeoutError, EOFError, ValueError) as error:
                print(f"a command was aborted: {error!r}", file=sys.stderr, flush=True)

    async def _hold_pins_until_exit(
        self, gateway: str, pins: tuple[str, tuple[int, ...]], reader: asyncio.StreamReader
    ) -> None:
        """Keeps pins as they are until the process that holds them ends."""
        pid = int(await reader.readline() or b"0")
        self.pin_holder_pids.add(pid)
        try:
            await reader.read()
        finally:
            self.pin_holder_pids.discard(pid)
            if not self.ended.is_set():
                self.supplies[gateway].set_pins_held(*pins, is_held=False)

    async def _run_stand_in_tool(self, gateway: str, tool: str, args: Sequence[str]) -> ToolReply:
        if tool == SUDO_TOOL and (user := self.computers[gateway].ordinary_user):
            return await user.run_sudo(*args)
        if tool == "uhubctl" and gateway in self.supplies and not self.settings.instant:
            return await self._run_uhubctl_slowly(gateway, args)
        if tool in TOOLS and gateway in self.supplies:
            power_tools = power_tools_for(self.libgpiod_version(gateway))
            return power_tools[tool](args, self.supplies[gateway], Enumeration(self._is_on_usb_bus))
        code, text = await self._run_service_tool(gateway, tool, args)
        return ToolReply(code, text) if code in (0, EXIT_NOT_RUNNING) else ToolReply(code, stderr=text)

    async def _run_uhubctl_slowly(self, gateway: str, args: Sequence[str]) -> ToolReply:
        steps = iter_uhubctl_steps(args, self.supplies[gateway], Enumeration(self._is_on_usb_bus))
        while not self.ended.is_set():
            try:
                step = next(steps)
            except StopIteration as end:
                reply: ToolReply = end.value
                return reply
            async with self._hub_locks[gateway, step.hub]:
                step.write()
                await asyncio.sleep(self.settings.delays.hub_port_s)
        raise LabError("the bench has ended")

    async def _run_service_tool(self, gateway: str, tool: str, args: Sequence[str]) -> Answer:
        if gateway in self.computers:
            if tool != "systemctl" or list(args[:1]) != ["--user"] or len(args) < 2:
                raise CommandError("a computer that is a board supports only `systemctl --user`")
            return await self.computers[gateway].units.run(args[1:])
        if tool == "hostapd_cli":
            return self.access_points[gateway].run(args)
        if tool == "systemctl" and list(args[:1]) == ["--user"] and len(args) > 1:
            return await self.units[gateway].run(args[1:])
        if tool == "systemctl":
            if gateway != self.broker_gateway.name:
                return 5, "Unit mosquitto.service could not be found.\n"
            return await unit(self._broker, args, self.broker_start_times_s)
        if tool == "boardjig":
            return Jig(self.chips).run(args)
        if tool == MISHAP:
            return await Mishaps(self).run(gateway, args)
        raise CommandError(f"no such tool: {tool}")

    def _is_on_usb_bus(self, board: str) -> bool:
        if board in self.computers:
            return False  # a computer only takes power from the hub
        return self.chips[board].cable.link.is_symlink()

    async def stop(self) -> None:
        """Stops everything, boards first, and removes the namespaces."""
        self.ended.set()
        self._starvation.stop()
        for computer in self.computers.values():
            computer.power_off()
        for chip in self.chips.values():
            chip.pull()
        for chip in self.chips.values():
            chip.close()
        for sshd in self.sshd.values():
            sshd.stop()
        for units in self.units.values():
            units.stop()
        if self.broker is not None:
            self.broker.close()
        for server in self._servers:
            server.close()
        for node in self.network.gateways.values():
            kill_node_processes(node)
        self.network.remove()
        directory.forget(self.paths)
