"""Runs one campaign from plan to verdict and report. Also heals the faults that a killed run left behind.

    run(campaign, rig, seed, out)  ->  a run's folder with everything in it

execution/session.py carries out the plan, and the checkers compute the verdict from the run's folder. Modules that only
real or virtual boards need are imported late, so that simulated runs start at once.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, nullcontext
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ..checkers.custom import fails_own_check
from ..config.campaign.file import Campaign
from ..config.campaign.record_size import is_long_plan
from ..config.campaign.recorded_tables import record_campaign
from ..config.rig.file import Rig
from ..contracts import Progress, quiet
from ..errors import CannotResumeError, RigError, UsageError, describe_disk_error
from ..execution.base_session import BaseSession
from ..execution.live_judging import LiveJudging, NewsListener
from ..execution.recording import rerun_command, stored_code
from ..execution.run_record import FolderRecord
from ..history.documents import read_manifest
from ..history.folder import RunFolder
from ..history.program_files import PROGRAM_FILES_KEY
from ..history.stand_ins import StandIns
from ..util.address_space import conserve_address_space
from ..util.operating_system import IS_WINDOWS
from . import resuming
from .healing import heal_killed_runs
from .identity import describe_identity
from .judging import RunInterrupted, RunResult, check_and_write_report, judge_and_report, judge_if_broken_off
from .last_run import IDENTITY_KEY, LastRun, find_last_run
from .planning import PlannedRun, RunRequest, Search, plan_run
from .repeating import repeat_run
from .rig_secrets import list_rig_secrets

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
    afresh: bool = False,
    search: Search | None = None,
    is_counterexample: bool = False,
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
    resume: continue the rig's last run if it is an unfinished one of this campaign and seed, or else act as `afresh`.
    afresh: begin a run that can be resumed even after a power cut of this computer.
    search: gives the result of the check `search`, once the run is over.
    is_counterexample: a search has written the campaign, so its story may leave out steps.

    A campaign with `repeat` is run up to so many times, unless the run is named, drawn or can be resumed.
    On KeyboardInterrupt it heals the rig, keeps the folder with what was recorded, and raises the interrupt again.
    """
    conserve_address_space()
    rig = rig.forced(force)
    request = RunRequest(
        replace(campaign, repeat=1),  # the trials of an outage test are runs too, and are not repeated by themselves
        rig,
        seed,
        out,
        progress=progress,
        firmware=firmware,
        weather=weather,
        trust_switches=trust_switches,
        force=force,
        drawn=drawn,
        resume=resume or afresh,
        search=search,
        is_counterexample=is_counterexample or drawn,
    )
    conduct = _Conduct(course, on_news, stop_at_violation)
    if campaign.repeat > 1 and not (name or drawn or request.resume):
        return repeat_run(
            lambda one: _begin_run(replace(request, seed=one), "", conduct), seed, campaign.repeat, progress
        )

    last_run = find_last_run(out, campaign, rig, seed) if resume and not afresh else LastRun()
    if (folder := last_run.to_resume) is not None:
        try:
            return _resume_run(request, folder, conduct)
        except CannotResumeError as error:
            if not resuming.is_given_up(folder, error):
                raise resuming.explain_refusal(folder, error) from None
            progress(f"a new run begins; the unfinished one in {folder} is not continued, since {error}", 1, 1)
    if last_run.displaced is not None:
        progress(f"warning: a new run begins, so the unfinished {last_run.displaced} can no longer be resumed", 1, 1)
    return _begin_run(request, name, conduct)


@dataclass(frozen=True)
class _Conduct:
    """The arguments of `run` that say how a run is carried out and watched, and have no part in its plan."""

    course: Course | None
    on_news: NewsListener | None
    stop_at_violation: bool

    def create_judging(self, planned: PlannedRun, record: FolderRecord) -> LiveJudging:
        has_judge = is_long_plan(planned.plan)
        return LiveJudging(record, self.on_news, stop_at_violation=self.stop_at_violation, has_judge=has_judge)


def _begin_run(request: RunRequest, name: str, conduct: _Conduct) -> RunResult:
    planned = plan_run(request)
    planned.subject.find_secrets()  # One that cannot be masked refuses the run, which then leaves no folder.
    folder = RunFolder.create(request.out, planned.campaign.name, planned.plan.seed, name=name)
    with _open_record(planned, folder) as record, closing(conduct.create_judging(planned, record)) as judging:
        # Prepare.
        record.create()
        manifest = _describe_request(planned, folder.path)
        record.write_plan(planned.plan.to_document())
        store_program = planned.subject.copy_program(planned.rig)
        if store_program is not None:  # A bundle runs the copy of the project by this.
            rerun_command.keep_campaign(request.campaign, folder.path)
        stored_code.remember_code(stored_code.list_planned_code(folder.path))
        session = _create_session(planned, record, conduct.course, judging)
        session.manifest |= manifest
        if planned.rig.use is not None:  # This process may not see the run's end.
            stored_code.remember_code(stored_code.list_archived_firmware(folder.path))

        # Run.
        try:
            _run_session(session, record, judging)
        finally:
            if store_program is not None:
                store_program(folder.path)
                stored_code.remember_code(stored_code.list_planned_code(folder.path))
        stored_code.remember_code(stored_code.list_recorded_firmware(folder.path))

        # Judge and report.
        if planned.plan.is_driven:  # Its session has written the plan as it went.
            planned = replace(planned, plan=session.plan)
        return judge_and_report(planned, folder.path, judging, is_finished=session.manifest["finished"])


