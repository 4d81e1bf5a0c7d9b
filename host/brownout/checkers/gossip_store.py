"""Reconstructs a board's gossip store from its events, for the checks of durability and gossip.

Updates of a key are ordered by (stamp, writer). An update that a board reported as written or merged is durable and
survives reboots. A board that has lost its journal starts with an empty store.
"""

from __future__ import annotations

from collections.abc import Iterator

from ..history.types import BoardEvent
from .analysis.run.run import Run
from .convergence import last_boot_digests

GossipItem = tuple[int, int, BoardEvent]  # stamp, writer, and the event with which the board got the update
UPDATE_KINDS = frozenset({"written", "merged", "forgotten"})


def iter_board_updates(run: Run, board: str) -> Iterator[tuple[BoardEvent, str | None, GossipItem | None]]:
    """Yields (event, key, item) in the board's own order, and (boot event, None, None) when its store is reset."""
    board_id = run.ids.get(board, 0)
    for boot in run.boots.get(board, ()):
        if boot.lost_journal:
            yield boot.events[0], None, None
        for event in (*boot.trimmed.inherited, *boot.of(UPDATE_KINDS)):
            if event.kind != "forgotten":
                yield event, event.fields["key"], (event.fields["stamp"], event.fields.get("writer", board_id), event)


def reconstruct_store(run: Run, board: str, until: BoardEvent | None = None) -> dict[str, GossipItem]:
    """The newest update of each key that the board is known to hold, including tombstones it has not dropped.

    until: an event of its last boot; returns the store as it was then.
    """
    store: dict[str, GossipItem] = {}
    for boot in run.boots.get(board, ()):
        if boot.lost_journal:
            store.clear()
        for event in (*boot.trimmed.inherited, *boot.of(UPDATE_KINDS)):
            if until is None or event.boot != until.boot or event.sequence < until.sequence:
                _apply_update_event(store, event, run.ids.get(board, 0))
    return store


def store_at_digest(run: Run, digest: BoardEvent) -> dict[str, GossipItem]:
    return reconstruct_store(run, digest.board, digest)


def replay_updates_after_digest(
    run: Run, digest: BoardEvent, initial_store: dict[str, GossipItem]
) -> dict[str, GossipItem]:
    """The store at the end of the run, given that the board held `initial_store` at this digest of its last boot."""
    store = dict(initial_store)
    for event in run.boots[digest.board][-1].of(UPDATE_KINDS):
        if event.sequence > digest.sequence:
            _apply_update_event(store, event, run.ids.get(digest.board, 0))
    return store


def _apply_update_event(store: dict[str, GossipItem], event: BoardEvent, board_id: int) -> None:
    """Applies one event. A board that drops a tombstone must have had it, so any older update is gone too."""
    key = event.fields["key"]
    item = (event.fields["stamp"], event.fields.get("writer", board_id), event)
    if event.kind == "forgotten":
        if key in store and store[key][:2] <= item[:2]:
            del store[key]
    elif key not in store or store[key][:2] < item[:2]:
        store[key] = item


def gossip_digests(run: Run, board: str) -> list[BoardEvent]:
    return last_boot_digests(run, board, "gossip")


def have_same_final_digest(run: Run) -> bool:
    """Whether all boards that are running at the end reported the same final digest."""
    last_digests = [gossip_digests(run, board)[-1:] for board in run.live_boards()]
    return all(last_digests) and len({events[0].fields["digest"] for events in last_digests}) == 1
