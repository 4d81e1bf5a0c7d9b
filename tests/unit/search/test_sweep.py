"""A study runs what is missing and nothing else, and its tables say what its runs measured."""

from __future__ import annotations

import csv
import json
import re
import shlex
import shutil
import signal
import statistics
import subprocess
import sys
from contextlib import closing
from random import Random
from xml.etree import ElementTree

import pytest
from bench_files import FULL_BENCH_RIG
from brownout import RigError, UsageError, load_campaign, read_study
from brownout.checkers.analysis.stats.distribution import Figure
from brownout.config.campaign.settings import format_setting_value, load_campaign_with_settings, parse_settings
from brownout.config.campaign.sweep import SweepSpec
from brownout.history.study_folder import ResultStore
from brownout.labs.bench.budgets import require_study_budget
from brownout.measuring.comparing.run_summary import summarise_runs
from brownout.measuring.comparing.stored_metrics import read_run_metrics
from brownout.measuring.metrics.metric_table import metric_label
from brownout.search.sweep.grid import plan_study
from brownout.search.sweep.runs import execute_runs, list_missing_runs
from brownout.util import resources
from cli_runner import run_brownout
from hypothesis import given
from hypothesis import strategies as st

pytestmark = pytest.mark.rest

CAMPAIGN = '[campaign]\nname = "g"\nduration_s = 3\nvoters = 3\nprotocols = ["gossip"]\n'
CUT = '[[fault]]\nkind = "cut"\nselect = "one"\nat_s = 1\nfor_s = 1\n'
GRID = "--set campaign.voters=3,5 --set timing.gossip_fanout=1,2 --seeds 1-6"


def run_sweep(folder, arguments, code=0):
    return run_brownout(
        "sweep", "g.toml", "--out", "s", "--jobs", "1", *shlex.split(arguments), folder=folder, code=code
    )


def plan_grid(folder, grid, seed_count):
    return plan_study(str(folder / "g.toml"), SweepSpec(grid, "", (), None), range(1, seed_count + 1))


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "g.toml").write_text(CAMPAIGN)
    return tmp_path


@pytest.fixture(scope="module")
def finished(tmp_path_factory):
    """The folder of a study that ran through, and its output."""
    folder = tmp_path_factory.mktemp("study [1]")
    (folder / "g.toml").write_text(CAMPAIGN)
    return folder / "s", run_sweep(folder, GRID)


def test_table_shows_median_and_interval_of_the_rows(finished):
    study, output = finished
    assert output.stderr.splitlines()[1] == "24 runs (4 cells × 6 seeds)"
    rows, lines = read_study(study), output.stdout.splitlines()
    assert lines[1].split() == ["boards", "fan-out", "1", "fan-out", "2"]
    for line, voters in zip(lines[2:4], (3, 5), strict=True):
        expected = [voters]
        for fanout in (1, 2):
            cell = [row for row in rows if (row["campaign.voters"], row["timing.gossip_fanout"]) == (voters, fanout)]
            assert [row["seed"] for row in cell] == [1, 2, 3, 4, 5, 6]
            values = [row["spread_ms"] for row in cell]
            expected += [statistics.median(values), min(values), max(values)]
        assert list(map(float, re.findall(r"[\d.]+", line))) == pytest.approx(expected, rel=0.005)
    assert re.search(r"the widest interval is ±[\d.]+ % \(.*[35] boards, fan-out [12]\);", output.stdout)
    assert "18 more runs in a cell would halve it: --seeds 1-24" in output.stdout


def test_csv_and_parquet_hold_the_same_rows(finished):
    rows = [{key: "" if value is None else str(value) for key, value in row.items()} for row in read_study(finished[0])]
    assert list(csv.DictReader((finished[0] / "runs.csv").read_text().splitlines())) == rows


