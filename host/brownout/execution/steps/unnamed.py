"""Decides what becomes of the messages that no step names. Must not deliver anything.

They arrive by themselves, unless they are sent on a link that is faulty during that step. `shrink` marks only the links
and the steps that the faults of the failed run hit, so that steps cannot stand for a partition which that run never
had. Files of earlier releases instead have one `lost_for_ms` for all links and all steps.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from heapq import heappop, heappush

from ...config.campaign.led_steps import Leading
from .post import Letter, Post

NS_PER_MS = 1_000_000
MAX_ARRIVALS = 20_000  # boards that flood each other would never let the steps end; later messages are lost


class UnnamedMessages:
    """The messages that are on their way, from now on. Times are those of the steps."""

    def __init__(self, leading: Leading, post: Post, boards: Iterable[str]) -> None:
        self._leading, self._post, self._letters = leading, post, post.letters
        self._next_index = len(post.letters)  # all letters before it have arrived or are lost
        self._arrival_count = 0
        self._join_ns = round(leading.join_ms * NS_PER_MS)
        self._joined_ns = dict.fromkeys(boards, self._join_ns)  # by board: from when it is on the network
        self._booted_again: set[str] = set()
        self._silent_since_ns: dict[tuple[str, str], int] = {}  # by link: when the first of its lost messages was sent
        self._limits = {limits.name: limits for limits in leading.link}
        self._faulty_since_ns: dict[str, int] = {}  # the same for the links that steps make faulty
        self._delayed: list[tuple[int, int, Letter]] = []  # a heap of what those delay, by due time and index

    def note_boot(self, board: str, at_ns: int, *, is_first: bool) -> None:
        self._joined_ns[board] = at_ns + self._join_ns
        if not is_first:
            self._booted_again.add(board)

    def note_input(self, board: str) -> None:
        """A board that gets anything has joined. So have all in their first boot, since the campaign waits for that."""
        for other in self._joined_ns:
            if other == board or other not in self._booted_again:
                self._joined_ns[other] = 0

    def note_sent(
        self, letters: Iterable[Letter], stopped_boards: Collection[str], faulty_links: Collection[str]
    ) -> None:
        for letter in letters:
            joined_ns = max(self._joined_ns[letter.sender], self._joined_ns[letter.receiver])
            letter.is_too_early = letter.sent_ns < joined_ns
            letter.is_lost = letter.receiver in stopped_boards or letter.is_too_early
            if faulty_links and not letter.is_lost and letter.link in faulty_links:
                self._send_on_faulty_link(letter)

    def _send_on_faulty_link(self, letter: Letter) -> None:
        limits = self._limits.get(letter.link)
        silent_ns = letter.sent_ns - self._faulty_since_ns.setdefault(letter.link, letter.sent_ns)
        if limits is None or silent_ns < limits.lost_for_ms * NS_PER_MS:
            letter.is_lost = True
        elif limits.arrive_within_ms is not None:
            letter.due_ns = letter.sent_ns + limits.arrive_within_ms * NS_PER_MS
            heappush(self._delayed, (letter.due_ns, letter.index, letter))

    def note_delivered(self, letter: Letter, *, is_unnamed: bool) -> None:
        self._arrival_count += is_unnamed
        if not is_unnamed:
            self.note_input(letter.receiver)
        self._silent_since_ns.pop((letter.sender, letter.receiver), None)
        if self._faulty_since_ns:
            self._faulty_since_ns.pop(letter.link, None)

    def note_stop(self, board: str) -> None:
        """The board has lost its power, or has crashed."""
        for letter in self._list_pending():
            if letter.receiver == board or (letter.sender == board and self._leading.lost_at_cuts):
                letter.is_lost = True

    def find_next(self) -> tuple[int, Letter] | None:
        """The next message that has to arrive, and when it is due. None if all may be lost."""
        arrival = self._find_next_in_time()
        while self._delayed and not self._must_arrive(self._delayed[0][2]):
            heappop(self._delayed)
        if not self._delayed:
            return arrival
        due_ns, _index, letter = self._delayed[0]
        if arrival is not None and arrival[0] < due_ns:
            due_ns, letter = arrival
        # If the link keeps its order, what it has held back arrives just before a later message.
        return due_ns, next(iter(self.list_ahead_of(letter)), letter)

    def _find_next_in_time(self) -> tuple[int, Letter] | None:
        while self._next_index < len(self._letters):
            letter = self._letters[self._next_index]
            if letter.due_ns is None and self._must_arrive(letter):
                return letter.sent_ns + round(self._leading.arrive_within_ms * NS_PER_MS), letter
            self._next_index += 1
        return None

    def _list_pending(self) -> list[Letter]:
        """Those that may still be on their way, in the order in which they were sent."""
        earlier_indexes = sorted(index for _due_ns, index, _letter in self._delayed if index < self._next_index)
        return [self._letters[index] for index in earlier_indexes] + self._letters[self._next_index :]

    def list_under_way(self) -> list[Letter]:
        """All that still have to arrive, in the order in which they were sent."""
        return [letter for letter in self._list_pending() if self._must_arrive(letter)]

    def list_ahead_of(self, letter: Letter) -> list[Letter]:
        """Those that have to arrive first, because they were sent earlier on the same link."""
        if not self.keeps_order(letter):
            return []
        ahead: list[Letter] = []
        for other in self._list_pending():
            if other.index >= letter.index:
                break
            if (other.sender, other.receiver) == (letter.sender, letter.receiver) and self._must_arrive(other):
                ahead.append(other)
        return ahead

    def keeps_order(self, letter: Letter) -> bool:
        """Whether the messages of its link arrive in the order in which they were sent."""
        limits = self._limits.get(letter.link) if self._limits else None
        return self._leading.in_order and (limits is None or limits.in_order)

    def _must_arrive(self, letter: Letter) -> bool:
        if letter.delivered_ns is not None or letter.is_lost or self._arrival_count >= MAX_ARRIVALS:
            return False
        if self._post.is_overtaken(letter) and self.keeps_order(letter):
            return False
        # A link may lose one message after the other, but for no longer than one did in the failed run.
        silent_since_ns = self._silent_since_ns.setdefault((letter.sender, letter.receiver), letter.sent_ns)
        return max(0, letter.sent_ns - silent_since_ns) >= self._leading.lost_for_ms * NS_PER_MS
