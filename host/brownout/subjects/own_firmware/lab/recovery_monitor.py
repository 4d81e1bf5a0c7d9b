"""Follows the boards during a run, so that the run can wait until it is clear whether each of them works.

A board is undecided until it has worked steadily since its last outage and has shown a recent sign of work, or until
its time for that has run out. The same goes for what else it did before the outage: connect, answer, say "online".
Must not judge: the checks do that, from the record.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from ....config.campaign.under_test import UnderTest
from ....history.types import DEAD_CONNECTION, BoardEvent, MqttEventKind
from ..checks.expectations import CONNECT, EVENT_KINDS, Expectation, ExpectationTracker
from ..checks.uptime import RecoveryTimeout, max_work_pause_ns, required_steady_work_ns
from .observer import BoardObserver

DEADLINE_MARGIN_NS = 500_000_000  # added to each deadline, so that a board is sure to get all of its time


@dataclass
class BoardRecoveryState:
    """restored_ns: when the board's last outage ended. first_healthy_ns: when it began to work steadily after that."""

    needs_network: bool
    restored_ns: int
    tracker: ExpectationTracker
    recovery: RecoveryTimeout
    overdue: set[Expectation] = field(default_factory=set)  # those that the run no longer waits for
    needed_boards: Sequence[str] = ()
    misses_ns: dict[int, int] = field(default_factory=dict)  # the end of an outage -> when the run gave up waiting
    has_power: bool = True
    powered_ns: int = 0  # when its power last returned
    network_failures: set[str] = field(default_factory=set)
    first_healthy_ns: int | None = None
    last_healthy_ns: int = 0
    announced_restart_ns: int = 0


