"""Finds the smallest campaign that still fails the same check.

Uses delta debugging over faults, messages, operations, boards and times. The run is first made explicit: operations are
listed, boards are named, and random noise becomes a drop, hold or duplicate for each affected message. A smaller
campaign is tried with several seeds and on slower boards too, so that the failure is due to its events and not to
chance. A long run is first cut down to the minute before its violation (windows.py).

If a simulated run fails only with its exact timing, its record is shrunk instead, with its seed fixed
(record_shrinker.py). So every simulated failure shrinks, and the result always fails.

The command first tries to shrink the boards' inputs instead (shrinking/). What those cannot say is shrunk as above, and
reproduce/ carries it over to another rig. Last, fresh seeds show how often the result fails (failure_rate.py). Must not
write files.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import takewhile

from ...checkers.analysis.run.first_violation import rank_violation
from ...config.campaign.file import Campaign
from ...config.campaign.plan_file import parse_plan
from ...config.campaign.planner import Plan, can_follow_steps, plan
from ...config.rig.file import Rig
from ...errors import RigError, UsageError
from ...labs.simulated import require_sim_spec
from ...labs.simulated.counterpart import has_counterpart
from ...labs.simulated.network import NetworkNoise
from ...labs.simulated.runs import Simulated, simulate
from ...shrinking.explicit import (
    FailedRun,
    find_planned_time_s,
    make_exact_campaign,
    make_explicit_campaign,
    make_planned_campaign,
    name_boards_for_rig,
    noise_to_faults,
)
from ...shrinking.shrinker import ENDING_SEEDS
from ...util.plurals import format_count
from .failure_oracle import REQUIRED_FAILURE_RATE, SEED_COUNT, FailureOracle, ShrinkTimeLimitError, violated_checks
from .failure_rate import FailureCount, FreshSeeds, choose_repeat
from .outage_shrinker import OutageShrinker
from .record_shrinker import RecordShrinker
from .reproduce.aim import SAMPLE_SIZE, aim_at_rig
from .reproduce.by_steps import shrink_to_steps
from .reproduce.on_rig import RigOracle, RigShrinker, iter_scripts
from .reproduce.own_firmware import aim_outages_at_rig, with_fresh_files
from .reproduce.real_restarts import rests_on_trial_boots, show_by_real_restarts
from .shrinker import CampaignShrinker as CampaignShrinker
from .shrinker import campaign_size as campaign_size
from .timetable_shrinker import iter_timetables, shrink_with_oracle
from .windows import Window, cut_window, iter_beginnings, iter_windows

WINDOW_SEARCH_S = 500.0  # of simulated time for each variant of a window; it decides how many seeds are tried
FIXED_SEED_COUNT = 10  # how many seeds are tried for [chance]
OUTAGE_SEED_COUNT = 2
SAVED_SHARE = 0.9  # thousands of steps are slow to write, so a list is saved only once it has shrunk to this share
TIME_SHARE_BEFORE_AIMING = 0.3  # of the time limit, if the result is then restated for a rig
PATIENCE_CALLS = 1_500_000  # without a rig, steps that are still many after so much work give way to faults
COUNTING_TIME_SHARE = 0.1  # of the time limit; it is kept for counting the result's failures
OUTAGE_TIME_SHARE = 0.8  # the same for users' own firmware, which needs only a few tries for that
TRIAL_BOOTS = "the simulator's look at what a board would forget; no check has noticed that after a real restart"
ON_RIG_ADVICE = "--rig RIG shrinks it on the rig itself"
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
    ended: str  # smallest | time limit | the error of a rig, such as a spent budget
    window_s: Window | None = None  # the stretch of a long run with which shrinking began
    rig: str = ""  # the rig for which it was shrunk, if any
    rate_on_model: float | None = None  # how often it fails with that rig's times, in the simulator
    needs: str = ""  # what the failure needs and that rig lacks, if it is not reliable there
    runs_on_rig: dict[str, int] | None = None  # if it was shrunk on the rig itself: its `runs`, and how many `violated`
    processor_seconds: float = 0.0  # the command fills it in
    lacks_steps: bool = False  # steps were tried for the rig, but none fail within the faults of the run
    first_check: str = ""  # the check that the result fails first, and whose story it tells, if that is another
    fresh_runs: dict[str, int] | None = None  # simulated with seeds that shrinking has not used: `runs`, and `violated`


class NotReproducedError(UsageError):
    """The simulator cannot show the run's violation."""


