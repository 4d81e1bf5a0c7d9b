"""The run folder of a power-cut search: its page, its drawing and its JUnit file."""

from __future__ import annotations

import json
import random
import re
import xml.etree.ElementTree as ElementTree
from pathlib import Path

import pytest
from brownout.power_cuts.chart import MAX_LANES, draw_operations, split_into_lanes
from brownout.power_cuts.report import is_search_folder, render_search_report, write_junit, write_run_folder
from brownout.power_cuts.result import DamagingCut, OperationCoverage, PowerCutResult

COMMAND = "brownout power-cuts --run './app {flash}'"


def make_operation(number: int, address: int, *, boot: int = 1, path: str = "", broken: int = 0) -> OperationCoverage:
    return OperationCoverage(number, boot, "write", f"write {number}", number / 100, address, 256, path, 5, broken)


def make_failing_result(folder: Path) -> PowerCutResult:
    cut = DamagingCut(
        *(2, 3, 0.02, "stored data is destroyed", "count is <missing>", "write of 256 bytes at 0x3000", "2.3"),
        cause="rename before the data was synced",
        lines_before=("saving count 42",),
        lines_after=("<script>\x1b[0m",),
        saved_as=str(folder / "2.3.bin"),
    )
    timeline = [make_operation(1, 0), make_operation(2, 0x3000, broken=2), make_operation(3, 0x1000, boot=2)]
    return PowerCutResult(broken=[cut, cut], states=15, states_tried=15, timeline=timeline)


def test_page_shows_the_evidence_of_a_finding(tmp_path: Path) -> None:
    page = write_run_folder(make_failing_result(tmp_path), tmp_path, COMMAND).read_text()
    for text in (
        "count is &lt;missing&gt;",
        "write of 256 bytes at 0x3000",
        "rename before the data was synced",
        "saving count 42",
        "<td>&lt;script&gt;",
        "2 fail for this reason",
        '<a href="2.3.bin">',
        "--cut 2.3</code>",
        '<a href="#finding-1">',
        'id="finding-1"',
    ):
        assert text in page
    assert json.loads((tmp_path / "result.json").read_text())["verdict"] == "invalid"


def test_marks_follow_time_and_address(tmp_path: Path) -> None:
    chart = draw_operations(make_failing_result(tmp_path).timeline, {}, is_complete=True)
    marks = {mark[0].text[0]: mark.attrib for mark in ElementTree.fromstring(chart).findall("{*}rect")}
    assert sorted(marks, key=lambda number: float(marks[number]["x"])) == ["1", "2", "3"]
    assert sorted(marks, key=lambda number: float(marks[number]["y"])) == ["2", "3", "1"]
    assert [number for number, mark in marks.items() if "failing" in mark["class"]] == ["2"]


@pytest.mark.parametrize("has_files", [False, True])
def test_lanes_hold_every_operation_once(has_files: bool) -> None:
    generator = random.Random(1)
    for count in (1, 5, 300):
        operations = [
            make_operation(number, generator.randrange(1 << 24), path=f"f{number % 40}" * has_files)
            for number in range(count)
        ]
        lanes = split_into_lanes(operations)
        assert len(lanes) == min(count, MAX_LANES)
        assert sorted(operation.number for lane in lanes for operation in lane.operations) == list(range(count))


@pytest.mark.rest
def test_long_recording_keeps_page_small_and_failure_visible(tmp_path: Path) -> None:
    timeline = [make_operation(number, number % 8 * 256, broken=number == 15_000) for number in range(20_000)]
    page = write_run_folder(PowerCutResult(timeline=timeline), tmp_path, COMMAND).read_text()
    assert len(page) < 1_200_000
    assert re.search(r'class="operation failing"><title>15000:', page)
    assert '<td class="rest">write 15000</td>' in page


def test_search_without_writes_says_why(tmp_path: Path) -> None:
    page = write_run_folder(PowerCutResult(unsure=["it wrote nothing"]), tmp_path, COMMAND).read_text()
    assert '<strong id="verdict">unknown</strong><span>it wrote nothing' in page


def test_junit_tells_the_three_verdicts_apart(tmp_path: Path) -> None:
    outcomes = []
    for result in (PowerCutResult(), PowerCutResult(unsure=["3 of 9 states"]), make_failing_result(tmp_path)):
        write_junit(result, tmp_path / "junit.xml", COMMAND)
        (case,) = ElementTree.parse(tmp_path / "junit.xml").findall("testcase")
        outcomes.append([child.tag for child in case])
    assert outcomes == [[], ["error"], ["failure"]]
    assert case.get("name") == COMMAND
    assert "Before: saving count 42" in case[0].text
    assert f"{COMMAND} --cut 2.3" in case[0].text


def test_run_folder_is_reported_again_in_each_format(tmp_path: Path) -> None:
    page = write_run_folder(make_failing_result(tmp_path), tmp_path, COMMAND).read_text()
    junit = (tmp_path / "junit.xml").read_text()
    for name in ("junit.xml", "report.html"):
        (tmp_path / name).write_text("")  # as a redirection does
    assert is_search_folder(tmp_path)
    assert render_search_report(tmp_path, "junit") + "\n" == junit
    assert Path(render_search_report(tmp_path, "html")).read_text() == page
    assert json.loads(render_search_report(tmp_path, "json"))["verdict"] == "invalid"
    assert render_search_report(tmp_path, "github").startswith("::error")
    assert "--cut 2.3" in render_search_report(tmp_path, "md")
