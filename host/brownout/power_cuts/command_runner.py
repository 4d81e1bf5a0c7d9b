"""Runs a command on a `Target` for the engine, and decides how long a start without a cut is recorded.

result = search_command(FolderTarget("./app {folder}", ...), Dialogue(), SearchOptions())
"""

from __future__ import annotations

import multiprocessing
import sys
from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from multiprocessing.synchronize import Semaphore
from pathlib import Path

from .command_start import CommandStart
from .dialogue import Dialogue
from .engine import SearchOptions, search_states
from .expected_values import FOUND, PROMISED, SAVING, ValueReport
from .order import find_late_novelties
from .result import PowerCutResult
from .runner import RecordedStart, StartMode, StartProgress
from .target import ERASE, FLASH, FOLDER, WRITE, FlashCells, Operation, Storage, Target
from .uncut_starts import MARGIN_S, MIN_SLEEP_S, SLOWDOWN_FACTOR

DEFAULT_LASTS_S = {FLASH: 20.0, FOLDER: 5.0}  # a flash has to fill up before it is erased
DEFAULT_MAX_OPERATIONS = {FLASH: 20_000, FOLDER: 300}  # without --lasts, for a program that writes without pause
OPERATIONS_OVERRUN_FACTOR = 10  # how far beyond that a recording goes to reach a promise
MAX_FILLING_S = 60.0  # without --lasts, for a program that goes on promising and has not yet erased
QUIET_TIMEOUT_S = 5.0  # without --lasts, the wait for a program that neither prints nor writes
POLL_S = 0.1
FINISH_S = 1.0  # how long a program is given to end by itself, or to finish its write, once enough is recorded
REWRITE_COUNT = 2  # so that each of two sectors in turn is seen
SHORT_START_PROMISES = 4
GRANULE_BYTES = 64
# A start runs on that far, for operations of a new sort.
SURVEY_S, MAX_SURVEYED_OPERATIONS = 5.0, {FLASH: 5_000, FOLDER: 20_000}
MAX_CUT_OPERATIONS = 1000  # without --lasts, of a folder's start that ends by itself
NEARBY_OPERATIONS = 16  # are cut on either side of a late one, within its save
STARTS_PER_CORE, MAX_STARTS = 8, 64  # at a time, for a program that mostly sleeps


@dataclass(frozen=True)
class _Stop:
    """How much of a start to keep; by default all. is_early: the program was still writing, and more may follow."""

    report_count: int | None = None
    operation_count: int | None = None
    is_early: bool = False

    def keeps_operation(self, start: CommandStart, number: int) -> bool:
        if self.report_count is None:
            return self.operation_count is None or number <= self.operation_count
        operations = start.operations
        return number < 1 or (
            number <= len(operations) and start.count_reports_before(operations[number - 1]) < self.report_count
        )


def search_command(
    target: Target,
    dialogue: Dialogue,
    options: SearchOptions,
    lasts_s: float | None = None,
    first_start_operations: int | None = None,
) -> PowerCutResult:
    """Searches the states that the target's command can leave, and closes the target.

    first_start_operations: where the first start was stopped in the search whose cut is repeated.
    """
    return search_states(
        CommandRunner(target, dialogue, options, lasts_s, first_start_operations), options, target.close
    )