def shrink_run(
    run: FailedRun,
    rig: Rig,
    *,
    check: str | None = None,
    time_limit_s: float | None = None,
    progress: Callable[[str, dict[str, int]], None] = lambda _stage, _size: None,
    on_simulation: Callable[[int], None] = lambda _count: None,
    on_smallest: Callable[[Campaign, str], None] = lambda _campaign, _check: None,
    target: Rig | None = None,
    prefers_steps: bool = False,
) -> ShrinkResult:
    """Shrinks the run. Raises NotReproducedError if the violation cannot be reproduced in the simulator.

    on_smallest: called with each smaller failing campaign, so that results survive an interrupt.
    on_simulation: called at each simulation with the number of simulations so far.
    target: the rig on which the result is to fail.
    prefers_steps: even without a target, the result is a list of steps if a short one is found.
    """
    require_sim_spec(rig, "runs are shrunk on simulated boards")
    started_s = time.monotonic()
    if target is not None and check is None:
        run = show_by_real_restarts(run, rig)
        run = replace(run, violated_checks=_sort_checks_for_boards(run))
    run_plan = parse_plan(run.plan_json)
    check_name = choose_check(run, check)
    if reason := run_plan.subject.why_not_simulated:
        raise NotReproducedError(f"this run cannot be shrunk in the simulator: {reason}; {ON_RIG_ADVICE}")
    seeds = [run_plan.seed, *(run_plan.seed + offset for offset in range(1, SEED_COUNT))]
    oracle: FailureOracle = FailureOracle(
        rig,
        check_name,
        seeds,
        on_smallest=lambda campaign: on_smallest(oracle.pin_failing_try(campaign), check_name),
        on_simulation=on_simulation,
    )
    is_invisible = rests_on_trial_boots(run.history, check_name)
    is_aimed = target is not None and not is_invisible
    deadline_s = oracle.deadline_s = (
        None if time_limit_s is None else started_s + (1 - COUNTING_TIME_SHARE) * time_limit_s
    )

    wants_steps = is_aimed or (prefers_steps and not is_invisible)

    def is_counting_over() -> bool:
        return time_limit_s is not None and time.monotonic() - started_s > time_limit_s

    used_seeds = range(run_plan.seed, run_plan.seed + FIXED_SEED_COUNT)
    fresh_seeds = FreshSeeds(rig, check_name, used_seeds, is_counting_over, oracle.count_simulation)

    def try_steps(failing_plan: Plan, noise: NetworkNoise | None) -> ShrinkResult | None:
        return _shrink_steps(
            failing_plan,
            noise,
            oracle,
            target or rig,
            progress,
            on_smallest,
            fresh_seeds,
            patience_calls=math.inf if is_aimed or run_plan.steps else PATIENCE_CALLS,
        )

    def finish(result: ShrinkResult) -> ShrinkResult:
        result = _note_first_check(result, rig) if can_follow_steps(run_plan) else result
        seconds = time.monotonic() - started_s
        return replace(result, rig=target.name if target else "", tries=oracle.simulation_count, seconds=seconds)

    if (wants_steps or run_plan.steps) and (in_steps := try_steps(run_plan, run.noise)):
        return finish(in_steps)
    share_before_aiming = TIME_SHARE_BEFORE_AIMING if run_plan.under_test is None else OUTAGE_TIME_SHARE
    oracle.deadline_s = _share_time(deadline_s, share_before_aiming if is_aimed else 1.0)
    campaign, window = _shrink_in_simulator(run, run_plan, oracle, progress, is_aimed=is_aimed)
    end_reason = "time limit" if oracle.is_out_of_time else "smallest"
    smallest = _settle_chance(oracle, oracle.smallest or campaign)
    smallest = oracle.pin_failing_try(smallest) if is_invisible else smallest
    on_smallest(smallest, check_name)
    before = _measure_size(oracle, campaign, run_plan.seed)
    result = ShrinkResult(smallest, check_name, 1.0, 0, 0.0, before, {}, end_reason, window)
    oracle.deadline_s = deadline_s
    # The run may have been too long to record, or have had faults that steps cannot say and that are gone now.
    if wants_steps and (in_steps := try_steps(plan(smallest, rig, run_plan.seed), None)):
        return finish(replace(in_steps, before=before, window_s=window))
    if target is not None and is_aimed:
        result = _aim_result(result, oracle, target, progress)
        campaign = name_boards_for_rig(result.campaign, target)
        result = replace(result, campaign=campaign, lacks_steps=can_follow_steps(run_plan))
        on_smallest(result.campaign, check_name)
    elif target is not None:
        result = replace(result, rig=target.name, needs=TRIAL_BOOTS)
    result = count_failures_of_faults(result, oracle, fresh_seeds)
    return finish(replace(result, after=_measure_size(oracle, result.campaign, run_plan.seed)))


