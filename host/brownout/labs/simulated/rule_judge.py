"""Applies the user's rules and metrics at each change of a simulated board's observation, whatever the board runs.

The outcome goes into the manifest, where checkers/invariants.py judges it. A derived class gets the observations from
its boards. Must not change the run: it schedules nothing, and draws no random number.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple

from ...checkers.analysis.run.observed_series import SeriesRecorder
from ...errors import UsageError
from ...history.manifest import ObservedChangeEntry, ObservedRun
from ...history.observation_log import ObservationLog
from ...history.rule_calls import RuleCallLog
from ...protocols.observation_rules import Invariant, ObservationRules
from ...protocols.reach import watch_variables
from ...protocols.user_code import is_own_error
from ...util.value_changes import describe_value_changes
from .engine import SimEngine

Observation = dict[str, Any]
MAX_NAMED_BOARDS = 3  # the story also shows the last change of so many boards that the author's words name


class Change(NamedTuple):
    at_ns: int
    boot: int
    old: Observation
    new: Observation
    cause: Any  # for `_describe_cause`; None for a boot


class RuleJudge:
    def __init__(self, rules: ObservationRules, engine: SimEngine, board_count: int) -> None:
        self._rules, self._engine, self._board_count = rules, engine, board_count
        self._always, self._until = rules.always, rules.until
        self._running: dict[str, Observation] = {}
        self._before: dict[str, Observation] = {}  # of every board that has shown anything, running or not
        self._last_changes: dict[str, Change] = {}
        self._booted: set[str] = set()
        self._unstarted: set[str] = set()  # running boards whose `on_start` is still to come
        self._frozen: set[str] = set()  # boards whose observation may be out of date
        self._just_stopped: set[str] = set()  # boards that have stopped since the last change
        self._is_violation_pending = False  # `always` has failed, but only with what a frozen board had shown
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

    # What a derived class supplies.

    def _describe_cause(self, cause: Any) -> str:
        """What has made a board change, such as `on a tick`."""
        raise NotImplementedError

    def _drop_outdated_values(self, name: str, observation: Observation) -> Observation | None:
        """What is certain of a frozen board; None if nothing is."""
        return None

    # What boards tell it.

    def _take_observation(self, name: str, boot: int, new: Observation, cause: Any, *, has_past: bool = True) -> None:
        """new: nobody may change it later. has_past: false for a boot that owes nothing to the earlier ones."""
        is_new_boot = name not in self._running
        earlier = self._before.get(name)
        if earlier is None or (is_new_boot and not has_past):
            earlier = self._before[name] = new
        self._running[name] = new
        if is_new_boot or new != earlier:
            self._check_change(name, Change(self._engine.now_ns, boot, earlier, new, None if is_new_boot else cause))
        self._before[name] = new
        self._measure()

    def _check_after_waking(self, name: str, boot: int, cause: Any) -> None:
        """For a frozen board that has turned out to be unchanged."""
        if self._is_violation_pending and (old := self._running.get(name)) is not None:
            self._check_change(name, Change(self._engine.now_ns, boot, old, old, cause))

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
        except BaseException as error:
            if not is_own_error(error):
                raise
            self.outcome.setdefault("error", self._rules.describe_error(error))

    # The rules.

    def _check_change(self, name: str, change: Change) -> None:
        self._last_changes[name] = change
        if "has_changed" not in self.outcome and change.new != change.old:
            self.outcome["has_changed"] = True
        if self._log is not None:
            self._log.append(change.at_ns, name, change.new)
        if self.change_listener is not None:
            self.change_listener(name, [key for key in change.new if change.new[key] != change.old.get(key)])
        if len(self._booted) < self._board_count:
            return
        self.outcome["changes"] += 1
        if name in self._just_stopped:
            self.outcome["unseen_stops"] = self.outcome.get("unseen_stops", 0) + 1
        self._just_stopped.clear()
        if self._always is not None and (words := self._find_violation(self._always)):
            self._always = None  # later violations would follow from this one
            spoken = {word.strip(".,:;()'\"") for word in words.split()}
            named = [other for other in self._last_changes if other in spoken and other != name][:MAX_NAMED_BOARDS]
            changes = [self._describe_change(board) for board in (*named, name)]
            self.outcome["violation"] = {"words": words, "changes": changes}

    def _find_violation(self, always: Invariant) -> str | None:
        """One that needs the observation of a frozen board counts only if it is still there when that board wakes."""
        words = self._rules.find_violation(always, self._running, self._before)
        self._is_violation_pending = False
        if words and self._frozen:
            awake = self._select_certain_values()
            with suppress(Exception):  # the rule cannot do without those boards
                holds_without = self._rules.find_violation(always, awake, self._before) is None
                # A rule with variables of its own may pass any second call, so it has to fail a third.
                fails_again = self._rules.find_violation(always, self._running, self._before) is not None
                self._is_violation_pending = holds_without and fails_again
        return None if self._is_violation_pending else words

    def _select_certain_values(self) -> dict[str, Observation]:
        certain = {}
        for name, observation in self._running.items():
            values = self._drop_outdated_values(name, observation) if name in self._frozen else observation
            if values is not None:
                certain[name] = values
        return certain

    def _describe_change(self, name: str) -> ObservedChangeEntry:
        at_ns, boot, old, new, cause = self._last_changes[name]
        step = "after its boot" if cause is None else self._describe_cause(cause)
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
