"""Brings the campaign's own faults of clocks into an attack. None gets larger or longer than the campaign has it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from random import Random

from ...config.campaign.file import Campaign, FaultSpec
from ...config.campaign.planner import is_drift_measurable
from ...config.faults.kinds import CLOCK_KINDS

FAULT_SHARE = 0.75  # of the seeds that get each of these faults; a board with a wrong clock is excused from some checks


def draw_clock_faults(campaign: Campaign, boards: Sequence[str], length_s: float, random: Random) -> list[FaultSpec]:
    """Each fault gets boards of its own, since those on one clock would add up. A drift begins with the attack."""
    faults = [fault for fault in campaign.faults if fault.kind in CLOCK_KINDS and random.random() < FAULT_SHARE]
    free_boards, drawn = list(boards), []
    for fault in random.sample(faults, len(faults)):
        if isinstance(fault.select, tuple):
            count = len(fault.select)
        else:
            count = {"all": len(boards), "majority": len(boards) // 2 + 1}.get(str(fault.select), 1)
        selected = sorted(random.sample(free_boards, min(count, len(free_boards))))
        free_boards = [board for board in free_boards if board not in selected]
        at_s = 0.0 if fault.kind == "drift" else random.uniform(0, length_s)
        for_s = min(fault.for_s, length_s - at_s)
        if selected and (fault.kind != "drift" or is_drift_measurable(fault.parameters["ppm"], round(for_s, 3))):
            drawn.append(replace(fault, at_s=at_s, for_s=for_s, jitter_s=0.0, when=None, select=tuple(selected)))
    return drawn
