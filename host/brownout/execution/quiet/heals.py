"""Waits for the boards after a heal, either in silence or under load. The next fault waits too.

    fault        |--------------------------|
    boards                                  |- boot, join -|- catch up -|
    quiet         x xx x  x x  xx x  w                                     x xx  x
    under load    x xx x  x x  xx x  w x  xx x x  x  xx x  wx xw x w xx w  x xx  x

Both begin with a last write (w), early enough for that to be over when the fault ends. A quiet heal then lets the
boards recover without the help of our own requests. Under load, further writes meet the boards while they catch up.
Either lasts until the boards agree, or their deadline has passed. Must not judge: the checks find a missed deadline in
the record.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from ...config.campaign.quiet_heals import Heal, prevents_agreement
from ...config.faults.kinds import OFF_WHEN_TRIGGERED, SLOWED, kind_named
from ...config.faults.planned import PlannedFault
from ...history.held_versions import DIGESTS
from ...history.manifest import MissedHeal
from ...history.types import FaultRecord, FaultStage
from ..faults.injector import FaultInjector
from ..load.fault_edges import describe_as_applied
from ..load.requests import RequestLoop
from .agreement import Agreement, Lag
from .heal_writes import HealWrites, choose_last_writers, choose_recovery_writers

# The last write comes this long before the fault ends, but no earlier than that share of it.
MAX_LEAD_S, MAX_LEAD_SHARE = 1.0, 1 / 3
MIN_WRITING_S = 0.01
POLL_INTERVAL_S = 0.05  # also the time that the boards' last events get to arrive
RETURN_POLL_INTERVAL_S = 0.01  # under load, so that the first write meets a board before it has caught up
DEADLINE_MARGIN_S = 0.5  # the checks date the end of a fault in favour of the boards
MAX_LIMITS = 3  # whatever hinders the boards, they get no more than so many times their limit
WARM_UP_S = 0.3  # the clients are back for this long before the next fault, whose onset they have to show


@dataclass
class AwaitedHeal:
    """One heal, from its last write on. Without faults, it is only a wait for the boards to agree.

    recovered_ns: since when the faults have been over, and their boards have joined.
    hindered_ns: when another fault last slowed the boards down.
    """

    faults: Heal
    is_quiet: bool
    recovered_ns: int | None = None
    hindered_ns: int = 0
    has_begun_watching: bool = False


class HealWatch:
    """Its methods run in the clients' task, unless they say otherwise.

    limit_s: the boards' time to agree.
    list_survivors: returns the boards that are not gone for good.
    missed_heals: gets each heal after which the boards have not caught up as they promise.
    """

    def __init__(
        self,
        loop: RequestLoop,
        injector: FaultInjector,
        agreement: Agreement,
        limit_s: float,
        list_survivors: Callable[[], Sequence[str]],
        missed_heals: list[MissedHeal],
    ) -> None:
        self._loop, self._injector, self.agreement = loop, injector, agreement
        self._limit_ns = round(limit_s * 1e9)
        self._list_survivors, self.missed_heals = list_survivors, missed_heals
        self._writes = HealWrites(loop, agreement.has_kinds)
        self._expected: dict[str, AwaitedHeal] = {}  # by fault
        self._applied_faults: dict[str, PlannedFault] = {}  # those of them that have acted, with their real boards
        self._current: AwaitedHeal | None = None
        self._faults_wait_until_s = 0.0
        injector.stage_listeners.append(self._on_fault_record)
        injector.is_heal_awaited = self._is_under_way

    def expect(self, faults: Heal, *, is_quiet: bool) -> None:
        """Call it from any task, before these faults begin."""
        self._expected |= dict.fromkeys((fault.id for fault in faults), AwaitedHeal(faults, is_quiet))

    def begin_rest(self) -> None:
        """Has the clients fall silent until the boards agree, without a fault. May be called from any task."""
        self._faults_wait_until_s = math.inf
        self._loop.task.call_soon(partial(self._begin, AwaitedHeal((), is_quiet=True), 0.0))

    def write_ahead_of(self, faults: Heal) -> None:
        """Gives a board that these faults will hold a write of its own to lose. May be called from any task."""

        def write() -> None:
            writers = choose_recovery_writers(faults, self._list_askable_boards())
            self._writes.write_once(writers[:1], math.inf)

        self._loop.task.call_soon(write)

    def _is_under_way(self) -> bool:
        """May be called from any task."""
        return self._loop.task.now_s() < self._faults_wait_until_s and self._loop.task.is_alive

    def _on_fault_record(self, fault: PlannedFault, record: FaultRecord) -> None:
        """May be called from any task. Applying a fault such as a trap only arms it."""
        is_triggered = kind_named(fault.kind).power_effect == OFF_WHEN_TRIGGERED
        acting_stage = FaultStage.PROVEN if is_triggered else FaultStage.APPLIED
        if record.stage is acting_stage and fault.id in self._expected:
            self._loop.task.call_soon(partial(self._expect_end, fault, record))

    def _expect_end(self, fault: PlannedFault, record: FaultRecord) -> None:
        loop = self._loop
        self._applied_faults[fault.id] = describe_as_applied(fault, record)
        lead_s = min(MAX_LEAD_S, MAX_LEAD_SHARE * fault.held_s)
        begin_s = loop.task.now_s() + fault.held_s - lead_s
        begin = partial(self._begin_if_due, self._expected[fault.id], begin_s + lead_s / 2)
        loop.task.call_at(begin_s - loop.lead_s, begin)

    def _begin_if_due(self, heal: AwaitedHeal, write_until_s: float) -> None:
        has_acted = all(fault.id in self._applied_faults for fault in heal.faults)
        is_due = has_acted and self._is_in_place(heal) and not self._is_disturbed(heal)
        if is_due and self._current is None and not self._loop.is_draining and self.agreement.can_watch():
            self._begin(heal, write_until_s)

    def _begin(self, heal: AwaitedHeal, write_until_s: float) -> None:
        loop = self._loop
        self._current, self._faults_wait_until_s = heal, math.inf
        if heal.is_quiet:
            loop.begin_silence()
            self._injector.quiet_from_ns |= {fault.id: loop.now_ns() for fault in heal.faults}
        if heal.faults:
            writers = choose_last_writers(self._list_as_applied(heal), self._list_askable_boards())
            self._writes.write_once(writers, max(write_until_s, loop.task.now_s() + loop.lead_s + MIN_WRITING_S))
        self._poll(heal)

    def _list_as_applied(self, heal: AwaitedHeal) -> list[PlannedFault]:
        return [self._applied_faults[fault.id] for fault in heal.faults]

    def _list_askable_boards(self) -> list[str]:
        return [board for board in self._list_survivors() if board in self._loop.boards]

    def _is_in_place(self, heal: AwaitedHeal) -> bool:
        return any(fault in heal.faults for fault in self._injector.list_faults_in_place())

    def _is_disturbed(self, heal: AwaitedHeal) -> bool:
        """Whether another fault keeps the boards apart, as one does that has lasted longer than planned."""
        return any(
            fault not in heal.faults and prevents_agreement(fault) for fault in self._injector.list_faults_in_place()
        )

    def _poll(self, heal: AwaitedHeal) -> None:
        task = self._loop.task
        is_over = self._injector.stop.is_set() or self._is_disturbed(heal) or self._watch_boards(heal)
        awaits_return = not heal.is_quiet and heal.recovered_ns is None
        interval_s = RETURN_POLL_INTERVAL_S if awaits_return else POLL_INTERVAL_S
        # After the agreement, one more interval keeps the next request clear of the figure's error.
        task.call_at(task.now_s() + interval_s, partial(self._end if is_over else self._poll, heal))

    def _watch_boards(self, heal: AwaitedHeal) -> bool:
        """Returns whether they have agreed, or missed their deadline."""
        if heal.recovered_ns is None:
            self._look_for_return(heal)
            return False
        boards, now_ns = self._list_survivors(), self._loop.now_ns()
        if not heal.has_begun_watching:
            heal.has_begun_watching = True
            self.agreement.begin(boards)
        if not (lag := self.agreement.find_lag(boards)):
            return True
        if self._has_mild_fault():
            heal.hindered_ns = now_ns
        if self._injector.watch.obstacle or now_ns < self._find_deadline_ns(heal.recovered_ns, heal.hindered_ns):
            return False
        self.agreement.give_up(boards)
        self._report_lag(heal, lag, round((now_ns - heal.recovered_ns) / 1e9, 2))
        return True

    def _has_mild_fault(self) -> bool:
        """Whether a link is lossy or slow, or a clock is wrong."""
        faults = *self._injector.list_faults_in_place(), *self._injector.list_lasting_faults()
        kinds = (kind_named(fault.kind) for fault in faults)
        return any(kind.link_effect == SLOWED or kind.clock_effect for kind in kinds)

    def _look_for_return(self, heal: AwaitedHeal) -> None:
        if self._is_in_place(heal) or self._injector.list_joining_boards():
            return
        heal.recovered_ns = self._loop.now_ns()
        if not heal.is_quiet:
            writers = choose_recovery_writers(self._list_as_applied(heal), self._list_askable_boards())
            self._writes.keep_writing(writers, lambda: self._current is heal and self.agreement.shows_updates())

    def _find_deadline_ns(self, recovered_ns: int, hindered_ns: int) -> int:
        """The limit begins again after a mild fault, a mishap or a new connection, but cannot do so for ever."""
        restarted_ns = max(recovered_ns, hindered_ns, self.agreement.connected_ns, self._injector.watch.last_stall_ns())
        last_start_ns = recovered_ns + (MAX_LIMITS - 1) * self._limit_ns
        return min(restarted_ns, last_start_ns) + self._limit_ns + round(DEADLINE_MARGIN_S * 1e9)

    def _report_lag(self, heal: AwaitedHeal, lag: Lag, waited_s: float) -> None:
        for state, boards in lag.items():
            # Under load, sound boards may never have equal digests at one instant.
            if self.agreement.is_promised(state) and (heal.is_quiet or state != DIGESTS):
                fault_ids = [fault.id for fault in heal.faults]
                self.missed_heals.append({"faults": fault_ids, "state": state, "boards": boards, "waited_s": waited_s})

    def _end(self, heal: AwaitedHeal) -> None:
        self._current, self._faults_wait_until_s = None, self._loop.task.now_s() + WARM_UP_S
        if heal.is_quiet:
            self._loop.end_silence()
