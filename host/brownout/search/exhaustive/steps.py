"""The two timing models of an exhaustive search. Each is a cluster that lists the possible steps from a state.

    AnyTime(scope)   a message can arrive at any later time, any number of times, or never; timeouts fire at any time
    InTicks(scope)   all boards share one clock, and a message arrives one tick later or is lost

Must not search; search.py does that.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cache
from typing import Any, NamedTuple

from brownout_node.core import schema

from .board import COMMAND, NEVER_MS, TICK, TICK_MS, TIME_OUT, Board, Outcome
from .words import Messages, Scope

# A message takes one tick. A board that is one tick late still hears of a round in time, and rounds get longer, so that
# the cluster reaches a decision once the faults stop.
IN_TICKS = {
    "tick_ms": TICK_MS,
    "propose_timeout_ms": 3 * TICK_MS,
    "vote_timeout_ms": 2 * TICK_MS,
    "timeout_step_ms": TICK_MS,
    "resend_ms": 10 * TICK_MS,
    "fetch_period_ms": NEVER_MS,
    "digest_period_ms": NEVER_MS,
}
MOST_CALM = 400  # a client must get its answer within this many ticks without a fault


class Step(NamedTuple):
    """One step of one board. cost: counts towards the search's bound. what: a description, with {} for message `told`.

    place: the board's index. cut: (the effect after which power fails, or 0 for none; the number of effects).
    """

    cost: int
    after: Any
    place: int
    outcome: Outcome
    what: str = ""
    told: int = -1
    cut: tuple[int, int] = (0, 0)


class Cluster:
    """A group of boards. most: the maximum cost of an execution. least: the minimum cost of a step."""

    most: int
    least = 0

    def __init__(self, scope: Scope, **options: Any) -> None:
        self.scope = scope
        self.messages = Messages()
        self.commands = scope.clients()
        numbers = range(1, scope.boards + 1)
        self.boards = [Board(number, scope.boards, self.commands, self.messages, **options) for number in numbers]
        self.hearers = cache(lambda number: self.messages.all[number].hearers(scope.boards))

    def words(self, step: Step) -> str:
        """Describes a step, as in `b1 -> b2 prevote h1 r0 35a8..; b2 sends precommit h1 r0 35a8..`. May be empty."""
        name = f"b{step.place + 1}"
        parts = [step.what.format(self.messages.all[step.told].way(step.place + 1) if step.told >= 0 else name)]
        if said := ", ".join(dict.fromkeys(str(self.messages.all[number]) for number in step.outcome.sent)):
            parts.append(f"{name} sends {said}")
        if step.cut[0]:
            parts.append(f"power goes at {name} after effect {step.cut[0]} of {step.cut[1]}, and comes back")
        return "; ".join(filter(None, parts))


def _with(values: tuple[Any, ...], index: int, value: Any) -> tuple[Any, ...]:
    return (*values[:index], value, *values[index + 1 :])


class Places(NamedTuple):
    """A state of AnyTime. said: each board's messages so far. asked: a bit mask of the commands that have arrived."""

    cores: tuple[int, ...]
    said: tuple[frozenset[int], ...]
    crashes: int = 0
    timeouts: int = 0
    asked: int = 0


