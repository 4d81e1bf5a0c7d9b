"""Takes back, or removes, what Brownout installs on a gateway without root: programs and systemd user units.

Must not delete anything but the paths that it is given, and folders that are empty without them.
"""

from __future__ import annotations

import posixpath
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath

from ...contracts import Gateway
from .service import START_TIMEOUT_S, find_unit_folder

LIST_EXISTING_SCRIPT = 'for path; do if [ -e "$path" ] || [ -L "$path" ]; then printf "%s\\0" "$path"; fi; done'
SAVE_SCRIPT = 'archive=$(mktemp) && tar -cPf "$archive" -- "$@" && printf %s "$archive"'


@dataclass(frozen=True)
class UserFiles:
    """programs: what a setup writes. state: what appears in use. A relative path starts at the home."""

    programs: Sequence[str]
    state: Sequence[str]
    services: Sequence[str]


class Installation:
    """Brownout's files on one gateway, and how they were when this object was made."""

    def __init__(self, gateway: Gateway, files: UserFiles) -> None:
        self._gateway = gateway
        self._home = gateway.run(["sh", "-c", 'printf %s "$HOME"']).stdout
        folder = find_unit_folder(gateway)
        self._units = {f"{name}.service": f"{folder}/{name}.service" for name in files.services}
        links = [f"{folder}/default.target.wants/{unit}" for unit in self._units]
        self._programs = [*(posixpath.join(self._home, path) for path in files.programs), *self._units.values(), *links]
        self._state = [posixpath.join(self._home, path) for path in files.state]
        parents = {parent for path in (*self._programs, *self._state) for parent in PurePosixPath(path).parents}
        self._folders = sorted(map(str, parents), reverse=True)  # each comes before the one that contains it
        self._existing = self._list_existing([*self._programs, *self._state, *self._folders])
        self._archive = ""

    def _list_existing(self, paths: Sequence[str]) -> set[str]:
        return set(self._gateway.run(["sh", "-c", LIST_EXISTING_SCRIPT, "sh", *paths]).stdout.split("\0")) - {""}

    def _run_systemctl(self, *args: str) -> None:
        self._gateway.run(["systemctl", "--user", *args], timeout_s=START_TIMEOUT_S, check=False)

    def save(self) -> None:
        """Keeps a copy of the programs on the gateway, for `restore`."""
        if paths := [path for path in self._programs if path in self._existing]:
            self._archive = self._gateway.run(["sh", "-c", SAVE_SCRIPT, "sh", *paths]).stdout

    def restore(self) -> None:
        """Brings back the programs that `save` found, and ends the services that are new."""
        self._delete([path for path in self._programs if path not in self._existing])
        if self._archive:
            self._gateway.run(["tar", "-xPpf", self._archive])
            self._run_systemctl("daemon-reload")
            for unit, path in self._units.items():
                if path in self._existing:
                    self._run_systemctl("restart", unit)

    def forget(self) -> None:
        if self._archive:
            self._gateway.run(["rm", "-f", "--", self._archive], check=False)

    def remove_programs(self) -> list[str]:
        """Returns the files that were there."""
        self._delete(self._programs)
        return [path for path in self._programs if path in self._existing]

    def remove_traces(self, *, only_new: bool) -> None:
        """Removes the state and the empty folders. The bench's lock is among them, so it must have been released."""
        home_and_above = {self._home, *map(str, PurePosixPath(self._home).parents)}
        kept = self._existing if only_new else home_and_above
        self._gateway.run(["rm", "-rf", "--", *(path for path in self._state if path not in kept)], check=False)
        # Outside the home, an empty folder may be the owner's, such as /opt.
        folders = [
            path for path in self._folders if only_new or path.startswith(f"{self._home}/") or "brownout" in path
        ]
        if folders := [path for path in folders if path not in kept]:
            self._gateway.run(["rmdir", "--", *folders], check=False)  # it leaves those that are not empty

    def _delete(self, paths: Sequence[str]) -> None:
        units = [unit for unit, path in self._units.items() if path in self._list_existing(paths)]
        for unit in units:
            self._run_systemctl("stop", unit)
            self._run_systemctl("disable", unit)
        self._gateway.run(["rm", "-f", "--", *paths, *(f"{path}.new" for path in paths)])
        if units:
            self._run_systemctl("daemon-reload")
