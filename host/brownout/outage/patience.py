"""Carries out faults as injector.py does, and gives boards the time in which they may come back from each.

The next fault of a board would wake one that hangs, and nobody would ever know. So the campaign's time stands still
while a board that a fault is about to meet has what it needs and does not work yet, for `back_within_s` at most. It
waits likewise for a fault that was to be over by then: on a busy machine switches are slow. Faults that were planned
for one moment, or shortly after each other, stay as far apart as they were. Must not judge.
"""

from __future__ import annotations

import threading
from typing import Any

from ..course.faults.injector import Injector
from ..faults.planned import PlannedFault

LOOK_S = 0.05
SLACK_S = 0.5  # beyond its bound, so that a board had all of it


class PatientInjector(Injector):
    """testbed: one whose boards are `seen`."""

    testbed: Any

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.waiting = len(self.faults)  # faults that have not begun
        self._standing: list[PlannedFault] = []  # those that have, and are not over
        self.not_begun: list[str] = []  # ids of those that `begin_no_more` has dropped
        self.next_write_within_s = self.testbed.under_test.writes_within_s
        self._guard = threading.Lock()
        self._stood_ns = 0  # in all, before `_stands_since_ns`
        self._stands_since_ns: int | None = None

    def begin_no_more(self) -> None:
        """Drops the faults that have not begun; those that have go on to their end."""
        self.no_new_faults.set()

    @property
    def waits_for_write(self) -> bool:
        """Whether a `cut_mid_write` is under way, which may take as long as a board takes to write."""
        with self._guard:
            return any(fault.kind == "cut_mid_write" for fault in self._standing)

    def wait_for(self, fault: PlannedFault) -> None:
        try:
            self._wait_for_turn(fault)
        finally:
            self._stand(still=False)
            with self._guard:
                self.waiting -= 1
                self._standing.append(fault)

    def _wait_for_turn(self, fault: PlannedFault) -> None:
        within_s = self.testbed.under_test.back_within_s + SLACK_S
        met = fault.boards or self.testbed.names
        while not self.no_new_faults.is_set():
            left_s = fault.at_s - self._passed_s()
            if left_s > 0:
                self.no_new_faults.wait(left_s if self._stands_since_ns is None else max(left_s, LOOK_S))
            elif self._waits_for_others(fault) or self.testbed.seen.returning(met, within_s):
                self._stand(still=True)
                self.no_new_faults.wait(LOOK_S)
            else:
                return

    def _may_begin(self, fault: PlannedFault) -> bool:
        if self.no_new_faults.is_set():
            self.not_begun.append(fault.id)
            return False
        return True

    def _live(self, fault: PlannedFault) -> None:
        try:
            super()._live(fault)
        finally:
            with self._guard:
                self._standing.remove(fault)

    def _waits_for_others(self, fault: PlannedFault) -> bool:
        """Whether one that meets the same boards still lasts, and was to be over. Those without boards meet all."""
        with self._guard:
            late = [one for one in self._standing if one.at_s < fault.at_s >= one.at_s + one.for_s]
        return any(not (one.boards and fault.boards) or {*one.boards} & {*fault.boards} for one in late)

    def _passed_s(self) -> float:
        """Of the campaign's time."""
        with self._guard:
            now_ns = self.testbed.now_ns() if self._stands_since_ns is None else self._stands_since_ns
            return float(now_ns - self.start_ns - self._stood_ns) / 1e9

    def _stand(self, *, still: bool) -> None:
        with self._guard:
            now_ns = self.testbed.now_ns()
            if still and self._stands_since_ns is None:
                self._stands_since_ns = now_ns
            elif not still and self._stands_since_ns is not None:
                self._stood_ns += now_ns - self._stands_since_ns
                self._stands_since_ns = None
