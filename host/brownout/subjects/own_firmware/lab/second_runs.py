"""Simulates a run that has failed again: without its faults, and up to the moment at which a board was stuck.

A seed repeats exactly, so the second run can be stopped and taken apart. Must not draw conclusions:
checks/explanations.py and checks/missed_calls.py do, from the manifest.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, partial
from typing import Any

from ....checkers import run_checks
from ....checkers.analysis.run.run import Run
from ....config.campaign.planner import Plan
from ....config.rig.file import Rig
from ....contracts import quiet
from ....errors import NotSimulatedError, RigError
from ....execution.base_session import RunStoppedError
from ....history.consoles.tracebacks import Frame, Inspection, Stack
from ....history.types import Check, History, Verdict
from ....labs.simulated.runs import InMemoryRunRecorder, simulate
from ..checks.causes import list_outage_starts
from ..checks.code_places import select_own_frames
from ..checks.explanations import CONTROL_KEY, ERRORS_KEY, RETURNED_TASKS_KEY, STACKS_KEY, list_control_findings
from ..checks.missed_calls import (
    INTERVALS_KEY,
    find_intervals_s,
    iter_missed_calls,
    list_calls_missed_anyway,
    read_web_calls,
)
from ..checks.silent_tasks import PAUSES_KEY, find_pauses_s, iter_silent_tasks
from ..checks.stalls import Stall, StallFinder
from ..checks.uptime import sorted_board_events, under_test_config
from ..checks.world_faults import find_overflow_ns
from ..serving.session import choose_outage_session
from .simulated import SimulatedProjectTestbed

MAX_LOOKS = 2  # each costs up to as much as the run itself
MAX_RETURNED_TASKS = 2  # that are looked into, for each of those
LOOK_SHARES = (0.13, 0.29, 0.57, 0.91)  # of `every_s`; they are uneven, so that no rhythm can hide a wait from all
TURN_NS = 6_000_000  # a board that computes is less than this ahead of the simulator's clock


def investigate_failure(plan: Plan, rig: Rig, history: History) -> dict[str, Any]:
    """Returns entries for the manifest; none if the run has left nothing to explain."""
    run = Run(history)
    violated = _find_violated_checks(run)
    if run.never_began or not (violated or _lacks_web_calls(run)):
        return {}
    control = _run_control(plan, rig, run) if plan.faults else {}
    if control.get(INTERVALS_KEY):  # which may turn a doubt about a missing web call into a violation
        run = Run(replace(history, manifest={**history.manifest, **control}))
        violated = _find_violated_checks(run)

    stalls = _choose_stalls(run, violated)
    stacks: list[dict[str, Any]] = []
    returned_tasks: list[dict[str, Any]] = []
    errors: list[dict[str, Any]] = []
    for stall in stalls:
        usual = UsualCourse(_remove_faults(plan, run), rig, run, stall)
        inspection = inspect_board(plan, rig, stall.board, stall.due_ns, _find_calm_start_ns(run, stall))
        # A failure that also comes without the faults has no usual course to differ from.
        fails_anyway = any(finding["board"] == stall.board for finding in control.get(CONTROL_KEY, ()))
        compares = bool(plan.faults) and not fails_anyway
        for stack in inspection.stacks:
            is_usual = compares and usual.has_wait(stack)
            stacks.append(_make_stack_entry(stall.board, stall.due_ns, stack) | {"is_usual": is_usual})
        for error in inspection.errors:
            if not (compares and error in usual.at_stall.errors):
                errors.append(_make_entry(stall.board, stall.due_ns, error.frames) | {"error": error.description})
        returned_tasks += _iter_returned_tasks(plan, rig, run, stall, inspection, usual)
    for board in sorted({stall.board for stall in stalls}):
        if at_ns := find_overflow_ns(run, board):
            stacks += [_make_stack_entry(board, at_ns, one) for one in inspect_board(plan, rig, board, at_ns).stacks]
    return {CONTROL_KEY: [], STACKS_KEY: stacks, RETURNED_TASKS_KEY: returned_tasks, ERRORS_KEY: errors} | control


class UsualCourse:
    """What a board does in the run without faults. Each look at it is a run, so it is made only when it is needed."""

    def __init__(self, plan_without_faults: Plan, rig: Rig, run: Run, stall: Stall) -> None:
        self._inspect = partial(inspect_board, plan_without_faults, rig, stall.board)
        self._run, self._stall = run, stall
        self._early_looks: dict[int, Inspection] = {}

    @cached_property
    def at_stall(self) -> Inspection:
        return self._inspect(self._stall.due_ns, _find_calm_start_ns(self._run, self._stall))

    def has_wait(self, stack: Stack) -> bool:
        """A loop may have several waits. So this looks at several moments of the first period of its work."""
        first_work = next(iter(sorted_board_events(self._run, self._stall.board, "works")), None)
        every_ns = under_test_config(self._run).every_s * 1e9
        times_ns = [first_work.received_ns + int(share * every_ns) for share in LOOK_SHARES] if first_work else []
        for at_ns in times_ns:
            if at_ns not in self._early_looks:
                self._early_looks[at_ns] = self._inspect(at_ns)
            if _locate(stack) in map(_locate, self._early_looks[at_ns].stacks):
                return True
        return _locate(stack) in map(_locate, self.at_stall.stacks)


def _locate(stack: Stack) -> tuple[object, ...]:
    """At which line a loop spins is chance, so only its function counts."""
    frames = select_own_frames(stack.frames) or stack.frames
    if stack.is_spinning:
        return *frames[:-1], frames[-1].file, frames[-1].function
    return tuple(frames)


def _find_calm_start_ns(run: Run, stall: Stall) -> int:
    """When the last fault before the stall had ended. An error that came only while it lasted is no finding."""
    return max((record.at_ns for record in run.history.faults if record.at_ns < stall.due_ns), default=run.zero_ns)


def _lacks_web_calls(run: Run) -> bool:
    log = read_web_calls(run)
    return any(iter_missed_calls(run, log)) or any(iter_silent_tasks(run, log))


def _find_violated_checks(run: Run) -> list[Check]:
    return [check for check in run_checks(run.history, run) if check.verdict is Verdict.INVALID]


def _make_entry(board: str, at_ns: int, frames: Iterable[Frame]) -> dict[str, Any]:
    return {"board": board, "at_ns": at_ns, "frames": [frame._asdict() for frame in frames]}


def _make_stack_entry(board: str, at_ns: int, stack: Stack) -> dict[str, Any]:
    return _make_entry(board, at_ns, stack.frames) | {"is_spinning": stack.is_spinning}


def _iter_returned_tasks(
    plan: Plan, rig: Rig, run: Run, stall: Stall, inspection: Inspection, usual: UsualCourse
) -> Iterator[dict[str, Any]]:
    """The user's tasks that have returned since the first fault, and that would still be running without faults."""
    first_fault_ns = min((start.at_ns for start in list_outage_starts(run)), default=run.ended_ns)
    tasks = [task for task in inspection.returned_tasks if task.woken_ns >= first_fault_ns]
    if not (tasks and inspection.stacks):
        return
    running_functions = {frame.function for stack in usual.at_stall.stacks for frame in select_own_frames(stack.frames)}
    suspects = [task for task in tasks if task.function in running_functions]
    for task in suspects[:MAX_RETURNED_TASKS]:
        # A function that has returned has no frames, so another run stops while it waits for the last time.
        earlier = inspect_board(plan, rig, stall.board, task.woken_ns - TURN_NS)
        frames = next((stack.frames for stack in earlier.stacks if stack.task == task.number), [])
        yield _make_entry(stall.board, stall.due_ns, frames) | {"function": task.function}


