"""Measures whether boards that lost their broker together retry at the same instants. Gives no verdict."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from statistics import median

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.timeline.boots import Outage
from ....config.faults.kinds import POWER_FAULTS, kinds_where
from ....history.types import MqttEventKind
from .uptime import event_time_ns, sorted_board_events

FLEET_WIDE_KINDS = kinds_where(lambda kind: kind.fails_fast)
# Among the check's metrics. They also count two boards, which can show that they are apart, but prove no lockstep.
COMPARED_KEY, COINCIDING_KEY = "retries_compared", "retries_coinciding"
MIN_BOARDS = 3
MIN_RETRIES = 8  # fewer may coincide by chance
FIRST_ATTEMPT_NS = 300_000_000  # an attempt this soon after the loss is no retry
MAX_SKEW_NS = 100_000_000
SKEWS_PER_INTERVAL = 8  # retries coincide if they are closer than this part of the time between two of them


@dataclass
class RetryCounts:
    """in_step: the retries that coincided with those of at least two thirds of the other boards."""

    total: int = 0
    in_step: int = 0
    boards: int = 0
    first_ns: int = 0

    @property
    def is_lockstep(self) -> bool:
        return self.in_step >= MIN_RETRIES and 3 * self.in_step >= 2 * self.total


def count_retries(
    run: Run, attempts_by_board: Mapping[str, Sequence[int]], min_boards: int = MIN_BOARDS
) -> RetryCounts:
    """attempts_by_board: the sorted times of their attempts."""
    counts = RetryCounts()
    logins_by_board = {
        board: [
            event_time_ns(event)
            for event in sorted_board_events(run, board, MqttEventKind.LOGIN)
            if event.fields["accepted"]
        ]
        for board in attempts_by_board
    }
    for outage in run.outages:
        if outage.kind not in FLEET_WIDE_KINDS or outage.fault not in run.effective or outage.until_ns is None:
            continue
        retries_by_board = [
            retries_ns
            for board, attempts_ns in attempts_by_board.items()
            if (retries_ns := _find_retries(outage, attempts_ns, logins_by_board[board]))
            # A power cut before its login starts its timer anew.
            and not run.stretches.is_excused(board, outage.from_ns, min(outage.until_ns, retries_ns[-1]), POWER_FAULTS)
        ]
        if len(retries_by_board) >= min_boards:
            counts.total += sum(map(len, retries_by_board))
            counts.in_step += _count_coinciding(retries_by_board, outage.until_ns)
            counts.boards, counts.first_ns = (
                max(counts.boards, len(retries_by_board)),
                counts.first_ns or outage.from_ns,
            )
    return counts


def explain_missing_evidence(compared_count: int, coinciding_count: int) -> str:
    """Empty if the boards were seen to retry apart. A few retries can show that, although a lockstep takes many."""
    if not compared_count:
        return "no two boards retried through the same outage of the broker"
    if 3 * coinciding_count < 2 * compared_count:
        return ""
    return f"{coinciding_count} of {compared_count} retries coincided, which may be chance with so few"


def _find_retries(outage: Outage, attempts_ns: Sequence[int], logins_ns: Sequence[int]) -> Sequence[int]:
    """The attempts from that outage's start up to the one that succeeded."""
    from_ns = outage.from_ns + FIRST_ATTEMPT_NS
    login_index = bisect_right(logins_ns, from_ns)
    if login_index == len(logins_ns):
        return []
    return attempts_ns[
        bisect_right(attempts_ns, from_ns) : bisect_right(attempts_ns, logins_ns[login_index] + 1_000_000)
    ]


def _count_coinciding(retries_by_board: Sequence[Sequence[int]], healed_ns: int) -> int:
    intervals_ns = [later - earlier for retries_ns in retries_by_board for earlier, later in pairwise(retries_ns)]
    # If only the last attempts were seen, the boards' interval is at least as long as they took after the outage.
    interval_ns = median(intervals_ns or [retries_ns[-1] - healed_ns for retries_ns in retries_by_board])
    skew_ns = min(MAX_SKEW_NS, interval_ns / SKEWS_PER_INTERVAL)
    coinciding_count = 0
    for at_ns in (at_ns for retries_ns in retries_by_board for at_ns in retries_ns):
        board_count = sum(
            bisect_right(retries_ns, at_ns + skew_ns) > bisect_left(retries_ns, at_ns - skew_ns)
            for retries_ns in retries_by_board
        )
        coinciding_count += 3 * (board_count - 1) >= 2 * (len(retries_by_board) - 1)
    return coinciding_count
