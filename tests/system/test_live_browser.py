"""The live page in a real browser: an event is drawn within a second of the host having it, boards without power are
shown, pages keep to themselves, and the buttons switch a lab's boards only for whoever has the token.
"""

from __future__ import annotations

import json
import re
import socket
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from brownout.labs.simulated.runs import Simulated
from brownout.output.live.serve import RELOAD_GRACE_S
from brownout.output.report import write_report
from brownout.verdicts import check_run_folder
from browser import Browser
from cli_runner import BROWNOUT_ARGV
from eventful_runs import build_eventful_history, write_run_folder
from history_builder import HistoryBuilder
from live_runs import LiveRunWriter
from outage_nights import BACKTRACE, script_outage_night
from served_pages import send_http_request, serve_runs
from virtual_lab_helpers import start_lab

pytestmark = [pytest.mark.rest, pytest.mark.system]

SHORT_CAMPAIGN = """
[campaign]
name = "short"
duration_s = 3.0
voters = 3
"""


@pytest.mark.needs("chromium")
@pytest.mark.parametrize("is_timed", [False, pytest.param(True, marks=pytest.mark.long)])
def test_events_and_cuts_are_drawn(browser: Browser, tmp_path: Path, is_timed: bool) -> None:
    builder = HistoryBuilder(5)
    with serve_runs(tmp_path) as urls:
        browser.open(urls["live"])
        browser.wait_until("document.querySelector('#connection').textContent === 'connected'")
        run_writer = LiveRunWriter(tmp_path, builder)
        builder.boot()
        run_writer.receive_events(builder.events)
        browser.wait_until("document.querySelectorAll('#boards [data-state=up]').length === 5")
        for number in range(20):
            previous_event_count = len(builder.events)
            builder.run_operation("put", "k1", f"v{number}")
            new_events = run_writer.receive_events(builder.events[previous_event_count:])
            last_event_id = f"{new_events[-1].board}/{new_events[-1].boot}/{new_events[-1].sequence}"
            browser.wait_until(f"document.querySelector('#content').dataset.drawn === '{last_event_id}'")
        if is_timed:
            # The page counts the drawings that came over a second after the host had their events.
            draw_stats = browser.evaluate("({...document.querySelector('#content').dataset})")
            assert int(draw_stats["late"]) <= 1, f"events were drawn up to {draw_stats['worst']} ms late"
        assert browser.evaluate("document.querySelector('#votes tbody tr').dataset.subject") == "20"
        for stage in ("planned", "applied"):
            run_writer.record_fault("f01", "cut", stage, "b2")
        browser.wait_until("document.querySelector('[data-board=b2]').dataset.state === 'off'")
        assert browser.evaluate("document.querySelector('[data-board=b2]').textContent").count("no power") == 1
        assert browser.evaluate("document.querySelector('#f-up b').textContent") == "4 of 5"
        _assert_keyboard_accessible(browser)
        _assert_charts_fit_phone_width(browser)
        run_writer.finish()
        browser.wait_until("document.querySelector('#verdict').textContent === 'valid'")
        browser.wait_until("!document.querySelector('#finished').hidden")
        assert browser.evaluate("document.querySelector('#report').href").endswith(
            f"/run/{run_writer.path.name}/report"
        )
        for dark_mode in (False, True):
            browser.set_dark_mode(dark_mode)
            screenshot = browser.save_screenshot(tmp_path / "live.png")
            assert screenshot.startswith(b"\x89PNG") and len(screenshot) > 40_000
        background_color = browser.evaluate("getComputedStyle(document.documentElement).backgroundColor")
        assert background_color == "rgb(20, 21, 23)", "the page is not dark where the system is"
        browser.set_dark_mode(False)


