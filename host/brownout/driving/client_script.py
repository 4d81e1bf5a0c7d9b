"""The steps of an open script that only boards with clients have: requests, and periods of random load."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from ..config.campaign.fault_spec import MAX_DURATION_S
from ..config.campaign.workload import ANY_CLIENT, LoadPeriod, PlannedOperation
from ..execution.script.client_script import ClientScriptInjector
from ..execution.script.client_steps import ClientSteps
from ..execution.script.moments import Moment
from ..history.types import Operation
from .script import LEAD_S, STEP_S, OpenScript

OWN_CLIENT = 1  # it sends all requests of a test that waits for each answer


class OpenClientSteps(OpenScript, ClientSteps):
    """Requests and periods of load are known by their index in `operations` and in `loads`."""

    def open(self) -> None:
        super().open()
        self.operations: list[PlannedOperation] = []
        self._requests.operations = self.operations
        self._last_own_index: int | None = None  # of the last request of OWN_CLIENT
        self._can_join_last_step = False
        self._last_sent: list[int] = []  # the requests of the last step
        self._sent_before_faults: set[int] = set()
        self.loads: list[LoadPeriod] = []
        self.open_loads: list[int] = []

    def sleep(self, seconds: float) -> None:
        self._can_join_last_step = False
        super().sleep(seconds)

    def take_step(self, moment: Moment) -> None:
        if moment.starts and moment.at_s == self._last_step_s:
            self._sent_before_faults.update(self._last_sent)
        super().take_step(moment)
        self._can_join_last_step = bool(moment.requests)
        self._last_sent = list(moment.requests)

    def find_next_fault_s(self) -> float:
        """A fault right after requests has to meet them in flight, so it begins within this very millisecond."""
        if all(map(self.find_ended, self._last_sent)):
            return self.find_next_step_s()
        now_ms = math.ceil((self.campaign_clock.elapsed_s() - LEAD_S) * 1000)
        return max(self._last_step_s, now_ms / 1000)

    # Requests.

    def place_next_request(self) -> dict[str, Any]:
        """Its `at_s` and `client`. Requests that follow each other without any wait leave at the same instant."""
        joins = self._can_join_last_step and self.campaign_clock.elapsed_s() < self._last_step_s + STEP_S
        is_own_client_free = self._last_own_index is None or self.find_ended(self._last_own_index) is not None
        return {
            "at_s": self._last_step_s if joins else self.find_next_step_s(),
            "client": OWN_CLIENT if is_own_client_free else ANY_CLIENT,
        }

    def send(self, entry: PlannedOperation) -> None:
        index = len(self.operations)
        self.operations.append(entry)
        if entry.client == OWN_CLIENT:
            self._last_own_index = index
        moment = Moment(entry.at_s, requests=[index])
        if entry.at_s == self._last_step_s:  # it is a part of that step, for which the clock has stopped already
            self._give_requests(moment)
            self._last_sent.append(index)
            self.script_record["steps"] += 1
        else:
            self.take_step(moment)

    def list_operations(self) -> tuple[PlannedOperation, ...]:
        """The requests so far, as a campaign has to have them to take the same steps."""
        return tuple(
            replace(entry, before_faults=index in self._sent_before_faults)
            for index, entry in enumerate(self.operations)
        )

    def find_ended(self, index: int) -> Operation | None:
        """That request, once it has an answer or has timed out."""
        return self._requests.find_ended(index)

    def wait_for_answer(self, index: int) -> None:
        while self.find_ended(index) is None and not self.no_new_faults.is_set():
            self.sleep(STEP_S)

    # The random load.

    def begin_load(self) -> None:
        at_s = self.find_next_step_s()
        self.open_loads.append(len(self.loads))
        self.loads.append(LoadPeriod(at_s, MAX_DURATION_S))  # an interrupted script does not end it
        self.take_step(Moment(at_s, load_change=1))

    def end_loads(self, indexes: Sequence[int]) -> None:
        """Ends those of them that are open. If no other remains, it waits for the last requests of the load."""
        ending = [index for index in indexes if index in self.open_loads]
        if not ending:
            return
        at_s = self.find_next_step_s()
        for index in ending:
            self.open_loads.remove(index)
            self.loads[index] = replace(self.loads[index], for_s=round(at_s - self.loads[index].at_s, 3))
        self.take_step(Moment(at_s, load_change=-len(ending)))
        self.sleep(STEP_S)  # so that the clients have noticed the end
        while not self.open_loads and self._is_load_under_way() and not self.no_new_faults.is_set():
            self.sleep(STEP_S)

    def _is_load_under_way(self) -> bool:
        return self._workload.loop.pending_count > self._requests.count_pending()


class OpenClientScript(OpenClientSteps, ClientScriptInjector):
    """The open script of boards that run protocols or a program."""