class CommandRunner:
    is_emulated = False

    def __init__(
        self, target: Target, dialogue: Dialogue, options: SearchOptions, lasts_s: float | None,
        first_start_operations: int | None,
    ) -> None:  # fmt: skip
        self._target, self.dialogue = target, dialogue
        self.storage_name, self.initial_storage = target.storage_name, target.initial_storage
        self.lasts_s = lasts_s or DEFAULT_LASTS_S[self.storage_name]
        self._quiet_timeout_s = lasts_s or QUIET_TIMEOUT_S
        self._max_operations = sys.maxsize if lasts_s else DEFAULT_MAX_OPERATIONS[self.storage_name]
        self._max_first_start_s = self.lasts_s if lasts_s or self.storage_name == FOLDER else MAX_FILLING_S
        self._first_start_operations = first_start_operations
        self._samples_late_operations = not lasts_s or self.storage_name == FLASH
        self._is_serial = options.jobs == 1
        self._cores: Semaphore | None = None
        self.flash_cells = target if isinstance(target, FlashCells) else None
        self._wanted_operation = options.only_path[0][0] if options.only_path else 0
        self._recorded_count = 0

    def record_start(
        self, storage: Storage, first_start: RecordedStart | None, progress: StartProgress
    ) -> RecordedStart:
        self._recorded_count += 1
        is_long = self._recorded_count <= 2  # these are cut; a further one only shows what it finds
        mode = StartMode(record=True, keeps_stacks=True, types_forever=is_long and self.storage_name == FLASH)
        start = CommandStart(self._target, self.dialogue, storage, 1 if first_start is None else 2, mode)
        exact_count = self._first_start_operations if first_start is None else None
        try:
            if exact_count is None:
                stop = self._run_long_enough(start, first_start, is_long, progress)
            else:
                self._run_past_operation(start, exact_count, progress)
                stop = _Stop(operation_count=exact_count)
        finally:
            recorded = start.stop()
        assert recorded is not None
        last_operations = recorded.operations
        if self._samples_late_operations and is_long and exact_count is None:
            stop = self._choose_late_operations(recorded, stop)
        if stop.operation_count is not None:
            recorded.keep_operations(stop.operation_count)
        elif stop.report_count is not None:
            recorded.keep_reports(stop.report_count)
        recorded.was_cut_short = stop != _Stop()
        if first_start is None:
            self._explain_first_start(recorded, stop.is_early, last_operations)
        return recorded

    def _choose_late_operations(self, start: RecordedStart, stop: _Stop) -> _Stop:
        """Past the usual end of a recording, only the saves with a new sort of operation are cut. Returns its end."""
        counts, has_stopped = start.report_counts, stop.report_count is not None
        is_flash, operations = self.storage_name == FLASH, start.operations
        if has_stopped:
            early_count = bisect_left(counts, stop.report_count or 0)
            last_promise = max(count for count, report in enumerate(start.reports, 1) if report.kind == PROMISED)
            operations = operations[: None if start.has_ended else bisect_left(counts, last_promise)]
        elif not is_flash and len(counts) > MAX_CUT_OPERATIONS and start.has_ended:
            early_count = self._max_operations
        else:
            return stop
        start.chosen_indexes = set(range(early_count))
        for index in find_late_novelties(operations, early_count, is_flash):
            report_count = _count_reports_until_promise(start.reports, counts[index])
            end = len(counts) if report_count is None else bisect_left(counts, report_count)
            first = max(bisect_left(counts, counts[index]), index - NEARBY_OPERATIONS)
            start.chosen_indexes.update(range(first, min(end, index + NEARBY_OPERATIONS)), [end - 1])
            if has_stopped:
                stop = _Stop() if report_count is None else _Stop(report_count, is_early=stop.is_early)
        return stop

    def _run_long_enough(
        self, start: CommandStart, first_start: RecordedStart | None, is_long: bool, progress: StartProgress
    ) -> _Stop:
        lasts_s, stop, next_check_s = self.lasts_s, None, 0.0
        wanted_number = self._wanted_operation - (len(first_start.operations) if first_start else 0)
        short_lasts_s = lasts_s if first_start is None else _time_to_find_values_s(first_start, lasts_s)
        if first_start is not None and is_long:  # no longer than it takes to see that it rests, as the first did
            is_restless = first_start.was_cut_short or self.storage_name == FOLDER
            writing_s = lasts_s if is_restless else SLOWDOWN_FACTOR * first_start.operations[-1].at_s
            short_lasts_s = min(lasts_s, max(short_lasts_s, writing_s))
        needs_report = first_start is not None and bool(first_start.promises)
        max_lasts_s = self._max_first_start_s if is_long else lasts_s
        while stop is None and start.running_s <= max_lasts_s and self._run_briefly(start, progress):
            if start.running_s > self._quiet_timeout_s and not start.lines and not start.operations:
                return _Stop()
            if (check_s := start.now_s) >= next_check_s:
                if start.running_s > short_lasts_s and not (
                    (is_long and _awaits_first_erase(start, lasts_s))
                    or (start.running_s <= lasts_s and needs_report and not start.reports)
                ):
                    break
                stop = self._find_stop(start, None if is_long else first_start)
                if stop is not None and is_long and not stop.keeps_operation(start, wanted_number):
                    stop = None  # in the search whose cut is repeated, the program ended before it was stopped
                next_check_s = start.now_s + max(POLL_S, 10 * (start.now_s - check_s))  # checks slow the tracer down
        if stop is not None:
            return self._run_past_stop(start, stop, progress) if is_long else stop
        if not is_long and first_start is not None and start.program_end_status() == (True, None):
            return self._find_stop(start, first_start) or _Stop()  # the same stop, however fast the program is
        if start.program_end_status()[0] or not _is_still_writing(start.operations, start.now_s, short_lasts_s):
            return _Stop()
        self._run_past_operation(start, wanted_number, progress)
        position, finish_s = len(start.reports), start.now_s + FINISH_S
        while start.reports and start.now_s < finish_s and self._run_briefly(start, progress):
            if (report_count := _count_reports_until_promise(start.reports, position)) is not None:
                return _Stop(report_count, is_early=True)
        return _Stop(is_early=not start.program_end_status()[0])

    def _run_past_stop(self, start: CommandStart, stop: _Stop, progress: StartProgress) -> _Stop:
        """A program that is about to end is kept whole. Any other gets the time to do something new."""
        finish_s = start.running_s + FINISH_S
        while start.running_s < finish_s:
            if not self._run_briefly(start, progress):
                return _Stop()
        surveys = self._samples_late_operations and not self._wanted_operation
        survey_s, max_count = min(self.lasts_s, SURVEY_S), MAX_SURVEYED_OPERATIONS[self.storage_name]
        while surveys and not start.has_timed_out(survey_s) and len(start.operations) < max_count:
            if not self._run_briefly(start, progress):
                return stop if self.storage_name == FLASH else _Stop()
        return stop

    def _find_stop(self, start: CommandStart, first_start: RecordedStart | None) -> _Stop | None:
        """Returns where the recording can end, if it has enough. first_start: given for a short start."""
        report_count = None
        if first_start is not None:
            report_count = _count_short_start_reports(start.reports, first_start)
        elif self.storage_name == FLASH:
            report_count = _count_reports_until_rewritten(start)
        if report_count is not None:
            return _Stop(report_count)
        if len(operations := start.operations) <= self._max_operations:
            return None
        position = start.count_reports_before(operations[self._max_operations])
        if (report_count := _count_reports_until_promise(start.reports, position)) is not None:
            return _Stop(report_count, is_early=True)
        max_count = OPERATIONS_OVERRUN_FACTOR * self._max_operations
        return _Stop(operation_count=max_count, is_early=True) if len(operations) > max_count else None

    def _run_briefly(self, start: CommandStart, progress: StartProgress) -> bool:
        """Returns whether the program is still running."""
        total_ms = int(self.lasts_s * 1000)
        progress(min(int((start.now_s - start.restarted_s) * 1000), total_ms), total_ms)
        start.run_until(start.now_s + POLL_S)
        return not start.program_end_status()[0]

    def _run_past_operation(self, start: CommandStart, number: int, progress: StartProgress) -> None:
        """A cut that is repeated has to be reached also if the machine is slower now."""
        while len(start.operations) <= number and not start.has_timed_out(SLOWDOWN_FACTOR * self.lasts_s):
            if not self._run_briefly(start, progress):
                return

    def _explain_first_start(self, start: RecordedStart, is_still_writing: bool, seen: Sequence[Operation]) -> None:
        start.advice = f"; it has to store its data in {{{self.storage_name}}}"
        if not self.dialogue.typed_lines:
            start.advice += "; if it saves on request or late, name a line to type with --ask, or try a longer --lasts"
        if not is_still_writing or not start.operations:
            return
        recorded_text = f"{start.operations[-1].at_s:.1f} s and {len(start.operations):,} operations"
        first_promise = next((index for index, report in enumerate(start.reports) if report.kind == PROMISED), -1)
        later_kinds = {
            op.kind for op, count in zip(start.operations, start.report_counts, strict=True) if count > first_promise
        }
        if self.storage_name == FLASH and ERASE not in later_kinds:
            start.incomplete_reasons.append(
                f"the program was still writing after {recorded_text}, and had not yet erased what it wrote; "
                "try a longer --lasts or a smaller --flash"
            )
        elif start.chosen_indexes is not None:
            start.notes.append(
                f"the program was still writing after {seen[-1].at_s:.1f} s and {len(seen):,} operations; "
                f"those after the first {len(start.operations):,} resembled earlier ones, and were not cut"
            )
        else:
            start.notes.append(f"the program was still writing when the recording ended, after {recorded_text}")

    def prepare_restarts(self, first_start: RecordedStart, second_start: RecordedStart, job_count: int) -> int:
        if self._target.must_run_alone or self._is_serial:
            return 1
        busy_s = max((report.at_ns / 1e9 for report in first_start.reports[-1:]), default=0.0) - first_start.slept_s
        if first_start.slept_s < max(busy_s, MIN_SLEEP_S):
            return job_count
        self._cores = multiprocessing.get_context("fork").Semaphore(max(job_count, 2))  # a trial may need two
        return max(job_count, min(STARTS_PER_CORE * job_count, MAX_STARTS))

    def restart(self, storage: Storage, boot_number: int, mode: StartMode) -> CommandStart:
        return CommandStart(self._target, self.dialogue, storage, boot_number, mode, self._cores)

    def is_blank(self, storage: Storage) -> bool:
        return self._target.is_blank(storage)

    def save_storage(self, storage: Storage, stem: Path) -> Path:
        return self._target.save_storage(storage, stem)


