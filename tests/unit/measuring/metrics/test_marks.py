"""A figure gets a `?` only from a cause that could have moved it by a fifth, and one note names the largest cause."""

from random import Random

import pytest
from brownout.checkers.analysis.stats.distribution import Duration, percentile, pick_statistic, summarise_durations
from brownout.checkers.analysis.timeline.delays import (
    CAUSES,
    DISK,
    GATEWAY,
    PROCESSOR,
    Delays,
    convert_disk_waits,
    convert_path_delays,
    convert_processor_waits,
    describe_marks,
)
from brownout.history.path_delays import PathDelay
from brownout.on_gateway.path_probe import PROXY_AND_BROKER

SECOND_NS = 10**9


@pytest.mark.parametrize("seed", range(20))
def test_wait_for_a_processor_marks_a_figure_only_if_it_is_a_fifth_of_it(seed):
    random = Random(seed)
    length_s, percent = random.uniform(1, 20), random.randint(51, 100)
    starved_s = random.uniform(0.01, 0.6) * length_s
    delays = Delays(convert_processor_waits([(SECOND_NS, round((1 + starved_s) * SECOND_NS), percent)]))
    is_a_fifth = starved_s * percent / 100 >= length_s / 5
    assert delays.mark(Duration(length_s * 1e3), SECOND_NS).touched_by == ((PROCESSOR,) if is_a_fifth else ())


@pytest.mark.parametrize("seed", range(20))
def test_percentile_is_marked_if_the_delays_can_move_it_and_else_holds_the_truth(seed):
    random = Random(seed)
    true_ms = [random.lognormvariate(5, 1) for _ in range(200)]
    touched_share = random.choice([0.02, 0.1, 0.9])
    durations = [
        Duration(ms + random.uniform(30, 100), error_ms=100).mark_touched_by([DISK])
        if random.random() < touched_share
        else Duration(ms, error_ms=0)
        for ms in true_ms
    ]
    # The longest of all was not delayed, so no delay of a shorter one can move it.
    summary = summarise_durations([*durations, Duration(100_000, error_ms=0)])
    assert not pick_statistic(summary, "max").is_uncertain
    median = pick_statistic(summary, "p50")
    assert median.is_uncertain == (touched_share > 0.5)
    assert abs(median.value - percentile(sorted([*true_ms, 100_000]), 50)) <= median.error_ms + 0.001


def test_lost_events_are_not_blamed_on_a_delay():
    delays = Delays(convert_processor_waits([(0, SECOND_NS, 100)]))
    assert delays.mark(Duration(500, is_uncertain=True), 0).touched_by == ()


@pytest.mark.parametrize(("mock_cores", "load", "cause"), [(None, 8, GATEWAY), (2, 1.5, GATEWAY), (2, 8, PROCESSOR)])
def test_gateway_of_a_mock_is_slow_because_this_computer_is_busy(mock_cores, load, cause):
    period = PathDelay("east", PROXY_AND_BROKER, 0, SECOND_NS, 5, mean_ms=10, worst_ms=12, is_slow=False, load=load)
    assert [delay.cause for delay in convert_path_delays([period], SECOND_NS, mock_cores)] == [cause]


def test_requests_wait_for_the_processor_while_that_is_busy():
    busy = list(convert_processor_waits([(0, SECOND_NS, 60)]))
    waits = [(at_s * SECOND_NS, at_s * SECOND_NS + 10**8, 10**8) for at_s in (0, 5)]
    assert [delay.cause for delay in convert_disk_waits(waits, busy)] == [PROCESSOR, DISK]


@pytest.mark.parametrize(("largest", "other"), [(PROCESSOR, DISK), (DISK, PROCESSOR)])
def test_one_note_names_the_largest_cause_and_its_remedy(largest, other):
    figures = [Duration(100).mark_touched_by([cause]).to_json() for cause in (other, largest, largest)]
    note = describe_marks({"faults": figures})
    assert all(words in note for words in CAUSES[largest]) and CAUSES[other][0] not in note


def test_delay_that_marks_no_statistic_gets_no_note():
    durations = [Duration(25, error_ms=0).mark_touched_by([DISK]), *[Duration(500, error_ms=0)] * 50]
    assert describe_marks({"spread": summarise_durations(durations)}) == ""
