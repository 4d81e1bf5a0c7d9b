"""What a run's manifest says about the files of a user's MicroPython project."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from typing import Any

PROGRAM_FILES_KEY = "program_files"  # board -> path -> digest, for the files that `program` had when the run began
FOUND_ON_BOARDS_KEY = "program_on_boards"  # real board -> whether it held those, such as "same" or UNREAD
UNREAD = "unread"

FilesByBoard = Mapping[str, Mapping[str, str]]


def read_program_files(manifest: Mapping[str, Any]) -> FilesByBoard:
    """Without the boards of which nobody knows whether they ran these files."""
    found = manifest.get(FOUND_ON_BOARDS_KEY, {})
    return {board: files for board, files in manifest.get(PROGRAM_FILES_KEY, {}).items() if found.get(board) != UNREAD}


def digest_program_files(files: Mapping[str, str]) -> str:
    return hashlib.sha256(json.dumps(files, sort_keys=True).encode()).hexdigest()


def list_differing_files(first: FilesByBoard, second: FilesByBoard) -> list[str]:
    """The paths that differ on some board that both have."""
    boards = first.keys() & second.keys()
    return sorted({path for board in boards for path, _digest in first[board].items() ^ second[board].items()})
