"""Packs a run's folder into one archive, which can be checked and replayed wherever brownout is installed.

The same folder always gives the same bytes. The archive must contain the whole run, but no file owners and no folder
names from this machine, so leading folders are stripped from the paths in the run's documents.
"""

from __future__ import annotations

import gzip
import io
import json
import re
import stat
import tarfile
import zlib
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from markupsafe import escape

from ...config.campaign.recorded_tables import TABLES_KEY
from ...errors import UsageError
from ...execution.recording.rerun_command import CAMPAIGN_COPY
from ...history import integrity
from ...history.checkpoint import RESUME_FOLDER
from ...history.documents import read_manifest, read_plan
from ...history.failed_test import FAILED_TEST
from ...history.folder import FAULTS, MANIFEST, PLAN, REPORT, TRIALS_FOLDER, VERDICT
from ...history.runs import SET_KEY
from ...history.search_record import COUNTEREXAMPLE_FOLDER, SEARCH_FILE
from ...history.stand_ins import TABLE_FILE
from ...history.stored_program import PROGRAM_ARCHIVE, UNPACKED_FOLDER, pack_program, read_stored_program
from ...history.upgrade import RECORDED_RIG_FILE_KEY
from ...util.outputs import open_output
from .bundled_project import PROJECT_FOLDER, BundledProject, is_inside, list_own_folders

SUFFIX = ".tar.gz"
README_TEMPLATE = """The run {run}, of brownout. In the folder where you have unpacked it:

    brownout check {run}
    brownout report {run}
"""
REPLAY_README_TEMPLATE = "    brownout replay {run}\n"
PROJECT_README_TEMPLATE = """
The folder {run}/project has the project. To run the test again on that copy:

    brownout run {run}/{campaign} --rig {rung} --seed {seed}
"""
FILES_WITH_PATHS = (MANIFEST, VERDICT, FAULTS, REPORT, FAILED_TEST, SEARCH_FILE)  # only they and logs name folders


def export(run_folder: Path, output_path: Path, *, project: BundledProject | None = None) -> Path:
    """project: what to include of a user's project; by default the files that it has used."""
    project = project or BundledProject(run_folder, all_files=False)
    folders = list_own_folders(project.run)
    for folder in folders:
        names = (*integrity.RECORD_FILES, integrity.FLIGHT_BOARDS, integrity.FLIGHT_TAP, integrity.FLIGHT_FIRMWARE)
        integrity.verify_checksums(folder, read_manifest(folder), names)
    if run_folder.resolve() in output_path.resolve().parents:
        raise UsageError(f"--out {output_path}: inside the run itself; choose a path outside {run_folder}")
    run_name = run_folder.resolve().name
    with (
        open_output(output_path) as draft,
        draft.open("wb") as file,
        gzip.GzipFile(filename="", mode="wb", fileobj=file, mtime=0) as gzip_file,
        tarfile.open(fileobj=gzip_file, mode="w", format=tarfile.PAX_FORMAT) as archive,
    ):
        _add_archive_member(archive, f"{run_name}/README.txt", _format_readme(folders, project).encode())
        for folder in folders:
            for path, data in _iter_files(folder, project, run_folder / folder.relative_to(project.run)):
                project.note_stand_ins(data)
                _add_archive_member(archive, f"{run_name}/{path.relative_to(project.run).as_posix()}", data, path)
        for name, data in project.files.items():
            project.note_stand_ins(data)
            _add_archive_member(archive, f"{run_name}/{PROJECT_FOLDER}/{name}", data, run_folder / PROGRAM_ARCHIVE)
    return output_path


