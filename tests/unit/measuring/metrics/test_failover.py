"""Fail-over figures from histories whose answer is known by hand, and from a simulated campaign."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from brownout.history.folder import VERDICT
from brownout.history.types import History
from brownout.measuring.metrics.failover import failover_metrics, longest_gap_ms, measure_failovers, propose_timeout_ms
from brownout.measuring.verdict_metrics import compute_metrics
from brownout.output.report import write_report
from brownout.verdicts import check_history
from eventful_runs import write_run_folder
from history_builder import MILLISECOND_NS, HistoryBuilder, booted_builder
from observed_runs import observe_run
from sim_runner import parse_campaign_text

pytestmark = pytest.mark.rest

PUT = (1000, 1, "put", "k", "v", None)


def history_with_fault_selector(builder: HistoryBuilder, select: str | None = "proposer", **manifest: Any) -> History:
    """The history of this world, with a plan that aims its faults."""
    history = builder.history(**manifest)
    history.plan = {"faults": [{"id": record["id"], "kind": "cut", "select": select} for record in builder.plan]}
    return history


def build_run_with_proposer_outage(
    rounds: tuple[int, ...] = (1,), waits_s: tuple[float, ...] = (0.6,), in_flight: bool = False
) -> HistoryBuilder:
    """b1 proposes and is cut; b2 and b3 decide heights in these rounds after these waits; then b1 is back."""
    builder = booted_builder()
    builder.run_operation("put", "k", "before")
    builder.record_fault("f01", "cut", "planned", "b1")
    if in_flight:
        builder.emit("b1", "proposed", height=builder.height, round=0, value_id="00" * 8, valid_round=-1)
    builder.record_fault("f01", "cut", "applied", "b1", last_boots={"b1": 1})
    for round, wait_s in zip(rounds, waits_s, strict=True):
        builder.advance_time(wait_s)
        builder.run_operation(
            "put", "k", f"v{round}", board="b2", boards=["b2", "b3"], voting=["b2", "b3"], round=round
        )
    builder.boot("b1")
    builder.record_fault("f01", "cut", "healed", "b1")
    return builder


def decision_time_after(builder: HistoryBuilder, at_ns: int, ordinal: int = 1) -> int:
    decided_ns_by_height: dict[int, int] = {}
    for event in builder.events:
        if event.kind == "decided" and event.received_ns >= at_ns:
            decided_ns_by_height.setdefault(event.fields["height"], event.received_ns)
    return sorted(decided_ns_by_height.values())[ordinal - 1]


def test_commit_and_takeover_are_timed_from_cut() -> None:
    builder = build_run_with_proposer_outage()
    (failover,) = measure_failovers(history_with_fault_selector(builder))
    # 600 ms of wait, the command, a proposal, two prevotes, two precommits, the decision: a millisecond each.
    assert failover.commit_ms == failover.takeover_ms == pytest.approx(607, abs=1)
    assert failover.commit_ms == (decision_time_after(builder, failover.cut_ns) - failover.cut_ns) / MILLISECOND_NS
    assert (failover.board, failover.in_flight, failover.takeover_round) == ("b1", False, 1)


def test_round_zero_decision_is_not_takeover() -> None:
    builder = build_run_with_proposer_outage(rounds=(0, 2), waits_s=(0.005, 0.9))
    (failover,) = measure_failovers(history_with_fault_selector(builder))
    first_ns, second_ns = (decision_time_after(builder, failover.cut_ns, count) for count in (1, 2))
    assert failover.commit_ms == (first_ns - failover.cut_ns) / MILLISECOND_NS < 20
    assert failover.takeover_ms == (second_ns - first_ns) / MILLISECOND_NS > 900
    assert failover.takeover_round == 2


def test_later_round_after_heal_is_not_takeover() -> None:
    builder = build_run_with_proposer_outage(rounds=(0,), waits_s=(0.1,))
    builder.run_operation("put", "k", "w")
    builder.advance_time(0.5)
    builder.run_operation("put", "k", "x", round=1)
    (failover,) = measure_failovers(history_with_fault_selector(builder))
    assert failover.takeover_ms is None and failover.commit_ms is not None


def test_in_flight_proposal_is_flagged() -> None:
    (failover,) = measure_failovers(history_with_fault_selector(build_run_with_proposer_outage(in_flight=True)))
    assert failover.in_flight


def test_only_proposer_cuts_count_as_failovers() -> None:
    assert measure_failovers(history_with_fault_selector(build_run_with_proposer_outage(), select="one")) == []
    assert failover_metrics(build_run_with_proposer_outage().history())["cuts"] == 0
    assert compute_metrics(build_run_with_proposer_outage().history())["failover"]["commit_ms"] == {"count": 0}


def test_cut_without_commit_gives_a_lower_bound() -> None:
    metrics = failover_metrics(history_with_fault_selector(build_run_with_proposer_outage(rounds=(), waits_s=())))
    assert (metrics["cuts"], metrics["without_commit"], metrics["commit_ms"]["unfinished"]) == (1, 1, 1)


def test_takeover_is_expressed_in_proposal_timeouts() -> None:
    builder = build_run_with_proposer_outage()
    metrics = failover_metrics(history_with_fault_selector(builder, timing={"propose_timeout_ms": 200}))
    assert metrics["propose_timeout_ms"] == 200
    assert metrics["takeover_in_timeouts"]["p50"] == pytest.approx(metrics["takeover_ms"]["p50"] / 200, abs=0.001)
    assert propose_timeout_ms({"timing": {}}) == 400


def test_client_gap_is_longest_overlapping_outage() -> None:
    answer_times_ns = [0, 50 * MILLISECOND_NS, 350 * MILLISECOND_NS, 360 * MILLISECOND_NS, 960 * MILLISECOND_NS]
    assert longest_gap_ms(answer_times_ns, 100 * MILLISECOND_NS, 355 * MILLISECOND_NS) == 300
    assert longest_gap_ms(answer_times_ns, 100 * MILLISECOND_NS, None) == 600
    assert longest_gap_ms(answer_times_ns, 960 * MILLISECOND_NS, None) is None
    assert longest_gap_ms([], 0, None) is None


def test_client_gap_spans_consecutive_answers() -> None:
    builder = build_run_with_proposer_outage()
    (failover,) = measure_failovers(history_with_fault_selector(builder))
    first_ns, second_ns = [operation.finished_ns for operation in builder.operations]
    assert failover.client_gap_ms == (second_ns - first_ns) / MILLISECOND_NS


def test_requests_to_dead_board_leave_log_idle() -> None:
    builder = booted_builder()
    builder.run_operation("put", "k", "before")
    builder.record_fault("f01", "cut", "planned", "b1")
    builder.record_fault("f01", "cut", "applied", "b1", last_boots={"b1": 1})
    cut_ns = builder.now_ns
    operation = builder.invoke_operation("put", "k", "v", board="b1")
    builder.advance_time(1.2)
    builder.boot("b1")
    builder.record_fault("f01", "cut", "healed", "b1")
    builder.advance_time(0.3)
    submitted = builder.emit("b2", "submitted", client=1000, request=operation.request, operation=1)
    builder.decide([(1000, operation.request, "put", "k", "v", None)], boards=["b2", "b3"], voting=["b2", "b3"])
    builder.complete_operation(operation, "ok", None, builder.height - 1)
    (failover,) = measure_failovers(history_with_fault_selector(builder))
    assert failover.takeover_ms is None
    assert failover.asking_ms == (submitted.received_ns - operation.invoked_ns) / MILLISECOND_NS > 1500
    assert failover.log_wait_ms is None, "the log was asked nothing while the board was off"
    assert failover.client_gap_ms is not None and failover.client_gap_ms > failover.asking_ms
    assert failover.cut_ns == cut_ns
    metrics = failover_metrics(history_with_fault_selector(builder))
    assert (metrics["without_takeover"], metrics["asking_ms"]["max"]) == (
        1,
        pytest.approx(failover.asking_ms, abs=0.001),
    )


def test_submitted_command_counts_as_log_wait() -> None:
    builder = build_run_with_proposer_outage(rounds=(), waits_s=())
    builder.faults.pop()
    operation = builder.invoke_operation("put", "k", "v", board="b2")
    builder.emit("b2", "submitted", client=1000, request=operation.request, operation=1)
    builder.advance_time(0.6)
    builder.decide([(1000, operation.request, "put", "k", "v", None)], ["b2", "b3"], ["b2", "b3"], round=1)
    builder.complete_operation(operation, "ok", None, builder.height - 1)
    (failover,) = measure_failovers(history_with_fault_selector(builder))
    assert failover.asking_ms == 1 and failover.log_wait_ms is not None and failover.log_wait_ms > 600


def test_report_has_failover_section_only_after_failover(tmp_path: Path) -> None:
    html = write_report(
        write_run_folder(history_with_fault_selector(build_run_with_proposer_outage()), tmp_path)
    ).read_text(encoding="utf-8")
    assert 'id="failover"' in html and "in proposal timeouts" in html
    html = write_report(
        write_run_folder(history_with_fault_selector(build_run_with_proposer_outage(), select="one"), tmp_path)
    ).read_text(encoding="utf-8")
    assert 'id="failover"' not in html


def test_report_measures_what_an_old_verdict_lacks(tmp_path: Path) -> None:
    history = history_with_fault_selector(build_run_with_proposer_outage())
    folder = write_run_folder(history, tmp_path)
    verdict = check_history(history)
    del verdict["metrics"]["failover"]
    (folder / VERDICT).write_text(json.dumps(verdict), encoding="utf-8")
    assert 'id="failover"' in write_report(folder).read_text(encoding="utf-8")


@pytest.mark.repeats(keep=2)
@pytest.mark.parametrize(("protocol", "cut_count"), [("vote", 1), ("stake", 1), ("byzantine", 0)])
def test_decisions_of_another_protocol_are_not_taken_for_a_stall(protocol, cut_count):
    text = f'[campaign]\nname = "c"\nduration_s = 3\nprotocols = ["{protocol}"]\n'
    text += '[[fault]]\nkind = "cut"\nselect = "proposer"\nat_s = 1\nfor_s = 1\n'
    metrics = failover_metrics(observe_run(parse_campaign_text(text), 1).history)
    assert (metrics["cuts"], metrics["without_commit"]) == (cut_count, 0)
