"""A soak on the tutorial's mock bench reaches its verdict, whatever comes between its host and its gateway."""

import json
import shutil
import signal
import subprocess
import time
from functools import partial
from pathlib import Path

import pytest
from bench_failures import inject_bench_failure
from brownout.on_gateway.lock_agent import SILENCE_S
from brownout_virtual.bench.namespaces import inside, run
from night_bench import Night, change_address, find_host_address, list_doubts, tutorial_bench

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.needs("sshd", "mosquitto"), pytest.mark.timeout(900)]


@pytest.fixture(scope="module")
def bench(tmp_path_factory):
    with tutorial_bench(tmp_path_factory.mktemp("bench")) as bench:
        yield bench


def lose_packets(seconds, night):
    nft, address = [*inside(night.bench.namespace("east")), "nft"], find_host_address(night.bench)[1]
    incoming = f"chain i {{ type filter hook input priority 0; ip saddr {address} drop; }}"
    outgoing = f"chain o {{ type filter hook output priority 0; ip daddr {address} drop; }}"
    run(*nft, f"table inet blip {{ {incoming}; {outgoing}; }}")
    time.sleep(seconds)
    run(*nft, "delete table inet blip")


def sleep_for_five_minutes(night):
    night.process.send_signal(signal.SIGSTOP)
    lose_packets(300, night)
    night.process.send_signal(signal.SIGCONT)


def unplug_board(night):
    inject_bench_failure(night.bench, "east", "plug", "out", "b5")


BREAKS = {
    "address": change_address,
    "usb": unplug_board,
    **{f"loss{seconds}s": partial(lose_packets, seconds) for seconds in (40, 15, 5, 100)},
    "sleep": sleep_for_five_minutes,
}


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=pytest.mark.minutes if name == "sleep" else ()) for name in BREAKS]
)
@pytest.mark.parametrize(("seed", "stage"), [(1, "applied"), (2, "healed"), (3, "planned")])
def test_soak_outlasts_a_break(bench, tmp_path, name, seed, stage):
    with Night(bench, tmp_path, "soak", "--for", "60s", "--seed", seed) as night:
        night.start().wait_for_fault("f01", stage)
        BREAKS[name](night)
        document = night.wait_for_verdict()
    # So short a soak cannot do without the fault that the break has touched.
    assert document["verdict"] != "invalid" and list_doubts(document).keys() <= {"faults"}, night.output
    assert document["mishaps"] and document["judged"]["faults"] and "not healed" not in night.output, night.output
    assert all(mishap["until_s"] is not None for mishap in document["mishaps"]), night.output


def test_run_does_not_take_back_boards_that_another_has_used(bench, tmp_path):
    other_rig = shutil.copy(bench.rig.source, Path(bench.rig.source).with_name("copy.toml"))
    flash = ["sh", "-c", '. "$0"; brownout flash --new-cluster --rig "$1"', bench.folder / "env", other_rig]
    with Night(bench, tmp_path, "soak", "--for", "60s") as night:
        night.start().wait_until(lambda: "campaign soak" in night.output)
        night.process.send_signal(signal.SIGSTOP)
        time.sleep(SILENCE_S + 5)
        subprocess.run(flash, check=True)
        night.process.send_signal(signal.SIGCONT)
        assert night.process.wait() == 4 and "has used the boards since" in night.output, night.output
    assert json.loads((night.folder / "verdict.json").read_text())["verdict"] == "unknown"
