"""Measures a fault's catch-up for servers: the time from its end until each board serves the latest value.

Beside the load, load.py writes rising numbers to one key, the marker, and reads it from every board. A board has
caught up once it answers with a number that is no lower than any that was acknowledged before the fault ended. It may
have been able to a little earlier, between two reads, so the figure is an upper bound. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Collection, Iterable
from itertools import accumulate
from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary

from ...history.examination import all_operations
from ...history.piece import FOREVER_NS
from ...history.types import Operation

if TYPE_CHECKING:
    from ...checkers.analysis.run.run import Run
    from ...checkers.analysis.stats.distribution import Duration

MARKER_KEY = "brownout-marker"
MARKER_INTERVAL_S = 0.2


def _parse_number(text: str | None) -> int:
    return int(text) if text and text.isdecimal() else 0


class MarkerHistory:
    """The acknowledged writes and the answered reads of the marker."""

    def __init__(self, operations: Iterable[Operation]) -> None:
        writes: list[tuple[int, int]] = []
        self._reads: dict[str, list[tuple[int, int]]] = defaultdict(list)  # board -> (when it answered, the number)
        requests = [operation for operation in operations if operation.key == MARKER_KEY]
        self.last_request_ns = max((operation.finished_ns or operation.invoked_ns for operation in requests), default=0)
        answered = (operation for operation in requests if operation.succeeded_ns)
        for operation in sorted(answered, key=lambda operation: operation.succeeded_ns or 0):
            if operation.operation == "put":
                writes.append((operation.succeeded_ns or 0, _parse_number(operation.value)))
            else:
                self._reads[operation.board].append((operation.succeeded_ns or 0, _parse_number(operation.result)))
        self._write_times_ns = [at_ns for at_ns, _number in writes]
        self._highest_numbers = list(accumulate((number for _at_ns, number in writes), max))

    def has_write_before(self, at_ns: int) -> bool:
        return bisect_right(self._write_times_ns, at_ns) > 0

    def find_latest_number(self, at_ns: int) -> int:
        count = bisect_right(self._write_times_ns, at_ns)
        return self._highest_numbers[count - 1] if count else 0

    def find_caught_up_ns(self, board: str, from_ns: int) -> int:
        """When the board first served what was the latest value at `from_ns`; FOREVER_NS if it never did."""
        latest_number = self.find_latest_number(from_ns)
        reads = self._reads[board]
        later_reads = (reads[index] for index in range(bisect_left(reads, (from_ns,)), len(reads)))
        return next((at_ns for at_ns, number in later_reads if number >= latest_number), FOREVER_NS)


class MarkerAgreement:
    """The Agreement of servers, by which a quiet heal ends. `note_end` must get each request that has ended."""

    connected_ns = 0

    def __init__(self) -> None:
        self._written_number = self._awaited_number = 0
        self._read_numbers: dict[str, int] = {}  # board -> its last answer since `begin`

    def note_end(self, operation: Operation) -> None:
        if operation.key != MARKER_KEY or not operation.succeeded_ns:
            return
        if operation.operation == "put":
            self._written_number = max(self._written_number, _parse_number(operation.value))
        else:
            self._read_numbers[operation.board] = _parse_number(operation.result)

    def can_watch(self) -> bool:
        return self._written_number > 0

    def begin(self, boards: Collection[str]) -> None:
        self._awaited_number, self._read_numbers = self._written_number, {}

    def have_agreed(self, boards: Collection[str]) -> bool:
        return all(self._read_numbers.get(board, 0) >= self._awaited_number for board in boards)

    def give_up(self, boards: Collection[str]) -> None:
        """The next heal waits for them again."""


_markers_by_run: WeakKeyDictionary[Run, MarkerHistory] = WeakKeyDictionary()


def _index_markers(run: Run) -> MarkerHistory:
    if run not in _markers_by_run:
        _markers_by_run[run] = MarkerHistory(all_operations(run.history))
    return _markers_by_run[run]


def find_stale_read(run: Run, recovered_ns: int, from_ns: int, until_ns: int) -> Operation | None:
    """A read from that period whose answer was older than the latest marker at `recovered_ns`."""
    latest_number = _index_markers(run).find_latest_number(recovered_ns)
    for read in all_operations(run.history):
        is_answer = read.key == MARKER_KEY and read.operation == "get" and read.succeeded_ns
        if is_answer and from_ns <= read.invoked_ns < until_ns and _parse_number(read.result) < latest_number:
            return read
    return None


def measure_catch_up(run: Run, recovered_ns: int) -> Duration | None:
    """As for any other subject, a board counts only for as long as it runs."""
    from ...checkers.analysis.stats.distribution import Duration

    markers, boards = _index_markers(run), run.timeline.period_at(recovered_ns).running
    if not boards or not markers.has_write_before(recovered_ns):
        return None
    running_sets = run.timeline.running_sets
    later_sets = running_sets[bisect_right(running_sets, recovered_ns, key=lambda entry: entry[0]) :]

    def find_end_ns(board: str) -> int:
        stopped_ns = next((at_ns for at_ns, running in later_sets if board not in running), FOREVER_NS)
        return min(stopped_ns, markers.find_caught_up_ns(board, recovered_ns))

    if (end_ns := max(map(find_end_ns, boards))) == FOREVER_NS:
        return Duration(max(0, markers.last_request_ns - recovered_ns) / 1e6, is_unfinished=True)
    return Duration((end_ns - recovered_ns) / 1e6, is_upper_bound=True)
