"""Each metric has one name in all that is written, and a stored study is read with today's names."""

import json
import re
import tarfile
from pathlib import Path

import pytest
from brownout import read_study, run_study
from brownout.cli import main
from brownout.config.campaign.sweep import read_campaign_sweep
from brownout.history.documents import read_verdict
from brownout.history.stored_study import FORMER_METRIC_NAMES, STUDY_FORMAT
from brownout.history.study_folder import write_run_tables

ROOT = Path(__file__).resolve().parents[3]
FORMER_KEYS = ("gossip_outage_ms", "gossip_ms_to_all", "unavailable_ms", "converged_ms")
FORMER_PATTERN = re.compile("|".join((*FORMER_METRIC_NAMES, *FORMER_KEYS)))
OWN_CHECK = """
from brownout import Findings
def check(run):
    findings = Findings("own")
    findings.measure("spread_ms", -7)
    return findings.check("measured")
"""


def find_former_names(paths):
    texts = {path: path.name + path.read_text(encoding="utf-8", errors="replace") for path in paths if path.is_file()}
    return {(path.name, name) for path, text in texts.items() for name in FORMER_PATTERN.findall(text)}


def sweep(folder, name, more_text=""):
    campaign = folder / f"{name}.toml"
    campaign.write_text('campaign = {name = "c", duration_s = 3, voters = 3}\n' + more_text)
    return run_study(campaign, {"timing.gossip_fanout": [1, 2]}, seeds="1", out=folder / name, jobs=1)


def write_study(folder, summary, row):
    columns = {name: "VARCHAR" if isinstance(value, str) else "DOUBLE" for name, value in row.items()}
    write_run_tables(folder, columns, [row])
    (folder / "study.json").write_text(json.dumps(summary))


def test_manual_has_no_former_names():
    assert not find_former_names([ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("firmware/**/*.md")])


@pytest.mark.rest
def test_run_has_no_former_names(run_folder, tmp_path, capsys):
    run = run_folder("demo", tmp_path)
    assert main(["report", str(run)]) == main(["report", str(run), "--format", "json"]) == 0
    printed = capsys.readouterr().out
    assert "store_catch_up_ms" in printed and not FORMER_PATTERN.findall(printed)
    assert not find_former_names(run.rglob("*"))


@pytest.mark.parametrize("sample", ["run-demo-1.tar.gz", "672187d/run-demo-1.tar.gz"])
def test_older_verdict_is_read_with_todays_names(sample, tmp_path):
    with tarfile.open(ROOT / "tests/released/data" / sample) as archive:
        archive.extractall(tmp_path)
    (run,) = tmp_path.iterdir()
    stored_spread = json.loads((run / "verdict.json").read_text())["metrics"]["gossip_ms_to_all"]
    verdict = read_verdict(run)
    assert verdict["metrics"]["overall"]["spread_ms"] == stored_spread
    assert not FORMER_PATTERN.findall(json.dumps(verdict))


@pytest.mark.rest
def test_continued_study_has_no_former_names(tmp_path, capsys):
    with tarfile.open(ROOT / "tests/released/data/672187d/study/study.tar.gz") as archive:
        archive.extractall(tmp_path)
    assert find_former_names((tmp_path / "study").glob("charts/*"))
    study = sweep(tmp_path, "study")
    assert study.summary["format"] == STUDY_FORMAT and (study.folder / "charts/spread_ms-cdf.svg").exists()
    assert not find_former_names(path for path in study.folder.rglob("*") if path.suffix != ".sqlite")
    assert main(["compare", str(study.folder), "--json"]) == 0
    assert "spread_ms" in [row["metric"] for row in json.loads(capsys.readouterr().out)["metrics"]]

    assert main(["compare", str(study.folder), "--metric", "rumour_to_all_ms"]) == 2
    assert "no run has 'rumour_to_all_ms'" in capsys.readouterr().err


@pytest.mark.parametrize(("former", "current"), FORMER_METRIC_NAMES.items())
def test_older_study_is_read_with_todays_names(former, current, tmp_path):
    for row in ({former: 5.0, "uncertain": former}, {current: 5.0, former: 5.0, "uncertain": f"{current} {former}"}):
        write_study(tmp_path, {}, row)
        assert read_study(tmp_path) == [{current: 5.0, "uncertain": current}]

    # A user's check has taken today's name, so the two columns are two metrics.
    row = {current: -7.0, former: 5.0}
    write_study(tmp_path, {"own_metrics": {current: {}}}, row)
    assert read_study(tmp_path) == [row]

    # In today's format, only a user's check can have reported a metric of that name.
    write_study(tmp_path, {"format": STUDY_FORMAT}, {former: 5.0})
    assert read_study(tmp_path) == [{former: 5.0}]


@pytest.mark.parametrize("command", ["compare", "sweep demo --seeds 1 --out"])
def test_newer_study_is_refused_and_left_alone(command, tmp_path, capsys):
    write_study(tmp_path, {"format": STUDY_FORMAT + 1}, {"seed": 1.0})
    contents = {path: path.read_bytes() for path in tmp_path.iterdir()}
    assert main([*command.split(), str(tmp_path)]) == 2
    assert "upgrade Brownout" in capsys.readouterr().err
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == contents


@pytest.mark.rest
def test_users_metric_keeps_its_name_and_is_not_compared_with_ours(tmp_path, capsys):
    (tmp_path / "own.py").write_text(OWN_CHECK)
    own, plain = sweep(tmp_path, "own", 'checks = {file = "own.py"}'), sweep(tmp_path, "plain")
    assert [row["spread_ms"] for row in own.rows] == [-7, -7]
    assert not any("spread_ms" in cell["theory"] or "spread_ms" in cell["curves"] for cell in own.summary["cells"])
    assert main(["compare", str(own.folder), str(plain.folder), "--json"]) == 0
    rows = {row["metric"]: row for row in json.loads(capsys.readouterr().out)["metrics"]}
    assert rows["spread_p90_ms"]["after"] and rows["spread_ms"]["after"] is None


def test_stored_campaign_file_may_use_former_names(tmp_path):
    path = tmp_path / "study.toml"
    path.write_text('[sweep]\nmetrics = ["rumour_to_all_ms"]\nlabels = { log_outage_ms = "gap" }\n')
    spec = read_campaign_sweep(str(path))
    assert (spec.metrics, spec.labels) == (("spread_ms",), {"log_downtime_ms": "gap"})
