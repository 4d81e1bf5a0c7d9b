"""Builds the command that repeats a run with the same boards, firmware and faults.

    command_for_run(folder)  ->  "brownout run split-brain --rig sim --seed 1 --firmware /home/me/broken"

A run records this command in its manifest when it starts. Paths are absolute, because reports can be read from any
directory. Must not run anything.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from ...config.campaign.file import Campaign, load_campaign
from ...config.campaign.fit import fit_campaign_to_rig
from ...config.campaign.planner import plan
from ...config.campaign.settings import load_campaign_without_settings
from ...config.campaign.toml_format import format_campaign
from ...config.rig.file import Rig, load_rig
from ...errors import RigError, UsageError
from ...history.documents import read_manifest, read_plan
from ...history.stand_ins import StandIns
from ...util import resources
from ...util.atomic_write import write_text
from . import firmware

CAMPAIGN_COPY = "campaign.toml"  # in the folder of a run whose campaign differs from its file


def rerun_argv(
    campaign: str,
    rig: str,
    seed: int,
    *,
    from_explore: bool = False,
    tags: str | None = None,
    image: Path | None = None,
) -> list[str]:
    """Returns the arguments after `brownout`, except --firmware. from_explore: the run is one seed of `explore`."""
    rig_args = [] if from_explore and rig == "sim" else ["--rig", rig]  # `explore` uses that rig by default
    argv = ["explore" if from_explore else "run", campaign, *rig_args, "--seed", str(seed)]
    argv += ["--where", tags] if tags is not None else []
    return argv + (["--image", str(image)] if image is not None else [])


def rerun_manifest_keys(
    campaign: Campaign,
    rig: Rig,
    seed: int,
    folder: Path,
    firmware_folder: Path | None,
    *,
    from_explore: bool,
    trust_switches: bool,
    resume: bool = False,
) -> dict[str, Any]:
    """Returns the manifest's keys for a run that starts in `folder`. They omit the command if the rig has no file.

    If the campaign differs from its file, it is written to `folder`. firmware_folder: the boards' firmware, if it is
    not the one that this process imports.
    """
    duration_args = []
    if campaign.as_written is not None:  # the faults that a seed draws depend on the duration as it was written
        campaign, duration_args = campaign.as_written, ["--for", f"{campaign.duration_s:.15g}s"]
    firmware_folder = firmware_folder or firmware.selected_folder()
    firmware_keys = {} if firmware_folder is None else {"firmware": str(firmware_folder.resolve())}
    rig_argument = _file_argument(rig.source, (resources.rigs_directory(),))
    campaign_argument = _file_argument(
        campaign.source,
        {file.parent for file in (resources.bundled_campaigns() | resources.bundled_outage_campaigns()).values()},
    )
    if from_explore and campaign.steps:  # it shows the bug also when the search has changed
        keep_campaign(campaign, folder)
    if rig_argument is None or (from_explore and campaign_argument is None):
        return firmware_keys
    if not from_explore and (campaign_argument is None or not _is_as_in_file(campaign, campaign_argument)):
        keep_campaign(campaign, folder)
        campaign_argument = str(folder.absolute() / CAMPAIGN_COPY)
    argv = [
        *rerun_argv(campaign_argument or "", rig_argument, seed, from_explore=from_explore, tags=rig.tags),
        *duration_args,
        *rig.place.cli_args,
    ]
    argv += ["--trust-switches"] if trust_switches else []
    argv += ["--force"] if rig.is_forced and not rig.place.imports_firmware else []
    argv += ["--resume"] if resume else []
    return {"again": argv, **firmware_keys}


def _is_as_in_file(campaign: Campaign, name: str) -> bool:
    in_file = load_campaign_without_settings(name)
    return in_file is not None and replace(in_file, source=campaign.source) == campaign


def keep_campaign(campaign: Campaign, folder: Path) -> None:
    """Writes the campaign into the run's folder, unless it is there."""
    if not (folder / CAMPAIGN_COPY).exists():
        campaign = StandIns.read(folder).mask(campaign)
        for name, text in {CAMPAIGN_COPY: format_campaign(campaign), **campaign.sources}.items():
            write_text(folder / name, text)


def _file_argument(source: str, bundled_folders: Collection[Path]) -> str | None:
    """Returns a name by which a command finds this file from any directory, or None if there is no such file."""
    path = Path(source)
    if path.parent in bundled_folders:
        return path.stem
    return str(path.absolute()) if path.is_file() else None


def command_for_run(run: Path, *, relative: bool = False, outage: str = "") -> str | None:
    """Returns the shell command that repeats the run, or None.

    relative: paths start at the current directory. outage: it repeats only this kind, of an outage test.
    """
    manifest = read_manifest(run)
    if manifest.get("firmware") and _has_outdated_firmware(run, manifest):
        return None  # the built-in firmware would not repeat it
    argv = _read_rerun_argv(run, manifest) or _guess_rerun_argv(run, manifest)
    argv = [*argv, "--outage", outage] if argv and outage else argv
    return format_command(argv, _firmware_argument(run, manifest), relative=relative) if argv else None


