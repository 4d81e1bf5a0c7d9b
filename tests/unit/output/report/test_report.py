"""The report: one file that fetches nothing, says what the verdict says, and survives whatever a folder lacks."""

from __future__ import annotations

import re
from html.parser import HTMLParser
from pathlib import Path

import pytest
from brownout.history.types import FaultStage
from brownout.measuring.metrics.run_database import RunDatabase
from brownout.measuring.metrics.run_metrics import analyse_run
from brownout.output.report import diagram, templates, write_report
from brownout.output.report.convergence import format_time
from brownout.output.report.page import describe_verdict, format_value_briefly
from brownout.output.report.svg import AxisScale, nice_tick_step, vertical_marks
from brownout.verdicts import check_run_folder
from eventful_runs import build_eventful_history, write_run_folder
from history_builder import HistoryBuilder, booted_builder, event_matcher

VOID_TAGS = {"meta", "br", "input", "img", "link", "hr"}


class ParsedReport(HTMLParser):
    """Checks that tags close in order; collects text and addresses."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.open_tags: list[str] = []
        self.ids: list[str] = []
        self.urls: list[str] = []
        self.text = ""
        self.feed(text)
        assert self.open_tags == []

    def handle_starttag(self, tag: str, attributes: list[tuple[str, str | None]]) -> None:
        if tag not in VOID_TAGS:
            self.open_tags.append(tag)
        for name, value in attributes:
            if name == "id" and value:
                self.ids.append(value)
            if name in ("src", "href", "action", "data") and value not in (None, "", "data:,"):
                self.urls.append(value)

    def handle_startendtag(self, tag: str, attributes: list[tuple[str, str | None]]) -> None:
        self.handle_starttag(tag, attributes)
        if tag not in VOID_TAGS:
            self.open_tags.pop()

    def handle_endtag(self, tag: str) -> None:
        assert self.open_tags.pop() == tag

    def handle_data(self, data: str) -> None:
        if not {"style", "script"} & set(self.open_tags):
            self.text += data + " "


def render_and_parse_report(folder: Path) -> tuple[ParsedReport, str]:
    text = write_report(folder).read_text(encoding="utf-8")
    return ParsedReport(text), text


def test_corrupt_template_cache_is_rebuilt(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    expected, cache_folder = _render_with_fresh_environment(), tmp_path / "brownout" / "templates"
    (file,) = cache_folder.iterdir()
    compiled = file.read_bytes()
    assert _render_with_fresh_environment() == expected
    file.write_bytes(compiled[: len(compiled) // 2])
    assert _render_with_fresh_environment() == expected
    assert file.read_bytes() == compiled


def _render_with_fresh_environment() -> str:
    """As another process does it, which has nothing in memory."""
    environment = templates.create_environment()
    environment.bytecode_cache = templates.TemplateBytecodeCache()
    return environment.get_template("table.html").render()


@pytest.mark.rest
def test_board_is_compared_with_the_files_that_it_got(tmp_path: Path) -> None:
    history = build_eventful_history(operation_count=6).history()
    flashed_files = history.manifest["firmware_flashed"]["files"]
    other_files = dict.fromkeys(flashed_files, "0" * 16)
    history.manifest["firmware_flashed"] = {"files": other_files, "boards": {"b1": flashed_files}}
    folder = write_run_folder(history, tmp_path)
    check_run_folder(folder)
    parsed, _text = render_and_parse_report(folder)
    assert parsed.text.count("all 2 as flashed") == 1 and "0 of 2 as flashed" in parsed.text


@pytest.mark.rest
def test_valid_run_report_is_complete_and_offline(tmp_path: Path) -> None:
    folder = write_run_folder(build_eventful_history(operation_count=60).history(), tmp_path)
    check_run_folder(folder)
    parsed, text = render_and_parse_report(folder)
    assert "Every check that had something to test passed" in parsed.text
    assert "micropython 1.24.1" in parsed.text and "all 2 as flashed" in parsed.text
    assert "through Fabric, over SSH" in parsed.text
    assert "finding-" not in text
    assert {url.removeprefix("#") for url in parsed.urls} <= set(parsed.ids)
    assert "url(" not in text and "@import" not in text
    assert not re.search(r"https?://(?!www\.w3\.org/2000/svg)", text)
    assert len(parsed.ids) == len(set(parsed.ids))
    # Every curve has its numbers as text.
    for section in ("convergence", "spread", "rounds", "delays", "detection"):
        assert section in parsed.ids
    assert "Spread by rounds as a table" in parsed.text and "before f01 cut" in " ".join(parsed.text.split())
    with RunDatabase(folder) as database:
        measurements = analyse_run(database)
    for point in measurements["rumours"]["curve"]:
        assert f"{100 * point['share']:.1f} %" in parsed.text
    for fault in measurements["faults"]:
        assert format_time(fault["during"]["outage"]["log"]) in parsed.text
    for name in ("prevote to precommit", "client's put", "all boards"):
        assert name in parsed.text
    assert f"{measurements['detection']['expected_periods']:.3f} periods" in parsed.text
    assert all(f"{row['began_ms']:.1f}" in parsed.text for row in measurements["clocks"])
    assert re.search(r'<details id="checks"><summary>\d+ checks passed: .*Not tested: ', text)


def test_invalid_run_report_starts_with_violation(tmp_path: Path) -> None:
    builder = build_eventful_history(operation_count=60)
    builder.alter_events(event_matcher("b4", "decided", height=20), value_id="f" * 16)
    folder = write_run_folder(builder.history(), tmp_path)
    check_run_folder(folder)
    parsed, text = render_and_parse_report(folder)
    offsets = [text.index(marker) for marker in ('id="first"', 'id="story"', 'id="timeline"', 'id="finding-agreement"')]
    assert offsets == sorted(offsets) and offsets[-1] < text.index('<details id="checks" open>')
    assert all(url.removeprefix("#") in parsed.ids for url in parsed.urls)
    assert "height 20 was decided differently" in parsed.text
    assert 'class="ring"' in text


@pytest.mark.rest
def test_report_times_are_relative_to_campaign_start(tmp_path: Path) -> None:
    """Whatever the host did before its boards were up: drawings, tables, evidence and the diagram begin there."""
    builder = build_eventful_history(operation_count=60)
    (cut,) = (fault for fault in builder.faults if (fault.id, fault.stage) == ("f01", "applied"))
    builder.alter_events(event_matcher("b4", "decided", height=20), value_id="f" * 16)
    start_ns = cut.at_ns - 1_250_000_000
    folder = write_run_folder(builder.history(began_ns=start_ns), tmp_path)
    verdict = check_run_folder(folder)
    (evidence,) = (
        entry
        for check in verdict["checks"]
        for entry in check["evidence"]
        if check["name"] == "agreement" and (entry["board"], entry["step"]) == ("b4", "decided")
    )
    parsed, text = render_and_parse_report(folder)
    faults_offset, findings_offset = text.index('<h2 id="faults">'), text.index('id="finding-agreement"')
    assert "1.25 s" in text[faults_offset : text.index("</tr>", text.index("f01", faults_offset))]
    assert f"{evidence['at_s']:.3f} s" in text[findings_offset : text.index('id="checks"')]
    assert f"{start_ns / 1e9:.3f} s earlier" in parsed.text
    with RunDatabase(folder) as database:
        diagram_data = diagram.build_diagram_data(database, [])
    assert diagram_data["zero_us"] == start_ns // 1000 and diagram_data["from_us"] <= diagram_data["at_us"][0]


def test_single_sample_has_no_percentiles(tmp_path: Path) -> None:
    builder = booted_builder()
    builder.run_operation("put", "k1", "v1")
    folder = write_run_folder(builder.history(), tmp_path)
    check_run_folder(folder)
    _, text = render_and_parse_report(folder)
    tables = [table for table in text.split("<table")[1:] if ">p99" in table.partition("<tbody>")[0]]
    rows = [row for table in tables for row in table.partition("</table>")[0].split("<tr>")[2:]]
    assert rows and all(row.count(">–<") == 2 for row in rows), "p90 and p99 need more values"
    assert 'aria-label="Latency distribution"' not in text


@pytest.mark.parametrize(
    ("expected_check", "outcome_text"), [("agreement", "which happened"), ("voting", "which did not happen")]
)
def test_summary_mentions_expected_violation(expected_check: str, outcome_text: str) -> None:
    verdict = {"verdict": "invalid", "checks": [{"name": "agreement", "verdict": "invalid"}]}
    assert f"expects {expected_check} to fail, {outcome_text}" in describe_verdict(verdict, [expected_check])
    assert "expects" not in describe_verdict(verdict)


def test_unproven_fault_is_reported(tmp_path: Path) -> None:
    builder = build_eventful_history(operation_count=60)
    builder.faults = [
        record for record in builder.faults if record.id != "f01" or record.stage is not FaultStage.PROVEN
    ]
    builder.record_fault("f01", "cut", "unproven", "b2", on=True)
    parsed, _ = render_and_parse_report(write_run_folder(builder.history(), tmp_path))
    assert "not proven" in parsed.text and "unknown" in parsed.text


@pytest.mark.parametrize("finished", [True, False])
def test_empty_run_still_has_report(tmp_path: Path, finished: bool) -> None:
    parsed, _ = render_and_parse_report(write_run_folder(HistoryBuilder(3).history(), tmp_path, finished=finished))
    assert "No client operation was recorded" in parsed.text and "No fault was planned" in parsed.text
    bare = write_run_folder(HistoryBuilder(3).history(), tmp_path / "bare", finished=finished)
    (bare / "manifest.json").write_text('{"seed": 1}')
    render_and_parse_report(bare)


def test_untrusted_text_is_escaped(tmp_path: Path) -> None:
    builder = build_eventful_history(operation_count=60)
    builder.alter_events(event_matcher("b4", "decided", height=20), value_id="<script>alert(1)</script>")
    builder.manifest["campaign"] = 'a"><img src=x onerror=1>'
    builder.manifest["rig"] = "</style><b>"
    history = builder.history()
    folder = write_run_folder(history, tmp_path)
    parsed, text = render_and_parse_report(folder)
    assert "<script>alert" not in text and "<img" not in text and "</style><b>" not in text
    assert "alert(1)" in parsed.text


@pytest.mark.rest
def test_fifty_board_report_stays_small(tmp_path: Path) -> None:
    builder = build_eventful_history(7, 43, operation_count=30)
    for number in range(12_000):
        builder.emit(f"b{number % 50 + 1}", "connected", transport="mqtt")
    folder = write_run_folder(builder.history(), tmp_path)
    parsed, text = render_and_parse_report(folder)
    assert len(text) < 900_000
    assert parsed.text.count("learner") >= 43


def test_tick_marks_are_rounded_to_pixels() -> None:
    assert str(vertical_marks([1.1, 1.2, 2.6], 0, 5, "x")) == '<path d="M1 0v5M3 0v5" class="x"/>'
    assert str(vertical_marks([], 0, 5, "x")) == ""


def test_scales_map_values_and_choose_ticks() -> None:
    assert [nice_tick_step(span, 10) for span in (1, 10, 12, 60, 0)] == [0.1, 1, 2, 10, 1]
    assert AxisScale(0, 10, 0, 100)(5) == 50 and AxisScale(0, 10, 0, 100)(99) == 100 and AxisScale(3, 3, 7, 9)(3) == 7
    assert AxisScale(1, 100, 0, 100, True)(10) == 50
    assert AxisScale(1, 20, 0, 1, True).ticks() == [1, 2, 5, 10, 20]
    assert AxisScale(0, 1, 0, 1).ticks(4) == [0, 0.5, 1.0]


def test_values_are_formatted_briefly() -> None:
    assert format_value_briefly({"on": False, "pid": None, "list": [1, 2.50]}) == "on: no, pid: null, list: 1, 2.5"
    assert format_value_briefly({}) == "–"
