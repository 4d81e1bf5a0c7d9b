"""A bench board that is a computer: a namespace with a real sshd, a stand-in for systemd's user manager, and power.

Its software is installed over SSH, as on a Raspberry Pi. A power cut takes its network down first, so that no peer sees
connections close, and then kills all its processes. Must not know what a board is: the host installs that unit.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable
from pathlib import Path

from brownout.labs.components.process import BoundedLog
from brownout.labs.desk.discover import PI_MAC_PREFIXES

from ..directory import install_script
from .namespaces import Node, kill_node_processes, run
from .ordinary_user import NAME, OrdinaryUser
from .servers import GatewaySshd, program
from .units import Units


class Computer:
    """All methods run in the event loop thread of the bench's daemon. folder: the computer's disk.

    sudo_password: if given, the ordinary user `pi` logs in instead of `user`.
    """

    def __init__(
        self,
        node: Node,
        folder: Path,
        user: str,
        user_key: Path,
        micropython: str,
        log: Path,
        sudo_password: str | None = None,
    ) -> None:
        self.node = node
        self.on = False
        self.boot_s = 0.0  # from power until it answers
        self.on_power: Callable[[bool], None] = lambda _has_power: None
        self._runtime_folder = folder / "run"
        tools_folder = folder / "bin"
        tools_folder.mkdir(parents=True, exist_ok=True)
        install_script(Path(__file__).with_name("tool.pl"), tools_folder / "systemctl", program("perl"))
        (tools_folder / "micropython").unlink(missing_ok=True)
        (tools_folder / "micropython").symlink_to(micropython)
        self.ordinary_user = OrdinaryUser(node, folder, sudo_password) if sudo_password else None
        self.user_name = NAME if self.ordinary_user else user
        sshd_prefix = self.ordinary_user.sshd_prefix if self.ordinary_user else ()
        self.sshd = GatewaySshd(
            node, folder, self.user_name, user_key, BoundedLog(log / f"{node.name}.log"), sshd_prefix
        )
        self.known_host = self.sshd.make_files()
        units_folder = folder / "home" / ".config" / "systemd" / "user"
        self.units = Units(node, units_folder, BoundedLog(log / f"{node.name}-units.log"), self._runtime_folder)
        if self.ordinary_user:  # Brownout's units have NoNewPrivileges=yes
            self.units.prefix = (*self.ordinary_user.prefix, "setpriv", "--no-new-privs")
        self._boot_task: asyncio.Task[None] | None = None
        mac_address = PI_MAC_PREFIXES[0] + "".join(f":{int(byte):02x}" for byte in node.address.split(".")[1:])
        run("ip", "-n", node.namespace, "link", "set", "eth0", "address", mac_address)

    def power_on(self, _cause: str = "power on") -> None:
        if self.on:
            return
        self.on = True
        self.on_power(True)
        self._boot_task = asyncio.get_running_loop().create_task(self._boot(self.boot_s))

    async def _boot(self, boot_s: float) -> None:
        await asyncio.sleep(boot_s)
        shutil.rmtree(self._runtime_folder, ignore_errors=True)
        self._runtime_folder.mkdir(mode=0o700)
        run("ip", "-n", self.node.namespace, "link", "set", "eth0", "up")
        run("ip", "-n", self.node.namespace, "route", "replace", "default", "via", self.node.router)
        self.sshd.start()
        await self.units.boot()

    def power_off(self) -> None:
        if not self.on:
            return
        self.on = False
        if self.ordinary_user:
            self.ordinary_user.has_typed_password = False
        if self._boot_task is not None:
            self._boot_task.cancel()
        run("ip", "-n", self.node.namespace, "link", "set", "eth0", "down")
        self.on_power(False)
        self.sshd.stop()
        self.units.stop()
        kill_node_processes(self.node)

    def check(self) -> None:
        """Called when child processes have ended."""
        self.sshd.check()
        self.units.check()
