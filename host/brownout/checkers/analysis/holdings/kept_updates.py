"""Follows which acknowledged updates of a user's protocol its boards still hold, across their restarts.

`node.holds` says neither which request has caused an update, nor what a board has dropped. Both are inferred here, and
always in the boards' favour. It takes a run piece by piece. Gives no verdicts.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from ....history.held_versions import HELD_KIND, read_held_version, read_kind
from ....history.types import BoardEvent, Operation, Outcome
from ..stats.interval_index import IntervalIndex
from ..timeline.board_lives import CLOCK_SLACK_NS, NEVER_NS
from ..timeline.run_index import RunIndex
from .reported_holdings import NO_VERSION, Version

FOLLOWED_KINDS = frozenset(("boot", HELD_KIND, "digest"))
SIMULATED_SLACK_NS = 1_000_000  # a board's clock counts milliseconds


class AcknowledgedUpdate(NamedTuple):
    """An update, with the event that first reported it, and a request that was open then and has succeeded."""

    key: str
    version: Version
    event: BoardEvent
    request: Operation


@dataclass
class BoardHoldings:
    """What one board holds, as far as its events show.

    reported: in its current boot. carried: what it held before that, and may have kept without saying so.
    is_intact: its digest shows that this boot began with the state in which the last one ended.
    """

    boot_event: BoardEvent | None = None
    reported: dict[str, Version] = field(default_factory=dict)
    carried: dict[str, Version] = field(default_factory=dict)
    is_intact: bool = False
    blank_digest: str | None = None  # of its first boot, before any update
    last_digest: str | None = None
    is_digest_due: bool = True  # it has not reported one in this boot
    has_had_update: bool = False

    def list_versions(self, repeated_kinds: set[str]) -> dict[str, Version]:
        """repeated_kinds: the kinds of data that the protocol reports at a boot. Of those, a board lacks the rest."""
        if self.is_intact:
            newer = {key: version for key, version in self.carried.items() if version > self.reported.get(key, version)}
            return self.carried | self.reported | newer
        unrepeated = {key: version for key, version in self.carried.items() if read_kind(key) not in repeated_kinds}
        return unrepeated | self.reported

    def note_boot(self, event: BoardEvent, repeated_kinds: set[str]) -> None:
        self.carried = self.list_versions(repeated_kinds)
        self.reported = {}
        self.boot_event, self.is_intact, self.is_digest_due = event, False, True

    def note_update(self, event: BoardEvent) -> None:
        key = event.fields["key"]
        self.reported[key] = max(read_held_version(event), self.reported.get(key, NO_VERSION))
        self.has_had_update |= event.now_ms > 0

    def note_digest(self, digest: str) -> None:
        if self.last_digest is None and not self.has_had_update:
            self.blank_digest = digest
        elif self.is_digest_due and digest == self.last_digest:
            self.is_intact = True
        elif self.is_digest_due and digest == self.blank_digest:
            self.carried = {}
        self.last_digest, self.is_digest_due = digest, False


@dataclass
class KeptUpdates:
    """The state that one piece of a run passes on to the next."""

    boards: dict[str, BoardHoldings] = field(default_factory=dict)
    repeated_kinds: set[str] = field(default_factory=set)
    newest: dict[str, Version] = field(default_factory=dict)  # by key: the newest version that any board has reported
    acknowledged: dict[str, AcknowledgedUpdate] = field(default_factory=dict)  # the same for acknowledged ones
    # By key: by how many its updates during a request outnumber those without one, such as a timer makes.
    request_surplus: Counter[str] = field(default_factory=Counter)
    restart_count: int = 0

    def add_piece(self, run: RunIndex) -> None:
        boots = [boot for board_boots in run.boots.values() for boot in board_boots]
        for boot in boots:
            for event in run.piece.select(boot.of(FOLLOWED_KINDS)):
                self._follow_board(event, has_one_digest=len(run.manifest.digest_changes) == 1)

        requests = IntervalIndex(run.history.operations, lambda one: (one.invoked_ns, one.ended_ns or NEVER_NS))
        slack_ns = SIMULATED_SLACK_NS if run.manifest.rung == "sim" else CLOCK_SLACK_NS
        for event in sorted(run.piece.select(run.by_kind.get(HELD_KIND, ())), key=run.times.happened_ns):
            key, version = event.fields["key"], read_held_version(event)
            if version <= self.newest.get(key, NO_VERSION):
                continue
            self.newest[key] = version
            if event.now_ms:  # otherwise the board has had it since its boot
                at_ns = run.times.happened_ns(event)
                open_requests = list(requests.iter_overlapping(at_ns - slack_ns, at_ns + slack_ns))
                self._note_new_update(event, _select_causes(open_requests, event, at_ns - slack_ns))

    def _follow_board(self, event: BoardEvent, *, has_one_digest: bool) -> None:
        board = self.boards.setdefault(event.board, BoardHoldings())
        if event.kind == "boot":
            self.restart_count += board.boot_event is not None
            board.note_boot(event, self.repeated_kinds)
        elif event.kind == HELD_KIND:
            board.note_update(event)
            if not event.now_ms:
                self.repeated_kinds.add(read_kind(event.fields["key"]))
        elif has_one_digest and event.fields["digest"] and event.fields["protocol"] not in ("gossip", "mirror"):
            board.note_digest(event.fields["digest"])

    def _note_new_update(self, event: BoardEvent, causes: Sequence[Operation]) -> None:
        """It counts as acknowledged only if that holds for every request that may have caused it."""
        key = event.fields["key"]
        self.request_surplus[key] += 1 if causes else -1
        if causes and all(request.outcome is Outcome.OK and len(request.tried) <= 1 for request in causes):
            self.acknowledged[key] = AcknowledgedUpdate(key, read_held_version(event), event, causes[-1])

    def list_acknowledged(self) -> list[AcknowledgedUpdate]:
        return [update for key, update in self.acknowledged.items() if self.request_surplus[key] > 0]

    def list_lost(self, repeated_kinds: set[str]) -> list[AcknowledgedUpdate]:
        """Those that no board holds now, in that version or a later one, if it reports these kinds at each boot."""
        held_versions = [board.list_versions(repeated_kinds) for board in self.boards.values()]
        return [
            update
            for update in self.list_acknowledged()
            if all(versions.get(update.key, NO_VERSION) < update.version for versions in held_versions)
        ]


def _select_causes(open_requests: Sequence[Operation], event: BoardEvent, at_ns: int) -> list[Operation]:
    """The requests that may have caused an update: those to its board, or else those that another has passed on."""
    booted_ns = at_ns - event.now_ms * 1_000_000
    requests = [request for request in open_requests if request.invoked_ns >= booted_ns or len(request.tried) > 1]
    own_requests = [request for request in requests if event.board in (request.board, *request.tried)]
    return own_requests or requests
