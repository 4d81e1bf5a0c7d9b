"""Runs a campaign's own check: a file next to it that defines `check(run) -> Check`, using the copy in the plan.

The check runs with the privileges of the user who judges the run, so judge only runs whose checks you trust. This
module must not hide an error in the check: it reports the error with its line.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from ..errors import UsageError
from ..history.truth_tests import TruthTest, watch_truth_tests
from ..history.types import Check, Verdict
from ..protocols.check_file import CHECK, EVENTUALLY
from ..protocols.code_ban import are_check_files_banned
from ..protocols.idle_rules import find_dropped_call
from ..protocols.observation_rules import ObservationRules
from ..protocols.reach import find_names_used_by, watch_variables
from ..protocols.registry import error_location
from .analysis.own_metrics import is_number
from .analysis.run import Run
from .eventually import EventualityJudge
from .library import agree, durable, grows, linearizable
from .rule_replay import KEEP_APART, RuleReplay, replace_by_doubt

HELPERS = (agree, durable, grows, linearizable)
NOT_EXECUTED = "the run has no stored verdict, and showing a run does not execute its check file"
CHECK_THE_RUN = "if you trust that file, judge the run with `brownout check`"
PASS_RESULT_ON = "return that result, or pass it to `findings.add`"


def check(run: Run, file: str, source: str) -> Check:
    """Runs the check in `source`, the text of `file`. Raises UsageError if it defines no check, or the check raises."""
    if are_check_files_banned():
        return Check(file, Verdict.UNKNOWN, NOT_EXECUTED, remedy=CHECK_THE_RUN)
    rules = ObservationRules(file, source)
    if not callable(rules.names.get(CHECK)):
        raise UsageError(f"{file}: not a check; it has to define check(run)")
    other_functions = [*rules.stepwise, *rules.late - {CHECK}]
    if not rules.may_share_variables([CHECK], other_functions):
        return _call_check(run, rules)
    has_changed_variables = watch_variables([CHECK], rules.names)
    replay = RuleReplay(run, rules, rules.late)
    if EVENTUALLY in rules.late:
        EventualityJudge(run, replay).call_rule()
    replay.advance()
    result = _judge_with_variables(run, rules, other_functions) if has_changed_variables() else _call_check(run, rules)
    return replay.review(result, lambda: _call_check(run, rules.restart()))


def _judge_with_variables(run: Run, rules: ObservationRules, other_functions: Sequence[str]) -> Check:
    """A check that also writes to the shared variables may expect them to be empty, so it is tried both ways."""
    fresh = rules.restart()
    has_written = watch_variables(other_functions, fresh.names)
    alone = _try_check(run, fresh)
    if alone is None or not has_written():
        return _call_check(run, rules)
    again, together = _try_check(run, fresh), _try_check(run, rules)
    if together is not None and together.verdict is alone.verdict:
        return together if again is not None and again.measures == alone.measures else alone
    # If its own leftovers upset it in the same way as those of the rules, it was written for empty variables.
    if _summarise(again) == _summarise(together):
        return alone
    outcome = "raises an error" if together is None else f"is {together.verdict} ({together.detail})"
    detail = (
        f"{rules.file}: `check` is {alone.verdict} alone, but {outcome} with the variables that the rules have left"
    )
    return replace_by_doubt(alone, detail, KEEP_APART)


def _summarise(result: Check | None) -> tuple[Verdict, str] | None:
    return None if result is None else (result.verdict, result.detail)


def _try_check(run: Run, rules: ObservationRules) -> Check | None:
    """None if the check raises an error."""
    try:
        return _call_check(run, rules)
    except UsageError:
        return None


def _call_check(run: Run, rules: ObservationRules) -> Check:
    """A result whose verdict is none of the three is `unknown`, since the word may mean a failure."""
    file, source, names = rules.file, rules.source, rules.names
    try:
        with watch_truth_tests() as truth_tests:
            result = names[CHECK](run)
    except (Exception, SystemExit) as error:
        raise UsageError(f"{error_location(error, file)}: {type(error).__name__}: {error}") from error
    if not isinstance(result, Check):
        raise UsageError(f"{file}: check(run) returned {type(result).__name__}; it has to return a Check")
    metrics = dict(result.metrics)
    numbers = {str(name): {"value": float(value)} for name, value in metrics.items() if is_number(value)}
    result = replace(result, measures={**numbers, **result.measures})
    if result.verdict not in tuple(Verdict):
        allowed = ", ".join(f'"{verdict}"' for verdict in Verdict)
        detail = f"{file} returned the verdict {result.verdict!r}; allowed: {allowed}. It said: {result.detail}"
        is_failure = isinstance(result.verdict, str) and result.verdict.lower() == Verdict.INVALID
        return replace(result, verdict=Verdict.INVALID if is_failure else Verdict.UNKNOWN, detail=detail)
    if result.verdict == Verdict.VALID and (detail := _describe_lost_result(file, source, names, truth_tests)):
        return replace(result, verdict=Verdict.UNKNOWN, tested=True, detail=detail, remedy=PASS_RESULT_ON)
    return replace(result, verdict=Verdict(result.verdict))


def _describe_lost_result(file: str, source: str, names: Mapping[str, Any], truth_tests: Sequence[TruthTest]) -> str:
    """Where the check has ignored the verdict of another that it called; empty if it has not."""
    for test in truth_tests:
        if test.file == file:
            return f"{file}:{test.line}: Python takes every Check for True, also this one: {test.detail}"
    helper_names = {name for name, value in names.items() if any(value is helper for helper in HELPERS)}
    helper_names |= {f"brownout.{helper.__name__}" for helper in HELPERS}
    if dropped := find_dropped_call(source, helper_names, find_names_used_by(names[CHECK], names)):
        return f"{file}:{dropped[0]}: the result of `{dropped[1]}` is dropped"
    return ""
