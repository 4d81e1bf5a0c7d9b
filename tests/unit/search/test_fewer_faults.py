"""A fault that only delays others can go once those come at other times."""

from dataclasses import replace

from brownout.config.campaign.file import Campaign, FaultSpec, load_campaign
from brownout.search.shrink.reductions import try_dropping_one_fault

TRY_COUNT = 5
WINDOW_S = 0.04  # within which power has to fail


def split_then_cut_campaign():
    """A split of 0.3 s, and a power cut that comes right after it."""
    split = FaultSpec("fault 1", "split", at_s=0.2, for_s=0.3, groups=(("b1",), ("b2", "b3")))
    cycle = FaultSpec("fault 2", "cycle", at_s=0.52, for_s=0.05, select=("b2",))
    return replace(load_campaign("demo"), faults=(split, cycle), duration_s=1.0)


def fake_violation_per_try(campaign: Campaign):
    """Power fails at the right moment: at 0.52 s behind the split, at 0.42 s without it."""
    cut_times_s = [fault.at_s for fault in campaign.faults if fault.kind == "cycle"]
    is_delayed = any(fault.kind == "split" for fault in campaign.faults)
    miss_s = min((abs(at_s - (0.52 if is_delayed else 0.42)) for at_s in cut_times_s), default=1.0)
    return [miss_s < WINDOW_S * (TRY_COUNT - number) / TRY_COUNT for number in range(TRY_COUNT)]


def test_fault_that_only_delays_is_removed():
    campaign = split_then_cut_campaign()
    assert all(fake_violation_per_try(campaign))
    # leaving it out alone is not enough
    assert not any(fake_violation_per_try(replace(campaign, faults=campaign.faults[1:])))
    reduced = try_dropping_one_fault(campaign, fake_violation_per_try, TRY_COUNT - 1)
    assert [fault.kind for fault in reduced.faults] == ["cycle"]
    assert sum(fake_violation_per_try(reduced)) >= TRY_COUNT - 1


def test_necessary_faults_are_not_removed():
    campaign = split_then_cut_campaign()
    assert (
        try_dropping_one_fault(campaign, lambda candidate: [len(candidate.faults) > 1] * TRY_COUNT, TRY_COUNT)
        == campaign
    )


def test_reduction_stops_at_time_limit():
    campaign = split_then_cut_campaign()
    assert try_dropping_one_fault(campaign, lambda _campaign: [], 1) == campaign


def test_result_does_not_depend_on_where_the_campaign_is():
    copies = [replace(split_then_cut_campaign(), source=f"/home/{name}/demo.toml") for name in "abc"]
    first, *others = (try_dropping_one_fault(copy, fake_violation_per_try, TRY_COUNT - 1).faults for copy in copies)
    assert others == [first, first]
