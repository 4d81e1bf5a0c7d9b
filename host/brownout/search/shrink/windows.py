"""Cuts the stretch before a violation out of a long campaign, so that shrinking need not simulate the whole night.

    0                                   from_s        violation   until_s        end
    |--------------------------------------|===============x=========|------------|

Pure. Must not judge whether the stretch still fails.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from ...config.campaign.file import Campaign
from ...config.campaign.steps import cut_steps
from ...config.faults.kinds import FOR_GOOD
from .reductions import truncate_campaign

FIRST_WIDTH_S = 60.0
WIDENING = 4
MIN_CUT_RUN_S = 90.0  # a shorter run is hardly longer than its first window
TAIL_S = 5.0  # after the violation, for the requests that it has already spoilt
SHORT_TAIL_S = 1.0  # the same for the beginning of a short run
MIN_FAULT_S = 0.05


class Window(NamedTuple):
    from_s: float
    until_s: float


def iter_windows(campaign: Campaign, violation_s: float | None) -> Iterator[Window]:
    """Ever wider stretches that end with the violation; the last begins at 0. None at all for a short campaign.

    violation_s: None if the check does not say when it failed; then the campaign's end stands for it.
    """
    if campaign.duration_s < MIN_CUT_RUN_S:
        return
    at_s = campaign.duration_s if violation_s is None else min(violation_s, campaign.duration_s)
    until_s, width_s = min(campaign.duration_s, max(0.0, at_s) + TAIL_S), FIRST_WIDTH_S
    while at_s - width_s > width_s / WIDENING:  # not worth a window of its own if little is left before it
        yield Window(at_s - width_s, until_s)
        width_s *= WIDENING
    yield Window(0.0, until_s)


def iter_beginnings(campaign: Campaign, violation_s: float | None) -> Iterator[Campaign]:
    """Ever longer beginnings that include the violation, as long as they save half of the campaign."""
    until_s = campaign.duration_s if violation_s is None else max(0.0, violation_s) + SHORT_TAIL_S
    while 2 * until_s <= campaign.duration_s:
        yield truncate_campaign(campaign, until_s)
        until_s *= WIDENING


def cut_window(campaign: Campaign, window: Window) -> Campaign | None:
    """The steps of that stretch, moved to time 0. None if it has no operation.

    A fault that reaches over an edge of the window is cut there. campaign: must list its operations.
    """
    duration_s = round(window.until_s - window.from_s, 3)
    faults = []
    for fault in campaign.faults:
        at_s = round(max(0.0, fault.at_s - window.from_s), 3)
        end_s = (
            duration_s if FOR_GOOD in fault.parameters else min(duration_s, fault.at_s + fault.for_s - window.from_s)
        )
        has_begun_inside = fault.at_s >= window.from_s and at_s + MIN_FAULT_S <= duration_s
        if has_begun_inside or end_s - at_s >= MIN_FAULT_S:
            faults.append(replace(fault, at_s=at_s, for_s=round(end_s - at_s, 3)))
    cut = cut_steps(campaign, window.from_s, window.until_s, faults)
    return cut if cut.workload.operations else None
