"""The ordinary simulator, given the steps of a random run of the quick loop, has the same messages and answers."""

import pytest
from brownout import plan, simulate
from brownout.execution.steps.post import Post
from brownout.search.quick.endings import Suspect
from brownout.search.quick.search import QuickSearch
from brownout.search.quick.steps import write_campaign
from brownout.shrinking.trials import TrialSession
from quick_searches import write_desk, write_example, write_own, write_published
from sim_runner import SIM_RIG
from thoroughness import quick_or_long

GENERATOR = ("self.node = node\n", "self.node, self.numbers = node, (number for number in range(9))\n")
WRITERS = {
    "every part of the API": lambda folder: write_own(folder, "every_part", campaign="voters = 4\nlearners = 1"),
    "raft": lambda folder: write_published(folder, "raft", has_invariants=True),
    "cannot be copied": lambda folder: write_own(folder, "every_part", GENERATOR),
    "beside membership": lambda folder: write_own(folder, "every_part", beside=["membership"]),
    "beside vote": lambda folder: write_own(folder, "every_part", beside=["gossip", "vote"]),
    "ring": lambda folder: write_own(folder, "every_part", campaign='[network]\ntopology = "ring"'),
    "mutex": lambda folder: write_desk(folder, "mutex", ("acquire", "release")),
    "doors": lambda folder: write_example(folder, "doors"),
    **{name: lambda folder, name=name: write_published(folder, name) for name in ("paxos", "two_phase", "orset")},
}


def replay_in_simulator(campaign):
    """Returns the leader after the last step, and the clients' operations."""
    sessions = []

    def make_session(*arguments):
        sessions.append(TrialSession(*arguments))
        sessions[0].stops_after_steps, sessions[0].on_injector = True, lambda _injector: None
        return sessions[0]

    run = simulate(plan(campaign, SIM_RIG, 1), SIM_RIG, traced=False, checked=False, course=make_session)
    return sessions[0].injector.leader, run.history.operations


def describe_answers(operations):
    answered = [one for one in operations if one.finished_ns is not None]
    return [(one.client, one.request, one.operation, one.value, one.outcome, one.result) for one in answered]


@pytest.mark.rest
@pytest.mark.repeats(keep=3)
@pytest.mark.parametrize("name", WRITERS)
@pytest.mark.parametrize("seed", range(1, quick_or_long(1, 6) + 1))
def test_simulator_repeats_a_rollout(tmp_path, name, seed):
    search = QuickSearch(WRITERS[name](tmp_path), SIM_RIG, seed)
    with search.running():
        # Later rollouts begin from copies of boards that earlier ones have saved.
        for _rollout in range(10 + 7 * seed):
            assert search.find_suspect() is None
        cluster = search.cluster
        read_message = Post(cluster.setting.plan).read_message
        sent = [[(f"b{letter[0]}", *read_message(letter[3])) for letter in past] for past in cluster.past[1:]]
        answers = describe_answers(cluster.clients.operations)
        campaign = write_campaign(cluster, Suspect("", cluster.trail, tuple(cluster.queue), [cluster.boards]))

    leader, operations = replay_in_simulator(campaign)

    assert not leader.skipped
    for number, expected in enumerate(sent, 1):
        letters = [letter for letter in leader.post.letters if letter.receiver == f"b{number}"]
        # Boards whose timers fall into one millisecond may take their turns in another order.
        by_sender = sorted(((one.sender, one.kind, one.content) for one in letters), key=lambda message: message[0])
        assert by_sender == sorted(expected, key=lambda message: message[0])
    assert describe_answers(operations) == answers
    assert sum(map(len, sent)) > 5
