"""What faults need from a testbed, whether its boards are real, virtual or simulated.

A fault acts through the switches, and is proven by an independent observation. This file holds only types.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Any, Protocol

from ...config.rig.file import Rig
from ...config.rig.sites import Sites
from ...contracts import Broker, Cable, Conditions, Link, Pauses, Power, PowerSwitch, Storage, Supply, Support, Uptimes
from ...hardware.transport.telemetry import Telemetry
from ...history.types import Crash, InfrastructureFailure, ObservedChange
from ...util.clock import Clock
from ..cluster_state import ClusterState
from ..saved_state import StateClient


class ObservedBoards(Protocol):
    """Running boards and their surroundings, as the host sees them."""

    clock: Clock
    names: tuple[str, ...]  # the boards that take part
    rig: Rig

    @property
    def cluster_state(self) -> ClusterState: ...

    @property
    def telemetry(self) -> Telemetry: ...

    @property
    def crashes(self) -> Sequence[Crash]:
        """The errors that have ended a board's firmware during this run."""

    def now_ns(self) -> int:
        """Nanoseconds since the run began."""

    def has_port(self, board: str) -> bool:
        """Whether the board's serial port is there."""

    def unreachable_gateways(self) -> dict[str, int]:
        """Gateway -> when it was last heard from, for those that are out of reach now."""

    def host_failures(self) -> list[InfrastructureFailure]:
        """The failures of host, broker and recorder so far. One that still lasts ends now."""

    def describe_surroundings(self) -> dict[str, Any]:
        """Entries for the manifest that tell of all delays and failures of host and lab so far."""


class OpenJournal(Protocol):
    """The journal region of a board that has been stopped. See contracts.Conditions for `flip`."""

    def read_headers(self) -> list[bytes]: ...

    def flip(self, bits: Sequence[tuple[int, int]]) -> list[tuple[int, int]]: ...

    def wipe(self) -> None: ...


class FaultTestbed(ObservedBoards, Protocol):
    """Running boards, with the switches that every testbed has, and ways to observe what a switch has done."""

    poll_interval_s: float  # how often an active fault is checked; infinite if it cannot end by itself
    may_store_nothing: bool  # the boards run users' own firmware, which may write nothing for hours

    @property
    def may_send_nothing(self) -> bool:
        """Whether the boards run a program, which need not talk to other boards."""

    @property
    def power(self) -> PowerSwitch: ...

    @property
    def link(self) -> Link: ...

    @property
    def groups(self) -> FaultGroups: ...

    def support(self, kind: str) -> Support: ...

    def wait_for_silence(self, board: str, for_s: float, timeout_s: float) -> bool:
        """Waits up to `timeout_s` for the board's console to be silent for `for_s`."""

    def narrow_change(self, change: ObservedChange) -> ObservedChange | None:
        """Narrows the interval of a command by what was seen meanwhile. None if this rig's changes take no time."""


@dataclass(frozen=True)
class FaultGroups:
    """What a testbed offers for each further group of faults. None: it cannot do them."""

    brokers: BrokerGroup | None = None
    hardware: HardwareGroup | None = None
    firmware: FirmwareGroup | None = None
    journals: JournalGroup | None = None
    devices: DeviceGroup | None = None
    world: WorldGroup | None = None
    supply: Supply | None = None
    pauses: Pauses | None = None
    uptimes: Uptimes | None = None
    conditions: Conditions | None = None


class BrokerGroup(Protocol):
    """Boards that talk through a broker, or through one at each site."""

    @property
    def sites(self) -> Sites | None: ...

    @property
    def broker(self) -> Broker:
        """The broker; a SiteBrokers if the testbed has sites."""

    def wait_for_broker(self, *, answers: bool, within_s: float) -> bool: ...

    def wait_for_site_broker(self, site: str, *, answers: bool, timeout_s: float) -> bool: ...

    def is_uplink_answering(self, board: str, site: str) -> bool: ...

    def probe_bridge(self, source: str, target: str, timeout_s: float) -> bool:
        """Whether a message published at one site's broker arrives at the other's."""

    def monitor_traffic(
        self, boards: Sequence[str], on_message: Callable[[str], None]
    ) -> AbstractContextManager[Callable[[], bool]]:
        """Calls on_message(board) whenever one of these boards sends a message to another.

        The context yields a function that returns whether the host is connected to a broker, and so could hear them.
        """


