"""Keeps a copy of a run's projects in its folder, and brings that back once they have changed or gone.

The archive has what the boards got, with libraries and made-up settings, as NUMBER/NAME/FILE for each program.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from ....config.campaign.under_test import UnderTest
from ....errors import RigError, UsageError
from ....history.folder import TRIALS_FOLDER
from ....history.stored_program import PROGRAM_ARCHIVE, UNPACKED_FOLDER, pack_program, read_stored_program
from .project import load_project


def _read_projects(under_test: UnderTest) -> dict[str, bytes]:
    """Empty if one cannot be loaded. The lab says why when it starts."""
    files = {}
    for number, program in enumerate(under_test.stored_programs, 1):
        try:
            project = load_project(Path(program), under_test.library)
        except (RigError, UsageError, OSError):
            return {}
        # The name stays, since the kind of board may be guessed from it.
        folder = project.name.strip("/").replace("/", "-") or UNPACKED_FOLDER
        for name, data in project.files.items():
            files[os.fsencode(f"{number}/{folder}/{name}").decode(errors="replace")] = data
    return files


def store_projects(under_test: UnderTest, run: Path) -> None:
    if not (files := _read_projects(under_test)):
        return
    archive = pack_program(files)

    # Trials share their run's copy on the disk, where that allows it.
    with suppress(OSError):
        shared = run.parent.parent / PROGRAM_ARCHIVE
        if run.parent.name == TRIALS_FOLDER and shared.read_bytes() == archive:
            (run / PROGRAM_ARCHIVE).hardlink_to(shared)
            return
    (run / PROGRAM_ARCHIVE).write_bytes(archive)


def unpack_if_changed(under_test: UnderTest, run: Path) -> dict[str, Any]:
    """Returns the keys of [under_test] that lead to the run's copy; none if the projects still have those files."""
    stored = read_stored_program(run)
    if not stored or stored.items() <= _read_projects(under_test).items():
        return {}
    folder = run.resolve() / UNPACKED_FOLDER
    _unpack(stored, folder)
    roots = {name.split("/")[0]: str(folder.joinpath(*name.split("/")[:2])) for name in stored}
    paths = {path: roots.get(str(number), path) for number, path in enumerate(under_test.stored_programs, 1)}
    programs = {board: paths[path] for board, path in under_test.programs.items()}
    return {"program": paths[under_test.program], "programs": programs, "library": str(folder)}


def _unpack(files: Mapping[str, bytes], folder: Path) -> None:
    """The user has agreed to run only what the archive holds, so other files in that place are refused."""
    try:
        if os.path.lexists(folder):
            paths = (path for path in folder.rglob("*") if path.is_file())
            if {path.relative_to(folder).as_posix(): path.read_bytes() for path in paths} != files:
                raise UsageError(f"{folder}: differs from the run's {PROGRAM_ARCHIVE}; move that folder away")
            return
        for name, data in files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_bytes(data)
    except OSError as error:
        raise UsageError(f"{folder}: the run's program cannot be unpacked there: {error.strerror}") from None
