"""Finds the run that `--resume` means: the last one that the bench has had, wherever its folder is. Writes nothing."""

from __future__ import annotations

import socket
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ..config.campaign.file import Campaign
from ..config.rig.file import Rig
from ..errors import CannotResumeError
from ..history.absences import RESUMES_KEY
from ..history.checkpoint import CHECKPOINT
from ..history.documents import find_format_refusal, read_manifest
from ..history.folder import MANIFEST, TRIALS_FOLDER
from ..history.integrity import OPERATIONS, read_json_lines
from ..history.runs import list_readable_runs

IDENTITY_KEY = "identity"  # in the manifest of a run on real boards: what a resume has to find unchanged
AFRESH_ADVICE = "give --afresh in place of --resume"
EARLIER_PURPOSE_PREFIX = "the run in "  # Releases that stored no `run` with the bench named its folder only there.


@dataclass(frozen=True)
class LastRun:
    """What a command that is to continue a run has found.

    to_resume: the folder of the unfinished run that the command means, if there is one.
    displaced: that of another run which awaits its resume, and which a new run would end for good.
    """

    to_resume: Path | None = None
    displaced: Path | None = None


def find_last_run(out: Path, campaign: Campaign, rig: Rig, seed: int | None = None) -> LastRun:
    """Raises CannotResumeError if the run that is meant has its folder on another computer."""
    last_use = _read_last_use(rig)
    folder = _find_folder_of_use(last_use, out) if last_use else None
    if folder is None:
        _require_no_run_elsewhere(last_use, campaign, seed)
        return LastRun(find_unfinished_run(out, campaign, rig, seed))
    is_unfinished = (folder / CHECKPOINT).exists()
    if _is_run_of(read_manifest(folder), campaign.name, seed):
        return LastRun(folder if is_unfinished else None)
    is_displaced = is_unfinished and is_meant_to_be_resumed(folder)
    return LastRun(find_unfinished_run(out, campaign, rig, seed), folder if is_displaced else None)


def _read_last_use(rig: Rig) -> dict[str, Any] | None:
    if not rig.place.is_wired:
        return None
    from ..labs.shared_lock import read_last_use

    return read_last_use(rig)


def _is_run_of(run: dict[str, Any], campaign_name: str, seed: int | None) -> bool:
    return run.get("campaign") == campaign_name and seed in (None, run.get("seed"))


def _find_folder_of_use(last_use: dict[str, Any], out: Path) -> Path | None:
    """The run may have been moved, so the folders in `out` are tried too."""
    if "run" in last_use:
        named_folder = Path(last_use["run"]["folder"])
    else:
        named_folder = Path(last_use["purpose"].removeprefix(EARLIER_PURPOSE_PREFIX))
        if named_folder.parent.name == TRIALS_FOLDER:
            named_folder = named_folder.parent.parent
    for folder in (*list_readable_runs(out), named_folder):
        if not (folder / MANIFEST).is_file() or find_format_refusal(folder):
            continue
        if read_manifest(folder).get(IDENTITY_KEY, {}).get("use") == last_use["use"]:
            return folder
    return None


def _require_no_run_elsewhere(last_use: dict[str, Any] | None, campaign: Campaign, seed: int | None) -> None:
    if last_use is None or last_use["host"] == socket.gethostname():
        return
    run = last_use.get("run", {})
    if run.get("awaits_resume") and _is_run_of(run, campaign.name, seed):
        raise CannotResumeError(
            f"the bench's last run is unfinished, and belongs to {last_use['owner']} on {last_use['host']}:"
            f" {run['folder']}. To go on with it, give this command there. To begin a new run that can be resumed,"
            f" {AFRESH_ADVICE}"
        )


def find_unfinished_run(out: Path, campaign: Campaign, rig: Rig, seed: int | None = None) -> Path | None:
    """The latest run in `out` of this campaign on this rig, if it has begun and has not come to its end."""
    for folder in list_readable_runs(out):
        manifest = read_manifest(folder)
        if manifest.get("rig") != rig.name or not _is_run_of(manifest, campaign.name, seed):
            continue
        if (folder / CHECKPOINT).exists():
            return folder
        if manifest.get("finished") or "began_ns" in manifest:
            # One that has no checkpoints is returned too, so that the user hears why it cannot go on.
            has_broken_off = not manifest.get("finished") and manifest.get("reason", "interrupted") == "interrupted"
            return folder if has_broken_off and IDENTITY_KEY not in manifest else None
    return None


def is_meant_to_be_resumed(folder: Path) -> bool:
    """Whether its user has given --resume or --afresh, at its start or later."""
    manifest = read_manifest(folder)
    identity = manifest.get(IDENTITY_KEY, {})
    if RESUMES_KEY in manifest:
        return True
    if "awaits_resume" in identity:
        return bool(identity["awaits_resume"])
    # Earlier releases did not record the option. With it, they gave each ended operation the time of its sending.
    for line in read_json_lines(folder / OPERATIONS, []):
        if line["type"] != "invoke":
            return "sent_ns" in line
    return bool(identity)
