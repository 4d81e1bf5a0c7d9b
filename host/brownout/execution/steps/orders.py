"""Gives orders to the firmware's follower.py by the way of clients' requests, and collects what the boards send."""

from __future__ import annotations

import itertools
import queue
import struct
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple, Protocol

from brownout_node import follower

from ...errors import RigError
from ..base_session import SessionTestbed

REPEAT_S = 0.25
MAX_ATTEMPTS = 120
Records = list[tuple[int, bytes | None]]  # one write to the journal: keys, and their values


class Order(NamedTuple):
    action: int  # see follower.py
    now_ms: int
    argument: int = 0
    data: bytes = b""


class Answer(NamedTuple):
    timer_ms: int  # the board's time at which its next timer expires; -1 if none is set
    last_event: int  # the number of the board's latest event
    messages: Sequence[tuple[int, bytes]]  # each with its address
    all_timers_ms: Sequence[int] | None = None  # when each of its timers expires; only a simulated board shows that


class Orders(Protocol):
    def give(self, board: str, order: Order) -> Answer | None:
        """Waits until the board has carried it out. None if it has crashed or lost its power instead."""

    def take_stored(self, board: str) -> list[Records]:
        """The writes that the board has completed since the last call, if the host can see them."""

    def close(self) -> None: ...


class BrokerOrders:
    """Sends orders to led boards through the broker.

    has_stopped: whether a board is known to have ended the boot in which it was led.
    """

    def __init__(self, testbed: SessionTestbed, has_stopped: Callable[[str], bool]) -> None:
        self._has_stopped = has_stopped
        self._prefix = testbed.rig.bed
        self._numbers = itertools.count(1)
        self._answers = testbed.clock.inbox()
        self._topic = f"{self._prefix}/re/{follower.LEADER}"
        self._connection = testbed.connect([(self._topic, 0)], self._on_message)

    def _on_message(self, topic: str, data: bytes) -> None:
        if topic == self._topic and len(data) >= struct.calcsize(follower.ANSWER):
            self._answers.put(data)

    def give(self, board: str, order: Order) -> Answer | None:
        messages = []
        while (answer := self._exchange(board, order)) is not None:
            _mark, _number, timer_ms, last_event, count, address = struct.unpack_from(follower.ANSWER, answer)
            if count:
                messages.append((address, answer[struct.calcsize(follower.ANSWER) :]))
            if count <= 1:
                return Answer(timer_ms, last_event, messages)
            order = Order(follower.FETCH, order.now_ms)
        return None

    def take_stored(self, board: str) -> list[Records]:
        return []

    def _exchange(self, board: str, order: Order) -> bytes | None:
        number = next(self._numbers)
        head = struct.pack(follower.ORDER, follower.MARK, number, order.action, order.now_ms, order.argument)
        for _attempt in range(MAX_ATTEMPTS):
            if self._has_stopped(board):
                return None
            self._connection.publish(f"{self._prefix}/cmd/{board}", head + order.data, qos=0)
            with suppress(queue.Empty):
                while True:
                    answer: bytes = self._answers.get(timeout=REPEAT_S)
                    if struct.unpack_from(follower.ANSWER, answer)[1] == number:
                        return answer
        raise RigError(f"board {board} does not follow the steps; it may have lost its network")

    def close(self) -> None:
        self._connection.close()
