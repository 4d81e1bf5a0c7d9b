"""Checks the `eventually` of the user's check file: it must come true in each calm stretch, and stay true.

    a group's stretch   |-- converge_within_s --|======= it must hold all this time =======|

A client's write, or a late copy of a message, begins the limit again. A mishap only stops its clock, unless the rule
holds by then: the mishap may break it, and the boards then get a new limit. On boards the time of each change has an
error, and a value counts only while it is certain.
"""

from __future__ import annotations

import heapq
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import groupby
from operator import itemgetter

from ..config.campaign.network import abbreviate_boards
from ..consistency.workloads import operation_definition
from ..consistency.workloads.model import end_time_ns
from ..errors import UsageError
from ..history.evidence_types import OFFENCE_KEY
from ..history.finding_kinds import FindingKind, Remedy
from ..history.observation_log import PartialObservation, iter_logged_observations
from ..history.observation_reports import LeftOutError
from ..history.types import Check, Verdict
from ..protocols.check_file import EVENTUALLY
from ..protocols.observation_rules import ObservationRules
from ..util.plurals import format_count
from ..util.value_changes import describe_value_changes
from .analysis.holdings.state_part import StatePart
from .analysis.run.reported_states import LOST_TAIL_NS, StateChange, read_reported_states
from .analysis.run.run import Run
from .analysis.stats.interval_index import Span, subtract_spans
from .analysis.timeline.stretches import overlaps_of
from .evidence import Findings, deadline
from .invariants import report_unclear_results
from .rule_replay import KEEP_APART, RuleReplay, replace_by_doubt
from .time_limits import Outcome, Spell, judge_spells, measure_spells_ns

WRONG = (
    "the function `eventually` of your own check did not hold for a group of connected boards that had seen no fault"
    " and no write for `converge_within_s`"
)
METRIC = "eventually_s"
MAX_SHOWN_BOARDS = 5

Observation = PartialObservation | None  # None if nothing is known
Group = tuple[str, ...]


@dataclass
class Stretch:
    """A time in which a group of boards was connected.

    calm: its parts in which the boards were left alone for long enough to be judged.
    shared_calm: the calm times of which it has only a part, because mishaps divide them.
    complaints: the time of each call of the rule, with its complaint; empty if it held, and None if that is not known.
    """

    group: Group
    from_ns: int
    until_ns: int
    calm: list[Span]
    shared_calm: list[Span]
    complaints: list[tuple[int, str | None]] = field(default_factory=list)

    def list_spells(self) -> list[Spell]:
        results = [(at_ns, None if complaint is None else not complaint) for at_ns, complaint in self.complaints]
        starts = [next(rows) for _has_held, rows in groupby(results, key=itemgetter(1))]
        ends_ns = [*(at_ns for at_ns, _has_held in starts[1:]), self.until_ns]
        return [Spell(at_ns, end_ns, has_held) for (at_ns, has_held), end_ns in zip(starts, ends_ns, strict=True)]


def check(run: Run) -> Check:
    """Raises UsageError if the user's rule is at fault."""
    file = run.history.plan["checker"]
    rules = ObservationRules(file, run.plan.sources[file])
    replay = RuleReplay(run, rules, [EVENTUALLY])
    result = EventualityJudge(run, replay).check()
    # A text counts as a complaint only once the rule has been seen to hold, and this rule mostly fails at first.
    if EVENTUALLY in rules.unclear_results:
        replay = RuleReplay(run, rules.restart(), [EVENTUALLY])
        result = EventualityJudge(run, replay).check()
    if result.verdict is Verdict.VALID and (function := _find_dependent_function(run, replay)):
        detail = f"{file}: `{function}` depends on a variable that `eventually` changes, but runs before it"
        return replace_by_doubt(result, detail, KEEP_APART)
    return replay.review(result, lambda: EventualityJudge(run, RuleReplay(run, rules.restart(), [])).check())


def _find_dependent_function(run: Run, replay: RuleReplay) -> str | None:
    """One that gave other results between the calls of `eventually` than it gives without them."""
    if not replay.results:
        return None
    alone = RuleReplay(run, replay.rules.restart(), [EVENTUALLY])
    alone.advance()
    return next((function for function in alone.results if alone.results[function] != replay.results[function]), None)


