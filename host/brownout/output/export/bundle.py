"""Packs a run's folder into one archive, which can be checked and replayed wherever brownout is installed.

The same folder always gives the same bytes. The archive must contain the whole run, but no file owners and no folder
names from this machine, so leading folders are stripped from the paths in the run's documents.
"""

from __future__ import annotations

import gzip
import io
import json
import re
import tarfile
import zlib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from markupsafe import escape

from ...errors import UsageError
from ...history import integrity
from ...history.checkpoint import RESUME_FOLDER
from ...history.folder import FAULTS, MANIFEST, REPORT, VERDICT, read_json_object
from ...util.atomic_write import replace_atomically

SUFFIX = ".tar.gz"
README_TEMPLATE = """The run {run}, of brownout.

    tar xf {run}{suffix}
    brownout check {run}
    brownout replay {run}
    brownout report {run}
"""


FILES_WITH_PATHS = (MANIFEST, VERDICT, FAULTS, REPORT)  # only these files and the logs can contain folder names


def export(run_folder: Path, output_path: Path) -> Path:
    manifest = read_json_object(run_folder, MANIFEST)
    integrity.verify_checksums(
        run_folder,
        manifest,
        (*integrity.RECORD_FILES, integrity.FLIGHT_BOARDS, integrity.FLIGHT_TAP, integrity.FLIGHT_FIRMWARE),
    )
    folder_pattern, checksums, faults_checksum = (
        _local_folder_pattern(run_folder, manifest),
        manifest.get(integrity.CHECKSUMS_KEY, {}),
        "",
    )
    run_name = run_folder.resolve().name
    if run_folder.resolve() in output_path.resolve().parents:
        raise UsageError(f"--out {output_path}: inside the run itself; choose a path outside {run_folder}")
    readme = README_TEMPLATE.format(run=run_name, suffix=SUFFIX).encode()
    with (
        replace_atomically(output_path) as draft,
        draft.open("wb") as file,
        gzip.GzipFile(filename="", mode="wb", fileobj=file, mtime=0) as gzip_file,
        tarfile.open(fileobj=gzip_file, mode="w", format=tarfile.PAX_FORMAT) as archive,
    ):
        _add_archive_member(archive, f"{run_name}/README.txt", readme)
        for path in sorted(run_folder.rglob("*")):
            relative_path = path.relative_to(run_folder).as_posix()
            if path.is_file() and relative_path != "README.txt" and path.parent.name != RESUME_FOLDER:  # passwords
                data = path.read_bytes()
                if relative_path in FILES_WITH_PATHS or path.suffix == ".log":
                    data = folder_pattern.sub(b"", data)
                if relative_path == FAULTS:
                    faults_checksum = f"{zlib.crc32(data):08x}"
                elif (
                    relative_path == MANIFEST and FAULTS in checksums
                ):  # FAULTS sorts first, so `faults_checksum` is its new checksum
                    data = data.replace(checksums[FAULTS].encode(), faults_checksum.encode())
                _add_archive_member(archive, f"{run_name}/{relative_path}", data)
    return output_path


def _local_folder_pattern(run_folder: Path, manifest: Mapping[str, Any]) -> re.Pattern[bytes]:
    """Matches the folders that a run's documents may name: its current and original location, and the user's home."""
    lab_directory = manifest.get("lab", {}).get("directory")
    rig_file = manifest.get("rig_file")
    folders = [run_folder.absolute().parent, run_folder.resolve().parent, Path.home()]
    folders += [Path(lab_directory).parent.parent] if lab_directory else []
    folders += [Path(rig_file).parent] if rig_file else []
    folders += [
        Path(argument).parent
        for argument in (*manifest.get("again", ()), manifest.get("firmware", ""))
        if "/" in argument
    ]
    all_paths = {
        str(path) for folder in folders for path in (folder, *folder.parents) if len(path.parts) > 2 or path in folders
    }
    spellings = {spelling for path in all_paths for spelling in _path_spellings(path)} - {"/", "."}
    longest_first = sorted(spellings, key=lambda spelling: (-len(spelling), spelling))
    return re.compile(
        b"(?:" + b"|".join(re.escape(spelling.encode()) for spelling in longest_first) + rb")(?:/|(?![\w.-]))"
    )


def _path_spellings(path: str) -> set[str]:
    """The ways to write a path: in text, in JSON, in a page, and in a command on a page."""
    shell_quoted = path.replace("'", "'\"'\"'")
    return {
        path,
        json.dumps(path)[1:-1],
        json.dumps(path, ensure_ascii=False)[1:-1],
        escape(path),
        escape(shell_quoted),
    }


def _add_archive_member(archive: tarfile.TarFile, name: str, data: bytes) -> None:
    member = tarfile.TarInfo(name)
    member.size, member.mode = len(data), 0o644
    archive.addfile(member, io.BytesIO(data))
