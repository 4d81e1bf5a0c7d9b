"""Checks that a script ran under the conditions that it names: its order, its waits, and its [chance].

A run that missed them has not tested what the script was written for, so it is `unknown`, and never `invalid`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from ..history.finding_kinds import Remedy
from ..history.manifest import StepsRecord, WaitRecord
from ..history.types import Check, Verdict
from ..history.verdict import LEFT_STEPS_KEY
from ..util.plurals import format_count, join_names
from .analysis.run.run import Run
from .evidence import Findings

NOT_REACHED = "the script's conditions were not reached"
UNCHECKED_TIMER = "it sets a timer beside a quicker one, and the release that wrote this file did not note its time"


def check(run: Run) -> Check:
    findings = Findings("order", run.piece)
    script = run.manifest.script
    if run.piece.is_last and run.plan.needs_chance:
        findings.open(
            f"{NOT_REACHED}: it needs the exact timing that its [chance] fixes, which only the simulator has",
            remedy=Remedy.SHRINK_FOR_RIG,
        )
    if run.piece.is_last and (names := run.manifest.fails_in_simulator):
        findings.open(
            f"{NOT_REACHED}: in the simulator, the same code and campaign fail {join_names(names)}",
            remedy=Remedy.NOT_MENDED,
        )
    if run.manifest.steps is not None:
        return findings.check(_describe_steps(run, run.manifest.steps, findings))
    if script is None or not run.piece.is_last:
        return findings.check("no step came late")
    for entry in script["late"]:
        findings.open(f"{entry['step']} came late: {entry['reason']}", remedy=Remedy.LOOSEN_SCRIPT)

    detail = f"{format_count(script['steps'], 'step')} kept the script's order"
    unmet_waits = [_describe_unmet_wait(wait) for wait in script["waits"] if not wait["is_met"]]
    if unmet_waits:
        findings.metrics["unmet_waits"] = unmet_waits
        detail = f"{NOT_REACHED}: {unmet_waits[0]}"
        # Fixed code may no longer send the message that showed the bug, and a campaign can allow for that.
        if not run.limits.allow_idle_faults:
            findings.open(detail, remedy=Remedy.LONGER_WAIT)
    return findings.check(detail)


def _describe_steps(run: Run, record: StepsRecord, findings: Findings) -> str:
    steps, skipped = run.history.plan["steps"], record["skipped"]
    if record["released_ns"] is None:
        return "the run ended before the boards ran freely"
    findings.metrics |= {"skipped_steps": len(skipped), "clocks_held_s": record["held_s"]}
    detail = f"the boards followed {format_count(len(steps), 'step')}"
    # A step that can no longer work says most, even if the boards have diverged from an earlier one.
    stale = [*record.get("renamed", ()), *record.get("unstruck", ())]
    if departures := stale or skipped or record.get("differing"):
        index = min(departures)
        detail = f"the boards diverged from the steps at number {index + 1} of {len(steps)}: "
        detail += _explain_departure(steps[index], index, record)
        remedy: str = Remedy.STALE_STEPS if stale else Remedy.LEFT_STEPS
        if skipped and not run.limits.allow_idle_faults:
            remedy = "correct that step, or set allow_idle_faults in [checks]"
            findings.open(detail, remedy=remedy)
        elif stale and "leading" in run.history.plan:  # the files of earlier releases only get the warning
            findings.open(detail, remedy=remedy)
        findings.metrics[LEFT_STEPS_KEY] = {"number": index + 1, "detail": detail, "remedy": str(remedy)}
    elif simulated := run.manifest.divergence_in_simulator:  # only simulated boards show all their timers
        findings.metrics[LEFT_STEPS_KEY] = {**simulated, "detail": f"in the simulator, {simulated['detail']}"}
    elif unchecked := record.get("unchecked"):
        number = unchecked[0] + 1
        doubt = f"the boards may have diverged from the steps at number {number} of {len(steps)}: {UNCHECKED_TIMER}"
        findings.metrics[LEFT_STEPS_KEY] = {"number": number, "detail": doubt, "remedy": str(Remedy.UNCHECKED_STEPS)}
    return f"{detail}; their protocols' clocks were held for {record['held_s']:.1f} s"


def _explain_departure(step: Mapping[str, Any], index: int, record: StepsRecord) -> str:
    if index in record.get("renamed", ()):
        return f"the code no longer has the message {step['gets']}"
    if index in record.get("unstruck", ()):
        return f"the power cut of {step['board']} never struck"
    if index not in record["skipped"]:
        return f"{step.get('board', 'they')} sent, stored or scheduled something else than in the failed run"
    if "gets" in step:
        return f"{step['board']} got no {step['gets']} from {step['sender']}"
    return "it was impossible"


def drop_doubts_beside_violation(checks: Sequence[Check]) -> list[Check]:
    """A run that has failed needs no warning that it may have missed its failure. It still says where it diverged."""
    if not any(check.verdict is Verdict.INVALID for check in checks):
        return list(checks)
    kept = []
    for check in checks:
        if check.name == "order" and check.metrics.get(LEFT_STEPS_KEY, {}).get("remedy") == Remedy.UNCHECKED_STEPS:
            metrics = {name: value for name, value in check.metrics.items() if name != LEFT_STEPS_KEY}
            check = replace(check, metrics=metrics)
        if check.name != "order" or check.verdict is not Verdict.UNKNOWN:
            kept.append(check)
        elif left := check.metrics.get(LEFT_STEPS_KEY):
            kept.append(Check(check.name, Verdict.VALID, left["detail"], metrics=check.metrics))
    return kept


def _describe_unmet_wait(wait: WaitRecord) -> str:
    return f"at {wait['at_s']:g} s it waited in vain for {wait['what']}, for {wait['waited_s']:.1f} s"
