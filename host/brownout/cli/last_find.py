"""Remembers what `explore` has last found in a folder, so that a `shrink` without a RUN can take it.

A search saves no runs. The note is kept in the user's cache, so that no folder from elsewhere can bring one along.
"""

from __future__ import annotations

import json
import math
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import Any

import click

from ..errors import UsageError
from ..util.disk_cache import cache_folder, store_in_cache
from .common import RunFolderParamType, parse_positive_duration
from .printing import echo_line

DEADLINE_META_KEY = "brownout.deadline_s"
MAX_WAIT_S = 1e6  # the system cannot wait for much longer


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


def _save_last_find(time_limit_s: float) -> None:
    """Saves that seed as a run. Does nothing if there is none, or a run has been made since."""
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
    try:
        process = subprocess.run(
            arguments, capture_output=True, encoding="utf-8", errors="replace", check=False, timeout=time_limit_s
        )
    except subprocess.TimeoutExpired:
        _remove_unjudged_run(note["newest_run"])
        reason = "it takes longer than the --time-limit"
    else:
        reason = process.stderr.strip().rpartition("\n")[2]
    if note["newest_run"] == _name_newest_run():
        raise UsageError(
            f"the last failing seed of `explore` could not be run again ({reason}); this saves it as a run: {command}"
        )
    forget_find()


def _remove_unjudged_run(earlier_name: str) -> None:
    """What a process that was ended has left would otherwise count as the latest run."""
    from ..history.folder import VERDICT
    from ..history.runs import DEFAULT_RUNS_FOLDER

    name = _name_newest_run()
    if name != earlier_name and not (DEFAULT_RUNS_FOLDER / name / VERDICT).exists():
        shutil.rmtree(DEFAULT_RUNS_FOLDER / name, ignore_errors=True)


def start_clock(context: click.Context, _parameter: click.Parameter, time_limit: str) -> str:
    """The callback of an eager --time-limit, which also covers the repetition of a seed."""
    if not context.resilient_parsing:
        context.meta[DEADLINE_META_KEY] = time.monotonic() + parse_positive_duration(time_limit)
    return time_limit


def read_time_left_s(context: click.Context | None) -> float:
    deadline_s: float = context.meta.get(DEADLINE_META_KEY, math.inf) if context else math.inf
    return min(MAX_WAIT_S, max(0.0, deadline_s - time.monotonic()))


class RunOrFindParamType(RunFolderParamType):
    """For this, `latest` is the last failing seed of `explore`, if that is newer than the newest run."""

    def convert(self, value: Any, parameter: click.Parameter | None, context: click.Context | None) -> Any:
        from ..history.runs import LATEST

        if value == LATEST and not Path(LATEST).exists() and not (context and context.resilient_parsing):
            _save_last_find(read_time_left_s(context))
        return super().convert(value, parameter, context)