def count_failures_of_faults(result: ShrinkResult, oracle: FailureOracle, fresh_seeds: FreshSeeds) -> ShrinkResult:
    """A campaign for the simulator that passes with some seed gets a [chance] with which it always fails."""
    failures = fresh_seeds.count_failures(result.campaign)
    if failures.passing_seeds and not result.rig and not result.campaign.chance:
        failing_seed = next((seed for seed in failures.seeds if seed not in failures.passing_seeds), None)
        pinned = replace(result.campaign, chance={"seed": failing_seed})
        result = replace(result, campaign=oracle.pin_failing_try(result.campaign) if failing_seed is None else pinned)
        failures = fresh_seeds.count_failures(result.campaign)
    return _note_failures(result, failures)


def _note_failures(result: ShrinkResult, failures: FailureCount) -> ShrinkResult:
    """Puts the count into the result, and lets a campaign that fails only sometimes be repeated."""
    # A script may need its rig's slower times, so that it never fails with the simulator's own.
    repeat = choose_repeat(failures.violated, len(failures.seeds)) if failures.violated or not result.rig else 1
    if result.rate_on_model and not result.campaign.chance:
        repeat = max(repeat, choose_repeat(round(result.rate_on_model * SAMPLE_SIZE), SAMPLE_SIZE))
    fresh_runs = {"runs": len(failures.seeds), "violated": failures.violated}
    return replace(result, campaign=replace(result.campaign, repeat=repeat), rate=failures.rate, fresh_runs=fresh_runs)


def _share_time(deadline_s: float | None, share: float) -> float | None:
    """When this share of the time that is left until the deadline will be over."""
    return None if deadline_s is None else deadline_s - (1 - share) * (deadline_s - time.monotonic())


def _note_first_check(result: ShrinkResult, rig: Rig) -> ShrinkResult:
    """One bug often breaks two rules at nearly the same time, and their order may change while it is shrunk."""
    checks = simulate(plan(result.campaign, rig, 1), rig, traced=False).checks
    first = min((check for check in checks if check["verdict"] == "invalid"), key=rank_violation, default=None)
    return result if first is None or first["name"] == result.check else replace(result, first_check=first["name"])


def _sort_checks_for_boards(run: FailedRun) -> tuple[str, ...]:
    """The earliest violation is the one that the run has named, and needs the fewest steps."""

    def find_time_s(name: str) -> float:
        at_s = run.violation_times_s.get(name)
        return math.inf if at_s is None else at_s

    return tuple(sorted(run.violated_checks, key=find_time_s))


