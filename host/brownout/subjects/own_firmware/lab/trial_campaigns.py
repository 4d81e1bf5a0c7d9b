"""Makes the campaign of a trial, by taking the other outages and their idle time out of the whole campaign.

    whole   |warm-up|cut  pause      i      |Wi-Fi lost  i  pause|        i: an input
    trial   |warm-up|i  |Wi-Fi lost  i  pause|

A trial has all inputs, in their order, since an earlier one may prepare a failure and a later one may show it. Time is
taken out only in whole cycles of the inputs that repeat, so these meet each outage as in the whole campaign. Pure.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from dataclasses import replace

from ....config.campaign.file import Campaign
from ....config.campaign.shared_state import BoardInput
from ....config.campaign.steps import list_steps, retime_events
from ....config.faults.outage_kinds import group_into_outages


class JoinedStretches:
    """Stretches of a campaign's time, put one after the other. Add them in order of time."""

    def __init__(self, cycle_ms: int) -> None:
        self.duration_s = 0.0
        self._cycle_ms = cycle_ms
        self._stretches: list[tuple[float, float, float]] = []  # from, until, and where it begins now

    def add(self, from_s: float, until_s: float) -> float:
        """Moves the stretch forward by as many whole cycles as there is room for. Returns where it begins now."""
        room_ms = round((from_s - self.duration_s) * 1000)
        pause_ms = room_ms % self._cycle_ms
        # A stretch that has to come later than it did does not wait for a cycle that is longer than all before it.
        if room_ms < 0 and self._cycle_ms > until_s * 1000:
            pause_ms = 0
        new_from_s = round(self.duration_s + pause_ms / 1000, 3)
        self._stretches.append((from_s, until_s, new_from_s))
        self.duration_s = round(new_from_s + until_s - from_s, 3)
        return new_from_s

    def pause_until(self, at_s: float) -> None:
        self.duration_s = round(max(self.duration_s, at_s), 3)

    def find_new_time(self, at_s: float) -> float | None:
        """None if that time was taken out."""
        for from_s, until_s, new_from_s in reversed(self._stretches):
            if from_s <= at_s <= until_s:
                return round(new_from_s + at_s - from_s, 3)
        return None


def keep_outages(campaign: Campaign, indexes: Collection[int]) -> Campaign:
    """Keeps the time before the first fault, and these of the campaign's outages, each with the pause after it."""
    outages = group_into_outages(campaign.faults)
    ends_s = [*(faults[0].at_s for faults in outages[1:]), campaign.duration_s]
    settling_s = _find_settling_time_s(campaign)
    timeline = JoinedStretches(_find_input_cycle_ms(campaign))
    timeline.add(0.0, outages[0][0].at_s)
    settled_s = 0.0  # in the trial: when the boards have had their time after the last outage so far
    for index, (faults, end_s) in enumerate(zip(outages, ends_s, strict=True)):
        start_s = faults[0].at_s
        if index in indexes:
            new_start_s = timeline.add(start_s, end_s)
            over_s = new_start_s + max(fault.end_s + fault.jitter_s for fault in faults) - start_s
            timeline.pause_until(over_s)
            settled_s = over_s + settling_s
            continue
        for from_s, until_s in _list_stretches_of_inputs(campaign, start_s, end_s, settling_s):
            # The outage that is left out would have waited for the boards, and its inputs with it. An input that came
            # sooner could miss a booting board, or hide that the boards do not agree.
            timeline.pause_until(settled_s)
            timeline.add(from_s, until_s)
    kept_faults = tuple(fault for index in sorted(indexes) for fault in outages[index])
    return retime_events(replace(campaign, faults=kept_faults), timeline.duration_s, timeline.find_new_time)


def _find_input_cycle_ms(campaign: Campaign) -> int:
    """After this time, all inputs that repeat by the campaign's clock do the same again. It is 1 if there are none."""
    assert campaign.under_test is not None
    cycle_ms = 1
    for entry in campaign.under_test.inputs:
        if entry.every_s and not entry.throughout:
            turn_count = math.lcm(len(entry.text) or 1, len(entry.times) or 1, 2 if entry.flips else 1)
            cycle_ms = math.lcm(cycle_ms, round(entry.every_s * 1000) * turn_count)
    return cycle_ms


def _find_settling_time_s(campaign: Campaign) -> float:
    """How long the campaign allows its boards to work again, and to agree."""
    under_test = campaign.under_test
    assert under_test is not None
    return under_test.back_within_s + (campaign.checks.converge_within_s if under_test.state_signs else 0.0)


def _list_stretches_of_inputs(
    campaign: Campaign, start_s: float, end_s: float, settling_s: float
) -> list[tuple[float, float]]:
    """For the inputs in that time: from each until it has had its effect. Stretches that overlap are joined."""
    spans_s = []
    for step in list_steps(campaign):
        is_inside = start_s <= step.at_s < end_s or step.at_s == end_s == campaign.duration_s
        if type(step) is BoardInput and is_inside:
            at_s = step.at_s or 0.0
            spans_s.append((at_s, min(end_s, at_s + step.for_s + settling_s)))
    stretches: list[tuple[float, float]] = []
    for from_s, until_s in sorted(spans_s):
        if stretches and from_s <= stretches[-1][1]:
            stretches[-1] = (stretches[-1][0], max(until_s, stretches[-1][1]))
        else:
            stretches.append((from_s, until_s))
    return stretches
