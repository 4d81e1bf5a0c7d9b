"""Searches for an order in which the calls of one key could have happened one at a time.

This is Wing and Gong's algorithm with Lowe's memoisation, as in Knossos and porcupine. It walks the history in time
order, tries each update that may come next, remembers every (set of calls done, state) reached, and backtracks at the
end of a call that could not be placed. pruning.py prunes dead ends. It must know nothing about boards or files.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from enum import Enum
from typing import Any

from .models import ILLEGAL, Call, SequentialModel
from .pruning import NO_INDEX, CallSlots, RegisterPruner, TextPruner


class SearchAnswer(Enum):
    YES = "linearizable"
    NO = "not linearizable"
    OPEN = "search given up"


class _CallEdge:
    """One edge of a call in the list that the search walks: its start, or its end."""

    __slots__ = ("call", "end", "index", "next", "position", "previous", "slots", "start")

    def __init__(self, call: Call | None, index: int, slots: Any = None) -> None:
        self.call = call  # None: this is an end
        self.index = index  # the call's index among the calls with a known end, or among the others
        self.position = 0
        self.slots = slots  # the call's entry in Pruner
        self.end: _CallEdge | None = None
        self.start = self  # for an end: the node where its call starts
        self.previous: _CallEdge | None = None
        self.next: _CallEdge | None = None


def _link_call_edges(history: Sequence[Call], slots: Sequence[CallSlots]) -> _CallEdge:
    """Links starts and ends in time order. At the same instant starts come first, which makes the calls concurrent."""
    edges: list[tuple[int, int, int, _CallEdge]] = []
    call_counts_by_has_end = [0, 0]
    for index, call in enumerate(history):
        has_end = call.end is not None
        start = _CallEdge(call, call_counts_by_has_end[has_end], slots[index])
        call_counts_by_has_end[has_end] += 1
        edges.append((call.start, 0, index, start))
        if call.end is not None:
            start.end = _CallEdge(None, index)
            start.end.start = start
            edges.append((call.end, 1, index, start.end))
    edges.sort()  # the first three fields are unique, so nodes are never compared
    head = tail = _CallEdge(None, 0)
    for position, (*_, node) in enumerate(edges, 1):
        node.position = position
        tail.next, node.previous = node, tail
        tail = node
    return head


def _unlink_node(node: _CallEdge) -> None:
    assert node.previous is not None
    node.previous.next = node.next
    if node.next is not None:
        node.next.previous = node.previous


def _relink_node(node: _CallEdge) -> None:
    assert node.previous is not None
    node.previous.next = node
    if node.next is not None:
        node.next.previous = node


DEFAULT_STEP_BUDGET = 4_000_000  # about 15 s for all keys together; if a search needs more, the verdict is unknown
EXHAUSTED = _CallEdge(None, -1)
# how a call was placed: safely, as one of several choices, or as the last one
SAFE_MOVE, BRANCH_MOVE, LAST_MOVE = range(3)

DoneSet = tuple[int, int, int]


class KeySearch:
    """The search for one key, which can be paused and resumed. `answer` is OPEN until it is known.

    The set of calls done is stored as (length of the prefix that is all done, bits for later calls, bits for unfinished
    calls), so that it stays small however long the history is. furthest_end: the latest end that it could not pass.

    A read-only call that fits the state is placed at once and never tried elsewhere: it changes nothing, so
    any order that works with it later also works with it here. An idle update is placed just before one that replaces
    the state, or at its own end; trying it elsewhere too would double the search each time.
    """

    def __init__(self, history: Sequence[Call], model: SequentialModel) -> None:
        self.history = history
        self.answer = SearchAnswer.OPEN
        self.step_count = 0
        self.furthest_end: _CallEdge | None = None
        self.pruner = (TextPruner if model.observes_substrings else RegisterPruner)(history, model)
        self._model = model
        is_impossible = self.pruner.impossible_call is not None
        self._head = _link_call_edges(() if is_impossible else history, self.pruner.slots)
        self._node = self._head.next
        self._state: Any = model.initial
        self._group = 0
        self._is_placing_reads = True
        self._done_set: DoneSet = (0, 0, 0)
        self._visited: set[tuple[DoneSet, Any]] = set()
        self._undo_stack: list[tuple[_CallEdge, Any, int, DoneSet, int]] = []
        if is_impossible:
            self.answer = SearchAnswer.NO

    def resume(self, max_steps: int) -> SearchAnswer:
        """Continues the search for at most `max_steps` steps of the model."""
        if self.answer is not SearchAnswer.OPEN:
            return self.answer
        step, pruner, head, steps_left = self._model.step, self.pruner, self._head, max_steps
        node = resume_node = self._node
        while pruner.unplaced_count and node is not EXHAUSTED:
            resume_node, move = node, BRANCH_MOVE
            if node is None or node.call is None:
                if self._is_placing_reads:
                    node = head.next if self._visit_state_if_new() else self._backtrack()
                    continue
                if node is None or not pruner.is_update_idle(node.start.slots):
                    node = self._backtrack_from_end(node)
                    continue
                node, move = node.start, LAST_MOVE  # an idle update that must be placed before its end
            elif self._is_placing_reads is not node.slots.is_read or (
                not self._is_placing_reads and pruner.is_update_idle(node.slots)
            ):
                node = node.next
                continue
            if not steps_left:
                break
            steps_left -= 1
            assert node.call is not None
            next_state = step(self._state, node.call)
            if self._is_placing_reads:
                node = node.next if next_state is ILLEGAL else self._place_without_branching(node)
                continue
            # An unfinished call that changes nothing might as well not have happened, so do not branch on it.
            if next_state is not ILLEGAL and (node.end is not None or next_state != self._state):
                next_state = pruner.state_after_update(node.slots, self._group, self._state, next_state)
                if next_state is not ILLEGAL:
                    self._place_update(node, next_state, move)
                    node = head.next
                    continue
            node = node.next if move == BRANCH_MOVE else self._backtrack_from_end(resume_node)
        self._node = resume_node if node is not EXHAUSTED else None
        self.step_count += max_steps - steps_left
        if not pruner.unplaced_count or node is EXHAUSTED:
            self.answer = SearchAnswer.NO if pruner.unplaced_count else SearchAnswer.YES
        return self.answer

    def _visit_state_if_new(self) -> bool:
        """True if this set of calls and state has not been explored yet. Every read that fits is placed by now."""
        configuration = (self._done_set, self._state)
        if configuration in self._visited:
            return False
        self._visited.add(configuration)
        self._is_placing_reads = False
        return True

    def _backtrack_from_end(self, end: _CallEdge | None) -> _CallEdge | None:
        """Backtracks from the end of a call that could not be placed."""
        if end is not None and (self.furthest_end is None or end.position > self.furthest_end.position):
            self.furthest_end = end
        return self._backtrack()

    def _backtrack(self) -> _CallEdge | None:
        """Undoes placed calls down to the last choice, and returns the next one to try."""
        self._is_placing_reads = False
        while self._undo_stack:
            node, self._state, self._group, self._done_set, move = self._undo_stack.pop()
            if node.end is not None:
                _relink_node(node.end)
            _relink_node(node)
            self.pruner.adjust_counts(node.slots, 1)
            if move == BRANCH_MOVE:
                return node.next
        return EXHAUSTED

    def _place_call(self, node: _CallEdge, move: int) -> None:
        self._undo_stack.append((node, self._state, self._group, self._done_set, move))
        self._done_set = _add_to_done_set(self._done_set, node)
        self.pruner.adjust_counts(node.slots, -1)
        _unlink_node(node)
        if node.end is not None:
            _unlink_node(node.end)

    def _place_without_branching(self, node: _CallEdge) -> _CallEdge | None:
        """Places a call that need not be tried elsewhere, and returns the node after it."""
        previous = node.previous
        self._place_call(node, SAFE_MOVE)
        assert previous is not None
        return previous.next

    def _place_update(self, node: _CallEdge, next_state: Any, move: int) -> None:
        """Places an update, and the idle ones that it hides by replacing them or by leaving a state no call sees."""
        self._place_call(node, move)
        self._state, self._is_placing_reads = next_state, True
        if node.slots.written_group != NO_INDEX:
            self._group = node.slots.written_group
        is_dead = next_state is self.pruner.dead_state
        if not (node.slots.overwrites or is_dead):
            return
        end_position = math.inf if is_dead or node.end is None else node.end.position
        candidate = self._head.next
        while candidate is not None and candidate.call is not None and candidate.position < end_position:
            is_hidden = candidate.end is not None and self.pruner.is_update_idle(candidate.slots)
            candidate = self._place_without_branching(candidate) if is_hidden else candidate.next


def _add_to_done_set(done_set: tuple[int, int, int], node: _CallEdge) -> tuple[int, int, int]:
    prefix_length, later_bits, unfinished_bits = done_set
    if node.end is None:
        return prefix_length, later_bits, unfinished_bits | 1 << node.index
    if node.index != prefix_length:
        return prefix_length, later_bits | 1 << (node.index - prefix_length), unfinished_bits
    prefix_length += 1
    later_bits >>= 1
    while later_bits & 1:
        prefix_length += 1
        later_bits >>= 1
    return prefix_length, later_bits, unfinished_bits
