"""Lists the code that a run's folder holds or names, and remembers which code this user has run.

Code is known by its hash, so a run stays known when it is moved, and not when its code is changed. Must not execute or
import any of it.
"""

from __future__ import annotations

import hashlib
import json
import os
import zipfile
from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple

from ...history.documents import read_manifest, read_plan
from ...history.folder import TRIALS_KEY
from ...history.integrity import MANIFEST, PLAN, translate_read_errors
from ...history.stored_program import PROGRAM_ARCHIVE
from ...subject_table import FOLDER_BY_TABLE
from ...util.disk_cache import cache_folder, store_in_cache
from .firmware import FIRMWARE_ARCHIVE, FLIGHT_FOLDER, has_recorded_firmware


class StoredCode(NamedTuple):
    """One piece of code. name: tells the user where to read it."""

    name: str
    contents: bytes

    @property
    def marker(self) -> Path:
        """The file that exists once this user has run it."""
        return cache_folder("known-code") / hashlib.sha256(self.contents).hexdigest()


def remember_code(pieces: Iterable[StoredCode]) -> None:
    for piece in select_new_code(pieces):
        store_in_cache(piece.marker, b"")


def select_new_code(pieces: Iterable[StoredCode]) -> list[StoredCode]:
    return [piece for piece in pieces if not os.path.exists(piece.marker)]  # noqa: PTH110  # the cache may be unreadable


def list_check_files(run: Path) -> list[StoredCode]:
    """All that judging the run executes: its check file, and the protocols whose names that may ask for."""
    plans = [plan for plan in _read_plans(run) if plan.get("checker")]
    return [_read_source(plan, file) for plan in plans for file in plan.get("sources", ())]


def list_planned_code(run: Path) -> list[StoredCode]:
    """Its check file and protocols, the table that names its programs or commands, and its copy of a project."""
    pieces = []
    for plan in _read_plans(run):
        pieces += [_read_source(plan, file) for file in plan.get("sources", ())]
        for table in filter(plan.get, FOLDER_BY_TABLE):
            pieces.append(StoredCode(f"what `{table}` in {PLAN} names", json.dumps(plan[table]).encode()))
    for archive in filter(Path.exists, (folder / PROGRAM_ARCHIVE for folder in _list_folders(run))):
        with translate_read_errors(archive):
            pieces.append(StoredCode(PROGRAM_ARCHIVE, archive.read_bytes()))
    return pieces


def list_recorded_firmware(run: Path) -> list[StoredCode]:
    return list_archived_firmware(run) if has_recorded_firmware(run) else []


def list_archived_firmware(run: Path) -> list[StoredCode]:
    """For the process that has just written the archive, and so knows that it is whole before any board is recorded."""
    path = run / FLIGHT_FOLDER / FIRMWARE_ARCHIVE
    if not path.exists():
        return []
    with translate_read_errors(path), zipfile.ZipFile(path) as archive:
        hashes = {name: hashlib.sha256(archive.read(name)).hexdigest() for name in archive.namelist()}
    return [StoredCode(f"{FLIGHT_FOLDER}/{FIRMWARE_ARCHIVE}", json.dumps(hashes).encode())]


def list_own_rig_file(run: Path) -> list[StoredCode]:
    """The run's rig file, if it lies in the run's folder. It can name power drivers and commands."""
    path = Path(read_manifest(run).get("rig_file") or "").resolve()
    if not (path.is_file() and path.is_relative_to(run.resolve())):
        return []
    return [StoredCode(f"what the rig file {path.name} names", bytes(path) + path.read_bytes())]


def _read_source(plan: dict[str, Any], file: str) -> StoredCode:
    """A check file can import what lies beside its `__file__`, so that path is part of its code."""
    contents = [plan["sources"][file], plan.get("checker_path")]
    return StoredCode(f"{file} in {PLAN}", json.dumps(contents).encode())


def _read_plans(run: Path) -> list[dict[str, Any]]:
    return [read_plan(folder) for folder in _list_folders(run) if (folder / PLAN).exists()]


def _list_folders(run: Path) -> list[Path]:
    """That of the run, and those of its trials."""
    folders = [run]
    if (run / MANIFEST).exists():
        for trial in read_manifest(run).get(TRIALS_KEY, ()):
            folders += _list_folders(run / trial["folder"])
    return folders
