"""Decides which words of a log are about availability. A relay that is `off` has no outage. Must not read files."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from typing import NamedTuple

from ...util.text_table import Row, split_heading
from ...util.toml_reader import short_repr
from .outage_events import DOWN, FILLERS, NETWORK_WORDS, POWER_UP, POWER_WORDS, UP, find_meaning

UNAVAILABLE = "unavailable"
PLAIN_WORDS = {"on", "off", "1", "0", "true", "false"}  # a switch or a sensor has these states too
AVAILABILITY_WORDS = {"availability", "available", "lwt", "online", "connected", "alive", "reachable"}
_NUMBER_PATTERN = re.compile(r"[-+\u2212]?\d+(?:[.,]\d+)?")


class Doubt(NamedTuple):
    """A choice between two readings of a line, or something in it that is not used."""

    line: int
    text: str


def is_plain_state(word: str) -> bool:
    """Whether it may just as well say nothing about availability, as `off` or a bare `power` do."""
    words = set(split_heading(word.lower())) - FILLERS
    return bool(words) and (words <= PLAIN_WORDS or words <= POWER_WORDS | NETWORK_WORDS)


def read_meanings(rows: Sequence[Row], headings: Collection[str]) -> tuple[dict[int, str | None], list[Doubt]]:
    """By line, what its word means; None for an unknown word. A line that is left out for another reason is missing.

    rows: each with a time, a board and a word. headings: the words of those columns' headings, and of shared topics.
    """
    words = {line: cells[2] for line, cells in rows}
    meanings = {line: None if _is_reading(word) else find_meaning(word) for line, word in words.items()}
    beginning_lines = [line for line, meaning in meanings.items() if meaning not in (None, UP, POWER_UP)]
    clear_lines = [line for line in beginning_lines if not is_plain_state(words[line])]

    if any(word.lower() == UNAVAILABLE for word in words.values()):
        rival_lines = [line for line in clear_lines if words[line].lower() != UNAVAILABLE]
        # Only a log that has nothing but words of availability may use several of them for an outage.
        if rival_lines and all(meanings[line] and not is_plain_state(word) for line, word in words.items()):
            return meanings, _doubt_each(rival_lines, words, f"is taken for an outage, like {UNAVAILABLE!r}")
        states: dict[int, str | None] = {
            line: DOWN if word.lower() == UNAVAILABLE else UP for line, word in words.items()
        }
        return states, _doubt_each(rival_lines, words, f"begins no outage, since the log has {UNAVAILABLE!r} for that")

    plain_lines = [line for line in beginning_lines if is_plain_state(words[line])]
    if not AVAILABILITY_WORDS.isdisjoint(headings):
        return meanings, []
    # A monitor's `status` is a code, of which 0 is one. Other numbers are readings, and so are an entity's states.
    has_readings = "status" not in headings and any(map(_is_reading, words.values()))
    if clear_lines or has_readings or "entity" in headings:
        for line in plain_lines:
            del meanings[line]
        return meanings, _doubt_each(plain_lines, words, "is taken for a state, and begins no outage")
    return meanings, _doubt_each(plain_lines, words, "is taken for an outage, though it may be only a state")


def _is_reading(word: str) -> bool:
    return word not in ("0", "1") and bool(_NUMBER_PATTERN.fullmatch(word))


def _doubt_each(lines: Sequence[int], words: dict[int, str], consequence: str) -> list[Doubt]:
    return [Doubt(line, f"{short_repr(words[line])} {consequence}") for line in lines]
