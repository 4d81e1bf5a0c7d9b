"""Carries out a campaign's steps one by one, and keeps the time that the boards' protocols see.

There is one time for all boards, and it passes only in a wait. Every tick and timer then fires when it is due. So
whatever steps a list has, boards could have done the same on a network that loses and delays messages. The
campaign's [leading] limits how far.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple, Protocol

from brownout_node import follower, hooks
from brownout_node.core import codec, schema

from ...config.campaign.led_steps import ON, RESET, TORN, Leading, Step
from ...config.campaign.planner import Plan
from ...protocols.registry import single_board_config
from .clients import LedWorkload
from .orders import Answer, Order, Records
from .post import Letter, Post
from .unnamed import UnnamedMessages

NS_PER_MS = MILLION = 1_000_000
MIN_PATIENCE_MS = 1000.0  # a step waits so long for its message, or twice as long as the longest wait among the steps
NEVER_NS = 1 << 62


class LedBoards(Protocol):
    """What the leader needs of a rig. Each method returns when it is done."""

    def give(self, board: str, order: Order) -> Answer | None: ...

    def take_stored(self, board: str) -> list[Records]: ...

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
    stored: Sequence[Records] = ()
    timer_ms: int | None = None  # when its next timer expires, or -1; None if the board has stopped
    is_unnamed: bool = False  # the message has arrived by itself, while the step was taken
    all_timers_ms: Sequence[int] | None = None  # when each of its timers expires, if the host can see that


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
    """Replays a list of steps on the boards.

    `taken` has the steps that could be carried out, each naming just the message that it has delivered.
    """

    def __init__(self, plan: Plan, cluster: int, boards: LedBoards, clients: LedWorkload) -> None:
        self.post = Post(plan)
        self.now_ns = 0
        self.taken: list[Step] = []
        self.skipped: list[Step] = []
        self.unstruck: list[Step] = []  # the power cuts that never came
        self.turns: list[Turn] = []  # those of the last step
        self.under_way: list[Letter] = []  # after the last step: the messages that are still to arrive
        longest_wait_ms = max((step.wait_ms or 0.0 for step in plan.steps), default=0.0)
        self.patience_ms = max(MIN_PATIENCE_MS, 2 * longest_wait_ms)
        self.on_turn: Callable[[Turn], None] | None = None
        self.may_deliver: Callable[[Letter], bool] = lambda _letter: True  # if not, the step that names it is skipped
        self.may_arrive_unnamed: Callable[[Letter], bool] = lambda _letter: True  # if not, it is lost
        self._cluster, self._boards, self._clients = cluster, boards, clients
        self._numbers = {board.name: board.board for board in plan.boards}
        self._tick_period_ns = single_board_config(plan.timing).tick_ms * NS_PER_MS
        self._clocks = {board: BoardClock(self._tick_period_ns) for board in self._numbers}
        self._stopped: set[str] = set()
        self._cut: set[str] = set()  # the boards whose power is off, or is to fail in a write
        self._armed_cuts: dict[str, Step] = {}  # by board: a power cut that waits for a write
        self._unnamed = None if plan.leading is None else UnnamedMessages(plan.leading, self.post, self._numbers)
        self._step = Step()

    def begin(self) -> None:
        """Collects what the boards have sent while they booted."""
        for board in self._clocks:
            self._order(board, follower.FETCH)

    def take(self, step: Step) -> None:
        self._step, self.turns = step, []
        if self._carry_out(step):
            self.taken.append(self._step)
            return
        self.skipped.append(step)
        if step.power not in (None, ON):
            self.unstruck.append(step)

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
            return self._deliver_named(step)
        if self._unnamed is not None:
            self._unnamed.note_input(step.board)
        if step.request is not None:
            return self._ask(step.board, step)
        if step.starts:
            start = codec.encode_message(self._cluster, follower.LEADER, 0, 1, hooks.START, (1,))
            self._order(step.board, follower.DELIVER, schema.HOST, start)
        if step.connects:
            self._order(step.board, follower.DELIVER, self._numbers[step.board])  # an empty message from itself
        return True

    def _deliver_named(self, step: Step) -> bool:
        letter = self.post.find(step)
        if letter is None and self.patience_ms:
            if self.post.claim_arrived(step):
                return True
            letter = self._wait_for_letter(step)
        if letter is None or not self.may_deliver(letter):
            return False
        for earlier in self._unnamed.list_ahead_of(letter) if self._unnamed is not None else ():
            self._deliver(earlier, is_unnamed=True)
        return self._deliver(letter)

    def keeps_order(self, letter: Letter) -> bool:
        """Whether no later message of its link may overtake it."""
        return self._unnamed is None or self._unnamed.keeps_order(letter)

    def _wait_for_letter(self, step: Step) -> Letter | None:
        """Lets time pass until the step's message is sent, since a timer of the code may have changed."""
        if step.sender in self._stopped:
            return None
        began_ns, usual_rule, earlier_letters = self.now_ns, self._unnamed, list(self.post.letters)
        # The steps have not asked for this time, so it must not add a silence that no [leading] allows.
        self._unnamed = usual_rule or UnnamedMessages(Leading(), self.post, self._numbers)
        self._step = Step(wait_ms=self.patience_ms, label=-2 - step.label)
        self._wait_until(began_ns + round(self.patience_ms * NS_PER_MS), lambda: self.post.find(step) is not None)
        self.taken.append(replace(self._step, wait_ms=(self.now_ns - began_ns + 1) / NS_PER_MS))
        self._step, self._unnamed = step, usual_rule
        if (letter := self.post.find(step)) is None:
            self.patience_ms = 0.0  # the boards have diverged from the steps, so the later ones would wait in vain too
            for earlier in earlier_letters:
                earlier.is_overdue = True
        return letter

    def _deliver(self, letter: Letter, *, is_unnamed: bool = False) -> bool:
        if letter.receiver in self._stopped or (is_unnamed and not self.may_arrive_unnamed(letter)):
            letter.is_lost = True
            return False
        if not is_unnamed:
            self._step = replace(self.post.name(letter, self._step.label), faulty_links=self._step.faulty_links)
        if self._unnamed is not None:
            self._unnamed.note_delivered(letter, is_unnamed=is_unnamed)
        letter.is_unclaimed = is_unnamed
        self.post.note_delivery(letter, self.now_ns)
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
            self._stop(board)
        else:
            clock.set_timer(answer.timer_ms)
            for address, message in answer.messages:
                if address >= schema.FIRST_CLIENT:
                    self._clients.take_reply(address, message)
                else:
                    sent += self.post.add(board, address, message, self._step.label, self.now_ns)
        if self._unnamed is not None:
            self._unnamed.note_sent(sent, self._stopped, self._step.faulty_links)
        stored, timer_ms = self._boards.take_stored(board), None if answer is None else answer.timer_ms
        is_unnamed = received is not None and received.is_unclaimed
        all_timers_ms = None if answer is None else answer.all_timers_ms
        self._note_turn(Turn(self._step, board, received, sent, stored, timer_ms, is_unnamed, all_timers_ms))

    def _note_turn(self, turn: Turn) -> None:
        self.turns.append(turn)
        if self.on_turn is not None:
            self.on_turn(turn)

    def _stop(self, board: str) -> None:
        self._stopped.add(board)
        if self._unnamed is not None:
            self._unnamed.note_stop(board)

    # Time.

    def _wait_until(self, end_ns: int, is_over: Callable[[], bool] = lambda: False) -> None:
        while not is_over():
            due_ns, due_board = end_ns, None
            for board, clock in self._clocks.items():
                if (clock.tick_ns < due_ns or clock.timer_ns < due_ns) and board not in self._stopped:
                    due_ns, due_board = min(clock.tick_ns, clock.timer_ns), board
            arrival = self._unnamed.find_next() if self._unnamed is not None else None
            if arrival is not None and arrival[0] < due_ns:
                self._let_time_pass_until(arrival[0])
                self._deliver(arrival[1], is_unnamed=True)
                continue
            self._let_time_pass_until(due_ns)
            if due_board is None:
                return
            clock = self._clocks[due_board]
            if clock.tick_ns == due_ns:
                clock.tick_ns += self._tick_period_ns
                self._order(due_board, follower.TICK)
            else:
                self._order(due_board, follower.WAKE)

    def _let_time_pass_until(self, at_ns: int) -> None:
        if at_ns > self.now_ns:
            self._boards.let_time_pass(at_ns - self.now_ns)
            self.now_ns = at_ns

    def _set_clock(self, board: str, step: Step) -> bool:
        clock = self._clocks[board]
        if step.drift_ppm is not None:
            clock.counted_ns, clock.since_ns = clock.count_ns(self.now_ns), self.now_ns
            clock.drift_ppm, clock.ahead_ms = step.drift_ppm, step.ahead_ms
        elif step.late_ms is not None and not self.now_ns:
            clock.since_ns = round(step.late_ms * NS_PER_MS)
            clock.tick_ns = clock.since_ns + self._tick_period_ns
            if self._unnamed is not None:
                self._unnamed.note_boot(board, clock.since_ns, is_first=True)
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
            self._stop(board)
            return self._switch_on(board)
        if step.power == TORN:
            self._armed_cuts[board] = step
        else:
            self._stop(board)
            self._note_turn(Turn(step, board, None, []))
        return True

    def _switch_on(self, board: str) -> bool:
        """This also takes up a board that has restarted by itself, after a crash."""
        if board not in self._cut and board not in self._stopped:
            return False
        self._cut.discard(board)
        if (armed_cut := self._armed_cuts.pop(board, None)) is not None and board not in self._stopped:
            self.unstruck.append(armed_cut)
        if self._boards.restore_power(board):
            self._stopped.discard(board)
            self.post.lose_letters_to(board)
            if self._unnamed is not None:
                self._unnamed.note_boot(board, self.now_ns, is_first=False)
            tick_ns = self.now_ns + self._tick_period_ns
            self._clocks[board] = replace(
                self._clocks[board], tick_ns=tick_ns, since_ns=self.now_ns, counted_ns=0, last_ms=0
            )
            self._order(board, follower.FETCH)
        return True

    # The end.

    def finish(self, *, may_lose_messages: bool) -> None:
        """Brings back the boards that are still off. Without [leading], the other messages are lost, or arrive now."""
        for board in self._clocks:
            self._step = Step(board=board, power=ON)
            self._switch_on(board)
        if self._unnamed is not None:
            self.under_way = self._unnamed.list_under_way()
        elif not may_lose_messages:
            for letter in self.post.list_under_way():
                self._deliver(letter)

    def return_letters(self) -> None:
        """Gives the messages that still have to arrive back to their senders, which send them after the release."""
        self.on_turn = None
        for letter in self.under_way:
            if letter.sender not in self._stopped:
                self._order(letter.sender, follower.RESEND, self._numbers[letter.receiver], letter.data)

    def release(self, find_delay_ms: Callable[[], int]) -> None:
        """Lets the boards run freely, all from the same moment on."""
        self.on_turn = None
        for board in self._clocks:
            if board not in self._stopped:
                self._order(board, follower.RELEASE, find_delay_ms())
