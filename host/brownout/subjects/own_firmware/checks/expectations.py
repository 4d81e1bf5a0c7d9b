"""What a board did before an outage, and is therefore expected to do again after it: connect, answer, say "online".

Also to open as many connections as it had, to subscribe, and to publish its configuration to a broker that has lost it.

The run follows these expectations as they arise, and lets the next fault wait for them. The checks build them again
from the record. Gives no verdicts.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from ....checkers.analysis.run.run import Run
from ....config.campaign.under_test import TOPIC, UnderTest
from ....history.types import BoardEvent, MqttEventKind
from ..projects.activity import JOINED_WIFI, LOST_WIFI
from .answers import AnswerChannel, AnswerFinder
from .subscriptions import SubscriptionTracker
from .uptime import NETWORK, POWER, event_time_ns, max_work_pause_ns, sorted_board_events, under_test_config
from .work_timeline import OutagePeriod, WorkTimeline, merge_periods, subtract_periods

CONNECT, ANSWER, ONLINE, ALL_CONNECTIONS, CONFIGURATION = "connect", "answer", "online", "connections", "configuration"
SUBSCRIPTIONS = "subscriptions"  # all that it had; expected from a login until it has them, or an outage begins
JOIN = "join"  # Wi-Fi, for a board whose login at a broker does not show that
# Retained topics that describe a device, as Home Assistant's discovery and Homie have them. Its state is not meant.
CONFIGURATION_TOPIC = re.compile(r"(?:^|/)(?:config|discovery)$|/discovery/|/\$(?:homie|description|nodes)$")
# A device that listens here publishes its configuration when Home Assistant asks for it, which the host does not.
BIRTH_TOPIC = re.compile(r"(?:homeassistant|hass|ha)/status")
# `back_within_s` is about the sign of work. If that needs no broker, reconnecting may take as long as a usual back-off.
MIN_RECONNECT_TIMEOUT_S = 120
OUTPUT_KINDS = ("asked", "line", "message")
EVENT_KINDS = frozenset((POWER, NETWORK, JOINED_WIFI, LOST_WIFI, "boot", *OUTPUT_KINDS, *MqttEventKind))


@dataclass(eq=False)
class Expectation:
    """cause: the event that raised it. timeout_ns: how much undisturbed time the board has to meet it."""

    kind: str
    cause: BoardEvent
    timeout_ns: int
    channel: AnswerChannel | None = None
    met_ns: int | None = None
    topic: str = ""  # of a CONFIGURATION
    missing_topics: Sequence[str] = ()  # of SUBSCRIPTIONS: those that it still lacked when its time was over

    @property
    def since_ns(self) -> int:
        return event_time_ns(self.cause)

    @property
    def is_founded(self) -> bool:
        """False once its channel has turned out not to carry answers."""
        return self.channel is None or self.channel.is_answer


class ExpectationTracker:
    """Follows one board. Feed it the board's events in the order of their arrival."""

    def __init__(self, under_test: UnderTest, board: str) -> None:
        timeout_ns = max(int(under_test.back_within_s * 1e9), max_work_pause_ns(under_test.every_s))
        works_by_broker = under_test.health_checks(board)["works"][0] == TOPIC
        self._timeouts_ns = {
            CONNECT: timeout_ns if works_by_broker else max(timeout_ns, MIN_RECONNECT_TIMEOUT_S * 10**9),
            JOIN: max(timeout_ns, MIN_RECONNECT_TIMEOUT_S * 10**9),
            ANSWER: timeout_ns + int(3e9 * under_test.ask.every_s if under_test.ask else 0),
            **dict.fromkeys((ONLINE, ALL_CONNECTIONS, CONFIGURATION, SUBSCRIPTIONS), timeout_ns),
        }
        self._works_by_network = under_test.needs_network(board)
        self._answer_finder = under_test.ask and AnswerFinder(under_test.ask)
        self._subscriptions = SubscriptionTracker(
            [under_test.topic_for_board(board, topic_filter) for topic_filter in under_test.optional_subscriptions]
        )
        self._all: list[Expectation] = []
        self._unmet: dict[tuple[str, AnswerChannel | str | None], Expectation] = {}
        self._missing: set[str] = set()  # POWER, and the reasons why it has no network
        self._restored_ns = 0
        self._connects_at_boot = self._has_said_online = self._awaits_birth = False
        self._configuration_topics: dict[str, None] = {}
        self.reconnected_ns = 0  # when it last met an expectation to connect

    @property
    def expectations(self) -> list[Expectation]:
        return [expectation for expectation in self._all if expectation.is_founded]

    @property
    def pending(self) -> list[Expectation]:
        """Those that it can meet next: a board that has to connect again does that first."""
        if expectation := self._unmet.get((CONNECT, None)):
            return [expectation]
        return [expectation for expectation in self._unmet.values() if expectation.is_founded]

    def feed(self, event: BoardEvent) -> None:
        if self._answer_finder:
            self._follow_answers(self._answer_finder, event)
        if event.kind not in OUTPUT_KINDS:
            self._follow_connections(event)
            self._follow_configuration(event)
            self._follow_status(event)
            self._follow_subscriptions(event)

    def _follow_subscriptions(self, event: BoardEvent) -> None:
        subscriptions, key = self._subscriptions, (SUBSCRIPTIONS, None)
        has_changed = subscriptions.feed(event)
        has_connected = has_changed and event.kind in (MqttEventKind.LOGIN, MqttEventKind.RESUMED)
        if has_connected and subscriptions.expects_any and key not in self._unmet:
            self._expect(SUBSCRIPTIONS, event)
            self._unmet[key].timeout_ns += subscriptions.usual_delay_ns
        if (expectation := self._unmet.get(key)) is None:
            return

        # The two events may have been fetched apart, and so be dated a few milliseconds out of order.
        at_ns = max(event_time_ns(event), expectation.since_ns)
        if has_changed and subscriptions.is_connected:
            missing_topics = subscriptions.find_missing()
            if not missing_topics:
                subscriptions.accept_changes()
                self._meet(SUBSCRIPTIONS, at_ns)
            if missing_topics or at_ns <= expectation.since_ns + expectation.timeout_ns:
                expectation.missing_topics = missing_topics
        elif self._missing and not subscriptions.is_connected:  # its next login renews the expectation
            self._meet(SUBSCRIPTIONS, at_ns)

    def _follow_connections(self, event: BoardEvent) -> None:
        if event.kind in (POWER, NETWORK):
            self._on_supply_change(event)
        elif event.kind in (JOINED_WIFI, LOST_WIFI):
            self._on_wifi_change(event)
        elif event.kind == MqttEventKind.CUT:
            self._on_connection_lost(event)
        elif event.kind == MqttEventKind.RESUMED or (event.kind == MqttEventKind.LOGIN and event.fields["accepted"]):
            self._on_connection_made(event)

    def _on_connection_lost(self, event: BoardEvent) -> None:
        self._expect(CONNECT, event)
        self._expect_answers(event)
        if event.fields.get("connections", 0) > 1:
            self._expect(ALL_CONNECTIONS, event)

    def _on_connection_made(self, event: BoardEvent) -> None:
        at_ns = event_time_ns(event)
        if (CONNECT, None) in self._unmet:
            self.reconnected_ns = at_ns
        self._connects_at_boot |= event.now_ms < 1000 * MIN_RECONNECT_TIMEOUT_S
        self._meet(CONNECT, at_ns)
        missing = self._unmet.get((ALL_CONNECTIONS, None))
        if missing is not None and event.fields["connections"] >= missing.cause.fields["connections"]:
            self._meet(ALL_CONNECTIONS, at_ns)

    def _follow_configuration(self, event: BoardEvent) -> None:
        if event.kind == MqttEventKind.PUBLISH:  # only those of retained configuration are recorded
            self._configuration_topics[event.fields["topic"]] = None
            self._meet(CONFIGURATION, event_time_ns(event), event.fields["topic"])
        elif event.kind == MqttEventKind.SUBSCRIBE:
            self._awaits_birth |= BIRTH_TOPIC.fullmatch(event.fields["topic"]) is not None
        elif event.kind == MqttEventKind.WIPED and not self._awaits_birth:
            for topic in self._configuration_topics:
                self._expect(CONFIGURATION, event, topic=topic)

    def _follow_status(self, event: BoardEvent) -> None:
        if event.kind == MqttEventKind.ONLINE:
            self._has_said_online = True
            self._meet(ONLINE, event_time_ns(event))
        elif event.kind == MqttEventKind.WILL and self._has_said_online:
            self._expect(ONLINE, event)

    def _on_wifi_change(self, event: BoardEvent) -> None:
        if event.kind == JOINED_WIFI:
            self._meet(JOIN, event_time_ns(event))
        elif not (self._connects_at_boot or self._works_by_network):
            self._expect(JOIN, event)

    def _on_supply_change(self, event: BoardEvent) -> None:
        supply = POWER if event.kind == POWER else event.fields["why"]
        if not event.fields["there"] or event.fields["why"] == "reset":
            self._missing.add(supply)
            self._expect_answers(event)
            if supply == POWER and self._connects_at_boot:
                self._expect(CONNECT, event)
        if event.fields["there"]:
            self._missing.discard(supply)
            self._restored_ns = event.received_ns

    def _expect_answers(self, cause: BoardEvent) -> None:
        for channel in self._answer_finder.find_answering_channels(cause.received_ns) if self._answer_finder else ():
            self._expect(ANSWER, cause, channel)

    def _follow_answers(self, finder: AnswerFinder, event: BoardEvent) -> None:
        fields = event.fields
        answers: Iterable[tuple[AnswerChannel, int]] = ()
        if event.kind == "asked" and "count" in fields:  # only those of `ask` have one, and not in earlier releases
            finder.record_request(fields["count"], event.received_ns)
        elif event.kind == "boot":
            finder.record_boot()
        elif event.kind == "line":
            answers = finder.match_output("", fields["text"], event.received_ns)
        elif event.kind == "message" and "ago_ms" not in fields:  # or it may be another board's
            answers = finder.match_output(fields["topic"], fields["payload"], event.received_ns)
        elif event.kind == MqttEventKind.DELIVERY and fields["asked"]:
            answers = finder.match_delivery(event_time_ns(event))
        for channel, asked_ns in answers:
            if not self._missing and asked_ns >= self._restored_ns:
                self._meet(ANSWER, asked_ns, channel)

    def _expect(self, kind: str, cause: BoardEvent, channel: AnswerChannel | None = None, topic: str = "") -> None:
        if (key := (kind, topic or channel)) not in self._unmet:
            self._unmet[key] = Expectation(kind, cause, self._timeouts_ns[kind], channel, topic=topic)
            self._all.append(self._unmet[key])

    def _meet(self, kind: str, at_ns: int, channel_or_topic: AnswerChannel | str | None = None) -> None:
        expectation = self._unmet.get((kind, channel_or_topic))
        if expectation is not None and at_ns >= expectation.since_ns:
            self._unmet.pop((kind, channel_or_topic)).met_ns = at_ns


