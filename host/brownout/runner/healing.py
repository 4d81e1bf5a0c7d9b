"""Heals the rig after a crash of the host."""

from __future__ import annotations

import shlex
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ..config.rig.file import read_rig
from ..errors import UsageError
from ..history.documents import find_format_refusal, read_manifest, read_plan, require_known_format
from ..history.folder import PLAN, TRIALS_FOLDER, RunFolder, read_faults
from ..history.runs import list_run_folders
from ..history.types import FaultStage
from ..labs.run_part import RunPart
from ..subject_table import find_subject


def heal_killed_runs(path: Path) -> list[str]:
    """Heals the rig of a killed run, and returns what was done. path: its folder, or a folder of runs."""
    require_known_format(path)
    run_folders = [path] if (path / "manifest.json").exists() else list_run_folders(path)[::-1]
    if not run_folders:
        raise UsageError(f"{path}: no run to heal; give the folder of a run, or one that holds runs")
    actions: list[str] = []
    for folder in run_folders:
        if refusal := find_format_refusal(folder):
            actions.append(refusal)
            continue
        manifest = read_manifest(folder)
        if list_run_folders(folder / TRIALS_FOLDER):
            actions += heal_killed_runs(folder / TRIALS_FOLDER)
        if "unhealed" in manifest or not (manifest.get("finished") or "reason" in manifest):
            actions += [f"{folder.name}: {line}" for line in _heal_and_finish_killed_run(folder, manifest)]
    return actions


def _heal_and_finish_killed_run(folder: Path, manifest: Mapping[str, Any]) -> list[str]:
    actions: list[str] = []
    rig = read_rig(Path(manifest["rig_file"]))
    if (folder / PLAN).exists():
        actions += RunPart.of(find_subject(read_plan(folder))).heal_run(rig, folder)
    if (folder / "lab").exists():
        from ..labs.virtual.lab import stop_persistent_lab

        message = stop_persistent_lab(folder / "lab")
        if message and not message.startswith("no lab"):
            actions.append(message)
        shutil.rmtree(folder / "lab", ignore_errors=True)
    if rig.place.is_persistent:  # other kinds of rig stop when their host process does
        from ..labs.open_rig import OpenRig, heal_rig

        with OpenRig(rig) as open_rig:
            roster_names = [name for _number, name, _weight in manifest["roster"]]
            open_rig.names = tuple(name for name in open_rig.names if name in roster_names)
            actions += heal_rig(open_rig, retry_command=f"brownout heal {shlex.quote(str(folder))}")
    run_folder = RunFolder(folder)
    cleaned_manifest = {key: value for key, value in manifest.items() if key != "unhealed"}
    if manifest.get("finished"):  # it went on without a board, and its record is complete
        run_folder.write_manifest(cleaned_manifest)
        return actions or ["no faults were left active"]
    faults = read_faults(folder)
    unhealed_ids = sorted(
        {fault.id for fault in faults} - {fault.id for fault in faults if fault.stage is FaultStage.HEALED}
    )
    if unhealed_ids:
        actions.append(f"faults that the host left active, now healed: {', '.join(unhealed_ids)}")
    reason = cleaned_manifest.get("reason", "the host ended in mid-run")
    run_folder.finish({**cleaned_manifest, "reason": f"{reason}; healed afterwards"})
    return actions or ["no faults were left active"]
