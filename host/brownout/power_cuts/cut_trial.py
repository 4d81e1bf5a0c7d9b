"""Tries one cut: starts the program from its state, has the recovery judged, and lets it store and find a new value.

Must not decide which cuts to make. Runs in several threads at once.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Hashable
from concurrent.futures import ThreadPoolExecutor
from copy import copy
from dataclasses import dataclass, field, replace
from enum import IntEnum

from ..util.plurals import format_count
from .expected_values import PROMISED, RESTART, SAVING, ExpectedValues
from .judge import STEP_S, Recovery, RecoveryJudge, RecoveryRules
from .linux.folder_tree import FolderTree
from .passed_checks import PassedChecks
from .planned_cuts import PlannedCut, StartToCut
from .run_on import Cleanings, RunOn
from .runner import ENDLESS_RESTARTS, MAX_RESTARTS, RecordedStart, Runner, Start, StartMode
from .target import DESTROYED, FOLDER, REUSES_TORN_CELLS, UNABLE_TO_STORE, Damage, FlashCells, Storage
from .torn_overwrites import find_write_over_torn_cells, vary_healed_state
from .uncut_starts import MARGIN_S, SLOWDOWN_FACTOR, UncutStarts

MAX_UNPROMISED_STEP = 64  # how far a number may be ahead of its last promise, where no later promise is known
RECOVERS_PREFIX = "it recovers, but "
STORED_AGAIN_PREFIX = f"{RECOVERS_PREFIX}after the next start: "
NO_CLEANING_NOTE = "it did not get to another erase or compaction, so harm that shows only then was not looked for"
PAIR_COUNT, MIN_FAILED_PAIRS = 6, 2  # of starts side by side, to show that the program cannot run twice at once


class Effort(IntEnum):
    """STORE: a further start has to find the program's next promise. RUN_ON: also those after its next compaction."""

    RECOVER = 0
    STORE = 1
    RUN_ON = 2


@dataclass
class CutTrial:
    """The outcome of a cut. recovery_start: what the program did after it, if that was recorded and went well.

    is_healed_by_luck: see torn_overwrites.py.
    """

    recovery: Recovery
    output: str
    recovery_start: RecordedStart | None = None
    incomplete_reasons: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    seconds: float = 0.0
    has_run_on: bool = False
    is_healed_by_luck: bool = False

    @property
    def damage(self) -> Damage | None:
        return self.recovery.damage


