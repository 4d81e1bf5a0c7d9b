"""The stretches in which boards with users' own firmware owed each other agreement.

They are the stretches of all replicas (checkers/analysis/timeline/stretches.py), less the times in which a board had
no network, was still coming back from an outage, or lacked a board that it needs. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from functools import cache

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.stats.interval_index import Span, subtract_spans
from ....checkers.analysis.timeline.excuses import FAULTS, Excuse
from ....config.faults.kinds import kind_named
from ....history.types import MqttEventKind, observed_changes
from ....util.plurals import join_names
from .needed_boards import find_lacks
from .uptime import NETWORK, event_time_ns, sorted_board_events, under_test_config

PARTITION_KINDS = ("split", "one_way")


class Company:
    """across_standstills: a mishap ends no stretch. Deadlines take these, and do not count the mishap's time."""

    def __init__(self, run: Run, *, across_standstills: bool = False) -> None:
        self._run, self._under_test = run, under_test_config(run)
        self._replica_stretches = run.stretches.across_standstills if across_standstills else run.stretches
        self.list_absences = cache(lambda board: list(self._iter_absences(board)))
        self.stretches = cache(self._find_stretches)

    def _find_stretches(self, *boards: str) -> list[Span]:
        absences = [span for board in boards for span in self.list_absences(board)]
        absences += [(lack.from_ns, lack.until_ns) for board in boards for lack in find_lacks(self._run, board)]
        return subtract_spans(self._replica_stretches.of_boards(*boards), absences)

    def _iter_absences(self, board: str) -> Iterator[Span]:
        """Coming back has a limit of its own, `back_within_s`. The time to agree begins afterwards."""
        run, under_test = self._run, self._under_test
        timeout_ns = int(under_test.back_within_s * 1e9)
        works_ns = [event.received_ns for event in sorted_board_events(run, board, "works")]
        logins = sorted_board_events(run, board, MqttEventKind.LOGIN)
        logins_ns = sorted(event_time_ns(login) for login in logins if login.fields["accepted"])
        for uptime in run.timeline.uptimes[board]:
            signs_ns = (_find_next_ns(times_ns, uptime.from_ns, timeout_ns) for times_ns in (works_ns, logins_ns))
            yield uptime.from_ns, min(max(signs_ns), uptime.until_ns)
        for outage in run.stretches.excuses(board, causes=(NETWORK,)):
            yield (
                outage.from_ns,
                _find_next_ns(logins_ns, outage.until_ns, timeout_ns + int(under_test.backoff_s * 1e9)),
            )

    def find_last_fault(self, boards: Sequence[str], at_ns: int) -> Excuse | None:
        """Of the faults that had ended by then, the last to touch one of these boards or those that they need."""
        names = {*boards, *(needed for board in boards for needed in self._under_test.needed_boards(board))}
        faults = (fault for name in sorted(names) for fault in self._run.stretches.excuses(name, 0, at_ns, FAULTS))
        ended = (fault for fault in faults if fault.in_place[1] <= at_ns)
        return max(ended, key=lambda fault: fault.in_place[1], default=None)


def find_earliest_end_ns(fault: Excuse) -> int:
    """On a rig that runs in real time, boards may hear each other again before the heal is recorded."""
    returns_ns = {change.board: change.earliest_ns for change in observed_changes(fault.records) if not change.is_taken}
    return max(fault.in_place[0], min([fault.in_place[1], *returns_ns.values()]))


def describe_end(fault: Excuse) -> str:
    """Such as `the partition healed (f02)`."""
    if fault.cause in PARTITION_KINDS:
        return f"the partition healed ({fault.fault})"
    if kind_named(fault.cause).group == "power":
        return f"the power of {join_names(sorted(fault.boards))} returned ({fault.fault})"
    return f"the end of {fault.cause.replace('_', ' ')} ({fault.fault})"


def _find_next_ns(times_ns: Sequence[int], from_ns: int, timeout_ns: int) -> int:
    """The first of these times from `from_ns` on; `from_ns` itself if none comes before the timeout."""
    index = bisect_left(times_ns, from_ns)
    return times_ns[index] if index < len(times_ns) and times_ns[index] <= from_ns + timeout_ns else from_ns
