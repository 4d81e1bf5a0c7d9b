"""`new outage` suggests a test message only if it has seen it work, so that a sound device is valid by default."""

from __future__ import annotations

import io
import random

import pytest
from brownout.config.campaign.file import load_campaign
from cli_runner import run_brownout_json, run_in_process

pytestmark = pytest.mark.rest

# It takes one command each time round its loop, and reports each time unless `reports` is false.
VALVE = r"""
import network, select, socket, time
wlan = network.WLAN(network.STA_IF)
wlan.active(True)
wlan.connect("home", "example")
time.sleep({start_s})
status, connection_count = b"ok", 0

def receive(link):
    head = link.read(2)
    if len(head) < 2:
        raise OSError("closed")
    return link.read(head[1])

def publish(link, topic, text):
    link.write(bytes((0x30, 2 + len(topic) + len(text), 0, len(topic))) + topic + text)

while True:
    link = socket.socket()
    link.settimeout(3)
    try:
        link.connect(socket.getaddrinfo("broker.example", 1883)[0][-1])
        link.write(b"\x10\x0d\0\4MQTT\4\2\0\0\0\1a")
        receive(link)
        connection_count += 1
        if {subscribes}:
            link.write(b"\x82\x0e\0\1\0\x09valve/set\0")
            receive(link)
        poller = select.poll()
        poller.register(link, select.POLLIN)
        while True:
            if poller.poll(0):
                text = receive(link)[11:]
                if {listens}:
                    {reaction}
            if {reports}:
                publish(link, b"valve/status", status)
            time.sleep({period_s})
    except OSError:
        link.close()
        time.sleep(1)
"""
USUAL = {"start_s": 1, "subscribes": True, "listens": True, "reaction": "pass", "reports": True, "period_s": 1}
ONLY_AT_FIRST = "connection_count == 1"
SAVE = "with open('setting', 'wb') as file: file.write(text)"


def write_valve(folder, **habits):
    (folder / "app").mkdir(exist_ok=True)
    (folder / "app" / "main.py").write_text(VALVE.format(**USUAL | habits))


def accept_defaults(folder, monkeypatch, **habits):
    write_valve(folder, **habits)
    monkeypatch.setattr("sys.stdin", io.StringIO(""))
    result = run_in_process("new", "outage", "--program", "app", "--board", "esp32", folder=folder)
    assert result.returncode == 0, result.stderr
    return load_campaign(str(folder / "outage.toml"))


def run_broker_restart(folder):
    """The other faults are deleted, since a run with --outage does not have to test `ask`."""
    head, *faults = (folder / "outage.toml").read_text().split("[[fault]]")
    restart = next(fault for fault in faults if '"broker_kill"' in fault)
    first_time = next(line for line in faults[0].splitlines() if line.startswith("at_s"))
    lines = [first_time if line.startswith("at_s") else line for line in restart.splitlines()]
    (folder / "restart.toml").write_text(head + "[[fault]]" + "\n".join(lines))
    duration_s = load_campaign(str(folder / "restart.toml")).faults[0].end_s + 5
    text = (folder / "restart.toml").read_text().replace("duration_s = ", f"duration_s = {duration_s} # ")
    (folder / "restart.toml").write_text(text)
    return run_brownout_json(folder, "run", "restart.toml", "--rig", "sim", "--seed", "1")["verdict"]


def test_valve_that_never_answers_is_judged_by_its_subscription(tmp_path, monkeypatch):
    campaign = accept_defaults(tmp_path, monkeypatch)
    assert campaign.under_test.ask is None and "retained_command" in campaign.kinds
    assert run_broker_restart(tmp_path) == "valid"
    write_valve(tmp_path, subscribes=ONLY_AT_FIRST)
    assert run_broker_restart(tmp_path) == "invalid"


@pytest.mark.long
@pytest.mark.parametrize(
    ("habits", "text"),
    [
        ({"reaction": "text == b'on' and print('opened')", "period_s": 0.2}, "on"),
        ({"reaction": "print('got', text)", "period_s": 10}, "{count}"),
        ({"reaction": "status = text", "period_s": 4}, "{count}"),
    ],
    ids=["knows one word", "is slow", "reports its setting"],
)
def test_answer_that_was_seen_is_expected_after_an_outage(tmp_path, monkeypatch, habits, text):
    request = accept_defaults(tmp_path, monkeypatch, **habits).under_test.ask
    assert (request.text, request.unanswered) == (text, False)
    assert run_broker_restart(tmp_path) == "valid"
    write_valve(tmp_path, **habits, listens=ONLY_AT_FIRST)
    assert run_broker_restart(tmp_path) == "invalid"


@pytest.mark.long
@pytest.mark.parametrize(
    "habits",
    [{"reaction": SAVE}, {"reaction": "print('moved')", "reports": False, "period_s": 1.3}],
    ids=["makes it write", "makes it work"],
)
def test_message_with_another_effect_needs_no_answer(tmp_path, monkeypatch, habits):
    campaign = accept_defaults(tmp_path, monkeypatch, **habits)
    assert campaign.under_test.ask.unanswered
    assert (sum(fault.kind == "cut_mid_write" for fault in campaign.faults) > 1) == (habits["reaction"] == SAVE)
    assert run_broker_restart(tmp_path) == "valid"


@pytest.mark.long
@pytest.mark.parametrize("seed", range(8))
def test_sound_valve_is_valid_whatever_its_reaction(tmp_path, monkeypatch, seed):
    draw = random.Random(seed)
    reactions = ["status = text", "print('moved')", "publish(link, b'valve/done', text)", "print('got', text)"]
    habits = {"start_s": round(draw.uniform(0.5, 5), 2), "period_s": round(2 ** draw.uniform(-1, 2), 2)}
    accept_defaults(tmp_path, monkeypatch, reaction=reactions[seed % len(reactions)], **habits)
    assert run_broker_restart(tmp_path) == "valid"
