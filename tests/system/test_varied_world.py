"""The default campaign finds the bugs that need a world which varies, and passes each program once it is mended."""

from __future__ import annotations

import io
from dataclasses import replace

import pytest
from brownout.config.campaign.file import load_campaign
from brownout.config.faults.outage_kinds import PROJECT_KINDS, group_into_outages, name_outage
from brownout.errors import RigError
from brownout.search.outage_variations import draw_outage_campaign
from brownout.subjects.own_firmware.checks.explanations import RETURN_REMEDY
from brownout.subjects.own_firmware.lab.world import ProjectWorld
from brownout.subjects.own_firmware.wizard.wizard import format_campaign_file
from cli_runner import run_brownout_json, run_in_process

pytestmark = pytest.mark.rest

JOIN = """import network, socket, time
wlan = network.WLAN(network.STA_IF)
wlan.active(True)
def join(wait_s=15):
    while not wlan.isconnected():
        wlan.disconnect()
        wlan.connect("home", "example")
        for _ in range(wait_s):
            time.sleep(0 if wlan.isconnected() else 1)
join()
"""
CLIENT = f"""{JOIN}import requests
while True:
    join(15)
    try:
        print("got", requests.get("http://collector.example/", timeout=45).json())
    except (OSError, ValueError):
        pass
    time.sleep(2)
"""
# Its sign of work says nothing of its requests.
TASKS = rf"""{JOIN}import asyncio
async def report():
    while True:
        await asyncio.sleep(2)
        try:
            reader, writer = await asyncio.open_connection("collector.example", 80)
            await writer.awrite(b"GET / HTTP/1.0\r\n\r\n")
            await asyncio.wait_for(reader.readline(), 3)
        except (OSError, asyncio.TimeoutError):
            pass
async def main():
    asyncio.create_task(report())
    while True:
        print("tick")
        await asyncio.sleep(2)
asyncio.run(main())
"""
SERVER = rf"""{JOIN}server = socket.socket()
server.bind(("0.0.0.0", 8000))
server.listen(2)
while True:
    visitor, _ = server.accept()
    visitor.settimeout(20)
    try:
        visitor.write(b"HTTP/1.0 200 OK\r\n\r\n" + visitor.recv(500).split()[1])
    except (OSError, IndexError):
        pass
    visitor.close()
"""
# It catches up on missed periods, and renews one stamp only daily. A clock that jumped would fail it.
STAMPS = """import time
due = daily = time.ticks_ms()
while True:
    if time.ticks_diff(time.ticks_ms(), daily) > 86400000:
        daily = time.ticks_ms()
    if time.ticks_diff(time.ticks_ms(), daily) >= 0:
        print("tick")
    due = time.ticks_add(due, 1000)
    late_ms = time.ticks_diff(time.ticks_ms(), due)
    assert late_ms < 1000
    time.sleep_ms(-late_ms)
"""
FILES = """import time
open("log", "a").close()
try:
    count = int(open("count").read())
except (OSError, ValueError):
    count = 0
print("found count", count)
while True:
    print("tick")
    time.sleep(2)
    count += 1
    with open("count", "w") as file:
        file.write(str(count))
    print("promised count", count)
"""
# For each sound program: the kind of outage, and the change that plants a bug for it.
BUGS = {
    CLIENT: [
        ("slow Wi-Fi join", "join(15)", "join(3)"),
        ("slow Wi-Fi join at boot", "wait_s=15", "wait_s=3"),
        ("web server refuses at boot", "(OSError, ValueError)", "ValueError"),
        ("web server silent", ", timeout=45", ""),
        ("web server answers 503", "(OSError, ValueError)", "OSError"),
    ],
    TASKS: [("web server silent", "readline(), 3", "readline(), None"), ("web server refuses", "pass", "return")],
    SERVER: [
        ("silent visitor", "settimeout(20)", "settimeout(None)"),
        ("visitor leaves early", "(OSError, IndexError)", "OSError"),
    ],
    STAMPS: [("old timestamps", "        daily = time.ticks_ms()", "        pass")],
    FILES: [("power cut in a new file", "(OSError, ValueError)", "OSError")],
}


def write_default_campaign(folder, monkeypatch, source):
    (folder / "app").mkdir()
    (folder / "app" / "main.py").write_text(source)
    monkeypatch.setattr("sys.stdin", io.StringIO(""))
    result = run_in_process("new", "outage", "--program", "app", "--board", "esp32", folder=folder)
    assert result.returncode == 0, result.stderr
    return load_campaign(str(folder / "outage.toml"))


