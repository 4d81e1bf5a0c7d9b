"""Reads a run's manifest.json, plan.json and verdict.json. No other code opens these files.

Whatever release has recorded the run, its documents come back in today's shape (upgrade.py). A run of a newer format
is refused. Each function raises UsageError if its file is missing or unreadable.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any, cast

from ..errors import UsageError
from .integrity import MANIFEST, PLAN, VERDICT, read_json_object
from .stand_ins import StandIns
from .upgrade import FIRST_FORMAT, FORMAT_KEY, RUN_FORMAT, upgrade_manifest, upgrade_plan, upgrade_verdict
from .verdict import VerdictDocument


class NewerFormatError(UsageError):
    """A later release has recorded this run."""


def read_manifest(folder: Path) -> dict[str, Any]:
    manifest = read_json_object(folder, MANIFEST)
    run_format = manifest.get(FORMAT_KEY, FIRST_FORMAT)
    if type(run_format) is not int or run_format < FIRST_FORMAT:
        raise UsageError(f"{folder / MANIFEST}: its `{FORMAT_KEY}` is not the number of a format; copy it again")
    if run_format > RUN_FORMAT:
        raise NewerFormatError(
            f"{folder}: a newer Brownout has recorded this run in format {run_format}, and this one reads formats up"
            f" to {RUN_FORMAT}; upgrade Brownout to open it"
        )
    return upgrade_manifest(manifest)


def require_known_format(folder: Path) -> None:
    """Raises NewerFormatError for a run of a newer format. Any other trouble is left to the folder's reader."""
    if refusal := find_format_refusal(folder):
        raise NewerFormatError(refusal)


def find_format_refusal(folder: Path) -> str:
    """The sentence with which a run of a newer format is refused; empty for any other folder."""
    try:
        read_manifest(folder)
    except NewerFormatError as error:
        return str(error)
    except UsageError:
        pass
    return ""


def read_plan(folder: Path) -> dict[str, Any]:
    # A run that is just beginning writes its plan before its manifest.
    run_format = read_manifest(folder).get(FORMAT_KEY, FIRST_FORMAT) if (folder / MANIFEST).exists() else RUN_FORMAT
    plan = upgrade_plan(read_json_object(folder, PLAN), run_format)
    # The user's checks and protocols are there to be executed, so they get their secrets back.
    return plan | {"sources": StandIns.read(folder).restore(plan["sources"])} if plan.get("sources") else plan


def read_verdict(folder: Path, *, verify: bool = True) -> VerdictDocument:
    """verify: refuse a verdict that is malformed or belongs to another run.

    A caller that does without it, such as a listing, has read the manifest before, and copes with missing keys.
    """
    manifest = read_manifest(folder) if verify else {}
    document = read_json_object(folder, VERDICT)
    if verify:
        _require_verdict_of_run(folder, document, manifest)
    return cast("VerdictDocument", upgrade_verdict(document))


def _require_verdict_of_run(folder: Path, document: dict[str, Any], manifest: dict[str, Any]) -> None:
    path, hint = folder / VERDICT, f"`brownout check {folder}` writes it again"
    try:
        is_well_formed = all(
            isinstance(check["name"] + check["verdict"] + check["detail"], str) for check in document["checks"]
        )
        is_well_formed = is_well_formed and isinstance(document["verdict"], str)
    except (LookupError, TypeError):
        is_well_formed = False
    if not is_well_formed:
        raise UsageError(f"{path}: is not a verdict; {hint}")
    for name in ("campaign", "seed", "rung", "trace_hash"):
        if name in document and manifest.get(name) not in (None, document[name]):
            raise UsageError(
                f"{path}: its {name} is {document[name]}, but {MANIFEST} has {manifest[name]}: one of them is"
                f" from another run; {hint}"
            )
