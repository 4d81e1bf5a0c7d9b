"""Decides which earlier messages and requests reach a board again.

A cut may have dropped the original. Such a message has then been held back until this moment.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import pairwise
from random import Random

from .cues import MessageSort
from .moves import MS_NS, Arrival, Moves
from .setting import Setting

# Bounds on the number of copies, as (at once, in each timeout). More would mostly make the record longer.
COPY_BUDGET, ECHO_BUDGET = (6, 2), (10, 6)
RECENT_COUNT = 4  # half of the late copies are of one of the last so many messages
ECHO_STEPS = 3
ECHO_SHARE = 0.6  # of the sorts of message, in each of those steps


class Past:
    def __init__(self, setting: Setting, moves: Moves, random: Random) -> None:
        self._setting, self._moves, self._random = setting, moves, random
        self._copy_count = self._echo_count = 0
        self._echo_steps = Counter[str]()  # by board: how many of its next steps have an echo

    def list_sorts(self, targets: Sequence[str]) -> list[MessageSort]:
        """The sorts of message that these boards have been sent."""
        kinds = self._setting.message_kinds
        return sorted({sort for target in targets for sort in self._moves.arrivals[target] if sort.kind in kinds})

    def _is_spent(self, count: int, budget: tuple[int, int]) -> bool:
        at_once, per_timeout = budget
        return count > at_once + per_timeout * self._moves.next_ms / self._setting.timeout_ms

    def copy_old_messages(self, board: str) -> None:
        """Delivers one or two earlier messages to the board again, and now and then an earlier request."""
        random, moves = self._random, self._moves
        if self._is_spent(self._copy_count, COPY_BUDGET):
            return
        sorts = self.list_sorts([board])
        for sort in random.sample(sorts, min(len(sorts), random.randint(1, 2))):
            self._copy_count += 1
            arrivals = moves.arrivals[board][sort]
            original = random.choice(arrivals if random.random() < 0.5 else arrivals[-RECENT_COUNT:])
            moves.copy_late(board, sort, original, moves.boards if random.random() < 0.7 else [original.source])
        if moves.started_requests and random.random() < 0.3:
            entry, pending = random.choice(moves.started_requests)
            spec = self._setting.mix.specs.get(entry.operation)
            if spec is not None and spec.again and spec.elsewhere:
                moves.repeat_request(entry, pending, board)

    # Echoes. Some states last only until the next message, so each step in them is met by old messages of most sorts.

    def begin_echoes(self, board: str) -> None:
        self._echo_steps[board] = ECHO_STEPS

    def echo_if_due(self, board: str) -> None:
        """Call it at each step of the board."""
        if not self._echo_steps[board]:
            return
        self._echo_steps[board] -= 1
        if self._is_spent(self._echo_count, ECHO_BUDGET):
            return
        for sort in self.list_sorts([board]):
            arrivals = self._moves.list_old_arrivals(board, sort)
            if arrivals and self._random.random() < ECHO_SHARE:
                self._echo_count += 1
                original = self._choose_echo(arrivals)
                self._moves.copy_late(board, sort, original, [original.source])

    def _choose_echo(self, arrivals: Sequence[Arrival]) -> Arrival:
        """Prefers a sender's last message, and its first after a pause. Those differ most from the steady ones."""
        source = self._random.choice(sorted({arrival.source for arrival in arrivals}))
        own = [arrival for arrival in arrivals if arrival.source == source]
        pause_ns = self._setting.timeout_ms * MS_NS
        firsts = [own[0], *(later for earlier, later in pairwise(own) if later.at_ns - earlier.at_ns > pause_ns)]
        return self._random.choices((own[-1], firsts[-1], self._random.choice(own)), (4, 3, 3))[0]
