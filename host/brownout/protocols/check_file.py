"""Finds out what a user's check file offers, by executing it: `check`, rules about observations, and metrics.

Files from before there were rules may have a helper that happens to be named like one. So beside `check(run)`, such a
function is a helper if it cannot take a rule's arguments, or if the file uses it for something else. One whose first
parameter is `boards` is always a rule. Must not search the file's text.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from difflib import get_close_matches
from functools import lru_cache
from types import FrameType, FunctionType
from typing import Any

from ..errors import UsageError
from .check_module import execute_check_file
from .code_ban import are_check_files_banned
from .idle_rules import find_slip, list_definitions, list_replaced_functions
from .reach import find_names_used_by

Observations = Mapping[str, Mapping[str, Any]]  # board -> what its `observe` returned
ALWAYS, UNTIL, MEASURES, CHECK = "always", "until", "measures", "check"
EVENTUALLY = "eventually"
ARGUMENT_COUNTS_BY_RULE = {ALWAYS: (2, 1), EVENTUALLY: (2, 1), UNTIL: (1,)}


@dataclass(frozen=True)
class ObservedMetric:
    """A function of all boards' observations, as `metric` or `series` has marked it. It can still be called."""

    function: Callable[[Observations], float | None]
    unit: str
    better: str | None
    is_series: bool
    every_s: float | None = None

    def __post_init__(self) -> None:
        if not callable(self.function):
            raise TypeError('name the arguments, as in @metric(unit="ms")')
        if self.better not in (None, "lower", "higher"):
            raise ValueError(f'better = {self.better!r}; allowed: "lower", "higher" or None')
        if self.every_s is not None and not self.every_s >= 0.001:
            raise ValueError(f"every_s = {self.every_s!r}; allowed: 0.001 or more")

    def __call__(self, boards: Observations) -> float | None:
        return self.function(boards)


@dataclass(frozen=True)
class CheckFile:
    """parts: the names of its rules, MEASURES and CHECK, as far as it has them.

    helpers: its functions that only have a rule's name.
    plain_rules: those of its rules that cannot be helpers, even if the boards turn out to have no observations.
    misspelt_rules: (the name of a function that nothing uses, the rule that it resembles).
    idle_rules: (a rule that cannot fail as it is written, a sentence that says why).
    replaced_rules: (a rule that is defined again, the line of the definition that no longer counts).
    """

    parts: frozenset[str]
    helpers: tuple[str, ...] = ()
    plain_rules: frozenset[str] = frozenset()
    holds_at_once: bool = False
    misspelt_rules: tuple[tuple[str, str], ...] = ()
    idle_rules: tuple[tuple[str, str], ...] = ()
    replaced_rules: tuple[tuple[str, int], ...] = ()


def read_check_file(file: str, source: str) -> CheckFile:
    """A file that cannot be executed counts as a plain check, which reports the error when it is run."""
    if not are_check_files_banned():
        with suppress(UsageError):
            return _inspect_module(file, source)
    return CheckFile(frozenset((CHECK,)))


def require_called_rules(file: str, source: str) -> None:
    """Raises UsageError if the file has a rule that would never be called. Stored runs are judged without this."""
    contents = read_check_file(file, source)
    for name, rule in contents.misspelt_rules:
        raise UsageError(
            f"{file}: `{name}` is not a rule, and would not be checked; name it `{rule}`, call it from there, or"
            " delete it"
        )
    for name, line in contents.replaced_rules:
        raise UsageError(
            f"{file}:{line}: a later `{name}` replaces this one, which would not be checked; join the two into one"
        )


def list_check_parts(checker: str | None, sources: Mapping[str, str]) -> frozenset[str]:
    return frozenset() if checker is None else read_check_file(checker, sources.get(checker, "")).parts


def wants_observations(checker: str | None, sources: Mapping[str, str]) -> bool:
    return bool(list_check_parts(checker, sources) - {CHECK})


def can_take(function: Callable[..., object], argument_count: int) -> bool:
    try:
        inspect.signature(function).bind(*range(argument_count))
    except (TypeError, ValueError):
        return False
    return True


def _is_bundle_of_functions(value: object) -> bool:
    """Whether it holds functions instead of being one, as a list of them does, or a class with methods."""
    if isinstance(value, type):
        return not (can_take(value, 1) or can_take(value, 2))
    members = value.values() if isinstance(value, dict) else value if isinstance(value, list | tuple | set) else ()
    return any(map(callable, members))


