"""Offers the topics that boards subscribe to, for `ask` and for a retained command. Must not send anything."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import replace

from ....config.campaign.under_test import LINE, MAX_REQUEST_LENGTH, PeriodicRequest, UnderTest
from ..checks.expectations import BIRTH_TOPIC
from .listening import ObservedMqttClient, OutputCapture
from .suggestions import device_name_in_topic

NO_ANSWER = "none"
REQUEST_PERIOD_S = 2.0
MIN_MARGIN_S = 10.0  # by which `every_s` exceeds the period of a slow sign of work
DEFAULT_TEXT, COMMAND_TEXT = "{count}", "1"
TRIAL_TEXTS = (DEFAULT_TEXT, "on", "{}")  # for firmware that expects a number, a word, or JSON
WILDCARD_LEVEL = "brownout"  # what stands for + and #
RESTART_WORDS = re.compile(r"restart|reboot", re.IGNORECASE)
DANGEROUS_WORDS = re.compile(
    r"reset|erase|wipe|format|factory|ota\b|(?<![a-z])f?ota|update|upgrade|firmware|shutdown|\b(?:un)?lock",
    re.IGNORECASE,
)
COMMAND_WORDS = re.compile(r"ping|\bset\b|cmn?d|command", re.IGNORECASE)
_UNNAMED = UnderTest((LINE, ""))

# Takes a question, its choices (answer -> text) and the default answer; returns the answer, which may be any text.
PromptFunction = Callable[[str, Mapping[str, str], str], str]


def suggest_request_topics(clients: Mapping[str, ObservedMqttClient]) -> list[str]:
    """The topics that suit test messages, the best first, before the boards have settings."""
    return rank_harmless_topics(_list_all_topics(_name_boards_in_topics(_UNNAMED, clients), clients))


def fill_in_names(topic: str, clients: Mapping[str, ObservedMqttClient]) -> set[str]:
    """What that topic is for each board."""
    named = _name_boards_in_topics(_UNNAMED, clients)
    return {named.topic_for_board(board, topic) for board in clients}


def _list_all_topics(under_test: UnderTest, clients: Mapping[str, ObservedMqttClient]) -> list[str]:
    # On a topic on which a board keeps reporting, a test message would be taken for that board's work.
    published = {topic for client in clients.values() for topic in _list_report_topics(client)}
    topics = (
        topic for board, client in clients.items() for topic in _list_topics(under_test, board, client, published)
    )
    return list(dict.fromkeys(topics))


def _list_report_topics(client: ObservedMqttClient) -> list[str]:
    """Those to which it has published more than once for each login."""
    counts = Counter(topic for _at_s, topic in client.topics)
    return [topic for topic, count in counts.items() if count > len(client.client_ids)]


def rank_harmless_topics(topics: list[str]) -> list[str]:
    harmless_topics = [
        topic
        for topic in topics
        if not (RESTART_WORDS.search(topic) or DANGEROUS_WORDS.search(topic) or BIRTH_TOPIC.fullmatch(topic))
    ]
    return sorted(harmless_topics, key=lambda topic: COMMAND_WORDS.search(topic) is None)


def choose_request_period_s(every_s: float) -> float:
    """A board that takes one message each time round its loop must not fall behind. every_s: of its sign of work."""
    return max(REQUEST_PERIOD_S, every_s / 2, every_s - MIN_MARGIN_S)


def add_requests(
    under_test: UnderTest, clients: Mapping[str, ObservedMqttClient], prompt: PromptFunction, capture: OutputCapture
) -> tuple[UnderTest, tuple[str, str] | None]:
    """Returns the settings with an `ask`, and the topic and text of a retained command. clients: by board.

    Only a project's boards were sent anything. A command may work a real heater or valve, so others get no default.
    """
    named = _name_boards_in_topics(under_test, clients)
    topics = _list_all_topics(named, clients)
    if not topics:
        return under_test, None
    taken = capture.request or capture.ignored_request
    if taken is not None:
        taken = replace(taken, topic=_find_tried_topic(taken, named, clients, topics))

    # It is set already if the sign of work is an answer.
    request = under_test.ask or _prompt_for_request(prompt, topics, taken if capture.request else None, named.every_s)
    suggested_topics = set()
    if request and taken and capture.request and request.topic in (taken.topic, capture.request.topic):
        suggested_topics.add(request.topic)

    # A retained command needs no answer. Even on the topic that the user has named for `ask`, nobody has allowed one.
    example = request or (None if capture.request else taken)
    default_topic = (_find_restart_topic(topics) or (example.topic if example else "")) if capture.is_imitated else ""
    command = _prompt_for_command(prompt, topics, default_topic, example)
    if command and command[0] == default_topic:
        suggested_topics.add(default_topic)
    named = replace(named, ask=request, suggested_topics=tuple(sorted(suggested_topics)))
    return named if request or command else under_test, command


def _find_tried_topic(
    request: PeriodicRequest, named: UnderTest, clients: Mapping[str, ObservedMqttClient], topics: list[str]
) -> str:
    """The request's topic in the words of these settings; empty if it is none of the topics."""
    board = next(iter(clients))
    tried = fill_in_names(request.topic, {board: clients[board]})
    return next((topic for topic in topics if named.topic_for_board(board, topic) in tried), "")


