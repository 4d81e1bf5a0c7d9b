"""brownout benchmark: measures the project's own performance figures on this computer."""

from __future__ import annotations

from pathlib import Path

import click

from .common import FILE, FOLDER, json_option
from .firmware import firmware_option, import_firmware
from .printing import rich_console


@click.command()
@click.argument("names", nargs=-1)
@click.option(
    "--histories",
    type=FOLDER,
    metavar="FOLDER",
    help="For the benchmark `checkers`: also time the check of the sample histories in this folder, `test_data/kv` in "
    "the source of the checker Porcupine.",
)
@click.option(
    "--image", type=FILE, help="For the benchmark `chip`: the MicroPython UF2 image for the Raspberry Pi Pico."
)
@click.option(
    "--beside",
    type=FOLDER,
    metavar="FOLDER",
    help="For the benchmark `sim`: a checkout of another commit to compare with. The two take turns on the same seeds.",
)
@firmware_option("Measure this firmware instead of the built-in one")
@json_option
def benchmark(
    names: tuple[str, ...],
    as_json: bool,
    histories: Path | None = None,
    image: Path | None = None,
    beside: Path | None = None,
    firmware: Path | None = None,
) -> int:
    """Run the benchmarks on this machine.

    Measures Brownout's own speed and memory use, and prints the results next to their targets. NAMES selects
    benchmarks, such as `sim` for the simulator; by default all run, though `chip` needs --image. docs/performance.md
    describes them.

    If a benchmark cannot be completed, the others still run. The exit code is then 4 for a rig failure, or 70 for any
    other error. A missed target does not change the exit code.
    """
    import_firmware(firmware)
    from .benchmarks import main

    return main(
        list(names),
        as_json,
        rich_console(),
        rich_console(err=True),
        histories=histories,
        image=image,
        baseline_checkout=beside,
    )
