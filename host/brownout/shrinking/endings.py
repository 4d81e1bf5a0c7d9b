"""Makes campaigns of a recording's steps, each with another ending, in which the boards run freely. Pure.

The endings are: none, if the violation comes during the steps; a time without faults; and, for a missed deadline, the
rest of the faults that lasted through it. Each of those comes with a light load, and without any.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from ..checkers.analysis.timeline.timebase import TimeConverter
from ..config.campaign.file import Campaign, FaultSpec
from ..config.campaign.ineffective import list_unread_settings
from ..config.campaign.workload import WorkloadPlan
from ..config.faults.kinds import FOR_GOOD, JOURNAL_LOSS_KINDS
from ..execution.steps.injector import FAULT_DELAY_S
from ..history.evidence_types import EvidenceType, evidence_type
from ..history.finding_kinds import FindingKind
from ..history.types import Check
from ..labs.simulated.network import NetworkNoise
from .absences import mark_off_boards
from .explicit import FailedRun, make_planned_campaign
from .recording import Recording

ENDING_S = 0.5  # the run then goes on by itself for as long as its checks need
OPERATIONS_PER_S = 5.0
HURRIED_LIMIT_S, HURRIED_TIMEOUT_S = 1.5, 0.5
MARGIN_S = 2.0  # a lasting fault outlasts the deadline by so much
SETTLING_STEPS_NS = 1_000_000_000
SLACK_NS = 20_000_000  # the time of a violation may be a little before the step that shows it


class Draft(NamedTuple):
    """A campaign of steps that may show the violation.

    needs_ending: False if the violation is to come during the steps, so that trials can stop after those.
    """

    campaign: Campaign
    needs_ending: bool
    is_from_file: bool = False  # the failed run followed these steps itself


def iter_drafts(recording: Recording, check: Check) -> Iterator[Draft]:
    """The cheapest to shrink comes first."""
    history, run_plan = recording.run.history, recording.plan
    planned = make_planned_campaign(FailedRun(dict(history.plan), NetworkNoise(), history, ()), run_plan)
    if not run_plan.steps:  # a campaign with steps has to ask for what is otherwise the default
        planned = replace(planned, timing={"notice_absence": 1, **planned.timing})
    unread_names = set(list_unread_settings(planned)) - {"seed"}  # the search sets those too
    timing = {name: value for name, value in planned.timing.items() if name not in unread_names}
    if recording.has_listeners:
        timing["catch_up_early"] = 1  # a campaign with steps has to ask for it
    planned = replace(planned, timing={"seed": run_plan.seed, **timing})  # boards keep their random numbers
    if run_plan.steps:  # it is a list of steps already
        steps = mark_off_boards(replace(step, label=label, did=None) for label, step in enumerate(planned.steps))
        yield from (
            Draft(replace(planned, steps=steps), needs_ending, is_from_file=True) for needs_ending in (False, True)
        )
        return
    bare = replace(planned, duration_s=ENDING_S, faults=(), waits=(), sim={}, leading=recording.measure_leading())

    began_ns, ended_ns = history.manifest["began_ns"], history.manifest["ended_ns"]
    healed_ns = history.manifest.get("healed_ns", ended_ns)
    first = TimeConverter(history).convert_times(check.first or {})
    violation_ns = began_ns + round(first["at_s"] * 1e9) + SLACK_NS if "at_s" in first else ended_ns
    if settling_ns := history.manifest.get("settling_ns"):
        # The rule was already broken when the boards were left to settle, and that quiet has thousands of idle steps.
        settled_ns = settling_ns[0] + SETTLING_STEPS_NS
        violation_ns, ended_ns = min(violation_ns, settled_ns), min(ended_ns, settled_ns)
    deadlines = [entry for entry in first.get("proof", ()) if evidence_type(entry) is EvidenceType.DEADLINE]

    def iter_until(until_ns: int, *, needs_ending: bool, **changes: object) -> Iterator[Draft]:
        steps = tuple(recording.list_steps(until_ns))
        # A write after the steps could become part of the cause, and would then come at a random time.
        avoids_writes = needs_ending and check.kind != FindingKind.REFUSAL
        for workload in list_workloads(planned.workload, avoids_writes=avoids_writes):
            yield Draft(replace(bare, workload=workload, steps=steps, **changes), needs_ending)  # type: ignore[arg-type]

    if not deadlines:
        yield from iter_until(violation_ns, needs_ending=False)
    else:
        # The steps go until the time limit began. The faults that lasted through it may have to stay.
        limit_s = deadlines[0]["limit_s"]
        since_ns = violation_ns - round(limit_s * 1e9)
        # What the boards did after the last fault, they can mostly do by themselves.
        for until_ns in sorted({min(healed_ns, since_ns), since_ns}):
            yield from iter_until(until_ns, needs_ending=True)
        for_s = round(FAULT_DELAY_S + limit_s + MARGIN_S, 1)
        lasting = [fault for fault in planned.faults if _lasts_through(fault, first["at_s"] - limit_s / 2)]
        faults = tuple(_continue_fault(fault, first["at_s"] - limit_s, for_s) for fault in lasting)
        yield from iter_until(since_ns, needs_ending=True, faults=faults, duration_s=for_s)
    for until_ns in sorted({min(healed_ns, violation_ns), violation_ns, ended_ns}):
        yield from iter_until(until_ns, needs_ending=True)


def hurry_ending(campaign: Campaign) -> Campaign:
    """Boards that are stuck for good also miss a short deadline, which is quicker to simulate. Sound ones may, too."""
    checks = replace(
        campaign.checks,
        progress_within_s=min(HURRIED_LIMIT_S, campaign.checks.progress_within_s),
        converge_within_s=min(HURRIED_LIMIT_S, campaign.checks.converge_within_s),
    )
    # The run also waits for each open request, and goes on for longer under a load that does not slow down.
    timeout_s = min(HURRIED_TIMEOUT_S, campaign.workload.operation_timeout_s)
    workload = replace(campaign.workload, operation_timeout_s=timeout_s, full_s=campaign.duration_s)
    return replace(campaign, checks=checks, workload=workload)


def list_workloads(original: WorkloadPlan, *, avoids_writes: bool) -> list[WorkloadPlan]:
    """A light load like the run's, if that had any, and none. avoids_writes: the silent one comes first."""
    silent = WorkloadPlan(
        operations_per_s=0.0,
        rumours_per_s=0.0,
        keys=original.keys,
        mix=original.mix,
        model=original.model,
        consistency=original.consistency,
        is_brief=original.is_brief,
        operation_timeout_s=original.operation_timeout_s,
    )
    if not (original.has_load and original.mix):
        return [silent]
    light = replace(silent, operations_per_s=OPERATIONS_PER_S)
    return [silent, light] if avoids_writes else [light, silent]


def _continue_fault(fault: FaultSpec, from_s: float, max_for_s: float) -> FaultSpec:
    """What was left of the fault at that time. The boards' clocks stand still while it is put in place."""
    left_s = fault.for_s - max(0.0, from_s - fault.at_s)
    for_s = max_for_s if FOR_GOOD in fault.parameters else min(max_for_s, round(FAULT_DELAY_S + left_s, 3))
    return replace(fault, at_s=0.0, for_s=for_s, when=None)


def _lasts_through(fault: FaultSpec, at_s: float) -> bool:
    is_in_place = fault.at_s <= at_s and (FOR_GOOD in fault.parameters or at_s <= fault.end_s)
    return is_in_place and fault.kind not in JOURNAL_LOSS_KINDS
