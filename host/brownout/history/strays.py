"""Finds stray events: those that carry a board's name but cannot be its own, because of another sender or a bit flip.

They fit the schema, so only the board's other events expose them: a clock value that does not fit between its
neighbours, an impossibly high number, or a boot with no other event. Each becomes a gap, so that no check blames the
board. A clock that really jumps back stays back, so its events are not strays. Must not depend on what events mean.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby, pairwise

from .types import SAME_COUNT, UNCOUNTED_BOOTS_FROM, BoardEvent, Gap

MOST_UNTOLD = 256  # largest gap before a last event: a board keeps some 160 events, and reports those that it drops
SLACK_NS = 1_000_000_000
REASON = "what came by this number cannot be the board's own"


def set_apart(events: Iterable[BoardEvent]) -> tuple[list[BoardEvent], list[Gap]]:
    """Returns the events without strays, and a gap for each stray. events: sorted by board, boot and number."""
    kept: list[BoardEvent] = []
    gaps: list[Gap] = []
    for board, told in groupby(events, key=lambda event: event.board):
        lives = {boot: list(life) for boot, life in groupby(told, key=lambda event: event.boot)}
        nobodys = _nobodys(lives)
        for boot, life in lives.items():
            strays = life if boot in nobodys else _strays(life)
            if strays:
                gaps += [Gap(board, boot, event.sequence, event.sequence, REASON) for event in strays]
                numbers = {event.sequence for event in strays}
                life = [event for event in life if event.sequence not in numbers]
            kept += life
    return kept, gaps


def _nobodys(lives: Mapping[int, Sequence[BoardEvent]]) -> set[int]:
    """Returns the bogus boots: those with a single event that is not number 1, or whose number or time is impossible.

    Boot numbers are consecutive, and each boot ends before the next one begins.
    """
    found = set()
    before: int | None = None
    latest_ns = 0  # when the earlier boots were last heard
    numbers = sorted(lives)
    for boot, after in zip(numbers, [*numbers[1:], None], strict=True):
        life = lives[boot]
        near = [other for other in (before, after) if other is not None and abs(boot - other) < SAME_COUNT]
        follows = boot >= UNCOUNTED_BOOTS_FROM or near or len(numbers) == 1
        if len(life) > 1:
            latest_ns = max(latest_ns, _last_told_ns(life))
        elif life[0].sequence != 1 or not follows or latest_ns > life[0].received_ns + SLACK_NS:
            found.add(boot)
        before = boot
    return found


def _last_told_ns(life: Sequence[BoardEvent]) -> int:
    """Returns the latest time at which a boot's last event can have happened, based on the fastest delivery."""
    began_ns = min(event.received_ns - event.now_ms * 1_000_000 for event in life)
    return began_ns + life[-1].now_ms * 1_000_000


def _strays(life: Sequence[BoardEvent]) -> list[BoardEvent]:
    """Returns events whose clock does not fit between their neighbours, and a last one whose number is far too high."""
    found = []
    before = life[0]
    if len(life) > 1 and before.kind != "boot" and before.stamp > life[1].stamp:
        found.append(before)
        before = life[1]
    for event, after in pairwise(life[1:]):
        if _stands_out(before.stamp, event.stamp, after.stamp) or _stands_out(
            before.now_ms, event.now_ms, after.now_ms
        ):
            found.append(event)
        else:
            before = event
    if life[-1].sequence - before.sequence > MOST_UNTOLD:
        found.append(life[-1])
    return found


def _stands_out(before: int, between: int, after: int) -> bool:
    return before <= after and not before <= between <= after