def _shrink_steps(
    run_plan: Plan,
    noise: NetworkNoise | None,
    oracle: FailureOracle,
    target: Rig,
    progress: Callable[[str, dict[str, int]], None],
    on_smallest: Callable[[Campaign, str], None],
    fresh_seeds: FreshSeeds,
    *,
    patience_calls: float,
) -> ShrinkResult | None:
    """None if no list of steps shows the failure, or the target lacks a fault for it."""
    sizes: list[dict[str, int]] = []
    saved_count = math.inf

    def on_smaller(campaign: Campaign) -> None:
        nonlocal saved_count
        sizes.append(campaign_size(campaign))
        progress("steps", sizes[-1])
        if len(campaign.steps) <= SAVED_SHARE * saved_count:
            saved_count = len(campaign.steps)
            on_smallest(name_boards_for_rig(campaign, target), oracle.check)

    campaign = shrink_to_steps(run_plan, noise, oracle, target, on_smaller, patience_calls=patience_calls)
    if campaign is None:
        return None
    ended = "time limit" if oracle.is_out_of_time else "smallest"
    failures = fresh_seeds.count_failures(campaign)

    # Steps that always fail are worth more than fewer steps. So the seeds that have passed get a say in a second try.
    if failures.passing_seeds and not oracle.is_out_of_time:
        seeds = list(dict.fromkeys((*failures.passing_seeds, *ENDING_SEEDS, *failures.seeds)))
        surer = shrink_to_steps(
            run_plan, noise, oracle, target, lambda _smaller: None, seeds=seeds, patience_calls=patience_calls
        )
        if surer is not None and not oracle.is_out_of_time:
            campaign, failures = surer, fresh_seeds.count_failures(surer)

    campaign = name_boards_for_rig(campaign, target)
    on_smallest(campaign, oracle.check)
    operations = run_plan.workload.get("operations", ())
    result = ShrinkResult(
        campaign=campaign,
        check=oracle.check,
        rate=failures.rate,
        tries=oracle.simulation_count,
        seconds=0.0,
        before={**sizes[0], "faults": len(run_plan.faults), "operations": len(operations)},
        after=campaign_size(campaign),
        ended=ended,
    )
    return _note_failures(result, failures)


def _shrink_in_simulator(
    run: FailedRun,
    run_plan: Plan,
    oracle: FailureOracle,
    progress: Callable[[str, dict[str, int]], None],
    *,
    is_aimed: bool,
) -> tuple[Campaign, Window | None]:
    """Leaves the result in `oracle.smallest`. Returns the campaign with which it began, and that one's window."""
    if run_plan.under_test is not None:
        return _shrink_outages(run, run_plan, oracle, progress), None
    # With switches that take no time, faults fall between the messages of one exchange, and need their exact timing.
    # Other runs often fail with any, which is worth more.
    is_record = run_plan.rung == "sim" and run_plan.sim.get("switch_ms") == 0
    if is_record:
        return _shrink_exact_record(run, run_plan, oracle, progress), None
    if in_window := _find_failing_window(run, run_plan, oracle, progress):
        _shrink_campaign(in_window[0], oracle, progress)
        return in_window

    # A try costs as much as the campaign is long, so what came after an early violation goes first.
    whole = next(_iter_explicit_campaigns(run, run_plan))
    for beginning in iter_beginnings(whole, run.violation_times_s.get(oracle.check)):
        progress("up to the violation", campaign_size(beginning))
        if oracle.fails_reliably(beginning):
            _shrink_campaign(beginning, oracle, progress)
            return whole, None

    campaign = _first_failing_campaign(run, run_plan, oracle.rig, oracle, progress, lists_noise=not is_aimed)
    if campaign is None:
        return _shrink_exact_record(run, run_plan, oracle, progress), None
    _shrink_campaign(campaign, oracle, progress)
    return campaign, None


def _shrink_campaign(
    campaign: Campaign, oracle: FailureOracle, progress: Callable[[str, dict[str, int]], None]
) -> None:
    oracle.record_smallest(campaign)
    oracle.increase_required_failures(campaign)
    CampaignShrinker(oracle, campaign, progress).run()


def _aim_result(
    result: ShrinkResult, oracle: FailureOracle, target: Rig, progress: Callable[[str, dict[str, int]], None]
) -> ShrinkResult:
    """A run that misses the failure on the target must not be valid. If nothing else ensures that, [chance] does."""
    if result.campaign.under_test is None:
        aim = aim_at_rig(result.campaign, oracle, target, progress)
    else:
        progress("trying it with the rig's times", campaign_size(result.campaign))
        result = replace(result, campaign=with_fresh_files(result.campaign, target))
        aim = aim_outages_at_rig(result.campaign, oracle, target)
    ended = "time limit" if aim.is_cut_short else result.ended
    result = replace(result, rig=target.name, needs=aim.needs, ended=ended)
    oracle.deadline_s = None  # what remains are a few short simulations, without which the result could not be used
    failure_count = sum(oracle.simulate_each_seed(aim.campaign, SEED_COUNT)) if aim.campaign else 0
    if aim.campaign is None or (aim.needs and not failure_count):
        return replace(result, campaign=oracle.pin_failing_try(result.campaign))
    if aim.needs and not (failure_count == SEED_COUNT and _is_miss_noticed(aim.campaign, oracle, target)):
        return replace(result, campaign=oracle.pin_failing_try(aim.campaign), rate_on_model=aim.rate)
    return replace(result, campaign=aim.campaign, rate_on_model=aim.rate)