class EventualityJudge:
    def __init__(self, run: Run, replay: RuleReplay) -> None:
        self._run, self._replay, self._rules = run, replay, replay.rules
        self._series = _read_observations(run)
        self._unknown_names: set[str] = set()

    def call_rule(self) -> list[Stretch]:
        """Calls it at each change in each group, in the order of time, and with the file's other functions between."""
        stretches = list(_iter_stretches(self._run))
        # A rule that remembers anything also has to see the stretches that are too short to be judged.
        functions = [*self._rules.stepwise, *self._rules.late]
        may_remember = self._rules.may_share_variables([EVENTUALLY], functions)
        calls = [self._iter_calls(one) for one in stretches if one.calm or one.shared_calm or may_remember]
        for at_ns, stretch, observations in heapq.merge(*calls, key=itemgetter(0)):
            self._replay.advance(at_ns)
            try:
                stretch.complaints.append((at_ns, self._find_complaint(observations)))
            except Exception as error:
                if stretch.calm or stretch.shared_calm:
                    raise UsageError(self._rules.describe_error(error)) from error
        self._replay.advance()
        return stretches

    def check(self) -> Check:
        run, findings = self._run, Findings("eventually", kind=FindingKind.LATE)
        times_s: list[float] = []
        is_unfinished, tested_count = False, 0
        stretches = self.call_rule()
        for stretch in stretches:
            if not stretch.calm:
                continue
            spells = stretch.list_spells()
            if sum(self._judge(stretch, spells, span, findings) for span in stretch.calm):
                tested_count += 1
                times_s += (_measure_until_held_s(spells, span) for span in stretch.calm)
                is_unfinished |= not _has_held_in_the_end(spells)
        divided_count = self._judge_across_mishaps(stretches, findings)
        if sentence := self._rules.unclear_results.get(EVENTUALLY):
            report_unclear_results(findings, [sentence])
        if not tested_count:
            if not (findings.unknown or findings.invalid or divided_count):
                detail = f"`eventually` was not tested: no boards were left alone for {run.converge_ns / 1e9:g} s"
                findings.open(detail, remedy="let the faults end, and the run go on to its end")
                return replace(findings.check(""), demands={"`eventually`": False})
            return findings.check("`eventually` held, in intervals that infrastructure failures divided")
        findings.measure(METRIC, max(times_s), "s")
        intervals_text = format_count(tested_count, "interval")
        summary = f"`eventually` held in {intervals_text}, after at most {max(times_s):.3f} s"
        if short_count := len(stretches) - tested_count:
            summary += f"; {short_count} more had less than {run.converge_ns / 1e9:g} s without a fault"
        result = findings.check(summary)
        marks = {"more_than": True} if is_unfinished else {}
        return replace(result, measures={METRIC: {**result.measures[METRIC], **marks}})

    def _observe(self, group: Group, at_ns: int) -> dict[str, Observation]:
        indexes = {board: bisect_right(self._series[board], at_ns, key=lambda row: row[0]) for board in group}
        return {board: self._series[board][index - 1][1] if index else None for board, index in indexes.items()}

    def _find_complaint(self, observations: dict[str, Observation]) -> str | None:
        """Empty if the rule holds; None if that is not known."""
        known = {board: values for board, values in observations.items() if values is not None}
        if len(known) < len(observations):
            return None
        try:
            return self._rules.find_unmet_promise(known, self._run.boards) or ""
        except LeftOutError as error:
            self._unknown_names.add(str(error))
            return None

    def _iter_calls(self, stretch: Stretch) -> Iterator[tuple[int, Stretch, dict[str, Observation]]]:
        group, from_ns, until_ns = stretch.group, stretch.from_ns, stretch.until_ns
        changes: dict[int, dict[str, Observation]] = {from_ns: self._observe(group, from_ns)}
        for board in group:
            for at_ns, observation in self._series[board]:
                if from_ns < at_ns < until_ns:
                    changes.setdefault(at_ns, {})[board] = observation
        observations: dict[str, Observation] = {}
        for at_ns in sorted(changes):
            observations = observations | changes[at_ns]
            yield at_ns, stretch, observations

    def _judge(self, stretch: Stretch, spells: Sequence[Spell], calm: Span, findings: Findings) -> bool:
        """Returns whether the record tells how the rule fared in this calm time."""
        outcome, at_ns, due = judge_spells(spells, calm, self._run.converge_ns, may_relapse=False)
        if outcome is Outcome.FAILED:
            has_held = any(spell.has_held and spell.from_ns < at_ns for spell in due)
            is_only_late = not has_held and _has_held_in_the_end(due)
            self._report(stretch, calm[0], at_ns, findings, has_held=has_held, is_only_late=is_only_late)
        if outcome in (Outcome.HELD, Outcome.FAILED):
            return True
        # The last moments before a board loses its power are never known.
        if measure_spells_ns(due, has_held=None) > 2 * LOST_TAIL_NS:
            findings.open(
                f"`eventually` cannot be judged for {abbreviate_boards(stretch.group)} from {self._run.moment(at_ns)}:"
                f" the record lacks {', '.join(sorted(self._unknown_names)) or 'their observations'}",
                remedy="let `observe` return values that are smaller, and change less often",
            )
        return False

    def _judge_across_mishaps(self, stretches: Sequence[Stretch], findings: Findings) -> int:
        """Judges each limit that a mishap has interrupted. Returns how many of them the boards met."""
        run, met_count = self._run, 0
        parts_by_calm: dict[tuple[Group, Span], list[Stretch]] = {}
        for stretch in stretches:
            for calm in stretch.shared_calm:
                parts_by_calm.setdefault((stretch.group, calm), []).append(stretch)
        for (_group, calm), parts in parts_by_calm.items():
            spells = [spell for part in parts for spell in part.list_spells()]
            for first in parts:
                from_ns = max(first.from_ns, calm[0])
                due_ns = run.timeline.find_deadline_ns(from_ns, run.converge_ns, ())
                last = next((part for part in parts if part.from_ns <= due_ns < min(part.until_ns, calm[1])), first)
                if last is first:
                    continue
                results = [one.has_held for one in spells if one.until_ns >= first.until_ns and one.from_ns <= due_ns]
                met_count += results[-1] is True
                if results[-1] is False and not any(results):
                    is_only_late = _has_held_in_the_end(spells)
                    self._report(last, from_ns, due_ns, findings, has_held=False, is_only_late=is_only_late)
                    break
        return met_count

    def _report(
        self, stretch: Stretch, from_ns: int, at_ns: int, findings: Findings, *, has_held: bool, is_only_late: bool
    ) -> None:
        group = stretch.group
        observations = self._observe(group, at_ns)
        _called_ns, complaint = stretch.complaints[bisect_right(stretch.complaints, at_ns, key=itemgetter(0)) - 1]
        names = sorted({name for one in observations.values() if one is not None for name in one.read_names})
        # Boards that show something unlike the others come first.
        boards_by_text: dict[str, list[str]] = {}
        for board, observation in observations.items():
            if observation is not None and (values := observation.select_known(names)):
                boards_by_text.setdefault(describe_value_changes(values, values), []).append(board)
        at_s = round(at_ns / 1e9, 6)
        steps = [
            {"board": board, "at_s": at_s, "note": f"had {text}"}
            for text, boards in sorted(boards_by_text.items(), key=lambda pair: len(pair[1]))
            for board in boards
        ]
        timeline, limit_ns = self._run.timeline, self._run.converge_ns
        missed = deadline(timeline.find_deadline_ns(from_ns, limit_ns, ()) - limit_ns, limit_ns, "converge_within_s")
        calm_s = timeline.unhindered_ns(from_ns, at_ns, ()) / 1e9
        findings.wrong(
            f"{complaint}, after {abbreviate_boards(group)} had been left alone for {calm_s:.1f} s",
            {"at_s": at_s, "note": "it had held, and stopped holding", OFFENCE_KEY: True} if has_held else missed,
            context=steps[:MAX_SHOWN_BOARDS],
            kind=FindingKind.CONTRADICTION if has_held else FindingKind.LATE,
            remedy=Remedy.RAISE_LIMIT if is_only_late else "",
        )


