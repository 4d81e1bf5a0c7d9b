"""Tells whether a command asks for the run that a folder holds. Writes nothing.

The simplest proof is that the command gives the same plan today. But an upgrade of Brownout may change the plan of an
unchanged command, so a run also records what its user had chosen: the duration, the settings, the boards, and the
campaign's file if that is the user's own.
"""

from __future__ import annotations

import hashlib
import json
import os
from itertools import pairwise
from pathlib import Path
from typing import Any

from ..config.campaign.file import Campaign, CampaignPart
from ..config.campaign.settings import load_campaign_without_settings
from ..config.campaign.toml_format import format_campaign
from ..execution.recording.rerun_command import CAMPAIGN_COPY
from ..history.documents import read_manifest, read_plan
from ..history.folder import PLAN
from ..protocols.check_module import INSTALLED_FOLDERS
from ..util import resources
from ..util.durations import format_duration
from .last_run import IDENTITY_KEY
from .planning import PlannedRun, RunRequest


def describe_identity(planned: PlannedRun) -> dict[str, Any]:
    """The entry for the manifest of a run on real boards."""
    assert planned.rig.use is not None
    return {
        "use": planned.rig.use.id,
        "measured": planned.rig.measured,
        "awaits_resume": planned.request.resume,
        "plan": _digest_plan(planned),
        "choices": _describe_choices(planned.request),
        "firmware": _digest_firmware(planned.request.firmware),
        "checkout": _digest_checkout() if planned.request.firmware is None else {},
        "own_files": _digest_own_files(planned.request.campaign),
    }


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def _list_firmware_files(firmware: Path | None) -> list[Path]:
    return [] if firmware is None else sorted(path for path in firmware.resolve().rglob("*.py") if path.is_file())


def _digest_firmware(firmware: Path | None) -> dict[str, str]:
    paths = _list_firmware_files(firmware)
    return {str(path): _digest(path.read_text(encoding="utf-8", errors="replace")) for path in paths}


def _digest_checkout() -> dict[str, str]:
    """Of our own firmware, where it can be edited in place. In an installed package, only an upgrade changes it."""
    package = resources.firmware_package_directory()
    if str(package).startswith(INSTALLED_FOLDERS):
        return {}
    return {name: _digest_file(path) for name, path in resources.firmware_files(package).items()}


def _digest_own_files(campaign: Campaign) -> dict[str, str]:
    """Of a server's script and client, for example. The names leave out the campaign's folder, which may be moved."""
    paths = [path.resolve() for path in CampaignPart.of(campaign.subject).list_own_files() if os.path.isfile(path)]  # noqa: PTH113
    folder = os.path.commonpath([path.parent for path in paths]) if paths else ""
    return {str(path.relative_to(folder)): _digest_file(path) for path in paths}


def _digest_file(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()[:16]


def _list_changed_names(first_digests: dict[str, str], digests: dict[str, str]) -> set[str]:
    return {name for name, _digest in digests.items() ^ first_digests.items()}


def list_edited_code(request: RunRequest, folder: Path) -> list[str]:
    """The user's files of firmware, protocols, servers and checks that differ from those with which this run began."""
    manifest, stored_sources = read_manifest(folder), read_plan(folder).get("sources", {})
    edited = {name for name, text in request.campaign.sources.items() if stored_sources.get(name, text) != text}

    # The command need not repeat --firmware. If the folder has gone, nobody expects it to be tested.
    firmware = request.firmware or (Path(manifest["firmware"]) if manifest.get("firmware") else None)
    first_digests = manifest[IDENTITY_KEY].get("firmware")
    if first_digests is None:  # An earlier release has begun the run.
        begun_s = (folder / PLAN).stat().st_mtime
        edited |= {str(path) for path in _list_firmware_files(firmware) if path.stat().st_mtime > begun_s}
    elif first_digests and (digests := _digest_firmware(firmware)):
        edited |= _list_changed_names(first_digests, digests)

    identity = manifest[IDENTITY_KEY]
    if "own_files" in identity:
        edited |= _list_changed_names(identity["own_files"], _digest_own_files(request.campaign))
    if identity.get("checkout") and (digests := _digest_checkout()):
        edited |= _list_changed_names(identity["checkout"], digests)
    return sorted(edited)


def _digest_plan(planned: PlannedRun) -> dict[str, str]:
    """The stored plan cannot take the place of this, since it has the pauses for slow boots."""
    return {key: _digest(json.dumps(value, sort_keys=True)) for key, value in planned.plan.to_document().items()}


def _describe_choices(request: RunRequest) -> dict[str, Any]:
    campaign, source = request.campaign, Path(request.campaign.source)
    lines = set(format_campaign(campaign.as_written or campaign).splitlines())
    file_digest = ""
    if source.is_file():
        in_file = load_campaign_without_settings(str(source))
        if in_file is not None:
            lines -= set(format_campaign(in_file).splitlines())
        if source not in (resources.bundled_campaigns() | resources.bundled_outage_campaigns()).values():
            file_digest = _digest(source.read_text(encoding="utf-8", errors="replace"))
    return {
        "duration_s": campaign.duration_s if campaign.as_written else None,
        "settings": sorted(lines),
        "where": request.rig.tags,
        "file": file_digest,
    }


def _infer_choices(folder: Path, todays_choices: dict[str, Any], source: Path) -> dict[str, Any]:
    """For a run of a release that recorded only the command that repeats it."""
    value_after = dict(pairwise(read_manifest(folder).get("again", ())))
    choices = {
        "duration_s": float(value_after["--for"].removesuffix("s")) if "--for" in value_after else None,
        "settings": [],
        "where": value_after.get("--where"),
        "file": todays_choices["file"],
    }
    if (folder / CAMPAIGN_COPY).exists():  # It had settings, and only their result is known.
        stored_lines = (folder / CAMPAIGN_COPY).read_text(encoding="utf-8").splitlines()
        choices["settings"] = [line for line in todays_choices["settings"] if line in stored_lines] or None
    if todays_choices["file"] and source.stat().st_mtime > (folder / PLAN).stat().st_mtime:
        choices["file"] = None
    return choices


def list_plan_changes(planned: PlannedRun, folder: Path) -> list[str]:
    """The parts in which today's plan differs from the one that the run began with."""
    stored_digests = read_manifest(folder)[IDENTITY_KEY]["plan"]
    return sorted({key for key, _digest in _digest_plan(planned).items() ^ stored_digests.items()})


def list_changed_choices(request: RunRequest, folder: Path) -> list[str]:
    """A clause for each choice in which this command differs from the one that began the run."""
    today, source = _describe_choices(request), Path(request.campaign.source)
    identity = read_manifest(folder)[IDENTITY_KEY]
    first = identity.get("choices") or _infer_choices(folder, today, source)
    if source.resolve() == (folder / CAMPAIGN_COPY).resolve() and not today["settings"]:
        # The run's own copy has the first settings in it.
        first = first | {"settings": [], "file": today["file"]}
    clauses = []
    if first["duration_s"] != today["duration_s"]:
        duration_s = first["duration_s"]
        clauses.append(f"it was begun with --for {format_duration(duration_s)}" if duration_s else "it had no --for")
    if first["where"] != today["where"]:
        clauses.append(f"it was begun with --where {first['where']}" if first["where"] else "it had no --where")
    if first["settings"] != today["settings"]:
        clauses.append("it was begun with other settings")
    if first["file"] != today["file"]:
        clauses.append(f"{source} is not the campaign that it began with")
    return clauses
