"""The steps of a script that clients take: requests, their repeats, periods of load, and waits for answers."""

from __future__ import annotations

from collections.abc import Sequence

from ...config.campaign.waits import ANSWERED, Wait
from ..clients import Workload
from .injector import ScriptInjector
from .moments import Moment
from .requests import ScriptedRequests

CLIENT_MARGIN_S = 1.0  # a busy client gets this much more than the timeout of its request


class ClientSteps(ScriptInjector):
    """Mixed into a subject's script injector, which calls `_attach_clients` once it is made."""

    def _attach_clients(self, workload: Workload) -> None:
        self._workload = workload
        self._requests = ScriptedRequests(workload, self._notify)
        self._late_requests: set[int] = set()

    def _carry_out(self, moment: Moment) -> None:
        if moment.starts or moment.ends:
            self._wait_for_busy_clients()
        super()._carry_out(moment)
        if any(wait.until == ANSWERED for wait in moment.waits):
            self._requests.forget_awaited()

    def _give_requests(self, moment: Moment) -> None:
        for index in moment.requests:
            self._requests.send(index)
        for index, board in moment.repeats:
            self._requests.repeat(index, board)
        if moment.load_change:
            self._workload.switch_load(moment.load_change)
        if moment.starts or moment.requests:
            self.note_outlasted_faults(f"the step at {moment.at_s:g} s")

    def _wait_for_busy_clients(self) -> None:
        """A request belongs before the next change of faults, even if its client was busy when it came due."""

        def list_unsent() -> list[int]:
            return [index for index in self._requests.unsent if index not in self._late_requests]

        if not self._wait_until(lambda: not list_unsent(), self._workload.plan.operation_timeout_s + CLIENT_MARGIN_S):
            for index in list_unsent():
                self._late_requests.add(index)
                self._note_late(self._requests.describe(index), "its client was still busy with earlier requests")

    def _select_met_waits(self, waits: Sequence[Wait]) -> list[Wait]:
        answered = [wait for wait in waits if wait.until == ANSWERED and self._requests.are_answered()]
        return [*super()._select_met_waits(waits), *answered]
