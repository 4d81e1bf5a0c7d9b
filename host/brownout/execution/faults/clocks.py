"""Faults of a board's clock: `skew`, `drift` and `jump`. Those that overlap add up.

The proof is what the rig reads from the board's clock, against the host's: it must have moved by the sum of all faults,
and that must be told apart from the sum without this one. Must not judge how protocols react.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from typing import NamedTuple

from ...config.faults.kinds import KINDS
from ...history.types import FaultStage
from .holds import CLOCK, POWER, PROCESSOR, SUPPLY
from .lifecycle import ActiveFault

MIN_READ_INTERVAL_S = 0.25  # clocks are read while the fault lasts too, since a board may restart or lose power
MAX_READINGS = 20
ROUNDING_MS = 2.0  # a clock counts whole milliseconds


class ClockChange(NamedTuple):
    """What a fault did to a clock, at some time from `from_ns` to `until_ns`."""

    fault: str
    from_ns: int
    until_ns: int
    ppm: int
    ms: int


class Reading(NamedTuple):
    """The board's clock counted `board_ms` when the rig's showed `rig_ns`, between two times of the run's clock."""

    from_ns: int
    until_ns: int
    start: int  # tells the board's boots apart
    rig_ns: int
    board_ms: int
    change_count: int  # how many changes had been made to this clock


class Movement(NamedTuple):
    """How far a clock moved against the host's: as read, as all faults should have moved it, and as this one should."""

    read_ms: float
    expected_ms: float
    own_ms: float
    tolerance_ms: float


def run_clock_fault(active: ActiveFault) -> None:
    testbed, parameters, stop = active.testbed, active.fault.parameters, active.shared.stop
    ppm, ahead_ms = int(parameters.get("ppm", 0)), int(parameters.get("ms", 0))
    readings: dict[str, list[Reading]] = {board: [] for board in active.boards}
    idle: dict[str, str] = {}

    def read_clocks() -> int:
        """Returns how long that took, in ns."""
        started_ns = testbed.now_ns()
        _read_clocks(active, readings)
        idle.update(active.explain_idle_boards(active.boards, POWER, SUPPLY, PROCESSOR))
        return testbed.now_ns() - started_ns

    if ahead_ms:
        read_clocks()
    active.take(CLOCK, active.boards, partial(_switch_clocks, active), (ppm, ahead_ms))
    # With users' own firmware it is the wall clock that steps, by which no event is timed.
    is_wall_clock = testbed.groups.devices is not None
    active.record_stage(FaultStage.APPLIED, {"wall_ms": ahead_ms} if is_wall_clock else {"ppm": ppm, "ms": ahead_ms})
    end_ns = testbed.now_ns() + int(active.fault.for_s * 1e9)
    last_reading_ns = end_ns - read_clocks()  # so that reading does not prolong the fault
    interval_s = max(MIN_READ_INTERVAL_S, active.fault.for_s / MAX_READINGS)
    for _ in range(MAX_READINGS + 1 if active.fault.for_s else 0):
        is_stopped = stop.wait(max(0.0, min(interval_s, (last_reading_ns - testbed.now_ns()) / 1e9)))
        read_clocks()
        if is_stopped or testbed.now_ns() >= last_reading_ns:
            break
    stop.wait(max(0.0, (end_ns - testbed.now_ns()) / 1e9))
    active.shared.wait_for_end_turn(active.fault)
    movements = {
        board: _measure_movement(active.fault.id, readings[board], active.shared.clock_changes[board])
        for board in active.boards
    }
    is_lasting = KINDS[active.fault.kind].has_duration  # a clock that jumped stays ahead
    if is_lasting:
        active.release(CLOCK)
    _record_clock_proof(active, movements, idle)  # the analysis takes this as the time at which the fault was undone
    if is_lasting:
        stop.wait(ahead_ms / 1000)  # a clock that was set back stands still, and so do its timers
    active.record_stage(FaultStage.HEALED, {})


def _switch_clocks(
    active: ActiveFault, boards: list[str], before: tuple[int, int] | None, after: tuple[int, int] | None
) -> None:
    ppm, ms = (new - old for old, new in zip(before or (0, 0), after or (0, 0), strict=True))
    from_ns = active.testbed.now_ns()
    active.conditions.clock(boards, ppm=ppm, ms=ms)
    for board in boards:
        active.shared.clock_changes[board].append(
            ClockChange(active.fault.id, from_ns, active.testbed.now_ns(), ppm, ms)
        )


def _read_clocks(active: ActiveFault, readings: dict[str, list[Reading]]) -> None:
    """Adds a reading for each board that runs."""
    with active.shared.lock(CLOCK, active.boards):
        from_ns = active.testbed.now_ns()
        for board, reading in active.conditions.read_clocks(active.boards).items():
            change_count = len(active.shared.clock_changes[board])
            readings[board].append(Reading(from_ns, active.testbed.now_ns(), *reading, change_count))


def _split_readings(fault: str, readings: Iterable[Reading], changes: Sequence[ClockChange]) -> list[list[Reading]]:
    """Splits them at each restart, and where only other faults have changed the rate, at a time that is less exact."""
    series: list[list[Reading]] = []
    for reading in readings:
        if series and series[-1][-1].start == reading.start:
            between = changes[series[-1][-1].change_count : reading.change_count]
            if any(change.fault == fault for change in between) or not any(change.ppm for change in between):
                series[-1].append(reading)
                continue
        series.append([reading])
    return series


def _measure_movement(fault: str, readings: Iterable[Reading], changes: Sequence[ClockChange]) -> Movement:
    """Adds up the movements between the first and the last reading of each series."""
    read_ms = expected_ms = own_ms = tolerance_ms = 0.0
    for first, *later in _split_readings(fault, readings, changes):
        if not later:
            continue
        last = later[-1]
        elapsed_ms = (last.rig_ns - first.rig_ns) / 1e6
        read_ms += last.board_ms - first.board_ms - elapsed_ms
        tolerance_ms += ROUNDING_MS
        for index, change in enumerate(changes[: last.change_count]):
            if index < first.change_count:
                moved_ms = change.ppm * elapsed_ms / 1e6
            else:  # a board takes up a new rate when it next reads its clock, which a reading's length allows for
                moved_ms = change.ms + change.ppm * (last.until_ns - change.until_ns) / 1e12
                doubt_ns = change.until_ns - change.from_ns + 2 * (last.until_ns - last.from_ns)
                tolerance_ms += abs(change.ppm) * doubt_ns / 1e12
            expected_ms += moved_ms
            own_ms += moved_ms if change.fault == fault else 0.0
    return Movement(read_ms, expected_ms, own_ms, tolerance_ms)


def _record_clock_proof(active: ActiveFault, movements: dict[str, Movement], idle: dict[str, str]) -> None:
    agreeing = {
        board: moved
        for board, moved in movements.items()
        if abs(moved.read_ms - moved.expected_ms) <= moved.tolerance_ms
    }
    proven = [board for board, moved in agreeing.items() if abs(moved.own_ms) > 2 * moved.tolerance_ms]
    evidence = {
        "expected_ms": round(movements[active.boards[0]].expected_ms, 1),
        "moved_ms": {
            board: round(moved.read_ms, 1) if moved.tolerance_ms else None for board, moved in movements.items()
        },
        "within_ms": round(max(moved.tolerance_ms for moved in movements.values()), 1),
    }
    not_running = {board: f"{board} was not running" for board, moved in movements.items() if not moved.own_ms}
    active.record_board_proofs(
        proven, evidence, {board: why for board, why in (not_running | idle).items() if board in agreeing}
    )
