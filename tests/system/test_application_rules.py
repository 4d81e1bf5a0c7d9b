"""An application's pins, expressions, lines and topics, as its rules get them."""

from __future__ import annotations

import ast
from random import Random

import pytest
from brownout import UsageError
from brownout.history.observation_reports import PLAIN_TEXT_KEY
from brownout.protocols.hooks import OBSERVED_EVENT
from cli_runner import run_brownout_json
from drawn_applications import list_objections, load_application, simulate_campaign
from small_applications import find_check, simulate_application, write_application

pytestmark = pytest.mark.rest
IDLE = "\nimport time\nwhile True:\n    print('alive')\n    time.sleep(1)\n"
NO_RULE = "def always(boards):\n    assert boards\n"
ONE_OPEN = "def always(boards):\n    assert sum(board['open'] for board in boards.values()) <= 1, 'two are open'\n"
PIN = "observe.open = { pin = 26 }"
# A statement -> the level at which it leaves the pin driven; None if it lets it go.
PIN_STEPS = {
    "pin = Pin(26, Pin.OUT, value=1)": 1,
    "pin = Pin(26, Pin.OUT, value=0)": 0,
    "pin.init(Pin.OUT, value=1); pin.off()": 0,
    "pin.init(Pin.OUT, value=0); pin(1)": 1,
    "Signal(26, Pin.OUT, value=1, invert=True).on()": 0,
    "pin = Pin(26, Pin.IN, Pin.PULL_UP)": None,
    "pin = Pin(26, Pin.IN); pin.value(0)": None,
}


def list_observations(history, board="b1", boot=1):
    events = (one for one in history.events if (one.kind, one.board, one.boot) == (OBSERVED_EVENT, board, boot))
    return [ast.literal_eval(event.fields[PLAIN_TEXT_KEY]) for event in events]


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize("seed", range(12))
def test_changes_at_one_instant_keep_their_order(tmp_path, seed):
    random = Random(seed)
    steps = random.choices(list(PIN_STEPS), k=12)
    source = "from machine import Pin, Signal\npin = Pin(26)\n"
    for number, step in enumerate(steps):
        source += f"count = [{number}]\n{step}\nprint('step', end=' ')\nprint({number})\n"
    keys = """observe.high = { pin = 26 }
        observe.low = { pin = 26, inverted = true }
        observe.count = { expression = "count" }
        observe.step = { line = '^step (?P<value>\\d+)$' }"""
    history, document = simulate_application(tmp_path, source + IDLE, keys, rules=NO_RULE)
    observations = list_observations(history)
    assert (
        observations[0] == {"high": 0, "low": 0, "count": None, "step": None} == list_observations(history, boot=2)[0]
    )
    for number, step in enumerate(steps):
        shown = next(one for one in observations if one["step"] == str(number))
        level = PIN_STEPS[step]
        assert shown == {"high": level == 1, "low": level == 0, "count": [number], "step": str(number)}
    assert not list_objections(document)


def test_pulse_within_one_instant_is_seen_and_does_not_break_a_line(tmp_path):
    source = """import machine, time
pin = machine.Pin(26, machine.Pin.OUT)
while True:
    print("ali", end="")
    pin.on()
    pin.off()
    print("ve")
    time.sleep(1)
"""
    rules = "def always(boards):\n    assert not boards['b1']['open'], 'it is open'\n"
    _history, document = simulate_application(tmp_path, source, PIN, rules=rules)
    assert [text.partition(";")[0] for text in list_objections(document)] == ["invalid invariants: it is open"]


# b1 has its valve open from its first boot on. b2 opens its own just after b1 has told it to, and stops.
HAND_OVER = """
import espnow, machine, network, os, time
network.WLAN(network.STA_IF).active(True)
radio = espnow.ESPNow()
radio.active(True)
radio.add_peer(b"\\xff" * 6)
pin = machine.Pin(26, machine.Pin.OUT, value=0)
if open("name").read() == "b1" and "booted" not in os.listdir():
    open("booted", "w").close()
    pin.on()
    for _ in range(8):
        print("alive")
        time.sleep_ms(500)
    radio.send(b"\\xff" * 6, "yours", False)
    {stop}
while True:
    print("alive")
    if radio.recv(500)[1]:
        time.sleep_ms(2)
        pin.on()
"""
WRITE_CUT = '{ kind = "cut_mid_write", select = ["b1"], at_s = 0.1, for_s = 1, operation = 1, byte = 0 }'
LATE_CUT = '{ kind = "cycle", select = ["b2"], at_s = 5 }'


