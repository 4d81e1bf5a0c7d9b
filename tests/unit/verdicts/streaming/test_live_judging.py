"""A run is judged while it goes on: its news reach the user, and its verdict is the one that `check` gives later."""

import csv
import json
import queue
import shutil
from dataclasses import replace
from statistics import median

import pytest
from brownout import read_campaign, run
from brownout.checkers.analysis.run.run import Run
from brownout.config.campaign.fit import with_duration
from brownout.config.campaign.planner import plan
from brownout.execution.live_judging import LiveJudging
from brownout.execution.session import RunSession
from brownout.history.folder import (
    MAX_SORTED_BYTES,
    RunFolder,
    convert_events_to_parquet,
    load_history,
    read_manifest_and_plan,
)
from brownout.history.on_demand import open_history
from brownout.history.reader import iter_table_events
from brownout.history.types import BoardEvent
from brownout.history.writer import encode_event_lines
from brownout.labs.simulated.testbed import SimTestbed
from brownout.measuring.degradation.trend import measure_trend
from brownout.measuring.metrics.figures import measure_run
from brownout.output.live.follow import RunFollower
from brownout.output.live.metrics import render_metrics
from brownout.output.report import write_report
from brownout.verdicts.streaming.stored import judge_folder, judge_in_pieces
from cli_runner import run_brownout
from long_campaigns import cut_at_random, iter_differences, look_out, record_run
from patched_firmware import copy_and_patch_firmware, run_with_firmware
from sim_runner import SIM_RIG, parse_campaign_text

pytestmark = [pytest.mark.rest, pytest.mark.xdist_group("live judging")]

MANY_FAULTS = """
[campaign]
name = "many"
duration_s = 130
voters = 3
[workload]
operations_per_s = 2
rumours_per_s = 1
further_round = false
[nemesis]
kinds = ["cut", "split"]
every_s = [0.5, 0.6]
for_s = [0.2, 0.3]
"""


@pytest.fixture(scope="module")
def broken_firmware(tmp_path_factory):
    folder = tmp_path_factory.mktemp("broken") / "firmware"
    return copy_and_patch_firmware(folder, "core/vote.py", "return 2 * weight >", "return 4 * weight >")


@pytest.fixture(scope="module")
def long_run(tmp_path_factory):
    """Judged by its own process alone."""
    run_plan, folder = (
        plan(parse_campaign_text(MANY_FAULTS), SIM_RIG, 1),
        RunFolder.create(tmp_path_factory.mktemp("long"), "", 1),
    )
    folder.write_plan(run_plan.to_document())
    session = RunSession(run_plan, SIM_RIG, folder, SimTestbed(run_plan, SIM_RIG))
    judging = LiveJudging(folder, None, stop_at_violation=False, has_judge=True)
    session.on_tick = judging.on_tick
    session.run()
    assert judging.wait_for_verdict()
    return folder.path


def test_verdict_of_the_judging_process_is_that_of_check(long_run):
    verdict = json.loads((long_run / "verdict.json").read_text())
    assert verdict["pieces"] == 2
    assert verdict == json.loads(json.dumps(judge_folder(long_run)))
    assert not {"news.jsonl", "progress.json"} & {path.name for path in long_run.iterdir()}


def test_long_report_has_kinds_trends_and_every_fault(long_run):
    page, verdict = write_report(long_run).read_text(), json.loads((long_run / "verdict.json").read_text())
    for heading in ('id="recovery-parts"', "The slowest cases", "Median spread of an update"):
        assert heading in page
    lines = list(csv.DictReader((long_run / "faults.csv").read_text().splitlines()))
    assert len(lines) == len(verdict["metrics"]["faults"]) > 200
    lines = [line for line in lines if line["is_further"] == "false"]
    unproven = [line["fault"] for line in lines if line["is_proven"] == "false"]
    assert f"only {len(lines) - len(unproven)} of {len(lines)} faults are proven" in page
    assert f"Unproven: {unproven[0]}" in page