def _find_restart_topic(topics: list[str]) -> str:
    return next((topic for topic in topics if RESTART_WORDS.search(topic) and not DANGEROUS_WORDS.search(topic)), "")


def _prompt_for_request(
    prompt: PromptFunction, topics: list[str], proven: PeriodicRequest | None, every_s: float
) -> PeriodicRequest | None:
    """proven: the default, which was seen to work. every_s: of the sign of work."""
    default = proven or PeriodicRequest(REQUEST_PERIOD_S, DEFAULT_TEXT)
    question = "Which topic may take test messages, to show that a board still listens?"
    if not (topic := _prompt_for_topic(prompt, question, topics, default.topic)):
        return None
    text = prompt("What text? {count} is a number that grows with each message.", {}, default.text)[:MAX_REQUEST_LENGTH]
    period_s = choose_request_period_s(every_s)
    if (topic, text) == (default.topic, default.text):
        return replace(default, every_s=max(default.every_s, period_s))
    return PeriodicRequest(period_s, text, topic)


def _prompt_for_command(
    prompt: PromptFunction, topics: list[str], default_topic: str, example: PeriodicRequest | None
) -> tuple[str, str] | None:
    """Returns the topic and the text of a retained command. example: a message that the boards take."""
    question = "On which topic may a command be left retained, such as one to restart?"
    if not (topic := _prompt_for_topic(prompt, question, topics, default_topic)):
        return None
    text = example.text.replace("{count}", COMMAND_TEXT) if example and example.topic == topic else COMMAND_TEXT
    return topic, prompt("What text?", {}, text)[:MAX_REQUEST_LENGTH]


def _name_boards_in_topics(under_test: UnderTest, clients: Mapping[str, ObservedMqttClient]) -> UnderTest:
    """Gives a `topic_name` to boards whose sign of work is no topic, so that one topic serves them all."""
    boards = dict(under_test.boards)
    for board, client in clients.items():
        name = next(filter(None, (device_name_in_topic(topic, client) for topic in client.subscriptions)), board)
        is_named = under_test.board_overrides(board).topic_name or under_test.needs_network(board)
        if name != board and not is_named and not {*name} & {*"+#"}:
            boards[board] = replace(under_test.board_overrides(board), topic_name=name)
    return replace(under_test, boards=boards)


def _list_topics(under_test: UnderTest, board: str, client: ObservedMqttClient, published: set[str]) -> list[str]:
    """Topics that reach this board, with {board} for its name, except the published ones."""
    name = under_test.topic_for_board(board, "{board}")
    return [
        "/".join(
            {name: "{board}", "+": WILDCARD_LEVEL, "#": WILDCARD_LEVEL}.get(level, level) for level in topic.split("/")
        )
        for topic in client.subscriptions
        if topic not in published and not topic.startswith("$") and 0 < len(topic) <= MAX_REQUEST_LENGTH // 2
    ]


def _prompt_for_topic(prompt: PromptFunction, question: str, topics: list[str], default: str) -> str:
    """Returns one of the topics, one that the user typed, or an empty string for none."""
    choices = {str(number): topic for number, topic in enumerate(topics, 1)}
    default_answer = next((number for number, topic in choices.items() if topic == default), default or NO_ANSWER)
    while True:
        answer = prompt(question, choices, default_answer)
        if answer in choices or answer == NO_ANSWER:
            return choices.get(answer, "")
        if not (answer.isdigit() or {*answer} & {*"+#"} or len(answer) > MAX_REQUEST_LENGTH):
            return answer
        question = f"Answer with one of the numbers, a topic without + and #, or {NO_ANSWER}."
