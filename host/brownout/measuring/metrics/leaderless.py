"""Measures for how long a fault left a user's protocol or program without a leader.

    fault            |-------------|
    b1     ==========|                        = leads, and is in contact with a majority
    b2                     ==================
                     |<--->|

A protocol reports only that a board takes the lead. So a board counts as the leader until it stops, or loses contact.
If the leader from before the fault is replaced without that, it has stepped down unseen, and the figure is an upper
bound. A later one that is replaced has handed over, as when the old leader returns. Gives no verdicts.
"""

from __future__ import annotations

from collections.abc import Sequence

from ...checkers.analysis.holdings.state_part import Term
from ...checkers.analysis.run.run import Run
from ...checkers.analysis.stats.distribution import Duration
from ...checkers.analysis.timeline.board_lives import NEVER_NS
from ...history.fault_dates import Dated


def measure_leaderless_time(run: Run, terms: Sequence[Term], beginning: Dated, until_ns: int) -> Duration | None:
    """The sum from a fault's beginning until that time. None if no board had led by then. terms: in order."""
    earlier = [term for term in terms if term.from_ns <= beginning.at_ns]
    later = [term for term in terms if beginning.at_ns < term.from_ns < until_ns and _is_on_larger_side(run, term)]
    if not earlier:
        return None
    total_ns, unseen_ns, error_ms, is_unfinished = 0, 0, 0.0, False
    for term, successor in zip([earlier[-1], *later], [*later, None], strict=True):
        from_ns = max(term.from_ns, beginning.at_ns)
        next_ns = until_ns if successor is None else successor.from_ns
        lost_ns, regained_ns = _find_loss(run, term, from_ns, next_ns)
        if lost_ns == NEVER_NS:
            if successor is not None and term is earlier[-1]:
                unseen_ns += next_ns - from_ns
            continue
        # A leader that returns to boards which have elected no other goes on without a word.
        ended_ns = next_ns if successor is not None else min(next_ns, regained_ns)
        is_unfinished = successor is None and regained_ns > next_ns
        total_ns += ended_ns - lost_ns
        error_ms += beginning.error_ms + run.timeline.report_dates.date(ended_ns).error_ms
    duration = Duration((total_ns + unseen_ns) / 1e6, is_unfinished, is_upper_bound=unseen_ns > 0 and not is_unfinished)
    return run.timeline.delays.mark(duration.with_error(error_ms), beginning.at_ns)


def _count_contacts(run: Run, board: str, at_ns: int) -> int:
    return len(run.timeline.period_at(at_ns).contacts.get(board, ()))


def _is_on_larger_side(run: Run, term: Term) -> bool:
    groups = run.timeline.period_at(term.from_ns).contacts.values()
    return _count_contacts(run, term.board, term.from_ns) >= max(map(len, groups), default=0)


def _find_loss(run: Run, term: Term, from_ns: int, until_ns: int) -> tuple[int, int]:
    """When the leader stopped or lost contact in that period, and when it regained contact. NEVER_NS if it did not."""
    if term.until_ns <= from_ns or next(run.begun(term.board, term.from_ns), NEVER_NS) <= from_ns:
        return from_ns, NEVER_NS
    # A protocol that has elected it without a majority needs none.
    needed_count = len(run.boards) // 2 + 1
    if term.from_ns >= from_ns:
        needed_count = min(needed_count, _count_contacts(run, term.board, term.from_ns))
    lost_ns, regained_ns = NEVER_NS, NEVER_NS
    for period in run.timeline.periods_between(from_ns, until_ns):
        at_ns = max(from_ns, period.from_ns)
        if at_ns >= min(until_ns, term.until_ns):
            break
        if term.board not in period.running:
            return min(lost_ns, at_ns), NEVER_NS
        if len(period.contacts[term.board]) < needed_count:
            lost_ns, regained_ns = min(lost_ns, at_ns), NEVER_NS
        elif lost_ns != NEVER_NS:
            regained_ns = min(regained_ns, at_ns)
    return (min(lost_ns, term.until_ns), NEVER_NS) if term.until_ns < until_ns else (lost_ns, regained_ns)
