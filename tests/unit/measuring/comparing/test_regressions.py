"""`compare` finds regressions, keeps its rate of false alarms, and tells CI."""

from __future__ import annotations

import re
from random import Random

import pytest
from brownout.checkers.analysis.stats.distribution import Figure
from brownout.cli.compare_gate import judge_comparison
from brownout.measuring.comparing.compare import compare_groups
from brownout.measuring.comparing.groups import Groups, Trial
from cli_runner import run_brownout, run_brownout_json

pytestmark = pytest.mark.rest


def compare_values(limit_percent=20, **groups):
    """Each group maps seed -> the value of its one metric."""
    trials = {
        name: [
            Trial(seed, ["valid"], {} if value is None else {("", "x_ms"): Figure(value)})
            for seed, value in runs.items()
        ]
        for name, runs in groups.items()
    }
    return compare_groups(Groups("folder", trials, {}), limit_percent)


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("is_paired", [True, False])
def test_equal_groups_are_worse_in_at_most_one_trial_of_twenty(is_paired):
    """In any of eight metrics, which are skewed, related, often zero, and sometimes missing."""
    random = Random(1)

    def draw_run(seed):
        common = random.expovariate(1)
        names = [name for name in range(8) if random.random() < 0.95]
        figures = {("", f"m{name}"): Figure(round(common * random.expovariate(1) * 3**name)) for name in names}
        return Trial(seed if is_paired else None, ["valid"], figures)

    trials = ({side: list(map(draw_run, range(8))) for side in "ab"} for _ in range(200))
    documents = (compare_groups(Groups("folder", groups, {}), limit_percent=0) for groups in trials)
    assert sum(any(row["result"] == "worse" for row in document["metrics"]) for document in documents) <= 14


def test_pairing_finds_what_the_seeds_hide():
    before = {seed: 100.0 * seed for seed in range(1, 9)}
    after = {seed: 1.3 * before[seed] for seed in reversed(before)}
    assert compare_values(a=before, b=after)["metrics"][0]["percent"] == pytest.approx(30, abs=1.5)
    assert [judge_comparison(compare_values(limit, a=before, b=after)).exit_code for limit in (20, 40)] == [1, 0]
    assert not judge_comparison(compare_values(a=before, b={-seed: after[seed] for seed in after})).regressions


def test_rise_from_zero_and_vanished_metric_never_pass():
    zeros = dict.fromkeys(range(8), 0.0)
    assert judge_comparison(compare_values(a=zeros, b=dict.fromkeys(zeros, 2.0))).exit_code == 1
    assert judge_comparison(compare_values(a=zeros, b=dict.fromkeys(zeros))).line.endswith("not measure x_ms")


@pytest.fixture(scope="module")
def studies(tmp_path_factory):
    folder = tmp_path_factory.mktemp("studies")
    (folder / "g.toml").write_text('[campaign]\nname = "g"\nduration_s = 3\nprotocols = ["gossip"]\n')
    for name, voters, period_ms, seeds in (
        ("before", "3,4", 300, 8), ("same", "3,4,5", 300, 8), ("after", "3,4", 900, 8), ("few", "3,4", 900, 3),
    ):  # fmt: skip
        grid = f"--set campaign.voters={voters} --set timing.sync_period_ms={period_ms} --seeds 1-{seeds} --jobs 1"
        run_brownout("sweep", "g.toml", "--out", name, *grid.split(), folder=folder, code=0)
    return folder


@pytest.mark.parametrize(
    ("arguments", "code", "text"),
    [
        ("before after", 0, "equal seeds are paired"),
        ("before after --fail-above 20%", 1, "to compare stores (campaign.voters="),
        ("before after --fail-above 500", 0, "no significant regression above 500 %"),
        ("after before --fail-above 20%", 1, "traffic: "),
        ("after before --metric repair_intervall_ms", 2, "repair_interval_ms"),
        ("after before --fail-above 20% --metric repair_interval_ms", 0, "no significant regression"),
        ("before same --fail-above 0%", 0, "skipped campaign.voters=5: not in before"),
        ("before same after --fail-above 20% --out page.html", 1, "(campaign.voters=3, after), from "),
        ("after few --fail-above 20%", 3, "UNKNOWN: "),
        ("before after --fail-above much", 2, "such as 20%"),
        ("before --by rig", 2, "it varies campaign.voters"),
        ("before nowhere", 2, "nowhere is not"),
    ],
)
def test_comparing_studies_gives_an_exit_code(studies, arguments, code, text):
    output = run_brownout("compare", *arguments.split(), folder=studies, code=code)
    assert text in output.stdout + output.stderr and not re.search(r"…|\de[+-]\d", output.stdout)


def test_single_study_is_divided_by_its_key(studies):
    assert run_brownout_json(studies, "compare", "same")["groups"] == {"3": 8, "4": 8, "5": 8}


@pytest.mark.long
@pytest.mark.parametrize(("setting", "code"), [("converge_within_s=0.1", 1), ("operations_at_least=9999", 3)])
def test_runs_that_are_not_valid_fail_the_comparison(studies, setting, code):
    grid = f"--set campaign.voters=3,4 --set timing.sync_period_ms=300 --set checks.{setting} --seeds 1-8 --jobs 1"
    run_brownout("sweep", "g.toml", "--out", f"worse-{code}", *grid.split(), folder=studies, code=code)
    output = run_brownout("compare", "before", f"worse-{code}", "--fail-above", "500", folder=studies, code=code)
    assert "a larger share of the runs is" in output.stdout
