"""Follows when each board owes clients an answer, and records that for the checks. Must not judge.

A board that has booted, or whose network has returned, owes none until `back_within_s` has passed. It is back sooner
once it has served both a read and a write, as far as the load has those. A sign of work is not enough, since many
applications show one before they have joined their network.

    b1 works | off | boots, joins, catches up | serves a read ... and a write | works
             |-------------------- returning ---------------------------------|
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from ....config.campaign.request_forms import RequestForm
from ....execution.load.requests import PendingOperation, RequestLoop
from ....history.types import BoardEvent
from ....protocols.operations import DATA_ANSWERS
from ....util.clock import Signal
from ..checks.uptime import RecoveryTimeout

POLL_INTERVAL_S = 0.25
READ, WRITE = "read", "write"


@dataclass
class BoardReturn:
    """unserved: what it has yet to serve before it is back, of READ and WRITE."""

    timeout: RecoveryTimeout
    is_back: bool = True
    restored_ns: int = 0  # when it last got its power or its network, or booted
    lacks: set[str] = field(default_factory=set)  # the reasons why it has no power or no network
    unserved: set[str] = field(default_factory=set)
    has_worked: bool = False  # since `restored_ns`


class ReturnWatch:
    """Create it when the campaign begins, which is when the first boots have just shown a sign of work.

    is_working: tells whether a board has done again all that it did before its outage, or has missed its deadline.
    """

    def __init__(
        self, testbed: Any, loop: RequestLoop, forms: Mapping[str, RequestForm], is_working: Callable[[str], bool]
    ) -> None:
        self._testbed, self._loop, self._forms, self._is_working = testbed, loop, forms, is_working
        self._under_test = testbed.under_test
        self._boards = {board: BoardReturn(RecoveryTimeout(self._under_test)) for board in testbed.names}
        self._changes: list[tuple[str, bool, int]] = []  # those that are not recorded yet
        self._lock = threading.Lock()
        for board in self._boards:
            self._begin_return(board, testbed.now_ns())
        testbed.observer.subscribe(self._on_events)
        loop.end_listeners.append(self._on_operation_end)

    def start(self, stop_signal: Signal) -> None:
        def poll() -> None:
            while not stop_signal.wait(POLL_INTERVAL_S):
                self.is_any_returning()

        self.is_any_returning()
        self._testbed.clock.start(poll, "follows returning boards")

    def is_any_returning(self) -> bool:
        """Whether a board still has time to come back. It also records the changes since the last call."""
        is_script = not self._loop.plan.has_random_load
        # A script may never ask a board, so its other signs have to do.
        working_boards = set(filter(self._is_working, self._boards)) if is_script else set()
        with self._lock:
            now_ns = self._testbed.now_ns()
            boards = [board for board, state in self._boards.items() if not (state.is_back or self._is_held(board))]
            for board in boards:
                if now_ns >= self._find_deadline_ns(board) or board in working_boards:
                    self._end_return(board, min(now_ns, self._find_deadline_ns(board)))
            changes, self._changes = self._changes, []
        for board, is_back, at_ns in changes:
            self._testbed.observer.record_return(board, is_back=is_back, at_ns=at_ns)
        return any(not self._boards[board].is_back for board in boards)

    def _list_own_and_needed(self, board: str) -> list[BoardReturn]:
        return [self._boards[name] for name in (board, *self._under_test.needed_boards(board))]

    def _is_held(self, board: str) -> bool:
        return any(state.lacks for state in self._list_own_and_needed(board))

    def _find_deadline_ns(self, board: str) -> int:
        return max(state.restored_ns + state.timeout.timeout_ns for state in self._list_own_and_needed(board))

    def _classify(self, operation: str) -> str:
        return READ if self._loop.operation_spec(operation).is_read else WRITE

    def _begin_return(self, board: str, at_ns: int) -> None:
        state, mix = self._boards[board], self._loop.plan.mix
        # A board that serves nothing itself may still be needed, so it is back once the others have served.
        names = [name for name in mix if self._forms[name].is_served_by(board)] or list(mix)
        state.unserved = {self._classify(name) for name in names if not self._forms[name].may_stay_busy}
        state.restored_ns, state.has_worked = at_ns, False
        if state.is_back:
            state.is_back = False
            self._changes.append((board, False, at_ns))

    def _end_return(self, board: str, at_ns: int) -> None:
        self._boards[board].is_back = True
        self._changes.append((board, True, at_ns))

    def _on_events(self, events: Sequence[BoardEvent]) -> None:
        with self._lock:
            for event in events:
                state = self._boards[event.board]
                if event.kind == "works":
                    state.has_worked = True
                if event.kind in ("power", "network"):
                    state.timeout.feed(event)
                    reason = event.fields["why"] if event.kind == "network" else event.kind
                    (state.lacks.discard if event.fields["there"] else state.lacks.add)(reason)
                if event.kind in ("power", "network", "boot"):
                    for board in self._boards:
                        if event.board in (board, *self._under_test.needed_boards(board)):
                            self._begin_return(board, event.received_ns)

    def _on_operation_end(self, pending: PendingOperation) -> None:
        operation = pending.operation
        if operation.status not in ("ok", *DATA_ANSWERS) or operation.finished_ns is None:
            return
        with self._lock:
            for board, state in self._boards.items():
                serves_nothing = not any(form.is_served_by(board) for form in self._forms.values())
                shows_return = board == operation.answered or (serves_nothing and state.has_worked)
                if (
                    state.is_back
                    or self._is_held(board)
                    or not shows_return
                    or operation.invoked_ns < state.restored_ns
                ):
                    continue
                state.unserved.discard(self._classify(operation.operation))
                if not state.unserved:
                    self._end_return(board, operation.finished_ns)
