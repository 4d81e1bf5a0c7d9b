"""The benchmark of a sudden absence reaches its targets, and misses them on boards that wait for their timeouts."""

from __future__ import annotations

from dataclasses import replace

import pytest
from brownout.cli.benchmarks import absence


@pytest.mark.long
@pytest.mark.parametrize("case", absence.ABSENCES, ids=lambda case: case.name)
def test_clients_hardly_notice_fifty_absences(case):
    measurements = absence.measure_absence(case, range(1, 11))
    assert [measurement.samples for measurement in measurements] == [50, 50, 50]
    assert all(measurement.meets_target for measurement in measurements), measurements


@pytest.mark.rest
def test_full_timeouts_show_in_the_figures(monkeypatch):
    campaign = absence._make_campaign(absence.ABSENCES[0])
    slow = replace(campaign, timing={"notice_absence": 0}, faults=campaign.faults[:1], duration_s=7.0)
    monkeypatch.setattr(absence, "_make_campaign", lambda _absence: slow)
    downtime, _p90, write = absence.measure_absence(absence.ABSENCES[0], [1])
    assert 400 <= downtime.value <= 400 + 50 + 20  # the timeout, a tick, and two rounds
    assert not downtime.meets_target and not write.meets_target
