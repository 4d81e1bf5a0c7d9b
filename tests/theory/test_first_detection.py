"""The firmware's membership finds out who is gone as soon as the theory of SWIM says.

Model: A. Das, I. Gupta, A. Motivala, "SWIM: Scalable Weakly-consistent Infection-style Process Group Membership
Protocol", DSN 2002. In every protocol period each of n - 1 live boards probes one of its n - 1 others, uniformly at
random: the first that finds the board that is gone does so in a period that is distributed geometrically. Shipped
boards probe in shuffled laps instead, whose mean is exact too. Means of the firmware's own membership.py, with its
helpers, are compared by a 99.9% confidence interval; everything is seeded.
"""

from __future__ import annotations

import math

import cbor2
import pytest
from brownout_node.core import schema
from reference_models import (
    confidence_half_width,
    detection_periods_deviation,
    expected_detection_periods,
    mean_round_robin_detection_periods,
)
from rounds import SynchronousCluster
from thoroughness import quick_or_long

PROBE_PERIOD_MS = 1000
PROBE_TIMEOUT_MS = 400
SETTINGS = {
    "protocols": ["membership"],
    "probe_period_ms": PROBE_PERIOD_MS,
    "probe_timeout_ms": PROBE_TIMEOUT_MS,
    "suspicion_ms": 600_000,
}
MAX_PERIODS = 60


def periods_until_suspected(board_count: int, seed: int, random_order: int) -> int:
    """Protocol periods from the first, when a board is gone, to the end of that in which it was found out."""
    missing_board = seed % board_count + 1
    cluster = SynchronousCluster(
        board_count, seed, PROBE_PERIOD_MS, missing_board, random_order=random_order, **SETTINGS
    )
    for period in range(1, MAX_PERIODS):
        # It began with the last tick: helpers are asked at the time-out, and the next tick ends it.
        cluster.now_ms += PROBE_TIMEOUT_MS
        cluster.tick()
        cluster.now_ms += PROBE_PERIOD_MS - PROBE_TIMEOUT_MS
        cluster.tick()
        if was_suspected(cluster.events, missing_board):
            return period
    raise AssertionError("never found out")


def was_suspected(events: list[bytes], missing_board: int) -> bool:
    """By the events: what boards believe may change again before the tick is over."""
    for data in events:
        _boot, _sequence, _now_ms, _stamp, kind, *fields = cbor2.loads(data)
        if kind == schema.MEMBER and fields[:2] == [missing_board, schema.SUSPECT]:
            return True
    events.clear()
    return False


def measure_mean_detection_periods(board_count: int, trial_count: int, random_order: int) -> float:
    return sum(periods_until_suspected(board_count, seed, random_order) for seed in range(trial_count)) / trial_count


@pytest.mark.parametrize(
    ("board_count", "trial_count"),
    [
        (3, quick_or_long(300, 1500)),
        (8, quick_or_long(100, 500)),
        *(pytest.param(*case, marks=pytest.mark.long) for case in ((16, 300), (64, 80))),
    ],
)
def test_random_probe_detection_time_matches_swim(board_count: int, trial_count: int) -> None:
    exact_mean = expected_detection_periods(board_count)
    half_width = confidence_half_width([detection_periods_deviation(board_count)], trial_count)
    assert half_width < 0.25 * exact_mean, "too few losses to say much"
    mean = measure_mean_detection_periods(board_count, trial_count, random_order=1)
    assert abs(mean - exact_mean) < half_width, (mean, exact_mean, half_width)


def test_detection_mean_approaches_published_limit() -> None:
    """The paper's e / (e - 1) is the formula's limit."""
    assert abs(expected_detection_periods(100_000) - math.e / (math.e - 1)) < 1e-4


@pytest.mark.rest
def test_lap_probing_matches_lap_model_only() -> None:
    """With three boards a lap ends after two periods, where random probes may still miss."""
    trial_count = 1500
    mean = measure_mean_detection_periods(3, trial_count, random_order=0)
    half_width = confidence_half_width([detection_periods_deviation(3)], trial_count)  # laps vary less
    assert abs(mean - mean_round_robin_detection_periods(3)) < half_width
    assert abs(mean - expected_detection_periods(3)) > half_width
