"""Clients that make the requests of a campaign's steps, and begin their usual load only after those."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from ...config.campaign.led_steps import Step
from ...hardware.transport.mqtt import Connector
from ...history.types import Outcome
from ..clients import Workload
from ..load.requests import PendingOperation
from ..load.slots import ClientSlot

SKIPPED_REQUEST_COUNT = 10_000


class LedConnection:
    """The connection of clients whose messages the leader carries. It takes them from their pending operations."""

    def publish(self, topic: str, payload: bytes, qos: int = 1) -> bool:
        return True

    def close(self) -> None:
        """There is nothing to close."""


class LedWorkload(Workload):
    """A workload that has no task and no broker until `begin_load`: the leader carries requests and replies."""

    def prepare(self, steps: Sequence[Step]) -> None:
        self._led_slots: dict[int, ClientSlot] = {}  # by the id that the steps use
        self._latest_requests: dict[int, PendingOperation] = {}  # likewise
        self._led_requests: dict[tuple[object, ...], list[PendingOperation]] = defaultdict(list)  # oldest first
        self.loop.connection = LedConnection()
        self.loop.pool.count_client_ids_from(1 + max(step.client for step in steps))

    def start(self, connect: Connector) -> None:
        self._connect = connect

    def make_request(self, step: Step) -> PendingOperation | None:
        """Records the step's request, whose message the board is then to get. None if no client would send it."""
        assert step.request is not None and step.key is not None and step.board is not None
        loop, fields = self.loop, (step.request, step.key, step.value, step.expected)
        twins = self._led_requests[step.client, *fields]
        if step.again and twins:
            pending = twins[max(0, len(twins) - 1 - step.older)]
            # A client that was told that nothing has happened does not ask again.
            if pending.operation.outcome is Outcome.FAIL and pending.operation.status != "mismatch":
                return None
            loop.repeat_request(pending, step.board)
            return pending

        if step.client not in self._led_slots:
            self._led_slots[step.client] = replace(loop.pool.create_slot("steps"), client=step.client)
        slot = self._led_slots[step.client]
        if step.client in self._latest_requests:
            loop.give_up(self._latest_requests.pop(step.client))
        if loop.operation_spec(step.request).after not in ("", *slot.last_values):
            return None
        pending = loop.start_operation(slot, fields, [step.board], self.plan.operation_timeout_s)
        self._latest_requests[step.client] = pending
        twins.append(pending)
        return pending

    def take_reply(self, client: int, data: bytes) -> None:
        self.loop.take_reply(f"{self.topic_prefix}/re/{client}", data)

    def give_up_requests(self) -> None:
        """Ends those that the steps have left unanswered."""
        for pending in self._latest_requests.values():
            self.loop.give_up(pending)

    def begin_load(self) -> None:
        pool = self.loop.pool
        for slot in pool.campaign_slots.values():
            pool.assign_new_client_id(slot)
        # Some models make unique values by counting their requests, and the steps may have any of the first ones.
        for name in pool.start_counts:
            pool.start_counts[name] += SKIPPED_REQUEST_COUNT
        super().start(self._connect)
