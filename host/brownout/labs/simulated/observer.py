"""Reads each simulated board's `observe` after its steps, for boards that run protocols or a program.

A step costs one call and one comparison, however many boards there are. rule_judge.py applies the rules.
Must not change the run: it schedules nothing, and draws no random number.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from types import FrameType
from typing import Any

from brownout_node.core import codec, recorder, schema
from brownout_node.core.errors import MessageError

from ...errors import UsageError
from ...protocols.hooks import find_hook_use
from ...protocols.observation_rules import ObservationRules
from ...protocols.registry import MESSAGES, OPERATIONS, error_location
from ...protocols.user_code import is_own_error
from .engine import SimEngine
from .rule_judge import Observation, RuleJudge

Inputs = tuple[Any, bool, Any]  # of a step: its messages, whether it had a tick, and the name of a timer that expired
SCALAR_TYPES = frozenset((type(None), bool, int, float, str, bytes))
_MISSING = object()


def copy_plain_value(value: Any, old: Any = _MISSING) -> Any:
    """A copy that later steps cannot change. It shares what it can with `old`. Raises TypeError for other objects."""
    kind = type(value)
    if kind in SCALAR_TYPES:
        return value
    if kind is type(old) and value == old:
        return old
    if kind is list:
        # A log mostly grows at its end, so only its new entries need a look.
        kept = old if type(old) is list and value[: len(old)] == old else []
        return kept + [copy_plain_value(item) for item in value[len(kept) :]]
    if kind is dict:
        earlier = old if type(old) is dict else {}
        return {
            key: item if type(item) in SCALAR_TYPES else copy_plain_value(item, earlier.get(key, _MISSING))
            for key, item in value.items()
        }
    if kind in (tuple, set, frozenset):
        return (
            value if kind is tuple and SCALAR_TYPES.issuperset(map(type, value)) else kind(map(copy_plain_value, value))
        )
    if kind is bytearray:
        return bytes(value)
    raise TypeError(f"returned a value of type {kind.__name__}")


class Observer(RuleJudge):
    """sources: the text of each protocol that has `observe`, by its name; empty for a program."""

    def __init__(
        self, rules: ObservationRules, engine: SimEngine, sources: Mapping[str, str], board_count: int
    ) -> None:
        super().__init__(rules, engine, board_count)
        self._sources = sources
        self._read_count, self._next_thorough_count = 0, 16

    def _describe_cause(self, cause: tuple[Inputs, Mapping[int, str]]) -> str:
        return f"on {_describe_inputs(*cause)}"

    def read(self, board: Any, inputs: Inputs) -> None:
        """Called after each completed step of a board."""
        if "error" in self.outcome:
            return
        name, node = board.name, board.node
        try:
            observation = self._call_observe(board)
            old = self._running.get(name)
            has_started = bool(self._unstarted) and name in self._unstarted and not node.hooks.waiting
            has_woken = name in self._frozen
            if has_woken:
                self._frozen.remove(name)
            if observation == old and not has_started and name in self._booted:
                if has_woken:
                    self._check_after_waking(name, node.boot, (inputs, board.config.names))
                return
            self._booted.add(name)
            self._unstarted.discard(name)
            if board.hooks is not None and board.hooks.waiting:
                self._unstarted.add(name)
            if observation is None:  # a program that has not shown anything yet
                return
            new = self._copy_observation(observation, self._before.get(name))
            # A board that has lost its journal owes nothing to its past.
            has_past = node.condition == schema.JOURNAL_VALID
            self._take_observation(name, node.boot, new, (inputs, board.config.names), has_past=has_past)
        except BaseException as error:
            if not is_own_error(error):
                raise
            self.outcome["error"] = self._rules.describe_error(error)

    # Calling `observe`.

    def _call_observe(self, board: Any) -> Observation | None:
        node = board.node
        if not self._sources:
            observation: Observation | None = node.protocols[0].observation
            return observation
        # A look at the protocol's whole state is too slow for every step, so it gets rarer as the run goes on.
        count = self._read_count = self._read_count + 1
        is_thorough = count <= 8 or count == self._next_thorough_count
        if count == self._next_thorough_count:
            self._next_thorough_count *= 4
        merged: Observation = {}
        for name in self._sources:
            protocol = node.protocol(name)
            state = _fingerprint(board, protocol) if is_thorough else None
            try:
                values = protocol.observe()
            except BaseException as error:
                if not is_own_error(error):
                    raise
                location = error_location(error, f"{name}.py")
                raise UsageError(f"{location}: observe raised {type(error).__name__}: {error}") from error
            if (
                node._records
                or node._messages
                or node._events
                or (is_thorough and state != _fingerprint(board, protocol))
            ):
                line = (
                    _find_effect_line(board, protocol, f"{name}.py") or find_hook_use(self._sources[name]).observe_line
                )
                raise UsageError(f"{name}.py:{line}: observe has an effect; it may only read the protocol's state")
            if type(values) is not dict:
                raise self._complain(f"returned {type(values).__name__}", [name])
            merged = {**merged, **values} if merged else values
        return merged

    def _copy_observation(self, observation: Observation, earlier: Observation | None) -> Observation:
        try:
            if (earlier is None or observation.keys() != earlier.keys()) and {*map(type, observation)} - {str}:
                raise TypeError("returned a name that is no string")
            copy: Observation = copy_plain_value(observation, earlier)
        except (TypeError, RecursionError) as error:
            raise self._complain(str(error), list(self._sources)) from None
        return copy

    def _complain(self, complaint: str, names: Sequence[str]) -> UsageError:
        places = " or ".join(f"{name}.py:{find_hook_use(self._sources[name]).observe_line}" for name in names)
        return UsageError(
            f"{places}: observe {complaint}; allowed: a dictionary from names to numbers, strings, bytes, None, and"
            " tuples, lists, sets or dictionaries of those"
        )


def _fingerprint(board: Any, protocol: Any) -> object:
    """Changes if the protocol changes its state, draws a random number, sets a timer, or has any other effect."""
    node, checksum = board.node, None
    streams = [stream for name, stream in node._handlers.items() if type(name) is str]
    with suppress(TypeError, RecursionError):  # keys that cannot be sorted, or a list that contains itself
        checksum = recorder.fold([protocol, node.clock, *streams], 0, [node, node.config, board.journal])
    timers = list(board.hooks.timers) if board.hooks is not None else None
    return checksum, timers, len(node._records), len(node._messages), len(node._events)


def _find_effect_line(board: Any, protocol: Any, file: str) -> int | None:
    """Calls `observe` again, line by line. None if it has no effect this time."""
    state, lines = _fingerprint(board, protocol), list[int]()

    def trace(frame: FrameType, event: str, _argument: object) -> Any:
        if frame.f_code.co_filename != file:
            return None
        if event == "line" and _fingerprint(board, protocol) == state:
            lines.append(frame.f_lineno)
        return trace

    earlier_trace = sys.gettrace()
    sys.settrace(trace)
    try:
        with suppress(Exception):
            protocol.observe()
    finally:
        sys.settrace(earlier_trace)
    return lines[-1] if lines and _fingerprint(board, protocol) != state else None


def _describe_inputs(inputs: Inputs, board_names: Mapping[int, str]) -> str:
    messages, has_tick, timer = inputs
    parts = []
    for source, data in messages if isinstance(messages, list) else ():
        with suppress(MessageError):
            *_header, kind, fields = codec.decode_message(data)
            if kind == schema.COMMAND:
                parts.append(f"the request {OPERATIONS.get(fields[1], fields[1])}")
            elif source == schema.HOST:
                parts.append("the start" if MESSAGES[kind][1] == "brownout_start" else "a command of the host")
            else:
                parts.append(f"{MESSAGES[kind][1]} from {board_names.get(source, source)}")
    parts += [f"the timer {timer!r}"] if timer is not None else []
    parts += ["a tick"] if has_tick else []
    return ", ".join(dict.fromkeys(parts)) or "a step"
