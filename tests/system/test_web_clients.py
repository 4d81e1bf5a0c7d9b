"""A board whose uploads end with an outage is never valid, although its sign of work goes on."""

from __future__ import annotations

import pytest
from cli_runner import run_brownout, run_brownout_json

pytestmark = pytest.mark.rest

PROGRAM = """import asyncio, machine, network, requests, time
wlan = network.WLAN(network.STA_IF)
wlan.active(True)
wlan.connect("home", "example")
time.sleep(1)
presses = []
machine.Pin(4, machine.Pin.IN, machine.Pin.PULL_UP).irq(presses.append)
async def greet():
    await asyncio.sleep(7)
async def upload(is_spare=False):
    while {condition}:
        try:
            requests.get("http://collector.example/", timeout=1).close()
        except OSError:
            {on_error}
        await asyncio.sleep({period_s})
async def main():
    asyncio.create_task(greet())
    for number in range({uploaders}):
        asyncio.create_task(upload(is_spare=number > 0))
    while True:
        print("tick")
        await asyncio.sleep(1)
asyncio.run(main())
"""
FAULTS = ['"web_error"', '"roaming", select = "all"', '"isolate", select = "all", way = "no internet"']
INTERVAL = "calls_every_s = { b1 = 2 }\n"
PRESS = "inputs = [{ each_fault = true, pin = 4, level = 0 }]\n"
ONLY_AT_FIRST = "time.ticks_ms() < 2500"


def run_client(folder, fault=FAULTS[0], at_s=4, keys="", rig="sim", **program):
    """Returns the verdict, and the sentence of `reconnects`."""
    program = {"condition": True, "on_error": "pass", "period_s": 2, "uploaders": 1} | program
    (folder / "main.py").write_text(PROGRAM.format(**program))
    (folder / "calls.toml").write_text(f"""
        campaign = {{ name = "calls", duration_s = {at_s + 11}, boards = 1 }}
        fault = [{{ kind = {fault}, at_s = {at_s}, for_s = 10 }}]
        [under_test]
        program = "main.py"
        board = "esp32"
        works = {{ line = "^tick" }}
        alone = false
        every_s = 15
        {keys}
    """)
    document = run_brownout_json(folder, "run", "calls.toml", "--rig", rig, "--seed", "1")
    return document["verdict"], next(check["detail"] for check in document["checks"] if check["name"] == "reconnects")


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("fault", FAULTS)
def test_uploads_must_resume_although_the_campaign_does_not_mention_them(tmp_path, fault):
    assert run_client(tmp_path, fault)[0] == "valid"

    verdict, detail = run_client(tmp_path, fault, on_error="raise")
    assert verdict == "invalid" and "a task died of OSError at main.py:13" in detail

    verdict, detail = run_client(tmp_path, fault, at_s=20, on_error="return")
    assert verdict == "invalid" and "the task `upload` returned after its wait in main.py:16" in detail


def test_run_without_faults_shows_the_interval_to_the_check_and_to_shrink(tmp_path):
    verdict, detail = run_client(tmp_path, on_error="return")
    assert verdict == "invalid" and "`upload`" in detail
    assert "`greet`" not in detail  # which also returns without an outage

    (run_folder,) = (tmp_path / "runs").iterdir()
    result = run_brownout("shrink", str(run_folder), "--out", "small.toml", folder=tmp_path, code=1)
    assert "has changed" not in result.stderr
    assert "calls_every_s = { b1 = 3" in (tmp_path / "small.toml").read_text()


def test_calls_that_are_too_rare_for_a_habit_need_the_interval(tmp_path):
    rare = {"on_error": "return", "period_s": 300, "at_s": 295, "fault": FAULTS[1]}
    verdict, detail = run_client(tmp_path, **rare)
    assert verdict == "unknown" and "may have had nothing to send" in detail
    assert run_client(tmp_path, keys="calls_every_s = { b1 = 300 }", **rare)[0] == "invalid"


def test_task_that_still_calls_does_not_hide_one_that_died(tmp_path):
    assert run_client(tmp_path, uploaders=2)[0] == "valid"
    verdict, detail = run_client(tmp_path, uploaders=2, on_error="assert is_spare")
    assert verdict == "unknown" and "a task died of AssertionError at main.py:15" in detail


def test_campaign_can_say_that_no_call_is_owed(tmp_path):
    assert run_client(tmp_path, on_error="return", keys="calls_every_s = { b1 = 0 }")[0] == "valid"


@pytest.mark.parametrize("program", [{"condition": ONLY_AT_FIRST}, {"period_s": 100}, {"period_s": 3600}])
def test_board_that_has_nothing_to_send_is_valid(tmp_path, program):
    assert run_client(tmp_path, FAULTS[1], **program)[0] == "valid"


def test_call_that_was_not_due_in_the_run_is_named_as_untested(tmp_path):
    assert run_client(tmp_path, period_s=3600)[0] != "invalid"
    result = run_brownout("run", "calls.toml", "--rig", "sim", "--seed", "1", folder=tmp_path)
    assert "not tested: whether the web requests of b1 resume" in result.stdout


def test_required_calls_that_end_anyway_are_not_blamed_on_the_outage(tmp_path):
    verdict, detail = run_client(tmp_path, FAULTS[1], keys=INTERVAL, condition=ONLY_AT_FIRST)
    assert verdict == "invalid" and "also happens without any outage" in detail


def test_input_may_stop_the_calls_but_excuses_no_exception(tmp_path):
    keys = INTERVAL + PRESS
    assert run_client(tmp_path, keys=keys)[0] == "valid"
    assert run_client(tmp_path, keys=keys, on_error="raise")[0] == "invalid"

    verdict, detail = run_client(tmp_path, keys=keys, condition="not presses")
    assert verdict == "unknown" and "an input may have told it to stop" in detail


@pytest.mark.system
@pytest.mark.long
def test_calls_are_seen_in_real_time_too(tmp_path):
    assert run_client(tmp_path, keys=INTERVAL, rig="virtual")[0] == "valid"
