"""Decides when a spare client steps in for one that waits, so that the load keeps its rate during a fault.

A client is stuck when its answer takes several times as long as answers usually do. Boards that are merely slow
therefore get no more clients than the campaign has. Only the clients' own experience counts: this must not know about
faults, and must not draw random numbers.
"""

from __future__ import annotations

from collections import deque
from statistics import median

MIN_PATIENCE_S = 0.1
PATIENCE_IN_LATENCIES = 4
LATENCY_SAMPLE_COUNT = 15


class Patience:
    """Shared by all clients of a run. initial_s: how long they wait until the first answer has come."""

    def __init__(self, initial_s: float) -> None:
        self._initial_s = initial_s
        self._latencies_s: deque[float] = deque(maxlen=LATENCY_SAMPLE_COUNT)
        self._unanswered_since_s: float | None = None  # the first request since the last answer

    def record_request(self, now_s: float) -> None:
        if self._unanswered_since_s is None:
            self._unanswered_since_s = now_s

    def record_answer(self, latency_s: float | None) -> None:
        """latency_s: None if it says nothing about the boards' usual speed, because a spare client had to step in."""
        self._unanswered_since_s = None
        if latency_s is not None:
            self._latencies_s.append(latency_s)

    def stuck_from_s(self, sent_s: float) -> float:
        """When a client that sent its request at `sent_s` counts as stuck: sooner if nobody is being answered."""
        patience_s = (
            max(MIN_PATIENCE_S, PATIENCE_IN_LATENCIES * median(self._latencies_s))
            if self._latencies_s
            else self._initial_s
        )
        return min(sent_s, sent_s if self._unanswered_since_s is None else self._unanswered_since_s) + patience_s
