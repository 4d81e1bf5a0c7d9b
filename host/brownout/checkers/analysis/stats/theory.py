"""What the literature expects of gossip and failure detection. Pure arithmetic: must not read a run."""

from __future__ import annotations

from functools import lru_cache
from math import log, log2

# Demers et al., "Epidemic algorithms for replicated database maintenance", 1987: counter -> (residue, traffic)
DEMERS_TABLE_1 = {1: (0.18, 1.7), 2: (0.037, 3.3), 3: (0.011, 4.5), 4: (0.0036, 5.6), 5: (0.0012, 6.7)}


def expected_push_rounds(board_count: int, fanout: int, arrival_share: float = 1.0) -> float:
    """The rounds until push gossip has reached all boards, up to a constant: log2 n + ln n at fan-out 1 without loss.

    With c copies arriving per holder and round, the holders first grow by 1 + c, and then the others shrink by e^-c.
    """
    copies = min(fanout, board_count - 1) * arrival_share
    return log(board_count, 1 + copies) + log(board_count) / copies


def expected_push_pull_rounds(board_count: int) -> float:
    """The same for push and pull: the holders first triple, and then the share of the others is squared."""
    return log(board_count, 3) + log2(log(board_count))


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