def test_trend_has_each_periods_median_and_heap(long_run):
    history = load_history(long_run)
    began_ns = history.manifest["began_ns"]
    leaking = [
        replace(event, kind="metrics", fields={"heap_free": 10**6 - (event.received_ns - began_ns) // 10**6})
        if (event.kind, event.board) == ("digest", "b1") and event.received_ns > began_ns
        else event
        for event in history.events
    ]
    figures = measure_run(replace(history, events=leaking))
    trend = measure_trend(figures)
    assert [row["from_s"] for row in trend][:13] == list(range(0, 130, 10))
    for row in trend:
        period_ns = range(began_ns + int(row["from_s"] * 1e9), began_ns + int(row["until_s"] * 1e9))
        spreads_ms = [spread.all.ms for spread in figures.spreads if spread.update.at_ns in period_ns]
        assert row["spread"]["ms"] == pytest.approx(median(spreads_ms), abs=0.001)
        first = next(event for event in leaking if event.kind == "metrics" and event.received_ns in period_ns)
        assert row["heap_free_bytes"] == {"b1": first.fields["heap_free"]}


def test_own_check_reads_only_what_it_asks_for(long_run, tmp_path):
    whole, folder = Run(load_history(long_run)), shutil.copytree(long_run, tmp_path / "run")
    on_demand = Run(open_history(folder, *read_manifest_and_plan(folder), [], list(whole.by_kind)))
    (folder / "history.jsonl").rename(folder / "aside")  # so that loading the whole run would fail
    assert list(on_demand.of("written", "absent")) == list(whole.of("written")) != []
    (folder / "aside").rename(folder / "history.jsonl")
    assert on_demand.acknowledged("put") == whole.acknowledged("put")
    assert on_demand.boots == whole.boots


@pytest.mark.long
def test_own_protocol_and_check_are_the_same_in_pieces(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    run_brownout("new", "protocol", "tally", code=0)
    campaign = with_duration(read_campaign(next(tmp_path.rglob("*.toml"))), 70)
    result = run(replace(campaign, workload=replace(campaign.workload, operations_per_s=3.0)), SIM_RIG, 1, tmp_path)
    pieced = judge_in_pieces(result.folder, should_cut=cut_at_random(3))
    assert pieced.pop("pieces") > 2 and pieced["metrics"]["gossip_items"]["written"] > 20
    assert list(iter_differences(result.document, pieced)) == []


def test_violation_reaches_watch_metrics_and_report(broken_firmware, tmp_path):
    folder = record_run(MANY_FAULTS.replace("130", "12"), 1, tmp_path, broken_firmware)
    news = [*look_out(folder), {"type": "judged", "at_s": 9.0}]
    (folder / "news.jsonl").write_text("".join(json.dumps(entry) + "\n" for entry in news))
    output = " ".join(run_brownout("watch", str(folder), "--once").stdout.split())
    assert "INVALID so far; judged until 9 s" in output and "which is no majority" in output
    follower = RunFollower(folder)
    while follower.poll():
        pass
    assert 'brownout_check_violated{campaign="many",check="voting"' in render_metrics([follower]).decode()
    assert "catch-up" in follower.state.faults["f01"]["figures"]
    follower.close()


def test_run_stops_at_violation(broken_firmware, tmp_path):
    arguments = ("run", "soak", "--rig", "sim", "--for", "2h", "--seeds", "1-2", "--stop-at-violation")
    process = run_with_firmware(broken_firmware, *arguments, folder=tmp_path)
    assert process.returncode == 1 and "INVALID voting: " in process.stderr
    (manifest_path,) = tmp_path.glob("runs/*/manifest.json")
    assert json.loads(manifest_path.read_text())["reason"].startswith("stopped at the first violation")


@pytest.mark.long
def test_notification_comes_while_the_run_goes_on(broken_firmware, tmp_path):
    command = 'echo "$BROWNOUT_RUNNING $BROWNOUT_FOUND" >> notified; kill -TERM $PPID'
    run_with_firmware(
        broken_firmware,
        "run",
        "soak",
        "--rig",
        "sim",
        "--for",
        "2h",
        "--seed",
        "1",
        "--notify",
        command,
        folder=tmp_path,
    )
    (line,) = (tmp_path / "notified").read_text().splitlines()
    assert line.startswith("1 voting: ")
    assert json.loads(next(tmp_path.glob("runs/*/verdict.json")).read_text())["verdict"] == "invalid"


def test_host_that_stalls_in_the_final_reads_gives_unknown(tmp_path):
    class StallingSession(RunSession):
        def run_final_reads(self, workload):
            raise queue.Empty

    run_plan = plan(parse_campaign_text('[campaign]\nname = "c"\nduration_s = 2\nvoters = 3\n'), SIM_RIG, 1)
    (folder := RunFolder.create(tmp_path, "c", 1)).write_plan(run_plan.to_document())
    StallingSession(run_plan, SIM_RIG, folder, SimTestbed(run_plan, SIM_RIG)).run()
    document = judge_folder(folder.path)
    assert document["verdict"] == "unknown" and "the host was too slow" in document["checks"][-1]["detail"]


def test_large_record_is_converted_without_repeats_or_torn_line(tmp_path):
    fields = {"text": "x" * 4000}
    events = [BoardEvent("b1", 1, n, n, n, "line", fields, n, "serial") for n in range(1, MAX_SORTED_BYTES // 4000)]
    (tmp_path / "events.jsonl").write_bytes(encode_event_lines(events[:5] + events) + b'{"board":"b1","bo')
    (damage,) = convert_events_to_parquet(tmp_path, began_ns=5)
    assert "is torn" in damage and not (tmp_path / "events.jsonl").exists()
    assert list(iter_table_events(tmp_path)) == events
