"""Calls the rules and metrics of a user's check file on the boards' observations, and reads their results.

Must not know where observations come from.
"""

from __future__ import annotations

import inspect
import reprlib
import sys
import traceback
from collections.abc import AsyncIterator, Callable, Collection, Coroutine, Generator, Iterator, Sequence
from functools import partial
from numbers import Real
from typing import Any

from ..errors import UsageError
from ..util.time_limits import is_from_time_limit
from .check_file import ALWAYS, CHECK, EVENTUALLY, UNTIL, can_take, read_check_file
from .check_file import Observations as Observations
from .check_file import ObservedMetric as ObservedMetric
from .check_module import execute_check_file, list_imported_names
from .reach import may_share_variables
from .registry import error_location

Invariant = Callable[[Observations, Observations], object]
BOOLEAN_TYPE_NAMES = ("bool", "bool_")  # NumPy has a type of its own
ALLOWED_RESULTS = "let the rule use `assert`, or return True, False or a list of problems"


def metric(function: Any = None, *, unit: str = "", better: str | None = "lower") -> Any:
    """Marks a function of the boards' observations as a metric of studies: its value when the campaign ends."""
    mark = partial(ObservedMetric, unit=unit, better=better, is_series=False)
    return mark if function is None else mark(function)


def series(function: Any = None, *, unit: str = "", better: str | None = "lower", every_s: float | None = None) -> Any:
    """Marks such a function as a curve over time. It is evaluated at each change, or else every so many seconds."""
    mark = partial(ObservedMetric, unit=unit, better=better, is_series=True, every_s=every_s)
    return mark if function is None else mark(function)


def _takes_earlier_observations(always: Callable[..., object]) -> bool:
    """A second parameter with a default such as 3 or False is a setting of the rule's own."""
    if not can_take(always, 2):
        return False
    defaults = [parameter.default for parameter in inspect.signature(always).parameters.values()][1:2]
    return not any(isinstance(default, Real | str | list | set) for default in defaults)


def list_failure_types() -> tuple[type[BaseException], ...]:
    """The exceptions by which a user's code says that a rule is broken. pytest's are not derived from Exception."""
    pytest = sys.modules.get("pytest")
    return (AssertionError,) if pytest is None else (AssertionError, pytest.fail.Exception)


def list_exit_types() -> tuple[type[BaseException], ...]:
    """Those by which it leaves without a result."""
    pytest = sys.modules.get("pytest")
    return (SystemExit,) if pytest is None else (SystemExit, pytest.skip.Exception)


def list_problems(result: object) -> list[Any]:
    """The entries of a result that do not say that all is well, as None, True and an empty text do. Lists may nest."""
    if isinstance(result, list | set):
        entries = sorted(result, key=repr) if isinstance(result, set) else result
        return [problem for entry in entries for problem in list_problems(entry)]
    if type(result).__name__ in BOOLEAN_TYPE_NAMES:
        return [] if result else [False]
    is_empty = result is None or (isinstance(result, str) and not result.strip())
    return [] if is_empty else [result]


def read_tuple_as_list(result: object) -> object:
    """A tuple of results means what the list of them means.

    The exception is `return condition, "message"` with a true condition. Its message is no complaint, although that of
    a helper would be, so the pair stays as it is.
    """
    if not isinstance(result, tuple):
        return result
    begins_with_true = len(result) == 2 and type(result[0]).__name__ in BOOLEAN_TYPE_NAMES and result[0]
    if begins_with_true and isinstance(result[1], str) and result[1].strip():
        return result
    return list(result)


def describe_problem(rule: str, problem: object) -> str:
    return problem.strip() if isinstance(problem, str) else f"`{rule}` returned {reprlib.repr(problem)}"


def iter_with_result(generator: Generator[object, Any, object]) -> Iterator[tuple[str, object]]:
    """What a generator yields, and then what it returns, each with that verb."""
    try:
        while True:
            yield "yielded", next(generator)
    except StopIteration as end:
        yield "returned", end.value


