"""Turns the timeline's mishaps into news while a run goes on, and says when the run can no longer end valid."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from ...checkers.analysis.run.run import Run
from ...checkers.analysis.timeline.board_lives import NEVER_NS
from ...checkers.analysis.timeline.mishaps import ABSENCE_KINDS, STALL_KINDS, Mishap, MishapKind
from ...checkers.judged_share import describe_shortfall, explain_if_never_allowed, list_unexplained, mishap_to_json
from ...history.path_delays import RECORD_LAG_NS
from ...history.types import Check, Verdict
from ...util.plurals import format_count
from .gateway_warning import warn_of_slow_gateway

ONGOING_NS = 1_000_000_000  # a stall that reaches this near to the end of the record has not ended
ALARM_AFTER_NS = 60_000_000_000  # a stall that has lasted this long will hardly end without a person


class MishapNews:
    """Tells each mishap when it is first seen, and again when it is over if it was not by then."""

    def __init__(self) -> None:
        self._stages: dict[tuple[str, str, int], str] = {}  # mishap -> what was last told of it
        self._lasting_reason: str | None = None  # why the run cannot end valid, whatever happens next
        self._told_reason: str | None = None
        self._has_warned = False  # of a slow gateway

    def report(self, run: Run, checks: Sequence[Check], *, is_final: bool) -> Iterator[dict[str, Any]]:
        """is_final: these checks' piece will not be looked at again."""
        for mishap in run.timeline.mishaps:
            # A silence may turn out to be events that were held up, or a board that has gone.
            if mishap.kind in (MishapKind.SILENCE, MishapKind.NO_NETWORK) and not is_final:
                continue
            # A gateway is often slow for a few seconds only, which is told once, when it is over.
            is_brief = mishap.until_ns - mishap.from_ns < RECORD_LAG_NS
            if mishap.kind is MishapKind.SLOW_GATEWAY and is_brief and _find_stage(run, mishap) != "over":
                continue
            # The start of a stall may move a little once it has ended, if the host then finds that it lagged too.
            near_keys = (key for key in self._stages if _is_same_mishap(key, mishap))
            key, stage = next(near_keys, (mishap.kind, mishap.subject, mishap.from_ns)), _find_stage(run, mishap)
            if self._stages.get(key) not in (stage, "over"):
                yield _describe_mishap(run, mishap, stage, is_first=key not in self._stages)
                self._stages[key] = stage
        reason = self._find_reason(run, checks, is_final)
        outlook = {"type": "outlook", "at_s": round(run.since_s(run.ended_ns), 3), "can_be_valid": not reason}
        if not self._has_warned and (warning := warn_of_slow_gateway(run)):
            self._has_warned = True
            yield {**outlook, "text": warning, "needs_person": True}
        if bool(reason) != bool(self._told_reason):
            self._told_reason = reason
            text = f"the run can no longer end valid: {reason}" if reason else "the run can end valid again"
            yield {**outlook, "text": text}

    def _find_reason(self, run: Run, checks: Sequence[Check], is_final: bool) -> str | None:
        reasons = [explain_if_never_allowed(run, mishap) for mishap in run.timeline.mishaps]
        unexplained = list_unexplained(run, run.timeline.mishaps) if is_final else []
        reasons += [question.detail for question in unexplained[run.limits.unexplained_at_most :]]
        open_checks = (check for check in checks if check.verdict is Verdict.UNKNOWN and is_final)
        reasons += [check.detail for check in open_checks if check.name in ("faults", "telemetry", "crashes")]
        self._lasting_reason = self._lasting_reason or next(filter(None, reasons), None)
        return self._lasting_reason or describe_shortfall(checks)


def _is_same_mishap(key: tuple[str, str, int], mishap: Mishap) -> bool:
    kind, subject, from_ns = key
    return (kind, subject) == (mishap.kind, mishap.subject) and abs(from_ns - mishap.from_ns) < ONGOING_NS


def _find_stage(run: Run, mishap: Mishap) -> str:
    """A host that can report its own stall has got over it."""
    if mishap.failure is not None:
        return "lasting" if mishap.until_ns == NEVER_NS else "over"
    if mishap.kind is MishapKind.SLOW_GATEWAY:
        return "over" if mishap.until_ns < run.ended_ns - RECORD_LAG_NS else "lasting"
    if mishap.until_ns < run.ended_ns - ONGOING_NS or mishap.subject in ("host", "machine"):
        return "over"
    is_alarming = mishap.kind in STALL_KINDS and run.ended_ns - mishap.from_ns > ALARM_AFTER_NS
    return "alarming" if is_alarming else "lasting"


def _describe_mishap(run: Run, mishap: Mishap, stage: str, is_first: bool) -> dict[str, Any]:
    row = mishap_to_json(run, mishap)
    text, is_absent = mishap.text, mishap.kind in ABSENCE_KINDS and mishap.until_ns == NEVER_NS
    if is_absent:
        present_count = len(run.boards) - len(run.lost_boards)
        text += f"; going on with {format_count(present_count, 'board')}"
    elif mishap.kind in STALL_KINDS and stage != "over":
        text = f"{text.replace(' was ', ' has been ', 1)}; faults wait until that is over"
    elif mishap.kind is MishapKind.SLOW_GATEWAY and stage != "over":
        text = text.replace(" was ", " has been ", 1)
    if fault_ids := row["unjudged_faults"]:
        text += f"; {', '.join(fault_ids)} {'is' if len(fault_ids) == 1 else 'are'} not judged"
    at_ns = mishap.from_ns if is_first else min(mishap.until_ns, run.ended_ns)
    return {
        "type": "mishap",
        "at_s": round(run.since_s(at_ns), 3),
        "time_of_day": run.time_of_day(at_ns),
        "subject": mishap.subject,
        "text": text,
        "needs_person": is_absent or stage == "alarming",
    }
