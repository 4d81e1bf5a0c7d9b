"""Whoever publishes nonsense while a campaign runs costs it nothing: there is a verdict, which names the nonsense."""

from __future__ import annotations

import json
import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from brownout_node.core import codec, schema
from campaign_process import CampaignProcess
from mqtt_helpers import QueueingMqttClient
from virtual_lab_helpers import LabUnderTest, start_lab

pytestmark = [pytest.mark.rest, pytest.mark.system]

CAMPAIGN = """
[campaign]
name = "short"
duration_s = 3.0
voters = 3

[workload]
clients = 2
operations_per_s = 10.0
keys = 2
"""
# Boards of two releases get on in mid-run: of all faults, no other test of boards brings this one.
UPGRADE_CAMPAIGN = """
[campaign]
name = "upgrade"
duration_s = 6.0
voters = 3

[workload]
operations_per_s = 15

[[fault]]
kind = "upgrade"
select = ["b1"]
at_s = 0.5
for_s = 0.3

[[fault]]
kind = "cut"
select = "proposer"
when = "proposal in flight"
at_s = 4.5
for_s = 0.5

[checks]
progress_within_s = 8.0
converge_within_s = 8.0
"""
MAX_TERMINATION_CPU_S = 4.0  # of a processor's time: how long that takes is the machine's affair
HUGE_SEQUENCE = 2**60


def encode_valid_event(sequence: int, kind: int, fields: tuple[Any, ...]) -> bytes:
    """One that is by the schema; its clock is ahead of the board's own."""
    return codec.encode_event(1, sequence, 9000, 2**62, kind, fields)


MALFORMED_PAYLOADS = {
    "ev/b9": b"",
    "ev/b1": encode_valid_event(5000, schema.LOST_EVENTS, (1, 2**34)),
    "ev/b2": b"\x9b\x3f" + b"\xff" * 7,
    "ev/b3": b"\x81" * 20_000,
    "up/b9": b"\xff",
    "g/b1/all": bytes(70_000),
    "cmd/b2": bytes(70_000),
    "re/1000": b"\xff",
}


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LabUnderTest]:
    with start_lab(tmp_path_factory.mktemp("lab"), "b1", "b2", "b3", local_gateway=False) as lab:
        yield lab


@pytest.fixture
def foreign_client(lab: LabUnderTest) -> Iterator[QueueingMqttClient]:
    """Somebody at the lab's broker who is no board."""
    client = QueueingMqttClient("stranger", lab.description["mqtt"]["port"])
    yield client
    client.close()


def start_run(lab: LabUnderTest, folder: Path, campaign: str = CAMPAIGN) -> CampaignProcess:
    lab.write_rig(folder / "rig.toml")
    run = CampaignProcess(folder, campaign, "--rig", "rig.toml", "--json")
    run.wait_for_phase("campaign")
    return run


def process_cpu_time_s(pid: int) -> float:
    """The processor time of a process that runs."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


def reaped_children_cpu_time_s() -> float:
    """The processor time of all children that have ended."""
    times = os.times()
    return times.children_user + times.children_system


def telemetry_check(verdict: dict[str, Any]) -> dict[str, Any]:
    return next(check for check in verdict["checks"] if check["name"] == "telemetry")


@pytest.mark.long
def test_malformed_messages_are_counted_and_reported(
    lab: LabUnderTest, foreign_client: QueueingMqttClient, tmp_path: Path
) -> None:
    run = start_run(lab, tmp_path, UPGRADE_CAMPAIGN)
    for _ in range(3):
        for topic, payload in MALFORMED_PAYLOADS.items():
            foreign_client.publish(f"bed/{topic}", payload, qos=1)
        time.sleep(0.3)  # while clients ask for something
    result = run.wait_for_exit()
    assert result.returncode == 0, result.stderr
    verdict = json.loads(result.stdout)
    assert verdict["verdict"] == "valid"
    check = telemetry_check(verdict)
    assert check["metrics"]["malformed"] == 12
    assert "12 malformed events were refused, first 'b9' by mqtt: no board of this run" in check["detail"]


@pytest.mark.long  # test_outliers.py has them without boards, and the run below one that is terminated
def test_huge_sequence_numbers_are_reported_as_gaps(
    lab: LabUnderTest, foreign_client: QueueingMqttClient, tmp_path: Path
) -> None:
    run = start_run(lab, tmp_path)
    foreign_client.publish("bed/ev/b1", encode_valid_event(HUGE_SEQUENCE, schema.CONNECTED, ("mqtt",)), qos=1)
    foreign_client.publish(
        "bed/ev/b1", encode_valid_event(HUGE_SEQUENCE + 1, schema.LOST_EVENTS, (2, HUGE_SEQUENCE - 1)), qos=1
    )
    result = run.wait_for_exit()
    assert result.returncode == 3, result.stderr
    assert "b1" in telemetry_check(json.loads(result.stdout))["detail"]


@pytest.mark.long  # test_killed_host.py interrupts a run whose telemetry is whole, and test_outliers.py has the numbers
@pytest.mark.parametrize("phase", ["campaign", "collecting"])
def test_terminated_run_exits_quickly_and_restores_power(
    lab: LabUnderTest, foreign_client: QueueingMqttClient, tmp_path: Path, phase: str
) -> None:
    run = start_run(lab, tmp_path)
    foreign_client.publish(
        "bed/ev/b1", encode_valid_event(HUGE_SEQUENCE, schema.LOST_EVENTS, (2, HUGE_SEQUENCE - 1)), qos=1
    )
    if phase != "campaign":
        run.wait_for_phase(phase)
    reaped_before_s, run_cpu_before_s = reaped_children_cpu_time_s(), process_cpu_time_s(run.process.pid)
    run.process.send_signal(signal.SIGTERM)
    result = run.wait_for_exit()
    termination_cpu_s = reaped_children_cpu_time_s() - reaped_before_s - run_cpu_before_s
    assert result.returncode == 130 and "the run so far is saved in" in result.stderr
    assert termination_cpu_s < MAX_TERMINATION_CPU_S
    assert run.wait_for_verdict()["verdict"] == "unknown"
    assert all(board["on"] for board in lab.labctl_json("status")["state"]["boards"].values())
