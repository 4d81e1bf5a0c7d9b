"""The search that all targets share: tries every state that a cut in the first two starts can leave, on all cores.

At depth 2 it also cuts the start after each cut. Must not know the kind of storage, or interpret the program's output.
"""

from __future__ import annotations

import math
import mmap
import time
from collections import deque
from collections.abc import Callable, Hashable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

from ..errors import UsageError
from ..util.operating_system import count_usable_cores
from ..util.plurals import format_times
from .cut_trial import CutTrial, CutTrialRunner, Effort, expected_after_recovery
from .findings import Findings
from .judge import RecoveryRules, are_values_accepted
from .order import pick_varied_states, prioritize_operations
from .planned_cuts import CutPath, PlannedCut, StartToCut
from .result import DamagingCut, OperationCoverage, PowerCutResult
from .runner import Runner, StartProgress
from .target import ERASE, FLASH, FOLDER, GARBAGE
from .uncut_starts import UncutStarts, record_uncut_starts
from .workers import Batch, ForkedWorkers, ThreadWorkers, catch_stop_signals

LAST_LINE_COUNT = 5
QUEUED_BATCHES_PER_JOB = 3
BATCH_S, MAX_BATCH_SIZE = 0.05, 32  # short starts are handed to a worker together
COUNTING_TIMEOUT_S = 1.0  # for the states that were not reached; beyond it their number is estimated
PATIENT_CORRECTION_TIMEOUT_S = 0.5
# Once a hang has repeated, a start gets this many times as long as a normal one, plus these seconds.
NEXT_HANG_FACTOR, NEXT_HANG_MARGIN_S = 10, 0.1
RUN_ON_COUNT = 60  # the program runs on after that many cuts
# But at least after that many of each kind. In a flash: half the bytes, most bits, all of them, and the first byte.
MIN_RUN_ON_STATES = {FLASH: 4, FOLDER: 3}

QueuedOperation = tuple[StartToCut, int]  # a start, and the index of one of its operations


@dataclass(frozen=True)
class SearchOptions:
    """only_path: make just this cut, and keep the program's output. may_forget: accept the loss of recent promises.

    jobs: how many cores to use, by default all; with 1, no two starts run at once.
    evidence_folder: where failing states are saved.
    time_after_finding_s: once a cut has broken something, look for further ones only this long.
    may_fork: the caller has no busy threads, so that the starts of a command can be spread over processes.
    """

    depth: int = 1
    only_path: CutPath | None = None
    time_limit_s: float | None = None
    may_forget: bool = False
    jobs: int | None = None
    evidence_folder: Path | None = None
    may_fork: bool = False
    progress: Callable[[int, int], None] = lambda done, total: None
    baseline_progress: StartProgress = lambda done, total: None
    time_after_finding_s: float = math.inf
    skips_begun_erases: bool = False


@dataclass(frozen=True)
class _PendingBatch:
    """Trials that were handed to a worker, and the conditions under which they run."""

    batch: Batch
    future: Future[list[CutTrial]]
    rules: RecoveryRules
    runs_alone: bool


class _SearchStoppedError(Exception):
    """The time is over, or the user has interrupted the search."""


def search_states(
    runner: Runner, options: SearchOptions, clean_up: Callable[[], None] = lambda: None
) -> PowerCutResult:
    """Returns what was found so far also after Ctrl-C. clean_up: called once every start has been stopped."""
    started_s, is_over = time.monotonic(), mmap.mmap(-1, 1)  # a byte that forked workers see, too
    result, search = PowerCutResult(storage=runner.storage_name), None

    def check_stop() -> None:
        if is_over[0] or (options.time_limit_s is not None and time.monotonic() - started_s > options.time_limit_s):
            raise _SearchStoppedError

    def report_baseline_progress(done_ms: int, total_ms: int) -> None:
        options.baseline_progress(done_ms, total_ms)
        check_stop()

    def interrupt() -> None:
        is_over[0] = 1

    job_count = options.jobs or count_usable_cores()
    with catch_stop_signals(interrupt), ExitStack() as stack:
        stack.callback(clean_up)
        pool = stack.enter_context(ThreadPoolExecutor(job_count, "cuts"))
        try:
            starts = pool.submit(record_uncut_starts, runner, options.may_forget, report_baseline_progress).result()
            _describe_uncut_starts(result, starts)
            if starts.second is not None and starts.second.damage is None:
                start_count = runner.prepare_restarts(starts.first, starts.second, job_count)
                search = _CutSearch(runner, starts, options, result, pool, start_count, check_stop)
                search.run()
        except _SearchStoppedError as stop:
            result.unsure += getattr(stop, "__notes__", [])[:1]
            result.ended = "interrupted" if is_over[0] else "time"
        except KeyboardInterrupt:
            result.ended = "interrupted"
        finally:
            is_over[0] = 1
            if search is not None:
                search.workers.close()
    if search is not None:
        search.complete_result()
    elif result.ended != "all":
        reason = "the time was over" if result.ended == "time" else "it was interrupted"
        result.unsure.append(f"{reason} during a start without a cut")
    result.seconds = time.monotonic() - started_s
    return result


