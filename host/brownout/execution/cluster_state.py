"""Tracks the boards' current state from their telemetry: latest boots, the proposal in flight, decided heights.

Faults use it to wait for triggers ("proposal in flight") and for proof (a new boot). It waits for events and never
polls. Must not judge: the checkers read the history afterwards.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Container, Iterable
from functools import partial

from brownout_node.core import schema

from ..errors import UsageError
from ..history.held_versions import list_odd_boards
from ..history.types import DELIVERY_NS, BoardEvent, Operation
from ..protocols.registry import CHANGE, EVENT_ROLES, HOLDS, LEADER_EVENTS, custom_protocols, filter_protocols
from ..protocols.votes import DECISION, PROPOSAL
from ..util.clock import Clock

PROPOSAL_IN_FLIGHT = "proposal in flight"
# The kinds of event that callers wait for, besides the protocols' own (EVENT_ROLES). Most events of a run are ignored.
TRACKED_EVENT_KINDS = frozenset(
    ("boot", "connected", "file", "described", "degraded", "handed_over", "adversary", "trapped", "member", "digest")
) | {"rejected", "metrics"}
FOREIGN_CLUSTER = "foreign cluster"  # why a board rejects a message of another run; see firmware's core/node.py
READY_TIMEOUT_S = 30.0  # from power-on until every board has reported that it is connected
DIGEST_PERIOD_MS = 1000  # the default; a campaign may override it
PROBE_PERIOD_MS = 500  # the default interval between membership probes
LATE_TICK_MS = 500
MAX_RECENT_WRITES = 64  # how many of each board's latest writes are remembered
TRIGGERS = (PROPOSAL_IN_FLIGHT,)


def probe_periods(board_count: int, is_random_order: bool) -> int:
    """Within how many probe periods a board probes each other one.

    Shuffled laps take two rounds of the others at most. A random order has no bound, but after 21 rounds the chance
    that it has left a board out is below one in a billion.
    """
    return (21 if is_random_order else 2) * max(1, board_count - 1)


class ClusterState:
    """The boards' current state. `on_events` must get every event exactly once. Thread-safe."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._changed = clock.condition()
        self._boot_events: dict[str, BoardEvent] = {}
        self._last_events: dict[tuple[str, str], BoardEvent] = {}  # (kind or category, board) -> the last such event
        self._file_hashes: dict[str, dict[str, str]] = {}
        self._last_proposal: BoardEvent | None = None
        self._lead_event: BoardEvent | None = None  # for protocols that decide no heights
        self._decided_heights: dict[str, int] = {}
        self._digest_events: dict[tuple[str, str], BoardEvent] = {}  # (protocol, board) -> last digest of this boot
        self._change_events: dict[tuple[str, str], BoardEvent] = {}  # (protocol, board) -> last change of this boot
        self._change_heard_ns: dict[str, int] = {}  # board -> when its last change arrived
        self._custom_digests: dict[str, dict[str, str]] = {}  # user's protocol -> board -> last digest of this boot
        self._converging_protocols: set[str] = set()  # protocols that have reported a digest or a change
        self._recent_writes: dict[str, deque[tuple[str, str | None]]] = {}  # board -> (key, value) of its own writes
        # board -> its view of the others: board number -> (sequence of the reporting event, state)
        self._membership_views: dict[str, dict[int, tuple[int, int]]] = {}
        self._newest_events: dict[str, BoardEvent] = {}  # board -> its newest event
        # (board, boot) -> the events in which it rejected a message as one of another run
        self._foreign_rejections: dict[tuple[str, int], list[BoardEvent]] = {}
        self.decided_height = 0

    def on_events(self, events: Iterable[BoardEvent]) -> None:
        with self._changed:
            for event in events:
                self._apply_event(event)
            self._changed.notify_all()

    def _apply_event(self, event: BoardEvent) -> None:
        fields = event.fields
        newest = self._newest_events.get(event.board)
        if newest is None or (event.boot, event.sequence) > (newest.boot, newest.sequence) or event.kind == "boot":
            self._newest_events[event.board] = event
        if event.kind in LEADER_EVENTS:
            self._lead_event = event
        category, protocol = EVENT_ROLES.get(event.kind, ("", ""))
        if not category and event.kind not in TRACKED_EVENT_KINDS:
            return
        self._last_events[category or event.kind, event.board] = event
        if event.kind == "boot":
            self._boot_events[event.board] = event
            self._file_hashes.pop(event.board, None)
            self._membership_views[event.board] = {}
            for board_digests in self._custom_digests.values():
                board_digests.pop(event.board, None)
            for latest_events in (self._digest_events, self._change_events):
                for name in self._converging_protocols:
                    if (name, event.board) in latest_events and latest_events[name, event.board].boot != event.boot:
                        del latest_events[name, event.board]
        elif event.kind == "file":
            self._file_hashes.setdefault(event.board, {})[fields["name"]] = fields["hash"]
        elif event.kind == "rejected":
            if fields["reason"] == FOREIGN_CLUSTER:
                self._foreign_rejections.setdefault((event.board, event.boot), []).append(event)
        elif category == PROPOSAL:
            self._last_proposal = event
        elif category == DECISION:
            self._decided_heights[event.board] = max(self._decided_heights.get(event.board, 0), fields["height"])
            self.decided_height = max(self.decided_height, fields["height"])
        elif event.kind == "member":
            self._record_member_event(event)
        elif event.kind == "digest" and filter_protocols(lambda row: row.changes, (fields["protocol"],)):
            self._record_event_if_newer(self._digest_events, fields["protocol"], event)
        elif event.kind == "digest" and fields["digest"] and custom_protocols((fields["protocol"],)):
            self._custom_digests.setdefault(fields["protocol"], {})[event.board] = fields["digest"]
        elif category == CHANGE:
            self._record_event_if_newer(self._change_events, protocol, event)
            self._change_heard_ns[event.board] = self._clock.now_ns()
            if event.kind == "written":
                writes = self._recent_writes.setdefault(event.board, deque(maxlen=MAX_RECENT_WRITES))
                writes.append((fields["key"], fields["value"]))

    def _record_member_event(self, event: BoardEvent) -> None:
        """Records a membership event, unless it arrived late: after a newer one, or from an earlier boot."""
        boot = self._boot_events.get(event.board)
        if boot is not None and boot.boot != event.boot:
            return
        members = self._membership_views.setdefault(event.board, {})
        sequence, _state = members.get(event.fields["board"], (0, 0))
        if event.sequence > sequence:
            members[event.fields["board"]] = event.sequence, event.fields["state"]

    def _record_event_if_newer(
        self, latest_events: dict[tuple[str, str], BoardEvent], protocol: str, event: BoardEvent
    ) -> None:
        """Records an event, unless a newer one has already arrived over another channel."""
        last_event = latest_events.get((protocol, event.board))
        if last_event is None or last_event.boot != event.boot or last_event.sequence < event.sequence:
            latest_events[protocol, event.board] = event
        self._converging_protocols.add(protocol)

    @property
    def has_digests(self) -> bool:
        """Whether a shipped protocol that converges by itself has reported its state."""
        return bool(self._converging_protocols)

    def custom_digests(self) -> dict[str, dict[str, str]]:
        """For users' own protocols: protocol -> board -> the last digest that it reported."""
        with self._changed:
            return {protocol: dict(board_digests) for protocol, board_digests in self._custom_digests.items()}

    def wait_until(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        """Waits until `condition` holds, checking it after each batch of events."""
        with self._changed:
            return self._changed.wait_for(condition, timeout_s)

    def _wait_for_event(
        self, get_latest: Callable[[], BoardEvent | None], predicate: Callable[[BoardEvent], bool], timeout_s: float
    ) -> BoardEvent | None:
        """Waits until `get_latest` returns an event that satisfies `predicate`, and returns it; None on a timeout."""

        def matching_event() -> BoardEvent | None:
            event = get_latest()
            return event if event is not None and predicate(event) else None

        with self._changed:
            self._changed.wait_for(lambda: matching_event() is not None, timeout_s)
            return matching_event()

    def _last_event_in_boot(self, kind: str, board: str) -> BoardEvent | None:
        """Returns the board's last event of this kind (or category in EVENT_ROLES), unless it has restarted since."""
        event, boot = self._last_events.get((kind, board)), self._boot_events.get(board)
        return event if event is not None and boot is not None and event.boot == boot.boot else None

    def find_most_journal_bytes(self) -> int:
        """The size of the fullest journal, as the boards have last reported it."""
        with self._changed:
            events = (self._last_event_in_boot("metrics", board) for board in self._boot_events)
            return max((event.fields.get("journal_bytes", 0) for event in events if event is not None), default=0)

    def has_any_restarted(self) -> bool:
        with self._changed:
            return any(event.boot > 1 for event in self._boot_events.values())

    def last_boot_event(self, board: str) -> BoardEvent | None:
        return self._boot_events.get(board)

    def last_heard_ns(self, board: str) -> int:
        """When the board's newest event arrived; 0 if none has."""
        event = self._newest_events.get(board)
        return 0 if event is None else event.received_ns

    def find_foreign_board(self, since_ns: int) -> tuple[str, int] | None:
        """Returns (a board that has booted since then and takes this run for another, when that boot was reported).

        One rejected message may be a stray one of an earlier run, so it takes several. One must be from this host, or
        they must come from most boards, since the others reject the foreign board's messages too. A board reports only
        its first rejections, and in a quiet heal none of those is from the host.
        """
        with self._changed:
            for (board, number), rejections in self._foreign_rejections.items():
                boot = self._boot_events.get(board)
                sources = {event.fields["source"] for event in rejections}
                is_from_most = len(sources) > max(1, (len(self._boot_events) - 1) // 2)
                is_foreign = len(rejections) > 1 and (schema.HOST in sources or is_from_most)
                if is_foreign and boot is not None and boot.boot == number and boot.received_ns > since_ns:
                    return board, min(boot.received_ns, rejections[0].received_ns)
        return None

    def list_unconnected(self, boards: Iterable[str]) -> list[str]:
        """Those of these boards that have not reported a connection in their current boot."""
        with self._changed:
            return [board for board in boards if self._last_event_in_boot("connected", board) is None]

    def boot_numbers(self, boards: Iterable[str]) -> dict[str, int]:
        with self._changed:
            return {board: self._boot_events[board].boot for board in boards if board in self._boot_events}

    def wait_for_boot(self, board: str, after: int | None, within_s: float) -> BoardEvent | None:
        """Waits for a boot other than `after`, and returns its boot event."""
        return self._wait_for_event(lambda: self._boot_events.get(board), lambda boot: boot.boot != after, within_s)

    def sample_clock_offset(self, board: str, after_ns: int, timeout_s: float) -> tuple[int, float] | None:
        """Returns (boot, how far the board's clock is ahead of the host's), from its newest event after `after_ns`.

        The event's time in transit makes the board's clock appear that much behind.
        """
        event = self._wait_for_event(
            lambda: self._newest_events.get(board), lambda newest: newest.received_ns > after_ns, timeout_s
        )
        return None if event is None else (event.boot, event.now_ms - event.received_ns / 1e6)

    def degraded_boot_number(self, board: str) -> int:
        """The boot in which a board that has degraded last did so."""
        return self._last_events["degraded", board].boot

    def degraded_reason(self, board: str, after_ns: int) -> str | None:
        """Returns the reason if the board reported after `after_ns` that it has stopped taking part."""
        event = self._last_events.get(("degraded", board))
        return event.fields["reason"] if event is not None and event.received_ns > after_ns else None

    def wait_for_behaviour(self, board: str, behaviour: int, within_s: float) -> bool:
        """Waits for the board to confirm this behaviour in its current boot. Returns False on a timeout."""
        get_latest = partial(self._last_event_in_boot, "adversary", board)
        return (
            self._wait_for_event(get_latest, lambda event: event.fields["behaviour"] == behaviour, within_s) is not None
        )

    def wait_for_trap(self, board: str, after_ns: int, within_s: float) -> BoardEvent | None:
        """Waits for an event after `after_ns` in which the board reports that a trap has ended its current boot."""
        get_latest = partial(self._last_event_in_boot, "trapped", board)
        return self._wait_for_event(get_latest, lambda event: event.received_ns >= after_ns, within_s)

    def wait_for_hand_over(self, board: str, after_ns: int, within_s: float) -> BoardEvent | None:
        """Waits for an event after `after_ns` in which the board reports the turns that it has handed over."""
        get_latest = partial(self._last_events.get, ("handed_over", board))
        return self._wait_for_event(get_latest, lambda event: event.received_ns >= after_ns, within_s)

    def wait_for_connections(self, boards: Iterable[str], within_s: float) -> list[str]:
        """Waits for the boards to report a connection in their current boot. Returns those that did not."""
        names = list(boards)
        awaited = list(names)

        def are_connected() -> bool:  # runs after each event, so it must not look at each of many boards
            while awaited and self._last_event_in_boot("connected", awaited[-1]) is not None:
                awaited.pop()
            return not awaited and not self.list_unconnected(names)

        self.wait_until(are_connected, within_s)
        return self.list_unconnected(names)

    def wait_for_description(self, board: str, request: int, within_s: float) -> dict[str, str] | None:
        """Waits for the board's answer to DESCRIBE `request`, and returns its firmware files with their hashes."""
        get_latest = partial(self._last_events.get, ("described", board))
        if self._wait_for_event(get_latest, lambda event: event.fields["request"] == request, within_s) is None:
            return None
        with self._changed:
            return dict(self._file_hashes.get(board, {}))

    def proposer(self) -> str | None:
        """Returns the board that proposed last, or else the leader."""
        event = self.last_lead_event()
        return None if event is None else event.board

    def last_lead_event(self) -> BoardEvent | None:
        return self._last_proposal or self._lead_event

    def wait_for_trigger(self, trigger: str, timeout_s: float) -> BoardEvent | None:
        """Waits for the event that makes `trigger` true. Returns None on a timeout."""
        if trigger != PROPOSAL_IN_FLIGHT:
            raise UsageError(
                f"when = {trigger!r} is not a moment that can be waited for; allowed: {', '.join(TRIGGERS)}"
            )
        return self._wait_for_event(
            lambda: self._last_proposal, lambda proposal: proposal.fields["height"] > self.decided_height, timeout_s
        )

    def wait_for_height(self, boards: Iterable[str], height: int, within_s: float) -> list[str]:
        """Waits for the boards to decide `height`. Returns those that did not."""
        self.wait_until(lambda: all(self._decided_heights.get(board, 0) >= height for board in boards), within_s)
        return [board for board in boards if self._decided_heights.get(board, 0) < height]

    def wait_for_equal_digests(
        self,
        boards: Iterable[str],
        timeout_s: float,
        *,
        period_ms: int = DIGEST_PERIOD_MS,
        writes: Iterable[Operation] = (),
        trusts_silence: bool = False,
    ) -> bool:
        """Waits until these boards report equal digests for each protocol that converges by itself.

        A digest that is older than the board's last change does not count.
        period_ms: how often boards report a digest that has changed.
        writes: acknowledged writes to the gossip store, which the boards must have reported first.
        trusts_silence: whether a board that says nothing for long after a change is taken to have the same digest.
        """
        names, expected_writes = tuple(boards), tuple(writes)

        def has_converged() -> bool:
            if not all(self._has_reported_write(write) for write in expected_writes):
                return False
            for protocol in self._converging_protocols:
                digests = {board: self._current_digest(protocol, board, period_ms, trusts_silence) for board in names}
                if not digests or None in digests.values() or list_odd_boards(digests):
                    return False
            return True

        return self.wait_until(has_converged, timeout_s)

    def _has_reported_write(self, write: Operation) -> bool:
        """Whether the board has reported this write, or has restarted since, which may have lost the event."""
        boot = self._boot_events.get(write.board)
        has_rebooted = boot is not None and boot.received_ns > (write.finished_ns or 0)
        return has_rebooted or (write.key, write.value) in self._recent_writes.get(write.board, ())

    def _current_digest(self, protocol: str, board: str, period_ms: int, trusts_silence: bool) -> str | None:
        """Returns the digest of the board's current state, or None if it has not reported one yet.

        A change may leave the digest the same, and then none is reported. So the old one counts again a period later.
        """
        digest, change = self._digest_events.get((protocol, board)), self._change_events.get((protocol, board))
        if digest is None:
            return None
        newest = self._newest_events[board]
        if change is None or (change.boot, change.sequence) < (digest.boot, digest.sequence):
            return str(digest.fields["digest"])
        unchanged_ms: float = newest.now_ms - change.now_ms if newest.boot == change.boot else 0
        if trusts_silence:
            silent_ms = (self._clock.now_ns() - self._change_heard_ns[board]) / 1e6
            unchanged_ms = max(unchanged_ms, silent_ms - DELIVERY_NS // 1_000_000)
        return str(digest.fields["digest"]) if unchanged_ms > period_ms + LATE_TICK_MS else None

    def wait_for_account_reports(self, boards: Iterable[str], timeout_s: float) -> bool:
        """Waits until these boards have reported, in their current boots, which accounts they hold."""
        return self.wait_until(lambda: all(self._last_event_in_boot(HOLDS, board) for board in boards), timeout_s)

    def wait_for_all_alive(self, boards: Iterable[str], within_s: float, lost_numbers: Container[int] = ()) -> bool:
        """Waits until each of these boards sees all others as alive (state 0), apart from those lost for good."""
        views = self._membership_views
        return self.wait_until(
            lambda: (
                not any(
                    state
                    for board in boards
                    for number, (_, state) in views.get(board, {}).items()
                    if number not in lost_numbers
                )
            ),
            within_s,
        )
