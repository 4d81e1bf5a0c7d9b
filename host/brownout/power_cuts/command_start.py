"""One start of a command: reads its reports, types at it, and starts it again when it exits to restart."""

from __future__ import annotations

import itertools
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import replace
from multiprocessing.synchronize import Semaphore

from ..history.consoles.lines import PartialLine
from .dialogue import Dialogue
from .expected_values import FOUND, PROMISED, RESTART, SAVING, ValueReport
from .runner import ENDLESS_RESTARTS, MAX_RESTARTS, RecordedStart, StartMode
from .target import Boot, CutState, Damage, Operation, Recording, Storage, Target

SETTLE_S = 0.1  # how long after its first line a program without promises is watched for failures
SILENT_WATCH_S = 0.5  # the same for a program that prints nothing; also the wait before the first input
ANSWERED_IDLE_S, IDLE_S, MAX_INPUT_WAIT_S = 0.02, 0.2, 0.6  # the pause before input: after a report, otherwise, at most
INPUT_REPEAT_COUNT = 4  # how often a start is given the lines of --ask, unless it has to fill a flash
MAX_PROMPT_SLEEP_S = 0.02
MAX_STARVED_SHARE = 0.98  # so that every wait ends
COUNTS_PER_BOOT = 100  # so that {count} differs from that of earlier starts


class ChainedRecording:
    """The recordings of starts that follow each other, as one."""

    def __init__(self) -> None:
        self.operations: list[Operation] = []
        self.incomplete_reasons: list[str] = []
        self.notes: list[str] = []
        self._recordings: list[Recording] = []
        self._first_indexes: list[int] = []

    def append(self, recording: Recording, earlier_line_count: int, earlier_s: float) -> None:
        self._recordings.append(recording)
        self.notes += recording.notes
        self._first_indexes.append(len(self.operations))
        self.operations += shift_operations(recording.operations, earlier_line_count, earlier_s)
        self.incomplete_reasons += [
            text for text in recording.incomplete_reasons if text not in self.incomplete_reasons
        ]

    def cut_states(self, operation_index: int) -> Sequence[CutState]:
        part = bisect_right(self._first_indexes, operation_index) - 1
        return self._recordings[part].cut_states(operation_index - self._first_indexes[part])

    def storage_after(self, operation_count: int) -> Storage:
        part = bisect_right(self._first_indexes, operation_count) - 1
        return self._recordings[part].storage_after(operation_count - self._first_indexes[part])


def shift_operations(operations: Sequence[Operation], line_count: int, seconds: float) -> list[Operation]:
    if not line_count and not seconds:
        return list(operations)
    return [replace(op, line_count=op.line_count + line_count, at_s=op.at_s + seconds) for op in operations]


