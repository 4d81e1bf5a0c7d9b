"""Builds the timeline of what each board held in the protocol `mirror`, from the boards' version vectors.

An update is a number in one writer's line, and a board has it once its vector has reached that number. A `remove` has
no number, and so is no update here. Gives no verdicts.
"""

from __future__ import annotations

from collections import defaultdict

from ....history.held_versions import MIRROR_KINDS, MIRROR_VECTOR_KIND, MIRROR_WRITE_KINDS
from ..timeline.board_lives import NEVER_NS
from ..timeline.run_index import RunIndex
from ..timeline.timeline import Timeline
from .holdings import Holdings, Update, find_event_gaps_ns, iter_unheard_periods

WIPE = -1  # in place of a line


def build_mirror_holdings(run: RunIndex, timeline: Timeline) -> Holdings | None:
    """None if nothing was written, or the firmware is of a release that did not report its vectors."""
    if not run.by_kind.get(MIRROR_VECTOR_KIND) or not any(map(run.by_kind.get, MIRROR_WRITE_KINDS)):
        return None
    happened_ns = run.times.happened_ns
    changes = [
        (happened_ns(event), event.board, event.fields["line"], event.fields["number"], kind in MIRROR_WRITE_KINDS)
        for kind in MIRROR_KINDS
        for event in run.by_kind.get(kind, ())
        if event.fields["number"]
    ]
    wiped_boots = (boot for boots in run.boots.values() for boot in boots if boot.lost_journal)
    changes += [(happened_ns(boot.events[0]), boot.board, WIPE, 0, False) for boot in wiped_boots]
    boards = run.history.board_names().values()
    holdings = Holdings(boards)
    holdings.states = [(-NEVER_NS, board, frozenset()) for board in boards]
    vectors: dict[str, dict[int, int]] = defaultdict(dict)
    highest: dict[int, int] = {}  # line -> the highest number that any board has had
    for at_ns, board, line, number, is_write in sorted(changes):
        if line == WIPE:
            holdings.record_loss(at_ns, board)
            vectors[board] = {}
        elif number > vectors[board].get(line, 0):
            holdings.record_version(at_ns, board, str(line), number)
            vectors[board][line], highest[line] = number, max(number, highest.get(line, 0))
        if is_write:
            holdings.updates.append(Update(at_ns, str(line), number))
        holdings.states.append((at_ns, board, frozenset(vectors[board].items())))
    holdings.unreported_count = sum(highest.values()) - len(holdings.updates)
    holdings.blind_periods_ns = [(from_ns, until_ns) for _, from_ns, until_ns in find_event_gaps_ns(run)]
    holdings.blind_periods_ns += iter_unheard_periods(run, timeline)
    return holdings
