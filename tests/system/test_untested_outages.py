"""A `valid` must not rest on a guess, on a fault that met nothing, or on the run's own test messages."""

from __future__ import annotations

import pytest
from cli_runner import run_brownout_json

pytestmark = pytest.mark.rest

PROGRAM = """
import network, time
wlan = network.WLAN(network.STA_IF)
wlan.active(True), wlan.connect("home", "example")
def save():
    with open("data", "w") as file:
        file.write("x")
{start}
for second in range(9999):
    print("tick"), time.sleep(1)
    {step}
"""
CAMPAIGN = """
campaign = {{ name = "gaps", duration_s = 25, boards = 1 }}
fault = [{faults}]
[under_test]
program = "app"
works = {{ line = "^tick" }}
writes_within_s = 4
{keys}
"""
BY_KIND = "by_kind = true\n"
WIFI_LOST = '{ kind = "roaming", select = "all", at_s = 8, for_s = 12 }'
NONE_AT_BOOT = WIFI_LOST + ', { kind = "blackout", at_s = 8, for_s = 2 }'
WRITE_CUT = '{ kind = "cut_mid_write", select = "all", at_s = 8, for_s = 1 }'
JOIN_AGAIN = "if second % 5 == 4 and not wlan.isconnected(): wlan.disconnect(), wlan.connect('home', 'example')"


def judge(folder, faults, keys="", start="", step=""):
    """Returns the verdict, its rows by kind of outage, and its notes."""
    (folder / "app").mkdir()
    (folder / "app" / "main.py").write_text(PROGRAM.format(start=start, step=step))
    (folder / "gaps.toml").write_text(CAMPAIGN.format(faults=faults, keys=keys))
    verdict = run_brownout_json(folder, "run", "gaps.toml", "--rig", "sim", "--seed", "1")
    return verdict["verdict"], {row["outage"]: row for row in verdict["outages"]}, " ".join(verdict.get("notes", ()))


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize(
    ("start", "step", "expected"), [("", "", "not applicable"), ("save()", "", "not tried"), ("", "save()", "valid")]
)
def test_cut_in_a_write_needs_a_write(tmp_path, start, step, expected):
    verdict, rows, _notes = judge(tmp_path, WRITE_CUT, BY_KIND, start, step)
    assert (verdict, rows["power cut in a write"]["result"]) == ("valid", expected)


@pytest.mark.parametrize(
    ("start", "faults"),
    [
        ("class Cloud: connect = publish = subscribe = print", WIFI_LOST),
        ("", '{ kind = "broker_kill", at_s = 8, for_s = 5 }'),
    ],
    ids=["it has a client", "the campaign has a broker"],
)
def test_board_that_never_calls_its_broker_is_not_valid(tmp_path, start, faults):
    assert judge(tmp_path, faults, start=start)[0] == "unknown"


@pytest.mark.long
@pytest.mark.parametrize(
    ("keys", "start", "step", "warning"),
    [
        pytest.param(BY_KIND, "", "", "but invalid on the pico-w", id="only an ESP32 keeps trying"),
        pytest.param("", "", "", "the kind of board is a guess", id="one run"),
        pytest.param(BY_KIND, "# For the ESP32.", "", "but invalid on the pico-w", id="words prove nothing"),
        pytest.param(BY_KIND, "", JOIN_AGAIN, "", id="sound on both"),
        pytest.param(BY_KIND, "import esp32", "", "", id="the program tells"),
        pytest.param(BY_KIND + 'board = "esp32"', "", "", "", id="the campaign tells"),
    ],
)
def test_verdict_that_rests_on_the_default_board_says_so(tmp_path, keys, start, step, warning):
    verdict, _rows, notes = judge(tmp_path, NONE_AT_BOOT, keys, start, step)
    assert verdict == "valid" and warning in notes and ("`board`" in notes) == bool(warning), notes


SILENT_SWITCH = r"""
import socket, time
for attempt in range(99):
    link = socket.socket()
    try:
        link.connect(("broker.example", 1883))
        link.write(b"\x10\x0d\0\4MQTT\4\2\0\0\0\1a\x82\x08\0\1\0\3set\0"), link.read(9)
        while link.recv(999) if {reads} else True:
            time.sleep(4)
    except OSError:
        time.sleep(1)
"""
DELIVERY_CAMPAIGN = """
campaign = { name = "silent", duration_s = 12, boards = 1 }
fault = [{ kind = "broker_kill", at_s = 5, for_s = 2 }]
[under_test]
program = "main.py"
works = { topic = "set" }
every_s = 1
ask = { every_s = 0.5, text = "on", topic = "set" }
"""


@pytest.mark.parametrize(("reads", "expected"), [("attempt == 0", "invalid"), ("True", "valid")])
def test_delivery_shows_a_recovery_only_if_it_is_read(tmp_path, reads, expected):
    (tmp_path / "main.py").write_text(SILENT_SWITCH.format(reads=reads))
    (tmp_path / "silent.toml").write_text(DELIVERY_CAMPAIGN)
    verdict = run_brownout_json(tmp_path, "run", "silent.toml", "--rig", "sim", "--seed", "1")
    assert verdict["verdict"] == expected, verdict["checks"]
