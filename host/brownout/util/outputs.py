"""Writes a file whose place the user has chosen, or may have filled, without losing what is there.

Every command writes its outputs through `open_output`. Brownout's own records, such as a run's folder, do not.
"""

from __future__ import annotations

import filecmp
import os
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path

import click

from ..errors import UsageError, require_writable_file
from .atomic_write import replace_atomically, write_bytes, write_text

OUTPUT_OPTIONS = frozenset(("--out", "--junit", "--as-image"))  # any other parameter that names a file is an input
RECORD_MARKS = {"run": ("manifest.json", "plan.json"), "study": ("results.sqlite",)}  # files that such a folder has


def require_output(path: Path) -> Path:
    """Raises UsageError if `open_output` would, so that a command fails before minutes of work, not after."""
    require_writable_file(path)
    if not path.is_file():
        return path
    if any(map(path.samefile, _list_inputs())):
        raise UsageError(f"{path} is an input of this command, and would be lost; name another file to write")
    for folder in path.resolve().parents:
        for kind, names in RECORD_MARKS.items():
            if all(os.path.isfile(folder / name) for name in names):  # noqa: PTH113  # the folder may be unreadable
                raise UsageError(f"{path} belongs to a {kind}, and would be lost; name a file outside {folder}")
    return path


@contextmanager
def open_output(path: Path, *, private: bool = False) -> Iterator[Path]:
    """Yields a draft, which replaces `path` at the end of the block. A file that differs from it is kept beside it.

    Raises UsageError if `path` is an input of the running command, or a file of a run or study.
    """
    require_output(path)
    with replace_atomically(path, private=private) as draft:
        yield draft
        if path.is_file() and path.stat().st_size and not filecmp.cmp(path, draft, shallow=False):
            _keep_copy(path)


def write_output(path: Path, contents: str | bytes, *, private: bool = False) -> None:
    with open_output(path, private=private) as draft:
        if isinstance(contents, str):
            write_text(draft, contents)
        else:
            write_bytes(draft, contents)


def _list_inputs() -> list[Path]:
    """The files that the running command's parameters name."""
    context = click.get_current_context(silent=True)
    if context is None:
        return []
    values: list[object] = []
    for parameter in context.command.params:
        if OUTPUT_OPTIONS.isdisjoint(parameter.opts):
            value = context.params.get(parameter.name or "")
            values += value if isinstance(value, tuple | list) else [value]
    return [Path(value) for value in values if isinstance(value, str | Path) and os.path.isfile(value)]  # noqa: PTH113


def _keep_copy(path: Path) -> None:
    """As NAME.before, or NAME.before2 and so on, as on a board."""
    for number in count(1):
        copy = path.with_name(f"{path.name}.before{number if number > 1 else ''}")
        if not os.path.lexists(copy) or (copy.is_file() and filecmp.cmp(copy, path, shallow=False)):
            break
    with replace_atomically(copy, private=True) as draft:  # a rig file may hold passwords
        shutil.copyfile(path, draft)
    sys.stderr.write(f"kept      the earlier {path} as {copy.name}\n")
