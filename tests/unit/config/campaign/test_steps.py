"""Whatever changes a campaign's times moves all sorts of step alike."""

from dataclasses import replace
from random import Random

import pytest
from brownout.config.campaign.fault_spec import FaultSpec
from brownout.config.campaign.fit import with_duration
from brownout.config.campaign.shared_state import BoardInput
from brownout.config.campaign.steps import list_step_times, move_steps, stretch_campaign
from brownout.config.campaign.under_test import UnderTest
from brownout.config.campaign.waits import Wait
from brownout.search.shrink.reductions import hurry_campaign, shift_events_earlier, truncate_campaign
from brownout.search.shrink.reproduce.on_rig import _iter_stretches
from brownout.search.shrink.windows import Window, cut_window
from brownout.subjects.own_firmware.lab.trials import split_into_trials
from sim_runner import parse_campaign_text

SCRIPT = parse_campaign_text("""
operation = [{ at_s = 1, operation = "put", key = "k0" }]
campaign = { name = "steps", duration_s = 200, voters = 3 }
""")
CHANGES = {
    "earlier": (lambda campaign: shift_events_earlier(campaign, 8), lambda at_s: at_s - 8),
    "later": (lambda campaign: move_steps(campaign, lambda at_s: at_s + 60), lambda at_s: at_s + 60),
    "hurried": (lambda campaign: hurry_campaign(campaign, 0.5), lambda at_s: at_s / 2),
    "stretched": (lambda campaign: stretch_campaign(campaign, 3), lambda at_s: at_s * 3),
    "truncated": (lambda campaign: truncate_campaign(campaign, 105), lambda at_s: at_s < 105 and at_s),
    "window": (lambda campaign: cut_window(campaign, Window(55, 155)), lambda at_s: 55 < at_s < 155 and at_s - 55),
}


def put_steps_at(times_s):
    """A campaign with one step of each sort at each of these times."""
    return replace(
        SCRIPT.doing(replace(SCRIPT.workload.operations[0], at_s=at_s) for at_s in times_s),
        faults=tuple(FaultSpec("fault", "cycle", at_s, 1.0, select="all") for at_s in times_s),
        waits=tuple(Wait(at_s, "up") for at_s in times_s),
        under_test=UnderTest(("line", "alive"), inputs=tuple(BoardInput(at_s, pin=0) for at_s in times_s)),
    )


def list_times(campaign):
    sorts = campaign.faults, campaign.workload.operations, campaign.waits, campaign.under_test.inputs
    return [[step.at_s for step in steps] for steps in sorts]


@pytest.mark.parametrize("name", CHANGES)
def test_all_sorts_of_step_move_alike(name):
    change, new_time = CHANGES[name]
    for seed in range(10):
        times_s = sorted(Random(seed).sample(range(10, 200, 10), 12))
        assert list_times(change(put_steps_at(times_s))) == [list(filter(None, map(new_time, times_s)))] * 4


def test_times_of_inputs_are_listed_and_cut():
    campaign = replace(put_steps_at([20]), under_test=put_steps_at([50]).under_test)
    assert list_step_times(campaign) == [0, 20, 21, 50, 200]
    assert with_duration(campaign, 30).under_test.inputs == ()


def test_window_keeps_the_inputs_that_still_act():
    level, rhythm = BoardInput(5, pin=1, for_s=0), BoardInput(5, every_s=3, pin=2)
    under_test = UnderTest(("line", "alive"), inputs=(BoardInput(5, pin=0), level, rhythm))
    window = cut_window(replace(put_steps_at([70]), under_test=under_test), Window(60, 100))
    assert window.under_test.inputs == (replace(level, at_s=0), replace(rhythm, at_s=0))


def test_each_stretch_for_a_rig_ends_with_the_last_fault_before_the_violation():
    faults = tuple(FaultSpec("fault", "cycle", 5.0 * number, number / 10, select="all") for number in range(1, 40))
    for violation_s in (150.0, 151.0, 154.0):
        stretches = list(_iter_stretches(replace(SCRIPT, faults=faults), violation_s))
        assert len(stretches) > 1
        assert {stretch.faults[-1].for_s for stretch in stretches} == {3.0}


def test_trial_has_each_input_in_its_place_among_its_faults():
    for seed in range(100):
        random = Random(seed)
        starts_s = sorted(random.sample(range(10, 200, 20), 4))
        kinds = random.choices(["cycle", "roaming", "broker_kill"], k=4)
        faults = [
            FaultSpec(f"{at_s}", kind, at_s, 10.0, select="all") for kind, at_s in zip(kinds, starts_s, strict=True)
        ]
        inputs = tuple(BoardInput(at_s, pin=0) for at_s in sorted(random.sample(range(0, 201, 5), 5)))
        under_test = UnderTest(("line", "alive"), inputs=inputs, by_kind=True, back_within_s=random.choice([2, 30]))
        for trial in split_into_trials(replace(SCRIPT.doing(()), faults=tuple(faults), under_test=under_test)):
            new_times_s = [entry.at_s for entry in trial.campaign.under_test.inputs]
            assert new_times_s == sorted(set(new_times_s))
            assert new_times_s[-1] <= trial.campaign.duration_s
            own_faults = [fault for fault in faults if fault.kind == trial.campaign.faults[0].kind]
            for old, new in zip(own_faults, trial.campaign.faults, strict=True):
                # Each input is before the fault, after it, or at the same moment of it.
                places = [min(max(entry.at_s - old.at_s, -1), 11) for entry in inputs]
                assert [min(max(at_s - new.at_s, -1), 11) for at_s in new_times_s] == pytest.approx(places), seed
