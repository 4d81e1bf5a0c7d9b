"""Applies the rule of majority.py to each group of a user's operations, with what that group says that it needs."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cached_property

from ..history.types import Operation
from ..protocols.operations import DATA_ANSWERS, NEEDS_NONE, OperationGroup
from .analysis.run.run import Run
from .analysis.service.waiting import find_last_failure_ns
from .evidence import Findings
from .liveness import select_writes
from .majority_stalls import ProgressChecker, Request

MIN_STALLED_REQUESTS = 3  # of a group, even if they went to every board


class GroupProgressChecker(ProgressChecker):
    """For one group of a user's operations. board: the one that has to serve them, if they need no other."""

    def __init__(self, run: Run, group: OperationGroup, board: str = "") -> None:
        super().__init__(run, needs=group["needs"])
        self._group, self._board = group, board

    @property
    def _stall_words(self) -> str:
        name = self._group["name"]
        return f"{self._board} served no {name} for" if self._board else f"no {name} succeeded for"

    @property
    def _weaker_promise(self) -> str:
        return f"if {self._group['name']} needs more boards, say so with `needs`"

    @cached_property
    def _uses_log(self) -> bool:
        return False

    @cached_property
    def _operations(self) -> list[Operation]:
        """Without those that got an answer about the data, which shows neither progress nor a stall."""
        run, group = self._run, self._group
        names = set(group["operations"]).intersection(run.manifest.watched_operations)
        operations = [one for one in run.history.operations if one.operation in names]
        operations = [one for one in operations if one.status == "mismatch" or one.status not in DATA_ANSWERS]
        if self._board:
            return [one for one in operations if (one.answered or one.board) == self._board]
        return operations if group["needs"] else select_writes(run, operations) or operations

    def _are_enough(self, requests: Sequence[Request], members: frozenset[str], middle_ns: int, until_ns: int) -> bool:
        serving = (self._run.manifest.serving_boards.get(name, members) for name in self._group["operations"])
        boards = {self._board} if self._board else members & frozenset().union(*serving)
        has_asked_all = boards <= {request.board for request in requests} and len(requests) >= MIN_STALLED_REQUESTS
        return has_asked_all and not self._was_answered(requests[0].at_ns, requests[-1].at_ns)

    def _may_have_ended_by(self, waiting: Sequence[Request], end_ns: int, until_ns: int) -> bool:
        """A group may not be asked for long. So a board that owed an answer must have failed after the deadline."""
        for request in waiting:
            span_ns = end_ns - 1, find_last_failure_ns(request.operation) + 1
            is_owed = span_ns[1] > end_ns and request.board in self._lasting_quorums.members(*span_ns)
            if is_owed and self._lasting_quorums.can_serve_clients(request.board, *span_ns):
                return False
        return True

    def _report_doubt(self, findings: Findings, detail: str, remedy: str) -> None:
        """The probes stay with a board that serves, so it is usual that nobody asks another one for long."""
        if not self._board:
            super()._report_doubt(findings, detail, remedy)

    def _was_answered(self, from_ns: int, until_ns: int) -> bool:
        """Whether a board gave an answer about the data in that time. It may have been the only one that could."""
        return any(
            one.status in DATA_ANSWERS and from_ns <= one.invoked_ns <= until_ns and self._board in ("", one.answered)
            for one in self._run.history.operations
            if one.operation in self._group["operations"]
        )

    def _describe_quorum(self, members: frozenset[str]) -> str:
        return "it needs no other board, and was up" if self._board else super()._describe_quorum(members)


def iter_group_checkers(run: Run) -> Iterator[GroupProgressChecker]:
    for group in run.manifest.operation_groups:
        for board in run.voters if group["needs"] == NEEDS_NONE else [""]:
            yield GroupProgressChecker(run, group, board)
