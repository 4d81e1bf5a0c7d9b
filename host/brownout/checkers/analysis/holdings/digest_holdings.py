"""Builds the timeline of a user's own protocol or program from its digest, which boards report whenever it changes.

A digest says only whether two states are equal. An update is a new digest that appears on a board while a client is
waiting for that board. A state includes all updates of the board's earlier states, and of every equal state on another
board. So a board is known to have an update once its digest is one that a board with the update has had. If boards
merge into states that are never equal, the figures are therefore upper bounds. Once a board goes back to an
earlier state, equal digests no longer mean equal updates, and the figures are uncertain. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict

from ....history.types import BoardEvent, Outcome
from ..timeline.board_lives import NEVER_NS
from ..timeline.run_index import RunIndex
from ..timeline.timeline import Timeline
from .holdings import Holdings, Update, find_event_gaps_ns, iter_unheard_periods

REQUEST_SLACK_NS = 10_000_000  # for the error of a board's clock


def build_digest_holdings(run: RunIndex, timeline: Timeline, protocol: str) -> Holdings | None:
    """None if no board reported a digest."""
    happened_ns = run.times.happened_ns
    events = [event for event in run.by_kind.get("digest", ()) if event.fields["protocol"] == protocol]
    if not any(event.fields["digest"] for event in events):
        return None
    events.sort(key=happened_ns)
    holdings, written_digests = Holdings(), _find_written_digests(run, events)
    holdings.is_inferred = True
    boards = run.history.board_names().values()
    holdings.states = [(-NEVER_NS, board, None) for board in boards]
    holdings.blind_periods_ns = [(from_ns, until_ns) for _, from_ns, until_ns in find_event_gaps_ns(run)]
    holdings.blind_periods_ns += iter_unheard_periods(run, timeline)
    last_events: dict[str, BoardEvent] = {}
    holders_by_digest: dict[str | None, dict[str, None]] = defaultdict(dict)
    updated_digests: set[str | None] = set()
    held_in_boot: dict[tuple[str, str | None], int] = {}  # (board, digest) -> the last boot in which it had that
    # writer -> how many of its updates a digest includes, or a board has
    counts_by_digest: dict[str | None, dict[str, int]] = defaultdict(dict)
    counts_by_board: dict[str, dict[str, int]] = defaultdict(dict)
    # A board that forgets goes back to its first state, which a later piece of a long run would not know.
    first_digests = {event.board: event.fields["digest"] for event in reversed(events)}
    first_digests = run.piece.add_up(f"first digests of {protocol}", first_digests, lambda earlier, own: own | earlier)
    counts_by_digest.update({digest: {} for digest in first_digests.values()})
    for event in events:
        at_ns, board, digest = happened_ns(event), event.board, event.fields["digest"]
        previous, last_events[board] = last_events.get(board), event
        if previous is not None and previous.fields["digest"] == digest:
            continue
        holdings.states.append((at_ns, board, digest))
        is_restart = previous is not None and previous.boot != event.boot
        if is_restart and digest in counts_by_digest:  # it may be back at an earlier state
            boot = next(boot for boot in run.boots[board] if boot.number == event.boot)
            holdings.record_loss(happened_ns(boot.events[0]), board)
            counts_by_board[board] = {}
        counts = counts_by_digest[digest]
        earlier_counts = dict(counts)
        goes_back = held_in_boot.get((board, digest)) == event.boot or (
            (digest in updated_digests or (board, digest) in held_in_boot) and _is_older(counts, counts_by_board[board])
        )
        held_in_boot[board, digest] = event.boot
        if goes_back and not holdings.unreported_count:
            holdings.unreported_count = 1  # at least
            holdings.untraced_periods_ns.append((at_ns, NEVER_NS))
        for writer, count in counts_by_board[board].items():
            if count > counts.get(writer, 0):
                counts[writer] = count
        if digest not in updated_digests and digest in written_digests:
            updated_digests.add(digest)
            counts[board] = len(holdings.updates) + 1
            holdings.updates.append(Update(at_ns, board, counts[board]))
        if previous is not None:
            del holders_by_digest[previous.fields["digest"]][board]
        holders = holders_by_digest[digest]
        holders[board] = None
        for holder in holders if counts != earlier_counts else (board,):
            if (held_counts := counts_by_board[holder]) != counts:
                counts_by_board[holder] = dict(counts)
                for writer, count in counts.items():
                    if held_counts.get(writer) != count:
                        holdings.record_version(at_ns, holder, writer, count)
    return holdings


def _find_written_digests(run: RunIndex, events: list[BoardEvent]) -> set[str | None]:
    """The digests that a client's request brought about, even if another board, such as a leader, had them first."""
    requests = _Requests(run)
    written_digests: set[str | None] = set()
    first_seen_ns: dict[str | None, int] = {}
    last_digests: dict[str, str | None] = {}
    for event in events:
        at_ns, board, digest = run.times.happened_ns(event), event.board, event.fields["digest"]
        is_change = (board, digest) not in last_digests.items()
        last_digests[board] = digest
        appeared_ns = first_seen_ns.setdefault(digest, at_ns)
        if is_change and digest not in written_digests and requests.claim(board, appeared_ns, at_ns):
            written_digests.add(digest)
    return written_digests


def _is_older(counts: dict[str, int], other_counts: dict[str, int]) -> bool:
    """Whether the other state has all updates of this one, and more."""
    return counts != other_counts and all(count <= other_counts.get(writer, 0) for writer, count in counts.items())


class _Requests:
    """The operations that succeeded, by the board that answered."""

    def __init__(self, run: RunIndex) -> None:
        self._spans_ns: dict[str, list[tuple[int, int]]] = defaultdict(list)  # (finished, invoked), sorted
        for operation in run.history.operations:
            if operation.outcome is Outcome.OK and operation.finished_ns is not None:
                board = operation.answered or operation.board
                self._spans_ns[board].append((operation.finished_ns, operation.invoked_ns))
        for spans_ns in self._spans_ns.values():
            spans_ns.sort()

    def claim(self, board: str, appeared_ns: int, at_ns: int) -> bool:
        """Whether the board's next answer after `at_ns` is to a request from before the digest appeared. Uses it up."""
        spans_ns = self._spans_ns[board]
        index = bisect_right(spans_ns, (at_ns - REQUEST_SLACK_NS, 0))
        if index == len(spans_ns) or spans_ns[index][1] > appeared_ns + REQUEST_SLACK_NS:
            return False
        del spans_ns[index]
        return True
