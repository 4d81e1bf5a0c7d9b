"""The theory's curves and the intervals, against random trials of what they describe."""

import math
from random import Random
from statistics import mean

import pytest
from brownout.checkers.analysis.stats import theory
from brownout.checkers.analysis.stats.confidence import median_interval


@pytest.mark.parametrize(("running_count", "fanout", "loss"), [(64, 2, 0.0), (64, 2, 0.6), (40, 3, 0.2)])
def test_push_curve_allows_for_loss_and_absent_boards(running_count, fanout, loss):
    random, shares = Random(1), []
    for _ in range(200):
        holders, counts = {0}, [1]
        for _ in range(8):
            sent = (peer + (peer >= holder) for holder in holders for peer in random.sample(range(63), fanout))
            holders = holders | {peer for peer in sent if peer < running_count and random.random() >= loss}
            counts.append(len(holders))
        shares.append([count / running_count for count in counts])
    expected = theory.expected_push_shares(64, running_count, fanout, loss, 8)
    assert expected == pytest.approx([mean(column) for column in zip(*shares, strict=True)], abs=0.1)


@pytest.mark.parametrize("board_count", [3, 16])
def test_detection_times_match_random_probes(board_count):
    random = Random(1)

    def first_probe_periods():
        times = []
        for _ in range(board_count - 1):
            times.append(random.random())
            while random.randrange(board_count - 1):
                times[-1] += 1
        return min(times)

    times = [first_probe_periods() for _ in range(2000)]
    assert theory.expected_first_suspicion_periods(board_count) == pytest.approx(1 + mean(times), rel=0.03)
    assert theory.expected_detection_periods(board_count) == pytest.approx(mean(map(math.ceil, times)), rel=0.04)


@pytest.mark.parametrize("count", [6, 7, 12, 30])
def test_intervals_cover_the_truth(count):
    """Over 200 seeds, with skewed values whose median is 1."""
    covered_count = 0
    for seed in range(200):
        random = Random(f"{seed} {count}")
        interval = median_interval([random.lognormvariate(0, 1) for _ in range(count)])
        assert math.isfinite(interval.low) and math.isfinite(interval.high)
        covered_count += interval.low <= 1 <= interval.high
    assert covered_count >= 180


def test_five_values_have_no_interval():
    values = [1.0, 2.0, 3.0, 4.0, 5.0]
    assert median_interval(values).to_json()["low"] is None
