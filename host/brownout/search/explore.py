"""Simulates many seeds of a campaign, on all cores or a Dask cluster, and collects the failures.

    explore_seeds(campaign, range(1, 1001))  ->  ExplorationResult

A worker lets an adversary attack the boards (adversary/) or draws a run with a theme (swarm.py), checks that run, and
returns a summary without the history. Some seeds first try other ways (first_tries.py). The same campaign and seed give
the same run anywhere, so a violation can be reproduced from its seed. Must not print or write files.
"""

from __future__ import annotations

import itertools
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from random import Random
from typing import NamedTuple

from ..checkers.asked_for import DemandCounts, collect_demands, list_missing_tests
from ..config.campaign.file import Campaign
from ..config.campaign.fit import slow_down_campaign, substitute_unsupported_faults
from ..config.campaign.planner import Plan, load_code_of, plan, require_fault_support
from ..config.faults.kinds import BYZANTINE_KINDS
from ..config.rig.file import Rig, choose_boards
from ..errors import RigError, UsageError
from ..history.gc_tuning import raise_gc_threshold
from ..history.types import Check, FaultStage, Verdict
from ..labs.emulated import ChipSpec
from ..labs.simulated import require_sim_spec
from ..labs.simulated.network import NetworkNoise
from ..labs.simulated.runs import Simulated, simulate
from ..protocols.coverage import record_coverage
from ..protocols.registry import single_board_config
from ..protocols.user_code import discard_prints, user_code_location
from ..util.deadline import TimeIsUp, interrupt_at
from ..util.processor_time import read_processor_s
from .adversary.attack import Attack
from .assumptions import list_changed_settings, pin_settings
from .blame import are_settings_to_blame, shows_hang
from .coverage import coverage_states
from .custom_protocols import (
    custom_protocol_names,
    has_own_code,
)
from .dask_workers import DaskWorkers
from .first_tries import try_first
from .full_journals import count_filling_requests
from .limits import watch_limits
from .novelty import CoverageGrowth
from .outage_variations import draw_outage_campaign
from .swarm import SwarmRun, draw_swarm_run
from .themes import ADVERSARY_THEME, choose_theme
from .unreached import describe_unreached, list_own_places
from .workers import start_workers

SEEDS_PER_TASK = 1  # seeds per task: sending a task is cheap, and small ones let a search stop soon
UNREPEATED = "repetition"  # in place of a check's name, for a violation that its record did not repeat
POLL_S = 0.5
LAST_SEED_GRACE_S = 0.5  # a seed that has begun may take so much longer than the time limit
THEME_PERIOD = 5  # with a user's code, one seed in so many has a theme in place of the adversary


@dataclass(frozen=True)
class SeedResult:
    """The result of one seed. violated, unknown: names of checks. detail: the first violated check's finding.

    verdict: "error" if Brownout itself failed, which says nothing about the boards; `detail` then has the exception.
    unproven: whether a fault had no effect. A swarm injects faults blindly, and simulated switches always work, so the
        `faults` check alone does not make a seed unknown.
    """

    seed: int
    verdict: str
    violated: tuple[str, ...] = ()
    unknown: tuple[str, ...] = ()
    detail: str = ""
    seconds: float = 0.0  # CPU time
    calls: int = 0
    unproven: bool = False
    acted: tuple[str, ...] = ()  # kinds of faults that were proven; byzantine ones only if a board tampered
    met: frozenset[int] = field(default=frozenset(), repr=False)  # states (coverage.py)
    limits: Mapping[str, bool | None] = field(default_factory=dict, repr=False)  # whether each was reached (limits.py)
    has_hang: bool = False  # of a program, for which each further run would wait many seconds
    settings: tuple[str, ...] = ()  # of a violation: those that differ from the user's
    remedy: str = ""
    is_redrawn: bool = False  # the drawn settings did not work, so it ran with the user's
    left_out: Mapping[str, str] = field(default_factory=dict)  # what the quick loop could not check, and why
    rollout_count: int = 0  # of the quick loop
    is_faultless: bool = False
    demands: Mapping[str, bool] = field(default_factory=dict)  # whether it has tested each
    missing_tests: tuple[str, ...] = ()  # the demands for whose sake alone it is unknown
    reasons: Mapping[str, str] = field(default_factory=dict)  # by each of the checks in `unknown`
    reached: frozenset[str] = field(default=frozenset(), repr=False)  # in a user's protocol (protocols/coverage.py)
    filling_requests: int = 0  # so many have filled a journal

    @property
    def is_violation(self) -> bool:
        return self.verdict == "invalid"


