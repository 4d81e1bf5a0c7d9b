"""The starts without a power cut: two in a row, whose operations are cut later, and one just after a promise.

They show what a healthy start looks like. A value that they do not find was lost without any cut, or is never reported.
Must not cut power.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from dataclasses import dataclass, field, replace
from functools import cache

from ..errors import UsageError
from .expected_values import (
    FOUND,
    PROMISED,
    RESTART,
    SAVING,
    ExpectedValues,
    PromiseIndex,
    ValueReport,
    correct_counter_report,
    format_key,
    last_found_value,
)
from .judge import STEP_S, RecoveryRules, line_shape
from .runner import RecordedStart, Runner, StartMode, StartProgress
from .target import CRASHED, FOLDER, FORGOTTEN, Damage, Storage

# What happens to a promise without any cut. COUNTED: the start reports the next number, as a boot counter does.
KEPT, COUNTED, LOST, UNREPORTED, DIFFERENT = "kept", "counted", "lost", "unreported", "different"
SLOWDOWN_FACTOR, MARGIN_S = 3, 2.0  # a start after a cut is first given three times as long as a normal one, plus this
MAX_LISTED_KEYS = 5
MIN_SLEEP_S = 0.05  # in a whole start
MAX_EXTRA_STARTS = 6  # to tell why values are not found; a program may have thousands of keys


@dataclass
class UncutStarts:
    """second: None if the first start leaves nothing to cut. required_keys: those whose values a start must find.

    damage: what went wrong without any cut.
    """

    first: RecordedStart
    may_forget: bool
    may_lose_whole_start: bool
    expected_before_first: ExpectedValues
    second: RecordedStart | None = None
    expected_before_second: ExpectedValues = field(default_factory=ExpectedValues)
    required_keys: frozenset[str] = frozenset()
    counter_keys: frozenset[str] = frozenset()
    damage: list[Damage] = field(default_factory=list)
    incomplete_reasons: list[str] = field(default_factory=list)

    @property
    def has_promises(self) -> bool:
        return bool(self.first.promises or (self.second and self.second.promises))

    @property
    def storage_between_starts(self) -> Storage:
        return self.first.recording.storage_after(self.first.complete_count)

    def index_promises(self, start: RecordedStart, expected_before: ExpectedValues) -> PromiseIndex:
        reports = [correct_counter_report(report, self.counter_keys) for report in start.reports]
        return PromiseIndex(reports, expected_before, self.required_keys, self.may_lose_whole_start)

    def recovery_rules(self, has_setup: bool) -> RecoveryRules:
        """has_setup: the first start is typed lines that later ones are not, so it may get further than they do."""
        assert self.second is not None
        reports = [report for report in self.second.reports if report.kind != RESTART]
        found_at_ns = {report.key: report.at_ns for report in reversed(reports) if report.kind == FOUND}
        recovery_ns = max([*found_at_ns.values(), *(report.at_ns for report in self.first.reports[:1]), 0])
        first_write = next((index for index, report in enumerate(reports) if report.kind != FOUND), 0)
        return RecoveryRules(
            SLOWDOWN_FACTOR * recovery_ns / 1e9 + MARGIN_S,
            self.may_forget,
            self.counter_keys,
            must_report=bool(self.first.promises and reports) and not has_setup,
            finds_first=first_write > 0 and all(report.kind != FOUND for report in reports[first_write:]),
            life_signs=frozenset() if self.has_promises or has_setup else _life_signs(self.first, self.second),
            # a first start that was stopped before its first line, as in a long formatting, may be repeated after a cut
            is_silent=not self.second.lines or bool(self.first.incomplete_reasons and not self.first.lines),
            ends_by_itself=self.second.has_ended,
            awaits_promise=self.second.saves_at_once and self.has_promises,
            skips_sleeps=self.first.slept_s > MIN_SLEEP_S,
            normal_s=recovery_ns / 1e9,
        )


def _life_signs(first: RecordedStart, second: RecordedStart) -> frozenset[str]:
    """Returns the shapes of the lines that both starts print again and again, or else the last that both print."""
    first_counts, second_counts = (Counter(map(line_shape, start.lines)) for start in (first, second))
    common_shapes = [shape for shape in second_counts if shape in first_counts and shape.strip()]
    repeated_shapes = [shape for shape in common_shapes if min(first_counts[shape], second_counts[shape]) > 1]
    return frozenset(repeated_shapes or common_shapes[-1:])


def record_uncut_starts(runner: Runner, may_forget: bool, progress: StartProgress) -> UncutStarts:
    """Starts the program twice. Raises UsageError if it does not run at all."""
    first = runner.record_start(runner.initial_storage, None, progress)
    starts = UncutStarts(
        first,
        may_forget,
        may_lose_whole_start=may_forget or runner.storage_name == FOLDER,
        expected_before_first=ExpectedValues(has_promise=not runner.is_blank(runner.initial_storage)),
        incomplete_reasons=list(first.incomplete_reasons),
    )
    if first.damage is not None:
        if first.incomplete_reasons:
            starts.incomplete_reasons.append(f"that may be why it fails without a cut: {', '.join(first.damage)}")
            return starts
        shows_output = first.damage[0] == CRASHED or not runner.is_emulated
        output_note = f"; before that it printed: {'; '.join(first.lines[-3:])}" if shows_output and first.lines else ""
        raise UsageError(f"the program fails even without a power cut: {', '.join(first.damage)[-400:]}{output_note}")
    if not first.operations:
        starts.incomplete_reasons.append(
            f"the program wrote nothing to its {runner.storage_name}, so no power was cut{first.advice}"
        )
        return starts
    starts.second = second = runner.record_start(starts.storage_between_starts, first, progress)
    starts.incomplete_reasons += [
        reason for reason in second.incomplete_reasons if reason not in starts.incomplete_reasons
    ]
    if second.damage is not None:
        starts.damage.append(second.damage)
    else:
        _SecondStartCheck(starts, second, runner, progress).run()
        starts.damage += _losses_in_restarts(starts, first, starts.expected_before_first)
        _require_keys_of_second_start(starts, second, runner, progress)
        if starts.required_keys and not runner.is_emulated:
            starts.incomplete_reasons += _explain_values_without_storage(starts, second, runner, progress)
    return starts


def _require_keys_of_second_start(
    starts: UncutStarts, second: RecordedStart, runner: Runner, progress: StartProgress
) -> None:
    """Keys that only the second start promises are checked, too, if a third start finds them."""
    first_keys = {report.key for report in starts.first.promises}
    reports = second.reports[: second.report_count_after(second.complete_count)]
    new_values = {key: value for kind, key, value, _ in reports if kind == PROMISED and key not in first_keys}
    if not new_values:
        return
    third = runner.record_start(second.recording.storage_after(second.complete_count), starts.first, progress)
    promised = {report.key_value for report in second.promises}
    unfound_keys = [key for key in new_values if (key, last_found_value(third.reports, key)) not in promised]
    starts.required_keys |= new_values.keys() - unfound_keys
    if unfound_keys and not (second.was_cut_short and starts.required_keys):  # else the last may not have been written
        key_list = ", ".join(map(format_key, unfound_keys[:MAX_LISTED_KEYS]))
        starts.incomplete_reasons.append(
            f"a third start without any cut does not find what the second acknowledged: {key_list}"
        )


def _explain_values_without_storage(
    starts: UncutStarts, second: RecordedStart, runner: Runner, progress: StartProgress
) -> list[str]:
    """A value that the program also finds in the storage of its first start proves nothing about a cut."""
    first, keys, name = starts.first, starts.required_keys, runner.storage_name
    values = {report.key_value for report in first.reports + second.reports if report.key in keys}
    first_values = {(key, last_found_value(first.reports, key)) for key in keys}
    if values <= first_values and runner.is_blank(runner.initial_storage):
        return [f"it acknowledges only what it also finds in a blank {name}, so no loss could show"]
    found_at_ns = {report.key: report.at_ns for report in reversed(second.reports) if report.kind == FOUND}
    timeout_s = 2 * max(found_at_ns.values(), default=0) / 1e9 + STEP_S
    start = runner.restart(runner.initial_storage, 2, StartMode())
    try:
        while not (start.program_end_status()[0] or start.has_timed_out(timeout_s)):
            if keys <= {report.key for report in start.reports}:
                break
            progress(int(start.now_s * 1000), int(timeout_s * 1000))
            start.run_until(start.now_s + STEP_S)
    finally:
        start.stop()
    stored_values = {report.key_value for report in first.promises + second.promises} - first_values
    return [
        f"it finds {format_key(key)} to be {value} even in the {name} of its first start, so it keeps that elsewhere"
        for key in sorted(keys)
        if (key, value := last_found_value(start.reports, key)) in stored_values
    ][:MAX_LISTED_KEYS]


def _losses_in_restarts(starts: UncutStarts, start: RecordedStart, expected_before: ExpectedValues) -> list[Damage]:
    """Returns the first value that has gone back to an older one in a restart that the program announced."""
    promised_values: dict[str, str] = {}
    older_values, has_restarted = set(expected_before.required.items()), False
    for report in start.reports:
        kind, key, value, _ = correct_counter_report(report, starts.counter_keys)
        has_restarted = has_restarted or kind == RESTART
        is_older = (key, value) in older_values and promised_values.get(key, value) != value
        if kind == FOUND and has_restarted and is_older and key in starts.required_keys and not starts.may_forget:
            return [(FORGOTTEN, f"{format_key(key)} was acknowledged as {promised_values[key]}, and is {value}")]
        if kind == SAVING:
            older_values.discard((key, value))
        elif kind == PROMISED or not has_restarted:
            older_values.add((key, value))
        if kind == PROMISED:
            promised_values[key] = value
    return []


class _SecondStartCheck:
    """Checks which promised values the second start finds, and records the result in `starts`."""

    def __init__(self, starts: UncutStarts, second: RecordedStart, runner: Runner, progress: StartProgress) -> None:
        self._starts, self._second, self._runner, self._progress = starts, second, runner, progress
        self._reports = starts.first.reports[: starts.first.report_count_after(starts.first.complete_count)]
        self._reports_by_key: dict[str, list[ValueReport]] = {}
        for report in self._reports:
            if report.kind in (PROMISED, FOUND):
                self._reports_by_key.setdefault(report.key, []).append(report)
        self._start_after_promise = cache(self._record_start_after)

    def run(self) -> None:
        starts = self._starts
        keys = list(dict.fromkeys(report.key for report in self._reports if report.kind == PROMISED))
        expected = self._expected_between_starts(frozenset(keys))
        keys_by_fate: dict[str, list[str]] = {KEPT: [], COUNTED: [], LOST: [], UNREPORTED: [], DIFFERENT: []}
        found_values = {key: last_found_value(self._second.reports, key) for key in keys}
        for key, found_value in found_values.items():
            promised_value = self._reports_by_key[key][-1].value
            is_kept = found_value == promised_value or (key, found_value) in expected.on_trial
            fate = KEPT if is_kept else self._classify_mismatch(key, found_value)
            keys_by_fate[fate].append(key)
            if fate == LOST:
                finding = "is not found any more" if found_value is None else f"is {found_value}"
                starts.damage.append(
                    (FORGOTTEN, f"{format_key(key)} was acknowledged as {promised_value}, and {finding}")
                )
            elif fate == DIFFERENT and len(keys_by_fate[DIFFERENT]) <= MAX_LISTED_KEYS:
                starts.incomplete_reasons.append(
                    f"a start without any cut finds {format_key(key)} to be {found_value}"
                    f" where {promised_value} was acknowledged"
                )
        if unreported_keys := keys_by_fate[UNREPORTED]:
            key_list = f" ({', '.join(unreported_keys[:MAX_LISTED_KEYS])})" if keys_by_fate[KEPT] else ""
            usb_advice = " (by USB, once the host is connected)" if self._runner.is_emulated else ""
            starts.incomplete_reasons.append(
                f"a start without any cut does not report what was acknowledged{key_list}; "
                f"print it at startup{usb_advice}, or request it with --ask"
            )
        starts.required_keys = frozenset(keys_by_fate[KEPT] + keys_by_fate[COUNTED])
        starts.counter_keys = frozenset(keys_by_fate[COUNTED])
        expected = self._expected_between_starts(starts.required_keys)
        stored_values = {key: found_values[key] for key in keys_by_fate[KEPT]}
        required = {key: value for key, value in {**expected.required, **stored_values}.items() if value is not None}
        starts.expected_before_second = replace(expected, required=required)

    def _expected_between_starts(self, keys: frozenset[str]) -> ExpectedValues:
        reports = [correct_counter_report(report, self._starts.counter_keys) for report in self._reports]
        return PromiseIndex(reports, self._starts.expected_before_first, keys).expected_after(len(reports))

    def _classify_mismatch(self, key: str, found_value: str | None) -> str:
        """Classifies a value that the second start does not find as promised."""
        first, reports = self._starts.first, self._reports_by_key[key]
        promises = [report for report in reports if report.kind == PROMISED]
        last_report, first_promise = reports[-1], promises[0]
        default_value = last_found_value(reports, key)
        is_older = any(report.value == found_value for report in reports)
        if is_older and first.was_cut_short and found_value not in (None, default_value):
            return KEPT  # it was stopped before it had written what it promised: a cut, which the search makes, too
        if self._start_after_promise.cache_info().misses >= MAX_EXTRA_STARTS:
            return UNREPORTED if found_value is None else DIFFERENT
        operation_count = bisect_right(first.report_counts, first.reports.index(first_promise))
        value_after_first_promise = last_found_value(self._start_after_promise(operation_count).reports, key)
        # it may have saved without a promise
        has_later_write = first.report_counts[-1] > first.reports.index(last_report)
        if value_after_first_promise == first_promise.value:  # so starts do report promised values
            if found_value is None or found_value == default_value or (is_older and not has_later_write):
                return LOST
            return KEPT if has_later_write and not is_older else DIFFERENT
        if found_value is None:
            return UNREPORTED
        if _is_next_number(found_value, last_report.value) and _is_next_number(
            value_after_first_promise, first_promise.value
        ):
            return COUNTED
        if found_value == value_after_first_promise == default_value:
            return LOST if found_value.isdecimal() and last_report.value.isdecimal() else DIFFERENT
        return KEPT if is_older else DIFFERENT  # it promises before it writes, which the cuts will show

    def _record_start_after(self, operation_count: int) -> RecordedStart:
        first = self._starts.first
        return self._runner.record_start(first.recording.storage_after(operation_count), first, self._progress)


def _is_next_number(value: str | None, previous: str) -> bool:
    return value is not None and value.isdecimal() and previous.isdecimal() and int(value) == int(previous) + 1