class RecoveryMonitor:
    """Create it when the campaign begins, while all boards have power and network."""

    def __init__(self, observer: BoardObserver, boards: Iterable[str], under_test: UnderTest) -> None:
        self._now_ns = observer.now_ns
        self._max_pause_ns = max_work_pause_ns(under_test.every_s)
        self._steady_ns = required_steady_work_ns(under_test.every_s)
        self._board_states = {
            board: BoardRecoveryState(
                under_test.needs_network(board),
                self._now_ns(),
                ExpectationTracker(under_test, board),
                RecoveryTimeout(under_test),
                needed_boards=under_test.needed_boards(board),
            )
            for board in boards
        }
        self._lock = threading.Lock()
        self._has_begun = False  # until then, changes of power and network only bring the boards up
        observer.follow(self._on_events)
        self._has_begun = True

    def expect_recovery(self, boards: Iterable[str], started_ns: int) -> None:
        """Records the end of a fault that took away neither power nor network, such as packet loss."""
        with self._lock:
            for board in boards:
                state = self._board_states[board]
                # that fault may have hidden its work
                state.misses_ns = {end_ns: at_ns for end_ns, at_ns in state.misses_ns.items() if at_ns <= started_ns}
                state.restored_ns, state.first_healthy_ns = self._now_ns(), None
                state.overdue.clear()

    @property
    def miss_count(self) -> int:
        """After how many outages the run has waited in vain for something."""
        return sum(len(state.misses_ns) for state in self._board_states.values())

    def power_on_times_ns(self, boards: Iterable[str]) -> list[int]:
        with self._lock:
            return [self._board_states[board].powered_ns for board in boards]

    def has_lost_power(self, boards: Iterable[str], since_ns: int) -> bool:
        with self._lock:
            states = [self._board_states[board] for board in boards]
            return all(not state.has_power or state.powered_ns > since_ns for state in states)

    def are_boards_up(self) -> bool:
        """Whether each board has shown a sign of work since its power returned, unless a fault keeps it from that."""
        return not self.list_starting_boards()

    def list_starting_boards(self) -> list[str]:
        """Those that have not."""
        with self._lock:
            return [
                board
                for board, state in self._board_states.items()
                if state.has_power
                and not (state.network_failures and state.needs_network)
                and state.last_healthy_ns < state.powered_ns
            ]

    def is_any_board_undecided(self, boards: Iterable[str], healthy_since_ns: int) -> bool:
        """Whether one of these boards may yet recover or fail. healthy_since_ns: older signs of work are not recent."""
        with self._lock:
            states = [self._board_states[board] for board in boards]
            return any(self._is_board_undecided(state, healthy_since_ns) or self._is_awaited(state) for state in states)

    def _is_awaited(self, state: BoardRecoveryState) -> bool:
        """Whether the board may yet notice its dead connection, or meet an expectation."""
        if not state.has_power or state.network_failures:
            return state.has_power and state.network_failures == {DEAD_CONNECTION}
        ready_ns = max(state.restored_ns, state.announced_restart_ns, state.tracker.reconnected_ns)
        pending = state.tracker.pending
        for expectation in {*pending} - state.overdue:
            if self._now_ns() > max(ready_ns, expectation.since_ns) + expectation.timeout_ns + DEADLINE_MARGIN_NS:
                state.overdue.add(expectation)
                if expectation.kind != CONNECT or not state.needs_network:  # otherwise its sign of work tells
                    state.misses_ns.setdefault(state.restored_ns, self._now_ns())
        return not state.overdue.issuperset(pending)

    def _is_board_undecided(self, state: BoardRecoveryState, healthy_since_ns: int) -> bool:
        needed_states = [self._board_states[board] for board in state.needed_boards]
        if any(not needed.has_power or needed.network_failures for needed in needed_states):
            return False
        # Its time begins when the boards that it needs are back.
        returns_ns = (needed.first_healthy_ns or needed.restored_ns for needed in needed_states)
        ready_ns = max(state.restored_ns, state.announced_restart_ns, *returns_ns)
        deadline_ns = (
            max(state.last_healthy_ns + self._max_pause_ns, ready_ns + state.recovery.timeout_ns) + DEADLINE_MARGIN_NS
        )
        if not state.has_power or (state.network_failures and state.needs_network):
            return False
        if self._now_ns() > deadline_ns:
            if not state.network_failures:
                state.misses_ns.setdefault(state.restored_ns, self._now_ns())
            return False
        if state.first_healthy_ns is None or state.last_healthy_ns - state.first_healthy_ns < self._steady_ns:
            return True
        return state.last_healthy_ns < healthy_since_ns and not state.network_failures

    def _on_events(self, events: Sequence[BoardEvent]) -> None:
        with self._lock:
            for event in events:
                state = self._board_states[event.board]
                if event.kind in EVENT_KINDS:
                    state.tracker.feed(event)
                if event.kind == MqttEventKind.LOGIN:
                    state.recovery.feed(event)
                if event.kind == "works" or (self._has_begun and event.kind in ("power", "network", "restarting")):
                    self._update_board_state(state, event)

    def _update_board_state(self, state: BoardRecoveryState, event: BoardEvent) -> None:
        at_ns = event.received_ns
        if event.kind == "works":
            is_starting = at_ns <= state.restored_ns + state.recovery.timeout_ns
            if state.first_healthy_ns is None or (is_starting and at_ns - state.last_healthy_ns > self._max_pause_ns):
                state.first_healthy_ns = at_ns
            state.last_healthy_ns = at_ns
            return
        if event.kind == "restarting":
            if state.last_healthy_ns > state.announced_restart_ns:  # a boot loop gets no more time
                state.announced_restart_ns = at_ns
            return
        state.recovery.feed(event)
        is_restored = event.fields["there"]
        if event.kind == "power":
            state.has_power = state.has_power if event.fields["why"] == "reset" else is_restored
            state.powered_ns = at_ns if is_restored else state.powered_ns
        elif is_restored:
            state.network_failures.discard(event.fields["why"])
        else:
            state.network_failures.add(event.fields["why"])
        if is_restored:
            state.restored_ns, state.first_healthy_ns = at_ns, None
