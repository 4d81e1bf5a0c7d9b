"""A link rule as plain data, the same on every backend. Also runs on gateways, with Python 3.9 and no other module."""

from __future__ import annotations

from dataclasses import asdict, dataclass
from random import Random
from typing import Any

DISTRIBUTIONS = UNIFORM, EXPONENTIAL, NORMAL = ("uniform", "exponential", "normal")


@dataclass(frozen=True)
class LinkRule:
    """An action to apply to messages between boards.

    action: drop | hold | duplicate | delay | loss | bandwidth | stall | reset | those of devices/proxy.py
    sources, targets: board names; "host" is the controller with its clients; "*" is everything else.
    kinds: names of schema messages, or empty for all.
    height: match only messages of this height.
    nth: apply only to the n-th match, counting from 1.
    amount: loss in percent, delay in ms, bandwidth in bytes per second, or number of duplicates, by action. For `reset`
        on virtual MicroPython boards, the channel on which the router returns.
    body: a JSON pattern that a program's message must match.
    jitter_ms, distribution: the part of a delay that varies; see `draw_delay_ms`.
    overtakes: a message with a shorter delay passes earlier ones, instead of waiting behind them.
    late_ms: duplicates arrive this long after the original was due, whatever other rules do to that.
    keeps_copies: like `late_ms`, but they arrive when the rule is lifted.
    """

    id: str
    action: str
    sources: tuple[str, ...]
    targets: tuple[str, ...]
    kinds: tuple[str, ...] = ()
    height: int | None = None
    nth: int | None = None
    amount: float | None = None
    body: str | None = None
    jitter_ms: float = 0.0
    distribution: str = UNIFORM
    overtakes: bool = False
    late_ms: int = 0
    keeps_copies: bool = False

    def to_json(self) -> dict[str, Any]:
        return asdict(self)


def draw_delay_ms(fixed_ms: float, jitter_ms: float, distribution: str, random: Random) -> float:
    """jitter_ms: the width of a uniform part, the mean of an exponential one, or the deviation of a normal one."""
    if distribution == EXPONENTIAL:
        return fixed_ms + jitter_ms * random.expovariate(1.0)
    if distribution == NORMAL:
        return max(0.0, random.gauss(fixed_ms, jitter_ms))
    return fixed_ms + jitter_ms * random.random()
