"""What the clients of one run have in common: how much they ask, and when, and for what.

With odd clients some runs have tides, in which most of them remove what others have put; beats, at which all act at
the same moment, as timed jobs do; and keys that are seldom used. The seed says which; a plan may ask for an ebb. Once
the time of full load is over a trickle shows whether things go on. Must not send anything.
"""

from __future__ import annotations

import math
from itertools import accumulate
from random import Random

from ..campaign.workload import WorkloadPlan

TRICKLE_PER_S = 3.0
TIDE_S = 1.0
USUAL_EBB = 0.4  # of each tide
BEAT_S = 0.25
OFTEN = 0.85
MORE = 10  # times as often as in the mix


class Habits:
    """passed_s: seconds since the load began."""

    def __init__(self, plan: WorkloadPlan, seed: int) -> None:
        self._plan = plan
        self._skewed, tidal, self._together = (
            plan.odd > 0 and Random(f"{seed} {name}").random() < 0.5 for name in ("keys", "tides", "beats")
        )
        self._ebb = plan.ebb or (USUAL_EBB if tidal else 0.0)
        self._names = sorted(plan.mix)
        self._weights: dict[tuple[bool, bool], list[float]] = {}  # (ebb, full load) -> running sums, by name

    def is_full(self, passed_s: float) -> bool:
        return not self._plan.full_s or passed_s < self._plan.full_s

    def rate(self, per_s: float, passed_s: float) -> float:
        """What is left of it by then."""
        return per_s if self.is_full(passed_s) else min(per_s, TRICKLE_PER_S)

    def due(self, due_s: float) -> float:
        """When a client acts that would at that time."""
        return math.ceil(due_s / BEAT_S) * BEAT_S if self._together else due_s

    def ebbs(self, passed_s: float) -> bool:
        """Whether it is ebb, so long after the load's begin."""
        return self.is_full(passed_s) and passed_s % TIDE_S > (1 - self._ebb) * TIDE_S

    def removes(self, random: Random, passed_s: float) -> bool:
        """Whether a client puts nothing at all where it would put a value."""
        return self.ebbs(passed_s) and random.random() < OFTEN

    def keys(self, random: Random, most: int) -> int:
        """How many of them come into question: few for most operations, so that the others are written seldom."""
        return max(1, most // 4) if self._skewed and random.random() < OFTEN else most

    def operation(self, random: Random, passed_s: float) -> str:
        """One of the mix: at ebb mostly one that takes away; of a trickle one that mends, or a read, which no state
        refuses.
        """
        ebb, full = self.ebbs(passed_s), self.is_full(passed_s)
        if (ebb, full) not in self._weights:
            self._weights[ebb, full] = list(accumulate(self._weight(name, ebb, full) for name in self._names))
        return random.choices(self._names, cum_weights=self._weights[ebb, full])[0]

    def _weight(self, name: str, ebb: bool, full: bool) -> float:
        row, weight = self._plan.row_of(name), self._plan.mix[name]
        if full:
            return weight * (MORE if ebb and row.takes else 1)
        return weight * (MORE**2 if row.mends else MORE if row.closing else 1)
