"""Finds the smallest campaign that still fails the same check.

Uses delta debugging over faults, messages, operations, boards and times. The run is first made explicit: operations are
listed, boards are named, and random noise becomes a drop, hold or duplicate for each affected message. A smaller
campaign is tried with several seeds and on slower boards too, so that the failure is due to its events and not to
chance. Must not write files.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from ..config.campaign.file import Campaign, CheckLimits, FaultSpec
from ..config.campaign.plan_file import read_plan
from ..config.campaign.planner import Plan, plan
from ..config.campaign.workload import PlannedOperation
from ..config.rig.file import Rig
from ..errors import RigError, UsageError
from ..labs.simulated import require_sim_spec
from ..labs.simulated.runs import Simulated, simulate
from .ddmin import minimal_failing_subset
from .explicit import FailedRun, make_explicit_campaign, noise_to_faults
from .reductions import (
    remove_board,
    replace_faults_with_repeats,
    shift_events_earlier,
    shorter_faults,
    simpler_faults,
    stretch_campaign,
    truncate_campaign,
    try_dropping_one_fault,
)

SEED_COUNT = 5  # tries per campaign, each with its own seed
REQUIRED_FAILURE_RATE = 0.8  # the fraction of tries that must fail, provided that the original campaign fails as often
# slowdown factors for the rigs that the tries rotate through
RIG_SLOWDOWNS: tuple[dict[str, float], ...] = ({}, {"latency": 3.0}, {"boot_ms": 2.0, "work_ms": 2.0})
STRETCH_FACTORS = (8.0, 4.0, 2.0)  # factors to try for slowing down the result, for boards slower than the simulator's
MAX_STRETCHED_S = 5.0
READABLE_FAULT_COUNT = 3  # this many are easy to read; with more, `try_dropping_one_fault` is tried too
ROOT_CAUSE_CHECKS = ("crashes", "promises", "voting")  # preferred: they show one board's mistake, not its consequences
SHORT_CHECK_LIMITS = CheckLimits(1.0, 1.0, 0)
EXPLICIT_VARIANTS = ((False, False), (True, False), (True, True))  # (include_after_heal, spread_clients), in order
# These are judged at the end of a run.
END_OF_RUN_CHECKS = ("liveness", "gossip", "membership", "durability", "linearizability", "answers", "examination")


@dataclass(frozen=True)
class ShrinkResult:
    """campaign: the smallest found. check: the one it violates. rate: its failure rate. tries: simulations run."""

    campaign: Campaign
    check: str
    rate: float
    tries: int
    seconds: float
    before: dict[str, int]
    after: dict[str, int]
    ended: str  # smallest | time limit


def campaign_size(campaign: Campaign) -> dict[str, int]:
    return {"boards": campaign.boards, "faults": len(campaign.faults), "operations": len(campaign.workload.operations)}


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
    deadline_s: float | None = None
    on_smallest: Callable[[Campaign], None] = lambda _campaign: None
    on_simulation: Callable[[int], None] = lambda _count: None
    smallest: Campaign | None = None
    _verdict_cache: dict[int, bool] = field(default_factory=dict)
    _failure_counts: dict[int, int] = field(default_factory=dict)  # the number of failing tries, once all have run
    _failure_rates: dict[int, float] = field(default_factory=dict)  # the fraction of failing tries so far

    @property
    def is_out_of_time(self) -> bool:
        return self.deadline_s is not None and time.monotonic() > self.deadline_s

    def still_violates(self, campaign: Campaign) -> bool:
        """Whether at least `required_failures` tries fail. False after the time limit, to keep the smallest so far."""
        if self.is_out_of_time:
            return False
        key = _cache_key(campaign)
        if key not in self._verdict_cache:
            fails = self.count_failures(campaign, stop_early=True) >= self.required_failures
            if self.is_out_of_time and not fails:
                return False
            self._verdict_cache[key] = fails
        if self._verdict_cache[key]:
            self.record_smallest(campaign)
        return self._verdict_cache[key]

    def record_smallest(self, campaign: Campaign) -> None:
        if campaign is not self.smallest:
            self.smallest = campaign
            self.on_smallest(campaign)

    def count_failures(self, campaign: Campaign, *, stop_early: bool = False) -> int:
        """Counts the failing tries within the time limit.

        stop_early: return once `required_failures` is reached or out of reach.
        """
        key = _cache_key(campaign)
        if key in self._failure_counts:
            return self._failure_counts[key]
        failure_count = 0
        remaining_count = len(self.seeds)
        for fails in self.simulate_each_seed(campaign):
            failure_count += fails
            remaining_count -= 1
            if failure_count and self.smallest is None:
                self.record_smallest(campaign)
            self._failure_rates[key] = failure_count / (len(self.seeds) - remaining_count)
            if stop_early and (
                failure_count >= self.required_failures or failure_count + remaining_count < self.required_failures
            ):
                return failure_count
        if not remaining_count:
            self._failure_counts[key] = failure_count
        return failure_count

    def simulate_each_seed(self, campaign: Campaign) -> Iterator[bool]:
        """Runs one simulation per try, and yields whether it violates the check. Stops at the time limit."""
        for index, seed in enumerate(self.seeds):
            if self.is_out_of_time:
                return
            try:
                yield self._fails_with_seed(campaign, seed, rig_for_attempt(self.rig, index))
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
        if self.is_out_of_time:
            return
        required_count = max(
            self.required_failures, min(self.count_failures(campaign), round(REQUIRED_FAILURE_RATE * len(self.seeds)))
        )
        if required_count > self.required_failures:
            self.required_failures = required_count
            self._verdict_cache.clear()

    def _fails_with_seed(self, campaign: Campaign, seed: int, rig: Rig) -> bool:
        self.simulation_count += 1
        self.on_simulation(self.simulation_count)
        try:
            simulated = simulate(plan(campaign, rig, seed), rig, progress=self.abort_at_time_limit)
        except (RigError, UsageError):
            return False
        return self.check in violated_checks(simulated)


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


def shrink_run(
    run: FailedRun,
    rig: Rig,
    *,
    check: str | None = None,
    time_limit_s: float | None = None,
    progress: Callable[[str, dict[str, int]], None] = lambda _stage, _size: None,
    on_simulation: Callable[[int], None] = lambda _count: None,
    on_smallest: Callable[[Campaign, str], None] = lambda _campaign, _check: None,
) -> ShrinkResult:
    """Shrinks the run. Raises UsageError if the violation cannot be reproduced in the simulator.

    on_smallest: called with each smaller failing campaign, so that results survive an interrupt.
    on_simulation: called at each simulation with the number of simulations so far.
    """
    require_sim_spec(rig, "runs are shrunk on simulated boards")
    started_s = time.monotonic()
    run_plan = read_plan(run.plan_json)
    check_name = _choose_check(run, check)
    seeds = [run_plan.seed, *(run_plan.seed + offset for offset in range(1, SEED_COUNT))]
    oracle = FailureOracle(
        rig,
        check_name,
        seeds,
        on_smallest=lambda campaign: on_smallest(campaign, check_name),
        on_simulation=on_simulation,
    )
    oracle.deadline_s = None if time_limit_s is None else started_s + time_limit_s
    campaign = _first_failing_campaign(run, run_plan, rig, oracle, progress)
    oracle.record_smallest(campaign)
    oracle.increase_required_failures(campaign)
    CampaignShrinker(oracle, campaign, progress).run()
    smallest = oracle.smallest or campaign
    end_reason = "time limit" if oracle.is_out_of_time else "smallest"
    failure_rate = oracle.failure_rate(smallest)
    elapsed_s = time.monotonic() - started_s
    return ShrinkResult(
        smallest,
        check_name,
        failure_rate,
        oracle.simulation_count,
        elapsed_s,
        campaign_size(campaign),
        campaign_size(smallest),
        end_reason,
    )


def _choose_check(run: FailedRun, check: str | None) -> str:
    """Returns the check to shrink for: the requested one, or else the one closest to the cause."""
    if check is not None:
        if check not in run.violated_checks:
            raise UsageError(f"--check: the run did not violate {check!r}; allowed: {', '.join(run.violated_checks)}")
        return check
    return next((name for name in ROOT_CAUSE_CHECKS if name in run.violated_checks), run.violated_checks[0])


def _first_failing_campaign(
    run: FailedRun, run_plan: Plan, rig: Rig, oracle: FailureOracle, progress: Callable[[str, dict[str, int]], None]
) -> Campaign:
    """Returns an explicit campaign without network noise that violates the check.

    If the plain campaign does not fail, the operations after the last heal are added, since some runs fail only then.
    If that is not enough, they are spread over many clients, so that a missing answer delays few of them.
    """
    simulated = _resimulate_run(run, run_plan, rig, oracle)
    if simulated is not None and oracle.check in violated_checks(simulated):
        run = replace(run, history=simulated.history)  # this history also has the unanswered and repeated requests
    campaigns = [
        make_explicit_campaign(run, run_plan, include_after_heal=include_after_heal, spread_clients=spread_clients)
        for include_after_heal, spread_clients in EXPLICIT_VARIANTS
    ]
    failing_campaign = _most_reliably_failing_campaign(
        campaigns, oracle, lambda size: progress("without network noise", size)
    )
    if failing_campaign is None and simulated is not None and not run.noise.is_disabled and not oracle.is_out_of_time:
        started_ns = int(simulated.history.manifest["began_ns"])
        faults = noise_to_faults(simulated.struck, started_ns, run_plan.duration_s)
        with_noise_faults = [replace(campaign, faults=(*campaign.faults, *faults)) for campaign in campaigns]
        failing_campaign = _most_reliably_failing_campaign(
            with_noise_faults, oracle, lambda size: progress("single messages", size)
        )
    if failing_campaign is None and oracle.is_out_of_time:
        raise _time_limit_error(oracle)
    if failing_campaign is None:
        raise UsageError(
            f"the run does not violate {oracle.check} again when its operations and faults are given one by one "
            f"({oracle.simulation_count} tries): the failure depends on chance; look at its report instead"
        )
    return failing_campaign


def _resimulate_run(run: FailedRun, run_plan: Plan, rig: Rig, oracle: FailureOracle) -> Simulated | None:
    """Simulates the whole run again. Returns None if that is not possible."""
    try:
        return simulate(
            replace(run_plan, rig=rig.name, rung=rig.rung), rig, weather=run.noise, progress=oracle.abort_at_time_limit
        )
    except ShrinkTimeLimitError:
        raise _time_limit_error(oracle) from None
    except (RigError, UsageError):
        return None


def _time_limit_error(oracle: FailureOracle) -> UsageError:
    return UsageError(
        f"time ran out before a simulation violated {oracle.check} again ({oracle.simulation_count} tries);"
        " try a longer"
        " --time-limit"
    )


def _most_reliably_failing_campaign(
    campaigns: Sequence[Campaign], oracle: FailureOracle, progress: Callable[[dict[str, int]], None]
) -> Campaign | None:
    """Returns the first campaign to reach REQUIRED_FAILURE_RATE, else the one that fails most; None if none fails."""
    failure_counts = []
    for campaign in campaigns:
        if oracle.is_out_of_time:
            break
        progress(campaign_size(campaign))
        failure_counts.append(oracle.count_failures(campaign))
        if failure_counts[-1] >= REQUIRED_FAILURE_RATE * len(oracle.seeds):
            return campaign
    return campaigns[failure_counts.index(max(failure_counts))] if any(failure_counts) else None


class CampaignShrinker:
    """Tries smaller campaigns, in rounds, until a whole round finds none."""

    def __init__(
        self, oracle: FailureOracle, campaign: Campaign, progress: Callable[[str, dict[str, int]], None]
    ) -> None:
        self.oracle = oracle
        self.campaign = campaign
        self._progress = progress

    def run(self) -> None:
        if self.campaign.faults:
            self._accept_candidate_if_failing(replace_faults_with_repeats(self.campaign))
        previous_repr = None
        while repr(self.campaign) != previous_repr and not self.oracle.is_out_of_time:
            previous_repr = repr(self.campaign)
            for stage, run_stage in (
                ("bounds", self._shorten_check_limits),
                ("time", self._trim_duration),
                # Operations come first: without its faults, a run with many operations may still fail by chance.
                ("operations", self._remove_operations),
                ("repeated requests", self._remove_repeated_requests),
                ("faults", self._remove_faults),
                ("simpler faults", partial(self._replace_each_fault, simpler_faults)),
                ("boards", self._remove_boards),
                ("how long faults last", partial(self._replace_each_fault, shorter_faults)),
                ("timings", self._simplify_settings),
            ):
                self._progress(stage, campaign_size(self.campaign))
                run_stage()
                self.oracle.increase_required_failures(self.campaign)
            if repr(self.campaign) == previous_repr and len(self.campaign.faults) > READABLE_FAULT_COUNT:
                self._progress("faults at other times", campaign_size(self.campaign))
                self._accept_candidate_if_failing(
                    try_dropping_one_fault(self.campaign, self.oracle.simulate_each_seed, self.oracle.required_failures)
                )
        self._progress("unhurried", campaign_size(self.campaign))
        for factor in STRETCH_FACTORS:
            is_short_enough = self.campaign.duration_s * factor <= MAX_STRETCHED_S
            if is_short_enough and self._accept_candidate_if_failing(stretch_campaign(self.campaign, factor)):
                break

    def _accept_candidate_if_failing(self, candidate: Campaign) -> bool:
        if candidate != self.campaign and self.oracle.still_violates(candidate):
            self.campaign = candidate
            return True
        return False

    def _remove_faults(self) -> None:
        campaign = self.campaign
        needed_faults = minimal_failing_subset(
            campaign.faults,
            lambda subset: self.oracle.still_violates(replace(campaign, faults=tuple(subset))),
            lambda: self.oracle.is_out_of_time,
        )
        self._accept_candidate_if_failing(replace(campaign, faults=tuple(needed_faults)))

    def _replace_each_fault(self, alternatives: Callable[[FaultSpec], Sequence[FaultSpec]]) -> None:
        """Tries to replace each fault with one of its alternatives, the simplest first."""
        for index in range(len(self.campaign.faults)):
            for alternative in alternatives(self.campaign.faults[index]):
                faults = list(self.campaign.faults)
                faults[index] = alternative
                if self._accept_candidate_if_failing(replace(self.campaign, faults=tuple(faults))):
                    break

    def _remove_operations(self) -> None:
        """Removes operations, but keeps at least one: a campaign that lists none generates a random load."""
        campaign = self.campaign

        def fails(subset: list[PlannedOperation]) -> bool:
            return bool(subset) and self.oracle.still_violates(campaign.doing(subset))

        needed_operations = minimal_failing_subset(
            campaign.workload.operations, fails, lambda: self.oracle.is_out_of_time
        )
        self._accept_candidate_if_failing(campaign.doing(needed_operations))

    def _remove_repeated_requests(self) -> None:
        """Removes the repetitions of requests."""
        for index, operation in enumerate(self.campaign.workload.operations):
            if operation.again:
                operations = list(self.campaign.workload.operations)
                operations[index] = replace(operation, again={})
                self._accept_candidate_if_failing(self.campaign.doing(operations))

    def _shorten_check_limits(self) -> None:
        """Shortens the checks' time limits, and thus the runs, unless the violated check depends on them."""
        if self.oracle.check not in (*END_OF_RUN_CHECKS, "majority"):
            self._accept_candidate_if_failing(replace(self.campaign, checks=SHORT_CHECK_LIMITS))

    def _trim_duration(self) -> None:
        """Trims the end of the campaign, then the time before its first event."""
        for fraction in (0.3, 0.5, 0.7, 0.85):
            if self._accept_candidate_if_failing(truncate_campaign(self.campaign, fraction * self.campaign.duration_s)):
                break
        last_event_s = max(
            [fault.at_s + fault.for_s for fault in self.campaign.faults]
            + [operation.at_s for operation in self.campaign.workload.operations]
        )
        self._accept_candidate_if_failing(truncate_campaign(self.campaign, last_event_s + 0.01))
        fault_starts_s = [fault.at_s for fault in self.campaign.faults]
        first_event_s = min(fault_starts_s + [operation.at_s for operation in self.campaign.workload.operations])
        for fraction in (1.0, 0.7, 0.4):
            if first_event_s > 0.05 and self._accept_candidate_if_failing(
                shift_events_earlier(self.campaign, first_event_s * fraction)
            ):
                break

    def _remove_boards(self) -> None:
        for number in range(self.campaign.boards, 0, -1):
            if self.campaign.boards > 1 and (smaller := remove_board(self.campaign, number)) is not None:
                self._accept_candidate_if_failing(smaller)

    def _simplify_settings(self) -> None:
        if self.campaign.timing and not self._accept_candidate_if_failing(replace(self.campaign, timing={})):
            for name in self.campaign.timing:
                remaining_timing = {key: value for key, value in self.campaign.timing.items() if key != name}
                self._accept_candidate_if_failing(replace(self.campaign, timing=remaining_timing))
        if self.campaign.serial_only:
            self._accept_candidate_if_failing(replace(self.campaign, serial_only=0))
        single_client_operations = [replace(operation, client=1) for operation in self.campaign.workload.operations]
        self._accept_candidate_if_failing(self.campaign.doing(single_client_operations))