class ObservationRules:
    """A check's file, executed anew, so that what it keeps in its module lasts for one run. Raises UsageError.

    names: those of the executed file.
    stepwise: the names of its functions that the simulator calls during a run. late: of those that run afterwards.
    call_listener: it is told of each call of a rule or metric, with the function's name and its arguments.
    unclear_results: rule -> a sentence about its first result that meant neither that it held nor that it failed.
    """

    def __init__(self, file: str, source: str) -> None:
        self.file, self.source = file, source
        names = self.names = execute_check_file(file, source)
        contents = read_check_file(file, source)
        parts, self._idle_rules = contents.parts, dict(contents.idle_rules)
        names |= {rule: lambda _boards: None for rule in self._idle_rules if not inspect.isfunction(names[rule])}
        self.always: Invariant | None = None
        if ALWAYS in parts:
            always = names[ALWAYS]
            self.always = always if _takes_earlier_observations(always) else lambda boards, _before: always(boards)
        self.until: Callable[[Observations], object] | None = self._call_until if UNTIL in parts else None
        self.eventually: Callable[..., object] | None = names[EVENTUALLY] if EVENTUALLY in parts else None
        self._takes_all_names = self.eventually is not None and not can_take(self.eventually, 1)
        self.metrics = {name: value for name, value in names.items() if isinstance(value, ObservedMetric)}
        self.stepwise = [*sorted(parts & {ALWAYS, UNTIL}), *self.metrics]
        self.late = parts & {EVENTUALLY, CHECK}
        self.call_listener: Callable[[str, Sequence[Observations]], None] | None = None
        self.unclear_results: dict[str, str] = {}
        self._held_rules: set[str] = set()

    def may_share_variables(self, first: Collection[str], second: Collection[str]) -> bool:
        """Whether one of these two groups of the file's functions may notice the calls of the other."""
        return may_share_variables(first, second, self.names, list_imported_names(self.source))

    def restart(self) -> ObservationRules:
        """The same rules, without anything that the file's own variables remember."""
        rules = ObservationRules(self.file, self.source)
        rules._held_rules = self._held_rules
        return rules

    def find_violation(
        self, invariant: Invariant, boards: Observations, before: Observations, rule: str = ALWAYS
    ) -> str | None:
        """The author's words if the rule fails an assertion, or gives False or a problem. Other errors pass."""
        if self.call_listener is not None:
            self.call_listener(rule, (boards, before))
        if rule in self._idle_rules:
            self.unclear_results.setdefault(rule, self._idle_rules[rule])
        try:
            result = invariant(boards, before)
            if result is None:
                self._held_rules.add(rule)
                return None
            return self._read_result(rule, result)
        except list_exit_types() as error:
            self.unclear_results.setdefault(rule, f"{error_location(error, self.file)}: `{rule}` tried to exit")
            return None
        except list_failure_types() as error:
            if is_from_time_limit(error):
                raise
            return self.describe_failure(error)

    def describe_failure(self, error: BaseException) -> str:
        """The words of a failed assertion, or else its line."""
        frames = [frame for frame in traceback.extract_tb(error.__traceback__) if frame.filename == self.file]
        line = self.source.splitlines()[(frames[-1].lineno or 1) - 1].strip() if frames else ""
        return str(error).strip() or f"`{line}` failed ({error_location(error, self.file)})"

    def find_unmet_promise(self, group: Observations, all_names: Sequence[str]) -> str | None:
        """Like `find_violation`, for `eventually`. all_names: of the run's boards, for a rule that asks for them."""
        rule, arguments = self.eventually, [list(all_names)] if self._takes_all_names else []
        assert rule is not None
        return self.find_violation(lambda boards, _before: rule(boards, *arguments), group, {}, EVENTUALLY)

    def _read_result(self, rule: str, result: object) -> str | None:
        for verb, given_value in iter_with_result(result) if inspect.isgenerator(result) else [("returned", result)]:
            value = read_tuple_as_list(given_value)
            if type(value).__name__ in BOOLEAN_TYPE_NAMES:
                if not value:
                    return f"`{rule}` {verb} False"
            elif isinstance(value, str) and value.strip() and rule in self._held_rules:
                # Text is a complaint only from a rule that has another way to say that it holds. It might be "ok".
                return value.strip()
            elif isinstance(value, list | set):
                problems = list_problems(value)
                # Entries other than text might be values, unless the rule has been seen to return none of them.
                if problems and (isinstance(problems[0], str | bool) or rule in self._held_rules):
                    return describe_problem(rule, problems[0])
                if problems:
                    self._note_unclear_result(rule, verb, given_value)
                    return None
            elif value is not None:
                self._note_unclear_result(rule, verb, value)
                return None
        self._held_rules.add(rule)
        return None

    def _call_measure(self, function: Callable[[Observations], Any], boards: Observations) -> Any:
        """`until` and the metrics judge nothing, so a failure in them is an error like any other."""
        try:
            return function(boards)
        except (*list_failure_types(), *list_exit_types()) as error:
            if is_from_time_limit(error):
                raise
            raise UsageError(self.describe_error(error)) from error

    def _call_until(self, boards: Observations) -> bool:
        if self.call_listener is not None:
            self.call_listener(UNTIL, (boards,))
        result = self._call_measure(self.names[UNTIL], boards)
        if isinstance(result, Iterator | AsyncIterator | Coroutine):  # Python takes each for true, unevaluated
            self._note_unclear_result(UNTIL, "returned", result)
            return False
        return bool(result)

    def _note_unclear_result(self, rule: str, verb: str, value: object) -> None:
        if inspect.iscoroutine(value):
            value.close()
        if rule not in self.unclear_results:
            code = getattr(inspect.unwrap(self.names[rule]), "__code__", None)
            place = f"{code.co_filename}:{code.co_firstlineno}" if code else self.file
            is_plain = isinstance(value, Real | str | list | tuple | dict)
            shown = reprlib.repr(value) if is_plain else f"a {type(value).__name__}"
            self.unclear_results[rule] = f"{place}: `{rule}` {verb} {shown}, which does not say whether it held"

    def evaluate(self, name: str, boards: Observations) -> float | None:
        """The value of a metric. Raises UsageError if it is no number."""
        if self.call_listener is not None:
            self.call_listener(name, (boards,))
        function = self.metrics[name].function
        value = self._call_measure(function, boards)
        if value is not None and not isinstance(value, Real):
            line = function.__code__.co_firstlineno
            raise UsageError(f"{self.file}:{line}: {name} returned {type(value).__name__}; a metric must be a number")
        return None if value is None else float(value)

    def repeat_call(self, name: str, arguments: Sequence[Observations]) -> object:
        """Calls one of the stepwise functions. Returns whether a rule held, or the value of a metric."""
        if name == ALWAYS and self.always is not None:
            boards, before = arguments
            return self.find_violation(self.always, boards, before) is None
        return self._call_until(*arguments) if name == UNTIL else self.evaluate(name, *arguments)

    def describe_error(self, error: BaseException) -> str:
        if isinstance(error, UsageError):
            return str(error)
        return f"{error_location(error, self.file)}: {type(error).__name__}: {error}"
