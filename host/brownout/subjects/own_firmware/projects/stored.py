"""Keeps a copy of a run's projects in its folder, and brings that back once they have changed or gone.

The archive has the program's modules and the files that a board has opened, with libraries and made-up settings, as
NUMBER/NAME/FILE for each program. Secrets are masked in it, and only its owner can read it.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

from ....config.campaign.under_test import UnderTest
from ....config.rig.file import Rig
from ....errors import RigError, UsageError
from ....hardware.flashing.project_record import digest_of
from ....history.documents import read_manifest
from ....history.folder import MANIFEST, TRIALS_FOLDER
from ....history.program_files import FOUND_ON_BOARDS_KEY, read_program_files
from ....history.runs import list_run_folders
from ....history.secret_search import find_named_secrets, list_campaign_texts
from ....history.stand_ins import StandIns
from ....history.stored_program import (
    OPENED_FILES_KEY,
    PROGRAM_ARCHIVE,
    UNPACKED_FOLDER,
    pack_program,
    read_stored_program,
)
from ....util.atomic_write import write_bytes
from .for_real_boards import RealProject
from .project import load_project


def find_project_secrets(under_test: UnderTest) -> StandIns:
    """Those that the projects and the campaign state. Raises UsageError if one that it names cannot be masked."""
    files = (ProjectCopy(under_test).files if under_test.program else {}) | list_campaign_texts(asdict(under_test))
    places = find_named_secrets(files, under_test.secrets)
    return StandIns().add(places, " ".join([*files, *under_test.all_programs, under_test.library]))


def digest_project_files(under_test: UnderTest, rig: Rig, boards: Sequence[str]) -> dict[str, dict[str, str]]:
    """Board -> path -> digest. Secrets are masked first, since a digest would confirm a guess at a short one.

    It is empty if a project cannot be loaded; the lab then says why.
    """
    stand_ins, digests = find_project_secrets(under_test), {}
    for program in under_test.all_programs:
        try:
            files = RealProject(program, under_test, rig).files
        except (RigError, UsageError, OSError):
            return {}
        digests[program] = {
            os.fsencode(stand_ins.mask(name, "name")).decode(errors="replace"): digest_of(stand_ins.mask(data, name))
            for name, data in files.items()
        }
    return {board: digests[under_test.program_for_board(board)] for board in boards}


class ProjectCopy:
    """The projects as they are when a run begins. It is empty if one cannot be loaded; the lab then says why."""

    def __init__(self, under_test: UnderTest) -> None:
        self._under_test = under_test
        self.files: dict[str, bytes] = {}
        self._modules: set[str] = set()
        self._folders: dict[str, str] = {}  # program -> its folder in the archive
        for number, program in enumerate(under_test.stored_programs, 1):
            try:
                project = load_project(Path(program), under_test.library, under_test.micropython)
            except (RigError, UsageError, OSError):
                self.files.clear()
                return
            # The name stays, since the kind of board may be guessed from it.
            self._folders[program] = f"{number}/{project.name.strip('/').replace('/', '-') or UNPACKED_FOLDER}"
            self.files |= {self._name_file(program, name): data for name, data in project.files.items()}
            self._modules |= {self._name_file(program, name) for name in project.modules}

    def _name_file(self, program: str, name: str) -> str:
        return os.fsencode(f"{self._folders[program]}/{name}").decode(errors="replace")

    def store(self, run: Path) -> None:
        """Call it when the boards have stopped, since only then is it known what they have used."""
        manifest = read_manifest(run) if (run / MANIFEST).exists() else {}
        opened_by_board = manifest.get(OPENED_FILES_KEY, {})
        if FOUND_ON_BOARDS_KEY in manifest:  # Real boards do not tell, so the files that the code names count.
            code = b"".join(self.files.get(name, b"") for name in self._modules)
            opened_by_board = {
                board: [path for path in paths if os.fsencode(Path(path).name) in code]
                for board, paths in read_program_files(manifest).items()
            }
        names = set(self._modules) if opened_by_board else set()
        names.update(*map(read_stored_program, list_run_folders(run / TRIALS_FOLDER)))
        for board, opened in opened_by_board.items():
            names |= {self._name_file(self._under_test.program_for_board(board), name) for name in opened}
        if files := {name: self.files[name] for name in sorted(names & self.files.keys())}:
            write_bytes(run / PROGRAM_ARCHIVE, pack_program(StandIns.read(run).mask(files)), private=True)


def unpack_if_changed(under_test: UnderTest, run: Path, stand_ins: StandIns) -> dict[str, Any]:
    """Returns the keys of [under_test] that lead to the run's copy; none if the projects still have those files."""
    stored = read_stored_program(run)
    current = stand_ins.mask(ProjectCopy(under_test).files) if stored else {}
    if all(name in current and _is_copy(data, current[name]) for name, data in stored.items()):
        return {}
    folder = run.resolve() / UNPACKED_FOLDER
    _unpack(stored, folder)
    roots = {name.split("/")[0]: str(folder.joinpath(*name.split("/")[:2])) for name in stored}
    paths = {path: roots.get(str(number), path) for number, path in enumerate(under_test.stored_programs, 1)}
    programs = {board: paths[path] for board, path in under_test.programs.items()}
    return {"program": paths[under_test.program], "programs": programs, "library": str(folder)}


def _is_copy(copy: bytes, original: bytes) -> bool:
    """Earlier releases put an asterisk for each character of a secret."""
    return re.sub(rb"\*{6,}", lambda mask: original[mask.start() : mask.end()], copy) == original


def _unpack(files: Mapping[str, bytes], folder: Path) -> None:
    """The user has agreed to run only what the archive holds, so other files in that place are refused."""
    try:
        if os.path.lexists(folder):
            paths = (path for path in folder.rglob("*") if path.is_file())
            if {path.relative_to(folder).as_posix(): path.read_bytes() for path in paths} != files:
                raise UsageError(f"{folder}: differs from the run's {PROGRAM_ARCHIVE}; move that folder away")
            return
        folder.mkdir(0o700)
        for name, data in files.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            write_bytes(folder / name, data, private=True)
    except OSError as error:
        raise UsageError(f"{folder}: the run's program cannot be unpacked there: {error.strerror}") from None
