"""The benchmark of the firmware beside etcd: its campaigns, and its rows for figures that are known."""

import pytest
from brownout import load_rig, plan
from brownout.checkers.analysis.stats.distribution import Figure
from brownout.cli.benchmarks import etcd
from brownout.cli.benchmarks.measurements import print_table
from brownout.cli.benchmarks.workbench import Workbench
from brownout.contracts import quiet
from brownout.measuring.comparing.groups import Trial
from brownout.subjects.servers.scaffold import create_starter_server
from rich.console import Console


def test_missing_etcd_is_named_and_nothing_runs(monkeypatch):
    monkeypatch.setattr(etcd.shutil, "which", lambda program: None if program == "etcd" else f"/usr/bin/{program}")
    with Workbench(quiet) as workbench:
        (row,) = etcd.measure(workbench)
        assert not any(workbench.folder.iterdir())
    assert row.value is None and not row.meets_target
    assert "etcd is not installed" in row.note and "apt install etcd-server`" in row.note


def test_all_sides_get_the_same_faults(tmp_path):
    create_starter_server(tmp_path / "etcd")
    plans = [plan(campaign, load_rig("virtual"), 1) for campaign in etcd.make_campaigns(tmp_path / "etcd").values()]
    assert len(plans) == 3 and plans[0].faults == plans[1].faults == plans[2].faults
    assert [fault.kind for fault in plans[0].faults] == list(etcd.FAULT_NAMES)
    assert [fault.select for fault in plans[0].faults] == ["proposer", "follower", "proposer", None, None]


def make_trials(values_ms, error_ms):
    return [Trial(1, ["valid"], {("", "onset_downtime_of_cut_ms"): Figure(ms, error_ms=error_ms)}) for ms in values_ms]


@pytest.mark.parametrize(("our_ms", "is_reached"), [(470.0, True), (471.0, False)])
def test_downtime_may_exceed_that_of_the_quicker_etcd_by_both_errors(our_ms, is_reached):
    trials = {
        "ours": make_trials([10.0, our_ms, 900.0], 20.0),
        "default etcd": make_trials([300.0, 400.0, 2000.0], 50.0),
        "quick etcd": make_trials([100.0, 600.0, 700.0], 500.0),
    }
    rows = {row.name: row for row in etcd.compare_sides(trials)}
    row = rows["downtime during a cut of the leader"]
    assert (row.value, row.compared_to, row.compared_value, row.samples) == (our_ms, "default etcd", 400.0, 3)
    assert row.meets_target == is_reached and "quick etcd 600 ± 500 ms (100 to 700)" in row.note
    assert rows["downtime during a split"].value is None, "what no run has measured stays empty"
    assert all(
        text in rows["baseline write"].note for text in ("9 valid", "propose_timeout_ms 400", "timeout of 1000 ms")
    )


@pytest.mark.parametrize(
    ("our_ms", "their_ms", "words"),
    [
        (30.0, 600.0, "ours is ahead"),
        (45.0, 10.0, "default etcd is ahead"),
        (12.0, 10.0, "within 25 ms of each other"),
        (28.0, 10.0, "within 38 ms of each other"),
    ],
)
def test_row_of_downtime_says_who_is_ahead(our_ms, their_ms, words):
    times_ms = {"ours": our_ms, "default etcd": their_ms, "quick etcd": their_ms + 1}
    rows = etcd.compare_sides({side: make_trials([ms], 10.0) for side, ms in times_ms.items()})
    assert next(row for row in rows if row.name == "downtime during a cut of the leader").note.startswith(words)


@pytest.mark.parametrize(
    ("ours", "theirs", "result"),
    [
        (Figure(35.0), Figure(276.0), "reached"),
        (Figure(35.0), Figure(276.0, is_upper_bound=True), "no winner"),
        (Figure(35.0, is_lower_bound=True), Figure(276.0), "no winner"),
        (Figure(35.0, is_upper_bound=True), Figure(276.0), "reached"),
        (Figure(300.0), Figure(276.0, is_upper_bound=True), "missed"),
        (Figure(300.0, is_upper_bound=True), Figure(276.0), "no winner"),
    ],
)
def test_bound_shows_no_winner_unless_every_value_within_it_would(ours, theirs, result):
    metric = "", etcd.name_kind_metric(etcd.LOG_CATCH_UP, "cut")
    figures = {"ours": ours, "default etcd": theirs, "quick etcd": theirs}
    rows = etcd.compare_sides({side: [Trial(1, ["valid"], {metric: figure})] for side, figure in figures.items()})
    row = next(row for row in rows if row.name == "catch-up after a cut of the leader")
    console = Console(width=200, record=True)
    print_table([row], "", console)
    assert result in console.export_text()
    assert row.to_json()["reached"] == (result == "reached")