class CommandStart:
    """cores: one of them is taken until the program sleeps."""

    def __init__(
        self, target: Target, dialogue: Dialogue, storage: Storage, boot_number: int, mode: StartMode,
        cores: Semaphore | None = None,
    ) -> None:  # fmt: skip
        self._target, self._dialogue, self._storage, self._is_recorded = target, dialogue, storage, mode.record
        self._mode, self._cores = mode, cores
        self._slept_s = self._slept_until_found_s = 0.0
        self._saves_at_once: bool | None = None
        self.lines: list[str] = []
        self.reports: list[ValueReport] = []
        self.restarted_s = 0.0  # when the running process began
        self._report_line_indexes: list[int] = []
        self._announced_writes: dict[str, tuple[ValueReport, int]] = {}  # with the index of the line
        self._promised_keys: set[str] = set()  # by a line of their own, which an announcement then has to wait for
        self._recording = ChainedRecording()
        self._restart_count = self._earlier_line_count = 0
        self._end_status: tuple[bool, Damage | None] = False, None
        self._first_line_s = self._last_line_s = self._last_input_s = 0.0
        self._has_answered = False
        self._inputs = _typed_inputs(dialogue, boot_number, mode.types_forever)
        self._next_input = next(self._inputs, None)
        self._is_stopped = False
        if cores is not None:
            cores.acquire()
        try:
            self._boot = self._start_process()
        except BaseException:
            self._release_core()
            raise

    def _start_process(self) -> Boot:
        return self._target.start(
            self._storage, record=self._is_recorded, keeps_stacks=self._mode.keeps_stacks,
            skips_sleeps=self._mode.skips_sleeps,
        )  # fmt: skip

    def _release_core(self) -> None:
        cores, self._cores = self._cores, None
        if cores is not None:
            cores.release()

    @property
    def running_s(self) -> float:
        """The time of the running process, as it would be on an idle machine; at least a third of the real one."""
        return max(self._boot.now_s - self._boot.starved_s, self._boot.now_s / 3)

    @property
    def text(self) -> str:
        return "\n".join(self.lines)

    @property
    def now_s(self) -> float:
        return self.restarted_s + self._boot.now_s

    @property
    def has_settled(self) -> bool:
        return self.now_s > (self._first_line_s + SETTLE_S if self.lines else SILENT_WATCH_S)

    @property
    def operations(self) -> list[Operation]:
        """The operations so far."""
        running = shift_operations(self._boot.operations, self._earlier_line_count, self.restarted_s)
        return self._recording.operations + running

    @property
    def incomplete_reasons(self) -> list[str]:
        return self._recording.incomplete_reasons

    def list_operations(self, first_index: int) -> list[tuple[Operation, int]]:
        operations = (
            operation for operation in self.operations[first_index:] if operation.line_count < len(self.lines)
        )
        return [(operation, self.count_reports_before(operation)) for operation in operations]

    def count_reports_before(self, operation: Operation) -> int:
        return bisect_left(self._report_line_indexes, operation.line_count)

    def has_timed_out(self, timeout_s: float) -> bool:
        return self.is_past(self.restarted_s + timeout_s)

    def is_past(self, deadline_s: float) -> bool:
        late_s = self.now_s - deadline_s
        return late_s >= 0 and late_s >= min(self._boot.starved_s, MAX_STARVED_SHARE * self._boot.now_s)

    def program_end_status(self) -> tuple[bool, Damage | None]:
        return self._end_status

    def run_until(self, until_s: float) -> None:
        if self._end_status[0]:
            return
        if self._next_input is not None:
            if self.now_s >= self._next_input_s:
                self._boot.send_input(self._next_input)
                self._next_input, self._last_input_s, self._has_answered = next(self._inputs, None), self.now_s, False
            until_s = min(until_s, self._next_input_s)
        self._boot.run_until(until_s - self.restarted_s)
        if self._boot.slept_s:
            self._release_core()
        end_status = self._boot.program_end_status()
        self._read_lines()
        if end_status[0] and self._has_announced_restart:
            self._restart()
        else:
            self._end_status = end_status

    @property
    def _next_input_s(self) -> float:
        if not self.lines and not self._last_input_s:
            return SILENT_WATCH_S
        idle_s = ANSWERED_IDLE_S if self._has_answered else IDLE_S
        longest_wait_ends_s = (self._last_input_s or self._first_line_s) + MAX_INPUT_WAIT_S
        return min(max(self._last_line_s, self._last_input_s) + idle_s, longest_wait_ends_s)

    def _read_lines(self) -> None:
        for line in self._boot.lines[len(self.lines) - self._earlier_line_count :]:
            self._last_line_s, self._slept_s = self.now_s, self._boot.slept_s
            self._first_line_s = self._first_line_s or self._last_line_s
            at_ns = int(self._last_line_s * 1e9)
            for report in () if isinstance(line, PartialLine) else self._dialogue.parse_reports(line, at_ns):
                self._add_report(report)
            self.lines.append(line)

    def _add_report(self, report: ValueReport) -> None:
        """A program that only announces its writes has finished one when it announces the next for that key."""
        self._has_answered = True
        earlier_write = self._announced_writes.pop(report.key, None) if report.kind != FOUND else None
        if report.kind == RESTART:
            self._announced_writes.clear()
        elif report.kind == PROMISED:
            self._promised_keys.add(report.key)
        elif report.kind == SAVING and report.key not in self._promised_keys:
            if earlier_write is not None and earlier_write[1] < len(self.lines):
                self._append_report(earlier_write[0]._replace(kind=PROMISED, at_ns=report.at_ns))
            self._announced_writes[report.key] = report, len(self.lines)
        self._append_report(report)

    def _append_report(self, report: ValueReport) -> None:
        if report.kind == FOUND:
            self._slept_until_found_s = self._slept_s
        elif report.kind == PROMISED and self._saves_at_once is None:
            self._saves_at_once = self._slept_s - self._slept_until_found_s < MAX_PROMPT_SLEEP_S
        self.reports.append(report)
        self._report_line_indexes.append(len(self.lines))

    @property
    def _has_announced_restart(self) -> bool:
        """Whether the running process has announced one, and has not already made it by itself."""
        first_position = bisect_left(self._report_line_indexes, self._earlier_line_count)
        kinds = (report.kind for report in reversed(self.reports[first_position:]) if report.kind in (RESTART, FOUND))
        return next(kinds, None) == RESTART

    def _restart(self) -> None:
        """What an unrecorded process left is not known, so that one is first repeated with a recording."""
        if self._restart_count == MAX_RESTARTS:
            self._end_status = True, ENDLESS_RESTARTS
            return
        now_s = self.now_s
        self._stop_process()
        if self._is_recorded:
            self._storage = self._recording.storage_after(len(self._recording.operations))
        self._restart_count += 1
        self._earlier_line_count, self.restarted_s, self._is_recorded = len(self.lines), now_s, True
        self._boot, self._is_stopped = self._start_process(), False

    def _stop_process(self) -> None:
        if not self._is_stopped:
            self._is_stopped = True
            if (recording := self._boot.stop()) is not None:
                self._read_lines()
                self._recording.append(recording, self._earlier_line_count, self.restarted_s)

    def stop(self) -> RecordedStart | None:
        now_s = self.now_s
        self._release_core()
        self._stop_process()
        if self._saves_at_once is None:
            slept_s = self._boot.slept_s - self._slept_until_found_s
            self._saves_at_once = self._end_status[0] and slept_s < MAX_PROMPT_SLEEP_S
        if not self._is_recorded:
            return None
        operations = self._recording.operations
        if operations and (self._end_status[0] or now_s - operations[-1].at_s > SILENT_WATCH_S):
            for report, line_index in self._announced_writes.values():
                if operations[-1].line_count > line_index:
                    self._append_report(report._replace(kind=PROMISED))
        return RecordedStart(
            self._recording,
            operations,
            [self.count_reports_before(operation) for operation in operations],
            list(self.reports),
            self.lines,
            len(operations),
            has_ended=self._end_status[0],
            damage=self._end_status[1],
            incomplete_reasons=list(self._recording.incomplete_reasons),
            notes=list(self._recording.notes),
            slept_s=self._slept_s,
            says_promised=all(report.key in self._promised_keys for report in self.reports if report.kind == SAVING),
            saves_at_once=self._saves_at_once and not (self._dialogue.typed_lines or self._dialogue.setup_lines),
        )


def _typed_inputs(dialogue: Dialogue, boot_number: int, types_forever: bool) -> Iterator[bytes]:
    for text in dialogue.setup_lines if boot_number == 1 else ():
        yield text.encode() + dialogue.line_ending
    counts = itertools.count(1 + COUNTS_PER_BOOT * (boot_number - 1)) if dialogue.typed_lines else ()
    for count in itertools.islice(counts, None if types_forever else INPUT_REPEAT_COUNT):
        for text in dialogue.typed_lines:
            yield dialogue.encode_typed_line(text, count)
