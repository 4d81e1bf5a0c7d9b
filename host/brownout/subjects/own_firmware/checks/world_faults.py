"""Reads what the faults of a project's world have recorded; see execution/faults/world.py."""

from __future__ import annotations

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.timeline.excuses import FAULTS
from ....checkers.evidence import Findings
from ....config.faults.kinds import WORLD_KINDS, kinds_where
from ....history.finding_kinds import FindingKind
from ....history.types import NOT_MET, NOT_RESUMED, UNDONE_NS, FaultRecord, FaultStage
from ..projects.activity import OVERFLOWS_KEY
from .causes import explain_outage, list_planned_faults
from .uptime import under_test_config

OVERFLOW_MARGIN_NS = 1_000_000  # half the time for which it waits there
ERASING_KINDS = kinds_where(lambda kind: kind.erases_files)


def _list_ends(run: Run) -> list[FaultRecord]:
    return [record for record in run.history.faults if record.kind in WORLD_KINDS and record.stage is FaultStage.HEALED]


def count_met_faults(run: Run) -> int:
    """A trial's row tells by itself if no board ran into its fault, so there all proven ones count."""
    is_trial = under_test_config(run).is_trial
    return sum(end.id in run.effective and (is_trial or not end.evidence.get(NOT_MET)) for end in _list_ends(run))


def explain_unmet_fault(run: Run, from_ns: int, until_ns: int) -> str:
    """Empty unless a fault ended in that time which no board ran into."""
    reasons = (end.evidence.get(NOT_MET) for end in _list_ends(run) if from_ns <= end.at_ns < until_ns)
    return str(next(filter(None, reasons), ""))


def list_erasures_ns(run: Run, board: str) -> list[int]:
    """When this board was given a fresh flash."""
    return [fault.in_place[0] for fault in run.stretches.excuses(board, causes=ERASING_KINDS)]


def find_overflow_ns(run: Run, board: str) -> int:
    """A moment at which a simulated board waited inside a `ticks_diff` that overflowed; 0 if there is none."""
    reported_ns: int = run.history.manifest.get(OVERFLOWS_KEY, {}).get(board, 0)
    return reported_ns and reported_ns + OVERFLOW_MARGIN_NS


def report_unresumed_work(run: Run, findings: Findings) -> None:
    """Reports a board that no longer serves its page, whatever its sign of work says."""
    for end in _list_ends(run):
        for board, what in end.evidence.get(NOT_RESUMED, {}).items():
            _report_unresumed_board(run, end, board, what, findings)


def _report_unresumed_board(run: Run, end: FaultRecord, board: str, what: str, findings: Findings) -> None:
    from_ns, until_ns = end.evidence[UNDONE_NS], end.at_ns
    detail = f"{board} did not {what} again in {(until_ns - from_ns) / 1e9:.0f} s, from {run.moment(from_ns)}"
    evidence = {"board": board, "at_s": from_ns / 1e9}
    others = [one for one in run.stretches.excuses(board, from_ns, until_ns, FAULTS) if one.fault != end.id]
    if any(other.in_place[0] < until_ns and other.in_place[1] > from_ns for other in others):
        findings.open(f"{detail}; another fault may have kept it from that", evidence)
    else:
        advice = explain_outage([fault for fault in list_planned_faults(run) if fault.id == end.id])
        findings.wrong(detail + advice, evidence, kind=FindingKind.REFUSAL)
