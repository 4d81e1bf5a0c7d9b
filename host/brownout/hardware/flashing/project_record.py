"""What a board with a user's project holds, and how that differs from what it should hold. Must not talk to a board.

    brownout_project.json    the record: which project this is, and the digest of each file that was written for it
    brownout_before/         all that the board held earlier, under the same names
    brownout_after/          files that were in the way later, and that Brownout had not written

While there is a record, all else on the board belongs to the project. Without one, all else is the owner's.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import PurePosixPath

RECORD_FILE = "brownout_project.json"
BEFORE_FOLDER = "brownout_before"
AFTER_FOLDER = "brownout_after"
START_FILES = ("main.py", "main.mpy", "boot.py", "boot.mpy")  # in the order in which they are taken away
CODE_SUFFIXES = (".py", ".mpy")
DIGEST_LENGTH = 16
MAX_NAMED_FILES = 4


def digest_of(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:DIGEST_LENGTH]


def name_files(paths: Sequence[str]) -> str:
    """The first few, for a message."""
    rest = f" and {len(paths) - MAX_NAMED_FILES} more" if len(paths) > MAX_NAMED_FILES else ""
    return ", ".join(paths[:MAX_NAMED_FILES]) + rest


def list_parents(path: str) -> list[str]:
    return [str(parent) for parent in PurePosixPath(path).parents[:-1]]


@dataclass(frozen=True)
class BoardProject:
    """What one board is to hold.

    id: stands for the project, whatever its files contain. campaign_ids: those of all roles of its campaign.
    modules: the project's own code, by which a copy that its owner has made by hand is recognised.
    lacking: settings that the project imports and does not have. The board's own files of these names are used.
    named_files: those that its code names, and so may write.
    """

    id: str
    files: Mapping[str, bytes]
    campaign_ids: Collection[str] = ()
    modules: Collection[str] = ()
    lacking: Collection[str] = ()
    named_files: Collection[str] = ()

    def may_write(self, path: str) -> bool:
        """Whether a change of this file is the application's own work. Otherwise a person has made it."""
        if path in START_FILES:
            return False
        return not path.endswith(CODE_SUFFIXES) or path in self.named_files


@dataclass(frozen=True)
class Record:
    """What Brownout has written to a board, as it is stored there.

    files: path -> digest, as they were written. coming: the same for the files of an update that has not ended.
    """

    project: str = ""
    files: Mapping[str, str] = field(default_factory=dict)
    coming: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def parse(cls, data: bytes) -> Record:
        """A damaged record owns no file, so nothing is deleted on its word."""
        try:
            document = json.loads(data)
            return cls(str(document["project"]), dict(document["files"]), dict(document["coming"]))
        except (ValueError, KeyError, TypeError):
            return cls()

    def encode(self) -> bytes:
        return json.dumps(asdict(self), sort_keys=True, separators=(",", ":")).encode()

    @property
    def paths(self) -> set[str]:
        return {*self.files, *self.coming}

    def owns(self, path: str, digest: str | None) -> bool:
        """Whether Brownout has written this content. A new file is empty if the power failed while it was written."""
        if path in self.coming and digest in (self.coming[path], digest_of(b"")):
            return True
        return path in self.files and digest == self.files[path]


@dataclass(frozen=True)
class Holdings:
    """The project's part of a board. sizes: of each file. digests: of those that the record or the project names."""

    record: Record = field(default_factory=Record)
    sizes: Mapping[str, int] = field(default_factory=dict)
    folders: Collection[str] = ()
    digests: Mapping[str, str] = field(default_factory=dict)

    def is_ours(self, path: str) -> bool:
        return self.record.owns(path, self.digests.get(path))


@dataclass
class Update:
    """The steps after which a board holds a project. All are paths.

    removed: files of Brownout's that are no longer wanted. set_aside: what is in the way, and is not Brownout's.
    left_changed: files of the project that the application has changed, and that stay so.
    deleted: those among `written` that it may have deleted. They come back, but are no reason for an update.
    """

    written: list[str] = field(default_factory=list)
    removed: list[str] = field(default_factory=list)
    set_aside: list[str] = field(default_factory=list)
    left_changed: list[str] = field(default_factory=list)
    deleted: list[str] = field(default_factory=list)

    @property
    def paths(self) -> list[str]:
        return sorted({*self.written, *self.removed, *self.set_aside} - {*self.deleted})


def plan_update(project: BoardProject, holdings: Holdings, *, keeps_data: bool) -> Update:
    """keeps_data: what the application has written stays, unless the project brings a new version of that file."""
    update, record = Update(), holdings.record
    for path, data in sorted(project.files.items()):
        digest = digest_of(data)
        if holdings.digests.get(path) == digest:
            continue
        is_same_version = record.files.get(path) == digest and path not in record.coming
        is_applications_work = keeps_data and is_same_version and project.may_write(path)
        if is_applications_work and path in holdings.sizes:
            update.left_changed.append(path)
            continue
        update.written.append(path)
        if is_applications_work:
            update.deleted.append(path)

    needed_folders = {parent for path in update.written for parent in list_parents(path)}
    for path in sorted(holdings.sizes):
        if path in project.files:
            if path in update.written and not holdings.is_ours(path):
                update.set_aside.append(path)
        elif holdings.is_ours(path):
            update.removed.append(path)
        else:
            is_in_the_way = path in needed_folders or any(parent in update.written for parent in list_parents(path))
            if is_in_the_way or not (keeps_data and project.may_write(path)):
                update.set_aside.append(path)

    # A program that starts before it is complete would fail, or write nonsense.
    update.written.sort(key=lambda path: path in START_FILES)
    return update
