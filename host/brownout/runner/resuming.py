"""Finds the run that `--resume` continues, and refuses if its folder shows that it cannot go on.

What only the rig can tell is checked by its lock (labs/shared_lock.py), and by the testbed.
"""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from ..config.campaign.file import Campaign
from ..config.faults.kinds import FOR_GOOD
from ..config.rig.file import Rig
from ..config.rig.lock import BenchInUseError, BoardUse
from ..errors import CannotResumeError
from ..execution.resumption import Resumption
from ..history.checkpoint import CHECKPOINT, read_boot_id
from ..history.folder import MANIFEST, PLAN, read_json_object
from ..history.in_progress import is_run_in_progress
from ..history.integrity import OPERATIONS
from ..history.runs import list_run_folders
from .planning import PlannedRun, RunRequest, fit_and_plan

IDENTITY_KEY = "identity"  # in the manifest of a run on real boards: what a resume has to find unchanged


def describe_identity(planned: PlannedRun) -> dict[str, Any]:
    assert planned.rig.use is not None
    # The stored plan cannot be compared, since it has the pauses for slow boots.
    digests = {
        key: hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:16]
        for key, value in planned.plan.to_document().items()
    }
    return {"use": planned.rig.use.id, "measured": planned.rig.measured, "plan": digests}


def find_unfinished_run(out: Path, campaign: Campaign, rig: Rig, seed: int | None = None) -> Path | None:
    """The latest run of this campaign on this rig, if it has begun and has not come to its end."""
    for folder in list_run_folders(out):
        manifest = read_json_object(folder, MANIFEST)
        is_same = (manifest.get("campaign"), manifest.get("rig")) == (campaign.name, rig.name)
        if not is_same or seed not in (None, manifest["seed"]):
            continue
        if (folder / CHECKPOINT).exists():
            return folder
        if manifest.get("finished") or "began_ns" in manifest:
            # One that has no checkpoints is returned too, so that the user hears why it cannot go on.
            has_broken_off = not manifest.get("finished") and manifest.get("reason", "interrupted") == "interrupted"
            return folder if has_broken_off and IDENTITY_KEY not in manifest else None
    return None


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
            has_process = (folder / MANIFEST).exists() and is_run_in_progress(read_json_object(folder, MANIFEST))
            if has_process or isinstance(error, portalocker.AlreadyLocked):
                raise BenchInUseError(f"{folder}: the run is still going; brownout watch shows it") from None
        yield
    finally:
        os.close(descriptor)


@contextmanager
def explain_refusal(folder: Path) -> Iterator[None]:
    try:
        yield
    except CannotResumeError as error:
        raise CannotResumeError(
            f"{folder} cannot be resumed: {error}. To begin a new run, leave out --resume"
        ) from None


def plan_again(request: RunRequest, folder: Path) -> PlannedRun:
    """Makes the plan that the run in this folder began with."""
    manifest = read_json_object(folder, MANIFEST)
    if not request.rig.place.is_wired:
        raise CannotResumeError("only real boards keep their state without their host")
    if (identity := manifest.get(IDENTITY_KEY)) is None:
        raise CannotResumeError("an earlier release has recorded it")
    if request.firmware is not None and str(request.firmware.resolve()) != manifest.get("firmware"):
        raise CannotResumeError(f"it was not begun with --firmware {request.firmware}")
    measured = identity["measured"] and tuple(identity["measured"])
    rig = replace(request.rig, measured=measured, use=BoardUse(identity["use"], is_continued=True))
    planned = fit_and_plan(request, rig)
    differences = describe_identity(planned)["plan"].items() ^ identity["plan"].items()
    if changed_keys := sorted({key for key, _digest in differences}):
        raise CannotResumeError(
            f"the campaign, the rig or the options give another plan now ({', '.join(changed_keys)})"
        )
    # The verdict executes the check file that the folder holds, so that has to be the campaign's.
    if read_json_object(folder, PLAN).get("sources", {}) != dict(planned.plan.sources):
        raise CannotResumeError(f"its {PLAN} holds other code than the campaign")
    return planned


def require_resumable(planned: PlannedRun, resumption: Resumption) -> None:
    """Raises CannotResumeError, or RigError if a budget of wear does not allow the rest of the plan yet."""
    plan, checkpoint = planned.plan, resumption.checkpoint
    if checkpoint.unsynced_in_boot not in ("", read_boot_id()):
        raise CannotResumeError(
            "it was begun without --resume, and this computer has restarted since, so its last requests may be missing"
        )
    if resumption.operation_count < checkpoint.operation_count:
        raise CannotResumeError(f"{OPERATIONS} has lost requests that the disk had confirmed")
    if plan.waits or plan.steps or plan.workload.get("operations"):
        raise CannotResumeError("its steps are a script, which a restart of the boards would upset")
    for fault in plan.faults:
        if fault.id in resumption.faults and FOR_GOOD in fault.parameters:
            raise CannotResumeError(f"{fault.id} ({fault.kind}) was to last for good, and the break has ended it")
    first_s = resumption.find_campaign_s(plan)
    faults = (replace(fault, at_s=fault.at_s - first_s) for fault in plan.faults if fault.id not in resumption.faults)
    rest = replace(plan, faults=tuple(faults))
    planned.subject.validate_plan(rest, planned.rig, trust_switches=planned.request.trust_switches)
