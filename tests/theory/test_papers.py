"""Published experiments come out with one sweep and no script, and the mean's interval is as sure as it says."""

import math
from pathlib import Path
from random import Random

import pytest
from brownout import run_study
from brownout.checkers.analysis.stats.confidence import mean_interval
from brownout.checkers.analysis.stats.distribution import Figure
from brownout.measuring.comparing.run_summary import summarise_mean
from brownout.util import resources

PAPERS = Path(__file__).with_name("papers")
EXAMPLES = ("election", "age", "majority")
STUDIES = {
    "voter": (resources.example_protocols()["voter"] / "voter.toml", {"campaign.boards": [5, 10]}),
    **{name: (resources.example_protocols()[name] / f"{name}.toml", {}) for name in EXAMPLES},
    **{name: (PAPERS / f"{name}.toml", {}) for name in ("herman", "chen", "quorums")},
}


@pytest.mark.long
@pytest.mark.parametrize("name", STUDIES)
def test_mean_is_within_15_percent_of_the_formula(tmp_path, name):
    summary = run_study(*STUDIES[name], out=tmp_path, jobs=1).summary
    for cell in summary["cells"]:
        assert not cell["unexpected"] and (name in resources.example_protocols() or list(cell["verdicts"]) == ["valid"])
        for metric in summary["formulas"]:
            assert cell["means"][metric]["mean"] == pytest.approx(cell["theory"][metric]["value"], rel=0.15)


def count_stale_reads(random, trial_count):
    stale_count = 0
    for _ in range(trial_count):
        writes, acknowledgements, reads, answers = ([random.expovariate(1) for _ in range(3)] for _ in range(4))
        committed = min(write + back for write, back in zip(writes, acknowledgements, strict=True))
        first = min(range(3), key=lambda replica: reads[replica] + answers[replica])
        stale_count += committed + reads[first] < writes[first]
    return stale_count


def test_share_of_stale_reads_is_that_of_the_model():
    stated = float((PAPERS / "quorums.toml").read_text().rpartition('stale = "')[2].partition('"')[0])
    assert count_stale_reads(Random(2), 20_000) / 20_000 == pytest.approx(stated, abs=0.01)


DISTRIBUTIONS = {
    "normal": (lambda random: random.gauss(5, 2), 5),
    "exponential": (lambda random: random.expovariate(1), 1),
    "lognormal": (lambda random: random.lognormvariate(0, 1), math.exp(0.5)),
    "coin": (lambda random: float(random.random() < 0.3), 0.3),
}


@pytest.mark.parametrize("count", [10, 40])
@pytest.mark.parametrize("name", DISTRIBUTIONS)
def test_interval_of_the_mean_covers_the_truth(name, count):
    (draw, truth), random = DISTRIBUTIONS[name], Random(1)
    intervals = [mean_interval([draw(random) for _ in range(count)]) for _ in range(1500)]
    assert 0.91 <= sum(low <= truth <= high for _, low, high in intervals) / len(intervals) <= 0.98


def test_interval_of_the_mean_is_open_where_it_is_unknown():
    figures = [Figure(float(value)) for value in range(1, 11)]
    assert [summarise_mean(figures[:9])[key] for key in ("mean", "low", "high")] == [5, None, None]
    assert [summarise_mean(figures)[key] for key in ("low", "high")] == pytest.approx([3.334, 7.666], abs=0.001)
    unfinished = summarise_mean([*figures, Figure(11.0, True)])
    assert unfinished["more_than"] and unfinished["high"] is None
