"""Installs a user's project on a board, compares a board with it, and gives the board back; see project_record.py.

The power may fail between any two steps, or in the middle of one. These rules make that harmless:

- A file is deleted or overwritten only if the record has its digest. Any other is moved, which is atomic.
- All of the owner's files are moved away before there is a record, and come back only after it has gone. So the
  application can neither import nor overwrite one of them, and finds what it finds in the simulator.
- The owner's program never starts with a part of its data: its start files leave first, and come back last.
- The record names a file before that is written.

Must not know how the board is reached.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum
from itertools import count
from posixpath import basename, dirname
from typing import Protocol

from ...errors import RigError
from .project_record import (
    AFTER_FOLDER,
    BEFORE_FOLDER,
    RECORD_FILE,
    START_FILES,
    BoardProject,
    Holdings,
    Record,
    Update,
    digest_of,
    list_parents,
    plan_update,
)
from .space import FILE_BLOCK_BYTES, required_free_bytes

DRAFT_FILE = "brownout_project.new"
OWN_NAMES = (RECORD_FILE, DRAFT_FILE, BEFORE_FOLDER, AFTER_FOLDER)
FOLDER = -1  # in place of a size


class BoardFiles(Protocol):
    """A board's file system. Changes happen in the order of their calls, and none after one has failed."""

    def list_folder(self, folder: str) -> dict[str, int]:
        """Name -> size, or FOLDER. It is empty if there is no such folder. The root is ""."""

    def digest(self, path: str) -> str: ...

    def read(self, path: str) -> bytes: ...

    def count_free_bytes(self) -> int: ...

    def write(self, files: Mapping[str, bytes]) -> None:
        """Makes their folders too. Returns once all are verified."""

    def move(self, path: str, new_path: str) -> None: ...

    def remove(self, path: str) -> None:
        """Removes a file if it is there, and the folders that become empty by that."""

    def make_folder(self, folder: str) -> None:
        """Does nothing if it is there."""

    def remove_folder_if_empty(self, folder: str) -> None: ...


class ProjectRefusedError(RigError):
    """The board cannot take the project. Nothing has been written to it."""


class Installer(StrEnum):
    """Who has put a board's program there."""

    THIS_PROJECT = "this project"  # `brownout flash`, for one of this campaign's programs
    OTHER_PROJECT = "other project"
    OWNER = "owner"  # also if somebody has changed the code that Brownout had installed


@dataclass(frozen=True)
class Comparison:
    """How a board differs from a project.

    differences: the files by which the board is not the project. has_data: the application has written files.
    """

    installer: Installer
    differences: list[str]
    left_changed: list[str] = field(default_factory=list)
    has_data: bool = False


@dataclass
class Changes:
    """What was done to a board. kept, set_aside: old path -> new path."""

    written: list[str] = field(default_factory=list)
    removed: list[str] = field(default_factory=list)
    left_changed: list[str] = field(default_factory=list)
    unchanged: int = 0
    kept: dict[str, str] = field(default_factory=dict)
    set_aside: dict[str, str] = field(default_factory=dict)
    given_back: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Installation:
    """An installation that is known to fit. project: with the board's own settings among its files."""

    project: BoardProject
    holdings: Holdings
    update: Update
    is_first: bool
    drops_data: bool


def _order_for_leaving(names: Iterable[str]) -> list[str]:
    return sorted(names, key=lambda name: (START_FILES.index(name) if name in START_FILES else len(START_FILES), name))


