"""Tracks the runs in a folder, and keeps a RunFollower for each run that is in progress or being viewed.

Runs in progress are followed even without a viewer, for the metrics; a few finished ones are cached. Must not write.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable
from itertools import count
from pathlib import Path
from typing import Any

from ...errors import UsageError
from ...history.folder import MANIFEST, REPORT, VERDICT
from ...history.runs import rank_by_start, summarize_run
from ...history.study_folder import SUMMARY
from .follow import RunFollower, WatchedJsonFile
from .run_files import read_version
from .trials import create_follower

SCAN_INTERVAL_S = 0.25
SCANS_PER_FULL_SCAN = 8  # a folder may hold thousands of ended runs, and they seldom change
MAX_ENDED_FOLLOWERS = 4  # followers of finished runs to keep
MAX_RUNS_PER_PAGE = 500


class ListedRun:
    """A run's manifest and its row in the list, as they were at the last call of `refresh`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.manifest: dict[str, Any] = {}
        self.row: dict[str, Any] = {}  # empty until the manifest could be read
        self.start_rank = ("", 0, "")
        self._version = ""

    @property
    def has_ended(self) -> bool:
        return bool(self.row) and not self.row["going"]

    def refresh(self) -> None:
        version = read_version(self.folder)
        if version == self._version and self.has_ended:
            return
        manifest = WatchedJsonFile(self.folder / MANIFEST).read_if_changed()
        if manifest is None:
            self.row = {}
            return
        verdict = WatchedJsonFile(self.folder / VERDICT).read_if_changed()
        self.manifest, self._version = manifest, version
        self.row = summarize_run(self.folder, manifest, verdict or {})
        self.start_rank = rank_by_start(self.folder)


class RunRegistry:
    """The runs in a folder. only_pid: if set, only that process's runs are followed (`run --live`)."""

    def __init__(self, runs_folder: Path, only_pid: int | None = None) -> None:
        self.runs_folder = runs_folder
        self.only_pid = only_pid
        self._runs: dict[str, ListedRun] = {}
        self._newest_name: str | None = None
        self._followers: dict[str, RunFollower] = {}  # by the run's name
        self._lock = threading.RLock()
        self._stop_requested = threading.Event()
        self._thread: threading.Thread | None = None

    def start(self) -> None:
        """Starts the thread that follows runs in progress."""
        self._thread = threading.Thread(target=self._scan_periodically, name="library", daemon=True)
        self._thread.start()

    def _scan_periodically(self) -> None:
        for scan_number in count():
            self.scan_for_runs(with_ended=scan_number % SCANS_PER_FULL_SCAN == 0)
            if self._stop_requested.wait(SCAN_INTERVAL_S):
                return

    def close(self) -> None:
        self._stop_requested.set()
        if self._thread is not None:
            self._thread.join(5)
        with self._lock:
            for follower in self._followers.values():
                follower.close()
            self._followers.clear()

    def scan_for_runs(self, *, with_ended: bool = True) -> None:
        """Notices new, changed and removed runs, and follows those in progress."""
        with self._lock:
            self._runs = {
                name: self._runs.get(name) or ListedRun(self.runs_folder / name) for name in self._list_folder_names()
            }
            for name, run in self._runs.items():
                if with_ended or not run.has_ended:
                    run.refresh()
                if self._is_selected(run) and not run.has_ended:
                    self._ensure_follower(name)
            selected = [run for run in self._runs.values() if self._is_selected(run)]
            self._newest_name = max(selected, key=lambda run: run.start_rank).folder.name if selected else None
            self._drop_needless_followers()

    def _is_selected(self, run: ListedRun) -> bool:
        return bool(run.row) and self.only_pid in (None, run.manifest.get("host_pid"))

    def _list_folder_names(self) -> list[str]:
        try:
            return [entry.name for entry in self.runs_folder.iterdir() if entry.is_dir()]
        except FileNotFoundError:
            return []

    def _ensure_follower(self, name: str) -> RunFollower:
        if name in self._followers and self._followers[name].is_outdated():
            self._followers.pop(name).close()
        if name not in self._followers:
            self._followers[name] = create_follower(self.runs_folder / name)
            self._followers[name].start()
        return self._followers[name]

    def _drop_needless_followers(self) -> None:
        """Drops those of removed runs, and the oldest of the finished runs that have no viewer."""
        removed = [name for name in self._followers if name not in self._runs]
        idle = [name for name, one in self._followers.items() if one.has_ended and not one.has_subscribers()]
        for name in {*removed, *idle[:-MAX_ENDED_FOLLOWERS]}:
            self._followers.pop(name).close()

    def find_folder(self, name: str) -> Path:
        """The folder of a run or of a study. Raises UsageError if there is none of that name."""
        folder = self.runs_folder / name
        if name not in self._list_folder_names() or not any((folder / file).exists() for file in (MANIFEST, SUMMARY)):
            raise UsageError(f"{self.runs_folder}: no run {name}")
        return folder

    def get_follower(self, name: str) -> RunFollower:
        """Returns the follower of the run in the folder `name`. Raises UsageError if there is no such run."""
        if not (self.find_folder(name) / MANIFEST).exists():
            raise UsageError(f"{name} is a study, which has only a report")
        with self._lock:
            return self._ensure_follower(name)

    def newest_follower(self) -> RunFollower | None:
        """Returns the follower of the newest run in progress, or else of the newest run."""
        with self._lock:
            in_progress = [
                follower
                for name, follower in sorted(self._followers.items())
                if (run := self._runs.get(name)) and not run.has_ended
            ]
            if in_progress:
                return max(reversed(in_progress), key=lambda follower: not follower.has_ended)
            return None if self._newest_name is None else self._ensure_follower(self._newest_name)

    def followers(self) -> list[RunFollower]:
        with self._lock:
            return list(self._followers.values())

    def manifests(self, names: Iterable[str]) -> list[dict[str, Any]]:
        with self._lock:
            return [self._runs[name].manifest for name in names if name in self._runs]

    def run_rows(self) -> list[dict[str, Any]]:
        """Returns one row per run, newest first, built from its manifest and its verdict."""
        with self._lock:
            self.scan_for_runs()
            newest_first = sorted(self._runs.values(), key=lambda run: run.start_rank, reverse=True)
            return [run.row for run in newest_first if run.row]

    def list_studies(self) -> list[str]:
        """The names of the studies in the folder that have a report."""
        with self._lock:
            folders = [run.folder for run in self._runs.values() if not run.row]
        return sorted(folder.name for folder in folders if (folder / SUMMARY).exists() and (folder / REPORT).exists())
