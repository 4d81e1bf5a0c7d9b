"""Where a run is cut into pieces changes neither its verdict nor its figures, and the news agree with both."""

import json
import re
from dataclasses import replace

import pytest
from brownout.checkers.analysis.run.anomalies import RUNAWAY_CLOCK
from brownout.history import reader
from brownout.history.examination import whole_history
from brownout.history.folder import load_history
from brownout.history.writer import encode_event_lines
from brownout.measuring.metrics.fault_summary import list_own_faults, pick_headline_figures
from brownout.util import resources
from brownout.verdicts import check_history
from brownout.verdicts.streaming import judge, stored
from brownout.verdicts.streaming.stored import judge_in_pieces
from long_campaigns import KINDS, cut_at_random, generate_campaign_text, iter_differences, look_out, record_run
from patched_firmware import copy_firmware_with_bug

pytestmark = pytest.mark.rest

# How much the checks had to do, and what needs more than the margins of a piece: a loss long after its write, and the
# wait for the next request of a client that asks rarely.
DEPENDS_ON_CUTS = re.compile(
    r"pieces|search_steps|answers_held|reads_compared|answers.detail|lost_with|recovery.*first_"
)
SAMPLE_KINDS = ("cut", "unplug", "wipe", "jump")
BUGS = ("quorum-of-the-living", "stale-read", "write-number-not-persisted", "dead-stay-dead", "last-arrival-wins")
BUSY_CAMPAIGN = """
[campaign]
name = "busy"
duration_s = 85
voters = 3
[workload]
operations_per_s = 3
rumours_per_s = 4
[[fault]]
kind = "split"
groups = [["b1"], ["b2", "b3"]]
at_s = 35
for_s = 9
[[fault]]
kind = "cut"
select = ["b2"]
at_s = 50
for_s = 2
"""


def list_differences(whole, pieced):
    has_losses = "lost with every journal" in json.dumps(whole["checks"])
    # Two events prove that a clock runs away. A piece takes the earlier of them from what it still holds.
    clock_proofs = tuple(
        f".metrics.anomalies.found.{index}.{part}"
        for index, anomaly in enumerate(whole["metrics"]["anomalies"]["found"])
        if anomaly["kind"] == RUNAWAY_CLOCK
        for part in ("detail", "evidence.0.")
    )
    return [
        difference
        for difference in iter_differences(whole, pieced)
        if not DEPENDS_ON_CUTS.search(difference[0])
        and not (has_losses and "durability.detail" in difference[0])
        and not difference[0].startswith(clock_proofs)
    ]


def find_violations(document):
    return {check["name"] for check in document["checks"] if check["verdict"] == "invalid"}


def in_sample(value, is_sampled):
    return pytest.param(value, marks=() if is_sampled else pytest.mark.long)


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("kind", [in_sample(kind, kind in SAMPLE_KINDS) for kind in KINDS])
def test_pieces_and_news_agree_with_the_whole(tmp_path, kind):
    seed = KINDS.index(kind)
    folder = record_run(generate_campaign_text(seed), seed, tmp_path)
    whole, pieced = check_history(load_history(folder)), judge_in_pieces(folder, should_cut=cut_at_random(seed))
    assert pieced["pieces"] > 1
    assert list_differences(whole, pieced) == []
    news, rows = look_out(folder), {row["fault"]: row for row in whole["metrics"]["faults"]}
    assert {entry["check"] for entry in news if entry["type"] == "violation"} <= find_violations(whole)
    fault_news = [entry for entry in news if entry["type"] == "fault"]
    assert len(list_own_faults(rows.values())) - 1 <= len({entry["fault"] for entry in fault_news}) == len(fault_news)
    for entry in fault_news:
        for name, figure in pick_headline_figures(rows[entry["fault"]]).items():
            if name not in ("spread_ms", "left_nobody_behind") and figure and not entry[name]["more_than"]:
                assert entry[name]["ms"] == pytest.approx(figure["ms"], abs=3), (entry["fault"], name)


@pytest.mark.parametrize("bug", [in_sample(bug, bug == BUGS[0]) for bug in BUGS])
@pytest.mark.long
def test_known_bug_is_found_in_pieces(tmp_path, bug):
    folder = record_run(BUSY_CAMPAIGN, 1, tmp_path, copy_firmware_with_bug(tmp_path / "firmware", bug))
    whole, pieced = check_history(load_history(folder)), judge_in_pieces(folder, should_cut=cut_at_random(bug))
    assert pieced["pieces"] > 2
    assert find_violations(pieced) == find_violations(whole) != set()
    assert pieced["first"]["check"] == whole["first"]["check"]
    assert pieced["first"]["at_s"] == pytest.approx(whole["first"]["at_s"], abs=0.01)
    if bug != "dead-stay-dead":  # which shows only at the end
        first = next(entry for entry in look_out(folder) if entry["type"] == "violation")
        assert first["found_s"] - whole["first"]["at_s"] < 6


