"""What an open rig asks of a lab that is up, whichever kind it is, and what a run says to one that is made for it."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ..campaign.under_test import UnderTest
from ..contracts import Progress, Switches
from ..history.types import Trouble
from ..rig.file import PlannedBoard
from ..rig.ledger import Ledger
from ..rig.sites import Sites

if TYPE_CHECKING:
    from ..flashing.build import FirmwareFile
    from ..wire.cables import SerialHub


def comes(is_so: Callable[[], bool], within_s: float, look_s: float) -> bool:
    """Whether it gets so in time, by a look every `look_s`."""
    until_s = time.monotonic() + within_s
    while not is_so():
        if time.monotonic() > until_s:
            return False
        time.sleep(look_s)
    return True


@dataclass(frozen=True)
class LabSetup:
    """What a run wants of a lab that is made for it. directory: for the lab. own: its protocols, file name -> text."""

    directory: Path
    boards: Sequence[PlannedBoard]
    seed: int
    own: Mapping[str, str]
    sites: Sites | None
    progress: Progress
    under_test: UnderTest | None = None  # the boards' firmware, if it is not ours

    @property
    def names(self) -> tuple[str, ...]:
        return tuple(board.name for board in self.boards)

    @property
    def cabled(self) -> tuple[str, ...]:
        """The boards that run without a network."""
        return tuple(board.name for board in self.boards if board.mesh == "serial")

    def protocols(self) -> tuple[Path, ...]:
        """Its own protocols as files beside the lab, whose links have to know their messages."""
        folder = self.directory.parent / "own"
        if self.own:
            folder.mkdir()
        for name, text in self.own.items():
            (folder / name).write_text(text, encoding="utf-8")
        return tuple(folder / name for name in self.own)


class Lab:
    """Boards that can be reached, and what stands around them. What is said here holds unless the lab says otherwise.

    remote: its gateways are machines of their own, which may be away for a while, and know more than this process may.
    ports_come_late: a board's serial port is there some time after its power. left_powered: its boards get their power
    back where a run could not begin. stood: it was there before this process, so somebody else may have left faults on
    it. ledger: what its boards have borne; None where nothing wears out.
    """

    remote = ports_come_late = left_powered = stood = False
    directory: Path
    ledger: Ledger | None = None

    @property
    def document(self) -> dict[str, Any]:
        """Its lab.json."""
        raise NotImplementedError

    def serial_port(self, board: str) -> str:
        raise NotImplementedError

    def broker_address(self, board: str | None = None) -> tuple[str, int]:
        """Where a board, or the host, finds the broker."""
        raise NotImplementedError

    def switches(self) -> Switches:
        raise NotImplementedError

    def sites(self) -> dict[str, tuple[str, int]]:
        """Where each site's broker is, for the host; empty where there is one broker for all."""
        return {}

    def routes(self, board: str) -> dict[str, tuple[str, int]]:
        """Where a board finds each site's broker, its own first; empty where there is one broker for all."""
        return {}

    def mqtt_options(self, board: str) -> dict[str, Any]:
        """What a board's configuration says beside the broker's address."""
        return {}

    def board_files(self) -> list[FirmwareFile]:
        """What boards need beside the firmware."""
        return []

    def gateways_of(self, board: str) -> tuple[str, ...]:
        """The names of the gateways that a board and its switch hang at; empty where one machine has them all."""
        return ()

    def missing_ports(self, boards: Sequence[str]) -> list[str]:
        """The boards whose serial ports do not come in time."""
        return []

    def why_missing(self, boards: Sequence[str]) -> str:
        """Why these ports did not come, and what to do; empty where the lab does not know."""
        return ""

    def troubles(self) -> list[Trouble]:
        """When parts of the lab that the host cannot watch were gone or stood still, by its monotonic clock."""
        return []

    def share(self, hub: SerialHub) -> None:
        """Who has the boards' ports open from now on."""

    def bridge(self, boards: Sequence[str]) -> None:
        """These boards run without their network."""