def _describe_uncut_starts(result: PowerCutResult, starts: UncutStarts) -> None:
    first, second = starts.first, starts.second
    result.operations, result.promises = len(first.operations), len(first.promises)
    result.has_later_operations = first.was_cut_short or bool(second and second.was_cut_short)
    result.second_operations = len(second.operations) if second else 0
    result.unsure, result.said = list(starts.incomplete_reasons), list((second or first).lines[-LAST_LINE_COUNT:])
    result.notes = list(dict.fromkeys([*first.notes, *(second.notes if second else ())]))
    result.broken = [
        DamagingCut(0, 0, 0.0, *damage, "no power was cut", lines_after=tuple(result.said)) for damage in starts.damage
    ]
    operations = [
        (boot, operation) for boot, start in enumerate((first, second), 1) if start for operation in start.operations
    ]
    result.timeline = [
        OperationCoverage(number, boot, op.kind, op.description, op.at_s, op.address, op.length, op.path)
        for number, (boot, op) in enumerate(operations, 1)
    ]
    if result.storage == FLASH and operations and all(operation.kind != ERASE for _, operation in operations):
        result.notes.append("the program erased nothing, so no erase was cut")


def _list_uncut_origins(starts: UncutStarts) -> list[StartToCut]:
    first, second = starts.first, starts.second
    assert second is not None
    return [
        StartToCut(first, starts.index_promises(first, starts.expected_before_first), 1),
        StartToCut(
            second,
            starts.index_promises(second, starts.expected_before_second),
            2,
            first_number=len(first.operations) + 1,
            name_suffix=f"/{len(first.operations)}" if first.was_cut_short else "",
        ),
    ]


def _order_operations(origins: list[StartToCut], takes_all: bool) -> list[QueuedOperation]:
    ranks = sorted(
        (priority, origin.boot_number, index)
        for origin in origins
        for index, priority in enumerate(prioritize_operations(origin.start, origin.boot_number == 1))
        if takes_all or origin.start.chosen_indexes is None or index in origin.start.chosen_indexes
    )
    return [(origins[boot_number - 1], index) for _, boot_number, index in ranks]


