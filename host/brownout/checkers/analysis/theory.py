"""What the literature expects of gossip and failure detection. Pure arithmetic: must not read a run."""

from __future__ import annotations

from functools import lru_cache


@lru_cache(maxsize=256)
def expected_push_shares(board_count: int, running_count: int, fanout: int, loss: float, rounds: int) -> list[float]:
    """The share of the running boards that have an update after 0, 1, .. rounds of push gossip, by a mean-field model.

    In each round, every board that has it sends it to `fanout` of all the others, and a share `loss` never arrives.
    """
    miss_probability = 1 - (1 - loss) * min(fanout, board_count - 1) / (board_count - 1)
    shares = [1 / running_count]
    for _ in range(rounds):
        shares.append(1 - (1 - shares[-1]) * miss_probability ** (running_count * shares[-1]))
    return shares


def expected_detection_periods(board_count: int) -> float:
    """The mean number of probe periods until a dead board is first probed (SWIM: Das, Gupta, Motivala, 2002)."""
    peer_count = board_count - 1
    return float(1 / (1 - (1 - 1 / peer_count) ** peer_count))


def expected_first_suspicion_periods(board_count: int) -> float:
    """The same for boards whose periods are not in step, until the end of that probe's period."""
    peer_count = board_count - 1
    first_period_wait = peer_count / board_count * (1 - (1 - 1 / peer_count) ** board_count)
    return float(1 + first_period_wait * expected_detection_periods(board_count))
