"""Runs a campaign's own check: a file next to it that defines `check(run) -> Check`, using the copy in the plan.

The check runs with the privileges of the user who judges the run, so judge only runs whose checks you trust. This
module must not hide an error in the check: it reports the error with its line.
"""

from __future__ import annotations

from dataclasses import replace

from ..errors import UsageError
from ..history.types import Check, Verdict
from ..protocols.check_file import CHECK, execute_check_file
from ..protocols.registry import error_location
from .analysis.own_metrics import is_number
from .analysis.run import Run


def check(run: Run, file: str, source: str) -> Check:
    """Runs the check in `source`, the text of `file`. Raises UsageError if it defines no check, or the check raises.

    A result whose verdict is none of the three is `unknown`, since the word may mean a failure.
    """
    check_function = execute_check_file(file, source).get(CHECK)
    if not callable(check_function):
        raise UsageError(f"{file}: not a check; it has to define check(run)")
    try:
        result = check_function(run)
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
    return replace(result, verdict=Verdict(result.verdict))
