"""Looks for an input that changes what boards share, where a short press of a button does not.

Each is tried on freshly started boards, since a program may not survive a text that it does not expect.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import pairwise

from ....config.campaign.shared_state import BoardInput
from ....config.campaign.under_test import UnderTest
from ....config.rig.file import Rig
from .command_topics import rank_harmless_topics
from .console_commands import list_words
from .mirrors import find_mirror
from .survey import Survey
from .surveyor import survey_inputs

TEXTS = (("{count}",), ("set {count}",), ("on", "off"), ("ON", "OFF"), ("1", "0"))
MAX_TOPICS = 2
MAX_OWN_WORDS = 3
LONG_IDLE_S = 130.0  # enough for boards that talk every two minutes
MAX_SLEEP_S = 900.0  # a deep sleep of up to this length is waited for


def try_other_inputs(rig: Rig, under_test: UnderTest, survey: Survey) -> Survey:
    """Returns the survey with the first inputs that the boards mirrored, or else with the rhythm of their talk."""
    board_count = len(survey.activities)
    may_talk = survey.is_cluster or survey.subscriptions or any(one.reads_console for one in survey.activities.values())
    if board_count < 2 or survey.has_ended or not may_talk or find_mirror(survey):
        return survey
    for inputs in filter(None, _iter_plans(survey, under_test)):
        other = survey_inputs(rig, board_count, under_test, inputs)
        if not other.has_ended and find_mirror(other):
            return replace(other, pages=survey.pages)
    if survey.contact_period_s or not survey.is_cluster:
        return survey
    sleeps_s = (activity.longest_sleep_s for activity in survey.activities.values())
    idle_s = LONG_IDLE_S + max((sleep_s for sleep_s in sleeps_s if sleep_s <= MAX_SLEEP_S), default=0.0)
    return replace(survey, idle_contacts_s=survey_inputs(rig, board_count, under_test, [], idle_s).idle_contacts_s)


def _iter_plans(survey: Survey, under_test: UnderTest) -> Iterator[list[BoardInput]]:
    # A pin may be a switch, which stays at each level.
    switches = dict.fromkeys(replace(press, for_s=0.0) for press in survey.presses if press and not press.text)
    yield [replace(switch, level=level) for switch in switches for level in (switch.level, 1 - switch.level)]
    names = [*survey.activities]
    boards = names[0], names[-1]
    channels = [{board: "" for board in boards if survey.activities[board].reads_console}]
    topics = {board: _list_own_topics(survey, board) for board in boards}
    channels += [{board: own[index] for board, own in topics.items() if own[index:]} for index in range(MAX_TOPICS)]
    for channel in filter(None, channels):
        for texts in dict.fromkeys([*TEXTS, *_list_own_texts(under_test, min(channel))]):
            inputs = (BoardInput(each_fault=True, boards=(one,), text=texts, topic=channel[one]) for one in channel)
            yield [entry for entry in inputs for _ in range(2)]


def _list_own_texts(under_test: UnderTest, board: str) -> list[tuple[str, ...]]:
    """A word of the program may take a number, or undo the word before it."""
    words = list_words(under_test, board)[:MAX_OWN_WORDS]
    return [*((f"{word} {{count}}",) for word in words), *pairwise(words)]


def _list_own_topics(survey: Survey, board: str) -> list[str]:
    """Those on which only this board listens, and no board speaks. A message for all would pass any partition."""
    others = (topics for other, topics in survey.subscriptions.items() if other != board)
    topics = survey.subscriptions.get(board, set()).difference(*others, *survey.topics.values())
    return rank_harmless_topics(sorted(topic for topic in topics if not {*topic} & {*"+#$"}))
