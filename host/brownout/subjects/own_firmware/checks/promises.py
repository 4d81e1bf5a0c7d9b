"""Compares the values that a board finds after each boot with those it had promised, found or been asked to keep.

    patterns = learn_value_patterns([events of b1, events of b2])
    for comparison in compare_stored_values(events of b1, patterns):
        comparison.is_lost, comparison.undecided_reason

After a boot, the board must find the last value of each key. Another value is correct only if it was being written when
the power went off. That is known if the board announced it (`saving KEY VALUE`), if the host had asked for it, or if a
counter has gone on counting. A board that tries updates may go back from an announced value to the old one, until it
promises either. This module must not know where the events come from, or how a check uses the results.

power_cuts/judge.py reads the same lines. Both pass the cases of tests/unit/power_cuts/test_promise_cases.py.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from ....checkers.analysis.stats.interval_index import IntervalIndex
from ....history.absences import HOST_AWAY
from ....history.types import BoardEvent
from .open_requests import OpenRequests
from .value_patterns import ValuePattern, mask_numbers, numeric_difference
from .value_patterns import learn_value_patterns as learn_value_patterns

TORN_PROMISE = "half promised"  # a line torn by a power cut: not a promise, but the board had stored the value
TRACKED_KINDS = ("power", "boot", "asked", "saving", "promised", TORN_PROMISE, "found", "forgot", "works")
MAX_SERIAL_LAG_NS = 2_000_000_000  # a serial line may arrive this long after a message that was sent later
MAX_LINE_DELAY_NS = 1_000_000_000  # a line that was printed before a power cut may arrive this long after it
MAX_JUMP_FACTOR = 10  # a counter cannot plausibly jump by more than this many times its largest change in one boot
MIN_COUNTER_STEPS = 10  # a value that wanders may go the same way a few times by chance
REASON_VALUES_REPEAT = "its values repeat, so this one may be old or new"
REASON_UNANNOUNCED = "it may have been written just before the restart"
REASON_LINES_LOST = "it may have been written while console lines were lost"
REASON_NOT_REPORTED = "the line may have been lost while its serial port was gone, or in a gap of the console log"

ComparisonOutcome = tuple[bool, str]  # whether data was lost; if that cannot be decided, the reason
VALUE_KEPT: ComparisonOutcome = (False, "")
VALUE_LOST: ComparisonOutcome = (True, "")


@dataclass(frozen=True)
class ValueComparison:
    """The result of comparing one key after a boot.

    expected_event: the event with the value that the board should have found.
    report_event: the line that reports what it found, or the sign of work if it began to work without such a line.
    undecided_reason: empty if it is known whether the value was lost.
    """

    expected_event: BoardEvent
    report_event: BoardEvent
    power_off_ns: int
    is_lost: bool
    undecided_reason: str = ""


@dataclass
class StoredKeyState:
    """The tracked state of one key on one board.

    last: the last value promised or found. expected_event: the same, while this boot has yet to find it.
    overdue_event: the sign of work by which the current boot should have found it.
    earlier_values: from before this boot, back to the last loss. current: since this boot.
    announced_values: writes announced since `last`. in_flight: the same when the power went off.
    rewritten_ns_by_value: when this boot first announced or promised it, while `expected_event` was still open.
    torn_prefix: the start of the last promise, if a power cut tore that line.
    trial_values: the old and the new values of an update that is not confirmed yet.
    """

    last: BoardEvent
    expected_event: BoardEvent | None = None
    overdue_event: BoardEvent | None = None
    earlier_values: set[str] = field(default_factory=set)
    current: set[str] = field(default_factory=set)
    announced_values: set[str] = field(default_factory=set)
    in_flight: set[str] = field(default_factory=set)
    rewritten_ns_by_value: dict[str, int] = field(default_factory=dict)
    torn_prefix: str = ""
    trial_values: set[str] = field(default_factory=set)

    def on_boot(self) -> None:
        if self.expected_event is None or self.current:  # otherwise the previous boot ended before it reported anything
            self.in_flight = set()
        self.expected_event, self.overdue_event = self.last, None
        self.earlier_values |= self.current
        self.in_flight |= self.announced_values
        self.current, self.announced_values, self.rewritten_ns_by_value = set(), set(), {}

    def record_value(self, event: BoardEvent) -> None:
        self.last = event
        self.current.add(event.fields["value"])
        self.announced_values.clear()
        self.torn_prefix = ""

    def compare_found_value(
        self, found_value: str, pattern: ValuePattern, requests: OpenRequests, power_off_ns: int
    ) -> ComparisonOutcome:
        assert self.expected_event is not None
        last_value = self.expected_event.fields["value"]
        if (
            found_value == last_value
            or found_value in self.in_flight | self.trial_values
            or (self.torn_prefix and found_value.startswith(self.torn_prefix))
        ):
            return VALUE_KEPT
        # A request may name the value by chance. That explains nothing for a key whose own writes can be told.
        changes_by_itself = 2 * pattern.requested_count < pattern.promise_count
        ignores_requests = changes_by_itself and (pattern.counting_direction or pattern.is_announced)
        if not ignores_requests and requests.mentions_value(found_value):
            is_old = found_value in self.earlier_values and has_counter_gone_backwards(last_value, found_value, pattern)
            return (False, REASON_VALUES_REPEAT) if is_old else VALUE_KEPT
        outcome = self._compare_with_pattern(found_value, last_value, pattern)
        if outcome == VALUE_KEPT or found_value not in self.rewritten_ns_by_value:
            return outcome
        # The board has announced this value since its power returned. It may have replaced a lost value with it; or
        # the line is from before the cut, and arrived late.
        may_be_late = self.rewritten_ns_by_value[found_value] <= power_off_ns + MAX_LINE_DELAY_NS
        is_default = found_value in pattern.default_values
        is_late_write = may_be_late and pattern.is_announced
        is_proven_counter = pattern.rise_count + pattern.fall_count >= MIN_COUNTER_STEPS
        if has_counter_gone_backwards(last_value, found_value, pattern) and (is_proven_counter or not is_late_write):
            return VALUE_LOST
        if is_default and not is_late_write:
            return VALUE_LOST
        return VALUE_KEPT if may_be_late and not is_default else (False, REASON_UNANNOUNCED)

    def _compare_with_pattern(self, found_value: str, last_value: str, pattern: ValuePattern) -> ComparisonOutcome:
        step = numeric_difference(last_value, found_value)
        if not pattern.promise_count:  # only reported at boot: a setting, or a count of boots or hours
            if step is None or step <= 0:
                return VALUE_LOST
            return VALUE_KEPT if step == 1 or pattern.restart_rise_count > 1 else (False, REASON_UNANNOUNCED)
        if (
            step is not None
            and pattern.counting_direction
            and not (pattern.has_repeats and found_value in self.earlier_values)
        ):
            if step * pattern.counting_direction > 0:
                return (
                    VALUE_KEPT
                    if abs(step) <= MAX_JUMP_FACTOR * pattern.max_change_by_direction[pattern.counting_direction]
                    else VALUE_LOST
                )
            return (
                VALUE_LOST
                if has_counter_gone_backwards(last_value, found_value, pattern) or pattern.is_announced
                else (False, REASON_UNANNOUNCED)
            )
        if pattern.is_announced:
            return VALUE_LOST
        if found_value in self.earlier_values:
            if pattern.has_repeats or (pattern.rise_count and pattern.fall_count):
                return (
                    VALUE_KEPT
                    if pattern.is_constant_successor(found_value, last_value)
                    else (False, REASON_VALUES_REPEAT)
                )
            return VALUE_LOST
        if step is not None and not (pattern.rise_count or pattern.fall_count):
            if step == 1:  # a counter's first step
                return VALUE_KEPT
            return (False, REASON_UNANNOUNCED) if step > 0 else VALUE_LOST
        is_plausible = mask_numbers(found_value) in pattern.masked_values or 1 < pattern.promise_count < 2 * len(
            pattern.masked_values
        )
        return (False, REASON_UNANNOUNCED) if is_plausible else VALUE_LOST


def has_counter_gone_backwards(last_value: str, found_value: str, pattern: ValuePattern) -> bool:
    """Whether a counter that never overflows went the wrong way."""
    step = numeric_difference(last_value, found_value) or 0.0
    return step * pattern.counting_direction < 0 and not (pattern.rise_count and pattern.fall_count)


def _may_be_later_value(last_value: str, found_value: str, pattern: ValuePattern) -> bool:
    """Whether a board that nobody listened to may have replaced the one value with the other."""
    if found_value == last_value:
        return False
    if not pattern.promise_count:  # only reported at boot: a setting, or a count of boots or hours
        return (numeric_difference(last_value, found_value) or 0) > 0
    is_default = found_value in pattern.default_values and not pattern.has_repeats
    return not (is_default or has_counter_gone_backwards(last_value, found_value, pattern))


def compare_stored_values(
    events: Iterable[BoardEvent],
    patterns: Mapping[str, ValuePattern],
    report_timeout_ns: int = MAX_SERIAL_LAG_NS,
    gaps: Iterable[tuple[int, int | None]] = (),
    *,
    tries_updates: bool = False,
) -> Iterator[ValueComparison]:
    """Yields a ValueComparison for each key that a board found, or failed to find, after a boot.

    events: one board's events of TRACKED_KINDS, in order.
    report_timeout_ns: how long after its first sign of work the board may still report what it found.
    gaps: periods (from, until) from which lines may be missing. Nothing counts as lost because of those.
    """
    tracker = _StoredValueTracker(patterns, report_timeout_ns, IntervalIndex(gaps, lambda gap: gap), tries_updates)
    for event in events:
        yield from tracker.on_event(event)
    yield from tracker.report_missing_keys()


class _StoredValueTracker:
    def __init__(
        self,
        patterns: Mapping[str, ValuePattern],
        report_timeout_ns: int,
        gaps: IntervalIndex[tuple[int, int | None]],
        tries_updates: bool,
    ) -> None:
        self._tries_updates = tries_updates
        self._patterns, self._report_timeout_ns, self._gaps = patterns, report_timeout_ns, gaps
        self._state_by_key: dict[str, StoredKeyState] = {}
        self._requests = OpenRequests()
        self._power_off_ns = self._first_work_ns = 0
        self._last_alive_ns = 0  # the last time at which the board was known not to have restarted
        self._earliest_boot_ns = 0  # a boot is recorded with its first output, which may not be its first line
        self._awaits_boot = False
        self._break_ns = -1  # when the run last broke off, after which the board went on unheard
        self._is_console_complete = True  # the console was read from the start of this boot
        self._has_found_any_value = self._is_using_defaults = self._is_report_overdue = False

    def on_event(self, event: BoardEvent) -> Iterator[ValueComparison]:
        if event.kind == "power":
            if event.fields["why"] == HOST_AWAY:
                self._break_ns = event.received_ns
            if not event.fields["there"] or event.fields["why"] == "reset":
                yield from self.report_missing_keys()
                self._power_off_ns = event.received_ns
                self._last_alive_ns, self._awaits_boot = (
                    self._last_alive_ns if self._awaits_boot else event.received_ns,
                    True,
                )
        elif event.kind == "boot":
            yield from self.report_missing_keys()
            self._on_boot(event)
        elif event.kind == "asked":
            self._requests.add(event.fields["text"])
        elif event.kind == "works":
            if not self._awaits_boot:  # or it may be from the next boot, and have overtaken that boot's first line
                self._last_alive_ns = event.received_ns
                self._on_sign_of_work(event)
        elif event.kind == "forgot":
            self._is_using_defaults = True
            for key in [key for key, state in self._state_by_key.items() if state.expected_event is not None]:
                yield from self._report_missing_key(key, event)
        elif event.kind == "found":
            yield from self._on_value_found(event)
        else:
            self._on_write(event)

    def _on_boot(self, event: BoardEvent) -> None:
        self._earliest_boot_ns, self._last_alive_ns, self._awaits_boot = self._last_alive_ns, event.received_ns, False
        self._first_work_ns, self._is_console_complete = 0, not event.fields.get("unheard")
        self._has_found_any_value = self._is_using_defaults = self._is_report_overdue = False
        for key, state in self._state_by_key.items():
            if self._tries_updates and state.announced_values and self._patterns[key].promise_count:
                state.trial_values |= {*state.announced_values, state.last.fields["value"]}
            state.on_boot()

    def _on_sign_of_work(self, event: BoardEvent) -> None:
        self._first_work_ns = self._first_work_ns or event.received_ns
        timeout_ns = self._report_timeout_ns if event.channel == "serial" else MAX_SERIAL_LAG_NS
        if event.received_ns - self._first_work_ns >= timeout_ns and not self._is_report_overdue:
            self._is_report_overdue = True
            for state in self._state_by_key.values():
                state.overdue_event = event if state.expected_event is not None else None

    def report_missing_keys(self) -> Iterator[ValueComparison]:
        """Call it at the end of a boot: until then the board may still report them."""
        for key, state in list(self._state_by_key.items()):
            if state.overdue_event is not None:
                yield from self._report_missing_key(key, state.overdue_event)

    def _report_missing_key(self, key: str, report_event: BoardEvent) -> Iterator[ValueComparison]:
        state = self._state_by_key[key]
        expected_event, state.overdue_event = state.expected_event, None
        if expected_event is None:
            return
        has_gap = self._has_console_gap(self._earliest_boot_ns, report_event)
        if report_event.kind == "works" and (has_gap or not self._is_console_complete):
            if self._has_found_any_value and self._patterns[key].is_reported_at_boot:
                yield ValueComparison(expected_event, report_event, self._power_off_ns, False, REASON_NOT_REPORTED)
            return
        state.expected_event = None
        if report_event.kind == "forgot" or self._patterns[key].is_reported_at_boot:
            yield ValueComparison(expected_event, report_event, self._power_off_ns, True)
            del self._state_by_key[key]
            if state.current:  # continue from the values since this boot
                self._state_by_key[key] = StoredKeyState(state.last, current=state.current)

    def _has_console_gap(self, from_ns: int, until: BoardEvent) -> bool:
        return self._gaps.has_overlap(from_ns, until.received_ns)

    def _on_value_found(self, event: BoardEvent) -> Iterator[ValueComparison]:
        key, value = event.fields["key"], event.fields["value"]
        self._has_found_any_value = True
        state, pattern = self._state_by_key.get(key, StoredKeyState(event)), self._patterns[key]
        if (expected_event := state.expected_event) is not None:
            is_lost, undecided_reason = state.compare_found_value(value, pattern, self._requests, self._power_off_ns)
            if (is_lost or undecided_reason) and self._has_console_gap(expected_event.received_ns, event):
                is_lost, undecided_reason = False, REASON_LINES_LOST
            last_value = expected_event.fields["value"]
            if expected_event.received_ns <= self._break_ns and _may_be_later_value(last_value, value, pattern):
                is_lost = False
            else:
                yield ValueComparison(expected_event, event, self._power_off_ns, is_lost, undecided_reason)
            state.expected_event = state.overdue_event = None
            if is_lost:
                state.earlier_values.clear()
        self._requests.fulfil_with_value(value)
        if not (self._is_using_defaults or state.current):  # some boards report a find twice
            self._state_by_key[key] = state
            state.record_value(event)

    def _on_write(self, event: BoardEvent) -> None:
        key, value = event.fields["key"], event.fields["value"]
        if event.kind == "promised":
            self._requests.fulfil_with_value(value)
            self._state_by_key.setdefault(key, StoredKeyState(event))
        if (state := self._state_by_key.get(key)) is None:
            return
        if state.expected_event is not None:
            state.rewritten_ns_by_value.setdefault(value, event.received_ns)
        if event.kind == "saving":
            state.announced_values.add(value)
        elif event.kind == TORN_PROMISE:
            state.torn_prefix = value
        else:
            state.record_value(event)
            state.trial_values.clear()
