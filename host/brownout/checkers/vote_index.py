"""Tells the rules of a voting protocol which boards voted for what, and which ones may have.

A step is justified by the votes that came before it. Votes are never withdrawn, so if several boards take the same
step, only the first has to be checked. Boards get the benefit of the doubt: a vote whose event may have been lost in a
power cut counts as cast, and two steps with overlapping time bounds may have happened in either order. This module
knows no protocol's rules.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from math import inf
from typing import Any

from ..history.types import BoardEvent
from .analysis.run.run import Run
from .analysis.timeline.clocks import EventTimeBounds, first_send_times
from .analysis.timeline.unplanned import CLOCK_KINDS

VoteSlot = tuple[Any, int, int]  # which step, height, round
ANY_VALUE = object()  # any value, or none


class VoteIndex:
    """An index of the votes that `boards` reported.

    votes: slot -> board -> (value, earliest time).
    first_steps: (slot, value) -> (latest time, event) of the first board that took this step.

    kinds: the events that are steps. parse_step: returns an event's slot and value.
    has_all_votes: returns whether the record has every vote of a board at a height.
    request_kinds: the events that name a client's request, which help to bound the board's clock.
    """

    def __init__(
        self,
        run: Run,
        boards: Iterable[str],
        kinds: frozenset[str],
        parse_step: Callable[[BoardEvent], tuple[VoteSlot, Any]],
        has_all_votes: Callable[[str, int], bool],
        request_kinds: frozenset[str],
    ) -> None:
        self.voters = run.voters
        self.votes: dict[VoteSlot, dict[str, tuple[Any, float]]] = defaultdict(dict)
        self.first_steps: dict[tuple[VoteSlot, Any], tuple[float, BoardEvent]] = {}
        self._has_all_votes = has_all_votes
        trust_clocks = not run.stretches.is_excused(None, causes=CLOCK_KINDS)
        timing_kinds = kinds | request_kinds
        time_bounds = EventTimeBounds(first_send_times(run.history.operations), trust_clocks)
        for board in boards:
            for boot in run.boots.get(board, ()):
                events = boot.of(kinds)
                for event, (earliest_ns, latest_ns) in zip(
                    events, time_bounds.iter_bounds(boot.of(timing_kinds), events), strict=True
                ):
                    slot, value = step = parse_step(event)
                    self.votes[slot].setdefault(board, (value, earliest_ns))
                    if step not in self.first_steps or latest_ns < self.first_steps[step][0]:
                        self.first_steps[step] = latest_ns, event

    def add_persisted_vote(self, board: str, slot: VoteSlot, value: Any) -> None:
        """Adds a vote that a board found in its journal at boot. It was cast at an unknown earlier time."""
        self.votes[slot].setdefault(board, (value, -inf))

    def possible_voters(self, slot: VoteSlot, value: Any, by_ns: float) -> list[str]:
        """The voters that can have cast this vote by then. With ANY_VALUE as the value, any vote counts."""
        votes = self.votes.get(slot, {})
        voters = []
        for board in self.voters:
            vote = votes.get(board)
            if vote is None:
                if not self._has_all_votes(board, slot[1]):
                    voters.append(board)
            elif vote[1] <= by_ns and (value is ANY_VALUE or vote[0] == value):
                voters.append(board)
        return voters
