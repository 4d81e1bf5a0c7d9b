"""The merged result of a run's parts is what one check of all of it would have given."""

from random import Random

import pytest
from brownout import Findings
from brownout.checkers import check_to_json
from brownout.checkers.merging import check_from_json, merge_checks


def judge(values):
    findings = Findings("values")
    for value in values:
        if value % 7 == 0:
            findings.wrong(f"{value} is wrong", {"board": "b1", "at_s": value}, kind="lost" if value % 2 else "late")
    findings.measure("highest", max(values))
    findings.measure("lowest", min(values), "%", "higher")
    findings.measure("count", len(values), combine="sum")
    findings.measure("mean", sum(values) / len(values), combine="mean")
    findings.measure("samples", values)
    findings.metrics["delivered_percent"] = 100
    return findings.check("all are right")


def test_merged_parts_equal_the_whole():
    for seed in range(100):
        values = Random(seed).sample(range(1, 100), 12)
        parts = [check_from_json(check_to_json(judge(values[start : start + 4]))) for start in (0, 4, 8)]
        assert check_to_json(merge_checks(parts, {})) == check_to_json(judge(values)), seed


@pytest.mark.parametrize("place", range(3))
def test_unknown_part_outranks_valid_ones(place):
    doubtful = Findings("values")
    doubtful.open("events were lost")
    parts = [judge([1, 2]), judge([3, 4])]
    parts.insert(place, doubtful.check(""))
    assert merge_checks(parts, {}).verdict == "unknown"
    assert merge_checks([*parts, judge([7])], {}).verdict == "invalid"


def test_number_without_a_direction_stays_empty_if_parts_differ():
    parts = [Findings("mine"), Findings("mine")]
    for value, findings in enumerate(parts):
        findings.metrics["plain"] = value
        findings.measure("neutral", value, better=None)
    assert merge_checks([findings.check("") for findings in parts], {}).metrics == {"plain": None, "neutral": None}


def test_unknown_way_to_combine_is_refused():
    with pytest.raises(ValueError, match="allowed"):
        Findings("mine").measure("count", 1, combine="add")