def run_kind(folder, source, kind, rig="sim"):
    """Returns the verdict, and the row of that kind."""
    (folder / "app" / "main.py").write_text(source)
    document = run_brownout_json(folder, "run", "outage.toml", "--rig", rig, "--seed", "1", "--outage", kind)
    return document["verdict"], next(row for row in document["outages"] if row["outage"] == kind)


@pytest.mark.long
@pytest.mark.parametrize("source", BUGS, ids=["client", "tasks", "server", "stamps", "files"])
def test_bug_is_found_and_its_fix_is_valid(tmp_path, monkeypatch, source):
    write_default_campaign(tmp_path, monkeypatch, source)
    for kind, sound, faulty in BUGS[source]:
        verdict, row = run_kind(tmp_path, source, kind)
        assert (verdict, row["result"]) == ("valid", "valid"), row
        verdict, row = run_kind(tmp_path, source.replace(sound, faulty), kind)
        assert (verdict, row["result"]) == ("invalid", "invalid"), row
        assert (RETURN_REMEDY if faulty == "return" else PROJECT_KINDS[kind].remedy) in row["detail"]
        assert ("`ticks_diff` overflowed in main.py:4" in row["detail"]) == (source == STAMPS)


@pytest.mark.system
@pytest.mark.long
def test_new_file_is_cut_in_real_time_too(tmp_path):
    (tmp_path / "app").mkdir()
    (tmp_path / "outage.toml").write_text("""
        campaign = { name = "new-file", duration_s = 2, boards = 1 }
        under_test = { program = "app", works = { line = "^tick" }, every_s = 3, back_within_s = 10 }
        fault = [{ kind = "cut_new_file", at_s = 1, nth = 2 }]
    """)
    source = FILES.replace("(OSError, ValueError)", "OSError")
    assert "ValueError at main.py:4" in run_kind(tmp_path, source, "power cut in a new file", "virtual")[1]["detail"]


def test_fault_that_meets_nothing_is_not_called_valid(tmp_path, monkeypatch):
    write_default_campaign(tmp_path, monkeypatch, TASKS)
    campaign_file = tmp_path / "outage.toml"
    campaign_file.write_text(campaign_file.read_text().replace("calls_every_s", "# calls_every_s"))
    _verdict, row = run_kind(tmp_path, TASKS.replace("asyncio.create_task(report())", "pass"), "web server refuses")
    assert row["result"] == "not tried"


@pytest.mark.long
def test_explore_keeps_each_kind_and_varies_the_join(tmp_path, monkeypatch):
    campaign = write_default_campaign(tmp_path, monkeypatch, CLIENT)
    drawn = [draw_outage_campaign(campaign, ["b1"], seed).faults for seed in range(1, 400)]
    kinds = {name_outage(outage) for faults in drawn for outage in group_into_outages(faults)}
    assert kinds >= {name for name in PROJECT_KINDS if name.startswith(("web", "slow"))}
    joins = [fault for faults in drawn for fault in faults if fault.kind == "slow_join"]
    times_s = [fault.parameters["join_s"] for fault in joins]
    assert min(times_s) < 1.2 and 9 < max(times_s) < 10
    assert all(fault.for_s > fault.parameters["join_s"] for fault in joins)


def test_rare_requests_and_late_files_are_planned_for(tmp_path, monkeypatch):
    source = CLIENT.replace("time.sleep(2)", "time.sleep(90)\n    open('late', 'w').close()")
    campaign = write_default_campaign(tmp_path, monkeypatch, source)
    faults, interval_s = campaign.faults, campaign.under_test.calls_every_s["b1"]
    assert sum(fault.kind == "web_error" and fault.for_s > interval_s >= 90 for fault in faults) == 3
    assert [fault.parameters["within_s"] > 90 for fault in faults if fault.kind == "cut_new_file"] == [True]


@pytest.mark.parametrize(("period_s", "interval_s"), [(400, 403), (86400, 0)])
def test_watch_goes_on_until_it_knows_how_often_a_board_calls(tmp_path, monkeypatch, period_s, interval_s):
    source = TASKS.replace("pass\n", f"pass\n        await asyncio.sleep({period_s})\n")
    assert write_default_campaign(tmp_path, monkeypatch, source).under_test.calls_every_s == {"b1": interval_s}

    result = run_in_process(
        "run", "outage.toml", "--rig", "sim", "--seed", "1", "--outage", "web server refuses at boot", folder=tmp_path
    )
    assert result.returncode == 0
    assert ("whether the web requests of b1 resume" in result.stdout) == (not interval_s)


