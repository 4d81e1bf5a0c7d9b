"""Measures emulated Picos: CPU time per decision, the speed of five chips against real time, and power cuts per minute.

The cost of a decision is the CPU time under a campaign's load minus the CPU time when idle. It therefore includes
everything that the load causes: commands and answers, rumours, telemetry and resent messages. This needs a MicroPython
image (--image), which Brownout does not ship.
"""

from __future__ import annotations

import time
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import fmean
from typing import cast

from ... import load_campaign, load_rig, plan
from ...config.campaign.fit import fit_campaign_to_rig
from ...config.campaign.workload import WorkloadPlan
from ...config.rig.boards import load_board_model
from ...execution.clients import Workload
from ...execution.session import RunSession, cluster_id_for_seed
from ...hardware.flashing.board_image import BLOCK_BYTES, build_journal_image
from ...hardware.flashing.build import build_firmware
from ...labs.emulated.board import ChipBoard
from ...labs.emulated.image import DOWNLOAD_URL, ChipImage, read_image
from ...labs.emulated.testbed import ChipTestbed
from ...labs.simulated.runs import InMemoryRunRecorder
from ...power_cuts.pico.cuts import search_power_cuts
from ...power_cuts.pico.program import build_micropython_program
from .measurements import Measurement
from .workbench import Workbench

SETTLE_S = 1.0  # after booting, and after the load starts
IDLE_S = 2.0
LOADED_S = 4.0
CAMPAIGN_DURATION_S = 10.0
MAX_DECISION_MS = 25.0
JOURNAL_BLOCK_COUNT = 8
JOURNAL_PROGRAM = f"""
import rp2
from brownout_node.ports.rp2 import FlashRegion
from brownout_node.storage.files import region
from brownout_node.storage.journal import Journal
journal = Journal(region(FlashRegion(0, rp2.Flash().ioctl(4, 0) * 4096), {JOURNAL_BLOCK_COUNT}))
journal.open()
n = int(journal.get(7) or b"0")
if n:
    print("found number", n)
for n in range(n + 1, n + 61):
    journal.append([(7, b"%d" % n), (8, bytes(24))])
    print("promised number", n)
"""


def measure(workbench: Workbench) -> list[Measurement]:
    if workbench.image is None:
        return [
            Measurement(
                "an emulated chip", None, "s/s", 2.0, 0, measure="value", note=f"--image: none; see {DOWNLOAD_URL}"
            )
        ]
    workbench.progress("a decision under load", 0, 1)
    measurements = _measure_decision_cost(workbench.image)
    workbench.progress("five chips under load", 0, 1)
    measurements.append(_measure_five_chip_speed(workbench.image))
    workbench.progress("power cuts in a journal", 0, 1)
    return [*measurements, _measure_power_cut_rate(read_image(workbench.image))]


def _measure_decision_cost(image: Path) -> list[Measurement]:
    measurements = []
    for name, testbed in (
        (
            "a decision of three Picos under split-brain's operations of the log",
            make_split_brain_testbed(image, 3, rumours=False),
        ),
        ("a decision of five Picos under split-brain's load", make_split_brain_testbed(image)),
    ):
        cost = measure_load_cost(testbed)
        note = f"{cost.decisions_per_s:.1f} a second, {100 * cost.busy_fraction:.0f} % busy"
        measurements.append(Measurement(name, cost.decision_ms, "ms", MAX_DECISION_MS, 1, measure="value", note=note))
    return measurements


def make_split_brain_testbed(image: Path, voter_count: int = 5, *, rumours: bool = True) -> ChipTestbed:
    """Returns chips set up for split-brain's load, without its faults. rumours: whether clients send rumours too."""
    rig = load_rig("chip").with_image(image)
    campaign = load_campaign("split-brain")
    workload = campaign.workload if rumours else replace(campaign.workload, rumours_per_s=0.0)
    campaign = replace(campaign, duration_s=CAMPAIGN_DURATION_S, faults=(), voters=voter_count, workload=workload)
    campaign, _ = fit_campaign_to_rig(campaign, rig)
    return ChipTestbed(plan(campaign, rig, 1), rig)


