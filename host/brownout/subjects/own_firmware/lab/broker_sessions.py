"""Turns what the link proxy saw of the boards' MQTT sessions into events. Must not judge.

A connection that has gone silent is a network outage until it resumes, the board opens another one, or the time to
notice it is over.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol

from paho.mqtt.client import topic_matches_sub

from ....config.campaign.under_test import UnderTest
from ....history.types import DEAD_CONNECTION, MqttEventKind
from ..checks.expectations import CONFIGURATION_TOPIC
from ..projects.activity import HEARD, READ_FROM_BROKER

MAX_DELIVERY_NS = 2_000_000_000  # a message is taken to come from the boards that published on its topic this recently
MAX_WILL_TEXTS = 16  # a will may differ from one connection to the next
MAX_TOPICS = 1000  # for each board


class EventRecorder(Protocol):
    """The part of the observer that is used here."""

    def record_mqtt_event(self, board: str, kind: str, fields: Mapping[str, Any]) -> None: ...

    def record_network_change(self, boards: Iterable[str], *, available: bool, reason: str) -> None: ...

    def record_delivered_request(self, board: str) -> None: ...


@dataclass
class BoardSession:
    request_filter: str  # matches the topics of the campaign's `ask`
    command_topics: set[str] = field(default_factory=set)  # where faults have left retained commands
    topics: dict[str, int] = field(default_factory=dict)  # where it has published, and when it last did
    heard_seconds: dict[str, int] = field(default_factory=dict)  # another board -> when it last got a message of it
    unread_senders: set[str] = field(default_factory=set)  # the boards whose messages wait in its socket
    has_got_request: bool = False  # at any time in the run
    must_read: bool = False  # it has yet to read a request on a connection that is new, or was interrupted
    has_unread_request: bool = False
    will_topic: str = ""
    will_texts: deque[str] = field(default_factory=lambda: deque(maxlen=MAX_WILL_TEXTS))
    notice_by_ns: int | None = None  # while it holds a dead connection
    is_unanswered: bool = False  # it has sent on that connection, and has not given it up


class BrokerSessions:
    """Its caller holds the observer's lock."""

    def __init__(self, recorder: EventRecorder, boards: Iterable[str], under_test: UnderTest) -> None:
        self._recorder = recorder
        self._under_test = under_test
        levels = (under_test.ask.topic if under_test.ask else "").split("/")
        request_filter = "/".join("+" if "{count}" in level else level for level in levels)
        self._sessions = {board: BoardSession(under_test.topic_for_board(board, request_filter)) for board in boards}
        self._client_messages: dict[tuple[str, str], None] = {}  # the topic and text of the latest requests
        self.broker_users: set[str] = set()  # the boards that have tried to connect
        self.last_publishers: dict[str, str] = {}  # topic -> board, except where the host sends
        self.unsupported_protocols: dict[str, None] = {}  # what clients spoke instead of MQTT, in order
        self.lacking_features: dict[str, None] = {}  # parts of MQTT that boards used, and that the broker gets wrong

    def add_command_topic(self, board: str, topic: str) -> None:
        self._sessions[board].command_topics.add(topic)

    def add_client_message(self, topic: str, text: str) -> None:
        self._client_messages[topic, text] = None
        if len(self._client_messages) > MAX_TOPICS:
            del self._client_messages[next(iter(self._client_messages))]

    def is_client_message(self, topic: str, text: str) -> bool:
        """Whether it is a client's request, and so no sign of a board. Answers may come on the same topic."""
        return (topic, text) in self._client_messages

    def is_host_topic(self, board: str, topic: str) -> bool:
        """Whether the host sends to this board there."""
        return self._is_request_topic(board, topic) or topic in self._sessions[board].command_topics

    def find_publisher(self, topic: str) -> str:
        """The only board that has been seen to publish there, or an empty string."""
        boards = [board for board, session in self._sessions.items() if topic in session.topics]
        return boards[0] if len(boards) == 1 and not self.is_host_topic(boards[0], topic) else ""

    def _is_request_topic(self, board: str, topic: str) -> bool:
        request_filter = self._sessions[board].request_filter
        return bool(request_filter) and topic_matches_sub(request_filter, topic)

    def on_link_events(self, events: Iterable[Mapping[str, Any]], now_ns: int) -> None:
        """Also call it regularly without events, so that the time to notice a dead connection can run out."""
        for event in events:
            if event["kind"] == MqttEventKind.UNSUPPORTED:
                self.unsupported_protocols[event["fields"]["protocol"]] = None
            if event["kind"] == HEARD and self._under_test.state_signs:
                continue  # their state shows more
            if event["kind"] == MqttEventKind.DELIVERY and event["board"] in self._sessions:
                self._note_senders(event, now_ns)
            if event["kind"] == READ_FROM_BROKER:
                self._record_contacts(event, now_ns)
                self._note_read(event["board"])
            elif event["board"] in self._sessions:
                self._on_link_event(
                    event["board"], event["kind"], {**event["fields"], "ago_ms": event["ago_ms"]}, now_ns
                )
                if event["kind"] == MqttEventKind.DELIVERY:
                    self._note_request(event)
        for board, session in self._sessions.items():
            if session.notice_by_ns is not None and now_ns > session.notice_by_ns:
                self.end_dead_connection(board)

    def _note_request(self, delivery: Mapping[str, Any]) -> None:
        """After an outage, a delivery shows work only once the board has read one, if its lab can see that."""
        board, session = delivery["board"], self._sessions[delivery["board"]]
        if not self._is_request_topic(board, delivery["fields"]["topic"]):
            return
        session.has_got_request = True
        session.has_unread_request = session.must_read and bool(delivery.get("is_unread"))
        if not session.has_unread_request:
            self._recorder.record_delivered_request(board)

    def _note_read(self, board: str) -> None:
        session = self._sessions[board]
        if session.has_unread_request:
            session.must_read = session.has_unread_request = False
            self._recorder.record_delivered_request(board)

    def _note_senders(self, delivery: Mapping[str, Any], now_ns: int) -> None:
        """Nothing shows when a real board reads a message, so there the delivery has to count."""
        board, topic = delivery["board"], delivery["fields"]["topic"]
        if self._under_test.state_signs or self.is_host_topic(board, topic):
            return
        for sender, session in self._sessions.items():
            if sender != board and topic in session.topics and now_ns - session.topics[topic] <= MAX_DELIVERY_NS:
                self._sessions[board].unread_senders.add(sender)
        if not delivery.get("is_unread"):
            self._record_contacts(delivery, now_ns)

    def _record_contacts(self, event: Mapping[str, Any], now_ns: int) -> None:
        """Records which other boards a board has heard through the broker, each at most once a second."""
        session, second = self._sessions[event["board"]], now_ns // 1_000_000_000
        for sender in sorted(session.unread_senders):
            if session.heard_seconds.get(sender) != second:
                session.heard_seconds[sender] = second
                self._recorder.record_mqtt_event(event["board"], HEARD, {"sender": sender, "ago_ms": event["ago_ms"]})
        session.unread_senders.clear()

    def _on_link_event(self, board: str, kind: str, fields: dict[str, Any], now_ns: int) -> None:
        session = self._sessions[board]
        if kind == MqttEventKind.ATTEMPT:
            self.broker_users.add(board)
            session.unread_senders.clear()
        if kind == MqttEventKind.PUBLISH:
            if len(session.topics) < MAX_TOPICS or fields["topic"] in session.topics:
                session.topics[fields["topic"]] = now_ns
                if not self.is_host_topic(board, fields["topic"]):
                    self.last_publishers[fields["topic"]] = board
            if not (fields.get("retained") and CONFIGURATION_TOPIC.search(fields["topic"])):
                return
        elif kind == MqttEventKind.BROKER_LACKS:
            self.lacking_features[fields["feature"]] = None
            return
        elif kind == MqttEventKind.DELIVERY:
            if not self.is_host_topic(board, fields["topic"]):
                return
            fields["asked"] = self._is_request_topic(board, fields["topic"])
        self._recorder.record_mqtt_event(board, kind, fields)
        if kind in (MqttEventKind.ATTEMPT, MqttEventKind.RESUMED):
            session.is_unanswered = session.has_unread_request = False
            session.must_read = session.has_got_request
            self.end_dead_connection(board)
        elif kind in (MqttEventKind.UNANSWERED, MqttEventKind.RESET):
            session.is_unanswered = kind == MqttEventKind.UNANSWERED
        elif kind == MqttEventKind.LOGIN and fields["will_topic"]:
            session.will_topic = fields["will_topic"]
            session.will_texts.append(fields["will_text"])
        elif kind == MqttEventKind.CUT and fields["for_good"]:
            notice_s = self._under_test.time_to_notice_s(fields["keep_alive_s"], at_login=fields.get("at_login", False))
            session.notice_by_ns = now_ns + int(notice_s * 1e9)
            self._recorder.record_network_change([board], available=False, reason=DEAD_CONNECTION)

    def list_unanswered_boards(self) -> list[str]:
        return [board for board, session in self._sessions.items() if session.is_unanswered]

    def end_dead_connection(self, board: str) -> None:
        if self._sessions[board].notice_by_ns is not None:
            self._sessions[board].notice_by_ns = None
            self._recorder.record_network_change([board], available=True, reason=DEAD_CONNECTION)

    def record_status_message(self, topic: str, text: str) -> bool:
        """Records a message to the topic of a board's will. Returns whether it is a will, which no board has sent."""
        boards = [board for board, session in self._sessions.items() if session.will_topic == topic]
        is_will = any(text in self._sessions[board].will_texts for board in boards)
        if len(boards) == 1:  # a topic that boards share does not tell whose status it carries
            kind = MqttEventKind.WILL if is_will else MqttEventKind.ONLINE
            self._recorder.record_mqtt_event(boards[0], kind, {"topic": topic, "text": text})
        return is_will
