"""A run gives up on its broker only after one long outage, however many short ones it has seen."""

from random import Random

import pytest
from brownout.execution.board_watch import POLL_INTERVAL_S
from brownout.execution.mishap_watch import BROKER_SLACK_NS, MIN_PATIENCE_S, MishapWatch
from simulated_mishaps import BROKER_STALL, SECOND, Mishap, UnluckyTestbed, make_plan

# The boards are never switched on, since the watch learns of the broker's outages from the testbed alone.
CAMPAIGN = '[campaign]\nname = "stalls"\nduration_s = 10\nvoters = 3'
SLACK_S = BROKER_SLACK_NS / SECOND


def watch_stalls(stalls):
    """Returns the watch as it is at the end of the last stall."""
    testbed = UnluckyTestbed(make_plan(CAMPAIGN), stalls)
    watch = MishapWatch(testbed)

    def watch_until_the_end():
        # No board counts as gone, because none is expected to report within this test.
        watch.start(campaign_s=10, heartbeat_s=10_000)
        testbed.clock.sleep(stalls[-1].at_s + stalls[-1].for_s)
        watch.stop()

    try:
        testbed.clock.run(watch_until_the_end)
    finally:
        testbed.clock.close()
    return watch


def draw_stalls(random, shortest_pause_s, longest_pause_s):
    """Stalls of a few seconds. The last begins later after the first than a run would wait for its broker."""
    stalls = [Mishap(BROKER_STALL, 1, random.uniform(2, 6))]
    while stalls[-1].at_s < stalls[0].at_s + MIN_PATIENCE_S:
        at_s = stalls[-1].at_s + stalls[-1].for_s + random.uniform(shortest_pause_s, longest_pause_s)
        stalls.append(Mishap(BROKER_STALL, at_s, random.uniform(2, 6)))
    return stalls


@pytest.mark.parametrize("seed", range(4))
def test_separate_stalls_of_the_broker_do_not_add_up(seed):
    watch = watch_stalls(draw_stalls(Random(seed), SLACK_S + 2 * POLL_INTERVAL_S, 200))
    assert (watch.obstacle, watch.error) == ("the broker does not answer", None)


@pytest.mark.parametrize("seed", range(4))
def test_stalls_that_leave_no_time_to_reconnect_are_one_outage(seed):
    watch = watch_stalls(draw_stalls(Random(seed), 0.1, SLACK_S - 0.1))
    assert "the broker does not answer, and the run has waited for 2 min" in str(watch.error)
