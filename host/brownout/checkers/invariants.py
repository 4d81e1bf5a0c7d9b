"""Judges the boards' observations by the `always` of the user's check file, and hands on its metrics.

The simulator has applied the rules at every step (labs/simulated/observer.py). On other rigs there are only the boards'
reports, whose times have errors; certain_violations.py judges those.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import replace
from itertools import pairwise
from typing import Any

from ..errors import UsageError
from ..history.evidence_types import CHANGE_KEY
from ..history.manifest import ObservedRun
from ..history.observation_reports import SETTLED_NS, LeftOutError, ReportedObservation
from ..history.types import Check
from ..protocols.hooks import OBSERVED_EVENT, find_hook_use
from ..protocols.observation_rules import ALLOWED_RESULTS, ObservationRules
from ..util.plurals import format_count
from ..util.value_changes import describe_value_changes
from .analysis.run.reported_states import ReportedStates, read_reported_states
from .analysis.run.run import Run
from .certain_violations import Failure, ViolationSearch, iter_rule_arguments, sort_changes
from .evidence import Findings
from .rule_replay import USE_SIMULATOR, always_needs_measures

WRONG = "the function `always` of your own check failed on the observations of the boards"
UNTIL_METRIC = "until_s"
LEFT_OUT_KEY = "too_large"  # among the metrics: the values that `always` asked for in vain
MAX_OTHER_BOARDS = 3  # a violation also shows the last change of so many boards that the author's words name


def check(run: Run) -> Check:
    """Raises UsageError if the user's `observe` or check is at fault."""
    file = run.history.plan["checker"]
    rules, findings = ObservationRules(file, run.plan.sources[file]), Findings("invariants")
    if run.manifest.rung == "sim":
        return _judge_steps(run, rules, findings, run.manifest.observed or {"changes": 0, "values": {}, "series": {}})
    try:
        return _judge_reports(run, rules, findings)
    except Exception as error:
        raise UsageError(rules.describe_error(error)) from error


def report_unclear_results(findings: Findings, sentences: Iterable[str]) -> None:
    """Makes the check unknown for each sentence on a result that may have meant a violation."""
    for sentence in sentences:
        findings.open(sentence, remedy=ALLOWED_RESULTS)


def _mark_until(result: Check, mark: str) -> Check:
    """mark: `more_than` if the time is a lower bound, or `at_most` if it is an upper one."""
    return replace(result, measures={**result.measures, UNTIL_METRIC: {**result.measures[UNTIL_METRIC], mark: True}})


def _judge_steps(run: Run, rules: ObservationRules, findings: Findings, observed: ObservedRun) -> Check:
    if "error" in observed:
        raise UsageError(observed["error"])
    if violation := observed.get("violation"):
        steps = [
            {
                "board": change["board"],
                "at_s": round(change["at_ns"] / 1e9, 6),
                "note": change["text"],
                CHANGE_KEY: True,
            }
            for change in violation["changes"]
        ]
        findings.wrong(violation["words"], *steps, board=violation["changes"][-1]["board"])
    report_unclear_results(findings, observed.get("unclear", {}).values())
    for name, value in observed["values"].items():
        findings.measure(name, value, rules.metrics[name].unit, rules.metrics[name].better)
    for name, curve in observed["series"].items():
        findings.series(name, curve["points"], rules.metrics[name].unit, rules.metrics[name].better)
        findings.measure(f"{name}_mean", curve["mean"], rules.metrics[name].unit, rules.metrics[name].better)
    note, is_timed = "", rules.until is not None and "measured_ns" in observed
    if is_timed:
        elapsed_s = round(run.since_s(observed["measured_ns"]), 6)
        findings.measure(UNTIL_METRIC, elapsed_s, "s")
        note = f"; `until` {'held after' if 'until_ns' in observed else 'did not hold within'} {elapsed_s:.3f} s"
    changes = format_count(observed["changes"], "change")
    if not observed["changes"]:
        result = findings.not_tested("the boards showed no observations")
    elif rules.always is None:
        result = findings.not_tested(f"there is no `always`; measured over {changes}{note}")
    else:
        note += _describe_unseen_stops(observed.get("unseen_stops", 0))
        result = findings.check(f"`always` held at each of {changes}{note}")
    return _mark_until(result, "more_than") if is_timed and "until_ns" not in observed else result


def _judge_reports(run: Run, rules: ObservationRules, findings: Findings) -> Check:
    reports: dict[str, list[ReportedObservation]] = {board: [] for board in run.boards}
    for event in run.of(OBSERVED_EVENT):
        reports[event.board].append(report := ReportedObservation(event))
        if report.complaint:
            lines = {file: find_hook_use(text).observe_line for file, text in run.plan.sources.items()}
            places = " or ".join(f"{file}:{line}" for file, line in lines.items() if line)
            raise UsageError(f"{places}: observe {report.complaint}, on {event.board}")
    held, untested = _judge_always(run, rules, findings) if rules.always and any(reports.values()) else ("", [])
    is_timed = _measure_settled_boards(run, rules, findings, reports)
    report_unclear_results(findings, rules.unclear_results.values())
    untested += [f"the metric {name}" for name in rules.metrics if name not in findings.metrics]
    untested += ["the time of `until`"] if rules.until and not is_timed else []
    note = f"not tested on this rig: {'; '.join(untested)}" if untested else ""
    if held:
        result = findings.check("; ".join(filter(None, (held, note))))
    else:
        result = findings.not_tested(note or "there is no `always`, or no observation")
    return _mark_until(result, "at_most") if is_timed else result