class AnyTime(Cluster):
    """In each step a message or command arrives, a board's next timeout fires, or a board is power-cycled."""

    least = 1

    def __init__(self, scope: Scope) -> None:
        super().__init__(scope)
        self.most = scope.depth
        self.start = Places(tuple([board.start for board in self.boards]), (frozenset(),) * scope.boards)
        self._offers = cache(
            lambda said, index: tuple(sorted([number for number in said if index + 1 in self.hearers(number)]))
        )

    def steps(self, state: Places) -> Iterator[Step]:
        scope = self.scope
        may_crash = state.crashes < scope.crashes
        for index, board in enumerate(self.boards):
            core = state.cores[index]
            for other, said in enumerate(state.said):
                for number in self._offers(said, index) if other != index else ():
                    yield from self._behind(state, index, board.outcomes(core, number, may_crash), "{}", number)
            if state.timeouts < scope.timeouts:
                late = state._replace(timeouts=state.timeouts + 1)
                yield from self._behind(late, index, board.outcomes(core, TIME_OUT, may_crash), "{} times out")
            if may_crash:
                cut = state._replace(crashes=state.crashes + 1)
                yield from self._behind(cut, index, (board.restart(core),), "power goes at {}, and comes back")
            for number, command in enumerate(self.commands):
                if command.board == index + 1 and not state.asked >> number & 1:
                    asked = state._replace(asked=state.asked | 1 << number)
                    outcomes = board.outcomes(core, COMMAND - number, may_crash)
                    yield from self._behind(asked, index, outcomes, str(command))

    def _behind(
        self, state: Places, index: int, outcomes: Sequence[Outcome], what: str, told: int = -1
    ) -> Iterator[Step]:
        said = state.said[index]
        for effects, outcome in enumerate(outcomes):
            more = said if said.issuperset(outcome.sent) else said.union(outcome.sent)
            if more is said and outcome.local == state.cores[index] and not outcome.wrong and told >= 0:
                continue  # the message had no effect
            cores, crashes = _with(state.cores, index, outcome.local), state.crashes + (effects > 0)
            after = Places(cores, _with(state.said, index, more), crashes, state.timeouts, state.asked)
            yield Step(1, after, index, outcome, what, told, (effects, len(outcomes)))

    def asked(self, state: Places) -> set[tuple[int, int]]:
        """(client, request) of every command that has arrived."""
        return {(item.client, 1) for number, item in enumerate(self.commands) if state.asked >> number & 1}

    def waits(self, _state: Places) -> str:
        """Never reports a waiting client, since this model has no time."""
        return ""


class Turn(NamedTuple):
    """A state of InTicks. Boards take turns within a tick, since their actions in one tick are independent.

    heard: the messages arriving at the current board and at each one after it. late: messages that were overtaken.
    said: the messages sent by each earlier board and by the current one.
    """

    cores: tuple[int, ...]
    heard: tuple[tuple[int, ...], ...]
    late: tuple[int, ...] = ()
    said: tuple[tuple[int, ...], ...] = ((),)
    crashes: int = 0
    timeouts: int = 0
    begins: bool = False  # whether a new tick begins for all boards


