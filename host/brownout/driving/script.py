"""A script whose moments are given one by one. It remembers them as a campaign would have them.

Every step gets a time of its own on the campaign's clock. So that campaign takes the same steps at the same instants.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace

from ..config.campaign.fault_spec import MIN_FAULT_S, FaultSpec
from ..config.campaign.waits import UP, Wait
from ..config.faults import kinds
from ..config.faults.planned import PlannedFault
from ..execution.faults.holds import LINK_RULE
from ..execution.faults.injector import ROUNDING_S
from ..execution.script.injector import ScriptInjector
from ..execution.script.moments import Moment, has_scripted_end
from ..history.types import FaultStage
from ..util.clock import WallClock

STEP_S = MIN_FAULT_S  # the least time between two steps
LEAD_S = 10 * ROUNDING_S  # a step is waited for, as in its campaign, only if it is given so long before its time
MIN_DURATION_S = 0.05  # of a campaign


class OpenScript(ScriptInjector):
    """Mixed into a subject's script injector. The methods that wait must be called in the session's task."""

    def open(self) -> None:
        self.specs: dict[str, FaultSpec] = {}  # by the id of their fault
        self.open_faults: dict[str, PlannedFault] = {}  # these last until `end_faults`
        self.waits: list[Wait] = []
        self._timed_faults: list[PlannedFault] = []  # the script has yet to end these, after their `for_s`
        self._last_step_s = 0.0

    def start_script(self) -> None:
        """Does nothing, since the session's own task carries out the moments."""

    def note_outlasted_faults(self, step: str) -> None:
        """Does nothing, since no step was planned to lie inside a fault."""

    def iter_polls(self, fault: PlannedFault, deadline_ns: int, interval_s: float) -> Iterator[None]:
        if fault.id not in self._end_turns:
            yield from super().iter_polls(fault, deadline_ns, interval_s)
        while not self.wait_for_end_turn(fault, interval_s):
            yield

    # Time.

    def find_next_step_s(self) -> float:
        """The first time that is still to come, and that no other step has."""
        earliest_s = max(self.campaign_clock.elapsed_s() + LEAD_S, self._last_step_s + STEP_S - LEAD_S)
        at_s = round(math.ceil(earliest_s / STEP_S) * STEP_S, 2)
        while at_s <= self._last_step_s or any(fault.end_s == at_s for fault in self._timed_faults):
            at_s = round(at_s + STEP_S, 2)
        return at_s

    def find_next_fault_s(self) -> float:
        return self.find_next_step_s()

    def sleep(self, seconds: float) -> None:
        """The boot that ends a fault is waited for, so this may take longer."""
        until_ns = self.testbed.now_ns() + round(seconds * 1e9)
        while (remaining_s := (until_ns - self.testbed.now_ns()) / 1e9) > 0 and not self.no_new_faults.is_set():
            if not self._end_next_timed_faults(self.campaign_clock.elapsed_s() + remaining_s + LEAD_S):
                self.no_new_faults.wait(remaining_s)

    def take_step(self, moment: Moment) -> None:
        while self._end_next_timed_faults(moment.at_s):
            continue
        self._wait_and_carry_out(moment)

    def _end_next_timed_faults(self, until_s: float) -> bool:
        """Returns whether any were due by that time."""
        end_s = min((fault.end_s for fault in self._timed_faults), default=math.inf)
        if end_s > until_s:
            return False
        due_faults = [fault for fault in self._timed_faults if fault.end_s == end_s]
        self._timed_faults = [fault for fault in self._timed_faults if fault not in due_faults]
        self._wait_and_carry_out(Moment(end_s, ends=due_faults))
        return True

    def _wait_and_carry_out(self, moment: Moment) -> None:
        self._stop_clock_at(moment.at_s)
        self._last_step_s = moment.at_s
        self._carry_out(moment)
        self.campaign_clock.set_paused(paused=False)

    # Faults.

    def begin_faults(self, faults: Sequence[tuple[FaultSpec, PlannedFault]], *, are_open: bool) -> None:
        """All have the same `at_s`."""
        # In real time a fault ends by itself, since the user's code may be busy with something else by then.
        is_real_time = isinstance(self.testbed.clock, WallClock)
        for spec, fault in faults:
            self.specs[fault.id] = spec
            self.faults.append(fault)
            if are_open:
                self.open_faults[fault.id] = fault
            elif has_scripted_end(fault) and not is_real_time:
                self._timed_faults.append(fault)
            else:
                continue
            self._end_turns[fault.id] = self.testbed.clock.signal()
        self.take_step(Moment(faults[0][1].at_s, starts=[fault for _spec, fault in faults]))

    def end_faults(self, fault_ids: Sequence[str]) -> None:
        """Ends those of them that are open."""
        faults = [fault for fault in self.open_faults.values() if fault.id in fault_ids]
        if faults:
            at_s = self.find_next_step_s()
            self._note_ends(faults, at_s)
            self.take_step(Moment(at_s, ends=faults))

    def _note_ends(self, faults: Sequence[PlannedFault], at_s: float) -> None:
        for fault in faults:
            for_s = round(at_s - fault.at_s, 3)
            self.faults[self.faults.index(fault)] = replace(fault, for_s=for_s)
            if self.open_faults.pop(fault.id, None):
                self.specs[fault.id] = replace(self.specs[fault.id], for_s=for_s)

    def is_in_place(self, fault: PlannedFault) -> bool:
        return fault.id not in self._ended and not (fault.id in self._end_turns and self._end_turns[fault.id].is_set())

    def has_met_no_message(self, fault_id: str) -> bool:
        """Whether it is a fault of the links that could not be proven if it ended now."""
        rule_ids = self.holds_on(LINK_RULE).boards_held_by(fault_id)
        is_decided = self._stages[fault_id] & {FaultStage.PROVEN, FaultStage.UNPROVEN}
        if not rule_ids or is_decided or self.testbed.may_send_nothing:
            return False
        return not any(count.matched for count in self.testbed.link.counts(set(rule_ids)))

    # The end.

    def wait_until_up(self) -> None:
        """The last step. It also makes the campaign one that runs step by step."""
        at_s = round(max([self.find_next_step_s(), self._find_last_end_s() + STEP_S, MIN_DURATION_S]), 3)
        self.waits.append(Wait(at_s, UP))
        self.take_step(Moment(at_s, waits=self.waits[-1:]))

    def close(self) -> float:
        """Returns the script's duration. After an error, the session heals the faults that are still open."""
        if self.open_faults:
            self._note_ends(list(self.open_faults.values()), self.find_next_step_s())
        duration_s = max(self._last_step_s, self._find_last_end_s(), MIN_DURATION_S)
        self._note_ends([fault for fault in self.faults if kinds.FOR_GOOD in fault.parameters], duration_s)
        self.has_steps_left = False
        return duration_s

    def _find_last_end_s(self) -> float:
        return max((spec.end_s for spec in self.specs.values()), default=0.0)
