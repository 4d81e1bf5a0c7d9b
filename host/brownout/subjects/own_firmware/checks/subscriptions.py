"""Follows which subscriptions a board has at its broker, and which of its earlier ones it lacks.

It reads only what the link proxy saw. The broker keeps subscriptions in a *session*, which belongs to a client
identifier and may outlast a *connection*. A board has those of the sessions to which it is connected. Gives no
verdicts.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from difflib import SequenceMatcher

from ....history.types import BoardEvent, MqttEventKind
from .uptime import NETWORK, POWER, event_time_ns

STARTUP_NS = 120 * 10**9  # from a boot's first login; a later subscription may be due to a command, or a time of day
MAX_ERRAND_S = 10.0  # a connection that a board itself ends this soon may have served only to fetch something
MAX_CONNECTIONS = 16  # that are remembered, since a board may have a new client identifier for each
SHARED_PREFIX = re.compile(r"^\$share/[^/]+/")


def covers(wider: str, narrower: str) -> bool:
    """Whether the first topic filter matches every topic that the second does."""
    wide_levels, levels = (SHARED_PREFIX.sub("", topic_filter).split("/") for topic_filter in (wider, narrower))
    if levels[0].startswith("$") and wide_levels[0] in ("+", "#"):
        return False
    if wide_levels[-1] == "#":
        wide_levels, levels = wide_levels[:-1], levels[: len(wide_levels) - 1]
    return len(wide_levels) == len(levels) and all(
        level != "#" and wide_level in ("+", level) for wide_level, level in zip(wide_levels, levels, strict=True)
    )


def _rate_as_renamed(old: str, new: str, *, has_restarted: bool) -> float:
    """How much the new filter looks like the old one with another name of the device in it; 0 if it cannot be that.

    A boot may choose any name. Without one, only a level with a digit is taken for a name.
    """
    old_levels, new_levels = old.split("/"), new.split("/")
    if len(old_levels) != len(new_levels):
        return 0.0
    changes = [one + other for one, other in zip(old_levels, new_levels, strict=True) if one != other]
    if not (has_restarted or all(re.search(r"\d", change) for change in changes)):
        return 0.0
    return 1 + len(old_levels) - len(changes) + SequenceMatcher(None, old, new).ratio()


@dataclass
class ExpectedSubscription:
    """A subscription that the board has to renew.

    delay_ns: the longest time that the board took from a login to make it.
    is_from_startup: the board has made it soon after a boot. has_restarted: since it last made it.
    """

    delay_ns: int = 0
    is_from_startup: bool = False
    has_restarted: bool = False


@dataclass
class BrokerSession:
    is_kept: bool  # the broker was asked to keep it without a connection, and has not been restarted since
    topic_filters: set[str] = field(default_factory=set)


@dataclass
class BrokerConnection:
    session: BrokerSession
    session_id: int
    login_ns: int
    inherited_filters: set[str]  # those that the session had before, and that the board has not made again
    is_open: bool = True
    has_met_outage: bool = False


class SubscriptionTracker:
    """Feed it one board's events in the order of their arrival. optional_filters: those that it need not renew."""

    def __init__(self, optional_filters: Sequence[str]) -> None:
        self._optional_filters = optional_filters
        self._connections: dict[int, BrokerConnection] = {}  # by their numbers, the oldest first
        self._expected: dict[str, ExpectedSubscription] = {}  # by topic filter
        self._new_filters: set[str] = set()  # those among them that may have replaced another
        self._last_errand: set[str] = set()  # the filters of the last connection, if that was a brief one
        self._first_login_ns: int | None = None  # of this boot

    @property
    def is_connected(self) -> bool:
        return any(connection.is_open for connection in self._connections.values())

    @property
    def expects_any(self) -> bool:
        return bool(self._expected)

    @property
    def usual_delay_ns(self) -> int:
        return max((subscription.delay_ns for subscription in self._expected.values()), default=0)

    def find_missing(self) -> list[str]:
        """The filters that the board had, and for which it now has no equal, wider or renamed one."""
        uncovered = self._list_uncovered()
        renamed = self._find_renamed(uncovered, self._new_filters)
        return [topic_filter for topic_filter in uncovered if topic_filter not in renamed]

    def accept_changes(self) -> None:
        """Call it once nothing is missing. From then on, new names are expected in place of the old ones."""
        self._give_up(self._find_renamed(self._list_uncovered(), self._new_filters))
        self._new_filters.clear()

    def _list_uncovered(self) -> list[str]:
        sessions = (connection.session for connection in self._connections.values() if connection.is_open)
        held = {topic_filter for session in sessions for topic_filter in session.topic_filters}
        wildcards = [one for one in held if "+" in one or "#" in one or SHARED_PREFIX.match(one)]
        return [old for old in self._expected if old not in held and not any(covers(new, old) for new in wildcards)]

    def _find_renamed(self, old_filters: Collection[str], new_filters: Collection[str]) -> set[str]:
        """The old filters that a new one has replaced. Each replaces at most one; the most similar are paired first."""
        ratings = [
            (_rate_as_renamed(old, new, has_restarted=self._expected[old].has_restarted), old, new)
            for old in old_filters
            for new in new_filters
            if new not in old_filters
        ]
        new_by_old: dict[str, str] = {}
        for rating, old, new in sorted(ratings, reverse=True):
            if rating and old not in new_by_old and new not in new_by_old.values():
                new_by_old[old] = new
        return set(new_by_old)

    def feed(self, event: BoardEvent) -> bool:
        """Returns whether the board has logged in, got a connection back, subscribed or unsubscribed."""
        fields = event.fields
        if event.kind == "boot" or (event.kind == POWER and (not fields["there"] or fields["why"] == "reset")):
            self._on_restart(has_lost_power=event.kind == POWER)
        elif event.kind == NETWORK:
            for each in self._connections.values():
                each.has_met_outage = True
        elif event.kind == MqttEventKind.WIPED:
            for each in self._connections.values():
                each.session.is_kept = False
        elif event.kind == MqttEventKind.LOGIN:
            # Earlier releases recorded neither sessions nor UNSUBSCRIBE, so nothing is expected in their runs.
            if fields["accepted"] and "session_id" in fields:
                self._on_login(event)
                return True
        elif connection := self._connections.get(fields.get("connection", 0)):
            return self._on_connection_event(connection, event)
        return False

    def _on_restart(self, *, has_lost_power: bool) -> None:
        """A console may report a boot later than the proxy reports its login, so only power ends connections here."""
        if has_lost_power:
            self.accept_changes()
            self._last_errand = set()
            for connection in self._connections.values():
                connection.is_open = False
        self._first_login_ns = None
        self._expected = {key: one for key, one in self._expected.items() if one.is_from_startup}
        self._new_filters &= self._expected.keys()
        for subscription in self._expected.values():
            subscription.has_restarted = True

    def _on_login(self, event: BoardEvent) -> None:
        fields, login_ns = event.fields, event_time_ns(event)
        session = BrokerSession(fields["keeps_session"])

        # A login takes over from the last one with its identifier. A broker of MQTT 3.1 does not say what it has kept.
        for number, earlier in [*self._connections.items()]:
            if earlier.session_id == fields["session_id"]:
                del self._connections[number]
                was_kept = earlier.session.is_kept and session.is_kept
                if was_kept if fields["has_session"] is None else fields["has_session"]:
                    session.topic_filters = earlier.session.topic_filters

        self._connections[fields["connection"]] = BrokerConnection(
            session, fields["session_id"], login_ns, {*session.topic_filters}
        )
        if len(self._connections) > MAX_CONNECTIONS:
            ranks = {number: (one.is_open, one.session.is_kept) for number, one in self._connections.items()}
            del self._connections[min(ranks, key=ranks.__getitem__)]
        if self._first_login_ns is None:
            self._first_login_ns = login_ns

    def _on_connection_event(self, connection: BrokerConnection, event: BoardEvent) -> bool:
        has_ended = event.kind in (MqttEventKind.CUT, MqttEventKind.CLOSED)
        if has_ended:
            self.accept_changes()
        connection.is_open = not has_ended
        if event.kind == MqttEventKind.SUBSCRIBE:
            self._on_subscription(connection, event.fields["topic"], event_time_ns(event))
        elif event.kind == MqttEventKind.UNSUBSCRIBE:
            connection.session.topic_filters.discard(event.fields["topic"])
            self._give_up([old for old in self._list_uncovered() if covers(event.fields["topic"], old)])
        elif event.kind == MqttEventKind.CLOSED:
            self._on_close(connection, event)
        return connection.is_open

    def _on_subscription(self, connection: BrokerConnection, topic_filter: str, at_ns: int) -> None:
        if topic_filter not in self._expected:
            # A wider filter only stands in for the old ones, to which the board may go back.
            is_optional = any(covers(optional, topic_filter) for optional in self._optional_filters)
            if not (is_optional or any(covers(topic_filter, old) for old in self._list_uncovered())):
                self._add_expected(connection, topic_filter)
        connection.inherited_filters.discard(topic_filter)
        connection.session.topic_filters.add(topic_filter)
        if subscription := self._expected.get(topic_filter):
            subscription.delay_ns = min(max(subscription.delay_ns, at_ns - connection.login_ns), STARTUP_NS)
            subscription.is_from_startup |= at_ns - (self._first_login_ns or connection.login_ns) <= STARTUP_NS
            subscription.has_restarted = False

    def _add_expected(self, connection: BrokerConnection, new_filter: str) -> None:
        if self._list_uncovered():
            self._new_filters.add(new_filter)

        # A kept session also keeps the old name, which the board will not ask for again when that session is lost.
        inherited = connection.inherited_filters & self._expected.keys()
        self._give_up(self._find_renamed(inherited, [new_filter]))
        self._expected[new_filter] = ExpectedSubscription()

    def _on_close(self, connection: BrokerConnection, event: BoardEvent) -> None:
        """A board that fetches something and says goodbye is done with that topic, unless it does so each time."""
        is_brief = event.fields["said_goodbye"] and event.fields["age_s"] <= MAX_ERRAND_S
        if is_brief and not (connection.has_met_outage or connection.session.is_kept):
            one_offs = connection.session.topic_filters - self._last_errand
            self._give_up(one_offs.intersection(self._list_uncovered()))
            self._last_errand = connection.session.topic_filters

    def _give_up(self, topic_filters: Collection[str]) -> None:
        for topic_filter in topic_filters:
            del self._expected[topic_filter]
            self._new_filters.discard(topic_filter)
