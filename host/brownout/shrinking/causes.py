"""Finds the few steps that break the rule which a run broke first, for its story. Must not judge, print or write."""

from __future__ import annotations

import warnings
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from ..checkers import find_violated_check
from ..config.campaign.file import Campaign
from ..config.campaign.planner import Plan, can_follow_steps
from ..config.campaign.planner import plan as plan_run
from ..config.rig.file import Rig, load_rig
from ..errors import RigError, UsageError
from ..history.causes import Causes, FurtherCauses, find_first_check
from ..history.evidence_types import evidence_time_s
from ..history.gc_tuning import raise_gc_threshold
from ..history.types import DEGRADATION_CHECK, Check, History, Verdict
from ..history.verdict import VerdictDocument
from ..labs.simulated.network import NetworkNoise
from ..output.report_part import ReportPart
from ..protocols.user_code import discard_prints, user_code_location
from .endings import Draft, iter_drafts
from .last_inputs import list_last_inputs
from .recording import Recording
from .shrinker import shrink_steps
from .telling import tell_steps
from .trials import BrokenRule, StepTrials, comes_after_steps
from .without_steps import find_enough_faults, list_last_changes

# Work is counted in calls of the simulator, so that every machine tells the same story. A second has about 15,000.
MAX_RECORDED_CALLS = 60_000  # a longer run is not simulated again
FIRST_TRIAL_CALLS = 80_000  # for all trials together, unless they get the list down to PROMISING_STEPS
MAX_TRIAL_CALLS = 200_000  # if they do
PROMISING_STEPS = 150
STORY_SEEDS = (1, 2)  # a second seed shows whether the steps are the cause, or only luck after them
FAULT_TRIAL_CALLS = 30_000  # for leaving out whole faults, if no steps break the rule


def find_causes(
    plan: Plan,
    rig: Rig,
    noise: NetworkNoise | None,
    verdict: VerdictDocument,
    manifest: Mapping[str, Any],
    is_drawn: bool = False,
) -> Causes | None:
    """None unless the run was simulated or had steps, and something is found that is enough to break the same rule.

    is_drawn: the search has written the plan, so its steps may be abridged.
    """
    first = find_first_check(verdict)
    is_short = rig.rung == "sim" and 0 < _estimate_calls(plan, manifest) <= MAX_RECORDED_CALLS
    if first is not None and plan.under_test is not None:
        return _find_actions(plan, rig, first)
    has_hang = any(crash.get("is_hang") for crash in manifest.get("crashes", ()))
    if first is None or has_hang or "storm" in manifest or not (can_follow_steps(plan) and (is_short or plan.steps)):
        return None
    if first["name"] == DEGRADATION_CHECK:
        return None
    found = FurtherCauses()
    # The user's code may print, and may fail in any way on a shorter run. The run must still get its report.
    try:
        with discard_prints(), raise_gc_threshold():
            found = _shrink_failure(plan, rig if rig.rung == "sim" else load_rig("sim"), noise, first["name"], is_drawn)
    except Exception as error:
        if not isinstance(error, RigError | UsageError) and user_code_location(error) is None:
            warnings.warn(
                f"an error in Brownout has left this run's counterexample without steps: {error!r}", stacklevel=1
            )
    if not found:
        return None
    causes = _make_empty_causes(first)
    causes["faults"] = found.get("enough", [])
    causes["is_traced"] = "shrunk" in found or "enough" in found
    causes.update(found)
    return causes


def _find_actions(plan: Plan, rig: Rig, check: Mapping[str, Any]) -> Causes | None:
    causes = _make_empty_causes(check)
    until_s = max([causes["at_s"], *map(evidence_time_s, check["first"].get("proof", ()))])
    try:
        with discard_prints():
            actions = ReportPart.of(plan.subject).tell_actions(plan, rig, check, until_s)
    except (RigError, UsageError):
        return None
    if actions is None:
        return None
    causes["actions"] = actions
    return causes


