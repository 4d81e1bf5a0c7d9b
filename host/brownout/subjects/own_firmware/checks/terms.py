"""Works out from the signs `leads` and `follows` when each board led. Gives no verdicts."""

from __future__ import annotations

from itertools import pairwise
from statistics import median

from ....checkers.analysis.holdings.state_part import Term
from ....checkers.analysis.timeline.board_lives import NEVER_NS
from ....checkers.analysis.timeline.timeline import Timeline
from ....config.campaign.under_test import UnderTest
from .shown_states import ROLE

ROLE_KINDS = frozenset((ROLE,))
MISSED_REPEATS = 2.5  # without `follows`, a leader that has been silent for this many of its periods has stepped down
MIN_REPEATS = 3


def find_lapse_ns(timeline: Timeline, under_test: UnderTest) -> int | None:
    """How long a claim to lead lasts: NEVER_NS if boards say when they step down; None if nothing tells that."""
    if under_test.follows or (under_test.leads and under_test.leads.expression):
        return NEVER_NS
    boots = [uptime.boot for uptimes in timeline.uptimes.values() for uptime in uptimes]
    gaps_ns = [
        after.received_ns - before.received_ns for boot in boots for before, after in pairwise(boot.of(ROLE_KINDS))
    ]
    return int(MISSED_REPEATS * median(gaps_ns)) if len(gaps_ns) >= MIN_REPEATS else None


def find_terms(timeline: Timeline, under_test: UnderTest) -> list[Term]:
    """In the order in which they began."""
    if under_test.leads is None:
        return []
    lapse_ns, terms = find_lapse_ns(timeline, under_test) or NEVER_NS, list[Term]()
    for board in under_test.leads.boards or timeline.uptimes:
        for uptime in timeline.uptimes[board]:
            own: list[Term] = []
            for event in uptime.boot.of(ROLE_KINDS):
                at_ns = event.received_ns
                is_leading = bool(own) and own[-1].stepped_down_ns > at_ns
                until_ns = min(NEVER_NS, at_ns + lapse_ns) if event.fields["leads"] else at_ns
                if is_leading:
                    own[-1] = own[-1]._replace(stepped_down_ns=until_ns)
                elif event.fields["leads"]:
                    own.append(Term(at_ns, board, until_ns, uptime.until_ns))
            terms += own
    return sorted(terms)
