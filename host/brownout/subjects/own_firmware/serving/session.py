"""Carries out an outage test of an application that serves clients.

It is both kinds of session. The outage test starts the boards, and lets each fault wait for them. The session of
replicas adds the clients, the heals, the further round and the closing examination. Must not judge.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import cached_property
from typing import Any

from ....config.campaign.planner import Plan
from ....config.campaign.request_forms import RequestForm
from ....config.campaign.workload import WorkloadPlan
from ....execution.base_session import BaseSession, RunStoppedError
from ....execution.clients import Workload
from ....execution.faults.injector import FaultInjector
from ....execution.session import RunSession
from ..checks.clients import HELD_DATA, HELD_DATA_KEY
from ..lab.outage_script import has_script
from ..lab.session import OutageSession
from ..lab.timetable import TimetableInjector
from .channel import ApplicationWireFormat, RequestChannel
from .heals import ApplicationAgreement
from .injectors import ServingInjector, ServingScript
from .opening import OpeningRequests
from .operations import find_forms
from .returns import ReturnWatch

REQUESTS_PER_SECOND_OF_START = 10_000  # how far apart the numbers of two runs lie, for each second between them
START_CYCLE_S = 100_000


def choose_outage_session(plan: Plan) -> type[OutageSession]:
    return ServingSession if plan.subject.has_clients else OutageSession


class ClientsOnlySession(RunSession):
    """The session of replicas, without what rests on the reports of Brownout's firmware."""

    def describe_boards(self) -> dict[str, Any]:
        return BaseSession.describe_boards(self)

    def start_watch(self) -> None:
        """Does nothing, since no board reports at a known interval."""


class ServingSession(OutageSession, ClientsOnlySession):
    testbed: Any
    injector: ServingInjector | TimetableInjector
    _returns: ReturnWatch
    on_request: Callable[[str, str, str, str], None] = staticmethod(lambda *_request: None)  # set it before the run

    @cached_property
    def _forms(self) -> dict[str, RequestForm]:
        assert self.plan.under_test is not None
        return find_forms(self.plan.under_test.requests, self.plan.workload.get("model"))

    def initial_manifest(self) -> dict[str, Any]:
        serving_boards = {name: list(form.boards) for name, form in self._forms.items() if form.boards}
        return {**super().initial_manifest(), "serving_boards": serving_boards}

    def adopt_plan(self, plan: Plan) -> None:
        super().adopt_plan(plan)
        self.workload.plan = WorkloadPlan.from_json(plan.workload)
        self.prepare_closing()

    # The clients.

    def create_workload(self) -> Workload:
        workload = RunSession.create_workload(self)
        forms, names = self._forms, self.testbed.names
        workload.loop.wire = ApplicationWireFormat(forms, workload.plan.model)
        workload.restrict_to_boards([name for name in names if any(form.is_served_by(name) for form in forms.values())])
        writes = [name for name in forms if not workload.loop.operation_spec(name).is_read]
        changing_names = writes if self.testbed.under_test.state_signs else []
        channel = RequestChannel(self.testbed, forms, changing_names, self._find_first_number())
        channel.on_send, workload.own_connector = self.on_request, channel.connect
        self._opening = OpeningRequests(
            workload.loop,
            [] if self.rig.place.creates_boards else workload.final_read_keys(),
            is_script_drawn=self.testbed.under_test.on_time,
        )
        if self.resumption is None:
            workload.prepare_load = self._opening.run
            workload.sources.append(self._opening)
        return workload

    @property
    def is_opening_over(self) -> bool:
        return self._opening.is_over

    def _find_first_number(self) -> int:
        """A board may remember the requests of an earlier run, or those before a break, and skip their repeats."""
        if self.rig.place.creates_boards and self.resumption is None:
            return 0
        return int(time.time()) % START_CYCLE_S * REQUESTS_PER_SECOND_OF_START

    def raise_background_error(self) -> None:
        super().raise_background_error()
        if self._opening.has_found_data:
            self.manifest[HELD_DATA_KEY] = True
            raise RunStoppedError(HELD_DATA)

    # The faults.

    def create_injector(self, workload: Workload, start_ns: int) -> FaultInjector:
        record = self.record.append_fault
        if self.testbed.under_test.on_time:
            return self.create_timetable(workload, start_ns)
        if has_script(self.plan):
            return ServingScript(workload, self.testbed, self.plan, record, start_ns, self.coming_faults, self.first_s)
        return ServingInjector(self.testbed, self.coming_faults, record, start_ns)

    def start_watch(self) -> None:
        super().start_watch()
        injector, recovery = self.injector, self.injector.recovery
        self._returns = ReturnWatch(
            self.testbed, self.workload.loop, self._forms, lambda board: not recovery.is_any_board_undecided([board], 0)
        )
        self._returns.start(self.testbed.requester.stop_signal)
        injector.is_any_returning = self._returns.is_any_returning
        if not self.plan.is_driven:
            self._prepare_measuring(injector, self.workload)
        if isinstance(injector, TimetableInjector) and not self.rig.place.imports_firmware and self.resumption is None:
            self._wait_for_opening(injector)

    def _wait_for_opening(self, injector: TimetableInjector) -> None:
        """A timetable counts on it being over at once. But real boards may show their health before they serve."""
        deadline_ns = self.testbed.now_ns() + self.testbed.under_test.back_within_s * 1e9
        injector.campaign_clock.set_paused(paused=True)
        self._wait_while(lambda: not self.is_opening_over and self.testbed.now_ns() < deadline_ns)
        injector.campaign_clock.set_paused(paused=False)
        injector.late_ns = injector.campaign_clock.paused_ns

    def watch_agreement(self) -> ApplicationAgreement:
        states = self._agreement if self.testbed.under_test.state else None
        return ApplicationAgreement(self.testbed.now_ns, self.injector.recovery, states)

    def _wait_for_last_faults(self, injector: FaultInjector) -> None:
        """Each of them waits only as long as the campaign allows its boards, which may be longer than usual."""
        self._wait_while(lambda: not injector.join(0))

    def _wait_for_boards(self, injector: FaultInjector) -> None:
        super()._wait_for_boards(injector)
        self._wait_while(self._returns.is_any_returning)

    def run_further_round(self, injector: FaultInjector) -> None:
        """It would hide that a board has not come back, and nobody has asked for it after Ctrl-C."""
        if not (self.was_interrupted or injector.no_new_faults.is_set() or self.injector.recovery.miss_count):
            super().run_further_round(injector)

    # The end.

    def wait_for_progress(self) -> None:
        self._wait_until_boards_work()
        RunSession.wait_for_progress(self)

    def collect_final_events(self) -> None:
        self._wait_until_boards_rest()
        super().collect_final_events()
