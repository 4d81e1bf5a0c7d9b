"""The two timing models of an exhaustive search. Each is a cluster that lists the possible steps from a state.

    AsynchronousCluster  a message can arrive at any later time, any number of times, or never; timeouts at any time
    LockstepCluster      all boards share one clock, and a message arrives one tick later or is lost

Must not search; search.py does that.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cache
from typing import Any, NamedTuple

from brownout_node.core import schema

from .board import COMMAND, NEVER_MS, TICK, TICK_MS, TIME_OUT, InputOutcome, ModelBoard
from .messages import MessageTable, SearchScope

# A message takes one tick. A board that is one tick late still hears of a round in time, and rounds get longer, so that
# the cluster reaches a decision once the faults stop.
LOCKSTEP_TIMINGS = {
    "tick_ms": TICK_MS,
    "propose_timeout_ms": 3 * TICK_MS,
    "vote_timeout_ms": 2 * TICK_MS,
    "timeout_step_ms": TICK_MS,
    "resend_ms": 10 * TICK_MS,
    "fetch_period_ms": NEVER_MS,
    "digest_period_ms": NEVER_MS,
}
MAX_FAULT_FREE_TICKS = 400  # a client must get its answer within this many ticks without a fault


class Transition(NamedTuple):
    """One step of one board. cost: counts towards the search's bound. template: a description; {} is the message.

    cut: (the effect after which power fails, or 0 for none; the number of effects).
    """

    cost: int
    next_state: Any
    board_index: int
    outcome: InputOutcome
    template: str = ""
    message_number: int = -1
    cut: tuple[int, int] = (0, 0)


class ModelCluster:
    """A group of boards. max_cost: that of a whole execution."""

    max_cost: int
    min_step_cost = 0

    def __init__(self, scope: SearchScope, **board_options: Any) -> None:
        self.scope = scope
        self.messages = MessageTable()
        self.commands = scope.client_commands()
        board_numbers = range(1, scope.boards + 1)
        self.boards = [
            ModelBoard(number, scope.boards, self.commands, self.messages, **board_options) for number in board_numbers
        ]
        self.recipients = cache(lambda number: self.messages.by_number[number].recipients(scope.boards))

    def describe_step(self, step: Transition) -> str:
        """Describes a step, as in `b1 -> b2 prevote h1 r0 35a8..; b2 sends precommit h1 r0 35a8..`. May be empty."""
        name = f"b{step.board_index + 1}"
        parts = [
            step.template.format(
                self.messages.by_number[step.message_number].describe_delivery(step.board_index + 1)
                if step.message_number >= 0
                else name
            )
        ]
        if sent_text := ", ".join(dict.fromkeys(str(self.messages.by_number[number]) for number in step.outcome.sent)):
            parts.append(f"{name} sends {sent_text}")
        if step.cut[0]:
            parts.append(f"power fails at {name} after effect {step.cut[0]} of {step.cut[1]}, and comes back")
        return "; ".join(filter(None, parts))


def _replace_at(values: tuple[Any, ...], index: int, value: Any) -> tuple[Any, ...]:
    return (*values[:index], value, *values[index + 1 :])


class AsynchronousState(NamedTuple):
    """A state of AsynchronousCluster. sent: each board's messages so far. arrived_mask: a bit for each command."""

    board_states: tuple[int, ...]
    sent: tuple[frozenset[int], ...]
    crash_count: int = 0
    timeout_count: int = 0
    arrived_mask: int = 0


