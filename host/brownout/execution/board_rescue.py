"""Gives a lost board a power cycle, as a person at the bench would.

The board first gets the time for a boot, so that its own watchdog can show itself. Each cycle is noted in its absence,
and the board then counts as lost even if it comes back: its firmware may have hung. Must not judge.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection
from functools import partial

from ..errors import RigError
from ..history.absences import STUCK
from ..util.clock import Task
from .board_watch import BoardWatch
from .equipment_log import EquipmentLog
from .faults.testbed import FaultTestbed

MAX_POWER_CYCLES = 3  # for each board in a run
OFF_S = 1.0


class BoardRescue:
    """Cycles one board at a time, in a task of its own. boot_limit_s: board -> the time allowed for a boot."""

    def __init__(
        self, testbed: FaultTestbed, boards: BoardWatch, log: EquipmentLog, boot_limit_s: Callable[[str], float]
    ) -> None:
        self._testbed, self._boards, self._log, self._boot_limit_s = testbed, boards, log, boot_limit_s
        self._cycle_counts: Counter[str] = Counter()
        self._task: Task | None = None
        self._is_closed = False

    @property
    def is_at_work(self) -> bool:
        return self._task is not None and self._task.is_alive()

    def look(self, held_boards: Collection[str]) -> None:
        """Begins a power cycle if one is due. held_boards: a fault has their power in hand."""
        if self.is_at_work or self._is_closed:
            return
        for board in sorted(self._boards.absent_boards):
            if board not in held_boards and self._has_outlet(board) and self._is_due(board):
                self._cycle_counts[board] += 1
                self._boards.note_power_cycle(board)
                self._task = self._testbed.clock.start(partial(self._cycle_power, board), f"power cycle of {board}")
                return

    def close(self) -> None:
        """Waits until no board is left without power."""
        self._is_closed = True
        if self._task is not None:
            self._task.join()

    def _has_outlet(self, board: str) -> bool:
        rig = self._testbed.rig
        return rig.place.creates_boards or bool(rig.board(board).outlet)

    def _is_due(self, board: str) -> bool:
        absences = [one for one in self._boards.absences if one.board == board and one.until_ns is None]
        if self._cycle_counts[board] >= MAX_POWER_CYCLES or any(absence.cause == STUCK for absence in absences):
            return False
        now_ns, limit_ns = self._testbed.now_ns(), self._boot_limit_s(board) * 1e9
        # A board that has been given power may take twice its limit.
        if (powered_ns := self._boards.overdue_since_ns.get(board)) is not None:
            return now_ns - powered_ns >= 2 * limit_ns
        return now_ns - absences[-1].from_ns >= limit_ns

    def _may_be_switched_off(self, board: str) -> bool:
        try:
            return self._testbed.power.state([board])[board].evidence.get("switch") in ("off", "unknown")
        except RigError:
            return True

    def _cycle_power(self, board: str) -> None:
        """The switch refuses to cut the power if the board's budget is spent."""
        testbed, step, started_ns = self._testbed, f"the power cycle of {board}", self._testbed.now_ns()
        is_off = False
        try:
            try:
                testbed.power.off([board])
                is_off = True
                testbed.clock.sleep(OFF_S)
            finally:
                # A command that has failed may have acted.
                if is_off or self._may_be_switched_off(board):
                    testbed.power.on([board])
        except Exception as error:  # a user's driver may raise anything
            self._log.begin(step, error, started_ns, boards=[board])
            self._log.end(step, is_given_up=True)
