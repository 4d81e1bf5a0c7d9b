"""The steps of a run that differ for servers."""

from __future__ import annotations

from typing import Any

from ...execution.clients import Workload
from ...execution.session import FINAL_READ_INTERVAL_S, RunSession
from ...execution.survivors import LOST_BOARDS_KEY, NO_QUORUM_KEY
from .check_final_values import find_disagreements


class ServerSession(RunSession):
    def initial_manifest(self) -> dict[str, Any]:
        return {**super().initial_manifest(), **self.plan.subject_tables}

    def raise_background_error(self) -> None:
        super().raise_background_error()
        self.testbed.check_standing()

    def run_final_reads(self, workload: Workload) -> None:
        """Reads every key from every board, until they all agree or their time is up."""
        clock, checks = self.testbed.clock, self.plan.checks
        boards = {*self.testbed.names} - {*self.manifest.get(LOST_BOARDS_KEY, ())}
        deadline_ns = clock.now_ns() + int(checks["converge_within_s"] * 1e9)
        while True:
            # This is asked first, so that the last reads begin after the deadline.
            is_last = clock.now_ns() >= deadline_ns or self.manifest.get(NO_QUORUM_KEY)
            workload.run_final_reads(timeout_s=workload.plan.operation_timeout_s, from_each_board=True)
            operations = [operation for operation in workload.operations if not operation.purpose]
            if is_last or not any(find_disagreements(operations, boards, workload.plan.consistency)):
                return
            clock.sleep(FINAL_READ_INTERVAL_S)

    def collect_final_events(self) -> None:
        """Servers report nothing that could be on its way."""
