"""The probes: requests that show around each fault whether the cluster serves, so that its downtime has a small error.

    fault            |--------------------------|- aftermath -|
    load        x                 x                        x
    probes           x  x  x  x      x  x  x  x  x  x  x      x

A light load leaves long times in which nobody asks, and a downtime may hide in any of them. The probes fill those
times. They keep their rate while earlier ones are unanswered, since a board may have dropped those. A request of the
load that is not served starts them too, so that an outage without a fault is measured as well. And a single probe ends
each pause that is unusually long for the load, since a stall's deadline begins only with a request. Must not judge.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection
from dataclasses import dataclass
from functools import partial

from ...config.campaign.workload import AFTERMATH_S
from ...config.faults.planned import PlannedFault
from ...history.types import FaultRecord, FaultStage
from ...protocols.operations import GOSSIP_OPERATIONS, LOCAL_READ_OPERATIONS, LOG_OPERATIONS
from .background import can_read_store
from .requests import PendingOperation, RequestLoop
from .slots import ClientSlot
from .source import RequestSource

# Each request to the log wears the flash. So the asking ends this long after a fault began, or after it was healed.
MAX_ASKING_S = 60.0
MAX_OPEN_PROBES = 64
MAX_BOARDS_AT_ONCE = 7
# A request of the load starts the probes once it has waited this long, and this many times as long as the last one.
MIN_PATIENCE_S, PATIENCE_IN_LATENCIES = 0.3, 4
MIN_PAUSE_S = 1.0
UNSERVED = ""  # in place of a fault's id
STORE_OPERATIONS = (*GOSSIP_OPERATIONS, *LOCAL_READ_OPERATIONS)


@dataclass
class WatchedFault:
    """A fault around which the clients ask. avoided_boards: those that it may keep from answering.

    The asking ends at `until_s`, or once a request is served that was sent at `enough_from_s` or later.
    """

    avoided_boards: Collection[str]
    until_s: float
    enough_from_s: float = math.inf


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
            if not plan.full_s:  # after that, the pauses are part of the test
                self._clients[-1].end_pauses(max(MIN_PAUSE_S, 1 / plan.operations_per_s))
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
                client.watch(fault.id, avoided_boards)
            else:
                client.watch(fault.id, (), enough_after_s=AFTERMATH_S)


class FaultClient:
    """Repeats one operation whenever a period has passed without a probe, and without a request that was served."""

    def __init__(self, loop: RequestLoop, operation: str) -> None:
        self._loop = loop
        self._operation = operation
        self._is_for_store = operation in STORE_OPERATIONS
        self._is_for_log = operation == "get"
        self._period_s = 1 / loop.plan.around_faults_per_s
        self._slots: list[ClientSlot] = []
        # The log remembers only a few clients. It needs no more than these, whose second tries then keep up the rate.
        self._max_slots = math.ceil(loop.attempt_timeout_s / self._period_s) if self._is_for_log else MAX_OPEN_PROBES
        self._faults: dict[str, WatchedFault] = {}
        self._is_asking = False
        self._due_s = 0.0
        self._served_s = loop.task.now_s()  # when the last request was served, or the load began
        self._patience_s = MIN_PATIENCE_S
        self._has_watched_unserved = False  # since then
        self._boards = self._add_slot().random.sample(loop.boards, len(loop.boards))  # in the order of their turns
        self._last_probe: PendingOperation | None = None
        self._has_asked_all = False  # since the last request was served, or a fault began or ended
        loop.start_listeners.append(self._on_operation_start)
        loop.end_listeners.append(self._on_operation_end)

    def watch(self, fault_id: str, avoided_boards: Collection[str], enough_after_s: float = math.inf) -> None:
        now_s = self._loop.task.now_s()
        self._faults[fault_id] = WatchedFault(avoided_boards, now_s + MAX_ASKING_S, now_s + enough_after_s)
        self._has_asked_all = False
        if not self._is_asking:
            self._is_asking = True
            self._ask_when_due()

    def end_pauses(self, max_pause_s: float) -> None:
        """From now on, asks whenever nothing was served for that long."""
        loop, now_s = self._loop, self._loop.task.now_s()
        due_s = self._served_s + max_pause_s
        if loop.is_draining:
            return
        if now_s >= due_s:
            self._watch_unserved()
            due_s = now_s + max_pause_s
        loop.task.call_at(due_s, partial(self.end_pauses, max_pause_s))

    # What the requests of all clients show.

    def _is_alike(self, pending: PendingOperation) -> bool:
        """Whether an answer to that request is as good as one to a probe."""
        name = pending.operation.operation
        if pending.operation.purpose or (name == "get" and not self._is_for_log):
            return False
        return name == self._operation or name in (STORE_OPERATIONS if self._is_for_store else LOG_OPERATIONS)

    def _on_operation_start(self, pending: PendingOperation) -> None:
        if not self._is_asking and self._is_alike(pending):
            watch = partial(self._watch_if_unserved, pending)
            self._loop.task.call_at(pending.sent_s + self._patience_s, watch, pending)

    def _watch_if_unserved(self, pending: PendingOperation) -> None:
        if self._served_s < pending.sent_s:
            self._watch_unserved()

    def _watch_unserved(self) -> None:
        if not self._has_watched_unserved:
            self._has_watched_unserved = True
            self.watch(UNSERVED, (), enough_after_s=0.0)

    def _on_operation_end(self, pending: PendingOperation) -> None:
        if not self._is_alike(pending):
            return
        if pending.operation.status not in ("ok", "mismatch"):
            self._watch_if_unserved(pending)
            return
        self._served_s = self._loop.task.now_s()
        self._has_asked_all = self._has_watched_unserved = False
        self._due_s = max(self._due_s, pending.sent_s + self._period_s)
        if len(pending.operation.tried) == 1:
            self._patience_s = max(MIN_PATIENCE_S, PATIENCE_IN_LATENCIES * (self._served_s - pending.sent_s))
        self._faults = {name: fault for name, fault in self._faults.items() if pending.sent_s < fault.enough_from_s}

        # The board that has served is asked next, since it may be the only one that does.
        self._boards.sort(key=lambda board: board != pending.operation.answered)

    # Asking.

    def _ask_when_due(self) -> None:
        loop, now_s = self._loop, self._loop.task.now_s()
        self._faults = {fault_id: fault for fault_id, fault in self._faults.items() if fault.until_s > now_s}
        if loop.is_draining or not self._faults:
            self._is_asking = False
            return
        if now_s >= self._due_s - loop.lead_s:
            send_s = max(now_s, self._due_s)
            self._due_s = send_s + self._period_s
            if not loop.should_pause():
                self._ask_boards(send_s)
        loop.task.call_at(self._due_s - loop.lead_s, self._ask_when_due)

    def _ask_boards(self, send_s: float) -> None:
        """Asks one board. If the last probe was not served, it may ask all, since only that shows that none serves."""
        last, spec = self._last_probe, self._loop.operation_spec(self._operation)
        is_unserved = last is not None and self._served_s < last.sent_s and not last.is_held
        was_refused = last is not None and last.operation.status == "refused"

        # The boards that the fewest faults have touched come first.
        self._boards += [board for board in self._loop.boards if board not in self._boards]
        fault_counts = Counter(board for fault in self._faults.values() for board in fault.avoided_boards)
        boards = sorted(filter(self._loop.boards.__contains__, self._boards), key=fault_counts.__getitem__)

        # Any board of the log speaks for all. Elsewhere all are asked once, and again while that costs only refusals.
        asks_all = is_unserved and (was_refused or not self._has_asked_all) and not (self._is_for_log or spec.stays)
        self._has_asked_all |= asks_all
        for index, board in enumerate(boards[: MAX_BOARDS_AT_ONCE if asks_all else 1]):
            if (slot := self._find_idle_slot()) is not None:
                self._last_probe = self._ask(slot, [*boards[index:], *boards[:index]], send_s)
                self._boards.remove(board)
                self._boards.append(board)

    def _find_idle_slot(self) -> ClientSlot | None:
        idle_slot = next((slot for slot in self._slots if not slot.is_busy), None)
        return idle_slot or (self._add_slot() if len(self._slots) < self._max_slots else None)

    def _add_slot(self) -> ClientSlot:
        name = f"{self._operation} around faults {len(self._slots)}"
        self._slots.append(self._loop.pool.create_slot(name, is_gossip=self._is_for_store))
        return self._slots[-1]

    def _ask(self, slot: ClientSlot, boards: list[str], due_s: float) -> PendingOperation:
        loop, name = self._loop, self._operation
        spec = loop.operation_spec(name)
        context = loop.pool.describe_next_operation(slot, name, loop.plan.keys)
        key = spec.key(context)
        value = None if spec.value is None else spec.value(context, key)
        expected = None if spec.expected is None else spec.expected(context, key)
        if spec.stays:
            boards = [loop.boards[slot.client % len(loop.boards)]]
        timeout_s = loop.attempt_timeout_s if self._is_for_store else loop.plan.operation_timeout_s
        return loop.start_operation(slot, (name, key, value, expected), boards, timeout_s, not_before_s=due_s)
