"""Lets a random fault on boards wait until they have caught up after the last one, so that its catch-up is measured.

It goes by the versions that the boards report while the run lasts. The figures are computed afterwards, and mark a
catch-up that this has not waited for. Must not judge.
"""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Collection, Iterable
from typing import Any

from ...history.types import BoardEvent

HELD_KIND = "update_held"  # what `holds` of a user's protocol reports
LOG = ("log", "")
Versions = dict[tuple[str, str], Any]  # (state, key) -> version


def read_version(event: BoardEvent) -> tuple[tuple[str, str], Any] | None:
    """The item of which the event shows that its board has this version, or a newer one."""
    fields = event.fields
    if event.kind in ("written", "merged"):
        return ("store", fields["key"]), fields["stamp"]
    if event.kind == "decided":
        return LOG, fields["height"] + 1
    if event.kind == "caught_up":
        return LOG, fields["next"]
    if event.kind == "boot":
        return LOG, fields.get("next_height", 0)
    if event.kind == HELD_KIND:
        return ("own", fields["key"]), (fields["version"], fields["writer"])
    return None


class RecoveryWait:
    """The tracker of a catch-up that is going on. `on_events` must get the boards' events.

    fault_ids: the faults that wait. limit_s: how long after a recovery they do so at most.
    """

    def __init__(self, fault_ids: Collection[str], limit_s: float) -> None:
        self.fault_ids = frozenset(fault_ids)
        self._limit_ns = round(limit_s * 1e9)
        self._lock = threading.Lock()
        self._versions: dict[str, Versions] = defaultdict(dict)  # by board
        self._versions_at_start: dict[str, Versions] = {}
        self._deadline_ns = 0
        self._given_up: dict[str, Versions] = {}  # board -> what it has failed to get within the limit

    def on_events(self, events: Iterable[BoardEvent]) -> None:
        with self._lock:
            for event in events:
                if (held := read_version(event)) is not None:
                    item, version = held
                    versions = self._versions[event.board]
                    versions[item] = max(version, versions.get(item, version))
                elif event.kind == "connected" and event.received_ns < self._deadline_ns:
                    self._note_versions()  # a catch-up begins only once the boards have joined

    def on_fault_ended(self, now_ns: int) -> None:
        with self._lock:
            self._note_versions()
            self._deadline_ns = now_ns + self._limit_ns

    def on_boards_joining(self, now_ns: int) -> None:
        """The time that boards take to join has a limit of its own."""
        self._deadline_ns = now_ns + self._limit_ns

    def _note_versions(self) -> None:
        self._versions_at_start = {board: dict(versions) for board, versions in self._versions.items()}

    def is_catching_up(self, boards: Collection[str], now_ns: int) -> bool:
        """Whether one of these boards still lacks what any of them had after the last fault, and has time left."""
        with self._lock:
            awaited: Versions = {}
            for board in boards:
                for item, version in self._versions_at_start.get(board, {}).items():
                    if item not in awaited or awaited[item] < version:
                        awaited[item] = version

            # A board that is stuck would make every later fault wait in vain, so it counts only once it has moved.
            self._given_up = {board: old for board, old in self._given_up.items() if self._lacks(board, old)}
            behind = [board for board in boards if board not in self._given_up and self._lacks(board, awaited)]
            if now_ns < self._deadline_ns:
                return bool(behind)
            self._given_up |= dict.fromkeys(behind, awaited)
            return False

    def _lacks(self, board: str, awaited: Versions) -> bool:
        versions = self._versions[board]
        return any(item not in versions or versions[item] < version for item, version in awaited.items())
