"""A few doubtful samples mark only the statistics that they can move without bound."""

from random import Random

import pytest
from brownout.checkers.analysis.stats.distribution import (
    STATISTICS,
    Duration,
    percentile,
    pick_statistic,
    summarise_durations,
)


@pytest.mark.parametrize("seed", range(20))
def test_error_covers_whatever_the_doubtful_samples_were(seed):
    random = Random(seed)
    sure = [Duration(random.expovariate(0.01), error_ms=1.0) for _ in range(random.randint(30, 300))]
    doubtful = [Duration(random.expovariate(0.01), is_uncertain=True) for _ in range(random.randint(1, 3))]
    missing_count = random.randint(0, 2)
    summary = summarise_durations(sure + doubtful, missing_count)
    assert not pick_statistic(summary, "p50").is_uncertain and pick_statistic(summary, "max").is_uncertain

    for true_doubtful_ms in (0.0, 1e9):
        true_ms = sorted([*(one.ms for one in sure), *[true_doubtful_ms] * (len(doubtful) + missing_count)])
        for name, percent in STATISTICS.items():
            stated = pick_statistic(summary, name)
            assert stated.is_uncertain or abs(stated.value - percentile(true_ms, percent)) <= stated.error_ms


def test_statistic_without_an_error_is_marked_if_it_can_move_much():
    doubtful = [Duration(5.0, is_uncertain=True)] * 2
    close, apart = ([Duration(ms) for ms in values] for values in ((5, 5, 5, 6, 6), (5, 5, 5, 900, 900)))
    assert not pick_statistic(summarise_durations(close + doubtful), "p50").is_uncertain
    assert pick_statistic(summarise_durations(apart + doubtful), "p50").is_uncertain


@pytest.mark.parametrize(("touched_count", "causes"), [(3, ()), (20, ("gateway",))])
def test_slow_gateway_marks_a_median_only_if_it_has_touched_many(touched_count, causes):
    durations = [Duration(450.0 + index, error_ms=170.0) for index in range(30)]
    durations[:touched_count] = [duration.mark_touched_by(["gateway"]) for duration in durations[:touched_count]]
    median = pick_statistic(summarise_durations(durations), "p50")
    assert (median.is_uncertain, median.touched_by) == (bool(causes), causes)


def test_summary_of_an_earlier_release_keeps_all_its_marks():
    assert pick_statistic({"count": 99, "p50": 3.0, "uncertain": 1}, "p50").is_uncertain
