"""Ends a brief run whose boards drown each other in messages. Such a storm would cost a search many seeds' time.

Each board has an allowance of messages, which is refilled at a steady rate that is far above any protocol's needs. The
check `liveness` reports the storm. Must not change a run that has none.
"""

from __future__ import annotations

from collections import Counter

from ...execution.base_session import RunStoppedError
from ...history.manifest import MessageStorm
from ...on_gateway.links.rules import read_kind_and_height
from ...protocols.registry import MESSAGES
from .world import SimWorld

INTERVAL_NS = 250_000_000
ALLOWANCE = 10_000  # three seconds of work for a simulated board; a sound one that catches up may need half of that
MIN_REFILL_PER_S, REFILL_PER_PEER_S = 1000, 200
SAMPLE_SIZE = 200  # of the messages, to name the commonest kind


class StormWatch:
    def __init__(self, world: SimWorld) -> None:
        self.storm: MessageStorm | None = None
        self._world = world
        self._refill = max(MIN_REFILL_PER_S, REFILL_PER_PEER_S * len(world.boards)) * INTERVAL_NS // 10**9
        self._last_counts: dict[str, int] = {}
        # Board -> the messages that it has received beyond the refill, and since when.
        self._excesses: dict[str, tuple[int, int]] = {}

    def start(self) -> None:
        engine = self._world.engine
        engine.call_at(engine.now_ns + INTERVAL_NS, self._count_messages)

    def _count_messages(self) -> None:
        now_ns = self._world.engine.now_ns
        for name, board in self._world.boards.items():
            # A board's count begins again at each boot, which can only make the storm look smaller.
            count = getattr(board, "received", 0)
            excess, from_ns = self._excesses.pop(name, (0, now_ns - INTERVAL_NS))
            excess += count - self._last_counts.get(name, 0) - self._refill
            self._last_counts[name] = count
            if excess > ALLOWANCE:
                received = excess + self._refill * (now_ns - from_ns) // INTERVAL_NS
                self._sample_kinds({"board": name, "from_ns": from_ns, "until_ns": now_ns, "messages": received})
                return
            if excess > 0:
                self._excesses[name] = excess, from_ns
        self.start()

    def _sample_kinds(self, storm: MessageStorm) -> None:
        """Lets the run go on for a few more messages to that board, and then ends it."""
        engine, network, counts = self._world.engine, self._world.network, Counter[int]()

        def on_arrival(_source: str, target: str, data: bytes, _deliver: object) -> None:
            if target == storm["board"] and counts.total() < SAMPLE_SIZE:
                counts[read_kind_and_height(data, MESSAGES)[0]] += 1

        def end_run() -> None:
            network.arrival_listener = None
            kinds = [MESSAGES[kind][1] for kind, _count in counts.most_common() if kind in MESSAGES]
            self.storm = {**storm, "kind": kinds[0]} if kinds else storm
            raise RunStoppedError("its boards sent a storm of messages")

        network.arrival_listener = on_arrival
        engine.call_at(engine.now_ns + INTERVAL_NS // 5, end_run)
