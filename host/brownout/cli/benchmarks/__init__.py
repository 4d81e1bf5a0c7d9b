"""`brownout benchmark`: measures the project's performance figures in one run, and shows each beside its target.

A figure that misses its target stays in the table. This must not become a test, because times depend on the machine.
"""

from __future__ import annotations

import traceback
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from rich.console import Console
from rich.text import Text

from ...errors import RigError, UsageError
from ..printing import print_json
from . import (
    catching_up,
    checking,
    chip,
    clocks,
    decision,
    etcd,
    finding,
    first_run,
    flashing,
    fleet,
    flooding,
    gateway,
    growth,
    heap,
    ingest,
    journal,
    minority,
    nights,
    observing,
    own_firmware,
    power_cuts,
    reporting,
    reproducing,
    simulator,
    sweep,
)
from .measurements import Measurement, measurements_to_json, print_table
from .workbench import Workbench, describe_machine

BenchmarkTable = Mapping[str, Callable[[Workbench], list[Measurement]]]
BENCHMARKS: BenchmarkTable = {
    "heap": heap.measure,  # first: it shares its boards with "decision", and needs them before any load
    "decision": decision.measure,
    "journal": journal.measure,
    "flash": flashing.measure,
    "fleet": fleet.measure,
    "gateway": gateway.measure,
    "ingest": ingest.measure,
    "checkers": checking.measure,
    "report": reporting.measure,
    "long-runs": growth.measure,
    "nights": nights.measure,
    "clocks": clocks.measure,
    "sim": simulator.measure,
    "own-firmware": own_firmware.measure,
    "search": finding.measure,
    "first-run": first_run.measure,
    "applications": first_run.measure_applications,
    "reproduce": reproducing.measure,
    "flood": flooding.measure,
    "observe": observing.measure,
    "sweep": sweep.measure,
    "minority": minority.measure,
    "catch-up": catching_up.measure,
    "etcd": etcd.measure,
    "chip": chip.measure,
    "power-cuts": power_cuts.measure,
}

FILE_OUTPUT_WIDTH = 170
EXIT_RIG_FAILURE, EXIT_INTERNAL_ERROR = 4, 70


def main(
    names: Sequence[str],
    as_json: bool,
    console: Console | None = None,
    status_console: Console | None = None,
    benchmarks: BenchmarkTable = BENCHMARKS,
    histories: Path | None = None,
    image: Path | None = None,
    baseline_checkout: Path | None = None,
) -> int:
    """Measures the named parts, or all, and prints each part's rows as it finishes, or one document with `as_json`.

    A part that fails loses only its own rows, and makes the returned exit code 4 or 70.
    """
    names = list(dict.fromkeys(names))
    unknown_names = [name for name in names if name not in benchmarks]
    if unknown_names:
        raise UsageError(f"benchmark: unknown measurement {unknown_names[0]!r}; allowed: {', '.join(benchmarks)}")
    console, status_console = console or Console(), status_console or Console(stderr=True)
    if not console.is_terminal:
        console.width = FILE_OUTPUT_WIDTH  # do not wrap a table that goes to a file

    def print_progress(what: str, done: int, total: int) -> None:
        if done == 0 and not as_json:
            status_console.print(Text(f"{what} ...", "dim"))

    measurements: list[Measurement] = []
    error_by_benchmark: dict[str, str] = {}
    machine_description, failure_code = describe_machine(), EXIT_RIG_FAILURE
    try:
        with Workbench(print_progress, histories, image, baseline_checkout) as workbench:
            for name in names or benchmarks:
                try:
                    new_measurements = benchmarks[name](workbench)
                except Exception as error:  # any error: keep the other parts, which may have taken half an hour
                    error_by_benchmark[name] = f"{type(error).__name__}: {error}"
                    status_console.print(Text(f"{name} failed: {error_by_benchmark[name]}", "red"))
                    if not isinstance(error, RigError):
                        failure_code = EXIT_INTERNAL_ERROR
                        status_console.print(Text(traceback.format_exc()))
                    workbench.close_testbeds()
                    continue
                if not as_json:
                    print_table(new_measurements, "" if measurements else machine_description, console)
                measurements += new_measurements
    finally:  # print the results so far after an interrupt too
        if as_json and (measurements or error_by_benchmark):
            failures = {"failed": error_by_benchmark} if error_by_benchmark else {}
            print_json(measurements_to_json(measurements, machine_description) | failures)
    return failure_code if error_by_benchmark else 0
