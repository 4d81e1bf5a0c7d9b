"""Tells what boards do by themselves from what they do only after test messages. Must not listen or send anything.

The time of a line does not tell: a slow loop answers a minute late, in the rhythm of its own reports. So the output
is compared with that of fresh boards which were never sent anything.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from ....config.campaign.under_test import PeriodicRequest
from ....config.rig.health_checks import LINE, TOPIC
from ....util.patterns import TimeLimitedPattern
from .command_topics import fill_in_names
from .listening import OutputCapture, TimedTexts
from .suggestions import (
    FAILURE_WORDS,
    REFUSAL_WORDS,
    Suggestion,
    build_suggestions,
    patterns_for_lines,
    rank_suggestion,
)

MORE_OFTEN_FACTOR = 1.5  # a sign that comes this much more often with test messages also answers them
MAX_COMPARED_TEXTS = 200  # of one sign


def list_own_signs(unasked: OutputCapture, until_s: float = 0.0) -> list[Suggestion]:
    """Those that recur in a capture without test messages."""
    lines = {board: [*entries] for board, entries in unasked.lines.items()}  # another thread may add to them
    signs = build_suggestions(lines, unasked.clients, unasked.start_times_s, until_s or unasked.ended_s)
    return [sign for sign in signs if sign.periods_s]


def rank_unasked_first(capture: OutputCapture, asked_signs: Sequence[Suggestion]) -> list[Suggestion]:
    """Marks answers and echoes among the capture's suggestions, and adds what came too late for it."""
    signs = list(asked_signs)
    if capture.unasked is not None:
        own_signs = list_own_signs(capture.unasked)
        signs = [_compare_with_own(sign, own_signs) for sign in signs]
        signs += [own for own in own_signs if not any(_is_same(sign, own) for sign in asked_signs)]
    if capture.request is not None and capture.request_times_s:
        echoes = _EchoFinder(capture, capture.request)
        signs = [replace(sign, is_echo=echoes.is_echo(sign)) for sign in signs]
    return sorted(signs, key=rank_suggestion)


def _is_same(sign: Suggestion, other: Suggestion) -> bool:
    """The numbers in two boots may have led to different expressions for one line."""
    if sign.health_check[0] == other.health_check[0] == LINE:
        return bool(TimeLimitedPattern(sign.health_check[1]).search(other.example))
    return sign.health_check == other.health_check


def _compare_with_own(sign: Suggestion, own_signs: Sequence[Suggestion]) -> Suggestion:
    own = next((own for own in own_signs if _is_same(sign, own)), None)
    if own is None:
        return replace(sign, is_answer=bool(sign.periods_s), needs_requests=bool(sign.periods_s))

    # A campaign has to allow for the slower of the two rhythms.
    periods_s = {board: max(period_s, sign.periods_s.get(board, 0)) for board, period_s in own.periods_s.items()}
    is_more_often = any(
        MORE_OFTEN_FACTOR * period_s < own.periods_s.get(board, 0) for board, period_s in sign.periods_s.items()
    )
    return replace(
        sign,
        periods_s=periods_s,
        topic_names=sign.topic_names | own.topic_names,
        delay_s=max(sign.delay_s, own.delay_s),
        is_answer=False,
        needs_requests=False,
        also_answers=sign.is_answer or is_more_often,
    )


class _EchoFinder:
    """Finds the lines and topics that recur only with the test messages, and repeat them or complain of them."""

    def __init__(self, capture: OutputCapture, request: PeriodicRequest) -> None:
        self._capture, self._request = capture, request
        self._request_topics = fill_in_names(request.topic, capture.clients)
        self._request_text = re.compile(rf"(?<!\w){re.escape(request.text)}(?!\w)")
        self._lines_by_expression: dict[str, TimedTexts] = defaultdict(list)
        expressions = patterns_for_lines(capture.distinct_lines)
        for at_s, text in sorted(entry for lines in capture.lines.values() for entry in lines):
            self._lines_by_expression[expressions[text]].append((at_s, text))

    def is_echo(self, sign: Suggestion) -> bool:
        if sign.periods_s and not sign.is_answer:
            return False
        if sign.health_check[0] == TOPIC and sign.example in self._request_topics:
            return True
        request_times_s = self._capture.request_times_s
        texts = [entry for entry in self._list_texts(sign) if entry[0] > request_times_s[0]][-MAX_COMPARED_TEXTS:]
        is_quoted = 2 * sum(self._speaks_of_request(text) for _, text in texts) > len(texts)
        is_counted = "{count}" in self._request.text and _repeats_counts(texts, request_times_s)
        return is_quoted or is_counted

    def _list_texts(self, sign: Suggestion) -> TimedTexts:
        """The lines of this kind, or the last level and the payload of these messages."""
        kind, expression = sign.health_check
        if kind == LINE:
            return self._lines_by_expression[expression]
        topics = {expression.replace("{board}", name) for name in sign.topic_names.values()}
        messages = (message for message in self._capture.messages if message[1] in topics)
        return [(at_s, f"{topic.rpartition('/')[2]} {payload}") for at_s, topic, payload in messages]

    def _speaks_of_request(self, text: str) -> bool:
        is_complaint = FAILURE_WORDS.search(text) or REFUSAL_WORDS.search(text)
        return bool(is_complaint or self._request_text.search(text) or any(one in text for one in self._request_topics))


def _repeats_counts(texts: TimedTexts, request_times_s: Sequence[float]) -> bool:
    """Whether most texts have the number of a message that had been sent by then, and not always the same."""
    numbers = [{*re.findall(r"(?<![\d.])\d{1,9}(?!\.?\d)", text)} for _, text in texts]
    constants = set.intersection(*numbers) if numbers else set()
    echo_count = sum(
        any(1 <= int(number) <= bisect_right(request_times_s, at_s) for number in found - constants)
        for (at_s, _), found in zip(texts, numbers, strict=True)
    )
    return 2 * echo_count > len(texts)
