"""Notices for `new outage` that boards talk to each other, and suggests `state` and `leads` for them.

Must not ask questions or listen.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import islice, permutations
from typing import Any, NamedTuple, TypeVar

from paho.mqtt.client import topic_matches_sub

from ....config.campaign.shared_state import StateSign
from ....config.campaign.under_test import LINE, TOPIC, UnderTest
from ....config.rig.health_checks import MAX_PATTERN_LENGTH, BoardOverrides, HealthCheckSpec
from ....util.patterns import TimeLimitedPattern
from .listening import ObservedMqttClient, OutputCapture, TimedTexts
from .lists import find_list_spans
from .suggestions import (
    FAILURE_WORDS,
    KEY_VALUE_PAIR,
    Suggestion,
    can_serve_as_health_check,
    patterns_for_lines,
    regex_parts_for_text,
)
from .trial_faults import LONE_START_S

STATE_WORDS = re.compile(
    r"state|colou?r|\bmode|preset|scene|pattern|level|bright|\bshow|\bvalue|setpoint|\bis\b|\boff\b"
    r"|\bon\b(?! )",  # but not as in "listening on"
    re.IGNORECASE,
)
LEADER_WORDS = re.compile(r"\b(?:lead(?:er|ing|s)?|master|root|primary|coordinator)\b", re.IGNORECASE)
FOLLOWER_WORDS = re.compile(r"\b(?:follow\w*|slave|backup|standby|step\w* down)\b", re.IGNORECASE)
LAST_WORD = re.compile(r"(?<=[\s:=])(?P<value>[^\s:=]+|\([^()]*\))$")
# A label ends with a colon or an equals sign, or before a number, a bracket or a word with a comma.
LABEL_END = re.compile(r"(?:: +|= *|(?<=[A-Za-z]{3}):|(?<=[A-Za-z]) +(?=[\[({'\"]|\S*[\d,]))(?=[^\s=:])")
FIRST_WORD = re.compile(r"^[^A-Za-z]*[A-Za-z_]+ +(?=[A-Za-z])")  # the label, if there are only words after it
MAX_LABELS = 4  # in one line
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
    capture: OutputCapture, suggestions: Sequence[Suggestion], under_test: UnderTest
) -> list[StateChoice]:
    """Values that several boards printed alike in the end, and topics that each has. The likeliest comes first."""
    echoes = _list_echo_patterns(capture, suggestions)
    last_values: dict[str, dict[str, str]] = defaultdict(dict)  # by pattern, and then by board
    examples: dict[str, str] = {}
    for board, board_lines in capture.lines.items():
        for text in reversed(dict.fromkeys(text for _, text in reversed(board_lines))):
            for pattern, value in () if any(echo.search(text) for echo in echoes) else iter_value_patterns(text):
                last_values[pattern][board], examples[pattern] = value, text

    choices: list[StateChoice] = []
    shared_lengths: dict[StateSign, int] = {}  # of the values that come from peers; a list says more than its length
    for pattern, values in last_values.items():
        if len(values) > 1 and len({*values.values()}) == 1:
            sign, value = StateSign(line=pattern), min(values.values())
            is_list = any(first <= len("label ") for first, _ in find_list_spans(f"label {value}"))
            history = _ValueHistory(capture, pattern, values)
            if history.is_steady and history.comes_from_peers and (is_list or history.has_settled_early):
                shared_lengths[sign] = len(value)
            has_state_words = bool(STATE_WORDS.search(pattern.replace("<value>", "")))
            is_likely = has_state_words or sign in shared_lengths or (is_list and history.is_steady and history.recurs)
            choices.append(StateChoice(sign, f'"{examples[pattern]}": {value}', is_likely))
    for suggestion in suggestions:
        kind, topic = suggestion.health_check
        names = {board: under_test.topic_for_board(board, "{board}") for board in suggestion.topic_names}
        is_own_topic = kind == TOPIC and "{board}" in topic and not suggestion.is_echo
        if is_own_topic and len(names) > 1 and names == suggestion.topic_names:
            choices.append(StateChoice(StateSign(topic=topic), topic, bool(STATE_WORDS.search(topic))))
    return sorted(choices, key=lambda choice: (-shared_lengths.get(choice.sign, 0), not choice.is_likely))


def _list_echo_patterns(capture: OutputCapture, suggestions: Sequence[Suggestion]) -> list[TimeLimitedPattern]:
    """A line that a board also prints unasked, such as its level at the start, shows a value of its own."""
    echoes = (one.health_check for one in suggestions if one.is_echo)
    patterns = [TimeLimitedPattern(expression) for kind, expression in echoes if kind == LINE]
    unasked_lines = capture.unasked.distinct_lines if capture.unasked else []
    return [pattern for pattern in patterns if not any(map(pattern.search, unasked_lines))]


class _ValueHistory:
    """How a value came about in the last boot. final_values: by board, as they were printed last."""

    def __init__(self, capture: OutputCapture, pattern: str, final_values: Mapping[str, str]) -> None:
        self._capture, self._pattern, self._final_values = capture, TimeLimitedPattern(pattern), final_values
        self._start_s = max(capture.start_times_s, default=0.0)
        self._values = {board: self._read_values(capture.lines[board], self._start_s) for board in final_values}
        other_times_s = (
            at_s for board, values in self._values.items() for at_s, value in values if value != final_values[board]
        )
        self._last_other_s = max(other_times_s, default=self._start_s)  # when a board last showed another value

    def _read_values(self, lines: TimedTexts, since_s: float = 0.0) -> TimedTexts:
        matches = ((at_s, self._pattern.search(text)) for at_s, text in lines if at_s >= since_s)
        return [(at_s, match["value"]) for at_s, match in matches if match]

    @property
    def is_steady(self) -> bool:
        """A counter or a clock is alike only because the boards have started together."""
        end_s = max(self._capture.ended_s, *(lines[-1][0] for lines in self._capture.lines.values() if lines))
        return self._last_other_s <= (self._start_s + end_s) / 2

    @property
    def has_settled_early(self) -> bool:
        """Otherwise a board that was started apart may just not have got as far."""
        return self._last_other_s <= self._start_s + LONE_START_S

    @property
    def recurs(self) -> bool:
        return all(len(values) > 1 for values in self._values.values())

    @property
    def comes_from_peers(self) -> bool:
        """Whether a board ended with another value when it was started apart from the others."""
        apart = self._capture.lone_lines
        return any(
            values[-1][1] != final_value
            for board, final_value in self._final_values.items()
            if (values := self._read_values(apart.get(board, [])))
        )


def iter_value_patterns(text: str) -> Iterator[tuple[str, str]]:
    """Yields (pattern, value) for each part of a line that may be a value.

    That is a word with a name, the last word, or all that follows a label. A part of a list is none.
    """
    if not can_serve_as_health_check(text) or any(
        words.search(text) for words in (FAILURE_WORDS, LEADER_WORDS, FOLLOWER_WORDS)
    ):
        return
    patterns_by_start = {match.start("value"): [r"[\w.+-]+"] for match in KEY_VALUE_PAIR.finditer(text)}
    patterns_by_start |= {match.start("value"): [".+"] for match in LAST_WORD.finditer(text)}
    for match in [*islice(LABEL_END.finditer(text), MAX_LABELS)] or FIRST_WORD.finditer(text):
        if ".+" not in (patterns := patterns_by_start.setdefault(match.end(), [])):
            patterns.append(".+")

    list_spans = find_list_spans(text)
    for start, value_patterns in patterns_by_start.items():
        for value_pattern in value_patterns:
            value = re.match(value_pattern, text[start:])
            pattern = f"^{''.join(regex_parts_for_text(text[:start]))}(?P<value>{value_pattern})"
            if not value or len(pattern) > MAX_PATTERN_LENGTH:
                continue
            if not any(first < edge < last for edge in (start, start + value.end()) for first, last in list_spans):
                yield pattern, value[0]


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
