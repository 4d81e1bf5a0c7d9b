"""Tries one cut: starts the program from its state, has the recovery judged, and lets it store and find a new value.

Must not decide which cuts to make. Runs in several threads at once.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace

from .expected_values import PROMISED, RESTART, ExpectedValues
from .judge import STEP_S, Recovery, RecoveryJudge, RecoveryRules
from .planned_cuts import PlannedCut, StartToCut
from .runner import ENDLESS_RESTARTS, MAX_RESTARTS, RecordedStart, Runner, Start
from .target import DESTROYED, FOLDER, UNABLE_TO_STORE, Damage, Storage
from .uncut_starts import MARGIN_S, SLOWDOWN_FACTOR, UncutStarts

MAX_UNPROMISED_STEP = 64  # how far a number may be ahead of its last promise, where no later promise is known
STORED_AGAIN_PREFIX = "it recovers, but after the next start "
PAIR_COUNT, MIN_FAILED_PAIRS = 6, 2  # of starts side by side, to show that the program cannot run twice at once


@dataclass
class CutTrial:
    """The outcome of a cut. recovery_start: what the program did after it, if that was recorded and went well."""

    recovery: Recovery
    output: str
    recovery_start: RecordedStart | None = None
    incomplete_reasons: list[str] = field(default_factory=list)
    seconds: float = 0.0

    @property
    def damage(self) -> Damage | None:
        return self.recovery.damage


class CutTrialRunner:
    """check_stop: called often during each start; raises to give up."""

    def __init__(self, runner: Runner, starts: UncutStarts, check_stop: Callable[[], None]) -> None:
        assert starts.second is not None
        self._runner, self._starts, self._check_stop = runner, starts, check_stop
        self._has_promises = starts.has_promises
        self.stores_in_each_start = bool(starts.second.promises and starts.required_keys)
        self.has_restarts = any(report.kind == RESTART for report in starts.first.reports + starts.second.reports)
        first_promises = [*starts.first.promises[:1], *starts.second.promises[:1]]
        self._store_timeout_s = (
            SLOWDOWN_FACTOR * max([0, *(report.at_ns for report in first_promises)]) / 1e9 + MARGIN_S
        )
        self._found_without_cut: dict[tuple[StartToCut, int, str, str], bool] = {}
        self._has_seen_hang = False  # from then on no timeout is extended, since many states may hang

    def run(self, cut: PlannedCut, rules: RecoveryRules, stores_again: bool) -> CutTrial:
        """stores_again: record the start until its next promise, and check that a further start finds that value."""
        expected, boot_number, started_s = cut.expected, cut.origin.boot_number + 1, time.monotonic()
        while True:
            trial = self._run_start(cut.state.storage, expected, rules, boot_number, record=stores_again)
            unexpected = trial.recovery.unexpected
            if unexpected is None or not self._is_valid_without_promise(cut, expected, rules, *unexpected):
                break
            expected = replace(expected, in_flight=expected.in_flight | {unexpected})
        if trial.damage is None and self.has_become_blank(cut):
            trial.recovery.damage = DESTROYED, f"the {self._runner.storage_name} is as blank as it was delivered"
        if trial.damage is None and trial.recovery_start is not None:
            self._check_stored_value(trial, trial.recovery_start, expected, rules, boot_number + 1)
        trial.seconds = time.monotonic() - started_s
        return trial

    def _run_start(
        self,
        storage: Storage,
        expected: ExpectedValues,
        rules: RecoveryRules,
        boot_number: int,
        *,
        record: bool = False,
    ) -> CutTrial:
        self._check_stop()
        start = self._runner.restart(storage, boot_number, record=record)
        try:
            recovery = self._judge_start(start, expected, rules, until_promise=record)
            is_late = recovery.has_timed_out and (
                recovery.damage is not None or (record and self._must_store(expected))
            )
            if is_late and rules.extended_timeout_s and not self._has_seen_hang:
                extended_rules = replace(rules, timeout_s=rules.extended_timeout_s)
                recovery = self._judge_start(start, expected, extended_rules, until_promise=record)
                recovery.has_hung = recovery.has_timed_out
                self._has_seen_hang |= recovery.has_hung
            output = start.text
        finally:
            recorded = start.stop()
        if recorded is None or not record or recovery.damage is not None:
            return CutTrial(recovery, output, None, list(start.incomplete_reasons))
        counts = [count for count, report in enumerate(recorded.reports, 1) if report.kind == PROMISED]
        if counts:
            recorded.keep_reports(next((count for count in counts if count >= recovery.report_count), counts[-1]))
        return CutTrial(recovery, output, recorded, list(start.incomplete_reasons))

    def _judge_start(
        self, start: Start, expected: ExpectedValues, rules: RecoveryRules, *, until_promise: bool
    ) -> Recovery:
        recovery = RecoveryJudge(start, expected, rules).run(self._check_stop)
        if until_promise and recovery.damage is None:
            timeout_s = max(self._store_timeout_s, 0 if expected.on_trial else rules.timeout_s)
            self._run_until_promise(start, recovery, timeout_s)
        return recovery

    def _must_store(self, expected: ExpectedValues) -> bool:
        """Setup lines are not typed again, so a cut before the first promise may leave the program unprepared."""
        is_prepared = expected.has_promise or not self._runner.dialogue.setup_lines
        return self.stores_in_each_start and is_prepared and not expected.on_trial

    def fails_beside_copy(self, rules: RecoveryRules) -> bool:
        """Whether two starts at once disturb each other, as at a fixed port, even on a storage that no cut has hit."""
        storage, expected = self._starts.storage_between_starts, self._starts.expected_before_second
        rules, failed_count = replace(rules, extended_timeout_s=0.0), 0
        with ThreadPoolExecutor(1) as other_thread:  # each thread has its own copy of the storage
            for _ in range(PAIR_COUNT):
                start = self._runner.restart(storage, 2, record=False)
                try:
                    other_trial = other_thread.submit(self._run_start, storage, expected, rules, 2)
                    damage = RecoveryJudge(start, expected, rules).run(self._check_stop).damage
                    failed_count += bool(other_trial.result().damage or damage)
                finally:
                    start.stop()
                if failed_count == MIN_FAILED_PAIRS:
                    return True
        return False

    def _run_until_promise(self, start: Start, recovery: Recovery, timeout_s: float) -> None:
        """Runs a recovered start on, through the restarts that it announces. Records in `recovery` how that fails."""
        restart_count, deadline_s = 0, start.now_s + timeout_s
        while True:
            kinds = [report.kind for report in start.reports[max(recovery.report_count - 1, 0) :]]
            if PROMISED in kinds:
                return
            if kinds.count(RESTART) > restart_count:
                restart_count, deadline_s = kinds.count(RESTART), start.now_s + timeout_s
            has_ended, recovery.damage = start.program_end_status()
            if restart_count > MAX_RESTARTS:
                recovery.damage = ENDLESS_RESTARTS
            recovery.has_timed_out = start.now_s >= deadline_s
            if has_ended or recovery.damage is not None or recovery.has_timed_out:
                return
            self._check_stop()
            start.run_until(start.now_s + STEP_S)

    def _check_stored_value(
        self, trial: CutTrial, start: RecordedStart, before: ExpectedValues, rules: RecoveryRules, boot_number: int
    ) -> None:
        if not start.promises and not before.on_trial:
            if self._must_store(before):
                last_line = f"its last line is `{start.lines[-1]}`" if start.lines else "it says nothing"
                trial.recovery.damage = UNABLE_TO_STORE, f"it promises nothing after the cut; {last_line}"
            return
        index = self._starts.index_promises(start, expected_after_recovery(before, trial.recovery))
        expected, storage = (
            index.expected_after(len(start.reports)),
            start.recording.storage_after(start.complete_count),
        )
        while (later := self._run_start(storage, expected, rules, boot_number)).recovery.unexpected is not None:
            key, value = later.recovery.unexpected
            if not (expected.may_be_valid(key, value) and self._is_plausible(expected, key, value)):
                break
            expected = replace(expected, in_flight=expected.in_flight | {(key, value)})
        trial.recovery.corrected_values |= later.recovery.corrected_values
        if later.damage is not None:
            trial.recovery.damage = later.damage[0], STORED_AGAIN_PREFIX + later.damage[1]
            trial.recovery.unexpected, trial.recovery.has_hung = later.recovery.unexpected, later.recovery.has_hung
            trial.recovery.has_timed_out = later.recovery.has_timed_out
            trial.output += f"\n(the next start)\n{later.output}"

    def _is_valid_without_promise(
        self, cut: PlannedCut, expected: ExpectedValues, rules: RecoveryRules, key: str, value: str
    ) -> bool:
        """Whether the program stored this value on purpose, and just did not promise it, or not yet."""
        if not expected.may_be_valid(key, value) or not self._is_plausible(expected, key, value):
            return False
        if not cut.state.is_torn and (key, value) not in expected.reported_earlier:
            return True
        for operation_count in cut.origin.write_boundaries(cut.operation_index):
            cache_key = (cut.origin, operation_count, key, value)
            if cache_key not in self._found_without_cut:
                storage, boot_number = cut.origin.storage_after(operation_count), cut.origin.boot_number + 1
                trial = self._run_start(storage, ExpectedValues({key: value}), rules, boot_number)
                self._found_without_cut[cache_key] = trial.damage is None
            if self._found_without_cut[cache_key]:
                return True
        return False

    def _is_plausible(self, expected: ExpectedValues, key: str, value: str) -> bool:
        """Whether a value can be a whole one. A command may write a value in pieces, and a mixture of them is not."""
        if self._runner.is_emulated or (key, value) in expected.reported_later:
            return True
        last_value = expected.required.get(key, "0")
        if not (value.isdecimal() and last_value.isdecimal()):
            return False
        next_numbers = [int(other) for other_key, other in expected.in_flight if other_key == key and other.isdecimal()]
        return int(last_value) < int(value) <= max(next_numbers, default=int(last_value) + MAX_UNPROMISED_STEP)

    def has_become_blank(self, cut: PlannedCut) -> bool:
        """For a program without promises: whether the cut leaves the storage blank, unlike before and after it.

        The first start does not count: formatting, or writing defaults, may erase what it has just written.
        """
        if self._has_promises or cut.origin.boot_number == 1 or not self._runner.is_blank(cut.state.storage):
            return False
        before, after = cut.origin.write_boundaries(cut.operation_index)
        if self._runner.storage_name == FOLDER:  # only what it held at the start is sure to be durable
            before, after = 0, cut.origin.start.complete_count
        return before != after and not any(self._runner.is_blank(cut.origin.storage_after(n)) for n in (before, after))


def expected_after_recovery(expected: ExpectedValues, recovery: Recovery) -> ExpectedValues:
    """Returns what the storage is known to hold once a start has recovered: what it found, forgotten promises aside."""
    found_values = recovery.found_values
    return replace(expected, required={key: found_values[key] for key in expected.required if key in found_values})
