"""The networks of a bench: a namespace for each gateway and each board, joined by veth pairs. Root only.

The host and the gateways share one bridge. Each gateway has another bridge for its boards, so that all their traffic
passes through its nftables. Everything created here has the bench's prefix in its name, and is removed by that prefix.
Must not know what runs in a namespace, though it can kill those processes.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import signal
import sys
import zlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from ..process import LabError, carry_out

WITHIN_S = 20.0
LOCK = Path("/run/brownout-bench.lock")
NETWORKS = range(64, 128)  # the x in 10.x.0.0/16
# Names this interpreter, since sudo's PATH does not include the virtual environment.
ROOT_ADVICE = f"a bench needs network namespaces: run it as root (`sudo {sys.executable} -m brownout lab up --bench`)"


def run(*words: str, check: bool = True) -> str:
    """Runs an `ip` command, or another one, and returns its output."""
    result = carry_out(words, WITHIN_S)
    if check and result.returncode:
        said = (result.stderr or result.stdout).strip()
        raise LabError(f"{' '.join(words)}: {said or result.returncode}; {ROOT_ADVICE}")
    return result.stdout


def inside(namespace: str) -> tuple[str, ...]:
    """Returns the prefix that makes a command run in that namespace."""
    return ("ip", "netns", "exec", namespace)


def hardware_address(*numbers: int) -> str:
    """A MAC address that survives reboots, like a real one, since other machines cache it for a while."""
    return ":".join(f"{byte:02x}" for byte in (0x02, 0xB0, *numbers, 0))


@dataclass(frozen=True)
class Node:
    """One namespace: a gateway, with the address that the host uses, or a board, with the one its gateway uses."""

    name: str
    namespace: str
    address: str
    gateway: str = ""
    device: str = ""  # the gateway's interface that leads only to this board
    station: str = ""  # a board's MAC address
    variables: tuple[str, ...] = ()  # NAME=VALUE, for every process on this node
    router: str = ""  # for a board: its gateway's address on the boards' network

    @property
    def inside(self) -> tuple[str, ...]:
        """The prefix that makes a command run on this node."""
        return (*inside(self.namespace), "env", *self.variables) if self.variables else inside(self.namespace)


class Network:
    """The networks of one bench. Call `make`, then `remove`, which also cleans up after an earlier bench.

    gateways: name -> its boards. variables: gateway name -> the environment of its processes.
    """

    def __init__(
        self,
        directory: Path,
        gateways: dict[str, tuple[str, ...]],
        variables: Mapping[str, tuple[str, ...]] | None = None,
    ) -> None:
        self.prefix = f"bo{zlib.crc32(str(directory).encode()) & 0xFFFF:04x}"
        self.bridge = f"{self.prefix}br"
        self._layout = gateways
        self._variables = dict(variables or {})
        self.number = 0
        self.gateways: dict[str, Node] = {}
        self.boards: dict[str, Node] = {}

    def make(self) -> None:
        """Creates the networks, under a lock so that two benches cannot choose the same addresses."""
        with LOCK.open("w", encoding="utf-8") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            self._make()

    def _make(self) -> None:
        self.remove()
        self.number = self._free_network()
        base = f"10.{self.number}"
        run("ip", "link", "add", self.bridge, "type", "bridge")
        run("ip", "address", "add", f"{base}.0.254/24", "dev", self.bridge)
        run("ip", "link", "set", self.bridge, "up")
        for index, name in enumerate(self._layout, 1):
            self._make_gateway(index, name, base)
        for index, node in enumerate(self.gateways.values(), 1):
            run("ip", "route", "add", f"{base}.{index}.0/24", "via", node.address)
            self._add_routes(node)

    def _add_routes(self, node: Node) -> None:
        """Adds routes from a gateway to the boards of the other gateways."""
        for index, peer in enumerate(self.gateways.values(), 1):
            if peer is not node:
                route = f"10.{self.number}.{index}.0/24"
                run("ip", "-n", node.namespace, "route", "add", route, "via", peer.address)

    def _make_gateway(self, index: int, name: str, base: str) -> None:
        node = Node(name, f"{self.prefix}-g-{name}", f"{base}.0.{index}", variables=self._variables.get(name, ()))
        self.gateways[name] = node
        run("ip", "netns", "add", node.namespace)
        outside = f"{self.prefix}g{index}"
        address = hardware_address(self.number, index, 1)
        peer = ("peer", "name", "lan0", "address", address, "netns", node.namespace)
        run("ip", "link", "add", outside, "type", "veth", *peer)
        run("ip", "link", "set", outside, "master", self.bridge, "up")
        bridge = ("boards0", "address", hardware_address(self.number, index, 2), "type", "bridge")
        run("ip", "-n", node.namespace, "link", "add", *bridge)
        _set_up(node, lan0=f"{node.address}/24", boards0=f"{base}.{index}.254/24")
        run(*inside(node.namespace), "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
        for number, board in enumerate(self._layout[name], 1):
            self._make_board(board, number, node, f"{base}.{index}")

    def _make_board(self, board: str, number: int, gateway: Node, base: str) -> None:
        station = hardware_address(self.number, 128 + list(self._layout).index(gateway.name), number)
        node = Node(
            board,
            f"{self.prefix}-b-{board}",
            f"{base}.{number}",
            gateway.name,
            f"b{number}",
            station,
            router=f"{base}.254",
        )
        if board not in self.boards:
            run("ip", "netns", "add", node.namespace)
        self.boards[board] = node
        peer = ("peer", "name", "eth0", "address", node.station, "netns", node.namespace)
        run("ip", "-n", gateway.namespace, "link", "add", node.device, "type", "veth", *peer)
        run("ip", "-n", gateway.namespace, "link", "set", node.device, "master", "boards0", "up")
        _set_up(node, eth0=f"{node.address}/24")
        run("ip", "-n", node.namespace, "route", "add", "default", "via", node.router)

    @staticmethod
    def _free_network() -> int:
        """A 10.x.0.0/16 that nothing on this machine uses."""
        taken = run("ip", "-o", "-4", "address") + run("ip", "-o", "-4", "route")
        for number in NETWORKS:
            if f" 10.{number}." not in taken and f"\n10.{number}." not in taken:
                return number
        raise LabError("no free network 10.64.0.0/16 to 10.127.0.0/16: end another bench (`brownout lab down`)")

    def remove(self) -> None:
        """Removes every namespace and link with this bench's prefix.

        A deleted namespace lingers while one of its connections waits for a board that lost power; its links must not.
        """
        for name in namespaces():
            if name.startswith(f"{self.prefix}-"):
                run("ip", "netns", "delete", name, check=False)
        for link in json.loads(run("ip", "-j", "link") or "[]"):
            if link["ifname"].startswith(self.prefix):
                with contextlib.suppress(LabError):  # it disappeared with its namespace
                    run("ip", "link", "delete", link["ifname"])

    def link(self, board: str, up: bool) -> None:
        """Sets the gateway's end of a board's link up or down."""
        node = self.boards[board]
        namespace = self.gateways[node.gateway].namespace
        run("ip", "-n", namespace, "link", "set", node.device, "up" if up else "down")

    def remove_gateway(self, name: str) -> None:
        """Deletes a gateway's namespace and all its settings, after its processes have ended."""
        node = self.gateways[name]
        for number, _board in enumerate(self._layout[name], 1):  # they would disappear anyway, but later
            run("ip", "-n", node.namespace, "link", "delete", f"b{number}")
        run("ip", "-n", node.namespace, "link", "delete", "lan0")
        run("ip", "netns", "delete", node.namespace)

    def restore_gateway(self, name: str) -> None:
        """Recreates a gateway with a fresh network, and reconnects its boards."""
        self._make_gateway(list(self._layout).index(name) + 1, name, f"10.{self.number}")
        self._add_routes(self.gateways[name])


def _set_up(node: Node, **devices: str) -> None:
    """Assigns addresses to a node's interfaces and brings them up."""
    ip = ("ip", "-n", node.namespace)
    run(*ip, "link", "set", "lo", "up")
    for device, address in devices.items():
        run(*ip, "address", "add", address, "dev", device)
        run(*ip, "link", "set", device, "up")


def namespaces() -> Sequence[str]:
    text = run("ip", "-j", "netns", "list", check=False)
    return [entry["name"] for entry in json.loads(text or "[]")]


def processes(namespace: str) -> list[int]:
    """Returns the IDs of all processes in a namespace."""
    if not Path(f"/run/netns/{namespace}").exists():
        return []
    return [int(word) for word in run("ip", "netns", "pids", namespace).split()]


def tell(process: int, number: signal.Signals) -> None:
    """Sends a signal to a process, which may have ended since it was listed."""
    with contextlib.suppress(ProcessLookupError):
        os.kill(process, number)


def end_all(node: Node, but: Collection[int | None] = ()) -> None:
    """Kills the processes on a node, such as sshd sessions and their commands, except those in `but`."""
    for process in processes(node.namespace):
        if process not in but:
            tell(process, signal.SIGKILL)
