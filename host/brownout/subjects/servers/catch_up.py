"""Measures a fault's catch-up for servers: the time from its end until each board serves the latest value.

Beside the load, load.py writes rising numbers to one key, the marker, and reads it from every board. A board has
caught up once it answers with a number that no write had replaced when the fault ended. It may
have been able to a little earlier, between two reads, so the figure is an upper bound. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable
from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary

from ...history.examination import all_operations
from ...history.held_versions import STORE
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

    def __init__(self, operations: Iterable[Operation] = ()) -> None:
        self.last_request_ns = 0
        self._reads: dict[str, list[tuple[int, int]]] = defaultdict(list)  # board -> (when it answered, the number)
        self._acknowledged_ns = {0: -FOREVER_NS}  # by number; 0 stands for a missing key
        self._write_times_ns: list[int] = []
        self._latest_starts_ns: list[int] = []  # for each of those, when the latest write so far had been sent
        for operation in sorted(operations, key=lambda operation: operation.succeeded_ns or 0):
            self.add(operation)

    def add(self, operation: Operation) -> None:
        """Takes the requests in the order of their answers."""
        if operation.key != MARKER_KEY:
            return
        self.last_request_ns = max(self.last_request_ns, operation.finished_ns or operation.invoked_ns)
        if not operation.succeeded_ns:
            return
        if operation.operation == "put":
            self._acknowledged_ns[_parse_number(operation.value)] = operation.succeeded_ns
            self._write_times_ns.append(operation.succeeded_ns)
            self._latest_starts_ns.append(max([operation.invoked_ns, *self._latest_starts_ns[-1:]]))
        else:
            self._reads[operation.board].append((operation.succeeded_ns, _parse_number(operation.result)))

    def has_write_before(self, at_ns: int) -> bool:
        return bisect_right(self._write_times_ns, at_ns) > 0

    def was_replaced(self, number: int, by_ns: int) -> bool:
        """Whether a later write had been acknowledged by then. Writes that overlap may take effect in any order."""
        count = bisect_right(self._write_times_ns, by_ns)
        return count > 0 and self._acknowledged_ns.get(number, FOREVER_NS) < self._latest_starts_ns[count - 1]

    def find_caught_up_ns(self, board: str, from_ns: int) -> int:
        """When the board first served a value that had not been replaced at `from_ns`; FOREVER_NS if it never did."""
        reads = self._reads[board]
        later_reads = (reads[index] for index in range(bisect_left(reads, (from_ns,)), len(reads)))
        return next((at_ns for at_ns, number in later_reads if not self.was_replaced(number, from_ns)), FOREVER_NS)


class MarkerAgreement:
    """The Agreement of servers, by which a quiet heal ends. `markers` must get each request that has ended."""

    connected_ns = 0

    def __init__(self, now_ns: Callable[[], int]) -> None:
        self.markers = MarkerHistory()
        self._now_ns = now_ns
        self._from_ns = 0

    def can_watch(self) -> bool:
        return self.markers.has_write_before(self._now_ns())

    def shows_updates(self) -> bool:
        return True

    def has_kinds(self) -> bool:
        return False

    def is_promised(self, state: str) -> bool:
        return True

    def begin(self, boards: Collection[str]) -> None:
        self._from_ns = self._now_ns()

    def find_lag(self, boards: Collection[str]) -> dict[str, list[str]]:
        lagging = [board for board in boards if self.markers.find_caught_up_ns(board, self._from_ns) == FOREVER_NS]
        return {STORE: lagging} if lagging else {}

    def give_up(self, boards: Collection[str]) -> None:
        """The next heal waits for them again."""


_markers_by_run: WeakKeyDictionary[Run, MarkerHistory] = WeakKeyDictionary()


def _index_markers(run: Run) -> MarkerHistory:
    if run not in _markers_by_run:
        _markers_by_run[run] = MarkerHistory(all_operations(run.history))
    return _markers_by_run[run]


def find_stale_read(run: Run, recovered_ns: int, from_ns: int, until_ns: int) -> Operation | None:
    """A read from that period whose answer had been replaced by `recovered_ns`."""
    markers = _index_markers(run)
    for read in all_operations(run.history):
        is_answer = read.key == MARKER_KEY and read.operation == "get" and read.succeeded_ns
        is_in_period = from_ns <= read.invoked_ns < until_ns
        if is_answer and is_in_period and markers.was_replaced(_parse_number(read.result), recovered_ns):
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
