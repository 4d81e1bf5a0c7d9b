"""Estimates how many new states a search would still find, and whether it is worth continuing.

Seeds are treated as samples, and their states (coverage.py) as species. The number of states that only one seed reached
predicts the number not yet reached (Good, Biometrika 40, 1953; for software testing: Boehme, STADS, TOSEM 27, 2018).
Must not know what a state is.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

MOST_POINTS = 64  # on the curve, besides the last; beyond that, every second point is dropped
LEAST_SEEDS = 20  # needed for an estimate
WORTH = 1.0  # continuing is worthwhile if as many seeds again are expected to find this many new states


@dataclass
class Novelty:
    """The combined coverage of all seeds so far. Seconds are counted from the start of the search."""

    seeds: int = 0
    last_new_seconds: float = 0.0
    last_new_seeds: int = 0  # the number of seeds tried when the last new state was found
    _points: list[tuple[int, int]] = field(default_factory=list)  # of the curve
    _met_by: Counter[int] = field(default_factory=Counter)  # state -> the number of seeds that reached it
    _apart: int = 1  # seeds between two points of the curve

    def add(self, met: Iterable[int], seconds: float) -> int:
        """Adds the states of one more seed; returns how many are new."""
        before = len(self._met_by)
        self._met_by.update(met)
        self.seeds += 1
        new = len(self._met_by) - before
        if new:
            self.last_new_seconds, self.last_new_seeds = seconds, self.seeds
        if self.seeds % self._apart == 0:
            self._points.append((self.seeds, self.states))
            if len(self._points) > MOST_POINTS:
                self._apart *= 2
                self._points = [point for point in self._points if point[0] % self._apart == 0]
        return new

    @property
    def states(self) -> int:
        return len(self._met_by)

    @property
    def curve(self) -> list[tuple[int, int]]:
        """(seeds, states seen by then), up to now."""
        between = [point for point in self._points if point[0] < self.seeds]
        return [*between, (self.seeds, self.states)] if self.seeds else []

    def expected(self) -> float:
        """Estimates how many new states the same number of seeds again would find.

        Uses Chao's estimate of the unseen states, and the rate at which they would appear (Colwell et al., Journal of
        Plant Ecology 5, 2012).
        """
        often = Counter(self._met_by.values())
        once, twice, seeds = often[1], often[2], self.seeds
        if not once:
            return 0.0
        unseen = (seeds - 1) / seeds * (once * once / (2 * twice) if twice else once * (once - 1) / 2)
        return unseen * (1 - (1 - once / (seeds * unseen + once)) ** seeds) if unseen else 0.0

    @property
    def worth_it(self) -> bool | None:
        """Whether to continue; None with fewer than LEAST_SEEDS seeds."""
        return None if self.seeds < LEAST_SEEDS else self.expected() >= WORTH

    def told(self) -> str:
        """Returns the advice for the user."""
        if self.worth_it is None:
            return f"Too early to say whether it is worth continuing: that takes {LEAST_SEEDS} seeds."
        if not self.worth_it:
            more = f"as many seeds again would hardly add one new state to the {self.states} seen"
            return f"It is not worth continuing: {more}; try another campaign."
        count = round(self.expected())
        more = f"{count} new state{'s' if count > 1 else ''} to the {self.states} seen"
        return f"It is worth continuing: as many seeds again would add about {more}."

    def to_document(self) -> dict[str, Any]:
        return {
            "states": self.states,
            "last_new_seconds": round(self.last_new_seconds, 3),
            "seeds_since_new": self.seeds - self.last_new_seeds,
            "expected_new": round(self.expected(), 1) if self.seeds else None,
            "worth_it": self.worth_it,
            "curve": [list(point) for point in self.curve],
        }
