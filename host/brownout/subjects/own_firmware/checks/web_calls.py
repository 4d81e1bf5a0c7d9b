"""Which boards owe their web server another call after an outage, and how long they may take.

A board's sign of work may go on although the task that sends its requests has died. The run follows the calls while it
goes on, and missed_calls.py reads them from the record. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterable
from itertools import pairwise
from math import ceil

from ....config.campaign.under_test import HTTP, PORT, UnderTest
from ....history.types import BoardEvent, MqttEventKind
from ..projects.activity import CALLED_WEB, HEARD
from .contacts import MIN_HABIT_S, SECOND_NS, find_longest_pause_ns
from .expectations import MIN_RECONNECT_TIMEOUT_S
from .uptime import event_time_ns

OTHER_LINK_KINDS = (MqttEventKind.ATTEMPT, HEARD)  # of event
MIN_OBSERVED_INTERVAL_NS = 75 * SECOND_NS  # a board that has called only once may do so about every minute
MAX_OBSERVED_INTERVAL_NS = 1800 * SECOND_NS  # a pause between two calls may hold a long outage
RECENT_CALLS = 20  # from which the interval is taken, if the campaign gives none
MARGIN_S = 5.0


def find_patience_s(under_test: UnderTest) -> float:
    """The time in which a board has to be back on the network after an outage."""
    recovery_s = under_test.back_within_s + under_test.backoff_s
    return max(MIN_RECONNECT_TIMEOUT_S, recovery_s, 2 * under_test.every_s) + MARGIN_S


class WebCallLog:
    """The times at which each board called a web server. fault_kinds: those of the run."""

    def __init__(self, under_test: UnderTest, fault_kinds: Iterable[str]) -> None:
        self._under_test = under_test
        self._times_ns: dict[str, list[int]] = {}
        self._has_web_faults = "web_error" in fault_kinds
        self._has_other_link = bool(under_test.state_signs)

    def feed(self, events: Iterable[BoardEvent]) -> None:
        for event in events:
            if event.kind == CALLED_WEB:
                insort(self._times_ns.setdefault(event.board, []), event_time_ns(event))
            elif event.kind in OTHER_LINK_KINDS:
                self._has_other_link = True

    def list_callers(self) -> list[str]:
        return sorted(self._times_ns)

    def is_watched(self, board: str) -> bool:
        """Unless the campaign decides this, calls are required only where the verdict would otherwise rest on them."""
        if board in self._under_test.calls_every_s:
            return self._under_test.calls_every_s[board] > 0
        is_visited = self._under_test.health_checks(board)["works"][0] in (PORT, HTTP)
        return self._has_web_faults or not (self._has_other_link or is_visited)

    def list_calls_ns(self, board: str, from_ns: int, until_ns: int) -> list[int]:
        times_ns = self._times_ns.get(board, [])
        return times_ns[bisect_left(times_ns, from_ns) : bisect_left(times_ns, until_ns)]

    def find_timeout_ns(self, board: str, healed_ns: int) -> int:
        """For the first call after an outage that ended then; 0 if the board owes none."""
        interval_ns = int(self._under_test.calls_every_s.get(board, 0) * SECOND_NS)
        earlier_calls_ns = self.list_calls_ns(board, 0, healed_ns)
        if not (self.is_watched(board) and (interval_ns or earlier_calls_ns)):
            return 0
        return self.to_timeout_ns(interval_ns) if interval_ns else self.find_observed_timeout_ns(earlier_calls_ns)

    def find_observed_timeout_ns(self, calls_ns: list[int]) -> int:
        """For the call after these, where the campaign gives no interval."""
        pauses_ns = [later - earlier for earlier, later in pairwise(calls_ns[-RECENT_CALLS:])]
        return self.to_timeout_ns(min(max([MIN_OBSERVED_INTERVAL_NS, *pauses_ns]), MAX_OBSERVED_INTERVAL_NS))

    def to_timeout_ns(self, interval_ns: int) -> int:
        return int(find_patience_s(self._under_test) * SECOND_NS) + 2 * interval_ns

    def find_habit_s(self, board: str, at_ns: int) -> int:
        """The interval at which the board was seen to keep calling by itself until then; 0 if it was not."""
        times_ns = self.list_calls_ns(board, 0, at_ns)
        if self._under_test.inputs or not times_ns or times_ns[-1] - times_ns[0] < MIN_HABIT_S * SECOND_NS:
            return 0
        return ceil(find_longest_pause_ns(times_ns, at_ns) / SECOND_NS)
