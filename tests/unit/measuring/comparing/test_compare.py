"""Runs in two groups: what was changed is found, and by how much, and nothing else is."""

from __future__ import annotations

import json
import random
import re
from pathlib import Path
from typing import Any

import pytest
from brownout.cli import main
from brownout.errors import UsageError
from brownout.history.types import Operation, Outcome
from brownout.output.report.comparison_text import list_answer_lines
from cli_runner import run_brownout_json
from compared_runs import compare_runs
from eventful_runs import write_run_folder
from history_builder import booted_builder

pytestmark = pytest.mark.rest


def save_synthetic_run(base: Path, rng: random.Random, period_ms: int, put_ms: float) -> Path:
    builder = booted_builder()
    history = builder.history(timing={"gossip_period_ms": period_ms})
    for request, (name, mean_ms) in enumerate([("put", put_ms), ("get", 30.0)] * 10, 1):
        invoked_ns = request * 10**9
        finished_ns = invoked_ns + int(rng.gauss(mean_ms, 2) * 1e6)
        operation = Operation(
            1, 1000, request, name, "k", "v", None, "b1", invoked_ns, finished_ns, Outcome.OK, "v", "ok"
        )
        history.operations.append(operation)
    return write_run_folder(history, base)


@pytest.fixture(scope="module")
def runs(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    """Six of each group, in turns."""
    rng, base = random.Random(4), tmp_path_factory.mktemp("runs")
    return [
        str(save_synthetic_run(base, rng, period_ms, put_ms)) for period_ms, put_ms in [(100, 20.0), (200, 26.0)] * 6
    ]


@pytest.fixture(scope="module")
def comparison(runs: list[str], tmp_path_factory: pytest.TempPathFactory) -> tuple[dict[str, Any], str]:
    """What the command says of all twelve, and the page that it draws."""
    page = tmp_path_factory.mktemp("page") / "both.html"
    document = run_brownout_json(
        page.parent, "compare", *runs, "--by", "timing.gossip_period_ms", "--out", str(page), allowed_codes=(0,)
    )
    return document, page.read_text(encoding="utf-8")


def test_compare_detects_only_changed_metric(
    runs: list[str], comparison: tuple[dict[str, Any], str], capsys: pytest.CaptureFixture[str]
) -> None:
    document, _page = comparison
    assert document["groups"] == {"100": 6, "200": 6}
    metrics = {metric["metric"]: metric for metric in document["metrics"]}
    put, get = metrics["operation_put_ms"], metrics["operation_get_ms"]
    assert put["moved"] and put["low"] <= 6 <= put["high"] and put["shift"] == pytest.approx(6, abs=1.5)
    assert not get["moved"] and get["low"] <= 0 <= get["high"]
    assert main(["compare", *runs[:2], "--by", "timing.gossip_period_ms", "--all"]) == 0
    assert "operation_put_ms" in capsys.readouterr().out


def test_comparison_page_charts_both_groups(
    runs: list[str], comparison: tuple[dict[str, Any], str], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    document, html = comparison
    assert not re.search(r"https?://(?!www\.w3\.org/2000/svg)", html)
    assert not re.search(r'<link (?!rel="icon" href="data:)', html)
    assert re.search(r"Worse</dt><dd>latency of put, from 20 ms to 26 ms \(\+\d+ %", html)

    # The first chart has a line for each family, and that of the latency lies beyond its limit.
    chart = re.findall(r'<svg [^>]*aria-label="The change in each.*?</svg>', html, re.DOTALL)[0]
    assert html.index(chart) < html.index("<table")
    assert chart.count('class="name') == len({row["family"] for row in document["metrics"]})
    change_x, limit_x = map(float, re.findall(r'<line x1="([0-9.]+)"', chart.partition(", from 20 ms")[2])[:2])
    assert change_x > limit_x
    assert main(["compare", *runs[:2], "--by", "timing.gossip_period_ms"]) == 0
    assert (
        f"page      {runs[1]}/comparison.html" in capsys.readouterr().out and Path(runs[1], "comparison.html").exists()
    )
    page = tmp_path / "both.html"
    assert main(["compare", *runs[:2], "--by", "timing.gossip_period_ms", "--out", str(page)]) == 0
    assert f"page      {page}" in capsys.readouterr().out


def test_single_runs_with_few_samples_have_no_interval(tmp_path: Path) -> None:
    rng = random.Random(4)
    document = compare_runs(
        [save_synthetic_run(tmp_path, rng, 100, 20.0), save_synthetic_run(tmp_path, rng, 200, 26.0)],
        "timing.gossip_period_ms",
    )
    assert [line.text for line in list_answer_lines(document)[:2]] == [
        "100 (1 run, not judged)",
        "200 (1 run, not judged)",
    ]
    assert all(row["low"] is None for row in document["metrics"] if row["over"] == "runs")


def test_damaged_manifest_is_named(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    runs = [save_synthetic_run(tmp_path, random.Random(1), 100, 20.0) for _ in range(2)]
    (runs[1] / "manifest.json").write_text("{")
    assert main(["compare", *map(str, runs), "--fail-above", "20%"]) == 2
    assert f"{runs[1]}/manifest.json: cannot be read as JSON" in capsys.readouterr().err


def test_page_escapes_names_and_reports_write_errors(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    runs = [save_synthetic_run(tmp_path, random.Random(1), 100, 20.0) for _ in range(2)]
    for run, name in zip(runs, ("<script>alert(1)</script>", "b"), strict=True):
        manifest = json.loads((run / "manifest.json").read_text())
        (run / "manifest.json").write_text(json.dumps({**manifest, "rig": name}))
    argv = ["compare", *map(str, runs), "--by", "rig", "--out"]
    assert main([*argv, str(tmp_path / "page.html")]) == 0
    html = (tmp_path / "page.html").read_text(encoding="utf-8")
    assert "<script>alert" not in html and "&lt;script&gt;alert(1)" in html
    assert main([*argv, str(tmp_path / "no" / "page.html")]) == 2
    assert "existing folder" in capsys.readouterr().err


def test_key_without_two_groups_is_rejected(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    runs = [str(save_synthetic_run(tmp_path, random.Random(1), 100, 20.0)) for _ in range(2)]
    for key, message in (
        ("timing.gossip_period_ms", "these 2 runs have the same timing.gossip_period_ms"),
        ("timing.no", "no such key"),
        ("no", "no such"),
    ):
        assert main(["compare", *runs, "--by", key]) == 2
        assert message in capsys.readouterr().err


def test_many_groups_are_rejected_before_measuring(tmp_path: Path) -> None:
    for number in range(20):
        (tmp_path / f"{number}").mkdir()  # without events: to measure it would fail
        (tmp_path / f"{number}" / "manifest.json").write_text(json.dumps({"finished": True, "seed": number}))
    with pytest.raises(UsageError, match="these 20 runs have 20 values of seed") as raised:
        compare_runs(sorted(tmp_path.iterdir()), "seed")
    assert len(str(raised.value)) < 200


def test_grouping_by_firmware_summarises_verdicts(tmp_path: Path) -> None:
    runs = [save_synthetic_run(tmp_path, random.Random(number), 100, 20.0) for number in range(5)]
    for number, run in enumerate(runs):
        manifest = json.loads((run / "manifest.json").read_text()) | {"finished": number != 4}
        manifest |= {"firmware": "/home/me/new"} if number % 2 else {}
        (run / "manifest.json").write_text(json.dumps(manifest))
        (run / "verdict.json").write_text(json.dumps({"verdict": "invalid" if number % 2 else "valid"}))
    document = compare_runs([*runs, tmp_path], "firmware")
    assert list_answer_lines(document)[:3] == [
        ("verdict", "2 of 2 runs of new are invalid, against 0 of 2 in the baseline", "invalid"),
        ("baseline", "shipped (2 runs, all valid)", ""),
        ("candidate", "new (2 runs, all invalid)", ""),
    ]
    assert document["passed_over"] == {str(runs[4]): "did not end by itself", str(tmp_path): "no run"}
    for run in runs:
        manifest = json.loads((run / "manifest.json").read_text())
        digest = "aaaaaaaa1" if manifest.pop("firmware", None) else "bbbbbbbb2"
        (run / "manifest.json").write_text(json.dumps(manifest | {"boards": [{"name": "b1", "firmware": digest}]}))
    assert set(compare_runs(runs, "firmware")["groups"]) == {"shipped aaaaaaaa", "shipped bbbbbbbb"}
