"""The part of the watch for mishaps that keeps track of the boards which a run has to do without.

    its port   is it heard?          the board is
    missing    no                    GONE
    missing    through the broker    set aside with NO_PORT
    there      not since power-on    NOT_BOOTED
    any        any                   set aside as STUCK, if the equipment cannot undo a fault on it

It takes part again once it has its port, is heard, and is not stuck. Must not judge. Not thread-safe: mishap_watch.py
holds a lock.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace

from ..config.faults.planned import PlannedFault
from ..history.absences import GONE, NO_PORT, NOT_BOOTED, STUCK, BoardAbsence
from ..history.events import SERIAL
from .faults.testbed import ObservedBoards

POLL_INTERVAL_S = 0.5
LAST_WORDS_NS = 1_000_000_000  # what a board sent before it lost its power may arrive this long after its port has gone


class BoardWatch:
    """boot_limit_s: board -> the time that it is allowed for a boot."""

    def __init__(self, testbed: ObservedBoards, boot_limit_s: Callable[[str], float]) -> None:
        self._testbed, self._boot_limit_s = testbed, boot_limit_s
        self.absences: list[BoardAbsence] = []
        self.absent_boards = frozenset[str]()
        self.last_change_ns = 0  # when a board last went or came back
        self.is_port_missing = False  # a board has lost its port, and may be about to count as absent
        self.gone_after_ns = self.started_ns = 0
        self.released_ns: dict[str, int] = {}  # board -> when the last fault ended that could take its port
        self.overdue_since_ns: dict[str, int] = {}  # board -> when it got the power after which it has not been heard
        self._port_seen_ns: dict[str, int] = {}
        self._stuck_boards: dict[str, Collection[str]] = {}  # fault -> the boards that its remains still hold

    def is_any_boot_awaited(self) -> bool:
        """Whether a board that has overstepped the limit for its boot is still within twice that time."""
        now_ns = self._testbed.now_ns()
        overdue = list(self.overdue_since_ns.items())
        return any(now_ns - since_ns < 2 * self._boot_limit_s(board) * 1e9 for board, since_ns in overdue)

    def set_aside(self, fault: PlannedFault, boards: Collection[str]) -> None:
        """Notes which boards a failed fault holds now. Those that it no longer holds get the time for a boot."""
        now_ns, held_before = self._testbed.now_ns(), self._stuck_boards.get(fault.id, ())
        self._stuck_boards[fault.id] = boards
        for board in boards:
            if board not in held_before:
                self.add_absence(BoardAbsence(board, STUCK, now_ns, now_ns, None, fault.id, fault.kind))
        for board in held_before:
            if board not in boards:
                self.overdue_since_ns[board] = self.released_ns[board] = now_ns

    def look(self, held_boards: Collection[str], calm_since_ns: int, *, accepts_returns: bool) -> None:
        """held_boards: a fault may have taken their ports. calm_since_ns: until then, no board could be heard."""
        self.is_port_missing = False
        for board in self._testbed.names:
            has_port = self._testbed.has_port(board)
            if has_port:
                self._port_seen_ns[board] = self._testbed.now_ns()
            if board in self.absent_boards:
                self._look_for_return(board, may_return=has_port and accepts_returns)
            elif board not in held_boards and (board in self.overdue_since_ns or not has_port):
                self._look_for_absence(board, calm_since_ns)

    def note_power_cycle(self, board: str) -> None:
        """The run is about to restart this absent board, which then gets the time for a boot."""
        index, now_ns = self._find_last_absence(board), self._testbed.now_ns()
        absence = self.absences[index]
        self.absences[index] = replace(absence, power_cycles_ns=[*absence.power_cycles_ns, now_ns])
        self.overdue_since_ns[board] = self.released_ns[board] = now_ns

    def take_back_freed_boards(self) -> None:
        """For a run that does not `look`, and so cannot wait until they are heard."""
        for board in self.absent_boards:
            if not self._is_stuck(board):
                self._end_absences(board, self._testbed.now_ns())

    def note_missing_ports(self) -> None:
        """For a run that does not `look`, since its firmware may switch its port off. Call it if healing has failed."""
        testbed = self._testbed
        for board in testbed.names:
            if board not in self.absent_boards and not testbed.has_port(board):
                events = (event for event in testbed.telemetry.events() if event.board == board)
                from_ns = max((event.received_ns for event in events if event.channel == SERIAL), default=0)
                is_heard = (
                    testbed.now_ns() - testbed.cluster_state.last_heard_ns(board) < self._boot_limit_s(board) * 1e9
                )
                self.add_absence(BoardAbsence(board, NO_PORT if is_heard else GONE, from_ns, testbed.now_ns()))

    def _look_for_absence(self, board: str, calm_since_ns: int) -> None:
        testbed = self._testbed
        now_ns, heard_ns = testbed.now_ns(), testbed.cluster_state.last_heard_ns(board)
        if any(crash.board == board and crash.at_ns >= heard_ns - self.gone_after_ns for crash in testbed.crashes):
            self.overdue_since_ns.pop(board, None)  # a crash is the firmware's doing, and no mishap
            return
        if (powered_ns := self.overdue_since_ns.get(board)) is not None:
            if heard_ns > powered_ns:  # it has booted just now
                del self.overdue_since_ns[board]
                self.is_port_missing |= not testbed.has_port(board)
            else:
                cause = NOT_BOOTED if testbed.has_port(board) else GONE
                self.add_absence(BoardAbsence(board, cause, powered_ns, now_ns))
            return

        # A board whose port has not been seen since its last fault may still be starting.
        released_ns, seen_ns = self.released_ns.get(board, 0), self._port_seen_ns.get(board, self.started_ns)
        is_heard = heard_ns > max(seen_ns, released_ns) + LAST_WORDS_NS
        since_ns = seen_ns if is_heard else heard_ns
        limit_ns = self.gone_after_ns if since_ns >= released_ns else int(self._boot_limit_s(board) * 1e9)
        if now_ns - max(since_ns, released_ns, calm_since_ns) >= limit_ns:
            self.add_absence(BoardAbsence(board, NO_PORT if is_heard else GONE, max(since_ns, self.started_ns), now_ns))
        else:
            self.is_port_missing |= now_ns - since_ns >= POLL_INTERVAL_S * 1e9

    def add_absence(self, absence: BoardAbsence) -> None:
        self.absences = [*self.absences, absence]
        self.absent_boards |= {absence.board}
        self.last_change_ns = absence.noticed_ns

    def _is_stuck(self, board: str) -> bool:
        return any(board in boards for boards in self._stuck_boards.values())

    def _find_last_absence(self, board: str) -> int:
        return max(index for index, absence in enumerate(self.absences) if absence.board == board)

    def _look_for_return(self, board: str, *, may_return: bool) -> None:
        index = self._find_last_absence(board)
        absence, heard_ns = self.absences[index], self._testbed.cluster_state.last_heard_ns(board)
        if heard_ns <= max(absence.noticed_ns, self.released_ns.get(board, 0)) or self._is_stuck(board):
            return
        if may_return:
            # One that was set aside may have been heard all the time.
            self._end_absences(board, heard_ns if absence.cause in (GONE, NOT_BOOTED) else self._testbed.now_ns())
        elif absence.cause == GONE and not self._testbed.has_port(board):
            self.absences[index] = replace(absence, cause=NO_PORT)

    def _end_absences(self, board: str, until_ns: int) -> None:
        self.absences = [
            replace(absence, until_ns=until_ns) if absence.board == board and absence.until_ns is None else absence
            for absence in self.absences
        ]
        self.overdue_since_ns.pop(board, None)
        self.absent_boards -= {board}
        self.last_change_ns = self._testbed.now_ns()
