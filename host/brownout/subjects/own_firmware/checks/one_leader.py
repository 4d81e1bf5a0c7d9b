"""Checks that a connected group of boards has exactly one leader within `converge_within_s`, in every stretch."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import combinations, groupby, pairwise, product
from typing import Any

from ....checkers.analysis.holdings.state_part import Term
from ....checkers.analysis.run.run import Run
from ....checkers.analysis.stats.distribution import duration_percentile
from ....checkers.analysis.stats.interval_index import Span, subtract_spans
from ....checkers.analysis.timeline.board_lives import NEVER_NS
from ....checkers.analysis.timeline.excuses import FAULTS, Excuse
from ....checkers.analysis.timeline.stretches import overlaps_of
from ....checkers.evidence import Findings
from ....checkers.time_limits import Outcome, judge_failure
from ....history.finding_kinds import FindingKind
from ....history.types import Check
from ....measuring.metrics.leaders import measure_leader_changes
from ....util.plurals import format_count, join_names
from .company import Company, describe_end, find_earliest_end_ns
from .shown_states import NO_STATE, ROLE
from .terms import find_lapse_ns, find_terms
from .uptime import find_unseen_spans, sorted_board_events, under_test_config

ELECTIONS_KEY = "faults_with_elections"  # among the metrics
RECORDING_NS = 500_000_000
MIN_RELAPSES = 3  # fewer may come from lost messages
MAX_UNSETTLED_SHARE = 0.2  # of the time; boards that hand the lead on by design need less


def check(run: Run) -> Check:
    findings, under_test = Findings("one leader"), under_test_config(run)
    terms = find_terms(run.timeline, under_test)
    if not terms and not run.of(ROLE):
        errors = [event.fields["error"] for event in run.of(NO_STATE) if event.fields["sign"] == "leads"]
        if run.plan.is_driven and not errors and run.ended_ns - run.zero_ns < run.converge_ns:
            return findings.not_tested("the test was over before a board had to lead")
        reason = f"; its expression fails with {errors[-1]}" if errors else ""
        findings.open(f"no board ever showed that it leads{reason}", remedy="compare `leads` with what the boards show")
        return findings.check("")
    judge = LeaderJudge(run, terms, findings)
    judge.report_rivals()
    judge.report_groups_without_leader()
    judge.report_relapses()
    takeovers = [failover.takeover for failover in measure_leader_changes(run) if failover.takeover]
    if longest := duration_percentile(takeovers, 100):
        findings.metrics["longest_failover"] = longest.to_json()
    faults = [fault for fault in run.stretches.excuses(None, causes=FAULTS) if fault.is_proven]
    findings.metrics["terms"] = len(terms)
    findings.metrics[ELECTIONS_KEY] = sum(judge.has_forced_election(fault) for fault in faults)
    if not any(fault.touches(term.board) and _has_met(fault, term) for fault in faults for term in terms):
        return findings.not_tested("no fault touched a board while it led")
    return findings.check(
        f"connected boards had exactly one leader within {run.converge_ns / 1e9:g} s;"
        f" a board took the lead {format_count(len(terms), 'time')}"
    )


def _has_met(fault: Excuse, term: Term) -> bool:
    """Whether the fault began during the term. It may end that term a little before it is recorded."""
    return term.from_ns < fault.from_ns <= term.until_ns + RECORDING_NS


class LeaderJudge:
    def __init__(self, run: Run, terms: Sequence[Term], findings: Findings) -> None:
        self._run, self._terms, self._findings = run, terms, findings
        self._company = Company(run, across_standstills=True)
        under_test = under_test_config(run)
        assert under_test.leads is not None
        self._sign = under_test.leads
        self._boards = list(self._sign.boards or run.boards)
        lapse_ns = find_lapse_ns(run.timeline, under_test)
        self._knows_stepping_down = lapse_ns is not None
        self._unseen_spans: dict[str, list[Span]] = {}
        for board in () if self._sign.topic else self._boards:
            reports_ns = [event.received_ns for event in sorted_board_events(run, board, ROLE)]
            self._unseen_spans[board] = find_unseen_spans(run, board, reports_ns, lapse_ns or NEVER_NS)

    def has_forced_election(self, fault: Excuse) -> bool:
        """Whether a board took over while the fault kept its leader from it."""
        old_terms = [term for term in self._terms if fault.touches(term.board) and _has_met(fault, term)]
        new_terms = [term for term in self._terms if term.from_ns >= fault.from_ns]
        if len(self._boards) == 1:  # the only candidate can do no more than return
            return bool(old_terms and new_terms)
        return any(self._is_takeover(fault, old, new) for old, new in product(old_terms, new_terms))

    def _is_takeover(self, fault: Excuse, old: Term, new: Term) -> bool:
        """Boards that never notice a missing leader still elect one when they boot, or when the old one returns."""
        if old.board == new.board or new.from_ns > find_earliest_end_ns(fault):
            return False
        uptimes = self._run.timeline.uptimes[new.board]
        booted_ns = max(uptime.from_ns for uptime in uptimes if uptime.from_ns <= new.from_ns)
        stretches = self._company.stretches(*sorted((old.board, new.board), key=self._boards.index))
        return booted_ns < fault.from_ns and bool(overlaps_of(stretches, max(booted_ns, old.from_ns), fault.from_ns))

    def report_rivals(self) -> None:
        """Boards that all lead at one time make one finding."""
        doubt = "" if self._knows_stepping_down else "but nothing shows when a board steps down; set `follows`"
        rivalries = sorted(self._iter_rivalries())
        while rivalries:
            span, terms = rivalries.pop(0)
            due_ns = min(span[1], self._run.timeline.find_deadline_ns(span[0], self._run.converge_ns, ()))
            for rivalry in [*rivalries]:
                (from_ns, until_ns), other_terms = rivalry
                if from_ns <= due_ns <= until_ns and not {*terms}.isdisjoint(other_terms):
                    rivalries.remove(rivalry)
                    terms = sorted({*terms, *other_terms})
            names = sorted({term.board for term in terms}, key=self._boards.index)
            sentence = f"{join_names(names)} {'both' if len(names) == 2 else 'all'} lead"
            steps = [self._make_step(term.board, term.from_ns, "takes the lead") for term in terms]
            boards = [term.board for term in terms[::-1]]
            self._report(FindingKind.CONTRADICTION, sentence, "still leads", boards, span, steps, doubt)

    def _iter_rivalries(self) -> Iterator[tuple[Span, list[Term]]]:
        """The times in which two connected boards both led, unless they settled that within the limit."""
        for one, other in combinations(self._terms, 2):
            until_ns = min(one.until_ns, other.until_ns)
            if one.board != other.board and until_ns > other.from_ns:
                stretches = self._company.stretches(*sorted((one.board, other.board), key=self._boards.index))
                for from_ns, end_ns in overlaps_of(stretches, other.from_ns, until_ns):
                    judged_ns = self._run.timeline.unhindered_ns(from_ns, end_ns, ())
                    if judged_ns > self._run.converge_ns or end_ns >= self._run.ended_ns:
                        yield (from_ns, end_ns), [one, other]

    def report_groups_without_leader(self) -> None:
        for group, stretch in self._groups:
            for span in self._find_times_without_leader(group, stretch):
                earlier_terms = [term for term in self._terms if term.from_ns <= span[0]]
                steps = [self._make_step(term.board, term.from_ns, "takes the lead") for term in earlier_terms[-1:]]
                sentence = f"{join_names(group)} {'have' if len(group) > 1 else 'has'} no leader"
                self._report(FindingKind.LATE, sentence, "still has no leader", group, span, steps, "")

    def report_relapses(self) -> None:
        """A group that has one leader only now and then never breaks the limit at a stretch, but has not settled."""
        run = self._run
        for group, (from_ns, until_ns) in self._groups if self._knows_stepping_down else ():
            due = min(run.timeline.find_deadline_ns(from_ns, run.converge_ns, ()), until_ns), until_ns
            spans = self._find_times_without_leader(group, due)
            for one, other in combinations((term for term in self._terms if term.board in group), 2):
                pair = sorted({one.board, other.board}, key=self._boards.index)
                start_ns, end_ns = max(due[0], other.from_ns), min(until_ns, one.until_ns, other.until_ns)
                spans += overlaps_of(self._company.stretches(*pair), start_ns, end_ns) if start_ns < end_ns else []
            settled = subtract_spans([due], sorted(spans))
            # A mishap is reason enough for an election.
            relapses = [span for span in subtract_spans([due], settled) if not run.timeline.was_hindered(*span, ())]
            unsettled_ns = sum(end_ns - start_ns for start_ns, end_ns in relapses)
            if len(relapses) >= MIN_RELAPSES and unsettled_ns > MAX_UNSETTLED_SHARE * (until_ns - due[0]):
                self._findings.open(
                    f"{join_names(group)} did not settle on one leader: from {run.moment(due[0])} they had none or"
                    f" several {len(relapses)} times, for {unsettled_ns / 1e9:.1f} s in all",
                    self._make_step(group[0], relapses[0][0], "has no single leader"),
                    remedy="find out why the lead keeps changing without a fault",
                )

    def _find_times_without_leader(self, group: Sequence[str], stretch: Span) -> list[Span]:
        led_spans = [span for term in self._terms for span in self._iter_spans_in_reach(term, group, *stretch)]
        return list(subtract_spans([stretch], led_spans))

    @cached_property
    def _groups(self) -> list[tuple[tuple[str, ...], Span]]:
        return sorted({entry for board in self._boards for entry in self._iter_groups(board)})

    def _iter_groups(self, board: str) -> Iterator[tuple[tuple[str, ...], Span]]:
        """The boards that were connected to this one, for each time in which they stayed the same and owed a leader."""
        stretches = {
            other: self._company.stretches(*sorted({board, other}, key=self._boards.index)) for other in self._boards
        }
        changes_ns = {at_ns for spans in stretches.values() for span in spans for at_ns in span}
        changes_ns |= {from_ns for from_ns, _ in self._run.timeline.running_sets if from_ns <= self._run.ended_ns}

        def find_group(span: Span) -> tuple[str, ...]:
            group = tuple(other for other, spans in stretches.items() if overlaps_of(spans, *span))
            if self._sign.majority:
                return group if 2 * len(group) > len(self._boards) else ()
            # A board that is cut off from all others need not lead itself. The last one that runs does.
            is_last = self._run.timeline.period_at(span[0]).running.intersection(self._boards) == {board}
            return group if len(group) > 1 or is_last else ()

        for group, parts in groupby(pairwise(sorted(changes_ns)), key=find_group):
            spans = list(parts)
            if group:
                yield group, (spans[0][0], spans[-1][1])

    def _iter_spans_in_reach(self, term: Term, group: Sequence[str], from_ns: int, until_ns: int) -> Iterator[Span]:
        """When this leader may have been heard by the group, even if over a poor link or only by one of its boards."""
        for start_ns, end_ns in overlaps_of([(from_ns, until_ns)], term.from_ns, term.until_ns):
            for period in self._run.timeline.periods_between(start_ns, end_ns):
                if any((term.board, member) not in period.cut_links for member in group):
                    yield max(start_ns, period.from_ns), min(end_ns, period.until_ns)

    def _make_step(self, board: str, at_ns: int, text: str) -> dict[str, Any]:
        return {"board": board, "at_s": max(at_ns, self._run.zero_ns) / 1e9, "note": text}

    def _report(
        self,
        kind: FindingKind,
        sentence: str,
        offence_text: str,
        boards: Sequence[str],
        span: Span,
        steps: list[Any],
        doubt: str,
    ) -> None:
        run, (from_ns, until_ns) = self._run, span
        unseen_spans = [unseen for board in boards for unseen in self._unseen_spans.get(board, ())]
        outcome, at_ns, _due = judge_failure(span, unseen_spans, run.converge_ns, run.timeline.list_standstills(*span))
        if outcome is Outcome.NOT_DUE and until_ns < run.ended_ns:
            return
        fault = self._company.find_last_fault(boards, from_ns)
        ongoing = [one for one in run.stretches.excuses(None, from_ns, at_ns, FAULTS) if one.in_place[1] >= at_ns]
        if ongoing:
            fault = ongoing[-1]
            sentence += (
                f" {(at_ns - fault.in_place[0]) / 1e9:.0f} s into {fault.cause.replace('_', ' ')} ({fault.fault})"
            )
        elif fault is not None:
            sentence += f" {(at_ns - fault.in_place[1]) / 1e9:.0f} s after {describe_end(fault)}"
        else:
            sentence += f" from {run.moment(from_ns)} to {run.moment(until_ns)}"
        if outcome is Outcome.NOT_DUE:
            doubt = run.reserve
        elif outcome is Outcome.UNSEEN:
            doubt = "but console lines were lost"
        offence = self._make_step(boards[0], at_ns, offence_text)
        if doubt:
            self._findings.open(f"{sentence}; {doubt}", offence)
        else:
            self._findings.wrong(
                sentence,
                offence,
                context=[*(fault.records if fault else ()), *steps],
                kind=kind,
                peers=boards[1:],
                fault=fault.fault if fault else "",
            )
