"""Campaigns with `by_kind`, and projects that lack something, on virtual MicroPython boards."""

from __future__ import annotations

import re
import subprocess
import xml.etree.ElementTree as ElementTree

import pytest
from cli_runner import run_brownout_json, run_in_process

pytestmark = [pytest.mark.system, pytest.mark.rest]

# It looks up its broker only once, and never waits for an answer.
PROGRAM = r"""import machine, socket, time
led = machine.Pin("LED")
broker = socket.getaddrinfo("broker.example", 1883)[0][-1]
while True:
    link = socket.socket()
    try:
        link.connect(broker)
        link.write(b"\x10\x10\0\4MQTT\4\2\x0e\x10\0\4shed")
        link.read(4)
        while True:
            link.write(b"\x30\x10\0\x0cshed/degrees21")
            time.sleep(0.5)
    except OSError:
        link.close()
        time.sleep(0.5)
"""
CAMPAIGN = """
fault = [
    { kind = "isolate", at_s = 1, for_s = 2 },
    { kind = "isolate", at_s = 4, for_s = 2, way = "resumes" },
    { kind = "isolate", at_s = 7, for_s = 10, way = "no internet" },
    { kind = "blackout", at_s = 7, for_s = 4 },
]
[campaign]
name = "kinds"
duration_s = 18
boards = 1
[under_test]
program = "sensor"
board = "pico-w"
works = { topic = "shed/degrees" }
every_s = 2
back_within_s = 12
notice_within_s = 4
by_kind = true
"""


def write_project(folder, source):
    (folder / "sensor").mkdir()
    (folder / "sensor" / "main.py").write_text(source)


@pytest.mark.long
@pytest.mark.parametrize(
    ("rig", "labs"), [("sim", 0), *(pytest.param("virtual", labs, marks=pytest.mark.long) for labs in (0, 1))]
)
def test_each_kind_gets_its_own_result(tmp_path, rig, labs):
    write_project(tmp_path, PROGRAM)
    (tmp_path / "kinds.toml").write_text(f"{CAMPAIGN}labs = {labs}")
    verdict = run_brownout_json(tmp_path, "run", "kinds.toml", "--rig", rig, "--seed", "1")
    rows = {row["outage"]: row for row in verdict["outages"] if row["result"] != "not tried"}
    returned, dropped, offline = rows.values()
    assert (verdict["verdict"], returned["outage"], returned["result"]) == (
        "invalid",
        "path lost, then returns",
        "valid",
    )
    assert (dropped["is_computed"], round(dropped["back_after_s"] / 60)) == (True, 19)
    assert "ping, and reconnect" in dropped["detail"]
    assert offline["has_ended"]
    assert offline["detail"].startswith("uncaught OSError at main.py:3; catch it")
    assert not any(row["shown"] for row in verdict["provisions"])
    (run,) = (tmp_path / "runs").iterdir()
    assert run_brownout_json(tmp_path, "check", str(run)) == verdict
    links = re.findall(r'href="(\./outages/[^"]+)"', (run / "report.html").read_text())
    assert [(run / link).is_file() for link in links] == [True] * 3
    run_in_process("export", str(run), "--format", "csv", folder=tmp_path)
    assert len([*tmp_path.glob("*.csv")]) == 3
    suite = ElementTree.fromstring(run_in_process("report", str(run), "--format", "junit", folder=tmp_path).stdout)
    assert suite.find("testcase[@name='outage: broker restart']/skipped") is not None
    assert suite.find("testcase[@name='outage: Wi-Fi without internet at boot']/failure") is not None


@pytest.mark.parametrize(
    ("source", "advice"),
    [
        ("import scd4x", "sensor/lib/scd4x.py"),
        ("from air.scd4x import Sensor", "sensor/lib/air/scd4x.py"),
        ("open('/certs/ca.der')", "certificate or key: put certs/ca.der into"),
    ],
)
def test_project_is_told_what_it_lacks(tmp_path, source, advice):
    write_project(tmp_path, source)
    result = run_in_process("new", "outage", "--program", "sensor", folder=tmp_path)
    assert result.returncode == 4
    assert advice in result.stderr
    assert "rig failure" not in result.stderr


@pytest.mark.long
def test_trials_pass_on_what_the_project_lacks(tmp_path):
    write_project(tmp_path, "import scd4x")
    (tmp_path / "kinds.toml").write_text(CAMPAIGN)
    result = run_in_process("run", "kinds.toml", "--rig", "virtual", folder=tmp_path)
    assert result.returncode == 1  # a run whose firmware has crashed is judged
    assert "the project imports scd4x" in result.stdout


@pytest.mark.long
@pytest.mark.needs("openssl")
def test_https_works_beside_a_broker_with_tls(tmp_path):
    fetching = 'import requests, ssl\nrequests.get("https://example.com/").json()\n'
    source = PROGRAM.replace("connect(broker)", "connect(broker); link = ssl.wrap_socket(link)")
    write_project(tmp_path, fetching + source.replace("link.read(4)", "link.read(4); print('in')"))
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=b -keyout key -out cert"
    subprocess.run(command.split(), cwd=tmp_path, check=True, capture_output=True)
    options = ("--certificate", "cert", "--key", "key", "--works", "^in", "--listen", "20")
    result = run_in_process("new", "outage", "--program", "sensor", *options, folder=tmp_path)
    assert result.returncode == 0, result.stderr
    assert "broker_kill" in (tmp_path / "outage.toml").read_text()
