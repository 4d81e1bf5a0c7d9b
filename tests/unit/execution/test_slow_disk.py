"""The host's disk stays out of the figures, or is named as their cause. It never makes sound firmware invalid."""

import pytest
from brownout.checkers.analysis.timeline.delays import DISK, count_marks
from brownout.history.documents import read_manifest
from brownout.history.folder import read_operations
from brownout.verdicts.streaming.stored import judge_in_pieces
from simulated_breaks import drive_bench

NIGHT = """
fault = [
    { kind = "split", shape = "halves", at_s = 3, for_s = 2 },
    { kind = "cut", select = ["b2"], at_s = 7, for_s = 1 },
]
[campaign]
name = "night"
duration_s = 10
voters = 3
[workload]
LOAD
"""
HEAVY, LIGHT = "operations_per_s = 25", "operations_per_s = 1\nrumours_per_s = 1\nspare_clients = 0"


def run_on_disk(folder, load, sync_s):
    """sync_s: from the time on the bench's clock to the length of a sync."""

    def scenario(bench):
        bench.disk.sync_s = lambda: sync_s(bench.testbed.now_ns() / 1e9)
        return bench.run(resume=True)

    folder.mkdir()
    return drive_bench(folder, NIGHT.replace("LOAD", load), 1, scenario)


def find_median_latency_ms(result):
    operations = (one for one in read_operations(result.folder, []) if one.operation == "put" and one.succeeded_ns)
    latencies_ns = sorted(one.finished_ns - (one.planned_ns or one.invoked_ns) for one in operations)
    return latencies_ns[len(latencies_ns) // 2] / 1e6


def list_common_faults(result):
    """Whether a fault is also repeated at its full length depends on what the run has shown."""
    return [row for row in result.document["metrics"]["faults"] if not row.get("is_full_length")]


@pytest.mark.repeats(keep=1)
@pytest.mark.rest
@pytest.mark.parametrize("sync_ms", [30, 300])
def test_figures_are_those_of_a_quick_disk_or_are_marked(tmp_path, sync_ms):
    quick = run_on_disk(tmp_path / "quick", HEAVY, lambda _now_s: 0)
    slow = run_on_disk(tmp_path / "slow", HEAVY, lambda _now_s: sync_ms / 1e3)
    in_pieces = judge_in_pieces(slow.folder, should_cut=lambda _window, _share: True)
    assert quick.verdict == slow.verdict == in_pieces["verdict"] == "valid"
    assert not count_marks(quick.document["metrics"]) and any("disk" in note for note in slow.document["notes"])
    assert find_median_latency_ms(slow) == pytest.approx(find_median_latency_ms(quick), rel=0.3)
    for rows in zip(list_common_faults(quick), list_common_faults(slow), strict=True):
        true, measured = (row["during"]["outage"]["log"] for row in rows)
        is_equal = abs(true["ms"] - measured["ms"]) <= true.get("error_ms", 0) + measured.get("error_ms", 0)
        assert is_equal or DISK in measured.get("touched_by", ()), (true, measured)


@pytest.mark.rest
def test_light_load_is_noted_ahead_and_seldom_waits(tmp_path):
    result = run_on_disk(tmp_path / "slow", LIGHT, lambda _now_s: 0.03)
    manifest = read_manifest(result.folder)
    load_count = sum(one.invoked_ns < manifest["healed_ns"] for one in read_operations(result.folder, []))
    waits = [wait for wait in manifest["disk_waits"] if wait[0] < manifest["healed_ns"]]
    assert result.verdict == "valid" and load_count > 15
    assert sum(until_ns - from_ns for from_ns, until_ns, _longest_ns in waits) < 2e9, waits


@pytest.mark.rest
@pytest.mark.parametrize("from_s", [5.5, 10.1])
def test_disk_that_stalls_is_a_mishap(tmp_path, from_s):
    result = run_on_disk(
        tmp_path / "stalled", LIGHT, lambda now_s: from_s + 15 - now_s if 0 <= now_s - from_s < 15 else 0
    )
    assert result.verdict != "invalid"
    assert any("waiting for its disk" in mishap["text"] for mishap in result.document["mishaps"])
