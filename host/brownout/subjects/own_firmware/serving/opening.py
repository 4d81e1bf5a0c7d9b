"""The requests that come before an application's random load, since a model begins empty and an application may not.

It may have a default for a setting, and real boards keep what an earlier run has stored. So each key of a register is
first overwritten. For another model, real boards are read, and the run stops if they hold anything. Must not judge.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from itertools import cycle

from ....consistency.workloads import MODELS, REGISTER
from ....execution.load.requests import RequestLoop
from ....execution.load.slots import ClientSlot
from ....execution.load.source import RequestSource
from ....history.types import Operation, Outcome
from ....protocols.operations import numbered_keys

RETRY_PAUSE_S = 0.25


class OpeningRequests(RequestSource):
    """Its methods run in the clients' task. reads: (operation, key) for all that the boards may hold from before.

    is_script_drawn: a search has written the script, which therefore needs an opening as a random load does.
    """

    def __init__(self, loop: RequestLoop, reads: Sequence[tuple[str, str]], *, is_script_drawn: bool = False) -> None:
        super().__init__(loop)
        self._reads = reads
        self._written_keys: Sequence[str] = ()
        self._is_needed = loop.plan.has_random_load or is_script_drawn
        self.is_over = False
        self._model = MODELS[loop.plan.model] if loop.plan.model else None
        self.has_found_data = False

    def run(self, then: Callable[[], None]) -> None:
        def start_load() -> None:
            self.is_over = True
            then()

        plan = self._loop.plan
        if self._model is REGISTER and self._is_needed and "put" in plan.mix:
            self._written_keys = numbered_keys(plan.keys)
            self._ask_all([("put", key) for key in self._written_keys], lambda _writes: start_load())
        elif self._model is not None and self._model.check is not None and self._is_needed and self._reads:
            self._ask_all(self._reads, partial(self._start_if_empty, start_load))
        else:
            start_load()

    def list_final_reads(self) -> list[tuple[str, str]]:
        """The keys that it has written, and that a script would leave unread."""
        plan = self._loop.plan
        scripted_keys = {entry.key for entry in plan.operations}
        has_reads = bool(plan.operations) and "get" in plan.mix
        return [("get", key) for key in self._written_keys if has_reads and key not in scripted_keys]

    def _start_if_empty(self, start_load: Callable[[], None], reads: list[Operation]) -> None:
        """Nothing has been written yet, so the model objects to any read that is not empty."""
        assert self._model is not None and self._model.check is not None
        self.has_found_data = bool(list(self._model.check(reads)))
        if not self.has_found_data:
            start_load()

    def _ask_all(self, requests: Sequence[tuple[str, str]], then: Callable[[list[Operation]], None]) -> None:
        """Asks for each, at one board after the other, until it succeeds."""
        loop, served = self._loop, list[Operation]()

        def ask(slot: ClientSlot, name: str, key: str, boards: cycle[str]) -> None:
            if loop.is_draining:
                return
            fields = loop.generate_request(slot, name, key=key)
            pending = loop.start_operation(slot, fields, [next(boards)], loop.plan.operation_timeout_s)

            def go_on() -> None:
                if pending.operation.outcome is not Outcome.OK:
                    loop.task.call_later(RETRY_PAUSE_S, partial(ask, slot, name, key, boards))
                    return
                served.append(pending.operation)
                if len(served) == len(requests):
                    then(served)

            pending.on_done = go_on

        for number, (name, key) in enumerate(requests):
            slot = loop.pool.create_slot(f"opening {number}")
            ask(slot, name, key, cycle(slot.random.sample(loop.boards, len(loop.boards))))
