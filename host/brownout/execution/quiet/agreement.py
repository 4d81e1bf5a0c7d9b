"""Tells while a run lasts which boards have not caught up. history/held_versions.py has the definition.

The figures are computed afterwards, and set aside a catch-up that this has not waited for. Must not judge.
"""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Mapping
from typing import Any, Protocol

from brownout_node.core import schema

from ...history import held_versions
from ...history.held_versions import DIGESTS, LOG, MIRROR, OWN, STORE, list_odd_boards
from ...history.types import BoardEvent
from ..cluster_state import DIGEST_PERIOD_MS, ClusterState

Versions = dict[Any, Any]  # key -> version
Lag = dict[str, list[str]]  # state -> the boards that are behind in it
LABELS = {LOG: "next log height", STORE: "stamp of {!r}", MIRROR: "mirrored line {!r}", OWN: "holds {!r}"}


class Agreement(Protocol):
    """A way to watch the boards' states without writing to them."""

    connected_ns: int  # when a board last reached its broker

    def can_watch(self) -> bool:
        """Whether the boards show any state by which they could agree."""

    def shows_updates(self) -> bool:
        """Whether they show single updates. Otherwise they are seen to agree only while no write is on its way."""

    def has_kinds(self) -> bool:
        """Whether they name kinds of data."""

    def is_promised(self, state: str) -> bool:
        """Whether all boards have to catch up in that state."""

    def begin(self, boards: Collection[str]) -> None:
        """Notes what these boards hold, now that a fault is over."""

    def find_lag(self, boards: Collection[str]) -> Lag:
        """Empty if each of them has all of that."""

    def give_up(self, boards: Collection[str]) -> None:
        """Called if they have not agreed by the deadline."""


class ReplicatedState:
    """What each board holds of one state, such as the gossip store, and what all of them should come to hold."""

    def __init__(self) -> None:
        self.versions: dict[str, Versions] = defaultdict(dict)  # by board
        self.newest: Versions = {}  # that any board has ever held
        self.awaited: Versions = {}
        self.given_up: dict[str, Versions] = {}  # board -> what it has failed to get by a deadline
        self.changed_ns = 0

    def note_version(self, event: BoardEvent, key: Hashable, version: Any) -> None:
        versions = self.versions[event.board]
        if key not in versions or versions[key] < version:
            versions[key], self.changed_ns = version, event.received_ns
            self.newest[key] = max(version, self.newest.get(key, version))

    def is_any_nowhere(self) -> bool:
        """Whether the newest version of some key is on no board any more."""
        return any(
            all(key not in versions or versions[key] < version for versions in self.versions.values())
            for key, version in self.newest.items()
        )

    def await_newest(self, boards: Collection[str]) -> None:
        self.awaited = {}
        for board in boards:
            for key, version in self.versions[board].items():
                if key not in self.awaited or self.awaited[key] < version:
                    self.awaited[key] = version

        # A board that is stuck would make every later heal wait in vain, so it counts only once it has moved.
        self.given_up = {board: old for board, old in self.given_up.items() if self._lacks(board, old)}

    def settle(self, boards: Iterable[str]) -> None:
        """Credits these boards with the awaited versions, which equal digests have shown them to hold.

        A later heal under load would otherwise wait for those again, since digests then keep changing.
        """
        for versions in map(self.versions.__getitem__, boards):
            versions |= {key: new for key, new in self.awaited.items() if key not in versions or versions[key] < new}

    def list_lagging(self, boards: Iterable[str]) -> list[str]:
        return [board for board in boards if self._lacks(board, self.awaited)]

    def _lacks(self, board: str, awaited: Versions) -> bool:
        versions = self.versions[board]
        return any(key not in versions or versions[key] < version for key, version in awaited.items())


