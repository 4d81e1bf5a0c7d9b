"""Chooses what a bundle holds of a user's project, and makes the run's campaigns name that copy. Writes nothing."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path

from ...config.campaign.under_test import UnderTest
from ...history.documents import read_manifest
from ...history.folder import TRIALS_FOLDER, read_manifest_and_plan
from ...history.runs import list_run_folders
from ...history.search_record import find_counterexample
from ...history.secret_forms import STAND_IN
from ...history.stored_program import OPENED_FILES_KEY, PROGRAM_ARCHIVE, read_stored_program
from ...util.toml_writer import format_toml_string

PROJECT_FOLDER = "project"  # in the bundle; its receiver may edit it
START_FILES = ("boot.py", "main.py")
UNDER_TEST_HEADER = "\n[under_test]\n"


def is_inside(path: Path, folder: Path) -> bool:
    """False for a link that leads out of the folder."""
    return Path(os.path.realpath(path)).is_relative_to(folder.resolve())


def list_own_folders(run: Path) -> list[Path]:
    """That of the run, and then those of its trials, or of the counterexample that its search has found."""
    trials = sorted(trial for trial in list_run_folders(run / TRIALS_FOLDER) if is_inside(trial, run))
    return [run, *trials, *filter(None, [find_counterexample(run)])]


class BundledProject:
    """The part of a run's project that goes into its bundle.

    files: by their names in the run's copy; none if the run has kept no project.
    left_out: the names, within their projects, of the files that no board has used.
    knows_use: false if the run has not recorded which files those are, so that all are included.
    is_withheld: the user wants none of it in the bundle. stand_ins: one for each secret that the bundle leaves out.
    """

    def __init__(self, run: Path, *, all_files: bool, is_withheld: bool = False) -> None:
        self.run, folders, under_test = (
            run,
            list_own_folders(run),
            read_manifest_and_plan(run)[1].get("under_test") or {},
        )
        self.is_withheld = is_withheld and bool(under_test)
        self._campaign_files = [] if is_withheld else [*under_test.get("files", ()), *under_test.get("board_files", ())]
        self.stand_ins: set[str] = set()
        stored_files: dict[str, bytes] = {}
        for folder in () if is_withheld else folders:
            if is_inside(folder / PROGRAM_ARCHIVE, folder):
                stored_files |= read_stored_program(folder)
        self._under_test = UnderTest.from_json(under_test) if stored_files else None

        used_names = self._list_used_names(folders)
        self.knows_use = used_names is not None
        self.files = stored_files
        if used_names is not None and not all_files:
            self.files = {name: data for name, data in stored_files.items() if _locate(name) in used_names}
        self.left_out = sorted({_locate(name)[1] for name in stored_files.keys() - self.files.keys()})

    def _list_used_names(self, folders: list[Path]) -> set[tuple[int, str]] | None:
        """(the number of its program, its name there) for each file that a board has used in any of these runs."""
        under_test = self._under_test
        manifests = [read_manifest(folder) for folder in folders]
        records = [manifest[OPENED_FILES_KEY] for manifest in manifests if manifest.get(OPENED_FILES_KEY)]
        if under_test is None or not records:
            return None
        numbers = {program: number for number, program in enumerate(under_test.stored_programs, 1)}
        used_names = {(number, name) for number in numbers.values() for name in START_FILES}
        for names_by_board in records:
            for board, names in names_by_board.items():
                used_names.update((numbers[under_test.program_for_board(board)], name) for name in names)
        return used_names

    def list_names(self) -> list[str]:
        return sorted({_locate(name)[1] for name in self.files} | {*self._campaign_files})

    def note_stand_ins(self, data: bytes) -> None:
        self.stand_ins.update(STAND_IN.findall(data.decode(errors="replace")))

    def select(self, stored_files: Mapping[str, bytes]) -> dict[str, bytes]:
        return {name: data for name, data in stored_files.items() if name in self.files}

    def adapt_campaign(self, text: str, depth: int) -> str:
        """Has a campaign that Brownout wrote name the bundle's copy. depth: how many folders below the top it lies."""
        if self._under_test is None:
            return text
        copy_path = "../" * depth + PROJECT_FOLDER
        roots = {_locate(name)[0]: "/".join(name.split("/")[:2]) for name in self.files}
        # The copy has the project's libraries, so nothing has to be fetched.
        head, header, rest = text.partition(UNDER_TEST_HEADER)
        rest = re.sub(r"(?m)^library = .*\n", "", rest, count=1)
        for number, program in enumerate(self._under_test.stored_programs, 1):
            if number in roots:
                rest = rest.replace(format_toml_string(program), format_toml_string(f"{copy_path}/{roots[number]}"))
        return f"{head}{header}library = {format_toml_string(copy_path)}\n{rest}"


def _locate(stored_name: str) -> tuple[int, str]:
    """The number of a file's program, and its name there."""
    number, _, rest = stored_name.partition("/")
    return int(number) if number.isdecimal() else 0, rest.partition("/")[2]
