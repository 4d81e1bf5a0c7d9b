"""Decides whether a campaign still violates a check, by simulating it with several seeds and on slower boards too."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any

from ...checkers import is_check_violated
from ...config.campaign.file import Campaign
from ...config.campaign.planner import plan
from ...config.rig.file import Rig
from ...errors import RigError, UsageError
from ...labs.simulated import require_sim_spec
from ...labs.simulated.runs import Simulated, simulate

SEED_COUNT = 5  # tries per campaign, each with its own seed
REQUIRED_FAILURE_RATE = 0.8  # the fraction of tries that must fail, provided that the original campaign fails as often
# slowdown factors for the rigs that the tries rotate through
RIG_SLOWDOWNS: tuple[dict[str, float], ...] = ({}, {"latency": 3.0}, {"boot_ms": 2.0, "work_ms": 2.0})
# A try costs as much as the campaign is long, so longer ones get fewer: (from this many seconds on, tries).
FEWER_TRIES = ((300.0, 1), (30.0, 2))
# These checks do not read the closing examination, which is half the cost of a short try.
UNEXAMINED_CHECKS = ("agreement", "promises", "voting")


class ShrinkTimeLimitError(Exception):
    """The time limit was reached in the middle of a simulation."""


@dataclass
class FailureOracle:
    """Decides whether a campaign still violates the check, and caches the answers.

    smallest: the last campaign that did; candidates only get smaller.
    """

    rig: Rig
    check: str
    seeds: list[int]
    required_failures: int = 1
    simulation_count: int = 0
    call_count: int = 0  # the calls that the simulator has made for them, which measure their work
    needs_examination: bool = True
    deadline_s: float | None = None
    on_smallest: Callable[[Campaign], None] = lambda _campaign: None
    on_simulation: Callable[[int], None] = lambda _count: None
    smallest: Campaign | None = None
    milestones: list[Campaign] = field(default_factory=list)  # earlier ones, each at most half as large as the last
    _first_attempt: int = 0  # the index of the seed that is tried first
    _verdict_cache: dict[int, bool] = field(default_factory=dict)
    _failure_counts: dict[int, int] = field(default_factory=dict)  # the number of failing tries, once all have run
    _failure_rates: dict[int, float] = field(default_factory=dict)  # the fraction of failing tries so far
    _failing_tries: dict[int, tuple[int, Rig]] = field(
        default_factory=dict
    )  # a seed and a rig with which it has failed

    @property
    def is_out_of_time(self) -> bool:
        return self.deadline_s is not None and time.monotonic() > self.deadline_s

    def count_tries(self, campaign: Campaign) -> int:
        limits = (count for from_s, count in FEWER_TRIES if campaign.duration_s >= from_s)
        return min(len(self.seeds), next(limits, len(self.seeds)))

    def _count_required(self, campaign: Campaign) -> int:
        """`required_failures` is meant for all seeds, so this is its share for the tries that the campaign gets."""
        return math.ceil(self.required_failures * self.count_tries(campaign) / len(self.seeds))

    def fails_at_all(self, campaign: Campaign, try_count: int) -> bool:
        """Whether one of so many tries fails. That one is tried first from then on, as long campaigns get few."""
        for attempt, fails in enumerate(self.simulate_each_seed(campaign, try_count)):
            if fails:
                self._first_attempt = (self._first_attempt + attempt) % len(self.seeds)
                self._failure_rates[_cache_key(campaign)] = 1 / (attempt + 1)
                return True
        return False

    def fails_reliably(self, campaign: Campaign) -> bool:
        """Whether it reaches REQUIRED_FAILURE_RATE. Stops as soon as that is decided."""
        usual_count, self.required_failures = self.required_failures, round(REQUIRED_FAILURE_RATE * len(self.seeds))
        try:
            return self.count_failures(campaign, stop_early=True) >= self._count_required(campaign)
        finally:
            self.required_failures = usual_count

    def still_violates(self, campaign: Campaign) -> bool:
        """Whether at least `required_failures` tries fail. False after the time limit, to keep the smallest so far."""
        if self.is_out_of_time:
            return False
        key = _cache_key(campaign)
        if key not in self._verdict_cache:
            fails = self.count_failures(campaign, stop_early=True) >= self._count_required(campaign)
            if self.is_out_of_time and not fails:
                return False
            self._verdict_cache[key] = fails
        if self._verdict_cache[key]:
            self.record_smallest(campaign)
        return self._verdict_cache[key]

    @contextmanager
    def trying_once(self) -> Iterator[None]:
        """For campaigns with [chance], whose runs are all the same: one try, on the simulator's own boards."""
        settings = self.seeds, self.required_failures, self._first_attempt
        self.seeds, self.required_failures, self._first_attempt = self.seeds[:1], 1, 0
        try:
            yield
        finally:
            self.seeds, self.required_failures, self._first_attempt = settings

    def skip_examination_if_needless(self, campaign: Campaign) -> None:
        """Leaves the closing examination out of later tries, if this campaign fails without it."""
        self.needs_examination = False
        self.needs_examination = not any(self.simulate_each_seed(campaign, 1))

    def record_smallest(self, campaign: Campaign) -> None:
        if campaign is not self.smallest:
            self.smallest = campaign
            if not self.milestones or 2 * _count_steps(campaign) < _count_steps(self.milestones[-1]):
                self.milestones.append(campaign)
            self.on_smallest(campaign)

    def count_failures(self, campaign: Campaign, *, stop_early: bool = False) -> int:
        """Counts the failing tries within the time limit.

        stop_early: return once `required_failures` is reached or out of reach.
        """
        key = _cache_key(campaign)
        if key in self._failure_counts:
            return self._failure_counts[key]
        failure_count = 0
        remaining_count = try_count = self.count_tries(campaign)
        required_count = self._count_required(campaign)
        for fails in self.simulate_each_seed(campaign):
            failure_count += fails
            remaining_count -= 1
            if failure_count and self.smallest is None:
                self.record_smallest(campaign)
            self._failure_rates[key] = failure_count / (try_count - remaining_count)
            # Most candidates never fail. If nearly all tries have to, the first is enough to tell.
            is_hopeless = not failure_count and required_count >= REQUIRED_FAILURE_RATE * try_count
            is_decided = failure_count >= required_count or failure_count + remaining_count < required_count
            if stop_early and (is_hopeless or is_decided):
                return failure_count
        if not remaining_count:
            self._failure_counts[key] = failure_count
        return failure_count

    def simulate_each_seed(self, campaign: Campaign, try_count: int | None = None) -> Iterator[bool]:
        """Runs one simulation per try, and yields whether it violates the check. Stops at the time limit."""
        for attempt in range(try_count or self.count_tries(campaign)):
            index = (self._first_attempt + attempt) % len(self.seeds)
            if self.is_out_of_time:
                return
            try:
                yield self._fails_with_seed(campaign, self.seeds[index], rig_for_attempt(self.rig, index))
            except ShrinkTimeLimitError:
                return

    def failure_rate(self, campaign: Campaign) -> float:
        if not self.is_out_of_time:
            self.count_failures(campaign)
        return self._failure_rates.get(_cache_key(campaign), 0.0)

    def abort_at_time_limit(self, what: str, done: int, total: int) -> None:
        """Ends a running simulation at the time limit."""
        if self.is_out_of_time:
            raise ShrinkTimeLimitError

    def increase_required_failures(self, campaign: Campaign) -> None:
        """Makes smaller campaigns fail as often as this one in order to count, up to REQUIRED_FAILURE_RATE."""
        if self.is_out_of_time or self.count_tries(campaign) < min(2, len(self.seeds)):  # one try shows no rate
            return
        failure_count = self.count_failures(campaign) * len(self.seeds) // self.count_tries(campaign)
        required_count = min(failure_count, round(REQUIRED_FAILURE_RATE * len(self.seeds)))
        if required_count > self.required_failures:
            self.required_failures = required_count
            self._verdict_cache.clear()

    def count_simulation(self) -> None:
        self.simulation_count += 1
        self.on_simulation(self.simulation_count)

    def _fails_with_seed(self, campaign: Campaign, seed: int, rig: Rig) -> bool:
        self.count_simulation()
        try:
            simulated = simulate(
                plan(campaign, rig, seed),
                rig,
                traced=False,
                checked=False,
                examined=self.needs_examination and self.check not in UNEXAMINED_CHECKS,
                progress=self.abort_at_time_limit,
            )
        except (RigError, UsageError):
            return False
        self.call_count += simulated.calls
        if fails := is_check_violated(simulated.history, self.check):
            self._failing_tries.setdefault(_cache_key(campaign), (seed, rig))
        return fails

    def pin_failing_try(self, campaign: Campaign) -> Campaign:
        """Adds the [chance] and [sim] of a try that has failed, so that every simulated run repeats that one."""
        if campaign.chance or _cache_key(campaign) not in self._failing_tries:
            return campaign
        seed, rig = self._failing_tries[_cache_key(campaign)]
        slower_times = {
            name: value for name, value in vars(rig.place).items() if value != getattr(self.rig.place, name)
        }
        return replace(campaign, chance={"seed": seed}, sim={**slower_times, **campaign.sim})


def _count_steps(campaign: Campaign) -> int:
    return len(campaign.faults) + len(campaign.workload.operations)


def _cache_key(campaign: Campaign) -> int:
    """Returns a campaign's cache key. Full texts, with thousands of operations each, would use too much memory."""
    return hash(repr(campaign))


def rig_for_attempt(rig: Rig, attempt_index: int) -> Rig:
    """Returns the rig for this try: the simulator's own boards, or slower ones."""
    return _slow_down_rig(rig, RIG_SLOWDOWNS[attempt_index % len(RIG_SLOWDOWNS)])


def _slow_down_rig(rig: Rig, factors: dict[str, float]) -> Rig:
    spec = require_sim_spec(rig, "runs are shrunk on simulated boards")
    changes: dict[str, Any] = {}
    for name, factor in factors.items():
        if name == "latency":
            low_ms, high_ms = spec.latency_ms
            changes["latency_ms"] = (low_ms * factor, high_ms * factor)
        else:
            changes[name] = getattr(spec, name) * factor
    return rig.with_place(**changes)


def violated_checks(simulated: Simulated) -> list[str]:
    return [check.name for check in simulated.found if check.verdict == "invalid"]
