"""Once the trials are used up, shrinking ends: it does no more than go through the steps a few times."""

from dataclasses import replace
from random import Random

import pytest
from brownout.config.campaign.led_steps import Step
from brownout.shrinking.endings import Draft
from brownout.shrinking.shrinker import StepShrinker
from brownout.shrinking.trials import BrokenRule, StepTrials
from sim_runner import SIM_RIG, parse_campaign_text

RULE = BrokenRule(check="agreement", kind="", rule="", board="")
PAIR_COUNT = 40
MAX_READS_PER_STEP = 8


class FruitlessTrials(StepTrials):
    """No shorter list breaks the rule, and each trial costs one call."""

    def run(self, *_arguments, **_options):
        self.call_count += 1


def shrink_and_count_late_reads(max_calls, seed):
    """Returns the number of trials, and how often a step was read after the last of them."""
    trials = FruitlessTrials(SIM_RIG, RULE, max_calls)
    late_reads = []

    class CountedStep(Step):
        def __getattribute__(self, name):
            if name == "wait_ms" and trials.is_exhausted:
                late_reads.append(name)
            return super().__getattribute__(name)

    random, steps = Random(seed), []
    for pair in range(PAIR_COUNT):
        sender, receiver = random.sample(["b1", "b2", "b3"], 2)
        steps.append(CountedStep(wait_ms=random.uniform(10, 40), label=2 * pair))
        steps.append(CountedStep(board=receiver, gets=f"kind{pair % 20}", sender=sender, label=2 * pair + 1))
    campaign = replace(parse_campaign_text('[campaign]\nname = "c"\nboards = 3\nduration_s = 1'), steps=tuple(steps))
    StepShrinker(Draft(campaign, needs_ending=False), trials, lambda _smaller: None).run()
    return trials.call_count, len(late_reads)


@pytest.mark.parametrize("seed", range(8))
def test_steps_are_hardly_read_after_the_last_trial(seed):
    max_calls = Random(seed).randrange(2, 300)
    trial_count, read_count = shrink_and_count_late_reads(max_calls, seed)
    assert trial_count >= max_calls
    assert read_count <= MAX_READS_PER_STEP * 2 * PAIR_COUNT
