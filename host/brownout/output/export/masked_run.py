"""Lets reports and exports leave out the passwords that a run of an earlier release holds. Changes no run's record."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ...history.password_search import find_passwords
from ...history.stored_program import PROGRAM_ARCHIVE, read_stored_program
from .bundle import iter_bundled_files
from .bundled_project import BundledProject, is_inside, list_own_folders


def list_unmasked_passwords(run: Path) -> set[str]:
    """Those in the run's copy of its project. A run of this release has none."""
    passwords: set[str] = set()
    for folder in list_own_folders(run):
        if is_inside(folder / PROGRAM_ARCHIVE, folder):
            passwords |= find_passwords(read_stored_program(folder))
    return passwords


@contextmanager
def open_masked_run(run: Path) -> Iterator[Path]:
    """Yields the run's folder, or a temporary copy without its passwords if it has any."""
    if not list_unmasked_passwords(run):
        yield run
        return
    with tempfile.TemporaryDirectory() as scratch:
        copy = Path(scratch, run.resolve().name)
        for path, data in iter_bundled_files(run, BundledProject(run, all_files=True)):
            target = copy / path.relative_to(run)
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_bytes(data)
        yield copy