def _resume_run(request: RunRequest, path: Path, conduct: _Conduct) -> RunResult:
    """Raises CannotResumeError, and then leaves the folder as it was."""
    planned, folder = resuming.plan_again(request, path), RunFolder(path)
    with _open_record(planned, folder) as record, ExitStack() as stack:
        if record.is_over:  # Its host has died while it was judged.
            return judge_and_report(planned, path, None, is_finished=read_manifest(path)["finished"])

        # Prepare.
        request.progress(f"resuming {path}", 1, 1)
        resumption = stack.enter_context(record.take_over())
        resuming.require_resumable(planned, resumption)
        judging = conduct.create_judging(planned, record)
        session = _create_session(planned, record, conduct.course, judging)
        session.resume(resumption)
        session.manifest.pop("untested_edit", None)  # A stored run may note an edit that has been undone since.
        if planned.subject.may_not_survive_restart(planned.plan):
            session.manifest["may_not_survive_restart"] = True

        def on_reopened() -> None:
            stack.callback(judging.close)
            judging.tell_resume(session)

        record.hand_over_to(session.testbed, on_reopened)

        # Run.
        _run_session(session, record, judging)

        # Judge and report.
        return judge_and_report(planned, path, judging, is_finished=session.manifest["finished"])


@contextmanager
def _open_record(planned: PlannedRun, folder: RunFolder) -> Iterator[FolderRecord]:
    """Keeps other processes out, and turns an error of the disk into a RigError.

    If the run breaks off and can be resumed, the error says how.
    """
    use, awaits_resume = planned.rig.use, planned.request.resume and not resuming.is_script(planned.plan)
    stand_ins, campaign_file = planned.subject.find_secrets(), Path(planned.campaign.source).absolute()
    names = f"{folder.path.absolute()} {campaign_file} {planned.rig.source} {planned.plan.boards}"
    folder.stand_ins.add(stand_ins.places, stand_ins.names).add(list_rig_secrets(planned.rig), names)
    record = FolderRecord(
        folder,
        has_lasting_faults=use is not None or not planned.rig.place.creates_boards,
        is_resumable=use is not None,
        syncs_requests=use is not None and awaits_resume,
    )
    if use is not None and use.run is None:  # The trials of a run are a part of that run's use.
        path, plan = str(folder.path.absolute()), planned.plan
        use.run = {"folder": path, "campaign": plan.campaign, "seed": plan.seed, "awaits_resume": awaits_resume}
    try:
        with (
            resuming.hold_folder(folder.path) if use is not None else nullcontext(),
            _report_disk_error(folder.path),
            folder.stand_ins.mask_errors(),
        ):
            folder.stand_ins.save(folder.path)
            yield record
    except (RigError, KeyboardInterrupt) as error:
        is_own_use = planned.request.rig.use is None
        if is_own_use and record.has_broken_off and not resuming.is_script(planned.plan):
            error.args = ("\n".join(filter(None, [str(error), resuming.describe_ways_on(folder.path)])),)
        raise
    finally:
        folder.close()


@contextmanager
def _report_disk_error(folder: Path) -> Iterator[None]:
    try:
        yield
    except (RigError, UsageError):
        raise
    except Exception as error:
        os_error_message = describe_disk_error(error, folder)
        # A serial port can fail with EIO too, so such an error is the disk's only if it names one of the run's files.
        if os_error_message is None and isinstance(error, OSError) and _names_file_in(error, folder.parent):
            os_error_message = f"{error.filename}: {error.strerror}; check that disk, or choose another folder"
        if os_error_message is None:
            raise
        raise RigError(f"the run cannot be saved: {os_error_message}") from error


def _names_file_in(error: OSError, folder: Path) -> bool:
    return isinstance(error.filename, str | Path) and Path(error.filename).resolve().is_relative_to(folder.resolve())


def _describe_request(planned: PlannedRun, folder: Path) -> dict[str, Any]:
    """The manifest's entries that say what was asked for, and how to ask for it again."""
    request = planned.request
    manifest = {**planned.manifest, **record_campaign(StandIns.read(folder).mask(request.campaign))}
    if request.drawn or request.weather is None:
        manifest |= rerun_command.rerun_manifest_keys(
            request.campaign,
            planned.rig,
            request.seed,
            folder,
            request.firmware,
            from_explore=request.drawn,
            trust_switches=request.trust_switches,
            resume=request.resume and planned.rig.use is not None,
        )
    if program_files := planned.digest_program():
        manifest[PROGRAM_FILES_KEY] = program_files
    if planned.rig.use is not None:
        manifest[IDENTITY_KEY] = describe_identity(planned)
    return manifest


def _create_session(
    planned: PlannedRun, record: FolderRecord, course: Course | None, judging: LiveJudging
) -> BaseSession:
    request = planned.request
    run_further = partial(run, trust_switches=request.trust_switches, force=request.force)
    course = course or planned.subject.choose_session(planned.campaign, run_further)
    testbed = planned.subject.create_testbed(planned.rig, planned.make_setup(record.path))
    session = course(planned.plan, planned.rig, record, testbed, request.progress)
    session.fails_own_check = fails_own_check
    # On Windows a file cannot be replaced while another process reads it.
    if IS_WINDOWS or planned.plan.subject.why_judged_at_end:
        session.watch.equipment_log.on_failure = partial(judging.tell_failure, session)
    else:
        session.on_tick = judging.on_tick
    return session


def _run_session(session: BaseSession, record: FolderRecord, judging: LiveJudging) -> None:
    try:
        with record.keep_if_unfinished(), judge_if_broken_off(session, record.path, judging):
            session.run()
    finally:
        shutil.rmtree(record.path / "lab", ignore_errors=True)
