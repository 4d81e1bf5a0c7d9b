"""Keeps a busy machine from improving a verdict.

Checks skip the cases that they cannot judge because boards had too little processor time, and those may include a
violation. So a check that passed on a busy machine is repeated as if it had been idle; if it fails then, it is
`unknown`.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from ..history.types import Check, Verdict
from .analysis.run import Run


def run_checks_allowing_for_load(run: Run, run_checks: Callable[[Run], list[Check]]) -> list[Check]:
    """Runs the checks, and makes `unknown` any that is valid only because the machine was busy."""
    checks = run_checks(run)
    if not run.starved_ns:
        return checks
    idle_run = Run(replace(run.history, manifest={**run.history.manifest, "processor": {"spells": []}}))
    failed_idle_checks = {check.name: check for check in run_checks(idle_run) if check.verdict is not Verdict.VALID}
    return [
        _downgrade_to_unknown(check, failed_idle_checks[check.name])
        if check.verdict is Verdict.VALID and check.name in failed_idle_checks
        else check
        for check in checks
    ]


def _downgrade_to_unknown(check: Check, idle_check: Check) -> Check:
    detail = f"the host was too slow, so the boards may not be at fault: {idle_check.detail}"
    return replace(check, verdict=Verdict.UNKNOWN, detail=detail, evidence=idle_check.evidence)
