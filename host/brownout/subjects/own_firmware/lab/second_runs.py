"""Simulates a run that has failed again: without its faults, and up to the moment at which a board was stuck.

A seed repeats exactly, so the second run can be stopped and taken apart. Must not draw conclusions:
checks/explanations.py does, from the manifest.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import Any

from ....checkers import run_checks
from ....checkers.analysis.run import Run
from ....config.campaign.planner import Plan
from ....config.rig.file import Rig
from ....contracts import quiet
from ....errors import NotSimulatedError, RigError
from ....execution.base_session import RunStoppedError
from ....history.consoles.tracebacks import Stack
from ....history.types import Check, History, Verdict
from ....labs.simulated.runs import InMemoryRunRecorder, simulate
from ..checks.explanations import CONTROL_KEY, STACKS_KEY, ControlFinding, list_control_findings
from ..checks.stalls import Stall, StallFinder
from ..checks.world_faults import find_overflow_ns
from .session import OutageSession
from .simulated import SimulatedProjectTestbed

MAX_LOOKS = 2  # each costs up to as much as the run itself


def investigate_failure(plan: Plan, rig: Rig, history: History) -> dict[str, Any]:
    """Returns entries for the manifest; none if the run has found no violation."""
    run = Run(history)
    violated = [check for check in run_checks(history, run) if check.verdict is Verdict.INVALID]
    if not violated or run.never_began:
        return {}
    moments = [(stall.board, stall.due_ns) for stall in _choose_stalls(run, violated)]
    moments += {board: at_ns for board, _ in moments if (at_ns := find_overflow_ns(run, board))}.items()
    stacks = [
        {
            "board": board,
            "at_ns": at_ns,
            "is_spinning": stack.is_spinning,
            "frames": [frame._asdict() for frame in stack.frames],
        }
        for board, at_ns in moments
        for stack in take_stacks(plan, rig, board, at_ns)
    ]
    return {CONTROL_KEY: _run_control(plan, rig, run) if plan.faults else [], STACKS_KEY: stacks}


def _choose_stalls(run: Run, checks: list[Check]) -> list[Stall]:
    """The first of each check."""
    finder = StallFinder(run)
    stalls = (finder.find_stall(check.name, check.findings[0]) for check in checks if check.findings)
    return list(dict.fromkeys(filter(None, stalls)))[:MAX_LOOKS]


def _run_control(plan: Plan, rig: Rig, run: Run) -> list[ControlFinding]:
    """It lasts as long as the run did, which has also waited for its boards."""
    duration_s = (run.ended_ns - run.zero_ns) / 1e9
    try:
        control = simulate(replace(plan, faults=(), waits=(), duration_s=duration_s), rig)
    except (NotSimulatedError, RigError):  # the run's own result does not depend on this one
        return []
    return list_control_findings(Run(control.history), control.found)


def take_stacks(plan: Plan, rig: Rig, board: str, at_ns: int) -> list[Stack]:
    """Where the board's tasks and threads are at that moment of the plan's run."""
    testbed = SimulatedProjectTestbed(rig, plan, None, quiet)
    testbed.inspected_board = board
    stacks: list[Stack] = []

    def take_stacks_and_stop() -> None:
        stacks.extend(testbed.boards[board].take_stacks())
        testbed.boards[board].power_off()
        raise RunStoppedError("its program was taken apart")

    testbed.engine.call_at(at_ns, take_stacks_and_stop)
    with suppress(NotSimulatedError, RigError):
        OutageSession(plan, rig, InMemoryRunRecorder(plan), testbed).run()
    return stacks
