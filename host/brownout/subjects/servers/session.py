"""The steps of a run that differ for servers."""

from __future__ import annotations

from typing import Any

from ...execution.clients import Workload
from ...execution.session import FINAL_READ_INTERVAL_S, RunSession
from ...execution.survivors import LOST_BOARDS_KEY, NO_QUORUM_KEY
from .campaign import WEAK_LEVELS
from .catch_up import MarkerAgreement
from .check_final_values import find_disagreements, select_operations
from .load import ServerWitnesses
from .manifest_keys import SHARES_WRITES_KEY
from .subject import CUT_KINDS
from .testbed import ServerTestbed


class ServerSession(RunSession):
    testbed: ServerTestbed
    _witnesses: ServerWitnesses

    def initial_manifest(self) -> dict[str, Any]:
        return {**super().initial_manifest(), **self.plan.subject_tables}

    def create_workload(self) -> Workload:
        workload = super().create_workload()
        is_linearizable = not workload.plan.model and workload.plan.consistency not in WEAK_LEVELS
        keeps_keys = is_linearizable and any(fault.kind in CUT_KINDS for fault in self.plan.faults)
        has_marker = self.testbed.server.has_marker
        self._witnesses = ServerWitnesses(workload.loop, has_marker=has_marker, keeps_keys=keeps_keys)
        workload.sources.append(self._witnesses)
        workload.may_leave_to_leader = self._may_leave_to_leader
        return workload

    def watch_agreement(self) -> MarkerAgreement:
        agreement = MarkerAgreement(self.testbed.now_ns)
        self.workload.loop.end_listeners.append(lambda pending: agreement.markers.add(pending.operation))
        return agreement

    def _may_leave_to_leader(self, operation: str) -> bool:
        """Only a write, and only if some boards refused writes from the start (readiness.py)."""
        return self.workload.loop.operation_spec(operation).is_write and not self.manifest[SHARES_WRITES_KEY]

    def raise_background_error(self) -> None:
        super().raise_background_error()
        self.testbed.check_standing()

    def run_final_reads(self, workload: Workload) -> None:
        """Reads every key from every board, until they all agree or their time is up."""
        if workload.plan.model:
            super().run_final_reads(workload)
            return
        clock, limit_s = self.testbed.clock, self.plan.checks["converge_within_s"]
        if workload.plan.consistency in WEAK_LEVELS and not workload.plan.operations:
            self._witnesses.write_through_each_board(limit_s)
        if self._witnesses.keeps_keys:
            self._witnesses.read_kept_keys()
        boards = {*self.testbed.names} - {*self.manifest.get(LOST_BOARDS_KEY, ())}
        deadline_ns = clock.now_ns() + int(limit_s * 1e9)
        while True:
            # This is asked first, so that the last reads begin after the deadline.
            is_last = clock.now_ns() >= deadline_ns or self.manifest.get(NO_QUORUM_KEY)
            workload.run_final_reads(timeout_s=workload.plan.operation_timeout_s, from_each_board=True)
            operations = select_operations(workload.operations)
            if is_last or not any(find_disagreements(operations, boards, workload.plan.consistency)):
                return
            clock.sleep(FINAL_READ_INTERVAL_S)

    def collect_final_events(self) -> None:
        """Servers report nothing that could be on its way."""

    def finish_record(self, *, finished: bool, reason: str | None = None) -> None:
        if self.testbed.leftovers:  # so that `brownout heal` looks at this run
            self.manifest.setdefault("unhealed", self.testbed.leftovers)
        super().finish_record(finished=finished, reason=reason)
