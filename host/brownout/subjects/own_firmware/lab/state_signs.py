"""Reads from a board's lines and messages what state it shows, and whether it leads. Must not judge."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from itertools import chain
from typing import Any

from paho.mqtt.client import topic_matches_sub

from ....config.campaign.shared_state import StateSign
from ....config.campaign.under_test import UnderTest
from ....util.patterns import TimeLimitedPattern, captured_key_values
from ..checks.shown_states import NO_STATE, ROLE, SHOWS, SINGLE_KEY

Observation = tuple[str, dict[str, Any]]  # the kind and the fields of an event


class StateSignReader:
    def __init__(self, under_test: UnderTest, compile_pattern: Callable[[str], TimeLimitedPattern]) -> None:
        self._under_test, self._signs = under_test, under_test.state_signs
        self._patterns = {
            name: compile_pattern(text) for name, sign in self._signs.items() if (text := sign.line or sign.payload)
        }

    def read_line(self, text: str) -> Iterator[Observation]:
        return self._read_signs({name: "" for name, sign in self._signs.items() if sign.line}, text)

    def has_topic(self, board: str, topic: str) -> bool:
        return any(self._matches_topic(sign, board, topic) for sign in self._signs.values())

    def read_message(self, board: str, topic: str, text: str) -> Iterator[Observation]:
        signs = {name: sign for name, sign in self._signs.items() if self._matches_topic(sign, board, topic)}
        return self._read_signs({name: find_wildcard_levels(sign.topic, topic) for name, sign in signs.items()}, text)

    def _read_signs(self, topic_keys: Mapping[str, str], text: str) -> Iterator[Observation]:
        found = {name: list(self._read_text(name, text, topic_key)) for name, topic_key in topic_keys.items()}
        if found.get("follows"):  # "following the master" may match `leads` too
            found.pop("leads", None)
        return chain.from_iterable(found.values())

    def read_expression(self, name: str, report: Mapping[str, Any]) -> Iterator[Observation]:
        """report: see notices.parse_expression_notice."""
        if "error" in report:
            yield NO_STATE, {"sign": name, "error": report["error"]}
        elif name == "leads":
            yield ROLE, {"leads": bool(report.get("is_true"))}
        else:
            yield from ((SHOWS, {"key": key, "value": value}) for key, value in report.get("values", {}).items())

    def _matches_topic(self, sign: StateSign, board: str, topic: str) -> bool:
        return bool(sign.topic) and topic_matches_sub(self._under_test.topic_for_board(board, sign.topic), topic)

    def _read_text(self, name: str, text: str, topic_key: str) -> Iterator[Observation]:
        values = read_values(self._patterns.get(name), text, topic_key)
        if values is None:
            return
        if name != "state":
            yield ROLE, {"leads": name == "leads"}
            return
        yield from ((SHOWS, {"key": key, "value": value}) for key, value in values)


def read_values(pattern: TimeLimitedPattern | None, text: str, topic_key: str) -> list[tuple[str, str]] | None:
    """The keys and values that a line or a message shows; None if it does not match. Without a pattern it is one value.

    topic_key: the part of the message's topic that its wildcards stand for.
    """
    values = [(SINGLE_KEY, text.strip())]
    if pattern is not None:
        if not (match := pattern.search(text)):
            return None
        values = captured_key_values(match)
    return [
        ("/".join(part for part in (topic_key, key) if part not in ("", SINGLE_KEY)) or SINGLE_KEY, value)
        for key, value in values
    ]


def find_wildcard_levels(topic_filter: str, topic: str) -> str:
    """The part of the topic that + and # stand for."""
    filters, levels = topic_filter.split("/"), topic.split("/")
    matched = [level for pattern, level in zip(filters, levels, strict=False) if pattern == "+"]
    return "/".join(matched + (levels[len(filters) - 1 :] if filters[-1] == "#" else []))
