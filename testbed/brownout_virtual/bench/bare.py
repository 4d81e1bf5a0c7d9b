"""A mock bench as it is on the first day: a gateway that only answers over SSH, a hub, and boards with MicroPython.

There is no rig file, no secret, no broker and no proxy: the tutorial's commands have to bring them. The gateway has a
/dev of its own, with the boards under /dev/serial. Raspberry Pis have their own supplies and no MicroPython, and
any of them can be made the gateway. `. DIRECTORY/env` points a shell at it. Must not help those commands along.
"""

from __future__ import annotations

import asyncio
import re
import shlex
import shutil
import sys
from collections import defaultdict
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from brownout.labs.components.broker import Broker, mosquitto_version
from brownout.labs.components.process import BoundedLog, CommandError

from ..directory import install_script
from .machines import Bench
from .namespaces import Node
from .physics import Outlet, usb3_hub_halves
from .servers import BROKER_PORT, program
from .settings import Settings
from .tool_io import ToolReply
from .units import EXIT_NOT_RUNNING
from .wires import unit

HUB, CHAIN_PORT = "1-1.2", 4  # a hub with many ports is a chain of chips with four, each at the last port of another
PACKAGES = ("micropython", "mosquitto", "nftables", "polkitd", "uhubctl")
# Runs its arguments with a /dev that has all of this machine's, and `serial` as well. $0: the gateway's folder.
OWN_DEV_SCRIPT = """\
mkdir -p "$0/dev" && mount -t tmpfs -o mode=755 dev "$0/dev" &&
cd "$0/dev" && mkdir .real && mount --rbind /dev .real &&
ln -s .real/* . && ln -sfn "$0/serial" serial && cd / && mount --move "$0/dev" /dev && exec "$@"
"""
SUDO_SCRIPT = 'exec "$@"  # its user is root'


class InstalledBroker(Broker):
    """mosquitto with the configuration that the setup script has installed under `root`."""

    def __init__(self, node: Node, root: Path, log: BoundedLog) -> None:
        self.host, self.port = node.address, BROKER_PORT
        self._log = log
        self._port_holders = []
        self._folder = root / "etc" / "mosquitto"
        self._loaded_files: list[bytes] = []
        self.kind, self.version = "mosquitto", mosquitto_version(program("mosquitto"))
        self._folder.mkdir(parents=True)
        self._command = [*node.inside, program("mosquitto"), "-c", str(self._folder / "brownout.conf")]

    async def restart_if_changed(self) -> None:
        """Does what the setup script leaves out when it is given a ROOT."""
        files = [path.read_bytes() for path in sorted(self._folder.glob("brownout.*"))]
        if files != self._loaded_files:
            self._loaded_files = files
            self.kill()
            if files:
                self.port = int(re.findall(rb"^listener (\d+)$", b"\n".join(files), re.MULTILINE)[0])
                await self.start()
                self._watch_configuration()

    def _watch_configuration(self) -> None:
        """Ends the broker when its files have been removed, which is when the script would stop the service."""
        if (self._folder / "brownout.conf").exists():
            asyncio.get_running_loop().call_later(0.1, self._watch_configuration)
        elif self._loaded_files:
            self._loaded_files = []
            self.kill()


