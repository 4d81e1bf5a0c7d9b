"""Tracks what a program has reported about its stored values, and which values a later start may find.

After a cut, a start may find the last promised value or the one that was being written. Around an announced restart,
as for an update, it may find the old value or the new one until the next promise. Must not run a program.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

PROMISED, FOUND, SAVING, RESTART = "promised", "found", "saving", "restart"
RESTART_KEY = "\n"  # no line can name this key

KeyValue = tuple[str, str]  # a key and its value


class ValueReport(NamedTuple):
    """One report from a program. kind: promised, found, restart, or saving, which announces a write."""

    kind: str
    key: str
    value: str
    at_ns: int = 0

    @property
    def key_value(self) -> KeyValue:
        return self.key, self.value


@dataclass(frozen=True)
class ExpectedValues:
    """What a start must find: each key's last promised or found value, or one that was being written.

    in_flight: the values being written. on_trial: the old and new values of an update that is not confirmed.
    reported_earlier, reported_later: before and after this point.
    recent: the values to which a key can fall back without any damage to older data; None stands for no value.
    """

    required: Mapping[str, str] = field(default_factory=dict)
    in_flight: frozenset[KeyValue] = frozenset()
    reported_earlier: Container[KeyValue] = frozenset()
    reported_later: Container[KeyValue] = frozenset()
    has_promise: bool = False  # if False, a cut cannot break any promise yet
    last_report: str = ""
    on_trial: frozenset[KeyValue] = frozenset()
    recent: Container[tuple[str, str | None]] = frozenset()

    def allows_value(self, key: str, value: str) -> bool:
        if self.required.get(key) == value or (key, value) in self.in_flight or (key, value) in self.on_trial:
            return True
        return key not in self.required and all(key != other_key for other_key, _ in self.in_flight)

    def may_be_valid(self, key: str, value: str) -> bool:
        """Whether a value that was not promised can be right: a new or later one can; an old one means data loss."""
        return (key, value) not in self.reported_earlier or (key, value) in self.reported_later


@dataclass(frozen=True)
class _ValuesInRange:
    """The values whose position lies in a range, and those of `others`. A set would have to be copied for each cut."""

    positions: Mapping[KeyValue, int]
    position_range: range
    others: Container[object]

    def __contains__(self, key_value: object) -> bool:
        return self.positions.get(key_value, -1) in self.position_range or key_value in self.others  # type: ignore[call-overload]


class PromiseIndex:
    """The reports of one start, indexed so that the cost of `expected_after` does not grow with their number.

    keys: only these count. may_lose_whole_start: whether all promises of this start count as recent, as in a cache.
    """

    def __init__(
        self,
        reports: Sequence[ValueReport],
        expected_before: ExpectedValues,
        keys: frozenset[str],
        may_lose_whole_start: bool = False,
    ) -> None:
        self._reports, self._before, self._may_lose_whole_start = reports, expected_before, may_lose_whole_start
        self._positions: dict[str, dict[str, list[int]]] = defaultdict(lambda: {PROMISED: [], FOUND: [], SAVING: []})
        self._restart_positions: list[int] = []
        self._first_reported: dict[KeyValue, int] = {}
        self._first_promised: dict[KeyValue, int] = {}
        self._last_written: dict[KeyValue, int] = {}
        for position, report in enumerate(reports):
            if report.kind == RESTART:
                self._restart_positions.append(position)
                continue
            if report.kind != FOUND:
                self._last_written[report.key_value] = position
            if report.key in keys:
                self._positions[report.key][report.kind].append(position)
                if report.kind != SAVING:
                    self._first_reported.setdefault(report.key_value, position)
                if report.kind == PROMISED:
                    self._first_promised.setdefault(report.key_value, position)

    def expected_after(self, report_count: int) -> ExpectedValues:
        """Returns what a later start must find if power fails after the first `report_count` reports."""
        reports, before = self._reports, self._before
        required, in_flight, on_trial = dict(before.required), set[KeyValue](), set[KeyValue]()
        oldest_recent: dict[str, str | None] = dict(before.required)
        promised_keys = set()
        for key, positions in self._positions.items():
            last_promise, next_promise = self._neighbours(positions[PROMISED], report_count)
            last_saving, next_saving = self._neighbours(positions[SAVING], report_count)
            last_settled = max(last_promise, self._neighbours(positions[FOUND], report_count)[0])
            if last_settled >= 0:
                required[key] = reports[last_settled].value
            if last_saving > last_settled:
                in_flight.add(reports[last_saving].key_value)
            if (next_write := min(next_promise, next_saving)) < len(reports):
                in_flight.add(reports[next_write].key_value)
            if self._neighbours(self._restart_positions, max(last_promise, 0))[1] < next_promise:
                on_trial |= self._trial_values(key, last_promise, next_promise)
            oldest_recent[key] = before.required.get(key)
            if last_promise >= 0:
                promised_keys.add(key)
                if (last_default := self._neighbours(positions[FOUND], positions[PROMISED][0])[0]) >= 0:
                    oldest_recent[key] = reports[last_default].value
                if (
                    not self._may_lose_whole_start
                    and key not in before.required
                    and last_promise > positions[PROMISED][0]
                ):
                    del oldest_recent[key]  # back to the default, after several promises
            elif last_settled >= 0:
                del oldest_recent[key]  # it was found, so it had been stored before this start
        in_flight.update(pair for pair in before.in_flight if pair[0] not in promised_keys)
        on_trial.update(pair for pair in before.on_trial if pair[0] not in promised_keys)
        last_reports = [report for report in reports[max(report_count - 2, 0) : report_count] if report.kind != RESTART]
        return ExpectedValues(
            required,
            frozenset(in_flight),
            _ValuesInRange(self._first_reported, range(report_count), before.reported_earlier),
            _ValuesInRange(self._last_written, range(report_count, len(reports)), before.reported_later),
            before.has_promise or bool(promised_keys),
            " ".join(last_reports[-1].key_value).strip() if last_reports else before.last_report,
            frozenset(on_trial),
            _ValuesInRange(self._first_promised, range(report_count), frozenset(oldest_recent.items())),
        )

    def _neighbours(self, positions: Sequence[int], report_count: int) -> tuple[int, int]:
        """Returns the last position before `report_count`, or -1, and the next one, or the number of reports."""
        index = bisect_left(positions, report_count)
        return positions[index - 1] if index else -1, positions[index] if index < len(positions) else len(self._reports)

    def _trial_values(self, key: str, last_promise: int, next_promise: int) -> set[KeyValue]:
        """Returns the key's values between two promises with a restart in between, unless it has only one."""
        values = {
            report.key_value for report in self._reports[max(last_promise, 0) : next_promise] if report.key == key
        }
        if last_promise < 0 and key in self._before.required:
            values.add((key, self._before.required[key]))
        return values if len(values) > 1 else set()


def last_found_value(reports: Iterable[ValueReport], key: str) -> str | None:
    """Returns the value that a start found for this key, before it promised a new one or restarted."""
    value = None
    for report in reports:
        if (report.key == key and report.kind != FOUND) or (report.kind == RESTART and value is not None):
            break
        if report.key == key:
            value = report.value
    return value


def correct_counter_report(report: ValueReport, counter_keys: Container[str]) -> ValueReport:
    """Corrects a found boot counter, which a start increments before it reports it, to the value that was stored."""
    if report.kind != FOUND or report.key not in counter_keys or not report.value.isdecimal():
        return report
    return report._replace(value=str(int(report.value) - 1))


def format_key(key: str) -> str:
    return key or "the value"
