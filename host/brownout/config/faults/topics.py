"""Reads a campaign's MQTT topics: those to which the host publishes for a user, and topic filters."""

from __future__ import annotations

import re

from ...util.toml_keys import TEXT, TEXTS
from ...util.toml_reader import TomlTable, short_repr

MAX_REQUEST_LENGTH = 400  # characters of a text or topic that the host sends
TOPIC_FILTER = re.compile(r"(?:(?:[^/+#]*|\+)/)*(?:[^/+#]*|\+|#)")


def _read_publish_topic(table: TomlTable, name: str) -> str:
    topic: str = table.get_text(name, max_length=MAX_REQUEST_LENGTH)
    if {*topic} & {*"+#"}:
        raise table.make_error("topic", short_repr(topic), "a topic to publish to, without + and #")
    return topic


def _read_topic_filters(table: TomlTable, name: str) -> tuple[str, ...]:
    topic_filters = tuple(TEXTS.read(table, name))
    for topic_filter in topic_filters:
        if not TOPIC_FILTER.fullmatch(topic_filter):
            raise table.make_error(name, short_repr(topic_filter), "topics with + as a whole level, and # as the last")
    return topic_filters


PUBLISH_TOPIC = TEXT.read_by(_read_publish_topic)
TOPIC_FILTERS = TEXTS.read_by(_read_topic_filters)
