"""An event has one time in everything that tells of it: seconds since the campaign began, by its board's own clock."""

from __future__ import annotations

import json
import re
import xml.etree.ElementTree as ElementTree
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from brownout import checkers, verdicts
from brownout.cli import main
from brownout.history.folder import load_history
from brownout.measuring.metrics.run_database import RunDatabase
from brownout.output.report import diagram

pytestmark = pytest.mark.rest

CAMPAIGN = """
[campaign]
name = "told"
duration_s = 3.0
voters = 3
[[fault]]
kind = "cut"
select = ["b2"]
at_s = 0.5
for_s = 0.5
[checks]
file = "check_told.py"
"""
# Accuses a decision of the second life of b2, so that it is shown wherever evidence is.
CHECKER_SOURCE = """
from brownout import Findings, step


def check(run):
    findings = Findings("told")
    findings.wrong("shown", next(step(event) for event in run.boots["b2"][1].events if event.kind == "decided"))
    return findings.check("")
"""


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory, run_folder: Callable[[str, Path], Path]) -> Path:
    folder = tmp_path_factory.mktemp("told")
    (folder / "told.toml").write_text(CAMPAIGN)
    (folder / "check_told.py").write_text(CHECKER_SOURCE)
    return run_folder(str(folder / "told.toml"), folder / "runs")


def evidence_entry(verdict: dict[str, Any]) -> dict[str, Any]:
    (check,) = (check for check in verdict["checks"] if check["name"] == "told")
    (entry,) = check["evidence"]
    return dict(entry)


def test_event_time_is_identical_in_all_outputs(run: Path, capsys: pytest.CaptureFixture[str]) -> None:
    entry = evidence_entry(json.loads((run / "verdict.json").read_text()))
    at_s = entry["at_s"]
    history = load_history(run)
    received_s = next(
        (event.received_ns - history.manifest["began_ns"]) / 1e9
        for event in history.events
        if (event.board, event.boot, event.sequence) == (entry["board"], entry["boot"], entry["sequence"])
    )
    assert 1.0 < at_s <= received_s < at_s + 0.05, "after the cut was healed, as the campaign counts"
    formatted_time = f"{at_s:.3f} s"

    def run_cli(*argv: str, code: int = 0) -> str:
        assert main(argv) == code
        return capsys.readouterr().out

    # The story's steps have the times of a shorter run, so this line is where the terminal dates the violation.
    assert f"first     told at {formatted_time}" in run_cli("check", str(run), code=1)
    page = (run / "report.html").read_text()
    finding = page[page.index('id="finding-told"') :]
    assert formatted_time in finding[: finding.index("</table>")]
    assert f"| b2 | decided | {formatted_time} |" in run_cli("report", str(run), "--format", "md")
    junit = ElementTree.fromstring(run_cli("report", str(run), "--format", "junit"))
    (failure,) = junit.iter("failure")
    assert str(failure.text).startswith(f"{formatted_time}  b2  decided: ")
    assert evidence_entry(json.loads(run_cli("report", str(run), "--format", "json")))["at_s"] == at_s

    with RunDatabase(run) as database:
        diagram_data = diagram.build_diagram_data(database, [entry])
    (index,) = diagram_data["evidence"]
    assert sum(diagram_data["at_us"][: index + 1]) - diagram_data["zero_us"] == round(at_s * 1e6)

    until = f"{at_s:.3f}s"
    position = json.loads(run_cli("replay", str(run), "--board", "b2", "--until", until, "--json"))
    assert (position["at_s"], position["boot"]) == (at_s, entry["boot"])
    earlier_position = json.loads(
        run_cli("replay", str(run), "--board", "b2", "--until", f"{at_s - 0.001:.3f}s", "--json")
    )
    assert earlier_position["step"] < position["step"] and earlier_position["at_s"] < at_s


def test_replay_rejects_time_before_first_step(run: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["replay", str(run), "--board", "b2", "--until", "-5s"]) == 2
    stderr = capsys.readouterr().err
    (first_step_time,) = re.findall(r"the first step of b2 is at (-\d\.\d{3}) s; give that or later", stderr)
    assert main(["replay", str(run), "--board", "b2", "--until", f"{first_step_time}s", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["boot"] == 1


def test_old_verdict_is_converted_to_campaign_time(run: Path) -> None:
    """It counted from the host's start, and by when the host heard of an event."""
    path = run / "verdict.json"
    current = json.loads(path.read_text())
    legacy = {**current, "checks": [checkers.check_to_json(check) for check in checkers.run_checks(load_history(run))]}
    del legacy["clock"]
    for check in legacy["checks"]:  # they stand beside the checks now, and earlier releases had none
        check["metrics"] = {
            name: value for name, value in check["metrics"].items() if name not in ("judged", "mishaps")
        }
    assert evidence_entry(legacy)["at_s"] > evidence_entry(current)["at_s"] + 0.1
    try:
        path.write_text(json.dumps(legacy))
        assert verdicts.load_verdict(run)["checks"] == current["checks"]
    finally:
        path.write_text(json.dumps(current))
