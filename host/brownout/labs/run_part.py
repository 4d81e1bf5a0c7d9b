"""What the runner and the labs ask of a subject; see subject_table.py."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path

from ..config.campaign.file import Campaign
from ..config.campaign.planner import Plan
from ..config.campaign.slow_boots import restarts_boards
from ..config.rig.file import Rig
from ..contracts import Progress
from ..execution.base_session import BaseSession, RunRecorder, SessionTestbed
from ..execution.session import RunSession
from ..history.stand_ins import StandIns
from ..protocols.registry import custom_protocols
from ..subject_table import SubjectPart
from .kinds import RunSetup, lab_kind_for

StoreProgram = Callable[[Path], None]  # takes the run's folder


class RunPart(SubjectPart):
    """How a subject's boards are started, loaded and cleaned up."""

    file = "run"

    def validate_plan(self, plan: Plan, rig: Rig, *, trust_switches: bool) -> None:
        """Raises UsageError or RigError if the plan cannot run on this rig. Nothing has been started yet."""
        lab_kind_for(rig).validate_plan(plan, trust_switches=trust_switches)

    def choose_session(self, campaign: Campaign, run_campaign: Callable[..., object]) -> Callable[..., BaseSession]:
        """The class that carries out the run. run_campaign: `runner.run`, for a run that consists of further runs."""
        return RunSession

    def find_secrets(self) -> StandIns:
        """Those that the user's files state. The run keeps them out of its folder."""
        return StandIns()

    def copy_program(self, rig: Rig) -> StoreProgram | None:
        """If the plan has only a path for what the boards will run, reads that, and returns how to store it."""
        return None

    def digest_program(self, rig: Rig, boards: Sequence[str]) -> dict[str, dict[str, str]]:
        """Board -> path -> digest, for the files of such a program as they are now."""
        return {}

    def recall_program(
        self, plan_json: dict[str, object], folder: Path, notify: Callable[[str], None]
    ) -> dict[str, object]:
        """Returns the plan of the run in this folder. It names that copy if the original has changed or gone."""
        return plan_json

    def create_testbed(self, rig: Rig, setup: RunSetup) -> SessionTestbed:
        """Returns the boards for that session. They start when it enters the testbed."""
        return lab_kind_for(rig).create_testbed(setup)

    def create_simulation(self, plan: Plan, rig: Rig, record: RunRecorder, progress: Progress) -> BaseSession | None:
        """The session for a run without a folder, if the subject has a simulated testbed of its own."""
        return None

    def may_not_survive_restart(self, plan: Plan) -> bool:
        """Whether the boards may lose their state by design when a resume restarts them."""
        return bool(custom_protocols(plan.protocols)) and not any(map(restarts_boards, plan.faults))

    def finish_run(self, rig: Rig, setup: RunSetup) -> bool:
        """Adds to the folder of a finished run, before it is judged. Returns whether Ctrl-C has cut that short."""
        return False

    def heal_run(self, rig: Rig, folder: Path) -> list[str]:
        """Removes what the killed run in this folder has left, before the rig is healed. Returns what it did."""
        return []

    @classmethod
    def heal_rig(cls, rig: Rig) -> list[str]:
        """Removes what any of its runs may have left on a rig that outlasts runs. Returns what it did."""
        return []
