"""Measures what a message costs in the simulator, and what a whole study of a flood costs, beside a bare SimPy model.

The example `broadcast` floods a random graph. The model sends the same messages over the same links, but has no codec,
ticks, telemetry or checks. Each figure is from a process of its own, for its peak memory. Times are CPU times.
"""

from __future__ import annotations

import gc
import json
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import redirect_stdout
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from random import Random
from statistics import mean
from typing import Any

from ... import load_rig, plan, simulate
from ...config.campaign.file import parse_campaign
from ...config.campaign.planner import Plan
from ...errors import RigError
from ...util.peak_memory import read_peak_memory_kib
from ...util.toml_reader import TomlTable
from ...util.toml_writer import format_table
from .measurements import Measurement
from .workbench import Workbench

PROTOCOL = Path(__file__).parents[2] / "subjects/bundled/examples/broadcast/broadcast.py"
UPDATE_COUNT, UPDATES_PER_S, DEGREE, DELAY_MS = 40, 40, 8, 100
SCRIPT = f"import json, sys, {__name__} as this; print(json.dumps(getattr(this, sys.argv[1])(int(sys.argv[2]))))"
SIMPY_ADVICE = "to compare, `pip install simpy`"


def measure(workbench: Workbench) -> list[Measurement]:
    workbench.progress("floods among 100 and 1,000 boards", 0, 1)
    small, large = _call_in_new_process("time_flood", 100), _call_in_new_process("time_flood", 1000)
    study = _call_in_new_process("time_study", 1000)
    model_s = _call_in_new_process("time_model", 1000) if small["simpy_us"] else None
    note = f"{small['messages']:,} messages; includes boots, ticks, telemetry and checks"
    return [
        Measurement.from_values(
            "a flooded message, 100 boards", small["us"], "µs", 5.0, ("a SimPy model", small["simpy_us"]),
            note=note if small["simpy_us"] else SIMPY_ADVICE,
        ),
        Measurement.from_values("a flooded message, 1,000 boards", large["us"], "µs", 1.5, ("100 boards", small["us"])),
        Measurement.from_values(
            "a whole sweep of that flood, 1,000 boards", study["cpu_s"], "s", 3.0, ("the SimPy model", model_s),
            note="one seed, from the start of Python to the report" if model_s else SIMPY_ADVICE,
        ),
        Measurement.from_values("peak memory of that sweep", study["mib"], "MiB", 500, strict=True),
    ]  # fmt: skip


def _call_in_new_process(function: str, board_count: int) -> Any:
    command = [sys.executable, "-c", SCRIPT, function, str(board_count)]
    process = subprocess.run(command, capture_output=True, encoding="utf-8", check=False)
    if process.returncode:
        raise RigError(f"the flood among {board_count} boards failed: {process.stderr.strip()[-300:]}")
    return json.loads(process.stdout)


def _list_starts(board_count: int) -> list[tuple[float, str]]:
    """When each update begins, and at which board."""
    return [(number / UPDATES_PER_S, f"b{number * 37 % board_count + 1}") for number in range(UPDATE_COUNT)]


def _format_campaign(board_count: int) -> str:
    campaign = {"name": "flood", "duration_s": 1, "boards": board_count, "protocols": [str(PROTOCOL)]}
    operations = (
        format_table("[[operation]]", {"at_s": at_s, "operation": "shout", "key": "k", "boards": [board]})
        for at_s, board in _list_starts(board_count)
    )
    network = format_table("[network]", {"topology": "random", "degree": DEGREE, "delay_ms": DELAY_MS})
    return "\n".join([format_table("[campaign]", campaign), network, *operations])


def _plan_flood(board_count: int) -> Plan:
    document = TomlTable(tomllib.loads(_format_campaign(board_count)), "flood.toml")
    return plan(parse_campaign(document), load_rig("sim"), 1)


def time_study(board_count: int) -> dict[str, float]:
    """The CPU time and the memory of this whole process, in which `brownout sweep` runs one seed."""
    from .. import main

    with tempfile.TemporaryDirectory(prefix="brownout-bench-") as folder, redirect_stdout(sys.stderr):
        campaign = Path(folder, "flood.toml")
        campaign.write_text(_format_campaign(board_count), encoding="utf-8")
        if main(["sweep", str(campaign), "--rig", "sim", "--seeds", "1", "--jobs", "1", "--out", f"{folder}/study"]):
            raise RigError("the study is not valid")
    return {"cpu_s": time.process_time(), "mib": (read_peak_memory_kib() or 0) / 1024}


def time_model(board_count: int) -> float:
    """The CPU time of the SimPy model alone, without the start of Python."""
    simpy, network = import_module("simpy"), _plan_flood(board_count).network
    assert network is not None
    gc.freeze()  # so that the model does not pay for collections of Brownout's own objects
    started_s = time.process_time()
    _flood_in_simpy(simpy, network.neighbours, _list_starts(board_count))
    return time.process_time() - started_s


def time_flood(board_count: int) -> dict[str, Any]:
    """Small floods are repeated, and the mean counts: the fastest would flatter them beside a single large one."""
    starts, run_plan = _list_starts(board_count), _plan_flood(board_count)
    rig, is_small = load_rig("sim"), board_count <= 100
    assert run_plan.network is not None
    times_us, simpy_times_us = [], []
    for _ in range(3 if is_small else 1):
        started_s = time.process_time()
        message_count = simulate(run_plan, rig, traced=False).history.manifest["network"]["delayed"]
        times_us.append((time.process_time() - started_s) * 1e6 / message_count)
        if is_small and find_spec("simpy"):
            simpy, started_s = import_module("simpy"), time.process_time()
            if (model_count := _flood_in_simpy(simpy, run_plan.network.neighbours, starts)) != message_count:
                raise RigError(f"the model sent {model_count} messages, and the boards {message_count}")
            simpy_times_us.append((time.process_time() - started_s) * 1e6 / message_count)
    simpy_us = mean(simpy_times_us) if simpy_times_us else None
    return {"messages": message_count, "us": mean(times_us), "simpy_us": simpy_us}


def _flood_in_simpy(simpy: Any, neighbours: Mapping[str, Sequence[str]], starts: Sequence[tuple[float, str]]) -> int:
    """A process and an inbox for each board, and a process for each message. Returns the number of messages."""
    environment, random, message_count = simpy.Environment(), Random(1), 0
    inboxes = {board: simpy.Store(environment) for board in neighbours}

    def carry(source: str, target: str, item: int, delay_s: float) -> Iterator[Any]:
        yield environment.timeout(delay_s)
        inboxes[target].put((source, item))

    def forward(board: str) -> Any:
        nonlocal message_count
        items = set()
        while True:
            source, item = yield inboxes[board].get()
            if item not in items:
                items.add(item)
                for target in neighbours[board]:
                    if target != source:
                        message_count += 1
                        environment.process(carry(board, target, item, (DELAY_MS + random.expovariate(1)) / 1000))

    for board in neighbours:
        environment.process(forward(board))
    for item, (at_s, board) in enumerate(starts):
        environment.process(carry("", board, item, at_s))
    environment.run()
    return message_count