@pytest.mark.long
def test_promise_is_held_for_an_hour(tmp_path):
    text = """
    [campaign]
    name = "hour"
    duration_s = 3660
    voters = 2
    protocols = ["membership", "gossip"]
    [timing]
    tick_ms = 200
    [[operation]]
    at_s = 1
    operation = "write"
    key = "g0"
    value = "x"
    boards = ["b1"]
    [[fault]]
    kind = "cut"
    select = ["b1"]
    at_s = 3602
    for_s = 1
    """
    folder = record_run(text, 1, tmp_path)
    events = whole_history(load_history(folder)).events
    rewrite_events(folder, [forget_write(event) for event in events])
    document = judge_in_pieces(folder, should_cut=lambda _window, piece_share: piece_share > 0.8)
    promise, breach = next(check for check in document["checks"] if check["name"] == "promises")["evidence"]
    assert "b1 forgot its own gossip update 1" in document["first"]["detail"]
    assert (promise["step"], breach["step"]) == ("written", "boot")
    assert breach["at_s"] - promise["at_s"] > 3600
    assert document["pieces"] > 10


def forget_write(event):
    return replace(event, fields={**event.fields, "gossip_number": 0}) if event.kind == "boot" else event


def rewrite_events(folder, events):
    manifest = json.loads((folder / "manifest.json").read_text())
    (folder / "manifest.json").write_text(json.dumps({key: manifest[key] for key in manifest.keys() - {"files"}}))
    (folder / "events.parquet").unlink()
    (folder / "events.jsonl").write_bytes(encode_event_lines(sorted(events, key=lambda event: event.received_ns)))


@pytest.mark.long
def test_events_from_behind_a_long_partition_cause_no_finding(tmp_path):
    folder = record_run(BUSY_CAMPAIGN.replace("at_s = 35\nfor_s = 9", "at_s = 8\nfor_s = 36"), 1, tmp_path)
    history = whole_history(load_history(folder))
    from_ns, *_, until_ns = (record.at_ns for record in history.faults if record.id == "f01")
    events = [
        replace(event, received_ns=until_ns)
        if event.board != "b3" and from_ns < event.received_ns < until_ns
        else event
        for event in history.events
    ]
    rewrite_events(folder, events)
    assert judge_in_pieces(folder, should_cut=lambda _window, share: share > 0.1)["verdict"] == "valid"
    assert [entry["type"] for entry in look_out(folder)] == ["fault", "fault"]


@pytest.mark.long
def test_killed_run_is_judged_up_to_its_torn_line(tmp_path):
    folder = record_run(BUSY_CAMPAIGN, 1, tmp_path)
    events = load_history(folder).events
    rewrite_events(folder, events + events[:1])
    with (folder / "events.jsonl").open("ab") as file:
        file.write(b'{"board":"b1","bo')
    document = judge_in_pieces(folder, should_cut=cut_at_random(1))
    telemetry = next(check for check in document["checks"] if check["name"] == "telemetry")
    assert f"events.jsonl line {len(events) + 2} is torn" in telemetry["detail"]
    assert telemetry["metrics"]["events"] == len(events)


@pytest.mark.long
@pytest.mark.parametrize("name", sorted(path.stem for path in resources.campaigns_directory().glob("*.toml")))
def test_shipped_campaign_draws_no_false_news(tmp_path, name):
    folder = record_run(name, 1, tmp_path)
    violations = {entry["check"] for entry in look_out(folder, every_s=4.3) if entry["type"] == "violation"}
    assert not violations or violations <= find_violations(check_history(load_history(folder)))


@pytest.mark.long
def test_run_without_events_is_cut_by_its_operations(tmp_path, monkeypatch):
    """Servers report no events."""
    text = (
        '[campaign]\nname = "quiet"\nduration_s = 200\nvoters = 1\n[workload]\noperations_per_s = 1\nrumours_per_s = 0'
    )
    folder = record_run(text, 1, tmp_path)
    monkeypatch.setattr(stored, "count_events", lambda _folder: 0)
    monkeypatch.setattr(reader, "iter_table_events", lambda _folder: iter(()))
    assert not stored.is_long_run(folder)
    for module in (stored, judge):
        monkeypatch.setattr(module, "WINDOW_EVENTS", 50)
    assert stored.judge_folder(folder)["pieces"] > 1
