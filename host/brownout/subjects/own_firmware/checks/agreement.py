"""Checks that boards which are connected show the same `state` within `converge_within_s`, in every stretch.

company.py says when two boards are connected, differences.py when they differ, coincidences.py when they may agree
only by chance, and fault_effects.py whether a fault has tested them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import chain, combinations, pairwise, product
from typing import Any

from ....checkers.analysis.run.run import Run
from ....checkers.analysis.stats.distribution import Duration, duration_percentile
from ....checkers.analysis.timeline.board_lives import NEVER_NS
from ....checkers.analysis.timeline.excuses import FAULTS, Excuse
from ....checkers.analysis.timeline.run_index import POWER_OFF_KINDS
from ....checkers.evidence import Findings
from ....checkers.time_limits import Outcome, judge_failure
from ....history.finding_kinds import FindingKind
from ....history.types import Check
from ....measuring.metrics.figures import RunFigures
from ....util.plurals import format_count, join_names
from .coincidences import iter_coincidences
from .company import Company, describe_end
from .differences import Difference, find_boot, find_differences, find_shown, may_sample_one_counter
from .fault_effects import REPORT_DELAY_NS, FaultEffect
from .lost_values import Restart, count_restarts_by_key, find_restarts
from .remembers import MAX_SETTINGS
from .shown_holdings import ShownStateMeter
from .shown_states import INPUT, MAX_INPUT_DELAY_NS, NO_STATE, SHOWS, SINGLE_KEY, Report, ShownStates
from .uptime import find_unseen_spans, is_record_of_search, sorted_board_events, under_test_config

NAME = "agreement"
ADD_INPUTS = "let `inputs` in [under_test] change it, with `each_fault = true`"
MEND_INPUTS = (
    "compare the `text`, `topic` or `pin` of `inputs` with what the firmware expects, and `state` with what it shows"
)
LET_STATE_REST = "let the state rest for `converge_within_s` after each fault, or show a count of its changes with it"
NOTHING_TO_SETTLE = "no {} left the boards a difference to settle by themselves"
LET_SIDES_DIFFER = (
    "during the fault, give one input to a board that cannot reach all others; let no input or restart follow soon"
)
KEEP_VALUES = "let a board that has booted ask for the state, or load it, before it announces its own"
STORE_VALUES = "store the value in flash, and load it at each boot"
CHANGE_BEFORE_CUT = "let an input change the state before the power is cut"
ADD_A_BOARD = "run it on two boards or more, or set `lasts = true` in `state`"
# Among the check's metrics.
LOST_VALUES_KEY, UNTESTED_PARTITIONS_KEY = "lost_values", "partitions_untested"
RESTARTS_KEY, BLACKOUTS_KEY = "restarts_by_key", "blackouts_by_key"
IDLE_OUTAGES_KEY, TESTED_OUTAGES_KEY = "outages_without_a_later_change", "outages_with_a_later_change"
SETTLED_KEY = "partitions_to_settle"
NOT_SHOWN = "but it has not shown that since its boot"
SHOW_STATE = "let `state` match what each board shows after a boot, ask for it with `ask`, or narrow `state.boards`"
OUTRUN = "but the state may only change faster than the boards show it"
REMEDIES_BY_DOUBT = {
    NOT_SHOWN: SHOW_STATE,
    OUTRUN: "show each change, or give `state` an `expression` or a `tolerance`",
}


def check(run: Run) -> Check:
    findings, sign = Findings(NAME, kind=FindingKind.LATE), under_test_config(run).state
    assert sign is not None
    states, company = ShownStates(sign, run.boards, run.of(SHOWS)), Company(run)
    if len(states.boards) < 2 and not sign.lasts:
        return replace(findings.not_tested("it takes two boards to agree"), remedy=ADD_A_BOARD)
    if run.plan.is_driven and not states.showing_boards and not any(run.of(NO_STATE)):
        return findings.not_tested("no board showed a state")
    if silent_boards := [board for board in states.boards if board not in states.showing_boards]:
        findings.open(
            _describe_silent_boards(run, states, silent_boards), {"board": silent_boards[0]}, remedy=SHOW_STATE
        )
    if len(states.boards) > 1:
        _report_differences(run, states, company, findings)
    restarts = find_restarts(run, states)
    _report_lost_values(run, states, restarts, findings)
    _count_restarts(run, states, restarts, findings)
    if len(states.boards) > 1:
        result = _conclude(run, states, company, restarts, findings)
        # The search can make boards disagree by the timing of inputs alone, so its record needs no fault for a test.
        if not result.tested and is_record_of_search(run) and _were_connected_after_last_change(states, company):
            return findings.check(f"{len(states.boards)} boards agreed after the state had changed")
        return result

    # `lasts` compares a board with itself.
    if restarts:
        return findings.check(f"{states.boards[0]} kept its state over {format_count(len(restarts), 'restart')}")
    result = findings.not_tested("no restart showed whether a changed value is kept")
    return result if result.tested else replace(result, remedy=CHANGE_BEFORE_CUT)


def _were_connected_after_last_change(states: ShownStates, company: Company) -> bool:
    """False if the state never changed."""
    change_times_ns = []
    for board, key in product(states.boards, states.keys):
        reports = states.series(board, key)
        change_times_ns += [later.at_ns for earlier, later in pairwise(reports) if not states.agree(earlier, later)]
    if not change_times_ns:
        return False
    last_change_ns = max(change_times_ns)
    pairs = combinations(states.showing_boards, 2)
    return any(end_ns > last_change_ns for pair in pairs for _, end_ns in company.stretches(*pair))


def _count_restarts(run: Run, states: ShownStates, restarts: Sequence[Restart], findings: Findings) -> None:
    findings.metrics[RESTARTS_KEY] = count_restarts_by_key(run, states, restarts)
    cuts = run.stretches.excuses(None, causes=POWER_OFF_KINDS)
    periods = (period for cut in cuts for period in run.timeline.periods_between(*cut.in_place))
    if any(period.running.isdisjoint(states.boards) for period in periods):
        blackouts = (restart for restart in restarts if restart.is_blackout)
        findings.metrics[BLACKOUTS_KEY] = count_restarts_by_key(run, states, blackouts)


def _report_differences(run: Run, states: ShownStates, company: Company, findings: Findings) -> None:
    lasting_company = Company(run, across_standstills=True)
    reporter = DifferenceReporter(run, states, lasting_company, findings)
    differences = run.store.differences if isinstance(run.store, ShownStateMeter) else []
    # The figures leave out mishaps, but a deadline goes on after one.
    has_standstills = run.stretches.across_standstills is not run.stretches
    for difference in find_differences(run, states, lasting_company) if has_standstills else differences:
        reporter.report(difference)
    if chance := next(iter_coincidences(run, states, company), None):
        findings.open(
            f"{join_names(chance.boards)} kept changing from {run.moment(chance.from_ns)}, and neither followed the"
            " other, so their values may have met only by chance",
            {"board": chance.boards[1], "at_s": chance.from_ns / 1e9},
            remedy=LET_STATE_REST,
        )
    findings.metrics |= _measure_figures(run, states, differences)
    findings.metrics["longest_delay_of_reports_ms"] = round(states.error_ns / 1e6)


def _conclude(
    run: Run, states: ShownStates, company: Company, restarts: Sequence[Restart], findings: Findings
) -> Check:
    """Says which faults have put the agreement to a test, or why none has."""
    faults = [fault for fault in run.stretches.excuses(None, causes=FAULTS) if fault.is_proven]
    effects = [FaultEffect(run, states, company, fault) for fault in faults]
    with_changes = [effect for effect in effects if any(map(effect.has_changed, states.keys))]
    tested_faults = [effect.fault for effect in with_changes if effect.has_caused_work()]
    findings.metrics["faults_with_changes"] = len(with_changes)
    findings.metrics |= _sort_network_outages(effects)

    # A restart cannot make up for a partition: only there do both sides run, and come to differ.
    if partitions := [effect.fault for effect in effects if effect.is_partition]:
        tested_faults = [fault for fault in tested_faults if fault in partitions]
        findings.metrics[SETTLED_KEY] = len(tested_faults)
        if not any(effect.is_partition for effect in with_changes):
            findings.metrics[UNTESTED_PARTITIONS_KEY] = len(partitions)
            return _explain_unchanged_state(run, findings, partitions, "a partition" if with_changes else "a fault")
    elif not tested_faults and any(states.sign.lasts or not states.agree(one.agreed, one.booted) for one in restarts):
        return findings.check(f"the boards agreed again after {format_count(len(restarts), 'restart')}")
    if not with_changes:
        return _explain_unchanged_state(run, findings, faults, "a fault")
    if not tested_faults and partitions:  # another trial may make up for it, so demands.py has the last word
        return findings.check(NOTHING_TO_SETTLE.format("partition"))
    if not tested_faults:
        result = findings.not_tested(NOTHING_TO_SETTLE.format("fault"))
        return result if result.tested else replace(result, remedy=LET_SIDES_DIFFER)

    pairs = combinations(states.showing_boards, 2)
    healed_ns = min(fault.in_place[1] for fault in tested_faults)
    if not any(end_ns > healed_ns for pair in pairs for _, end_ns in company.stretches(*pair)):
        return findings.not_tested("no two boards were seen connected after the state had changed during a fault")
    return findings.check(
        f"{len(states.boards)} boards agreed within {run.converge_ns / 1e9:g} s whenever they were connected;"
        f" the state changed during {len(with_changes)} of {format_count(len(faults), 'fault')}"
        + "".join(f"; {caveat}" for caveat in _iter_caveats(states, with_changes))
    )


def _sort_network_outages(effects: Sequence[FaultEffect]) -> dict[str, list[str]]:
    """The kinds that a change of the state has met or followed, and the others, after which boards may be deaf."""
    outages = [effect for effect in effects if effect.is_network_outage]
    tested_kinds = {effect.fault.cause for effect in outages if effect.is_followed_by_change()}
    idle_kinds = {effect.fault.cause for effect in outages} - tested_kinds
    return {IDLE_OUTAGES_KEY: sorted(idle_kinds), TESTED_OUTAGES_KEY: sorted(tested_kinds)}


def _iter_caveats(states: ShownStates, effects: Sequence[FaultEffect]) -> Iterator[str]:
    if len(states.keys) <= MAX_SETTINGS:
        idle_keys = [f"`{key}`" for key in states.keys if not any(effect.has_changed(key) for effect in effects)]
        if idle_keys:
            yield f"{join_names(idle_keys)} changed during none"
    if any(effect.steady_entries for effect in effects):
        yield "inputs never paused, so a new one may have replaced a lost update"
    if states.error_ns:
        yield f"boards show a change up to {states.error_ns / 1e9:.2f} s late"


def _explain_unchanged_state(run: Run, findings: Findings, faults: Sequence[Excuse], when: str) -> Check:
    spans = [fault.in_place for fault in faults]
    count = sum(any(start <= event.received_ns <= end for start, end in spans) for event in run.of(INPUT))
    inputs_text = f", although the boards were given {format_count(count, 'input')} then" if count else ""
    result = findings.not_tested(f"the state never changed during {when}{inputs_text}")
    return result if result.tested else replace(result, remedy=MEND_INPUTS if count else ADD_INPUTS)


def _report_lost_values(run: Run, states: ShownStates, restarts: Sequence[Restart], findings: Findings) -> None:
    remedy = KEEP_VALUES if len(states.boards) > 1 else STORE_VALUES
    for agreed, booted, *_ in (restart for restart in restarts if restart.is_lost):
        old, new = _quote(agreed, agreed.key), _quote(booted, SINGLE_KEY)
        sentence = (
            f"the boards had agreed on {old}, and lost it without any input: {booted.board} restarted with {new} at"
            f" {run.moment(booted.at_ns)}, and all took that"
        )
        if len(states.boards) == 1:
            sentence = f"{booted.board} had shown {old}, and restarted with {new} at {run.moment(booted.at_ns)}"
        if states.sign.lasts:
            steps = (
                {"board": report.board, "at_s": report.at_ns / 1e9, "note": f"shows {text}"}
                for report, text in ((agreed, old), (booted, new))
            )
            findings.wrong(sentence, *steps, kind=FindingKind.LOST, board=booted.board, remedy=remedy)
        else:
            findings.metrics.setdefault(LOST_VALUES_KEY, []).append(sentence)


def _describe_silent_boards(run: Run, states: ShownStates, boards: list[str]) -> str:
    errors = [event for event in sorted_board_events(run, boards[0], NO_STATE) if event.fields["sign"] == "state"]
    if errors:
        return f"the expression of `state` never had a value on {join_names(boards)}: {errors[-1].fields['error']}"
    return f"{join_names(boards)} never showed a state"


def _measure_figures(run: Run, states: ShownStates, differences: Sequence[Difference]) -> dict[str, Any]:
    """The worst of the run's figures, for the headlines and for runs that consist of trials."""
    figures = RunFigures(run)
    longest = {
        "longest_spread": duration_percentile(figures.samples["spread_ms"], 100),
        "longest_catch_up": duration_percentile(figures.list_durations("store catch-up").values(), 100),
    }
    metrics = {name: duration.to_json() for name, duration in longest.items() if duration}
    if widest := max(differences, key=lambda one: one.until_ns - one.from_ns, default=None):
        duration = Duration((widest.until_ns - widest.from_ns) / 1e6, widest.until_ns >= run.ended_ns)
        metrics["longest_difference"] = duration.with_error(states.error_ns / 1e6).to_json()
    elif figures.spreads:
        metrics["longest_difference"] = Duration(0.0).to_json()
    return metrics


