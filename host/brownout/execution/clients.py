"""The clients of a run. They send operations to the boards, and record them. Must not judge anything.

One loop carries all requests:

    load/requests.py     one request from its start to its end
    load/task.py         the task in which all of this happens
    load/slots.py        the clients' ids
    load/wire.py         the formats of requests and replies

Separate objects decide what is asked, and know only the loop:

    load/random_mix.py   operations that the seed draws
    load/scripted.py     operations that a campaign lists
    load/background.py   gossip writes, and keys that are left alone
    load/around_faults.py
                         requests during and after faults, which narrow down their downtime; load/fault_edges.py
                         and load/onset_pace.py say when they are dense
    load/unserved.py     requests for the operations that were not served since the last fault
    load/earlier.py      the reads with which a resumed run begins
    load/closing.py      the final reads, and the requests of the closing examination
"""

from __future__ import annotations

import itertools
import random
from collections.abc import Callable, Iterable, Mapping, Sequence

from brownout_node.core import schema

from ..config.campaign.workload import PlannedOperation, WorkloadPlan
from ..consistency.protocols.steps import Step
from ..hardware.transport.mqtt import Connector
from ..history.types import Operation
from ..protocols.operations import OperationContext
from ..protocols.registry import DEFAULT_PROTOCOLS
from ..util.clock import Clock, Inbox, WallClock
from .load.around_faults import AroundFaultClients
from .load.background import KeptKeyClients, RumourClients
from .load.closing import ClosingClients
from .load.earlier import EarlierKeyReader
from .load.random_mix import RandomClients
from .load.requests import ATTEMPT_TIMEOUT_S, FINAL_READ_TIMEOUT_S, OperationListener, PendingOperation, RequestLoop
from .load.scripted import ScriptedClients
from .load.slots import ClientPool, ClientSlot
from .load.source import RequestSource
from .load.unserved import UnservedOperations
from .load.wire import WireFormat
from .request_gate import RequestGate


