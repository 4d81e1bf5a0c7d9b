"""Applies a user's `always` to states whose times have errors, and finds a violation that certainly happened.

The rule is called for each report, in the order of their latest times. A failure there is only a suspicion, since the
true order may have been another. It is certain if the rule fails for every combination of the states in which the
boards may have been at one instant. Only the values that the rule reads make two states differ for this.

A rule may also fail because of what its own variables remember. That counts if it fails in every other order
that is tried: in a sample, always for the same few reports, or else in all that are possible. If reports were skipped,
it must also be shown not to mind that.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import partial
from itertools import islice, product
from operator import attrgetter
from random import Random

from ..history.observation_reports import LeftOutError, ReportedObservation
from ..protocols.observation_rules import ObservationRules
from .analysis.run.reported_states import ReportedStates, StateChange
from .rule_memory import snapshot_memory

MAX_COMBINATIONS = 512  # of states, for one instant
DRAWN_ORDER_COUNT = 100
MAX_ORDERED_CHANGES = 100_000  # in all orders together, when every possible one is tried
LIKELY_ERROR_SHARE = 0.1  # estimates are mostly far better than their bounds, so half of the orders stay this close
THINNING_COUNT, KEPT_SHARE = 8, 0.7  # a rule is tried so often on a share of the reports, to see if it needs them all
MAX_DOUBT_NS = 1_000_000_000  # a failure that lasts longer is not dismissed as too close to tell
Boards = dict[str, ReportedObservation]
EARLIEST, LATEST = attrgetter("earliest_ns"), attrgetter("latest_ns")


class Certainty(Enum):
    MAY_HAVE_HELD = auto()
    UNKNOWN = auto()  # it held for no combination, but not all could be tried
    FAILED = auto()


@dataclass(frozen=True)
class Failure:
    """error: what the rule raised, if that was no assertion. doubt: why this may not have happened."""

    words: str
    change: StateChange
    boards: Boards
    error: Exception | None = None
    doubt: str = ""


@dataclass
class RuleOutcome:
    """left_out: the name of a value that is too large to be reported -> how many calls ended at it."""

    violation: Failure | None = None
    suspicion: Failure | None = None
    call_count: int = 0
    close_count: int = 0  # failures that the errors of the times can explain
    left_out: Counter[str] = field(default_factory=Counter)


def _call_rule(rules: ObservationRules, change: StateChange, boards: Boards, before: Boards) -> Failure | None:
    """Raises LeftOutError."""
    assert rules.always is not None
    try:
        words = rules.find_violation(rules.always, dict(boards), dict(before))
    except LeftOutError:
        raise
    except Exception as error:
        return Failure(rules.describe_error(error), change, boards, error)
    return None if words is None else Failure(words, change, boards)


def _shift_time(shares: dict[str, float], change: StateChange) -> float:
    return change.latest_ns - shares[change.board] * (change.latest_ns - change.earliest_ns)


def sort_changes(states: ReportedStates) -> list[StateChange]:
    return sorted((change for changes in states.changes.values() for change in changes), key=LATEST)


def iter_rule_arguments(
    states: ReportedStates, order: Iterable[StateChange]
) -> Iterator[tuple[StateChange, Boards, Boards]]:
    """Yields each report with the two arguments of `always`, once all boards have shown something."""
    board_count = sum(map(bool, states.changes.values()))
    running: Boards = {}
    last_reports: Boards = {}
    for change in order:
        if change.shown is None:
            running.pop(change.board, None)
        elif change.before is not None:
            running[change.board] = last_reports[change.board] = change.shown
            if len(last_reports) == board_count:
                # The board that has changed comes first, so that a rule about single boards needs no other.
                yield change, {change.board: change.shown, **running}, {**last_reports, change.board: change.before}


class ViolationSearch:
    """was_late: whether the host may have held boards up around that time, so that their states were out of date."""

    def __init__(self, rules: ObservationRules, states: ReportedStates, was_late: Callable[[int], bool]) -> None:
        self._rules, self._states, self._was_late = rules, states, was_late
        self._changes = {board: changes for board, changes in states.changes.items() if changes}
        self._in_order = sort_changes(states)
        self._wake_times_ns = sorted(end_ns for spans in states.pauses.values() for _, end_ns in spans)
        self._read_names: dict[str, set[str]] = {board: set() for board in self._changes}
        for change in self._in_order:
            if change.shown is not None:
                change.shown.read_names = self._read_names[change.board]
        self._memory_outcome: tuple[Certainty, str] | None = None
        self._outcome = RuleOutcome()

    def run(self) -> RuleOutcome:
        outcome, failing_since_ns = self._outcome, None
        report_times_ns = [change.latest_ns for change in self._in_order if change.before is not None]
        for change, boards, before in iter_rule_arguments(self._states, self._in_order):
            outcome.call_count += 1
            try:
                failure = _call_rule(self._rules, change, boards, before)
            except LeftOutError as error:
                outcome.left_out[str(error)] += 1
                continue
            if failure is None:
                failing_since_ns = None
                continue
            next_index = bisect_right(report_times_ns, change.latest_ns)
            until_ns = (
                report_times_ns[next_index] if next_index < len(report_times_ns) else self._in_order[-1].latest_ns
            )
            certainty, doubt = self._examine(failure, before, until_ns)
            if certainty is Certainty.FAILED and not doubt:
                outcome.violation = failure
                break
            if certainty is not Certainty.UNKNOWN:
                failing_since_ns = None
            elif until_ns - (failing_since_ns := failing_since_ns or change.latest_ns) > MAX_DOUBT_NS:
                doubt = doubt or "not every change of that time was reported"
            if not doubt:
                outcome.close_count += 1
            elif outcome.suspicion is None:
                outcome.suspicion = Failure(failure.words, change, boards, failure.error, doubt)
        return outcome

    def _examine(self, failure: Failure, before: Boards, until_ns: int) -> tuple[Certainty, str]:
        """Returns how certain it is, and any reason not to rely on that. until_ns: the time of the next report."""
        change = failure.change
        assert change.shown is not None and change.before is not None
        try:
            needs_memory = _call_rule(self._rules.restart(), change, failure.boards, before) is None
        except LeftOutError:
            needs_memory = True
        if needs_memory:
            return self._try_other_orders(change)

        # The rule may be broken by the step itself, whenever that was, or by the state that followed it.
        of_step = self._try_combinations(failure, before, change.earliest_ns, change.latest_ns, is_step=True)
        doubt = ""
        if of_step is Certainty.FAILED and not (doubt := self._doubt_step(failure, before)):
            return of_step, ""
        if of_step is Certainty.UNKNOWN and self._fails_alone(change):
            doubt = "not every change of the other boards was reported"
        of_state = of_step
        wake_times_ns = (at_ns for at_ns in self._wake_times_ns if change.latest_ns < at_ns < until_ns)
        for at_ns in sorted({change.latest_ns, (change.latest_ns + until_ns) // 2, *wake_times_ns}):
            of_state = self._try_combinations(failure, before, at_ns, at_ns, is_step=False)
            if of_state is Certainty.FAILED and not (doubt := self._doubt_values(failure, at_ns)):
                break
        return of_state, doubt

    def _fails_alone(self, change: StateChange) -> bool:
        """Whether the step breaks the rule without any other board, although the state before it did not."""
        assert change.shown is not None and change.before is not None
        old, new = {change.board: change.before}, {change.board: change.shown}
        try:
            failures = [_call_rule(self._rules.restart(), change, boards, old) for boards in (old, new)]
        except LeftOutError:
            return False
        return failures[0] is None and failures[1] is not None

    def _doubt_step(self, failure: Failure, before: Boards) -> str:
        """A rule about one step, such as "it counts up by one", may fail on two reports that have others between."""
        change = failure.change
        if change.skipped is not None:
            unsure_before = {**before, change.board: change.skipped}
            times_ns = change.earliest_ns, change.latest_ns
            if self._try_combinations(failure, unsure_before, *times_ns, is_step=True) is not Certainty.FAILED:
                return "changes in between were not reported"
        return self._doubt_values(failure, change.latest_ns)

    def _doubt_values(self, failure: Failure, at_ns: int) -> str:
        """Looks at the values that the rule has just read, if they are of several boards."""
        read = {board: names for board, names in self._read_names.items() if names and board in failure.boards}
        if len(read) < 2:
            return ""
        values = ((failure.boards[board].known or {}).get(name) for board, names in read.items() for name in names)
        if any(isinstance(value, float) and float(f"{value:.4g}") != value for value in values):
            return "boards report only six digits of a fraction"
        return "the host may have held a board up" if self._was_late(at_ns) else ""

    def _list_possible_states(self, board: str, from_ns: int, until_ns: int) -> list[ReportedObservation | None]:
        changes = self._changes[board]
        first = bisect_right(changes, from_ns, key=LATEST) - 1
        end = max(first + 1, bisect_left(changes, until_ns, key=EARLIEST))
        states = [change.shown for change in changes[max(0, first) : end]]
        # What a frozen board has shown may be out of date, so a violation has to hold without it too.
        is_frozen = any(start <= until_ns and from_ns < stop for start, stop in self._states.pauses.get(board, ()))
        return [*states, None] if first < 0 or is_frozen else states

    def _try_combinations(
        self, failure: Failure, before: Boards, from_ns: int, until_ns: int, *, is_step: bool
    ) -> Certainty:
        """Tries the states that are possible in that time. is_step: the failure's own board takes its step in all."""
        change = failure.change
        names = dict.fromkeys([change.board, *self._changes])
        possible = {board: self._list_possible_states(board, from_ns, until_ns) for board in names}
        own_before = {change.board: before[change.board]} if is_step else {}
        if is_step:
            possible[change.board] = [change.shown]
        for read_names in self._read_names.values():
            read_names.clear()
        # Each round may make the rule read more values, which tell more states apart.
        read_count, certainty = -1, Certainty.FAILED
        while read_count < (read_count := sum(map(len, self._read_names.values()))):
            combinations = product(*(self._drop_equal_states(board, states) for board, states in possible.items()))
            for combination in islice(combinations, MAX_COMBINATIONS):
                boards = {board: state for board, state in zip(names, combination, strict=True) if state is not None}
                try:
                    if _call_rule(self._rules.restart(), change, boards, {**before, **boards, **own_before}) is None:
                        return Certainty.MAY_HAVE_HELD
                except LeftOutError:
                    certainty = Certainty.UNKNOWN
            if next(combinations, None) is not None:
                return Certainty.UNKNOWN
        return certainty

    def _drop_equal_states(
        self, board: str, states: Sequence[ReportedObservation | None]
    ) -> list[ReportedObservation | None]:
        distinct: dict[str, ReportedObservation | None] = {}
        for state in states:
            values = {} if state is None else state.known or {}
            seen = state is None, list(values), [values.get(name) for name in self._read_names[board]]
            distinct.setdefault(repr(seen), state)
        return list(distinct.values())

    def _try_other_orders(self, change: StateChange) -> tuple[Certainty, str]:
        """The orders cover the whole run, so the answer is the same for every failure."""
        if self._memory_outcome is None:
            self._memory_outcome = self._judge_memory(change)
        return self._memory_outcome

    def _judge_memory(self, change: StateChange) -> tuple[Certainty, str]:
        doubt, random, failing = "that rests on what the rule remembers, and ", Random(0), [change]
        for shares in self._iter_clock_settings(change.board, random):
            first = self._find_first_failure(sorted(self._in_order, key=partial(_shift_time, shares)))
            if first is None:
                return Certainty.MAY_HAVE_HELD, ""
            failing.append(first)
        # Of reports that contradict each other, the last one fails. A rule about their order fails here and there.
        if len({*map(id, failing)}) > len({one.board for one in failing}) + 1 and not self._fails_in_every_order():
            return Certainty.UNKNOWN, doubt + "the order of the changes is not certain"
        earlier = self._in_order[: bisect_left(self._in_order, min(map(LATEST, failing)), key=LATEST)]
        if any(one.skipped is not None for one in (*earlier, *failing)):
            for _ in range(THINNING_COUNT):
                if self._find_first_failure(
                    one for one in earlier if one.shown is None or random.random() < KEPT_SHARE
                ):
                    return Certainty.UNKNOWN, doubt + "not every change was reported"
        return Certainty.FAILED, ""

    def _fails_in_every_order(self) -> bool:
        """Follows each order that the times allow up to its first failure. False also if there are too many."""
        # An untried order is the start of a tried one, given by its length, and then another change.
        untried: list[tuple[list[StateChange], int, list[StateChange]]] = [([], 0, [])]
        reached: set[Hashable] = set()
        has_merged = False

        def extend(order: list[StateChange], rules: ObservationRules) -> Iterator[StateChange]:
            nonlocal has_merged
            yield from order
            counts = Counter(change.board for change in order)
            while heads := [own[counts[board]] for board, own in self._changes.items() if counts[board] < len(own)]:
                # Orders that have had the same changes, and left the rule with the same memory, go on alike.
                position = frozenset(counts.items()), snapshot_memory(rules.always, rules.file)
                if has_merged := position in reached:
                    return
                reached.add(position)
                first, *others = sorted(heads, key=LATEST)
                untried.extend((order, len(order), [one]) for one in others if one.earliest_ns <= first.latest_ns)
                order.append(first)
                counts[first.board] += 1
                yield first

        change_count = 0
        while untried and change_count < MAX_ORDERED_CHANGES:
            tried, length, branch = untried.pop()
            order = tried[:length] + branch
            rules, has_merged = self._rules.restart(), False
            if self._find_first_failure(extend(order, rules), rules) is None and not has_merged:
                return False
            change_count += len(order)
        return not untried

    def _iter_clock_settings(self, board: str, random: Random) -> Iterator[dict[str, float]]:
        """Yields board -> by which share of their errors its changes come earlier. First both limits for this board."""
        for share in (0.0, 1.0):
            yield dict.fromkeys(self._changes, 1 - share) | {board: share}
        for index in range(DRAWN_ORDER_COUNT):
            scale = 1.0 if index % 2 else LIKELY_ERROR_SHARE
            yield {name: scale * random.random() for name in self._changes}

    def _find_first_failure(
        self, order: Iterable[StateChange], rules: ObservationRules | None = None
    ) -> StateChange | None:
        rules = rules or self._rules.restart()
        for change, boards, before in iter_rule_arguments(self._states, order):
            with suppress(LeftOutError):
                if _call_rule(rules, change, boards, before) is not None:
                    return change
        return None
