"""A study tells kinds of fault apart, its figures follow from its CSV files, and `compare` keeps definitions apart."""

import csv
import json
import re
import shutil
import tarfile
from collections import defaultdict
from pathlib import Path
from statistics import fmean, median

import pytest
from brownout import run_study
from brownout.checkers.analysis.stats.distribution import Figure
from brownout.cli import main
from brownout.measuring.comparing.stored_metrics import (
    EARLIER_SUMMARY_NOTE,
    LATE_DATES_NOTE,
    LOWER_MEDIAN_NOTE,
    NO_KINDS_NOTE,
    StoredMetrics,
    align_definitions,
    read_row_metrics,
    read_run_metrics,
)
from brownout.output.report.study import draw_metric_charts

pytestmark = pytest.mark.xdist_group("study of faults")
RELEASED = Path(__file__).parents[2] / "released" / "data" / "5567d7b"
CAMPAIGN = """
fault = [
    { kind = "split", shape = "majority-minority", at_s = 0.5, for_s = 1 },
    { kind = "cut", at_s = 2.5, for_s = 1 },
    { kind = "split", shape = "majority-minority", at_s = 4.5, for_s = 1 },
    { kind = "cut", at_s = 6.5, for_s = 1 },
]
campaign = { name = "heal", duration_s = 8, voters = 3 }
workload = { operations_per_s = 3, rumours_per_s = 3 }
"""
GRID = {"timing.gossip_fanout": [1, 2], "network.loss_percent": [0, 20]}


@pytest.fixture(scope="module")
def study(tmp_path_factory):
    folder = tmp_path_factory.mktemp("study")
    (folder / "heal.toml").write_text(CAMPAIGN)
    return run_study(folder / "heal.toml", GRID, seeds="1-2", out=folder / "study", jobs=1)


def read_csv(path):
    with path.open() as file:
        return list(csv.DictReader(file))


def cell_of(row):
    return tuple(int(row[key]) for key in GRID)


@pytest.mark.rest
def test_figures_follow_from_the_csv_files(study):
    samples = defaultdict(list)
    for fault in read_csv(study.folder / "faults.csv"):
        for column, names in {
            "store_catch_up_ms": ("store_catch_up_ms", "store_catch_up_after_{kind}_ms"),
            "log_catch_up_ms": ("log_catch_up_ms", "log_catch_up_after_{kind}_ms"),
            "log_downtime_ms": ("log_downtime_ms", "downtime_ms", "downtime_during_{kind}_ms"),
            "gossip_downtime_ms": ("gossip_downtime_ms",),
        }.items():
            stem = column.removesuffix("_ms")
            for name in names if fault[f"{stem}_state"] in ("measured", "cut_short") else ():
                value = fault[f"{stem}_cut_short_after_ms"] or fault[column]
                samples[cell_of(fault), fault["seed"], name.format(**fault)].append(float(value))
    runs = {(cell_of(run), run["seed"]): run for run in read_csv(study.folder / "runs.csv")}
    assert len(samples) > 8 * 10
    for (cell, seed, name), values in samples.items():
        assert float(runs[cell, seed][name]) == pytest.approx(median(values), rel=1e-3, abs=1e-3), name
    for cell in study.summary["cells"]:
        own_runs = [run for run in runs.values() if cell_of(run) == cell_of(cell["values"])]
        for name, figure in cell["metrics"].items():
            values = [float(run[name]) for run in own_runs if run[name]]
            assert figure["median"] == pytest.approx(median(values), rel=1e-3), name
            assert cell["means"][name]["mean"] == pytest.approx(fmean(values), rel=1e-3), name


@pytest.mark.rest
def test_rows_of_faults_are_those_of_the_run(study, tmp_path):
    campaign = study.folder.parent / "heal.toml"
    settings = ["--set", "timing.gossip_fanout=1", "--set", "network.loss_percent=0"]
    assert main(["run", str(campaign), *settings, "--rig", "sim", "--seed", "1", "--out", str(tmp_path)]) == 0
    own_rows = read_csv(next(tmp_path.glob("*/faults.csv")))
    assert [row["is_further"] for row in own_rows].count("false") == 4
    assert all(row["store_catch_up_error_ms"] for row in own_rows)
    study_rows = read_csv(study.folder / "faults.csv")[: len(own_rows)]
    assert [{name: row[name] for name in own_rows[0]} for row in study_rows] == own_rows


@pytest.mark.rest
def test_different_charts_have_different_titles(study):
    charts = {path.read_text() for path in (study.folder / "charts").glob("*.svg")}
    titles = [re.search('aria-label="(.*?)"', chart)[1] for chart in charts]
    assert len(set(titles)) == len(titles) > 40
    assert ">20 % loss<" in (study.folder / "charts" / "store_catch_up_after_split_ms.svg").read_text()


@pytest.mark.rest
def test_charts_show_an_error_that_matters(study):
    summary = json.loads((study.folder / "study.json").read_text())
    for cell in summary["cells"]:
        cell["metrics"]["spread_ms"]["error_ms"] = 1
    assert "±" not in draw_metric_charts(summary, "spread_ms")["spread_ms.svg"]
    for median_ms, text in ((5000, "5000 ± 3748"), (52, "≤ 3800")):
        summary["cells"][0]["metrics"]["spread_ms"] |= {"median": median_ms, "error_ms": 3748}
        charts = draw_metric_charts(summary, "spread_ms")
        assert all(text in charts[f"spread_ms{part}.svg"] for part in ("", "-cdf", "-runs"))
    assert charts["spread_ms.svg"].count("<title>error of the measurement") == 1


