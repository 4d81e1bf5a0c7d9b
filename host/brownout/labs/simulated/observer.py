"""Reads each simulated board's `observe` after its steps, and applies the user's rules whenever the result changes.

A step costs one call and one comparison, however many boards there are. The outcome goes into the manifest, where
checkers/invariants.py judges it. Must not change the run: it schedules nothing, and draws no random number.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from types import FrameType
from typing import Any, NamedTuple

from brownout_node.core import codec, recorder, schema
from brownout_node.core.errors import MessageError

from ...checkers.analysis.run.observed_series import SeriesRecorder
from ...errors import UsageError
from ...history.manifest import ObservedChangeEntry, ObservedRun
from ...history.observation_log import ObservationLog
from ...history.rule_calls import RuleCallLog
from ...protocols.hooks import find_hook_use
from ...protocols.observation_rules import Invariant, ObservationRules
from ...protocols.reach import watch_variables
from ...protocols.registry import MESSAGES, OPERATIONS, error_location
from ...util.value_changes import describe_value_changes
from .engine import SimEngine

Observation = dict[str, Any]
Inputs = tuple[Any, bool, Any]  # of a step: its messages, whether it had a tick, and the name of a timer that expired
SCALAR_TYPES = frozenset((type(None), bool, int, float, str, bytes))
MAX_NAMED_BOARDS = 3  # the story also shows the last change of so many boards that the author's words name
_MISSING = object()


class Change(NamedTuple):
    at_ns: int
    boot: int
    old: Observation
    new: Observation
    inputs: Inputs | None  # None for a boot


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


class Observer:
    """sources: the text of each protocol that has `observe`, by its name; empty for a program."""

    def __init__(
        self, rules: ObservationRules, engine: SimEngine, sources: Mapping[str, str], board_count: int
    ) -> None:
        self._rules, self._engine, self._sources, self._board_count = rules, engine, sources, board_count
        self._always, self._until = rules.always, rules.until
        self._running: dict[str, Observation] = {}
        self._before: dict[str, Observation] = {}  # of every board that has shown anything, running or not
        self._last_changes: dict[str, Change] = {}
        self._booted: set[str] = set()
        self._unstarted: set[str] = set()  # running boards whose `on_start` is still to come
        self._frozen: set[str] = set()  # boards that have taken no step since they were paused
        self._just_stopped: set[str] = set()  # boards that have stopped since the last change
        self._is_violation_pending = False  # `always` has failed, but only with what a frozen board had shown
        self._read_count, self._next_thorough_count = 0, 16
        self._began_ns: int | None = None
        self._is_measuring = self._has_ended = False
        self._has_measures = bool(rules.until or rules.metrics)
        self._series: dict[str, SeriesRecorder] = {}
        # Called with a board and the names of the values that a step of it has changed.
        self.change_listener: Callable[[str, list[str]], None] | None = None
        self.outcome: ObservedRun = {"changes": 0, "values": {}, "series": {}, "unclear": rules.unclear_results}
        self._calls = RuleCallLog()
        self._has_changed_variables = watch_variables(rules.late, rules.names)
        if rules.may_share_variables(rules.stepwise, rules.late):
            rules.call_listener = lambda function, arguments: self._calls.append(engine.now_ns, function, arguments)
        self._log = ObservationLog() if rules.eventually else None
        if self._log is not None:
            self.outcome["log"] = self._log.changes

    @property
    def is_over(self) -> bool:
        """Whether `until` holds, or the user's code is at fault."""
        return "until_ns" in self.outcome or "error" in self.outcome

    def conclude(self) -> ObservedRun:
        """The outcome, for the run's manifest."""
        if self._rules.call_listener is not None:
            batches = self._calls.finish()
            # Calls that were too many to keep are no loss if the functions have only read what they share.
            if batches is not None or self._has_changed_variables():
                self.outcome["calls"] = batches
        return self.outcome

    # What boards tell it.

    def read(self, board: Any, inputs: Inputs) -> None:
        """Called after each completed step of a board."""
        if "error" in self.outcome:
            return
        name, node = board.name, board.node
        try:
            observation = self._call_observe(board)
            old = self._running.get(name)
            is_new_boot = old is None
            has_started = bool(self._unstarted) and name in self._unstarted and not node.hooks.waiting
            has_woken = name in self._frozen
            if has_woken:
                self._frozen.remove(name)
            if observation == old and not has_started and name in self._booted:
                if has_woken and self._is_violation_pending and old is not None:
                    self._check_change(board, Change(self._engine.now_ns, node.boot, old, old, inputs))
                return
            self._booted.add(name)
            self._unstarted.discard(name)
            if board.hooks is not None and board.hooks.waiting:
                self._unstarted.add(name)
            if observation is None:  # a program that has not shown anything yet
                return
            earlier = self._before.get(name)
            new = self._copy_observation(observation, earlier)
            # A board that has lost its journal owes nothing to its past.
            if earlier is None or (is_new_boot and node.condition != schema.JOURNAL_VALID):
                earlier = self._before[name] = new
            self._running[name] = new
            if is_new_boot or new != earlier:
                change = Change(self._engine.now_ns, node.boot, earlier, new, None if is_new_boot else inputs)
                self._check_change(board, change)
            self._before[name] = new
            self._measure()
        except Exception as error:
            self.outcome["error"] = self._rules.describe_error(error)

    def freeze(self, name: str) -> None:
        """Called when a board is paused. It cannot notice that time passes, so its observation may be out of date."""
        self._frozen.add(name)

    def drop(self, name: str) -> None:
        """Called when a board stops. Nothing is known of it until it has booted again."""
        self._frozen.discard(name)
        self._unstarted.discard(name)
        if self._running.pop(name, None) is not None:
            self._just_stopped.add(name)
            self._run_rules(self._measure)

    # What the session tells it.

    def begin(self) -> None:
        self._began_ns = self._engine.now_ns
        self._run_rules(self._measure)

    def end(self) -> None:
        """Takes the metrics' values. Invariants are checked on, until the run is over."""
        self._run_rules(self._end_measuring)

    def find_observation(self, name: str) -> Observation | None:
        """That of a running board. Raises UsageError if the user's code is at fault."""
        if "error" in self.outcome:
            raise UsageError(self.outcome["error"])
        return self._running.get(name)

    def _run_rules(self, function: Callable[[], None]) -> None:
        try:
            function()
        except Exception as error:
            self.outcome.setdefault("error", self._rules.describe_error(error))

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
            except Exception as error:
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

    # The rules.

    def _check_change(self, board: Any, change: Change) -> None:
        self._last_changes[board.name] = change
        if "has_changed" not in self.outcome and change.new != change.old:
            self.outcome["has_changed"] = True
        if self._log is not None:
            self._log.append(change.at_ns, board.name, change.new)
        if self.change_listener is not None:
            self.change_listener(board.name, [name for name in change.new if change.new[name] != change.old.get(name)])
        if len(self._booted) < self._board_count:
            return
        self.outcome["changes"] += 1
        if board.name in self._just_stopped:
            self.outcome["unseen_stops"] = self.outcome.get("unseen_stops", 0) + 1
        self._just_stopped.clear()
        if self._always is not None and (words := self._find_violation(self._always)):
            self._always = None  # later violations would follow from this one
            spoken = {word.strip(".,:;()'\"") for word in words.split()}
            named = [name for name in self._last_changes if name in spoken and name != board.name][:MAX_NAMED_BOARDS]
            changes = [self._describe_change(name, board.config.names) for name in (*named, board.name)]
            self.outcome["violation"] = {"words": words, "changes": changes}

    def _find_violation(self, always: Invariant) -> str | None:
        """One that needs the observation of a frozen board counts only if it is still there when that board wakes."""
        words = self._rules.find_violation(always, self._running, self._before)
        self._is_violation_pending = False
        if words and self._frozen:
            awake = {name: values for name, values in self._running.items() if name not in self._frozen}
            with suppress(Exception):  # the rule cannot do without those boards
                holds_without = self._rules.find_violation(always, awake, self._before) is None
                # A rule with variables of its own may pass any second call, so it has to fail a third.
                fails_again = self._rules.find_violation(always, self._running, self._before) is not None
                self._is_violation_pending = holds_without and fails_again
        return None if self._is_violation_pending else words

    def _describe_change(self, name: str, board_names: Mapping[int, str]) -> ObservedChangeEntry:
        at_ns, boot, old, new, inputs = self._last_changes[name]
        step = "after its boot" if inputs is None else f"on {_describe_inputs(inputs, board_names)}"
        return {"board": name, "boot": boot, "at_ns": at_ns, "text": f"{step}: {describe_value_changes(old, new)}"}

    def _measure(self) -> None:
        if (
            not self._has_measures
            or self._began_ns is None
            or self._has_ended
            or not (self._is_measuring or not self._unstarted)
        ):
            return
        self._is_measuring = True
        for name, metric in self._rules.metrics.items():
            if metric.is_series:
                if name not in self._series:
                    self._series[name] = SeriesRecorder(self._rules, name, self._began_ns)
                self._series[name].note_change(self._engine.now_ns, self._running)
        if self._until is not None and self._running and self._until(self._running):
            self.outcome["until_ns"] = self._engine.now_ns
            self._end_measuring()

    def _end_measuring(self) -> None:
        if self._has_ended or not self._is_measuring:
            return
        self._has_ended = True
        self.outcome["measured_ns"] = now_ns = self._engine.now_ns
        for name, recorder_of_series in self._series.items():
            self.outcome["series"][name] = recorder_of_series.finish(now_ns)
        for name, metric in self._rules.metrics.items():
            if not metric.is_series and self._running:
                self.outcome["values"][name] = self._rules.evaluate(name, self._running)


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