def test_task_that_dies_of_its_first_answer_is_not_taken_for_one_that_has_finished(tmp_path, monkeypatch):
    source = TASKS.replace("pass\n", "pass\n        {}['weather']\n")
    assert not write_default_campaign(tmp_path, monkeypatch, source).under_test.calls_every_s
    verdict, row = run_kind(tmp_path, source, "Wi-Fi lost")
    assert verdict != "valid" and "KeyError at main.py:21" in row["detail"]


@pytest.mark.long
def test_requests_must_resume_after_any_outage(tmp_path, monkeypatch):
    write_default_campaign(tmp_path, monkeypatch, TASKS)
    for kind in ("Wi-Fi without internet", "Wi-Fi without internet at boot"):
        assert run_kind(tmp_path, TASKS, kind)[0] == "valid"
        verdict, row = run_kind(tmp_path, TASKS.replace("pass", "return"), kind)
        assert (verdict, row["back_after_s"]) == ("invalid", None)


@pytest.mark.parametrize(
    ("operation", "fault"),
    [
        ("change", '"slow_join"'),
        ("read_state", '"web_error"'),
        ("restore_fresh_flash", '"cut_new_file"'),
        ("visit_silently", '"silent_visitor", port = 8000'),
        ("is_serving", '"silent_visitor", port = 8000'),
    ],
)
def test_error_of_the_lab_convicts_no_program(tmp_path, monkeypatch, operation, fault):
    def fail(*_arguments):
        raise RigError("the lab does not answer")

    monkeypatch.setattr(ProjectWorld, operation, fail)
    (tmp_path / "main.py").write_text(STAMPS)
    (tmp_path / "outage.toml").write_text(f"""
        campaign = {{ name = "errors", duration_s = 15, boards = 1 }}
        under_test = {{ program = "main.py", works = {{ line = "^tick" }}, every_s = 3 }}
        fault = [{{ kind = {fault}, at_s = 3, for_s = 10 }}]
    """)
    assert run_brownout_json(tmp_path, "run", "outage.toml", "--rig", "sim", "--seed", "1")["verdict"] == "unknown"


# It also answers each message from its broker, so its campaign gets `ask`.
LISTENER = TASKS.replace(
    "asyncio.run(main())",
    r"""async def listen():
    while True:
        try:
            reader, writer = await asyncio.open_connection("broker.example", 1883)
            await writer.awrite(b"\x10\x10\0\4MQTT\4\2\0\0\0\4shed")
            await reader.read(4)
            await writer.awrite(b"\x82\x0e\0\1\0\x09shed/ping\0")
            while await asyncio.wait_for(reader.read(99), 20):
                print("heard a message")
        except (OSError, asyncio.TimeoutError):
            await asyncio.sleep(1)
asyncio.create_task(listen())
asyncio.run(main())""",
)


def test_requests_must_resume_beside_test_messages(tmp_path, monkeypatch):
    assert write_default_campaign(tmp_path, monkeypatch, LISTENER).under_test.ask
    assert run_kind(tmp_path, LISTENER, "Wi-Fi without internet")[0] == "valid"
    assert run_kind(tmp_path, LISTENER.replace("pass", "return"), "Wi-Fi without internet")[0] == "invalid"


def test_interval_that_the_survey_cannot_know_is_written_as_a_comment(tmp_path, monkeypatch):
    campaign = write_default_campaign(tmp_path, monkeypatch, TASKS)
    assert "# calls_every_s" not in (tmp_path / "outage.toml").read_text()
    unknown = replace(campaign, under_test=replace(campaign.under_test, calls_every_s={}))
    assert "\n# calls_every_s = { b1 = 60 }\n" in format_campaign_file(unknown, "outage.toml", "sim")


def test_rig_that_cannot_count_requests_refuses_to_watch_them(tmp_path):
    (tmp_path / "rig.toml").write_text('[virtual]\nrun = "true"\n')
    (tmp_path / "outage.toml").write_text("""
        campaign = { name = "calls", duration_s = 2, boards = 1 }
        under_test = { works = { line = "^tick" }, every_s = 3, calls_every_s = { b1 = 5 } }
    """)
    result = run_in_process("run", "outage.toml", "--rig", "rig.toml", folder=tmp_path)
    assert result.returncode == 2 and "remove `calls_every_s`" in result.stderr
