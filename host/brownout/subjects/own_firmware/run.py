"""How an outage test is carried out."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from ...config.campaign.file import Campaign
from ...config.campaign.planner import Plan
from ...config.campaign.under_test import is_project
from ...config.rig.file import Rig
from ...contracts import Progress
from ...execution.base_session import BaseSession, RunRecorder, SessionTestbed
from ...history.documents import read_manifest
from ...history.folder import RunFolder, load_unmasked_history
from ...history.stand_ins import StandIns
from ...labs.kinds import RunSetup
from ...labs.run_part import RunPart, StoreProgram
from .checks.missed_calls import INTERVALS_KEY
from .checks.power_cuts import MANIFEST_KEY
from .lab import create_testbed, require_rig_support
from .lab.lab_needs import runs_projects
from .lab.session import OutageSession
from .lab.trials import TrialsSession, split_into_trials
from .projects.stored import ProjectCopy, digest_project_files, find_project_secrets, unpack_if_changed
from .serving.session import ServingSession, choose_outage_session
from .subject import OwnFirmware


class OwnFirmwareRun(OwnFirmware, RunPart):
    def validate_plan(self, plan: Plan, rig: Rig, *, trust_switches: bool) -> None:
        require_rig_support(plan, rig, trust_switches=trust_switches)

    def choose_session(self, campaign: Campaign, run_campaign: Callable[..., object]) -> Callable[..., BaseSession]:
        if self.under_test.by_kind:
            return partial(TrialsSession, split_into_trials(campaign), run_campaign)
        return ServingSession if self.has_clients else OutageSession

    def find_secrets(self) -> StandIns:
        return find_project_secrets(self.under_test)

    def copy_program(self, rig: Rig) -> StoreProgram | None:
        return ProjectCopy(self.under_test).store if self._has_project_on(rig) else None

    def _has_project_on(self, rig: Rig) -> bool:
        return runs_projects(rig) or (is_project(self.under_test.program) and not rig.place.creates_boards)

    def digest_program(self, rig: Rig, boards: Sequence[str]) -> dict[str, dict[str, str]]:
        return digest_project_files(self.under_test, rig, boards) if self._has_project_on(rig) else {}

    def recall_program(self, plan_json: dict[str, Any], folder: Path, notify: Callable[[str], None]) -> dict[str, Any]:
        """A search makes no run without faults, so it is also told what that run has shown of the program."""
        stand_ins = StandIns.read(folder)
        if keys := unpack_if_changed(self.under_test, folder, stand_ins):
            notify(
                "the project has changed or gone, so the result names the run's copy; to test a fix, change `program`"
            )
        plan_json = stand_ins.mask(plan_json) if keys else stand_ins.restore(plan_json)  # The copy has stand-ins.
        if intervals_s := read_manifest(folder).get(INTERVALS_KEY):
            keys["calls_every_s"] = {**intervals_s, **self.under_test.calls_every_s}
        return plan_json | {"under_test": plan_json["under_test"] | keys}

    def create_testbed(self, rig: Rig, setup: RunSetup) -> SessionTestbed:
        return create_testbed(setup.plan, rig, setup.directory, setup.progress, setup.campaign_source)

    def create_simulation(self, plan: Plan, rig: Rig, record: RunRecorder, progress: Progress) -> BaseSession:
        """All outages come in one timeline, also with `by_kind`."""
        require_rig_support(plan, rig, trust_switches=False)
        return choose_outage_session(plan)(plan, rig, record, create_testbed(plan, rig, None, progress), progress)

    def may_not_survive_restart(self, plan: Plan) -> bool:
        """The checks of an outage test take a resume for the power cut that it is."""
        return False

    def finish_run(self, rig: Rig, setup: RunSetup) -> bool:
        """Looks into a simulated failure, or makes the search of `search_s`. Adds the result to the manifest."""
        if rig.place.imports_firmware and not self.under_test.by_kind:
            return _investigate_failure(rig, setup)
        if not self.under_test.search_s:
            return False
        from .power_cut_search import search_in_campaign

        folder = setup.directory
        summary = search_in_campaign(setup.plan, rig, folder, setup.progress)
        RunFolder(folder).write_manifest({**read_manifest(folder), MANIFEST_KEY: summary})
        return summary.get("ended") == "interrupted"


def _investigate_failure(rig: Rig, setup: RunSetup) -> bool:
    """Returns whether Ctrl-C has cut that short."""
    from .lab.second_runs import investigate_failure

    folder = setup.directory
    try:
        entries = investigate_failure(setup.plan, rig, load_unmasked_history(folder))
    except KeyboardInterrupt:
        return True
    if entries:
        RunFolder(folder).write_manifest({**read_manifest(folder), **entries})
    return False


SUBJECT = OwnFirmwareRun
