"""Runs the quick loop for one seed, and lets the ordinary simulator judge what it suspects.

Its effort is counted in steps of the boards, so that a seed finds the same on every machine. Must not write anything.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, redirect_stdout
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from random import Random

from ...config.campaign.file import Campaign
from ...config.campaign.planner import plan
from ...config.rig.file import Rig
from ...history.finding_kinds import FindingKind
from ...history.types import Verdict
from ...labs.simulated.quick_codec import use_quick_codec
from ...labs.simulated.runs import Simulated, simulate
from ...labs.simulated.watchdog import interrupt_endless_loops
from ...shrinking.causes import shorten_steps
from ...shrinking.trials import BUILT_IN_CHECKS
from ..adversary.setting import with_few_boards, with_short_times
from ..assumptions import list_excluded_kinds, pin_settings
from ..blame import are_settings_to_blame, shows_hang
from ..custom_protocols import list_waits_ms
from ..pace import observe_waits_ms
from .cluster import BadLuckError, LeanCluster, Setting, SuspicionError
from .endings import Suspect
from .rollouts import Rollouts
from .shortening import Shortener
from .steps import write_campaign

BOARD_COUNTS = ((3, 5), (3, 5), (3, 5), (3, 4))  # a seed takes one of these pairs
SEEDS_PER_COUNT = 3  # of the boards' random numbers
LOW_LIMITS_SHARE = 0.75  # of the seeds that vary the settings
USUAL_TIMEOUT_MS = 200  # for code that shows no waits
CALM_TRIAL_S = 3.0  # of the run without faults that shows whether drawn settings work at all
STEPS_PER_CALL = 4  # a call of the ordinary simulator takes as long as so many steps of the quick loop
FEW_STEPS = 12  # a longer find is searched for again, in shorter runs
RETRY_STEPS = 150_000
MAX_REFUTATIONS = 3  # of one rule; then the quick loop evidently cannot judge it
LEFT_OUT_FACTOR = 3  # if it has to leave a check out, it gets so much less time


@dataclass
class Find:
    """The result of a search.

    campaign: that of a violation, with its run. shorten: returns a shorter one, which takes some seconds.
    left_out: the checks that the quick loop could not make, each with its reason.
    """

    campaign: Campaign | None = None
    simulated: Simulated | None = None
    shorten: Callable[[], Campaign] | None = None
    left_out: dict[str, str] = field(default_factory=dict)
    rollout_count: int = 0


def find_obstacle(campaign: Campaign) -> str:
    """Why the quick loop cannot search the campaign's protocol; empty if it can."""
    if campaign.workload.operations or campaign.workload.loads:
        return "the campaign lists its requests"
    return "the campaign has [sites]" if campaign.sites is not None else ""


class QuickSearch:
    """One seed's quick loop.

    varies_settings: it draws options and timing, as the adversary does.
    """

    def __init__(self, campaign: Campaign, rig: Rig, seed: int, *, varies_settings: bool = False) -> None:
        self._campaign, self._rig, self._seed, self._varies_settings = campaign, rig, seed, varies_settings
        random = Random(f"quick {campaign.name}:{seed}")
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
        """Boards may run only inside this block. What they print in thousands of rollouts is of no use."""
        with use_quick_codec(), interrupt_endless_loops(self.cluster), redirect_stdout(None):
            yield

    def run(self, step_count: int) -> Find:
        suspect_counts, refuted_counts = Counter[str](), Counter[str]()
        with self.running():
            try:
                left_out = self.rollouts.rules.left_out
            except SuspicionError as error:
                return Find(left_out={"the protocol": f"its boards do not start there: {error.__cause__!r}"})
            while self.cluster.executed_call_count * (LEFT_OUT_FACTOR if left_out else 1) < step_count:
                if (suspect := self.find_suspect()) is None:
                    continue
                # False alarms must not take all the time.
                suspect_counts[suspect.rule] += 1
                if suspect_counts[suspect.rule] < 4 ** refuted_counts[suspect.rule]:
                    continue
                if (find := self._confirm(suspect)) is not None:
                    return replace(find, shorten=partial(self._shorten, suspect, find))
                refuted_counts[suspect.rule] += 1
        reason = "the ordinary simulator does not confirm what it suspects"
        refuted = {rule: reason for rule, count in refuted_counts.items() if count >= MAX_REFUTATIONS}
        return Find(left_out=refuted | left_out, rollout_count=self.rollouts.moments.rollout_count)

    def find_suspect(self) -> Suspect | None:
        """Makes one rollout."""
        try:
            self.rollouts.roll_out()
        except SuspicionError as error:
            return Suspect.of(error, self.cluster)
        except BadLuckError:
            pass
        return None

    def _confirm(self, suspect: Suspect) -> Find | None:
        campaign = write_campaign(self.cluster, suspect)
        simulated = simulate(plan(campaign, self._rig, self._seed), self._rig, traced=False)
        self.cluster.executed_call_count += STEPS_PER_CALL * simulated.calls
        failed = [check for check in simulated.found if check.verdict is Verdict.INVALID]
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

    def _shorten(self, suspect: Suspect, find: Find) -> Campaign:
        assert find.campaign is not None and find.simulated is not None
        if shows_hang(find.simulated):
            return find.campaign
        # To leave a delivery out is to lose that message. Only the ordinary shrinker can let it arrive by itself.
        if not list_excluded_kinds(find.campaign).isdisjoint(("drop", "split", "hold", "duplicate")):
            return shorten_steps(find.campaign, self._rig, self._seed, find.simulated.found)
        with self.running():
            short = self._leave_out_inputs(self.rollouts, suspect) or find.campaign
            if len(short.steps) > FEW_STEPS and (earlier := self._find_earlier_suspect(suspect)):
                other = self._leave_out_inputs(*earlier) or short
                short = other if len(other.steps) < len(short.steps) else short
        return short

    def _leave_out_inputs(self, rollouts: Rollouts, suspect: Suspect) -> Campaign | None:
        finds = map(self._confirm, Shortener(rollouts, suspect, 3 * self._timeout_ms).run())
        return next((find.campaign for find in finds if find is not None), None)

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
