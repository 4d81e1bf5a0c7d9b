"""Virtual boards for servers. Each is a machine: it has its own network, processes, shared memory, name and disk.

A further network namespace, the hub, holds the bridge between them and the clients. No namespace has a way out, or a
name: each lasts as long as a process that ends with its pipe from the host. So nothing is left, however the host ends.
Unless the host is root, all of them lie in a user namespace, and have plain folders in place of disks. A power cut
removes the board's cable, makes its disk forget what was not synced, and kills its processes.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from ...contracts import PowerState
from ...errors import RigError
from ...hardware.gateway.connection import LocalGateway
from ...labs.lab import wait_until
from .board import ServerBoard
from .campaign import ServerTable
from .links import fit_to_kernel
from .machines import PacketFilter, run_for_each
from .manifest_keys import HOST_FILES_KEY, KEPT_CACHE_KEY, UNSYNCED_FILES_KEY, UNWATCHED_KEY
from .start_command import place_files
from .virtual_calls import UNSYNCED, UNWATCHED, WROTE
from .virtual_files import (
    create_disk,
    explain_missing_disks,
    find_writable_folders,
    read_file_uses,
    share_folder,
    write_name_files,
)

BOOT_FILE = Path(__file__).with_name("virtual_boot.py")
OWN_NAMESPACES = ("unshare", "--net", "--ipc", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc")
NETWORK = "10.99.0"
HUB_ADDRESS = f"{NETWORK}.254"
PACKAGE_BY_TOOL = {
    "unshare": "util-linux",
    "nsenter": "util-linux",
    "mount": "mount",
    "ip": "iproute2",
    "nft": "nftables",
}
PROCESS_TIMEOUT_S = 20.0
POLL_INTERVAL_S = 0.005
USER_NAMESPACE_ADVICE = (
    "servers on virtual boards need root, or user namespaces. Debian allows those with `sudo sysctl"
    " kernel.unprivileged_userns_clone=1 user.max_user_namespaces=10000`, Ubuntu with `sudo sysctl"
    " kernel.apparmor_restrict_unprivileged_userns=0`, and a container if it is started with --privileged"
)


def require_tools() -> None:
    path = f"{os.environ.get('PATH', '')}:/usr/local/sbin:/usr/sbin:/sbin"
    if missing := [tool for tool in PACKAGE_BY_TOOL if shutil.which(tool, path=path) is None]:
        packages = " ".join(dict.fromkeys(PACKAGE_BY_TOOL[tool] for tool in missing))
        raise RigError(f"servers on virtual boards need {', '.join(missing)}; try: sudo apt install {packages}")


def enter_network_of(pid: int) -> list[str]:
    """The words before a command that run it in the network of this process."""
    user = ["--user", "--preserve-credentials"] if os.geteuid() else []
    return ["nsenter", "--target", str(pid), *user, "--net"]


class PipedProcess:
    """A process that ends when its standard input does. Ctrl-C at the terminal does not reach it."""

    def __init__(self, argv: Sequence[str]) -> None:
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(argv, stdin=pipe, stdout=pipe, stderr=pipe, bufsize=0, start_new_session=True)

    def receive(self) -> bytes:
        assert self.process.stdout is not None
        return self.process.stdout.read(1 << 16)

    def send(self, data: bytes) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(data)

    def read_errors(self) -> str:
        """Waits for its end."""
        assert self.process.stderr is not None
        return " ".join(self.process.stderr.read().decode(errors="replace").split())[-300:]

    def end(self) -> None:
        assert self.process.stdin is not None
        self.process.stdin.close()
        try:
            self.process.wait(PROCESS_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self.process.kill()

    def close(self) -> None:
        self.end()
        self.process.__exit__(None, None, None)


class VirtualMachine:
    """Implements machines.Machine. number: counts from 1."""

    def __init__(self, board: ServerBoard, number: int, lab: Namespaces) -> None:
        self.address = f"{NETWORK}.{number}"
        # It is the same at each boot, since the other boards remember it for a while.
        self.hardware_addresses: Sequence[str] = [f"02:b0:00:00:00:{number:02x}"]
        self.packet_filter = lab.packet_filter
        self.folder = str(lab.directory / board.name)
        self.gateway = LocalGateway(board.name)
        self.error: RigError | None = None
        self.is_on = False
        self.power_on_count = 0
        self._board, self._number, self._hub, self._lab = board, number, lab.hub_prefix, lab
        self._disk = "" if lab.why_no_disks else f"{self.folder}.ext4"
        self._shared_folders = [str(lab.directory), sys.prefix]
        self._agent: PipedProcess
        self._follower: threading.Thread

    @property
    def nft_prefix(self) -> Sequence[str]:
        return enter_network_of(self._agent.process.pid)

    def install(self, server: ServerTable) -> list[str]:
        Path(self.folder).mkdir()
        if self._disk:
            create_disk(Path(self._disk))
        share_folder(self.folder, Path(server.folder), self._lab.writable_folders)
        self._shared_folders.append(server.folder)
        # In the user namespace everybody is root, which some servers refuse. A second one makes them the user again.
        as_user = ["unshare", f"--map-user={os.geteuid()}", f"--map-group={os.getegid()}"] if os.geteuid() else []
        paths = {word: str(Path(server.folder, word)) for word in server.files}
        return [*as_user, "env", *place_files(server.words, paths)]

    def power_on(self) -> None:
        """Returns once the server has been started."""
        if self.is_on:
            return
        boot = [sys.executable, "-IS", str(BOOT_FILE), self._board.name, self.folder, self._disk, *self._shared_folders]
        self._agent = PipedProcess([*self._hub, *OWN_NAMESPACES, *self._lab.names_prefix, *boot])
        self.is_on = True
        self.power_on_count += 1
        start_count = self._board.start_count
        self._follower = threading.Thread(target=self._follow_agent, name=f"agent of {self._board.name}", daemon=True)
        self._follower.start()
        is_in_time = wait_until(
            lambda: self._board.start_count > start_count or not self._follower.is_alive(),
            PROCESS_TIMEOUT_S,
            POLL_INTERVAL_S,
        )
        if self.error is not None:
            raise self.error
        if not is_in_time:
            reason = f"the virtual board {self._board.name} has not started within {PROCESS_TIMEOUT_S:g} s"
            raise RigError(reason, definite=False)

    def _follow_agent(self) -> None:
        try:
            self._board.follow(self._agent, self._plug_in_cable)
            if self.is_on:
                reason = self._agent.read_errors() or "it was killed"
                advice = "" if self._board.start_count else f"; {USER_NAMESPACE_ADVICE}"
                raise RigError(f"the virtual board {self._board.name} has ended: {reason}{advice}")
        except RigError as error:
            self.error = error

    def _plug_in_cable(self) -> None:
        board_end = f"eth0 address {self.hardware_addresses[0]} netns {self._agent.process.pid}"
        hub_script = f"ip link add port{self._number} master hub up type veth peer name {board_end}"
        board_script = f"ip link set lo up && ip address add {self.address}/24 dev eth0 && ip link set eth0 up"
        self.gateway.run([*self._hub, "sh", "-c", hub_script])
        self.gateway.run([*self.nft_prefix, "sh", "-c", f"{board_script} && ip route add default via {HUB_ADDRESS}"])

    def power_off(self) -> None:
        """The cable goes first, so that no peer sees its connections being closed."""
        if not self.is_on:
            return
        self.is_on = False
        with suppress(RigError):  # the board did not get as far as a cable
            self.gateway.run([*self._hub, "ip", "link", "delete", f"port{self._number}"])
        self._agent.end()
        self._follower.join(PROCESS_TIMEOUT_S)
        self._agent.close()

    @property
    def power_state(self) -> PowerState:
        return PowerState(self._board.name, self._agent.process.poll() is None, {"starts": self.power_on_count})


class Namespaces:
    """Implements machines.Machines, and is its own contracts.Power. directory: for the boards' folders."""

    leftovers = ""
    lease_s = 600.0  # the rules end with their namespaces anyway

    def __init__(self, directory: Path) -> None:
        self.directory = directory.absolute()
        self.why_no_disks = ""
        self.writable_folders: dict[str, list[str]] = {}  # of the host; only boards without disks need them
        self.packet_filter = PacketFilter()
        self.hub_prefix: Sequence[str] = ()  # the words before a command that run it in the hub
        self.names_prefix: Sequence[str] = ()  # and those that let it resolve the boards' names
        self.machines: dict[str, VirtualMachine] = {}
        self.client_prefix: Sequence[str] = ()
        self.power = self
        self._ready_s = 0.0  # when all servers had answered, by the clock that dates files

    def open(self, stack: ExitStack, boards: Mapping[str, ServerBoard]) -> None:
        user = ["--user", "--map-root-user"] if os.geteuid() else []
        hub = PipedProcess(["unshare", *user, "--net", "sh", "-c", "echo ready && exec cat"])
        stack.callback(hub.close)
        if not hub.receive():
            raise RigError(f"{hub.read_errors()}; {USER_NAMESPACE_ADVICE}")
        self.hub_prefix = enter_network_of(hub.process.pid)
        script = (
            "ip link set lo up && ip link add hub address 02:b0:00:00:00:fe up type bridge"
            f" && ip address add {HUB_ADDRESS}/24 dev hub"
        )
        try:
            LocalGateway().run([*self.hub_prefix, "sh", "-c", script])
        except RigError as error:
            raise RigError(f"{error}; {USER_NAMESPACE_ADVICE}") from error
        self.directory.mkdir(parents=True, exist_ok=True)
        self.why_no_disks = explain_missing_disks(self.directory)
        self.writable_folders = find_writable_folders() if self.why_no_disks else {}
        # The boards have no cables yet, so the hub stands in for them.
        hub_filter = fit_to_kernel(PacketFilter(("hub",)), LocalGateway(), self.hub_prefix)
        self.packet_filter = PacketFilter(("eth0",)) if hub_filter.devices else hub_filter
        for number, (name, board) in enumerate(boards.items(), 1):
            self.machines[name] = VirtualMachine(board, number, self)
            stack.callback(self.machines[name].power_off)
        addresses = {name: machine.address for name, machine in self.machines.items()}
        self.names_prefix = write_name_files(self.directory / ".etc", addresses)
        self.client_prefix = [*self.hub_prefix, "unshare", "--mount", *self.names_prefix]

    def start(self) -> None:
        self.on(list(self.machines))

    def heal(self, lost_boards: frozenset[str]) -> list[str]:
        boards = [name for name, machine in self.machines.items() if not machine.is_on]
        self.on(boards)
        return [f"power switched on: {', '.join(boards)}"] if boards else []

    def check(self) -> None:
        for machine in self.machines.values():
            if machine.error is not None:
                raise machine.error

    def find_switch_window_ns(self, board: str) -> tuple[int, int] | None:
        return None

    def facts(self, start_s: float) -> dict[str, Any]:
        self._ready_s = time.time()
        return {KEPT_CACHE_KEY: self.why_no_disks}

    def unreachable_gateways(self) -> dict[str, int]:
        return {}

    def last_facts(self) -> dict[str, Any]:
        folders = [machine.folder for machine in self.machines.values()]
        # What a server wrote only while it started, such as its settings, holds none of the clients' writes.
        unsynced = read_file_uses(folders, UNSYNCED, changed_since_s=self._ready_s)
        return {
            HOST_FILES_KEY: read_file_uses(folders, WROTE),
            UNSYNCED_FILES_KEY: [path for path, is_read in unsynced.items() if is_read],
            UNWATCHED_KEY: bool(read_file_uses(folders, UNWATCHED)),
        }

    def off(self, boards: Sequence[str]) -> None:
        run_for_each(lambda board: self.machines[board].power_off(), boards)

    def on(self, boards: Sequence[str]) -> None:
        run_for_each(lambda board: self.machines[board].power_on(), boards)

    def state(self, boards: Sequence[str]) -> dict[str, PowerState]:
        return {board: self.machines[board].power_state for board in boards}
