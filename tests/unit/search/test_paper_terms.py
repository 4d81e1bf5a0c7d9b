"""Means, formulas, labels and bands of a study; a study from a notebook; and what a comparison prints first."""

import csv
import json
import statistics

import pytest
from brownout import UsageError, run_study
from brownout.config.campaign.formula import FormulaError, evaluate_formula
from cli_runner import run_in_process

CHECK = """
from brownout import Findings
def check(run):
    findings, seed, boards = Findings("own"), run.history.plan["seed"], len(run.boards)
    findings.measure("square", boards * seed**2, unit="s")
    findings.series("decay", {0: seed, 1: seed / 2}, x_label="cycle")
    return findings.check("measured")
"""
CAMPAIGN = """
campaign = { name = "c", duration_s = 0.3, boards = 2, protocols = ["gossip"] }
checks = { file = "own.py", operations_at_least = 0 }
workload = { is_brief = true }
[sweep]
seeds = "1-10"
formulas.square = "38.5 * boards"
labels = { square = "a <square>", campaign.boards = "N" }
"""


@pytest.fixture
def campaign(tmp_path):
    (tmp_path / "own.py").write_text(CHECK)
    (tmp_path / "c.toml").write_text(CAMPAIGN)
    return tmp_path / "c.toml"


@pytest.mark.rest
def test_one_call_gives_means_distributions_and_bands(campaign, tmp_path):
    result = run_study(campaign, {"campaign.boards": range(2, 4)}, out=tmp_path / "s", jobs=1)
    assert json.loads((result.folder / "study.json").read_text()) == json.loads(json.dumps(result.summary))
    assert len(result.rows) == 20
    for boards, cell in zip((2, 3), result.summary["cells"], strict=True):
        values = [boards * seed**2 for seed in range(1, 11)]
        mean = cell["means"]["square"]
        assert mean["low"] < mean["mean"] == statistics.mean(values) == cell["theory"]["square"]["value"] < mean["high"]
        assert cell["over_runs"]["square"]["points"] == [(value, (at + 1) / 10) for at, value in enumerate(values)]
        assert cell["curves"]["decay"]["band"] == [(0, 2, 9), (1, 1, 4.5)]
    charts = {path.stem: path.read_text() for path in (result.folder / "charts").iterdir()}
    assert all(text in charts["square-mean"] for text in ("a &lt;square&gt;", ">mean of ", ">N<", "38.5 * boards"))
    assert "share of the runs" in charts["square-runs"] and 'class="s1 band"' in charts["decay-series"]
    with (result.folder / "curves.csv").open() as file:
        assert {(row["low"], row["high"]) for row in csv.DictReader(file) if row["metric"] == "decay"} == {
            ("2.0", "9.0"), ("1.0", "4.5"),
        }  # fmt: skip
    assert "<svg" in result._repr_html_() and "<square>" not in result._repr_html_()

    output = run_in_process("sweep", "c.toml", "--set", "campaign.boards=2,3", "--out", "s", folder=tmp_path)
    assert "none of them left to do" in output.stderr
    header, row = (line.split() for line in output.stdout.splitlines()[1:3])
    assert (header[:5], row[4], row[7]) == (["N", "a", "<square>", "mean", "formula"], "77", "77")


def test_comparison_names_own_metrics_and_has_a_table_on_request(campaign, tmp_path):
    for name, seeds in (("a", range(1, 7)), ("b", range(7, 13))):  # identical studies would get no table
        run_study(campaign, seeds=seeds, out=tmp_path / name, jobs=1)
    short, whole = (run_in_process("compare", "a", "b", *more, folder=tmp_path).stdout for more in ((), ("--all",)))
    assert "square" in short and "decay" in short and " 6 runs " not in short
    assert {"square,", "decay"} <= {line.split()[0] for line in whole.splitlines() if " 6 runs " in line}


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("38.5 * boards", "38.5 * bords", "sweep.formulas.square: unknown name 'bords'.*boards"),
        ("38.5 * boards", "38.5 *", "this is no formula"),
        ('"38.5 * boards"', "7", "sweep.formulas.square: 7; allowed: a text"),
    ],
)
def test_wrong_formula_is_refused_before_any_run(campaign, tmp_path, old, new, message):
    campaign.write_text(CAMPAIGN.replace(old, new))
    with pytest.raises(UsageError, match=message):
        run_study(campaign, out=tmp_path / "s")
    assert not (tmp_path / "s").exists()


def test_formula_is_arithmetic_and_nothing_else():
    assert evaluate_formula("1 - comb(n - 1, 2) / comb(n, 2) + -2^2 * a.b", {"n": 4, "a.b": 0.5}) == -1.5
    assert [evaluate_formula(text, {}) for text in ("1 / 0", "log(0)", "9^9^9", "(-1)^0.5")] == [None] * 4
    for text in ("open('x')", "'a' * 3", "[1][0]", "sqrt(1, 2)"):
        with pytest.raises(FormulaError):
            evaluate_formula(text, {})


def test_single_run_shows_its_own_metrics(campaign, tmp_path):
    output = run_in_process("run", "c.toml", "--rig", "sim", "--seed", "3", folder=tmp_path).stdout
    assert "measured   square 18 s, decay 1.5 (last)" in output
