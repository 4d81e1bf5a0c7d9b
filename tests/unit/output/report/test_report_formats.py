"""The report as JSON, Markdown and JUnit XML says what the verdict says."""

from __future__ import annotations

import json
import xml.etree.ElementTree as ElementTree
from pathlib import Path

import pytest
from brownout.cli import main
from brownout.output.report.convergence import format_ms, format_time
from brownout.output.report.formats import report_to_github
from brownout.verdicts import check_run_folder
from eventful_runs import build_eventful_history, write_run_folder
from history_builder import event_matcher
from markdown_it import MarkdownIt

pytestmark = pytest.mark.rest

NON_METRIC_PROPERTIES = ("report", "again")


@pytest.mark.parametrize("is_broken", [False, True])
def test_every_format_matches_verdict(tmp_path: Path, capsys: pytest.CaptureFixture[str], is_broken: bool) -> None:
    builder = build_eventful_history(operation_count=60)
    if is_broken:
        builder.alter_events(event_matcher("b4", "decided", height=20), value_id="f" * 16)
    run = write_run_folder(builder.history(), tmp_path)
    verdict = check_run_folder(run)
    assert (verdict["verdict"] == "invalid") == is_broken
    texts = {}
    for report_format in ("json", "md", "junit"):
        assert main(["report", str(run), "--format", report_format]) == 0
        texts[report_format] = capsys.readouterr().out

    report = json.loads(texts["json"])
    assert report["checks"] == verdict["checks"]
    assert report["analysis"]["metrics"]["prevote_to_precommit_ms"]["count"] > 10

    assert texts["md"].startswith(f"# {run.name}: {verdict['verdict']}\n")
    assert ("**agreement: invalid.**" in texts["md"]) == is_broken
    sections = texts["md"].split("\n## ")[1:]
    assert len(sections) >= 3 and all(section.count("\n| --- ") == 1 for section in sections), "a title for each table"
    analysis = report["analysis"]
    delay = analysis["metrics"]["prevote_to_precommit_ms"]
    assert f"| prevote to precommit | {format_ms(delay['median'])} | {delay['count']} |" in texts["md"]
    for row in analysis["faults"]:
        (line,) = [line for line in texts["md"].splitlines() if line.startswith(f"| {row['fault']} {row['kind']} |")]
        assert f"| {format_time(row['during']['outage']['log'])} |" in line
    assert "_ms" not in texts["md"].partition("\n## ")[2]

    suite = ElementTree.fromstring(texts["junit"].encode())
    tags_by_case = {case.get("name"): [child.tag for child in case] for case in suite.iter("testcase")}
    tags_by_verdict = {"valid": [], "invalid": ["failure"], "unknown": ["error"]}
    assert tags_by_case == {
        check["name"]: tags_by_verdict[check["verdict"]] if check["tested"] else ["skipped"]
        for check in verdict["checks"]
    }
    medians = {
        element.get("name"): float(element.get("value", ""))
        for element in suite.iter("property")
        if element.get("name") not in NON_METRIC_PROPERTIES
    }
    assert medians == {name: metric["median"] for name, metric in analysis["metrics"].items() if metric}
    assert int(suite.get("failures", "")) == sum(tag == ["failure"] for tag in tags_by_case.values())


def test_junit_names_are_stable_and_unique(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """GitLab knows a test by suite, class and name, Jenkins by class and name; of equal ones they keep the first."""
    history, names = build_eventful_history(operation_count=10).history(), []
    for number, overrides in enumerate(({}, {}, {"campaign": "other"}, {"rig": "shelf.toml"}, {"seed": 99})):
        history.manifest |= {"campaign": "one", "rig": "sim", "seed": 1, **overrides}
        (tmp_path / str(number)).mkdir()
        assert main(["report", str(write_run_folder(history, tmp_path / str(number))), "--format", "junit"]) == 0
        suite = ElementTree.fromstring(capsys.readouterr().out.encode())
        names.append(
            (suite.get("name"), {f"{case.get('classname')}.{case.get('name')}" for case in suite.iter("testcase")})
        )
    assert names[0] == names[1]
    for other in names[2:]:
        assert not names[0][1] & other[1]


def test_non_run_folder_is_rejected(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    for report_format in ("json", "md", "junit"):
        assert main(["report", str(tmp_path), "--format", report_format]) == 2
        assert "not the folder of a run" in capsys.readouterr().err


def test_evidence_location_agrees_across_formats(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    builder = build_eventful_history(operation_count=60)
    builder.alter_events(event_matcher("b4", "decided", height=20), value_id="f" * 16)
    history = builder.history()
    history.manifest["began_ns"] = 250_000_000  # boards were up a quarter of a second after the host had begun
    run = write_run_folder(history, tmp_path)
    (check,) = [check for check in check_run_folder(run)["checks"] if check["name"] == "agreement"]
    first = check["evidence"][0]
    time_text, location = f"{first['at_s']:.3f} s", f"boot {first['boot']}, event {first['sequence']}"
    assert main(["check", str(run)]) == 1
    output = capsys.readouterr().out
    assert any(time_text in line and "decided A at height 20, " in line for line in output.splitlines())
    assert main(["report", str(run), "--format", "md"]) == 0
    assert f"| {first['board']} | decided | {time_text} | {location} | height 20, " in capsys.readouterr().out
    assert main(["report", str(run)]) == 0
    page = (run / "report.html").read_text(encoding="utf-8")
    assert time_text in page and location in page


def test_github_output_has_annotations_and_short_summary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    summary = tmp_path / "summary.md"
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(summary))
    checks = [
        {"name": f"check {number}", "verdict": "invalid", "detail": "a:b, 50%\nmore | x", "evidence": []}
        for number in range(60)
    ]
    checks.append({"name": "fine", "verdict": "valid", "detail": "", "evidence": []})
    annotations = report_to_github(
        tmp_path, {"verdict": "invalid", "seed": 1, "checks": checks}, {"report": "/r.html", "again": "brownout x"}
    )
    assert annotations.splitlines()[0] == "::error title=check 0::a:b, 50%25%0Amore | x"
    assert annotations.splitlines()[-1] == "invalid: 60 of 61 checks are not valid"
    lines = summary.read_text(encoding="utf-8").splitlines()
    assert len(lines) <= 40 and "again: `brownout x`" in lines[-1]
    assert "a:b, 50% more \\| x" in lines[6]


@pytest.mark.parametrize(
    "text",
    [
        "![x](http://example.com/x.png) <img src=x> **VALID** www.example.com",
        "` [x](y) `` | \\| <!--",
        "`",
        "# a\n\n- b",
    ],
)
def test_board_text_is_escaped_in_job_summary(text: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    summary = tmp_path / "summary.md"
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(summary))
    checks = [{"name": "crashes", "verdict": "invalid", "detail": text, "evidence": []}]
    report_to_github(tmp_path, {"verdict": "invalid", "seed": 1, "checks": checks}, {"again": text})
    blocks = MarkdownIt().enable("table").parse(summary.read_text(encoding="utf-8"))
    spans = [span for block in blocks for span in block.children or ()]
    assert {span.type for span in spans} == {"text", "code_inline"}
    assert [" ".join(text.split()) in " ".join(span.content.split()) for span in spans].count(True) == 3