def _time_to_find_values_s(first_start: RecordedStart, lasts_s: float) -> float:
    first_promise_s = max((report.at_ns / 1e9 for report in first_start.promises[:1]), default=0.0)
    return min(lasts_s, max(lasts_s / 4, SLOWDOWN_FACTOR * first_promise_s + MARGIN_S))


def _awaits_first_erase(start: CommandStart, lasts_s: float) -> bool:
    first_promise_count, operations = _count_reports_until_promise(start.reports, 0), start.operations
    return (
        first_promise_count is not None
        and _is_still_writing(operations, start.now_s, lasts_s)
        and not any(op.kind == ERASE and start.count_reports_before(op) >= first_promise_count for op in operations)
    )


def _is_still_writing(operations: Sequence[Operation], now_s: float, lasts_s: float) -> bool:
    pauses_s = [later.at_s - earlier.at_s for earlier, later in pairwise(operations)]
    return bool(operations) and now_s - operations[-1].at_s < max(lasts_s / 5, 1.5 * max(pauses_s, default=0))


def _count_reports_until_promise(reports: Sequence[ValueReport], position: int) -> int | None:
    return next(
        (count for count, report in enumerate(reports[position:], position + 1) if report.kind == PROMISED), None
    )


def _count_short_start_reports(reports: Sequence[ValueReport], first_start: RecordedStart) -> int | None:
    """Returns after how many reports a short start has found its values and promised a few new ones."""
    unfound_keys = {report.key for report in first_start.promises}
    max_promise_count, promise_count = SHORT_START_PROMISES + 2 * len(unfound_keys), 0
    for count, report in enumerate(reports, 1):
        if report.kind == FOUND:
            unfound_keys.discard(report.key)
        elif report.kind == PROMISED:
            promise_count += 1
            if promise_count >= (max_promise_count if unfound_keys else SHORT_START_PROMISES):
                return count
    return None


