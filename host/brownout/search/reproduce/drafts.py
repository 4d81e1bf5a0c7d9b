"""Lists the campaigns that may show a simulated failure on slower boards, the most promising first."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import islice, product, starmap
from math import inf
from typing import NamedTuple

from ...config.campaign.file import Campaign, FaultSpec
from ...config.campaign.steps import stretch_campaign
from ...config.faults.kinds import KINDS, POWER_FAULTS
from .many_chances import iter_drafts_with_many_chances
from .phases import list_exchange_starts, list_hops
from .restate import STEP_S, Awaited, Restatement, Strays, Style
from .slower_boards import CLOCK_SLOWDOWN, SEARCH_HASTE, slow_down_boards, slow_down_clocks
from .trace import Trace

SLOWDOWNS = (SEARCH_HASTE, 15.0, 1.0, 50.0, CLOCK_SLOWDOWN)  # the last slows the clocks, and leaves the settings
STRETCHES = (1.0, SEARCH_HASTE, 15.0)  # of the campaign as it is
FIRST_SCRIPT_COUNT = 12  # so many scripts come before the drafts that leave more to chance
MAX_PHASES = 120  # a longer script could be neither shrunk in time nor read
MAX_REQUESTS = 80
MAX_DURATION_S = 300.0
AFTER_VIOLATION_NS = 2_000_000  # a script reaches this far beyond the violation, whose time is rounded
MAX_AFTERMATH_NS = 1_000_000_000  # how far it follows the boards beyond the last fault
BOARD_SEEDS = 6
MIN_CLOSENESS, MAX_PLACES_GAINED = 0.75, 4.0
STYLES = tuple(
    Style(strays, awaited, keeps_pauses)
    for awaited in Awaited
    for strays in (Strays.DROPPED, Strays.HELD, Strays.IGNORED)
    for keeps_pauses in (True, False)
)


class Recipe(NamedTuple):
    """The choices for one script, each as its place in STYLES, SLOWDOWNS or the restatements."""

    style: int
    slowdown: int
    restatement: int

    @property
    def rank(self) -> int:
        return self.style + 2 * self.slowdown + self.restatement


def list_restatements(trace: Trace) -> list[Restatement]:
    """Some lead the boards up to the violation, and some leave them alone after the last fault. Coarse ones first."""
    violation_ns = min(trace.violated_ns + AFTER_VIOLATION_NS, trace.healed_ns + MAX_AFTERMATH_NS)
    ends_ns = [
        end_ns
        for end_ns in dict.fromkeys((violation_ns, trace.healed_ns))
        if sum(request.arrivals[0][0] < end_ns for request in trace.requests) <= MAX_REQUESTS
    ]
    by_boundaries: dict[tuple[int, ...], Restatement] = {}
    for end_ns in ends_ns:
        coarse = Restatement(trace, end_ns)
        exchanges_ns = list_exchange_starts(coarse.phases, trace.messages)
        fine = Restatement(trace, end_ns, exchanges_ns)
        finest = Restatement(trace, end_ns, [*exchanges_ns, *list_hops(fine.phases)])
        for restatement in (coarse, fine, finest):
            by_boundaries.setdefault(tuple(phase.from_ns for phase in restatement.phases), restatement)
    restatements = sorted(by_boundaries.values(), key=lambda restatement: len(restatement.phases))
    return [restatement for restatement in restatements if len(restatement.phases) <= MAX_PHASES]


def iter_drafts(
    campaign: Campaign,
    restatements: Sequence[Restatement],
    larger: Sequence[Campaign],
    seed: int,
    measure_closeness: Callable[[Campaign], float],
) -> Iterator[Campaign]:
    """First the campaign itself at each pace, then scripts.

    larger: earlier stages of its shrinking, which may have ended on a coincidence that they do not need.
    seed: that of the boards' random numbers in the trace.
    measure_closeness: how far a script came, from 0 to 1 for one that has failed. It guides the order of the others.
    """
    free = replace(campaign, chance={}, sim={}, timing={"seed": seed, **campaign.timing})
    settings = {slowdown: slow_down_boards(free, slowdown) for slowdown in SLOWDOWNS}
    settings[CLOCK_SLOWDOWN] = settings[1.0]
    drafts = [stretch_campaign(settings[slowdown], slowdown) for slowdown in STRETCHES]
    yield from (draft for draft in drafts if draft is drafts[0] or draft.duration_s <= MAX_DURATION_S)
    for stage in reversed(larger):
        if not stage.sim and stage != campaign and stage.duration_s <= MAX_DURATION_S:
            yield slow_down_boards(replace(stage, chance={}, checks=campaign.checks), 1.0)

    scripts = _iter_scripts(settings, restatements, measure_closeness)
    yield from islice(scripts, FIRST_SCRIPT_COUNT)
    yield from (draft for draft in iter_drafts_with_many_chances(settings[1.0]) if draft.duration_s <= MAX_DURATION_S)
    yield from scripts


def _iter_scripts(
    settings: Mapping[float, Campaign],
    restatements: Sequence[Restatement],
    measure_closeness: Callable[[Campaign], float],
) -> Iterator[Campaign]:
    # Each list has its best guess first. Going by the sum of the places tries the good guesses of all lists early.
    recipes = starmap(Recipe, product(range(len(STYLES)), range(len(SLOWDOWNS)), range(len(restatements))))
    advance_by_recipe = dict.fromkeys(recipes, 0.0)
    while advance_by_recipe:
        recipe = min(advance_by_recipe, key=lambda one: one.rank - advance_by_recipe[one])
        del advance_by_recipe[recipe]
        slowdown = SLOWDOWNS[recipe.slowdown]
        draft = restatements[recipe.restatement].write_script(settings[slowdown], slowdown, STYLES[recipe.style])
        draft = slow_down_clocks(draft) if slowdown == CLOCK_SLOWDOWN else draft
        if draft.duration_s <= MAX_DURATION_S:
            yield draft
            closeness = measure_closeness(draft)
            for other, advance in advance_by_recipe.items():
                advance_by_recipe[other] = max(advance, _count_places_gained(other, recipe, closeness))


def _count_places_gained(recipe: Recipe, tried: Recipe, closeness: float) -> float:
    """A recipe moves up if it differs in a single choice from one that came close to the failure."""
    if closeness < MIN_CLOSENESS or sum(own != other for own, other in zip(recipe, tried, strict=True)) > 1:
        return 0.0
    # A script that fails only now and then is mostly disturbed by the boards' timers, so slower boards come next.
    if closeness == 1 and SLOWDOWNS[recipe.slowdown] > SLOWDOWNS[tried.slowdown]:
        return inf
    return MAX_PLACES_GAINED * closeness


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
        for_s = round(min(max(STEP_S, fault.for_s), campaign.duration_s - fault.at_s), 3)
        return replace(fault, kind="cycle", for_s=for_s, parameters={})

    restricted = replace(campaign, faults=tuple(map(substitute, campaign.faults)))
    needed_kinds = {*restricted.kinds, *("hold" for wait in campaign.waits if wait.message)}
    return restricted if needed_kinds <= kinds else None
