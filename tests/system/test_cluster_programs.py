"""Small programs whose boards share a state or a leader: each bug is found, and its sound twin passes, on each link."""

from __future__ import annotations

import csv
import json
import shutil
import subprocess
import sys
from itertools import product
from pathlib import Path

import pytest
from brownout.history.folder import load_history
from cli_runner import run_brownout, run_brownout_json
from namespace_bench import TIMEOUT_S, NamespaceBench
from slow_host import findings_by_check
from true_stories import require_true_story

pytestmark = pytest.mark.system
PROGRAMS = Path(__file__).parent / "devices" / "cluster"
HEAD = """
fault = [{fault}]
[campaign]
name = "cluster"
duration_s = {duration_s}
boards = 3
[checks]
converge_within_s = 4
[under_test]
works = {{ line = "^(colour|role)" }}
alone = false
every_s = 2
back_within_s = 10
"""
STATE = "state = { line = '^colour (?P<value>\\S+)(?: in (?P<key>\\S+))?' }\n"
ROLES = 'leads = { line = "leading" }\nfollows = { line = "following" }\n'
SPLIT = '{ kind = "split", groups = [["b1", "b2"], ["b3"]], at_s = 1, for_s = 3 }'
CUT = '{ kind = "cut", select = ["b1"], at_s = 3, for_s = 1 }'
# The program -> its fault, its keys, the campaign's duration, and what the check says of the bug.
CASES = {
    "only_on_change": (
        SPLIT,
        STATE + 'inputs = [{ each_fault = true, text = "blue" }]',
        4,
        'b3 still shows "off"',
    ),
    "lost_update": (
        '{ kind = "one_way", from = ["b1"], to = ["b2"], at_s = 1, for_s = 4 }',
        STATE + 'inputs = [{ at_s = 2.5, text = "hall red" }, { at_s = 3.5, text = "porch blue" }]',
        5,
        'b2 still shows "off" for hall',
    ),
    "two_leaders": (
        '{ kind = "split", groups = [["b1"], ["b2", "b3"]], at_s = 1, for_s = 5 }',
        ROLES,
        6,
        "b1 and b2 both lead",
    ),
    "never_rejoin": (
        CUT,
        STATE + 'needs = { others = ["b1"] }\ninputs = [{ at_s = 1, text = "red" }, { at_s = 7, text = "blue" }]',
        7,
        "still shows",
    ),
    "restarted_counter": (
        CUT,
        STATE + 'inputs = [{ at_s = 1, text = "red" }, { at_s = 2, text = "green" }, { at_s = 7, text = "blue" }]',
        7,
        "still shows",
    ),
    "newest_timestamp": (
        '{ kind = "jump", select = ["b1"], years = -3, at_s = 2 }, ' + SPLIT.replace("at_s = 1", "at_s = 3"),
        STATE + 'inputs = [{ at_s = 1, text = "red" }, { at_s = 4.5, text = "blue" }]',
        6,
        'still shows "red"',
    ),
}
SAMPLE = [("only_on_change", "mqtt", False), ("two_leaders", "espnow", True)]


def write_campaign(folder, program, extra=""):
    fault, keys, duration_s, _ = CASES[program]
    (folder / "cluster.toml").write_text(HEAD.format(fault=fault, duration_s=duration_s) + f"{keys}\n{extra}")


def copy_program(folder, program, link):
    folder.mkdir()
    for source, name in ((f"{program}.py", "main.py"), ("board.py", "board.py"), (f"links/{link}.py", "link.py")):
        shutil.copy(PROGRAMS / source, folder / name)


def write_virtual_campaign(folder, program, link, is_sound):
    copy_program(folder / "app", program, link)
    settings = json.dumps({"name": "{board}", "sound": is_sound, "host": "broker.example", "port": 1883})
    write_campaign(folder, program, f"program = 'app'\nfiles = {{ 'settings.json' = '{settings}' }}")


def require_right_verdict(folder, program, is_sound, *options):
    document = run_brownout_json(folder, "run", "cluster.toml", "--seed", "1", *options, allowed_codes=(0, 1, 3))
    name, findings = "one leader" if program == "two_leaders" else "agreement", findings_by_check(document["checks"])
    check = next(check for check in document["checks"] if check["name"] == name)
    if is_sound:
        assert not findings and check["tested"], (findings, check["detail"])
    else:
        assert list(findings) == [name] and check["verdict"] == "invalid", findings
        assert CASES[program][3] in check["detail"]
        run_folder = max((folder / "runs").iterdir())
        require_true_story(document, load_history(run_folder))
        assert '<li class="offence">' in (run_folder / "report.html").read_text()


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize(
    ("program", "link", "is_sound", "rig"),
    [
        *(
            pytest.param(*case, "sim", marks=() if case in SAMPLE else pytest.mark.rest)
            for case in product(CASES, ("mqtt", "udp", "espnow"), (False, True))
        ),
        *(pytest.param(*case, "virtual", marks=pytest.mark.rest) for case in SAMPLE),
    ],
)
def test_bug_is_found_and_its_twin_passes(tmp_path, program, link, is_sound, rig):
    write_virtual_campaign(tmp_path, program, link, is_sound)
    require_right_verdict(tmp_path, program, is_sound, "--rig", rig)


