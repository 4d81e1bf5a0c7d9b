"""A fault that begins right after another keeps its suspicions to itself."""

from random import Random

import pytest
from brownout.checkers.analysis.run.run import Run
from sim_runner import parse_campaign_text, run_on_sim

SPLIT = '[[fault]]\nkind = "split"\ngroups = [["b1", "b2"], ["b3"]]\nat_s = {}\nfor_s = {}\n'


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(3))
def test_next_fault_adds_no_departures(seed):
    gap_s = Random(seed).uniform(0.015, 0.04)
    text = '[campaign]\nname = "c"\nduration_s = 3\nvoters = 3\n[workload]\nquiet_heals = 0\n'
    campaign = parse_campaign_text(text + SPLIT.format(0.5, 0.1) + SPLIT.format(0.6 + gap_s, 2))
    run = Run(run_on_sim(campaign).history)
    first, second = (run.views.measure_fault(outage)[0] for outage in run.outages)
    assert [change.until_right.is_unfinished for change in first] == [True] * 4  # too short for a suspicion
    assert [change.until_right.is_unfinished for change in second] == [False] * 4
