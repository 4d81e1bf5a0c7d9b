"""Repeats a run's calls of `always`, `until` and the metrics, so that `eventually` and `check` see their variables.

The simulator has logged its calls. On other rigs they are derived from the boards' reports, whose order is not certain,
so a violation that needs those variables is only a suspicion there.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from dataclasses import replace

from ..errors import UsageError
from ..history.observation_reports import LeftOutError
from ..history.rule_calls import RuleCall, iter_logged_calls
from ..history.types import Check, Verdict
from ..protocols.check_file import ALWAYS
from ..protocols.hooks import OBSERVED_EVENT
from ..protocols.observation_rules import ObservationRules
from ..protocols.reach import watch_variables
from .analysis.run.reported_states import read_reported_states
from .analysis.run.run import Run
from .certain_violations import iter_rule_arguments, sort_changes
from .evidence import Findings

USE_SIMULATOR = "judge this rule with --rig sim, which sees every step and values of any size"
KEEP_APART = "give each function its own variables, and let the one that records a value also judge it"


class RuleReplay:
    """readers: the functions of `rules` for which this is done. No call is repeated if they cannot notice it.

    results: the name of a function -> the hash of all that it has given so far.
    """

    def __init__(self, run: Run, rules: ObservationRules, readers: Collection[str]) -> None:
        self.rules = rules
        self._has_changed_variables = watch_variables(readers, rules.names)
        self.results: dict[str, int] = {}
        self._run = run
        self._lacks_calls = self._lacks_values = False
        self._calls = self._read_calls() if rules.may_share_variables(rules.stepwise, readers) else iter(())
        self._next_call = next(self._calls, None)

    def advance(self, until_ns: float = math.inf, skipped_functions: Collection[str] = ()) -> None:
        """Repeats the calls up to that time, including those at that very time."""
        while self._next_call is not None and self._next_call[0] <= until_ns:
            _at_ns, function, arguments = self._next_call
            self._next_call = next(self._calls, None)
            if function in skipped_functions:
                continue
            try:
                result = self.rules.repeat_call(function, arguments)
            except Exception as error:  # the check `invariants` reports it
                self._lacks_values |= isinstance(error, LeftOutError)
                result = type(error)
            self.results[function] = hash((self.results.get(function), repr(result)))

    def review(self, result: Check, judge_alone: Callable[[], Check]) -> Check:
        """Makes a reader's result unknown if it rests on variables that may have been different.

        judge_alone: gives the reader's result in a new copy of the file.
        """
        file, is_simulated = self.rules.file, self._run.manifest.rung == "sim"
        if self._lacks_calls or (self._lacks_values and self._has_changed_variables()):
            detail = f"the functions of {file} share variables, and the observations were too large to restore those"
            return replace_by_doubt(result, detail, KEEP_APART)
        if is_simulated or result.verdict is not Verdict.INVALID or not self.results:
            return result
        with suppress(UsageError):  # the reader cannot do without those variables
            alone = judge_alone()
            if (alone.verdict, alone.detail) == (result.verdict, result.detail):
                return result
        detail = f"{result.detail}, but that rests on the variables of {file}, and the order of changes is not certain"
        return replace_by_doubt(result, detail, USE_SIMULATOR)

    def _read_calls(self) -> Iterator[RuleCall]:
        if self._run.manifest.rung != "sim":
            return self._iter_reported_calls() if OBSERVED_EVENT in self._run.by_kind else iter(())
        observed = self._run.manifest.observed
        batches = observed.get("calls", []) if observed else []
        self._lacks_calls = batches is None
        return iter_logged_calls(batches or ())

    def _iter_reported_calls(self) -> Iterator[RuleCall]:
        """As in the simulator, a plain metric is called at the end, and every other function at each change."""
        final_functions = [name for name, metric in self.rules.metrics.items() if not metric.is_series]
        functions = [name for name in self.rules.stepwise if name not in final_functions]
        states, boards = read_reported_states(self._run), None
        for change, boards, before in iter_rule_arguments(states, sort_changes(states)):
            for name in functions:
                yield change.latest_ns, name, (boards, before) if name == ALWAYS else (boards,)
        if boards is not None:
            yield from ((self._run.healed_ns, name, (boards,)) for name in final_functions)


def always_needs_measures(run: Run, rules: ObservationRules) -> bool:
    """Whether `always` gives other results once `until` and the series are called between its calls."""
    measures = [name for name in rules.stepwise if name != ALWAYS]
    if not rules.may_share_variables([ALWAYS], measures):
        return False
    together, alone = (RuleReplay(run, rules.restart(), [ALWAYS]) for _ in range(2))
    together.advance()
    alone.advance(skipped_functions=measures)
    return together.results.get(ALWAYS) != alone.results.get(ALWAYS)


def replace_by_doubt(result: Check, detail: str, remedy: str) -> Check:
    """An unknown check with the name and the numbers of `result`."""
    findings = Findings(result.name)
    findings.open(detail, remedy=remedy)
    return replace(findings.check(""), metrics=result.metrics, measures=result.measures)
