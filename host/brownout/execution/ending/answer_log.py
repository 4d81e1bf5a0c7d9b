"""Notes what the clients' answers have shown so far, for the waits at the end of a run. Must not wait or judge."""

from __future__ import annotations

from collections.abc import Container

from ...config.campaign.planner import Plan
from ...config.campaign.workload import WorkloadPlan
from ...consistency.protocols.model import list_answering_boards
from ...history.shared_service import SharedService, list_busy_boards
from ...history.types import Operation, Outcome
from ...protocols.operations import GOSSIP_OPERATIONS
from ...protocols.registry import operation_definition
from ..closing_requests import choose_closing_keys


class AnswerLog:
    """The signs of progress among the operations that have ended."""

    def __init__(self) -> None:
        self.request_count = 0
        self.ok_count = 0  # operations that were answered with ok
        self.last_served_ns = -1  # when the latest operation began that has shown progress
        self.answering_boards: set[str] = set()
        self.last_gossip_writes: dict[str, Operation] = {}  # board -> its last successful gossip operation
        self._services: dict[str, SharedService] = {}  # by operation
        # By operation and board: when the request began that the board answered last, if its answer was `busy`.
        self._refusals_ns: dict[tuple[str, str], int] = {}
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
        self.request_count += 1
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
        self._note_service(operation)

    def _note_service(self, request: Operation) -> None:
        name = request.operation
        self._services[name] = self._services.get(name, SharedService()).after(request)
        self._refusals_ns.pop((name, request.answered or ""), None)
        for board in list_busy_boards(request):
            self._refusals_ns[name, board] = request.invoked_ns

    def list_busy_servers(self, names: Container[str]) -> dict[str, int]:
        """The boards whose last answer was `busy`, for one of these operations that they have served beside others.

        Each comes with the time of that request. May be called from any task.
        """
        return {
            board: invoked_ns
            for (name, board), invoked_ns in self._refusals_ns.copy().items()
            if name in names and self._services[name].is_shared and board in self._services[name].servers
        }
