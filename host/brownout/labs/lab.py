"""The interface of an open lab, and the settings with which a run starts one."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ..config.rig.file import PlannedBoard
from ..config.rig.health_checks import BoardOverrides
from ..config.rig.ledger import WearLedger
from ..config.rig.sites import Sites
from ..contracts import Progress, Switches
from ..history.path_delays import PathDelay
from ..history.types import InfrastructureFailure
from . import cluster_file

if TYPE_CHECKING:
    from ..hardware.flashing.build import FirmwareFile
    from ..hardware.transport.cables import SerialHub


def wait_until(condition: Callable[[], bool], timeout_s: float, poll_interval_s: float) -> bool:
    """Polls `condition`. Returns False if it is not true within `timeout_s`."""
    deadline_s = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() > deadline_s:
            return False
        time.sleep(poll_interval_s)
    return True


@dataclass(frozen=True)
class ForeignBoards:
    """What a lab has to know of boards that it can give no configuration."""

    identities: Mapping[str, BoardOverrides]  # by board: the client id or address by which the broker knows it
    broker_users: frozenset[str]  # the boards that cannot be judged without the broker
    certificate: str  # PEM files for TLS between the broker and the boards; empty for no TLS
    key: str
    project: Mapping[str, Any]  # what virtual boards run, as fields of LabOptions
    is_short_lived: bool  # the lab is one of many, so it is not worth an SSH server


@dataclass(frozen=True)
class LabSetup:
    """The settings of a lab that a run starts. directory: the lab's own. custom_protocols: file name -> text."""

    directory: Path
    boards: Sequence[PlannedBoard]
    seed: int
    custom_protocols: Mapping[str, str]
    sites: Sites | None
    progress: Progress
    foreign: ForeignBoards | None = None  # set if the boards' firmware is not Brownout's
    protocols: Sequence[str] = ()  # those that the boards will load

    @property
    def board_names(self) -> tuple[str, ...]:
        return tuple(board.name for board in self.boards)

    @property
    def serial_only_boards(self) -> tuple[str, ...]:
        """The boards that run without a network."""
        return tuple(board.name for board in self.boards if board.mesh == "serial")

    def write_custom_protocols(self) -> tuple[Path, ...]:
        """Writes the user's protocols beside the lab, so that the link proxy can parse their messages."""
        folder = self.directory.parent / "own"
        if self.custom_protocols:
            folder.mkdir(exist_ok=True)
        for name, text in self.custom_protocols.items():
            (folder / name).write_text(text, encoding="utf-8")
        return tuple(folder / name for name in self.custom_protocols)


class Lab:
    """The ports, broker and switches of a running rig. These are the defaults; each kind of lab overrides some."""

    is_remote = False  # its gateways are other machines: they may be down for a while, and hold faults that others set
    ports_appear_late = False  # a board's serial port appears some time after its power
    restores_power_on_failure = False  # if a run fails to start, its boards must be switched on again
    was_already_running = False  # it was running before this process, so an earlier user may have left faults in it
    directory: Path
    ledger: WearLedger | None = None  # the wear of its boards; None if nothing wears out

    @property
    def cluster_path(self) -> Path:
        """The record of the cluster that the boards are flashed for outside a run. It lasts as long as they do."""
        if self.ledger is not None:  # real boards
            return cluster_file.path_beside_rig(self.ledger.rig_file)
        return self.directory / cluster_file.FILE_NAME

    @property
    def description(self) -> dict[str, Any]:
        """The content of the lab's lab.json."""
        raise NotImplementedError

    def serial_port(self, board: str) -> str:
        raise NotImplementedError

    def broker_address(self, board: str | None = None) -> tuple[str, int]:
        """Where a board, or the host, finds the broker."""
        raise NotImplementedError

    def bridge_address(self, board: str) -> tuple[str, int]:
        """Where the host finds the broker when it passes on the messages of a board's cable."""
        return self.broker_address(board)

    def open_switches(self) -> Switches:
        raise NotImplementedError

    def site_broker_addresses(self) -> dict[str, tuple[str, int]]:
        """The address of each site's broker, for the host; empty if all boards share one broker."""
        return {}

    def broker_addresses_for_board(self, board: str) -> dict[str, tuple[str, int]]:
        """The address of each site's broker for this board, its own first; empty if all boards share one broker."""
        return {}

    def mqtt_options(self, board: str) -> dict[str, Any]:
        """The MQTT settings of a board besides the broker's address, such as its password."""
        return {}

    def extra_board_files(self, board: str = "") -> list[FirmwareFile]:
        """Files that a board needs besides the firmware, such as a CA certificate."""
        return []

    def prepare_for_replicas(self) -> None:
        """Called before Brownout's firmware is flashed. Raises RigError if the boards could not connect."""

    def gateways_for_board(self, board: str) -> tuple[str, ...]:
        """The gateways that a board and its switch are connected to; empty if one machine has all boards."""
        return ()

    def wait_for_ports(self, boards: Sequence[str]) -> list[str]:
        """Waits for the serial ports of these boards, and returns the boards whose ports did not appear."""
        return []

    def require_free_ports(self, boards: Sequence[str]) -> None:
        """Raises RigError if another program holds one of these boards' ports."""

    def stop_computers(self, boards: Sequence[str]) -> None:
        """Stops the firmware of these boards, which are computers, and waits until their ports are gone."""

    def start_computers(self, boards: Sequence[str]) -> None:
        """Starts their firmware again."""

    def explain_missing_ports(self, boards: Sequence[str]) -> str:
        """Why these ports did not appear, and what to do; empty if the lab does not know."""
        return ""

    def infrastructure_failures(self) -> list[InfrastructureFailure]:
        """Outages and stalls of lab parts that the host cannot watch, timed by the host's monotonic clock."""
        return []

    def start_probes(self, slow_from_ms: float) -> None:
        """Begins to measure how long gateways keep messages waiting. slow_from_ms: what is too long for the boards."""

    def measure_capacity(self, meanwhile: Callable[[float], None]) -> float:
        """How many messages a second the gateway with the link proxy can carry. Raises RigError."""
        raise NotImplementedError

    def flush_gateways(self) -> None:
        """Waits, for a limited time, until the gateways have passed on all events and messages that they hold now."""

    def list_path_delays(self) -> list[PathDelay]:
        """What those probes have measured, timed by the host's monotonic clock."""
        return []

    def starvation(self) -> dict[str, Any] | None:
        """When boards that are processes lacked processor time, unless the lab's status tells that; otherwise None."""
        return None

    def unreachable_gateways(self) -> dict[str, int]:
        """Gateway -> when it was last heard from, by the host's monotonic clock, for those that are out of reach."""
        return {}

    def discard_console_output(self) -> None:
        """Forgets what the boards have printed so far, such as the prompt that follows flashing."""

    def set_serial_hub(self, hub: SerialHub) -> None:
        """Tells the lab which hub has the serial ports open, so that it can borrow a port for a reset."""

    def mark_serial_only(self, boards: Sequence[str]) -> None:
        """Tells the lab that these boards use their serial cable instead of the network."""
