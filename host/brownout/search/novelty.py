"""Estimates how many new states a search would still find.

Seeds are treated as samples, and their states (coverage.py) as species. The number of states that only one seed reached
predicts the number not yet reached (Good, Biometrika 40, 1953; for software testing: Boehme, STADS, TOSEM 27, 2018).
States are coarse, so a bug may need no new one: their end is no reason to stop. Must not know what a state is.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from ..util.plurals import format_count

MAX_CURVE_POINTS = 64  # on the curve, besides the last; beyond that, every second point is dropped
MIN_SEEDS = 20  # needed for an estimate
MIN_EXPECTED_STATES = 1.0  # continuing is worthwhile if as many seeds again are expected to find this many new states


@dataclass
class CoverageGrowth:
    """The combined coverage of all seeds so far. Seconds are counted from the start of the search."""

    seeds: int = 0
    last_new_seconds: float = 0.0
    last_new_seeds: int = 0  # the number of seeds tried when the last new state was found
    _curve_points: list[tuple[int, int]] = field(default_factory=list)
    _seed_count_by_state: Counter[int] = field(default_factory=Counter)  # state -> the number of seeds that reached it
    _point_spacing: int = 1  # seeds between two points of the curve

    def add_seed(self, states: Iterable[int], elapsed_s: float) -> int:
        """Adds the states of one more seed; returns how many are new."""
        previous_count = len(self._seed_count_by_state)
        self._seed_count_by_state.update(states)
        self.seeds += 1
        new_count = len(self._seed_count_by_state) - previous_count
        if new_count:
            self.last_new_seconds, self.last_new_seeds = elapsed_s, self.seeds
        if self.seeds % self._point_spacing == 0:
            self._curve_points.append((self.seeds, self.state_count))
            if len(self._curve_points) > MAX_CURVE_POINTS:
                self._point_spacing *= 2
                self._curve_points = [point for point in self._curve_points if point[0] % self._point_spacing == 0]
        return new_count

    @property
    def state_count(self) -> int:
        return len(self._seed_count_by_state)

    @property
    def curve(self) -> list[tuple[int, int]]:
        """(seeds, states seen by then), up to now."""
        earlier_points = [point for point in self._curve_points if point[0] < self.seeds]
        return [*earlier_points, (self.seeds, self.state_count)] if self.seeds else []

    def expected_new_states(self) -> float:
        """Estimates how many new states the same number of seeds again would find.

        Uses Chao's estimate of the unseen states, and the rate at which they would appear (Colwell et al., Journal of
        Plant Ecology 5, 2012).
        """
        frequencies = Counter(self._seed_count_by_state.values())
        singletons, doubletons, seed_count = frequencies[1], frequencies[2], self.seeds
        if not singletons:
            return 0.0
        unseen_count = (
            (seed_count - 1)
            / seed_count
            * (singletons * singletons / (2 * doubletons) if doubletons else singletons * (singletons - 1) / 2)
        )
        return (
            unseen_count * (1 - (1 - singletons / (seed_count * unseen_count + singletons)) ** seed_count)
            if unseen_count
            else 0.0
        )

    @property
    def should_continue(self) -> bool | None:
        """Whether further seeds are expected to reach new states; None with fewer than MIN_SEEDS seeds."""
        return None if self.seeds < MIN_SEEDS else self.expected_new_states() >= MIN_EXPECTED_STATES

    def format_advice(self) -> str:
        """Returns the advice for the user."""
        if self.should_continue is None:
            return f"Too early to say whether it is worth continuing: that takes {MIN_SEEDS} seeds."
        if not self.should_continue:
            return (
                f"Doubling the seeds would hardly add a state to the {self.state_count} seen."
                " A bug may need no new state, so further seeds can still find one."
            )
        count = round(self.expected_new_states())
        expected_gain = f"{format_count(count, 'new state')} to the {self.state_count} seen"
        return f"It is worth continuing: doubling the seeds would add about {expected_gain}."

    def to_json(self) -> dict[str, Any]:
        return {
            "states": self.state_count,
            "last_new_seconds": round(self.last_new_seconds, 3),
            "seeds_since_new": self.seeds - self.last_new_seeds,
            "expected_new": round(self.expected_new_states(), 1) if self.seeds else None,
            "worth_it": self.should_continue,
            "curve": [list(point) for point in self.curve],
        }
