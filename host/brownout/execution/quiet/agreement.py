"""Tells while a run lasts which boards have not caught up. history/held_versions.py has the definition.

The figures are computed afterwards, and set aside a catch-up that this has not waited for. Must not judge.
"""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from typing import Any, Protocol

from brownout_node.core import schema

from ...history import held_versions
from ...history.types import BoardEvent
from ..cluster_state import ClusterState

LOG, STORE, MIRROR, OWN = "log", "store", "mirror", "own"
Versions = dict[tuple[str, Any], Any]  # (state, key) -> version


class Agreement(Protocol):
    """A way to watch the boards' states without writing to them."""

    connected_ns: int  # when a board last reached its broker

    def can_watch(self) -> bool:
        """Whether the boards show any state by which they could agree."""

    def begin(self, boards: Collection[str]) -> None:
        """Notes what these boards hold, now that a fault is over."""

    def have_agreed(self, boards: Collection[str]) -> bool:
        """Whether each of them has all of that."""

    def give_up(self, boards: Collection[str]) -> None:
        """Called if they have not agreed by the deadline."""


class ReportedAgreement:
    """The Agreement of boards that report their state. `on_events` must get their events. Thread-safe.

    digest_protocols: the users' protocols that promise equal digests.
    """

    def __init__(
        self,
        cluster_state: ClusterState,
        board_ids: Mapping[str, int],
        height_fields: held_versions.HeightFields,
        digest_protocols: Collection[str],
    ) -> None:
        self.connected_ns = 0
        self._cluster_state, self._board_ids = cluster_state, board_ids
        self._height_fields, self._digest_protocols = height_fields, digest_protocols
        self._lock = threading.Lock()
        self._versions: dict[str, Versions] = defaultdict(dict)  # by board
        self._degraded_boards: set[str] = set()  # they have stopped taking part
        self._awaited: Versions = {}
        self._given_up: dict[str, Versions] = {}  # board -> what it has failed to get by a deadline

    def on_events(self, events: Iterable[BoardEvent]) -> None:
        with self._lock:
            for event in events:
                if event.kind == "boot":
                    self._note_boot(event)
                elif event.kind == "connected":
                    self.connected_ns = event.received_ns
                elif event.kind == "degraded":
                    self._degraded_boards.add(event.board)
                if held := self._read_version(event):
                    item, version = held
                    versions = self._versions[event.board]
                    versions[item] = max(version, versions.get(item, version))

    def _note_boot(self, event: BoardEvent) -> None:
        """A user's protocol reports again what it has kept. Ours keep all that is in their journal."""
        self._degraded_boards.discard(event.board)
        has_journal = event.fields.get("journal") == schema.JOURNAL_VALID
        versions = self._versions[event.board].items()
        self._versions[event.board] = {item: version for item, version in versions if has_journal and item[0] != OWN}

    def _read_version(self, event: BoardEvent) -> tuple[tuple[str, Any], Any] | None:
        fields = event.fields
        if event.kind == held_versions.HELD_KIND:
            return (OWN, fields["key"]), held_versions.read_held_version(event)
        if event.kind in held_versions.STORE_KINDS and "stamp" in fields:
            return (STORE, fields["key"]), held_versions.read_store_version(fields, self._board_ids[event.board])
        if event.kind in held_versions.MIRROR_KINDS and fields.get("number") and "line" in fields:
            return (MIRROR, fields["line"]), fields["number"]
        height = held_versions.read_next_height(event, self._height_fields)
        return ((LOG, ""), height) if height is not None and height > 1 else None

    def can_watch(self) -> bool:
        with self._lock:
            has_versions = any(self._versions.values())
        return has_versions or bool(self._height_fields or self._digest_protocols) or self._cluster_state.has_digests

    def begin(self, boards: Collection[str]) -> None:
        with self._lock:
            self._awaited = {}
            for board in boards:
                for item, version in self._versions[board].items():
                    if item not in self._awaited or self._awaited[item] < version:
                        self._awaited[item] = version
            # A board that is stuck would make every later heal wait in vain, so it counts only once it has moved.
            self._given_up = {board: old for board, old in self._given_up.items() if self._list_lacking(board, old)}

    def have_agreed(self, boards: Collection[str]) -> bool:
        with self._lock:
            awaited_boards = [board for board in boards if board not in {*self._given_up, *self._degraded_boards}]
            lacking = {state for board in awaited_boards for state in self._list_lacking(board, self._awaited)}
        if lacking & {LOG, OWN}:
            return False
        # A power cut may lose the event of an update, and boards forget deleted keys. Their digests settle that.
        if lacking and not self._cluster_state.wait_for_equal_digests(awaited_boards, 0.0):
            return False
        digests = self._cluster_state.custom_digests()
        return all(
            len({digests.get(protocol, {}).get(board) for board in awaited_boards}) <= 1
            for protocol in self._digest_protocols
        )

    def have_caught_up(self, boards: Collection[str]) -> bool:
        """Like `have_agreed`, but it does not wait for digests if the boards report their single updates."""
        with self._lock:
            if self._awaited:
                return not any(self._list_lacking(board, self._awaited) for board in boards)
        return self.can_watch() and self.have_agreed(boards)

    def name_versions(self, board: str) -> dict[str, Any]:
        """What the board holds, for a person to read."""
        with self._lock:
            versions = dict(self._versions[board])
        names = {LOG: "next log height", STORE: "stamp of {!r}", MIRROR: "mirrored line {!r}", OWN: "holds {!r}"}
        return {names[state].format(key): version for (state, key), version in versions.items()}

    def give_up(self, boards: Collection[str]) -> None:
        with self._lock:
            self._given_up |= {board: self._awaited for board in boards if self._list_lacking(board, self._awaited)}

    def _list_lacking(self, board: str, awaited: Versions) -> set[str]:
        """The states in which this board lacks one of those versions."""
        versions = self._versions[board]
        return {item[0] for item, version in awaited.items() if item not in versions or versions[item] < version}