@pytest.mark.long  # test_ballots.py has what the page is told
@pytest.mark.needs("chromium")
def test_page_shows_only_panels_of_its_protocols(
    browser: Browser, tmp_path: Path, simulated_run: Callable[..., Simulated]
) -> None:
    run_names = {}
    for name in ("byzantine", "mirror"):
        run_names[name] = write_run_folder(simulated_run(name).history, tmp_path / name).name
    visible_panels_js = (
        "[...document.querySelectorAll('.strip div, figure.curve')].filter((p) => !p.hidden).map((p) => p.id)"
    )
    with serve_runs(tmp_path / "byzantine") as urls:
        browser.open(f"{urls['runs']}run/{run_names['byzantine']}")
        browser.wait_until("document.querySelectorAll('#votes tbody tr').length === 12")
        headers = browser.evaluate("[...document.querySelectorAll('#votes th')].map((th) => th.textContent)")
        votes = ["Vote 1", "Vote 2", "Vote 3", "Vote 4"]
        assert headers == ["Height", "Round", "Proposer", "Value", *votes, "Decided", "Took"]
        # The newest height may have been under way when the run ended.
        assert browser.evaluate("document.querySelectorAll('#votes tbody tr:nth-child(2) i.on').length") >= 4 * 3
        assert {"f-height", "f-rate", "p-decisions"} <= set(browser.evaluate(visible_panels_js))
        assert not {"f-digests", "p-digests"} & set(browser.evaluate(visible_panels_js))
        assert browser.evaluate("document.querySelector('#no-votes').hidden")
    with serve_runs(tmp_path / "mirror") as urls:
        browser.open(f"{urls['runs']}run/{run_names['mirror']}")
        browser.wait_until("!document.querySelector('#no-votes').hidden")
        assert not {"f-height", "f-rate", "p-decisions"} & set(browser.evaluate(visible_panels_js))
        assert {"f-digests", "p-digests", "p-latency"} <= set(browser.evaluate(visible_panels_js))


def _assert_keyboard_accessible(browser: Browser) -> None:
    """Everything can be reached by the tabulator; p holds the page still; each plot has its table."""
    browser.press_key("p")
    assert browser.evaluate("document.querySelector('#pause').getAttribute('aria-pressed')") == "true"
    browser.press_key("p")
    focusable_count = browser.evaluate(
        "[...document.querySelectorAll('a[href], button, summary, [tabindex=\"0\"]')]"
        ".filter((one) => one.tabIndex >= 0).length"
    )
    assert focusable_count >= 15
    row_counts = browser.evaluate(
        "(async () => { for (const details of document.querySelectorAll('details')) details.open = true;"
        " await new Promise((done) => setTimeout(done, 900));"
        " return [...document.querySelectorAll('figure.curve tbody')].map((body) => body.rows.length); })()"
    )
    assert len(row_counts) == 3 and all(count > 0 for count in row_counts)


def _assert_charts_fit_phone_width(browser: Browser) -> None:
    """On a telephone too: a curve is as wide as its box, and nothing of it has to be scrolled to."""
    browser.send_command("Emulation.setDeviceMetricsOverride", width=400, height=900, deviceScaleFactor=1, mobile=True)
    browser.wait_until(
        "document.querySelectorAll('figure.curve:not([hidden]) .wide > svg').length === 3"
        " && [...document.querySelectorAll('figure.curve .wide:has(> svg)')].every((box) =>"
        " box.scrollWidth <= box.clientWidth"
        " && box.querySelector('svg').getBoundingClientRect().width > box.clientWidth * 0.85)",
        timeout_s=5,
    )
    browser.send_command("Emulation.clearDeviceMetricsOverride")


def _assert_page_fits_narrow_screen(browser: Browser) -> None:
    """On a telephone nothing but what scrolls by itself reaches over the page's edge."""
    browser.send_command("Emulation.setDeviceMetricsOverride", width=420, height=900, deviceScaleFactor=1, mobile=False)
    overflowing = browser.evaluate(
        "(() => { const edge = document.querySelector('main').getBoundingClientRect().right + 1;"
        " return [...document.querySelectorAll('main *')].filter((one) => !one.closest('.wide')"
        " && one.getBoundingClientRect().right > edge).map((one) => one.outerHTML.slice(0, 80)); })()"
    )
    assert overflowing == []
    browser.send_command("Emulation.clearDeviceMetricsOverride")


