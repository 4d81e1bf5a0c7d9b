"""The probes of a mock bench's gateway, held to pauses that the test gives its programs."""

import json
import subprocess
import threading
import time
from contextlib import closing, contextmanager, suppress

import psutil
import pytest
from brownout.on_gateway.path_probe import PROXY_AND_BROKER, SERIAL_AGENT
from campaign_process import CampaignProcess
from cli_runner import run_brownout
from mqtt_helpers import wait_until
from namespace_bench import NamespaceBench, bench_fixture

pytestmark = [pytest.mark.system, pytest.mark.rest, pytest.mark.needs("sshd", "mosquitto", "nft")]
BOARDS = ["b1", "b2", "b3"]
PROGRAMS = {"proxy": "brownout-links", "broker": "mosquitto", "agent": "brownout-serial"}
CAMPAIGN = """
fault = [{ kind = "split", shape = "majority-minority", at_s = 8, for_s = 3 }]
[campaign]
name = "night"
duration_s = 16
voters = 3
[workload]
operations_per_s = 5
rumours_per_s = 3
"""
bench = bench_fixture({"east": BOARDS})


def find_program(bench, part):
    pids = subprocess.run(["ip", "netns", "pids", bench.namespace("east")], capture_output=True, text=True, check=True)
    for pid in map(int, pids.stdout.split()):
        if psutil.pid_exists(pid) and PROGRAMS[part] in " ".join((process := psutil.Process(pid)).cmdline()[:3]):
            return process
    raise AssertionError(f"the gateway runs no {part}")


@contextmanager
def suspended(process):
    process.suspend()
    try:
        yield
    finally:
        process.resume()


@contextmanager
def throttled(process, pause_s, for_s):
    """It runs for only 20 ms at a time."""
    stop, end_s = threading.Event(), time.monotonic() + for_s

    def throttle():
        while time.monotonic() < end_s and not stop.wait(0.02) and process.is_running():
            with suppress(psutil.NoSuchProcess), suspended(process):  # the serial agent ends with its run
                stop.wait(pause_s)

    (thread := threading.Thread(target=throttle)).start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


@contextmanager
def open_probed_lab(bench, parts):
    with closing(bench.open_lab()) as lab:
        assert not lab.wait_for_ports(BOARDS)
        lab.start_probes(30)
        wait_until(
            lambda: {period.part for period in lab.list_path_delays()} == set(parts), "probes have come back", 60
        )
        yield lab


def find_worst_ms(lab, part):
    lab.flush_gateways()
    return max(period.worst_ms for period in lab.list_path_delays() if period.part == part)


@pytest.mark.parametrize(
    ("program", "part"), [("proxy", PROXY_AND_BROKER), ("broker", PROXY_AND_BROKER), ("agent", SERIAL_AGENT)]
)
def test_probes_measure_a_pause(bench, program, part):
    with open_probed_lab(bench, [PROXY_AND_BROKER, SERIAL_AGENT]) as lab:
        from_ns = time.monotonic_ns()
        with suspended(find_program(bench, program)):
            wait_until(lambda: is_standing(lab, from_ns), "it is noticed", 60)
        worst_ms = find_worst_ms(lab, part)
        assert 2000 <= worst_ms <= (time.monotonic_ns() - from_ns) / 1e6 + 2000
        assert any(period.is_slow and period.part == part for period in lab.list_path_delays())


def is_standing(lab, from_ns):
    return any(
        failure.how == "at a standstill" and failure.until_ns > from_ns for failure in lab.infrastructure_failures()
    )


@pytest.mark.long  # a ratio of real times, which needs a quiet machine
def test_capacity_falls_with_the_proxys_share_of_time(bench):
    with closing(bench.open_lab()) as lab:
        with throttled(find_program(bench, "proxy"), pause_s=1.0, for_s=60):
            throttled_capacity = lab.measure_capacity()
        assert 0 < throttled_capacity < lab.measure_capacity() / 2


def test_doctor_follows_a_renumbered_hub(bench):
    rig = bench.write_modified_rig("renumbered", 'device = "1-1', 'device = "3-1')
    lines = [line for line in run_brownout("rig", "doctor", str(rig)).stdout.splitlines() if " switch " in line]
    assert {line.split()[0] for line in lines} == {"ok"}


@pytest.mark.long
@pytest.mark.parametrize("for_s", [5, 1000], ids=["a part", "all"])
@pytest.mark.parametrize("pause_s", [0.05, 0.7, 3.0])
@pytest.mark.parametrize("program", PROGRAMS)
def test_sound_firmware_is_never_invalid(tmp_path, program, pause_s, for_s):
    with (
        NamespaceBench(tmp_path / "lab", {"east": BOARDS}) as own_bench,
        CampaignProcess(tmp_path / "home", CAMPAIGN, "--rig", own_bench.rig.source, "--trust-switches") as run,
    ):
        run.wait_for_phase("campaign night")
        with throttled(find_program(own_bench, program), pause_s, for_s):
            completed = run.wait_for_exit(900)
    # A broker that stands still for seconds, again and again, may be as good as gone. That is a rig failure.
    may_be_gone = (program, pause_s, for_s) == ("broker", 3.0, 1000)
    assert completed.returncode in ((3, 4) if may_be_gone else (0, 3)), completed.stdout + completed.stderr
    document = json.loads((run.run_folder / "verdict.json").read_text())
    assert max(row["worst_ms"] for row in document["metrics"]["bench_delay"]) > 500 * pause_s
    assert pause_s < 0.7 or any("gateway east" in mishap["text"] for mishap in document["mishaps"])
