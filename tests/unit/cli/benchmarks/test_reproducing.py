"""The share of bugs that come back on boards."""

from math import inf

from brownout.cli.benchmarks.reproducing import summarise_median, summarise_reproductions


def test_share_counts_each_miss_and_names_its_reason():
    row = summarise_reproductions({"a": "", "b": "it failed in 2 of 3 runs", "c": "", "d": ""})
    assert (row.value, row.note) == (75.0, "3 of 4; missed: b (it failed in 2 of 3 runs)")
    assert summarise_reproductions({}).value is None


def test_bug_without_a_story_counts_as_the_worst():
    assert summarise_median("steps", [3, inf, 9], "steps", 15).value == 9
    assert summarise_median("steps", [3, inf, inf], "steps", 15).value is None
