"""Simulated and virtual boards answer the probes as stock images did. tools/probe_chips.py records those answers."""

import json
import re
from pathlib import Path

import pytest
from brownout import load_rig, plan, read_campaign, simulate
from brownout.subjects.own_firmware.boards.error_constants import fold_error_constants
from probe_chips import CHIPS_FOLDER, list_programs, read_answers
from program_boards import run_program

BOARDS = {"esp32": "esp32", "rp2": "pico-w"}
RECORDED_RELEASE = "1.27"
MANUAL = Path(__file__).parents[2] / "docs" / "reference" / "outage-tests.md"
# Each boot runs the next program, and the last one says that it is done.
MAIN = """
import os, time
names = sorted(name for name in os.listdir() if name.startswith("program"))
if names:
    os.rename(names[0], "current")
    execfile("current")
while True:
    print("said []")
    time.sleep(1)
"""
CAMPAIGN = """
campaign = {{ name = "probes", duration_s = 1, boards = 1 }}
[under_test]
program = "app"
board = "{board}"
micropython = "{release}"
works = {{ line = "^said" }}
back_within_s = 120
"""
UNASKED_STATION = """
import espnow, network, time
wlan, radio, everybody = network.WLAN(), espnow.ESPNow(), bytes([255] * 6)
wlan.active(True)
wlan.config(reconnects=0)
wlan.connect("home", "example")
radio.active(True)
radio.add_peer(everybody)
for beat in range(1000):
    radio.send(everybody, str(beat))
    time.sleep_ms(200)
    while radio.any():
        print("heard", int(radio.recv(0)[1]))
"""
ROAMING_CAMPAIGN = """
campaign = { name = "roaming", duration_s = 15, boards = 2 }
under_test = { program = "main.py", board = "esp32", works = { line = "^heard" }, every_s = 1 }
fault = [{ kind = "roaming", select = ["b1"], at_s = 2, for_s = 12 }]
"""


def read_recorded_answers(platform):
    answers = json.loads((CHIPS_FOLDER / "answers" / f"{platform}.json").read_text())
    image = answers.pop("image")
    assert (image[0], image[2].rpartition(".")[0]) == (platform, RECORDED_RELEASE)
    return answers


def list_limits():
    """The probes that the manual's table of differences names."""
    table = MANUAL.read_text().partition("### Where a chip answers differently")[2].partition("\n## ")[0]
    return set(re.findall(r"`(\w+\.\w+)` \|$", table, re.MULTILINE))


def run_in_simulator(folder, board):
    (folder / "app" / "main.py").write_text(MAIN)
    (folder / "probes.toml").write_text(CAMPAIGN.format(board=board, release=RECORDED_RELEASE))
    rig = load_rig("sim")
    history = simulate(plan(read_campaign(folder / "probes.toml"), rig, 1), rig).history
    return [event.fields["text"] for event in history.events if event.kind == "line"]


def run_on_virtual_board(folder, board):
    with run_program(folder, MAIN, board=board, roles={"b1": {"micropython": RECORDED_RELEASE}}) as (virtual_board,):
        virtual_board.next_said()
        return virtual_board.lines


@pytest.mark.long
@pytest.mark.parametrize("platform", BOARDS)
@pytest.mark.parametrize("run_probes", [run_in_simulator, pytest.param(run_on_virtual_board, marks=pytest.mark.system)])
def test_board_answers_as_its_stock_image(tmp_path, run_probes, platform):
    recorded = read_recorded_answers(platform)
    has_radio = any(name.startswith("network.") for name in recorded)
    (tmp_path / "app").mkdir()
    for number, source in enumerate(list_programs(("home", "example") if has_radio else ())):
        (tmp_path / "app" / f"program{number:02}.py").write_text(source)
    lines = run_probes(tmp_path, BOARDS[platform])
    answers = read_answers(lines)
    assert answers.keys() >= recorded.keys(), "\n".join(lines[-30:])
    differing = {name for name in recorded if answers[name] != recorded[name]}
    unexplained = [f"{name}: {answers[name]}, not {recorded[name]}" for name in sorted(differing - list_limits())]
    assert not unexplained, "\n".join(unexplained)
    print(f"{len(recorded) - len(differing)} of {len(recorded)} agree")
    assert len(differing) <= 0.05 * len(recorded), differing


def test_error_constants_are_folded_only_in_code():
    source = b"""if code in (errno.ETIMEDOUT, errno.EIO, self.errno.ETIMEDOUT):  # isn't errno.ETIMEDOUT
    print("errno.ETIMEDOUT \\" #", errno.ETIMEDOUT)"""
    expected = source.replace(b"(errno.ETIMEDOUT", b"(116" + b" " * 12).replace(
        b", errno.ETIMEDOUT", b", 116" + b" " * 12
    )
    assert fold_error_constants({"a.py": source, "a.txt": source}, {"ETIMEDOUT": 116}) == {
        "a.py": expected,
        "a.txt": source,
    }


@pytest.mark.rest
def test_station_gives_up_although_nobody_asks_for_its_state(tmp_path):
    """One that went on searching for its router would miss most ESP-NOW frames."""
    (tmp_path / "main.py").write_text(UNASKED_STATION)
    (tmp_path / "c.toml").write_text(ROAMING_CAMPAIGN)
    rig = load_rig("sim")
    history = simulate(plan(read_campaign(tmp_path / "c.toml"), rig, 1), rig).history
    lines = [event.fields["text"] for event in history.events if (event.kind, event.board) == ("line", "b1")]
    beats = [int(line.split()[1]) for line in lines if line.startswith("heard")]
    assert set(range(5, 60)) <= set(beats)
