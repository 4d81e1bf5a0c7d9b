"""How far a program runs on after it has recovered: through its next erase or compaction, where late harm shows.

The end is counted in operations and promises, never in time, so that it is the same on any machine.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass

from .expected_values import PROMISED, ValueReport
from .judge import line_shape
from .order import find_first_promise
from .runner import RecordedStart
from .target import ERASE, RENAME, Operation

CLEANING_KINDS = (RENAME, "truncate", "unlink")  # of a folder
OWN_ERASE = "the erase of the cells that the cut has hit"
MAX_STARTS = 8  # after one cut, of a program that ends before it gets there
MAX_CLEANING_SORTS = 8  # with more, the names are random, and only the kinds count


@dataclass(frozen=True)
class Cleanings:
    """The erases and compactions that the starts without a cut have made after their first promise.

    max_promises: a program that has not repeated them by then is stopped. If it saves until it ends (never_rests), that
    is twice the saves of the recorded starts together.
    """

    sorts: frozenset[Hashable]
    tells_paths: bool
    erases: Sequence[Operation]
    max_promises: int
    longest_pause_s: float
    never_rests: bool

    @classmethod
    def learn(cls, starts: Sequence[RecordedStart]) -> Cleanings:
        operations, pauses_ns = [], [0]
        for start in starts:
            first_promise, promises = find_first_promise(start), start.promises
            pairs = zip(start.operations, start.report_counts, strict=False)
            operations += [op for op, count in pairs if count > first_promise and op.kind in (ERASE, *CLEANING_KINDS)]
            pauses_ns += [later.at_ns - earlier.at_ns for earlier, later in zip(promises, promises[1:], strict=False)]
        tells_paths = len({_sort(op, tells_paths=True) for op in operations}) <= MAX_CLEANING_SORTS
        resting_counts = [len(start.promises) for start in starts if not (start.has_ended or start.was_cut_short)]
        return cls(
            frozenset(_sort(op, tells_paths) for op in operations),
            tells_paths,
            [op for op in operations if op.kind == ERASE],
            min(resting_counts, default=2 * sum(len(start.promises) for start in starts)),
            max(pauses_ns) / 1e9,
            never_rests=not resting_counts,
        )


def _sort(operation: Operation, tells_paths: bool) -> Hashable:
    return operation.kind, line_shape(operation.path) if tells_paths else ""


def _covers(erase: Operation, address: int) -> bool:
    return erase.kind == ERASE and erase.address <= address < erase.address + erase.length


class RunOn:
    """Follows the starts after one cut. checkpoints: the report counts of the current one at which data is checked."""

    def __init__(self, cleanings: Cleanings, cut_operation: Operation) -> None:
        self._cleanings, self._address = cleanings, cut_operation.address
        self._awaited = set(cleanings.sorts)
        if any(_covers(erase, self._address) for erase in cleanings.erases):
            self._awaited.add(OWN_ERASE)
        self.promise_count, self.is_over, self._is_check_due = 0, False, False
        self.has_cleaned, self._start_count = False, 0
        self.begin_start()

    @property
    def needs_another_start(self) -> bool:
        return not self.is_over and self.last_promise > 0 and self._start_count < MAX_STARTS

    @property
    def progress(self) -> Hashable:
        """All that decides how far the next start runs."""
        address = self._address if OWN_ERASE in self._awaited else None
        counts = self.promise_count, self._start_count
        return frozenset(self._awaited), address, counts, self._is_check_due, self.has_cleaned

    def begin_start(self) -> None:
        self._start_count += 1
        self.checkpoints: list[int] = []
        self.last_promise = self.operation_count = self._report_count = 0

    def follow(self, operations: Sequence[tuple[Operation, int]], reports: Sequence[ValueReport]) -> None:
        """operations: those from `operation_count` on, each with the number of reports before it."""
        for operation, report_count in operations:
            self._read_reports(reports, report_count)
            self.operation_count += 1
            reached: set[Hashable] = {OWN_ERASE} if _covers(operation, self._address) else set()
            if self.promise_count:
                reached.add(_sort(operation, self._cleanings.tells_paths))
            self._is_check_due |= bool(reached & self._awaited)
            self._awaited -= reached
        self._read_reports(reports, len(reports))

    def _read_reports(self, reports: Sequence[ValueReport], end: int) -> None:
        while self._report_count < end and not self.is_over:
            self._report_count += 1
            if reports[self._report_count - 1].kind == PROMISED:
                self.promise_count, self.last_promise = self.promise_count + 1, self._report_count
                self.is_over = not self._awaited or self.promise_count >= self._cleanings.max_promises
                if self._is_check_due or self.is_over:
                    self.checkpoints.append(self._report_count)
                self.has_cleaned |= self._is_check_due
                self._is_check_due = False
