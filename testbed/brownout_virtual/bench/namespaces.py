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

from brownout.labs.components.process import LabError, run_program

WITHIN_S = 20.0
LOCK = Path("/run/brownout-bench.lock")
NETWORKS = range(64, 128)  # the x in 10.x.0.0/16
# Names this interpreter, since sudo's PATH does not include the virtual environment.
ROOT_ADVICE = f"a bench needs network namespaces: run it as root (`sudo {sys.executable} -m brownout lab up --bench`)"


def run(*words: str, check: bool = True) -> str:
    """Runs an `ip` command, or another one, and returns its output."""
    result = run_program(words, WITHIN_S)
    if check and result.returncode:
        output = (result.stderr or result.stdout).strip()
        raise LabError(f"{' '.join(words)}: {output or result.returncode}; {ROOT_ADVICE}")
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
    environment: tuple[str, ...] = ()  # NAME=VALUE, for every process on this node
    router: str = ""  # for a board: its gateway's address on the boards' network

    @property
    def inside(self) -> tuple[str, ...]:
        """The prefix that makes a command run on this node."""
        if not self.environment:
            return inside(self.namespace)
        # libfaketime names a semaphore after the process id, and a killed process leaves it behind. An sshd that gets
        # that id later lets nobody in. So the command has a /dev/shm of its own, which ends with it.
        script = 'mount -t tmpfs shm /dev/shm && exec env "$@"'
        return (*inside(self.namespace), "sh", "-c", script, "sh", *self.environment)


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
        self._boards_by_gateway = gateways
        self._environments = dict(variables or {})
        self.number = 0
        self.gateways: dict[str, Node] = {}
        self.boards: dict[str, Node] = {}

    def make(self) -> None:
        """Creates the networks, under a lock so that two benches cannot choose the same addresses."""
        with LOCK.open("w", encoding="utf-8") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            self._create_networks()

    def _create_networks(self) -> None:
        self.remove()
        self.number = self._find_free_network_number()
        address_prefix = f"10.{self.number}"
        run("ip", "link", "add", self.bridge, "type", "bridge")
        run("ip", "address", "add", f"{address_prefix}.0.254/24", "dev", self.bridge)
        run("ip", "link", "set", self.bridge, "up")
        for index, name in enumerate(self._boards_by_gateway, 1):
            self._create_gateway_namespace(index, name, address_prefix)
        for index, node in enumerate(self.gateways.values(), 1):
            run("ip", "route", "add", f"{address_prefix}.{index}.0/24", "via", node.address)
            self._add_routes_to_other_gateways(node)

    def _add_routes_to_other_gateways(self, node: Node) -> None:
        """Adds routes from a gateway to the boards of the other gateways."""
        for index, peer in enumerate(self.gateways.values(), 1):
            if peer is not node:
                route = f"10.{self.number}.{index}.0/24"
                run("ip", "-n", node.namespace, "route", "add", route, "via", peer.address)

    def _create_gateway_namespace(self, index: int, name: str, address_prefix: str) -> None:
        node = Node(
            name, f"{self.prefix}-g-{name}", f"{address_prefix}.0.{index}", environment=self._environments.get(name, ())
        )
        self.gateways[name] = node
        run("ip", "netns", "add", node.namespace)
        host_device = f"{self.prefix}g{index}"
        mac_address = hardware_address(self.number, index, 1)
        peer_args = ("peer", "name", "lan0", "address", mac_address, "netns", node.namespace)
        run("ip", "link", "add", host_device, "type", "veth", *peer_args)
        run("ip", "link", "set", host_device, "master", self.bridge, "up")
        bridge_args = ("boards0", "address", hardware_address(self.number, index, 2), "type", "bridge")
        run("ip", "-n", node.namespace, "link", "add", *bridge_args)
        _bring_up_interfaces(node, lan0=f"{node.address}/24", boards0=f"{address_prefix}.{index}.254/24")
        run(*inside(node.namespace), "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
        for number, board in enumerate(self._boards_by_gateway[name], 1):
            self._create_board_namespace(board, number, node, f"{address_prefix}.{index}")

    def _create_board_namespace(self, board: str, number: int, gateway: Node, address_prefix: str) -> None:
        mac_address = hardware_address(self.number, 128 + list(self._boards_by_gateway).index(gateway.name), number)
        node = Node(
            board,
            f"{self.prefix}-b-{board}",
            f"{address_prefix}.{number}",
            gateway.name,
            f"b{number}",
            mac_address,
            router=f"{address_prefix}.254",
        )
        if board not in self.boards:
            run("ip", "netns", "add", node.namespace)
        self.boards[board] = node
        peer_args = ("peer", "name", "eth0", "address", node.station, "netns", node.namespace)
        run("ip", "-n", gateway.namespace, "link", "add", node.device, "type", "veth", *peer_args)
        run("ip", "-n", gateway.namespace, "link", "set", node.device, "master", "boards0", "up")
        _bring_up_interfaces(node, eth0=f"{node.address}/24")
        run("ip", "-n", node.namespace, "route", "add", "default", "via", node.router)

    @staticmethod
    def _find_free_network_number() -> int:
        """A 10.x.0.0/16 that nothing on this machine uses."""
        used_addresses = run("ip", "-o", "-4", "address") + run("ip", "-o", "-4", "route")
        for number in NETWORKS:
            if f" 10.{number}." not in used_addresses and f"\n10.{number}." not in used_addresses:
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
        for number, _board in enumerate(self._boards_by_gateway[name], 1):  # they would disappear anyway, but later
            run("ip", "-n", node.namespace, "link", "delete", f"b{number}")
        run("ip", "-n", node.namespace, "link", "delete", "lan0")
        run("ip", "netns", "delete", node.namespace)

    def restore_gateway(self, name: str) -> None:
        """Recreates a gateway with a fresh network, and reconnects its boards."""
        self._create_gateway_namespace(list(self._boards_by_gateway).index(name) + 1, name, f"10.{self.number}")
        self._add_routes_to_other_gateways(self.gateways[name])


def _bring_up_interfaces(node: Node, **address_by_device: str) -> None:
    """Assigns addresses to a node's interfaces and brings them up."""
    ip_command = ("ip", "-n", node.namespace)
    run(*ip_command, "link", "set", "lo", "up")
    for device, address in address_by_device.items():
        run(*ip_command, "address", "add", address, "dev", device)
        run(*ip_command, "link", "set", device, "up")


def namespaces() -> Sequence[str]:
    text = run("ip", "-j", "netns", "list", check=False)
    return [entry["name"] for entry in json.loads(text or "[]")]


def processes(namespace: str) -> list[int]:
    """Returns the IDs of all processes in a namespace."""
    if not Path(f"/run/netns/{namespace}").exists():
        return []
    return [int(pid) for pid in run("ip", "netns", "pids", namespace).split()]


def tell(process: int, number: signal.Signals) -> None:
    """Sends a signal to a process, which may have ended since it was listed."""
    with contextlib.suppress(ProcessLookupError):
        os.kill(process, number)


def kill_node_processes(node: Node, spared_pids: Collection[int | None] = ()) -> None:
    """Kills the processes on a node, such as sshd sessions and their commands, except those in `spared_pids`."""
    for pid in processes(node.namespace):
        if pid not in spared_pids:
            tell(pid, signal.SIGKILL)
