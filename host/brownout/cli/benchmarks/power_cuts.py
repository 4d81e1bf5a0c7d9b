"""Measures the power-cut search of a Linux command: the cost of a state, how it scales, and its memory.

The program is a small one in C, whose own start is so short that it hides none of the search's cost.
"""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import fmean

from ...errors import RigError
from ...power_cuts.command_runner import search_command
from ...power_cuts.dialogue import Dialogue
from ...power_cuts.engine import SearchOptions
from ...power_cuts.flash_file import FlashFileTarget
from ...power_cuts.folder import FolderTarget
from ...power_cuts.target import Target
from ...util.operating_system import count_usable_cores
from .measurements import Measurement
from .workbench import Workbench, run_script_in_subprocess

SHORT_SAVE_COUNT, LONG_SAVE_COUNT = 25, 250
FLASH_BYTES = 64 * 1024
BARE_START_COUNT = 300
PAIR_COUNT = 5  # of searches on one core and on two; a shared machine's speed varies by a fifth from one to the next
PAIRS_TIMEOUT_S = 60.0  # no pair begins after that; each is 6,500 starts, which take minutes on a busy machine
MAX_START_FACTOR, MAX_EXTRA_MS = 1.3, 2.0
MAX_MEMORY_MB = 300.0
UNTOUCHED_FILE_COUNT, UNTOUCHED_FILE_BYTES = 10, 10_000_000
# A counter in a log of checked records. Only its first start saves the full number of times.
PROGRAM_SOURCE = r"""
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
int main(int argc, char **argv) {
    static unsigned log[1024][2];
    int flash = open(argv[1], O_RDWR), next = 0;
    unsigned count = 0;
    if (pread(flash, log, sizeof log, 0) < 0) return 1;
    for (int slot = 0; slot < 1024; slot++) {
        if (~(log[slot][0] & log[slot][1])) next = slot + 1;
        if (log[slot][0] == ~log[slot][1]) count = log[slot][0];
    }
    setvbuf(stdout, NULL, _IOLBF, 0);
    printf("found count %u\n", count);
    for (int left = next ? 1 : atoi(argv[2]); left; left--) {
        unsigned record[2] = {count + 1, ~(count + 1)};
        if (pwrite(flash, record, sizeof record, 8 * next++) < 0) return 1;
        printf("promised count %u\n", ++count);
    }
    return 0;
}
"""
# A counter in a folder, in a file that is replaced with care.
FOLDER_SCRIPT = """
cd "$0"; n=0
if [ -e count ]; then read -r n < count; echo found count $n; fi
for _ in $(seq 40); do n=$((n + 1)); echo $n > new; sync new; mv new count; sync .; echo promised count $n; done
"""
MEMORY_SCRIPT = """
import json, os, shlex, sys
from pathlib import Path
from brownout.power_cuts.command_runner import Dialogue, SearchOptions, search_command
from brownout.power_cuts.flash_file import FlashFileTarget
from brownout.util.peak_memory import read_peak_memory_kib
image = Path(sys.argv[1] + ".bin")
image.write_bytes(b"\\xff" * 8192 + os.urandom((16 << 20) - 8192))
target = FlashFileTarget(shlex.quote(sys.argv[1]) + " {flash} 10", image=image)
result = search_command(target, Dialogue(), SearchOptions(jobs=2))
print(json.dumps({"kib": read_peak_memory_kib(), "states": result.states_tried}))
"""


