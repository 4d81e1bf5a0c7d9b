"""Remembers what `explore` has last found in a folder, so that a `shrink` without a RUN can take it.

A search saves no runs. The note is kept in the user's cache, so that no folder from elsewhere can bring one along.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Any

import click

from ..errors import UsageError
from ..util.disk_cache import cache_folder, store_in_cache
from .common import RunFolderParamType
from .printing import echo_line


def _locate_note() -> Path:
    return cache_folder("finds") / f"{sha256(bytes(Path.cwd())).hexdigest()[:32]}.json"


def _name_newest_run() -> str:
    from ..history.runs import DEFAULT_RUNS_FOLDER, list_run_folders

    return next((run.name for run in list_run_folders(DEFAULT_RUNS_FOLDER)), "")


def remember_find(arguments: Sequence[str]) -> None:
    """arguments: those after `brownout` that save the failing seed as a run."""
    store_in_cache(_locate_note(), json.dumps({"arguments": arguments, "newest_run": _name_newest_run()}).encode())


def forget_find() -> None:
    with suppress(OSError):
        _locate_note().unlink()


def _save_last_find() -> None:
    """Does nothing if there is none, or a run has been made since."""
    from ..execution.recording.rerun_command import format_command

    try:
        note = json.loads(_locate_note().read_bytes())
    except (OSError, ValueError):
        return
    if note["newest_run"] != _name_newest_run():
        return
    command = format_command(note["arguments"], None, relative=True)
    echo_line(f"find      {command}", err=True)
    # The search may have had other firmware, and a process can import only one.
    arguments = [sys.executable, "-m", "brownout", *note["arguments"], "--json"]
    process = subprocess.run(arguments, capture_output=True, encoding="utf-8", errors="replace", check=False)
    if note["newest_run"] == _name_newest_run():
        reason = process.stderr.strip().rpartition("\n")[2]
        raise UsageError(
            f"the last failing seed of `explore` could not be run again ({reason}); name the folder of a run"
        )
    forget_find()


class RunOrFindParamType(RunFolderParamType):
    """For this, `latest` is the last failing seed of `explore`, if that is newer than the newest run."""

    def convert(self, value: Any, parameter: click.Parameter | None, context: click.Context | None) -> Any:
        from ..history.runs import LATEST

        if value == LATEST and not Path(LATEST).exists() and not (context and context.resilient_parsing):
            _save_last_find()
        return super().convert(value, parameter, context)