@pytest.mark.needs("chromium")
@pytest.mark.long
def test_past_runs_reports_and_comparison_open(browser: Browser, tmp_path: Path) -> None:
    for seed in (1, 2, 3, 4):
        history = build_eventful_history(operation_count=30, seed=seed).history(
            timing={"gossip_period_ms": 100 + 100 * (seed % 2)}
        )
        folder = write_run_folder(history, tmp_path)
        (folder / "report.html").write_text(
            "<!doctype html><title>waiting</title><script>"
            "try { document.title = 'kept ' + sessionStorage.length } catch (error) { document.title = error.name }"
            "</script><p>a report"
        )
    with serve_runs(tmp_path) as urls:
        browser.open(urls["runs"])
        assert browser.evaluate("document.querySelectorAll('#runs tbody tr').length") == 4
        _assert_page_fits_narrow_screen(browser)
        browser.evaluate("for (const box of document.querySelectorAll('[name=run]')) box.checked = true")
        browser.evaluate("document.querySelector('[name=by]').value = 'timing.gossip_period_ms'")
        browser.evaluate("document.querySelector('form[action=\\'/compare\\'] button').click()")
        browser.wait_until("location.pathname === '/compare' && document.querySelector('#metrics') !== null")
        metrics_text = browser.evaluate("document.querySelector('#metrics').innerText")
        assert "baseline" in metrics_text and "candidate" in metrics_text
        sides_text = browser.evaluate("document.querySelector('#changes').innerText")
        assert "100" in sides_text and "200" in sides_text
        assert browser.evaluate("document.querySelectorAll('#metrics tbody tr').length") > 5
        browser.wait_until("document.querySelector('figure .wide > svg').getBBox().width > 500")
        browser.wait_until("document.querySelectorAll('.save button').length > 1")
        browser.evaluate("document.querySelectorAll('.save button')[1].click()")
        browser.wait_until("(document.querySelector('figure').dataset.saved || '').includes('.png ')")
        initial_background = browser.evaluate("getComputedStyle(document.documentElement).backgroundColor")
        browser.evaluate("document.querySelector('#theme').click()")
        assert browser.evaluate("getComputedStyle(document.documentElement).backgroundColor") != initial_background
        browser.evaluate("document.querySelector('#theme').click()")
        browser.open(f"{urls['runs']}compare?run={folder.name}&by=seed")
        assert "Tick at least two runs" in browser.evaluate("document.querySelector('#wrong').textContent")
        browser.open(f"{urls['runs']}run/{folder.name}")
        browser.wait_until("document.querySelector('#content').dataset.ready === '1'")
        browser.wait_until("document.querySelectorAll('#boards [data-board]').length === 5")
        # What a run's folder holds can be somebody else's: it gets no hold of what this origin keeps.
        browser.open(f"{urls['runs']}run/{folder.name}/report")
        browser.wait_until("document.title === 'SecurityError'")
        status, text = send_http_request(urls["runs"] + "metrics")
        assert status == 200 and "brownout_run_going" in text
        assert send_http_request(urls["runs"] + "run/..%2F..%2Fetc")[0] == 404
        assert send_http_request(urls["runs"], Host="evil.example")[0] == 403
        assert send_http_request(urls["runs"] + "control/power", "POST", {"action": "off", "boards": ["b1"]})[0] == 404


@pytest.mark.long
@pytest.mark.needs("chromium")
def test_control_buttons_require_token(browser: Browser, tmp_path: Path) -> None:
    rig = tmp_path / "rig.toml"
    (tmp_path / "runs").mkdir()
    with start_lab(tmp_path / "lab", "b1", "b2") as lab:
        lab.write_rig(rig)
        with serve_runs(tmp_path / "runs", "--rig", str(rig), "--control", state_dir=tmp_path) as urls:
            # The output of this server is no terminal and may be a log: the address is in a file instead.
            url_file = Path(urls["switches"].removeprefix("address in ").removesuffix(", which only you can read"))
            assert url_file.stat().st_mode & 0o777 == 0o600
            control_url = url_file.read_text().strip()
            base_url, token = urls["runs"], control_url.split("#token=")[1]
            origin = base_url.rstrip("/")
            power_off_body = {"action": "off", "boards": ["b1"]}
            valid_headers = {"Authorization": f"Bearer {token}", "Origin": origin}
            for bad_header in (
                {"Authorization": "Bearer x"},
                {"Origin": "http://evil.example"},
                {"Host": "evil.example"},
            ):
                assert (
                    send_http_request(
                        base_url + "control/power", "POST", power_off_body, **{**valid_headers, **bad_header}
                    )[0]
                    == 403
                )
            assert send_http_request(base_url + "control/power", "GET", None, **valid_headers)[0] == 405
            assert (
                send_http_request(
                    base_url + "control/power", "POST", {"action": "off", "boards": ["b9"]}, **valid_headers
                )[0]
                == 400
            )
            assert (
                send_http_request(
                    base_url + "control/power", "POST", {"action": "explode", "boards": ["b1"]}, **valid_headers
                )[0]
                == 400
            )
            browser.open(control_url)
            assert token not in browser.evaluate("location.href"), "the token stays in the address"
            head, *rows = browser.evaluate(
                "[...switches.rows].map((row) => [...row.cells].map((cell) => cell.getBoundingClientRect().x))"
            )
            assert rows == [head, head]

            # The address may also be pasted into the tab that is open.
            browser.evaluate(f"sessionStorage.clear(); location.hash = 'token={token}'")
            browser.wait_until("location.hash === ''")
            _click_and_wait_for_status(browser, "[data-what=state]", "state : done")
            for action, expected_state in (("on", "on"), ("off", "off")):
                _click_and_wait_for_status(
                    browser, f"[data-board=b1] [data-action={action}]", f"power {action} b1: done"
                )
                assert (
                    browser.evaluate("document.querySelector('[data-board=b1] .state').textContent") == expected_state
                )
            _click_and_wait_for_status(browser, "[data-board=b2] [data-action=isolate]", "link isolate b2: done")
            _click_and_wait_for_status(browser, "[data-action=clear]", "link clear : done")
        assert not url_file.exists()
        assert token not in urls["said"] and "power off b1" in urls["said"]


