"""Turns clients' requests into an application's console lines or MQTT messages, and finds its answers to them.

An answer counts only if it names its request, and comes from a board that was asked. Must not judge.
"""

from __future__ import annotations

import json
import re
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache
from random import Random
from typing import Any

from paho.mqtt.client import topic_matches_sub

from ....config.campaign.request_forms import AnswerForm, RequestForm, fill_request_text
from ....errors import RigError
from ....execution.load.wire import ClientReply, JsonWireFormat, RequestFields
from ....hardware.transport.mqtt import MessageHandler
from ....history.consoles.lines import PartialLine
from ....protocols.operations import ClientOperation, OperationContext
from ....util.patterns import TimeLimitedPattern
from ..checks.shown_states import CLIENTS_ENTRY
from ..lab.requests import Publish
from .operations import list_model_operations

NULL = "null"  # is sent in place of a value that is None
REQUEST_DIGITS = 10  # of each `{request}`; so none is the start of another, and all fit a signed 32-bit number
FIRST_REQUEST = 10 ** (REQUEST_DIGITS - 1)
REQUEST_WORD = re.compile(rf"(?=(\d{{{REQUEST_DIGITS}}}))")
MAX_KEPT_REQUESTS = 4096  # a late answer ends no operation, but shows that its board is back


class ApplicationWireFormat(JsonWireFormat):
    """The format between the clients and the RequestChannel. forms: by the name of their operation."""

    mismatch_shows_value = False

    def __init__(self, forms: Mapping[str, RequestForm], model: str | None) -> None:
        super().__init__(0, (), {})
        self._forms = forms
        # An application that is sent no key has a single value, so the model must not see several.
        context = OperationContext(Random(0), 0, 0, 1, {})
        specs = [spec for name, spec in list_model_operations(model).items() if name in forms]
        self._only_keys = {spec.name: spec.key(context) for spec in specs if not forms[spec.name].sends("key")}

    def address(self, request_fields: RequestFields, boards: list[str]) -> tuple[RequestFields, list[str]]:
        name, key, value, expected = request_fields
        form = self._forms[name]
        serving_boards = list(filter(form.is_served_by, boards)) or list(form.boards)
        return (name, self._only_keys.get(name, key), value, expected), serving_boards

    def can_retry(self, spec: ClientOperation) -> bool:
        return spec.again or self._forms[spec.name].again


@dataclass
class SentRequest:
    """values: of the placeholders, except for `{board}`. boards: those from which an answer may come."""

    client: int
    request: int
    form: RequestForm
    values: Mapping[str, str]
    boards: list[str] = field(default_factory=list)  # the last that was asked comes first
    messages: set[tuple[str, str]] = field(default_factory=set)  # the topic and the text of each copy


