"""When the machine had no time for a lab, from the kernel's counts of how long its processes waited."""

from __future__ import annotations

import os

import pytest
from brownout.labs.processor_time import (
    StarvationMonitor,
    StarvedInterval,
    parse_schedstat_wait,
    read_processor_wait_ns,
)
from hypothesis import given
from hypothesis import strategies as st

SECOND_NS = 1_000_000_000
HALF_SECOND_NS = SECOND_NS // 2
COUNTS = st.integers(0, 2**63)


@given(st.integers(1, 2**63), COUNTS, COUNTS)
def test_wait_is_second_schedstat_field(run_ns: int, wait_ns: int, timeslices: int) -> None:
    assert parse_schedstat_wait(f"{run_ns} {wait_ns} {timeslices}\n") == wait_ns


@given(st.text(alphabet="0123456789 -x\n\u0663", max_size=40))
def test_garbage_schedstat_gives_no_wait_time(text: str) -> None:
    wait_ns = parse_schedstat_wait(text)
    assert wait_ns is None or text.split()[1].isascii()


def test_all_zero_schedstat_gives_no_wait_time() -> None:
    assert parse_schedstat_wait("0 0 0\n") is None


@pytest.mark.needs("/proc/self/schedstat")
def test_only_live_process_has_wait_time() -> None:
    first = read_processor_wait_ns(os.getpid())
    assert first is not None
    assert first <= (read_processor_wait_ns(os.getpid()) or 0)
    assert read_processor_wait_ns(2**22 + 1) is None


def starved_intervals(*samples: tuple[float, dict[int, float]]) -> list[StarvedInterval]:
    """samples: when, in seconds, and what each process had waited by then, in seconds."""
    monitor = StarvationMonitor()
    for at_s, waited_s_by_pid in samples:
        monitor.record_waits(
            round(at_s * SECOND_NS), {pid: round(waited_s * SECOND_NS) for pid, waited_s in waited_s_by_pid.items()}
        )
    return list(monitor.starved_intervals)


def test_earlier_and_short_waits_are_ignored() -> None:
    assert not starved_intervals((1.0, {1: 50.0}), (1.5, {1: 50.2, 2: 0.2}), (2.0, {1: 50.4, 2: 0.4}))


def test_adjacent_starved_intervals_are_merged() -> None:
    samples = [(1.0, {1: 0.0, 2: 0.0}), (1.5, {1: 0.3, 2: 0.0}), (2.0, {1: 0.3, 2: 0.4}), (2.5, {1: 0.3, 2: 0.4})]
    assert starved_intervals(*samples) == [StarvedInterval(SECOND_NS, 2 * SECOND_NS, 80)]


def test_restarted_board_wait_counts_from_zero() -> None:
    assert starved_intervals((1.0, {1: 70.0}), (1.5, {2: 0.4})) == [
        StarvedInterval(SECOND_NS, SECOND_NS + HALF_SECOND_NS, 80)
    ]


def test_long_wait_is_backdated_across_samples() -> None:
    samples = [(number / 2, {1: 0.0}) for number in range(8)]
    assert starved_intervals(*samples, (4.0, {1: 3.0})) == [StarvedInterval(SECOND_NS, 4 * SECOND_NS, 100)]


def test_late_sample_counts_as_lab_wait() -> None:
    assert starved_intervals((1.0, {1: 0.0}), (3.0, {1: 0.0})) == [StarvedInterval(SECOND_NS, 3 * SECOND_NS, 75)]


@given(st.lists(st.tuples(st.floats(0.01, 3.0), st.floats(0.0, 1.0)), max_size=40))
def test_intervals_are_ordered_disjoint_and_bounded(steps: list[tuple[float, float]]) -> None:
    at_s = waited_s = 0.0
    samples = [(0.0, {1: 0.0})]
    for after_s, waiting_fraction in steps:
        at_s, waited_s = at_s + after_s, waited_s + after_s * waiting_fraction
        samples.append((at_s, {1: waited_s}))
    intervals = starved_intervals(*samples)
    for interval in intervals:
        assert interval.from_ns < interval.until_ns
        assert 50 <= interval.worst_percent <= 100
    assert all(before.until_ns < after.from_ns for before, after in zip(intervals, intervals[1:], strict=False))


def test_kernel_without_counts_reports_nothing() -> None:
    monitor = StarvationMonitor()
    monitor.record_waits(0, {})
    assert monitor.to_json() is None
    monitor.record_waits(HALF_SECOND_NS, {1: 1})
    assert monitor.to_json() == {"cores": os.cpu_count(), "bound_percent": 50, "spells": [], "standstills": []}


def test_standstills_are_recorded_with_times() -> None:
    monitor = StarvationMonitor()
    samples = [(1.0, ()), (1.5, ("b2",)), (2.0, ("b2",)), (2.5, ()), (12.5, ()), (13.0, ("b1",))]
    for at_s, stopped in samples:
        monitor.record_waits(round(at_s * SECOND_NS), {1: 0}, stopped)
    assert list(monitor.standstills) == [
        ("b2", SECOND_NS, 2 * SECOND_NS),
        ("lab", round(2.5 * SECOND_NS), round(12.5 * SECOND_NS)),
        ("b1", round(12.5 * SECOND_NS), 13 * SECOND_NS),
    ]
