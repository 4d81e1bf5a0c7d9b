"""Downtime lasts until service returns, for each subject that has clients. Those of servers are in tests/system."""

from __future__ import annotations

from random import Random
from statistics import median
from types import SimpleNamespace

import pytest
from brownout import load_campaign
from brownout.checkers.analysis.service.downtime import ServiceReach
from brownout.checkers.analysis.service.waiting import Request, Waits
from brownout.checkers.analysis.timeline.timeline import Period
from brownout.config.campaign.fit import with_duration
from brownout.history.fault_dates import Dated
from brownout.measuring.metrics.figures import measure_run
from counted_downtime import assert_downtimes_are_counted
from register_nodes import write_node_campaign
from sim_runner import parse_campaign_text, run_on_sim, without_further_round
from thoroughness import quick_or_long

CAMPAIGN = """
fault = [{{ {fault}, at_s = 1, for_s = 1 }}]
[campaign]
name = "downtime"
duration_s = 3
voters = 4
protocols = ["vote"]
[workload]
operations_per_s = 30
"""
REPEATED_FAULT = """
fault = [{faults}]
[campaign]
name = "repeated"
duration_s = {duration_s}
voters = 3
learners = 1
[workload]
operations_per_s = {rate}
rumours_per_s = {rate}
"""
OPERATIONS = ("put", "get", "cas")


@pytest.mark.rest
@pytest.mark.parametrize("fault", ['kind = "blackout"', 'kind = "split", groups = [["b1", "b2"], ["b3", "b4"]]'])
def test_downtime_of_a_protocol_outlasts_its_fault(fault):
    history = run_on_sim(parse_campaign_text(CAMPAIGN.format(fault=fault))).history
    ((figure, at_least_ms, at_most_ms),) = assert_downtimes_are_counted(history, OPERATIONS)
    assert figure["ms"] > 1000 and at_most_ms - at_least_ms < 200 and not figure["more_than"]


def test_downtime_of_a_program_outlasts_its_fault(tmp_path):
    history = run_on_sim(write_node_campaign(tmp_path, "registers.py")).history
    (figure, at_least_ms, at_most_ms), _split = assert_downtimes_are_counted(history)
    assert figure["ms"] > 1000 and at_most_ms - at_least_ms < 500 and not figure["more_than"]


@pytest.mark.parametrize(("fault_end_s", "is_marked"), [(8, True), (10, False)])
def test_downtime_is_marked_if_service_does_not_return_after_a_longer_one(fault_end_s, is_marked):
    """Only the request at 6 s is served. The last one comes at 9 s, and shows nothing about a fault that ends later."""
    requests = [Request(at_s * 10**9, (at_s + 1) * 10**9, at_s == 6, False, "put") for at_s in range(10)]
    downtime = Waits(requests).measure_downtime(0, fault_end_s * 10**9)
    assert (downtime.ms, downtime.is_unfinished) == (7000, is_marked)


@pytest.mark.parametrize(("asked_s", "downtime_ms"), [(3, 5000), (9, None)])
def test_request_long_after_a_fault_is_not_its_downtime(asked_s, downtime_ms):
    request = Request(asked_s * 10**9, (asked_s + 5) * 10**9, True, False, "put")
    downtime = Waits([request]).measure_downtime(10**9, 2 * 10**9)
    assert (downtime and downtime.ms) == downtime_ms


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.parametrize("has_leader_failed", [False, True])
def test_service_that_has_returned_is_not_lost_again_by_asking_only_followers(has_leader_failed, seed):
    """Only b1 ever serves. After the fault it does so for a while, and the load ends with refusals."""
    random = Random(seed)
    last_boards = ["b2", "b3", *random.choices(["b2", "b3"], k=random.randint(4, 12))]
    if has_leader_failed:
        last_boards.insert(random.randrange(len(last_boards)), "b1")
    served_count = random.randint(15, 30)
    requests = []
    for index, board in enumerate(["b1"] * served_count + last_boards):
        sent_ns, is_served = index * 10**8, index < served_count
        answered_ns = sent_ns + 10**7
        request = Request(sent_ns, answered_ns, is_served, not is_served, "put", tries=((sent_ns, board),))
        requests.append(request._replace(served_try_ns=sent_ns if is_served else None))
    end_ns = requests[-1].until_ns
    all_running = Period(0, end_ns, frozenset(("b1", "b2", "b3")), ())
    timeline = SimpleNamespace(periods_between=lambda *_span: [all_running])
    waits = Waits(requests, reach=ServiceReach(timeline, end_ns))

    downtime = waits.measure_fault_downtime(Dated.exactly(5 * 10**8), Dated.exactly(10**9), end_ns)
    assert downtime.is_unfinished == has_leader_failed
    assert has_leader_failed or downtime.ms - downtime.error_ms <= 0, "there may have been no downtime at all"


