"""Reads the topics to which the host publishes for a user: for a retained command, or a test message."""

from __future__ import annotations

from ...util.toml_keys import TEXT
from ...util.toml_reader import TomlTable, short_repr

MAX_REQUEST_LENGTH = 400  # characters of a text or topic that the host sends


def _read_publish_topic(table: TomlTable, name: str) -> str:
    topic: str = table.get_text(name, max_length=MAX_REQUEST_LENGTH)
    if {*topic} & {*"+#"}:
        raise table.make_error("topic", short_repr(topic), "a topic to publish to, without + and #")
    return topic


PUBLISH_TOPIC = TEXT.read_by(_read_publish_topic)
