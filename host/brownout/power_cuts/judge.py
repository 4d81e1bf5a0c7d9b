"""The judge of promises: reads a start after a cut until it is clear whether the program has recovered.

Must not know the kind of storage, or how it got into its state.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, field

from .dialogue import crash_output
from .expected_values import FOUND, RESTART, ExpectedValues, KeyValue, correct_counter_report, format_key
from .runner import Start
from .target import CRASHED, DEAD, DESTROYED, FORGOTTEN, GARBAGE, Damage

STEP_S = 0.05
CORRECTION_TIMEOUT_S = 0.03  # how soon the right value must follow a default
NUMBER_PATTERN = re.compile(r"-?\b[0-9a-fA-Fx]*\d[0-9a-fA-F]*\b|-?\d+")


@dataclass(frozen=True)
class RecoveryRules:
    """What the starts without a cut have shown about a healthy start, and what the user accepts.

    counter_keys: keys that each start increments before it reports them, such as a boot counter.
    must_report: even with nothing stored, a start gets as far as a report.
    finds_first: a start reports all found values before it announces or promises any.
    life_signs: for a program without promises, the shapes of lines of which a start must print one.
    is_silent, ends_by_itself: without a cut it prints nothing, or comes to an end.
    extended_timeout_s: a start that would fail for its timeout runs on until this one.
    awaits_promise: a start saves or ends right after its found values, so each is read that far.
    skips_sleeps: a start that stores again need not sleep between its writes.
    is_repeatable: starts run in emulated time, so what is seen of one does not depend on when the search looks.
    """

    timeout_s: float
    may_forget: bool = False
    counter_keys: frozenset[str] = frozenset()
    must_report: bool = False
    finds_first: bool = False
    life_signs: frozenset[str] = frozenset()
    is_silent: bool = False
    ends_by_itself: bool = False
    correction_timeout_s: float = CORRECTION_TIMEOUT_S
    extended_timeout_s: float = 0.0
    awaits_promise: bool = False
    skips_sleeps: bool = False
    is_repeatable: bool = False
    normal_s: float = 0.0  # until a start without a cut has reported its values; 0 if it reports none


@dataclass
class Recovery:
    """unexpected: the found value that is the damage. report_count: how many reports were needed for the verdict.

    corrected_values: wrong ones that the right one followed. has_hung: it has used up the extended timeout, too.
    """

    damage: Damage | None = None
    unexpected: KeyValue | None = None
    has_timed_out: bool = False
    found_values: dict[str, str] = field(default_factory=dict)
    report_count: int = 0
    corrected_values: set[KeyValue] = field(default_factory=set)
    has_hung: bool = False


def line_shape(line: str) -> str:
    """Returns the line without its numbers, which differ from start to start."""
    return NUMBER_PATTERN.sub("#", line)


def describe_loss(expected: ExpectedValues, key: str, value: str | None) -> Damage:
    """Classifies a value that `expected` does not allow. value: None if the key is missing."""
    if key not in expected.required or (value is not None and not expected.has_promise):
        return GARBAGE, f"{format_key(key)} is {value}, and nothing was acknowledged yet"
    found_text = "missing" if value is None else value or "empty"
    detail = f"{format_key(key)} was acknowledged as {expected.required[key] or 'empty'}, and is {found_text}"
    return FORGOTTEN if (key, value) in expected.recent else DESTROYED, detail


def are_values_accepted(found_values: dict[str, str], expected: ExpectedValues, may_forget: bool) -> bool:
    """Whether a start that is known to find these values keeps the promises."""
    return expected.required.keys() <= found_values.keys() and all(
        expected.allows_value(key, value) or (may_forget and (key, value) in expected.recent)
        for key, value in found_values.items()
    )


class RecoveryJudge:
    def __init__(self, start: Start, expected: ExpectedValues, rules: RecoveryRules) -> None:
        self._start, self._expected, self._rules = start, expected, rules
        self._recovery = Recovery()
        self._missing_keys = set(expected.required)
        self._doubtful_values: dict[str, str] = {}  # wrong, but each may be a default that the right value follows
        self._doubt_ends_s = 0.0
        self._written_keys: set[str] = set()  # what is found for these from now on is no longer what the cut left
        self._read_report_count = self._read_line_count = 0
        self._has_reported = self._has_shown_life = False

    def run(self, check_stop: Callable[[], None]) -> Recovery:
        """Runs the start until the verdict is clear. check_stop: called often; raises to give up."""
        start, recovery = self._start, self._recovery
        while True:
            check_stop()
            start.run_until(start.now_s + (CORRECTION_TIMEOUT_S if self._doubtful_values else STEP_S))
            has_ended, damage = start.program_end_status()
            self._read_reports()
            has_found_all = self._has_reported and not (self._missing_keys or self._doubtful_values)
            is_read = bool(self._written_keys) or not self._rules.awaits_promise
            # how a start ends after that is seen only by chance, and is left to those who wait for it
            is_late = has_found_all and is_read and not (self._rules.is_repeatable or self._rules.life_signs)
            if damage is not None and not self._has_lost_data and not is_late:
                return Recovery(damage)
            if has_ended or start.now_s >= self._doubt_ends_s:
                self._settle_doubts(list(self._doubtful_values))
            if self._has_lost_data:
                return recovery
            if self._doubtful_values:
                continue
            is_over = has_ended or start.has_timed_out(self._rules.timeout_s)
            if not self._missing_keys and self._has_started(has_ended) and (is_read or is_over):
                return recovery
            if is_over:
                recovery.has_timed_out = not has_ended
                self._conclude_without_answer(has_ended)
                return recovery

    @property
    def _has_lost_data(self) -> bool:
        """Whether nothing worse can follow. After a forgotten promise, another key may still turn out destroyed."""
        return self._recovery.damage is not None and self._recovery.damage[0] != FORGOTTEN

    def _read_reports(self) -> None:
        reports = self._start.reports[self._read_report_count :]
        for count, report in enumerate(reports, self._read_report_count + 1):
            kind, key, value, _ = correct_counter_report(report, self._rules.counter_keys)
            is_open = bool(self._missing_keys or self._doubtful_values or not self._has_reported)
            if kind == RESTART:
                continue
            self._has_reported = True
            self._recovery.report_count = count if is_open else self._recovery.report_count
            if kind != FOUND:
                keys = [*self._doubtful_values, *sorted(self._missing_keys)] if self._rules.finds_first else [key]
                self._settle_doubts(keys)
                for missing_key in [other for other in keys if other in self._missing_keys]:
                    self._record_loss(missing_key, None, "; the program goes on to save without reporting it")
                self._written_keys.add(key)
            elif key not in self._written_keys:
                self._read_found_value(key, value)
        self._read_report_count += len(reports)

    def _read_found_value(self, key: str, value: str) -> None:
        self._recovery.found_values[key] = value
        if self._expected.allows_value(key, value) or (
            self._rules.may_forget and (key, value) in self._expected.recent
        ):
            self._missing_keys.discard(key)
            if key in self._doubtful_values:
                self._recovery.corrected_values.add((key, self._doubtful_values.pop(key)))
            return
        if not self._doubtful_values:
            self._doubt_ends_s = self._start.now_s + self._rules.correction_timeout_s
        elif key in self._doubtful_values:
            self._recovery.corrected_values.add((key, self._doubtful_values[key]))
        self._doubtful_values[key] = value

    def _settle_doubts(self, keys: list[str]) -> None:
        for key in keys:
            if key in self._doubtful_values:
                self._record_loss(key, self._doubtful_values.pop(key))

    def _record_loss(self, key: str, value: str | None, remark: str = "") -> None:
        self._missing_keys.discard(key)
        kind, detail = describe_loss(self._expected, key, value)
        is_first_of_its_kind = self._recovery.damage is None or (kind != FORGOTTEN and not self._has_lost_data)
        if is_first_of_its_kind and not (kind == FORGOTTEN and self._rules.may_forget):
            self._recovery.damage = kind, detail + remark
            self._recovery.unexpected = None if value is None else (key, value)

    def _has_started(self, has_ended: bool) -> bool:
        rules, lines = self._rules, self._start.lines
        if rules.life_signs:
            self._has_shown_life |= any(line_shape(line) in rules.life_signs for line in lines[self._read_line_count :])
            self._read_line_count = len(lines)
            self._has_shown_life |= has_ended and rules.ends_by_itself and bool(lines)
            return self._has_shown_life and (has_ended or self._start.has_settled)
        return self._has_reported or (not rules.must_report and (has_ended or self._start.has_settled))

    def _conclude_without_answer(self, has_ended: bool) -> None:
        """The program has ended or its time is over, and a value or sign of life is missing."""
        rules, recovery, lines = self._rules, self._recovery, list(self._start.lines)
        last_line = f"its last line is `{lines[-1]}`" if lines else "it prints nothing"
        lacks_life_sign = bool(rules.life_signs) and not self._has_shown_life
        if crash := crash_output(lines):
            recovery.damage = CRASHED, crash
        elif self._missing_keys and lines and (self._has_reported or has_ended or not rules.must_report):
            for key in sorted(self._missing_keys):
                self._record_loss(key, None, "; it hangs" * (rules.ends_by_itself and not has_ended))
        elif self._missing_keys or rules.must_report or lacks_life_sign or not (lines or rules.is_silent):
            recovery.damage = DEAD, last_line if has_ended else f"it hangs; {last_line}"
