"""Leaves inputs out of a suspect run for as long as the lean cluster breaks the same rule."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from operator import attrgetter
from typing import Any, NamedTuple

from ...util.ddmin import minimal_failing_subset
from .clients import Request
from .cluster import BadLuckError, Input, Letter, SuspicionError
from .endings import Suspect
from .links import read_content
from .rollouts import Rollouts

MAX_STEPS = 600_000  # of the boards, for all trials together
PATIENCE_STEPS, PROGRESS_SHARE = 60_000, 0.8  # within so many steps, the run has to shrink to that share
SHORT_TRAIL = 150  # inputs; the trials of such a run are cheap
MAX_VAIN_WAITS = 2  # in one trial


class Entry(NamedTuple):
    """An input. is_prompt: a message that arrived as soon as it was sent. is_idle: one that led to no change."""

    number: int
    input: Any
    is_prompt: bool
    is_idle: bool


class Shortener:
    """The search for a shorter run that breaks the same rule.

    found: ever shorter suspects. patience_ms: how long a trial waits for a board to send a message.
    """

    def __init__(self, rollouts: Rollouts, suspect: Suspect, patience_ms: float) -> None:
        self._cluster, self._ending, self._patience_ms = rollouts.cluster, rollouts.ending, patience_ms
        self._cluster.on_step, self._read_state = None, rollouts.relations.read_state
        self._last_step_count = self._cluster.executed_call_count + MAX_STEPS
        self._length_at_progress, self._step_count_at_progress = len(suspect.trail), self._cluster.executed_call_count
        self.found = [suspect]
        self._timed_kinds: set[int] = set()  # of the messages that boards send when time passes

    def is_exhausted(self) -> bool:
        """It also gives up on a long run that hardly shrinks, as if each message's time matters."""
        step_count, length = self._cluster.executed_call_count, len(self.found[-1].trail)
        if length <= max(SHORT_TRAIL, PROGRESS_SHARE * self._length_at_progress):
            self._length_at_progress, self._step_count_at_progress = length, step_count
        return step_count > min(self._last_step_count, self._step_count_at_progress + PATIENCE_STEPS)

    def run(self) -> Iterator[Suspect]:
        """Returns the shortest first, and then ever longer ones, since the ordinary simulator may not confirm it."""
        length = math.inf
        while len(self.found[-1].trail) < length and not self.is_exhausted():
            length = len(self.found[-1].trail)
            for find_sort in SORTERS:
                self._remove_sorts(find_sort)
            # Requests and restarts are few, and most other inputs only follow from them.
            self._remove_some(lambda entry: type(entry.input) in (Request, int))
            self._remove_sorts(_sort_idle_message)
            self._remove_some(lambda _entry: True)
        self.found.sort(key=lambda suspect: (sum(entry is not None for entry in suspect.trail), len(suspect.trail)))
        return (self.found[index] for index in (0, 3, 15, 63) if index < len(self.found))

    def _remove_sorts(self, find_sort: Callable[[Entry], object]) -> None:
        """Most failures need few sorts of input. One trial rules out each of the others."""
        entries = self._list_entries()
        for sort, _count in Counter(filter(None, map(find_sort, entries))).most_common():
            rest = [entry for entry in entries if find_sort(entry) != sort]
            entries = rest if self._is_suspect(rest) else entries

    def _remove_some(self, may_remove: Callable[[Entry], bool]) -> None:
        entries = self._list_entries()
        fixed = [entry for entry in entries if not may_remove(entry)]
        removable = list(filter(may_remove, reversed(entries)))
        minimal_failing_subset(removable, lambda kept: self._is_suspect(sorted(fixed + kept)), self.is_exhausted)

    def _list_entries(self) -> list[Entry]:
        """Those of the latest suspect."""
        cluster, steps, seen = self._cluster, [], set[Input]()
        cluster.begin(cluster.setting)
        trail: Sequence[Any] = self.found[-1].trail
        for entry in trail:
            is_letter = type(entry) is tuple
            is_prompt = is_letter and entry[4] == cluster.now_ms and entry not in seen
            before = is_letter and self._describe_board(entry[1])
            seen.add(entry)
            cluster.queue.clear()
            with suppress(SuspicionError):
                cluster.replay([entry])
            self._timed_kinds.update(letter[2] for letter in cluster.queue if entry is None)
            steps.append((entry, is_prompt, is_letter and self._describe_board(entry[1]) == before, [*cluster.queue]))
        entries, needed = [], set[Input]()
        for number, (entry, is_prompt, has_changed_nothing, sent) in reversed(list(enumerate(steps))):
            entries.append(Entry(number, entry, is_prompt, has_changed_nothing and needed.isdisjoint(sent)))
            needed.update([] if entries[-1].is_idle else [entry])
        return entries[::-1]

    def _describe_board(self, board: int) -> object:
        cluster = self._cluster
        return repr(self._read_state(cluster.nodes[board])), len(cluster.events[board]), len(cluster.clients.waiting)

    def _is_suspect(self, entries: Sequence[Entry]) -> bool:
        if self.is_exhausted():
            return False
        try:
            with suppress(BadLuckError):
                self._replay_loosely(entries)
                self._ending.test_again(self.found[0])
        except SuspicionError as error:
            if (shorter := Suspect.of(error, self._cluster)).rule == self.found[0].rule:
                self.found.append(shorter)
                return True
        return False

    def _replay_loosely(self, entries: Sequence[Entry]) -> None:
        """Without some of the inputs, the boards send other messages at other times, and requests get other numbers."""
        cluster, self._vain_wait_count = self._cluster, 0
        cluster.begin(cluster.setting)
        requests: dict[tuple[int, int], Request] = {}
        for _number, entry, is_prompt, _is_idle in entries:
            cluster.queue.clear()  # if this input breaks the rule, earlier messages must not count as under way
            if not isinstance(entry, tuple):
                cluster.replay([entry])
            elif not isinstance(entry, Request):
                if (letter := self._find_similar(entry, is_prompt)) is not None:
                    cluster.deliver(letter)
            elif (first := requests.get((entry.client, entry.number))) is None:
                requests[entry.client, entry.number] = cluster.clients.renumber(entry)
                cluster.ask(requests[entry.client, entry.number])
            elif repeat := cluster.clients.repeat(
                cluster.clients.find_operation(first.client, first.number), entry.board
            ):
                cluster.ask(repeat)
        cluster.queue.clear()

    def _find_similar(self, wanted: Letter, is_prompt: bool) -> Letter | None:
        """The latest message with the same content, or else one of that kind on that link, for which it may wait."""
        cluster, content = self._cluster, read_content(wanted)
        past, similar = cluster.past[wanted[1]], None
        for letter in reversed(past):
            if letter[2] == wanted[2] and letter[0] == wanted[0]:
                if read_content(letter) == content:
                    return letter
                similar = similar or letter
        if not is_prompt or (similar is not None and similar[4] == cluster.now_ms):
            return similar
        until_ms = cluster.now_ms + self._patience_ms
        while cluster.now_ms < until_ms and self._vain_wait_count < MAX_VAIN_WAITS and wanted[2] in self._timed_kinds:
            count = len(past)
            cluster.advance()
            if sent := [letter for letter in past[count:] if letter[:3] == wanted[:3]]:
                return sent[0]
        self._vain_wait_count += cluster.now_ms >= until_ms
        return None


def _sort_message(entry: Entry, start: int, stop: int) -> object:
    """A part of a message's sender, receiver and kind, and whether it came at once. None for another input."""
    return (entry.input[start:stop], entry.is_prompt) if type(entry.input) is tuple else None


def _sort_idle_message(entry: Entry) -> object:
    return _sort_message(entry, 2, 3) if entry.is_idle else None


def _sort_request(entry: Entry) -> object:
    return (entry.input.operation, entry.input.key) if type(entry.input) is Request else None


SORTERS: Sequence[Callable[[Entry], object]] = (
    attrgetter("is_idle"),
    _sort_idle_message,
    lambda entry: (type(entry.input), entry.is_prompt),
    partial(_sort_message, start=1, stop=2),
    partial(_sort_message, start=2, stop=3),
    _sort_request,
    partial(_sort_message, start=0, stop=2),
)
