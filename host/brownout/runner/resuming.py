"""Prepares the resume of a run by its stored plan, and refuses if its folder shows that it cannot go on.

What only the rig can tell is checked by its lock (labs/shared_lock.py), and by the testbed.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from ..config.campaign.plan_file import parse_plan
from ..config.campaign.planner import Plan
from ..config.faults.kinds import FOR_GOOD
from ..config.rig.lock import BenchInUseError, BoardUse
from ..errors import CannotResumeError, RunSupersededError
from ..execution.recording import rerun_command, stored_code
from ..execution.resumption import Resumption
from ..history.checkpoint import read_boot_id
from ..history.documents import read_manifest, read_plan
from ..history.folder import MANIFEST, PLAN
from ..history.in_progress import is_run_closed, is_run_in_progress
from ..history.integrity import OPERATIONS
from ..history.program_files import PROGRAM_FILES_KEY, list_differing_files
from ..history.stand_ins import StandIns
from ..subject_table import FOLDER_BY_TABLE
from ..util.plurals import format_count, inflect
from .identity import list_changed_choices, list_edited_code, list_plan_changes
from .last_run import AFRESH_ADVICE, IDENTITY_KEY, is_meant_to_be_resumed
from .planning import PlannedRun, RunRequest, fit_and_plan


class OtherCommandError(RunSupersededError):
    """The command asks for another run than the folder holds. The run's own command would still continue it."""


class EditedCodeError(RunSupersededError):
    """The command asks for other code than the run has tested so far."""


@contextmanager
def hold_folder(folder: Path) -> Iterator[None]:
    """Keeps other processes from resuming this run. A process id would not do, since a reboot reuses it."""
    import portalocker

    descriptor = os.open(folder, os.O_RDONLY)
    try:
        try:
            portalocker.lock(descriptor, portalocker.LOCK_EX | portalocker.LOCK_NB)
        except portalocker.LockException as error:
            # Some network file systems cannot lock folders. There the process id has to do.
            has_process = (folder / MANIFEST).exists() and is_run_in_progress(read_manifest(folder))
            if has_process or isinstance(error, portalocker.AlreadyLocked):
                raise BenchInUseError(f"{folder}: the run is still going; brownout watch shows it") from None
        yield
    finally:
        os.close(descriptor)


def is_given_up(folder: Path, error: CannotResumeError) -> bool:
    """Whether the run was a trial that its user has left behind, so that it must not keep a new one from beginning."""
    if is_meant_to_be_resumed(folder):
        return False
    return isinstance(error, RunSupersededError) or is_run_closed(read_manifest(folder))


def explain_refusal(folder: Path, error: CannotResumeError) -> CannotResumeError:
    if isinstance(error, EditedCodeError):
        return CannotResumeError(
            f"{folder} is unfinished, but {error}, and a resumed run would test the old code\n"
            f"to test the new code in a new run: {AFRESH_ADVICE}\n"
            "to go on with the old code: undo the edit, and give this command again"
        )
    if isinstance(error, OtherCommandError):
        return CannotResumeError(f"{folder} is unfinished, but {error}\n{describe_ways_on(folder)}")
    return CannotResumeError(
        f"{folder} cannot be resumed: {error}. To begin a new run that can be resumed, {AFRESH_ADVICE}"
    )


def describe_ways_on(folder: Path) -> str:
    """Two lines for the user of an unfinished run. Their command works from any folder."""
    command = rerun_command.command_to_resume(folder) or "give the first command again, with --resume"
    return f"to go on with it: {command}\nto give it up, and begin a run that can be resumed: {AFRESH_ADVICE}"