def _count_reports_until_rewritten(start: CommandStart) -> int | None:
    """Returns after how many reports the program has, twice, erased its own data, written there, and made a promise."""
    pending_keys, is_at_rest = set[str](), []  # for each report: whether it is a promise with no other write announced
    for report in start.reports:
        if report.kind == SAVING:
            pending_keys.add(report.key)
        elif report.kind == PROMISED:
            pending_keys.discard(report.key)
        is_at_rest.append(report.kind == PROMISED and not pending_keys)
    written, erased, rest_positions = set[int](), set[int](), set[int]()
    first_rest = is_at_rest.index(True) if True in is_at_rest else len(is_at_rest)
    for operation in start.operations:
        granules = range(
            operation.address // GRANULE_BYTES, -(-(operation.address + operation.length) // GRANULE_BYTES)
        )
        report_count = start.count_reports_before(operation)
        if operation.kind == ERASE and report_count > first_rest and not written.isdisjoint(granules):
            erased.update(granules)
        elif operation.kind == WRITE:
            written.update(granules)
            if not erased.isdisjoint(granules):
                if True not in is_at_rest[report_count:]:
                    return None
                erased.clear()
                rest_positions.add(is_at_rest.index(True, report_count))
                if len(rest_positions) == REWRITE_COUNT:
                    return max(rest_positions) + 1
    return None
