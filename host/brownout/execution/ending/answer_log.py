"""Notes what the clients' answers have shown so far, for the waits at the end of a run. Must not wait or judge."""

from __future__ import annotations

from ...config.campaign.planner import Plan
from ...config.campaign.workload import WorkloadPlan
from ...consistency.protocols.model import list_answering_boards
from ...history.types import Operation, Outcome
from ...protocols.operations import GOSSIP_OPERATIONS
from ...protocols.registry import operation_definition
from ..closing_requests import choose_closing_keys


class AnswerLog:
    """The signs of progress among the operations that have ended."""

    def __init__(self) -> None:
        self.ok_count = 0  # operations that were answered with ok
        self.last_served_ns = -1  # when the latest operation began that has shown progress
        self.answering_boards: set[str] = set()
        self.last_gossip_writes: dict[str, Operation] = {}  # board -> its last successful gossip operation
        self._awaited_writes: set[str] = set()  # if there are any, only these operations show progress
        self._serves_only_gossip = False

    def expect(self, plan: Plan, *, has_examination: bool) -> None:
        """Decides from the plan which operations show progress. Without an examination, it takes a write."""
        script = plan.workload.get("operations", ())
        self._serves_only_gossip = all(entry["operation"] in GOSSIP_OPERATIONS for entry in script)
        self._awaited_writes = set()
        if not has_examination and (plan.workload.get("until_served") or not script):
            load = WorkloadPlan.from_json(plan.workload)
            names = choose_closing_keys(load) if load.operations else load.mix
            self._awaited_writes = {name for name in names if operation_definition(name).is_write}

    def add(self, operation: Operation) -> None:
        is_gossip = operation.operation in GOSSIP_OPERATIONS
        is_awaited = not self._awaited_writes or operation.operation in self._awaited_writes
        if is_awaited and not operation.purpose:
            self.ok_count += operation.outcome is Outcome.OK
            needs_cluster = not is_gossip or self._serves_only_gossip
            if needs_cluster and operation.status in ("ok", "mismatch"):
                self.last_served_ns = max(self.last_served_ns, operation.invoked_ns)
        if is_gossip and operation.outcome is Outcome.OK:
            self.last_gossip_writes[operation.board] = operation
        self.answering_boards.update(list_answering_boards(operation))