@pytest.mark.parametrize(
    ("stop", "faults", "overlaps"),
    [
        pytest.param("open('x', 'w').close()", WRITE_CUT, False, id="cut"),
        pytest.param("machine.reset()", LATE_CUT, False, id="reset", marks=pytest.mark.long),
        pytest.param("machine.deepsleep(300)", LATE_CUT, False, id="sleep", marks=pytest.mark.long),
        pytest.param("raise KeyError", LATE_CUT, True, id="end"),
        pytest.param("time.sleep(1000)", LATE_CUT, True, id="hang", marks=pytest.mark.long),
    ],
)
def test_pin_lasts_exactly_as_long_as_the_chip_drives_it(tmp_path, stop, faults, overlaps):
    source = HAND_OVER.format(stop=stop)
    history, document = simulate_application(
        tmp_path, source, PIN, rules=ONE_OPEN, faults=faults, boards=2, duration_s=6
    )
    assert {"open": 1} in list_observations(history, "b2")
    assert find_check(document, "invariants")["verdict"] == ("invalid" if overlaps else "valid")


TAKE_OVER = """
import machine, time
pin = machine.Pin(26, machine.Pin.OUT, value=0)
from_s, until_s = (0, 2.5) if open("name").read() == "b1" else (3.5, 99)
started_ms = time.ticks_ms()
while True:
    wanted = int(from_s <= time.ticks_diff(time.ticks_ms(), started_ms) / 1000 < until_s)
    pin(wanted)
    print("alive")
    time.sleep(0.2)
"""


@pytest.mark.parametrize(("source", "verdict"), [("pin = 26", "invalid"), ('expression = "wanted"', "valid")])
def test_paused_board_still_drives_its_pin_but_may_hold_an_old_belief(tmp_path, source, verdict):
    rules = ONE_OPEN.replace("board['open']", "bool(board['open'])")
    faults = '{ kind = "pause", select = ["b1"], at_s = 1, for_s = 4 }'
    keys = f"observe.open = {{ {source} }}"
    _history, document = simulate_application(
        tmp_path, TAKE_OVER, keys, rules=rules, faults=faults, boards=2, duration_s=6
    )
    assert find_check(document, "invariants")["verdict"] == verdict


def test_state_feeds_rules_metrics_and_until(tmp_path):
    source = "import time\nfor n in range(99):\n    print('alive', n)\n    time.sleep(1)\n"
    rules = """from brownout import metric
def until(boards):
    return boards.get("b1", {}).get("value") == "5"
@metric
def count(boards):
    return int(boards["b1"]["value"])
"""
    keys, faults = "state = { line = '^alive (?P<value>.+)' }", '{ kind = "cycle", at_s = 0.5, for_s = 0.5 }'
    history, document = simulate_application(tmp_path, source, keys, rules=rules, faults=faults, duration_s=60)
    metrics = find_check(document, "invariants")["metrics"]
    shown_ns = next(event.received_ns for event in history.events if event.fields.get("text") == "alive 5")
    assert metrics["count"] == 5
    assert metrics["until_s"] == pytest.approx((shown_ns - history.manifest["began_ns"]) / 1e9, abs=1e-5)
    assert history.manifest["ended_early"] and history.events[-1].received_ns < 20e9
    assert not list_objections(document)