def _measure_until_held_s(spells: Sequence[Spell], calm: Span) -> float:
    """From the beginning of a calm time, where the limit begins too, until the rule last failed in it."""
    from_ns, until_ns = calm
    failures = (spell for spell in spells if spell.has_held is False and spell.from_ns < until_ns)
    failed_until_ns = max([from_ns, *(min(spell.until_ns, until_ns) for spell in failures)])
    return round((failed_until_ns - from_ns) / 1e9, 6)


def _has_held_in_the_end(spells: Sequence[Spell]) -> bool:
    return next((spell.has_held for spell in reversed(spells) if spell.has_held is not None), False)


def _iter_stretches(run: Run) -> Iterator[Stretch]:
    switchings, shared_disturbances = _list_switchings(run), _list_disturbances(run)
    for group, spans in run.stretches.of_groups.items():
        disturbances = shared_disturbances + StatePart.of(run.subject).list_disturbances(run, group)
        lasting = subtract_spans(run.stretches.across_standstills.of_groups.get(group, ()), disturbances)
        deadlines = run.timeline.iter_deadlines(lasting, run.converge_ns)
        divided = [
            (start_ns, end_ns) for start_ns, _, end_ns in deadlines if run.timeline.list_standstills(start_ns, end_ns)
        ]
        for from_ns, recorded_until_ns in spans:
            # Boards may notice the change that ends a stretch before the host has recorded it.
            early_ends_ns = (start_ns for start_ns, end_ns in switchings if start_ns < recorded_until_ns <= end_ns)
            until_ns = max(from_ns, min(early_ends_ns, default=recorded_until_ns))
            undisturbed = subtract_spans([(from_ns, until_ns)], disturbances)
            calm = overlaps_of(undisturbed, from_ns, until_ns, run.converge_ns + 1)
            shared_calm = [span for span in divided if overlaps_of([span], from_ns, until_ns)]
            yield Stretch(group, from_ns, until_ns, calm, shared_calm)


