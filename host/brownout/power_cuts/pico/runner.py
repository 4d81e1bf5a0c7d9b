"""The Pico target: an image on the emulated chip, as the engine drives it. Must not interpret the program's reports."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from ...labs.emulated.image import FLASH_BYTES
from ..expected_values import ValueReport
from ..flash_states import RecordedFlashOperation, begun_erase_states
from ..runner import RecordedStart, StartMode, StartProgress
from ..target import ERASE, FLASH, WRITE, CutState, Damage, Moment, Operation
from .baseline import (
    count_complete_operations,
    explain_first_boot,
    format_missing_features,
    learn_from_boots,
    run_boot,
    run_first_boot,
    suggest_input,
)
from .boot import ChipBoot
from .program import ProgramUnderTest
from .trials import SECTOR_BYTES, ChangedSectors, ChipStarter


class _ChipCells:
    """The flash is kept as the sectors that differ from the delivered ones."""

    def __init__(self, delivered: bytes) -> None:
        self._delivered = delivered

    def read_cells(self, storage: ChangedSectors, address: int, length: int) -> bytes:
        addresses = range(address - address % SECTOR_BYTES, address + length, SECTOR_BYTES)
        cells = b"".join(storage.get(start) or self._delivered[start : start + SECTOR_BYTES] for start in addresses)
        return cells[address % SECTOR_BYTES :][:length]

    def write_cells(self, storage: ChangedSectors, address: int, cells: bytes) -> ChangedSectors:
        sectors, end = dict(storage), address + len(cells)
        for start in range(address - address % SECTOR_BYTES, end, SECTOR_BYTES):
            delivered = self._delivered[start : start + SECTOR_BYTES]
            sector = bytearray(sectors.pop(start, delivered))
            first, last = max(address, start), min(end, start + SECTOR_BYTES)
            sector[first - start : last - start] = cells[first - address : last - address]
            if sector != delivered:
                sectors[start] = bytes(sector)
        return sectors


def _describe_operation(operation: RecordedFlashOperation, line_count: int) -> Operation:
    return Moment(operation.at_ns / 1e9, line_count, operation.stack).build_operation(
        ERASE if operation.is_erase else WRITE, operation.description, operation.address, len(operation.after)
    )


class _ChipRecording:
    incomplete_reasons = notes = ()

    def __init__(self, boot: ChipBoot, sectors: ChangedSectors, line_counts: Sequence[int]) -> None:
        self._cells = _ChipCells(boot.program.flash)
        self._flash_operations = boot.finished_flash_operations
        self.operations = [
            _describe_operation(*pair) for pair in zip(self._flash_operations, line_counts, strict=False)
        ]
        self._sectors_by_count = [sectors]
        for operation in self._flash_operations:
            self._sectors_by_count.append(
                self._cells.write_cells(self._sectors_by_count[-1], operation.address, operation.after)
            )

    def cut_states(self, operation_index: int) -> list[CutState]:
        """All count as torn: lines reach the host late, so the time up to the next operation says little."""
        operation, states = self._flash_operations[operation_index], []
        for state in (*operation.torn_states(), *(begun_erase_states(operation.before) if operation.is_erase else ())):
            sectors = self._cells.write_cells(self._sectors_by_count[operation_index], operation.address, state.cells)
            key = hash(frozenset(sectors.items()))
            states.append(
                CutState(
                    sectors,
                    state.description,
                    key,
                    True,
                    state.changed_byte_count,
                    is_complete=state.cells == operation.after,
                    is_begun_erase=state.is_begun_erase,
                )
            )
        return states

    def storage_after(self, operation_count: int) -> ChangedSectors:
        return self._sectors_by_count[operation_count]


def _describe_boot(boot: ChipBoot, sectors: ChangedSectors) -> RecordedStart:
    line_indexes = boot.console.program_line_indexes
    recording = _ChipRecording(boot, sectors, [bisect_left(line_indexes, count) for count in boot.line_counts])
    has_ended, damage = boot.program_end_status()
    return RecordedStart(
        recording,
        recording.operations,
        [operation.report_count for operation in boot.finished_flash_operations],
        list(boot.reports),
        [boot.console.lines[index] for index in line_indexes],
        count_complete_operations(boot),
        has_ended=has_ended,
        damage=damage,
        incomplete_reasons=format_missing_features(boot.missing_features),
    )


class _ChipStart:
    def __init__(self, boot: ChipBoot, sectors: ChangedSectors, is_recorded: bool) -> None:
        self._boot, self._sectors, self._is_recorded = boot, sectors, is_recorded
        self.lines: Sequence[str] = boot.console.lines
        self.reports: Sequence[ValueReport] = boot.reports

    @property
    def text(self) -> str:
        return self._boot.console.text

    @property
    def now_s(self) -> float:
        return float(self._boot.chip.now_ns / 1e9)

    @property
    def has_settled(self) -> bool:
        return self._boot.has_settled()

    @property
    def incomplete_reasons(self) -> list[str]:
        return format_missing_features(self._boot.missing_features)

    def list_operations(self, first_index: int) -> list[tuple[Operation, int]]:
        return [
            (_describe_operation(op, 0), op.report_count) for op in self._boot.finished_flash_operations[first_index:]
        ]

    def run_until(self, until_s: float) -> None:
        self._boot.run_until(round(until_s * 1e9))

    def has_timed_out(self, timeout_s: float) -> bool:
        return self._boot.has_timed_out(round(timeout_s * 1e9))

    def is_past(self, deadline_s: float) -> bool:
        return self.now_s >= deadline_s

    def program_end_status(self) -> tuple[bool, Damage | None]:
        return self._boot.program_end_status()

    def stop(self) -> RecordedStart | None:
        if not self._is_recorded:
            return None
        self._boot.finish()
        return _describe_boot(self._boot, self._sectors)


class PicoRunner:
    storage_name = FLASH
    is_emulated = True

    def __init__(self, program: ProgramUnderTest, lasts_s: float) -> None:
        self.dialogue = replace(program, lasts_ns=int(lasts_s * 1e9))
        self.initial_storage: Mapping[int, bytes] = {}
        self.lasts_s = lasts_s
        self.flash_cells = _ChipCells(program.flash)
        self._uncut_boots: list[ChipBoot] = []
        self._starter: ChipStarter | None = None

    def record_start(
        self, storage: ChangedSectors, first_start: RecordedStart | None, progress: StartProgress
    ) -> RecordedStart:
        if first_start is None:
            boot = run_first_boot(self.dialogue, progress)
            self.dialogue = boot.program
        else:
            boot = run_boot(self.dialogue, self._build_flash(storage), 2, self.dialogue.lasts_ns, progress)
        self._uncut_boots.append(boot)
        start = _describe_boot(boot, storage)
        if first_start is None:
            start.incomplete_reasons, start.advice = explain_first_boot(boot), suggest_input(boot)
        elif len(self._uncut_boots) == 2 and learn_from_boots(*self._uncut_boots).works_without_pio:
            start.notes.append("the program uses PIO, which is not emulated, and goes on working without it")
        return start

    def prepare_restarts(self, first_start: RecordedStart, second_start: RecordedStart, job_count: int) -> int:
        operations = [*first_start.operations, *second_start.operations]
        start_address = min(operation.address for operation in operations) // SECTOR_BYTES * SECTOR_BYTES
        self._starter = ChipStarter(learn_from_boots(*self._uncut_boots[:2]), start_address, FLASH_BYTES)
        return job_count

    def restart(self, storage: ChangedSectors, boot_number: int, mode: StartMode) -> _ChipStart:
        assert self._starter is not None
        return _ChipStart(self._starter.start(storage, boot_number, record_writes=mode.record), storage, mode.record)

    def is_blank(self, storage: ChangedSectors) -> bool:
        return not storage

    def save_storage(self, storage: ChangedSectors, stem: Path) -> Path:
        path = stem.with_name(f"{stem.name}.bin")
        path.write_bytes(self._build_flash(storage))
        return path

    def _build_flash(self, sectors: ChangedSectors) -> bytes:
        flash = bytearray(self.dialogue.flash)
        for address, cells in sectors.items():
            flash[address : address + SECTOR_BYTES] = cells
        return bytes(flash)
