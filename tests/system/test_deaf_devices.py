"""A MicroPython program that loses its subscriptions, or mistakes the end of its stream, in the simulator."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
from brownout.output.live.trials import create_follower
from cli_runner import run_brownout_json, run_in_process

pytestmark = pytest.mark.rest

PROGRAM = Path(__file__).parent / "devices" / "listener"
CAMPAIGN = """
fault = [
    {{ kind = "broker_kill", at_s = 5, for_s = 3 }},
    {{ kind = "broker_refuse", at_s = 11, for_s = 1, reason = "closed" }},
    {{ kind = "broker_refuse", at_s = 15, for_s = 1, reason = "closed afterwards" }},
    {{ kind = "broker_drop", at_s = 19, for_s = 1, times = 1, way = "closed" }},
]
[campaign]
name = "valve"
duration_s = 22
boards = 1
[under_test]
program = "{program}"
files = {{ habit = "{habit}" }}
works = {{ topic = "valve/state" }}
every_s = 2
back_within_s = 8
by_kind = true
{keys}
"""
RESTART, LOGIN, CONNECTION = "broker restart", "login closed", "connection closed"
RUN = ("run", "valve.toml", "--rig", "sim", "--seed", "1")


def write_campaign(folder, habit, keys=""):
    (folder / "valve.toml").write_text(CAMPAIGN.format(program=PROGRAM, habit=habit, keys=keys))


def run_valve(folder, *options):
    """Returns the verdict, and the rows of the kinds that were tried."""
    document = run_brownout_json(folder, *RUN, *options)
    return document["verdict"], {row["outage"]: row for row in document["outages"] if row["result"] != "not tried"}


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize(
    ("habit", "failures"),
    [
        ("trusts its session", {RESTART: "loses valve/open"}),
        ("trusts the SUBACK", {LOGIN: "uncaught IndexError"}),
        ("plain", {}),
        ("keeps its session", {}),
        ("unsubscribes", {}),
        ("subscribes once", dict.fromkeys((RESTART, LOGIN, CONNECTION), "loses valve/open")),
        ("trusts the CONNACK", {LOGIN: "returns too few bytes"}),
        ("trusts the PUBACK", {CONNECTION: "returns too few bytes"}),
    ],
)
def test_each_bug_fails_its_own_outages(tmp_path, habit, failures):
    write_campaign(tmp_path, habit)
    verdict, rows = run_valve(tmp_path)
    assert {kind: row["result"] for kind, row in rows.items()} == {
        kind: "invalid" if kind in failures else "valid" for kind in (RESTART, LOGIN, CONNECTION)
    }, rows
    assert all(text in rows[kind]["detail"] for kind, text in failures.items()), rows
    assert verdict == ("invalid" if failures else "valid")


def test_exempt_topic_and_several_outages(tmp_path):
    write_campaign(tmp_path, "subscribes once", 'optional_subscriptions = ["valve/+"]')
    verdict, rows = run_valve(tmp_path, "--outage", CONNECTION, "--outage", RESTART)
    assert (verdict, {*rows}) == ("valid", {CONNECTION, RESTART})

    # The run's own campaign repeats both.
    (run,) = (tmp_path / "runs").iterdir()
    again = run_brownout_json(tmp_path, *json.loads((run / "manifest.json").read_text())["again"])
    assert {row["outage"] for row in again["outages"] if row["result"] == "valid"} == {CONNECTION, RESTART}
    assert "no outage 'login'" in run_in_process(*RUN, "--outage", "login", "--outage", RESTART, folder=tmp_path).stderr


HANGING_SENSOR = (PROGRAM / "main.py").read_text().replace("link.settimeout(3)", "pass")
SILENT_DROP = """
fault = [{ kind = "isolate", select = "all", at_s = 12, for_s = 6 }, { kind = "broker_kill", at_s = 21, for_s = 2 }]
campaign = { name = "valve", duration_s = 25, boards = 1 }
[under_test]
program = "app"
files = { habit = "plain" }
works = { topic = "valve/state" }
every_s = 2
notice_within_s = 120
by_kind = true
"""


def test_outage_ends_at_the_same_time_everywhere(tmp_path):
    (tmp_path / "app").mkdir()
    (tmp_path / "app" / "main.py").write_text(HANGING_SENSOR)
    (tmp_path / "valve.toml").write_text(SILENT_DROP)
    screen = run_in_process(*RUN, "--all-checks", folder=tmp_path).stdout
    (run,) = (tmp_path / "runs").iterdir()
    page = (run / "outages" / "connection-dropped-silently" / "report.html").read_text()

    violation_s = float(re.search(r"> *([\d.]+) s +b1 +has not noticed", screen)[1])
    ends_s = [float(re.search(r"([\d.]+) s +f01 isolate.* ended", screen)[1])]
    ends_s.append(float(re.search(r"b1 without network from [\d.]+ s to ([\d.]+) s", page)[1]))
    for text in (screen, page):
        since_texts = re.findall(r"([\d.]+) s after (?:f01 )?isolate", text)
        assert since_texts
        ends_s += [violation_s - float(since) for since in since_texts]
    assert ends_s == pytest.approx([12 + 6] * len(ends_s), abs=0.11)

    # Its page names the outage, and leads back.
    assert "connection dropped silently" in re.search("<h1.*?</h1>", page, re.DOTALL)[0]
    assert 'href="../../report.html"' in page

    # The overview has the counts of both trials.
    follower = create_follower(run)
    while not follower.has_ended:
        follower.poll()
    status = follower.state.snapshot()["firmware"]
    follower.close()
    figures = {figure["words"]: figure["value"] for figure in status["figures"]}
    assert figures.items() >= {"trials finished": "2 of 2", "failed": "1", "faults injected": "2 of 2"}.items()
    assert (status["boards"]["b1"]["starts"], status["broken"][0]["boards"]) == (1, ["b1"])
