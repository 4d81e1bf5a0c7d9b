"""The report and the live page of a run with somebody else's firmware."""

from __future__ import annotations

import html
import json
import re
from dataclasses import asdict
from io import StringIO
from pathlib import Path

import pytest
from brownout.history.folder import VERDICT, RunFolder
from brownout.history.runs import summarize_campaigns, summarize_runs
from brownout.output.live.state import LiveState
from brownout.output.live.terminal import render_dashboard
from brownout.output.report import write_report
from brownout.verdicts import check_run_folder
from eventful_runs import write_run_folder
from outage_nights import BACKTRACE, script_outage_night
from outage_script import OutageScript
from rich.console import Console


@pytest.fixture(scope="module")
def outage_run_folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    run_path = write_run_folder(script_outage_night(60).history(), tmp_path_factory.mktemp("runs"))
    check_run_folder(run_path)
    write_report(run_path)
    return run_path


def visible_finding_text(page: str, check: str) -> str:
    """The text that a reader sees of a check's findings without a click."""
    section = page[page.index(f'id="finding-{check}"') :].partition("</section>")[0]
    while (stripped := re.sub(r"<details(?:(?!<details).)*?</details>", "", section, flags=re.S)) != section:
        section = stripped
    return " ".join(html.unescape(re.sub(r"<[^>]+>", " ", section)).split())


def test_hangs_with_same_output_are_grouped(outage_run_folder: Path) -> None:
    text = visible_finding_text((outage_run_folder / "report.html").read_text(), "comes-back")
    assert "2 times, on b1, b2." in text
    assert text.count("i2c: waiting for SDA silent for 15 s") == 1, "behind forty lines of its start"
    assert text.count("modem: no answer silent for 15 s") == 1


def test_findings_show_backtrace_and_lost_promise(outage_run_folder: Path) -> None:
    page = (outage_run_folder / "report.html").read_text()
    assert re.search(f"reading the sensor .* Guru Meditation .* {BACKTRACE}", visible_finding_text(page, "crashes"))
    assert re.search(
        "promised site 9 .* power off .* power on .* found site 1", visible_finding_text(page, "remembers")
    )


def test_long_run_timeline_has_lane_per_board(outage_run_folder: Path) -> None:
    page = (outage_run_folder / "report.html").read_text()
    timeline = page[page.index('id="timeline"') : page.index('id="findings"')]
    assert re.findall(r'class="name"[^>]*>(\w+)', timeline) == ["b1", "b2"]
    assert ">10 min<" in timeline
    incident_ids = re.findall(r'href="#(incident-[\d-]+)"', timeline)
    assert len(incident_ids) == 5 and all(f'id="{incident_id}"' in page for incident_id in incident_ids)
    assert re.findall(r"<b>([^<]*)</b><span>", page) == ["57 of 60", "59 of 60", "1"]


def test_verdict_without_findings_still_shows_console(tmp_path: Path) -> None:
    run_path = write_run_folder(script_outage_night(12).history(), tmp_path)
    verdict = check_run_folder(run_path)
    for check in verdict["checks"]:
        check.pop("findings", None)
    (run_path / VERDICT).write_text(json.dumps(verdict))
    assert BACKTRACE in visible_finding_text(write_report(run_path).read_text(), "crashes")


def test_run_list_labels_firmware_as_preinstalled(outage_run_folder: Path) -> None:
    assert [
        (row["firmware"], row["latest"]) for row in summarize_campaigns(summarize_runs(outage_run_folder.parent))
    ] == [("preinstalled", "invalid")]


def test_live_page_shows_violations_and_board_health(tmp_path: Path) -> None:
    script = script_outage_night(12)
    script.print_heartbeats("b1", 261, 275).at(275).set_network(False, "b1")  # b2 has stopped, and nothing has told so
    history = script.history()
    run_folder = RunFolder.create(tmp_path, "night", 1)
    manifest = {key: history.manifest[key] for key in ("roster", "protocols", "began_ns", "checks")}
    plan = {**history.plan, "duration_s": 4000}
    run_folder.write_manifest(manifest)
    run_folder.write_plan(plan)
    run_folder.append_events(history.events)
    for fault in history.faults:
        run_folder.append_fault(fault)
    run_folder.flush()
    live_state = LiveState()
    live_state.on_manifest(manifest)
    live_state.on_plan(plan)
    for event in script.events:
        live_state.on_event(asdict(event))
    live_state.advance_time_to(275 * 10**9)
    live_state.update_findings(live_state.firmware.check_so_far(run_folder.path))
    run_folder.close()
    firmware = json.loads(json.dumps(live_state.snapshot()))["firmware"]
    assert [(finding["check"], finding["count"]) for finding in firmware["broken"]] == [
        *(("crashes", "1"), ("comes back", "3"), ("comes back", "1"), ("remembers", "1"))
    ]
    assert firmware["left"] == "1 h 2 min"
    assert [(board["state"], board["sign"]) for board in firmware["boards"].values()] == [
        *(("no network", "0 s ago"), ("not working", "16 s ago"))
    ]
    console = Console(file=StringIO(), width=100, record=True)
    console.print(render_dashboard(100, live_state))
    text = console.export_text()
    assert "9 of 12 outages survived" in text and not re.search("height|vote|weight|digest", text)


def test_unfinished_run_still_reports_crashes(tmp_path: Path) -> None:
    history = script_outage_night(12).history()
    del history.manifest["crashes"]
    assert BACKTRACE in visible_finding_text(
        write_report(write_run_folder(history, tmp_path, finished=False)).read_text(), "crashes"
    )


def test_last_output_is_shown_despite_network_outages(tmp_path: Path) -> None:
    script = OutageScript().print_heartbeats("b1", 0, 5).at(5.2).print_lines("b1", "taking the lock")
    for second in range(6, 30, 2):
        script.at(second).set_network(False, "b1").at(second + 1).set_network(True, "b1")
    script.at(31).set_network(False, "b1").at(40).set_network(True, "b1")
    assert "taking the lock 6.000 network gone silent for 35 s, from 5.200 s to 40.000 s" in visible_finding_text(
        write_report(write_run_folder(script.history(), tmp_path)).read_text(), "works-alone"
    )


def test_repeated_crash_is_marked_each_time(tmp_path: Path) -> None:
    script = OutageScript().print_heartbeats("b1", 0, 5)
    for second in (6, 12):
        script.at(second).print_lines("b1", "*** PANIC ***", "Out of memory").reset("b1").print_heartbeats(
            "b1", second + 1, second + 5
        )
    page = write_report(write_run_folder(script.history(), tmp_path)).read_text()
    assert page.count("<title>crashes: ") == 2 and "2 times, on b1." in visible_finding_text(page, "crashes")