class _CutSearch:
    def __init__(
        self, runner: Runner, starts: UncutStarts, options: SearchOptions, result: PowerCutResult,
        pool: ThreadPoolExecutor, start_count: int, check_stop: Callable[[], None],
    ) -> None:  # fmt: skip
        self._runner, self._starts, self._options, self._result = runner, starts, options, result
        self._pool, self._check_stop = pool, check_stop
        self._depth = len(options.only_path) if options.only_path else options.depth
        self._max_pending = QUEUED_BATCHES_PER_JOB * start_count
        self._trials = CutTrialRunner(runner, starts, check_stop, keeps_stacks=self._depth > 1)
        self._findings = Findings(runner, result)
        self._rules = starts.recovery_rules(has_setup=bool(runner.dialogue.setup_lines))
        self._rules = replace(self._rules, is_repeatable=runner.is_emulated)
        self._patient_rules = replace(
            self._rules, timeout_s=max(self._rules.timeout_s, runner.lasts_s), skips_sleeps=False
        )
        if not runner.is_emulated:
            self._rules = replace(self._rules, extended_timeout_s=self._patient_rules.timeout_s)
            self._patient_rules = replace(self._patient_rules, correction_timeout_s=PATIENT_CORRECTION_TIMEOUT_S)
        if options.only_path:
            self._rules = self._patient_rules
        self._pending: deque[_PendingBatch] = deque()
        self._batch_size = 1
        self._is_serial = start_count == 1
        self._fails_beside_copy = self._has_intermittent_failure = False
        origins = _list_uncut_origins(starts)
        self._queue: deque[QueuedOperation] = deque(_order_operations(origins, options.only_path is not None))
        result.skipped_operations = len(result.timeline) - len(self._queue)
        kind_count = sum(len(origin.first_of_each_kind) for origin in origins)
        self._run_on_count = max(MIN_RUN_ON_STATES[result.storage], RUN_ON_COUNT // kind_count)  # for one operation
        self._run_on_numbers: set[int] = set()  # of the operation that was opened last
        self._opened_count = self._listed_state_count = 0  # operations whose states have been listed, and these states
        self._thoroughness_by_case: dict[Hashable, tuple[int, int]] = {}
        self._found_values_by_state: dict[Hashable, dict[str, str]] = {}
        self._effort_by_state: dict[Hashable, Effort] = {}
        self._has_cut_after_promise = False
        self._deadline_s = math.inf
        can_fork = options.may_fork and not runner.is_emulated and self._depth == 1 and not options.only_path
        self.workers: ThreadWorkers | ForkedWorkers = ThreadWorkers(pool, self._trials)
        if can_fork and start_count > 1:
            self.workers = ForkedWorkers(start_count, self._trials, origins)
        elif start_count > (options.jobs or count_usable_cores()):
            self.workers = ThreadWorkers(ThreadPoolExecutor(start_count, "cuts"), self._trials)

    def run(self) -> None:
        while self._queue or self._pending:
            self._check_stop()
            if time.monotonic() >= self._deadline_s:
                raise _SearchStoppedError
            cuts = self._open_next_operation() if self._queue else []
            new_cuts = [(cut, effort) for cut in cuts if (effort := self._plan_trial(cut)) is not None]
            while new_cuts:
                batch, new_cuts = new_cuts[: self._batch_size], new_cuts[self._batch_size :]
                future = self.workers.submit(batch, self._rules)
                self._pending.append(_PendingBatch(batch, future, self._rules, self._is_serial))
                while len(self._pending) > (0 if self._is_serial else self._max_pending):
                    self._collect_next_batch()
            if self._pending and not self._queue:
                self._collect_next_batch()

    def _open_next_operation(self) -> list[PlannedCut]:
        origin, index = self._queue.popleft()
        only_path = self._options.only_path
        level = 0 if origin.earlier_cut is None else len(origin.earlier_cut.path)
        if only_path is not None and only_path[level][0] != origin.first_number + index:
            return []
        cuts = [cut for cut in origin.plan_cuts(index) if only_path is None or cut.path == only_path[: level + 1]]
        if self._options.skips_begun_erases and only_path is None:
            self._result.skipped_begun_erases += sum(cut.state.is_begun_erase for cut in cuts)
            cuts = [cut for cut in cuts if not cut.state.is_begun_erase]
        self._findings.note_cuts(origin, index, cuts)
        is_first_of_kind = origin.earlier_cut is None and index in origin.first_of_each_kind
        positions = pick_varied_states([cut.state for cut in cuts], self._run_on_count * is_first_of_kind)
        self._run_on_numbers = {cuts[position - 1].state_number for position in positions}
        self._result.sampled_operations += any(cut.state.is_sampled for cut in cuts)
        self._opened_count += 1
        self._listed_state_count += len(cuts)
        return cuts

    def _plan_trial(self, cut: PlannedCut) -> Effort | None:
        """Returns None if an equal state has had such a trial already."""
        expected, key, cuts_left = cut.expected, cut.state.key, self._depth - len(cut.path)
        self._has_cut_after_promise |= bool(expected.on_trial)  # an update promises one of its two versions
        if expected.has_promise and not self._has_cut_after_promise:
            # A folder can lose a write after its promise. A flash cannot, so another operation has to follow.
            before = cut.origin.promises.expected_after(cut.origin.start.report_counts[cut.operation_index])
            self._has_cut_after_promise = before.has_promise or self._result.storage != FLASH
        effort = self._sample_effort(cut)
        effort = effort if effort > self._effort_by_state.get(key, Effort.RECOVER) else Effort.RECOVER
        effort = max(effort, Effort.STORE) if cuts_left > 0 or self._trials.has_restarts else effort
        has_become_blank = bool(self._trials.describe_blankness(cut))
        case = cut.case, has_become_blank
        found_values = None if effort or has_become_blank else self._found_values_by_state.get(key)
        if self._thoroughness_by_case.get(case, (-1, 0)) >= (cuts_left, effort) or (
            found_values is not None and are_values_accepted(found_values, expected, self._options.may_forget)
        ):
            self._count_tried(cut)
            return None
        self._thoroughness_by_case[case] = cuts_left, effort
        if effort and not self._options.only_path:
            self._effort_by_state[key] = max(effort, self._effort_by_state.get(key, effort))
        return effort

    def _sample_effort(self, cut: PlannedCut) -> Effort:
        if not self._trials.stores_in_each_start:
            return Effort.RECOVER
        if self._options.only_path is not None or cut.state_number in self._run_on_numbers:
            return Effort.RUN_ON
        is_novel = cut.origin.earlier_cut is None and cut.operation_index in cut.origin.novel_indexes
        return Effort.STORE if is_novel else Effort.RECOVER

    def _collect_next_batch(self) -> None:
        pending = self._pending.popleft()
        trials = pending.future.result()
        if not self._runner.is_emulated:
            trial_s = max(min(trial.seconds for trial in trials), BATCH_S / MAX_BATCH_SIZE)
            self._batch_size = max(int(BATCH_S / trial_s), 1)
        for (cut, effort), trial in zip(pending.batch, trials, strict=True):
            self._record_trial(cut, effort, trial, pending)

    def _record_trial(self, cut: PlannedCut, effort: Effort, trial: CutTrial, pending: _PendingBatch) -> None:
        is_certain = self._options.only_path is not None
        is_certain |= self._runner.is_emulated and not trial.recovery.has_timed_out
        if trial.damage is not None and not is_certain and not self._findings.has_certain_like(cut, trial.damage):
            trial, is_certain = self._repeat_alone(cut, effort, trial, pending), True
        self._result.cuts += 1
        self._count_tried(cut)
        if self._options.only_path is not None:
            self._result.text = trial.output
        self._result.run_on_cuts += trial.has_run_on
        self._findings.add(cut, trial, is_certain)
        if is_certain and trial.damage is not None and trial.damage[0] != GARBAGE:  # which may turn out to be a default
            self._deadline_s = min(self._deadline_s, time.monotonic() + self._options.time_after_finding_s)
        if trial.damage is None:
            self._found_values_by_state[cut.state.key] = trial.recovery.found_values
        if trial.damage is None and trial.recovery_start is not None and len(cut.path) < self._depth:
            start = trial.recovery_start
            promises = self._starts.index_promises(start, expected_after_recovery(cut.expected, trial.recovery))
            origin = StartToCut(start, promises, cut.origin.boot_number + 1, 1, cut.origin.name_suffix, cut)
            operations = [(origin, index) for index in range(len(start.operations))]
            if self._options.time_limit_s is None:  # at once, so that few recordings are kept
                self._queue.extendleft(reversed(operations))
            else:
                self._queue.extend(operations)

    def _repeat_alone(self, cut: PlannedCut, effort: Effort, failed_trial: CutTrial, origin: _PendingBatch) -> CutTrial:
        """Repeats a failed trial with no other start beside it and all the time it may take, so that a finding is real.

        If it passes now, the search goes on with longer waits, or with one start at a time. If neither is shown to be
        the reason, the program fails only sometimes, and the search cannot call it valid.
        """
        for pending in self._pending:
            pending.future.exception()
        failure, rules = failed_trial.recovery, self._patient_rules
        if failure.has_hung:  # it has had all that time once
            rules = replace(rules, timeout_s=origin.rules.timeout_s)
        try:
            trial = self.workers.submit([(cut, effort)], rules).result()[0]
        except _SearchStoppedError as stop:
            stop.add_note(
                f"the start after cut {cut.name} failed ({': '.join(failure.damage or ())}),"
                " but the search ended before it was repeated"
            )
            raise
        if trial.damage is not None:
            if (
                failure.has_hung
                and trial.recovery.has_timed_out
                and self._rules.normal_s
                and self._rules.extended_timeout_s
            ):
                short_s = NEXT_HANG_FACTOR * self._rules.normal_s + NEXT_HANG_MARGIN_S
                self._rules = replace(
                    self._rules, timeout_s=min(self._rules.timeout_s, short_s), extended_timeout_s=0.0
                )
            return trial
        was_hasty = failure.has_timed_out and not failure.has_hung
        was_hasty |= failure.unexpected in trial.recovery.corrected_values
        if effort and origin.rules.skips_sleeps and not was_hasty:  # it may count on the time between its saves
            was_hasty = self.workers.submit([(cut, effort)], origin.rules).result()[0].damage is not None
        if was_hasty and origin.rules != self._patient_rules:
            self._rules = self._patient_rules
        elif not self._has_intermittent_failure and (origin.runs_alone or not self._confirm_conflict()):
            self._has_intermittent_failure = True
            advice = "" if origin.runs_alone else "; if two copies of the program cannot run at once, use --jobs 1"
            self._result.unsure.append(
                f"the start after cut {cut.name} failed ({': '.join(failure.damage or ())}), "
                f"but not when it was repeated{advice}"
            )
        return trial

    def _confirm_conflict(self) -> bool:
        """Returns whether starts disturb each other. Either way, the rest run one at a time."""
        if not self._is_serial and not self._runner.is_emulated:
            self._is_serial = True
            self._fails_beside_copy = self._pool.submit(self._trials.fails_beside_copy, self._rules).result()
            if self._fails_beside_copy:
                self._result.notes.append("the program fails beside a copy of itself, so the rest ran one at a time")
        return self._fails_beside_copy

    def _count_tried(self, cut: PlannedCut) -> None:
        self._result.states_tried += 1
        self._result.timeline[cut.path[0][0] - 1].tried += 1
        self._options.progress(self._result.states_tried, self._estimate_state_count())

    def _estimate_state_count(self) -> int:
        unlisted_count = 0 if self._options.only_path else len(self._queue)
        return self._listed_state_count + round(unlisted_count * self._listed_state_count / max(self._opened_count, 1))

    def complete_result(self) -> None:
        result, options, starts = self._result, self._options, self._starts
        deadline_s = time.monotonic() + COUNTING_TIMEOUT_S
        while self._queue and time.monotonic() < deadline_s:
            self._open_next_operation()
        result.is_single_cut = options.only_path is not None
        if self._trials.has_restarts and not result.is_single_cut:
            result.notes.append(
                "the program announces restarts, so after a cut it ran only until it acknowledged a value; harm that"
                " shows only in a later erase or compaction was not looked for"
            )
        result.states = self._estimate_state_count()
        self._findings.complete_result(options.evidence_folder, is_single_cut=options.only_path is not None)
        if result.ended != "all":
            is_exact = not self._queue and self._depth == 1
            total_text = f"{'' if is_exact else 'about ' if self._depth == 1 else 'at least '}{result.states:,}"
            result.unsure.append(f"{result.states_tried:,} of {total_text} states were tried, the riskiest first")
        elif options.only_path is not None:
            if result.cuts < len(options.only_path) and not any(cut.cut for cut in result.broken):
                raise UsageError(f"there is no such cut: the program writes {format_times(len(result.timeline))}")
        elif starts.required_keys and not self._has_cut_after_promise:
            result.unsure.append("no cut could have lost an acknowledged value: it wrote nothing after the first one")
        if not starts.has_promises:
            behaviour = (
                "prints nothing, with or without a cut"
                if self._rules.is_silent and not starts.first.lines
                else "acknowledged no value"
            )
            result.unsure.append(
                f"it {behaviour}, so it was only checked that it starts and that its {result.storage} is not left blank"
            )
