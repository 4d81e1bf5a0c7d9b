"""Runs a campaign's own check: a file next to it that defines `check(run)`, using the copy in the plan.

The check runs with the privileges of the user who judges the run, so judge only runs whose checks you trust. This
module must not hide an error in the check: it reports the error with its line.
"""

from __future__ import annotations

import inspect
from collections.abc import Sequence
from dataclasses import fields, replace
from functools import partial
from pathlib import Path

from ..errors import UsageError
from ..history.truth_tests import TruthTest, watch_truth_tests
from ..history.types import BoardEvent, Check, History, Operation, Verdict
from ..protocols.check_file import CHECK, EVENTUALLY
from ..protocols.code_ban import are_check_files_banned
from ..protocols.observation_rules import (
    ObservationRules,
    describe_problem,
    iter_with_result,
    list_exit_types,
    list_failure_types,
    list_problems,
)
from ..protocols.reach import watch_variables
from ..protocols.registry import error_location
from ..util.time_limits import is_from_time_limit
from .analysis.run.own_metrics import is_number
from .analysis.run.run import Run
from .dropped_findings import watch_findings
from .eventually import EventualityJudge
from .evidence import Findings
from .last_state import find_relapse, is_failing
from .rule_replay import KEEP_APART, RuleReplay, replace_by_doubt
from .watched_run import WatchedRun

NOT_EXECUTED = "the run has no stored verdict, and showing a run does not execute its check file"
CHECK_THE_RUN = "if you trust that file, judge the run with `brownout check`"
PASS_RESULT_ON = "return that result, or pass it to `findings.add`"


def check(run: Run, file: str, source: str) -> Check:
    """Runs the check in `source`, the text of `file`. Raises UsageError if it defines no check, or the check raises."""
    if are_check_files_banned():
        return Check(file, Verdict.UNKNOWN, NOT_EXECUTED, remedy=CHECK_THE_RUN)
    check_once = partial(_check_once, file=file, source=source)
    result = check_once(run)
    if result.verdict is Verdict.INVALID:
        return result
    return find_relapse(run, check_once) or result


def fails_own_check(history: History) -> bool:
    """Whether the campaign's own check would fail the run if it ended now."""
    file = history.plan["checker"]
    return is_failing(history, partial(_check_once, file=file, source=history.plan["sources"][file]))


def _check_once(run: Run, file: str, source: str) -> Check:
    rules = ObservationRules(file, source)
    if not callable(rules.names.get(CHECK)):
        raise UsageError(f"{file}: not a check; it has to define check(run)")
    if not _may_get_variables(rules):
        return call_check(run, rules)
    has_changed_variables = watch_variables([CHECK], rules.names)
    replay = RuleReplay(run, rules, rules.late)
    if EVENTUALLY in rules.late:
        EventualityJudge(run, replay).call_rule()
    replay.advance()
    result = _judge_with_variables(run, rules) if has_changed_variables() else call_check(run, rules)
    return replay.review(result, lambda: call_check(run, rules.restart()))


def _judge_with_variables(run: Run, rules: ObservationRules) -> Check:
    """A check that also writes to the shared variables may expect them to be empty, so it is tried both ways."""
    fresh = rules.restart()
    has_written = watch_variables(_list_other_functions(rules), fresh.names)
    alone = _try_check(run, fresh)
    if alone is None or not has_written():
        return call_check(run, rules)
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
    """None if the check raises an error. So does a failed assertion, which may be about the variables."""
    try:
        return call_check(run, rules, may_assert=False)
    except UsageError:
        return None


