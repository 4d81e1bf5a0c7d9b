"""A finding names the line at which a simulated program is stuck, and blames an outage only for what it caused."""

from __future__ import annotations

import pytest
from brownout import load_rig, plan, read_campaign
from brownout.subjects.own_firmware.checks.code_places import describe_stacks
from brownout.subjects.own_firmware.lab.second_runs import inspect_board
from cli_runner import run_brownout_json

pytestmark = pytest.mark.rest
CAMPAIGN = """
fault = [{ kind = "roaming", select = ["b1"], at_s = 8, for_s = 12 }]
[campaign]
name = "small"
duration_s = 22
boards = 1
[under_test]
program = "app"
board = "esp32"
works = { line = "^alive" }
alone = false
every_s = 1
back_within_s = 15
"""
FIRST_LINE = "import _thread, asyncio, machine, network, time; print('alive')"
SPINS = """
def stuck():
    while True: pass
stuck()
"""
CATCHES_EVERYTHING = """
def stuck():
    while True:
        try:
            time.sleep(99)
        except:
            time.sleep(1)
stuck()
"""
RESETS_AT_THE_END = """
try:
    time.sleep(99)
finally:
    machine.reset()
"""
TASKS = """
async def stuck():
    await asyncio.Event().wait()
async def work():
    await stuck()
async def main():
    asyncio.create_task(work())
    await asyncio.sleep(99)
asyncio.run(main())
"""
DEADLOCK = """
lock = _thread.allocate_lock()
def stuck():
    lock.acquire()
lock.acquire()
_thread.start_new_thread(stuck, ())
lock.acquire()
"""
CALLBACK = """
def stuck(_timer):
    time.sleep(99)
machine.Timer(0, period=50, callback=stuck)
"""


def write_project(folder, source):
    (folder / "app").mkdir()
    (folder / "app" / "main.py").write_text(FIRST_LINE + source)
    (folder / "small.toml").write_text(CAMPAIGN)


@pytest.mark.parametrize(
    ("source", "places"),
    [
        pytest.param(SPINS, ["it spins in main.py:3, called from main.py:4"], id="spins"),
        pytest.param(CATCHES_EVERYTHING, ["it waits in main.py:5, called from main.py:8"], id="catches"),
        pytest.param(RESETS_AT_THE_END, ["it waits in main.py:3"], id="resets"),
        pytest.param(TASKS, ["waits in main.py:3, called from main.py:5", "waits in main.py:8"], id="tasks"),
        pytest.param(DEADLOCK, ["waits in main.py:4", "waits in main.py:7"], id="threads"),
        pytest.param(CALLBACK, ["it waits in main.py:3"], id="callback"),
    ],
)
def test_each_task_shows_where_it_is(tmp_path, source, places):
    write_project(tmp_path, source)
    rig = load_rig("sim")
    stacks = inspect_board(plan(read_campaign(tmp_path / "small.toml"), rig, 1), rig, "b1", 2_000_000_000).stacks
    assert len(stacks) == len(places)
    for place in places:
        assert place in describe_stacks(stacks)


REPORTER = """
def recurse(): recurse()
async def report():
    for second in range(999):
        print("alive")
        await asyncio.sleep(1)
        if {condition}: {failure}
wlan = network.WLAN(0)
wlan.active(True)
wlan.connect("home", "secret")
async def main():
    {start}(report())
    await asyncio.sleep(9999)
asyncio.run(main())
"""
OFFLINE = "second > 11 and not wlan.isconnected()"


def run_reporter(folder, condition, failure, start="await "):
    """Returns the row of its outage, and the sentences of the checks."""
    write_project(folder, REPORTER.format(condition=condition, failure=failure, start=start))
    document = run_brownout_json(folder, "run", "small.toml", "--rig", "sim", "--seed", "1", allowed_codes=(1,))
    (row,) = (row for row in document["outages"] if row["detail"] != "not in the campaign")
    return row, {check["name"]: check["detail"] for check in document["checks"]}


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize(
    ("failure", "start", "text"),
    [
        ("time.sleep(999)", "await ", "it waits in main.py:7, called from main.py:12"),
        ("1 / 0", "asyncio.create_task", "a task died of ZeroDivisionError at main.py:7"),
        ("return", "asyncio.create_task", "the task `report` returned after its wait in main.py:6"),
        ("recurse()", "await ", "uncaught RuntimeError at main.py:2"),
    ],
)
def test_row_of_the_outage_names_the_line(tmp_path, failure, start, text):
    row, _details = run_reporter(tmp_path, OFFLINE, failure, start)
    assert row["result"] == "invalid"
    assert text in row["detail"]


def test_silence_that_comes_anyway_is_not_blamed_on_the_outage(tmp_path):
    row, details = run_reporter(tmp_path, "second == 12", "time.sleep(300)")
    assert (row["result"], row["detail"]) == ("not tried", "the same failure comes without any outage")
    assert "`every_s`" in details["comes back"]
    assert "usual cause" not in details["comes back"]


def test_short_pause_that_comes_anyway_does_not_excuse_a_hang(tmp_path):
    row, _details = run_reporter(
        tmp_path, "second == 1 or second > 7 and not wlan.isconnected()", "time.sleep(4 if second == 1 else 999)"
    )
    assert row["result"] == "invalid"


def test_program_that_died_before_the_outage_is_not_its_victim(tmp_path):
    row, details = run_reporter(tmp_path, "second == 6", "1 / 0")
    assert row["result"] == "not tried"
    assert "main.py:7" in details["crashes"]
    assert "its program has ended" in details["comes back"]
