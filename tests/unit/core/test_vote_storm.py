"""The vote under everything at once, seed by seed; and the same checks against replicas that are broken on purpose.

A failing seed is replayed by calling `run_storm(seed, ...)` with the arguments of its case.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path
from types import ModuleType

import pytest
from brownout_node.core import schema, vote
from cluster import Cluster, ViolationError, send_before_persist
from mutants import apply_mutation, read_mutant
from nor_journal import NorJournal
from thoroughness import quick_or_long
from vote_checks import SequentialClients, VoteMonitor, check_liveness, check_safety

pytestmark = pytest.mark.rest

NETWORK_NOISE = {"latency_ms": (1, 30), "loss_percent": 20, "duplicate_percent": 10, "late_percent": 5, "late_ms": 800}
CLUSTER_LAYOUTS = {
    "five voters, a learner": {"voters": 5, "learners": 1},
    "three voters": {"voters": 3},
    "four voters, two learners": {"voters": 4, "learners": 2},
    "weights": {"weights": [3, 1, 1, 2, 2]},
    "seven voters": {"voters": 7},
    "two voters": {"voters": 2},
    "one voter, a learner": {"voters": 1, "learners": 1},
}
SEED_COUNT = quick_or_long(2, 20)
# Voters pass on proposals and follow precommits, so under even loss nearly all of them lock together, and a lock never
# has to hold against another value. It has to when most messages of these kinds are lost.
DISPUTED_KINDS = (schema.REQUEST, schema.PROPOSAL, schema.PRECOMMIT)
DISPUTED_LOSS = 0.75


def run_storm(
    seed: int,
    *,
    duration_ms: int = 15000,
    allow_wipes: bool = False,
    has_disputes: bool = False,
    protocol: str = "vote",
    noise: dict = NETWORK_NOISE,
    client_count: int = 3,
    key_count: int = 3,
    **cluster_options,
) -> Cluster:
    """One run: a storm, then calm; every check at the end of each."""
    cluster = Cluster(seed, protocols=[protocol], **noise, **cluster_options)
    VoteMonitor(cluster)
    workload = SequentialClients(cluster, client_count, key_count=key_count)

    def may_wipe(board: int) -> bool:
        # What quorums still hold must survive: no more boards without standing than a minority, nobody else off.
        other_nodes = [cluster.boards[voter].node for voter in cluster.voters if voter != board]
        non_voting = [node for node in other_nodes if node is None or not node.protocols[0].voting]
        return allow_wipes and 2 * (len(non_voting) + 1) < len(cluster.voters)

    if has_disputes:
        cluster.drop = lambda sent, _to: sent.kind in DISPUTED_KINDS and cluster.random.random() < DISPUTED_LOSS
    cluster.run_random_faults(duration_ms, may_wipe=may_wipe)
    cluster.drop = None
    check_safety(cluster, workload)
    cluster.clear_faults()
    check_liveness(cluster, workload)
    check_safety(cluster, workload)
    return cluster


@pytest.mark.parametrize("case", CLUSTER_LAYOUTS)
def test_storm_preserves_safety_and_liveness(case: str) -> None:
    for seed in range(SEED_COUNT):
        run_storm(seed, **CLUSTER_LAYOUTS[case])


def test_wiped_voters_are_readmitted_safely() -> None:
    admission_count = 0
    for seed in range(SEED_COUNT):
        cluster = run_storm(1000 + seed, allow_wipes=True)
        voters = [cluster.node(board).protocols[0] for board in cluster.voters]
        assert cluster.run_until(lambda voters=voters: all(voter.voting for voter in voters), 10000), f"seed {seed}"
        admission_count += sum(event.name == "admitted" for event in cluster.events)
    assert admission_count > SEED_COUNT // 2, "hardly a board was ever wiped: the storm does not test what it says"


def test_safety_holds_with_load_and_state_transfers() -> None:
    state_page_count = 0
    for seed in range(quick_or_long(1, 4)):
        noise = {**NETWORK_NOISE, "latency_ms": (1, 12), "loss_percent": 5}
        cluster = run_storm(
            seed,
            duration_ms=30000,
            allow_wipes=True,
            noise=noise,
            client_count=16,
            key_count=70,
            voters=5,
            learners=2,
            log_entries=16,
        )
        state_page_count += sum(sent.kind == schema.STATE_PAGE for sent in cluster.sent)
    assert state_page_count > quick_or_long(10, 25)


def test_safety_holds_under_torn_flash_writes() -> None:
    cut_count, seed_count = 0, quick_or_long(4, 10)
    for seed in range(seed_count):
        cluster = Cluster(seed, 3, 1, protocols=["vote"], journal=NorJournal, **NETWORK_NOISE)
        VoteMonitor(cluster)
        clients = SequentialClients(cluster)
        for _ in range(40):
            board = cluster.random.choice(list(cluster.boards))
            cluster.boards[board].journal.cut_after_ticks(cluster.random.randrange(300))
            cluster.run(cluster.random.randrange(700))
            for state in cluster.boards.values():
                assert state.journal.condition == schema.JOURNAL_VALID
                cluster.power_on(state.board)
        for state in cluster.boards.values():
            state.journal.device.cut_at = None
        check_safety(cluster, clients)
        cluster.clear_faults()
        check_liveness(cluster, clients)
        check_safety(cluster, clients)
        cut_count += sum(state.journal.cut_count for state in cluster.boards.values())
    assert cut_count > 10 * seed_count


def test_storm_cuts_power_between_step_effects() -> None:
    cut_count = sum(
        board.cut_count for seed in range(quick_or_long(2, 5)) for board in run_storm(seed, voters=5).boards.values()
    )
    assert cut_count > quick_or_long(8, 20)


def test_same_seed_gives_same_run() -> None:
    first, second = run_storm(3, voters=5), run_storm(3, voters=5)
    assert first.sent == second.sent
    assert first.events == second.events


# Replicas that are broken on purpose: the checks above must notice each of them.


def load_mutant_protocol(name: str) -> str:
    """Loads vote.py with a known bug, as a protocol of its own name."""
    source = apply_mutation(read_mutant(name), Path(vote.__file__).read_text(encoding="utf-8"))
    protocol = f"broken_{name.replace('-', '_')}"
    module = ModuleType(f"brownout_node.core.{protocol}")
    module.__package__ = "brownout_node.core"
    exec(compile(source, f"{protocol}.py", "exec"), module.__dict__)
    sys.modules[module.__name__] = module
    return protocol


def step_without_persisting(node, journal, send, emit, after=None) -> bool:
    ready = node.take_ready()
    if ready is None:
        return False
    for to, data in ready[1]:
        send(to, data)
    for data in ready[2]:
        emit(data)
    return True


MUTANTS = ["quorum-off-by-one", "prevote-twice-after-reboot", "wiped-board-votes"]  # a broken lock needs disputes
LOCK_MUTANTS = ["lock-ignored", "lock-forgotten-at-boot", "lock-not-persisted"]
DISPUTE_SEED_COUNT = 40


def find_first_violating_seed(run_seed: Callable[[int], Cluster], seed_count: int) -> tuple[int, str]:
    for seed in range(seed_count):
        try:
            run_seed(seed)
        except ViolationError as violation:
            return seed, str(violation)
    raise AssertionError(f"{seed_count} storms, and nothing was noticed")


@pytest.mark.parametrize("name", MUTANTS)
def test_mutant_replica_is_detected(name: str) -> None:
    protocol = load_mutant_protocol(name)
    seed, violation = find_first_violating_seed(
        lambda seed: run_storm(seed, voters=5, allow_wipes=True, protocol=protocol), 60
    )
    print(f"{name}: seed {seed}: {violation}")


@pytest.mark.parametrize("name", LOCK_MUTANTS)
def test_broken_lock_is_detected_in_disputes(name: str) -> None:
    protocol = load_mutant_protocol(name)
    _, violation = find_first_violating_seed(
        lambda seed: run_storm(seed, voters=3, has_disputes=True, protocol=protocol), DISPUTE_SEED_COUNT
    )
    assert "ignores the lock" in violation


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize(("voter_count", "seed_count"), [(3, DISPUTE_SEED_COUNT), (5, 10)])
def test_locks_hold_in_disputes(voter_count: int, seed_count: int) -> None:
    for seed in range(quick_or_long(seed_count, 500)):
        run_storm(seed, voters=voter_count, has_disputes=True)


@pytest.mark.parametrize("step", [send_before_persist, step_without_persisting])
def test_misordered_effects_are_detected(step: Callable[..., bool]) -> None:
    seed, violation = find_first_violating_seed(lambda seed: run_storm(seed, voters=5, step=step), 60)
    print(f"seed {seed}: {violation}")
