"""Which files of a run or a study the server may read and hand out, and whether a run's folder has changed.

A folder may come from somebody else, so no link in it is followed to a place outside. Must not write.
"""

from __future__ import annotations

from pathlib import Path

from ...errors import UsageError
from ...history.failed_test import FAILED_TEST
from ...history.folder import MANIFEST, REPORT, VERDICT

# What reports link to. Everything else in a folder, such as its campaign or its lab's passwords, is not served.
MEDIA_TYPE_BY_SUFFIX = {".html": "text/html", ".csv": "text/csv", ".svg": "image/svg+xml"}


def require_no_link_out(folder: Path) -> None:
    """Raises UsageError if one of the files that lie directly in the folder is a link to a place outside of it."""
    for path in folder.iterdir():
        if path.is_symlink() and not is_inside(path, folder):
            raise UsageError(f"{folder.name} is not shown, because its {path.name} is a link out of its folder")


def is_inside(path: Path, folder: Path) -> bool:
    """Whether the path still lies in the folder once all links have been followed."""
    try:
        return path.resolve().is_relative_to(folder.resolve())
    except (OSError, RuntimeError, ValueError):  # a loop of links, or a zero byte in the name
        return False


def find_served_file(folder: Path, relative_path: str) -> Path:
    """Raises UsageError unless it is a page, table or chart inside the folder."""
    path = folder / relative_path
    if path.suffix not in MEDIA_TYPE_BY_SUFFIX or not is_inside(path, folder) or not path.is_file():
        raise UsageError(f"{folder.name} has no {relative_path} that could be shown")
    return path


def read_version(folder: Path) -> str:
    """A text that changes when the run ends, goes on, is judged again, or gets its report."""
    times = []
    for name in (MANIFEST, VERDICT, REPORT, FAILED_TEST):
        try:
            times.append(str((folder / name).stat().st_mtime_ns))
        except OSError:
            times.append("absent")
    return " ".join(times)