class InTicks(Cluster):
    """In each step a board receives a message (or, at a cost, it is lost or overtaken), or ends its tick."""

    def __init__(self, scope: Scope) -> None:
        crashes = scope.crashes > 0
        super().__init__(scope, timings=IN_TICKS, crashes=crashes, forgets=True, most_rounds=scope.rounds)
        assert scope.losses is not None
        self.most = scope.losses
        # Then no board catches up, since which peer it asks depends on numbers.
        self.any_order = scope.rounds is not None
        self._lost = tuple([f"{line} " for line in scope.lost])
        self._arrives = cache(self._is_heard)
        self._answered: set[Turn] = set()  # states from which every client gets an answer if no more faults occur
        cores, said = [], []
        for board in self.boards:
            core = board.start
            sent: tuple[int, ...] = ()
            for number, command in enumerate(self.commands):
                if command.board == board.number:
                    outcome = board.outcomes(core, COMMAND - number)[0]
                    core, sent = outcome.local, sent + outcome.sent
            cores.append(core)
            said.append(sent)
        self.start = self._next_tick(Turn(tuple(cores), (), (), tuple(said)))

    def _is_heard(self, number: int, index: int) -> bool:
        message = self.messages.all[number]
        if index + 1 not in self.hearers(number) or (self.any_order and message.kind > schema.PRECOMMIT):
            return False
        return not f"{message.way(index + 1)} ".startswith(self._lost)

    def _next_tick(self, state: Turn) -> Turn:
        heard = []
        for index in range(self.scope.boards):
            arriving = [
                number
                for other, said in enumerate(state.said)
                for number in (said if other != index else ())
                if self._arrives(number, index)
            ]
            heard.append(tuple(sorted(arriving) if self.any_order else arriving))
        return Turn(state.cores, tuple(heard), (), ((),), state.crashes, state.timeouts, True)

    def steps(self, state: Turn) -> Iterator[Step]:
        """Yields the possible steps. The first is the calm one, in which nothing is lost, cut or reordered."""
        state = state._replace(begins=False) if state.begins else state
        index = len(state.said) - 1
        board, core, (left, *others) = self.boards[index], state.cores[index], state.heard
        if core < 0:
            yield Step(0, self._over(state), index, Outcome(core))
            return
        may_crash = state.crashes < self.scope.crashes
        for place, number in enumerate(left if self.any_order else left[:1]):
            rest = state._replace(heard=(left[:place] + left[place + 1 :], *others))
            yield from self._behind(rest, index, board.outcomes(core, number, may_crash))
            if place == 0:
                yield Step(1, rest, index, Outcome(core), "{} is lost", number)
                if not self.any_order and len(left) + len(state.late) > 1:
                    late = rest._replace(late=(*state.late, number))
                    yield Step(1, late, index, Outcome(core), "{} is overtaken", number)
        if not left and state.late:
            rest = state._replace(late=state.late[1:])
            yield from self._behind(rest, index, board.outcomes(core, state.late[0], may_crash))
            yield Step(1, rest, index, Outcome(core), "{} is lost", state.late[0])
        elif not left:
            yield from self._behind(state, index, board.outcomes(core, TICK, may_crash), is_over=True)
            if may_crash:
                off = state._replace(cores=_with(state.cores, index, board.off(core)), crashes=state.crashes + 1)
                yield Step(0, self._over(off), index, Outcome(core), "power goes at {} for good")
        if may_crash:
            cut = state._replace(crashes=state.crashes + 1)
            yield from self._behind(cut, index, (board.restart(core),), "power goes at {}, and comes back")
        if state.timeouts < self.scope.timeouts:
            early = state._replace(timeouts=state.timeouts + 1)
            yield from self._behind(early, index, board.outcomes(core, TIME_OUT), "{} times out early")

    def _behind(
        self, state: Turn, index: int, outcomes: Sequence[Outcome], what: str = "", is_over: bool = False
    ) -> Iterator[Step]:
        said = state.said[index]
        for effects, outcome in enumerate(outcomes):
            more = said + tuple([number for number in outcome.sent if number not in said])
            after = state._replace(
                cores=_with(state.cores, index, outcome.local),
                said=_with(state.said, index, more),
                crashes=state.crashes + (effects > 0),
            )
            after = self._over(after) if is_over else after
            yield Step(0, after, index, outcome, what, -1, (effects, len(outcomes)))

    def _over(self, state: Turn) -> Turn:
        """Passes the turn to the next board, or begins the next tick after the last board."""
        if len(state.said) == self.scope.boards:
            return self._next_tick(state)
        return state._replace(heard=state.heard[1:], late=(), said=(*state.said, ()))

    def asked(self, _state: Turn) -> set[tuple[int, int]]:
        """(client, request) of every command."""
        return {(command.client, 1) for command in self.commands}

    def waits(self, state: Turn) -> str:
        """Detects a client that waits forever although no more faults occur. Without a majority, no answer is due."""
        if self.scope.lost or self.any_order or not state.begins:
            return ""  # losses never stop, the search ends after a few rounds, or a tick is in progress
        met: dict[Turn, None] = {}
        while state not in self._answered:
            on = [(board, core) for board, core in zip(self.boards, state.cores, strict=True) if core >= 0]
            waiting = [(client, board.number) for board, core in on for client in board.states[core].promises.owed]
            if 2 * len(on) <= self.scope.boards or not waiting:
                break
            if state in met or len(met) > MOST_CALM:
                client, number = min(waiting)
                return f"liveness: b{number}: it never answers client {client}, though nothing goes wrong any more"
            met[state] = None
            calm = next(self.steps(state))
            while not (calm.outcome.wrong or calm.after.begins):
                calm = next(self.steps(calm.after))
            if calm.outcome.wrong:
                break
            state = calm.after
        self._answered.update(met)
        return ""
