"""The requests beside the main load: gossip writes ("rumours"), reads that witness them, and kept keys."""

from __future__ import annotations

import random
from functools import partial

from ...history.types import WITNESS, Operation
from ...protocols.operations import (
    GOSSIP_KEY_COUNT,
    random_gossip_key,
)
from .. import edge_cases, kept_keys
from .requests import ClientSlot, RequestLoop

WITNESS_PROBABILITY = 0.5  # the share of gossip writes after which some board is asked for that key
MAX_WITNESS_DELAY_S = 0.4


class BackgroundClients(RequestLoop):
    """The part of a Workload that makes these requests."""

    def _set_up_part(self) -> None:
        super()._set_up_part()
        self._idle_gossip_slots: list[ClientSlot] = []
        self._gossip_slot_count = 0
        self._rumour_random = random.Random(f"{self._seed} rumours")
        self._witness_random = random.Random(f"{self._seed} witnesses")
        self._idle_witness_slots: list[ClientSlot] = []

    @property
    def _has_witnesses(self) -> bool:
        return not self.plan.is_brief and self._operation_spec("read").key is random_gossip_key

    def _schedule_next_rumour(self, after_s: float) -> None:
        due_s = after_s + self._rumour_random.expovariate(
            self._load_pattern.request_rate(self.plan.rumours_per_s, self._elapsed_s())
        )
        due_s += self._load_pattern.quiet_delay_s(due_s - self._started_s)
        self._schedule_at(due_s, lambda: self._start_rumour(due_s))

    def _start_rumour(self, due_s: float) -> None:
        if self._is_draining:
            return
        self._schedule_next_rumour(due_s)
        name = "delete" if self._rumour_random.random() < self.plan.deletes else "write"
        key_count = self._load_pattern.choose_key_count(self._rumour_random, GOSSIP_KEY_COUNT)
        key = f"g{self._rumour_random.randrange(key_count)}"
        board = self._rumour_random.choice(self._boards)
        if self._idle_gossip_slots:
            slot = self._idle_gossip_slots.pop(0)
        else:
            self._gossip_slot_count += 1
            slot = self._create_slot(f"rumours {self._gossip_slot_count}", is_gossip=True)
        value = f"r{slot.client}-{slot.request_count + 1}" if name == "write" else None
        if value is not None and self.plan.odd and self._rumour_random.random() < self.plan.odd:
            value = edge_cases.pad_value(value)
        self._start_operation(slot, (name, key, value, None), [board], self.plan.operation_timeout_s, planned_s=due_s)
        if self._has_witnesses and self._witness_random.random() < WITNESS_PROBABILITY:
            read_s = self._now_s() + self._witness_random.uniform(0.0, MAX_WITNESS_DELAY_S)
            self._schedule_at(read_s, partial(self._read_as_witness, key, self._witness_random.choice(self._boards)))

    def _read_as_witness(self, key: str, board: str) -> None:
        """Reads a gossip key while its last write spreads."""
        if self._is_draining:
            return
        slot = self._idle_witness_slots.pop() if self._idle_witness_slots else self._create_slot("witness", True)
        slot.purpose = WITNESS
        pending = self._start_operation(slot, ("read", key, None, None), [board], self._attempt_timeout_s)
        pending.on_done = lambda: self._idle_witness_slots.append(slot)

    def _keep_keys(self, script: kept_keys.Script, slot: ClientSlot | None, last: Operation | None) -> None:
        """Makes the next request of a client that writes keys, leaves them alone, and reads them much later."""
        if self._is_draining:
            return
        slot = slot or self._create_slot("kept keys", is_gossip=True)
        name, key, value = next(script) if last is None else script.send(last)
        boards = slot.random.sample(self._boards, len(self._boards))
        pending = self._start_operation(slot, (name, key, value, None), boards, self.plan.operation_timeout_s)
        go_on = partial(self._keep_keys, script, slot, pending.operation)
        pending.on_done = lambda: self._schedule_at(self._now_s() + kept_keys.INTERVAL_S, go_on)