class BoardExpectations:
    """The expectations of one board in a recorded run, and the time that it had to meet them."""

    def __init__(self, run: Run, board: str, *, with_answers: bool = False) -> None:
        """with_answers: also find those of kind ANSWER, for which all output has to be read."""
        self._run = run
        self.timeline = WorkTimeline(run, board)
        tracker = ExpectationTracker(under_test_config(run), board)
        for event in sorted_board_events(run, board, *(EVENT_KINDS - (set() if with_answers else {*OUTPUT_KINDS}))):
            tracker.feed(event)
        self._expectations = tracker.expectations

    def of(self, kind: str) -> list[Expectation]:
        return [expectation for expectation in self._expectations if expectation.kind == kind]

    def find_undisturbed_periods(self, expectation: Expectation) -> list[tuple[int, int]]:
        """The periods in which the board could have met this expectation, and had not."""
        from_ns, until_ns = self.span_of(expectation)
        reconnections = (
            [] if expectation.kind == CONNECT else [OutagePeriod(*self.span_of(other)) for other in self.of(CONNECT)]
        )
        excuses = merge_periods(
            period
            for period in (*self.timeline.excused_periods, *reconnections)
            if period.until_ns > from_ns and period.from_ns < until_ns
        )
        return [(part.from_ns, part.until_ns) for part in subtract_periods([OutagePeriod(from_ns, until_ns)], excuses)]

    def span_of(self, expectation: Expectation) -> tuple[int, int]:
        return expectation.since_ns, expectation.met_ns or self._run.ended_ns

    def find_overdue_period(self, expectation: Expectation) -> tuple[int, int] | None:
        """The first undisturbed period that was longer than the board may take."""
        if (expectation.met_ns or self._run.ended_ns) - expectation.since_ns <= expectation.timeout_ns:
            return None
        periods = self.find_undisturbed_periods(expectation)
        return next((period for period in periods if period[1] - period[0] > expectation.timeout_ns), None)
