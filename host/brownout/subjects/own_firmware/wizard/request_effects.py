"""Finds out what test messages have done to the boards of `new outage`. Must not send anything.

Answers are recognised by the rules of a run, so a campaign asks only for those that its run will see.
"""

from __future__ import annotations

from itertools import count

from ....config.campaign.under_test import PeriodicRequest
from ..checks.answers import AnswerFinder
from ..lab.requests import request_lateness
from .command_topics import fill_in_names
from .listening import OutputCapture
from .suggestions import patterns_for_lines


def find_first_request_s(request: PeriodicRequest, ready_s: float) -> float:
    """When a run sends the first message that reaches a board. Both times count from when the board got power."""
    times_s = (request.every_s * (number + request_lateness(number)) for number in count(1))
    return next(at_s for at_s in times_s if at_s > ready_s)


def is_answered(capture: OutputCapture) -> bool:
    """Whether some board was still answering the last test messages."""
    return bool(capture.request_times_s) and any(_has_answered(capture, board) for board in capture.lines)


def _has_answered(capture: OutputCapture, board: str) -> bool:
    assert capture.request is not None
    outputs = [(at_s, "", text) for at_s, text in capture.lines[board]]
    if client := capture.clients.get(board):
        own_topics = {topic for _, topic in client.topics} - fill_in_names(capture.request.topic, capture.clients)
        outputs += [(at_s, topic, text) for at_s, topic, text in capture.messages if topic in own_topics]

    # The boards are tried without a network afterwards, and what they say then answers nothing.
    since_s, until_s = capture.powered_s or 0.0, capture.heard_until_s
    finder, sent_count = AnswerFinder(capture.request), 0
    for at_s, topic, text in sorted(output for output in outputs if since_s <= output[0] <= until_s):
        for sent_s in (sent_s for sent_s in capture.request_times_s[sent_count:] if sent_s <= at_s):
            sent_count += 1
            finder.record_request(sent_count, int(sent_s * 1e9))
        list(finder.match_output(topic, text, int(at_s * 1e9)))
    return bool(finder.find_answering_channels(int(until_s * 1e9)))


def list_output(capture: OutputCapture, since_s: float = 0.0) -> list[str]:
    """The lines and topics of all boards."""
    outputs = (*capture.lines.values(), *(client.topics for client in capture.clients.values()))
    return [text for entries in outputs for at_s, text in entries if at_s > since_s]


def list_output_since_request(capture: OutputCapture) -> list[str]:
    return list_output(capture, min(capture.request_times_s, default=capture.elapsed_s))


def has_effect(asked: OutputCapture, unasked: OutputCapture) -> bool:
    """Whether the boards wrote to their flash, or showed a kind of line or a topic, only with test messages."""
    if asked.has_written_flash and not unasked.has_written_flash:
        return True
    asked_texts, usual_texts = list_output_since_request(asked), list_output(unasked)
    patterns = patterns_for_lines([*asked_texts, *usual_texts])
    return bool({patterns[text] for text in asked_texts} - {patterns[text] for text in usual_texts})
