"""brownout calibrate: fits the simulator's timing to a run on boards."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

import click

from ..util.atomic_write import write_text
from ..util.outputs import require_output, write_output
from ..util.plurals import format_count
from .common import PATH, json_option, plain_option, rig_option, run_argument
from .firmware import firmware_option, prepare_to_execute
from .printing import format_shell_command, print_result, rich_console
from .progress import LiveProgress

if TYPE_CHECKING:
    from ..labs.simulated import SimSpec
    from ..search.calibrate import CalibrationResult


@click.command()
@run_argument
@rig_option("sim")
@click.option(
    "--out", "file", type=PATH, default=Path("calibrated.toml"), show_default=True, help="The rig file to write."
)
@firmware_option("Simulate this firmware instead of the built-in one")
@plain_option
@json_option
def calibrate(run: Path, rig_name: str, file: Path, as_json: bool, firmware: Path | None = None) -> int:
    """Calibrate the simulator's timing to a RUN.

    RUN must come from virtual, emulated or real boards. The command simulates the same campaign and seed with different
    network latencies and processing times, and writes those that fit best to a rig file. Those of a bench are also
    kept beside its own rig file, for `brownout shrink --rig`.

    For durations such as that of a client's operation, it prints how far the simulated distribution is from the
    measured one, before and after the fit. The number is the Kolmogorov-Smirnov distance: 0 means identical, 1 means no
    overlap.
    """
    prepare_to_execute(run, firmware)
    from ..config.rig.file import load_rig
    from ..execution.recording.rerun_command import find_campaign_argument
    from ..search.calibrate import calibrate as fit_timing
    from ..search.calibrate import calibrated_rig_text, format_saved_delays, read_reference_run

    rig = load_rig(rig_name)
    history, plan = read_reference_run(run)
    require_output(file)
    with LiveProgress() as progress:
        calibration = fit_timing(history, plan, rig, progress, run)
    comment = f"[sim] fitted by `brownout calibrate` to seed {plan.seed} of {plan.campaign} on rig {plan.rig}"
    write_output(file, calibrated_rig_text(rig, calibration.after, comment))
    rig_file = history.manifest.get("rig_file", "")
    if plan.rung == "bench" and Path(rig_file).is_file():
        with suppress(OSError):  # the rig's folder may belong to somebody else
            write_text(*format_saved_delays(rig_file, calibration.after))
    print_result(
        as_json,
        {**asdict(calibration), "file": str(file)},
        lambda: _print_calibration(calibration, file, find_campaign_argument(run) or plan.campaign),
    )
    return 0


def _print_calibration(calibration: CalibrationResult, file: Path, campaign: str) -> None:
    console = rich_console()
    console.print(f"{'':36}{'run':>16}{'simulated before':>26}{'after':>26}")
    console.print(f"{'':36}{'n':>6}{'median':>10}" + f"{'n':>8}{'median':>10}{'KS':>8}" * 2)
    for comparison in calibration.comparisons:
        line = f"{comparison.name:36}{comparison.samples:6}{_format_ms_column(comparison.median_ms)}"
        line += f"{comparison.samples_before:8}{_format_ms_column(comparison.median_before_ms)}"
        line += f"{comparison.distance_before:8.2f}"
        line += f"{comparison.samples_after:8}{_format_ms_column(comparison.median_after_ms)}"
        line += f"{comparison.distance_after:8.2f}"
        console.print(line + ("" if comparison.fitted_to else "  too few samples to fit"))
    console.print(f"before    {_format_sim_timing(calibration.before)}")
    console.print(f"after     {_format_sim_timing(calibration.after)}")
    if calibration.left_out:
        names = " and ".join(calibration.left_out)
        console.print(f"left out  {names}, which no power fault of this run has measured")
    console.print(f"written   {file}, after {format_count(calibration.tries, 'simulation')}")
    console.print(f"use it    {format_shell_command('run', campaign, '--rig', file)}")


def _format_ms_column(time_ms: float | None) -> str:
    return f"{'–':>10}" if time_ms is None else f"{time_ms:7.1f} ms"


def _format_sim_timing(spec: SimSpec) -> str:
    low_ms, high_ms = spec.latency_ms
    return (
        f"latency per hop {spec.latency} [{low_ms:g}, {high_ms:g}] ms, CPU time per message {spec.work_ms:g} ms,"
        f" boot {spec.boot_ms:g} ms, join {spec.connect_ms:g} ms"
    )
