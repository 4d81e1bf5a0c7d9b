"""Carries out a campaign with `on_time`: each fault, input and request comes at its time, whatever the boards do.

A search writes such a campaign while it runs, through `add_fault`, `add_input` and `add_request`. The steps of a plan
take the same way, so in the simulator the record gives the same run to the nanosecond. Must not judge.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from ....config.campaign.planner import Plan
from ....config.campaign.shared_state import BoardInput
from ....config.campaign.workload import PlannedOperation
from ....config.faults.planned import PlannedFault
from ....execution.clients import Workload
from ....execution.script.requests import ScriptedRequests
from ....history.types import FaultRecord, Outcome
from .injector import RecoveryAwareInjector
from .inputs import DueInput, InputGiver, iter_due_inputs

# Boards act at whole microseconds, and steps at whole milliseconds plus these offsets. So no two share an instant, at
# which their order would depend on when each was added.
FAULT_OFFSET_NS, INPUT_OFFSET_NS, REQUEST_OFFSET_NS, REPEAT_OFFSET_NS = 100, 300, 400, 700
OFFSET_COUNT = 300  # each request adds its own, since its retries come at whole milliseconds after it
LAST_STEP_S = 0.001  # a step at the campaign's very end comes within this time


class TimetableInjector(RecoveryAwareInjector):
    """Set `giver` before it starts, if the campaign has inputs. workload: None without clients."""

    giver: InputGiver
    late_ns = 0  # all steps come so much later
    is_any_returning: Callable[[], bool] = staticmethod(lambda: False)

    def __init__(
        self,
        testbed: Any,
        plan: Plan,
        record: Callable[[FaultRecord], None],
        start_ns: int,
        faults: tuple[PlannedFault, ...],
        first_s: float,
        workload: Workload | None = None,
    ) -> None:
        """faults, first_s: those of the plan that are still to come, and from when on."""
        super().__init__(testbed, faults, record, start_ns)
        self._plan, self._first_s = plan, first_s
        self._requests = None if workload is None else ScriptedRequests(workload, lambda: None)
        self._operations: list[PlannedOperation] = []
        self.duration_s = plan.duration_s  # a search sets it once it knows

    def start(self) -> None:
        super().start()
        entries = self.testbed.under_test.inputs
        for due in iter_due_inputs(entries, self._plan.faults, self._plan.duration_s):
            if due.at_s >= self._first_s and not entries[due.index_in_campaign].every_s:
                self.add_input(due, entries[due.index_in_campaign])
        if self._requests is not None:
            planned_operations, self._requests.operations = self._requests.operations, self._operations
            for operation in planned_operations:
                if operation.at_s >= self._first_s:
                    self.add_request(operation)

    @property
    def has_steps_left(self) -> bool:  # type: ignore[override]
        return self.campaign_clock.elapsed_s() <= self.duration_s + LAST_STEP_S and not self.no_new_faults.is_set()

    # Steps.

    def add_fault(self, fault: PlannedFault) -> None:
        self.faults.append(fault)
        self.pending_fault_count += 1
        self.schedule_fault(fault)

    def add_input(self, due: DueInput, entry: BoardInput) -> None:
        self._call_at(due.at_s, INPUT_OFFSET_NS, partial(self.giver.give, due, entry))

    def add_request(self, operation: PlannedOperation) -> int:
        """Returns its number, for `add_repeat`."""
        assert self._requests is not None
        number = len(self._operations)
        self._operations.append(operation)
        self._call_at(operation.at_s, REQUEST_OFFSET_NS + number % OFFSET_COUNT, partial(self._requests.send, number))
        for board, delay_s in operation.again.items():
            self.add_repeat(number, board, operation.at_s + delay_s)
        return number

    def add_repeat(self, number: int, board: str, at_s: float) -> None:
        self._call_at(at_s, REPEAT_OFFSET_NS + number % OFFSET_COUNT, partial(self._repeat_if_safe, number, board))

    def can_repeat(self, number: int) -> bool:
        """Only once the request has ended without a refusal. Otherwise a copy could succeed after a refusal."""
        assert self._requests is not None
        operation = self._requests.find_ended(number)
        return operation is not None and operation.outcome is not Outcome.FAIL

    def _repeat_if_safe(self, number: int, board: str) -> None:
        assert self._requests is not None
        if self.can_repeat(number):
            self._requests.repeat(number, board)

    def _call_at(self, at_s: float, offset_ns: int, step: Callable[[], None]) -> None:
        def wait_and_call() -> None:
            if self._wait_until_time(at_s, offset_ns):
                step()

        self._tasks.append(self.testbed.clock.start(wait_and_call, f"the step at {at_s:g} s"))

    def _wait_until_time(self, at_s: float, offset_ns: int) -> bool:
        """Returns false if no more steps are to come."""
        remaining_ns = self.start_ns + self.late_ns + round(1000 * at_s) * 1_000_000 + offset_ns - self.testbed.now_ns()
        return not self.no_new_faults.wait(max(0.0, (remaining_ns - 0.5) / 1e9))  # a simulated wait rounds up

    # What an outage test would wait for.

    def wait_until_fault_can_start(self, fault: PlannedFault) -> None:
        self._wait_until_time(fault.at_s, FAULT_OFFSET_NS)

    def should_prolong(self, fault: PlannedFault) -> bool:
        return False

    def is_any_link_undecided(self) -> bool:
        """A search does not wait for contacts, since boards may talk only when they are asked something."""
        waits_for_contacts = not self._plan.checks["allow_idle_faults"]
        if waits_for_contacts and self.contacts.is_undecided():
            return True
        return self.web_calls.is_undecided() or self.is_any_returning()

    def list_joining_boards(self) -> list[str]:
        return []
