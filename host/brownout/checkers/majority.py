"""Checks that the boards make progress whenever enough voters are up and can reach each other, whatever the faults.

Who is enough depends on what the protocol promises: a hub that reaches a majority, a majority that is connected pair by
pair, or all voters. The same voters must stay so for the whole bound, and have work to do. The bound does not count
the time of a mishap, and goes on after it. A board counts only if it may vote and no fault affects it; a link only if
no fault affects it in either direction. Progress is a decision of the log or, without a log, a client's operation that
succeeds, and a write if writes are waiting. Each group of a user's operations must make progress by itself, with what
it says that it needs. Voters must also catch up with each other (lagging.py). liveness.py checks the time after the
campaign.
"""

from __future__ import annotations

from ..history.types import Check, Verdict
from .analysis.run.run import Run
from .evidence import Findings
from .majority_groups import iter_group_checkers
from .majority_stalls import ProgressChecker

WRONG = (
    "although a [quorum](../reference/rules.md#rules-of-progress) was connected, requests made no progress for "
    "`progress_within_s`, or one of its voters did not catch up, or hardly voted"
)


def check(run: Run) -> Check:
    result = ProgressChecker(run).check(_create_findings(run), iter_group_checkers(run))
    if result.verdict is Verdict.INVALID or not run.may_serve_reads_alone:
        return result

    # Reads may have hidden a stall.
    writes_result = ProgressChecker(run, counts_only_writes=True).check(_create_findings(run))
    return writes_result if writes_result.verdict is Verdict.INVALID else result


def _create_findings(run: Run) -> Findings:
    return Findings("majority", run.piece)
