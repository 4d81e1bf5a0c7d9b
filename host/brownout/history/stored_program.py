"""Packs and reads the copy of a user's project that a run keeps. Must not execute any of it."""

from __future__ import annotations

import io
import zipfile
from collections.abc import Mapping
from pathlib import Path, PureWindowsPath

from .integrity import translate_read_errors

PROGRAM_ARCHIVE = "program.zip"
UNPACKED_FOLDER = "program"
OPENED_FILES_KEY = "opened_files"  # in the manifest: board -> the files of its project that it has used
MAX_UNPACKED_BYTES = 256 * 1024 * 1024


def pack_program(files: Mapping[str, bytes]) -> bytes:
    """The same files always give the same bytes."""
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        for name, data in files.items():
            archive.writestr(zipfile.ZipInfo(name), data, zipfile.ZIP_DEFLATED)  # which has a fixed date
    return buffer.getvalue()


def read_stored_program(run: Path) -> dict[str, bytes]:
    """Its files by their relative paths; none if the run has kept no project. Raises UsageError if it is damaged."""
    path = run / PROGRAM_ARCHIVE
    if not path.exists():
        return {}
    with translate_read_errors(path), zipfile.ZipFile(path) as archive:
        if sum(member.file_size for member in archive.infolist()) > MAX_UNPACKED_BYTES:
            raise ValueError("it holds more than any boards can")
        for name in map(PureWindowsPath, archive.namelist()):  # which knows both kinds of slash
            if name.anchor or ".." in name.parts:
                raise ValueError("a path leads out of the archive")
        return {name: archive.read(name) for name in archive.namelist()}