class DifferenceReporter:
    """Turns differences into findings: one for each board that is left behind, however many it differs from."""

    def __init__(self, run: Run, states: ShownStates, company: Company, findings: Findings) -> None:
        self._run, self._states, self._company, self._findings = run, states, company, findings
        self._reported_until_ns: dict[tuple[str, str], int] = {}  # by board and key

    def report(self, difference: Difference) -> None:
        """Takes them in the order in which they began."""
        run, limit_ns = self._run, self._run.converge_ns + self._states.error_ns
        span = difference.from_ns, difference.until_ns
        # A difference within the limit matters only if it fills the last stretch: they were then never seen to agree.
        is_within_limit = run.timeline.unhindered_ns(*span, ()) <= limit_ns
        if is_within_limit and span != self._company.stretches(*difference.boards)[-1]:
            return
        unseen = {board: self._find_unseen_spans(board, difference.key) for board in difference.boards}
        standstills = run.timeline.list_standstills(*span)
        outcome, at_ns, _due = judge_failure(span, chain(*unseen.values()), limit_ns, standstills)
        hidden_boards = [board for board, spans in unseen.items() if any(one[0] <= at_ns <= one[1] for one in spans)]
        at_ns = self._skip_coincidence(difference, at_ns)
        shown = self._find_shown_values(difference, at_ns)
        board, other = self._pick_accused(difference, shown)
        if self._reported_until_ns.get((board, difference.key), -NEVER_NS) > difference.from_ns:
            return
        self._reported_until_ns[board, difference.key] = difference.until_ns
        sentence = self._describe(difference, board, other, shown, at_ns)
        offence = {"board": board, "at_s": at_ns / 1e9, "note": f"still shows {_quote(shown[board], difference.key)}"}
        if outcome is Outcome.NOT_DUE:
            doubt = run.reserve if difference.until_ns == run.ended_ns else "they were not connected for long enough"
        elif outcome is Outcome.UNSEEN:
            doubt = f"but console lines of {join_names(hidden_boards)} were lost"
        else:
            doubt = self._find_doubt(difference, shown, at_ns)
        if doubt:
            self._findings.open(f"{sentence}; {doubt}", offence, remedy=REMEDIES_BY_DOUBT.get(doubt, ""))
        else:
            fault = self._company.find_last_fault(difference.boards, difference.from_ns)
            steps = self._tell_steps(difference, board, other, shown, at_ns)
            self._findings.wrong(sentence, offence, context=steps, peers=[other], fault=fault.fault if fault else "")

    def _find_unseen_spans(self, board: str, key: str) -> list[tuple[int, int]]:
        if self._states.sign.topic:
            return []
        return find_unseen_spans(self._run, board, [report.at_ns for report in self._states.series(board, key)])

    def _skip_coincidence(self, difference: Difference, at_ns: int) -> int:
        """The first time from then on at which the two values are not equal by chance; failing that, its start."""
        reports = (report for board in difference.boards for report in self._states.series(board, difference.key))
        for later_ns in sorted({at_ns, *(one.at_ns for one in reports if at_ns < one.at_ns < difference.until_ns)}):
            one, other = map(self._find_shown_values(difference, later_ns).get, difference.boards)
            if not (one and other and self._states.agree(one, other)):
                return later_ns
        return difference.from_ns

    def _find_shown_values(self, difference: Difference, at_ns: int) -> dict[str, Report | None]:
        """What the two boards showed then, and all that were connected to one of them."""
        boards = [
            board
            for board in self._states.boards
            if board in difference.boards
            or any(
                from_ns <= at_ns <= until_ns
                for one in difference.boards
                for from_ns, until_ns in self._company.stretches(one, board)
            )
        ]
        boots = {board: find_boot(self._run, board, at_ns - 1) for board in boards}
        return {board: find_shown(self._states, board, boots[board], difference.key, at_ns) for board in boards}

    def _list_allies(self, board: str, shown: dict[str, Report | None]) -> list[str]:
        """The boards that agree with this one, itself included."""
        own = shown[board]
        return [
            name for name, other in shown.items() if name == board or own and other and self._states.agree(own, other)
        ]

    def _find_change(self, report: Report) -> Report:
        """The report with which the board began to show that value."""
        change = report
        for earlier in reversed(self._states.series(report.board, report.key)):
            if earlier.at_ns < report.at_ns:
                if earlier.boot != report.boot or not self._states.agree(earlier, report):
                    break
                change = earlier
        return change

    def _pick_accused(self, difference: Difference, shown: dict[str, Report | None]) -> list[str]:
        """The two boards, first the one that is behind: without a value, with one from its boot, or with the older."""

        def rank(board: str) -> tuple[bool, bool, int, int]:
            if (report := shown[board]) is None:
                return False, False, 0, 0
            change, series = self._find_change(report), self._states.series(board, difference.key)
            is_from_boot = change is next(one for one in series if one.boot == report.boot) and report.boot > 1
            # Of clocks, the one that has changed is wrong, and the majority tells which that is.
            ally_count = len(self._list_allies(board, shown)) if self._states.sign.counts_per_s else 0
            return True, not is_from_boot, ally_count, change.at_ns

        return sorted(difference.boards, key=rank)

    def _describe(
        self, difference: Difference, board: str, other: str, shown: dict[str, Report | None], at_ns: int
    ) -> str:
        allies, own, others = self._list_allies(other, shown), shown[board], shown[other]
        others_text = f"{join_names(allies)} {'show' if len(allies) > 1 else 'shows'} {_quote(others, SINGLE_KEY)}"
        if self._states.sign.counts_per_s and own and others and None not in (own.number, others.number):
            offset = (own.number or 0.0) - (others.number or 0.0)
            others_text = f"that is {abs(offset):.6g} {'ahead of' if offset > 0 else 'behind'} {join_names(allies)}"
        fault = self._company.find_last_fault(difference.boards, difference.from_ns)
        if fault is not None and difference.from_ns - difference.stretch[0] <= self._states.error_ns + REPORT_DELAY_NS:
            time_text = f"{(at_ns - fault.in_place[1]) / 1e9:.0f} s after {describe_end(fault)}"
        else:
            since_text = self._run.moment(difference.from_ns)
            time_text = f"after {(at_ns - difference.from_ns) / 1e9:.0f} s in reach of {other}, from {since_text}"
        return f"{board} still shows {_quote(own, difference.key)} {time_text}; {others_text}"

    def _find_doubt(self, difference: Difference, shown: dict[str, Report | None], at_ns: int) -> str:
        """Why the boards may have agreed after all, or an empty string."""
        for board in difference.boards:
            report, series = shown[board], self._states.series(board, difference.key)
            if report is None and find_boot(self._run, board, difference.from_ns) > 1:
                other = next(filter(None, (shown[name] for name in difference.boards)), None)
                booted_ns = max(up.from_ns for up in self._run.timeline.uptimes[board] if up.from_ns <= at_ns)
                if (series and series[0].at_ns < booted_ns) or (other and self._find_change(other).at_ns < booted_ns):
                    return NOT_SHOWN
        return OUTRUN if may_sample_one_counter(self._states, difference, self._run.converge_ns) else ""

    def _tell_steps(
        self, difference: Difference, board: str, other: str, shown: dict[str, Report | None], at_ns: int
    ) -> Iterator[Any]:
        """For the story: the fault, and how each side came to its value."""
        if fault := self._company.find_last_fault(difference.boards, difference.from_ns):
            yield from fault.records
        for side in ([board], self._list_allies(other, shown)):
            changes = sorted(self._find_change(report) for name in side if (report := shown[name]))
            if not changes:
                continue
            first, *followers = changes
            for event in sorted_board_events(self._run, first.board, INPUT)[::-1]:
                if 0 <= first.at_ns - event.received_ns <= MAX_INPUT_DELAY_NS:
                    yield {
                        "board": first.board,
                        "at_s": event.received_ns / 1e9,
                        "note": f"gets {event.fields['what']}",
                    }
                    break
            texts = [f"shows {_quote(first, difference.key)}"]
            texts += [f"{one.board} follows after {(one.at_ns - first.at_ns) / 1e6:.0f} ms" for one in followers]
            yield {"board": first.board, "at_s": max(first.at_ns, self._run.zero_ns) / 1e9, "note": "; ".join(texts)}


def _quote(report: Report | None, key: str) -> str:
    return ("nothing" if report is None else f'"{report.text}"') + ("" if key == SINGLE_KEY else f" for {key}")