def command_to_resume(run: Path) -> str | None:
    """Returns the shell command that continues the run from any folder, or None. The boards keep their firmware."""
    argv = _read_rerun_argv(run, read_manifest(run))
    if not argv:
        return None
    argv = [argument for argument in argv if argument != "--resume"]
    return format_command([*argv, "--out", str(run.absolute().parent), "--resume"], None)


def command_for_campaign(file: Path, run: Path, rig: str = "sim") -> str:
    """Returns the command that runs the campaign in `file` on that rig, with the firmware of `run`."""
    firmware_folder = _firmware_argument(run, read_manifest(run))
    return format_command(["run", str(file), "--rig", rig], firmware_folder, relative=True)


def find_campaign_argument(run: Path) -> str | None:
    """The name or file by which a command finds the run's campaign; None if the run has not recorded it."""
    argv = _read_rerun_argv(run, read_manifest(run))
    return _relative_path_if_unambiguous(argv[1]) if len(argv) > 1 else None


def command_for_test(file: Path, run: Path) -> str | None:
    """Returns the command that makes an exported test fail, or None if it fails with the installed firmware."""
    firmware_folder = _firmware_argument(run, read_manifest(run))
    return (
        None
        if firmware_folder is None
        else shlex.join(map(_relative_path_if_unambiguous, ["pytest", str(file), "--firmware", str(firmware_folder)]))
    )


def _has_outdated_firmware(run: Path, manifest: Mapping[str, Any]) -> bool:
    folder = run if firmware.has_recorded_firmware(run) else manifest.get("firmware")
    return folder is not None and firmware.is_outdated(Path(folder))


def _firmware_argument(run: Path, manifest: Mapping[str, Any]) -> Path | None:
    if _has_outdated_firmware(run, manifest):
        return None
    recorded_folder = manifest.get("firmware")
    return firmware.firmware_folder_for_run(run, None if recorded_folder is None else Path(recorded_folder))


def _read_rerun_argv(run: Path, manifest: Mapping[str, Any]) -> list[str]:
    """The recorded arguments. If they name the run's copy of its campaign, they follow it to where the run is now."""
    argv = list(manifest.get("again") or ())
    if len(argv) < 2 or not (run / CAMPAIGN_COPY).is_file():
        return argv
    # A bundle keeps only the file's name, and a run that was moved has left its old path behind.
    recorded = Path(argv[1])
    if recorded.name == CAMPAIGN_COPY and not (recorded.is_absolute() and recorded.is_file()):
        argv[1] = str(run.absolute() / CAMPAIGN_COPY)
    return argv


def _guess_rerun_argv(run: Path, manifest: Mapping[str, Any]) -> list[str]:
    """Guesses the command of a run that did not record one. The guess counts only if it gives the same plan today."""
    try:
        # Only shipped files are read, since reading a campaign or a rig executes the code that it names.
        campaign_files = resources.bundled_campaigns() | resources.bundled_outage_campaigns()
        rig_files = {file.stem: file for file in resources.rigs_directory().glob("*.toml")}
        campaign = load_campaign(str(campaign_files[manifest["campaign"]]))
        rig = load_rig(str(rig_files[manifest["rig"]]))
        current_plan = plan(fit_campaign_to_rig(campaign, rig)[0], rig, manifest["seed"]).to_document()
        recorded_plan = read_plan(run)
    except (KeyError, RigError, UsageError):
        return []
    workload = current_plan["workload"] | recorded_plan.get("workload", {})  # today's plans have more keys
    is_same_plan = current_plan["faults"] == recorded_plan.get("faults") and workload == current_plan["workload"]
    # A run that did not record its command is older than quiet heals.
    settings = ["--set", "workload.quiet_heals=0"] if campaign.workload.quiet_heals and campaign.kinds else []
    return [*rerun_argv(campaign.name, rig.name, manifest["seed"]), *settings] if is_same_plan else []


def format_command(argv: Sequence[str], firmware_folder: Path | None, *, relative: bool = False) -> str:
    """Quotes `brownout ARGV` for a shell. firmware_folder: the value of --firmware, if any."""
    argv = ["brownout", *argv, *([] if firmware_folder is None else ["--firmware", str(firmware_folder)])]
    return shlex.join(map(_relative_path_if_unambiguous, argv) if relative else argv)


def _relative_path_if_unambiguous(argument: str) -> str:
    """Makes a path relative to the current directory, unless it could then be mistaken for a bundled name."""
    relative = os.path.relpath(argument) if Path(argument).is_absolute() else argument
    is_unambiguous = not relative.startswith((".", "-")) and (Path(relative).suffix or Path(relative).is_dir())
    return relative if is_unambiguous else argument
