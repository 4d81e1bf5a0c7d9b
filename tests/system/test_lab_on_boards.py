"""`Lab` and `brownout request` on boards that run in real time."""

import json
import time

import pytest
from brownout import Lab
from cli_runner import CliSession, run_brownout_json
from lab_scripts import PUMPS, fail_over, restart_sensor, write_sensor
from mqtt_helpers import wait_until
from namespace_bench import bench_fixture

pytestmark = [pytest.mark.system, pytest.mark.rest]

bench = bench_fixture({"east": ["b1", "b2", "b3", "b4", "b5"]})


def test_fail_over_on_virtual_boards(tmp_path):
    with Lab(PUMPS, rig="virtual", out=tmp_path) as lab:
        fail_over(lab)


@pytest.mark.long
def test_unchanged_firmware_on_virtual_boards(tmp_path):
    with Lab(write_sensor(tmp_path), rig="virtual", out=tmp_path) as lab:
        restart_sensor(lab)


@pytest.mark.long
def test_fault_with_a_duration_ends_while_the_test_does_something_else(tmp_path):
    with Lab(PUMPS, rig="virtual", out=tmp_path) as lab:
        lab.fault("cycle", select="b1")
        (folder,) = tmp_path.iterdir()
        wait_until(lambda: '"healed"' in (folder / "faults.jsonl").read_text(), "the fault ends", 60)


@pytest.mark.long
def test_bench_is_healed_after_an_error_and_the_next_test_begins_empty(bench, tmp_path):
    rig = bench.write_modified_rig("plain", "lease_s = 10.0", "lease_s = 600.0")
    with pytest.raises(ZeroDivisionError), Lab(PUMPS, rig=rig, out=tmp_path, trust_switches=True) as lab:  # noqa: PT012
        fail_over(lab)
        lab.power.off("b2")
        lab.partition("b1", "b3")
        ended_s = time.monotonic()
        raise ZeroDivisionError
    assert lab.result.verdict == "valid"
    with Lab(PUMPS, rig=rig, out=tmp_path, trust_switches=True) as second:
        print(f"between two tests: {time.monotonic() - ended_s:.1f} s")
        assert second["b1"].observe()["version"] == (0, 0)
    assert run_brownout_json(bench.folder, "link", "counts", "--rig", str(rig)) == []
    answers = run_brownout_json(
        bench.folder, "request", "b2", "set_schedule", "s", "v", "--campaign", str(PUMPS), "--rig", str(rig)
    )
    assert answers == {"b2": {"status": "ok", "value": "v"}}


@pytest.fixture(scope="module")
def shell(tmp_path_factory):
    session = CliSession(tmp_path_factory.mktemp("home"))
    session.run("lab", "up", "--boards", "3")
    yield session
    session.run("lab", "down")


def wait_for_connections(shell):
    def are_connected():
        return all(board["connected"] for board in shell.run_json("lab", "status")["state"]["boards"].values())

    wait_until(are_connected, "the boards run", 60)


def test_requests_by_hand_keep_what_the_boards_hold(shell):
    shell.run("flash")
    wait_for_connections(shell)
    assert shell.run("request", "b1", "put", "k", "v").stdout.split() == ["b1", "ok"]
    assert shell.run_json("request", "b2,b3", "get", "k") == {
        name: {"status": "ok", "value": "v"} for name in ("b2", "b3")
    }
    assert "mismatch: v" in shell.run("request", "b3", "cas", "k", "w", "--expected", "u", code=1).stdout
    assert "--campaign" in shell.run("request", "b1", "set_schedule", "k", code=2).stderr


@pytest.mark.long
def test_own_protocol_by_hand(shell):
    shell.run("flash", "--campaign", str(PUMPS))
    wait_for_connections(shell)
    output = shell.run("request", "b1", "set_schedule", "s", "06:00", "--campaign", str(PUMPS), "--json").stdout
    assert json.loads(output) == {"b1": {"status": "ok", "value": "06:00"}}
    shell.run("power", "off", "b2")
    assert "no answer" in shell.run("request", "b2", "set_schedule", "s", "--campaign", str(PUMPS), code=3).stdout