def _is_miss_noticed(campaign: Campaign, oracle: FailureOracle, target: Rig) -> bool:
    """A run on boards is simulated first. That tells a miss from fixed code, if the simulation fails with any seed."""
    sampler = FailureOracle(oracle.rig, oracle.check, list(range(1, SAMPLE_SIZE + 1)))
    is_noticed = has_counterpart(campaign, target.rung) and all(sampler.simulate_each_seed(campaign, SAMPLE_SIZE))
    oracle.simulation_count += sampler.simulation_count
    return is_noticed


def shrink_on_rig(run: FailedRun, oracle: RigOracle, progress: Callable[[str, dict[str, int]], None]) -> ShrinkResult:
    """Shrinks the run by further runs on the oracle's rig. Raises UsageError or RigError if none of them fails."""
    started_s, run_plan, rig = time.monotonic(), parse_plan(run.plan_json), oracle.rig
    has_same_boards = {board.name for board in run_plan.boards} <= {board.name for board in rig.boards}
    campaign = replace(make_planned_campaign(run, run_plan, keeps_names=has_same_boards), sim={})
    shrinker = RigShrinker(oracle, campaign, progress)
    scripts: Iterable[Campaign] = ()
    if run_plan.subject.has_clients and not (run_plan.waits or run_plan.steps):
        # With the run's own requests the failure no longer depends on a random load, and so not on the seed.
        listed = make_explicit_campaign(run, run_plan, include_after_heal=True, keeps_names=has_same_boards)
        scripts = iter_scripts(replace(listed, sim={}), run.violation_times_s.get(oracle.check))
    planned_s = find_planned_time_s(run, run_plan, oracle.check)
    if not (shrinker.find_failing_script(scripts) or shrinker.find_failing_stretch(planned_s)):
        advice = "try a longer --time-limit" if oracle.is_out_of_time else "look at its report instead"
        raise oracle.rig_error or UsageError(
            f"the run's faults did not violate {oracle.check} again on rig {rig.name!r},"
            f" in {format_count(oracle.simulation_count, 'run')}; {advice}"
        )
    shrinker.run()
    results = oracle.list_results(shrinker.campaign)
    return ShrinkResult(
        campaign=replace(shrinker.campaign, repeat=choose_repeat(sum(results), len(results))),
        check=oracle.check,
        rate=sum(results) / len(results),
        tries=oracle.simulation_count,
        seconds=time.monotonic() - started_s,
        before=campaign_size(campaign),
        after=campaign_size(shrinker.campaign),
        ended=str(oracle.rig_error or ("time limit" if oracle.is_out_of_time else "smallest")),
        rig=rig.name,
        runs_on_rig={"runs": len(results), "violated": sum(results)},
    )


def _measure_size(oracle: FailureOracle, campaign: Campaign, seed: int) -> dict[str, int]:
    """A random load lists no operations, so they are counted in a run."""
    size = campaign_size(campaign)
    if campaign.chance and not campaign.workload.operations:
        history = simulate(plan(campaign, oracle.rig, seed), oracle.rig, traced=False, checked=False).history
        size["operations"] = len(history.operations)
    return size


