"""Measures what the faults of a recorded run did to its messages, since its steps may do no more than that. Pure."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Sequence

from ..config.campaign.led_steps import Leading
from ..execution.steps.post import Letter
from ..execution.steps.unnamed import NS_PER_MS


class LinkRecord:
    """The boots and stops of a run's boards, which explain some of its lost messages. Times are the engine's."""

    def __init__(self) -> None:
        self._boots_ns: dict[str, list[int]] = defaultdict(list)
        self._stops_ns: dict[str, list[int]] = defaultdict(list)
        self._joining: set[str] = set()
        self._join_ns = 0  # the longest time from a boot to its first connection

    def note_boot(self, board: str, at_ns: int) -> None:
        self._boots_ns[board].append(at_ns)
        self._joining.add(board)

    def note_link_up(self, board: str, at_ns: int) -> None:
        if board in self._joining:
            self._joining.remove(board)
            self._join_ns = max(self._join_ns, at_ns - self._boots_ns[board][-1])

    def note_stop(self, board: str, at_ns: int) -> None:
        self._stops_ns[board].append(at_ns)

    def measure(self, letters: Sequence[Letter], ended_ns: int) -> Leading:
        """letters: all of the run, in the order in which they were sent."""
        transits_ns = [letter.delivered_ns - letter.sent_ns for letter in letters if letter.delivered_ns is not None]
        arrive_within_ms = math.ceil(max(transits_ns, default=0) / NS_PER_MS) + 1
        lost_for_ms, is_lost_at_cuts = 0, False
        silent_since_ns: dict[tuple[str, str], int] = {}
        for letter in letters:
            link, due_ns = (letter.sender, letter.receiver), letter.sent_ns + arrive_within_ms * NS_PER_MS
            if letter.delivered_ns is not None:
                silent_since_ns.pop(link, None)
            elif due_ns >= ended_ns or self._was_off_network(letter, due_ns):
                continue
            elif self._has_stopped(letter.sender, letter.sent_ns, due_ns):
                is_lost_at_cuts = True
            else:
                silent_ns = letter.sent_ns - silent_since_ns.setdefault(link, letter.sent_ns)
                lost_for_ms = max(lost_for_ms, math.ceil(silent_ns / NS_PER_MS) + arrive_within_ms)
        return Leading(
            arrive_within_ms=arrive_within_ms,
            in_order=not any(letter.has_come_out_of_order for letter in letters),
            lost_for_ms=lost_for_ms,
            lost_at_cuts=is_lost_at_cuts,
            join_ms=math.ceil(self._join_ns / NS_PER_MS),
        )

    def _was_off_network(self, letter: Letter, due_ns: int) -> bool:
        """Whether a boot of either board, or a stop of the receiver, explains the loss of this message."""
        if self._has_stopped(letter.receiver, letter.sent_ns, due_ns):
            return True
        return not (
            self._has_joined(letter.sender, letter.sent_ns) and self._has_joined(letter.receiver, letter.sent_ns)
        )

    def _has_stopped(self, board: str, from_ns: int, until_ns: int) -> bool:
        return any(from_ns <= at_ns <= until_ns for at_ns in self._stops_ns[board])

    def _has_joined(self, board: str, at_ns: int) -> bool:
        boot_ns = max((boot_ns for boot_ns in self._boots_ns[board] if boot_ns <= at_ns), default=None)
        if boot_ns is None or self._has_stopped(board, boot_ns + 1, at_ns - 1):
            return False
        return at_ns > boot_ns + self._join_ns