def add_last_changes(causes: Causes | None, history: History, verdict: VerdictDocument) -> Causes | None:
    """For a story without steps: adds what the failing boards last reported, if they have reported anything."""
    first = find_first_check(verdict)
    if causes is not None and "last_changes" in causes:  # a simulation has seen more than the boards report
        return causes
    if first is None or not (last_changes := list_last_changes(history, first)):
        return causes
    causes = causes or _make_empty_causes(first)
    causes["last_changes"] = last_changes
    return causes


def _make_empty_causes(check: Mapping[str, Any]) -> Causes:
    name, at_s = check["name"], check["first"]["at_s"]
    return Causes(check=name, at_s=at_s, faults=[], effects=[], offence=None, path=[], values={}, is_traced=False)


def _estimate_calls(plan: Plan, manifest: Mapping[str, Any]) -> float:
    """The work of simulating the whole plan, of which a run that was stopped has done only a part."""
    calls: int = manifest.get("sim_counts", {}).get("calls", 0)
    ended_ns: int = manifest.get("ended_ns") or 1
    return calls * max(1.0, plan.duration_s * 1e9 / ended_ns)


def _shrink_failure(plan: Plan, rig: Rig, noise: NetworkNoise | None, check_name: str, is_drawn: bool) -> FurtherCauses:
    """Finds the fewest steps that break the rule, or else the fewest faults. Empty if the simulator keeps the rule."""
    recording = Recording(replace(plan, rig=rig.name, rung=rig.rung), rig, noise)
    if (check := find_violated_check(recording.run.history, check_name)) is None:
        return {}
    trials = StepTrials(rig, BrokenRule.of(check), FIRST_TRIAL_CALLS, absences=recording.measure_absences())
    drafts = iter_drafts(recording, check)
    if plan.steps:  # the story is that of the campaign's own steps
        # A check may also object to a run that stops after its steps. The story has to go on as far as the run did.
        is_late = comes_after_steps(check, recording.run.history)
        ordered = sorted(drafts, key=lambda draft: draft.needs_ending != is_late)
        ordered = [draft._replace(is_from_file=not is_drawn) for draft in ordered]
        own_steps = next(filter(None, (tell_steps(draft, trials, {}) for draft in ordered)), None)
        return {} if own_steps is None else {"shrunk": own_steps}

    smallest: Campaign | None = None

    def on_smaller(campaign: Campaign) -> None:
        nonlocal smallest
        smallest = campaign
        if len(campaign.steps) <= PROMISING_STEPS:
            trials.max_calls = MAX_TRIAL_CALLS

    draft = shrink_steps(drafts, trials, on_smaller, STORY_SEEDS)
    found: FurtherCauses = {"is_cut_short": True} if trials.is_out_of_calls else {}
    # Steps that fail with only some seeds make no file, but they are still a true story.
    if draft is None and smallest is not None:
        draft = Draft(smallest, needs_ending=True)
    began_ns = recording.run.history.manifest["began_ns"]
    run_times_s = {label: (at_ns - began_ns) / 1e9 for label, at_ns in recording.step_times_ns.items()}
    if draft is not None and (shrunk := tell_steps(draft, trials, run_times_s)):
        found["shrunk"] = shrunk
        return found
    if last_inputs := list_last_inputs(recording, rig, noise, check):
        found["last_changes"] = last_inputs
    if plan.faults:
        enough = find_enough_faults(recording.plan, rig, noise, trials.rule, FAULT_TRIAL_CALLS)
        if len(enough) < len(plan.faults):
            found["enough"] = enough
    return found


def shorten_steps(campaign: Campaign, rig: Rig, seed: int, checks: Sequence[Check]) -> Campaign:
    """Shrinks a campaign's own steps with the effort of a story. checks: those of its run with that seed."""
    check = next(check for check in checks if check.verdict is Verdict.INVALID)
    recording = Recording(plan_run(campaign, rig, seed), rig, None)
    trials = StepTrials(rig, BrokenRule.of(check), MAX_TRIAL_CALLS, absences=recording.measure_absences())
    draft = shrink_steps(iter_drafts(recording, check), trials, seeds=(seed,))
    return campaign if draft is None else replace(draft.campaign, name=campaign.name, source=campaign.source)