class AsynchronousCluster(ModelCluster):
    """In each step a message or command arrives, a board's next timeout fires, or a board is power-cycled."""

    min_step_cost = 1

    def __init__(self, scope: SearchScope) -> None:
        super().__init__(scope)
        self.max_cost = scope.depth
        self.initial_state = AsynchronousState(
            tuple([board.initial_state for board in self.boards]), (frozenset(),) * scope.boards
        )
        self._deliverable_messages = cache(
            lambda sent, index: tuple(sorted([number for number in sent if index + 1 in self.recipients(number)]))
        )

    def possible_steps(self, state: AsynchronousState) -> Iterator[Transition]:
        scope = self.scope
        may_crash = state.crash_count < scope.crashes
        for board_index, board in enumerate(self.boards):
            state_number = state.board_states[board_index]
            for sender, sent in enumerate(state.sent):
                for number in self._deliverable_messages(sent, board_index) if sender != board_index else ():
                    yield from self._steps_for_outcomes(
                        state, board_index, board.input_outcomes(state_number, number, may_crash), "{}", number
                    )
            if state.timeout_count < scope.timeouts:
                timed_out = state._replace(timeout_count=state.timeout_count + 1)
                yield from self._steps_for_outcomes(
                    timed_out, board_index, board.input_outcomes(state_number, TIME_OUT, may_crash), "{} times out"
                )
            if may_crash:
                crashed = state._replace(crash_count=state.crash_count + 1)
                yield from self._steps_for_outcomes(
                    crashed, board_index, (board.restart_outcome(state_number),), "power fails at {}, and comes back"
                )
            for number, command in enumerate(self.commands):
                if command.board == board_index + 1 and not state.arrived_mask >> number & 1:
                    with_command = state._replace(arrived_mask=state.arrived_mask | 1 << number)
                    outcomes = board.input_outcomes(state_number, COMMAND - number, may_crash)
                    yield from self._steps_for_outcomes(with_command, board_index, outcomes, str(command))

    def _steps_for_outcomes(
        self,
        state: AsynchronousState,
        board_index: int,
        outcomes: Sequence[InputOutcome],
        template: str,
        message_number: int = -1,
    ) -> Iterator[Transition]:
        sent = state.sent[board_index]
        for cut_after, outcome in enumerate(outcomes):
            all_sent = sent if sent.issuperset(outcome.sent) else sent.union(outcome.sent)
            if (
                all_sent is sent
                and outcome.next_state == state.board_states[board_index]
                and not outcome.violation
                and message_number >= 0
            ):
                continue  # the message had no effect
            board_states, crash_count = (
                _replace_at(state.board_states, board_index, outcome.next_state),
                state.crash_count + (cut_after > 0),
            )
            next_state = AsynchronousState(
                board_states,
                _replace_at(state.sent, board_index, all_sent),
                crash_count,
                state.timeout_count,
                state.arrived_mask,
            )
            yield Transition(1, next_state, board_index, outcome, template, message_number, (cut_after, len(outcomes)))

    def arrived_commands(self, state: AsynchronousState) -> set[tuple[int, int]]:
        """(client, request) of every command that has arrived."""
        return {(command.client, 1) for number, command in enumerate(self.commands) if state.arrived_mask >> number & 1}

    def liveness_violation(self, _state: AsynchronousState) -> str:
        """Never reports a waiting client, since this model has no time."""
        return ""


class LockstepState(NamedTuple):
    """A state of LockstepCluster. Boards take turns within a tick, since their actions in one tick are independent.

    inboxes: the messages arriving at the current board and at each one after it.
    sent: the messages sent by each earlier board and by the current one.
    """

    board_states: tuple[int, ...]
    inboxes: tuple[tuple[int, ...], ...]
    overtaken: tuple[int, ...] = ()
    sent: tuple[tuple[int, ...], ...] = ((),)
    crash_count: int = 0
    timeout_count: int = 0
    starts_tick: bool = False  # whether a new tick begins for all boards


