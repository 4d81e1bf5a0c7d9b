"""Gives the orders of a campaign's steps to simulated boards, by calling their firmware's follower.py."""

from __future__ import annotations

from collections.abc import Mapping

from brownout_node import follower

from ...execution.steps.orders import Answer, Order, Records
from ...util.clock import Clock
from .board import SimBoard

STEP_S = 0.0011  # boards date events in milliseconds, so this keeps the steps in order
POLL_S = 0.001


class DirectOrders:
    def __init__(self, boards: Mapping[str, SimBoard], clock: Clock) -> None:
        self._boards, self._clock = boards, clock
        for board in boards.values():
            board.stored_batches = []

    def give(self, board: str, order: Order) -> Answer | None:
        led = self._boards[board]
        if led.node is None or led.follower is None:
            return None
        generation = led.generation
        if order.action == follower.DELIVER:
            self._clock.sleep(STEP_S)
        led.obey(order)
        while led.generation == generation and led.is_computing:
            self._clock.sleep(POLL_S)
        if led.generation != generation:
            return None
        messages, led.follower.outbox = led.follower.outbox, []
        hooks = led.follower.node_hooks
        all_timers_ms = [due_ms for due_ms, _name, _function in hooks.timers] if hooks else []
        return Answer(led.follower.next_timer_ms(), led.telemetry.sequence, messages, all_timers_ms)

    def take_stored(self, board: str) -> list[Records]:
        led = self._boards[board]
        batches, led.stored_batches = led.stored_batches, []
        return batches or []

    def close(self) -> None:
        for board in self._boards.values():
            board.stored_batches = None