class RequestChannel:
    """The workload's connection. testbed: one with HealthCheckMixin.

    changing_names: the operations that count as inputs for `state`.
    first_number: of the words for `{request}`, which count up from there.
    """

    def __init__(
        self, testbed: Any, forms: Mapping[str, RequestForm], changing_names: Sequence[str], first_number: int
    ) -> None:
        self._testbed, self._forms, self._changing_names = testbed, forms, changing_names
        self._next_word = FIRST_REQUEST + first_number
        self._words: dict[tuple[int, int], str] = {}  # by client and request
        self._requests: dict[str, SentRequest] = {}  # by word, the oldest first
        self._lock = threading.Lock()
        self._handler: MessageHandler = lambda _topic, _payload: None
        self._publish: Publish | None = None
        # It is called for each try of a request, with its board, its text, its operation and its key.
        self.on_send: Callable[[str, str, str, str], None] = lambda *_request: None
        self._compile = lru_cache(maxsize=64)(self._compile_pattern)

    def connect(self, _subscriptions: object, handler: MessageHandler) -> RequestChannel:
        self._handler = handler
        if any(form.topic for form in self._forms.values()):
            self._publish = self._testbed.open_publisher()
        self._testbed.observer.line_listeners.append(self._on_line)
        self._testbed.observer.topic_listeners.append(self._on_message)
        return self

    def close(self) -> None:
        """Also ends `ask` and the inputs, which the boards may have needed until now."""
        self._handler = lambda _topic, _payload: None
        self._testbed.requester.close()

    # Requests.

    def publish(self, topic: str, payload: bytes, qos: int = 1) -> bool:
        """topic: ends with the board. Returns false only if the request has surely not left."""
        board = topic.rpartition("/")[2]
        client, number, name, *arguments = json.loads(payload)
        form = self._forms[name]
        if not form.is_served_by(board):
            return False
        with self._lock:
            request = self._find_request(client, number, form, arguments)
            request_topic, text = self._fill(form.topic, request, board), self._fill_text(request, board)
            # A request that names no board reaches all of them, and any may answer it.
            is_for_all = bool(form.topic) and not form.sends("board")
            request.boards = list(dict.fromkeys([board, *(self._testbed.names if is_for_all else request.boards)]))
            request.messages.add((request_topic, text))
        self.on_send(board, text, name, arguments[0] or "")
        if name in self._changing_names:
            self._testbed.observer.record_input(board, f'"{text}"', CLIENTS_ENTRY)
        with suppress(RigError):  # a fault may have taken the cable or the broker away
            self._send(board, request_topic, text)
        return True

    def _find_request(self, client: int, number: int, form: RequestForm, arguments: list[str | None]) -> SentRequest:
        """A retry finds the request of the first try, and so has the same word."""
        if (client, number) not in self._words:
            word = self._words[client, number] = str(self._next_word)
            self._next_word += 1
            key, value, expected = (NULL if argument is None else argument for argument in arguments)
            values = {"request": word, "key": key, "value": value, "expected": expected}
            self._requests[word] = SentRequest(client, number, form, values)
        if len(self._requests) > MAX_KEPT_REQUESTS:
            oldest = self._requests.pop(next(iter(self._requests)))
            del self._words[oldest.client, oldest.request]
        return self._requests[self._words[client, number]]

    def _fill_text(self, request: SentRequest, board: str) -> str:
        return fill_request_text(request.form.text, {**request.values, "board": board})

    def _fill(self, topic: str, request: SentRequest, board: str) -> str:
        """In a topic, a board may have another name."""
        name = self._testbed.under_test.topic_for_board(board, "{board}")
        return fill_request_text(topic, {**request.values, "board": name})

    def _send(self, board: str, topic: str, text: str) -> None:
        if not topic:
            self._testbed.send_console_line(board, text)
            return
        assert self._publish is not None
        self._testbed.observer.sessions.add_client_message(topic, text)
        self._publish(topic, text, False)

    # Answers.

    def _list_named_requests(self, text: str) -> list[SentRequest]:
        with self._lock:
            return [self._requests[word] for word in set(REQUEST_WORD.findall(text)) if word in self._requests]

    def _on_line(self, board: str, _boot: int, text: str) -> None:
        if isinstance(text, PartialLine):  # a cut may have taken the end of its value
            return
        for request in self._list_named_requests(text):
            is_echo = any(text.endswith(sent) for topic, sent in request.messages if not topic)
            if board not in request.boards or is_echo:
                continue
            for status, answer in request.form.answers.items():
                if answer.line and self._try_answer(request, board, status, answer, text):
                    break

    def _on_message(self, topic: str, text: str) -> None:
        for request in self._list_named_requests(f"{topic} {text}"):
            if (topic, text) in request.messages:
                continue
            pairs = ((board, *entry) for board in request.boards for entry in request.form.answers.items())
            for board, status, answer in pairs:
                is_its_topic = answer.topic and topic_matches_sub(self._fill(answer.topic, request, board), topic)
                if is_its_topic and self._try_answer(request, board, status, answer, text):
                    break

    def _try_answer(self, request: SentRequest, board: str, status: str, answer: AnswerForm, text: str) -> bool:
        """Passes the answer on to the client, if the text is one."""
        value = text or None
        if answer.pattern:
            pattern = fill_request_text(answer.pattern, {**request.values, "board": board}, _escape_as_group)
            if not (match := self._compile(pattern).search(text)):
                return False
            value = match.groupdict().get("value")
        reply = ClientReply(request.client, request.request, status, value, None, board)
        self._handler(f"re/{request.client}", json.dumps(reply).encode())
        return True

    def _compile_pattern(self, pattern: str) -> TimeLimitedPattern:
        return TimeLimitedPattern(pattern, on_timeout=self._testbed.observer.slow_pattern_errors.append)


def _escape_as_group(text: str) -> str:
    """As a group, it stays one thing before a `?`, and after a backslash with digits."""
    return f"(?:{re.escape(text)})"
