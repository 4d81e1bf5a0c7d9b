"""Picks a run's slowest recoveries, and notes how far each board lagged during them. Gives no verdicts.

The report of a long run has only its verdict to draw from, so the verdict keeps this for a few faults.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from ...checkers.analysis.run.run import Run
from ..metrics.fault_summary import RECOVERY, FaultRow, list_slowest, read_sample

MAX_FAULTS_IN_ORDER = 10  # a run with more has them summarised, and its slowest cases shown
MAX_CASES, MAX_BOARDS = 5, 8
MIN_SHOWN_LAG_SHARE = 0.01  # of the greatest lag of a case; a smaller one would not show in its picture


def has_many_faults(rows: Sequence[FaultRow]) -> bool:
    """The further round does not count, so that it does not change how a campaign's faults are shown."""
    return sum(not row.get("is_further") for row in rows) > MAX_FAULTS_IN_ORDER


def note_slow_cases(run: Run, rows: Sequence[FaultRow]) -> list[dict[str, Any]]:
    """rows: those of this piece. Returns the slowest cases of the run so far, the slowest first."""
    if not has_many_faults(rows) and run.piece.is_whole:
        return []
    cases = [_note_lags(run, row) for row in list_slowest(rows)[:MAX_CASES]]
    return run.piece.add_up("slow cases", cases, _keep_slowest)


def _keep_slowest(earlier: list[dict[str, Any]], later: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return sorted([*earlier, *later], key=lambda case: -case["ms"])[:MAX_CASES]


def _note_lags(run: Run, row: FaultRow) -> dict[str, Any]:
    """`lags_s`: board -> state -> (from, until, written), in seconds since the campaign began. See `iter_lags`."""
    recovery = read_sample(row, RECOVERY)
    assert recovery is not None
    from_ns = run.zero_ns + round(row["began_s"] * 1e9)
    until_ns = run.zero_ns + round(row["released_s"] * 1e9 + recovery.ms * 1e6)
    lags = []
    for name, meter in (("store", run.store), ("log", run.log)):
        for board in run.boards:
            for start_ns, end_ns, written_ns in meter.holdings.iter_lags(board, until_ns) if meter else ():
                start_ns, end_ns = max(start_ns, from_ns), min(end_ns, until_ns)
                if start_ns < end_ns:
                    lags.append((end_ns - written_ns, board, name, (start_ns, end_ns, written_ns)))
    peak_ns = max((lag[0] for lag in lags), default=0)
    boards = [board for _lag_ns, board, *_ in sorted(lags, reverse=True)]
    shown_boards = [*dict.fromkeys([*boards, *run.boards])][:MAX_BOARDS]
    lags_s: dict[str, dict[str, list[list[float]]]] = {board: {} for board in run.boards if board in shown_boards}
    for lag_ns, board, name, times_ns in lags:
        if board in lags_s and lag_ns >= MIN_SHOWN_LAG_SHARE * peak_ns:
            lags_s[board].setdefault(name, []).append([round(run.since_s(at_ns), 3) for at_ns in times_ns])
    return {"fault": row["fault"], "ms": round(recovery.ms, 3), "lags_s": lags_s}
