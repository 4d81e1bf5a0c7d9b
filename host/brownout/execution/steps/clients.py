"""Clients that make the requests of a campaign's steps, and begin their usual load only after those."""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from dataclasses import replace

from ...config.campaign.led_steps import Step
from ...hardware.transport.mqtt import Connector
from ...history.types import Outcome
from ..clients import Workload
from ..load.requests import ClientSlot, PendingOperation

SKIPPED_REQUEST_COUNT = 10_000


class LedWorkload(Workload):
    """Until `begin_load` it has no task and no connection: the leader carries requests and replies."""

    _is_led = True

    def prepare(self, steps: Sequence[Step]) -> None:
        self._led_slots: dict[int, ClientSlot] = {}  # by the id that the steps use
        self._led_requests: dict[tuple[object, ...], PendingOperation] = {}
        self._client_ids = itertools.count(1 + max(step.client for step in steps))

    def start(self, connect: Connector) -> None:
        self._connect = connect

    def make_request(self, step: Step) -> PendingOperation | None:
        """Records the step's request, whose message the board is then to get. None if no client would send it."""
        assert step.request is not None and step.key is not None and step.board is not None
        fields = step.request, step.key, step.value, step.expected
        if step.again and (pending := self._led_requests.get((step.client, *fields))):
            # A client that was told that nothing has happened does not ask again.
            if pending.operation.outcome is Outcome.FAIL and pending.operation.status != "mismatch":
                return None
            pending.operation.repeated.append((self._now_ns(), step.board))
            return pending

        if step.client not in self._led_slots:
            self._led_slots[step.client] = replace(self._create_slot("steps"), client=step.client)
        slot = self._led_slots[step.client]
        if slot.latest is not None:
            self._on_operation_timeout(slot.latest)
        if self._operation_spec(step.request).after not in ("", *slot.last_values):
            return None
        pending = self._start_operation(slot, fields, [step.board], self.plan.operation_timeout_s)
        pending.on_done = lambda: None
        slot.latest = self._led_requests[step.client, *fields] = pending
        return pending

    def _send_request(self, pending: PendingOperation) -> None:
        if self._is_led:
            pending.send_count = 1
        else:
            super()._send_request(pending)

    def take_reply(self, client: int, data: bytes) -> None:
        self._on_reply_message(f"{self.topic_prefix}/re/{client}", data)

    def give_up_requests(self) -> None:
        """Ends those that the steps have left unanswered."""
        for pending in list(self._pending_operations.values()):
            self._on_operation_timeout(pending)

    def begin_load(self) -> None:
        self._is_led = False
        for slot in self._slots:
            self._assign_new_client_id(slot)
        # Some models make unique values by counting their requests, and the steps may have any of the first ones.
        for name in self._start_counts:
            self._start_counts[name] += SKIPPED_REQUEST_COUNT
        super().start(self._connect)


def make_led_class(clients: type[Workload]) -> type[Workload]:
    """A subject's class of clients, with what steps need."""
    return type(f"Led{clients.__name__}", (LedWorkload, clients), {})
