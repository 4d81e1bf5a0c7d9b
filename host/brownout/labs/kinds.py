"""What commands and runs ask of a lab, whichever kind it is. Each folder here answers by `KIND` of its kind.py.

    with open_testbed(plan, rig, folder) as testbed: ...    boards that are flashed, watched and ready
    with kind_of(rig).lab("me") as lab: ...                 the switches of a rig that stands by itself

Must not load a kind before a rig needs it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ..contracts import Progress, quiet
from ..errors import UsageError
from ..rig.file import Rig
from ..rig.lock import held
from .lab import Lab, LabSetup

if TYPE_CHECKING:
    from ..campaign.planner import Plan
    from ..course.session import SessionTestbed
    from .simulated.network import Weather

Look = tuple[str, Callable[[], str]]  # what is looked at, and what says how it is or raises RigError


@dataclass(frozen=True)
class RunSetup:
    """The run that a testbed is opened for. directory: its folder. weather: of simulated networks."""

    plan: Plan
    directory: Path
    firmware: Path | None
    progress: Progress
    weather: Weather | None


class LabKind:
    """One rig of a kind. What is said here holds unless the kind says otherwise."""

    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self.place: Any = rig.place

    def check(self, plan: Plan, *, trusted: bool) -> None:
        """UsageError or RigError where the plan cannot be carried out here. trusted: by switches that nobody proved."""

    def measured(self, boards: Sequence[str]) -> Rig:
        """The rig, which knows how fast these boards are, where that is not known before."""
        return self.rig

    def testbed(self, run: RunSetup) -> SessionTestbed:
        """What carries out the run's plan."""
        raise NotImplementedError

    def lab(self, who: str, setup: LabSetup | None = None, *, reads: bool = False) -> AbstractContextManager[Lab]:
        """The lab in our hands. who: told to others who want it. setup: of a run. reads: nothing will be changed."""
        raise only_in_runs(self.rig)

    def alone(self, who: str) -> AbstractContextManager[None]:
        """Have the boards for oneself."""
        return held(self.rig.source, who)

    def holder(self) -> str:
        """Who else has them; empty where nobody does, or nobody can say."""
        return ""

    @contextmanager
    def port(self, board: str) -> Iterator[str]:
        """A board's serial port, on this machine."""
        yield self.rig.board(board).port

    def looks(self) -> Iterator[Look]:
        """At what there has to be."""
        return iter(())


def only_in_runs(rig: Rig) -> UsageError:
    return UsageError(
        f"{rig.source}: rig {rig.name!r} exists only while a campaign runs; start one that stays with "
        "`brownout lab up`, and use --rig lab"
    )


def kind_of(rig: Rig) -> LabKind:
    made: LabKind = import_module(f".{rig.place.kind}.kind", __package__).KIND(rig)
    return made


def open_testbed(
    plan: Plan,
    rig: Rig,
    directory: Path,
    *,
    firmware: Path | None = None,
    progress: Progress = quiet,
    weather: Weather | None = None,
) -> SessionTestbed:
    """What carries out a plan on its rig. directory: the run's folder. weather: of simulated networks."""
    return kind_of(rig).testbed(RunSetup(plan, directory, firmware, progress, weather))
