"""Simulated runs, and copies of them in which one event says something else: for checks that have to see that.

Must not import any checker.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace

from brownout.history.types import BoardEvent, History
from on_sim import parse, run_on_sim

SEEDS_AT_MOST = 60  # until a run fits: a firmware that moves on has other ones


def recorded(campaign: str, fits: Callable[[History], bool], seed: int = 1) -> History:
    """The first run from this seed on that fits. campaign: the text of its file."""
    read = parse(campaign)
    runs = (run_on_sim(read, number).history for number in range(seed, seed + SEEDS_AT_MOST))
    return next(history for history in runs if fits(history))


def first(events: Iterable[BoardEvent], kind: str, **fields: object) -> BoardEvent:
    """The first of that kind, with these fields, that was received."""
    chosen = [event for event in events if event.kind == kind and fields.items() <= event.fields.items()]
    return min(chosen, key=lambda event: event.received_ns)


def changed(history: History, event: BoardEvent, earlier_ms: int = 0, **fields: object) -> History:
    """A copy in which this event says something else, or happened earlier."""
    other = replace(event, now_ms=event.now_ms - earlier_ms, fields={**event.fields, **fields})
    return replace(history, events=[other if one is event else one for one in history.events])