def test_page_and_terminal_answer_by_kind_in_one_table(study, capsys):
    unfolded = (study.folder / "report.html").read_text().partition("<details")[0]
    assert unfolded.count("<table") == 1
    assert "catch-up of the store after a partition" in unfolded and "downtime during a power cut" in unfolded
    settings = [f"--set={key}={','.join(map(str, values))}" for key, values in GRID.items()]
    main(["sweep", str(study.folder.parent / "heal.toml"), *settings, "--seeds", "1-2", "--out", str(study.folder)])
    table, _rest = capsys.readouterr().out.split("\n\n")
    assert [line.split()[0] for line in table.splitlines()[1:]] == [
        "fault",
        *["whole"] * 4,
        *["cut"] * 4,
        *["split"] * 4,
    ]


@pytest.mark.long
def test_compare_notices_one_slower_kind(tmp_path, capsys):
    """The blackout is one fault of five, so the median over all faults hardly moves."""
    blackout = '    { kind = "blackout", at_s = 8.5, for_s = 1 },\n]'
    (tmp_path / "c.toml").write_text(CAMPAIGN.replace("]", blackout).replace("duration_s = 8", "duration_s = 13"))
    for name, length_s in (("before", 1), ("after", 3)):
        run_study(tmp_path / "c.toml", {"fault.blackout.for_s": length_s}, seeds="1-9", out=tmp_path / name, jobs=1)
    assert main(["compare", str(tmp_path / "before"), str(tmp_path / "after"), "--fail-above=20%", "--json"]) == 1
    regressions = json.loads(capsys.readouterr().out)["regressions"]
    assert [name for name in regressions if name.startswith("downtime_during")] == ["downtime_during_blackout_ms"]
    assert "downtime_ms" not in regressions


def unpack(archive, folder):
    with tarfile.open(archive) as tar:
        tar.extractall(folder)
    return next(folder.iterdir())


@pytest.mark.rest
def test_firmware_shows_no_regression_against_a_released_baseline(tmp_path, capsys):
    baseline = unpack(RELEASED / "study-with-faults" / "study.tar.gz", tmp_path / "baseline")
    summary = json.loads((baseline / "study.json").read_text())
    grid = {key: sorted({cell["values"][key] for cell in summary["cells"]}) for key in summary["keys"]}
    # A continued study does its runs again, instead of adding to those of the earlier release.
    continued = shutil.copytree(baseline, tmp_path / "continued")
    seeds = "{}-{}".format(*summary["seeds"])
    # That release's boards did not catch up early, and waited for absent voters. Its heals were under load.
    campaign, timing = tmp_path / "heal.toml", "[timing]\ncatch_up_early = 0\nnotice_absence = 0\n"
    released_text = (RELEASED / "study-with-faults" / "heal.toml").read_text()
    campaign.write_text(released_text.replace("[workload]\n", "[workload]\nquiet_heals = 0\n") + timing)
    study = run_study(campaign, grid, seeds=seeds, out=continued, jobs=1)
    assert all(row["downtime_during_cut_ms"] is not None for row in study.rows)
    # The vote has changed since, so these few seeds leave some of its figures in doubt.
    assert main(["compare", str(baseline), str(continued), "--fail-above", "10%", "--json"]) in (0, 3)
    document = json.loads(capsys.readouterr().out)
    assert document["notes"] == [EARLIER_SUMMARY_NOTE, LOWER_MEDIAN_NOTE, NO_KINDS_NOTE]
    assert {"downtime_ms", "spread_ms"} <= {row["name"] for row in document["metrics"]}


@pytest.mark.rest
def test_earlier_run_on_boards_is_measured_again_or_left_out(tmp_path):
    run = unpack(RELEASED / "run-demo-1.tar.gz", tmp_path)
    row = {"store_catch_up_ms": 0.0, "spread_p90_ms": 5.0, "verdict": "valid", "folder": run.name}
    assert read_row_metrics(tmp_path, row, ()).figures == read_run_metrics(run).figures

    shutil.rmtree(run)
    current = StoredMetrics({"store_catch_up_ms": Figure(250.0), "spread_p90_ms": Figure(5.0)})
    current.earlier_summaries = {"store_catch_up_ms": Figure(200.0)}
    runs = [read_row_metrics(tmp_path, row, ()), current]
    assert LATE_DATES_NOTE in align_definitions(runs, ())
    assert [list(run.figures) for run in runs] == [["spread_p90_ms"]] * 2


def test_row_of_3b08c69_is_compared_by_its_own_summaries(tmp_path):
    """There, faults that left nothing to catch up on were zeros. Today's median alone would look like a slowdown."""
    row = {"verdict": "valid", "folder": "", "lower_medians": "{}", "spread_ms": 5.0}
    earlier_summaries = json.dumps({"store_catch_up_ms": [22.0, False, False, False]})
    today = {**row, "store_catch_up_ms": 199.0, "recovery_ms": 210.0, "earlier_summaries": earlier_summaries}
    runs = [read_row_metrics(tmp_path, one, ()) for one in ({**row, "store_catch_up_ms": 22.0}, today)]
    assert align_definitions(runs, ()) == [EARLIER_SUMMARY_NOTE]
    assert runs[0].figures == runs[1].figures

    runs = [read_row_metrics(tmp_path, today, ()) for _ in range(2)]
    assert align_definitions(runs, ()) == [] and runs[0].figures["store_catch_up_ms"].value == 199