def _click_and_wait_for_status(browser: Browser, selector: str, expected_status: str) -> None:
    browser.evaluate(f"document.querySelector({json.dumps(selector)}).click()")
    browser.wait_until(
        f"document.querySelector('#said').textContent.replace(/ +/g, ' ') === {json.dumps(expected_status)}"
    )


@pytest.mark.long
@pytest.mark.needs("chromium")
def test_live_page_is_served_while_viewed(browser: Browser, tmp_path: Path) -> None:
    campaign_file = tmp_path.with_suffix(".toml")
    campaign_file.write_text(SHORT_CAMPAIGN, encoding="utf-8")
    command = [
        *BROWNOUT_ARGV,
        "run",
        str(campaign_file),
        "--rig",
        "sim",
        "--seed",
        "1",
        "--out",
        str(tmp_path),
        "--live",
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr is not None and process.stdout is not None
        url = next(match[1] for line in process.stderr if (match := re.search(r"live page (\S+)", line)))
        stderr_reader = threading.Thread(target=process.stderr.read, daemon=True)
        stderr_reader.start()
        browser.open(url)
        browser.wait_until("document.querySelector('#verdict').textContent === 'valid'")
        browser.wait_until("!document.querySelector('#finished').hidden")
        assert "VALID" in process.stdout.read()
        assert process.wait(60) == 0, "the run waits for those who look on"
        stderr_reader.join(5)
    # The run's process is gone; its page can be loaded again, and leads to the report.
    browser.open("about:blank")
    browser.open(url)
    browser.wait_until("document.querySelector('#verdict').textContent === 'valid'")
    report_url = browser.evaluate("document.querySelector('#report').href")
    status, text = send_http_request(report_url)
    assert status == 200 and '<strong id="verdict">valid</strong>' in text
    browser.open("about:blank")
    deadline_s = time.monotonic() + RELOAD_GRACE_S + 60
    while _is_listening(url):
        assert time.monotonic() < deadline_s, "nobody looks any more, and the page is still served"
        time.sleep(0.5)


def _is_listening(url: str) -> bool:
    """Without a request, which would count as a look."""
    parts = urlsplit(url)
    try:
        socket.create_connection((parts.hostname, parts.port), 5).close()
    except OSError:
        return False
    return True


@pytest.mark.long
@pytest.mark.needs("chromium")
def test_finished_and_hidden_pages_close_event_streams(browser: Browser, tmp_path: Path) -> None:
    """A page of a run that has ended keeps none, nor does one that nobody sees."""
    finished_run = write_run_folder(build_eventful_history(operation_count=20).history(), tmp_path)
    LiveRunWriter(tmp_path, HistoryBuilder(3), "going")
    with serve_runs(tmp_path) as urls:
        for _ in range(7):  # each would wait for ever if the one before it went on
            status, body = send_http_request(f"{urls['runs']}run/{finished_run.name}/events")
            assert status == 200 and body.split("\n\n")[-2].startswith("event: complete\n")
        browser.open(f"{urls['runs']}run/{finished_run.name}")
        browser.wait_until("document.querySelector('#connection').textContent === 'the run is over'")
        assert browser.evaluate("source.readyState === EventSource.CLOSED")
        browser.open(urls["live"])
        browser.wait_until("document.querySelector('#connection').textContent === 'connected' && picture !== null")
        for hidden, state in (("true", "CLOSED"), ("false", "OPEN")):
            browser.evaluate(f"Object.defineProperty(document, 'hidden', {{value: {hidden}, configurable: true}}); 1")
            browser.evaluate("document.dispatchEvent(new Event('visibilitychange'))")
            browser.wait_until(f"source.readyState === EventSource.{state}")


@pytest.mark.needs("chromium")
def test_black_box_pages_fit_phone_screen(browser: Browser, tmp_path: Path) -> None:
    folder = write_run_folder(script_outage_night(44).history(), tmp_path)
    check_run_folder(folder)
    report = write_report(folder)
    browser.send_command("Emulation.setDeviceMetricsOverride", width=390, height=900, deviceScaleFactor=1, mobile=True)
    overflowing_boxes_js = "[document.documentElement, ...document.querySelectorAll('.wide, td')]"
    overflowing_boxes_js += (
        ".filter((box) => box.scrollWidth > Math.min(390, box.clientWidth)).map((box) => box.ariaLabel)"
    )
    with serve_runs(tmp_path) as urls:
        browser.open(urls["runs"])
        assert browser.evaluate("document.querySelector('h2').textContent") == "By campaign and firmware"
        assert browser.evaluate(overflowing_boxes_js) == []
        browser.open(f"{urls['runs']}run/{folder.name}")
        browser.wait_until("document.querySelectorAll('#broken p').length === 3")
        text = browser.evaluate("document.body.innerText")
        assert "41 of 44" in text and not re.search("height|vote|weight|digest", text, re.IGNORECASE)
        assert browser.evaluate(overflowing_boxes_js) == []
    browser.open(report.as_uri())
    assert BACKTRACE in browser.evaluate("document.body.innerText") and browser.evaluate(overflowing_boxes_js) == []
    invalid_checks = browser.evaluate("[...document.querySelectorAll('nav a.invalid')].map((link) => link.textContent)")
    assert sorted(invalid_checks) == ["comes back", "crashes", "remembers"]
    browser.evaluate("location.hash = document.querySelector('details.other').id")  # as a click on its ring does
    browser.wait_until("document.querySelector('details.other table').checkVisibility()")
    assert browser.errors == []


SPLIT = {"groups": [["b1", "b2"], ["b3", "b4", "b5"]]}
SPLIT["cuts"] = [SPLIT["groups"], SPLIT["groups"][::-1]]


@pytest.mark.needs("chromium")
def test_drawing_shows_sides_power_and_lag_above_folded_tables(browser: Browser, tmp_path: Path) -> None:
    builder, boards = HistoryBuilder(5), ["b1", "b2", "b3", "b4", "b5"]
    faults = [
        {"id": "f01", "kind": "split", "boards": boards, "parameters": SPLIT},
        {"id": "f02", "kind": "cut", "boards": ["b4"]},
    ]

    def list_all(selector: str, expression: str) -> str:
        return f"[...document.querySelectorAll('{selector}')].map((one) => one.{expression}).join()"

    with serve_runs(tmp_path) as urls:
        run_writer = LiveRunWriter(tmp_path, builder, plan={"faults": faults})
        builder.boot()
        builder.run_operation("put", "k1", "v")
        run_writer.receive_events(builder.events)
        browser.open(urls["live"])
        browser.wait_until("document.querySelectorAll('#room .node.up').length === 5")
        assert browser.evaluate("document.querySelectorAll('#room .wire').length") == 20
        run_writer.record_fault("f01", "split", "applied", *boards)
        run_writer.record_fault("f02", "cut", "applied", "b4")
        known_count = len(builder.events)
        for number in range(4):
            builder.run_operation("put", "k1", f"v{number}", board="b3")
        run_writer.receive_events([event for event in builder.events[known_count:] if event.board in ("b3", "b5")])
        browser.wait_until(f"{list_all('#room .node.lags .words', 'textContent')} === '4 behind,4 behind'")
        browser.wait_until(f"{list_all('#room .node.off', 'dataset.node')} === 'b4'")
        assert browser.evaluate(list_all("#room [data-side]", "dataset.side")) == "b1 b2,b3 b4 b5"
        assert browser.evaluate(list_all("#in-force", "textContent")) == "f01 split: b1 b2 / b3 b4 b5; f02 cut: b4"
        assert "f01 split began: b1 b2 / b3 b4 b5" in browser.evaluate("document.querySelector('#news').innerText")
        assert (
            browser.evaluate("[...document.querySelectorAll('main table')].some((one) => one.checkVisibility())")
            is False
        )
        for selector in ("#room", "#p-digests", "#news"):
            assert browser.evaluate(f"document.querySelector('{selector}').getBoundingClientRect().bottom") < 800
        _assert_page_fits_narrow_screen(browser)
        run_writer.record_fault("f01", "split", "healed", *boards)
        browser.wait_until(f"{list_all('#room [data-side]', 'dataset.side')} === 'b1 b2 b3 b4 b5'")
        assert browser.errors == []
