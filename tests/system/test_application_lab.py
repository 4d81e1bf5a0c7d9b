"""`lab` drives an application: its inputs, its observations and its requests."""

from __future__ import annotations

import shutil

import pytest
from brownout import Lab, UsageError
from brownout.history.folder import load_history
from cli_runner import run_brownout_json
from drawn_applications import FOLDER
from small_applications import SETTING, SETTING_REQUESTS, find_check, write_application

pytestmark = pytest.mark.rest
RIGS = ["sim", pytest.param("virtual", marks=[pytest.mark.system, pytest.mark.long])]
LAMP = """
import machine, select, sys
lamp = machine.Pin(2, machine.Pin.OUT)
machine.Pin(4, machine.Pin.IN, machine.Pin.PULL_UP).irq(lambda _pin: lamp.toggle(), machine.Pin.IRQ_FALLING)
console = select.poll()
console.register(sys.stdin, select.POLLIN)
while True:
    print("alive")
    if console.poll(1500):
        print("minutes", sys.stdin.readline().strip())
"""
LAMP_KEYS = """
observe.on = { pin = 2 }
observe.minutes = { line = '^minutes (?P<value>.+)' }
"""


def repeat_run(lab, folder):
    return run_brownout_json(folder, "run", str(lab.result.folder / "campaign.toml"), "--rig", "sim", "--seed", "1")


def require_same_requests(folder):
    """In the test's run and in its repeat, during the first two seconds."""
    first, second = (
        [
            (one.operation, one.value, one.outcome, round(one.invoked_ns, -3))
            for one in history.operations
            if one.invoked_ns <= history.operations[0].invoked_ns + 2e9
        ]
        for history in map(load_history, sorted((folder / "runs").iterdir()))
    )
    assert first == second


@pytest.mark.parametrize("rig", RIGS)
def test_inputs_reach_the_board_and_its_campaign(tmp_path, rig):
    with Lab(write_application(tmp_path, LAMP, LAMP_KEYS), rig=rig, out=tmp_path / "runs") as lab:
        board = lab["b1"]
        assert board.observe() == {"on": 0, "minutes": None}
        for is_on in (1, 0, 1):
            board.press(4)
            assert board.observe()["on"] == is_on
        lab.power.cycle("b1")
        board.expect("alive")
        assert board.observe()["on"] == 0
        board.press(4)
        board.type("15")
        board.expect("minutes")
        assert board.observe() == {"on": 1, "minutes": "15"}
        with pytest.raises(UsageError, match="press.pin"):
            board.press("D4")
        with pytest.raises(UsageError, match="under_test.requests"):
            lab.request("b1", "get")
    repeated = repeat_run(lab, tmp_path)
    assert repeated["verdict"] == "valid"
    log = (max((tmp_path / "runs").iterdir()) / "serial" / "b1.log").read_text()
    assert "minutes 15" in log
    assert rig != "sim" or log.count("{2: 1}") == 3  # in real time a boot takes less, so a press may now precede it


def test_keys_that_a_test_never_exercises_are_not_tested(tmp_path):
    keys = """
        promised = '^promised (?P<key>minutes) (?P<value>.*)'
        found = '^found (?P<key>minutes) (?P<value>.*)'
        state = { line = '^level (?P<value>.+)', lasts = true }
        inputs = [{ at_s = 1, text = '5' }]"""
    with Lab(write_application(tmp_path, LAMP, keys, boards=2), out=tmp_path) as lab:
        lab.power.cycle("b1")
        lab["b1"].expect("alive")
    assert not any(find_check(lab.result.document, name)["tested"] for name in ("remembers", "agreement"))


@pytest.mark.parametrize("rig", RIGS)
def test_requests_are_judged_and_repeated(tmp_path, rig):
    path = write_application(tmp_path, SETTING.format(more=""), SETTING_REQUESTS)
    with Lab(path, rig=rig, out=tmp_path / "runs") as lab:
        assert lab.request("b1", "put", value="a.b{key}").ok
        lab.power.cycle("b1")
        lab["b1"].expect("alive")
        assert lab.request("b1", "get").value == "a.b{key}"
        with lab.load():
            lab.sleep(2)
    assert find_check(lab.result.document, "linearizability")["metrics"]["keys"] == 1
    repeated = repeat_run(lab, tmp_path)
    assert repeated["verdict"] == "valid"
    if rig == "sim":
        require_same_requests(tmp_path)


def test_lost_write_fails_a_test_that_asserts_nothing_of_it(tmp_path):
    source = SETTING.format(more="value = 'default'")
    lab = Lab(write_application(tmp_path, source, SETTING_REQUESTS), out=tmp_path)
    with pytest.raises(AssertionError, match="linearizability"), lab:
        lab.request("b1", "put", value="on")
        lab.power.cycle("b1")
        lab["b1"].expect("alive")
        lab.request("b1", "get")


@pytest.mark.parametrize(
    ("campaign", "delay_s"),
    [(None, 0), pytest.param(None, 0.003, marks=pytest.mark.long), pytest.param("shop", 0.003, marks=pytest.mark.long)],
)
def test_fault_meets_the_request_in_flight(tmp_path, campaign, delay_s):
    shutil.copytree(FOLDER, tmp_path, dirs_exist_ok=True)
    with Lab(campaign and tmp_path / f"{campaign}.toml", out=tmp_path / "runs") as lab:
        assert lab.request("b1", "put", key="pump", value="off").ok
        call = lab.send("b2", "put", key="pump", value="on")
        if delay_s:
            lab.sleep(delay_s)
        lab.power.off("b2")
        assert not call.wait().ok
    history = load_history(lab.result.folder)
    cut_ns = next(record.at_ns for record in history.faults if record.stage == "planned")
    sent_ns = next(operation.invoked_ns for operation in history.operations if operation.value == "on")
    assert (cut_ns - sent_ns) / 1e9 == pytest.approx(delay_s, abs=1e-6)
    repeated = repeat_run(lab, tmp_path)
    require_same_requests(tmp_path)
    assert delay_s or repeated["trace_hash"] == lab.result.document["trace_hash"]


@pytest.mark.long
@pytest.mark.parametrize("rig", RIGS)
def test_message_reaches_each_board(tmp_path, rig):
    with Lab(FOLDER / "shop.toml", rig=rig, out=tmp_path) as lab:
        lab.sleep(1)
        lab.publish("shop/{board}/ask", "mine get k")
        lab.sleep(1)
    messages = [event.fields for event in load_history(lab.result.folder).events if event.kind == "message"]
    topics = {fields["topic"] for fields in messages if fields["payload"] == "mine ok"}
    assert topics == {f"shop/{board}/done" for board in ("b1", "b2", "b3")}
