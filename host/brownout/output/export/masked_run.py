"""Lets reports and exports leave out the secrets that a run of an earlier release holds. Changes no run's record."""

from __future__ import annotations

import re
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ...history import integrity
from ...history.documents import read_manifest, read_plan
from ...history.folder import RunFolder, read_operations
from ...history.reopening import convert_events_to_lines
from ...history.secret_search import find_secrets, list_campaign_texts, list_environment_secrets
from ...history.stand_ins import TABLE_FILE, StandIns
from ...history.stored_program import PROGRAM_ARCHIVE, pack_program, read_stored_program
from .bundled_project import is_inside, list_own_folders


def find_unmasked_secrets(run: Path) -> StandIns:
    """Those of the run's project, of its rig file if that is still there, and of the environment."""
    if (run / TABLE_FILE).exists() or not (run / integrity.PLAN).exists():
        return StandIns()
    plan, rig_file = read_plan(run), Path(read_manifest(run).get("rig_file") or "")
    files = list_campaign_texts(plan.get("under_test") or {})
    for folder in list_own_folders(run):
        files |= read_stored_program(folder) if is_inside(folder / PROGRAM_ARCHIVE, folder) else {}
    if rig_file.suffix == ".toml" and rig_file.is_file():
        files["rig"] = b"\n".join(re.findall(rb"\bpassword *=.*", rig_file.read_bytes()))
    return StandIns().add(find_secrets(files) | list_environment_secrets(), f"{run} {[*files]} {plan.get('boards')}")


@contextmanager
def open_masked_run(run: Path) -> Iterator[Path]:
    """Yields the run's folder, or a temporary copy without its secrets if it may have any."""
    if not (stand_ins := find_unmasked_secrets(run)).places:
        yield run
        return

    def list_links_out(parent: str, names: list[str]) -> list[str]:
        return [name for name in names if name == "lab" or not is_inside(Path(parent, name), run)]

    with tempfile.TemporaryDirectory() as scratch:
        copy = shutil.copytree(run, Path(scratch, run.resolve().name), ignore=list_links_out)
        for folder in list_own_folders(copy):
            integrity.verify_checksums(run / folder.relative_to(copy), manifest := read_manifest(folder))
            if files := read_stored_program(folder):
                (folder / PROGRAM_ARCHIVE).write_bytes(pack_program(stand_ins.mask(files)))

            # Closing the run once more masks its files, and renews their checksums.
            convert_events_to_lines(folder)
            record = RunFolder(folder, stand_ins)
            record.operation_count = len(read_operations(folder, []))
            record.finish(manifest)
            (folder / TABLE_FILE).touch()
        yield copy
