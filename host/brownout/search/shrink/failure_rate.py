"""Counts how often a shrunk campaign fails, with seeds that had no part in shrinking it."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection
from itertools import count, islice
from typing import NamedTuple

from ...checkers import is_check_violated
from ...config.campaign.file import MAX_REPEAT, Campaign
from ...config.campaign.planner import plan
from ...config.rig.file import Rig
from ...errors import RigError, UsageError
from ...labs.simulated.runs import simulate

FIRST_FRESH_SEED = 1001
RUN_COUNT = 30
FEWER_RUNS = ((300.0, 3), (30.0, 10))  # a run costs as much as it is long: (from this many seconds on, runs)
EMULATED_RUN_COUNT = 5  # users' own firmware is far slower to simulate
PINNED_RUN_COUNT = 2  # with [chance], every run is the same
MISS_CHANCE = 0.01  # that all repetitions of a campaign pass although its bug is still there


class FailureCount(NamedTuple):
    """The seeds with which a campaign was run, and those of them with which it passed."""

    seeds: tuple[int, ...]
    passing_seeds: tuple[int, ...]

    @property
    def violated(self) -> int:
        return len(self.seeds) - len(self.passing_seeds)

    @property
    def rate(self) -> float:
        return self.violated / len(self.seeds)


class FreshSeeds:
    """Hands out each seed once, so that no count includes a run by which its campaign was chosen.

    used_seeds: those of shrinking. should_stop: ends a count early, though not before its first run.
    """

    def __init__(
        self,
        rig: Rig,
        check: str,
        used_seeds: Collection[int],
        should_stop: Callable[[], bool],
        on_run: Callable[[], None],
    ) -> None:
        self._rig, self._check, self._should_stop, self._on_run = rig, check, should_stop, on_run
        self._seeds = (seed for seed in count(FIRST_FRESH_SEED) if seed not in used_seeds)

    def count_failures(self, campaign: Campaign) -> FailureCount:
        """Runs the campaign as `brownout run --rig sim` does."""
        results: dict[int, bool] = {}
        for seed in islice(self._seeds, _choose_run_count(campaign)):
            results[seed] = self._fails(campaign, seed)
            if self._should_stop():
                break
        return FailureCount(tuple(results), tuple(seed for seed, fails in results.items() if not fails))

    def _fails(self, campaign: Campaign, seed: int) -> bool:
        self._on_run()
        try:
            run = simulate(plan(campaign, self._rig, seed), self._rig, traced=False, checked=False)
            return is_check_violated(run.history, self._check)
        except (RigError, UsageError):
            return False


def _choose_run_count(campaign: Campaign) -> int:
    if campaign.chance:
        return PINNED_RUN_COUNT
    usual_count = RUN_COUNT if campaign.under_test is None else EMULATED_RUN_COUNT
    return min(usual_count, next((runs for from_s, runs in FEWER_RUNS if campaign.duration_s >= from_s), usual_count))


def choose_repeat(violated_count: int, run_count: int) -> int:
    """How often to run a campaign that has failed so often, so that a bug hardly ever passes all runs.

    The true rate is only known roughly. With a uniform prior (Laplace's rule of succession), each further pass is
    likelier than the last, so a rate from few runs asks for more repetitions.
    """
    if violated_count == run_count:
        return 1
    pass_count = run_count - violated_count
    for repeat in range(1, MAX_REPEAT):
        if math.prod((pass_count + 1 + index) / (run_count + 2 + index) for index in range(repeat)) <= MISS_CHANCE:
            return repeat
    return MAX_REPEAT
