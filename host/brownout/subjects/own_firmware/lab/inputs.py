"""Gives the boards a campaign's `inputs`, by the campaign's clock, or when a script asks for them."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import count, takewhile
from math import inf
from typing import Any, NamedTuple

from ....config.campaign.shared_state import BoardInput
from ....config.faults.lengths import TimedFault
from ....config.faults.outage_kinds import group_into_outages
from ....errors import RigError
from .requests import Publish, fill_placeholders

POLL_INTERVAL_S = 0.02
REPEAT_PAUSE_S = 1.0  # between two presses in a row, so that they are no bounce and no double click


class DueInput(NamedTuple):
    """number: how often that one of the campaign's `inputs` has been given, counting this time."""

    at_s: float
    index_in_campaign: int
    number: int


def iter_due_inputs(
    inputs: Sequence[BoardInput], faults: Sequence[TimedFault], duration_s: float, *, throughout: bool = False
) -> Iterator[DueInput]:
    """In order of time. throughout: which of the two sorts of input."""
    middles_s = [(outage[0].at_s + max(fault.end_s for fault in outage)) / 2 for outage in group_into_outages(faults)]

    def iter_own(index: int, entry: BoardInput) -> Iterator[DueInput]:
        first_s = entry.every_s if entry.at_s is None else entry.at_s
        repeats_s = takewhile(lambda at_s: at_s < duration_s, count(first_s, entry.every_s))
        times_s = middles_s if entry.each_fault else repeats_s if entry.every_s else [min(first_s, duration_s)]
        return (DueInput(at_s, index, number) for number, at_s in enumerate(times_s, 1))

    return heapq.merge(
        *(iter_own(index, entry) for index, entry in enumerate(inputs) if entry.throughout == throughout)
    )


def start_endless_inputs(testbed: Any) -> None:
    """Those with `throughout` go by the run's clock, since the campaign's stands still while boards recover."""
    inputs, started_ns = testbed.under_test.inputs, testbed.now_ns()
    if any(entry.throughout for entry in inputs):
        due_inputs = iter_due_inputs(inputs, (), inf, throughout=True)
        InputGiver(testbed, due_inputs, lambda due: testbed.now_ns() >= started_ns + due.at_s * 1e9)


class InputGiver:
    """Gives each of `due_inputs` when it is due, and any other on request. It stops with the testbed's requester.

    testbed: one with HealthCheckMixin. expects_requests: whether `give` may still be called.
    is_too_late: for a campaign whose end is not known in advance.
    """

    def __init__(
        self,
        testbed: Any,
        due_inputs: Iterator[DueInput],
        is_due: Callable[[DueInput], bool],
        expects_requests: Callable[[], bool] = lambda: False,
        is_too_late: Callable[[DueInput], bool] = lambda _due: False,
    ) -> None:
        self._is_too_late = is_too_late
        self._testbed, self._due_inputs, self._is_due = testbed, due_inputs, is_due
        self._inputs: dict[int, BoardInput] = dict(enumerate(testbed.under_test.inputs))
        self._publish: Publish | None = (
            testbed.open_publisher() if any(one.topic for one in self._inputs.values()) else None
        )
        self._releases_ns: dict[tuple[str, int], int] = {}  # (board, pin) -> when to let it go
        self._repeats: list[tuple[int, int, str]] = []  # further presses: when, of which entry, on which board
        self._expects_requests = expects_requests
        self._counts = count(testbed.observer.earlier_input_count + 1)
        self._is_cancelled = False
        self.task = testbed.clock.start(self._give_inputs, "gives inputs")

    def cancel(self) -> None:
        self._is_cancelled = True

    def give(self, due: DueInput, entry: BoardInput) -> None:
        """entry: it need not be one that the campaign had when the run began."""
        self._inputs[due.index_in_campaign] = entry
        if entry.topic and self._publish is None:
            self._publish = self._testbed.open_publisher()
        # Boards get different texts, so that their changes conflict if a partition keeps them apart.
        for position, board in enumerate(entry.boards or self._testbed.names[:1]):
            with suppress(RigError):  # a fault may have taken the cable or the broker away
                self._give(due.index_in_campaign, board, due.number + position, next(self._counts))

    def _give_inputs(self) -> None:
        for due in self._due_inputs:
            while not (self._is_due(due) or self._is_too_late(due)):
                if not self._wait():
                    return
            if self._is_too_late(due):
                break
            self.give(due, self._inputs[due.index_in_campaign])
        while (self._expects_requests() or self._releases_ns or self._repeats) and self._wait():
            continue

    def _wait(self) -> bool:
        """Also lets go of the pins whose time is up. Returns whether the run goes on."""
        for (board, pin), at_ns in [*self._releases_ns.items()]:
            if self._testbed.now_ns() >= at_ns:
                del self._releases_ns[board, pin]
                with suppress(RigError):  # the run notices a lab that has gone
                    self._testbed.drive_pin(board, pin, None)
        for repeat in [repeat for repeat in self._repeats if self._testbed.now_ns() >= repeat[0]]:
            self._repeats.remove(repeat)
            _, index, board = repeat
            with suppress(RigError):
                self._drive_pin(index, board, self._inputs[index].level)
        return not (self._testbed.requester.stop_signal.wait(POLL_INTERVAL_S) or self._is_cancelled)

    def _drive_pin(self, index: int, board: str, level: float) -> None:
        testbed, entry = self._testbed, self._inputs[index]
        assert entry.pin is not None
        testbed.observer.record_input(board, f"level {level:g} at pin {entry.pin}", index)
        testbed.drive_pin(board, entry.pin, level)
        if entry.for_s:
            self._releases_ns[board, entry.pin] = testbed.now_ns() + int(entry.for_s * 1e9)

    def _give(self, index: int, board: str, number: int, given_count: int) -> None:
        testbed, entry = self._testbed, self._inputs[index]
        if entry.pin is not None:
            self._drive_pin(index, board, 1 - entry.level if entry.flips and number % 2 == 0 else entry.level)
            for repeat in range(1, entry.times[(number - 1) % len(entry.times)] if entry.times else 1):
                at_ns = testbed.now_ns() + int(repeat * (entry.for_s + REPEAT_PAUSE_S) * 1e9)
                self._repeats.append((at_ns, index, board))
            return
        text = fill_placeholders(entry.text[(number - 1) % len(entry.text)], {"board": board, "count": given_count})
        testbed.observer.record_input(board, f'"{text}"', index)
        if self._publish is not None and entry.topic:
            topic = testbed.under_test.topic_for_board(board, entry.topic)
            for name in testbed.names:  # so that the message is not taken for a board's own
                testbed.observer.sessions.add_command_topic(name, topic)
            self._publish(topic, text, False)
        else:
            testbed.send_console_line(board, text)
