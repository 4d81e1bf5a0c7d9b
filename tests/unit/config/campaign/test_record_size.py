"""A campaign whose run could not be judged for want of memory is refused before it starts, with the figure."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest
from brownout.config.campaign.file import load_campaign
from brownout.config.campaign.planner import plan
from brownout.config.campaign.record_size import estimate_event_count, estimate_memory_bytes, require_checkable_size
from brownout.config.rig.file import load_rig
from brownout.errors import UsageError
from brownout.labs.simulated.runs import Simulated
from sim_runner import parse_campaign_text

DAY_LONG_CAMPAIGN = '[campaign]\nname = "day"\nduration_s = "24h"\nvoters = 5\n'


def plan_day(more_text):
    return plan(parse_campaign_text(DAY_LONG_CAMPAIGN + more_text), load_rig("sim"), 1)


def test_day_of_twenty_boards_needs_little_memory():
    day = plan_day('learners = 15\n[nemesis]\nkinds = ["cut"]\nevery_s = [80, 120]\nfor_s = [1, 3]\n')
    assert estimate_event_count(day) > 90_000_000
    assert estimate_memory_bytes(day) < 500 << 20 < 50 << 30 < estimate_memory_bytes(day, is_held_whole=True)


@pytest.mark.parametrize("text", ['protocols = ["byzantine"]\n', '[[fault]]\nkind = "cut"\nat_s = 1\nfor_s = 80000\n'])
def test_run_that_is_judged_at_once_needs_memory_for_all(text):
    assert estimate_memory_bytes(plan_day(text)) > 10 << 30


@pytest.mark.parametrize(("protocol", "lacking"), [("byzantine", "memory to be judged"), ("vote", "disk in")])
def test_run_too_large_for_any_machine_is_refused(tmp_path, protocol, lacking):
    ages = replace(plan_day(f'protocols = ["{protocol}"]\n'), duration_s=1e12)
    with pytest.raises(UsageError, match=rf"GiB of {lacking}.*Use at most \d+ s.*--force"):
        require_checkable_size(ages, tmp_path / "new" / "runs")


@pytest.mark.repeats(keep=1)
@pytest.mark.rest
@pytest.mark.parametrize("name", ["split-brain", "mirror"])
def test_event_estimate_is_close_to_actual(name: str, simulated_run: Callable[..., Simulated]) -> None:
    event_count = len(simulated_run(name).history.events)
    assert event_count / 3 < estimate_event_count(plan(load_campaign(name), load_rig("sim"), 1)) < 3 * event_count
