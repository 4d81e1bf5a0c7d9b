"""What a testbed needs from the machines on which servers run. namespaces.py and pis.py implement it."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any, Protocol

from ...contracts import Gateway, PowerState
from ...errors import run_all_collecting_errors
from .board import ServerBoard
from .campaign import ServerTable


def run_for_each(action: Callable[[str], object], boards: Collection[str]) -> None:
    """Acts on all these boards at the same time. Raises one RigError with all failures."""
    with ThreadPoolExecutor(max(1, len(boards))) as pool:
        run_all_collecting_errors([pool.submit(action, board).result for board in boards])


class PowerSwitches(Protocol):
    """The part of contracts.Power that machines have."""

    def off(self, boards: Sequence[str]) -> None: ...

    def on(self, boards: Sequence[str]) -> None: ...

    def state(self, boards: Sequence[str]) -> dict[str, PowerState]: ...


@dataclass(frozen=True)
class PacketFilter:
    """Where a board drops the packets of a link fault, and which it spares.

    devices: it drops every frame that arrives there. Without any, it drops only IP packets, wherever they arrive.
    ssh_port, ssh_client: of the host's connection, if that leads through another board.
    limit: what gets past a link fault, and why; empty if nothing does.
    """

    devices: tuple[str, ...] = ()
    ssh_port: int | None = None
    ssh_client: str = ""
    limit: str = ""


class Machine(Protocol):
    """One board, as far as its network and its files are concerned."""

    address: str
    hardware_addresses: Sequence[str]
    folder: str  # for the server's data; empty when the run begins
    packet_filter: PacketFilter

    @property
    def gateway(self) -> Gateway:
        """Runs its commands."""

    @property
    def nft_prefix(self) -> Sequence[str]:
        """The words before `nft` that let it change this board's rules."""

    def install(self, server: ServerTable) -> list[str]:
        """Puts the server's files in place. Returns the words of the command that starts it there."""


class Machines(Protocol):
    """All boards of a run."""

    client_prefix: Sequence[str]  # the words before a command that let it reach the boards
    leftovers: str  # what could not be removed at the end of the run, as a sentence; usually empty
    lease_s: float  # a link fault ends by itself if the host has not renewed it for so long

    @property
    def machines(self) -> Mapping[str, Machine]: ...

    @property
    def power(self) -> PowerSwitches: ...

    def open(self, stack: ExitStack, boards: Mapping[str, ServerBoard]) -> None:
        """Reaches the machines, and leaves to `stack` whatever has to be undone. Raises RigError."""

    def start(self) -> None:
        """Starts the agents. From now on each board follows its own, also after a boot."""

    def heal(self, lost_boards: frozenset[str]) -> list[str]:
        """Switches on what is off, without waiting for `lost_boards`. Returns a sentence for each change."""

    def check(self) -> None:
        """Raises RigError if a board could not be started."""

    def find_switch_window_ns(self, board: str) -> tuple[int, int] | None:
        """From when until when the board's power was last being switched, by the monotonic clock."""

    def facts(self, start_s: float) -> dict[str, Any]:
        """Entries for the manifest. start_s: how long the servers took from their start until they answered."""

    def last_facts(self) -> dict[str, Any]:
        """Entries for the manifest that are known only at the end of the run."""

    def unreachable_gateways(self) -> dict[str, int]:
        """Gateway -> when it was last heard from, by the monotonic clock."""
