"""Simulates many seeds of a campaign, on all cores or a Dask cluster, and collects the failures.

    explore_seeds(campaign, range(1, 1001))  ->  ExplorationResult

Each worker tries one seed at a time (one_seed.py). Must not print or write files.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from ..config.campaign.file import Campaign
from ..config.campaign.fit import substitute_unsupported_faults
from ..config.campaign.planner import load_code_of, require_fault_support
from ..config.rig.file import Rig
from ..labs.emulated import ChipSpec
from ..labs.simulated import require_sim_spec
from ..labs.simulated.runs import simulate
from ..util.deadline import TimeIsUp, interrupt_at
from .dask_workers import DaskWorkers
from .one_seed import try_seed
from .seed_results import ExplorationResult, SeedResult
from .seed_runs import plan_seed
from .unreached import describe_unreached, list_own_places
from .workers import start_workers

SEEDS_PER_TASK = 1  # seeds per task: sending a task is cheap, and small ones let a search stop soon
LAST_SEED_GRACE_S = 0.5  # a seed that has begun may take so much longer than the time limit


def try_seeds(campaign: Campaign, rig: Rig, seeds: Sequence[int], stop_at_first: bool) -> list[SeedResult]:
    """Tries the seeds of one task. Runs in a worker, which has not read the campaign."""
    load_code_of(campaign)
    results = []
    for seed in seeds:
        results.append(try_seed(campaign, rig, seed))
        if stop_at_first and results[-1].verdict in ("invalid", "error"):
            break
    return results


@dataclass(frozen=True)
class SwarmJob:
    """What all tasks of a swarm share. deadline_s: in time.monotonic(), or None."""

    campaign: Campaign
    rig: Rig
    stop_at_first: bool
    deadline_s: float | None

    def __call__(self, seeds: Sequence[int]) -> list[SeedResult]:
        return try_seeds(self.campaign, self.rig, seeds, self.stop_at_first)


def explore_seeds(
    campaign: Campaign,
    seeds: Iterable[int],
    rig: Rig,
    *,
    jobs: int | None = None,
    time_limit_s: float | None = None,
    stop_at_first: bool = True,
    progress: Callable[[ExplorationResult], None] = lambda _exploration: None,
    dask_address: str | None = None,
    check_repeatability: bool = False,
) -> ExplorationResult:
    """Tries seeds until they or the time run out, or (stop_at_first) one fails. Raises UsageError before starting.

    jobs: the number of processes; None for all cores, 1 for this process only.
    check_repeatability: for a program, run one seed two more times to check that seeds are reproducible.
    On KeyboardInterrupt, returns the results so far with `ended` set to "interrupted".
    """
    spec = require_sim_spec(rig, "only simulated boards can be explored", allow_chips=True)
    if isinstance(spec, ChipSpec):
        from ..labs.emulated.image import read_image

        read_image(spec.image)  # refuses a bad image before anything starts
        jobs = jobs or 1  # the chips of a single run already use all cores
    require_fault_support(substitute_unsupported_faults(campaign, rig, []), rig)
    exploration = ExplorationResult(campaign.name)
    started_s = time.monotonic()
    job = SwarmJob(campaign, rig, stop_at_first, None if time_limit_s is None else started_s + time_limit_s)
    # A program may read the host's clock. A MicroPython project cannot, and each of its runs is dear.
    is_check_due = check_repeatability and not campaign.subject.runs_in_this_process and campaign.under_test is None
    try:
        workers = DaskWorkers(job, dask_address, [(campaign, rig)]) if dask_address else start_workers(job, jobs)
        with closing(workers), interrupt_at(job.deadline_s and job.deadline_s + LAST_SEED_GRACE_S):
            for batch in workers.results(_seed_batches(seeds, job)):
                exploration.seconds = time.monotonic() - started_s
                for result in batch:
                    exploration.add_seed_result(result)
                    if is_check_due and _is_worth_repeating(result, exploration):
                        _check_repeatability(exploration, campaign, rig, result.seed)
                progress(exploration)
                if stop_at_first and (exploration.violations or exploration.errors):
                    exploration.ended = "first violation" if exploration.violations else "error"
                    break
    except TimeIsUp:
        exploration.is_last_seed_cut_short = True
    except KeyboardInterrupt:
        exploration.ended = "interrupted"
    if exploration.ended == "all seeds" and job.deadline_s is not None and time.monotonic() >= job.deadline_s:
        exploration.ended = "time limit"
    if exploration.reached:
        _add_what_was_never_reached(exploration, campaign)
    exploration.seconds = time.monotonic() - started_s
    exploration.excuse_untested_seeds()
    exploration.violations.sort(key=lambda result: result.seed)
    return exploration


def _add_what_was_never_reached(exploration: ExplorationResult, campaign: Campaign) -> None:
    """Sums up the coverage of a user's protocol: its lines and branches, and its own limits."""
    if not exploration.violations:
        exploration.unreached = describe_unreached(campaign, exploration.reached)
    for place in list_own_places(campaign):
        if place.name:
            exploration.limits[f"{Path(place.file).stem}.{place.name}"] = exploration.reached[place.key]


def _is_worth_repeating(result: SeedResult, exploration: ExplorationResult) -> bool:
    """The first find is repeated, and the first seed at once, since a time limit may leave no time afterwards."""
    if not result.met or result.has_hang:
        return False
    is_first_find = result.is_violation and len(exploration.violations) == 1
    return is_first_find or exploration.novelty.seeds == 1


def _check_repeatability(exploration: ExplorationResult, campaign: Campaign, rig: Rig, seed: int) -> None:
    if not _is_repeatable(campaign, rig, seed):
        exploration.unrepeatable = seed


def _is_repeatable(campaign: Campaign, rig: Rig, seed: int) -> bool:
    """Whether two runs of this seed are identical in every message and event."""
    run_plan, noise = plan_seed(campaign, rig, seed)
    first, second = (simulate(run_plan, rig, weather=noise).trace_hash for _ in range(2))
    return first == second


def _seed_batches(seeds: Iterable[int], job: SwarmJob) -> Iterator[list[int]]:
    """Yields the seeds in small batches, until the time runs out."""
    remaining = iter(seeds)
    while batch := list(itertools.islice(remaining, SEEDS_PER_TASK)):
        if job.deadline_s is not None and time.monotonic() >= job.deadline_s:
            return
        yield batch