@pytest.mark.long
def test_study_has_the_figures(tmp_path):
    write_virtual_campaign(tmp_path, "only_on_change", "udp", True)
    run_brownout("sweep", "cluster.toml", "--rig", "virtual", "--seeds", "1-1", code=0, folder=tmp_path)
    (row,) = csv.DictReader((tmp_path / "studies" / "cluster" / "runs.csv").read_text().splitlines())
    assert float(row["spread_ms"]) > float(row["store_catch_up_ms"]) >= 0


ROLES_CAMPAIGN = """
fault = [{ kind = "cut", select = ["b2"], at_s = 1, for_s = 2 }]
[campaign]
name = "cluster"
duration_s = 3
boards = 2
[checks]
converge_within_s = 2
[under_test]
program = { b1 = "panel.py", others = "lamp.py" }
files = { "word.txt" = { b1 = "one", others = "two" } }
works = { line = "^alive" }
every_s = 2
state = { expression = "{'presses': presses, 'level': sensor.read_u16() > 30000}" }
inputs = [{ each_fault = true, pin = 4 }, { at_s = 0, pin = 34, level = 0.5, for_s = 0, boards = ["b1", "b2"] }]
"""
LAMP = """
import machine, time
presses, sensor = 0, machine.ADC(machine.Pin(34))
def count(_pin):
    global presses
    presses += 1
# button
while True:
    print("alive", open("word.txt").read())
    time.sleep(0.5)
"""


@pytest.mark.rest
@pytest.mark.parametrize("rig", ["sim", pytest.param("virtual", marks=pytest.mark.long)])
def test_roles_pins_and_expressions(tmp_path, rig):
    button = "machine.Pin(4, machine.Pin.IN, machine.Pin.PULL_UP).irq(count, machine.Pin.IRQ_FALLING)"
    (tmp_path / "panel.py").write_text(LAMP.replace("# button", button))
    (tmp_path / "lamp.py").write_text(LAMP)
    (tmp_path / "cluster.toml").write_text(ROLES_CAMPAIGN)
    document = run_brownout_json(tmp_path, "run", "cluster.toml", "--rig", rig, allowed_codes=(1, 3))

    # The press counts once, on b1 alone. The level at the analogue pin reaches both, and outlasts the cut.
    finding = next(check["detail"] for check in document["checks"] if check["name"] == "agreement")
    assert 'b2 still shows "0" for presses' in finding and "level" not in finding and 'b1 shows "1"' in finding
    consoles = {path.name[:2]: path.read_text() for path in tmp_path.glob("runs/*/serial/b*")}
    assert "alive one" in consoles["b1"] and "alive two" in consoles["b2"]
    assert '"level": "True"' in consoles["b2"].rpartition("the board starts")[2]


@pytest.mark.long
@pytest.mark.parametrize("is_sound", [False, True])
def test_bench_gives_the_same_verdicts_over_mqtt(tmp_path, is_sound):
    copy_program(tmp_path / "app", "only_on_change", "mqtt")
    write_campaign(tmp_path, "only_on_change")
    with NamespaceBench(tmp_path, {"east": ["b1", "b2", "b3"]}) as bench:
        for name, password in json.loads((tmp_path / "secrets" / "passwords.json").read_text()).items():
            if name in ("b1", "b2", "b3"):
                board = bench.rig.board(name)
                login = {"host": bench.rig.broker.host, "port": board.mqtt_port, "name": name, "password": password}
                (tmp_path / "app" / "settings.json").write_text(json.dumps(login | {"sound": is_sound}))
                mpremote = [sys.executable, "-m", "mpremote", "connect", board.port, "resume", "cp"]
                subprocess.run([*mpremote, *(tmp_path / "app").iterdir(), ":"], check=True, timeout=TIMEOUT_S)
        require_right_verdict(tmp_path, "only_on_change", is_sound)
        if is_sound:  # no board restarts, so nothing tests whether its value lasts
            campaign = tmp_path / "cluster.toml"
            campaign.write_text(campaign.read_text().replace("state = {", "state = { lasts = true,"))
            assert "`lasts` went untested" in run_brownout("run", "cluster.toml", folder=tmp_path, code=3).stdout
