"""Finds what a simulated board would forget if it restarted now: it boots a second node from the board's journal.

A real restart shows such a loss only if a client later asks for just what is missing. The trial shows it in any run
that has reached the state. Only built-in protocols are tried, since only of them is it known what they must keep.
Must not write to the journal, and must not judge: checkers/examination.py does that.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from operator import attrgetter
from typing import Any, cast

from brownout_node.core import schema
from brownout_node.core.errors import JournalError
from brownout_node.core.node import Node
from brownout_node.storage.journal import Journal

from ...history.types import BoardEvent
from ...protocols.own_modules import copy_config
from .board import PoweredBoard, SimBoard
from .flash import SimFlash

BOOT_INFO = ("", "", bytes(8), "")
LOG_BY_CATCH_UP_KIND = {"caught_up": "vote", "byzantine_caught_up": "byzantine"}
MAX_TRIED_BOARDS = 16  # in a larger cluster, the other boards would show nothing new
MAX_TEXT_LENGTH = 80
LASTING_BREAKER_CAUSES = {2: "divergence", 4: "operator", 5: "range"}  # only a reset ends these
Reader = Callable[[Any], Any]  # takes a protocol's object

_LOG_STATE: Mapping[str, Reader] = {
    "next height": attrgetter("register.next_height"),
    "values": lambda log: {key: value for key, (_slot, value) in log.register.values.items()},
    "sessions": lambda log: {client: row[1:] for client, row in log.register.sessions.items()},
    "limit of expired clients": attrgetter("register.floor"),
    "right to vote": attrgetter("voting"),
}
# A protocol's name on the board -> each part of its state that a restart must not change.
KEPT_STATE: Mapping[str, Mapping[str, Reader]] = {
    "gossip": {
        "items": lambda gossip: {key: entry[0] for key, entry in gossip.items.items()},
        "horizon": attrgetter("horizon"),
        "readiness": attrgetter("ready"),
    },
    "vote": {**_LOG_STATE, "voters": lambda vote: dict(vote.voters)},
    "byzantine": _LOG_STATE,
    "mirror": {
        "rows": lambda mirror: {dot: entry[0] for dot, entry in mirror.rows.items()},
        "version vector": lambda mirror: {line: entry[0] for line, entry in mirror.vector.items()},
        "readiness": attrgetter("ready"),
    },
    "sampling": {
        "accepted values": lambda sampling: {key: one.value for key, one in sampling.keys.items() if one.accepted},
    },
    "commit": {
        "accounts": lambda commit: {key: row[1:] for key, row in commit.shard.accounts.items()},
        "sessions": lambda commit: {client: row[1:] for client, row in commit.shard.sessions.items()},
        "limit of expired clients": attrgetter("shard._floor"),
        "last commits": attrgetter("shard._marks"),
        "last refusals": attrgetter("shard._last_refused"),
    },
    "work": {"chain": lambda work: work.best.hex(), "old posts": attrgetter("_last_posts")},
    "breaker": {"cause for staying open": lambda breaker: LASTING_BREAKER_CAUSES.get(breaker.cause)},
}


class TrialBoots:
    """Tries all boards at the end, and one whenever it has leftovers that later writes would soon hide.

    A copy of a state leaves those, and so does a write that a power cut has torn.

    forgotten: board -> what its first failed trial has missed.
    """

    def __init__(self, boards: Mapping[str, PoweredBoard]) -> None:
        tried_boards = [board for board in boards.values() if isinstance(board, SimBoard)][:MAX_TRIED_BOARDS]
        self._boards = {board.name: board for board in tried_boards}
        self._copied_heights: dict[str, int] = {}
        self._torn_counts: dict[str, int] = {}
        self.forgotten: dict[str, list[dict[str, Any]]] = {}

    def on_events(self, events: Iterable[BoardEvent]) -> None:
        for event in events:
            if event.kind in LOG_BY_CATCH_UP_KIND and (board := self._boards.get(event.board)) and _is_steady(board):
                log = cast("Node", board.node).protocol(LOG_BY_CATCH_UP_KIND[event.kind])
                height = getattr(getattr(log, "register", None), "base", 1)  # where its last copy ended
                if height != self._copied_heights.get(board.name, 1):
                    self._copied_heights[board.name] = height
                    self._try_board(board)
            elif event.kind == "boot" and (board := self._boards.get(event.board)) and _is_steady(board):
                self._try_after_torn_write(board)

    def _try_after_torn_write(self, board: SimBoard) -> None:
        """This boot has written behind the torn write, so the next one may read the journal differently."""
        if board.flash.torn_count != self._torn_counts.get(board.name, 0):
            self._torn_counts[board.name] = board.flash.torn_count
            if (journal := _reopen_journal(board.flash)) is not None:
                self._try_board(board, journal)

    def try_all_boards(self) -> None:
        for board in filter(_is_steady, self._boards.values()):
            self._try_board(board)

    def _try_board(self, board: SimBoard, journal: Journal | None = None) -> None:
        """journal: by default the one that the board has open, which saves reading its flash again."""
        journal = journal or board.journal
        assert isinstance(board.node, Node) and journal is not None
        if board.name not in self.forgotten and (rows := _find_forgotten_state(board.node, journal)):
            self.forgotten[board.name] = [{**row, "at_ns": board.engine.now_ns} for row in rows]


def _is_steady(board: SimBoard) -> bool:
    """Whether it runs, has stored all of its last step, and reading its flash leaves the run as it is."""
    is_between_steps = isinstance(board.node, Node) and getattr(board, "_ready", None) is None and not board.halted
    return is_between_steps and board.flash.error_rates is None


def _reopen_journal(flash: SimFlash) -> Journal | None:
    """The journal as a boot would find it; None if it is damaged, which a real boot would report."""
    copy = SimFlash(blocks=flash.blocks)  # opening may write
    copy.data[:] = flash.data
    try:
        journal = Journal(copy)
        journal.open()
    except JournalError:
        return None
    return journal if journal.condition == schema.JOURNAL_VALID else None


def _find_forgotten_state(node: Node, journal: Journal) -> list[dict[str, str]]:
    """Returns a row for each part of the node's state that a restart would change, with its first difference."""
    try:
        restarted = Node(copy_config(node.config), journal, BOOT_INFO)
    except JournalError:  # the flash is damaged, and a real boot would report that
        return []
    except Exception as error:
        return [{"protocol": "the board", "part": "its boot", "now": "running", "then": _shorten(error)}]
    rows = []
    # Of two protocols with one name, such as `vote` and `stake`, only the later gets messages and writes the journal.
    pairs_by_name = {pair[0].name: pair for pair in zip(node.protocols, restarted.protocols, strict=True)}
    for protocol, twin in pairs_by_name.values():
        for part, read in KEPT_STATE.get(protocol.name, {}).items():
            try:
                now, then = read(protocol), read(twin)
            except (AttributeError, LookupError, TypeError, ValueError):  # other firmware may keep it in another form
                continue
            if now != then:
                rows.append({"protocol": protocol.name, **_describe_difference(part, now, then)})
    return rows


def _describe_difference(part: str, now: Any, then: Any) -> dict[str, str]:
    if isinstance(now, dict):
        key = min(key for key in now.keys() | then.keys() if now.get(key) != then.get(key))
        part, now, then = f"{part}, at {key!r}", now.get(key), then.get(key)
    return {"part": part, "now": _shorten(now), "then": _shorten(then)}


def _shorten(value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    return "nothing" if value is None else repr(value)[:MAX_TEXT_LENGTH]
