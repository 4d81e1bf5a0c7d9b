"""Adds an adversary's moves to the timetable of a running application, and keeps them as a campaign.

With the same seed, that campaign gives the same run. So each move comes at a whole millisecond, two requests never
share one, and faults are added in the order in which they begin. Must not decide anything.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from ....config.campaign.file import Campaign, FaultSpec
from ....config.campaign.planner import create_fault_planner
from ....config.campaign.shared_state import BoardInput
from ....config.campaign.workload import PlannedOperation
from ....subjects.own_firmware.lab.inputs import DueInput
from ....subjects.own_firmware.lab.session import OutageSession
from ....subjects.own_firmware.lab.timetable import TimetableInjector
from ....subjects.own_firmware.projects.imitated_links import ESP_NOW, UDP
from ..moves import MS_NS, reserve_next

END_MARGIN_MS = 250  # the session notices a new end within this time


class ApplicationMoves:
    """Create it when the campaign begins. All times are milliseconds since then."""

    def __init__(self, campaign: Campaign, session: OutageSession) -> None:
        assert isinstance(session.injector, TimetableInjector) and campaign.under_test is not None
        self._campaign, self._under_test = campaign, campaign.under_test
        self._testbed, self._timetable = session.testbed, session.injector
        self._planner = create_fault_planner(campaign, session.rig, session.plan.boards, session.plan.seed)
        self.boards: Sequence[str] = self._testbed.names
        self.operations = list(campaign.workload.operations)
        self._faults: list[FaultSpec] = []
        self._inputs = list(self._under_test.inputs)
        times_s = [*(entry.at_s for entry in self.operations), *(entry.at_s for entry in self._inputs)]
        self._step_times_ms = {round(1000 * at_s) for at_s in times_s if at_s}

    @property
    def next_ms(self) -> int:
        """The earliest time for a move."""
        return int(self._testbed.now_ns() - self._timetable.start_ns) // MS_NS + 1

    @property
    def next_fault_ms(self) -> int:
        return max([self.next_ms, *(round(1000 * fault.at_s) for fault in self._faults[-1:])])

    @property
    def has_fault_in_place(self) -> bool:
        return bool(self._timetable.pending_fault_count or self._timetable.list_faults_in_place())

    @property
    def uses_datagrams(self) -> bool:
        return bool(self._testbed.lab.direct_links.air.used_links & {UDP, ESP_NOW})

    def has_power(self, board: str) -> bool:
        return bool(self._testbed.boards[board].on)

    def add_fault(self, fault: FaultSpec) -> None:
        """fault: it begins at `next_fault_ms` or later."""
        self._faults.append(fault)
        # It gets the id that the plan will give it, since that seeds what a lossy link loses.
        self._timetable.add_fault(replace(self._planner.plan_fault(fault), id=f"f{len(self._faults):02}"))

    def _reserve_time_s(self, after_ms: int) -> float:
        return reserve_next(self._step_times_ms, self.next_ms + after_ms) / 1e3

    def add_input(self, entry: BoardInput, after_ms: int = 0) -> None:
        at_s = self._reserve_time_s(after_ms)
        self._inputs.append(replace(entry, at_s=at_s))
        self._timetable.add_input(DueInput(at_s, len(self._inputs) - 1, 1), self._inputs[-1])

    def add_request(self, operation: PlannedOperation, after_ms: int = 0) -> None:
        self.operations.append(replace(operation, at_s=self._reserve_time_s(after_ms)))
        self._timetable.add_request(self.operations[-1])

    def repeat_request(self, number: int, board: str) -> None:
        """number: its place in `operations`. Does nothing unless a client could send it there again."""
        operation = self.operations[number]
        if self._timetable.can_repeat(number) and board not in operation.again:
            at_s = self._reserve_time_s(0)
            delays_s = {**operation.again, board: round(at_s - operation.at_s, 3)}
            self.operations[number] = replace(operation, again=delays_s)
            self._timetable.add_repeat(number, board, at_s)

    def finish(self) -> Campaign:
        """Returns the record, which ends soon after the last move."""
        last_times_s = [(self.next_ms + END_MARGIN_MS) / 1e3, max(self._step_times_ms, default=0) / 1e3]
        duration_s = round(max([*last_times_s, *(fault.needed_duration_s for fault in self._faults)]), 3)
        under_test = replace(self._under_test, inputs=tuple(self._inputs))
        campaign = self._campaign.doing(self.operations)
        return replace(campaign, faults=tuple(self._faults), under_test=under_test, duration_s=duration_s)
