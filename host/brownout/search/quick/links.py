"""Decides which messages of a lean cluster arrive, and in which order. Must not decide when links change."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from random import Random

from ..assumptions import list_excluded_kinds
from . import chances
from .cluster import BadLuckError, LeanCluster, Letter, SuspicionError

FAULT_KINDS = frozenset(("reset", "cut", "split", "one_way", "drop", "duplicate", "hold"))
MAX_PER_MOMENT = 300  # further messages arrive at the next one
MAX_QUEUE = 2000  # a longer one is a storm
MAX_HELD = 60
MAX_HELD_WITHOUT_COPIES = 2  # a protocol that cannot tell copies apart cannot tell how old a whole burst is, either
MAX_DOUBLES = 20  # in one rollout; the answers to doubles are doubled again, which could make a storm
MAX_TWIN_AGE = 40  # messages
STORM = "storm"
HEADER_FIELDS = 6
WHOLE_PAST = 300  # messages


class Links:
    """The links between the boards of a lean cluster.

    hearers: by board, those that get its messages. held: what has been kept back until the links change.
    allowed: the kinds of fault that the campaign does not exclude.
    """

    def __init__(self, cluster: LeanCluster, random: Random) -> None:
        self._cluster, self._random = cluster, random
        self.allowed = FAULT_KINDS - list_excluded_kinds(cluster.setting.campaign)
        self.may_echo = {"duplicate", "hold"} <= self.allowed
        self.hearers: dict[int, frozenset[int]] = {}
        self.minority: frozenset[int] = frozenset()
        self.held: tuple[Letter, ...] = ()
        self.calm_down()

    def calm_down(self) -> None:
        self._loss, self._lost_kind, self._is_shuffled, self._max_held = 0.0, 0, False, 0
        self._doubled_kind = self._doubling_board = self._double_count = 0
        self._stale_share = 0.0

    def draw_noise(self) -> None:
        draw, choose = self._random.random, self._random.choice
        self.calm_down()
        self._is_shuffled = draw() < chances.SHUFFLED_MESSAGES
        if "hold" in self.allowed and draw() < chances.HELD_MESSAGES:
            self._max_held = MAX_HELD if self.may_echo else MAX_HELD_WITHOUT_COPIES
        kinds = []
        if draw() < chances.KIND_BY_FREQUENCY:
            kinds = [letter[2] for letter in self._cluster.past[1][-50:] if draw() < chances.KIND_SAMPLE]
        kinds = kinds or self._cluster.find_protocol(self._cluster.nodes[1]).kinds or [0]
        if "drop" in self.allowed:
            self._loss = choose(chances.LOSSES)
            self._lost_kind = choose(kinds) * (draw() < chances.ONE_KIND_IS_LOST)
        if "duplicate" in self.allowed and draw() < chances.ONE_KIND_IS_DOUBLED:
            self._doubled_kind, self._double_count = choose(kinds), MAX_DOUBLES
        self.draw_stale_answers(chances.STALE_ANSWERS)

    def draw_stale_answers(self, shares: Sequence[float]) -> None:
        self._stale_share = self.may_echo * self._random.choice(shares)

    def double_next_messages(self, board: int) -> None:
        if "duplicate" in self.allowed:
            self._doubling_board, self._double_count = board, self._double_count or 4

    def connect(self, groups: Iterable[Sequence[int]]) -> None:
        self.hearers = {board: frozenset(group) for group in groups for board in group}
        self.minority = frozenset(board for board, group in self.hearers.items() if 2 * len(group) <= len(self.hearers))
        self._cluster.queue.extendleft(reversed(self.held))
        self.held = ()

    def drain(self, should_stop: Callable[[], bool] | None = None) -> bool:
        """Delivers what the links let through. All else stays in the past, from where an echo can bring it.

        should_stop: is asked before each message. Returns whether it has said so.
        """
        queue, deliver, draw = self._cluster.queue, self._cluster.deliver, self._random.random
        for _ in range(MAX_PER_MOMENT):
            if should_stop is not None and should_stop():
                return True
            if not queue:
                break
            letter = self._take_any() if self._is_shuffled else queue.popleft()
            loss = chances.LOSS_OF_THAT_KIND if letter[2] == self._lost_kind else self._loss
            if letter[1] not in self.hearers[letter[0]] or (loss and draw() < loss):
                if len(self.held) < self._max_held:
                    self.held += (letter,)
                continue
            if self._stale_share and draw() < self._stale_share:
                self._deliver_older_twin(letter)
            deliver(letter)
            if self._double_count and (letter[1] == self._doubling_board or letter[2] == self._doubled_kind):
                self._double_count -= 1
                deliver(letter)
        self._check_backlog()
        return False

    def _deliver_older_twin(self, letter: Letter) -> None:
        """A board that is about to get this message probably waits for its kind, and may take an old one for it."""
        _sender, board, kind, _data, _sent_ms = letter
        queue, content = self._cluster.queue, read_content(letter)
        alike = (old for old in self._cluster.past[board][-MAX_TWIN_AGE:] if old[2] == kind)
        twins = [old for old in alike if read_content(old) != content and old not in queue]
        if not twins:
            return

        # A later rollout may begin at the twin's step, with only the messages that are in the queue then.
        must_arrive = "drop" not in self.allowed
        if must_arrive:
            queue.appendleft(letter)
        self._cluster.deliver(self._random.choice(twins))
        if must_arrive:
            queue.popleft()

    def _check_backlog(self) -> None:
        queue = self._cluster.queue
        if len(queue) > MAX_QUEUE:
            raise SuspicionError(STORM)
        if queue and "hold" not in self.allowed:
            raise BadLuckError

    def _take_any(self) -> Letter:
        queue = self._cluster.queue
        letter = queue[int(self._random.random() * len(queue))]
        if "hold" not in self.allowed:  # links take turns, but each keeps its order
            letter = next(other for other in queue if other[:2] == letter[:2])
        queue.remove(letter)
        return letter

    def echo(self, board: int, count: int = 0) -> None:
        """Old messages reach a board, lost or not: the last `count`, or else a random stretch, often of one kind."""
        random, past = self._random, self._cluster.past[board]
        if past and not count and random.random() < chances.ECHO_OF_ONE_KIND:
            kind = random.choice(sorted({letter[2] for letter in past}))
            past = [letter for letter in past if letter[2] == kind]
        is_latest = count or not past or random.random() < chances.ECHO_OF_THE_LATEST
        count = count or random.choice(chances.ECHO_LENGTHS)
        start = max(0, len(past) - count if is_latest else random.randrange(1 - count, len(past)))
        # Heartbeats differ only in their headers, so one of each content is enough.
        for letter in {read_content(letter): letter for letter in past[start : start + count]}.values():
            self._cluster.deliver(letter)


@lru_cache(4096)
def read_content(letter: Letter) -> object:
    """Its sender, its kind and its encoded fields. The header is a byte, and then six integers of CBOR."""
    data, end = letter[3], 1
    for _ in range(HEADER_FIELDS):
        end += 1 if data[end] < 24 else 1 + (1 << (data[end] - 24))
    return letter[0], letter[2], data[end:]
