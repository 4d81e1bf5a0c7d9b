"""Finds the smallest campaign that still fails the same check.

Uses delta debugging over faults, messages, operations, boards and times. The run is first made explicit: operations are
listed, boards are named, and random noise becomes a drop, hold or duplicate for each affected message. A smaller
campaign is tried with several seeds and on slower boards too, so that the failure is due to its events and not to
chance. A long run is first cut down to the minute before its violation (windows.py).

If a simulated run fails only with its exact timing, its record is shrunk instead, with its seed fixed
(record_shrinker.py). So every simulated failure shrinks, and the result always fails. Must not write files.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import takewhile

from ..config.campaign.file import Campaign
from ..config.campaign.plan_file import read_plan
from ..config.campaign.planner import Plan, plan
from ..config.rig.file import Rig
from ..errors import RigError, UsageError
from ..labs.simulated import require_sim_spec
from ..labs.simulated.runs import Simulated, simulate
from ..util.plurals import format_count
from .explicit import FailedRun, make_exact_campaign, make_explicit_campaign, noise_to_faults
from .failure_oracle import REQUIRED_FAILURE_RATE, SEED_COUNT, FailureOracle, ShrinkTimeLimitError, violated_checks
from .record_shrinker import RecordShrinker
from .shrinker import CampaignShrinker as CampaignShrinker
from .shrinker import campaign_size as campaign_size
from .windows import Window, cut_window, iter_windows

WINDOW_SEARCH_S = 500.0  # of simulated time for each variant of a window; it decides how many seeds are tried
FIXED_SEED_COUNT = 10  # how many seeds are tried for [chance]
ROOT_CAUSE_CHECKS = ("crashes", "promises", "voting")  # preferred: they show one board's mistake, not its consequences
EXPLICIT_VARIANTS = ((False, False), (True, False), (True, True))  # (include_after_heal, spread_clients), in order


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
    window_s: Window | None = None  # the stretch of a long run with which shrinking began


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
    # What an adversary has recorded needs its exact timing. Other runs often fail with any, which is worth more.
    is_record = run_plan.rung == "sim" and run_plan.workload.get("until_served")
    campaign, window = None, None
    if not is_record:
        campaign, window = _find_failing_window(run, run_plan, oracle, progress) or (
            _first_failing_campaign(run, run_plan, rig, oracle, progress),
            None,
        )
    if campaign is None:
        campaign = _shrink_exact_record(run, run_plan, oracle, progress)
    else:
        oracle.record_smallest(campaign)
        oracle.increase_required_failures(campaign)
        CampaignShrinker(oracle, campaign, progress).run()
    end_reason = "time limit" if oracle.is_out_of_time else "smallest"
    smallest, failure_rate = _settle_chance(oracle, oracle.smallest or campaign)
    oracle.record_smallest(smallest)
    elapsed_s = time.monotonic() - started_s
    return ShrinkResult(
        smallest,
        check_name,
        failure_rate,
        oracle.simulation_count,
        elapsed_s,
        _measure_size(oracle, campaign, run_plan.seed),
        _measure_size(oracle, smallest, run_plan.seed),
        end_reason,
        window,
    )


def _measure_size(oracle: FailureOracle, campaign: Campaign, seed: int) -> dict[str, int]:
    """A random load lists no operations, so they are counted in a run."""
    size = campaign_size(campaign)
    if campaign.chance and not campaign.workload.operations:
        history = simulate(plan(campaign, oracle.rig, seed), oracle.rig, traced=False, checked=False).history
        size["operations"] = len(history.operations)
    return size


def _choose_check(run: FailedRun, check: str | None) -> str:
    """Returns the check to shrink for: the requested one, or else the one closest to the cause."""
    if check is not None:
        if check not in run.violated_checks:
            raise UsageError(f"--check: the run did not violate {check!r}; allowed: {', '.join(run.violated_checks)}")
        return check
    # A storm or a stall often follows from damage that another check shows.
    return next(
        (name for name in ROOT_CAUSE_CHECKS if name in run.violated_checks),
        min(run.violated_checks, key=lambda name: name == "liveness" and "storm" in run.history.manifest),
    )


def _iter_explicit_campaigns(run: FailedRun, run_plan: Plan) -> Iterator[Campaign]:
    for include_after_heal, spread_clients in EXPLICIT_VARIANTS:
        yield make_explicit_campaign(
            run, run_plan, include_after_heal=include_after_heal, spread_clients=spread_clients
        )


def _find_failing_window(
    run: FailedRun, run_plan: Plan, oracle: FailureOracle, progress: Callable[[str, dict[str, int]], None]
) -> tuple[Campaign, Window] | None:
    """The narrowest stretch before the violation that fails by itself. None for a short run, or if none does."""
    campaigns, tried_s = list(_iter_explicit_campaigns(run, run_plan)), 0.0
    for window in iter_windows(campaigns[-1], run.violation_times_s.get(oracle.check)):
        width_s = window.until_s - window.from_s
        try_count = max(1, min(SEED_COUNT, int(WINDOW_SEARCH_S / width_s)))
        candidates = filter(None, (cut_window(campaign, window) for campaign in campaigns))
        for candidate in {repr(candidate): candidate for candidate in candidates}.values():
            progress(f"the {width_s:.0f} s that end with the violation", campaign_size(candidate))
            if oracle.fails_at_all(candidate, try_count):
                return candidate, window
        if oracle.is_out_of_time:
            raise _time_limit_error(oracle, run_plan, tried_s)
        tried_s = width_s
    # What remains is to simulate the whole run as it was, which is sure to fail only if it was simulated then too.
    if tried_s and run_plan.rung != "sim":
        raise _not_reproduced_error(oracle, run_plan)
    return None


def _first_failing_campaign(
    run: FailedRun, run_plan: Plan, rig: Rig, oracle: FailureOracle, progress: Callable[[str, dict[str, int]], None]
) -> Campaign | None:
    """Returns an explicit campaign without network noise that violates the check; None if there is none.

    If the plain campaign does not fail, the operations after the last heal are added, since some runs fail only then.
    If that is not enough, they are spread over many clients, so that a missing answer delays few of them.
    """
    simulated = _resimulate_run(run, run_plan, rig, oracle)
    if simulated is not None and oracle.check in violated_checks(simulated):
        run = replace(run, history=simulated.history)  # this history also has the unanswered and repeated requests
    campaigns = list(_iter_explicit_campaigns(run, run_plan))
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
        raise _time_limit_error(oracle, run_plan)
    return failing_campaign


def _shrink_exact_record(
    run: FailedRun, run_plan: Plan, oracle: FailureOracle, progress: Callable[[str, dict[str, int]], None]
) -> Campaign:
    """Shrinks the run as it was, with its own seed. Returns the campaign with which that began."""
    if run_plan.rung != "sim":
        raise _not_reproduced_error(oracle, run_plan)
    exact = make_exact_campaign(run, run_plan)
    progress("the run's exact record", campaign_size(exact))
    with oracle.trying_once():
        # The bits that a fault of the flash flips are drawn anew, so such a run may need another seed.
        campaign = _fix_failing_seed(oracle, exact, run_plan.seed)
        if campaign is None:
            raise (_time_limit_error if oracle.is_out_of_time else _not_reproduced_error)(oracle, run_plan)
        oracle.skip_examination_if_needless(campaign)
        shrinker = RecordShrinker(oracle, campaign, progress)
        shrinker.run()
        if not campaign.workload.operations and (listed := _list_operations(run, oracle, shrinker.campaign)):
            RecordShrinker(oracle, listed, progress).run()
    return campaign


def _fix_failing_seed(oracle: FailureOracle, campaign: Campaign, first_seed: int) -> Campaign | None:
    """The campaign with the first seed in its [chance] with which it fails."""
    seeds = range(first_seed, first_seed + FIXED_SEED_COUNT)
    candidates = (replace(campaign, chance={**campaign.chance, "seed": seed}) for seed in seeds)
    return next(filter(oracle.still_violates, candidates), None)


def _list_operations(run: FailedRun, oracle: FailureOracle, campaign: Campaign) -> Campaign | None:
    """Replaces a random load by the requests that it has made, if the campaign then still fails with some seed."""
    run_plan = plan(campaign, oracle.rig, campaign.chance["seed"])
    history = simulate(run_plan, oracle.rig, traced=False).history
    for listed in _iter_explicit_campaigns(replace(run, history=history), run_plan):
        if listed.workload.operations:
            workload = replace(listed.workload, until_served=True, is_brief=campaign.workload.is_brief)
            candidate = replace(campaign, workload=workload, duration_s=listed.duration_s)
            if failing := _fix_failing_seed(oracle, candidate, run_plan.seed):
                return failing
    return None


def _settle_chance(oracle: FailureOracle, campaign: Campaign) -> tuple[Campaign, float]:
    """Returns a campaign that always fails in the simulator, with [chance] only if it needs that, and its rate."""
    if oracle.is_out_of_time:
        return campaign, 1.0 if campaign.chance else oracle.failure_rate(campaign)
    if not campaign.chance:
        if (rate := oracle.failure_rate(campaign)) == 1:
            return campaign, rate
        with oracle.trying_once():
            fixed = _fix_failing_seed(oracle, campaign, oracle.seeds[0])
        return (campaign, rate) if fixed is None else (fixed, 1.0)
    for freer in (replace(campaign, chance={}, sim={}), replace(campaign, chance={})):
        if sum(takewhile(bool, oracle.simulate_each_seed(freer, SEED_COUNT))) == SEED_COUNT:
            return freer, 1.0
    return campaign, 1.0


def _resimulate_run(run: FailedRun, run_plan: Plan, rig: Rig, oracle: FailureOracle) -> Simulated | None:
    """Simulates the whole run again. Returns None if that is not possible."""
    try:
        return simulate(
            replace(run_plan, rig=rig.name, rung=rig.rung), rig, weather=run.noise, progress=oracle.abort_at_time_limit
        )
    except ShrinkTimeLimitError:
        raise _time_limit_error(oracle, run_plan) from None
    except (RigError, UsageError):
        return None


def _not_reproduced_error(oracle: FailureOracle, run_plan: Plan) -> UsageError:
    reason = "the boards' code is not deterministic, or has changed since"
    if run_plan.rung != "sim":
        reason = f"the failure does not show in the simulator, so it depends on the rig {run_plan.rig!r} or on chance"
    return UsageError(
        f"the run does not violate {oracle.check} again when its operations and faults are given one by one "
        f"({format_count(oracle.simulation_count, 'try', 'tries')}): {reason}; look at its report instead"
    )


def _time_limit_error(oracle: FailureOracle, run_plan: Plan, tried_s: float = 0.0) -> UsageError:
    """tried_s: the width of the widest window that did not fail."""
    finding = f"; the failure does not show in the simulator within its last {tried_s:.0f} s" if tried_s else ""
    finding += f", and may depend on the rig {run_plan.rig!r}" if tried_s and run_plan.rung != "sim" else ""
    return UsageError(
        f"time ran out before a simulation violated {oracle.check} again"
        f" ({format_count(oracle.simulation_count, 'try', 'tries')}){finding};"
        " try a longer --time-limit"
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
        if failure_counts[-1] >= REQUIRED_FAILURE_RATE * oracle.count_tries(campaign):
            return campaign
    return campaigns[failure_counts.index(max(failure_counts))] if any(failure_counts) else None
