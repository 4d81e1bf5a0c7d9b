"""Which boards heard each other before an outage, and whether they do so again after it.

Roles may change, so the same pairs are not required: boards that were linked, directly or through others, must be
linked again. Only if each of them both spoke and listened must each do both again. The run follows this while it goes
on, and in_touch.py reads it from the record. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Collection, Iterable, Sequence
from itertools import pairwise
from typing import NamedTuple

from ....config.campaign.under_test import UnderTest
from ....history.types import BoardEvent
from ..projects.activity import HEARD
from .expectations import MIN_RECONNECT_TIMEOUT_S
from .uptime import event_time_ns, max_work_pause_ns

SECOND_NS = 1_000_000_000
MIN_HABIT_S = 15  # what has lasted less long may be only a greeting, or an election
MIN_HABIT_CONTACTS = 3
MAX_LATENESS = 1.5  # times its longest pause; after that, an exchange counts as ended
ALLOWED_PAUSES = 4  # boards that speak rarely get this many of their pauses to find each other again
BACKLOG_NS = SECOND_NS  # what was held back during a fault arrives within this time, and shows nothing
Link = tuple[str, str]  # a sender, and a board that heard it


class OwedContacts(NamedTuple):
    """What is due after an outage. is_habit: the boards kept that up by themselves, so they can be blamed."""

    links: frozenset[Link]
    timeout_ns: int
    is_habit: bool


class ContactLog:
    """The times at which each board heard each other one."""

    def __init__(self, under_test: UnderTest) -> None:
        self._times_ns: dict[Link, list[int]] = {}
        timeout_s = max(MIN_RECONNECT_TIMEOUT_S, under_test.back_within_s)
        self._timeout_ns = max(int(timeout_s * SECOND_NS), max_work_pause_ns(under_test.every_s))
        # Traffic may be only the effect of inputs, and then it ends when they do.
        self._has_ending_inputs = any(not (one.throughout or one.each_fault) for one in under_test.inputs)

    def feed(self, events: Iterable[BoardEvent]) -> None:
        for event in events:
            if event.kind == HEARD:
                insort(self._times_ns.setdefault((event.fields["sender"], event.board), []), event_time_ns(event))

    def find_owed(self, first_fault_ns: int, *, is_partition: bool) -> OwedContacts:
        """Goes by the time before the run's first fault.

        A partition tests nothing but the links, so without any rhythm it asks for all that were ever used.
        """
        pauses_ns: dict[Link, int] = {}
        habits = set()
        for link, all_times_ns in self._times_ns.items():
            times_ns = all_times_ns[: bisect_left(all_times_ns, first_fault_ns)]
            if self._has_ending_inputs or not (pause_ns := find_longest_pause_ns(times_ns, first_fault_ns)):
                continue
            pauses_ns[link] = pause_ns
            if times_ns[-1] - times_ns[0] >= MIN_HABIT_S * SECOND_NS:
                habits.add(link)
        links = frozenset(habits or pauses_ns or (self._times_ns if is_partition else ()))
        timeout_ns = max(self._timeout_ns, ALLOWED_PAUSES * max(pauses_ns.values(), default=0))
        return OwedContacts(links, timeout_ns, bool(habits))

    def find_missing(self, owed: OwedContacts, from_ns: int, until_ns: int) -> Link | None:
        """One of the owed links for which nothing made up in that time."""
        used_links = [
            link
            for link, times_ns in self._times_ns.items()
            if bisect_left(times_ns, from_ns + BACKLOG_NS) < bisect_left(times_ns, until_ns)
        ]
        senders, receivers = _split_roles(used_links)
        owed_senders, owed_receivers = _split_roles(owed.links)
        is_mutual = owed_senders == owed_receivers
        for sender, receiver in sorted(owed.links):
            if receiver not in _find_linked_boards(sender, used_links):
                return sender, receiver
            if is_mutual and not (sender in senders and receiver in receivers):
                return sender, receiver
        return None


def find_longest_pause_ns(times_ns: Sequence[int], now_ns: int) -> int:
    """Returns 0 if these contacts are too few for a rhythm, or have ended."""
    if len(times_ns) < MIN_HABIT_CONTACTS:
        return 0
    pause_ns = max(later - earlier for earlier, later in pairwise(times_ns))
    return pause_ns if now_ns - times_ns[-1] <= MAX_LATENESS * pause_ns + SECOND_NS else 0


def _split_roles(links: Collection[Link]) -> tuple[set[str], set[str]]:
    return {sender for sender, _ in links}, {receiver for _, receiver in links}


def _find_linked_boards(board: str, links: Collection[Link]) -> list[str]:
    boards = [board]
    for known in boards:  # which grows
        boards += {other for link in links if known in link for other in link} - {*boards}
    return boards