@dataclass
class ExplorationResult:
    """The results of a swarm. ended: all seeds | first violation | error | time limit | interrupted."""

    campaign: str
    tried: int = 0
    violations: list[SeedResult] = field(default_factory=list)
    unknown: list[SeedResult] = field(default_factory=list)
    errors: list[SeedResult] = field(default_factory=list)
    checks_unknown: Counter[str] = field(default_factory=Counter)
    unproven: int = 0  # seeds with a fault that had no effect
    acted: Counter[str] = field(default_factory=Counter)  # kind -> the seeds in which such a fault had an effect
    seconds: float = 0.0
    processor_seconds: float = 0.0
    calls: int = 0
    ended: str = "all seeds"
    unrepeatable: int | None = None  # a seed with which a program gave two different runs
    novelty: CoverageGrowth = field(default_factory=CoverageGrowth)
    limits: dict[str, int | None] = field(default_factory=dict)  # a limit of the firmware -> the seeds that reached it
    faultless: int = 0  # seeds in which no fault had an effect, and the network had no noise
    redrawn: int = 0
    left_out: dict[str, str] = field(default_factory=dict)
    rollout_count: int = 0
    demands: DemandCounts = field(default_factory=DemandCounts, compare=False)
    reached: Counter[str] = field(default_factory=Counter)  # place in a user's protocol -> the seeds that reached it
    unreached: list[str] = field(default_factory=list)  # sentences about a user's protocol
    filling_requests: int = 0  # the fewest that have filled a journal; 0 if none was full
    is_last_seed_cut_short: bool = False  # by the time limit

    @property
    def verdict(self) -> str:
        """The overall verdict: "valid" if no seed violated a check and at least one was conclusive."""
        conclusive_count = self.tried - len(self.unknown) - len(self.errors)
        return "invalid" if self.violations else "valid" if conclusive_count else "unknown"

    def add_seed_result(self, result: SeedResult) -> None:
        self.tried += 1
        self.processor_seconds += result.seconds
        self.calls += result.calls
        self.unproven += result.unproven
        self.faultless += result.is_faultless
        self.redrawn += result.is_redrawn
        self.left_out |= result.left_out
        self.rollout_count += result.rollout_count
        self.reached.update(result.reached)
        self.filling_requests = min(filter(None, (self.filling_requests, result.filling_requests)), default=0)
        self.acted.update(result.acted)
        self.demands.add_run(result.demands)
        for name, is_reached in result.limits.items():
            self.limits[name] = None if is_reached is None else (self.limits.get(name) or 0) + is_reached
        if result.met:  # empty if the run itself failed
            self.novelty.add_seed(result.met, self.seconds)
            result = replace(result, met=frozenset(), limits={}, reached=frozenset())
        if result.is_violation:
            self.violations.append(result)
        elif result.verdict == "error":
            self.errors.append(result)
        elif result.verdict == "unknown":
            self.unknown.append(result)
            self.checks_unknown.update(result.unknown)

    def excuse_untested_seeds(self) -> None:
        """A seed is not unknown for what another seed has tested."""
        self.unknown = [result for result in self.unknown if not self.demands.makes_up_for(result.missing_tests)]
        self.checks_unknown = Counter(name for result in self.unknown for name in result.unknown)


def draw_seed(campaign: Campaign, rig: Rig, seed: int) -> Attack | SwarmRun:
    """Decides between the adversary and a theme, and draws what that needs.

    A user's code gets the adversary in most seeds. The others keep the campaign's own kinds of fault, and odd clients.
    """
    campaign = replace(substitute_unsupported_faults(campaign, rig, []), chance={}, steps=())
    load_code_of(campaign)
    if campaign.under_test is not None:
        boards = [board.name for board in choose_boards(rig, campaign.name, campaign.voters, 0, 0)]
        return SwarmRun(draw_outage_campaign(campaign, boards, seed), NetworkNoise())
    can_attack = rig.place.imports_firmware and campaign.boards > 1
    if can_attack and has_own_code(campaign):
        turn, remainder = divmod(seed, THEME_PERIOD)
        return Attack(campaign, rig, seed) if remainder else _draw_themed_run(rig, campaign, turn)
    if can_attack and choose_theme(campaign, seed, Random(seed)).name == ADVERSARY_THEME:
        return Attack(campaign, rig, seed)
    return _draw_themed_run(rig, campaign, seed)


def draw_run_for_rig(rig: Rig, campaign: Campaign, seed: int) -> SwarmRun:
    """Returns this seed's run as a campaign. What an adversary does is known only once it has been simulated."""
    find = try_first(campaign, rig, seed)
    if find.campaign is not None:
        return SwarmRun(find.shorten().campaign if find.shorten else find.campaign, NetworkNoise())
    drawn = draw_seed(campaign, rig, seed)
    if isinstance(drawn, Attack) or _draws_own_options(campaign, rig):
        with suppress(RigError):  # boards that do not start fail in the same way when the campaign is run
            drawn = simulate_seed(campaign, drawn, rig, seed).drawn
    return drawn if isinstance(drawn, SwarmRun) else SwarmRun(drawn.campaign, NetworkNoise(), drawn.campaign.duration_s)


