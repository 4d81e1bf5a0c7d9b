"""What is planted in a drawn night is named, in whichever figure it lies, and a plain night gets no remark."""

from random import Random

import pytest
from brownout.measuring.metrics.fault_summary import RECOVERY_PARTS
from brownout.output.report.remarks import list_remarks
from drawn_nights import PLANTS, SLOW_BOARD, USUAL_MS, draw_night

KINDS = ("cut", "isolate")
WORDS = {
    "board": SLOW_BOARD,
    "drift": "grew from the run's first third",
    "stretch": "longer in a part of the run",
    "length": "grows with the fault's length",
    "outliers": " out in the ",
}


def list_claims(rows):
    return [remark.partition(":")[0] for remark in list_remarks(rows, str)]


def count_named(plant, figure, seeds):
    """In how many nights the plant is named, and nothing else."""
    nights = (draw_night(seed, kinds=KINDS, plant=plant, figure=figure) for seed in seeds)
    name = RECOVERY_PARTS.get(figure, figure)
    return sum([WORDS[plant] in claim and name in claim for claim in list_claims(rows)] == [True] for rows in nights)


@pytest.mark.parametrize("figure", USUAL_MS)
@pytest.mark.parametrize("plant", PLANTS)
def test_planted_pattern_is_named(plant, figure):
    assert count_named(plant, figure, [1]) == 1


@pytest.mark.long
@pytest.mark.parametrize("figure", USUAL_MS)
@pytest.mark.parametrize("plant", PLANTS)
def test_each_sort_of_pattern_is_named_in_nine_nights_of_ten(plant, figure):
    assert count_named(plant, figure, range(50)) >= 45


@pytest.mark.rest
@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(("count", "dependence"), [(36, 0), (120, 0), (120, 0.5), (500, 0.5)])
def test_at_most_one_plain_night_in_twenty_gets_a_remark(count, dependence):
    nights = (draw_night(seed, count, kinds=KINDS, dependence=dependence) for seed in range(100))
    assert sum(bool(list_claims(rows)) for rows in nights) <= 5


def test_drift_of_several_rare_kinds_is_named():
    rows = [{**row, "kind": f"kind {index % 15}"} for index, row in enumerate(draw_night(1, plant="drift"))]
    (remark,) = list_remarks(rows, str)
    assert "exchanging data grew" in remark and "over all kinds" in remark


def test_second_slow_board_and_second_outlier_are_named_too():
    rows = draw_night(1, plant="board")
    for row in rows:
        row["recovery"]["exchanging_ms"] *= 6 if row["boards"] == ["b1"] else 1
    first, second = [row for row in rows if row["boards"] == ["b2"]][:2]
    first["recovery"]["exchanging_ms"], second["recovery"]["exchanging_ms"] = 30_000, 8000
    assert list_claims(rows) == [
        "b1 is slow at exchanging data",
        "b4 is slow at exchanging data",
        "Two faults stand out in the time spent exchanging data",
    ]


def test_outlier_is_named_although_it_was_cut_short():
    rows = draw_night(1)
    rows[77]["states"]["recovery"] = "cut_short"
    rows[77]["recovery"] |= {"cut_short_after_ms": 9000, "exchanging_ms": 7000}
    (remark,) = list_remarks(rows, str)
    assert "f77" in remark and "took > 7.00 s" in remark


@pytest.mark.parametrize("plant", PLANTS)
@pytest.mark.parametrize("marks", [{"error_ms": 20_000}, {"uncertain": True}])
def test_difference_within_the_errors_gets_no_remark(plant, marks):
    rows = draw_night(1, plant=plant, figure="log downtime")
    for row in rows:
        row["during"]["outage"]["log"] |= marks
    assert list_claims(rows) == []


@pytest.mark.parametrize("seed", range(1, 6))
@pytest.mark.parametrize(("longest_ms", "is_named"), [(450, False), (1300, True)])
def test_outlier_lies_far_above_what_the_others_may_have_taken(seed, longest_ms, is_named):
    rows = draw_night(seed)
    random = Random(seed)
    for row in rows:
        time_ms = random.uniform(10, 60)
        row["during"]["outage"]["log"] |= {"ms": time_ms, "error_ms": 400 - time_ms}
    random.choice(rows)["during"]["outage"]["log"] |= {"ms": longest_ms, "error_ms": 10}
    remarks = [remark for remark in list_remarks(rows, str) if "log downtime" in remark]
    assert [remark.endswith("took more than 400 ms.") for remark in remarks] == [True] * is_named


def test_downtime_that_lasts_as_long_as_its_fault_is_no_news():
    for plant, claims in (
        ("", []),
        ("board", ["The log downtime beyond the fault's length is longer if a fault hits b4"]),
    ):
        rows = draw_night(1, plant=plant, figure="log downtime")
        for row in rows:
            row["during"]["outage"]["log"]["ms"] += row["lasted_ms"]
        assert list_claims(rows) == claims