class CutTrialRunner:
    """check_stop: called often during each start; raises to give up. keeps_stacks: the recoveries will be cut, too."""

    def __init__(self, runner: Runner, starts: UncutStarts, check_stop: Callable[[], None], keeps_stacks: bool) -> None:
        assert starts.second is not None
        self._keeps_stacks, self._cleanings = keeps_stacks, Cleanings.learn((starts.first, starts.second))
        self._says_promised = starts.first.says_promised
        self._runner, self._starts, self._check_stop = runner, starts, check_stop
        self._has_promises = starts.has_promises
        self.stores_in_each_start = bool(starts.second.promises and starts.required_keys)
        self.has_restarts = any(report.kind == RESTART for report in starts.first.reports + starts.second.reports)
        first_promises = [*starts.first.promises[:1], *starts.second.promises[:1]]
        self._store_timeout_s = (
            SLOWDOWN_FACTOR * max([0, *(report.at_ns for report in first_promises)]) / 1e9 + MARGIN_S
        )
        self._found_without_cut: dict[tuple[StartToCut, int, str, str], bool] = {}
        self._passed_checks = PassedChecks()
        self._has_seen_hang = False  # from then on no timeout is extended, since many states may hang

    def run(self, cut: PlannedCut, rules: RecoveryRules, effort: Effort) -> CutTrial:
        expected, boot_number, started_s = cut.expected, cut.origin.boot_number + 1, time.monotonic()
        while True:
            can_run_on = effort == Effort.RUN_ON and self._must_store(expected) and not self.has_restarts
            run_on = RunOn(self._cleanings, cut.operation) if can_run_on and self._cleanings.sorts else None
            trial = self._run_start(cut.state.storage, expected, rules, boot_number, effort > Effort.RECOVER, run_on)
            unexpected = trial.recovery.unexpected
            if unexpected is None or not self._is_valid_without_promise(cut, expected, rules, *unexpected):
                break
            expected = replace(expected, in_flight=expected.in_flight | {unexpected})
        if trial.damage is None and (blankness := self.describe_blankness(cut)):
            trial.recovery.damage = DESTROYED, blankness
        if trial.damage is None and (whole_start := trial.recovery_start) is not None:
            trial.recovery_start = _keep_first_promise(whole_start, trial.recovery)
            self._check_stored_value(trial, trial.recovery_start, expected, rules, boot_number + 1)
            if trial.damage is None and run_on is not None:
                self._check_later_values(trial, whole_start, expected, rules, boot_number + 1, run_on)
            if trial.damage is None and self._runner.flash_cells is not None:
                self._check_torn_cells(trial, self._runner.flash_cells, cut, expected, rules)
        if run_on is not None and trial.damage is None:
            trial.has_run_on = run_on.has_cleaned
            trial.notes += [] if run_on.has_cleaned else [NO_CLEANING_NOTE]
        trial.seconds = time.monotonic() - started_s
        return trial

    def _run_start(
        self, storage: Storage, expected: ExpectedValues, rules: RecoveryRules, boot_number: int, record: bool = False,
        run_on: RunOn | None = None,
    ) -> CutTrial:  # fmt: skip
        self._check_stop()
        mode = StartMode(record, self._keeps_stacks, rules.skips_sleeps, types_forever=run_on is not None)
        start = self._runner.restart(storage, boot_number, mode)
        try:
            recovery = self._judge_start(start, expected, rules, record, run_on)
            if recovery.has_timed_out and recovery.damage and rules.extended_timeout_s and not self._has_seen_hang:
                extended_rules = replace(rules, timeout_s=rules.extended_timeout_s)
                recovery = self._judge_start(start, expected, extended_rules, record, run_on)
                recovery.has_hung = recovery.has_timed_out
                self._has_seen_hang |= recovery.has_hung
            output = start.text
        except Exception as stop:  # that of `check_stop`
            if rules.extended_timeout_s and not start.reports and start.has_timed_out(rules.timeout_s):
                stop.add_note(
                    f"a start after a cut had been hanging for {start.now_s:.0f} s when the search ended;"
                    f" {_quote_last_line(start)}"
                )
            raise
        finally:
            recorded = start.stop()
        trial = CutTrial(recovery, output, None, list(start.incomplete_reasons), recorded.notes if recorded else [])
        trial.recovery_start = recorded if record and recovery.damage is None else None
        lacks_promise = (
            recovery.damage and recovery.damage[0] == UNABLE_TO_STORE and not (run_on and run_on.promise_count)
        )
        if lacks_promise and recorded is not None and recorded.promises:  # an announced write that it has finished
            recovery.damage, trial.recovery_start = None, recorded
        return trial

    def _judge_start(
        self, start: Start, expected: ExpectedValues, rules: RecoveryRules, record: bool, run_on: RunOn | None
    ) -> Recovery:
        recovery = RecoveryJudge(start, expected, rules).run(self._check_stop)
        if recovery.damage is not None or not (record or (rules.awaits_promise and not expected.on_trial)):
            return recovery
        timeout_s = max(self._store_timeout_s, 0 if expected.on_trial else rules.timeout_s)
        has_promised = self._run_until_promise(start, recovery, timeout_s)
        if has_promised and run_on is not None:
            self._run_on(start, recovery, run_on, timeout_s + SLOWDOWN_FACTOR * self._cleanings.longest_pause_s)
        is_announced = not record and any(report.kind == SAVING for report in start.reports) and not self._says_promised
        if recovery.damage is None and not has_promised and not is_announced and self._must_store(expected):
            recovery.damage = UNABLE_TO_STORE, f"it acknowledges nothing after the cut; {_quote_last_line(start)}"
        return recovery

    def _run_on(self, start: Start, recovery: Recovery, run_on: RunOn, timeout_s: float) -> None:
        """Records in `recovery` if the program fails before the end of `run_on`. timeout_s: for each promise."""
        promise_count, deadline_s = -1, 0.0
        while True:
            has_ended, damage = start.program_end_status()
            run_on.follow(start.list_operations(run_on.operation_count), start.reports)
            if run_on.promise_count > promise_count:
                promise_count, deadline_s = run_on.promise_count, start.now_s + timeout_s
            if run_on.is_over or has_ended or start.is_past(deadline_s):
                break
            self._check_stop()
            start.run_until(start.now_s + STEP_S)
        if not run_on.is_over and not has_ended and self._cleanings.never_rests:
            recovery.has_timed_out = True
            damage = UNABLE_TO_STORE, f"it acknowledges nothing more; {_quote_last_line(start)}"
        if not run_on.is_over and damage is not None:
            recovery.damage = damage[0], f"{RECOVERS_PREFIX}after {_count_saves(promise_count)}: {damage[1]}"

    def _check_later_values(
        self, trial: CutTrial, start: RecordedStart, before: ExpectedValues, rules: RecoveryRules, boot_number: int,
        run_on: RunOn,
    ) -> None:  # fmt: skip
        """Checks the data at each checkpoint. A program that has ended too soon is started again."""
        recovery, earlier_saves, checks = trial.recovery, 0, []
        while True:
            for count in dict.fromkeys([*run_on.checkpoints, run_on.last_promise]):
                part = copy(start)
                part.keep_reports(count)
                if (saves := earlier_saves + len(part.promises)) > 1:
                    self._check_stored_value(trial, part, before, rules, boot_number, recovery, _after_saves(saves))
                if trial.damage is not None:
                    return
            if not (start.has_ended and run_on.needs_another_start):
                break
            index = self._starts.index_promises(start, expected_after_recovery(before, recovery))
            after, earlier_saves, boot_number = index.expected_after(len(start.reports)), saves, boot_number + 1
            operations = list(zip(start.operations, start.report_counts, strict=True))
            run_on.follow(operations[run_on.operation_count :], start.reports)  # those after its last line
            run_on.begin_start()
            storage = start.recording.storage_after(start.complete_count)
            checks.append(self._identify_check(storage, after, boot_number, rules, after.in_flight, run_on.progress))
            if checks[-1] in self._passed_checks:
                run_on.has_cleaned = True
                break
            later = self._run_start(storage, after, rules, boot_number, True, run_on)
            if later.recovery_start is None:
                if later.damage is not None and later.damage[1].startswith(RECOVERS_PREFIX):
                    _adopt_damage(trial, later, "")
                else:  # it may have lost data while it ended, or just have saved without a promise
                    self._check_stored_value(trial, start, before, rules, boot_number, recovery, _after_saves(saves))
                return
            start, recovery, before = later.recovery_start, later.recovery, after
        for check in checks if run_on.has_cleaned else ():
            self._passed_checks.add(check)

    def _check_torn_cells(
        self, trial: CutTrial, flash: FlashCells, cut: PlannedCut, expected: ExpectedValues, rules: RecoveryRules
    ) -> None:
        assert trial.recovery_start is not None
        if (write := find_write_over_torn_cells(flash, cut, trial.recovery_start)) is not None:
            trial.recovery.damage = REUSES_TORN_CELLS, f"its {write.description} programs other data over them"
        elif (storage := vary_healed_state(flash, cut, trial.recovery_start)) is not None:
            trial.is_healed_by_luck = self._loses_next_value(storage, expected, rules)

    def _loses_next_value(self, storage: Storage, expected: ExpectedValues, rules: RecoveryRules) -> bool:
        trial = self._run_start(storage, expected, rules, 2, True)
        if trial.recovery_start is None:
            return False
        self._check_stored_value(trial, _keep_first_promise(trial.recovery_start, trial.recovery), expected, rules, 3)
        return trial.damage is not None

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
                start = self._runner.restart(storage, 2, StartMode())
                try:
                    other_trial = other_thread.submit(self._run_start, storage, expected, rules, 2)
                    damage = RecoveryJudge(start, expected, rules).run(self._check_stop).damage
                    failed_count += bool(other_trial.result().damage or damage)
                finally:
                    start.stop()
                if failed_count == MIN_FAILED_PAIRS:
                    return True
        return False

    def _run_until_promise(self, start: Start, recovery: Recovery, timeout_s: float) -> bool:
        """Runs a recovered start on, through the restarts that it announces. Records in `recovery` how that fails."""
        restart_count, deadline_s = 0, start.now_s + timeout_s
        while True:
            kinds = [report.kind for report in start.reports[max(recovery.report_count - 1, 0) :]]
            if PROMISED in kinds:
                return True
            if kinds.count(RESTART) > restart_count:
                restart_count, deadline_s = kinds.count(RESTART), start.now_s + timeout_s
            has_ended, recovery.damage = start.program_end_status()
            if restart_count > MAX_RESTARTS:
                recovery.damage = ENDLESS_RESTARTS
            recovery.has_timed_out = start.is_past(deadline_s)
            if has_ended or recovery.damage is not None or recovery.has_timed_out:
                return False
            self._check_stop()
            start.run_until(start.now_s + STEP_S)

    def _check_stored_value(
        self, trial: CutTrial, start: RecordedStart, before: ExpectedValues, rules: RecoveryRules, boot_number: int,
        recovery: Recovery | None = None, prefix: str = STORED_AGAIN_PREFIX,
    ) -> None:  # fmt: skip
        """Starts the program on what `start` has left. recovery: of `start`, if that is not the trial's first."""
        if not start.promises and not before.on_trial:
            return
        index = self._starts.index_promises(start, expected_after_recovery(before, recovery or trial.recovery))
        expected, storage = (
            index.expected_after(len(start.reports)),
            start.recording.storage_after(start.complete_count),
        )
        if (check := self._identify_check(storage, expected, boot_number, rules)) in self._passed_checks:
            return
        while (later := self._run_start(storage, expected, rules, boot_number)).recovery.unexpected is not None:
            key, value = later.recovery.unexpected
            if not (expected.may_be_valid(key, value) and self._is_plausible(expected, key, value)):
                break
            expected = replace(expected, in_flight=expected.in_flight | {(key, value)})
        trial.recovery.corrected_values |= later.recovery.corrected_values
        if later.damage is not None:
            _adopt_damage(trial, later, prefix)
        elif later.recovery.found_values == expected.required and not later.recovery.corrected_values:
            self._passed_checks.add(check)

    def _identify_check(
        self, storage: Storage, expected: ExpectedValues, boot_number: int, *conditions: Hashable
    ) -> int | None:
        """Returns None for a storage that has no `key` for its contents. `boot_number` affects only typed lines."""
        if (key := getattr(storage, "key", None)) is None:
            return None
        values = frozenset(expected.required.items()), expected.on_trial, expected.has_promise
        return hash((key, values, boot_number if self._runner.dialogue.typed_lines else 0, conditions))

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

    def describe_blankness(self, cut: PlannedCut) -> str:
        """For a program without promises: what the cut leaves blank or empty, unlike before and after it.

        The first start does not count: formatting, or writing defaults, may erase what it has just written.
        """
        if self._has_promises or cut.origin.boot_number == 1:
            return ""
        before, after = cut.origin.write_boundaries(cut.operation_index)
        if self._runner.storage_name == FOLDER:  # only what it held at the start is sure to be durable
            before, after = 0, cut.origin.start.complete_count
        storage, neighbours = cut.state.storage, map(cut.origin.storage_after, (before, after))
        if self._runner.is_blank(storage):
            is_unusual = before != after and not any(map(self._runner.is_blank, neighbours))
            return f"the {self._runner.storage_name} is as blank as before the first start" if is_unusual else ""
        path = storage.find_emptied_file(neighbours) if isinstance(storage, FolderTree) else None
        return "" if path is None else f"`{path}` is empty, although it had data before this start and after it"


