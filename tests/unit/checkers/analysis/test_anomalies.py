"""Histories in which the analysis must find each kind of anomaly, and ones in which it must find none."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from brownout.checkers.analysis.run.anomalies import (
    CONTRADICTING_VOTES,
    DIVERGENT_DIGEST,
    OUT_OF_RANGE,
    RUNAWAY_CLOCK,
    Anomaly,
    find_anomalies,
)
from brownout.cli import main
from brownout.cli.closing import print_verdict
from brownout.config.campaign.toml_format import format_campaign
from brownout.errors import UsageError
from brownout.history.types import BoardEvent
from brownout.labs.simulated.runs import Simulated
from brownout.verdicts import check_history
from eventful_runs import write_run_folder
from history_builder import MILLISECOND_NS, HistoryBuilder, booted_builder, build_healthy_run
from sim_runner import parse_campaign_text

pytestmark = pytest.mark.rest


def anomalies_of_kind(builder: HistoryBuilder, kind: str, **manifest: object) -> list[Anomaly]:
    """The anomalies of a world, which must all be of that kind."""
    detected = find_anomalies(builder.history(**manifest))
    assert {anomaly.kind for anomaly in detected} <= {kind}
    return detected


def checks_with_ranges(**ranges: tuple[int, int]) -> dict[str, object]:
    return {"progress_within_s": 5.0, "converge_within_s": 5.0, "ranges": ranges}


def test_healthy_run_has_no_anomalies() -> None:
    assert find_anomalies(build_healthy_run().history()) == []


# Digests.


def test_digest_mismatch_at_same_height_is_anomaly() -> None:
    builder = build_healthy_run()
    builder.emit("b1", "digest", protocol="vote", height=8, digest="a" * 16, count=2)
    builder.emit("b2", "digest", protocol="vote", height=8, digest="a" * 16, count=2)
    assert anomalies_of_kind(builder, DIVERGENT_DIGEST) == []
    mismatch = builder.emit("b3", "digest", protocol="vote", height=8, digest="b" * 16, count=2)
    (anomaly,) = anomalies_of_kind(builder, DIVERGENT_DIGEST)
    assert (anomaly.board, anomaly.at_ns) == ("b3", mismatch.received_ns)
    assert anomaly.evidence[-1] == mismatch and anomaly.evidence[0].board == "b1"


def test_gossip_digest_mismatch_is_not_anomaly() -> None:
    builder = build_healthy_run()
    builder.emit("b1", "digest", protocol="gossip", height=0, digest="a" * 16, count=2)
    builder.emit("b2", "digest", protocol="gossip", height=0, digest="b" * 16, count=2)
    assert anomalies_of_kind(builder, DIVERGENT_DIGEST) == []


def test_breaker_is_anomaly_only_for_divergence() -> None:
    builder = build_healthy_run()
    builder.emit("b2", "breaker", state=1, cause=1, height=12)
    builder.emit("b2", "breaker", state=0, cause=0, height=12)
    assert anomalies_of_kind(builder, DIVERGENT_DIGEST) == []
    builder.emit("b1", "breaker", state=1, cause=2, height=16)
    assert [anomaly.board for anomaly in anomalies_of_kind(builder, DIVERGENT_DIGEST)] == ["b1"]


def test_range_breaker_on_board_is_anomaly() -> None:
    builder = build_healthy_run()
    builder.emit("b1", "breaker", state=1, cause=5, height=16)
    assert [anomaly.board for anomaly in anomalies_of_kind(builder, OUT_OF_RANGE)] == ["b1"]


# Ranges.


@pytest.mark.parametrize(
    ("value", "is_out_of_range"), [("0", False), ("100", False), ("-1", True), ("101", True), ("²", True)]
)
def test_out_of_range_register_is_reported_once(value: str, is_out_of_range: bool) -> None:
    builder = build_healthy_run()
    builder.run_operation("put", "level", value)
    builder.run_operation("put", "other", "anything")
    detected = anomalies_of_kind(builder, OUT_OF_RANGE, checks=checks_with_ranges(level=(0, 100)))
    assert len(detected) == is_out_of_range


def test_failed_cas_and_reads_never_violate_range() -> None:
    builder = build_healthy_run()
    builder.run_operation("put", "level", "50")
    builder.run_operation("cas", "level", "500", "nonsense")
    builder.run_operation("get", "level")
    assert anomalies_of_kind(builder, OUT_OF_RANGE, checks=checks_with_ranges(level=(0, 100))) == []


def test_ranges_round_trip_through_campaign_text() -> None:
    header = "[campaign]\nname = 'c'\nduration_s = 5\n"
    text = header + '[checks.ranges]\nlevel = [0, 100]\n"a key; of its own" = [-5, 5]\n'
    campaign = parse_campaign_text(text, "c.toml")
    reparsed = parse_campaign_text(format_campaign(campaign), "c.toml")
    assert reparsed.checks == campaign.checks
    assert campaign.checks.ranges == {"level": (0, 100), "a key; of its own": (-5, 5)}


@pytest.mark.parametrize("limits", ["[5, 1]", "[1]", "[0.5, 2]", "[true, 2]", "7"])
def test_invalid_range_error_names_key(limits: str) -> None:
    text = f"[campaign]\nname = 'c'\nduration_s = 5\n[checks.ranges]\nlevel = {limits}\n"
    with pytest.raises(UsageError, match=r"checks\.ranges\.level.*whole numbers"):
        parse_campaign_text(text, "c.toml")


# Votes.


def test_double_vote_across_reboot_is_anomaly() -> None:
    builder = build_healthy_run()
    builder.prevote("b1", "a" * 16)
    builder.cut_power("f02", "b1")
    builder.prevote("b1", "a" * 16)
    assert anomalies_of_kind(builder, CONTRADICTING_VOTES) == []
    builder.prevote("b1", "b" * 16)
    builder.prevote("b1", "c" * 16)
    (anomaly,) = anomalies_of_kind(builder, CONTRADICTING_VOTES)  # one place, told once
    assert anomaly.board == "b1" and "a" * 16 in anomaly.detail and "b" * 16 in anomaly.detail


def test_different_round_or_phase_is_not_anomaly() -> None:
    builder = build_healthy_run()
    builder.prevote("b1", "a" * 16)
    builder.precommit("b1", None)
    builder.prevote("b1", "b" * 16, round=1)
    assert anomalies_of_kind(builder, CONTRADICTING_VOTES) == []


def test_observed_equivocation_is_attributed_to_sender() -> None:
    builder = build_healthy_run()
    builder.emit("b1", "byzantine_heard", board=2, height=3, view=0, phase=1, value_id="a" * 16)
    builder.emit("b3", "byzantine_heard", board=2, height=3, view=1, phase=1, value_id="b" * 16)
    assert anomalies_of_kind(builder, CONTRADICTING_VOTES) == []
    builder.emit("b2", "byzantine_voted", height=3, view=0, phase=1, value_id="b" * 16)
    builder.emit("b3", "contradiction", board=1, height=4, view=0, phase=0, first="a" * 16, second="b" * 16)
    assert [anomaly.board for anomaly in anomalies_of_kind(builder, CONTRADICTING_VOTES)] == ["b2", "b1"]


# Clocks.


def with_skewed_clock(builder: HistoryBuilder, board: str, rate: float, jump_ms: int = 0) -> HistoryBuilder:
    """The same run, but that board's count runs at another rate, and jumps in the middle."""
    board_events = [event for event in builder.events if event.board == board]
    middle_ns = board_events[len(board_events) // 2].received_ns

    def skew_event(event: BoardEvent) -> BoardEvent:
        if event.board != board:
            return event
        return replace(event, now_ms=int(event.now_ms * rate) + (jump_ms if event.received_ns >= middle_ns else 0))

    builder.events = [skew_event(event) for event in builder.events]
    return builder


def build_busy_run() -> HistoryBuilder:
    """Twenty seconds in which every board is asked something again and again, and answers at once."""
    builder = booted_builder()
    for number in range(40):
        builder.advance_time(0.45)
        builder.run_operation("put", "k", f"v{number}")
    return builder


@pytest.mark.parametrize(
    ("rate", "jump_ms", "direction"), [(1.2, 0, "ahead"), (0.8, 0, "behind"), (1.0, 5000, "ahead")]
)
def test_drifting_or_jumping_clock_is_anomaly(rate: float, jump_ms: int, direction: str) -> None:
    (anomaly,) = anomalies_of_kind(with_skewed_clock(build_busy_run(), "b2", rate, jump_ms), RUNAWAY_CLOCK)
    assert anomaly.board == "b2" and direction in anomaly.detail and len(anomaly.evidence) == 2


@pytest.mark.parametrize("rate", [1 + 50e-6, 1 - 50e-6])
def test_normal_crystal_drift_is_not_anomaly(rate: float) -> None:
    assert anomalies_of_kind(with_skewed_clock(build_busy_run(), "b2", rate), RUNAWAY_CLOCK) == []


def test_late_telemetry_is_not_anomaly() -> None:
    builder = build_busy_run()
    builder.events = [
        replace(event, received_ns=event.received_ns + 3000 * MILLISECOND_NS)
        if event.board == "b2" and 5 < event.received_ns / 1e9 < 9
        else event
        for event in builder.events
    ]
    assert anomalies_of_kind(builder, RUNAWAY_CLOCK) == []


# Whole runs.


@pytest.mark.long
def test_clock_faults_cause_anomalies_unlike_power_cuts(
    simulated_run: Callable[..., Simulated],
) -> None:
    by_campaign = {}
    for name in ("clocks", "demo"):
        history = simulated_run(name).history
        by_campaign[name] = find_anomalies(history)
    assert by_campaign["demo"] == []
    assert {anomaly.kind for anomaly in by_campaign["clocks"]} == {RUNAWAY_CLOCK}
    assert {anomaly.board for anomaly in by_campaign["clocks"]} >= {"b1", "b2", "b3"}


def test_anomalies_are_reported_without_changing_verdict(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    baseline = build_healthy_run()
    builder = build_healthy_run()
    builder.run_operation("put", "level", "101")
    builder.manifest["checks"] = checks_with_ranges(level=(0, 100))
    verdict = check_history(builder.history())
    assert verdict["verdict"] == check_history(baseline.history())["verdict"]
    assert verdict["metrics"]["anomalies"]["kinds"] == {OUT_OF_RANGE: 1}
    run = write_run_folder(builder.history(), tmp_path)
    assert main(["report", str(run), "--format", "json"]) == 0
    report = json.loads(capsys.readouterr().out)
    (anomaly,) = report["metrics"]["anomalies"]["found"]
    assert anomaly["kind"] == OUT_OF_RANGE and anomaly["evidence"][0]["step"] == "applied"
    print_verdict(verdict)
    assert f"anomaly    {anomaly['board']:16} {OUT_OF_RANGE}: level = 101" in capsys.readouterr().out
    assert main(["report", str(run)]) == 0
    page = Path(capsys.readouterr().out.strip()).read_text(encoding="utf-8")
    assert '<h2 id="anomalies">' in page and "level = 101" in page
    assert main(["report", str(run), "--format", "md"]) == 0
    assert f"| {OUT_OF_RANGE} | {anomaly['board']} |" in capsys.readouterr().out