@lru_cache(64)
def _inspect_module(file: str, source: str) -> CheckFile:
    with _watch_calls_without_observations() as used_names:
        names = execute_check_file(file, source)
    parts = {CHECK} if callable(names.get(CHECK)) else set()
    if any(isinstance(value, ObservedMetric) for value in names.values()):
        parts.add(MEASURES)
    used_names |= find_names_used_by(names.get(CHECK), names)
    # `eventually` is newer than the other rules, so it may be a helper of theirs too.
    used_names |= {EVENTUALLY} & find_names_used_by([names.get(ALWAYS), names.get(UNTIL)], names)
    may_have_helpers = parts == {CHECK}
    helpers, plain_rules, idle_rules = [], set(), []
    for name, argument_counts in ARGUMENT_COUNTS_BY_RULE.items():
        function = names.get(name)
        is_swallowed = name in names and function is None and name in list_definitions(source)  # by its decorator
        if name != UNTIL and (is_swallowed or (name not in used_names and _is_bundle_of_functions(function))):
            parts.add(name)
            idle_rules.append((name, f"{file}: `{name}` is a {type(function).__name__}, and has to be a function"))
            continue
        if not callable(function):
            continue
        is_named_as_rule = _find_first_parameter(function) == "boards"
        has_other_use = name in used_names or not any(can_take(function, count) for count in argument_counts)
        if (may_have_helpers or (name == EVENTUALLY and name in used_names)) and has_other_use and not is_named_as_rule:
            helpers.append(name)
            continue
        parts.add(name)
        if name != UNTIL and (slip := _find_slip_in_rule(source, name, names)):
            idle_rules.append((name, f"{file}:{slip[0]}: `{name}` {slip[1]}"))
        if not may_have_helpers or (is_named_as_rule and not has_other_use):
            plain_rules.add(name)
    holds_at_once = names.get("HOLDS_AT_ONCE") is True
    return CheckFile(
        frozenset(parts),
        tuple(helpers),
        frozenset(plain_rules),
        holds_at_once,
        _find_misspelt(names),
        tuple(idle_rules),
        tuple((name, line) for name, line in list_replaced_functions(source) if name in parts),
    )


def _find_slip_in_rule(source: str, rule: str, names: Mapping[str, Any]) -> tuple[int, str] | None:
    return find_slip(source, rule, find_names_used_by(names[rule], names), find_names_used_by(names.get(CHECK), names))


def _find_misspelt(names: Mapping[str, Any]) -> tuple[tuple[str, str], ...]:
    missing_rules = [rule for rule in ARGUMENT_COUNTS_BY_RULE if rule not in names]
    missing_functions = missing_rules if CHECK in names else [*missing_rules, CHECK]
    metrics = [value.function for value in names.values() if isinstance(value, ObservedMetric)]
    used_names = find_names_used_by([*map(names.get, (CHECK, *ARGUMENT_COUNTS_BY_RULE)), *metrics], names)
    misspelt = []
    for name, value in names.items():
        if name in used_names or getattr(value, "__module__", None) != names["__name__"]:
            continue
        if isinstance(value, type):
            misspelt += [(f"{name}.{rule}", rule) for rule in missing_rules if hasattr(value, rule)]
        elif isinstance(value, FunctionType):
            rules = get_close_matches(name.lower(), missing_functions, n=1, cutoff=0.8)
            if not rules and _find_first_parameter(value) == "boards":
                rules = [EVENTUALLY if EVENTUALLY in name else ALWAYS]
            misspelt += [(name, rule) for rule in rules]
    return tuple(misspelt)


def _find_first_parameter(function: Callable[..., object]) -> str:
    with suppress(TypeError, ValueError):
        return next(iter(inspect.signature(function).parameters), "")
    return ""


@contextmanager
def _watch_calls_without_observations() -> Iterator[set[str]]:
    """Collects the rules' names under which a function gets no dictionary: it is a decorator, say, and no self-test."""
    names: set[str] = set()

    def trace(frame: FrameType, _event: str, _argument: object) -> None:
        name = frame.f_code.co_name if frame.f_code.co_flags & inspect.CO_NEWLOCALS else ""  # not the body of a class
        if name in ARGUMENT_COUNTS_BY_RULE and not any(isinstance(one, Mapping) for one in frame.f_locals.values()):
            names.add(name)

    earlier_trace = sys.gettrace()
    sys.settrace(trace)
    try:
        yield names
    finally:
        sys.settrace(earlier_trace)
