"""A power-cut target in memory, with a clock of its own. Its program is a generator, and its flash a few cells.

A program is called with the cells and the typed lines, and yields steps: a line to print, a number of seconds to sleep,
or (cell, value) to write, where None erases. A cut inside a write leaves TORN in the cell.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from pathlib import Path

from brownout.power_cuts.target import ERASE, FAILED, WRITE, CutState, Damage, Operation

TORN = "torn"
CELL_BYTES = 64
STEP_S = 0.001

Cells = tuple[object, ...]
Step = str | float | tuple[int, object]
Program = Callable[[list[object], list[str]], Iterator[Step]]


class Starved(float):
    """A step: seconds in which the program waits for a core."""


def with_cell(cells: Cells, index: int, value: object) -> Cells:
    return (*cells[:index], value, *cells[index + 1 :])


class ModelBoot:
    """A start, and its recording."""

    incomplete_reasons = notes = ()
    slept_s = starved_s = 0.0

    def __init__(self, target: ModelTarget, storage: Cells, record: bool) -> None:
        self.lines: list[str] = []
        self.operations: list[Operation] = []
        self.now_s = 0.0
        self._target, self._is_recorded = target, record
        self._cells, self._history, self._typed_lines = list(storage), [storage], list[str]()
        self._steps, self._wakes_s = target.program(self._cells, self._typed_lines), 0.0
        self._end_status: tuple[bool, Damage | None] = False, None

    def run_until(self, until_s: float) -> None:
        while not self._end_status[0] and self._wakes_s <= until_s:
            self.now_s, self._wakes_s = self._wakes_s, self._wakes_s + STEP_S
            try:
                step = next(self._steps)
            except (StopIteration, ValueError) as error:
                self._end_status = True, (FAILED, str(error)) if isinstance(error, ValueError) else None
                return
            if isinstance(step, str):
                self.lines.append(step)
                return
            if isinstance(step, float):
                self._wakes_s += step
                self.starved_s += step * isinstance(step, Starved)
                continue
            index, self._cells[step[0]] = step
            kind = ERASE if step[1] is None else WRITE
            self.operations.append(
                Operation(kind, f"{kind} of cell {index}", self.now_s, len(self.lines), index * CELL_BYTES, CELL_BYTES)
            )
            self._history.append(tuple(self._cells))
        self.now_s = max(self.now_s, until_s)

    def send_input(self, data: bytes) -> None:
        self._typed_lines.append(data.decode().strip())

    def program_end_status(self) -> tuple[bool, Damage | None]:
        return self._end_status

    def stop(self) -> ModelBoot | None:
        self._target.running_boots.remove(self)
        return self if self._is_recorded else None

    def cut_states(self, operation_index: int) -> list[CutState]:
        after = self._history[operation_index + 1]
        torn = with_cell(after, self.operations[operation_index].address // CELL_BYTES, TORN)
        return [
            CutState(torn, "halfway", torn, is_torn=True),
            CutState(after, "when it was over", after, is_complete=True),
        ]

    def storage_after(self, operation_count: int) -> Cells:
        return self._history[operation_count]


class ModelTarget:
    storage_name = "flash"
    must_run_alone = False

    def __init__(self, program: Program, cell_count: int = 4) -> None:
        self.program, self.initial_storage = program, (None,) * cell_count
        self.running_boots: list[ModelBoot] = []
        self.started_storages: list[Cells] = []
        self.is_closed = False
        self._lock = threading.Lock()

    def start(self, storage: Cells, *, record: bool, **_hints: bool) -> ModelBoot:
        boot = ModelBoot(self, storage, record)
        with self._lock:
            self.running_boots.append(boot)
            self.started_storages.append(storage)
        return boot

    def is_blank(self, storage: Cells) -> bool:
        return storage == self.initial_storage

    def save_storage(self, storage: Cells, stem: Path) -> Path:
        stem.write_text(repr(storage))
        return stem

    def close(self) -> None:
        self.is_closed = True
