"""Measures what it costs to learn from a long run: to shrink a late violation, and to replay a board at its end.

Each command is a process of its own, as a user would start it, on runs that are really simulated.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any, NamedTuple

from ...execution.recording.firmware import PACKAGE, source_files
from ...util import resources
from .measurements import Measurement
from .workbench import Workbench

MAX_CPU_RATIO, MAX_FAULTS, MAX_REPLAY_MIB = 2, 3, 500
TIMEOUT_S = 7200.0
NIGHT_S = 8 * 3600
# The bugs make a board that catches up adopt a wrong value: one if it is far behind, the other once the log is long.
BUGGY_FILE, SOUND_TEXT = "core/catchup.py", "self.vote.decide(values[index][0]"
LATE_BUG = "self.vote.decide(values[0 if next_height - first_height > 24 else index][0]"
LONG_HISTORY_BUG = "self.vote.decide(values[0 if first_height > 200 else index][0]"
CAMPAIGN = """
[campaign]
name = "late-violation"
duration_s = 3900
voters = 5

[workload]
operations_per_s = 0.8
rumours_per_s = 0.5

[nemesis]
kinds = ["cut", "split", "isolate", "loss"]
every_s = [13.0, 18.0]
for_s = [2.0, 12.0]

[[fault]]
kind = "cut"
select = ["b4"]
at_s = 3660
for_s = 90
"""
REPLAY_SCRIPT = """
import sys
from brownout.cli import main
from brownout.util.peak_memory import read_peak_memory_kib
exit_code = main(sys.argv[1:])
print(read_peak_memory_kib(), file=sys.stderr)
sys.exit(exit_code)
"""


class CommandResult(NamedTuple):
    document: dict[str, Any]
    cpu_s: float  # with the processes that it started
    errors: str


def measure(workbench: Workbench) -> list[Measurement]:
    workbench.progress("a violation after an hour", 0, 1)
    run, shrunk = run_and_shrink(workbench.folder / "late", LATE_BUG, "1h")  # a limit would flatter a busy machine
    note = f"violated at {run.document['first']['at_s']:.0f} s; {shrunk.document['tries']} simulations"
    measurements = [
        Measurement.from_values("CPU of shrink", shrunk.cpu_s, "s", MAX_CPU_RATIO, ("the run", run.cpu_s), note=note),
        Measurement.from_values("faults after shrinking", shrunk.document["after"]["faults"], "", MAX_FAULTS),
    ]
    workbench.progress("a bug that needs a long history", 0, 1)
    _, shrunk = run_and_shrink(workbench.folder / "history", LONG_HISTORY_BUG, "5m", "--for", "10m")
    name, note = "the same if it needs 200 heights", f"{shrunk.document['after']['operations']} operations are left"
    measurements.append(Measurement.from_values(name, shrunk.document["after"]["faults"], "", MAX_FAULTS, note=note))
    workbench.progress("a replay at the end of eight hours", 0, 1)
    replay_mib = measure_replay_mib(workbench.folder / "night", NIGHT_S)
    name = "memory of replaying one board of 8 h"
    return [*measurements, Measurement.from_values(name, replay_mib, "MiB", MAX_REPLAY_MIB, strict=True)]


def write_buggy_firmware(folder: Path, bug: str) -> None:
    for name, content in source_files(resources.firmware_package_directory()).items():
        if name == BUGGY_FILE:
            assert content.count(SOUND_TEXT.encode()) == 1, f"{BUGGY_FILE} has changed"
            content = content.replace(SOUND_TEXT.encode(), bug.encode())
        (folder / PACKAGE / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / PACKAGE / name).write_bytes(content)


def run_and_shrink(folder: Path, bug: str, time_limit: str, *options: str) -> tuple[CommandResult, CommandResult]:
    write_buggy_firmware(folder / "bug", bug)
    (folder / "c.toml").write_text(CAMPAIGN, encoding="utf-8")
    run = _run_command(folder, 1, "run", "c.toml", "--rig", "sim", "--seed", "3", "--firmware", "bug", *options)
    return run, _run_command(folder, 1, "shrink", "--time-limit", time_limit)


def measure_replay_mib(folder: Path, duration_s: int) -> float:
    folder.mkdir()
    _run_command(folder, 0, "run", "soak", "--rig", "sim", "--seed", "7", "--for", f"{duration_s}s")
    replayed = _run_command(folder, 0, "replay", "--board", "b1", "--until", f"{duration_s}s", script=REPLAY_SCRIPT)
    return int(replayed.errors.split()[-1]) / 1024


def _run_command(folder: Path, exit_code: int, *arguments: str, script: str = "") -> CommandResult:
    argv = [sys.executable, *(("-c", script) if script else ("-m", "brownout")), *arguments, "--json"]
    started_s = sum(os.times()[2:4])
    process = subprocess.run(argv, cwd=folder, capture_output=True, encoding="utf-8", timeout=TIMEOUT_S, check=False)
    assert process.returncode == exit_code, f"{arguments[0]} exited with {process.returncode}: {process.stderr[-500:]}"
    return CommandResult(json.loads(process.stdout), sum(os.times()[2:4]) - started_s, process.stderr)
