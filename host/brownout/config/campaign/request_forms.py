"""The [under_test.requests] tables: how a client asks an application for an operation, and how its answers look.

    [under_test.requests.get]
    topic = "shop/{board}/ask"
    text = '{request} get {key}'
    ok = { topic = "shop/{board}/done", payload = '^{request} ok(?: (?P<value>.+))?$' }

Must not send anything; subjects/own_firmware/serving/ does that.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from ...protocols.operations import NEEDS
from ...util.toml_keys import BOOLEAN, CAMPAIGN_FILE, TABLE, TEXTS, TableKeys, declare, keys_of, one_of, text_up_to
from ...util.toml_reader import TomlTable, short_repr
from ..faults.topics import MAX_REQUEST_LENGTH, PUBLISH_TOPIC, TOPIC_FILTER
from ..rig.health_checks import MAX_PATTERN_LENGTH, PATTERN

PLACEHOLDER = re.compile(r"\{(board|request|key|value|expected)\}")
STATUSES = ("ok", "mismatch", "busy")
OPERATION_NAME = re.compile(r"[A-Za-z][\w-]{0,23}", re.ASCII)


def fill_request_text(text: str, values: Mapping[str, str], quote: Callable[[str], str] = str) -> str:
    """Replaces the named placeholders in one pass, so that braces in the text or in a value stay as they are."""
    return PLACEHOLDER.sub(lambda match: quote(values[match[1]]), text)


def _read_answer_topic(table: TomlTable, name: str) -> str:
    topic: str = table.get_text(name, max_length=MAX_PATTERN_LENGTH)
    if not TOPIC_FILTER.fullmatch(topic):
        raise table.make_error(name, short_repr(topic), "a topic with + as a whole level, and # as the last")
    return topic


@dataclass(frozen=True)
class AnswerForm:
    """How one kind of answer looks. Either `line` or `topic` is set."""

    # fmt: off
    line: str = declare(PATTERN, "matches a console line; the group `value` is the result", "")
    topic: str = declare(text_up_to(MAX_PATTERN_LENGTH).read_by(_read_answer_topic), "the answer's MQTT topic", "")
    payload: str = declare(PATTERN, "with `topic`: like `line`. Without it, the whole message is the result", "")
    # fmt: on

    @property
    def pattern(self) -> str:
        return self.line or self.payload


ANSWER_KEYS = TableKeys(CAMPAIGN_FILE, "[under_test.requests.NAME.ok]",
    "It must have `{request}`. `busy` and `mismatch` are alike.",
    keys_of(AnswerForm))  # fmt: skip


def _read_answer(parent: TomlTable, name: str) -> AnswerForm:
    table = parent.get_table(name)
    answer = AnswerForm(**ANSWER_KEYS.read(table))
    if bool(answer.line) == bool(answer.topic):
        raise parent.make_error(name, "two signals" if answer.line else "no signal", "either `line` or `topic`")
    if answer.payload and not answer.topic:
        raise table.make_error("payload", "only MQTT messages have one", "a `topic`, or no `payload`")
    if "{request}" not in answer.pattern + answer.topic:
        raise parent.make_error(name, "a late answer could be taken for that of another request", "one with {request}")
    return answer


ANSWER = TABLE.read_by(_read_answer)


@dataclass(frozen=True)
class RequestForm:
    """One operation of an application."""

    # fmt: off
    text: str = declare(text_up_to(MAX_REQUEST_LENGTH, 0),
        "with `{request}`, and any of `{board}`, `{key}`, `{value}` and `{expected}`")
    ok: AnswerForm = declare(ANSWER, "the answer that it was carried out")
    topic: str = declare(PUBLISH_TOPIC, "where to publish it; otherwise it is typed on the console", "")
    busy: AnswerForm | None = declare(ANSWER, "the answer that the board cannot serve, and changed nothing", None)
    mismatch: AnswerForm | None = declare(ANSWER, "the same, since the value is not the expected one", None)
    needs: str = declare(one_of(NEEDS), "as in a protocol's `OPERATIONS`", "")
    again: bool = declare(BOOLEAN, "boards recognise repeats, so writes may be retried", False)
    may_stay_busy: bool = declare(BOOLEAN, "it may stay unserved for long", False)
    boards: tuple[str, ...] = declare(TEXTS, "those that serve it; by default all", ())
    # fmt: on

    @classmethod
    def from_json(cls, document: Mapping[str, Any]) -> RequestForm:
        answers: dict[str, Any] = {name: AnswerForm(**document[name]) for name in STATUSES if document[name]}
        return cls(**{**document, **answers, "boards": tuple(document["boards"])})

    @property
    def answers(self) -> dict[str, AnswerForm]:
        """By status. `ok` comes last, since its pattern may be wide enough to match a refusal too."""
        return {name: answer for name in reversed(STATUSES) if (answer := getattr(self, name))}

    @property
    def uses_broker(self) -> bool:
        return bool(self.topic) or any(answer.topic for answer in self.answers.values())

    def sends(self, placeholder: str) -> bool:
        return "{" + placeholder + "}" in self.text + self.topic

    def is_served_by(self, board: str) -> bool:
        return not self.boards or board in self.boards

    def to_table(self) -> dict[str, Any]:
        answers = {name: ANSWER_KEYS.values_of(answer) for name, answer in self.answers.items()}
        return FORM_KEYS.values_of(self) | answers


FORM_KEYS = TableKeys(CAMPAIGN_FILE, "[under_test.requests.NAME]",
    "An operation that clients ask for.", keys_of(RequestForm))  # fmt: skip


def read_request_forms(parent: TomlTable, name: str) -> dict[str, RequestForm]:
    table = parent.get_table(name)
    return {operation: _read_request_form(table, operation) for operation in table.values}


def _read_request_form(parent: TomlTable, name: str) -> RequestForm:
    if not OPERATION_NAME.fullmatch(name):
        raise parent.make_error(name, f"the name {short_repr(name)}", "a word of up to 24 letters, digits, - and _")
    table = parent.get_table(name)
    form = RequestForm(**FORM_KEYS.read(table))
    if not form.sends("request"):
        raise table.make_error("text", "the board could not say which request it answers", "a text with {request}")
    return form