def _choose_stalls(run: Run, checks: list[Check]) -> list[Stall]:
    """The first of each check."""
    finder = StallFinder(run)
    stalls = (finder.find_stall(check.name, check.findings[0]) for check in checks if check.findings)
    return list(dict.fromkeys(filter(None, stalls)))[:MAX_LOOKS]


def _remove_faults(plan: Plan, run: Run) -> Plan:
    """The new plan lasts as long as the run did, which has also waited for its boards."""
    return replace(plan, faults=(), waits=(), duration_s=(run.ended_ns - run.zero_ns) / 1e9)


def _run_control(plan: Plan, rig: Rig, run: Run) -> dict[str, Any]:
    try:
        result = simulate(_remove_faults(plan, run), rig)
    except (NotSimulatedError, RigError):  # the run's own findings then stand as they are
        return {}
    control = Run(result.history)
    findings = list_control_findings(control, result.found) + list_calls_missed_anyway(run, control)
    return {CONTROL_KEY: findings, INTERVALS_KEY: find_intervals_s(control), PAUSES_KEY: find_pauses_s(control)}


def inspect_board(plan: Plan, rig: Rig, board: str, at_ns: int, errors_from_ns: int | None = None) -> Inspection:
    """Where the board's tasks and threads are at that moment of the plan's run, and what it has caught of late."""
    testbed = SimulatedProjectTestbed(rig, plan, None, quiet)
    testbed.inspected_board, testbed.keeps_errors_from_ns = board, errors_from_ns
    inspection = Inspection()

    def inspect_and_stop() -> None:
        nonlocal inspection
        inspection = testbed.boards[board].inspect()
        testbed.boards[board].power_off()
        raise RunStoppedError("its program was taken apart")

    testbed.engine.call_at(at_ns, inspect_and_stop)
    with suppress(NotSimulatedError, RigError):
        choose_outage_session(plan)(plan, rig, InMemoryRunRecorder(plan), testbed).run()
    return inspection
