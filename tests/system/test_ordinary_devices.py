"""Ordinary projects get a harmless campaign, findings that name the right line, and a bundle that runs."""

import re
import shutil
import tarfile
import tomllib

import pytest
from cli_runner import run_brownout, run_brownout_json

pytestmark = pytest.mark.rest
LINK = """
import network, select, socket, time

def join():
    station = network.WLAN(network.STA_IF)
    station.active(True)
    if not station.isconnected():
        station.connect("attic", "word")
    while not station.isconnected():
        time.sleep(0.2)

def pack(kind, *parts):
    body = b"".join(part if isinstance(part, bytes) else bytes((0, len(part))) + part.encode() for part in parts)
    return bytes((kind, len(body))) + body

class Client:
    def __init__(self, topic=None):
        join()
        self.socket = socket.socket()
        self.socket.settimeout(3)
        self.socket.connect(socket.getaddrinfo("broker.example", 1883)[0][-1])
        self.socket.write(pack(0x10, "MQTT", b"\\4\\2\\0\\0", "device"))
        self.socket.read(4)
        if topic:
            self.socket.write(pack(0x82, b"\\0\\1", topic, b"\\0"))
            self.socket.read(5)
        self.poller = select.poll()
        self.poller.register(self.socket, select.POLLIN)

    def publish(self, topic, text):
        self.socket.write(pack(0x30, topic, text.encode()))

    def receive(self):
        if not self.poller.poll(0):
            return None
        try:
            head = self.socket.read(2)
        except OSError:
            head = None
        if not head:
            raise EOFError("the broker has gone")
        body = self.socket.read(head[1])
        return body[2 + body[1]:].decode()
"""
CAMPAIGN = """
fault = [
    { kind = "broker_kill", at_s = 8, for_s = 2 },
    { kind = "cut", select = ["b1"], at_s = 20, for_s = 1 },
]
[campaign]
name = "small"
duration_s = 30
boards = 1
[under_test]
program = "app"
board = "esp32"
works = { topic = "level" }
every_s = 4
back_within_s = 15
by_kind = true
"""


def write_project(folder, source, **files):
    (folder / "app").mkdir()
    for name, text in {"main.py": source, "link.py": LINK, **files}.items():
        (folder / "app" / name).write_text(text)
    (folder / "outage.toml").write_text(CAMPAIGN)


def make_campaign(folder, *options, board="esp32", code=0):
    """Returns the result of `new outage`, and the table [under_test] of its campaign."""
    arguments = "new", "outage", "--program", "app", "--board", board, "--force", *options
    result = run_brownout(*arguments, folder=folder, code=code, stdin_text="")
    return result, tomllib.loads((folder / "outage.toml").read_text())["under_test"]


def restart_broker(folder, code):
    arguments = "run", "outage.toml", "--rig", "sim", "--seed", "1", "--outage", "broker restart"
    document = run_brownout_json(folder, *arguments, allowed_codes=(code,))
    return document, next(row["detail"] for row in document["outages"] if row["outage"] == "broker restart")


QUIET = """import link, time
client = None
while True:
    try:
        if client is None:
            client = link.Client()
            client.publish("level", "7")
        client.receive()
    except ERRORS:
        client = None
    time.sleep(1)
"""


@pytest.mark.long
def test_device_that_reports_only_changes_gets_a_campaign(tmp_path):
    write_project(tmp_path, QUIET.replace("ERRORS", "KeyError"))
    assert make_campaign(tmp_path)[1]["works"] == {"running": True}
    assert "uncaught EOFError at link.py" in restart_broker(tmp_path, 1)[1]
    (tmp_path / "app" / "main.py").write_text(QUIET.replace("ERRORS", "Exception"))
    assert "nothing shows that the boards do more than run" in str(restart_broker(tmp_path, 3)[0]["checks"])


@pytest.mark.long
def test_client_that_reads_its_answer_is_given_one(tmp_path):
    source = """import link, requests, time
link.join()
while True:
    answer = requests.get("http://tides.example/now", timeout=5)
    try:
        print("tide", answer.json()["height"])
    except KeyError as error:
        print("fetch failed:", repr(error))
    answer.close()
    time.sleep(10)
"""
    write_project(tmp_path, source)
    message = " ".join(make_campaign(tmp_path, code=4)[0].stderr.split())
    assert "answers only `{}`" in message and "--web-answer" in message
    under_test = make_campaign(tmp_path, "--web-answer", '{"height": 3}')[1]
    assert under_test["web_answer"] == '{"height": 3}' and under_test["works"]["line"].startswith("^tide")