class BareBench(Bench):
    stand_in_tools = (*Bench.stand_in_tools, "apt", "udevadm")

    def __init__(self, settings: Settings) -> None:
        super().__init__(settings)
        self._folder = self.gateway_folder(next(iter(settings.gateways)))
        self._installed_packages: dict[str, set[str]] = defaultdict(set)  # by machine
        self._pi_brokers: dict[str, InstalledBroker] = {}
        self._micropython = ""
        chips = [board for board in settings.boards if board not in settings.computers]
        self._outlets = {board: _outlet_at(index, board) for index, board in enumerate(chips)}
        pi_folders = map(self.gateway_folder, settings.computers)
        for folder in (self._folder, *pi_folders, self.root / "home", self.paths.flash):  # left by an earlier bench
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir(parents=True)
        (self._folder / "serial" / "by-path").mkdir(parents=True)
        self.sshd_prefix = ("sh", "-c", OWN_DEV_SCRIPT, str(self._folder))

    def _assign_outlets(self, gateway: str) -> list[Outlet]:
        for outlet in self._outlets.values():
            outlet.honest = outlet.board != self.settings.liar
        return list(self._outlets.values())

    def _usb_device(self, board: str) -> str:
        return f"{self._outlets[board].device}.{self._outlets[board].number}"

    def serial_port_path(self, board: str) -> str:
        if board in self.settings.computers:
            return "ssh"
        name = f"platform-xhci-hcd.0-usb-0:{self._usb_device(board).partition('-')[2]}:1.0-port0"
        return str(self._folder / "serial" / "by-path" / name)

    def _create_certificates(self) -> None:
        """`brownout rig setup` makes them."""

    async def _start_broker(self, progress: Callable[[str], None]) -> None:
        self.broker = InstalledBroker(
            self.broker_gateway, self._folder / "root", BoundedLog(self.paths.log / "broker.log")
        )

    async def _start_computer(self, name: str, micropython: str) -> None:
        await super()._start_computer(name, micropython)
        self._micropython, folder = micropython, self.gateway_folder(name)
        (folder / "bin" / "micropython").unlink()
        install_script(Path(__file__).with_name("tool.pl"), folder / "bin" / "apt", program("perl"))
        if not self.settings.sudo_password:
            _write_script(folder / "bin" / "sudo", SUDO_SCRIPT)
        (folder / "root" / "usr" / "bin").mkdir(parents=True)  # where a setup script looks, given its ROOT
        _write_script(folder / "root" / "usr" / "bin" / "apt-get", f'exec {shlex.quote(str(folder))}/bin/apt "$@"')
        log = BoundedLog(self.paths.log / f"{name}-broker.log")
        self._pi_brokers[name] = InstalledBroker(self.network.boards[name], folder / "root", log)

    def check_children(self) -> None:
        super().check_children()
        for broker in self._pi_brokers.values():
            broker.check()

    async def stop(self) -> None:
        for broker in self._pi_brokers.values():
            broker.close()
        await super().stop()

    def _write_files_for_host(self) -> None:
        """Writes a home with SSH keys and names for the Pis, and `env`, which makes a shell use it."""
        home = self.root / "home"
        for folder in (home / ".ssh", home / "bin"):
            folder.mkdir()
        shutil.copy(self.root / "user_key", home / ".ssh" / "id_ed25519")
        shutil.copy(self.root / "known_hosts", home / ".ssh" / "known_hosts")
        aliases = [
            f"Host pi{number}\n    HostName {self.network.boards[board].address}\n"
            f"    User {self.computers[board].user_name}\n"
            for number, board in enumerate(self.settings.computers, 1)
        ]
        (home / ".ssh" / "config").write_text("".join(aliases), encoding="utf-8")
        # OpenSSH ignores $HOME.
        options = (
            '-F "$HOME/.ssh/config" -i "$HOME/.ssh/id_ed25519" -o UserKnownHostsFile=\\""$HOME/.ssh/known_hosts"\\"'
        )
        _write_script(home / "bin" / "ssh", f'exec {program("ssh")} {options} "$@"')
        _write_script(self._folder / "bin" / "sudo", SUDO_SCRIPT)
        quoted_home, programs = shlex.quote(str(home)), shlex.quote(f"{home}/bin:{Path(sys.executable).parent}")
        (self.root / "env").write_text(
            f'export HOME={quoted_home} PI=root@{self.broker_gateway.address} PATH={programs}:"$PATH"\ncd\n',
            encoding="utf-8",
        )

    def to_document(self) -> dict[str, Any]:
        return super().to_document() | {"rig": None, "env": str(self.root / "env")}

    async def _run_stand_in_tool(self, gateway: str, tool: str, args: Sequence[str]) -> ToolReply:
        packages = self._installed_packages[gateway]
        if tool == "apt":
            return self._install_packages(gateway, args)
        if tool == "udevadm":
            return self._describe_serial_port(args)
        if tool == "uhubctl" and tool not in packages:
            return ToolReply(127, stderr="uhubctl: not found\n")
        if tool == "systemctl" and "--user" not in args:
            if missing := {"mosquitto", "polkitd"} - packages:
                return ToolReply(5, stderr=f"this needs the package {min(missing)}\n")
            if gateway in self._pi_brokers:
                await self._pi_brokers[gateway].restart_if_changed()
                code, text = await unit(self._pi_brokers[gateway], args, self.broker_start_times_s)
                return ToolReply(code, text) if code in (0, EXIT_NOT_RUNNING) else ToolReply(code, stderr=text)
            assert isinstance(self.broker, InstalledBroker)
            await self.broker.restart_if_changed()
        return await super()._run_stand_in_tool(gateway, tool, args)

    def _install_packages(self, machine: str, args: Sequence[str]) -> ToolReply:
        verb, *names = [argument for argument in args if argument not in ("-y", "-q")] or [""]
        if verb not in ("update", "install", "purge"):
            raise CommandError("allowed: update, install PACKAGE..., purge PACKAGE...")
        if verb == "purge":
            self._installed_packages[machine] -= set(names)
            if "micropython" in names and machine in self.computers:
                (self.gateway_folder(machine) / "bin" / "micropython").unlink(missing_ok=True)
            return ToolReply()
        if unknown := [name for name in names if name not in PACKAGES]:
            return ToolReply(100, stderr=f"E: Unable to locate package {unknown[0]}\n")
        if "micropython" in set(names) - self._installed_packages[machine] and machine in self.computers:
            (self.gateway_folder(machine) / "bin" / "micropython").symlink_to(self._micropython)
        self._installed_packages[machine].update(names)
        return ToolReply(stdout="".join(f"Setting up {name} ...\n" for name in names))

    def _describe_serial_port(self, args: Sequence[str]) -> ToolReply:
        """Answers as for CP2102 adapters, which all have the serial number 0001."""
        for number, board in enumerate(self._outlets):
            port = f"/dev/serial/by-path/{Path(self.serial_port_path(board)).name}"
            if list(args) == ["info", "--query=property", f"--name={port}"] and self._is_on_usb_bus(board):
                device = self._usb_device(board)
                hubs = "/".join(device.rsplit(".", depth)[0] for depth in range(device.count("."), -1, -1))
                return ToolReply(
                    stdout=f"DEVPATH=/devices/platform/xhci-hcd.0/usb{device[0]}/{hubs}/{device}:1.0/ttyUSB{number}/tty/ttyUSB{number}\n"
                    "ID_SERIAL=Silicon_Labs_CP2102_USB_to_UART_Bridge_Controller_0001\nID_USB_INTERFACE_NUM=00\n"
                )
        return ToolReply(1, stderr="Unknown device: No such device\n")


def _outlet_at(index: int, board: str) -> Outlet:
    depth, port = divmod(index, CHAIN_PORT - 1)
    hub = HUB + f".{CHAIN_PORT}" * depth
    return Outlet(hub, port + 1, board, halves=usb3_hub_halves(hub))


def _write_script(path: Path, line: str) -> None:
    path.write_text(f"#!/bin/sh\n{line}\n", encoding="utf-8")
    path.chmod(0o700)
