"""Carries out the quiet heals of a run, so that the boards recover without the help of our own requests.

    fault        |--------------------------|
    boards                                  |- boot, join -|- catch up -|
    requests      x xx x  x x  xx x  w                                     x xx  x
                                     |------------- silence -------------|

The silence begins with a last write (w), early enough for that to be over when the fault ends. It lasts until the
boards agree, or their deadline has passed. The next fault waits for it. Must not judge: the checks find a missed
deadline in the record.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from ...config.campaign.quiet_heals import Heal, prevents_agreement
from ...config.faults.kinds import OFF_WHEN_TRIGGERED, kind_named
from ...config.faults.planned import PlannedFault
from ...history.types import FaultRecord, FaultStage
from ..faults.injector import FaultInjector
from ..load.fault_edges import find_avoided_boards
from ..load.requests import RequestLoop
from .agreement import Agreement
from .last_writes import LastWrites

# The silence begins this long before the fault ends, but takes no more than that share of it.
MAX_LEAD_S, MAX_LEAD_SHARE = 1.0, 1 / 3
MIN_WRITING_S = 0.01
POLL_INTERVAL_S = 0.05  # also the time that the boards' last events get to arrive
DEADLINE_MARGIN_S = 0.5  # the checks date the end of a fault in favour of the boards
WARM_UP_S = 0.3  # the clients are back for this long before the next fault, whose onset they have to show


@dataclass
class Silence:
    """The silence of one quiet heal, while it lasts.

    recovered_ns: since when the faults have been over, and their boards have joined.
    """

    heal: Heal
    recovered_ns: int | None = None
    has_begun_watching: bool = False


class QuietHeals:
    """Its methods run in the clients' task, unless they say otherwise. limit_s: the boards' time to agree."""

    def __init__(
        self, heals: Sequence[Heal], loop: RequestLoop, injector: FaultInjector, agreement: Agreement, limit_s: float
    ) -> None:
        self._heal_by_fault = {fault.id: heal for heal in heals for fault in heal}
        self._loop, self._injector, self._agreement = loop, injector, agreement
        self._limit_ns = round(limit_s * 1e9)
        self._last_writes = LastWrites(loop)
        self._avoided_boards: dict[str, set[str]] = {}  # for each of those faults that has acted
        self._silence: Silence | None = None
        self._faults_wait_until_s = 0.0
        injector.stage_listeners.append(self._on_fault_record)
        injector.is_heal_quiet = self._is_under_way

    def _is_under_way(self) -> bool:
        """May be called from any task."""
        return self._loop.task.now_s() < self._faults_wait_until_s and self._loop.task.is_alive

    def _on_fault_record(self, fault: PlannedFault, record: FaultRecord) -> None:
        """May be called from any task. Applying a fault such as a trap only arms it."""
        is_triggered = kind_named(fault.kind).power_effect == OFF_WHEN_TRIGGERED
        acting_stage = FaultStage.PROVEN if is_triggered else FaultStage.APPLIED
        if record.stage is acting_stage and fault.id in self._heal_by_fault:
            self._loop.task.call_soon(partial(self._expect_end, fault, record))

    def _expect_end(self, fault: PlannedFault, record: FaultRecord) -> None:
        loop = self._loop
        self._avoided_boards[fault.id] = set(fault.parameters.get("to") or find_avoided_boards(fault, record))
        length_s = fault.held_s
        lead_s = min(MAX_LEAD_S, MAX_LEAD_SHARE * length_s)
        silent_from_s = loop.task.now_s() + length_s - lead_s
        begin = partial(self._begin_silence, self._heal_by_fault[fault.id], silent_from_s + lead_s / 2)
        loop.task.call_at(silent_from_s - loop.lead_s, begin)

    def _begin_silence(self, heal: Heal, write_until_s: float) -> None:
        loop, in_place = self._loop, self._injector.list_faults_in_place()
        has_acted = all(fault.id in self._avoided_boards for fault in heal)
        is_due = has_acted and any(fault in in_place for fault in heal) and not self._is_disturbed(heal)
        if not is_due or self._silence is not None or loop.is_draining or not self._agreement.can_watch():
            return
        self._silence, self._faults_wait_until_s = Silence(heal), math.inf
        loop.begin_silence()
        self._injector.quiet_from_ns |= {fault.id: loop.now_ns() for fault in heal}
        write_until_s = max(write_until_s, loop.task.now_s() + loop.lead_s + MIN_WRITING_S)
        self._last_writes.write(self._choose_writers(heal), write_until_s)
        self._poll(self._silence)

    def _choose_writers(self, heal: Heal) -> list[str]:
        """The boards that the faults leave alone. If there are none, any will do, unless they are all off."""
        avoided_boards = {board for fault in heal for board in self._avoided_boards[fault.id]}
        boards = [board for board in self._list_present_boards() if board in self._loop.boards]
        are_off = any(kind_named(fault.kind).power_effect for fault in heal)
        return [board for board in boards if board not in avoided_boards] or ([] if are_off else boards)

    def _list_present_boards(self) -> list[str]:
        cut_off_boards = self._injector.list_cut_off_boards()
        return [board for board in self._injector.testbed.names if board not in cut_off_boards]

    def _is_disturbed(self, heal: Heal) -> bool:
        """Whether another fault keeps the boards apart, as one does that has lasted longer than planned."""
        return any(fault not in heal and prevents_agreement(fault) for fault in self._injector.list_faults_in_place())

    def _poll(self, silence: Silence) -> None:
        task = self._loop.task
        is_over = self._injector.stop.is_set() or self._is_disturbed(silence.heal) or self._watch_boards(silence)
        # After the agreement, one more interval keeps the next request clear of the figure's error.
        task.call_at(task.now_s() + POLL_INTERVAL_S, self._end_silence if is_over else partial(self._poll, silence))

    def _watch_boards(self, silence: Silence) -> bool:
        """Returns whether they have agreed, or missed their deadline."""
        injector, boards = self._injector, self._list_present_boards()
        if silence.recovered_ns is None:
            is_in_place = any(fault in silence.heal for fault in injector.list_faults_in_place())
            if not is_in_place and not injector.list_joining_boards():
                silence.recovered_ns = self._loop.now_ns()
            return False
        if not silence.has_begun_watching:
            silence.has_begun_watching = True
            self._agreement.begin(boards)
        if self._agreement.have_agreed(boards):
            return True
        if injector.watch.obstacle or self._loop.now_ns() < self._find_deadline_ns(silence.recovered_ns):
            return False
        self._agreement.give_up(boards)
        return True

    def _find_deadline_ns(self, recovered_ns: int) -> int:
        """The limit begins again after a mishap or a new connection, but cannot do so for ever."""
        restarted_ns = max(recovered_ns, self._agreement.connected_ns, self._injector.watch.last_stall_ns())
        return min(restarted_ns, recovered_ns + 2 * self._limit_ns) + self._limit_ns + round(DEADLINE_MARGIN_S * 1e9)

    def _end_silence(self) -> None:
        self._silence, self._faults_wait_until_s = None, self._loop.task.now_s() + WARM_UP_S
        self._loop.end_silence()