class ProjectKeeper:
    """The project on one board. `changes` grows with each step."""

    def __init__(self, board: BoardFiles) -> None:
        self._board = board
        self._after_names: set[str] | None = None
        self.changes = Changes()

    # Reading.

    def _list_top_level(self) -> list[str]:
        return _order_for_leaving(name for name in self._board.list_folder("") if name not in OWN_NAMES)

    def _is_file(self, path: str) -> bool:
        return self._board.list_folder(dirname(path)).get(basename(path), FOLDER) != FOLDER

    def list_tree(self, names: Collection[str], folder: str = "") -> dict[str, int]:
        """Path -> size or FOLDER, for these entries of a folder and all below them."""
        tree = {}
        for name, size in self._board.list_folder(folder).items():
            if folder or name in names:
                path = f"{folder}/{name}" if folder else name
                tree[path] = size
                tree |= self.list_tree((), path) if size == FOLDER else {}
        return tree

    def _read_holdings(self, wanted_paths: Collection[str] = ()) -> Holdings | None:
        """None if the board has no record."""
        if not self._is_file(RECORD_FILE):
            return None
        record = Record.parse(self._board.read(RECORD_FILE))
        tree = self.list_tree(self._list_top_level())
        sizes = {path: size for path, size in tree.items() if size != FOLDER}
        digests = {path: self._board.digest(path) for path in sorted(sizes.keys() & {*record.paths, *wanted_paths})}
        return Holdings(record, sizes, tree.keys() - sizes.keys(), digests)

    def _add_own_settings(self, project: BoardProject, hidden_paths: Collection[str] = ()) -> BoardProject:
        """Copies the owner's files for those that the project lacks. `lacking` keeps the ones that are not there."""
        if not project.lacking:
            return project
        prefixes = [f"{BEFORE_FOLDER}/"] + ([] if self._is_file(RECORD_FILE) else [""])
        files = dict(project.files)
        for name in project.lacking:
            paths = (f"{prefix}{folder}{name}" for prefix in prefixes for folder in ("", "lib/"))
            if path := next((path for path in paths if path not in hidden_paths and self._is_file(path)), ""):
                files[name] = self._board.read(path)
        return replace(project, files=files, lacking=[name for name in project.lacking if name not in files])

    def compare(self, project: BoardProject) -> Comparison:
        """Writes nothing."""
        holdings = self._read_holdings([*project.files, *project.lacking])
        if holdings is None:
            return Comparison(Installer.OWNER, self._compare_own_copy(project))
        project = self._add_own_settings(project)
        update = plan_update(project, holdings, keeps_data=True)
        if edited := [path for path in update.set_aside if not project.may_write(path)]:
            return Comparison(Installer.OWNER, edited)
        is_same_project = holdings.record.project in (project.id, *project.campaign_ids)
        installer = Installer.THIS_PROJECT if is_same_project else Installer.OTHER_PROJECT
        has_data = bool(plan_update(project, holdings, keeps_data=False).paths)
        return Comparison(installer, update.paths, update.left_changed, has_data)

    def _compare_own_copy(self, project: BoardProject) -> list[str]:
        """Only the code counts, since its owner will have left out documents, and given it settings of their own."""

        def is_alike(path: str) -> bool:
            if not self._is_file(path):
                return False
            return project.may_write(path) or self._board.digest(path) == digest_of(project.files[path])

        differences = [path for path in sorted(project.modules) if not is_alike(path)]

        # A new ESP32 has a boot.py that holds only comments.
        for path in ("boot.py", "main.py"):
            if path not in project.files and self._is_file(path):
                lines = (line.strip() for line in self._board.read(path).splitlines())
                differences += [path] if any(line and not line.startswith(b"#") for line in lines) else []
        return differences

    # Installing.

    def prepare(self, project: BoardProject, *, drops_data: bool, firmware_sizes: Mapping[str, int]) -> Installation:
        """Writes nothing. Raises ProjectRefusedError.

        drops_data: the application is to begin without the files that it has written.
        firmware_sizes: of the files of Brownout's firmware, which the caller removes before `install`.
        """
        project = self._add_own_settings(project, firmware_sizes)
        if project.lacking:
            raise ProjectRefusedError(
                f"neither the project nor the board has {' or '.join(project.lacking)}, and the simulator's made-up"
                " settings are not for real boards; add that to the project, or to `files` in [under_test]"
            )
        found = self._read_holdings(project.files)
        holdings = found or Holdings()
        is_same_project = holdings.record.project in (project.id, *project.campaign_ids)
        update = plan_update(project, holdings, keeps_data=is_same_project and not drops_data)
        installation = Installation(project, holdings, update, found is None, drops_data and is_same_project)
        if update.written:
            self._require_room(installation, firmware_sizes)
        return installation

    def _require_room(self, installation: Installation, firmware_sizes: Mapping[str, int]) -> None:
        project, holdings, update = installation.project, installation.holdings, installation.update
        record_bytes = len(self._describe_unfinished(installation).encode())
        new_sizes = {DRAFT_FILE: record_bytes, RECORD_FILE: record_bytes}
        folders = {parent for path in update.written for parent in list_parents(path)} - set(holdings.folders)
        folders |= {BEFORE_FOLDER, AFTER_FOLDER} if installation.is_first else set()
        new_sizes |= {f"{folder}/": 0 for folder in folders}
        new_sizes |= {path: len(project.files[path]) for path in update.written}

        # A file that is set aside frees nothing. Nor does one of the firmware's that has the name of a new one, again.
        old_sizes = {path: size for path, size in holdings.sizes.items() if path not in update.set_aside}
        leaving_sizes = {f"firmware/{path}": size for path, size in firmware_sizes.items()}
        needed_bytes = required_free_bytes(old_sizes | leaving_sizes, [*update.removed, *leaving_sizes], new_sizes)
        free_bytes = self._board.count_free_bytes()
        if free_bytes < needed_bytes:
            largest = max(update.written, key=lambda path: len(project.files[path]))
            largest_kib = max(len(project.files[largest]), FILE_BLOCK_BYTES) // 1024
            raise ProjectRefusedError(
                f"the project does not fit: it needs {needed_bytes // 1024} KiB, and {free_bytes // 1024} are free;"
                f" its largest new file is {largest}, with {largest_kib} KiB"
            )

    @staticmethod
    def _describe_unfinished(installation: Installation) -> Record:
        project, holdings, update = installation.project, installation.holdings, installation.update
        files = {path: digest_of(data) for path, data in project.files.items() if path not in update.written}
        files |= {path: holdings.digests[path] for path in (*update.written, *update.removed) if holdings.is_ours(path)}
        return Record(project.id, files, {path: digest_of(project.files[path]) for path in update.written})

    def install(self, installation: Installation) -> None:
        project, holdings, update = installation.project, installation.holdings, installation.update
        board, changes = self._board, self.changes
        if installation.is_first:
            self._keep_owners_files()
        for path in _order_for_leaving(update.set_aside):
            self._set_aside(path, is_data=installation.drops_data and project.may_write(path))

        unfinished = self._describe_unfinished(installation)
        finished = Record(project.id, {path: digest_of(data) for path, data in project.files.items()})
        if unfinished != finished:
            self._write_record(unfinished)
        for path in update.removed:
            board.remove(path)
            changes.removed.append(path)

        # An empty folder would hide a module of its name.
        emptied = {parent for path in update.set_aside for parent in list_parents(path)}
        for folder in sorted(holdings.folders, reverse=True):
            if installation.drops_data or folder in emptied or {folder, *list_parents(folder)} & {*update.written}:
                board.remove_folder_if_empty(folder)
        board.write({path: project.files[path] for path in update.written})
        changes.written, changes.left_changed = update.written, update.left_changed
        changes.unchanged = len(project.files) - len(update.written)
        if unfinished != finished or holdings.record != finished:
            self._write_record(finished)

    def _keep_owners_files(self) -> None:
        # The second folder is made now, since the application may leave no room for it.
        self._board.make_folder(BEFORE_FOLDER)
        self._board.make_folder(AFTER_FOLDER)
        kept_names = self._board.list_folder(BEFORE_FOLDER)
        for name in self._list_top_level():
            if name in kept_names:  # it has appeared after an earlier attempt
                self._set_aside(name)
            else:
                self._board.move(name, f"{BEFORE_FOLDER}/{name}")
                self.changes.kept[name] = f"{BEFORE_FOLDER}/{name}"
        if names := self._list_top_level():
            raise RigError(f"{names[0]} is still on the board after it was moved, so nothing was installed")

    def _write_record(self, record: Record) -> None:
        self._board.write({DRAFT_FILE: record.encode()})
        self._board.move(DRAFT_FILE, RECORD_FILE)

    def _set_aside(self, path: str, *, is_data: bool = False) -> None:
        """is_data: each run may write this file anew, so only its first version is kept."""
        if self._after_names is None:
            self._board.make_folder(AFTER_FOLDER)
            self._after_names = set(self._board.list_folder(AFTER_FOLDER))
        flat_name = path.replace("/", "-")
        if is_data and flat_name in self._after_names:
            self._board.remove(path)
            self.changes.removed.append(path)
            return
        names = (flat_name if number == 1 else f"{flat_name}.{number}" for number in count(1))
        name = next(name for name in names if name not in self._after_names)
        self._after_names.add(name)
        self._board.move(path, f"{AFTER_FOLDER}/{name}")
        self.changes.set_aside[path] = f"{AFTER_FOLDER}/{name}"

    # Giving back.

    def give_back(self) -> None:
        board = self._board
        board.remove(DRAFT_FILE)
        if (holdings := self._read_holdings()) is not None:
            for path in _order_for_leaving(filter(holdings.is_ours, holdings.sizes)):
                board.remove(path)
                self.changes.removed.append(path)
            for folder in sorted(holdings.folders, reverse=True):
                board.remove_folder_if_empty(folder)
            for name in self._list_top_level():
                self._set_aside(name)
            board.remove(RECORD_FILE)

        present_names = self._list_top_level()
        for name in reversed(_order_for_leaving(board.list_folder(BEFORE_FOLDER))):
            if name in present_names:
                self._set_aside(name)
            board.move(f"{BEFORE_FOLDER}/{name}", name)
            self.changes.given_back.insert(0, name)

        # As long as the first folder is there, the next attempt knows that something is left to do.
        board.remove_folder_if_empty(AFTER_FOLDER)
        board.remove_folder_if_empty(BEFORE_FOLDER)
