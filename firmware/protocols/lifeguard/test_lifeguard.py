"""Membership with local health in virtual time: slow boards hold fewer of the healthy for dead, the dead are found."""

from collections.abc import Callable
from typing import Any

import pytest
from brownout.checkers.analysis.run.run import Run
from brownout.checkers.membership import detection_bound_ns
from brownout_node.core import schema
from cluster import Cluster
from history_builder import HistoryBuilder
from thoroughness import quick_or_long

# What the check says of each promise on the page, in their order, when it is broken.
SAID = "never declared; dead after"

BOARD_COUNT = 16
SLOW_BOARDS = (3, 9, 14)
MAX_DELAY_MS = 2500
DURATION_MS = quick_or_long(30_000, 120_000)
SUSPICION_MS = 1000


class SlowBoardCluster(Cluster):
    """Boards of which some take their messages late: what arrived waits, while their timers go on."""

    def __init__(self, seed: int, protocol: str, slow: tuple[int, ...] = SLOW_BOARDS, **keys: Any) -> None:
        self.slow_boards = slow
        self.delivery_ms: dict[int, int] = dict.fromkeys(slow, 0)
        super().__init__(seed, 7, BOARD_COUNT - 7, protocols=[protocol], suspicion_ms=SUSPICION_MS, **keys)

    def _deliver(self, source: int, target: int, data: bytes) -> None:
        if target not in self.delivery_ms:
            super()._deliver(source, target, data)
            return
        # In order: nothing overtakes what came before it.
        self.delivery_ms[target] = max(self.delivery_ms[target], self.now_ms + self.random.randint(0, MAX_DELAY_MS))
        deliver: Callable[..., None] = super()._deliver
        self.call_at(self.delivery_ms[target], deliver, source, target, data)

    def death_events(self, board_filter: Callable[[int], bool] = lambda board: True) -> list[Any]:
        return [event for event in self.find_events("member", state=schema.DEAD) if board_filter(event.fields["board"])]

    def has_declared_dead(self, board: int, other: int) -> bool:
        membership = self.node(board).protocol("membership")
        return membership.state_of(other) == schema.DEAD


def count_false_deaths(protocol: str, seed: int) -> int:
    cluster = SlowBoardCluster(seed, protocol)
    cluster.run(DURATION_MS)
    return len(cluster.death_events(lambda board: board not in SLOW_BOARDS))


@pytest.mark.rest
def test_lifeguard_cuts_false_deaths_fiftyfold() -> None:
    swim_count = sum(count_false_deaths("membership", seed) for seed in range(1, quick_or_long(2, 3)))
    lifeguard_count = sum(count_false_deaths("lifeguard", seed) for seed in range(1, quick_or_long(2, 3)))
    assert swim_count >= 50, "too few to tell"
    assert 50 * lifeguard_count <= swim_count, f"{lifeguard_count} with local health, {swim_count} without"


@pytest.mark.rest
@pytest.mark.parametrize("slow_boards", [(), SLOW_BOARDS], ids=["all healthy", "some slow"])
@pytest.mark.parametrize("seed", range(1, quick_or_long(2, 4)))
def test_every_healthy_board_detects_dead_board(slow_boards: tuple[int, ...], seed: int) -> None:
    cluster = SlowBoardCluster(seed, "lifeguard", slow_boards)
    cluster.run(20_000)
    dead_board = 5
    cluster.power_off(dead_board)
    healthy = [board for board in cluster.boards if board not in (dead_board, *slow_boards)]

    def is_detected() -> bool:
        return all(cluster.has_declared_dead(board, dead_board) for board in healthy)

    start_ms = cluster.now_ms
    world = HistoryBuilder(voter_count=7, learner_count=BOARD_COUNT - 7)
    world.boot()
    history = world.history(protocols=["lifeguard"], timing={"probe_period_ms": 500, "suspicion_ms": SUSPICION_MS})
    assert cluster.run_until(is_detected, detection_bound_ns(Run(history)) // 1_000_000)
    assert cluster.now_ms - start_ms < 15_000, "confirmations bring the suspicion's time down"


def test_isolated_board_loses_and_regains_health() -> None:
    cluster = SlowBoardCluster(1, "lifeguard", ())
    cluster.isolate(2)
    cluster.run(15_000)
    isolated = cluster.node(2).protocol("membership")
    assert isolated.health == 8
    cluster.heal()
    assert cluster.run_until(lambda: isolated.health == 0, 60_000)
    assert cluster.run_until(
        lambda: (
            not any(
                cluster.has_declared_dead(board, other)
                for board in cluster.boards
                for other in cluster.boards
                if board != other
            )
        ),
        20_000,
    )


def test_helper_nacks_keep_prober_healthy() -> None:
    cluster = SlowBoardCluster(1, "lifeguard", ())
    nacks: list[Any] = []
    cluster.on_sent.append(lambda sent: nacks.append(sent) if sent.kind == 184 else None)
    cluster.power_off(5)
    cluster.run(4000)
    assert nacks and all(sent.fields[1] == 5 for sent in nacks)
    assert max(cluster.node(board).protocol("membership").health for board in cluster.boards if board != 5) <= 1


def test_independent_suspicions_shorten_timeout() -> None:
    cluster = SlowBoardCluster(1, "lifeguard", ())
    lifeguard = cluster.node(1).protocol("membership")
    index = lifeguard._index[5]
    lifeguard._change(index, schema.SUSPECT, lifeguard._incarnations[index])
    timeouts_ms = []
    for peer in (6, 6, 7, 8, 9):
        timeouts_ms.append(lifeguard._deadlines[index] - cluster.now_ms)
        incarnation = lifeguard._incarnations[index]
        lifeguard._hear_from(lifeguard._index[peer], [(5, 3, incarnation)])
    timeouts_ms.append(lifeguard._deadlines[index] - cluster.now_ms)
    assert timeouts_ms == [6000, 3500, 3500, 2040, 1000, 1000]
