"""Our own writes around a heal, one for each store, or for each operation if a user's protocol has several parts.

The last write comes before the heal, so that the boards which the fault holds fall behind. Under load, further writes
come after it. They meet those boards first, and then keep all boards busy, however light the campaign's load is.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import cycle

from ...config.faults.kinds import CUT, LINKS, kind_named
from ...config.faults.planned import PlannedFault, link_rules
from ...history.types import Outcome
from ...on_gateway.links.rules import expand_to_pairs
from ..load.around_faults import STORE_OPERATIONS
from ..load.fault_edges import find_avoided_boards
from ..load.requests import PendingOperation, RequestLoop
from ..load.slots import ClientSlot

STORE_KEY_COUNT = 4  # the workload's `keys` are for other protocols, and so many could fill the gossip store
WRITE_PAUSE_S = 0.2  # from the end of one write until the next, while the boards catch up


def choose_last_writers(faults: Sequence[PlannedFault], boards: Sequence[str]) -> list[str]:
    """The boards to ask, in order. A write leaves a board behind only if it cannot get there."""
    held_boards = _find_held_boards(faults)
    free_boards = [board for board in boards if board not in held_boards]
    if any(kind_named(fault.kind).power_effect for fault in faults):
        return free_boards
    cut_senders = {sender for fault in faults for sender in _find_cut_senders(fault, boards)}
    if best_boards := [board for board in free_boards if board in cut_senders or not cut_senders]:
        return best_boards

    # The hub of a star is free, but reaches all others. So it is asked only if the leaves refuse.
    return sorted(boards, key=lambda board: board not in cut_senders)


def choose_recovery_writers(faults: Sequence[PlannedFault], boards: Sequence[str]) -> list[str]:
    """All boards, beginning with those that the faults have held."""
    held_boards = _find_held_boards(faults)
    return sorted(boards, key=lambda board: board not in held_boards)


def _find_held_boards(faults: Sequence[PlannedFault]) -> set[str]:
    return {board for fault in faults for board in fault.parameters.get("to") or find_avoided_boards(fault)}


def _find_cut_senders(fault: PlannedFault, boards: Sequence[str]) -> set[str]:
    """Those of the boards whose messages the fault keeps from another. Empty if it isolates boards from clients too."""
    kind = kind_named(fault.kind)
    if kind.handler != LINKS or kind.link_effect != CUT or kind.default_selector is not None:
        return set()
    pairs = (pair for rule in link_rules(fault, fault.boards, boards) for pair in expand_to_pairs(rule, boards))
    present_boards = set(boards)
    return {sender for sender, receiver in pairs if sender in present_boards and receiver in present_boards}


class HealWrites:
    """Its methods run in the clients' task. has_kinds: tells whether the boards report kinds of data."""

    def __init__(self, loop: RequestLoop, has_kinds: Callable[[], bool]) -> None:
        self._loop, self._has_kinds = loop, has_kinds
        self._slots: dict[str, ClientSlot] = {}  # by operation

    def write_once(self, boards: Sequence[str], until_s: float) -> None:
        """Asks the first of these boards. After a refusal it asks the next, unless that would be after `until_s`."""
        for name in self._choose_operations():
            self._ask_until_accepted(name, list(boards), until_s)

    def keep_writing(self, boards: Sequence[str], should_go_on: Callable[[], bool]) -> None:
        """Asks the first of these boards at once, and then one after the other."""
        for name in self._choose_operations() if boards else ():
            self._ask_in_turn(name, cycle(boards), should_go_on)

    def _choose_operations(self) -> list[str]:
        loop, plan = self._loop, self._loop.plan
        names = ["write"] if plan.rumours_per_s else []
        own_names = [name for name in plan.mix if not (plan.rumours_per_s and name in STORE_OPERATIONS)]
        specs = {name: loop.operation_spec(name) for name in own_names}
        changes = [name for name, spec in specs.items() if not (spec.is_read or spec.after)]
        # A write that has a value and no condition is the surest to change something.
        changes.sort(key=lambda name: (not specs[name].is_write, specs[name].expected is not None))
        # Nothing says which operation changes which kind of data, so each takes its turn.
        changes = changes if loop.groups or self._has_kinds() else changes[:1]
        return names + changes if plan.clients and plan.operations_per_s else names

    def _ask_until_accepted(self, name: str, boards: list[str], until_s: float) -> None:
        loop = self._loop
        if not boards or loop.is_draining or loop.task.now_s() + loop.lead_s > until_s:
            return
        pending = self._ask(name, boards[0])

        def ask_next_if_refused() -> None:
            if pending.operation.outcome is Outcome.FAIL:
                self._ask_until_accepted(name, boards[1:], until_s)

        pending.on_done = ask_next_if_refused

    def _ask_in_turn(self, name: str, boards: Iterator[str], should_go_on: Callable[[], bool]) -> None:
        task = self._loop.task

        def ask_next() -> None:
            if should_go_on():
                self._ask_in_turn(name, boards, should_go_on)

        if not self._loop.is_draining:
            pending = self._ask(name, next(boards))
            pending.on_done = lambda: task.call_at(task.now_s() + WRITE_PAUSE_S, ask_next)

    def _ask(self, name: str, board: str) -> PendingOperation:
        loop, slot = self._loop, self._take_slot(name, board)
        is_rumour = name == "write" and name not in loop.plan.mix
        request_fields = loop.generate_request(slot, name, STORE_KEY_COUNT if is_rumour else None)
        due_s = loop.task.now_s() + loop.lead_s
        return loop.start_operation(slot, request_fields, [board], loop.plan.operation_timeout_s, not_before_s=due_s)

    def _take_slot(self, name: str, board: str) -> ClientSlot:
        """Boards remember few clients, so the same one writes each time, unless it has to stay with one board."""
        loop = self._loop
        key = f"{name} at {board}" if loop.operation_spec(name).stays else name
        if key not in self._slots or self._slots[key].is_busy:
            self._slots[key] = loop.pool.create_slot(f"last {key}", is_gossip=name in STORE_OPERATIONS)
            self._slots[key].is_probe = True
        return self._slots[key]
