"""`Lab` and `brownout request` on boards that run in real time."""

import json
import subprocess
import sys
import time

import pytest
from brownout import Lab, LeftOutError
from cli_runner import CliSession, run_brownout, run_brownout_json
from drawn_states import draw_state, write_states
from lab_scripts import PUMPS, fail_over, restart_sensor, send_under_load, write_sensor
from mqtt_helpers import wait_until
from namespace_bench import bench_fixture

pytestmark = [pytest.mark.system, pytest.mark.rest]

bench = bench_fixture({"east": ["b1", "b2", "b3", "b4", "b5"]})


def test_fail_over_on_virtual_boards(tmp_path):
    with Lab(PUMPS, rig="virtual", out=tmp_path) as lab:
        fail_over(lab)


def test_large_state_is_the_same_on_virtual_boards_as_in_the_simulator(tmp_path):
    compare_drawn_states([1, 2], tmp_path)


@pytest.mark.long
def test_many_drawn_states_are_the_same_and_can_be_replayed(tmp_path):
    folder = compare_drawn_states(range(3, 33), tmp_path)
    run_brownout("replay", str(folder), "--trust-code", code=0)


def compare_drawn_states(seeds, tmp_path):
    campaign = write_states(tmp_path)
    for rig in ("sim", "virtual"):
        with Lab(campaign, rig=rig, out=tmp_path) as lab:
            for seed in seeds:
                assert lab.request("b1", "draw", key=str(seed)).ok
                assert lab["b1"].observe() == draw_state(seed)
            assert lab["b2"].observe() == {}
    return lab.result.folder


@pytest.mark.long
def test_board_that_cannot_supply_its_state_raises(tmp_path):
    with Lab(write_states(tmp_path), rig="virtual", out=tmp_path) as lab:
        assert lab.request("b1", "draw", key="huge").ok
        with pytest.raises(LeftOutError, match="b1 has too little memory"):
            lab["b1"].observe()
        assert lab.request("b1", "draw", key="1").ok
        assert lab["b1"].observe() == draw_state(1)
        with lab.fault("unplug", select="b1"), pytest.raises(TimeoutError, match="b1 to send its state"):
            lab["b1"].observe()
        assert lab["b1"].observe() in (draw_state(1), {})


@pytest.mark.long
def test_requests_in_flight_and_load_on_virtual_boards(tmp_path):
    with Lab(rig="virtual", out=tmp_path) as lab:
        send_under_load(lab)
        history = next(tmp_path.iterdir()) / "history.jsonl"
        with lab.load():
            line_count = history.read_text().count("\n")
            wait_until(lambda: history.read_text().count("\n") > line_count + 20, "the load goes on by itself", 60)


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
    output = shell.run("request", "b2", "set_schedule", "s", "07:00", "--campaign", str(PUMPS), code=3).stdout
    assert "no answer" in output


@pytest.mark.long
def test_workers_take_turns_on_one_lab(shell, tmp_path):
    (tmp_path / "three.toml").write_text('[campaign]\nname = "three"\nduration_s = 5\nvoters = 3\n')
    (tmp_path / "test_it.py").write_text(
        "import pytest\n\n@pytest.mark.lab('three.toml')\n@pytest.mark.parametrize('board', ['b1', 'b2'])\n"
        "def test_put(lab, board):\n    assert lab.request(board, 'put').ok\n"
    )
    command = [sys.executable, "-m", "pytest", "-n", "2", "--rig", "lab"]
    result = subprocess.run(command, cwd=tmp_path, env=shell.environment, capture_output=True, text=True, timeout=400)
    assert "2 passed in" in result.stdout