def _format_readme(folders: Sequence[Path], project: BundledProject) -> str:
    """folders: that of the run, and then those of its trials."""
    run_name, manifest = folders[0].resolve().name, read_manifest(folders[0])
    text = README_TEMPLATE.format(run=run_name)
    if not read_plan(folders[0]).get("under_test"):  # a user's own firmware records nothing to replay
        text += REPLAY_README_TEMPLATE.format(run=run_name)
    campaigns = [folder / CAMPAIGN_COPY for folder in folders if (folder / CAMPAIGN_COPY).exists()]
    if not (project.files and campaigns):
        return text
    campaign, rung, seed = campaigns[0].relative_to(folders[0]).as_posix(), manifest["rung"], manifest["seed"]
    return text + PROJECT_README_TEMPLATE.format(run=run_name, campaign=campaign, rung=rung, seed=seed)


def _iter_files(folder: Path, project: BundledProject, original: Path) -> Iterator[tuple[Path, bytes]]:
    """The files of one run as the bundle has them, without those of its trials. original: before it was masked."""
    manifest = read_manifest(folder)
    folder_pattern, checksums = _local_folder_pattern(original, manifest), manifest.get(integrity.CHECKSUMS_KEY, {})
    # The first two hold passwords. The bundle has its own of the others.
    skipped_names = {
        "lab",
        RESUME_FOLDER,
        TRIALS_FOLDER,
        COUNTEREXAMPLE_FOLDER,
        "README.txt",
        *(UNPACKED_FOLDER, PROJECT_FOLDER),
        *([PROGRAM_ARCHIVE, CAMPAIGN_COPY] if project.is_withheld else []),
    }
    paths = [path for path in sorted(folder.rglob("*")) if path.relative_to(folder).parts[0] not in skipped_names]
    paths = [path for path in paths if path.is_file() and is_inside(path, folder)]
    new_checksums: dict[str, str] = {}
    for path in sorted(paths, key=lambda path: path.name == MANIFEST):  # which has the checksums of the others
        name, data = path.relative_to(folder).as_posix(), path.read_bytes()
        if name in (PLAN, MANIFEST) and project.is_withheld and "under_test" in (document := json.loads(data)):
            document["under_test"] |= {"files": {}, "board_files": {}}
            for key in (TABLES_KEY, SET_KEY):  # these repeat the campaign, which is withheld too
                document.pop(key, None)
            data = json.dumps(document, indent=1).encode()
        if name in FILES_WITH_PATHS or path.suffix == ".log":
            data = folder_pattern.sub(b"", data)
        if name in (FAULTS, PLAN) and name in checksums:
            new_checksums[checksums[name]] = f"{zlib.crc32(data):08x}"
        elif name == MANIFEST:
            for old_checksum, checksum in new_checksums.items():
                data = data.replace(old_checksum.encode(), checksum.encode())
        elif name == PROGRAM_ARCHIVE:
            data = pack_program(project.select(read_stored_program(folder)))
        elif name == TABLE_FILE:  # It now says only that there are stand-ins.
            data = b""
        elif name == CAMPAIGN_COPY:
            data = project.adapt_campaign(data.decode(), len(folder.relative_to(project.run).parts)).encode()
        yield path, data


def _local_folder_pattern(run_folder: Path, manifest: Mapping[str, Any]) -> re.Pattern[bytes]:
    """Matches the folders that a run's documents may name: its current and original location, and the user's home."""
    lab_directory = manifest.get("lab", {}).get("directory")
    rig_files = [manifest[key] for key in ("rig_file", RECORDED_RIG_FILE_KEY) if manifest.get(key)]
    folders = [run_folder.absolute().parent, run_folder.resolve().parent, Path.home()]
    folders += [Path(lab_directory).parent.parent] if lab_directory else []
    folders += [Path(rig_file).parent for rig_file in rig_files]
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


def _add_archive_member(archive: tarfile.TarFile, name: str, data: bytes, original: Path | None = None) -> None:
    """A file that only its owner can read stays so."""
    is_private = original is not None and original.exists() and not original.stat().st_mode & stat.S_IROTH
    member = tarfile.TarInfo(name)
    member.size, member.mode = len(data), 0o600 if is_private else 0o644
    archive.addfile(member, io.BytesIO(data))
