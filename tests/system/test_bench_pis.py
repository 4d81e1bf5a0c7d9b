"""Raspberry Pis as the boards of a mock bench."""

from __future__ import annotations

import subprocess

import pytest
from cli_runner import run_brownout
from namespace_bench import bench_fixture

pytestmark = [pytest.mark.system, pytest.mark.rest]
PIS = ("b1", "b2", "b3")

bench = bench_fixture({"east": list(PIS)}, computers=PIS)


def first_processes(bench, pis=PIS):
    """The oldest process of each Pi, which changes when it loses power."""
    outputs = [subprocess.check_output(["ip", "netns", "pids", bench.namespace(pi)], text=True) for pi in pis]
    return [min(map(int, output.split())) for output in outputs]


def test_power_on_leaves_running_boards_alone(bench):
    rig = ("--rig", bench.rig.source)
    run_brownout("rig", "setup-gateway", *rig, code=0)
    run_brownout("power", "off", "b3", *rig, code=0)
    before = first_processes(bench, PIS[:2])
    assert run_brownout("power", "on", "all", *rig, code=0).stdout.split() == ["b1", "on", "b2", "on", "b3", "on"]
    assert first_processes(bench, PIS[:2]) == before