class Workload:
    """All clients of one run, as its session starts and stops them.

    boards: the boards that clients may ask.
    now_ns: returns the time since the run began.
    on_invoke, on_complete: called in the clients' task with each operation, before it is sent and when it ends.
    gate: says when a recorded request may be sent. Without it, that is at once.
    sources: a subject may add its own before `start`.
    """

    def __init__(
        self,
        plan: WorkloadPlan,
        topic_prefix: str,
        cluster: int,
        boards: Sequence[str],
        seed: int,
        *,
        clock: Clock | None = None,
        now_ns: Callable[[], int] | None = None,
        first_client: int = schema.FIRST_CLIENT,
        on_invoke: OperationListener | None = None,
        on_complete: OperationListener | None = None,
        attempt_timeout_s: float = ATTEMPT_TIMEOUT_S,
        protocols: Sequence[str] = DEFAULT_PROTOCOLS,
        names_by_number: Mapping[int, str] | None = None,
        wire_format: type[WireFormat] = WireFormat,
        gate: RequestGate | None = None,
    ) -> None:
        self._clock = clock or WallClock()
        self.topic_prefix = topic_prefix
        self._now_ns = now_ns or self._clock.now_ns
        loop = self.loop = RequestLoop(
            plan,
            protocols,
            boards,
            topic_prefix=topic_prefix,
            wire=wire_format(cluster, tuple(protocols), names_by_number or {}),
            pool=ClientPool(plan, seed, first_client),
            clock=self._clock,
            now_ns=self._now_ns,
            attempt_timeout_s=attempt_timeout_s,
            gate=gate,
        )
        loop.on_invoke, loop.on_complete = on_invoke, on_complete
        self.operations = loop.operations
        self.scripted = ScriptedClients(loop)
        self.around_faults = AroundFaultClients(loop)
        self.unserved = UnservedOperations(loop)
        self._closing = ClosingClients(loop)
        self.sources: list[RequestSource] = [
            self.scripted,
            RandomClients(loop),
            RumourClients(loop),
            KeptKeyClients(loop),
            self.around_faults,
            self.unserved,
        ]
        self.final_read_purpose = ""
        # Whether it is enough for the closing examination that one board serves this kind of operation.
        self.may_leave_to_leader: Callable[[str], bool] = lambda _operation: True
        # A subject may replace these before `start`: the way to its boards, and what clients do before the load.
        self.own_connector: Connector | None = None
        self.prepare_load: Callable[[Callable[[], None]], None] = lambda start_load: start_load()
        self._earlier_keys = EarlierKeyReader(loop)
        self._first_s = 0.0  # where on the campaign's clock the load begins
        self._has_load = True
        self._open_period_count: int | None = None  # of a script's periods of load; None before the first

    @property
    def plan(self) -> WorkloadPlan:
        """An adversary replaces it once it has written its script."""
        return self.loop.plan

    @plan.setter
    def plan(self, plan: WorkloadPlan) -> None:
        self.loop.plan = plan

    def now_ns(self) -> int:
        return self._now_ns()

    def recall(self, operations: Iterable[Operation]) -> None:
        """Takes the next of the operations from before a break."""
        for operation in operations:
            self.operations.append(operation)
            self.loop.pool.recall(operation)
            self._earlier_keys.recall(operation)
            for source in self.sources:
                source.recall(operation)

    def continue_at(self, first_s: float, *, has_load: bool) -> None:
        """Call it after `recall`."""
        self._first_s, self._has_load = first_s, has_load
        self.loop.pool.continue_after_break()

    def start(self, connect: Connector) -> None:
        """Connects to the broker and starts the load. Raises RigError if the broker is unreachable."""
        self.loop.connect(self.own_connector or connect)
        if self._has_load:
            self._earlier_keys.read_keys(then=lambda: self.prepare_load(self._start_sources))
        self.loop.task.start()

    def _start_sources(self) -> None:
        now_s = self.loop.task.now_s()
        self.loop.zero_s = now_s - self._first_s
        for source in self.sources:
            source.start(now_s)

    def note_last_heal(self) -> None:
        self.loop.is_healed = True

    def prefer_board(self, board: str | None) -> None:
        """From now on, random operations go to this board first, even if it is silent."""
        self.loop.preferred_board = board

    def restrict_to_boards(self, boards: Sequence[str]) -> None:
        """From now on, clients ask only these boards."""
        self.loop.boards = sorted(boards)

    def take_ended_operations(self) -> list[Operation]:
        """Removes the oldest of `operations`, up to the first that is in progress. The task only ever appends."""
        ended = list(itertools.takewhile(lambda entry: entry.finished_ns or entry.gave_up_ns, self.operations))
        del self.operations[: len(ended)]
        return ended

    def stop(self) -> list[Operation]:
        """Stops starting operations, waits for those in progress to end, and returns all operations."""
        self.loop.drain()
        return list(self.operations)

    def final_read_keys(self) -> list[tuple[str, str]]:
        """Returns (operation, key) for each final read, covering the keys that clients use."""
        reads = list(self._closing.list_final_reads())
        for source in self.sources:
            reads += source.list_final_reads()
        return reads

    def run_final_reads(
        self,
        boards: Sequence[str] | None = None,
        timeout_s: float = FINAL_READ_TIMEOUT_S,
        *,
        from_each_board: bool = False,
    ) -> list[Operation]:
        """After `stop`, reads each key through whichever of `boards` answers. The reads are added to `operations`.

        from_each_board: read through every one of the boards instead.
        """
        target_boards = sorted(boards or self.loop.boards)
        board_groups = [[board] for board in target_boards] if from_each_board else [target_boards]
        return self._closing.read_keys(self.final_read_keys(), board_groups, timeout_s, self.final_read_purpose)

    def close(self) -> None:
        """Ends the task and closes the connection. Operations still in progress are left as `info`."""
        self.loop.close()

    # For those who write or time a script while it runs. ScriptedClients describes these.

    def go_on_after_script(self) -> None:
        self.scripted.go_on_after_script()

    def list_idle_clients(self) -> list[int]:
        return self.scripted.list_idle_clients()

    def describe_client(self, client: int, random: random.Random, operation: str) -> OperationContext:
        return self.scripted.describe_client(client, random, operation)

    def extend_script(self, entry: PlannedOperation) -> None:
        self.scripted.extend_script(entry)

    def repeat_request(self, pending: PendingOperation, board: str, delay_s: float) -> None:
        self.scripted.repeat_request(pending, board, delay_s)

    def queue_request(self, entry: PlannedOperation) -> None:
        self.scripted.queue_request(entry)

    def switch_load(self, change: int) -> None:
        """change: how many of the script's periods of load begin now, less those that end."""

        def switch() -> None:
            is_first = self._open_period_count is None
            self._open_period_count = (self._open_period_count or 0) + change
            self.loop.is_between_loads = not self._open_period_count
            for source in self.sources if is_first else ():
                source.start_beside_script(self.loop.task.now_s())

        self.loop.task.call_soon(switch)

    # For the closing examination.

    def call_later(self, delay_s: float, action: Callable[[], None]) -> None:
        """Calls `action` in the clients' task. `new_examiner` and `ask_board` must be called there."""
        self.loop.task.call_later(delay_s, action)

    def wait_for(self, inbox: Inbox) -> None:
        """Waits until the clients' task puts something there. Raises RigError if the task has ended."""
        self.loop.task.wait_for(inbox)

    def new_examiner(self) -> ClientSlot:
        return self._closing.new_examiner()

    def ask_board(self, slot: ClientSlot, step: Step, timeout_s: float, on_done: Callable[[Operation], None]) -> None:
        self._closing.ask_board(slot, step, timeout_s, on_done)