def _judge_always(run: Run, rules: ObservationRules, findings: Findings) -> tuple[str, list[str]]:
    """Returns a sentence on what held, which is empty if nothing was tested, and what could not be tested."""
    if always_needs_measures(run, rules):
        detail = (
            "`always` depends on variables of `until` or of a series, which only the simulator calls at each change"
        )
        findings.open(detail, remedy=USE_SIMULATOR)
        return "", []
    states = read_reported_states(run)
    outcome = ViolationSearch(rules, states, lambda at_ns: run.was_late(at_ns, at_ns)).run()
    if failure := outcome.violation:
        if failure.error is not None:
            raise failure.error
        findings.wrong(failure.words, *_list_steps(failure, states), board=failure.change.board)
    elif failure := outcome.suspicion:
        findings.open(f"{failure.words}, but {failure.doubt}", *_list_steps(failure, states), remedy=USE_SIMULATOR)
    untested = [
        f"what `always` says of {name}, which was too large to be reported at {format_count(count, 'change')}"
        for name, count in outcome.left_out.items()
    ]
    if outcome.left_out:
        findings.metrics[LEFT_OUT_KEY] = sorted(outcome.left_out)
    held_count = outcome.call_count - outcome.close_count
    # A call that ended at a missing value may have been the one to fail, however many others were whole.
    if outcome.left_out or not held_count:
        return "", untested or ["`always`, since its boards changed too close together"]
    share = states.measure_unsure_share(run.zero_ns, run.ended_ns)
    held = (
        f"`always` held at {format_count(held_count, 'reported change')}; {share:.0%} of the run was too close to tell"
    )
    if outcome.close_count:
        held += f", including {format_count(outcome.close_count, 'change')} at which it may have failed"
    return held + _describe_unseen_stops(_count_unseen_stops(states)), untested


def _count_unseen_stops(states: ReportedStates) -> int:
    """How often a board was in another boot than at the call before."""
    calls = (boards for _change, boards, _before in iter_rule_arguments(states, sort_changes(states)))
    return sum(
        old[name].event.boot != new[name].event.boot for old, new in pairwise(calls) for name in old.keys() & new
    )


def _describe_unseen_stops(count: int) -> str:
    """A rule that looks for missing boards has not noticed those restarts."""
    return f"; at {format_count(count, 'restart')} it was not called while the board was off" if count else ""


def _list_steps(failure: Failure, states: ReportedStates) -> list[dict[str, Any]]:
    """The last change of each board that the author's words name, and then the change at which the rule failed."""
    spoken = set(re.findall(r"[\w-]+", failure.words)) - {failure.change.board}
    others = [
        next(change for change in states.changes[board] if change.shown is shown)
        for board, shown in failure.boards.items()
        if board in spoken
    ]
    steps = []
    for change in (*others[:MAX_OTHER_BOARDS], failure.change):
        assert change.shown is not None and change.before is not None
        event = change.shown.event
        text = describe_value_changes(change.before.known or {}, change.shown.known or {})
        note = f"after its boot: {text}" if change.before.event.boot != event.boot else text
        steps.append({**event.reference(), "step": "observed", "note": note})
    return steps


def _measure_settled_boards(
    run: Run, rules: ObservationRules, findings: Findings, reports: dict[str, list[ReportedObservation]]
) -> bool:
    """Takes the metrics if no observation has changed since before the campaign's end. Returns whether `until` held."""
    last_boots = {board: run.last_boot(board) for board in run.live_boards()}
    last = {board: reports[board][-1] for board in last_boots if reports[board]}
    is_complete = all(
        boot is not None and board in last and last[board].event.boot == boot.number
        and (board, boot.number) not in run.gapped
        for board, boot in last_boots.items()
    )  # fmt: skip
    if not (last and is_complete and run.finished):
        return False
    changed_ns = max(run.times.happened_ns(report.event) for report in last.values())
    if changed_ns > min(run.healed_ns, run.ended_ns - SETTLED_NS):
        return False
    try:
        for name, metric in rules.metrics.items():
            if not metric.is_series:
                findings.measure(name, rules.evaluate(name, last), metric.unit, metric.better)
        if rules.until is None or not rules.until(last):
            return False
    except LeftOutError:
        return False
    findings.measure(UNTIL_METRIC, round(max(0.0, run.since_s(changed_ns)), 6), "s")
    return True
