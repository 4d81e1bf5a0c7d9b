"""The interface through which commands and runs open any kind of lab. Each folder here implements it in kind.py.

    with open_testbed(plan, rig, folder) as testbed: ...    boards that are flashed, watched and ready
    with lab_kind_for(rig).open_lab("me") as lab: ...       the switches of a rig that exists outside a run

A kind is imported only when a rig needs it, so that commands start quickly.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ..config.rig.file import Rig
from ..contracts import Progress, quiet
from ..errors import RigError, UsageError
from ..util.operating_system import require_linux
from .lab import Lab, LabSetup

if TYPE_CHECKING:
    from ..config.campaign.planner import Plan
    from ..execution.replica_testbed import ReplicaTestbed
    from .simulated.network import NetworkNoise

DoctorCheck = tuple[str, Callable[[], str]]  # a check of `rig doctor`: its name, and a function that may raise RigError


class NotTestedError(RigError):
    """A check of `rig doctor` could not find out what it should, for example because a board did not answer."""

    def __init__(self, message: str, boards: Sequence[str] = ()) -> None:
        super().__init__(message)
        self.boards = boards


class SkippedCheck(str):
    """The result of a check of `rig doctor` that had nothing to test, such as a board that is set aside."""


@dataclass(frozen=True)
class RunSetup:
    """The run that a testbed is opened for. directory: its folder. noise: random loss and delay in a simulation."""

    plan: Plan
    directory: Path
    firmware: Path | None
    progress: Progress
    noise: NetworkNoise | None
    awaits_resume: bool = False  # if the run breaks off, what it has put on the boards has to stay
    campaign_source: str = ""  # its file, for the commands that errors suggest


class LabKind:
    """What can be done with a rig before its lab is open. These are the defaults; each kind overrides some."""

    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self.spec: Any = rig.place

    def validate_plan(self, plan: Plan, *, trust_switches: bool) -> None:
        """Raises UsageError or RigError if the plan cannot run here. trust_switches: even unverified ones."""

    def rig_with_measured_speed(self, boards: Sequence[str]) -> Rig:
        """Returns the rig with the measured speed of these boards, if the rig file does not state it."""
        return self.rig

    def read_gateway_capacity(self) -> tuple[str, float] | None:
        """The gateway that all messages pass, and how many it can carry in a second; None if that is not known."""
        return None

    def create_testbed(self, run: RunSetup) -> ReplicaTestbed:
        """Returns the testbed for a run."""
        raise NotImplementedError

    def open_lab(
        self, holder: str, setup: LabSetup | None = None, *, read_only: bool = False
    ) -> AbstractContextManager[Lab]:
        """Opens and locks the lab.

        holder: shown to others who want it meanwhile. setup: given if it is for a run.
        """
        raise run_only_rig_error(self.rig)

    def lock_boards(self, holder: str) -> AbstractContextManager[Any]:
        """Locks the boards against other users."""
        from .shared_lock import hold_rig

        return hold_rig(self.rig, holder)

    def require_console_access(self) -> None:
        """Raises RigError if real boards are in use or reserved for somebody else. A console takes no lock."""
        if self.rig.rung == "bench":
            from .shared_lock import require_unused

            require_unused(self.rig)

    def lock_holder(self) -> str:
        """Returns the holder of the lock; empty if there is none, or if it is unknown."""
        return ""

    @contextmanager
    def open_board_port(self, board: str) -> Iterator[str]:
        """A board's serial port, on this machine."""
        yield self.rig.board(board).port

    def doctor_checks(self) -> Iterator[DoctorCheck]:
        """Yields the checks of `brownout rig doctor`."""
        return iter(())


def run_only_rig_error(rig: Rig) -> UsageError:
    return UsageError(
        f"{rig.source}: rig {rig.name!r} exists only while a campaign runs; start a persistent lab with "
        "`brownout lab up`, and use --rig lab"
    )


def lab_kind_for(rig: Rig) -> LabKind:
    """Raises UsageError if the rig cannot run on this operating system."""
    if rig.place.needs_linux:
        require_linux(f"the rig {rig.name!r}", "--rig sim and --rig chip run anywhere")
    kind: LabKind = import_module(f".{rig.place.lab_name}.kind", __package__).KIND(rig)
    return kind


def open_testbed(
    plan: Plan,
    rig: Rig,
    directory: Path,
    *,
    firmware: Path | None = None,
    progress: Progress = quiet,
    noise: NetworkNoise | None = None,
) -> ReplicaTestbed:
    """Returns the testbed for a plan with Brownout's firmware. The other arguments are those of RunSetup."""
    return lab_kind_for(rig).create_testbed(RunSetup(plan, directory, firmware, progress, noise))