@pytest.mark.parametrize(("is_stored", "verdict"), [(True, "valid"), (False, "invalid")])
def test_eventually_is_judged_after_the_last_input(tmp_path, is_stored, verdict):
    source = f"""import os, select, sys
console = select.poll()
console.register(sys.stdin, select.POLLIN)
mode = "auto" if "mode" in os.listdir() else "off"
while True:
    print("alive")
    if console.poll(500):
        mode = sys.stdin.readline().strip()
        {is_stored} and open("mode", "w").close()
"""
    keys = 'observe.mode = { expression = "mode" }\ninputs = [{ at_s = 1.5, text = "auto" }]'
    rules = "def eventually(boards):\n    assert boards['b1']['mode'] == 'auto', 'not automatic'\n"
    _history, document = simulate_application(tmp_path, source, keys, rules=rules)
    assert (document["verdict"], find_check(document, "eventually")["verdict"]) == (verdict, verdict)


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    ("source", "reason"),
    [
        ("pin = 27", "`observe.open` was never driven"),
        ('expression = "valve.opn"', "`observe.open` never had a value (NameError"),
        ("line = '^open (?P<value>.)'", "`observe.open` never matched"),
    ],
)
def test_rule_over_a_value_that_never_came_is_unknown(tmp_path, source, reason):
    _history, document = simulate_application(tmp_path, IDLE, f"observe.open = {{ {source} }}", rules=NO_RULE)
    assert document["verdict"] == "unknown" and reason in find_check(document, "invariants")["detail"]


def test_large_value_arrives_whole_and_only_from_its_boards(tmp_path):
    source = "table = {n: (b'x', 'é.+ ' * 9, {1.5}, None) for n in range(150)}" + IDLE
    keys = 'observe.table = { expression = "table", boards = ["b2"] }'
    rules = "def eventually(boards):\n    assert boards.get('b1', {}) == {}\n"
    history, document = simulate_application(tmp_path, source, keys, rules=rules, boards=2)
    assert list_observations(history, "b2")[-1] == {"table": dict.fromkeys(range(150), (b"x", "é.+ " * 9, {1.5}, None))}
    assert not list_objections(document)


def test_value_that_is_not_plain_is_refused(tmp_path):
    with pytest.raises(UsageError, match="observe.clock: its value on b1 holds a module"):
        simulate_application(tmp_path, IDLE, 'observe.clock = { expression = "[time]" }', rules=NO_RULE)


@pytest.mark.long
def test_topic_is_observed_by_its_levels():
    tables = {"fault": [{"kind": "isolate", "select": ["b1"], "at_s": 1, "for_s": 3}], "workload": {"keys": 1}}
    sent = {"sent": {"topic": "peers/+/{board}", "payload": '^\\["(?P<value>[a-z]+)'}}
    history, _document = simulate_campaign(load_application("shop", tables, under_test__observe=sent))
    assert list_observations(history)[0] == {"sent": None}
    assert list_observations(history)[-1]["sent"].keys() == {"all", "b2", "b3"}


@pytest.mark.system
@pytest.mark.long
@pytest.mark.parametrize(("stop", "verdict"), [("pin.off()", "valid"), ("pass", "invalid")])
def test_hand_over_in_real_time_is_no_overlap(tmp_path, stop, verdict):
    """b1 closes its valve only just after it has told b2, which the errors of the times cannot show."""
    source = HAND_OVER.format(stop=stop).replace("sleep_ms(2)", "sleep_ms(0)")
    faults = LATE_CUT.replace("at_s = 5", "at_s = 7")
    path = write_application(tmp_path, source, PIN, rules=ONE_OPEN, faults=faults, boards=2, duration_s=8)
    document = run_brownout_json(tmp_path, "run", str(path), "--rig", "virtual", "--seed", "1")
    assert find_check(document, "invariants")["verdict"] == verdict


@pytest.mark.parametrize(("is_stored", "verdict"), [(True, "valid"), (False, "invalid")])
def test_lasts_needs_only_one_board(tmp_path, is_stored, verdict):
    source = f"""import os, select, sys
console = select.poll()
console.register(sys.stdin, select.POLLIN)
level = open("level").read() if "level" in os.listdir() else "0"
while True:
    print("alive", level)
    if console.poll(300):
        level = sys.stdin.readline().strip()
        if {is_stored}:
            with open("level", "w") as file:
                file.write(level)
"""
    keys = """state = { line = '^alive (?P<value>.+)', lasts = true }\ninputs = [{ at_s = 0.5, text = "7" }]"""
    _history, document = simulate_application(tmp_path, source, keys)
    assert (document["verdict"], find_check(document, "agreement")["verdict"]) == (verdict, verdict)