@dataclass(frozen=True)
class LoadCost:
    """The processors' work under load."""

    decision_ms: float
    decisions_per_s: float
    busy_fraction: float


def measure_load_cost(testbed: ChipTestbed) -> LoadCost:
    costs: list[LoadCost] = []
    testbed.drive(lambda: costs.append(_compare_idle_and_loaded_cpu(testbed)))
    return costs[0]


def _compare_idle_and_loaded_cpu(testbed: ChipTestbed) -> LoadCost:
    plan = testbed.plan
    with testbed:
        workload = Workload(
            WorkloadPlan.from_json(plan.workload),
            testbed.rig.bed,
            cluster_id_for_seed(plan.seed),
            testbed.names,
            plan.seed,
            clock=testbed.clock,
            now_ns=testbed.now_ns,
            protocols=plan.protocols,
            names_by_number={board.board: board.name for board in plan.boards},
            on_invoke=lambda _operation: None,
            on_complete=lambda _operation: None,
        )
        testbed.clock.sleep(SETTLE_S)
        idle_fraction = _measure_busy_fraction(testbed, IDLE_S)
        workload.start(testbed.connect)
        try:
            testbed.clock.sleep(SETTLE_S)
            start_height = testbed.cluster_state.decided_height
            loaded_fraction = _measure_busy_fraction(testbed, LOADED_S)
            decision_count = testbed.cluster_state.decided_height - start_height
            workload.stop()
        finally:
            workload.close()
    return LoadCost(
        (loaded_fraction - idle_fraction) * LOADED_S * 1000 / max(decision_count, 1),
        decision_count / LOADED_S,
        loaded_fraction,
    )


def _measure_busy_fraction(testbed: ChipTestbed, duration_s: float) -> float:
    before_ms = _mean_cpu_time_ms(testbed)
    testbed.clock.sleep(duration_s)
    return (_mean_cpu_time_ms(testbed) - before_ms) / 1000 / duration_s


def _mean_cpu_time_ms(testbed: ChipTestbed) -> float:
    """Returns the boards' mean CPU time since power-on."""
    chips = [cast(ChipBoard, board).chip for board in testbed.world.boards.values()]
    return fmean((chip.now_ns - chip.slept_ns) / 1e6 for chip in chips)


def _measure_five_chip_speed(image: Path) -> Measurement:
    """Times a whole run without faults (boots, load and final reads) in CPU time, which other work does not stretch."""
    testbed = make_split_brain_testbed(image)
    rig, run_plan = testbed.rig, testbed.plan
    recorder = InMemoryRunRecorder(run_plan)
    started_s = time.process_time()
    RunSession(run_plan, rig, recorder, testbed).run()
    cpu_s = time.process_time() - started_s
    simulated_s = testbed.now_ns() / 1e9
    note = f"{simulated_s:.1f} s, as real boards would take, in {cpu_s:.1f} processor seconds"
    name = "five chips under split-brain's load, on one core"
    return Measurement.from_values(name, simulated_s / cpu_s, "× real time", 0.5, at_least=True, note=note)


def _measure_power_cut_rate(image: ChipImage) -> Measurement:
    files = {
        file.path: file.data
        for file in build_firmware(load_board_model("pico"), unstripped=True).files
        if "/" in file.path
    }
    journal = build_journal_image(1, 1, JOURNAL_BLOCK_COUNT)
    for block in range(JOURNAL_BLOCK_COUNT):
        files[f"journal/{block:02d}"] = journal[block * BLOCK_BYTES : (block + 1) * BLOCK_BYTES]
    result = search_power_cuts(build_micropython_program(image, {**files, "app.py": JOURNAL_PROGRAM.encode()}), 20.0)
    cuts_per_minute = result.cuts / result.seconds * 60
    note = f"{result.operations} writes; {len(result.broken)} cuts lost an acknowledged value"
    name = "power cuts in our journal's writes, a minute"
    return Measurement.from_values(name, cuts_per_minute, "/min", 2000.0, samples=result.cuts, at_least=True, note=note)