class ReportedAgreement:
    """The Agreement of boards that report their state. `on_events` must get their events. Thread-safe.

    digest_protocols: the users' protocols that promise equal digests.
    digest_period_ms: how often boards report a digest that has changed.
    """

    def __init__(
        self,
        cluster_state: ClusterState,
        board_ids: Mapping[str, int],
        height_fields: held_versions.HeightFields,
        digest_protocols: Collection[str],
        digest_period_ms: int = DIGEST_PERIOD_MS,
    ) -> None:
        self.connected_ns = 0
        self._digest_period_ms = digest_period_ms
        self._cluster_state, self._board_ids = cluster_state, board_ids
        self._height_fields, self._digest_protocols = height_fields, digest_protocols
        self._lock = threading.Lock()
        self._states = {name: ReplicatedState() for name in LABELS}
        self._degraded_boards: set[str] = set()  # they have stopped taking part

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
                    name, key, version = held
                    self._states[name].note_version(event, key, version)

    def _note_boot(self, event: BoardEvent) -> None:
        """A user's protocol reports again what it has kept. Ours keep all that is in their journal."""
        self._degraded_boards.discard(event.board)
        has_journal = event.fields.get("journal") == schema.JOURNAL_VALID
        for name in [OWN] if has_journal else self._states:
            self._states[name].versions[event.board] = {}

    def _read_version(self, event: BoardEvent) -> tuple[str, Hashable, Any] | None:
        """The state, the key and the version that an event reports."""
        fields = event.fields
        if event.kind == held_versions.HELD_KIND:
            return OWN, fields["key"], held_versions.read_held_version(event)
        if event.kind in held_versions.STORE_KINDS and "stamp" in fields:
            return STORE, fields["key"], held_versions.read_store_version(fields, self._board_ids[event.board])
        if event.kind in held_versions.MIRROR_KINDS and fields.get("number") and "line" in fields:
            return MIRROR, fields["line"], fields["number"]
        height = held_versions.read_next_height(event, self._height_fields)
        return (LOG, "", height) if height is not None and height > 1 else None

    @property
    def own_change_ns(self) -> int:
        """When a board last reported a new update of a user's protocol."""
        return self._states[OWN].changed_ns

    def is_own_update_nowhere(self) -> bool:
        with self._lock:
            return self._states[OWN].is_any_nowhere()

    def can_watch(self) -> bool:
        has_digests = bool(self._digest_protocols) or self._cluster_state.has_digests
        return self.shows_updates() or bool(self._height_fields) or has_digests

    def shows_updates(self) -> bool:
        with self._lock:
            return any(any(state.versions.values()) for state in self._states.values())

    def has_kinds(self) -> bool:
        with self._lock:
            return any(held_versions.read_kind(key) for held in self._states[OWN].versions.values() for key in held)

    def is_promised(self, state: str) -> bool:
        return state != OWN or bool(self._digest_protocols)

    def begin(self, boards: Collection[str]) -> None:
        with self._lock:
            for state in self._states.values():
                state.await_newest(boards)

    def find_lag(self, boards: Collection[str]) -> Lag:
        with self._lock:
            left_out = self._degraded_boards.union(*(state.given_up for state in self._states.values()))
            awaited_boards = [board for board in boards if board not in left_out]
            lag = {name: state.list_lagging(awaited_boards) for name, state in self._states.items()}

        # A power cut may lose the event of an update, and boards forget deleted keys. Their digests settle that.
        if (lag[STORE] or lag[MIRROR]) and self._have_equal_digests(awaited_boards):
            with self._lock:
                for name in (STORE, MIRROR):
                    self._states[name].settle(lag.pop(name))
        if not lag[OWN]:
            lag[DIGESTS] = self._list_boards_with_odd_digests(awaited_boards)
        return {name: lagging for name, lagging in lag.items() if lagging}

    def _have_equal_digests(self, boards: Collection[str]) -> bool:
        """In a quiet heal, no later event shows that a change has left a board's digest as it was."""
        period_ms = self._digest_period_ms
        return self._cluster_state.wait_for_equal_digests(boards, 0.0, period_ms=period_ms, trusts_silence=True)

    def _list_boards_with_odd_digests(self, boards: Collection[str]) -> list[str]:
        """Only boards that hold the same updates are compared, since a state may keep changing by itself."""
        odd_boards: set[str] = set()
        all_digests = self._cluster_state.custom_digests()
        for digests in (all_digests.get(protocol, {}) for protocol in self._digest_protocols):
            if not list_odd_boards({board: digests.get(board) for board in boards}):
                continue
            for group in self._group_by_own_updates(boards):
                odd_boards.update(list_odd_boards({board: digests.get(board) for board in group}))
        return sorted(odd_boards)

    def _group_by_own_updates(self, boards: Collection[str]) -> Iterable[list[str]]:
        groups = defaultdict(list)
        with self._lock:
            for board in boards:
                groups[frozenset(self._states[OWN].versions[board].items())].append(board)
        return groups.values()

    def have_agreed(self, boards: Collection[str]) -> bool:
        return not self.find_lag(boards)

    def have_caught_up(self, boards: Collection[str]) -> bool:
        """Like `have_agreed`, but it does not wait for digests if the boards report their single updates."""
        with self._lock:
            if any(state.awaited for state in self._states.values()):
                return not any(state.list_lagging(boards) for state in self._states.values())
        return self.can_watch() and self.have_agreed(boards)

    def name_versions(self, board: str) -> dict[str, Any]:
        """What the board holds, for a person to read."""
        with self._lock:
            return {
                LABELS[name].format(key): version
                for name, state in self._states.items()
                for key, version in state.versions[board].items()
            }

    def give_up(self, boards: Collection[str]) -> None:
        with self._lock:
            for state in self._states.values():
                state.given_up |= dict.fromkeys(state.list_lagging(boards), state.awaited)
