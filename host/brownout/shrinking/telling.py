"""Runs the steps of a counterexample once more, and puts together the story that the user is shown."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ..checkers import check_to_json
from ..checkers.analysis.timeline.timebase import TIME_KEYS, TimeConverter, move_times
from ..history.causes import ShrunkSteps
from ..history.evidence_types import CHANGE_KEY, EvidenceType, evidence_time_s, evidence_type
from .endings import Draft
from .narration import Narrator
from .needed_arrivals import ArrivalTrials
from .trials import Failure, StepTrials
from .violation import Violation

MAX_TOLD_STEPS = 60  # more are abridged
MAX_TOLD_OWN_STEPS = 500  # of a campaign with steps, whose user has asked for them


def tell_steps(
    draft: Draft, trials: StepTrials, run_times_s: Mapping[int, float], *, until_end: bool = False
) -> ShrunkSteps | None:
    """None if they keep the rule, or are none.

    run_times_s: when the failed run took each, by label. until_end: the check is about the boards' last state.
    """
    narrator = Narrator(draft.campaign)
    failure = trials.run(
        draft.campaign,
        has_ending=draft.needs_ending,
        is_patient=True,
        on_injector=narrator.attach,
        make_testbed=narrator.make_testbed,
    )
    if failure is None:
        return None
    first = TimeConverter(failure.history).convert_times(check_to_json(failure.check)).get("first", {})
    violation = Violation.of(failure, trials.rule, first, has_ending=draft.needs_ending)
    if until_end:
        violation = violation.move_to_end(failure.history)
    sentence = trials.rule.find_in(failure.check) or ""
    steps = narrator.tell(
        failure.history,
        violation,
        run_times_s,
        find_needed=ArrivalTrials(draft, trials, narrator, sentence).find_needed,
        max_lines=MAX_TOLD_OWN_STEPS if draft.is_from_file else MAX_TOLD_STEPS,
    )

    # A check of the last state may cite an early moment. The story then has to go on beyond it.
    is_cited_too_early = draft.needs_ending and "at_s" in first and not failure.comes_after_steps and not until_end
    if narrator.is_about_last_state or (is_cited_too_early and not violation.is_certain_at_once):
        whole = tell_steps(draft._replace(needs_ending=True), trials, run_times_s, until_end=True)
        if whole is not None:
            return whole

    # A time in which no message arrives can be all that a failure needs. The story then begins with its ending.
    is_only_silence = draft.needs_ending and failure.leader.now_ns > 0
    if not (steps or is_only_silence):
        return None
    later_steps = narrator.tell_ending()
    shrunk = ShrunkSteps(
        steps=steps,
        later_steps=later_steps + narrator.tell_futile_messages(),
        has_needless_arrivals=narrator.has_untold_arrivals,
        lasting_kinds=sorted({fault.kind for fault in draft.campaign.faults}),
        board_count=draft.campaign.boards,
        ended_s=narrator.ended_ns / 1e9,
        ending=_describe_ending(draft) if draft.needs_ending else "",
        proof=_list_proof_in_ending(first, failure, bool(later_steps)) if draft.needs_ending else [],
        sentence=sentence,
    )
    _add_times(shrunk, first, violation)
    if until_end:
        shrunk["is_at_end"] = True
    if narrator.abridged_from:
        shrunk["abridged_from"] = narrator.abridged_from
    return shrunk


def _add_times(shrunk: ShrunkSteps, first: Mapping[str, Any], violation: Violation) -> None:
    """When the check has found the violation, and when the ending has broken the rule."""
    if "at_s" not in first:
        return
    shrunk["found_s"] = first["at_s"]
    if violation.in_ending_s is not None:
        shrunk["broken_s"] = violation.in_ending_s


def _describe_ending(draft: Draft) -> str:
    faults = []
    for fault in draft.campaign.faults:
        groups = fault.groups or ([fault.select] if isinstance(fault.select, tuple) else [])
        faults.append(f"{fault.kind} {' | '.join(map(' '.join, groups))}".strip())
    clients = "" if draft.campaign.workload.has_load else ", and the clients are silent"
    return "the boards run freely" + (f" under {', '.join(faults)}" if faults else "") + clients


def _list_proof_in_ending(first: Mapping[str, Any], failure: Failure, has_later_steps: bool) -> list[dict[str, Any]]:
    """What the check cites from after the steps, with times that leave out how long the clocks were held."""
    proof = first.get("proof", [])
    if has_later_steps:  # they tell the same changes as these entries, and more of each
        proof = [entry for entry in proof if not entry.get(CHANGE_KEY)]
    moved = [move_times(entry, -failure.history.manifest["steps"]["held_s"]) for entry in proof]
    dated = [entry for entry in moved if any(isinstance(entry.get(key), int | float) for key in TIME_KEYS)]
    later = [entry for entry in dated if evidence_time_s(entry) > failure.leader.now_ns / 1e9]
    return [entry for entry in later if evidence_type(entry) is not EvidenceType.FAULT]