def _draw_themed_run(rig: Rig, campaign: Campaign, seed: int) -> SwarmRun:
    """Draws a run, slowed down to the pace of the rig's boards."""
    run = draw_swarm_run(campaign, seed)
    if not rig.place.imports_firmware:  # only the simulator can age a board
        run = replace(run, noise=replace(run.noise, aged=False))
    if any(model.platform == "rp2" for model in rig.board_models):
        run = replace(run, campaign=_limit_to_pace_of(campaign, run.campaign))
    _reason, slowdown = rig.pace
    if slowdown == 1:
        return run
    until_s = run.noise.until_s
    interval_ms = run.noise.spell_ms * slowdown
    noise = replace(run.noise, until_s=None if until_s is None else until_s * slowdown, spell_ms=interval_ms)
    return replace(run, campaign=slow_down_campaign(run.campaign, slowdown), noise=noise)


def _limit_to_pace_of(campaign: Campaign, drawn: Campaign) -> Campaign:
    """Undoes all that was drawn to be quicker or heavier than the campaign. A Pico has no processor time to spare."""
    usual_config, usual_load = single_board_config(campaign.timing), campaign.workload
    timing = {
        name: max(value, getattr(usual_config, name)) if name.endswith("_ms") else value
        for name, value in drawn.timing.items()
    }
    options = {
        protocol: {name: value for name, value in values.items() if not name.endswith("_ms")}
        | {name: value for name, value in campaign.options.get(protocol, {}).items() if name.endswith("_ms")}
        for protocol, values in drawn.options.items()
    }
    load = {
        name: min(getattr(drawn.workload, name), getattr(usual_load, name))
        for name in ("clients", "operations_per_s", "rumours_per_s")
    }
    return replace(drawn, timing=timing, options=options, workload=replace(drawn.workload, **load))


def plan_seed(campaign: Campaign, rig: Rig, seed: int) -> tuple[Plan, NetworkNoise]:
    """Returns the plan and the noise for this seed. Raises UsageError if no run can be drawn from the campaign."""
    run = draw_run_for_rig(rig, campaign, seed)
    return plan(run.campaign, rig, seed), run.noise


@raise_gc_threshold()  # collect garbage only once, after the run's history was freed
def try_seed(campaign: Campaign, rig: Rig, seed: int) -> SeedResult:
    """Simulates and checks one seed. An error in Brownout itself becomes a verdict, so that other seeds continue."""
    started_s = read_processor_s()
    try:
        with discard_prints(), record_coverage() as reached:
            find = try_first(campaign, rig, seed)
            drawn = SwarmRun(find.campaign, NetworkNoise()) if find.campaign else draw_seed(campaign, rig, seed)
            simulated, is_redrawn = find.simulated, False
            with watch_limits(campaign.protocols) as limits:
                if simulated is None:
                    drawn, simulated, is_redrawn = simulate_seed(campaign, drawn, rig, seed)
        reached_states = coverage_states(simulated.history)
    except UsageError:
        raise
    except RigError as error:
        return SeedResult(seed, "unknown", (), ("rig",), str(error), read_processor_s() - started_s)
    except Exception as error:
        if (blamed_source := user_code_location(error)) is not None:
            raise UsageError(f"{blamed_source}: {type(error).__name__}: {error} (seed {seed})") from error
        frame = traceback.extract_tb(error.__traceback__)[-1]
        detail = f"{traceback.format_exception_only(error)[-1].strip()} ({Path(frame.filename).name}:{frame.lineno})"
        return SeedResult(seed, "error", (), (), detail, read_processor_s() - started_s)
    # The campaign as written has asked for its own load, but any other is the search's.
    filling_requests = 0 if find.campaign else count_filling_requests(campaign, simulated.history)
    checks = [] if filling_requests else simulated.checks
    violated_checks = tuple(check["name"] for check in checks if check["verdict"] == "invalid")
    inconclusive_checks = [check["name"] for check in checks if check["verdict"] == "unknown"]
    unknown_checks = tuple(name for name in inconclusive_checks if name != "faults")
    deciding_check = next((check for check in checks if check["name"] in (violated_checks or unknown_checks)), None)
    detail = "" if deciding_check is None else str(deciding_check["detail"])
    acted = _effective_fault_kinds(simulated)
    is_cut_short = simulated.history.manifest.get("ended_early") and campaign.kinds and not acted
    if is_cut_short and deciding_check is None:
        unknown_checks, detail = ("faults",), "`until` ended the campaign before any fault had an effect"
    reasons = {check["name"]: str(check["detail"]) for check in checks if check["name"] in unknown_checks}
    other_checks = [check for check in checks if check["name"] != "faults"]
    remedies = (check["earliest"]["remedy"] for check in checks if "earliest" in check)
    return SeedResult(
        seed,
        "invalid" if violated_checks else "unknown" if unknown_checks else "valid",
        violated_checks,
        unknown_checks,
        detail,
        read_processor_s() - started_s,
        simulated.calls,
        "faults" in inconclusive_checks,
        acted,
        reached_states,
        limits if campaign.subject.runs_in_this_process and rig.rung != "chip" else {},
        has_hang=shows_hang(simulated),
        settings=list_changed_settings(campaign, drawn.campaign) if violated_checks else (),
        remedy=next(filter(None, remedies), ""),
        is_redrawn=is_redrawn,
        left_out=find.left_out,
        rollout_count=find.rollout_count,
        reasons=dict.fromkeys(unknown_checks, detail) if is_cut_short and deciding_check is None else reasons,
        reached=frozenset(reached),
        filling_requests=filling_requests or find.filling_requests,
        demands=collect_demands(other_checks),
        missing_tests=() if is_cut_short else tuple(list_missing_tests(other_checks)),
        is_faultless=not acted and (isinstance(drawn, Attack) or drawn.noise.is_disabled),
    )


