"""Figures count from when a board was last known to have power, and are marked if that date is too vague for them."""

from dataclasses import asdict, replace

import pytest
from brownout import load_campaign, load_rig, plan, simulate
from brownout.history.types import CHANGES, FaultStage, ObservedChange
from brownout.measuring.metrics.figures import measure_run


@pytest.fixture(scope="module")
def history():
    campaign, rig = load_campaign("fail-over"), load_rig("sim")
    campaign = replace(campaign, faults=(replace(campaign.faults[0], for_s=2.0),), duration_s=5.0)
    return simulate(plan(campaign, rig, 1), rig).history


def measure_with_slow_switch(history, width_ms, early_ms=0):
    """As if the switch had answered a second after the cut, which is known to within `width_ms`."""
    faults = []
    for record in history.faults:
        if record.stage is FaultStage.APPLIED:
            from_ns, until_ns = record.at_ns - early_ms * 10**6, record.at_ns + width_ms * 10**6
            change = ObservedChange("power", record.boards[0], True, from_ns, until_ns)
            evidence = {**record.evidence, CHANGES: [asdict(change)]}
            record = replace(record, at_ns=record.at_ns + 10**9, evidence=evidence)
        elif record.stage is FaultStage.PLANNED:
            record = replace(record, at_ns=record.at_ns - early_ms * 10**6)
        faults.append(record)
    return measure_run(replace(history, faults=faults))


@pytest.mark.rest
@pytest.mark.parametrize("width_ms", [0, 15, 600])
def test_late_switch_does_not_move_figures(history, width_ms):
    exact, figures = measure_run(history), measure_with_slow_switch(history, width_ms)
    (exact_suspicion,), (suspicion,) = exact.first_suspicions(), figures.first_suspicions()
    assert (suspicion.ms, suspicion.is_uncertain) == (exact_suspicion.ms, False)
    assert suspicion.error_ms == pytest.approx(width_ms + 1)  # a board counts whole milliseconds
    assert figures.overall["false_suspicions"]["count"] == exact.overall["false_suspicions"]["count"] == 0
    (exact_failover,), (failover,) = exact.failovers, figures.failovers
    assert (failover.takeover.ms, failover.takeover.is_uncertain) == (exact_failover.takeover.ms, False)
    assert failover.commit_ms == exact_failover.commit_ms
    assert failover.commit_error_ms >= failover.takeover_error_ms == width_ms + exact_failover.takeover_error_ms
    assert figures.fault_rows(())[0]["dated_within_ms"] == {"fault": width_ms, "heal": 1}


def test_events_that_arrive_after_a_cut_was_dated_do_not_hide_the_cut(history):
    exact, figures = measure_run(history), measure_with_slow_switch(history, 10, early_ms=300)
    (exact_suspicion,), (suspicion,) = exact.first_suspicions(), figures.first_suspicions()
    assert 0 <= suspicion.ms - exact_suspicion.ms <= 300
    assert figures.overall["false_suspicions"]["count"] == 0
    assert not figures.run.timeline.unsure_periods_ns
