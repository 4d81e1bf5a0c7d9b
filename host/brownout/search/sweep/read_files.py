"""Notes the files that a user's check or program reads, so that a study knows when a result has gone out of date."""

from __future__ import annotations

import hashlib
import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import cache
from importlib.util import source_from_cache
from pathlib import Path
from types import FrameType
from typing import Any

from ...config.campaign.file import Campaign, CampaignPart
from ...protocols.check_module import INSTALLED_FOLDERS, OWN_MODULES_NAME
from ...protocols.programs.processes import stop_all_processes

PACKAGE_FOLDER = str(Path(__file__).parents[2])
IGNORED_FOLDERS = (*INSTALLED_FOLDERS, PACKAGE_FOLDER, "/proc/", "/sys/", "/dev/")
# A check may keep what it has read for later runs of the process, so its files are remembered for as long.
_paths_by_check: dict[str, set[str]] = {}
# Likewise a program's processes serve one simulated run after another. Program -> the hashes of what they have read.
_hashes_by_program: dict[object, dict[str, str]] = {}
UNWATCHED = {"": "unwatched"}  # no file has this hash, so a result with it is never used again


@contextmanager
def watch_read_files(campaign: Campaign, study_folder: Path | None) -> Iterator[dict[str, str]]:
    """Yields a dictionary that gets, at the end of the block, the hash of each file that the user's code has read."""
    known_hashes = _hashes_by_program.get(campaign.program)
    if campaign.program and (known_hashes is None or FileChanges().has_any_changed(known_hashes)):
        stop_all_processes()  # they may hold data that they have read unwatched, or that has changed since
        known_hashes = None
    with (
        _watch_check_file(campaign.checker, study_folder) as hashes,
        CampaignPart.of(campaign.subject).watch_data_files() as paths,
    ):
        yield hashes
    if paths is None:
        hashes |= UNWATCHED
    elif campaign.program:
        paths.discard(Path(campaign.source).resolve())  # a study compares its settings, not its text
        new_hashes = {path: hash_file(path) for path in map(str, paths)}
        _hashes_by_program[campaign.program] = (known_hashes or {}) | new_hashes
        hashes |= _hashes_by_program[campaign.program]


@contextmanager
def _watch_check_file(file: str | None, study_folder: Path | None) -> Iterator[dict[str, str]]:
    """Yields a dictionary that gets, at the end of the block, the hash of each file that this check has read."""
    hashes: dict[str, str] = {}
    if file is None:
        yield hashes
        return
    _install_hook()
    paths = _paths_by_check.setdefault(f"brownout_own_{file.removesuffix('.py')}", set())
    yield hashes
    own_folder = study_folder.absolute() if study_folder else None
    hashes.update({path: hash_file(path) for path in sorted(paths) if own_folder not in Path(path).parents})


def hash_file(path: str) -> str:
    """Empty for a file that cannot be read. The check may have looked for it."""
    with suppress(OSError):
        if Path(path).is_file():
            with Path(path).open("rb") as file:
                return hashlib.file_digest(file, "sha256").hexdigest()
    return ""


class FileChanges:
    """Reads each file once, however many results depend on it."""

    def __init__(self) -> None:
        self._hash_file = cache(hash_file)

    def has_any_changed(self, hashes: Mapping[str, str]) -> bool:
        return any(self._hash_file(path) != digest for path, digest in hashes.items())


@cache
def _install_hook() -> None:
    sys.addaudithook(_note_opened_file)


def _note_opened_file(event: str, arguments: tuple[Any, ...]) -> None:
    if event not in ("open", "sqlite3.connect") or not isinstance(arguments[0], str | bytes | os.PathLike):
        return
    if event == "open" and arguments[2] & (os.O_WRONLY | os.O_CREAT):
        return
    frame: FrameType | None = sys._getframe(1)
    while frame is not None and OWN_MODULES_NAME not in frame.f_globals:
        frame = frame.f_back
    if frame is None:
        return
    path = str(Path(os.fsdecode(arguments[0])).absolute())
    with suppress(ValueError):  # An import opens the compiled copy, and only looks at the date of its source.
        path = source_from_cache(path) if path.endswith(".pyc") else path
    if not path.startswith(IGNORED_FOLDERS):
        _paths_by_check.setdefault(frame.f_globals["__name__"], set()).add(path)