def test_chart_puts_intervals_where_its_axis_says(finished):
    chart = ElementTree.parse(finished[0] / "charts" / "spread_ms.svg").getroot()
    texts = {element.text for element in chart.iterfind(".//{*}text")}
    assert {"boards", "spread of an update to all boards, ms", "fan-out 2"} <= texts
    zero, *_, top = chart.iterfind(".//{*}text[@class='tick']")
    zero_y, top_y = (float(tick.get("y")) - 4 for tick in (zero, top))
    bars = chart.iterfind(".//{*}line[@class='s0 range']")
    drawn = [
        (float(bar.get(end)) - zero_y) / (top_y - zero_y) * float(top.text) for bar in bars for end in ("y1", "y2")
    ]
    cells = json.loads((finished[0] / "study.json").read_text())["cells"][::2]
    assert drawn == pytest.approx([c["metrics"]["spread_ms"][end] for c in cells for end in ("low", "high")], abs=1)


def test_command_of_a_row_repeats_its_figures(folder):
    (folder / "g.toml").write_text(CAMPAIGN + CUT)
    run_sweep(folder, "--set campaign.protocols=[membership,gossip,vote] --set fault[0].select=proposer --seeds 4")
    (row,) = read_study(folder / "s")
    run_brownout(*shlex.split(row["command"])[1:], folder=folder, code=0)
    recorded = {name: figure.value for name, figure in read_run_metrics(next(folder.glob("runs/*"))).figures.items()}
    reported = json.loads(run_brownout("report", "--format", "json", folder=folder).stdout)["analysis"]["metrics"]
    assert {name: recorded[name] for name in reported} == {name: value["median"] for name, value in reported.items()}
    assert recorded.keys() == set(filter(metric_label, row))
    for name, value in recorded.items():  # a recording lacks the last messages before a cut
        is_traffic = name.endswith("_received") or name in (
            "copies_per_board",
            "redundancy",
            "bytes_per_decision",
            "repair_interval_ms",
        )
        recorder_bytes = 512 if name == "memory_bytes" else 0  # a board that records holds the recorder's state too
        assert row[name] == pytest.approx(value, rel=0.1 * is_traffic, abs=recorder_bytes or 1e-12), name


def test_repair_interval_is_the_configured_period(folder):
    run_sweep(folder, "--set timing.sync_period_ms=100,300 --seeds 1")
    assert [row["repair_interval_ms"] for row in read_study(folder / "s")] == pytest.approx([100, 300], rel=0.05)


def test_grown_study_runs_only_what_is_missing(folder, finished):
    small = run_sweep(folder, "--set timing.gossip_fanout=2,1 --set campaign.voters=5 --seeds 2-5")
    assert "intervals need 6 runs in a cell, 2 more: --seeds 2-7" in small.stdout and "[" not in small.stdout
    assert "16 of them left" in run_sweep(folder, GRID).stderr
    assert (folder / "s/runs.csv").read_text() == (finished[0] / "runs.csv").read_text()
    (folder / "g.toml").write_text(f"# a comment\n{CAMPAIGN}")
    assert "none of them left" in run_sweep(folder, GRID).stderr


def test_changed_campaign_is_never_mixed_in(folder):
    run_sweep(folder, "--seeds 1-2")
    (folder / "g.toml").write_text(CAMPAIGN + CUT)
    assert "2 earlier runs are left out" in run_sweep(folder, "--seeds 1-3").stderr
    assert [row["store_catch_up_ms"] is not None for row in read_study(folder / "s")] == [True] * 3


@pytest.mark.long
def test_each_firmware_runs_its_own_code(folder):
    gossip = shutil.copytree(resources.firmware_directory(), folder / "slow") / "brownout_node/core/gossip.py"
    source = gossip.read_text()
    for factor, message in ((2, "2 runs"), (3, "1 of them left")):
        gossip.write_text(source.replace("= config.sync_period_ms if", f"= {factor} * config.sync_period_ms if"))
        output = run_sweep(folder, "--firmware shipped --firmware slow --set timing.sync_period_ms=100 --seeds 1")
        intervals = {row["firmware"]: row["repair_interval_ms"] for row in read_study(folder / "s")}
        assert intervals == pytest.approx({"shipped": 100, "slow": 100 * factor}, rel=0.1) and message in output.stderr
    study = plan_grid(folder, {"firmware": [folder / "slow"]}, 1)
    gossip.write_text(source)
    with closing(ResultStore(folder / "s")) as store, pytest.raises(UsageError, match="no longer what it was"):
        list(execute_runs(study, list_missing_runs(study, store), store))


