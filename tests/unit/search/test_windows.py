"""A long run is shrunk from the minute before its violation, and from wider stretches only if that does not fail."""

from __future__ import annotations

import json
import shutil
from dataclasses import replace
from pathlib import Path
from random import Random

import pytest
from brownout import load_campaign, load_rig, run
from brownout.cli.benchmarks import nights
from brownout.config.campaign.fault_spec import FaultSpec
from brownout.config.campaign.plan_file import parse_plan
from brownout.config.campaign.workload import PlannedOperation
from brownout.errors import UsageError
from brownout.history.types import FaultStage
from brownout.search.shrink.shrink import shrink_run
from brownout.search.shrink.windows import cut_window, iter_windows
from brownout.shrinking.explicit import make_explicit_campaign, read_failed_run

RIG = load_rig("sim")
# It blames a board that boots after so many decisions, and has been off for 3 s. Only the listed cut is that long.
CHECK = """
from brownout import Findings
def check(run):
    findings = Findings("sleepers")
    for record in run.history.faults:
        if record.kind == "cut" and record.stage == "applied":
            for boot in filter(None, (run.boot_after(board, record.at_ns) for board in record.boards)):
                start = boot.events[0]
                if start.received_ns - record.at_ns > 3e9 and start.fields["next_height"] > %d:
                    findings.wrong(f"{start.board} slept", start)
    return findings.check("nobody slept")
"""
CAMPAIGN = """
[campaign]
name = "long"
duration_s = 420
voters = 3
protocols = ["membership", "vote"]
[workload]
operations_per_s = 0.2
[nemesis]
kinds = ["cut", "isolate"]
every_s = [20, 30]
for_s = [0.3, 0.6]
[[fault]]
kind = "cut"
select = ["b2"]
at_s = 390
for_s = 4
[checks]
file = "sleepers.py"
"""


def record_long_run(folder: Path, height_count: int) -> Path:
    (folder / "sleepers.py").write_text(CHECK % height_count)
    (folder / "long.toml").write_text(CAMPAIGN)
    result = run(load_campaign(str(folder / "long.toml")), RIG, 1, folder)
    assert result.document["first"]["check"] == "sleepers"
    return result.folder


@pytest.fixture(scope="module")
def late_run(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return record_long_run(tmp_path_factory.mktemp("late"), 0)


@pytest.mark.long
def test_windows_widen_and_keep_what_they_overlap() -> None:
    for seed in range(50):
        random = Random(seed)
        duration_s = random.uniform(100, 30_000)
        faults = [FaultSpec("f", "cut", random.uniform(0, duration_s - 50), random.uniform(1, 50)) for _ in range(200)]
        operations = [PlannedOperation(at_s, 1, "get", "k") for at_s in range(int(duration_s))]
        campaign = replace(load_campaign("soak").doing(operations), duration_s=duration_s, faults=tuple(faults))
        violation_s = random.uniform(0, duration_s)
        windows = list(iter_windows(campaign, violation_s))
        assert windows == sorted(windows, reverse=True) and windows[-1].from_s == 0
        assert violation_s - windows[0].from_s <= 75 and violation_s <= windows[0].until_s
        from_s, until_s = window = windows[0]
        overlaps_s = [min(until_s, fault.at_s + fault.for_s) - max(from_s, fault.at_s) for fault in faults]
        cut = cut_window(campaign, window)
        assert [fault.for_s for fault in cut.faults] == pytest.approx(
            [one for one in overlaps_s if one >= 0.05], abs=0.01
        )
        assert abs(len(cut.workload.operations) - cut.duration_s) <= 1.01


@pytest.mark.long
def test_late_violation_is_shrunk_from_its_minute(late_run: Path) -> None:
    shrunk = shrink_run(read_failed_run(late_run), RIG)
    assert shrunk.window_s.until_s - shrunk.window_s.from_s == pytest.approx(65)
    assert shrunk.after == {"boards": 3, "faults": 1, "operations": 1} and shrunk.campaign.duration_s < 10


@pytest.mark.long
@pytest.mark.minutes
def test_bug_that_needs_a_long_history_widens_the_window(tmp_path: Path) -> None:
    shrunk = shrink_run(read_failed_run(record_long_run(tmp_path, 25)), RIG)
    assert shrunk.window_s.until_s - shrunk.window_s.from_s == pytest.approx(245)
    assert shrunk.after["faults"] == 1 and shrunk.after["operations"] >= 25


def as_if_on_a_bench(failed_run, **plan_changes):
    """Other names for its boards, and faults that waited 100 s longer than their plan says."""
    plan_json = json.loads(json.dumps(failed_run.plan_json).replace('"b2"', '"pico"')) | {
        "rung": "bench",
        "rig": "shelf",
    }
    plan_json["faults"] = [fault | {"at_s": max(0.0, fault["at_s"] - 100)} for fault in plan_json["faults"]]
    history = replace(failed_run.history, manifest={**failed_run.history.manifest, "waited_s": 100.0})
    return replace(failed_run, plan_json=plan_json | {"duration_s": 320.0} | plan_changes, history=history)


@pytest.mark.long
def test_faults_of_a_bench_keep_their_real_times_and_get_simulated_boards(late_run: Path) -> None:
    failed_run = as_if_on_a_bench(read_failed_run(late_run))
    campaign = make_explicit_campaign(failed_run, parse_plan(failed_run.plan_json))
    (long_cut,) = (fault for fault in campaign.faults if fault.for_s == 4)
    assert long_cut.select == ("b2",) and long_cut.at_s == pytest.approx(390, abs=0.1)
    assert 420 < campaign.duration_s < 440  # with the further round
    assert len(campaign.faults) == sum(record.stage is FaultStage.APPLIED for record in failed_run.history.faults)


@pytest.mark.long
def test_failure_of_a_bench_that_the_simulator_lacks_is_named(late_run: Path) -> None:
    failed_run = as_if_on_a_bench(read_failed_run(late_run), sources={"sleepers.py": CHECK % 10**6})
    with pytest.raises(UsageError, match="does not show in the simulator, so it depends on the rig 'shelf'"):
        shrink_run(failed_run, RIG)


def test_bugs_of_the_benchmark_fit_the_firmware(tmp_path: Path) -> None:
    for bug in (nights.LATE_BUG, nights.LONG_HISTORY_BUG):
        nights.write_buggy_firmware(tmp_path / "bug", bug)
        source = (tmp_path / "bug" / "brownout_node" / nights.BUGGY_FILE).read_text()
        assert bug in source and compile(source, nights.BUGGY_FILE, "exec")
        shutil.rmtree(tmp_path / "bug")


@pytest.mark.rest
def test_early_violation_is_shrunk_without_simulating_the_rest(tmp_path):
    (tmp_path / "check.py").write_text(CHECK % 0)
    (tmp_path / "early.toml").write_text(
        'campaign = { name = "early", duration_s = 20, voters = 3 }\nchecks = { file = "check.py" }\n'
        "workload = { operations_per_s = 2, rumours_per_s = 0 }\n"
        'fault = [{ kind = "cut", select = ["b1"], at_s = 0.5, for_s = 3.5 }]\n'
    )
    failed_run = read_failed_run(run(load_campaign(str(tmp_path / "early.toml")), RIG, 1, tmp_path / "runs").folder)

    def stop_at_first_campaign(campaign, _check):
        raise KeyboardInterrupt(campaign.duration_s)

    with pytest.raises(KeyboardInterrupt) as interrupt:
        shrink_run(failed_run, RIG, on_smallest=stop_at_first_campaign)
    assert 4 < interrupt.value.args[0] < 6
