"""Lists the campaigns that may show a simulated failure on slower boards, the most promising first."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from ....config.campaign.file import Campaign, FaultSpec
from ....config.campaign.steps import stretch_campaign
from ....config.faults.kinds import KINDS, POWER_FAULTS
from ..fault_lengths import keep_fault_lengths
from .many_chances import iter_drafts_with_many_chances
from .slower_boards import SEARCH_HASTE, slow_down_boards

SLOWDOWNS = (1.0, SEARCH_HASTE, 15.0)
MAX_DURATION_S = 300.0
MIN_CYCLE_S = 0.1
BOARD_SEEDS = 6


def iter_drafts(campaign: Campaign, larger: Sequence[Campaign], seed: int) -> Iterator[Campaign]:
    """First the campaign itself at each pace, and last those that give its failure many chances.

    larger: earlier stages of its shrinking, which may have ended on a coincidence that they do not need.
    seed: that of the boards' random numbers when it failed.
    """
    free = replace(campaign, chance={}, sim={}, timing={"seed": seed, **campaign.timing})
    drafts = [stretch_campaign(slow_down_boards(free, slowdown), slowdown) for slowdown in SLOWDOWNS]
    # Not every timeout grows with the boards' times, and shrinking may give the boards their own times back.
    drafts = [keep_fault_lengths(draft, free) for draft in drafts]
    yield from (draft for draft in drafts if draft is drafts[0] or draft.duration_s <= MAX_DURATION_S)
    for stage in reversed(larger):
        if not stage.sim and stage != campaign and stage.duration_s <= MAX_DURATION_S:
            yield slow_down_boards(replace(stage, chance={}, checks=campaign.checks), 1.0)
    repeating = iter_drafts_with_many_chances(slow_down_boards(free, 1.0))
    yield from (draft for draft in repeating if draft.duration_s <= MAX_DURATION_S)


def iter_variants(draft: Campaign) -> Iterator[Campaign]:
    """Small changes that may make a draft fail more often."""
    # The requests that follow a script may cover its damage, unless a check has had the time to see that.
    yield replace(draft, duration_s=round(draft.duration_s + 1.0, 3))
    # The boards' random timeouts follow from timing.seed on any rig, and some suit a script better.
    for seed in range(BOARD_SEEDS):
        yield replace(draft, timing={**draft.timing, "seed": seed})
    # A pause in which boards must converge is the dearest to try.
    yield replace(draft, duration_s=round(draft.duration_s + draft.checks.converge_within_s + 2.0, 3))


def restrict_to_kinds(campaign: Campaign, kinds: frozenset[str]) -> Campaign | None:
    """Restarts boards in whichever way the rig can. None if the campaign needs any other fault that it lacks."""

    def substitute(fault: FaultSpec) -> FaultSpec:
        is_restart = fault.kind in POWER_FAULTS and not KINDS[fault.kind].journal_effect
        if fault.kind in kinds or not is_restart:
            return fault
        if "cycle" not in kinds:
            return replace(fault, kind="reset", for_s=0.0, parameters={})
        for_s = round(min(max(MIN_CYCLE_S, fault.for_s), campaign.duration_s - fault.at_s), 3)
        return replace(fault, kind="cycle", for_s=for_s, parameters={})

    restricted = replace(campaign, faults=tuple(map(substitute, campaign.faults)))
    needed_kinds = {*restricted.kinds, *("hold" for wait in campaign.waits if wait.message)}
    return restricted if needed_kinds <= kinds else None
