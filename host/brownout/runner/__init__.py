"""Runs one campaign from plan to verdict and report. Also heals the faults that a killed run left behind.

    run(campaign, rig, seed, out)  ->  a run's folder with everything in it

execution/session.py carries out the plan, and the checkers compute the verdict from the run's folder. Modules that only
real or virtual boards need are imported late, so that simulated runs start at once.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from ..config.campaign.file import Campaign
from ..config.campaign.record_size import is_long_plan
from ..config.rig.file import Rig
from ..contracts import Progress, quiet
from ..errors import RigError, UsageError, describe_disk_error
from ..execution.base_session import BaseSession
from ..execution.live_judging import LiveJudging, NewsListener
from ..execution.recording import rerun_command, stored_code
from ..execution.resumption import Resumption
from ..history.checkpoint import CHECKPOINT, OVER, RESUME_FOLDER
from ..history.folder import MANIFEST, RunFolder, read_json_object
from ..history.reopening import mend_tentatively
from ..util.address_space import conserve_address_space
from ..util.operating_system import IS_WINDOWS
from . import resuming
from .healing import heal_killed_runs
from .judging import RunInterrupted, RunResult, check_and_write_report, judge_and_report, judge_if_broken_off
from .planning import PlannedRun, RunRequest, plan_run

if TYPE_CHECKING:
    from ..labs.simulated.network import NetworkNoise


Course = Callable[..., BaseSession]
__all__ = ["RunInterrupted", "RunResult", "check_and_write_report", "heal_killed_runs", "run"]


def run(
    campaign: Campaign,
    rig: Rig,
    seed: int,
    out: Path,
    *,
    progress: Progress = quiet,
    firmware: Path | None = None,
    weather: NetworkNoise | None = None,
    trust_switches: bool = False,
    force: bool = False,
    drawn: bool = False,
    course: Course | None = None,
    name: str = "",
    on_news: NewsListener | None = None,
    stop_at_violation: bool = False,
    resume: bool = False,
) -> RunResult:
    """Runs one campaign. Raises UsageError or RigError until the boards are up; after that there is always a verdict.

    weather: random loss and delay, for simulated boards.
    trust_switches: also use outlets that `brownout rig qualify` could not verify.
    force: run even if a bench's budgets are spent, or if the run needs too much memory or disk.
    drawn: true if the campaign and weather are the ones that `explore` generates for this seed.
    course: replaces the session that the subject would choose.
    name: of the run's folder, instead of one made of time, campaign and seed.
    on_news: called during the run with each violation and the figures of each fault; it must return at once.
    stop_at_violation: heal the rig and end the run as soon as a violation is found.
    resume: continue the latest run in `out` with this campaign, rig and seed, if that is unfinished.

    On KeyboardInterrupt it heals the rig, keeps the folder with what was recorded, and raises the interrupt again.
    """
    conserve_address_space()
    rig = rig.forced(force)
    request = RunRequest(campaign, rig, seed, out, progress, firmware, weather, trust_switches, force, drawn, resume)
    unfinished = resuming.find_unfinished_run(out, campaign, rig, seed) if resume else None
    with ExitStack() as stack:
        # Plan.
        if unfinished is None:
            planned = plan_run(request)
            folder = RunFolder.create(out, planned.campaign.name, planned.plan.seed, name=name)
        else:
            stack.enter_context(resuming.explain_refusal(unfinished))
            planned, folder = resuming.plan_again(request, unfinished), RunFolder(unfinished)

        # Prepare.
        stack.enter_context(_guard_folder(planned, folder))
        if (folder.path / OVER).exists():  # its host has died while it was judged
            is_finished = read_json_object(folder.path, MANIFEST)["finished"]
            return judge_and_report(planned, folder.path, None, is_finished=is_finished)
        judging = LiveJudging(
            folder, on_news, stop_at_violation=stop_at_violation, has_judge=is_long_plan(planned.plan)
        )
        if unfinished is None:
            session = _prepare_new_run(stack, planned, folder, course, judging)
        else:
            session = _prepare_resumed_run(stack, planned, folder, course, judging)

        # Run.
        _run_session(session, folder.path, judging)

        # Judge and report.
        return judge_and_report(planned, folder.path, judging, is_finished=session.manifest["finished"])


@contextmanager
def _guard_folder(planned: PlannedRun, folder: RunFolder) -> Iterator[None]:
    """Decides what is synced, keeps other processes out, and turns an error of the disk into a RigError."""
    is_resumable = planned.rig.use is not None
    folder.syncs_faults = not planned.rig.place.creates_boards  # other boards end with the host
    folder.syncs_requests = is_resumable and planned.request.resume
    try:
        with resuming.hold_folder(folder.path) if is_resumable else nullcontext():
            yield
    except (RigError, UsageError):
        raise
    except Exception as error:
        if (os_error_message := describe_disk_error(error, folder.path)) is None:
            raise
        raise RigError(f"the run cannot be saved: {os_error_message}") from error


def _prepare_new_run(
    stack: ExitStack, planned: PlannedRun, folder: RunFolder, course: Course | None, judging: LiveJudging
) -> BaseSession:
    request, manifest = planned.request, dict(planned.manifest)
    if request.drawn or request.weather is None:
        manifest |= rerun_command.rerun_manifest_keys(
            request.campaign,
            planned.rig,
            request.seed,
            folder.path,
            request.firmware,
            from_explore=request.drawn,
            trust_switches=request.trust_switches,
        )
    if planned.rig.use is not None:
        (folder.path / RESUME_FOLDER).mkdir()
        manifest[resuming.IDENTITY_KEY] = resuming.describe_identity(planned)
    folder.write_plan(planned.plan.to_document())
    planned.subject.store_program(planned.rig, folder.path)
    stored_code.remember_code(stored_code.list_planned_code(folder.path))
    stack.callback(judging.close)
    session = _create_session(planned, folder, course, judging)
    session.manifest |= manifest
    if planned.rig.use is not None:  # this process may not see the run's end
        stored_code.remember_code(stored_code.list_recorded_firmware(folder.path))
    return session


def _prepare_resumed_run(
    stack: ExitStack, planned: PlannedRun, folder: RunFolder, course: Course | None, judging: LiveJudging
) -> BaseSession:
    """Until the session has found its boards unchanged, `stack` puts the folder back as it was."""
    planned.request.progress(f"resuming {folder.path}", 1, 1)
    keep_changes = stack.enter_context(mend_tentatively(folder.path))
    resumption = Resumption(folder.path)
    resuming.require_resumable(planned, resumption)
    session = _create_session(planned, folder, course, judging)

    def on_resumed() -> None:
        keep_changes()
        stack.callback(judging.close)
        judging.tell_resume(session)

    session.resume(resumption, on_resumed)
    if planned.subject.may_not_survive_restart(planned.plan):
        session.manifest["may_not_survive_restart"] = True
    return session


def _create_session(planned: PlannedRun, folder: RunFolder, course: Course | None, judging: LiveJudging) -> BaseSession:
    request = planned.request
    run_further = partial(run, trust_switches=request.trust_switches, force=request.force)
    course = course or planned.subject.choose_session(planned.campaign, run_further)
    testbed = planned.subject.create_testbed(planned.rig, planned.make_setup(folder.path))
    session = course(planned.plan, planned.rig, folder, testbed, request.progress)
    # On Windows a file cannot be replaced while another process reads it.
    if IS_WINDOWS or planned.plan.subject.why_judged_at_end:
        session.watch.equipment_log.on_failure = partial(judging.tell_failure, session)
    else:
        session.on_tick = judging.on_tick
    return session


def _run_session(session: BaseSession, folder: Path, judging: LiveJudging) -> None:
    try:
        with judge_if_broken_off(session, folder, judging):
            session.run()
    finally:
        shutil.rmtree(folder / "lab", ignore_errors=True)
        if not (folder / CHECKPOINT).exists():
            shutil.rmtree(folder / RESUME_FOLDER, ignore_errors=True)
    if (folder / CHECKPOINT).exists():
        (folder / OVER).touch()
    # The firmware in a folder that an earlier process has written is not known to be the user's own.
    if session.resumption is None:
        stored_code.remember_code(stored_code.list_recorded_firmware(folder))
