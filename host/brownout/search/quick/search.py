"""Runs the quick loop for one seed, and lets the ordinary simulator judge what it suspects.

Its effort is counted in steps of the boards, so that a seed finds the same on every machine. Must not write anything.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from functools import cached_property, partial
from random import Random
from typing import NamedTuple

from ...config.campaign.file import Campaign
from ...config.campaign.planner import plan
from ...config.rig.file import Rig
from ...history.finding_kinds import FindingKind
from ...history.gc_tuning import raise_gc_threshold
from ...history.types import Verdict
from ...labs.simulated.quick_codec import use_quick_codec
from ...labs.simulated.runs import Simulated, simulate
from ...labs.simulated.watchdog import expect_endless_loop, interrupt_endless_loops
from ...protocols.user_code import discard_prints, is_own_error, user_code_location
from ...shrinking.causes import shorten_steps
from ...shrinking.trials import BUILT_IN_CHECKS
from ..adversary.setting import with_few_boards, with_short_times
from ..assumptions import list_excluded_kinds, pin_settings
from ..blame import are_settings_to_blame, shows_hang
from ..custom_protocols import custom_protocol_names, list_waits_ms
from ..full_journals import count_filling_requests
from ..pace import observe_waits_ms
from .cluster import SIZES, BadLuckError, LeanCluster, Setting, SuspicionError, UnrepeatableError
from .endings import Suspect
from .links import STORM
from .needs import list_needed_kinds
from .rollouts import Rollouts
from .rules import UPDATES
from .shortening import Shortener
from .steps import write_campaign

BOARD_COUNTS = ((3, 5), (3, 5), (3, 5), (3, 4))  # a seed takes one of these pairs
SEEDS_PER_COUNT = 3  # of the boards' random numbers
LOW_LIMITS_SHARE = 0.75  # of the seeds that vary the settings
USUAL_TIMEOUT_MS = 200  # for code that shows no waits
CALM_TRIAL_S = 3.0  # of the run without faults that shows whether drawn settings work at all
STEPS_PER_CALL = 4  # a call of the ordinary simulator takes as long as so many steps of the quick loop
MAX_STEPS_PER_CONFIRMATION = 12_000  # one false alarm must not use up a short search
FEW_STEPS = 12  # a longer find is searched for again, in shorter runs
MANY_STEPS = 40
RETRY_STEPS = 100_000
MAX_REFUTATIONS = 3  # of one rule; then the quick loop evidently cannot judge it
LEFT_OUT_FACTOR = 3  # if it has to leave a check out, it gets so much less time
SMALL_STEPS = 10_000  # come before the first large state, so that a plain bug gets a short counterexample
MAX_REFUTED_LOSSES = 2  # then the protocol evidently keeps updates that it does not report at a boot
GC_THRESHOLD = 500_000  # new objects; nearly all of them belong to moments, so a collection frees little
MEMBERSHIP = "membership"
USE_OF_MEMBERSHIP = re.compile(r"""on_reachable|\.protocol|["']member(ship)?["']|schema\.MEMBER""")
NOT_REPEATABLE = "the same inputs make its boards send other messages; draw random numbers only from `node.random`"


class Counterexample(NamedTuple):
    """A campaign that shows a violation. needed_kinds: the kinds of fault that it is known to use."""

    campaign: Campaign
    needed_kinds: Sequence[str] = ()


@dataclass
class Find:
    """The result of a search.

    campaign: that of a violation, with its run. shorten: returns a shorter one, which takes some seconds.
    left_out: the checks that the quick loop could not make, each with its reason.
    filling_requests: so many have filled a journal; 0 if none was full.
    exceeded_sizes: where a large state did not fit a size that the protocol declares, if that was no violation.
    """

    campaign: Campaign | None = None
    simulated: Simulated | None = None
    shorten: Callable[[], Counterexample] | None = None
    left_out: dict[str, str] = field(default_factory=dict)
    rollout_count: int = 0
    step_count: int = 0
    filling_requests: int = 0
    exceeded_sizes: str = ""


class LargeRuns(Enum):
    """Whether the quick loop makes states that are larger than the campaign's, and what counts as a violation there."""

    NONE = auto()
    WITHIN_DECLARED_SIZES = auto()  # a protocol may have sized its field lists for the campaign's own keys
    ANY = auto()


def find_obstacle(campaign: Campaign) -> str:
    """Why the quick loop cannot search the campaign's protocol; empty if it can."""
    if campaign.workload.operations or campaign.workload.loads:
        return "the campaign lists its requests"
    return "the campaign has [sites]" if campaign.sites is not None else ""


def _without_idle_membership(campaign: Campaign) -> Campaign:
    """Its probes would take a third of the steps and crowd the counterexample, although no code may ask for them."""
    others = tuple(name for name in campaign.protocols if name != MEMBERSHIP)
    is_asked_for = any(USE_OF_MEMBERSHIP.search(source) for source in campaign.sources.values())
    if is_asked_for or others != custom_protocol_names(campaign):
        return campaign
    return replace(campaign, protocols=others)


class QuickSearch:
    """One seed's quick loop.

    varies_settings: it draws options and timing, as the adversary does.
    """

    def __init__(
        self,
        campaign: Campaign,
        rig: Rig,
        seed: int,
        *,
        varies_settings: bool = False,
        large_runs: LargeRuns = LargeRuns.NONE,
    ) -> None:
        self._large_runs = large_runs
        self._result = Find()  # what it has noticed so far, if it finds no violation
        self._campaign, self._rig, self._seed, self._varies_settings = campaign, rig, seed, varies_settings
        random = Random(f"quick {campaign.name}:{seed}")
        campaign = _without_idle_membership(campaign)
        calm = replace(campaign, faults=(), waits=(), nemesis=None, churn=None, steps=(), leading=None, as_written=None)
        calm = replace(calm, cut_off_kinds=(), left_out=(), checks=replace(campaign.checks, operations_at_least=0))
        if varies_settings:
            calm, _timeout_ms = with_short_times(calm, random.random() < LOW_LIMITS_SHARE, random)
        settings = [
            Setting(with_few_boards(calm, [count], random), rig, calm.timing.get("seed", random.randrange(1 << 30)))
            for count in random.choice(BOARD_COUNTS) * SEEDS_PER_COUNT
        ]
        list_waits = list_waits_ms if varies_settings else observe_waits_ms
        waits_ms = list_waits(campaign, calm.options)[:3] or [USUAL_TIMEOUT_MS]
        timeouts_ms = [max(2 * settings[0].configs[0].tick_ms, wait_ms) for wait_ms in waits_ms]
        self.cluster, self._timeout_ms = LeanCluster(calm), timeouts_ms[0]
        self._make_rollouts = partial(Rollouts, self.cluster, settings, timeouts_ms, random)

    @cached_property
    def rollouts(self) -> Rollouts:
        return self._make_rollouts()

    @contextmanager
    def running(self) -> Iterator[None]:
        """Boards may run only inside this block."""
        with use_quick_codec(), expect_endless_loop(), interrupt_endless_loops(self.cluster), discard_prints():
            yield

    def run(self, step_count: int, on_progress: Callable[[int], None] = lambda _step_count: None) -> Find:
        with self.running(), raise_gc_threshold(GC_THRESHOLD):
            try:
                rollouts = self.rollouts
            except SuspicionError as error:
                return Find(left_out={"the protocol": f"its boards do not start there: {error.__cause__!r}"})
            if self._large_runs is not LargeRuns.NONE:
                rollouts.large_from_step = SMALL_STEPS
            try:
                find = self._search(step_count, on_progress) or self._result
            except UnrepeatableError:
                find = replace(self._result, left_out={"the protocol": NOT_REPEATABLE})
            if find.campaign is None:
                rollouts.moments.clear()
        find.rollout_count, find.step_count = rollouts.moments.rollout_count, self.cluster.executed_call_count
        return find

    def _list_left_out(self) -> dict[str, str]:
        left_out = dict(self.rollouts.rules.left_out)
        if error := self.rollouts.moments.copy_error:
            left_out["copies of boards"] = f"they cannot be made ({error})"
        return left_out

    def _search(self, step_count: int, on_progress: Callable[[int], None]) -> Find | None:
        suspect_counts, refuted_counts = Counter[str](), Counter[str]()
        while self.cluster.executed_call_count * (LEFT_OUT_FACTOR if self._list_left_out() else 1) < step_count:
            on_progress(self.cluster.executed_call_count)
            if (suspect := self.find_suspect()) is None:
                continue
            # False alarms must not take all the time.
            suspect_counts[suspect.rule] += 1
            if suspect_counts[suspect.rule] < 4 ** refuted_counts[suspect.rule]:
                continue
            if (find := self._confirm(suspect)) is not None:
                return replace(find, shorten=partial(self._shorten, suspect, find))
            refuted_counts[suspect.rule] += 1
            self.rollouts.rules.watches_updates &= refuted_counts[UPDATES] < MAX_REFUTED_LOSSES
        reason = "the ordinary simulator does not confirm what it suspects"
        refuted = {rule: reason for rule, count in refuted_counts.items() if count >= MAX_REFUTATIONS}
        self._result.left_out = refuted | self._list_left_out()
        return None

    def find_suspect(self) -> Suspect | None:
        """Makes one rollout."""
        try:
            self.rollouts.roll_out()
        except BadLuckError:
            return None
        except SuspicionError as error:
            suspect = Suspect.of(error, self.cluster)
            if suspect.rule == SIZES and self._is_beyond_promise:
                self._keep_within_sizes(error)
                return None
            # Many clients at once make more messages than the quick loop delivers in a moment.
            return None if suspect.rule == STORM and self.rollouts.moments.scale.key_count else suspect
        except BaseException as error:  # the search itself compares and prints the user's objects
            if not is_own_error(error) or user_code_location(error) is None:
                raise
            return Suspect.of(SuspicionError("crashes"), self.cluster)
        return None

    @property
    def _is_beyond_promise(self) -> bool:
        """Whether the last rollout was large, and the protocol need not have room for that."""
        return self._large_runs is LargeRuns.WITHIN_DECLARED_SIZES and bool(self.rollouts.moments.scale.key_count)

    def _keep_within_sizes(self, error: SuspicionError) -> None:
        place = user_code_location(error.__cause__) if error.__cause__ else None
        self._result.exceeded_sizes = self._result.exceeded_sizes or place or "a record of the journal"
        self.rollouts.large.shrink_key_limit()

    def _confirm(self, suspect: Suspect) -> Find | None:
        campaign = write_campaign(self.cluster, suspect)
        simulated = simulate(plan(campaign, self._rig, self._seed), self._rig, traced=False)
        self.cluster.executed_call_count += min(MAX_STEPS_PER_CONFIRMATION, STEPS_PER_CALL * simulated.calls)
        if request_count := count_filling_requests(campaign, simulated.history):
            self._result.filling_requests = request_count
            return None
        failed = [check for check in simulated.found if check.verdict is Verdict.INVALID]
        if self._is_beyond_promise and suspect.rule != "crashes" and simulated.history.manifest["crashes"]:
            return None  # the requests after the steps have exceeded a size
        if campaign.checker in self.rollouts.rules.left_out:  # the steps may mislead the user's check there too
            failed = [check for check in failed if check.name in BUILT_IN_CHECKS or check.name == "crashes"]
        if not suspect.is_stall:  # a missed deadline counts only if it has recurred with other random numbers
            failed = [check for check in failed if check.kind not in (FindingKind.LATE, FindingKind.REFUSAL)]
        return Find(campaign, simulated) if failed and not self._is_due_to_settings(campaign, simulated) else None

    def _is_due_to_settings(self, found: Campaign, simulated: Simulated) -> bool:
        if not self._varies_settings or shows_hang(simulated):
            return False
        calm = replace(found, steps=(), leading=None, workload=self._campaign.workload, duration_s=CALM_TRIAL_S)
        return are_settings_to_blame(pin_settings(self._campaign, found), calm, simulated, self._rig, self._seed)

    def _shorten(self, suspect: Suspect, find: Find) -> Counterexample:
        assert find.campaign is not None and find.simulated is not None
        if shows_hang(find.simulated):
            return Counterexample(find.campaign)
        # To leave a delivery out is to lose that message. Only the ordinary shrinker can let it arrive by itself.
        if not list_excluded_kinds(find.campaign).isdisjoint(("drop", "split", "hold", "duplicate")):
            return Counterexample(shorten_steps(find.campaign, self._rig, self._seed, find.simulated.found))
        with self.running():
            short = self._leave_out_inputs(self.rollouts, suspect) or Counterexample(find.campaign)
            if _count_steps(short) > FEW_STEPS and (earlier := self._find_earlier_suspect(suspect)):
                short = min(short, self._leave_out_inputs(*earlier) or short, key=_count_steps)
        if _count_steps(short) <= MANY_STEPS:
            return short
        # Most of so many steps are punctual deliveries. The ordinary shrinker lets those arrive by themselves.
        checks = simulate(plan(short.campaign, self._rig, self._seed), self._rig, traced=False).found
        return short._replace(campaign=shorten_steps(short.campaign, self._rig, self._seed, checks))

    def _leave_out_inputs(self, rollouts: Rollouts, suspect: Suspect) -> Counterexample | None:
        for shorter in Shortener(rollouts, suspect, 3 * self._timeout_ms).run():
            with suppress(UnrepeatableError):
                if (find := self._confirm(shorter)) is not None and find.campaign is not None:
                    return Counterexample(find.campaign, list_needed_kinds(rollouts, shorter))
        return None

    def _find_earlier_suspect(self, suspect: Suspect) -> tuple[Rollouts, Suspect] | None:
        """Searches anew among ever shorter runs, and leaves the cluster with the setting of the shortest.

        To leave inputs out cannot move a failure from the seventh election to the first.
        """
        found, setting, used_rollouts = None, self.cluster.setting, self.rollouts
        last_step_count = self.cluster.executed_call_count + RETRY_STEPS
        while self.cluster.executed_call_count < last_step_count:
            if self.rollouts is used_rollouts:  # the test of a stall needs that as it is
                self.cluster.on_step = None
                self.rollouts = self._make_rollouts()
                self.rollouts.moments.max_history = len(suspect.trail) // 2
            other = self.find_suspect()
            if other is not None and other.rule == suspect.rule and len(other.trail) < len(suspect.trail):
                suspect, setting, used_rollouts = other, self.cluster.setting, self.rollouts
                found = used_rollouts, suspect
        self.cluster.setting = setting
        return found


def _count_steps(counterexample: Counterexample) -> int:
    return len(counterexample.campaign.steps)
