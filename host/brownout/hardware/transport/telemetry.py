"""Collects the boards' events from all channels into one record during a run.

Serial ports pass their event frames to `ingest`; MQTT events are collected here directly. Thread-safe. Subscribers get
every new event once, in batches, in the thread that received it. Must not judge.
"""

from __future__ import annotations

import os
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Collection, Sequence
from itertools import islice
from typing import Any

from ...history.events import MQTT, SERIAL, EventArrivalTracker
from ...history.types import BoardEvent, Gap
from .events import DecodedEvent, EventError, decode_events
from .host_lag import MAX_LAG_S, HostLagMonitor
from .mqtt import BATCH_DELAY_MS, MqttConnection, MultiBrokerConnection, connect_to_brokers

MAX_STORED_MALFORMED = 100  # kept with their text; beyond that they are only counted
MAX_QUOTED_MALFORMED = 5  # how many of them a run's manifest quotes
MAX_BOARD_NAME_LENGTH = 32
MAX_BATCH_BYTES = 16 * 1024  # a board sends about 1,000 at a time
MAX_EVENTS_IN_MEMORY = 50_000  # events kept in memory for `wait_for_event` and `events`; the run's folder has them all

EventCallback = Callable[[list[BoardEvent]], None]


class Telemetry:
    """The telemetry of one run.

    clock: returns nanoseconds since the run began.
    lag_bound_s: the host counts as too slow if it receives events later than this.
    boards: the boards whose events are accepted, or None for all.
    decode: a replacement for decode_events.
    """

    def __init__(
        self,
        topic_prefix: str,
        clock: Callable[[], int] = time.monotonic_ns,
        *,
        lag_bound_s: float = MAX_LAG_S,
        boards: Collection[str] | None = None,
        decode: Callable[[bytes], list[DecodedEvent]] = decode_events,
    ) -> None:
        self.topic_prefix = topic_prefix
        self._boards = None if boards is None else frozenset(boards)
        self.spares: frozenset[str] = frozenset()  # boards of the rig outside this run; their events are ignored
        self.lag: HostLagMonitor | None = None  # set by `connect`
        self.presence: dict[str, bool] = {}
        self.pair_counts: Counter[tuple[str, str]] = Counter()  # what the tap saw: (from, to) -> messages
        self.malformed: list[tuple[str, str, str]] = []  # (board, channel, what was wrong)
        self.malformed_count = 0
        self._unrestarted_boards: set[str] = set()
        self._ignored_boots: dict[str, set[int]] = {}  # by board
        self._clock = clock
        self._decode = decode
        self._lag_bound_s = lag_bound_s
        self._tracker = EventArrivalTracker()
        self._recent_events: deque[BoardEvent] = deque(maxlen=MAX_EVENTS_IN_MEMORY)
        self._event_count = 0
        self._lock = threading.RLock()
        self._changed = threading.Condition(self._lock)  # hot paths take `_lock` directly
        self._delivery_lock = threading.RLock()  # one batch at a time to the subscribers, in order of arrival
        self._subscribers: list[EventCallback] = []
        self._connection: MqttConnection | MultiBrokerConnection | None = None

    # Collecting.

    def connect(
        self,
        host: str,
        port: int,
        *,
        tap: bool = False,
        client: str = "telemetry",
        others: Sequence[tuple[str, int]] = (),
    ) -> None:
        """Starts collecting what boards send by MQTT. Raises RigError if no broker answers.

        tap: also count the messages between boards.
        others: further brokers that boards may use.
        """
        topics = [(f"{self.topic_prefix}/ev/+", 1), (f"{self.topic_prefix}/up/+", 1)]
        if tap:
            topics.append((f"{self.topic_prefix}/g/#", 0))
        probe_topic = f"{self.topic_prefix}/host/{client}-{os.getpid()}"
        topics.append((probe_topic, 1))
        connection = self._connection = connect_to_brokers(
            client, [(host, port), *others], topics, self._on_message, batch_delay_ms=BATCH_DELAY_MS
        )
        self.lag = HostLagMonitor(lambda data: connection.publish(probe_topic, data), self._clock, self._lag_bound_s)
        if isinstance(connection, MultiBrokerConnection):
            self.lag.are_all_brokers_connected = connection.are_all_ready
        self.lag.start()

    @property
    def is_connected(self) -> bool:
        return self._connection is not None and self._connection.is_ready

    def close(self) -> None:
        if self.lag is not None:
            self.lag.close()
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _on_message(self, topic: str, payload: bytes) -> None:
        levels = topic[len(self.topic_prefix) + 1 :].split("/")
        if levels[0] == "g" and len(levels) == 3 and self._is_known_board(levels[1]):
            self.pair_counts[levels[1], levels[2]] += 1
        elif levels[0] == "ev":
            self.ingest(levels[1], payload, MQTT)
        elif levels[0] == "host" and self.lag is not None:
            self.lag.on_probe_returned(payload)
        elif levels[0] == "up" and self._is_known_board(levels[1]):
            with self._changed:
                self.presence[levels[1]] = payload == b"1"
                self._changed.notify_all()

    def ingest(
        self, board: str, data: bytes, channel: str = SERIAL, *, previous: int | None = None
    ) -> list[BoardEvent]:
        """Records concatenated events; returns the new ones. previous: from the serial frame; see EventArrivalTracker.

        Anything that is not a valid event from a board of this run is counted as malformed, and otherwise ignored.
        """
        now_ns = self._clock()
        if self.lag is not None:
            self.lag.count_message()
        if board in self.spares:
            return []
        if (reason := self._rejection_reason(board, data)) is not None:
            self._record_malformed(board, channel, reason)
            return []
        invalid_ids: Sequence[tuple[int, int]] = ()
        try:
            decoded = self._decode(data)
        except EventError as error:
            decoded, invalid_ids = error.events, error.invalid_ids
            self._record_malformed(board, channel, str(error), error.count)
        with self._delivery_lock:
            with self._lock:
                if board in self._ignored_boots:
                    decoded = self._drop_ignored_boots(board, decoded)
                rejected_before = self._tracker.dropped_count
                new_events = self._tracker.add_events(board, decoded, channel, now_ns, previous, invalid_ids)
                if self._tracker.dropped_count > rejected_before:
                    count = self._tracker.dropped_count - rejected_before
                    self._record_malformed(board, channel, "more boots than a run can have", count)
                if new_events:
                    self._recent_events.extend(new_events)
                    self._event_count += len(new_events)
                    self._changed.notify_all()
                subscribers = list(self._subscribers)
            if new_events:
                for callback in subscribers:
                    callback(new_events)
        return new_events

    def acknowledged_position(self, board: str) -> tuple[int, int] | None:
        """Returns (boot, number) up to which all events sent over this board's cable have arrived; None if none has."""
        with self._lock:
            return self._tracker.serial_acknowledgement(board)

    def _is_known_board(self, board: str) -> bool:
        return self._boards is None or board in self._boards

    def _rejection_reason(self, board: str, data: bytes) -> str | None:
        """Returns why a whole message is rejected, or None if it may hold events."""
        if not self._is_known_board(board):
            return "no board of this run"
        if not data:
            return "an empty message"
        return f"{len(data)} bytes, more than a board sends at once" if len(data) > MAX_BATCH_BYTES else None

    def _record_malformed(self, board: str, channel: str, text: str, count: int = 1) -> None:
        with self._changed:
            self.malformed_count += count
            if len(self.malformed) < MAX_STORED_MALFORMED:
                self.malformed.append((board[:MAX_BOARD_NAME_LENGTH], channel, text))

    def malformed_summary(self) -> dict[str, Any]:
        """Returns a summary of malformed input for the manifest; empty if there was none."""
        with self._changed:
            if not self.malformed_count:
                return {}
            descriptions = dict.fromkeys(f"{board!r} by {channel}: {text}" for board, channel, text in self.malformed)
            return {"malformed": {"count": self.malformed_count, "first": list(descriptions)[:MAX_QUOTED_MALFORMED]}}

    def repeated_boots_summary(self) -> dict[str, Any]:
        """Returns, for the manifest, the boards that have started twice with one boot number; empty if none has."""
        with self._changed:
            repeats = self._tracker.repeated_boots.items()
            entries = [{"board": board, "boot": boot, "at_ns": at_ns} for board, (boot, at_ns) in repeats]
        return {"repeated_boots": entries} if entries else {}

    # After a break.

    def ignore_running_boots(self, boards: Collection[str]) -> None:
        """Drops the events of all boots that are heard before `accept_next_boots`, since their starts were missed."""
        self._unrestarted_boards = set(boards)
        self._ignored_boots = {board: set() for board in boards}

    def wait_for_running_boots(self, timeout_s: float) -> None:
        with self._changed:
            self._changed.wait_for(lambda: all(self._ignored_boots.values()), timeout_s)

    def accept_next_boots(self, boards: Collection[str]) -> None:
        with self._changed:
            self._unrestarted_boards.difference_update(boards)

    def _drop_ignored_boots(self, board: str, events: list[DecodedEvent]) -> list[DecodedEvent]:
        if board in self._unrestarted_boards:
            self._ignored_boots[board].update(event[0] for event in events)
            self._changed.notify_all()
        return [event for event in events if event[0] not in self._ignored_boots[board]]

    # Watching.

    def subscribe(self, callback: EventCallback, *, with_earlier: bool = False) -> Callable[[], None]:
        """Passes every new batch to `callback` from now on. Returns a function that unsubscribes.

        with_earlier: it first gets the events that are still in memory, in the order of their arrival.
        """
        with self._delivery_lock, self._changed:
            if with_earlier:
                callback(list(self._recent_events))
            self._subscribers.append(callback)

        def unsubscribe() -> None:
            with self._delivery_lock, self._changed:
                if callback in self._subscribers:
                    self._subscribers.remove(callback)

        return unsubscribe

    def wait_for_event(
        self, predicate: Callable[[BoardEvent], bool], timeout_s: float, *, since: int = 0
    ) -> BoardEvent | None:
        """Returns the first matching event that arrived at or after position `since`, or None on timeout."""
        deadline_s = time.monotonic() + timeout_s
        position = since
        while True:
            with self._changed:
                while position >= self._event_count:
                    remaining_s = deadline_s - time.monotonic()
                    if remaining_s <= 0 or not self._changed.wait(remaining_s):
                        return None
                retained_count = len(self._recent_events)
                batch = list(islice(self._recent_events, max(0, retained_count - (self._event_count - position)), None))
                position = self._event_count
            for event in batch:
                if predicate(event):
                    return event

    # The record.

    def events(self) -> list[BoardEvent]:
        """Returns the newest events, up to MAX_EVENTS_IN_MEMORY, sorted by board, boot and event number."""
        with self._changed:
            return self._tracker.sort_events(self._recent_events)

    def is_complete(self) -> bool:
        """True if no event is missing that a board could still resend."""
        with self._changed:
            return self._tracker.is_complete()

    def gaps(self) -> list[Gap]:
        """Returns the events known to be missing. Call it at the end of a run, after all channels are drained."""
        with self._changed:
            return self._tracker.find_gaps()

    def boots(self, board: str) -> list[int]:
        """Returns the board's known boots, in order."""
        with self._changed:
            return self._tracker.ordered_boots(board)
