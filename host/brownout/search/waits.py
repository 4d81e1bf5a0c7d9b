"""Observes how long a user's protocol waits: its timers, and what it adds to its clock or compares with it.

    node.set_timer("ask", 300, ask)     node.now_ms + 300     node.now_ms - heard_ms > 300

are each a wait of 300 ms. For the last two, the protocol reads its clock as a number that notes what is done with it.
Must not change what the boards do.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection, Mapping
from functools import cached_property, partial
from typing import Any, NamedTuple

from brownout_node.core.node import Node

from ..labs.simulated.factories import BoardFactories


class Wait(NamedTuple):
    place: tuple[str, int]  # the function and the instruction in the user's code
    ms: float


class WaitLog:
    """files: those of the user's protocols. Pass `make_factories` to `simulate` as `parts`."""

    def __init__(self, files: Collection[str]) -> None:
        self.files = files
        self.waits: list[Wait] = []
        self.pauses_ms: list[int] = []  # between two ticks at which a board sent something

    def make_factories(self, _config: Mapping[str, Any]) -> BoardFactories:
        return BoardFactories(node=partial(TimedNode, self))

    @cached_property
    def usual_waits_ms(self) -> list[int]:
        """One for each place in the code, the longest first. The lower quartile leaves out jitter and back-off."""
        waits_by_place: dict[object, list[float]] = {}
        for place, ms in self.waits:
            waits_by_place.setdefault(place, []).append(ms)
        return sorted({round(sorted(each)[len(each) // 4]) for each in waits_by_place.values()}, reverse=True)

    def note(self, ms: object) -> None:
        """Call it from the function that the user's code has called."""
        frame = sys._getframe(2)
        if frame.f_code.co_filename in self.files and isinstance(ms, int | float) and ms > 0:
            self.waits.append(Wait((frame.f_code.co_qualname, frame.f_lasti), float(ms)))


def _passing_comparison(compare: Callable[[int, int], bool]) -> Callable[[Reading, Any], Any]:
    """Python then asks the Difference on the right, which notes the wait."""
    return lambda reading, other: NotImplemented if isinstance(other, Difference) else compare(reading, other)


class Reading(int):
    """What `node.now_ms` was at some time."""

    log: WaitLog

    def __add__(self, other: Any) -> Any:
        self.log.note(other)
        return int(self) + other

    __radd__ = __add__
    __lt__ = _passing_comparison(int.__lt__)
    __le__ = _passing_comparison(int.__le__)
    __gt__ = _passing_comparison(int.__gt__)
    __ge__ = _passing_comparison(int.__ge__)

    def __sub__(self, other: Any) -> Any:
        if not isinstance(other, int):
            return int(self) - other
        difference = Difference(int(self) - int(other))
        difference.log, difference.subtracted_ms = self.log, int(other)
        return difference


def _noting_comparison(compare: Callable[[float, float], bool]) -> Callable[[Difference, Any], bool]:
    def note_and_compare(difference: Difference, other: Any) -> bool:
        # The wait is 300 both in `now - heard > 300` and in `now - 300 > heard`.
        if not isinstance(other, Difference):
            difference.log.note(difference.subtracted_ms if isinstance(other, Reading) else other)
        return compare(float(difference), float(other))

    return note_and_compare


class Difference(int):
    """A reading, less an earlier time or a duration."""

    log: WaitLog
    subtracted_ms: int

    __lt__ = _noting_comparison(float.__lt__)
    __le__ = _noting_comparison(float.__le__)
    __gt__ = _noting_comparison(float.__gt__)
    __ge__ = _noting_comparison(float.__ge__)


class TimedNode(Node):
    def __init__(self, log: WaitLog, *arguments: Any) -> None:
        self._log = log
        self._sent_at_tick_ms: int | None = None
        super().__init__(*arguments)

    @property
    def now_ms(self) -> int:
        if sys._getframe(1).f_code.co_filename not in self._log.files:
            return self._now_ms
        reading = Reading(self._now_ms)
        reading.log = self._log
        return reading

    @now_ms.setter
    def now_ms(self, now_ms: int) -> None:
        self._now_ms = now_ms

    @property
    def set_timer(self) -> Callable[..., None]:
        return self._note_and_set_timer

    @set_timer.setter
    def set_timer(self, set_timer: Callable[..., None]) -> None:
        """The node's Hooks assign it."""
        self._set_timer = set_timer

    def _note_and_set_timer(self, name: object, after_ms: float, function: object) -> None:
        self._log.note(after_ms)
        self._set_timer(name, after_ms, function)

    def tick(self, now_ms: int) -> None:
        message_count = len(self._messages)
        super().tick(now_ms)
        if len(self._messages) > message_count:
            if self._sent_at_tick_ms is not None:
                self._log.pauses_ms.append(now_ms - self._sent_at_tick_ms)
            self._sent_at_tick_ms = now_ms
