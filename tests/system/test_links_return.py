"""A board whose sign of work needs no network must still get back the links that it had."""

from __future__ import annotations

import pytest
from cli_runner import run_brownout_json

pytestmark = pytest.mark.rest

PROGRAM = """
import machine, network, socket, time
number, heard, link = machine.unique_id()[-1], 0, None
wlan = network.WLAN(network.STA_IF)
wlan.active(True)
{start}
for second in range(9999):
    print("tick")
    time.sleep(1)
    {step}
"""
CAMPAIGN = """
campaign = {{ name = "links", duration_s = 45, boards = {count} }}
under_test = {{ program = "app", board = "{board}", works = {{ line = "^tick" }}, every_s = 5 }}
fault = [{faults}]
"""
WIFI_LOST = '{ kind = "roaming", select = "all", at_s = 20, for_s = 20 }'
NONE_AT_BOOT = WIFI_LOST + ', { kind = "blackout", at_s = 20, for_s = 2 }'
SPLIT = '{ kind = "split", groups = [["b1"], ["b2"]], at_s = 20, for_s = 20 }'
JOIN = "wlan.connect('home', 'example')\n"
JOIN_ONCE = "wlan.config(reconnects=0)\n" + JOIN
JOIN_AGAIN = "if second % 5 == 4 and not wlan.isconnected(): " + JOIN
CALL_BROKER = JOIN + "link = socket.socket()\nlink.connect(('broker.example', 1883))\n"
LINKS = {
    "ESP-NOW": r"""
import espnow
link = espnow.ESPNow()
link.active(True), link.add_peer(b"\xff" * 6)
send, receive = lambda: link.send(b"\xff" * 6, "x"), lambda: link.recv(0)[1]
""",
    "UDP": JOIN
    + """
link = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
link.bind(("", 9)), link.setblocking(False)
send, receive = lambda: link.sendto("x", ("255.255.255.255", 9)), link.read
""",
    "TCP": JOIN
    + """
link = socket.socket()
if number == 1:
    link.bind(("", 9)), link.listen()
    link = link.accept()[0]
else:
    time.sleep(2), link.connect(("192.0.2.101", 9))
link.setblocking(False)
send, receive = lambda: link.write("x"), lambda: link.read(99)
""",
    "MQTT": CALL_BROKER
    + r"""
link.write(b"\x10\x0d\0\4MQTT\4\2\0\0\0\1%d" % number), link.read(4)
link.write(b"\x82\x06\0\1\0\1%d\0" % (3 - number)), link.setblocking(False)
send, receive = lambda: link.write(b"\x30\4\0\1%dx" % number), lambda: link.read(99)
""",
}


def judge(folder, start, step, faults, board="esp32"):
    """Returns the verdict, and what `reconnects` says."""
    (folder / "app").mkdir()
    (folder / "app" / "main.py").write_text(PROGRAM.format(start=start, step=step))
    (folder / "links.toml").write_text(CAMPAIGN.format(count=1 + ("split" in faults), board=board, faults=faults))
    verdict = run_brownout_json(folder, "run", "links.toml", "--rig", "sim", "--seed", "1")
    return verdict["verdict"], next(check["detail"] for check in verdict["checks"] if check["name"] == "reconnects")


@pytest.mark.repeats(keep=5)
@pytest.mark.parametrize(
    ("board", "start", "step", "faults", "expected"),
    [
        pytest.param("esp32", JOIN, "", WIFI_LOST, "valid", id="the driver joins again"),
        pytest.param("esp32", JOIN_ONCE, "", WIFI_LOST, "invalid", id="gives up unasked"),
        pytest.param("esp32", JOIN_ONCE, "wlan.isconnected()", WIFI_LOST, "invalid", id="gives up"),
        pytest.param("esp32", JOIN_ONCE, JOIN_AGAIN, WIFI_LOST, "valid", id="the program joins again"),
        pytest.param("esp32", JOIN, "if second == 5: wlan.active(False)", WIFI_LOST, "valid", id="had left"),
        pytest.param("pico-w", JOIN, "", WIFI_LOST, "valid", id="a Pico's driver joins again"),
        pytest.param("pico-w", JOIN, "", NONE_AT_BOOT, "invalid", id="tries once at boot"),
        pytest.param("pico-w", JOIN, JOIN_AGAIN, NONE_AT_BOOT, "valid", id="keeps trying after boot"),
    ],
)
def test_board_must_join_wifi_again(tmp_path, board, start, step, faults, expected):
    verdict, detail = judge(tmp_path, start, step, faults, board)
    assert (verdict, "did not join Wi-Fi again" in detail) == (expected, expected == "invalid"), detail


@pytest.mark.repeats(keep=3)
@pytest.mark.parametrize(
    ("link", "speaks", "listens", "expected"),
    [
        *((link, "True", "True", "valid") for link in LINKS),
        *((link, "second - heard < 9", "True", "invalid") for link in ("ESP-NOW", "UDP", "MQTT")),
        *(
            pytest.param(link, "True", "number == 1 or second - heard < 9", "invalid", id=f"one goes deaf to {link}")
            for link in ("ESP-NOW", "TCP", "MQTT")
        ),
        pytest.param("ESP-NOW", "number == 1 + (second > 30)", "True", "valid", id="roles change"),
        pytest.param("ESP-NOW", "second in (2, 30)", "True", "unknown", id="no rhythm"),
    ],
)
def test_boards_must_hear_each_other_again(tmp_path, link, speaks, listens, expected):
    step = f"if {speaks}: send()\n    while ({listens}) and receive(): heard = second"
    verdict, detail = judge(tmp_path, LINKS[link], step, SPLIT)
    assert (verdict, "heard nothing more" in detail) == (expected, expected != "valid"), detail


@pytest.mark.parametrize("link", ["ESP-NOW", "TCP", "MQTT"])
def test_boards_that_never_read_each_other_are_not_valid(tmp_path, link):
    verdict, detail = judge(tmp_path, LINKS[link], "send()", SPLIT)
    assert (verdict, "no board ever read" in detail) == ("unknown", True)


def test_board_that_never_logs_in_is_not_valid(tmp_path):
    verdict, detail = judge(tmp_path, CALL_BROKER, "", WIFI_LOST)
    assert (verdict, "never logged in" in detail) == ("unknown", True)
