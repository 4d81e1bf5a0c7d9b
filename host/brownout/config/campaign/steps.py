"""Lists, moves and drops the steps of a campaign: its faults, requests, loads, waits, and inputs with a time.

Code that changes a campaign's times does so through `change_steps`, so that it cannot forget one sort of step. Pure.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any

from .fault_spec import FAULT_KEYS, FaultSpec
from .file import CAMPAIGN_KEYS, Campaign
from .shared_state import INPUT_KEYS, BoardInput
from .waits import WAIT_KEYS, Wait
from .workload import LOAD_PERIOD_KEYS, OPERATION_KEYS, LoadPeriod, PlannedOperation

KEYS_BY_SORT = {
    FaultSpec: FAULT_KEYS,
    PlannedOperation: OPERATION_KEYS,
    LoadPeriod: LOAD_PERIOD_KEYS,
    Wait: WAIT_KEYS,
    BoardInput: INPUT_KEYS,
}
Step = Any  # one of these sorts, whose `at_s` is a number


def change_steps(campaign: Campaign, change: Callable[[Step], Step | None]) -> Campaign:
    """Replaces each step by what `change` returns for it. None drops the step."""

    def change_all(steps: Iterable[Step]) -> tuple[Step, ...]:
        changed = (step if step.at_s is None else change(step) for step in steps)
        return tuple(step for step in changed if step is not None)

    faults = change_all(campaign.faults)
    operations = change_all(campaign.workload.operations)
    if campaign.workload.loads:
        workload = campaign.workload.with_loads(change_all(campaign.workload.loads), campaign.protocols)
        campaign = replace(campaign, workload=workload)
    waits = change_all(campaign.waits)
    under_test = campaign.under_test
    if under_test is not None:
        under_test = replace(under_test, inputs=change_all(under_test.inputs))
    return replace(campaign.doing(operations), faults=faults, waits=waits, under_test=under_test)


def list_steps(campaign: Campaign) -> list[Step]:
    steps: list[Step] = []
    change_steps(campaign, steps.append)
    return steps


def list_busy_spans(campaign: Campaign) -> list[tuple[float, float]]:
    """When each step begins and ends. Only faults take time."""
    return [(step.at_s, step.end_s if type(step) is FaultSpec else step.at_s) for step in list_steps(campaign)]


def list_step_times(campaign: Campaign) -> list[float]:
    """All the times that `move_steps` maps, in whole milliseconds, and 0."""
    times_s = {0.0}

    def note_time(at_s: float) -> float:
        times_s.add(round(at_s, 3))
        return at_s

    move_steps(campaign, note_time)
    return sorted(times_s)


def retime_events(campaign: Campaign, duration_s: float, new_time: Callable[[float], float | None]) -> Campaign:
    """Moves steps without changing their durations. new_time: maps a step's time to its new one; None drops it."""

    def move(step: Step) -> Step | None:
        at_s = new_time(step.at_s)
        return None if at_s is None else replace(step, at_s=at_s)

    return replace(change_steps(campaign, move), duration_s=duration_s)


def move_steps(campaign: Campaign, new_time: Callable[[float], float]) -> Campaign:
    """Like `retime_events`, but it also moves the ends of faults, repeated requests and the campaign's end."""

    def move(step: Step) -> Step:
        def new_span(span_s: float) -> float:
            return round(new_time(step.at_s + span_s) - new_time(step.at_s), 3)

        moved = replace(step, at_s=round(new_time(step.at_s), 3))
        if isinstance(step, FaultSpec | LoadPeriod):
            return replace(moved, for_s=new_span(step.for_s))
        if isinstance(step, PlannedOperation):
            return replace(moved, again={board: new_span(after_s) for board, after_s in step.again.items()})
        return moved

    return replace(change_steps(campaign, move), duration_s=round(new_time(campaign.duration_s), 3))


def cut_steps(campaign: Campaign, from_s: float, until_s: float, faults: Iterable[FaultSpec]) -> Campaign:
    """Keeps the steps of that stretch, and moves it to time 0. An earlier input that still acts comes at 0.

    faults: those of the result, since callers differ in what becomes of a fault that reaches over an edge.
    """

    def cut(step: Step) -> Step | None:
        if isinstance(step, LoadPeriod) and step.at_s < from_s < step.at_s + step.for_s:
            step = LoadPeriod(from_s, round(step.at_s + step.for_s - from_s, 3))
        still_acts = isinstance(step, BoardInput) and step.is_lasting
        if step.at_s > until_s or (step.at_s < from_s and not still_acts):
            return None
        return replace(step, at_s=round(max(0.0, step.at_s - from_s), 3)) if from_s else step

    return replace(change_steps(campaign, cut), duration_s=round(until_s - from_s, 3), faults=tuple(faults))


def stretch_campaign(campaign: Campaign, factor: float) -> Campaign:
    """Stretches the duration and the steps, but no timer of the boards."""
    stretched = CAMPAIGN_KEYS.stretch(campaign, factor)
    return change_steps(stretched, lambda step: KEYS_BY_SORT[type(step)].stretch(step, factor))
