"""What faults ask of a testbed, whether its boards are real, virtual or simulated.

Faults act through the switches, and prove themselves by what else can be asked. This file holds types, no behaviour.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Any, Protocol

from ...clock import Clock
from ...contracts import Broker, Cable, Conditions, Link, Power, Storage, Supply, Support
from ...rig.file import Rig
from ...rig.sites import Sites
from ..saved_state import StateClient
from ..watch import Watch


class FaultTestbed(Protocol):
    """Boards that run, the switches of everything around them, and second sides that show what a switch has done."""

    clock: Clock
    looks_every_s: float  # at what a fault has changed, while it stands; infinite where nothing ends it by itself
    may_store_nothing: bool  # the boards' firmware is not ours, and may write nothing for hours
    may_send_nothing: bool  # the boards run a program, which need not talk to other boards

    names: tuple[str, ...]  # of the boards that take part
    rig: Rig
    sites: Sites | None
    watch: Watch

    def now_ns(self) -> int:
        """Nanoseconds since the run began."""

    def support(self, kind: str) -> Support: ...

    # Switches.

    @property
    def power(self) -> Power: ...

    @property
    def link(self) -> Link: ...

    @property
    def broker(self) -> Broker:
        """SiteBrokers where the testbed has sites."""

    @property
    def cable(self) -> Cable: ...

    @property
    def storage(self) -> Storage: ...

    @property
    def conditions(self) -> Conditions | None: ...

    @property
    def supply(self) -> Supply | None: ...

    # Second sides.

    def silent(self, board: str, for_s: float, within_s: float) -> bool:
        """Whether nothing comes by the board's cable for so long."""

    def port_gone(self, board: str, within_s: float) -> bool: ...

    def wait_for_power(self, board: str, *, on: bool, within_s: float) -> bool: ...

    def wait_for_broker(self, *, answers: bool, within_s: float) -> bool: ...

    def broker_of_site_answers(self, site: str, *, answers: bool, within_s: float) -> bool: ...

    def uplink_answers(self, board: str, site: str) -> bool: ...

    def crosses(self, source: str, target: str, within_s: float) -> bool:
        """Whether a message that the host puts to one site's broker comes out at the other's."""

    def overhear(
        self, boards: Sequence[str], hear: Callable[[str], None]
    ) -> AbstractContextManager[Callable[[], bool]]:
        """Call hear(board) whenever one of these says something to others; what comes is whether a broker serves."""

    # What boards themselves are told.

    def turn(self, board: str, behaviour: int, split: Sequence[str]) -> None:
        """Behave so from now on, and tell another story to those of `split`. Raises Unheard."""

    def hand_over(self, board: str) -> None:
        """Hand over whatever turn is yours. Raises Unheard."""

    def arm_trap(self, board: str, parameters: Mapping[str, Any]) -> None:
        """Set a trap in the firmware. Raises Unheard."""

    def upgrade(self, boards: Sequence[str]) -> Callable[[], None]:
        """Get the next release ready; what is returned puts it onto the boards."""

    def reconnect(self, boards: Sequence[str]) -> None:
        """Take the cables of boards that have power again."""

    def states(self) -> AbstractContextManager[StateClient]:
        """A way to save boards' states and to give them back."""


class SiteBrokers(Broker, Protocol):
    """The brokers of a testbed whose boards are at several sites."""

    def kill(self, site: str | None = None) -> None: ...

    def start(self, site: str | None = None) -> None: ...

    def state(self, site: str | None = None) -> dict[str, Any]: ...

    def cut(self, between: Sequence[str]) -> None: ...

    def join(self, between: Sequence[str]) -> None: ...

    def joined(self, between: Sequence[str]) -> bool: ...

    def part(self, site: str, boards: Sequence[str]) -> None:
        """These boards cannot reach that site's broker."""

    def rejoin(self, site: str, boards: Sequence[str]) -> None: ...

    def reached_by(self, site: str, boards: Sequence[str]) -> list[str]:
        """Those of these boards whose way to that site's broker is whole."""
