"""Checks that a script ran under the conditions that it names: its order, its waits, and its [chance].

A run that missed them has not tested what the script was written for, so it is `unknown`, and never `invalid`.
"""

from __future__ import annotations

from collections.abc import Sequence

from ..history.finding_kinds import Remedy
from ..history.manifest import StepsRecord, WaitRecord
from ..history.types import Check, Verdict
from ..util.plurals import format_count, join_names
from .analysis.run import Run
from .evidence import Findings

NOT_REACHED = "the script's conditions were not reached"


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
        # Mended code may no longer send the message that showed the bug, and a campaign can allow for that.
        if not run.limits.allow_idle_faults:
            findings.open(detail, remedy=Remedy.LONGER_WAIT)
    return findings.check(detail)


def _describe_steps(run: Run, record: StepsRecord, findings: Findings) -> str:
    steps, skipped = run.history.plan["steps"], record["skipped"]
    if record["released_ns"] is None:
        return "the run ended before the boards ran freely"
    findings.metrics |= {"skipped_steps": len(skipped), "clocks_held_s": record["held_s"]}
    detail = f"the boards followed {format_count(len(steps), 'step')}"
    if skipped:
        step = steps[skipped[0]]
        reason = (
            f"{step['board']} got no {step['gets']} from {step['sender']}" if "gets" in step else "it was impossible"
        )
        detail = f"the boards left the steps at number {skipped[0] + 1} of {len(steps)}: {reason}"
        if not run.limits.allow_idle_faults:
            findings.open(detail, remedy="correct that step, or set allow_idle_faults in [checks]")
    return f"{detail}; their protocols' clocks were held for {record['held_s']:.1f} s"


def drop_doubts_beside_violation(checks: Sequence[Check]) -> list[Check]:
    """A run that has failed needs no warning that it may have missed its failure."""
    has_failed = any(check.verdict is Verdict.INVALID for check in checks)
    return [
        check for check in checks if not (has_failed and check.name == "order" and check.verdict is Verdict.UNKNOWN)
    ]


def _describe_unmet_wait(wait: WaitRecord) -> str:
    return f"at {wait['at_s']:g} s it waited in vain for {wait['what']}, for {wait['waited_s']:.1f} s"
