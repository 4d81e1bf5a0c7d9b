"""Watches what boards do in each step, and tells how rare that is. Must not change what they do.

A step consists of actions, such as "sends a message of this kind" or "writes to this part of the journal". An action
that a board has not taken for a while is a sort of its own. So the first heartbeat of a new leader is rare, although
heartbeats are not.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import lru_cache, partial
from typing import Any, NamedTuple

from brownout_node.core import schema
from brownout_node.core.node import Node

from ...labs.simulated.factories import BoardFactories
from ...on_gateway.links.rules import read_kind_and_height
from ...protocols.programs.bodies import find_type_pattern
from ...protocols.programs.journal_store import STORE_ADDRESS
from ...protocols.programs.protocol import PROGRAM_KIND
from ...protocols.registry import MESSAGES
from ..coverage import IGNORED_EVENT_KINDS
from .tactics import Means

KEYS_PER_PART_BITS = 8  # journal keys that differ only in these bits count as one part, such as a log
HOUSEKEEPING_KEYS = (schema.JOURNAL_BOOT, schema.JOURNAL_CLOCK)
PAUSE_TIMEOUTS = 1.2  # after so long without it, a board's action is its "first" again
RARE_PER_TIMEOUT = 0.7  # a sort of action that all boards together take no more often than this is rare
START_TIMEOUTS = 2  # added to the time of the run, so that not everything looks frequent at its start

Action = tuple[Means, object]  # the means that makes it a cue, and what exactly was done
CueSort = tuple[Action, bool, bool]  # also whether it is the board's first in a while, and that board the busiest
RECONNECTED: Action = Means.EVENT_CUES, schema.CONNECTED
StepListener = Callable[[str, list[Action]], None]


class MessageSort(NamedTuple):
    """kind: its name. body: the pattern, as JSON, of a program's message that names its type."""

    kind: str
    body: str = ""


class Cue(NamedTuple):
    """rarity: 1 for a rare one; otherwise the factor by which it would have to be rarer."""

    sort: CueSort
    rarity: float


@lru_cache(64)  # one message has several receivers
def read_message_sort(data: bytes) -> MessageSort | None:
    """None for bytes that are no message."""
    kind, _height = read_kind_and_height(data, MESSAGES)
    if kind not in MESSAGES:
        return None
    return MessageSort(MESSAGES[kind][1], find_type_pattern(data) if kind == PROGRAM_KIND else "")


class WatchedNode(Node):
    """Tells a listener of the actions of each step, before any of them is carried out."""

    def __init__(self, listener: StepListener, ignored_events: Collection[int], *arguments: Any) -> None:
        self._ignored_events = ignored_events
        self._step_listener = listener
        self._event_actions: list[Action] = []
        super().__init__(*arguments)

    def emit(self, kind: int, fields: Sequence[Any]) -> None:
        # All events of a program have one kind, and their name in the first field.
        if kind not in self._ignored_events:
            self._event_actions.append((Means.EVENT_CUES, fields[0] if kind == PROGRAM_KIND else kind))
        super().emit(kind, fields)

    def take_ready(self) -> Any:
        ready = super().take_ready()
        if ready is not None:
            records, messages, _events = ready
            actions, self._event_actions = self._event_actions, []
            actions += [
                (Means.WRITE_CUES, (key >> KEYS_PER_PART_BITS, value is None))
                for key, value in records
                if key not in HOUSEKEEPING_KEYS
            ]
            actions += [
                (Means.WRITE_CUES, None) if address == STORE_ADDRESS else (Means.MESSAGE_CUES, read_message_sort(data))
                for address, data in messages
            ]
            self._step_listener(self.config.name, actions)
        return ready


def watch_boards(listener: StepListener, has_own_code: bool) -> Callable[[Mapping[str, Any]], BoardFactories]:
    """For the argument `parts` of `simulate`. has_own_code: the built-in protocols are only its surroundings."""
    ignored_events = {
        kind
        for kind, name, _fields in schema.EVENTS
        if (has_own_code or name in IGNORED_EVENT_KINDS) and kind not in (schema.CONNECTED, schema.UPDATE_HELD)
    }
    return lambda _config: BoardFactories(node=partial(WatchedNode, listener, ignored_events))


class CueFinder:
    def __init__(self, means: frozenset[Means], timeout_ms: int) -> None:
        self.known_actions: dict[Action, None] = {}  # in the order in which they first appeared
        self._means = means
        self._timeout_ms = timeout_ms
        self._last_ms: dict[tuple[str, Action], int] = {}
        self._counts: Counter[CueSort] = Counter()

    def find_cue(self, board: str, actions: Sequence[Action], now_ms: int, is_busiest: bool) -> Cue | None:
        """Counts a step's actions, and returns the rarest of those that this seed takes as cues."""
        rarest, lowest_count = None, 0
        pause_ms = PAUSE_TIMEOUTS * self._timeout_ms
        for action in dict.fromkeys(actions):
            if action[0] not in self._means:
                continue
            self.known_actions[action] = None
            last_ms = self._last_ms.get((board, action))
            self._last_ms[board, action] = now_ms
            sort = action, last_ms is None or now_ms - last_ms > pause_ms, is_busiest
            count = self._counts[sort] = self._counts[sort] + 1
            if rarest is None or count < lowest_count:
                rarest, lowest_count = sort, count
        if rarest is None:
            return None
        rare_count = RARE_PER_TIMEOUT * (now_ms / self._timeout_ms + START_TIMEOUTS)
        return Cue(rarest, min(1.0, rare_count / lowest_count))
