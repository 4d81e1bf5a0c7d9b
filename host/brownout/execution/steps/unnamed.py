"""Decides what becomes of the messages that no step names. Must not deliver anything.

They arrive by themselves, unless the campaign's [leading] lets them be lost. `shrink` writes there what the faults of
the failed run did to its messages, so that steps cannot stand for a partition which that run never had.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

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

    def note_boot(self, board: str, at_ns: int, *, is_first: bool) -> None:
        self._joined_ns[board] = at_ns + self._join_ns
        if not is_first:
            self._booted_again.add(board)

    def note_input(self, board: str) -> None:
        """A board that gets anything has joined. So have all in their first boot, since the campaign waits for that."""
        for other in self._joined_ns:
            if other == board or other not in self._booted_again:
                self._joined_ns[other] = 0

    def note_sent(self, letters: Iterable[Letter], stopped_boards: Collection[str]) -> None:
        for letter in letters:
            joined_ns = max(self._joined_ns[letter.sender], self._joined_ns[letter.receiver])
            letter.is_lost = letter.receiver in stopped_boards or letter.sent_ns < joined_ns

    def note_delivered(self, letter: Letter, *, is_unnamed: bool) -> None:
        self._arrival_count += is_unnamed
        if not is_unnamed:
            self.note_input(letter.receiver)
        self._silent_since_ns.pop((letter.sender, letter.receiver), None)

    def note_stop(self, board: str) -> None:
        """The board has lost its power, or has crashed."""
        for letter in self._letters[self._next_index :]:
            if letter.receiver == board or (letter.sender == board and self._leading.lost_at_cuts):
                letter.is_lost = True

    def find_next(self) -> tuple[int, Letter] | None:
        """The next message that has to arrive, and when it is due. None if all may be lost."""
        while self._next_index < len(self._letters):
            letter = self._letters[self._next_index]
            if self._must_arrive(letter):
                return letter.sent_ns + round(self._leading.arrive_within_ms * NS_PER_MS), letter
            self._next_index += 1
        return None

    def list_under_way(self) -> list[Letter]:
        """All that still have to arrive, in the order in which they were sent."""
        return [letter for letter in self._letters[self._next_index :] if self._must_arrive(letter)]

    def list_ahead_of(self, letter: Letter) -> list[Letter]:
        """Those that have to arrive first, because they were sent earlier on the same link."""
        if not self._leading.in_order:
            return []
        ahead: list[Letter] = []
        for other in self._letters[self._next_index :]:
            if other is letter:
                return ahead
            if (other.sender, other.receiver) == (letter.sender, letter.receiver) and self._must_arrive(other):
                ahead.append(other)
        return []

    def _must_arrive(self, letter: Letter) -> bool:
        if letter.delivered_ns is not None or letter.is_lost or self._arrival_count >= MAX_ARRIVALS:
            return False
        if self._leading.in_order and self._post.is_overtaken(letter):
            return False
        # A link may lose one message after the other, but for no longer than one did in the failed run.
        silent_since_ns = self._silent_since_ns.setdefault((letter.sender, letter.receiver), letter.sent_ns)
        return max(0, letter.sent_ns - silent_since_ns) >= self._leading.lost_for_ms * NS_PER_MS
