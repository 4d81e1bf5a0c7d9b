"""The requests that show during each fault whether the cluster serves, so that its downtime has a small error.

    fault            |--------------------------|
    load        x                 x                        x
    these            x  x  x  x      x  x  x  x  x

A light load leaves long times in which nobody asks, and a downtime may hide in any of them. These clients fill those
times, one request at a time, and ask a board that the fault has spared. Must not judge.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass
from functools import partial

from ...config.faults.planned import PlannedFault
from ...history.types import FaultRecord, FaultStage
from ...protocols.operations import GOSSIP_OPERATIONS, LOCAL_READ_OPERATIONS, LOG_OPERATIONS
from .background import can_read_store
from .requests import PendingOperation, RequestLoop
from .slots import ClientSlot
from .source import RequestSource

# Each request to the log wears the flash. So the asking ends this long after a fault began, or after it was healed.
MAX_ASKING_S, MAX_AFTERMATH_S = 60.0, 10.0
STORE_OPERATIONS = (*GOSSIP_OPERATIONS, *LOCAL_READ_OPERATIONS)


@dataclass
class WatchedFault:
    """A fault during which the clients ask. avoided_boards: those that it may keep from answering."""

    avoided_boards: Collection[str]
    until_s: float
    healed_s: float | None = None


class AroundFaultClients(RequestSource):
    """The source of the campaign's `around_faults_per_s`: one client for the log, and one for the gossip store."""

    def __init__(self, loop: RequestLoop) -> None:
        super().__init__(loop)
        self._clients: list[FaultClient] = []

    def start(self, now_s: float) -> None:
        loop, plan = self._loop, self._loop.plan
        if not plan.around_faults_per_s or plan.operations:
            return
        if name := self._choose_log_operation():
            self._clients.append(FaultClient(loop, name))
        if plan.rumours_per_s and can_read_store(loop):
            self._clients.append(FaultClient(loop, "read"))

    def _choose_log_operation(self) -> str | None:
        """The built-in log decides even a `get`. Other protocols may answer reads alone, so they get a write."""
        loop = self._loop
        names = [name for name in loop.plan.mix if name not in STORE_OPERATIONS]
        if not loop.plan.operations_per_s:
            return None
        if "vote" in loop.protocols and set(names) & set(LOG_OPERATIONS):
            return "get"
        writes = (name for name in names if loop.operation_spec(name).is_write and not loop.operation_spec(name).after)
        return next(writes, None)

    def on_fault_record(self, fault: PlannedFault, record: FaultRecord) -> None:
        """May be called from any task."""
        if self._loop.plan.around_faults_per_s and record.stage in (FaultStage.PLANNED, FaultStage.HEALED):
            self._loop.task.call_soon(partial(self._tell_clients, fault, record))

    def _tell_clients(self, fault: PlannedFault, record: FaultRecord) -> None:
        avoided_boards = set(record.boards)
        if groups := record.evidence.get("parameters", fault.parameters).get("groups"):
            avoided_boards -= set(max(groups, key=len))
        for client in self._clients:
            if record.stage is FaultStage.PLANNED:
                client.begin_watching(fault.id, avoided_boards)
            else:
                client.note_heal(fault.id)


class FaultClient:
    """A client that repeats one operation whenever none of its class was served for a period, while a fault lasts."""

    def __init__(self, loop: RequestLoop, operation: str) -> None:
        self._loop = loop
        self._operation = operation
        self._is_for_store = operation in STORE_OPERATIONS
        self._period_s = 1 / loop.plan.around_faults_per_s
        self._slot: ClientSlot = loop.pool.create_slot(f"{operation} around faults", is_gossip=self._is_for_store)
        self._faults: dict[str, WatchedFault] = {}
        self._is_asking = False
        self._due_s = 0.0
        loop.end_listeners.append(self._on_operation_end)

    def begin_watching(self, fault_id: str, avoided_boards: Collection[str]) -> None:
        self._faults[fault_id] = WatchedFault(avoided_boards, self._loop.task.now_s() + MAX_ASKING_S)
        if not self._is_asking:
            self._is_asking = True
            self._ask_when_due()

    def note_heal(self, fault_id: str) -> None:
        """A downtime lasts until a request is served that came after the heal, so the asking goes on until then."""
        now_s = self._loop.task.now_s()
        if fault_id not in self._faults:  # it has outlasted MAX_ASKING_S
            self.begin_watching(fault_id, ())
        self._faults[fault_id].healed_s = now_s
        self._faults[fault_id].until_s = now_s + MAX_AFTERMATH_S

    def _on_operation_end(self, pending: PendingOperation) -> None:
        """An answer to any client's request of the same kind is as good as one to its own."""
        operation = pending.operation
        is_alike = operation.operation == self._operation
        is_alike |= operation.operation in (STORE_OPERATIONS if self._is_for_store else LOG_OPERATIONS)
        if not is_alike or operation.purpose or operation.status not in ("ok", "mismatch"):
            return
        if operation.operation == "get" and self._operation != "get":
            return
        self._due_s = self._loop.task.now_s() + self._period_s
        for fault_id, fault in list(self._faults.items()):
            if fault.healed_s is not None and fault.healed_s <= pending.sent_s:
                del self._faults[fault_id]

    def _ask_when_due(self) -> None:
        loop, now_s = self._loop, self._loop.task.now_s()
        self._faults = {fault_id: fault for fault_id, fault in self._faults.items() if fault.until_s > now_s}
        if loop.is_draining or not self._faults:
            self._is_asking = False
        elif now_s < self._due_s - loop.lead_s:
            loop.task.call_at(self._due_s - loop.lead_s, self._ask_when_due)
        else:
            send_s = max(now_s, self._due_s)
            self._due_s = send_s + self._period_s  # a refusal may come at once
            self._ask(send_s).on_done = self._ask_when_due

    def _ask(self, due_s: float) -> PendingOperation:
        loop, slot, name = self._loop, self._slot, self._operation
        spec = loop.operation_spec(name)
        context = loop.pool.describe_next_operation(slot, name, loop.plan.keys)
        key = spec.key(context)
        value = None if spec.value is None else spec.value(context, key)
        expected = None if spec.expected is None else spec.expected(context, key)

        # The boards that the fewest faults have touched come first.
        fault_counts = Counter(board for fault in self._faults.values() for board in fault.avoided_boards)
        boards = sorted(slot.random.sample(loop.boards, len(loop.boards)), key=fault_counts.__getitem__)
        if spec.stays:
            boards = [loop.boards[slot.client % len(loop.boards)]]
        timeout_s = loop.attempt_timeout_s if self._is_for_store else loop.plan.operation_timeout_s
        return loop.start_operation(slot, (name, key, value, expected), boards, timeout_s, not_before_s=due_s)
