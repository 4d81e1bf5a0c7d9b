"""Turns a campaign that fails in the simulator into one that fails on a rig, for nearly any seed.

    drafts.py   the same faults at several paces, or many times over
    this file   finds a draft that fails on the rig's model, shrinks it, and measures how often the result fails

Must not touch the rig, or write files.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace

from ....config.campaign.file import Campaign
from ....config.campaign.plan_part import PlanPart
from ....config.campaign.planner import plan
from ....config.campaign.waits import UP, Wait
from ....config.rig.file import Rig
from ....contracts import Support
from ....labs.simulated.rig_model import ScriptOnlySession
from ....labs.simulated.runs import simulate
from ..failure_oracle import FailureOracle, violated_checks
from ..shrinker import campaign_size
from .drafts import iter_drafts, iter_variants, restrict_to_kinds
from .model_oracle import PLAIN_SIMULATOR, ModelOracle
from .needs import find_needed_speed
from .rig_times import model_rig
from .script_shrinker import ScriptShrinker
from .slower_boards import SEARCH_HASTE, SLOW_CLOCK, slow_down_boards

SAMPLE_SIZE = 20  # the seeds with which a failure rate is measured
MAX_PASSING = 1  # of those, for a draft that counts as reliable
RELIABLE_COUNT = SAMPLE_SIZE - MAX_PASSING
SHRINKING_SEED_COUNT = 3  # a smaller script must fail with so many seeds, and with all that have refuted earlier ones
MAX_SHRINKING_ATTEMPTS, MAX_ATTEMPTS = 4, 8  # after the former, a refuted result only goes back to a larger campaign
MIN_SAMPLE_SIZE = 8  # if the time limit leaves fewer seeds, they say too little
RELIABLE_RATE = 0.9  # of a result; a draft needs more, because it is the best of many
EXACT_TIMING = "a coincidence of timers or messages for which no script was found"
MORE_TIME = "a script that was not found within --time-limit"
SEARCH_SHARE, SHRINK_SHARE = 0.6, 0.75  # of the time that is left; the rest is for measuring and explaining
Progress = Callable[[str, dict[str, int]], None]


@dataclass(frozen=True)
class Aim:
    """campaign: the best for the rig; None if none has failed on its model. rate: how often it fails there.

    needs: completes "the failure needs", if the campaign is not reliable.
    """

    campaign: Campaign | None
    rate: float = 0.0
    needs: str = ""
    is_cut_short: bool = False  # by the time limit


def aim_at_rig(campaign: Campaign, sim_oracle: FailureOracle, rig: Rig, progress: Progress) -> Aim:
    """sim_oracle: the one for which the campaign fails. Its time limit holds, and it counts the simulations."""
    aimer = _Aimer(campaign, sim_oracle, rig, progress)
    try:
        return aimer.run()
    finally:
        sim_oracle.simulation_count = aimer.oracle.simulation_count


class _Aimer:
    def __init__(self, campaign: Campaign, sim_oracle: FailureOracle, rig: Rig, progress: Progress) -> None:
        self._campaign, self._progress = campaign, progress
        self._seed = campaign.chance.get("seed", sim_oracle.seeds[0])
        self._larger = sim_oracle.milestones
        self._deadline_s = sim_oracle.deadline_s
        self._started_s, self._earlier_count = time.monotonic(), sim_oracle.simulation_count
        self._is_cut_short = False
        users_pace = SEARCH_HASTE if campaign.workload.is_brief else 1.0
        self._users_limit_s = slow_down_boards(campaign, users_pace).checks.progress_within_s
        self._fresh_seeds = itertools.count(SAMPLE_SIZE + 1)
        support = PlanPart.of(campaign.subject).fault_support(rig)
        self._kinds = frozenset(kind for kind in support if support[kind] is not Support.ABSENT)
        self.oracle = ModelOracle(
            sim_oracle.rig,
            sim_oracle.check,
            [],
            simulation_count=sim_oracle.simulation_count,
            needs_examination=sim_oracle.needs_examination,
            on_simulation=sim_oracle.on_simulation,
            target=rig,
            model=model_rig(rig),
        )
        run_plan = plan(campaign, sim_oracle.rig, self._seed)
        without_ending = simulate(run_plan, sim_oracle.rig, traced=False, course=ScriptOnlySession)
        self.oracle.stops_after_script = sim_oracle.check in violated_checks(without_ending)

    def run(self) -> Aim:
        self._allow_time(SEARCH_SHARE)
        draft, failure_count = self._find_best_draft()
        was_search_cut_short = self._is_cut_short = self.oracle.is_out_of_time
        campaign, rate = (None, 0.0) if draft is None else self._shrink(draft, failure_count)
        if rate >= RELIABLE_RATE:
            return Aim(campaign, rate, "", self._is_cut_short)
        self._allow_time(1.0)
        needs = self._explain(campaign)
        needs = needs or (MORE_TIME if was_search_cut_short or self.oracle.is_out_of_time else EXACT_TIMING)
        return Aim(campaign if rate else None, rate, needs, self._is_cut_short)

    def _allow_time(self, share: float, reserved_tries: int = 0) -> None:
        """Gives the oracle this share of the time that is left, but keeps enough for so many further simulations."""
        if self._deadline_s is not None:
            now_s = time.monotonic()
            try_s = (now_s - self._started_s) / max(1, self.oracle.simulation_count - self._earlier_count)
            left_s = self._deadline_s - now_s
            self.oracle.deadline_s = now_s + min(share * left_s, left_s - reserved_tries * try_s)

    # Finding a draft.

    def _iter_drafts(self) -> Iterator[Campaign]:
        drafts = iter_drafts(self._campaign, self._larger, self._seed)
        return filter(None, (restrict_to_kinds(draft, self._kinds) for draft in drafts))

    def _find_best_draft(self) -> tuple[Campaign | None, int]:
        """Returns the first reliable draft, or else the best, with the number of seeds with which it has failed."""
        best, failure_count = self._choose_best(self._iter_drafts())
        if best is not None and failure_count < RELIABLE_COUNT:
            return self._choose_best([best, *iter_variants(best)])
        return best, failure_count

    def _choose_best(self, drafts: Iterable[Campaign]) -> tuple[Campaign | None, int]:
        """Stops at a reliable one."""
        self._progress("restating it for the rig", campaign_size(self._campaign))
        best, best_count = None, 0
        for draft in drafts:
            failure_count = self._count_failures(draft)
            if failure_count > best_count and not self._fails_by_slowness(draft):
                best, best_count = draft, failure_count
            if best_count >= RELIABLE_COUNT or self.oracle.is_out_of_time:
                break
        return best, best_count

    def _count_failures(self, draft: Campaign) -> int:
        """Counts until the draft has passed too often. Most drafts never fail, so the first seed must."""
        if not self.oracle.fails_on_model(draft, 1):
            return 0
        passing_seeds = self.oracle.list_passing_seeds(draft, range(1, SAMPLE_SIZE + 1), MAX_PASSING)
        tried_count = passing_seeds[-1] if len(passing_seeds) > MAX_PASSING else SAMPLE_SIZE
        return tried_count - len(passing_seeds)

    def _fails_by_slowness(self, draft: Campaign) -> bool:
        """Timeouts longer than the user's could break a protocol without any fault. That would be another failure."""
        is_slowed = draft.checks.progress_within_s > self._users_limit_s
        slow_clocks = tuple(fault for fault in draft.faults if fault.parameters == SLOW_CLOCK)
        calm = replace(draft, faults=slow_clocks, waits=())
        is_suspect = bool(slow_clocks or (is_slowed and self._campaign.faults))
        return is_suspect and not self.oracle.list_passing_seeds(calm, (1, 2, 3), 0)

    # Shrinking it.

    def _shrink(self, draft: Campaign, failure_count: int) -> tuple[Campaign, float]:
        """Returns the result and its failure rate.

        A few seeds decide each step, so the result may fail only with those. Fresh seeds tell. Those that refute it
        join the others, and shrinking goes back to the last campaign that fails with them too.
        """
        oracle = self.oracle
        self._allow_time(1.0)
        # The result is a regression test for the plain simulator too, which keeps a script's order once it has a wait.
        if not (draft.waits or oracle.fails_on_model(draft, PLAIN_SIMULATOR)):
            waiting = replace(draft, waits=(Wait(0.0, UP),))
            draft = waiting if self._count_failures(waiting) >= failure_count else draft
        failing_seeds = (seed for seed in range(1, SAMPLE_SIZE + 1) if oracle.fails_on_model(draft, seed))
        oracle.seeds, oracle.accepted = list(itertools.islice(failing_seeds, SHRINKING_SEED_COUNT)), [draft]
        oracle.seeds += [PLAIN_SIMULATOR] if oracle.fails_on_model(draft, PLAIN_SIMULATOR) else []
        best = draft, failure_count / SAMPLE_SIZE if failure_count >= RELIABLE_COUNT else 0.0
        for attempt in range(MAX_ATTEMPTS):
            if attempt < MAX_SHRINKING_ATTEMPTS:
                self._allow_time(SHRINK_SHARE, reserved_tries=SAMPLE_SIZE)
                ScriptShrinker(oracle, oracle.accepted[-1], self._progress).run()
                self._is_cut_short |= oracle.is_out_of_time
            self._allow_time(1.0)
            smallest = oracle.accepted[-1]
            results = self._try_fresh_seeds(smallest)
            if len(results) < MIN_SAMPLE_SIZE:
                break
            rate = sum(results.values()) / len(results)
            if rate >= min(best[1], RELIABLE_RATE) or smallest is draft:
                best = smallest, rate
            refuting_seeds = [seed for seed in results if not results[seed] and oracle.fails_on_model(draft, seed)]
            if not refuting_seeds:
                return smallest, rate
            oracle.seeds[:0] = refuting_seeds = refuting_seeds[:SHRINKING_SEED_COUNT]
            while len(oracle.accepted) > 1 and oracle.list_passing_seeds(oracle.accepted[-1], refuting_seeds, 0):
                oracle.accepted.pop()
        return best

    def _try_fresh_seeds(self, campaign: Campaign) -> dict[int, bool]:
        """Seed -> whether the campaign fails, for as much of a sample as the time allows."""
        self._progress("how often it fails", campaign_size(campaign))
        results = {}
        for seed in itertools.islice(self._fresh_seeds, SAMPLE_SIZE):
            fails = self.oracle.fails_on_model(campaign, seed)
            if not self.oracle.is_out_of_time:
                results[seed] = fails
        return results

    # Saying why it cannot be done.

    def _explain(self, best_draft: Campaign | None) -> str:
        self._progress("what it needs", campaign_size(self._campaign))
        if next(self._iter_drafts(), None) is None:
            return f"faults that this rig lacks: {', '.join(sorted({*self._campaign.kinds} - self._kinds))}"
        drafts = itertools.chain([best_draft] if best_draft else [], self._iter_drafts())
        return find_needed_speed(self.oracle, drafts)
