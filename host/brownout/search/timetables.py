"""Turns an application's campaign into the form in which searches record it and shrink it."""

from __future__ import annotations

from dataclasses import replace

from ..config.campaign.file import Campaign
from ..config.campaign.workload import WorkloadPlan


def make_timetable(campaign: Campaign) -> Campaign:
    """The same as a record: nothing is drawn or waits for the boards, and its requests are to be listed."""
    assert campaign.under_test is not None
    under_test = replace(campaign.under_test, on_time=True, by_kind=False, only="", labs=0, search_s=0.0)
    load = campaign.workload
    if under_test.requests:
        load = WorkloadPlan(
            keys=load.keys,
            mix=load.mix,
            rumours_per_s=0.0,
            operation_timeout_s=load.operation_timeout_s,
            model=load.model,
            consistency=load.consistency,
            is_brief=True,
            until_served=True,
        )
    # Faults that are made blindly may meet nothing.
    checks = replace(campaign.checks, operations_at_least=0, allow_idle_faults=True)
    campaign = replace(campaign, waits=(), nemesis=None, churn=None, as_written=None, repeat=1)
    return replace(campaign, under_test=under_test, workload=load, checks=checks)
