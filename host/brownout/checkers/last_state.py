"""Gives boards time to settle before a user's check fails them for their last state.

A run asks `fails_own_check` before it ends. If the check fails, the boards get `converge_within_s` in quiet. The check
then has to pass throughout the last half of that, or boards that oscillate would pass by chance.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from ..history.types import Check, History, Verdict
from ..protocols.user_code import discard_prints
from .analysis.run.run import Run

CheckFunction = Callable[[Run], Check]
MAX_MOMENTS = 12  # so many in a row are tried, and so many more that are spread over the time


def is_failing(history: History, check: CheckFunction) -> bool:
    """For the record of a run that has not ended yet."""
    try:
        with discard_prints():
            return check(Run(history)).verdict is Verdict.INVALID
    except Exception:  # the check meets the same error when the run is judged, and reports it then
        return False


def find_relapse(run: Run, check: CheckFunction) -> Check | None:
    """Returns the check's failure at a moment in the last half of the quiet, if the run had one and the check fails."""
    if (quiet := run.manifest.settling_ns) is None:
        return None
    from_ns = (quiet[0] + quiet[1]) // 2
    times_ns = [run.times.happened_ns(event) for event in run.history.events]

    # The record changes only with an event. The last of them gives the whole record, which has been judged.
    *moments_ns, _whole_ns = [from_ns, *sorted({at_ns for at_ns in times_ns if at_ns > from_ns})]
    later_ns = moments_ns[MAX_MOMENTS:]
    for moment_ns in moments_ns[:MAX_MOMENTS] + later_ns[:: len(later_ns) // MAX_MOMENTS + 1]:
        events = [event for event, at_ns in zip(run.history.events, times_ns, strict=True) if at_ns <= moment_ns]
        manifest = {**run.history.manifest, "ended_ns": moment_ns}
        with discard_prints():
            result = check(Run(replace(run.history, events=events, manifest=manifest, examination=None)))
        if result.verdict is Verdict.INVALID:
            quiet_s = (moment_ns - quiet[0]) / 1e9
            remark = f"; this was so after {quiet_s:.1f} s of quiet, so the boards have not settled"
            first = result.first and {**result.first, "detail": result.first["detail"] + remark}
            return replace(result, detail=result.detail + remark, first=first)
    return None