def plan_again(request: RunRequest, folder: Path) -> PlannedRun:
    """Returns the request with the plan that the run in this folder has stored."""
    manifest = read_manifest(folder)
    if not request.rig.place.is_wired:
        raise CannotResumeError("only real boards keep their state without their host")
    if (identity := manifest.get(IDENTITY_KEY)) is None:
        raise CannotResumeError("an earlier release has recorded it")
    if request.firmware is not None and str(request.firmware.resolve()) != manifest.get("firmware"):
        raise OtherCommandError(f"it was not begun with --firmware {request.firmware}")
    measured = identity["measured"] and tuple(identity["measured"])
    rig = replace(request.rig, measured=measured, use=BoardUse(identity["use"], is_continued=True))
    planned = fit_and_plan(request, rig)

    changed_parts = list_plan_changes(planned, folder)
    if changed_parts and (clauses := list_changed_choices(request, folder)):
        raise OtherCommandError(f"{', and '.join(clauses)} (the plans differ in {', '.join(changed_parts)})")
    _require_unedited_code(planned, folder)
    if changed_parts:
        note = f"the run goes on by its stored plan, from which today's differs in {', '.join(changed_parts)}"
        request.progress(note, 1, 1)
    _require_known_code(planned.plan, folder)
    stored_plan = parse_plan(StandIns.read(folder).restore(read_plan(folder)))
    if "boards" in changed_parts:
        stored_names = {board.name for board in stored_plan.boards}
        if missing := sorted(stored_names.difference(board.name for board in rig.boards)):
            raise CannotResumeError(f"{rig.source} no longer has {', '.join(missing)}")
    return replace(planned, plan=stored_plan)


def _require_unedited_code(planned: PlannedRun, folder: Path) -> None:
    """A resume flashes nothing, so its verdict would be about code that the user no longer has."""
    paths = list_edited_code(planned.request, folder)
    if not paths and (first_files := read_manifest(folder).get(PROGRAM_FILES_KEY)):
        paths = list_differing_files(first_files, planned.digest_program())
    if paths:
        files = paths[0] + (f" and {format_count(len(paths) - 1, 'more file')}" if len(paths) > 1 else "")
        raise EditedCodeError(f"{files} {inflect(len(paths), 'has', 'have')} changed since it began")


def _require_known_code(todays_plan: Plan, folder: Path) -> None:
    """A resume executes the code that the stored plan holds or names. This user must have run it, or ask for it now."""
    stored, today = read_plan(folder), json.loads(json.dumps(todays_plan.to_document()))
    if all(stored.get(key) == today.get(key) for key in ("sources", "checker_path", *FOLDER_BY_TABLE)):
        return
    if stored_code.select_new_code(stored_code.list_planned_code(folder)):
        raise CannotResumeError(f"its {PLAN} holds other code than the campaign")


def is_script(plan: Plan) -> bool:
    return bool(plan.waits or plan.steps or plan.workload.get("operations"))


def require_resumable(planned: PlannedRun, resumption: Resumption) -> None:
    """Raises CannotResumeError, or RigError if a budget of wear does not allow the rest of the plan yet."""
    plan, checkpoint = planned.plan, resumption.checkpoint
    if checkpoint.unsynced_in_boot not in ("", read_boot_id()):
        raise CannotResumeError(
            "it was begun without --resume, and this computer has restarted since, so its last requests may be missing"
        )
    if resumption.operation_count < checkpoint.operation_count:
        raise CannotResumeError(f"{OPERATIONS} has lost requests that the disk had confirmed")
    if is_script(plan):
        raise CannotResumeError("its steps are a script, which a restart of the boards would upset")
    for fault in plan.faults:
        if fault.id in resumption.faults and FOR_GOOD in fault.parameters:
            raise CannotResumeError(f"{fault.id} ({fault.kind}) was to last for good, and the break has ended it")
    first_s = resumption.find_campaign_s(plan)
    faults = (replace(fault, at_s=fault.at_s - first_s) for fault in plan.faults if fault.id not in resumption.faults)
    rest = replace(plan, faults=tuple(faults))
    planned.subject.validate_plan(rest, planned.rig, trust_switches=planned.request.trust_switches)