LAMP = """import link, time
client, is_listening = link.Client("lamp/set"), True
while True:
    if is_listening and client.receive():
        is_listening = KEEPS_LISTENING
        print("lamp set")
    print("brightness 40")
    time.sleep(0.5)
"""


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("keeps_listening", [False, True])
def test_message_is_kept_only_if_it_is_taken_repeatedly(tmp_path, keeps_listening):
    write_project(tmp_path, LAMP.replace("KEEPS_LISTENING", str(keeps_listening)))
    assert ("ask" in make_campaign(tmp_path)[1]) == keeps_listening


SWALLOWS = """import link, time
client = link.Client()
while True:
    try:
        CALLS
    HANDLER:
        pass
    time.sleep(0.7)
    time.sleep(0.6)
"""


@pytest.mark.parametrize(
    ("calls", "handler", "error"),
    [
        ('client.publish("level", "7")', "except", "OSError"),
        ('client.receive(); client.publish("level", "7")', "except Exception", "EOFError"),
    ],
    ids=["from a socket", "from a library"],
)
def test_swallowed_error_is_named_and_usual_waits_are_not(tmp_path, calls, handler, error):
    source = SWALLOWS.replace("CALLS", calls).replace("HANDLER", handler)
    write_project(tmp_path, source + "    try:\n        int('always wrong')\n    except ValueError:\n        pass\n")
    detail = restart_broker(tmp_path, 1)[1]
    assert f"keeps catching {error}" in detail and "main.py:5" in detail, detail
    assert not re.search("waits|probably|ValueError", detail), detail


@pytest.mark.long
def test_bundle_is_one_archive_that_runs_elsewhere(tmp_path):
    source = SWALLOWS.replace("CALLS", 'client.publish("level", open("level.txt").read())').replace("HANDLER", "except")
    write_project(tmp_path, source, **{"level.txt": "7", "notes.txt": "a password", "unused.py": ""})
    run_brownout("run", "outage.toml", "--rig", "sim", "--seed", "1", folder=tmp_path, code=1)
    assert "level.txt" in run_brownout("bundle", "--out", "some.tar.gz", folder=tmp_path, code=0).stderr
    run_brownout("bundle", "--out", "all.tar.gz", "--all-files", folder=tmp_path, code=0)
    assert sorted(path.name for path in tmp_path.glob("*.gz")) == ["all.tar.gz", "some.tar.gz"]
    shutil.rmtree(tmp_path / "app")

    # The run has kept no file that its board did not need, so even the whole of it has none.
    for name in ("all", "some"):
        with tarfile.open(tmp_path / f"{name}.tar.gz") as archive:
            archive.extractall(tmp_path / name, **({"filter": "data"} if hasattr(tarfile, "data_filter") else {}))
        (run,) = (tmp_path / name).iterdir()
        files = {path.name for path in (run / "project").rglob("*.*")}
        assert files == {"main.py", "link.py", "level.txt"}
        assert not any(b"notes.txt" in copy.read_bytes() for copy in run.rglob("program.zip"))
    run_brownout("check", str(run), code=1)
    assert "brownout replay" not in (run / "README.txt").read_text()
    command = (run / "README.txt").read_text().splitlines()[-1].split()[1:]
    rows = run_brownout_json(run.parent, *command, allowed_codes=(1,))["outages"]
    assert {row["outage"]: row["result"] for row in rows}["broker restart"] == "invalid"
    run_brownout("run", str(run / "outages/broker-restart/campaign.toml"), "--rig", "sim", folder=tmp_path, code=1)


def test_polling_thread_leaves_the_main_thread_its_turn(tmp_path):
    source = """import _thread, machine, time
def poll():
    pin = machine.Pin(5, machine.Pin.IN)
    while True:
        pin.value()
def count():
    began_ms = time.ticks_ms()
    for _ in range(2000):
        pass
    return time.ticks_diff(time.ticks_ms(), began_ms)
alone_ms = count()
_thread.start_new_thread(poll, ())
while True:
    print("is fair", count() <= 3 * alone_ms)
    time.sleep(1)
"""
    write_project(tmp_path, source)
    assert "is fair True" in make_campaign(tmp_path, "--listen", "8", board="pico-w")[0].stderr


@pytest.mark.parametrize("board", ["esp32", "pico-w"])
def test_socket_callback_needs_no_timer_of_the_chip(tmp_path, board):
    source = """import link, socket, time
link.join()
server = socket.socket()
server.bind(("0.0.0.0", 21))
server.listen(1)
server.setsockopt(socket.SOL_SOCKET, 20, lambda listener: listener.accept()[0].close())
while True:
    print("serving")
    time.sleep(1)
"""
    write_project(tmp_path, source)
    assert make_campaign(tmp_path, "--listen", "8", board=board)[1]["works"] == {"line": "^serving"}