class LockstepCluster(ModelCluster):
    """In each step a board receives a message (or, at a cost, it is lost or overtaken), or ends its tick."""

    def __init__(self, scope: SearchScope) -> None:
        can_crash = scope.crashes > 0
        super().__init__(scope, timings=LOCKSTEP_TIMINGS, crashes=can_crash, forgets=True, most_rounds=scope.rounds)
        assert scope.losses is not None
        self.max_cost = scope.losses
        # Then no board catches up, since which peer it asks depends on numbers.
        self.allows_any_order = scope.rounds is not None
        self._lost_prefixes = tuple([f"{line} " for line in scope.lost])
        self._is_delivered_cached = cache(self._is_delivered)
        # states from which every client gets an answer if no more faults occur
        self._answered_states: set[LockstepState] = set()
        board_states, sent_by_board = [], []
        for board in self.boards:
            state_number = board.initial_state
            sent: tuple[int, ...] = ()
            for number, command in enumerate(self.commands):
                if command.board == board.number:
                    outcome = board.input_outcomes(state_number, COMMAND - number)[0]
                    state_number, sent = outcome.next_state, sent + outcome.sent
            board_states.append(state_number)
            sent_by_board.append(sent)
        self.initial_state = self._start_next_tick(LockstepState(tuple(board_states), (), (), tuple(sent_by_board)))

    def _is_delivered(self, message_number: int, board_index: int) -> bool:
        message = self.messages.by_number[message_number]
        if board_index + 1 not in self.recipients(message_number) or (
            self.allows_any_order and schema.FETCH <= message.kind <= schema.STATE_PAGE
        ):
            return False
        return not f"{message.describe_delivery(board_index + 1)} ".startswith(self._lost_prefixes)

    def _start_next_tick(self, state: LockstepState) -> LockstepState:
        inboxes = []
        for board_index in range(self.scope.boards):
            arriving = [
                message_number
                for sender, sent in enumerate(state.sent)
                for message_number in (sent if sender != board_index else ())
                if self._is_delivered_cached(message_number, board_index)
            ]
            inboxes.append(tuple(sorted(arriving) if self.allows_any_order else arriving))
        return LockstepState(
            state.board_states, tuple(inboxes), (), ((),), state.crash_count, state.timeout_count, True
        )

    def possible_steps(self, state: LockstepState) -> Iterator[Transition]:
        """Yields the possible steps. The first is the fault-free one, in which nothing is lost, cut or reordered."""
        state = state._replace(starts_tick=False) if state.starts_tick else state
        board_index = len(state.sent) - 1
        board, state_number, (inbox, *other_inboxes) = (
            self.boards[board_index],
            state.board_states[board_index],
            state.inboxes,
        )
        if state_number < 0:
            yield Transition(0, self._pass_turn(state), board_index, InputOutcome(state_number))
            return
        may_crash = state.crash_count < self.scope.crashes
        for position, message_number in enumerate(inbox if self.allows_any_order else inbox[:1]):
            dequeued = state._replace(inboxes=(inbox[:position] + inbox[position + 1 :], *other_inboxes))
            yield from self._steps_for_outcomes(
                dequeued, board_index, board.input_outcomes(state_number, message_number, may_crash)
            )
            if position == 0:
                yield Transition(1, dequeued, board_index, InputOutcome(state_number), "{} is lost", message_number)
                if not self.allows_any_order and len(inbox) + len(state.overtaken) > 1:
                    with_overtaken = dequeued._replace(overtaken=(*state.overtaken, message_number))
                    yield Transition(
                        1, with_overtaken, board_index, InputOutcome(state_number), "{} is overtaken", message_number
                    )
        if not inbox and state.overtaken:
            dequeued = state._replace(overtaken=state.overtaken[1:])
            yield from self._steps_for_outcomes(
                dequeued, board_index, board.input_outcomes(state_number, state.overtaken[0], may_crash)
            )
            yield Transition(1, dequeued, board_index, InputOutcome(state_number), "{} is lost", state.overtaken[0])
        elif not inbox:
            yield from self._steps_for_outcomes(
                state, board_index, board.input_outcomes(state_number, TICK, may_crash), ends_turn=True
            )
            if may_crash:
                powered_off = state._replace(
                    board_states=_replace_at(state.board_states, board_index, board.removed_state(state_number)),
                    crash_count=state.crash_count + 1,
                )
                yield Transition(
                    0,
                    self._pass_turn(powered_off),
                    board_index,
                    InputOutcome(state_number),
                    "power fails at {} for good",
                )
        if may_crash:
            crashed = state._replace(crash_count=state.crash_count + 1)
            yield from self._steps_for_outcomes(
                crashed, board_index, (board.restart_outcome(state_number),), "power fails at {}, and comes back"
            )
        if state.timeout_count < self.scope.timeouts:
            timed_out = state._replace(timeout_count=state.timeout_count + 1)
            yield from self._steps_for_outcomes(
                timed_out, board_index, board.input_outcomes(state_number, TIME_OUT), "{} times out early"
            )

    def _steps_for_outcomes(
        self,
        state: LockstepState,
        board_index: int,
        outcomes: Sequence[InputOutcome],
        template: str = "",
        ends_turn: bool = False,
    ) -> Iterator[Transition]:
        sent = state.sent[board_index]
        for cut_after, outcome in enumerate(outcomes):
            all_sent = sent + tuple([message_number for message_number in outcome.sent if message_number not in sent])
            next_state = state._replace(
                board_states=_replace_at(state.board_states, board_index, outcome.next_state),
                sent=_replace_at(state.sent, board_index, all_sent),
                crash_count=state.crash_count + (cut_after > 0),
            )
            next_state = self._pass_turn(next_state) if ends_turn else next_state
            yield Transition(0, next_state, board_index, outcome, template, -1, (cut_after, len(outcomes)))

    def _pass_turn(self, state: LockstepState) -> LockstepState:
        """Passes the turn to the next board, or begins the next tick after the last board."""
        if len(state.sent) == self.scope.boards:
            return self._start_next_tick(state)
        return state._replace(inboxes=state.inboxes[1:], overtaken=(), sent=(*state.sent, ()))

    def arrived_commands(self, _state: LockstepState) -> set[tuple[int, int]]:
        """(client, request) of every command."""
        return {(command.client, 1) for command in self.commands}

    def liveness_violation(self, state: LockstepState) -> str:
        """Detects a client that waits forever although no more faults occur. Without a majority, no answer is due."""
        if self.scope.lost or self.allows_any_order or not state.starts_tick:
            return ""  # losses never stop, the search ends after a few rounds, or a tick is in progress
        visited: dict[LockstepState, None] = {}
        while state not in self._answered_states:
            running_boards = [
                (board, state_number)
                for board, state_number in zip(self.boards, state.board_states, strict=True)
                if state_number >= 0
            ]
            waiting_clients = [
                (client, board.number)
                for board, state_number in running_boards
                for client in board.states[state_number].promises.waiting_clients
            ]
            if 2 * len(running_boards) <= self.scope.boards or not waiting_clients:
                break
            if state in visited or len(visited) > MAX_FAULT_FREE_TICKS:
                client, board_number = min(waiting_clients)
                return (
                    f"liveness: b{board_number}: it never answers client {client}, though nothing goes wrong any more"
                )
            visited[state] = None
            fault_free_step = next(self.possible_steps(state))
            while not (fault_free_step.outcome.violation or fault_free_step.next_state.starts_tick):
                fault_free_step = next(self.possible_steps(fault_free_step.next_state))
            if fault_free_step.outcome.violation:
                break
            state = fault_free_step.next_state
        self._answered_states.update(visited)
        return ""
