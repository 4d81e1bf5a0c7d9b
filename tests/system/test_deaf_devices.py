"""A MicroPython program that loses its subscriptions, or mistakes the end of its stream, in the simulator."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path
from urllib.parse import urljoin

import pytest
from brownout.output.live.trials import create_follower
from cli_runner import BROWNOUT_ARGV, run_brownout_json, run_in_process
from served_pages import send_http_request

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


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(
    ("habit", "failures"),
    [
        ("subscribes once", dict.fromkeys((RESTART, LOGIN, CONNECTION), "loses valve/open")),
        ("trusts its session", {RESTART: "loses valve/open"}),
        ("trusts the SUBACK", {LOGIN: "uncaught IndexError"}),
        ("plain", {}),
        ("keeps its session", {}),
        ("unsubscribes", {}),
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
    # A valve that reports, but takes no command, is not back.
    assert {kind for kind, row in rows.items() if row["back_after_s"] is None} == {*failures}, rows


def test_kinds_that_a_run_leaves_out_are_all_counted(tmp_path):
    write_campaign(tmp_path, "plain")
    rows = run_brownout_json(tmp_path, *RUN, "--outage", LOGIN)["outages"]
    reasons = {row["outage"]: row["detail"] for row in rows if row["result"] == "not tried"}
    assert {kind for kind, reason in reasons.items() if reason != "not in the campaign"} == {RESTART, CONNECTION}


@pytest.mark.long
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


WATCH_BANNER = """window.banners = [];
new MutationObserver(() => {
  const banner = document.querySelector('#state').className;
  if (banners.at(-1) !== banner) banners.push(banner);
}).observe(document.querySelector('#content'), { subtree: true, attributes: true, childList: true }); true"""


@pytest.mark.long
@pytest.mark.system
@pytest.mark.needs("chromium")
def test_live_page_stays_red_after_a_failed_outage(browser, tmp_path):
    """The trials come one after the other in real time, and only the first fails."""
    write_campaign(tmp_path, "trusts its session", "labs = 1")
    command = [*BROWNOUT_ARGV, "run", "valve.toml", "--rig", "virtual", "--seed", "1", "--live", "--plain"]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as run:
        url = next(line for line in run.stderr if line.startswith("live page")).split()[-1]
        browser.open(url)
        browser.evaluate(WATCH_BANNER)
        browser.wait_until("document.querySelector('#verdict').textContent === 'invalid so far'")
        browser.wait_until("document.querySelector('#outages a') !== null")
        assert browser.evaluate("document.querySelector('#finished').hidden")
        trial_url = browser.evaluate("document.querySelector('#outages a').href")
        assert send_http_request(trial_url)[0] == send_http_request(urljoin(trial_url, "../../report.html"))[0] == 200
        browser.save_screenshot(tmp_path / "during.png")
        run.communicate()
        browser.wait_until("!document.querySelector('#finished').hidden")
    browser.save_screenshot(tmp_path / "after.png")
    banners = browser.evaluate("banners")
    assert banners[-1] == "verdict invalid" and {*banners[:-1]} <= {"verdict going"}
    text = browser.evaluate("document.querySelector('.firmware').innerText")
    assert re.search(r"3 of 3\s+trials finished\s+1\s+failed\s+4 of 4\s+faults injected", text), text
    assert "not heard" not in text and "valve/open" in text
    results = browser.evaluate("[...document.querySelectorAll('#outages .badge')].map((badge) => badge.textContent)")
    assert results == ["invalid", "valid", "valid"]
    assert not browser.errors
