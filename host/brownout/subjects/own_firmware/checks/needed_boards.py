"""Finds when a board lacked one of the boards that it `needs`. Gives no verdicts."""

from __future__ import annotations

from bisect import bisect_right
from itertools import permutations
from typing import NamedTuple

from ....checkers.analysis.run.run import Run
from .uptime import NETWORK, POWER, sorted_board_events, under_test_config


class Lack(NamedTuple):
    from_ns: int
    until_ns: int
    needed: str


def find_lacks(run: Run, board: str) -> list[Lack]:
    """A needed board is missing while it has no power or network or is out of reach, and until it works again."""
    under_test, lacks = under_test_config(run), []
    needed_boards, timeout_ns = under_test.needed_boards(board), int(under_test.back_within_s * 1e9)
    for needed in needed_boards:
        links = {link for link in permutations([board, *needed_boards], 2) if needed in link}
        spans = [excuse.in_place for excuse in run.stretches.excuses(needed, causes=(POWER, NETWORK))]
        spans += [(fault.from_ns, fault.until_ns) for fault in run.timeline.link_faults if fault.links & links]
        works_ns = [event.received_ns for event in sorted_board_events(run, needed, "works")]
        for from_ns, until_ns in spans:
            index = bisect_right(works_ns, until_ns)
            lacks.append(
                Lack(from_ns, min([until_ns + timeout_ns, run.ended_ns, *works_ns[index : index + 1]]), needed)
            )
    return sorted(lacks)