def repeat_fault(fault, rate, seed):
    """Returns the rows of the faults. A sparse load gets more of them, and longer pauses."""
    count, period_s = {0.5: (10, 12), 5: (6, 5), 50: (2, 3)}[rate]
    faults = ", ".join(f"{{ {fault}, at_s = {1 + index * period_s}, for_s = 1.5 }}" for index in range(count))
    text = REPEATED_FAULT.format(faults=faults, duration_s=count * period_s + 1, rate=rate)
    history = run_on_sim(parse_campaign_text(text), seed).history
    return measure_run(history).fault_rows(["during"])


def assert_mostly_within_error(cases):
    """cases: (the stated figure, the true time)."""
    misses = [(stated, true_ms) for stated, true_ms in cases if abs(stated["ms"] - true_ms) > stated["error_ms"]]
    misses = [(stated, true_ms) for stated, true_ms in misses if not (stated["more_than"] and stated["ms"] < true_ms)]
    assert cases and len(misses) <= 0.05 * len(cases), misses


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(quick_or_long(1, 10)))
@pytest.mark.parametrize("rate", [0.5, 5, 50])
def test_lost_quorum_has_its_downtime_at_any_load(rate, seed):
    """The quorum is away until its boards have joined. A round that lost its votes may then need two resends."""
    rows = repeat_fault('kind = "cut", select = ["b1", "b2"]', rate, seed)
    cases = []
    for row in rows:
        away_ms, stated = row["lasted_ms"] + row["join"]["ms"], row["during"]["outage"]["log"]
        least_ms = away_ms - (50 if stated["more_than"] else 25)  # a lower bound has only the sure part
        assert least_ms <= stated["ms"] <= away_ms + 1000, "the figure itself does not depend on the load"
        cases.append((stated, min(max(away_ms, stated["ms"]), away_ms + 300)))
    assert_mostly_within_error(cases)


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(quick_or_long(1, 10)))
@pytest.mark.parametrize("rate", [0.5, 5, 50])
def test_lost_learner_causes_no_downtime_at_any_load(rate, seed):
    rows = repeat_fault('kind = "cut", select = ["b4"]', rate, seed)
    downtimes = [downtime for row in rows for downtime in row["during"]["outage"].values() if downtime]
    assert median(downtime["ms"] for downtime in downtimes) < 50
    assert_mostly_within_error([(downtime, 0) for downtime in downtimes])


@pytest.mark.rest
def test_soak_asks_often_enough_within_the_budget_of_wear():
    """A decision costs a voter's journal at most 0.06 erases. The budget is a year's share of its 32 blocks."""
    duration_s = 150
    history = run_on_sim(with_duration(without_further_round(load_campaign("soak")), duration_s)).history
    rows = measure_run(history).fault_rows(["during"])
    for name in ("log", "gossip"):
        assert median(row["during"]["outage"][name]["error_ms"] for row in rows) <= 400
    assert median(row["onset_downtime"]["error_ms"] for row in rows) <= 25

    # Requests that wait together are decided together. A gossip update is one write, and a decision three.
    decision_count = max(event.fields["height"] for event in history.events if event.kind == "decided")
    update_count = sum(event.kind == "written" for event in history.events)
    erases_per_s = 0.06 * (decision_count + update_count / 3) / duration_s
    assert erases_per_s * 8 * 3600 < 32 * 100_000 / 365
