"""A calm write and a write during a fault, in runs whose latencies are planted."""

from collections import defaultdict
from dataclasses import replace
from random import Random
from statistics import median

import pytest
from brownout.measuring.comparing.run_summary import summarise_run
from brownout.measuring.metrics.figures import measure_run
from sim_runner import parse_schedule, run_on_sim

CAMPAIGN = """
fault = [
    { kind = "cut", select = ["b1"], at_s = 1, for_s = 1.5 },
    { kind = "split", groups = [["b1", "b2"], ["b3"]], at_s = 3, for_s = 1.5 },
    { kind = "delay", ms = 1, at_s = 4.6, for_s = 1.8 },  # the blackout takes most of it, so it gets no figure
    { kind = "blackout", at_s = 5.2, for_s = 1.2 },
]
[campaign]
name = "writes"
duration_s = 13
voters = 3
[workload]
operations_per_s = 12
rumours_per_s = 1
mix = { put = 2, get = 1 }
"""
ANSWERING_BOARDS = {"cut": ("b2", "b3"), "split": ("b1", "b2"), "delay": ("b1", "b2", "b3"), "blackout": ()}
AFTERMATH_NS = 5 * 10**9


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(1, 3))
def test_write_figures_are_the_medians_of_the_planted_latencies(seed):
    history, random = run_on_sim(parse_schedule(CAMPAIGN), seed).history, Random(seed)
    run = measure_run(history).run
    spans_ns = {fault.kind: run.span_ns(fault) for fault in run.outages}

    # Every request gets a latency of its own, so that one which is counted wrongly moves a median.
    operations, planted_ms = [], defaultdict(list)
    for operation in history.operations:
        due_ns, latency_ms = operation.planned_ns or operation.invoked_ns, random.randrange(1000, 900_000) / 1000
        operations.append(replace(operation, finished_ns=due_ns + round(latency_ms * 1e6), status="ok"))
        if operation.operation != "put":
            continue
        if due_ns < spans_ns["cut"][0] or due_ns >= spans_ns["blackout"][1] + AFTERMATH_NS:
            planted_ms["calm"].append(latency_ms)
        for kind, (from_ns, until_ns) in spans_ns.items():
            if from_ns <= due_ns < until_ns and operation.tried[0] in ANSWERING_BOARDS[kind]:
                planted_ms[kind].append(latency_ms)

    assert planted_ms["delay"]
    metrics = summarise_run(measure_run(replace(history, operations=operations)), None)
    cut_ms, split_ms = median(planted_ms["cut"]), median(planted_ms["split"])
    expected = {
        "calm_write_ms": median(planted_ms["calm"]),
        "write_during_cut_ms": cut_ms,
        "write_during_split_ms": split_ms,
        "fault_write_ms": (cut_ms + split_ms) / 2,
    }
    measured = {name: figure.value for name, figure in metrics.items() if "write" in name and "operation" not in name}
    assert measured == pytest.approx(expected, rel=1e-3)
