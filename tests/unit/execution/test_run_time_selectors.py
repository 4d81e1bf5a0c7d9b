"""The selectors whose board is known only when the fault starts."""

import pytest
from brownout import UsageError, plan
from brownout.history.types import FaultStage
from sim_runner import SIM_RIG, parse_campaign_text, parse_schedule, run_on_sim

CAMPAIGN = """
fault = [
    {{ kind = "pause", select = "leader", at_s = 0.7, for_s = 0.1 }},
    {{ kind = "isolate", select = "proposer", at_s = 0.7, for_s = 0.1 }},
    {{ kind = "cut", select = "follower", at_s = 0.7, for_s = 0.1 }},
]
[campaign]
name = "roles"
duration_s = 1
voters = {voters}
learners = 1
[workload]
operations_per_s = 6
"""


@pytest.mark.rest
@pytest.mark.parametrize("seed", range(1, 5))
def test_leader_is_the_last_proposer_and_follower_another_voter(seed):
    history = run_on_sim(parse_schedule(CAMPAIGN.format(voters=2)), seed).history
    chosen = {record.kind: record for record in history.faults if record.stage is FaultStage.PLANNED}
    events = (event for event in history.events if event.received_ns <= chosen["cut"].at_ns)
    _, proposer = max((event.received_ns, event.board) for event in events if event.kind == "proposed")
    assert chosen["pause"].boards == chosen["isolate"].boards == (proposer,)
    assert {*chosen["cut"].boards} == {"b1", "b2"} - {proposer}


def test_follower_of_a_single_voter_is_refused():
    with pytest.raises(UsageError, match="'follower' needs 2 voters"):
        plan(parse_campaign_text(CAMPAIGN.format(voters=1)), SIM_RIG, 1)
