"""A run names what it could not test, and a twin without that gap gets no such line."""

from __future__ import annotations

import json

import pytest
from cli_runner import run_in_process

pytestmark = pytest.mark.rest

PROGRAM = """
import machine, network, socket, time
{start}
while True:
    print("tick"), time.sleep(1)
    {step}
"""
JOIN = "wlan = network.WLAN(); wlan.active(True); wlan.connect('home', 'example')\n"
OPEN_UDP = JOIN + "link = socket.socket(2, socket.SOCK_DGRAM); link.bind(('', 4000)); link.setblocking(False)\n"
TALK = "link.sendto('hi', ('255.255.255.255', 4000)), [link.read() for _ in range(4)]"
SERVER = """
server = socket.socket()
server.bind(("", 80)), server.listen()
while True:
    visitor = server.accept()[0]
    try:
        visitor.recv(999), visitor.send("<p>")
    except OSError:
        pass
    visitor.close()
"""
CAMPAIGN = """
campaign = {{ name = "spots", duration_s = 14, boards = 2 }}
fault = [{{ {fault}, at_s = 6, for_s = 3 }}]
[under_test]
{keys}
"""
CUT, SPLIT = 'kind = "cut", select = ["b2"]', 'kind = "split", groups = [["b1"], ["b2"]]'
COPIES = 'works.line = "^tick"\nprogram = "one.py"\n'
ROLES = 'works.line = "^tick"\nprogram = { b1 = "one.py", others = "two.py" }\n'
BY_KIND = "by_kind = true\n"


def judge(folder, keys, start="", step="", fault=CUT):
    """Returns the verdict's document, and the closing screen from the verdict on."""
    for name in ("one.py", "two.py"):
        (folder / name).write_text(PROGRAM.format(start=start, step=step))
    (folder / "spots.toml").write_text(CAMPAIGN.format(fault=fault, keys=keys))
    result = run_in_process("run", "spots.toml", "--rig", "sim", "--seed", "1", folder=folder)
    assert "(campaign spots" in result.stdout, result.stderr
    document = json.loads(next(folder.glob("runs/*/verdict.json")).read_text())
    return document, result.stdout.rpartition("(campaign spots")[2]


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    ("keys", "device", "detail"),
    [
        pytest.param(COPIES, "SPI(1).read(1)", "any link over SPI was not tested", id="radio or sensor"),
        pytest.param(ROLES + BY_KIND, "UART(1).any()", "any link over UART was not tested", id="in a trial"),
        pytest.param(COPIES, "SPI(1).write(b'x')", "", id="display"),
    ],
)
def test_partition_claims_nothing_about_a_bus(tmp_path, keys, device, detail):
    document, ending = judge(tmp_path, keys, f"{OPEN_UDP}machine.{device}", TALK, SPLIT)
    (row,) = (row for row in document["outages"] if row["outage"] == "split")
    assert (document["verdict"], row["detail"]) == ("valid", detail)
    assert f"not tested: the device on the {device.partition('(')[0]} of b1 and b2" in ending


@pytest.mark.parametrize(
    ("call", "expected"),
    [("read(1)", "unknown"), ("init(); machine.Pin(4).irq(print)", "unknown"), ("write(b'x')", "valid")],
)
def test_roles_with_displays_are_not_taken_to_have_a_radio(tmp_path, call, expected):
    assert judge(tmp_path, ROLES, f"machine.SPI(1).{call}")[0]["verdict"] == expected


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize(
    ("keys", "start", "step", "gaps"),
    [
        pytest.param(COPIES, "machine.UART(1).read()", "", ["the UART of b1 and b2"], id="copies with a radio"),
        pytest.param(COPIES, "", "", [], id="copies by themselves"),
        pytest.param(ROLES, "", "", ["b1 and b2 exchanged nothing"], id="roles apart"),
        pytest.param(ROLES + BY_KIND, "", "", ["b1 and b2 exchanged nothing"], id="roles apart in trials"),
        pytest.param(ROLES + BY_KIND, OPEN_UDP, TALK, ["has no `state`"], id="roles that talk"),
        pytest.param(
            COPIES,
            OPEN_UDP + "import bluetooth; bluetooth.BLE()",
            TALK,
            ["Bluetooth", "has no `state`"],
            id="second link",
        ),
        pytest.param(COPIES, "machine.SDCard()", "", ["an SD card"], id="card"),
        pytest.param(COPIES, JOIN, "", ["joined Wi-Fi but opened none"], id="idle station"),
        pytest.param(COPIES + BY_KIND + "heap_kib = 320", "", "", ["`heap_kib` is 320"], id="more memory"),
        pytest.param(COPIES + "heap_kib = 100", "", "", [], id="less memory"),
    ],
)
def test_closing_screen_names_the_gap(tmp_path, keys, start, step, gaps):
    document, ending = judge(tmp_path, keys, start, step)
    assert document["verdict"] == "valid"
    assert all(gap in ending for gap in gaps) and ending.count("not tested:") == len(gaps), ending


@pytest.mark.parametrize(
    ("board", "rest_s", "is_spared"), [("pico-w", 0, True), ("esp32", 14, True), ("esp32", 0, False)]
)
def test_server_whose_requests_were_spared_is_named(tmp_path, board, rest_s, is_spared):
    keys = f'program = "one.py"\nworks.http = "http://{{address}}/"\nboard = "{board}"\nevery_s = 40\n'
    keys += "back_within_s = 80"
    document, ending = judge(
        tmp_path, keys, f"{JOIN}{SERVER}    time.sleep({rest_s})", fault='kind = "roaming", select = "all"'
    )
    assert (document["verdict"], "in the middle of a request" in ending) == ("valid", is_spared)