class HardwareGroup(Protocol):
    """Boards with a cable and a flash chip, which may lose power by themselves."""

    @property
    def power(self) -> Power: ...

    @property
    def cable(self) -> Cable: ...

    def wait_for_port_loss(self, board: str, timeout_s: float) -> bool: ...

    def wait_for_power(self, board: str, *, on: bool, within_s: float) -> bool: ...


class FirmwareGroup(Protocol):
    """Boards with Brownout's firmware. commands.py describes the first five methods."""

    def set_behaviour(self, board: str, behaviour: int, victims: Sequence[str]) -> None: ...

    def announce_start(self, board: str) -> None: ...

    def request_state_page(self, board: str, copy: int, page: int) -> None: ...

    def request_hand_over(self, board: str) -> None: ...

    def arm_trap(self, board: str, parameters: Mapping[str, Any]) -> None: ...

    def prepare_upgrade(self, boards: Sequence[str]) -> Callable[[], None]:
        """Builds the next release, and returns a function that flashes it."""

    def reconnect(self, boards: Sequence[str]) -> None:
        """Reopens the serial ports of boards that have power again."""

    def create_state_client(self) -> AbstractContextManager[StateClient]:
        """Opens a client that saves and restores boards' states."""

    @property
    def storage(self) -> Storage: ...


class JournalGroup(Protocol):
    """Real boards, whose flash is reached through their prompts."""

    def open_journal(self, board: str) -> AbstractContextManager[OpenJournal]:
        """Stops a board at its prompt. It is not listened to until `resume_listening`."""

    def resume_listening(self, boards: Sequence[str]) -> None: ...


class DeviceGroup(Protocol):
    """Boards that run their users' own firmware, and reach the broker through a proxy."""

    @property
    def back_within_s(self) -> float: ...

    def publish_retained_command(self, board: str, topic: str, text: str) -> bool:
        """Returns whether the broker passed the message on. An empty text removes the command."""


class WorldGroup(Protocol):
    """The world of boards that run a MicroPython project. Their board_world.py names its settings."""

    notice_s: float  # how long a board may wait for an answer that never comes
    patience_s: float  # after this long, every check knows whether a board has come back

    def change(self, boards: Sequence[str], name: str, value: int) -> None: ...

    def read_state(self, board: str) -> dict[str, Any]:
        """The settings, the count of `requests` to web servers, and the `file` whose creation was cut."""

    def restore_fresh_flash(self, boards: Sequence[str]) -> None: ...

    def visit_silently(self, board: str, port: int, leave_after_s: float) -> bool:
        """Returns whether the visitor got a connection. leave_after_s: 0 if it stays."""

    def is_serving(self, board: str, port: int) -> bool:
        """Whether a request for a page gets any answer."""

    def record_network(self, boards: Sequence[str], reason: str, *, is_there: bool) -> None:
        """Records that the boards lack a part of their network, or have it again."""


class DeviceBroker(Broker, Protocol):
    """The broker of boards that run their users' own firmware. `start` ends these faults too.

    Its state also has `boards_find`, what their ports do when a client connects, and `refused_logins`: board -> count,
    or None while logins are accepted; and `connected`, the boards that are logged in.
    """

    def switch_off(self) -> None: ...

    def refuse_logins(self, reason: str) -> None: ...

    def drop_connections(self, *, in_order: bool = False) -> None: ...


class SiteBrokers(Broker, Protocol):
    """The brokers of a testbed whose boards are at several sites."""

    def kill(self, site: str | None = None) -> None: ...

    def stall(self, site: str | None = None) -> None: ...

    def start(self, site: str | None = None) -> None: ...

    def state(self, site: str | None = None) -> dict[str, Any]: ...

    def cut_bridge(self, between: Sequence[str]) -> None: ...

    def restore_bridge(self, between: Sequence[str]) -> None: ...

    def is_bridge_up(self, between: Sequence[str]) -> bool: ...

    def cut_uplinks(self, site: str, boards: Sequence[str]) -> None:
        """Cuts these boards off from that site's broker."""

    def restore_uplinks(self, site: str, boards: Sequence[str]) -> None: ...

    def connected_boards(self, site: str, boards: Sequence[str]) -> list[str]:
        """Returns those of these boards that can reach that site's broker."""
