"""Keeps each board's observation: the values of [under_test.observe] and of `state`, as the user's rules get them.

They come from console lines, from MQTT messages, and from the reports of rom/lib/stock/observations.py. Each change
becomes an event, like the report of a protocol's `observe`. Must not judge.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from paho.mqtt.client import topic_matches_sub

from ....config.campaign.observed_values import STATE_NAME, ObservedValue
from ....config.campaign.under_test import UnderTest
from ....errors import UsageError
from ....history.observation_log import LoggedValue
from ....history.observation_reports import PLAIN_TEXT_KEY
from ....protocols.hooks import OBSERVED_EVENT
from ....util.patterns import TimeLimitedPattern
from ..checks.observations import FIRST_SEEN
from ..checks.shown_states import NO_STATE, SINGLE_KEY
from .state_signs import find_wildcard_levels, read_values

STATE = ""  # stands for `state` among the names of the observed values
Observation = dict[str, Any]
ChangeListener = Callable[[str, Collection[str]], None]  # a board, and the names that it has just shown


@dataclass
class BoardValues:
    """What one board has shown in its current boot. A value is replaced, and never changed in place."""

    sources: Mapping[str, ObservedValue]
    values: dict[str, Any] = field(default_factory=dict)  # by name; that of STATE is a dictionary of its keys
    is_running: bool = False
    report_pieces: list[str] = field(default_factory=list)
    recorded: Observation | None = None  # as in its last event


class ObservationKeeper:
    """Its caller holds the observer's lock. emit(board, kind, fields): records an event."""

    def __init__(
        self,
        under_test: UnderTest,
        boards: Iterable[str],
        compile_pattern: Callable[[str], TimeLimitedPattern],
        emit: Callable[[str, str, dict[str, Any]], None],
    ) -> None:
        self._under_test, self._emit = under_test, emit
        self._boards = {board: BoardValues(self._list_sources(board)) for board in boards}
        sources = (source for shown in self._boards.values() for source in shown.sources.values())
        self._patterns = {text: compile_pattern(text) for source in sources if (text := source.line or source.payload)}
        self._seen_names: set[str] = set()
        self._last_errors: dict[str, str] = {}  # by name
        self.listeners: list[ChangeListener] = []
        self.errors: list[UsageError] = []  # the run must end with the first

    def _list_sources(self, board: str) -> dict[str, ObservedValue]:
        sources, state = self._under_test.list_observed_values(board), self._under_test.state
        if state is not None and (not state.boards or board in state.boards):
            source = ObservedValue(
                line=state.line, topic=state.topic, payload=state.payload, expression=state.expression
            )
            return {STATE: source, **sources}
        return sources

    def list_sources(self, board: str) -> Mapping[str, ObservedValue]:
        return self._boards[board].sources

    def find_observation(self, board: str, forgotten_names: Collection[str] = ()) -> Observation | None:
        """None for a board without power. forgotten_names: these are given as they are at a boot."""
        shown = self._boards[board]
        if not shown.is_running:
            return None
        observation: Observation = {}
        for name, source in shown.sources.items():
            value = None if name in forgotten_names else shown.values.get(name)
            if name == STATE:
                observation |= value or ({} if self._has_keys(source) else {STATE_NAME: None})
            else:
                observation[name] = (value or 0) if source.pin is not None else value
        return observation

    def _has_keys(self, source: ObservedValue) -> bool:
        pattern = self._patterns.get(source.line or source.payload)
        has_wildcard = "+" in source.topic or "#" in source.topic
        return has_wildcard or (pattern is not None and "key" in pattern.groupindex)

    # Starts and stops.

    def begin_boot(self, board: str) -> None:
        shown = self._boards[board] = BoardValues(self._boards[board].sources, is_running=True)
        self._announce(board, shown.sources)

    def end_boot(self, board: str) -> None:
        """Whatever arrives from now on is late, and must not bring the board back."""
        if self._boards[board].is_running:
            self._boards[board].is_running = False
            self._announce(board, ())

    def end_program(self, board: str) -> None:
        """For a board in deep sleep. It drives no pin and has no variables, but what it has said still stands."""
        shown = self._boards[board]
        lost_names = [name for name, source in shown.sources.items() if source.needs_project]
        shown.values |= dict.fromkeys(lost_names)
        self._announce(board, lost_names)

    # What the boards show.

    def read_line(self, board: str, text: str) -> None:
        sources = self._boards[board].sources
        self._read_text(board, text, {name: "" for name, source in sources.items() if source.line})

    def has_topic(self, board: str, topic: str) -> bool:
        return bool(self._match_topic(board, topic))

    def read_message(self, board: str, topic: str, text: str) -> None:
        self._read_text(board, text, self._match_topic(board, topic))

    def _match_topic(self, board: str, topic: str) -> dict[str, str]:
        """The names of the values that come on this topic, each with what its wildcards stand for."""
        return {
            name: find_wildcard_levels(source.topic, topic)
            for name, source in self._boards[board].sources.items()
            if source.topic and topic_matches_sub(self._under_test.topic_for_board(board, source.topic), topic)
        }

    def _read_text(self, board: str, text: str, topic_keys: Mapping[str, str]) -> None:
        shown, new_values = self._boards[board], {}
        for name, topic_key in topic_keys.items():
            source = shown.sources[name]
            pairs = read_values(self._patterns.get(source.line or source.payload), text, topic_key)
            if pairs is None:
                continue
            if name == STATE or self._has_keys(source):
                new_values[name] = (shown.values.get(name) or {}) | dict(pairs)
            else:
                new_values[name] = dict(pairs).get(SINGLE_KEY)
        self._update(board, new_values, seen_names=new_values)

    def read_report_piece(self, board: str, piece: str, *, is_last: bool) -> None:
        shown = self._boards[board]
        shown.report_pieces.append(piece)
        if not is_last:
            return
        text, shown.report_pieces = "".join(shown.report_pieces), []
        try:
            levels, results = LoggedValue(text).value
        except (SyntaxError, ValueError, TypeError):
            return  # a fault has damaged it on the cable; the next report has all values again
        new_values: dict[str, Any] = {}
        seen_names = []
        for name, source in shown.sources.items():
            if source.pin is not None:
                level = levels[source.pin]
                new_values[name] = int(level == (0 if source.inverted else 1))
                seen_names += [] if level is None else [name]
            elif source.expression:
                outcome, value = results[name]
                new_values[name] = value if outcome == "value" else None
                seen_names += [name] if outcome == "value" else []
                self._note_failed_expression(board, name, outcome, value)
        self._update(board, new_values, seen_names)

    def _note_failed_expression(self, board: str, name: str, outcome: str, reason: str) -> None:
        if outcome == "not plain":
            allowed = "numbers, strings, bytes, None, and tuples, lists, sets or dictionaries of those"
            self.errors.append(UsageError(f"observe.{name}: its value on {board} holds a {reason}; allowed: {allowed}"))
        elif outcome == "error" and name and name not in self._seen_names and self._last_errors.get(name) != reason:
            self._last_errors[name] = reason
            self._emit(board, NO_STATE, {"sign": f"observe.{name}", "error": reason})

    def _update(self, board: str, new_values: Mapping[str, Any], seen_names: Iterable[str]) -> None:
        """seen_names: those of the values that come from the program, and are not merely what they are at a boot."""
        shown = self._boards[board]
        if not (new_values and shown.is_running):
            return
        for name in seen_names:
            if name not in self._seen_names:
                self._seen_names.add(name)
                self._emit(board, FIRST_SEEN, {"name": name})
        shown.values |= new_values
        self._announce(board, new_values)

    def _announce(self, board: str, names: Collection[str]) -> None:
        shown, observation = self._boards[board], self.find_observation(board)
        if observation is not None and observation != shown.recorded:
            shown.recorded = observation
            self._emit(board, OBSERVED_EVENT, {PLAIN_TEXT_KEY: repr(observation), "changes": 1})
        for listener in self.listeners:
            listener(board, names)