def choose_check(run: FailedRun, check: str | None) -> str:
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
    # The times at which its steps came say less than its script does, but a random load shrinks only once it is listed.
    has_loads = bool(run_plan.workload.get("loads"))
    if run_plan.waits and not has_loads:
        yield make_planned_campaign(run, run_plan)
    for include_after_heal, spread_clients in EXPLICIT_VARIANTS:
        yield make_explicit_campaign(
            run, run_plan, include_after_heal=include_after_heal, spread_clients=spread_clients
        )
    if has_loads:
        yield make_planned_campaign(run, run_plan)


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
    run: FailedRun,
    run_plan: Plan,
    rig: Rig,
    oracle: FailureOracle,
    progress: Callable[[str, dict[str, int]], None],
    *,
    lists_noise: bool = True,
) -> Campaign | None:
    """Returns an explicit campaign without network noise that violates the check; None if there is none.

    If the plain campaign does not fail, the operations after the last heal are added, since some runs fail only then.
    If that is not enough, they are spread over many clients, so that a missing answer delays few of them.

    lists_noise: as a last resort, each message that the noise hit gets a fault. That is of no use on a rig.
    """
    simulated = _resimulate_run(run, run_plan, rig, oracle)
    if simulated is not None and oracle.check in violated_checks(simulated):
        run = replace(run, history=simulated.history)  # this history also has the unanswered and repeated requests
    campaigns = list(_iter_explicit_campaigns(run, run_plan))
    failing_campaign = _most_reliably_failing_campaign(
        campaigns, oracle, lambda size: progress("without network noise", size)
    )
    tries_noise = lists_noise and not run.noise.is_disabled
    if failing_campaign is None and simulated is not None and tries_noise and not oracle.is_out_of_time:
        started_ns = int(simulated.history.manifest["began_ns"])
        faults = noise_to_faults(simulated.struck, started_ns, run_plan.duration_s)
        with_noise_faults = [replace(campaign, faults=(*campaign.faults, *faults)) for campaign in campaigns]
        failing_campaign = _most_reliably_failing_campaign(
            with_noise_faults, oracle, lambda size: progress("single messages", size)
        )
    if failing_campaign is None and oracle.is_out_of_time:
        raise _time_limit_error(oracle, run_plan)
    return failing_campaign


def _shrink_outages(
    run: FailedRun, run_plan: Plan, oracle: FailureOracle, progress: Callable[[str, dict[str, int]], None]
) -> Campaign:
    """Shrinks a run of a user's own firmware, whose tries are dear. Returns the campaign with which that began."""
    campaign = make_planned_campaign(run, run_plan)
    progress("reproducing the violation", campaign_size(campaign))
    for timetable in iter_timetables(run, run_plan):
        if shrink_with_oracle(timetable, oracle, progress):
            return timetable
    all_seeds, oracle.seeds = oracle.seeds, oracle.seeds[:OUTAGE_SEED_COUNT]
    if not oracle.fails_at_all(campaign, OUTAGE_SEED_COUNT):
        raise (_time_limit_error if oracle.is_out_of_time else _not_reproduced_error)(oracle, run_plan)
    oracle.record_smallest(campaign)
    oracle.increase_required_failures(campaign)
    OutageShrinker(oracle, campaign, progress).run()
    oracle.seeds = all_seeds
    return campaign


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
        is_random = shrinker.campaign.workload.loads or not campaign.workload.operations
        if is_random and (listed := _list_operations(run, oracle, shrinker.campaign)):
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


def _settle_chance(oracle: FailureOracle, campaign: Campaign) -> Campaign:
    """Returns a campaign that always fails in the simulator. It has [chance] unless it was seen to do without."""
    free = replace(campaign, chance={}, sim={})
    if free == campaign and campaign.under_test is None and oracle.count_tries(campaign) == SEED_COUNT:
        failure_count = oracle.count_failures(campaign)  # most of these tries have been made already
    else:
        failure_count = sum(takewhile(bool, oracle.simulate_each_seed(free, SEED_COUNT)))
    return free if failure_count == SEED_COUNT else oracle.pin_failing_try(campaign)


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
    reason, advice = "the boards' code is not deterministic, or has changed since", "look at its report instead"
    if run_plan.rung != "sim":
        reason = f"the failure does not show in the simulator, so it depends on the rig {run_plan.rig!r} or on chance"
        advice = ON_RIG_ADVICE
    return NotReproducedError(
        f"the run does not violate {oracle.check} again when its operations and faults are given one by one "
        f"({format_count(oracle.simulation_count, 'try', 'tries')}): {reason}; {advice}"
    )


def _time_limit_error(oracle: FailureOracle, run_plan: Plan, tried_s: float = 0.0) -> UsageError:
    """tried_s: the width of the widest window that did not fail."""
    finding = f"; the failure does not show in the simulator within its last {tried_s:.0f} s" if tried_s else ""
    finding += f", and may depend on the rig {run_plan.rig!r}" if tried_s and run_plan.rung != "sim" else ""
    return NotReproducedError(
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
