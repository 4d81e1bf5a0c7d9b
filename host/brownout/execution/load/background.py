"""The requests beside the main load: gossip writes ("rumours"), reads that witness them, and kept keys."""

from __future__ import annotations

import random
from functools import partial

from ...history.types import WITNESS, Operation
from ...protocols.operations import GOSSIP_KEY_COUNT, random_gossip_key
from .. import edge_cases, kept_keys
from ..load_pattern import LoadPattern
from .requests import RequestLoop
from .slots import ClientSlot
from .source import RequestSource

WITNESS_PROBABILITY = 0.5  # the share of gossip writes after which some board is asked for that key
MAX_WITNESS_DELAY_S = 0.4


def can_read_store(loop: RequestLoop) -> bool:
    """False if a user's protocol has given `read` another meaning."""
    return loop.operation_spec("read").key is random_gossip_key


def has_witnesses(loop: RequestLoop) -> bool:
    """Whether the run reads its gossip keys while the load goes on."""
    return not loop.plan.is_brief and can_read_store(loop)


class RumourClients(RequestSource):
    """The source of gossip writes, and of the reads that witness them."""

    def __init__(self, loop: RequestLoop) -> None:
        super().__init__(loop)
        self._load_pattern = LoadPattern(loop.plan, loop.pool.seed)
        self._idle_gossip_slots: list[ClientSlot] = []
        self._gossip_slot_count = 0
        self._rumour_random = random.Random(f"{loop.pool.seed} rumours")
        self._witness_random = random.Random(f"{loop.pool.seed} witnesses")
        self._idle_witness_slots: list[ClientSlot] = []

    def start(self, now_s: float) -> None:
        plan, pool = self._loop.plan, self._loop.pool
        if pool.last_earlier_client:  # A resumed run must not repeat the rumours from before its break.
            self._rumour_random.seed(f"{pool.seed} rumours after {pool.last_earlier_client}")
        if plan.rumours_per_s > 0 and not plan.operations:
            self._schedule_next_rumour(now_s)

    def start_beside_script(self, now_s: float) -> None:
        if self._loop.plan.rumours_per_s > 0:
            self._schedule_next_rumour(now_s)

    def _schedule_next_rumour(self, after_s: float) -> None:
        due_s = after_s + self._rumour_random.expovariate(
            self._load_pattern.request_rate(self._loop.plan.rumours_per_s, self._loop.elapsed_s())
        )
        due_s += self._load_pattern.quiet_delay_s(due_s - self._loop.zero_s)
        self._loop.task.call_at(due_s - self._loop.lead_s, lambda: self._start_rumour(due_s))

    def _start_rumour(self, due_s: float) -> None:
        if self._loop.is_draining:
            return
        self._schedule_next_rumour(due_s)
        if self._loop.should_pause():
            return
        name = "delete" if self._rumour_random.random() < self._loop.plan.deletes else "write"
        key_count = self._load_pattern.choose_key_count(self._rumour_random, GOSSIP_KEY_COUNT)
        key = f"g{self._rumour_random.randrange(key_count)}"
        board = self._rumour_random.choice(self._loop.boards)
        board = self._loop.ignored_requests.choose_board(name, self._loop.elapsed_s()) or board
        if self._idle_gossip_slots:
            slot = self._idle_gossip_slots.pop(0)
        else:
            self._gossip_slot_count += 1
            slot = self._loop.pool.create_slot(f"rumours {self._gossip_slot_count}", is_gossip=True)
        value = f"r{slot.client}-{slot.request_count + 1}" if name == "write" else None
        if value is not None and self._loop.plan.odd and self._rumour_random.random() < self._loop.plan.odd:
            value = edge_cases.pad_value(value)
        request_fields, timeout_s = (name, key, value, None), self._loop.plan.operation_timeout_s
        pending = self._loop.start_operation(
            slot, request_fields, [board], timeout_s, planned_s=due_s, not_before_s=due_s
        )
        pending.on_done = lambda: self._idle_gossip_slots.append(slot)
        if has_witnesses(self._loop) and self._witness_random.random() < WITNESS_PROBABILITY:
            read_s = pending.sent_s + self._witness_random.uniform(0.0, MAX_WITNESS_DELAY_S)
            witness = self._witness_random.choice(self._loop.boards)
            self._loop.task.call_at(read_s - self._loop.lead_s, partial(self._read_as_witness, key, witness, read_s))

    def _read_as_witness(self, key: str, board: str, due_s: float) -> None:
        """Reads a gossip key while its last write spreads."""
        if self._loop.is_draining or self._loop.is_between_loads:
            return
        if self._idle_witness_slots:
            slot = self._idle_witness_slots.pop()
        else:
            slot = self._loop.pool.create_slot("witness", is_gossip=True)
        slot.purpose = WITNESS
        pending = self._loop.start_operation(
            slot, ("read", key, None, None), [board], self._loop.attempt_timeout_s, not_before_s=due_s
        )
        pending.on_done = lambda: self._idle_witness_slots.append(slot)


class KeptKeyClients(RequestSource):
    """The source of the requests that kept_keys.py plans."""

    def __init__(self, loop: RequestLoop) -> None:
        super().__init__(loop)
        self._earlier_writes: list[Operation] = []

    def recall(self, operation: Operation) -> None:
        if operation.key in kept_keys.KEYS and self._loop.operation_spec(operation.operation).is_write:
            self._earlier_writes.append(operation)

    def start(self, now_s: float) -> None:
        loop = self._loop
        for script in kept_keys.plan_scripts(loop.plan, loop.protocols, self._earlier_writes):
            loop.task.call_at(loop.zero_s + kept_keys.FIRST_AT_S, partial(self._keep_keys, script, None, None))

    def _keep_keys(self, script: kept_keys.Script, slot: ClientSlot | None, last: Operation | None) -> None:
        """Makes the next request of a client that writes keys, leaves them alone, and reads them much later."""
        if self._loop.is_draining:
            return
        if self._loop.is_silent:
            retry_s = self._loop.task.now_s() + kept_keys.INTERVAL_S
            self._loop.task.call_at(retry_s, partial(self._keep_keys, script, slot, last))
            return
        slot = slot or self._loop.pool.create_slot("kept keys", is_gossip=True)
        name, key, value = next(script) if last is None else script.send(last)
        boards = slot.random.sample(self._loop.boards, len(self._loop.boards))
        pending = self._loop.start_operation(
            slot, (name, key, value, None), boards, self._loop.plan.operation_timeout_s
        )
        go_on = partial(self._keep_keys, script, slot, pending.operation)
        pending.on_done = lambda: self._loop.task.call_at(self._loop.task.now_s() + kept_keys.INTERVAL_S, go_on)
