"""The share of bugs that come back on boards."""

from brownout.cli.benchmarks.reproducing import summarise_reproductions


def test_share_counts_each_miss_and_names_its_reason():
    row = summarise_reproductions({"a": "", "b": "it failed in 2 of 3 runs", "c": "", "d": ""})
    assert (row.value, row.note) == (75.0, "3 of 4; missed: b (it failed in 2 of 3 runs)")
    assert summarise_reproductions({}).value is None