class SeedRun(NamedTuple):
    drawn: Attack | SwarmRun
    simulated: Simulated
    is_redrawn: bool


def _draws_own_options(campaign: Campaign, rig: Rig) -> bool:
    return bool(custom_protocol_names(campaign)) and rig.place.imports_firmware


def simulate_seed(campaign: Campaign, drawn: Attack | SwarmRun, rig: Rig, seed: int) -> SeedRun:
    """If the drawn settings are to blame for a violation, the seed is drawn again with the user's own."""
    simulated = _simulate_drawn_run(drawn, rig, seed)
    if simulated.verdict == "invalid" and _draws_own_options(campaign, rig) and not shows_hang(simulated):
        pinned = pin_settings(campaign, drawn.campaign)
        if are_settings_to_blame(pinned, drawn.campaign, simulated, rig, seed):
            drawn = draw_seed(pinned, rig, seed)
            return SeedRun(drawn, _simulate_drawn_run(drawn, rig, seed), True)
    return SeedRun(drawn, simulated, False)


def _simulate_drawn_run(drawn: Attack | SwarmRun, rig: Rig, seed: int) -> Simulated:
    if isinstance(drawn, SwarmRun):
        return simulate(plan(drawn.campaign, rig, seed), rig, weather=drawn.noise, traced=False)
    simulated = drawn.run()
    # A violation counts only if the record shows it too, since that is what the user can run again and shrink.
    if simulated.verdict == "invalid" and not shows_hang(simulated):
        repeated = simulate(plan(drawn.campaign, rig, seed), rig, traced=False)
        if repeated.verdict == "invalid":
            return repeated
        lost = next(check for check in simulated.found if check.verdict is Verdict.INVALID)
        detail = f"{lost.name} failed, but not when the same faults were run again: {lost.detail}"
        return replace(repeated, found=[Check(UNREPEATED, Verdict.UNKNOWN, detail), *repeated.found])
    return simulated


def _effective_fault_kinds(simulated: Simulated) -> tuple[str, ...]:
    proven_kinds = {record.kind for record in simulated.history.faults if record.stage is FaultStage.PROVEN}
    tampering_kinds = {kind for check in simulated.checks for kind in check["metrics"].get("acted", ())}
    return tuple(sorted(proven_kinds - set(BYZANTINE_KINDS) | tampering_kinds))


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
    is_check_due = check_repeatability and not campaign.subject.runs_in_this_process
    try:
        workers = DaskWorkers(job, dask_address, [(campaign, rig)]) if dask_address else start_workers(job, jobs)
        with closing(workers), interrupt_at(job.deadline_s and job.deadline_s + LAST_SEED_GRACE_S):
            for batch in workers.results(_seed_batches(seeds, job)):
                exploration.seconds = time.monotonic() - started_s
                for result in batch:
                    exploration.add_seed_result(result)
                    # The first seed is checked at once, since a time limit may leave no time for that afterwards.
                    is_first_find = result.is_violation and len(exploration.violations) == 1
                    if (
                        is_check_due
                        and result.met
                        and not result.has_hang
                        and (is_first_find or exploration.novelty.seeds == 1)
                    ):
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
    if exploration.reached and not exploration.violations:
        exploration.unreached = describe_unreached(campaign, exploration.reached)
    for place in list_own_places(campaign) if exploration.reached else ():
        if place.name:
            exploration.limits[f"{Path(place.file).stem}.{place.name}"] = exploration.reached[place.key]
    exploration.seconds = time.monotonic() - started_s
    exploration.excuse_untested_seeds()
    exploration.violations.sort(key=lambda result: result.seed)
    return exploration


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
