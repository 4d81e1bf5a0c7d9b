"""The identities of a run's clients.

The semantics are Jepsen's: a process has one operation at a time and ends with its first `info`; its slot continues as
a new process with a new client id. Client ids increase and are never reused.
"""

from __future__ import annotations

import itertools
import random
from collections import Counter
from dataclasses import dataclass, field

from ...config.campaign.workload import ANY_CLIENT, WorkloadPlan
from ...history.types import Operation
from ...protocols.operations import OperationContext


@dataclass(eq=False)
class ClientSlot:
    """One concurrent client: a series of processes that run one after another."""

    random: random.Random
    process: int
    client: int
    is_gossip: bool = False
    request_count: int = 0
    last_values: dict[str, str | None] = field(default_factory=dict)  # key -> last value that this client saw
    is_busy: bool = False
    purpose: str = ""  # of its operations
    is_probe: bool = False  # the same
    insists: bool = False  # it asks again if it is refused, as a final read does
    asks_once: bool = False  # it does not ask again if a board is silent


class ClientPool:
    """The maker of slots and ids for all sources of requests.

    campaign_slots: the clients that the campaign has asked for, by their number in it.
    start_counts: operation -> how many times it was started. Some models make unique values from that.
    """

    def __init__(self, plan: WorkloadPlan, seed: int, first_client: int) -> None:
        self.seed = seed
        self.start_counts: Counter[str] = Counter()
        self.last_earlier_client = 0
        self._last_earlier_process = 0
        self._client_ids = itertools.count(first_client)
        self._process_ids = itertools.count()
        scripted_numbers = sorted({entry.client for entry in plan.operations} - {ANY_CLIENT})
        numbers = scripted_numbers if plan.operations else range(plan.clients)
        self.campaign_slots = {number: self.create_slot(f"client {number}") for number in numbers}

    def create_slot(self, name: str, is_gossip: bool = False) -> ClientSlot:
        """name: seeds the slot's random numbers."""
        slot_random = random.Random(f"{self.seed} {name}")
        return ClientSlot(slot_random, next(self._process_ids), self.take_client_id(), is_gossip)

    def take_client_id(self) -> int:
        return next(self._client_ids)

    def count_client_ids_from(self, first_client: int) -> None:
        self._client_ids = itertools.count(first_client)

    def assign_new_process(self, slot: ClientSlot) -> None:
        slot.process = next(self._process_ids)
        self.assign_new_client_id(slot)

    def assign_new_client_id(self, slot: ClientSlot) -> None:
        slot.client = self.take_client_id()
        slot.request_count = 0
        slot.last_values = {}

    def describe_next_operation(self, slot: ClientSlot, name: str, key_count: int) -> OperationContext:
        """What the key and value of the slot's next operation may depend on."""
        return OperationContext(
            slot.random, slot.client, slot.request_count + 1, key_count, slot.last_values, self.start_counts[name]
        )

    def recall(self, operation: Operation) -> None:
        """Takes note of an operation from before the run's break."""
        self.start_counts[operation.operation] += 1
        self.last_earlier_client = max(self.last_earlier_client, operation.client)
        self._last_earlier_process = max(self._last_earlier_process, operation.process)

    def continue_after_break(self) -> None:
        """Clients get new ids, since boards remember the old ones, and new random numbers."""
        self.count_client_ids_from(max(self.last_earlier_client + 1, self.take_client_id()))
        self._process_ids = itertools.count(self._last_earlier_process + 1)
        for slot in self.campaign_slots.values():
            self.assign_new_process(slot)
            slot.random.seed(f"{self.seed} client {slot.client}")
