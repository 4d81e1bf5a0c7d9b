"""The probes: requests that show around each fault whether the cluster serves, so that its downtime has a small error.

    fault            |--------------------------|- aftermath -|
    load        x                 x                        x
    probes           x  x  x  x      x  x  x  x  x  x  x      x

A light load leaves long times in which nobody asks, and a downtime may hide in any of them. The probes fill those
times. They keep their rate while earlier ones are unanswered, since a board may have dropped those. A request of the
load that is not served starts them too, so that an outage without a fault is measured as well. And a single probe ends
each pause that is unusually long for the load, since a stall's deadline begins only with a request.

Where a fault acts and where it ends, the probes are dense (fault_edges.py, onset_pace.py). Must not judge.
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
from .fault_edges import EdgeName, FaultEdges, describe_as_applied, find_avoided_boards
from .onset_pace import MAX_ASKING_S, Edge, OnsetPace
from .onset_writes import OnsetWrites
from .requests import PendingOperation, RequestLoop
from .slots import ClientSlot
from .source import RequestSource

MAX_OPEN_PROBES, MAX_OPEN_DENSE_PROBES = 64, 128
# The log keeps the requests that wait, and answers them when it is back. So after this many at one edge of a fault, the
# probes go on at their sparse rate, or with this period if the campaign has none.
MAX_DENSE_WAITING_AT_LOG, SPARSE_PERIOD_S = 6, 0.2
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


def choose_probes(loop: RequestLoop) -> dict[str, Collection[str]]:
    """Each operation with which to probe -> those whose answers show the same.

    On the built-in log, a `get` needs a quorum and waits for any write that is held up, but wears no flash; see
    onset_writes.py. Other protocols may answer reads alone, so they get a write, as does a load without reads.
    """
    probes: dict[str, Collection[str]] = {}
    specs = {name: loop.operation_spec(name) for name in loop.plan.mix if not loop.operation_spec(name).after}
    writes = [name for name, spec in specs.items() if spec.is_write and name not in STORE_OPERATIONS]
    if "vote" in loop.protocols and specs.keys() & LOG_OPERATIONS:
        probes[next(name for name in ("get", "put", "cas") if name in specs)] = LOG_OPERATIONS
    elif writes and not loop.groups:
        probes[writes[0]] = ("put", "cas", writes[0])
    for group in loop.groups:
        names = [name for name in group["operations"] if name in specs]
        # Of operations that do not say what they need, a read may need less than a write.
        names = names if group["needs"] else [name for name in names if name in writes] or names
        if names:
            probes[min(names, key=lambda name: (name not in writes, specs[name].is_read))] = names
    return probes


class AroundFaultClients(RequestSource):
    """The source of `around_faults_per_s` and `onset_per_s`: one client for each class of operations.

    The classes are the log, each group of a user's operations, and the gossip store, which gets dense probes only if
    it is alone.
    """

    def __init__(self, loop: RequestLoop) -> None:
        super().__init__(loop)
        self._clients: list[FaultClient] = []
        self._edges = FaultEdges(loop, self._ask_densely)

    def start(self, now_s: float) -> None:
        loop, plan = self._loop, self._loop.plan
        if not (plan.around_faults_per_s or plan.onset_per_s) or plan.operations:
            return
        probes = choose_probes(loop) if plan.operations_per_s else {}
        for name, alike_names in probes.items():
            self._clients.append(FaultClient(loop, name, alike_names, plan.onset_per_s / len(probes)))
            if plan.around_faults_per_s and not plan.full_s:  # after that, the pauses are part of the test
                self._clients[-1].end_pauses(max(MIN_PAUSE_S, 1 / plan.operations_per_s))
        if plan.rumours_per_s and can_read_store(loop) and (plan.around_faults_per_s or not self._clients):
            self._clients.append(
                FaultClient(loop, "read", STORE_OPERATIONS, 0.0 if self._clients else plan.onset_per_s)
            )

    def on_fault_record(self, fault: PlannedFault, record: FaultRecord) -> None:
        """May be called from any task."""
        if self._loop.plan.around_faults_per_s and record.stage in (FaultStage.PLANNED, FaultStage.HEALED):
            self._loop.task.call_soon(partial(self._tell_clients, fault, record))
        if self._loop.plan.onset_per_s:
            self._loop.task.call_soon(partial(self._edges.follow_record, fault, record))

    def on_fault_coming(self, fault: PlannedFault, due_in_s: float) -> None:
        """May be called from any task."""
        due_s = self._loop.task.now_s() + due_in_s
        self._loop.task.call_soon(partial(self._edges.expect_fault, fault, due_s))

    def _tell_clients(self, fault: PlannedFault, record: FaultRecord) -> None:
        avoided_boards = find_avoided_boards(describe_as_applied(fault, record))
        for client in self._clients:
            if record.stage is FaultStage.PLANNED:
                client.watch(fault.id, avoided_boards)
            else:
                client.watch(fault.id, (), enough_after_s=AFTERMATH_S)

    def _ask_densely(self, name: EdgeName, edge: Edge) -> None:
        for client in self._clients:
            client.ask_densely(name, edge)


class FaultClient:
    """Repeats one operation whenever a period has passed without a probe, and without a request that was served.

    alike_names: the operations whose answers are as good as one to a probe.
    onset_per_s: its greatest rate at the edges of faults; 0 if it asks no more often there.
    """

    def __init__(self, loop: RequestLoop, operation: str, alike_names: Collection[str], onset_per_s: float) -> None:
        self._loop = loop
        self._operation, self._alike_names = operation, alike_names
        self._is_for_store = alike_names == STORE_OPERATIONS
        self._is_for_log = alike_names == LOG_OPERATIONS
        self._is_around_faults = bool(loop.plan.around_faults_per_s)  # otherwise it asks only at their edges
        self._sparse_period_s = 1 / loop.plan.around_faults_per_s if self._is_around_faults else SPARSE_PERIOD_S
        self._pace = OnsetPace(onset_per_s, loop.pool.seed) if onset_per_s else None
        self._writes = OnsetWrites(loop) if self._is_for_log else None
        self._unanswered_count = 0  # of the probes since the last answer, or the last news of an edge
        self._slots: list[ClientSlot] = []
        # The log remembers only a few clients. It needs no more than these, whose second tries then keep up the rate.
        self._max_slots = MAX_OPEN_PROBES + (MAX_OPEN_DENSE_PROBES if onset_per_s else 0)
        if self._is_for_log:
            self._max_slots = math.ceil(loop.attempt_timeout_s / self._sparse_period_s)
            self._max_slots += 2 * MAX_DENSE_WAITING_AT_LOG if onset_per_s else 0
        self._faults: dict[str, WatchedFault] = {}
        self._is_asking = False
        self._due_s = 0.0
        self._timer_number = 0  # of the one call of `_ask_when_due` that is to come
        self._served_s = loop.task.now_s()  # when the last request was served, or the load began
        self._patience_s = MIN_PATIENCE_S
        self._has_watched_unserved = False  # since then
        self._boards = self._add_slot().random.sample(loop.boards, len(loop.boards))  # in the order of their turns
        self._last_probe: PendingOperation | None = None
        self._serving_board: str | None = None  # the last one that has served
        self._has_asked_all = False  # since the last request was served, or a fault began or ended
        loop.start_listeners.append(self._on_operation_start)
        loop.end_listeners.append(self._on_operation_end)

    def watch(self, fault_id: str, avoided_boards: Collection[str], enough_after_s: float = math.inf) -> None:
        now_s = self._loop.task.now_s()
        self._faults[fault_id] = WatchedFault(avoided_boards, now_s + MAX_ASKING_S, now_s + enough_after_s)
        self._has_asked_all = False
        if not self._is_asking:
            self._is_asking = True
            self._ask_when_due(self._timer_number)

    def ask_densely(self, name: EdgeName, edge: Edge) -> None:
        """Takes the news of an edge."""
        pace, now_s = self._pace, self._loop.task.now_s()
        if pace is None:
            return
        was_dense = pace.is_dense(now_s)
        pace.note_edge(name, edge)
        if self._writes is not None:
            self._writes.note_edge(name, edge)
        if not pace.is_dense(now_s):
            return
        self._unanswered_count = 0

        # Probes that are dense already keep their phase.
        earliest_s = now_s + self._loop.lead_s
        if not was_dense or self._due_s > earliest_s + pace.find_period_s(now_s):
            self._move_next_probe(earliest_s + pace.draw_phase_s(now_s))

    def _move_next_probe(self, due_s: float) -> None:
        self._due_s, self._is_asking = due_s, True
        self._timer_number += 1
        self._loop.task.call_at(due_s - self._loop.lead_s, partial(self._ask_when_due, self._timer_number))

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
        return not pending.operation.purpose and pending.operation.operation in self._alike_names

    def _on_operation_start(self, pending: PendingOperation) -> None:
        if not self._is_asking and self._is_alike(pending):
            watch = partial(self._watch_if_unserved, pending)
            self._loop.task.call_at(pending.sent_s + self._patience_s, watch, pending)

    def _watch_if_unserved(self, pending: PendingOperation) -> None:
        if self._served_s < pending.sent_s:
            self._watch_unserved()

    def _watch_unserved(self) -> None:
        if self._is_around_faults and not self._has_watched_unserved:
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
        self._unanswered_count = 0
        if self._pace is not None:
            self._pace.note_answer(pending.sent_s, self._served_s)
            # The probes have thinned out during an outage, and another may follow it.
            if self._is_dense() and self._due_s > self._served_s + self._loop.lead_s + self._find_period_s():
                self._move_next_probe(self._served_s + self._loop.lead_s)
        self._due_s = max(self._due_s, pending.sent_s + self._find_period_s())
        if len(pending.operation.tried) == 1:
            self._patience_s = max(MIN_PATIENCE_S, PATIENCE_IN_LATENCIES * (self._served_s - pending.sent_s))
        self._faults = {name: fault for name, fault in self._faults.items() if pending.sent_s < fault.enough_from_s}

        # The board that has served is asked next, since it may be the only one that does.
        self._boards.sort(key=lambda board: board != pending.operation.answered)
        self._serving_board = pending.operation.answered

    # Asking.

    def _is_dense(self) -> bool:
        return self._pace is not None and self._pace.is_dense(self._loop.task.now_s())

    def _find_period_s(self) -> float:
        if self._pace is None or not self._is_dense():
            return self._sparse_period_s
        dense_period_s = self._pace.find_period_s(self._loop.task.now_s())
        if self._is_for_log and self._unanswered_count >= MAX_DENSE_WAITING_AT_LOG:
            dense_period_s = max(dense_period_s, self._sparse_period_s)
        return min(dense_period_s, self._sparse_period_s) if self._is_around_faults else dense_period_s

    def _ask_when_due(self, timer_number: int) -> None:
        if timer_number != self._timer_number:
            return
        loop, now_s = self._loop, self._loop.task.now_s()
        self._faults = {fault_id: fault for fault_id, fault in self._faults.items() if fault.until_s > now_s}
        if loop.is_draining or not (self._faults or self._is_dense()):
            self._is_asking = False
            return
        if now_s >= self._due_s - loop.lead_s:
            send_s = max(now_s, self._due_s)
            self._unanswered_count += 1
            self._due_s = send_s + self._find_period_s()
            if not loop.should_pause():
                self._ask_boards(send_s)
        loop.task.call_at(self._due_s - loop.lead_s, partial(self._ask_when_due, timer_number))

    def _ask_boards(self, send_s: float) -> None:
        """Asks one board. If the last probe was not served, it may ask all, since only that shows that none serves."""
        last, spec = self._last_probe, self._loop.operation_spec(self._operation)
        is_unserved = last is not None and self._served_s < last.sent_s and not last.is_held
        was_refused = last is not None and last.operation.status == "refused"

        # The boards that the fewest faults have touched come first.
        self._boards += [board for board in self._loop.boards if board not in self._boards]
        fault_counts = Counter(board for fault in self._faults.values() for board in fault.avoided_boards)
        if self._pace is not None and self._is_dense():
            fault_counts.update(self._pace.iter_avoided_boards())
            # Each probe that goes to the wrong board widens the error. One that serves in spite of the fault is right.
            if self._serving_board and self._pace.has_served_since_edges and not is_unserved:
                fault_counts[self._serving_board] = -1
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
        self._slots[-1].is_probe = self._pace is not None
        return self._slots[-1]

    def _ask(self, slot: ClientSlot, boards: list[str], due_s: float) -> PendingOperation:
        loop, name = self._loop, (self._writes and self._writes.choose_write(due_s)) or self._operation
        request_fields = loop.generate_request(slot, name)
        if loop.operation_spec(name).stays:
            boards = [loop.boards[slot.client % len(loop.boards)]]
        timeout_s = loop.attempt_timeout_s if self._is_for_store else loop.plan.operation_timeout_s
        return loop.start_operation(slot, request_fields, boards, timeout_s, not_before_s=due_s)
