"""Keeps a failure of the lab, such as a deleted flash file, from being blamed on the firmware.

What a board does after such a failure proves nothing. So a check stays `invalid` only if it is also invalid on the part
of the history that came before.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from ..history.types import EXAMINATION_KEY, Check, History, Verdict
from .analysis.run import Run


def excuse_lab_failure(run: Run, checks: list[Check], run_checks: Callable[[Run], list[Check]]) -> list[Check]:
    """Makes `unknown` each of these checks that is invalid only because of what followed a failure of the lab."""
    failure = run.history.manifest.get("lab_failure")
    if failure is None or all(check.verdict is not Verdict.INVALID for check in checks):
        return checks
    earlier_checks = run_checks(Run(_history_until(run.history, failure["from_ns"])))
    violations = {check.name: check for check in earlier_checks if check.verdict is Verdict.INVALID}
    reason = f"the lab failed at {run.moment(failure['from_ns'])} ({failure['what']}), which may explain this"
    return [
        violations.get(check.name) or replace(check, verdict=Verdict.UNKNOWN, detail=f"{reason}: {check.detail}")
        if check.verdict is Verdict.INVALID
        else check
        for check in checks
    ]


def _history_until(history: History, until_ns: int) -> History:
    crashes = [crash for crash in history.manifest.get("crashes", ()) if crash["at_ns"] < until_ns]
    manifest = {key: value for key, value in history.manifest.items() if key != EXAMINATION_KEY}
    end_fields = {"healed_ns": until_ns, "ended_ns": until_ns, "finished": False}
    return replace(
        history,
        examination=None,
        events=[event for event in history.events if event.received_ns < until_ns],
        faults=[record for record in history.faults if record.at_ns < until_ns],
        manifest={**manifest, **end_fields, "crashes": crashes},
    )