# Signals itself when the tenth result has been stored, and prints its workers first.
SIGNALLING_SCRIPT = """
import itertools, multiprocessing, os, signal, sys
signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job inherits SIG_IGN
from brownout.cli import main
from brownout.history.study_folder import ResultStore
add_row, counter = ResultStore.add_row, itertools.count(1)
def add_and_signal(*arguments):
    add_row(*arguments)
    if next(counter) == 10:
        print(*(child.pid for child in multiprocessing.active_children()), flush=True)
        os.kill(os.getpid(), int(sys.argv[1]))
ResultStore.add_row = add_and_signal
sys.exit(main(sys.argv[2:]))
"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("signal_number", "exit_code"), [(signal.SIGKILL, -9), (signal.SIGTERM, 130), (signal.SIGINT, 130)]
)
def test_killed_study_continues_to_the_same_csv(folder, finished, signal_number, exit_code):
    arguments = f"{signal_number:d} sweep g.toml --out s --jobs 2 {GRID}".split()
    # A worker that outlived the study would keep these pipes open.
    killed = subprocess.run([sys.executable, "-c", SIGNALLING_SCRIPT, *arguments], cwd=folder, capture_output=True)
    assert killed.returncode == exit_code and len(killed.stdout.split()) == 2
    assert signal_number == signal.SIGKILL or len(read_study(folder / "s")) == 10
    assert signal_number != signal.SIGINT or b"interrupted; ending the current runs" in killed.stderr
    assert "14 of them left" in run_sweep(folder, GRID).stderr
    assert (folder / "s/runs.csv").read_text() == (finished[0] / "runs.csv").read_text()


@pytest.mark.long
def test_dask_gives_the_same_rows_and_folders(folder):
    from distributed import LocalCluster

    grid = "--set checks.operations_at_least=1,1000 --seeds 1-2"
    run_sweep(folder, grid, 3)
    with LocalCluster(n_workers=1, threads_per_worker=2, processes=False, dashboard_address=None) as cluster:
        run_sweep(folder, f"{grid} --out remote --dask {cluster.scheduler_address}", 3)
    assert read_study(folder / "remote") == read_study(folder / "s") and len(list(folder.glob("remote/runs/*"))) == 2


@pytest.mark.long
def test_invalid_run_is_counted_and_keeps_its_folder(folder):
    sweep_table = '[sweep]\nseeds = "1"\ntiming.sync_period_ms = [500, 600000]\n"timing.gossip_rounds" = [1]\n'
    (folder / "g.toml").write_text(f"{CAMPAIGN}learners = 9\n{sweep_table}")
    assert "(1 invalid)" in run_sweep(folder, "", 1).stdout
    valid, invalid = read_study(folder / "s")
    assert valid["folder"] is None and "spread_p99_ms" in invalid["lower_bounds"]
    assert json.loads((folder / "s" / invalid["folder"] / "verdict.json").read_text())["verdict"] == "invalid"
    assert f'href="{invalid["folder"]}/report.html"' in (folder / "s/report.html").read_text()
    assert "1 invalid as the campaign expects" in run_sweep(folder, "--set campaign.expects=[gossip,durability]").stdout


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--set timing.gossip_fanot=1,2", "did you mean 'gossip_fanout'"),
        ("--set timin.gossip_fanout=1", "did you mean 'timing'"),
        ("--set campaign.voters=4,17", "with --set campaign.voters=17"),
        ("--set campaign.voters=4,4", "given twice"),
        ("--set campaign.voters=4,", "KEY=VALUE"),
        ("--set campaign.voters.x=4", "not a table"),
        ("--set voters=4", "TABLE.KEY"),
        ("--set fault[1].for_s=1", "the campaign has fault[0] cut"),
        ("--set fault.for_s=1,9", "may last until 10 s"),
        ("--set fault.for_s=1 --set fault.cut.for_s=2", "change the same key"),
        ("--set fault.select=[b1],[b9]", "b9"),
        ("--set campaign.voters=3,4 --seeds 1-50001", "100,000 runs"),
        ("--metric spred_ms", "did you mean 'spread_ms'"),
        ("--firmware nowhere", "has no brownout_node"),
        ("--image x.uf2", "not emulated chips"),
    ],
)
def test_wrong_study_is_refused_before_any_run(folder, arguments, message):
    (folder / "g.toml").write_text(CAMPAIGN + CUT)
    assert message in run_sweep(folder, arguments, 2).stderr
    assert not (folder / "s").exists()


@pytest.mark.parametrize("has_results", [False, True])
def test_second_sweep_in_one_folder_is_refused(folder, has_results):
    if has_results:
        ResultStore(folder / "s").close()
    with closing(ResultStore(folder / "s")):
        assert "another sweep is using it" in run_sweep(folder, "", 2).stderr


def test_order_favours_no_cell(folder):
    study = plan_grid(folder, {"timing.gossip_fanout": [1, 2, 3]}, 300)
    with closing(ResultStore(folder / "s")) as store:
        runs = list_missing_runs(study, store)
    assert [run.seed for run in runs] == sorted([*range(1, 301)] * 3)
    assert all(75 < sum(run.cell is cell for run in runs[::3]) < 125 for cell in study.cells)


@pytest.mark.parametrize("budget", ["cycles_per_hour = 10", "erases_per_day = 320"])
def test_wear_budget_counts_the_whole_study(folder, budget):
    (folder / "rig.toml").write_text(f"{FULL_BENCH_RIG}[safety]\n{budget}\n")
    (cell,) = plan_grid(folder, {"campaign.voters": [1], "rig": [folder / "rig.toml"]}, 1).cells
    require_study_budget(map(cell.plan_run, range(10)), cell.rig)
    with pytest.raises(RigError, match=f"the study: .*{budget.split()[0]}"):
        require_study_budget(map(cell.plan_run, range(11)), cell.rig)


def test_interval_covers_the_truth_despite_unfinished_runs():
    """The true median is 1, and every case is given up at 1.2."""
    random, covered_count = Random(1), 0
    for _ in range(200):
        times = [random.lognormvariate(0, 1) for _ in range(10)]
        summary = summarise_runs([Figure(min(time, 1.2), time > 1.2) for time in times])
        assert summary["more_than"] == (summary["median"] < statistics.median(times) - 1e-4)
        covered_count += summary["low"] <= 1 <= (summary["high"] or float("inf"))
    assert covered_count >= 190


SCALARS = st.integers() | st.booleans() | st.floats(-1e9, 1e9) | st.text("ab1,[]\"' \\=#é")


@given(st.lists(st.recursive(SCALARS, st.lists, max_leaves=5) | st.fixed_dictionaries({"put": SCALARS}), min_size=1))
def test_printed_setting_reads_back(values):
    assert parse_settings([f"a.b={','.join(map(format_setting_value, values))}"]) == {"a.b": values}


def test_setting_changes_only_the_named_faults():
    faults = load_campaign("lifeguard").faults
    for key in ("fault[1]", "fault.1", "fault.cut"):
        changed = load_campaign_with_settings("lifeguard", [f"{key}.for_s=500ms"]).faults
        assert [fault.for_s for fault in changed] == [faults[0].for_s, 0.5, faults[2].for_s]
    with pytest.raises(UsageError, match="brownout sweep"):
        load_campaign_with_settings("lifeguard", ["campaign.voters=3,5"])


@pytest.mark.long
@pytest.mark.system
def test_study_runs_on_virtual_boards_beside_the_simulator(folder):
    run_sweep(folder, "--rig sim --rig virtual --seeds 1")
    simulated, virtual = read_study(folder / "s")
    assert virtual["spread_ms"] == read_run_metrics(folder / "s" / virtual["folder"]).figures["spread_ms"].value
    assert virtual["copies_per_board"] == pytest.approx(simulated["copies_per_board"], rel=0.3)
