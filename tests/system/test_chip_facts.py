"""What real chips do and programs overlook: the default campaign finds each oversight, and passes its sound twin."""

from __future__ import annotations

import io
import json
import re
import shutil
from pathlib import Path
from random import Random

import pytest
from brownout.subjects.own_firmware.projects.chip_facts import CHIP_FACTS
from cli_runner import run_brownout, run_brownout_json
from program_boards import run_program

pytestmark = pytest.mark.rest
PROGRAMS = Path(__file__).parent / "devices" / "facts"
# The fact -> the boards that it takes, the outage that shows it, and its source. Paths are those of MicroPython.
CASES = {
    "no rssi": (1, "Wi-Fi lost", "ports/esp32/network_wlan.c: status() raises the error of esp_wifi_sta_get_ap_info"),
    "late notice": (1, "Wi-Fi lost", "ESP-IDF's esp_wifi.h: esp_wifi_set_inactive_time, by default 6 s for a station"),
    "aborted request": (1, "Wi-Fi lost", "ESP-IDF's Wi-Fi guide: on STA_DISCONNECTED, lwIP aborts all TCP connections"),
    "searching": (2, "Wi-Fi lost", "docs/library/espnow.rst: MicroPython re-scans wifi channels"),
    "other channel": (2, "router on another channel", "docs/library/espnow.rst: Disable automatic channel assignment"),
    "short queue": (2, "split", "extmod/modlwip.c: LWIP_INCOMING_PACKET_QUEUE_LEN; ESP-IDF's LWIP_UDP_RECVMBOX_SIZE"),
    "empty receive": (2, "power cut", "docs/library/espnow.rst: timeout_ms is 300_000 by default"),
    "short long": (1, "power cut", "py/binary.c: mp_binary_get_size gives sizeof(long)"),
}


def write_default_campaign(folder, monkeypatch, fact):
    (folder / "app").mkdir(exist_ok=True)
    shutil.copy(PROGRAMS / "board.py", folder / "app")
    shutil.copy(PROGRAMS / f"{fact.replace(' ', '_')}.py", folder / "app" / "main.py")
    monkeypatch.setattr("sys.stdin", io.StringIO(""))
    run_brownout("new", "outage", "--program", "app", "--boards", str(CASES[fact][0]), folder=folder, code=0)


@pytest.mark.long
@pytest.mark.parametrize(
    ("fact", "rig"),
    [
        *((fact, "sim") for fact in CHIP_FACTS),
        pytest.param("searching", "virtual", marks=[pytest.mark.long, pytest.mark.system]),
    ],
)
def test_oversight_is_found_and_named(tmp_path, monkeypatch, fact, rig):
    write_default_campaign(tmp_path, monkeypatch, fact)
    run = ("run", "outage.toml", "--rig", rig, "--seed", "1", "--outage", CASES[fact][1])
    (row,) = (row for row in run_brownout_json(tmp_path, *run)["outages"] if row["result"] != "not tried")
    assert row["result"] == "invalid", row
    assert CHIP_FACTS[fact].remedy in row["detail"]
    (tmp_path / "app" / "sound").touch()
    run_brownout(*run, folder=tmp_path, code=0)


@pytest.mark.long
@pytest.mark.parametrize("fact", CHIP_FACTS)
def test_sound_twin_passes_its_whole_campaign(tmp_path, monkeypatch, fact):
    (tmp_path / "app").mkdir()
    (tmp_path / "app" / "sound").touch()
    write_default_campaign(tmp_path, monkeypatch, fact)
    run_brownout("run", "outage.toml", "--rig", "sim", "--seed", "1", folder=tmp_path, code=0)


@pytest.mark.system
@pytest.mark.parametrize(("kind", "count"), [("esp32", 6), ("pico-w", 4)])
def test_sizes_on_a_virtual_board(tmp_path, kind, count):
    source = """
        import struct
        join()
        link, witness = (socket.socket(socket.AF_INET, socket.SOCK_DGRAM) for _ in range(2))
        link.bind(("", 5000)), witness.bind(("", 5001))
        for number in range(10):
            link.sendto(bytes([number]), ("127.0.0.1", 5000))
        link.sendto("all have arrived", ("127.0.0.1", 5001)), witness.recv(1)
        time.sleep_ms(100)  # longer than a datagram waits for room
        kept = [link.recv(1)[0]]
        link.sendto(bytes([99]), ("127.0.0.1", 5000))
        while kept[-1] != 99:
            kept.append(link.recv(1)[0])
        say(kept, [struct.calcsize(layout) for layout in ("L", "bl", "<bl", "bq")])
    """
    with run_program(tmp_path, source, board=kind) as (board,):
        assert board.next_said() == [[*range(count), 99], [4, 8, 5, 16]]


def test_matches_on_a_pico_have_groups_and_places(tmp_path):
    """The source is ports/rp2/mpconfigport.h, and CPython's `re` is the model."""
    random = Random(1)
    texts = ["".join(random.choices("abcé", k=6)) for _ in range(30)]
    expression = """[
        [[m.groups(), m.span(), m.span(1), m.start(2), m.end(2)] if (m := re.search("(a+)(b)?c", text)) else None,
         re.sub("b+", lambda one: "-" * (one.end() - one.start()), text), re.compile("a").split(text)]
        for text in texts]""".replace("\n", "")
    expected = json.loads(json.dumps(eval(expression, {"re": re, "texts": texts})))
    assert any(match for match, *_ in expected)
    with run_program(tmp_path, f"import re\ntexts = {texts}\nsay(*{expression})", board="pico-w") as (board,):
        assert board.next_said() == expected
