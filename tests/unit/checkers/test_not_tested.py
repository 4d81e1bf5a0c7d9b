"""A check that had nothing to test is never shown or counted as passed."""

from __future__ import annotations

import json
from dataclasses import replace
from xml.etree import ElementTree

import pytest
from brownout.history.folder import load_history
from brownout.history.types import FaultStage, check_status
from brownout.history.upgrade import upgrade_verdict
from brownout.verdicts import check_history
from cli_runner import run_brownout
from outage_script import OutageScript

CAMPAIGN = """
[campaign]
name = "short"
duration_s = 3
voters = 3
[[fault]]
kind = "cycle"
at_s = 1
"""


@pytest.fixture(scope="module")
def finished_run(tmp_path_factory):
    """(the terminal's output, the run's folder)"""
    folder = tmp_path_factory.mktemp("untested")
    (folder / "short.toml").write_text(CAMPAIGN)
    result = run_brownout(
        "run", str(folder / "short.toml"), "--rig", "sim", "--seed", "1", "--out", str(folder / "runs")
    )
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout, next((folder / "runs").glob("*-short-1"))


def test_json_keeps_verdict_and_adds_tested(finished_run):
    checks = json.loads((finished_run[1] / "verdict.json").read_text())["checks"]
    assert {check["verdict"] for check in checks} == {"valid"}
    assert {"majority", "recovery"} <= {check["name"] for check in checks if not check["tested"]}
    assert {"agreement", "promises", "faults"} <= {check["name"] for check in checks if check["tested"]}


def test_terminal_says_not_tested(finished_run):
    (line,) = [line for line in finished_run[0].splitlines() if " majority " in line[:27]]
    assert line.startswith("not tested majority         this check needs")
    assert "\nvalid      agreement        " in f"\n{finished_run[0]}"


def test_report_counts_only_tested_checks(finished_run):
    checks = json.loads((finished_run[1] / "verdict.json").read_text())["checks"]
    page = (finished_run[1] / "report.html").read_text()
    assert f"<summary>{sum(check['tested'] for check in checks)} checks passed" in page
    assert "Not tested: " in page


def test_junit_marks_untested_checks_skipped(finished_run):
    suite = ElementTree.fromstring(run_brownout("report", str(finished_run[1]), "--format", "junit").stdout.encode())
    skipped = {case.get("name") for case in suite.iter("testcase") if case.find("skipped") is not None}
    assert {"majority", "recovery"} <= skipped
    assert int(suite.get("skipped")) == len(skipped)


def test_run_that_tested_nothing_is_unknown(finished_run):
    history = load_history(finished_run[1])
    first_boots = [event for event in history.events if (event.kind, event.boot) == ("boot", history.events[0].boot)]
    manifest = {**history.manifest, "checks": {"operations_at_least": 0}}
    del manifest["examination"]
    history, plan = replace(history, examination=None), {**history.plan, "faults": []}
    verdict = check_history(
        replace(history, events=first_boots, operations=[], faults=[], manifest=manifest, plan=plan)
    )
    assert verdict["verdict"] == "unknown", [check for check in verdict["checks"] if check["tested"]]
    assert [check["detail"][:29] for check in verdict["checks"] if check["verdict"] != "valid"] == [
        "no check had anything to test"
    ]


def test_earlier_verdict_without_key_is_not_tested():
    untested = {"verdict": "valid", "detail": "not tested: no outage lasted long enough"}
    assert check_status(upgrade_verdict({"checks": [untested]})["checks"][0]) == "not tested"
    assert check_status({"verdict": "valid", "detail": "no board crashed"}) == "valid"


def test_outage_checks_without_evidence_are_listed():
    script = (
        OutageScript().print_heartbeats("b1", 0, 3).power_off("b1").at(4).power_on("b1").print_heartbeats("b1", 5, 9)
    )
    script.set_network(False, "b1", proof=FaultStage.UNPROVEN).print_heartbeats("b1", 9, 19).set_network(
        True, "b1"
    ).print_heartbeats("b1", 19, 25)
    untested = [check["name"] for check in check_history(script.history())["checks"] if not check["tested"]]
    assert set(untested) == {
        "remembers",
        "reconnects",
        "works alone",
        "reset reasons",
        "still listens",
        "presence",
        "retained",
    }


def test_command_boards_report_flash_coverage():
    script = (
        OutageScript()
        .print_lines("b1", "promised count 1")
        .print_heartbeats("b1", 0, 3)
        .power_off("b1")
        .at(4)
        .power_on("b1")
    )
    history = script.print_lines("b1", "found count 1").print_heartbeats("b1", 5, 9).history()
    history.manifest["flash_changes"] = {"b1": {"seen": 37, "cut": 11}}
    (detail,) = [check["detail"] for check in check_history(history)["checks"] if check["name"] == "remembers"]
    assert "11 of the 37 flash changes" in detail
    assert "SIGKILL" in detail
