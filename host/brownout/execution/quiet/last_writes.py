"""The last writes before a quiet heal: one for each store, so that the boards which the fault holds fall behind."""

from __future__ import annotations

from collections.abc import Sequence

from ...history.types import Outcome
from ..load.around_faults import STORE_OPERATIONS
from ..load.requests import RequestLoop
from ..load.slots import ClientSlot

STORE_KEY_COUNT = 4  # the workload's `keys` are for other protocols, and so many could fill the gossip store


class LastWrites:
    def __init__(self, loop: RequestLoop) -> None:
        self._loop = loop
        self._slots: dict[str, ClientSlot] = {}  # by operation

    def write(self, boards: Sequence[str], until_s: float) -> None:
        """Asks the first of these boards. After a refusal it asks the next, unless that would be after `until_s`."""
        for name in self._choose_operations():
            self._ask(name, list(boards), until_s)

    def _choose_operations(self) -> list[str]:
        loop, plan = self._loop, self._loop.plan
        names = ["write"] if plan.rumours_per_s else []
        own_names = [name for name in plan.mix if not (plan.rumours_per_s and name in STORE_OPERATIONS)]
        specs = {name: loop.operation_spec(name) for name in own_names}
        changes = [name for name, spec in specs.items() if not (spec.is_read or spec.after)]
        # A write that has a value and no condition is the surest to change something.
        changes.sort(key=lambda name: (not specs[name].is_write, specs[name].expected is not None))
        return names + changes[:1] if plan.clients and plan.operations_per_s else names

    def _ask(self, name: str, boards: list[str], until_s: float) -> None:
        loop = self._loop
        due_s = loop.task.now_s() + loop.lead_s
        if not boards or loop.is_draining or due_s > until_s:
            return
        slot = self._take_slot(name, boards[0])
        is_rumour = name == "write" and name not in loop.plan.mix
        request_fields = loop.generate_request(slot, name, STORE_KEY_COUNT if is_rumour else None)
        pending = loop.start_operation(
            slot, request_fields, boards[:1], loop.plan.operation_timeout_s, not_before_s=due_s
        )

        def ask_next_if_refused() -> None:
            if pending.operation.outcome is Outcome.FAIL:
                self._ask(name, boards[1:], until_s)

        pending.on_done = ask_next_if_refused

    def _take_slot(self, name: str, board: str) -> ClientSlot:
        """Boards remember few clients, so the same one writes each time, unless it has to stay with one board."""
        loop = self._loop
        key = f"{name} at {board}" if loop.operation_spec(name).stays else name
        if key not in self._slots or self._slots[key].is_busy:
            self._slots[key] = loop.pool.create_slot(f"last {key}", is_gossip=name in STORE_OPERATIONS)
            self._slots[key].is_probe = True
        return self._slots[key]