def _keep_first_promise(start: RecordedStart, recovery: Recovery) -> RecordedStart:
    part, counts = copy(start), [count for count, report in enumerate(start.reports, 1) if report.kind == PROMISED]
    if counts:
        part.keep_reports(next((count for count in counts if count >= recovery.report_count), counts[-1]))
    return part


def _adopt_damage(trial: CutTrial, later: CutTrial, prefix: str) -> None:
    assert later.damage is not None
    trial.recovery.damage = later.damage[0], prefix + later.damage[1]
    trial.recovery.unexpected, trial.recovery.has_hung = later.recovery.unexpected, later.recovery.has_hung
    trial.recovery.has_timed_out = later.recovery.has_timed_out
    trial.output += f"\n(the next start)\n{later.output}"


def _quote_last_line(start: Start) -> str:
    return f"its last line is `{start.lines[-1]}`" if start.lines else "it prints nothing"


def _after_saves(count: int) -> str:
    return f"{RECOVERS_PREFIX}after {_count_saves(count)} and another start: "


def _count_saves(count: int) -> str:
    return format_count(count, "more save")


def expected_after_recovery(expected: ExpectedValues, recovery: Recovery) -> ExpectedValues:
    """Returns what the storage is known to hold once a start has recovered: what it found, forgotten promises aside."""
    found_values = recovery.found_values
    return replace(expected, required={key: found_values[key] for key in expected.required if key in found_values})