def _list_switchings(run: Run) -> list[Span]:
    """The times in which the host was applying a fault, or undoing it."""
    spans = []
    for outage in run.outages:
        began_ns = run.fault_records[outage.fault][0].at_ns
        spans.append((began_ns, outage.from_ns))
        if outage.until_ns is not None:
            planned_ns = round(run.planned_faults.get(outage.fault, {}).get("for_s", 0) * 1e9)
            spans.append((min(began_ns + planned_ns, run.undone_ns(outage)), outage.until_ns))
    return spans


def _list_disturbances(run: Run) -> list[Span]:
    """What gives boards new work without ending their stretch."""
    model = run.plan.workload.model
    writes = (one for one in run.history.operations if not operation_definition(model, one.operation).is_read)
    spans = [(write.invoked_ns, end_time_ns(write)) for write in writes]
    for outage in run.outages:
        if late_ns := run.planned_faults.get(outage.fault, {}).get("parameters", {}).get("late_ms", 0) * 1_000_000:
            spans.append((outage.from_ns + late_ns, run.undone_ns(outage) + late_ns))
    return spans


def _read_observations(run: Run) -> dict[str, list[tuple[int, Observation]]]:
    """Board -> what it showed from each time on."""
    series: dict[str, list[tuple[int, Observation]]] = {board: [] for board in run.boards}
    if run.manifest.rung != "sim":
        changes = read_reported_states(run).changes
        return series | {board: list(_iter_certain_values(changes[board])) for board in changes}
    observed = run.manifest.observed
    for at_ns, board, observation in iter_logged_observations(observed.get("log", ()) if observed else ()):
        series[board].append((at_ns, observation))
    return series


def _iter_certain_values(changes: Sequence[StateChange]) -> Iterator[tuple[int, Observation]]:
    """Near a change, the board may be in one of several states. A value is certain if all of those have it."""
    for at_ns in sorted({at_ns for change in changes for at_ns in (change.earliest_ns, change.latest_ns)}):
        sure_count = bisect_right(changes, at_ns, key=lambda change: change.latest_ns)
        possible = changes[max(0, sure_count - 1) : bisect_right(changes, at_ns, key=lambda change: change.earliest_ns)]
        reports = (change.shown for change in possible if change.shown is not None)
        states = [report.known for report in reports if report.known is not None]
        if not (sure_count and states) or len(states) < len(possible):
            yield at_ns, None
            continue
        values = {name: value for state in states for name, value in state.items()}
        unsure = {name: ... for name in values if any(state.get(name, ...) != values[name] for state in states)}
        yield at_ns, PartialObservation(values | unsure)
