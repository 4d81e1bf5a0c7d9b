"""Finds the time in which a board was stuck, for a finding which says that it did not do something."""

from __future__ import annotations

from bisect import bisect_right
from typing import NamedTuple

from ....checkers.analysis.run.run import Run
from ....history.finding_kinds import FindingKind
from ....history.verdict import FindingDocument
from .uptime import max_work_pause_ns, under_test_config
from .work_timeline import WorkSilence, WorkTimeline

STALL_CHECKS = ("comes back", "works alone", "reconnects", "still listens")
ROUNDING_NS = 1_000_000  # the times of findings are rounded


class Stall(NamedTuple):
    """due_ns: the last moment at which the board could have acted. silence: None if its sign of work went on."""

    board: str
    due_ns: int
    silence: WorkSilence | None


def date_finding_ns(finding: FindingDocument) -> int:
    """The time of its last evidence; 0 if it has none."""
    return int(1e9 * max((entry.get("at_s") or 0 for entry in finding["evidence"]), default=0))


class StallFinder:
    def __init__(self, run: Run) -> None:
        self._run, self._under_test = run, under_test_config(run)
        self._timelines = {board: WorkTimeline(run, board) for board in run.boards}

    def list_silences(self, board: str) -> list[WorkSilence]:
        return [silence for silence in self._timelines[board].silences if not silence.is_in_grace_period]

    def find_stall(self, check_name: str, finding: FindingDocument) -> Stall | None:
        board, at_ns = finding.get("board", ""), date_finding_ns(finding)
        is_omission = finding.get("kind") in (FindingKind.REFUSAL, FindingKind.LATE)
        if not (check_name in STALL_CHECKS and is_omission and board in self._timelines):
            return None
        silences = self.list_silences(board)
        index = bisect_right(silences, at_ns + ROUNDING_NS, key=lambda silence: silence.from_ns)
        silence = silences[index - 1] if index and at_ns < silences[index - 1].until_ns else None
        if silence:
            due_ns = silence.from_ns + silence.allowed_ns
        elif check_name == "works alone":
            began_s = min(entry.get("at_s") or 0 for entry in finding["evidence"])
            due_ns = int(1e9 * began_s) + max_work_pause_ns(self._under_test.every_s)
        else:
            due_ns = at_ns + int(self._under_test.back_within_s * 1e9)
        return Stall(board, min(due_ns, self._run.ended_ns) - ROUNDING_NS, silence)
