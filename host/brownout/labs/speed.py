"""Measures the speed of boards with a benchmark that resembles message handling: numbers, bytes, hashes, garbage.

A Pico runs every bundled campaign at full speed, so its time is the unit. All boards run the benchmark at once, from
their prompts, and stay there. Must not know how the result is used: config/campaign/fit.py does.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from math import ceil

from ..config.rig.file import Rig
from ..errors import RigError
from ..hardware.flashing.console import execute_program
from .open_rig import OpenRig

# Prints the best of three runs in microseconds, and the clock in MHz if the chip has one that can be set.
BENCHMARK_SCRIPT = """
import machine, time
from hashlib import sha256
def work():
    rows = []
    for number in range(150):
        row = bytearray()
        for value in (number, len(rows), 300, number * number):
            row.append(value & 255)
            row.append(value >> 8 & 255)
        rows.append(bytes(row))
    return sha256(b"".join(rows)).digest()
best = 1 << 29
for _ in range(3):
    began = time.ticks_us()
    work()
    best = min(best, time.ticks_diff(time.ticks_us(), began))
print(best, machine.freq() // 1000000 if hasattr(machine, "freq") else 0)
"""
PICO_BENCHMARK_US = 18_800  # measured on an emulated Pico with MicroPython 1.25, at 125 MHz
FACTOR_STEP = 0.5  # factors are rounded up to this step, so that the same boards get the same plan
TOLERATED_FACTOR = 1.25  # campaigns run unchanged on boards that take up to this multiple of a Pico's time


def slowdown_factor(duration_us: float) -> float:
    """The factor by which to slow down a campaign for a board that takes `duration_us` for the benchmark."""
    return (
        1.0
        if duration_us <= TOLERATED_FACTOR * PICO_BENCHMARK_US
        else ceil(duration_us / PICO_BENCHMARK_US / FACTOR_STEP) * FACTOR_STEP
    )


def rig_with_slowest_pace(rig: Rig, benchmark_us: Mapping[str, float]) -> Rig:
    """Returns the rig with the pace of the slowest of these boards. benchmark_us: each board's time."""
    slowest_board = max(benchmark_us, key=lambda board: benchmark_us[board])
    reason = (
        f"{slowest_board} takes {benchmark_us[slowest_board] / 1000:.0f} ms for what"
        f" a Pico does in {PICO_BENCHMARK_US / 1000:.0f}"
    )
    return replace(rig, measured=(reason, slowdown_factor(benchmark_us[slowest_board])))


def measure_rig_pace(rig: Rig, boards: Sequence[str]) -> Rig:
    """Measures boards that this machine can reach before a run, and returns the rig with their pace."""
    with OpenRig(rig, holder="measuring how fast boards are") as open_rig:
        if rig.safety is not None and rig.place.is_persistent:  # boards may have been left switched off
            open_rig.power.on(boards)
            open_rig.wait_for_powered_ports(boards)
        return rig_with_slowest_pace(
            rig, benchmark_boards(rig, boards, lambda board: open_rig.endpoints[board].serial_port)
        )


def benchmark_boards(
    rig: Rig, boards: Sequence[str], port_for_board: Callable[[str], str], *, restart: bool = False
) -> dict[str, float]:
    """Maps each board to its benchmark time in microseconds, scaled to its clock in the rig file; 0 if it fails.

    restart: restarts the program that the boards ran before. Otherwise flashing follows, which has other ways to get a
        prompt, or reports what is wrong with the board.
    """

    def run_benchmark(board: str) -> float:
        try:
            output, _error_output = execute_program(board, port_for_board(board), BENCHMARK_SCRIPT, restart=restart)
            duration_us, actual_mhz = map(int, output.split())
        except (RigError, ValueError):
            return 0.0
        return duration_us * actual_mhz / (rig.board(board).clock_mhz or actual_mhz) if actual_mhz else duration_us

    with ThreadPoolExecutor(max(1, len(boards))) as pool:
        return dict(zip(boards, pool.map(run_benchmark, boards), strict=True))
