"""What the engine drives: starts of a program whose lines are read as reports, and their recordings.

pico/ implements this for the emulated chip, and command_runner.py for every `Target` whose program is a command.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple, Protocol

from .dialogue import Dialogue
from .expected_values import PROMISED, ValueReport
from .target import DEAD, Damage, FlashCells, Operation, Recording, Storage

# Called often during a start, with its elapsed and longest milliseconds. May raise to end the start.
StartProgress = Callable[[int, int], None]

MAX_RESTARTS = 12  # announced ones in a row; a program that needs more never comes to rest
ENDLESS_RESTARTS: Damage = DEAD, "it restarts again and again"


class StartMode(NamedTuple):
    """types_forever: repeat the typed lines until the start is stopped. For the others, see `Target.start`."""

    record: bool = False
    keeps_stacks: bool = False
    skips_sleeps: bool = False
    types_forever: bool = False


@dataclass
class RecordedStart:
    """One start that is over, including the restarts that the program announced.

    operations: those of the recording that are to be cut. report_counts: for each, the reports made before it began.
    complete_count: how many operations precede an unfinished last write. The next start begins from these.
    was_cut_short: it was stopped while it went on writing, so a repeat may record another number of operations.
    damage: how it ended, if badly. advice: for a program that wrote nothing.
    chosen_indexes: the operations that are cut, if not all. slept_s: until its last line.
    saves_at_once: after its found values it promises or ends, without sleeping first.
    says_promised: each key is promised by a line, and none only by finishing an announced write.
    """

    recording: Recording
    operations: Sequence[Operation]
    report_counts: Sequence[int]
    reports: list[ValueReport]
    lines: Sequence[str]
    complete_count: int
    has_ended: bool = False
    was_cut_short: bool = False
    damage: Damage | None = None
    advice: str = ""
    incomplete_reasons: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    chosen_indexes: set[int] | None = None
    slept_s: float = 0.0
    saves_at_once: bool = False
    says_promised: bool = True

    @property
    def promises(self) -> list[ValueReport]:
        return [report for report in self.reports if report.kind == PROMISED]

    def report_count_after(self, operation_count: int) -> int:
        """Returns how many reports were made while the storage held just this many operations, or fewer."""
        return self.report_counts[operation_count] if operation_count < len(self.operations) else len(self.reports)

    def keep_reports(self, report_count: int) -> None:
        """Drops the later reports, and the operations that followed any of them or the last one that is kept."""
        self.keep_operations(bisect_left(self.report_counts, report_count))
        self.reports = self.reports[:report_count]

    def keep_operations(self, operation_count: int) -> None:
        """Drops the later operations, and all that the program printed after the first of them had begun."""
        if operation_count < len(self.operations):
            self.reports = self.reports[: self.report_counts[operation_count]]
            self.lines = self.lines[: self.operations[operation_count].line_count]
        self.operations, self.report_counts = self.operations[:operation_count], self.report_counts[:operation_count]
        self.complete_count = len(self.operations)


class Start(Protocol):
    """A running start of the program."""

    @property
    def lines(self) -> Sequence[str]: ...

    @property
    def reports(self) -> Sequence[ValueReport]: ...

    @property
    def text(self) -> str:
        """All that the program has printed."""

    @property
    def now_s(self) -> float: ...

    @property
    def has_settled(self) -> bool:
        """Whether a program of which no particular line is expected has run long enough."""

    @property
    def incomplete_reasons(self) -> Sequence[str]:
        """What the program did that could not be followed. Complete once the start is stopped."""

    def list_operations(self, first_index: int) -> list[tuple[Operation, int]]:
        """Returns those of a recorded start, from this one up to its last report, each with the reports before it."""

    def run_until(self, until_s: float) -> None:
        """Runs the program until this time. May return earlier."""

    def has_timed_out(self, timeout_s: float) -> bool: ...

    def is_past(self, deadline_s: float) -> bool:
        """Whether `now_s` has reached the deadline, even without the time that the program has waited for a core."""

    def program_end_status(self) -> tuple[bool, Damage | None]:
        """Returns whether the program has ended, and the problem if it ended badly."""

    def stop(self) -> RecordedStart | None:
        """Ends the program. Returns what it did, if this start is recorded."""


class Runner(Protocol):
    """is_emulated: its starts repeat exactly, whatever else the machine does, and it writes whole pages.

    lasts_s: the longest that a start may take.
    """

    @property
    def storage_name(self) -> str: ...

    @property
    def initial_storage(self) -> Storage: ...

    @property
    def dialogue(self) -> Dialogue: ...

    @property
    def is_emulated(self) -> bool: ...

    @property
    def lasts_s(self) -> float: ...

    @property
    def flash_cells(self) -> FlashCells | None: ...

    def record_start(
        self, storage: Storage, first_start: RecordedStart | None, progress: StartProgress
    ) -> RecordedStart:
        """Runs the program without a cut: for the first time, or after `first_start`."""

    def prepare_restarts(self, first_start: RecordedStart, second_start: RecordedStart, job_count: int) -> int:
        """Called once, before the many calls of `restart`. Returns how many starts keep that many cores busy."""

    def restart(self, storage: Storage, boot_number: int, mode: StartMode) -> Start:
        """Starts the program after a cut. Called from several threads."""

    def is_blank(self, storage: Storage) -> bool: ...

    def save_storage(self, storage: Storage, stem: Path) -> Path: ...
