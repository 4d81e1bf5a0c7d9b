"""What a script needs on boards that serve clients: their requests, and waits for answers and messages."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial

from ...config.campaign.slow_boots import restarts_boards
from ...config.campaign.waits import PROVEN, Wait, list_barrier_rules
from ...config.faults.kinds import KEEPS_CONNECTIONS_KINDS, LINK_KINDS
from ...config.faults.planned import PlannedFault
from ...contracts import LinkCount
from ...history.types import FaultRecord, FaultStage
from ...on_gateway.links.rule import LinkRule
from ..clients import Workload
from ..faults.testbed import FaultTestbed
from .client_steps import ClientSteps
from .moments import Moment, has_trigger, list_moments

POLL_GROWTH = 4
STRIKE_TIMEOUT_S = 2.0


class ClientScriptInjector(ClientSteps):
    """The injector of a script whose requests come from a workload's clients."""

    def __init__(
        self,
        testbed: FaultTestbed,
        faults: Sequence[PlannedFault],
        record: Callable[[FaultRecord], None],
        start_ns: int,
        workload: Workload,
        waits: Sequence[Wait],
        duration_s: float,
    ) -> None:
        moments = list_moments(faults, workload.plan.operations, waits, duration_s, workload.plan.loads)
        super().__init__(testbed, faults, record, start_ns, moments)
        self._attach_clients(workload)
        self._barrier = list_barrier_rules(waits, testbed.names)
        self._counters = {wait: _make_counter(wait, number, testbed.names) for number, wait in enumerate(waits, 1)}
        self._spent_counter_ids: list[str] = []
        self._awaits_proofs = any(wait.until == PROVEN for wait in waits)
        workload.loop.defers_retries = bool(self._barrier)

    def wait_for_start_time(self, fault: PlannedFault) -> None:
        """Returns at once, since the fault's task is started only at its moment."""

    def iter_polls(self, fault: PlannedFault, deadline_ns: int, interval_s: float) -> Iterator[None]:
        """A script may have dozens of faults at once, so their polls thin out unless it waits for their proofs."""
        if fault.id not in self._end_turns:
            yield from super().iter_polls(fault, deadline_ns, interval_s)
        while not self.wait_for_end_turn(fault, interval_s):
            yield
            interval_s *= 1 if self._awaits_proofs else POLL_GROWTH

    def _run_script(self) -> None:
        try:
            super()._run_script()
        finally:
            self._workload.loop.defers_retries = False

    def _carry_out(self, moment: Moment) -> None:
        super()._carry_out(moment)
        self._spent_counter_ids += self._list_counter_ids(moment.waits)
        if moment is self._moments[-1] and self._spent_counter_ids:
            self._lift_rules([])

    def _switch_faults(self, moment: Moment) -> None:
        """Starts and ends the faults of this moment, and begins to count the messages that its waits need."""
        if not moment.only_waits:
            self._wait_for_strikes(moment)
            self._wait_for_ends(self._list_overdue_strikes(moment.at_s))

        link_ends = [fault for fault in moment.ends if fault.kind in LINK_KINDS]
        link_starts = [fault for fault in moment.starts if fault.kind in LINK_KINDS]
        is_first = moment is self._moments[0]  # the testbed has raised the barrier before it started the boards
        counters = [self._counters[wait] for wait in moment.counted_waits]
        has_several_changes = len(link_starts) + len(link_ends) + bool(counters) > 1
        needs_barrier = bool(self._barrier) and (is_first or has_several_changes)
        link = self.testbed.link

        if counters and not needs_barrier:
            link.apply(counters)
        self._end_faults([fault for fault in moment.ends if fault not in link_ends])
        self._start_faults([fault for fault in moment.starts if fault not in link_starts])

        # New rules come before the old ones go, so that a link which both cut is never open. Copies are released last,
        # or the answers to them could meet a rule that is about to go.
        if needs_barrier and not is_first:
            link.apply(self._barrier)
        self._start_faults(link_starts)
        self._end_faults([fault for fault in link_ends if fault.kind != "duplicate"])
        self._end_faults([fault for fault in link_ends if fault.kind == "duplicate"])
        if needs_barrier:
            if counters:
                link.apply(counters)
            self._lift_rules([rule.id for rule in self._barrier])

    def _wait_for_strikes(self, moment: Moment) -> None:
        """A restart would swallow an earlier fault with a trigger on its board, whose proof may be on its way."""
        restarted_boards = {board for fault in moment.starts if restarts_boards(fault) for board in fault.boards}
        for fault in self.list_faults_in_place():
            if has_trigger(fault) and fault.end_s <= moment.at_s and restarted_boards & {*fault.boards}:
                self._wait_until(partial(self._has_reached, FaultStage.PROVEN, fault), STRIKE_TIMEOUT_S)

    def _list_overdue_strikes(self, at_s: float) -> list[PlannedFault]:
        """The faults with a trigger that have struck, and were to be over by now. The others may need a request yet."""
        return [
            fault
            for fault in self.list_faults_in_place()
            if has_trigger(fault) and FaultStage.PROVEN in self._stages[fault.id] and fault.end_s <= at_s
        ]

    def _lift_rules(self, rule_ids: Sequence[str]) -> None:
        """Takes the counters of past waits along, since a command of their own would delay the step after a wait."""
        self.testbed.link.clear([*rule_ids, *self._spent_counter_ids])
        self._spent_counter_ids.clear()

    def _wait_for_ends(self, faults: Sequence[PlannedFault]) -> None:
        """Also waits until the boards that the faults have restarted can be reached again."""
        super()._wait_for_ends(faults)
        if any(map(restarts_boards, faults)):
            self._wait_for_restarted_boards()

    def _can_any_board_join(self) -> bool:
        """Whether a restarted board is still on its way to the broker, and no fault of the script keeps it away."""
        obstacles = [fault for fault in self.list_faults_in_place() if fault.kind not in KEEPS_CONNECTIONS_KINDS]
        blocked_boards = {board for fault in obstacles for board in fault.boards or self.testbed.names}
        return not blocked_boards.issuperset(self.list_joining_boards())

    # Waits.

    def _list_counter_ids(self, waits: Sequence[Wait]) -> list[str]:
        return [self._counters[wait].id for wait in waits if wait.message]

    def _select_met_waits(self, waits: Sequence[Wait]) -> list[Wait]:
        counter_ids = self._list_counter_ids(waits)
        counts = self.testbed.link.counts(counter_ids) if counter_ids else []
        met_waits = super()._select_met_waits(waits)
        for wait in waits:
            own_counts = [count for count in counts if count.rule == self._counters[wait].id]
            if wait.message and _has_enough_messages(wait, own_counts):
                met_waits.append(wait)
        return met_waits

    def _are_boards_up(self) -> bool:
        """A fault with a trigger restarts its boards without a further step of the script, so it must have ended."""
        begun_faults = (fault for fault in self.faults if fault.id in self._stages and fault.id not in self._ended)
        if any(has_trigger(fault) and restarts_boards(fault) for fault in begun_faults):
            return False
        powered_boards = [board for board in self._networked_boards if not self.power_holds.holders(board)]
        return not self.testbed.cluster_state.list_unconnected(powered_boards)


def _make_counter(wait: Wait, number: int, boards: tuple[str, ...]) -> LinkRule:
    """A rule that only counts the wait's messages: it delays them by nothing."""
    kinds = (wait.message,) if wait.message else ()
    return LinkRule(f"wait.{number}", "delay", wait.senders or boards, wait.receivers or boards, kinds, amount=0.0)


def _has_enough_messages(wait: Wait, counts: Sequence[LinkCount]) -> bool:
    """Each named sender must have reached each named receiver. For a side without names, any one board will do."""
    full_pairs = [(count.source, count.target) for count in counts if count.matched >= wait.count]
    return all(
        any(sender in (None, source) and receiver in (None, target) for source, target in full_pairs)
        for sender in wait.senders or [None]
        for receiver in wait.receivers or [None]
        if sender is None or sender != receiver
    )
