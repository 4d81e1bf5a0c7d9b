"""The injectors of an outage test, for an application that also serves clients. Must not judge."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from ....config.campaign.workload import ONSET_LEAD_S
from ....config.faults.planned import PlannedFault
from ....execution.clients import Workload
from ....execution.script.client_steps import ClientSteps
from ..lab.injector import RecoveryAwareInjector
from ..lab.outage_script import OutageScriptInjector


class ServingInjector(RecoveryAwareInjector):
    """A fault also waits for a quiet heal, and until the boards serve again. The clients go on meanwhile."""

    is_any_returning: Callable[[], bool] = staticmethod(lambda: False)

    def is_any_link_undecided(self) -> bool:
        return super().is_any_link_undecided() or self.is_any_returning()

    def wait_until_fault_can_start(self, fault: PlannedFault) -> None:
        super().wait_until_fault_can_start(fault)
        if self.on_fault_coming is not None:
            # Only now is it known when the fault comes, and the clients have to ask densely before it does.
            self._hold_clock(paused=True)
            self.on_fault_coming(fault, 2 * ONSET_LEAD_S)
            self.no_new_faults.wait(2 * ONSET_LEAD_S)

    def list_joining_boards(self) -> list[str]:
        """An application reports no connection, so its sign of work has to show that it is back."""
        return [board for board in self.recovery.list_starting_boards() if self._has_time_left(board)]

    def _has_time_left(self, board: str) -> bool:
        return self.recovery.is_any_board_undecided([board], 0)


class ServingScript(ClientSteps, OutageScriptInjector, ServingInjector):
    """The same with a script, whose steps may be inputs and requests."""

    def __init__(self, workload: Workload, *arguments: Any) -> None:
        """arguments: those of OutageScriptInjector."""
        OutageScriptInjector.__init__(self, *arguments)
        self._attach_clients(workload)

    def wait_until_fault_can_start(self, fault: PlannedFault) -> None:
        """Scripted requests keep their distance to the faults, as with protocols. [[wait]] waits for the boards."""
        if not self._workload.plan.operations:
            super().wait_until_fault_can_start(fault)

    def let_finished_faults_end(self, at_s: float, waited_s: float) -> None:
        if not self._workload.plan.operations:
            super().let_finished_faults_end(at_s, waited_s)

    def schedule_fault(self, fault: PlannedFault) -> None:
        self._stages.setdefault(fault.id, set())  # one of the further round is no step of the script
        super().schedule_fault(fault)
