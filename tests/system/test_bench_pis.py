"""Raspberry Pis as the boards of a mock bench."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest
from brownout.config.rig.file import read_rig
from brownout.config.rig.lock import process_start_time
from cli_runner import run_brownout
from namespace_bench import bench_fixture
from test_bench_tutorial import BLOCK_PATTERN, follow_tutorial

pytestmark = [pytest.mark.system, pytest.mark.rest]
PIS = ("b1", "b2", "b3")

bench = bench_fixture({"east": list(PIS)}, computers=PIS)


def first_processes(bench, pis=PIS):
    """The oldest process of each Pi, which changes when it loses power."""
    outputs = [subprocess.check_output(["ip", "netns", "pids", bench.namespace(pi)], text=True) for pi in pis]
    return [  # by the time of their start, since the ids wrap around
        min((int(start), pid) for pid in map(int, output.split()) if (start := process_start_time(pid)))
        for output in outputs
    ]


@pytest.mark.long
def test_power_on_leaves_running_boards_alone(bench):
    rig = ("--rig", bench.rig.source)
    run_brownout("rig", "setup-gateway", *rig, code=0)
    run_brownout("power", "off", "b3", *rig, code=0)
    before = first_processes(bench, PIS[:2])
    assert run_brownout("power", "on", "all", *rig, code=0).stdout.split() == ["b1", "on", "b2", "on", "b3", "on"]
    assert first_processes(bench, PIS[:2]) == before


@pytest.mark.long
def test_pis_need_outlets_only_for_power_faults(bench, tmp_path):
    rig = bench.folder / "unswitched.toml"
    rig.write_text(re.sub(r'outlet = "east-(brly|gpio).*\n', "", (bench.folder / "rig.toml").read_text()))
    campaign = tmp_path / "c.toml"
    text = '[campaign]\nname = "c"\nvoters = 3\nduration_s = 5\n[[fault]]\nkind = "{}"\nselect = ["b3"]\nat_s = 0.5\n{}'
    command = ("run", str(campaign), "--rig", str(rig), "--out", str(tmp_path))
    before = first_processes(bench)
    for kind, keys in (("reset", ""), ("trap", "for_s = 1"), ("cut", 'for_s = 1\ninstead = "isolate"')):
        campaign.write_text(text.format(kind, keys))
        assert "VALID" in run_brownout(*command, code=0).stdout
    campaign.write_text(text.format("cut", "for_s = 1"))
    assert "b3, which has no `outlet`" in run_brownout(*command, code=2).stderr
    assert "nothing switches the power of b3" in run_brownout("power", "off", "b3", "--rig", str(rig), code=2).stderr
    assert first_processes(bench) == before


UNKNOWN_NAME_SCRIPT = """
import sys
from dataclasses import replace
from brownout.config.rig.file import load_rig
from brownout.hardware.gateway.connection import SshGateway
SshGateway(replace(load_rig(sys.argv[1]).gateways["b1"], host="b1.invalid")).run(["true"])
"""


@pytest.mark.needs("unshare")
def test_unknown_name_counts_as_a_pi_that_is_still_booting(bench):
    """It runs without a network, so that no name server is asked."""
    command = ["unshare", "--net", sys.executable, "-c", UNKNOWN_NAME_SCRIPT, bench.rig.source]
    last_line = subprocess.run(command, capture_output=True, text=True, check=False).stderr.splitlines()[-1]
    assert "UnknownNameError" in last_line
    assert "no such host name" in last_line


@pytest.mark.long
def test_guide_leads_from_ssh_to_a_valid_run(tmp_path):
    page = (Path(__file__).resolve().parents[2] / "docs/guides/raspberry-pis.md").read_text(encoding="utf-8")
    assert sum(len(text.splitlines()) for tag, text in BLOCK_PATTERN.findall(page) if tag == "sh bench") <= 5
    follow_tutorial(page, tmp_path)
    assert list(tmp_path.glob("home/runs/*-split-brain-*/report.html"))


@pytest.mark.long
def test_rig_new_adds_pis_beside_chips(tmp_path):
    start = (
        "lab",
        "up",
        "--bench",
        "--bare",
        "--instant",
        "--boards",
        "3",
        "--pi",
        "b2,b3",
        "--directory",
        str(tmp_path),
    )
    run_brownout(*start, code=0)
    try:
        script = (
            ". ./env; ssh $PI apt install -y mosquitto nftables polkitd uhubctl; export BROWNOUT_WIFI_PASSWORD=secret;"
            " brownout rig new --gateway $PI --pi pi1 --pi pi2 --wifi home --yes; brownout rig setup --install;"
            " brownout rig qualify; brownout run demo"
        )
        completed = subprocess.run(["bash", "-ec", script], cwd=tmp_path, capture_output=True, text=True, check=False)
    finally:
        run_brownout("lab", "down", "--directory", str(tmp_path), code=0)
    assert completed.returncode == 0, completed.stdout + completed.stderr
    boards = read_rig(tmp_path / "home" / "rig.toml").boards
    assert [(board.computer, bool(board.outlet)) for board in boards] == [(False, True), (True, False), (True, False)]
