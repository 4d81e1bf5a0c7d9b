"""One task's web calls do not hide that those of another have ended with an outage."""

from __future__ import annotations

import pytest
from brownout.history.folder import load_history
from cli_runner import run_brownout_json

pytestmark = pytest.mark.rest

PROGRAM = """import _thread, asyncio, machine, network, requests, time
wlan = network.WLAN(network.STA_IF)
wlan.active(True)
wlan.connect("home", "example")
time.sleep(1)
def call():
    try:
        requests.get("http://collector.example/", timeout=1).close()
        return True
    except OSError:
        return False
async def send():
    return call()
async def poll(gives_up=False):
    while call() or not gives_up:
        await asyncio.sleep(2)
async def upload(period_s=3, hangs=False):
    while True:
        if not await asyncio.wait_for(send(), 60) and hangs:
            await asyncio.Event().wait()
        await asyncio.sleep(period_s)
async def register():
    for _ in range(9):
        call()
        await asyncio.sleep(2)
async def supervise():
    while True:
        await start(poll(gives_up=True))
        await asyncio.sleep(5)
def report(gives_up):
    while call() or not gives_up:
        time.sleep(3)
start = asyncio.create_task
async def main():
    start(poll())
    start(upload())
    {addition}
    while True:
        print("tick")
        await asyncio.sleep(1)
asyncio.run(main())
"""
OUTAGE = '{ kind = "isolate", select = "all", way = "no internet", at_s = 20, for_s = 50 }'
POWER_CUT = '{ kind = "cut", select = "all", at_s = 75, for_s = 1 }'


def run_program(folder, source, faults=OUTAGE, rig="sim", duration_s=80):
    """Returns the verdict, and the sentence of `reconnects`."""
    (folder / "main.py").write_text(source)
    (folder / "calls.toml").write_text(f"""
        campaign = {{ name = "calls", duration_s = {duration_s}, boards = 1 }}
        fault = [{faults}]
        [under_test]
        program = "main.py"
        board = "esp32"
        works = {{ line = "^tick" }}
        alone = false
        every_s = 30
    """)
    document = run_brownout_json(folder, "run", "calls.toml", "--rig", rig, "--seed", "1")
    return document["verdict"], next(check["detail"] for check in document["checks"] if check["name"] == "reconnects")


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    ("addition", "function"),
    [
        ("start(poll(gives_up=True))", "poll"),
        ("start(upload(hangs=True))", "upload"),
        ("_thread.start_new_thread(report, (True,))", "report"),
    ],
)
def test_task_that_stops_calling_is_named_although_a_later_boot_starts_it_again(tmp_path, addition, function):
    verdict, detail = run_program(tmp_path, PROGRAM.format(addition=addition), f"{OUTAGE}, {POWER_CUT}")
    assert verdict == "unknown" and f"its task `{function}` did not call again" in detail


def test_run_without_faults_shows_that_a_single_call_should_have_been_repeated(tmp_path):
    source = PROGRAM.format(addition="").replace("start(upload())", "start(upload(40, hangs=True))")
    verdict, detail = run_program(tmp_path, source)
    assert verdict == "unknown" and "did not call again" in detail


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    "addition",
    [
        "call()",
        "start(register())",
        "start(supervise())",
        "start(upload(100))",
        "start(upload(3600))",
        "_thread.start_new_thread(report, (False,))",
        "machine.Timer(0, period=7000, callback=lambda _: call())",
    ],
)
def test_tasks_that_finish_or_restart_or_call_rarely_are_valid(tmp_path, addition):
    verdict, detail = run_program(tmp_path, PROGRAM.format(addition=addition), f"{OUTAGE}, {POWER_CUT}")
    assert verdict == "valid", detail


@pytest.mark.system
def test_virtual_board_names_its_callers_too(tmp_path):
    source = PROGRAM.format(addition="_thread.start_new_thread(report, (False,))")
    run_program(tmp_path, source, faults="", rig="virtual", duration_s=12)
    (run_folder,) = (tmp_path / "runs").iterdir()
    calls = [event for event in load_history(run_folder).events if event.kind == "called_web"]
    assert {name for call in calls for name in call.fields["tasks"]} == {"poll", "send", "report#1"}


# Each thread asks for the station's state, the way to the internet and the date, which all come from the lab's files.
THREADS_PROGRAM = """import _thread, network, socket, time
wlan = network.WLAN(network.STA_IF)
wlan.active(True)
wlan.connect("home", "example")
while not wlan.isconnected():
    time.sleep(0.1)
def ask():
    while wlan.isconnected() and socket.getaddrinfo("collector.example", 80) and time.time() < 1000:
        pass
    print("wrong answer")
for _ in range(3):
    _thread.start_new_thread(ask, ())
while True:
    print("tick")
    time.sleep(0.5)
"""


@pytest.mark.system
def test_threads_of_a_virtual_board_may_use_the_network_at_once(tmp_path):
    run_program(tmp_path, THREADS_PROGRAM, faults="", rig="virtual", duration_s=3)
    (log_file,) = tmp_path.glob("runs/*/serial/b1.log")
    log = log_file.read_text()
    assert "tick" in log and "Error" not in log and "wrong answer" not in log, log
