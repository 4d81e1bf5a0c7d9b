"""Carries out a campaign's steps one by one, and keeps the time that the boards' protocols see.

There is one time for all boards, and it passes only in a wait. Every tick and timer then fires when it is due. So
whatever steps a list has, boards could have done the same on a network that loses and delays messages.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import NamedTuple, Protocol

from brownout_node import follower, hooks
from brownout_node.core import codec, schema

from ...config.campaign.led_steps import ON, RESET, TORN, Step
from ...config.campaign.planner import Plan
from ...protocols.registry import single_board_config
from .clients import LedWorkload
from .orders import Answer, Order
from .post import Letter, Post

NS_PER_MS = MILLION = 1_000_000
NEVER_NS = 1 << 62


class LedBoards(Protocol):
    """What the leader needs of a rig. Each method returns when it is done."""

    def give(self, board: str, order: Order) -> Answer | None: ...

    def let_time_pass(self, duration_ns: int) -> None: ...

    def cut_power(self, step: Step) -> None: ...

    def restore_power(self, board: str) -> bool:
        """Returns whether the board has booted."""


class Turn(NamedTuple):
    """What one board has done in a step. A wait has a turn for each tick and timer."""

    step: Step
    board: str
    received: Letter | None
    sent: list[Letter]


@dataclass(slots=True)
class BoardClock:
    """One board's clock, as a function of the steps' time."""

    tick_ns: int  # when its next tick is due
    since_ns: int = 0
    counted_ns: int = 0  # what it showed at `since_ns`, without `ahead_ms`
    drift_ppm: int = 0
    ahead_ms: int = 0
    last_ms: int = 0
    timer_ns: int = NEVER_NS

    def count_ns(self, now_ns: int) -> int:
        return self.counted_ns + (now_ns - self.since_ns) * (MILLION + self.drift_ppm) // MILLION

    def read_ms(self, now_ns: int) -> int:
        """It never goes backwards."""
        self.last_ms = max(self.last_ms, self.count_ns(now_ns) // NS_PER_MS + self.ahead_ms)
        return self.last_ms

    def set_timer(self, due_ms: int) -> None:
        rate = MILLION + self.drift_ppm
        if due_ms < 0 or not rate:
            self.timer_ns = NEVER_NS
        else:
            missing_ns = (due_ms - self.ahead_ms) * NS_PER_MS - self.counted_ns
            self.timer_ns = self.since_ns + (missing_ns * MILLION + rate - 1) // rate


class Leader:
    """Leads the boards through a list of steps.

    `taken` has the steps that could be carried out, each naming just the message that it has delivered.
    """

    def __init__(self, plan: Plan, cluster: int, boards: LedBoards, clients: LedWorkload) -> None:
        self.post = Post(plan)
        self.now_ns = 0
        self.taken: list[Step] = []
        self.skipped: list[Step] = []
        self.on_turn: Callable[[Turn], None] | None = None
        self._cluster, self._boards, self._clients = cluster, boards, clients
        self._numbers = {board.name: board.board for board in plan.boards}
        self._tick_period_ns = single_board_config(plan.timing).tick_ms * NS_PER_MS
        self._clocks = {board: BoardClock(self._tick_period_ns) for board in self._numbers}
        self._stopped: set[str] = set()
        self._cut: set[str] = set()  # the boards whose power is off, or is to fail in a write
        self._step = Step()
        self._places = itertools.count()

    def begin(self) -> None:
        """Collects what the boards have sent while they booted."""
        for board in self._clocks:
            self._order(board, follower.FETCH)

    def take(self, step: Step) -> None:
        self._step = step
        if self._carry_out(step):
            self.taken.append(self._step)
        else:
            self.skipped.append(step)

    def _carry_out(self, step: Step) -> bool:
        """Returns whether the step was possible."""
        if step.wait_ms is not None:
            self._wait_until(self.now_ns + round(step.wait_ms * NS_PER_MS))
            return True
        assert step.board is not None
        if step.power == ON:
            return self._switch_on(step.board)
        if step.drift_ppm is not None or step.late_ms is not None:
            return self._set_clock(step.board, step)
        if step.board in self._stopped:
            return False
        if step.power is not None:
            return self._switch_off(step.board, step)
        if step.gets is not None:
            return self._deliver(self.post.find(step))
        if step.request is not None:
            return self._ask(step.board, step)
        if step.starts:
            start = codec.encode_message(self._cluster, follower.LEADER, 0, 1, hooks.START, (1,))
            self._order(step.board, follower.DELIVER, schema.HOST, start)
        if step.connects:
            self._order(step.board, follower.DELIVER, self._numbers[step.board])  # an empty message from itself
        return True

    def _deliver(self, letter: Letter | None) -> bool:
        if letter is None or letter.receiver in self._stopped:
            return False
        self._step = self.post.name(letter, self._step.label)
        letter.delivered_ns, letter.place = self.now_ns, next(self._places)
        self._order(letter.receiver, follower.DELIVER, self._numbers[letter.sender], letter.data, letter)
        return True

    def _ask(self, board: str, step: Step) -> bool:
        pending = self._clients.make_request(step)
        if pending is None:
            return False
        if step.again and not pending.operation.repeated:
            self._step = replace(step, again=False)
        self._order(board, follower.DELIVER, schema.HOST, pending.message)
        return True

    def _order(
        self, board: str, action: int, argument: int = 0, data: bytes = b"", received: Letter | None = None
    ) -> None:
        clock, sent = self._clocks[board], []
        answer = self._boards.give(board, Order(action, clock.read_ms(self.now_ns), argument, data))
        if answer is None:
            self._stopped.add(board)
        else:
            clock.set_timer(answer.timer_ms)
            for address, message in answer.messages:
                if address >= schema.FIRST_CLIENT:
                    self._clients.take_reply(address, message)
                else:
                    sent += self.post.add(board, address, message, self._step.label, self.now_ns)
        if self.on_turn is not None:
            self.on_turn(Turn(self._step, board, received, sent))

    # Time.

    def _wait_until(self, end_ns: int) -> None:
        while True:
            due_ns, due_board = end_ns, None
            for board, clock in self._clocks.items():
                if (clock.tick_ns < due_ns or clock.timer_ns < due_ns) and board not in self._stopped:
                    due_ns, due_board = min(clock.tick_ns, clock.timer_ns), board
            if due_ns > self.now_ns:
                self._boards.let_time_pass(due_ns - self.now_ns)
                self.now_ns = due_ns
            if due_board is None:
                return
            clock = self._clocks[due_board]
            if clock.tick_ns == due_ns:
                clock.tick_ns += self._tick_period_ns
                self._order(due_board, follower.TICK)
            else:
                self._order(due_board, follower.WAKE)

    def _set_clock(self, board: str, step: Step) -> bool:
        clock = self._clocks[board]
        if step.drift_ppm is not None:
            clock.counted_ns, clock.since_ns = clock.count_ns(self.now_ns), self.now_ns
            clock.drift_ppm, clock.ahead_ms = step.drift_ppm, step.ahead_ms
        elif step.late_ms is not None and not self.now_ns:
            clock.since_ns = round(step.late_ms * NS_PER_MS)
            clock.tick_ns = clock.since_ns + self._tick_period_ns
        else:
            return False
        if board not in self._stopped:
            self._order(board, follower.FETCH)  # its timer is now due at another time
        return True

    # Power.

    def _switch_off(self, board: str, step: Step) -> bool:
        if board in self._cut:
            return False
        self._cut.add(board)
        self._boards.cut_power(step)
        if step.power == RESET:
            return self._switch_on(board)
        if step.power != TORN:
            self._stopped.add(board)
            if self.on_turn is not None:
                self.on_turn(Turn(step, board, None, []))
        return True

    def _switch_on(self, board: str) -> bool:
        """This also takes up a board that has restarted by itself, after a crash."""
        if board not in self._cut and board not in self._stopped:
            return False
        self._cut.discard(board)
        if self._boards.restore_power(board):
            self._stopped.discard(board)
            self.post.lose_letters_to(board)
            tick_ns = self.now_ns + self._tick_period_ns
            self._clocks[board] = replace(
                self._clocks[board], tick_ns=tick_ns, since_ns=self.now_ns, counted_ns=0, last_ms=0
            )
            self._order(board, follower.FETCH)
        return True

    # The end.

    def finish(self, *, may_lose_messages: bool) -> None:
        """Brings back the boards that are still off. The messages that no step has named are lost, or arrive now."""
        for board in self._clocks:
            self._step = Step(board=board, power=ON)
            self._switch_on(board)
        if not may_lose_messages:
            for letter in self.post.list_under_way():
                self._deliver(letter)

    def release(self, find_delay_ms: Callable[[], int]) -> None:
        """Lets the boards run freely, all from the same moment on."""
        self.on_turn = None
        for board in self._clocks:
            if board not in self._stopped:
                self._order(board, follower.RELEASE, find_delay_ms())
