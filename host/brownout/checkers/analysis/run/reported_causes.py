"""Finds what the boards' reported observations tell about a violation, on rigs without a trace. Gives no verdicts."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any

from ....config.faults.kinds import kind_named
from ....history.causes import Causes, CauseStep, find_first_check
from ....history.evidence_types import EvidenceType, evidence_type
from ....history.observation_reports import ReportedObservation
from ....history.types import BoardEvent, History
from ....history.verdict import VerdictDocument
from ....protocols.hooks import OBSERVED_EVENT
from ....util.value_changes import describe_differing_values, describe_value_changes, has_shrunk
from .run import Run

MAX_OTHER_BOARDS = 4
ROUNDING_NS = 1000  # of the times in evidence
Reports = Mapping[str, Sequence[BoardEvent]]  # by board, in order


def find_reported_causes(history: History, verdict: VerdictDocument) -> Causes | None:
    """None if the violation has no time, or no board had reported an observation by then."""
    if (check := find_first_check(verdict)) is None:
        return None
    run, at_s = Run(history), check["first"]["at_s"]
    until_ns = run.times.zero_ns + round(at_s * 1e9) + ROUNDING_NS
    reports: dict[str, list[BoardEvent]] = {}
    for event in history.events:
        if event.kind == OBSERVED_EVENT and run.times.happened_ns(event) <= until_ns:
            reports.setdefault(event.board, []).append(event)
    if not reports:
        return None
    restarts = sorted(_iter_restarts(run, reports), key=lambda step: (not step["is_setback"], -step["at_s"]))
    running = run.timeline.period_at(until_ns).running | {check["earliest"]["board"]}
    latest = {board: events[-2:] for board, events in reports.items() if board in running}
    return {
        "check": check["name"],
        "at_s": at_s,
        "is_traced": False,
        "faults": list(dict.fromkeys(step["fault"] for step in restarts if step["fault"] and step["changes"])),
        "effects": restarts,
        "offence": None,
        "path": [],
        "values": _describe_values(check, reports) or _describe_other_boards(check, latest),
    }


def read_differences(one: BoardEvent, other: BoardEvent) -> list[dict[str, Any]]:
    """The values in which two reports differ. Of a value that was too large to be reported, that is not known."""
    first, second = (ReportedObservation(event).known or {} for event in (one, other))
    pairs = {name: (first.get(name), second.get(name)) for name in {**first, **second}} if first and second else {}
    differing = {name: pair for name, pair in pairs.items() if ... not in pair and pair[0] != pair[1]}
    return [{name: pair[side] for name, pair in differing.items()} for side in (0, 1)]


def _iter_restarts(run: Run, reports: Reports) -> Iterator[CauseStep]:
    """Compares the first report of each boot with the last one before it."""
    for board, events in reports.items():
        for earlier, later in pairwise(events):
            if earlier.boot == later.boot:
                continue
            from_ns, at_ns = run.times.happened_ns(earlier), run.times.happened_ns(later)
            stopping_ids = [
                outage.fault
                for outage in run.outages
                if kind_named(outage.kind).power_effect and board in outage.boards and outage.overlaps(from_ns, at_ns)
            ]
            old, new = read_differences(earlier, later)
            yield {
                "board": board,
                "at_s": round((at_ns - run.times.zero_ns) / 1e9, 6),
                "trigger": "",
                "fields": "",
                "source": "",
                "sent_s": None,
                "is_copy": False,
                "changes": describe_value_changes(old, new),
                "is_setback": any(has_shrunk(old[name], new[name]) for name in old),
                "fault": stopping_ids[-1] if stopping_ids else "",
            }


def _describe_values(check: Mapping[str, Any], reports: Reports) -> dict[str, str]:
    """For a time limit that ran out: how the last reports of the late board and of its peer differ."""
    is_overdue = any(evidence_type(entry) is EvidenceType.DEADLINE for entry in check["first"].get("proof", ()))
    boards = [check["earliest"]["board"], *check["earliest"]["peers"][:1]]
    if not is_overdue or len(reports.keys() & boards) < 2:
        return {}
    sides = read_differences(*(reports[board][-1] for board in boards))
    return dict(zip(boards, describe_differing_values(sides), strict=True)) if sides[0] else {}


def _describe_other_boards(check: Mapping[str, Any], reports: Reports) -> dict[str, str]:
    """If the proof is one board's change: the values that it took and that others had too, such as two leaders."""
    board, proof = check["earliest"]["board"], check["first"].get("proof", ())
    if [entry.get("step") for entry in proof] != ["observed"] or len(reports.get(board, ())) < 2:
        return {}
    _old, taken = read_differences(*reports[board][-2:])
    texts = {}
    for other in sorted(reports.keys() - {board}):
        values = ReportedObservation(reports[other][-1]).known or {}
        if shared := {name: value for name, value in taken.items() if value and values.get(name) == value}:
            texts[other] = describe_value_changes(shared, shared)
    return texts if len(texts) <= MAX_OTHER_BOARDS else {}
