"""Notices for `new outage` that boards talk to each other, and suggests `state` and `leads` for them.

Must not ask questions or listen.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import permutations
from typing import Any, NamedTuple, TypeVar

from paho.mqtt.client import topic_matches_sub

from ....config.campaign.shared_state import StateSign
from ....config.campaign.under_test import LINE, TOPIC, UnderTest
from ....config.rig.health_checks import MAX_PATTERN_LENGTH, BoardOverrides, HealthCheckSpec
from ....util.patterns import TimeLimitedPattern
from .listening import ObservedMqttClient, TimedTexts
from .suggestions import (
    FAILURE_WORDS,
    KEY_VALUE_PAIR,
    Suggestion,
    can_serve_as_health_check,
    patterns_for_lines,
    regex_parts_for_text,
)

STATE_WORDS = re.compile(
    r"state|colou?r|\bmode|preset|scene|pattern|level|bright|\bshow|\bvalue|setpoint|\bis\b|\boff\b"
    r"|\bon\b(?! )",  # but not as in "listening on"
    re.IGNORECASE,
)
LEADER_WORDS = re.compile(r"\b(?:lead(?:er|ing|s)?|master|root|primary|coordinator)\b", re.IGNORECASE)
FOLLOWER_WORDS = re.compile(r"\b(?:follow\w*|slave|backup|standby|step\w* down)\b", re.IGNORECASE)
LAST_WORD = re.compile(r"(?<=[\s:=])(?P<value>[^\s:=]+|\([^()]*\))$")
SettingsT = TypeVar("SettingsT", UnderTest, BoardOverrides)


class StateChoice(NamedTuple):
    """is_likely: its words speak of a state."""

    sign: StateSign
    example: str
    is_likely: bool


def list_common_subscriptions(clients: Sequence[ObservedMqttClient]) -> set[str]:
    return {
        topic for one, other in permutations(clients, 2) for topic in one.subscriptions if topic in other.subscriptions
    }


def do_clients_talk(clients: Sequence[ObservedMqttClient]) -> bool:
    """Whether one of these clients subscribes to what another publishes."""
    return any(
        topic_matches_sub(topic_filter, topic)
        for sender, receiver in permutations(clients, 2)
        for topic in {topic for _, topic in sender.topics}
        for topic_filter in receiver.subscriptions
    )


def suggest_states(
    lines: Mapping[str, TimedTexts], suggestions: Sequence[Suggestion], under_test: UnderTest
) -> list[StateChoice]:
    """Values that several boards printed alike in the end, and topics that each has. The likeliest comes first."""
    last_values: dict[str, dict[str, str]] = defaultdict(dict)  # by pattern, and then by board
    examples: dict[str, str] = {}
    for board, board_lines in lines.items():
        for text in reversed(dict.fromkeys(text for _, text in reversed(board_lines))):
            for pattern, value in iter_value_patterns(text):
                last_values[pattern][board], examples[pattern] = value, text
    choices = []
    for pattern, values in last_values.items():
        if len(values) > 1 and len({*values.values()}) == 1:
            is_likely = bool(STATE_WORDS.search(pattern.replace("<value>", "")))
            example = f'"{examples[pattern]}": {min(values.values())}'
            choices.append(StateChoice(StateSign(line=pattern), example, is_likely))
    for suggestion in suggestions:
        kind, topic = suggestion.health_check
        names = {board: under_test.topic_for_board(board, "{board}") for board in suggestion.topic_names}
        if kind == TOPIC and "{board}" in topic and len(names) > 1 and names == suggestion.topic_names:
            choices.append(StateChoice(StateSign(topic=topic), topic, bool(STATE_WORDS.search(topic))))
    return sorted(choices, key=lambda choice: not choice.is_likely)


def iter_value_patterns(text: str) -> Iterator[tuple[str, str]]:
    """Yields (pattern, value) for each part of a line that may be a value: its last word, or one that has a name."""
    if not can_serve_as_health_check(text) or any(
        words.search(text) for words in (FAILURE_WORDS, LEADER_WORDS, FOLLOWER_WORDS)
    ):
        return
    matches = {match.start("value"): match for match in (*KEY_VALUE_PAIR.finditer(text), *LAST_WORD.finditer(text))}
    for start, match in matches.items():
        value_pattern = ".+" if match.re is LAST_WORD else r"[\w.+-]+"
        pattern = f"^{''.join(regex_parts_for_text(text[:start]))}(?P<value>{value_pattern})"
        if len(pattern) <= MAX_PATTERN_LENGTH:
            yield pattern, match["value"]


def suggest_roles(lines: Mapping[str, TimedTexts]) -> tuple[StateSign | None, StateSign | None]:
    """Returns `leads`, if one board alone ended with a line that speaks of leading, and `follows` for the others."""
    last_lines = [
        next((text for _, text in reversed(entries) if LEADER_WORDS.search(text) or FOLLOWER_WORDS.search(text)), "")
        for entries in lines.values()
    ]
    patterns = patterns_for_lines([text for text in last_lines if text])
    follower_patterns = [patterns[text] for text in last_lines if FOLLOWER_WORDS.search(text)]
    claims = [patterns[text] for text in last_lines if text and not FOLLOWER_WORDS.search(text)]
    if len(claims) != 1:
        return None, None
    return StateSign(line=claims[0]), StateSign(line=follower_patterns[0]) if follower_patterns else None


def widen_signs_of_work(under_test: UnderTest, suggestions: Sequence[Suggestion]) -> UnderTest:
    """A sign of work that shows the state or the role has to match the line with any other state or role, too."""
    roles = [sign.line for sign in (under_test.leads, under_test.follows) if sign]
    patterns = filter(None, (under_test.state.line if under_test.state else "", "|".join(roles)))
    wider_signs: dict[HealthCheckSpec | None, HealthCheckSpec] = {
        suggestion.health_check: (LINE, pattern)
        for pattern in patterns
        for suggestion in suggestions
        if suggestion.health_check[0] == LINE and TimeLimitedPattern(pattern).search(suggestion.example)
    }

    def widen(settings: SettingsT) -> SettingsT:
        signs = {"works": settings.works, "alone": settings.alone}
        changes: dict[str, Any] = {name: wider_signs[sign] for name, sign in signs.items() if sign in wider_signs}
        return replace(settings, **changes)

    return replace(widen(under_test), boards={board: widen(own) for board, own in under_test.boards.items()})
