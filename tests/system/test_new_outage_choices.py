"""`new outage` chooses its signal, its advice and its chip from what it has observed."""

from __future__ import annotations

import io

import pytest
from brownout.config.campaign.file import load_campaign
from brownout.subjects.own_firmware.wizard.listening import ObservedMqttClient
from brownout.subjects.own_firmware.wizard.suggestions import build_suggestions
from cli_runner import run_brownout_json, run_in_process

pytestmark = pytest.mark.rest

JOIN = """
import network, socket, time
wlan = network.WLAN(network.STA_IF)
wlan.active(True)
wlan.connect("home", "example")
time.sleep(2)
"""
LOG_IN = r"""
link = socket.socket()
link.connect(socket.getaddrinfo("broker.example", 1883)[0][-1])
link.write(b"\x10\x0d\0\4MQTT\4\2\0\0\0\1a")
link.read(4)
"""
PUBLISH = r"link.write(b'\x30\x06\0\3lux7')"


def accept_defaults(folder, monkeypatch, source):
    (folder / "app").mkdir()
    (folder / "app" / "main.py").write_text(source)
    monkeypatch.setattr("sys.stdin", io.StringIO(""))
    return run_in_process("new", "outage", "--program", "app", folder=folder)


def read_under_test(folder):
    return load_campaign(str(folder / "outage.toml")).under_test


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    ("burst_s", "line_count", "ending"),
    [(20, 10**6, ""), (90, 10**6, ""), (20, 50, "1 / 0"), (20, 50, "time.sleep(9999)")],
)
def test_signal_that_stopped_is_not_the_default(tmp_path, monkeypatch, burst_s, line_count, ending):
    burst = f"for _ in range({burst_s // 2}): {PUBLISH}, time.sleep(2)\n"
    lines = f"for _ in range({line_count}): print('balanced'), time.sleep(10)\n"
    result = accept_defaults(tmp_path, monkeypatch, JOIN + LOG_IN + burst + lines + ending)
    assert "warning: even without any outage" in result.stderr
    assert read_under_test(tmp_path).works == ("line", "^balanced")
    run = ("run", "outage.toml", "--rig", "sim", "--seed", "1", "--outage", "power cut")
    assert run_brownout_json(tmp_path, *run)["verdict"] == "valid"


def test_burst_of_the_last_boot_is_known_from_the_one_before():
    client = ObservedMqttClient("", client_ids=["a"], topics=[(at_s, "lux") for at_s in (1, 2, 3, 4, 31, 32, 33, 34)])
    lines = {"b1": [(at_s, "balanced") for at_s in range(1, 35)]}
    suggestions = build_suggestions(lines, {"b1": client}, start_times_s=[0, 30], ended_s=34)
    assert [suggestion.example for suggestion in suggestions] == ["balanced", "lux"]


CAUGHT = "try: open('offsets.json')\nexcept OSError as error: print('no offsets', error)\n"


@pytest.mark.parametrize(
    ("source", "advice"),
    [
        ("import machine\nclass NoProbe(Exception): pass\nmachine.I2C(0).scan()\nraise NoProbe('id')", "on its I2C"),
        ("open('site.txt')", "probably site.txt;"),
    ],
)
def test_advice_is_about_the_exception_that_ended_it(tmp_path, monkeypatch, source, advice):
    result = accept_defaults(tmp_path, monkeypatch, CAUGHT + source)
    assert (result.returncode, advice in result.stderr, "offsets.json" in result.stderr) == (4, True, False)


@pytest.mark.long
def test_slow_program_is_not_refused_for_an_error_that_it_caught(tmp_path, monkeypatch):
    source = CAUGHT + "import time\nwhile True: print('measured'), time.sleep(12)"
    assert accept_defaults(tmp_path, monkeypatch, source).returncode == 0


OPTIONAL_ESP = "try: import esp\nexcept ImportError: pass\n"
REPORT = LOG_IN + f"while True: {PUBLISH}, time.sleep(1)\n"


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    "start",
    [
        "assert wlan.status() == 3\n",
        "while wlan.status() != 3: print('.'), time.sleep(1)\n",
        "import rp2\nassert wlan.status() == 3\n",
    ],
)
def test_code_with_signs_of_both_chips_gets_the_one_that_works(tmp_path, monkeypatch, start):
    result = accept_defaults(tmp_path, monkeypatch, OPTIONAL_ESP + JOIN + start + REPORT)
    assert result.returncode == 0, result.stderr
    assert ("also trying --board pico-w" in result.stderr) == ("rp2" not in start)
    assert (read_under_test(tmp_path).board, read_under_test(tmp_path).works) == ("pico-w", ("topic", "lux"))


@pytest.mark.long
def test_failure_on_both_chips_is_told_for_each(tmp_path, monkeypatch):
    result = accept_defaults(tmp_path, monkeypatch, OPTIONAL_ESP + "import rp2\n1 / 0")
    assert result.returncode == 4
    assert all(text in result.stderr for text in ("signs of both", "With --board pico-w", "With --board esp32"))
