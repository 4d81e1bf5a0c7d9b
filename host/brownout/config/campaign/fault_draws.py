"""Decides in which order a seed's random numbers go to a campaign's faults, so that `--for` changes none of them.

With one seed, a shorter run is the beginning of a longer one:

    as written     f01   f02    f03 |
    --for less     f01   f02 |
    --for more     f01   f02    f03    f04   f05 |

The faults of the campaign as written are always drawn first and in full, from one stream of random numbers. A shorter
run keeps those that fit. A longer run adds faults that have streams of their own.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from itertools import takewhile
from random import Random
from typing import NamedTuple, Protocol

from ...errors import UsageError
from ..faults import kinds
from ..faults.planned import PlannedFault
from .field_failures import CHURN
from .file import Campaign, FaultSpec, NemesisSpec

NEMESIS = "nemesis"  # the table that draws random faults; error messages name it as their place
MAX_NEMESIS_FAULTS = 100_000  # more than one a second for a whole day


class Planner(Protocol):
    """What this module needs of planner.FaultPlanner. Both methods draw from `random`."""

    campaign: Campaign
    random: Random

    def plan_fault(self, spec: FaultSpec) -> PlannedFault: ...

    def generate_random_fault(self, kind: str, at_s: float, for_s: float) -> FaultSpec: ...


class NemesisTurn(NamedTuple):
    """The kind and time of a random fault. Its boards and parameters are drawn later."""

    kind: str
    at_s: float
    for_s: float

    @property
    def end_s(self) -> float:
        return self.at_s + self.for_s


def draw_faults(planner: Planner, seed: int) -> tuple[list[PlannedFault], list[PlannedFault]]:
    """Returns all faults (listed, of the nemesis, and of churn), and those of the nemesis. They have no ids yet."""
    campaign = planner.campaign
    written = campaign.as_written or campaign

    # First everything that the campaign as written has.
    drafts_by_spec = _draw_listed_faults(planner, written)
    specs, next_turn = (
        draw_nemesis_specs(planner, written.nemesis, written.duration_s) if written.nemesis else ([], None)
    )
    nemesis_drafts = [planner.plan_fault(spec) for spec in specs]
    churn_drafts = []
    if churn := campaign.churn:
        churning = planner.plan_fault(FaultSpec(CHURN, churn.kind, 0.0, 0.0, select=churn.select)).boards
        outages = churn.draw_faults(churning, campaign.duration_s, seed, campaign.source)
        churn_drafts = [planner.plan_fault(outage) for outage in outages]

    # A repetition of a listed fault has a stream of its own, because an earlier one may not fit into a shorter run.
    listed_drafts = []
    for spec in campaign.faults:
        if drawn := drafts_by_spec.get(_identify_spec(spec)):
            listed_drafts.append(drawn.pop(0))
        else:
            planner.random = Random(f"{campaign.name}:{seed}:{spec.place}:{spec.at_s:.3f}")
            listed_drafts.append(planner.plan_fault(spec))

    if campaign.duration_s < written.duration_s:
        nemesis_drafts = [*takewhile(lambda draft: draft.at_s + draft.for_s <= campaign.duration_s, nemesis_drafts)]
    elif campaign.nemesis and next_turn:
        planner.random = Random(f"{campaign.name}:{seed}:{NEMESIS}")
        for turn in _iter_turns(planner, campaign.nemesis, next_turn):
            if turn.end_s > campaign.duration_s:
                break
            nemesis_drafts.append(planner.plan_fault(_generate_fault(planner, turn)))
    return [*listed_drafts, *nemesis_drafts, *churn_drafts], nemesis_drafts


def _draw_listed_faults(planner: Planner, written: Campaign) -> dict[str, list[PlannedFault]]:
    """The drafts of the listed faults, by `_identify_spec`."""
    drafts_by_spec = defaultdict(list)
    for spec in written.faults:
        try:
            drafts_by_spec[_identify_spec(spec)].append(planner.plan_fault(spec))
        except UsageError:
            if spec in planner.campaign.faults:  # a mistake in a fault that this run leaves out does not stop it
                raise
    return drafts_by_spec


def _identify_spec(spec: FaultSpec) -> str:
    return repr(replace(spec, at_s=float(spec.at_s)))


def draw_nemesis_specs(planner: Planner, nemesis: NemesisSpec, until_s: float) -> tuple[list[FaultSpec], NemesisTurn]:
    """The random faults that end by then, and the first one that does not."""
    specs = []
    for turn in _iter_turns(planner, nemesis, _draw_turn(planner.random, nemesis, 0.0)):
        if turn.end_s > until_s:
            break
        specs.append(_generate_fault(planner, turn))
    return specs, turn


def _generate_fault(planner: Planner, turn: NemesisTurn) -> FaultSpec:
    return planner.generate_random_fault(turn.kind, round(turn.at_s, 3), turn.for_s)


def _draw_turn(random: Random, nemesis: NemesisSpec, previous_s: float) -> NemesisTurn:
    at_s = previous_s + random.uniform(*nemesis.every_s)
    kind = random.choice(nemesis.kinds)
    for_s = round(random.uniform(*nemesis.for_s), 3) if kinds.KINDS[kind].has_duration else 0.0
    return NemesisTurn(kind, at_s, for_s)


def _iter_turns(planner: Planner, nemesis: NemesisSpec, turn: NemesisTurn) -> Iterator[NemesisTurn]:
    """Yields this turn and those after it. Raises UsageError if the caller asks for too many."""
    for _ in range(MAX_NEMESIS_FAULTS + 1):  # no estimate will do: one long fault can end the series early
        yield turn
        turn = _draw_turn(planner.random, nemesis, turn.at_s)
    count = round(2 * planner.campaign.duration_s / sum(nemesis.every_s))
    raise UsageError(
        f"{planner.campaign.source}: nemesis.every_s: that makes about {count} faults; allowed:"
        f" {MAX_NEMESIS_FAULTS}. Raise it, or shorten the run"
    )