def measure(workbench: Workbench) -> list[Measurement]:
    if shutil.which("cc") is None:
        return [Measurement("a power-cut state", None, "ms", 1.0, 0, note="needs a C compiler, cc")]
    program = workbench.folder / "flash_log"
    subprocess.run(["cc", "-O2", "-x", "c", "-o", program, "-"], input=PROGRAM_SOURCE.encode(), check=True)
    workbench.progress("power-cut states on one core", 0, 1)
    bare_ms = _measure_bare_start_ms(program)
    short_ms, _ = _measure_state_ms(program, SHORT_SAVE_COUNT, job_count=1)
    long_ms, state_count = _measure_state_ms(program, LONG_SAVE_COUNT, job_count=1)
    bare_ms = fmean((bare_ms, _measure_bare_start_ms(program)))
    pairs_ms = _measure_pairs_ms(workbench, program) if count_usable_cores() > 1 else []
    workbench.progress("power cuts of a large flash and a large folder", 0, 1)
    one_core_ms, two_cores_ms = pairs_ms[(len(pairs_ms) - 1) // 2] if pairs_ms else (long_ms, None)
    ratios_text = ", ".join(f"{one_ms / two_ms:.2f}" for one_ms, two_ms in pairs_ms)
    memory = run_script_in_subprocess(MEMORY_SCRIPT, program, 600)
    return [
        Measurement.from_values(
            "a power-cut state of a flash file, on one core", long_ms, "ms", 1.0,
            (f"{MAX_START_FACTOR:g} bare starts + {MAX_EXTRA_MS:g} ms", MAX_START_FACTOR * bare_ms + MAX_EXTRA_MS),
            samples=state_count, note=f"a bare start takes {bare_ms:.2f} ms; the recording is included",
        ),
        Measurement.from_values(
            "power-cut states a second, on two cores", two_cores_ms and 1000 / two_cores_ms, "/s", 1.7,
            ("on one", 1000 / one_core_ms), samples=state_count, at_least=True,
            note=f"the median of {ratios_text}" if pairs_ms else "one core",
        ),
        Measurement.from_values(
            f"a power-cut state of a recording of {LONG_SAVE_COUNT} writes", long_ms, "ms", 1.2,
            (f"of {SHORT_SAVE_COUNT} writes", short_ms), samples=state_count,
        ),
        Measurement.from_values(
            "memory for the power cuts of a full 16 MB flash", memory["kib"] * 1024 / 1e6, "MB", MAX_MEMORY_MB,
            samples=memory["states"], strict=True,
        ),
        _measure_untouched_data(workbench.folder / "untouched"),
    ]  # fmt: skip


def _measure_untouched_data(folder: Path) -> Measurement:
    folder.mkdir()
    for number in range(UNTOUCHED_FILE_COUNT):
        (folder / f"video{number}").write_bytes(os.urandom(UNTOUCHED_FILE_BYTES))
    command = shlex.join(["sh", "-c", FOLDER_SCRIPT, "{folder}"])
    empty_ms, _ = _measure_search_ms(FolderTarget(command), job_count=1)
    full_ms, state_count = _measure_search_ms(FolderTarget(command, start_with=folder), job_count=1)
    return Measurement.from_values(
        "a power-cut state of a folder with 100 MB of untouched files", full_ms, "ms", 1.5, ("without them", empty_ms),
        samples=state_count,
    )  # fmt: skip


@contextmanager
def _restricted_to_cores(count: int) -> Iterator[None]:
    """One job would otherwise use two cores: one for the search and one for the program."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, sorted(cores)[:count])
    try:
        yield
    finally:
        os.sched_setaffinity(0, cores)


@_restricted_to_cores(1)
def _measure_bare_start_ms(program: Path) -> float:
    """Returns the mean time to run the program, as after a cut, and to read its output."""
    flash = program.with_name("bare.bin")
    flash.write_bytes(bytes(8) + b"\xff" * (FLASH_BYTES - 8))
    started_s = time.perf_counter()
    for _ in range(BARE_START_COUNT):
        subprocess.run([program, flash, "1"], stdout=subprocess.PIPE, check=True)
    return (time.perf_counter() - started_s) / BARE_START_COUNT * 1000


def _measure_pairs_ms(workbench: Workbench, program: Path) -> list[tuple[float, float]]:
    """Searches on one core and on two, in turn. Returns each pair's times for a state, sorted by their ratio."""
    pairs_ms: list[tuple[float, float]] = []
    deadline_s = time.monotonic() + PAIRS_TIMEOUT_S
    while len(pairs_ms) < PAIR_COUNT and time.monotonic() < deadline_s:
        workbench.progress("power-cut states on one core and on two", len(pairs_ms), PAIR_COUNT)
        one_ms, two_ms = (_measure_state_ms(program, LONG_SAVE_COUNT, job_count)[0] for job_count in (1, 2))
        pairs_ms.append((one_ms, two_ms))
    return sorted(pairs_ms, key=lambda pair: pair[0] / pair[1])


def _measure_state_ms(program: Path, save_count: int, job_count: int) -> tuple[float, int]:
    target = FlashFileTarget(f"{shlex.quote(str(program))} {{flash}} {save_count}", size_bytes=FLASH_BYTES)
    return _measure_search_ms(target, job_count)


def _measure_search_ms(target: Target, job_count: int) -> tuple[float, int]:
    """Returns the time of a whole search for each state that was started, and their number."""
    with _restricted_to_cores(job_count):
        result = search_command(target, Dialogue(), SearchOptions(jobs=job_count, may_fork=True))
    if result.verdict != "valid":
        raise RigError(f"the search of a sound program is {result.verdict}: {[*result.broken, *result.unsure][0]}")
    return result.seconds / result.cuts * 1000, result.cuts
