"""The clients of a run. They send operations to the boards, and record them. Must not judge anything.

load/requests.py     the task, and one request from its start to its end
load/random_mix.py   operations that the seed draws
load/scripted.py     operations that a campaign lists
load/background.py   gossip writes, and keys that are left alone
load/earlier.py      what a resumed run takes over
load/closing.py      the final reads, and the requests of the closing examination
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from functools import partial

from ..hardware.transport.mqtt import Connector
from ..history.types import Operation
from . import kept_keys
from .load.closing import ClosingClients
from .load.earlier import ResumedClients
from .load.random_mix import RandomClients
from .load.requests import PendingOperation
from .load.scripted import ScriptedClients


class Workload(RandomClients, ScriptedClients, ResumedClients, ClosingClients):
    """All clients of one run, as its session starts and stops them. RequestLoop describes the arguments."""

    def start(self, connect: Connector) -> None:
        """Connects to the broker and starts the load. Raises RigError if the broker is unreachable."""
        self._connection = connect(
            [(f"{self.topic_prefix}/re/+", 1)], lambda topic, data: self._inbox.put((topic, data))
        )
        if self._has_load and self._owed_reads:
            self._read_earlier_keys(then=self._start_load)
        elif self._has_load:
            self._start_load()
        self._task = self._clock.start(self._run_event_loop, "workload")

    def _start_load(self) -> None:
        now_s = self._now_s()
        self._started_s = now_s - self._first_s
        if self.plan.operations:
            self._start_client_scripts(now_s)
        elif self.plan.operations_per_s > 0 and self.plan.mix:
            self._start_random_clients(now_s)
        if self.plan.rumours_per_s > 0 and not self.plan.operations:
            self._schedule_next_rumour(now_s)
        for script in kept_keys.plan_scripts(self.plan, self._protocols, self._kept_key_writes):
            self._schedule_at(self._started_s + kept_keys.FIRST_AT_S, partial(self._keep_keys, script, None, None))

    def stop(self) -> list[Operation]:
        """Stops starting operations, waits for those in progress to end, and returns all operations."""
        if self._task is not None and self._task.is_alive():
            self._inbox.put(self._start_draining)
            self._drained.wait(self.plan.operation_timeout_s + 2 * self._attempt_timeout_s)
        return list(self.operations)

    def take_ended_operations(self) -> list[Operation]:
        """Removes the oldest of `operations`, up to the first that is in progress. The task only ever appends."""
        ended = list(itertools.takewhile(lambda entry: entry.finished_ns or entry.gave_up_ns, self.operations))
        del self.operations[: len(ended)]
        return ended

    def restrict_to_boards(self, boards: Sequence[str]) -> None:
        """From now on, clients ask only these boards."""
        self._boards = sorted(boards)

    def close(self) -> None:
        """Ends the task and closes the connection. Operations still in progress are left as `info`."""
        self._closed.set()
        if self._task is not None and self._task.is_alive():
            self._inbox.put(lambda: None)
            self._task.join(5.0)
        if self._connection is not None:
            self._connection.close()

    def _go_on_after(self, pending: PendingOperation) -> None:
        slot = pending.slot
        if slot.script is not None:
            self._schedule_scripted_operation(slot)
        elif slot.is_gossip:
            self._idle_gossip_slots.append(slot)
        elif self.plan.spare_clients:
            self._release_client(pending)
        elif not self._is_draining:
            self._schedule_next_operation(slot, pending.operation.status == "expired")
