"""Shrinks a failed run to a campaign of steps that boards can follow. Must not touch the rig, or write files."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from ....checkers import find_violated_check
from ....config.campaign.file import Campaign
from ....config.campaign.led_steps import OFF, ON, RESET, Step, list_fault_kinds
from ....config.campaign.plan_part import PlanPart
from ....config.campaign.planner import Plan, can_follow_steps, plan
from ....config.rig.file import Rig
from ....contracts import Support
from ....errors import RigError, UsageError
from ....execution.steps.injector import StepInjector
from ....execution.steps.staleness import checksum_turns
from ....labs.simulated.network import NetworkNoise
from ....shrinking.causes import PROMISING_STEPS
from ....shrinking.endings import iter_drafts
from ....shrinking.recording import Recording
from ....shrinking.shrinker import ENDING_SEEDS, shrink_steps
from ....shrinking.trials import BrokenRule, StepTrials
from ..failure_oracle import FailureOracle, ShrinkTimeLimitError

MAX_RECORDED_S = 90.0  # a longer run is first cut down by its faults and requests


def shrink_to_steps(
    run_plan: Plan,
    noise: NetworkNoise | None,
    oracle: FailureOracle,
    target: Rig,
    on_smaller: Callable[[Campaign], None],
    *,
    seeds: Sequence[int] = ENDING_SEEDS,
    patience_calls: float = math.inf,
) -> Campaign | None:
    """None if the plan does not fail in the simulator, or needs more than steps can say or the target can do.

    oracle: has the check, the simulator and the time limit, and counts the trials.
    seeds: those with which the result has to fail.
    patience_calls: also None if the steps are still many after so many calls of the simulator.
    """
    if not can_follow_steps(run_plan) or run_plan.duration_s >= MAX_RECORDED_S:
        return None
    rig = oracle.rig
    try:
        recording = Recording(replace(run_plan, rig=rig.name, rung=rig.rung), rig, noise, oracle.abort_at_time_limit)
    except (RigError, UsageError, ShrinkTimeLimitError):
        return None
    if (check := find_violated_check(recording.run.history, oracle.check)) is None:
        return None
    trials = StepTrials(
        rig, BrokenRule.of(check), is_out_of_time=lambda: oracle.is_out_of_time, on_trial=oracle.count_simulation
    )
    trials.absences = recording.measure_absences()
    trials.max_calls = patience_calls

    def note_smaller(campaign: Campaign) -> None:
        if len(campaign.steps) <= PROMISING_STEPS:
            trials.max_calls = math.inf
        if trials.max_calls == math.inf:
            on_smaller(campaign)

    draft = shrink_steps(iter_drafts(recording, check), trials, note_smaller, seeds)
    if draft is None or trials.max_calls < math.inf:
        return None
    if _can_run_on(draft.campaign, target):
        return _add_checksums(draft.campaign, trials)
    for campaign in _iter_variants_with_resets(draft.campaign):
        if _can_run_on(campaign, target) and all(trials.run(campaign, seed) for seed in seeds):
            return _add_checksums(campaign, trials)
    return None


def _add_checksums(campaign: Campaign, trials: StepTrials) -> Campaign:
    """Notes in each step what the boards do in it, so that a later run can say where changed code diverges."""
    # A board that is still off restarts after the last step. As a step of its own, that gets a checksum too.
    last_powers = {step.board: step.power for step in campaign.steps if step.power is not None}
    restarts = [Step(board=board, power=ON) for board, power in last_powers.items() if power not in (ON, RESET)]
    campaign = replace(campaign, steps=(*campaign.steps, *sorted(restarts, key=lambda step: int(str(step.board)[1:]))))
    run_plan, steps = plan(campaign, trials.rig, 1), []

    def watch(injector: StepInjector) -> None:
        def note_step(step: Step) -> None:
            steps.append(replace(step, did=checksum_turns(injector.leader.turns, run_plan)))

        injector.after_step = note_step

    trials.run(campaign, has_ending=False, is_patient=True, on_injector=watch)
    return replace(campaign, steps=tuple(steps)) if len(steps) == len(campaign.steps) else campaign


def _iter_variants_with_resets(campaign: Campaign) -> Iterator[Campaign]:
    """For boards without a power switch: each restarts when it would lose its power, or when that would come back."""
    for replaced, left_out in ((OFF, ON), (ON, OFF)):
        steps = (replace(step, power=RESET) if step.power == replaced else step for step in campaign.steps)
        yield replace(campaign, steps=tuple(step for step in steps if step.power != left_out))


def _can_run_on(campaign: Campaign, rig: Rig) -> bool:
    """Whether the rig has all the kinds of fault that the campaign and its steps need."""
    support = PlanPart.of(campaign.subject).fault_support(rig)
    kinds = list_fault_kinds(campaign.steps).union(campaign.kinds)
    return all(support[kind] is not Support.ABSENT for kind in kinds)