def call_check(run: Run, rules: ObservationRules, *, may_assert: bool = True) -> Check:
    """Calls it once. A result that has dropped a finding, or has asked for a wrong name, is `unknown`."""
    watched_run = WatchedRun(run)
    with watch_truth_tests() as truth_tests, watch_findings() as unread:
        returned = _get_result(watched_run, rules, may_assert=may_assert)
    result = _normalise(rules.file, _read_result(rules.file, returned))
    warnings = [f"{rules.file}: {sentence}" for sentence in watched_run.describe_undeclared_names()]

    # A wrong name finds no events. That may make a check pass, and just as well accuse sound boards.
    if warnings and result.tested and result.verdict is not Verdict.UNKNOWN:
        detail = f"check(run) has asked for something that cannot occur: {warnings[0]}"
        result = replace_by_doubt(result, detail, "correct that name in the check file")
    result = replace(result, warnings=warnings)
    if result.verdict is not Verdict.VALID:
        return result
    if detail := _describe_lost_result(rules.file, truth_tests, list(unread.values())):
        return replace(result, verdict=Verdict.UNKNOWN, tested=True, detail=detail, remedy=PASS_RESULT_ON)
    return result


def _list_other_functions(rules: ObservationRules) -> list[str]:
    return [*rules.stepwise, *rules.late - {CHECK}]


def _may_get_variables(rules: ObservationRules) -> bool:
    return rules.may_share_variables([CHECK], _list_other_functions(rules))


def _get_result(run: WatchedRun, rules: ObservationRules, *, may_assert: bool) -> object:
    """What the check returns or yields. A failed assertion becomes a list of one problem."""
    try:
        result = rules.names[CHECK](run)
        return [value for _verb, value in iter_with_result(result)] if inspect.isgenerator(result) else result
    except BaseException as error:
        if not isinstance(error, (Exception, *list_failure_types(), *list_exit_types())) or is_from_time_limit(error):
            raise
        if may_assert and isinstance(error, list_failure_types()):
            return [rules.describe_failure(error)]
        raise UsageError(f"{error_location(error, rules.file)}: {type(error).__name__}: {error}") from error


def _read_result(file: str, result: object) -> Check:
    """A result that is no Check gets the name of the file. Raises UsageError if it says nothing clear."""
    if isinstance(result, Check):
        return result
    problems = list_problems(result)
    if problems and problems[0] is not False and not isinstance(result, list | set):
        raise UsageError(
            f"{file}: check(run) returned {type(result).__name__}; it has to return a Check, a list of problems, or"
            " nothing"
        )
    findings = Findings(Path(file).stem)
    for problem in problems:
        if isinstance(problem, Check):
            findings.add(_normalise(file, problem))
        else:
            evidence = problem if isinstance(problem, BoardEvent | Operation) else None
            findings.wrong(describe_problem(CHECK, problem), evidence)
    if problems and all(isinstance(problem, Check) and not problem.tested for problem in problems):
        return findings.not_tested(problems[0].detail)
    return findings.check("check(run) found no problem")


def _normalise(file: str, result: Check) -> Check:
    """A result whose verdict is none of the three is `unknown`, since the word may mean a failure."""
    result = Check(**{field.name: getattr(result, field.name) for field in fields(Check)})
    metrics = dict(result.metrics)
    numbers = {str(name): {"value": float(value)} for name, value in metrics.items() if is_number(value)}
    result = replace(result, measures={**numbers, **result.measures})
    if result.verdict not in tuple(Verdict):
        allowed = ", ".join(f'"{verdict}"' for verdict in Verdict)
        detail = f"{file} returned the verdict {result.verdict!r}; allowed: {allowed}. It said: {result.detail}"
        is_failure = isinstance(result.verdict, str) and result.verdict.lower() == Verdict.INVALID
        return replace(result, verdict=Verdict.INVALID if is_failure else Verdict.UNKNOWN, detail=detail)
    return replace(result, verdict=Verdict(result.verdict))


def _describe_lost_result(file: str, truth_tests: Sequence[TruthTest], unread_details: Sequence[str]) -> str:
    """Where the check has ignored the verdict of another that it called; empty if it has not."""
    for test in truth_tests:
        if test.file == file:
            return f"{file}:{test.line}: Python takes every Check for True, also this one: {test.detail}"
    return f"{file} has dropped this finding: {unread_details[0]}" if unread_details else ""
