"""A relay: bare quorums take turns to work on a request, and each is broken up before it has finished.

The deep bugs of consensus need several unfinished attempts, each known to other boards. Faults at random times or at
rare cues seldom leave more than one.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from ...config.campaign.planner import progress_needs
from ...protocols.operations import NEEDS_MAJORITY
from . import chances
from .cluster import LeanCluster
from .links import Links
from .moments import Moments

FIRST_STEP = 5000  # so many steps come before the first relay, so that a plain bug gets a short counterexample


class Relay:
    """The maker of relays. Its owner has to call `note_lasting_step`, and to keep `step_count`.

    request: makes a request at a board.
    """

    def __init__(
        self, cluster: LeanCluster, links: Links, moments: Moments, random: Random, request: Callable[[int], None]
    ) -> None:
        self._cluster, self._links, self._moments, self._random = cluster, links, moments, random
        self._request = request
        self.step_count = 0  # of all rollouts with a relay
        self._turn_count = self._prompt_turn_count = 1
        self._quorum: list[int] = []
        self._busy_boards: list[int] = []  # one entry for each step of the turn that has stored or reported something
        needs = {progress_needs(cluster.setting.campaign), *(spec.needs for spec in cluster.specs.values())}
        self._is_possible = NEEDS_MAJORITY in needs and {"split", "drop"} <= links.allowed

    @property
    def is_due(self) -> bool:
        """Relays pay most where any board takes a request on at once. Where only a leader does, they get less."""
        prompt_share = self._prompt_turn_count / self._turn_count
        share = max(chances.LEAST_RELAY_STEPS_SHARE, chances.RELAY_STEPS_SHARE * prompt_share)
        return self._is_possible and self.step_count < share * (self._cluster.executed_call_count - FIRST_STEP)

    def note_lasting_step(self, board: int) -> None:
        if board in self._quorum:
            self._busy_boards.append(board)

    def run(self, timeout_ms: int, *, may_restart: bool) -> int:
        """Returns the board that has acted last."""
        self._links.calm_down()
        self._links.draw_stale_answers(chances.STALE_ANSWERS_IN_RELAY)
        last_board = 0
        try:
            for _turn in range(self._random.choice(chances.RELAY_TURNS)):
                self._connect_quorum(last_board)
                last_board = self._take_turn(timeout_ms)
                # What that board takes on now reaches nobody, so its state differs from the others' in the next turns.
                for _request in range(self._random.choice(chances.REQUESTS_AFTER_TURN)):
                    self._request(last_board)
                self._cluster.queue.clear()
                if may_restart and self._random.random() < chances.RESTART_AFTER_TURN:
                    self._moments.restart(last_board)
        finally:
            self._quorum = []
        return last_board

    def _connect_quorum(self, last_board: int) -> None:
        """The other boards are cut off, each by itself."""
        boards = self._random.sample(self._cluster.boards, len(self._cluster.boards))
        if self._random.random() < chances.TURN_WITHOUT_LAST_BOARD:
            boards.sort(key=lambda board: board == last_board)
        size = len(boards) // 2 + 1
        self._quorum = boards[:size]
        self._links.connect([self._quorum, *([board] for board in boards[size:])])

    def _take_turn(self, timeout_ms: int) -> int:
        """It ends after some lasting steps, at an event, or when its time is up. Returns the board that acted last."""
        cluster, busy_boards, asked_board = self._cluster, self._busy_boards, self._quorum[0]
        lasting_count = self._random.choice(chances.LASTING_STEPS_IN_TURN)
        event_count = sum(map(len, cluster.events))
        until_ms = cluster.now_ms + chances.TURN_TIMEOUTS * timeout_ms

        def is_over() -> bool:
            if lasting_count:
                return len(busy_boards) >= lasting_count
            return sum(map(len, cluster.events)) > event_count

        busy_boards.clear()
        self._request(asked_board)
        self._turn_count += 1
        self._prompt_turn_count += bool(busy_boards)
        while not self._links.drain(is_over) and cluster.now_ms < until_ms:
            cluster.advance()
        return busy_boards[-1] if busy_boards else asked_board
