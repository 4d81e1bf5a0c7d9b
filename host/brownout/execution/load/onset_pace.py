"""Says when the probes are dense, and how dense: around each fault's beginning and end, which are its two edges.

    fault              |------------------------------|
    service      ======|===          ======================================
    probes        x  xxxxxxxxxxxxxxxxxx      x      xxxxxxxxx      x      x

They begin just before an edge, and go on until requests are served ONSET_S after it. An outage that begins there is
therefore known to the time between two of them. Must not send anything: around_faults.py does that.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Collection, Hashable, Iterator
from random import Random
from statistics import median_low
from typing import NamedTuple

from ...config.campaign.workload import ONSET_ANSWER_COUNT, ONSET_S

# Each request to the log wears the flash. So the asking ends this long after a fault began, or after it was healed.
MAX_ASKING_S = 60.0
# The boards are idle for half of the time between two probes, so that no probe waits for the one before it.
PERIOD_IN_LATENCIES = 2
LATENCY_SAMPLE_COUNT = 9
ASSUMED_LATENCY_S = 0.05  # until a request has been served
# The end of a long outage need only be known to this share of it. Fewer requests then pile up at the boards.
PERIOD_SHARE_OF_OUTAGE = 0.02


class Edge(NamedTuple):
    """A moment at which a fault acts or ends.

    noted_s: when it became known. acts_s: when the fault has acted, or else when it will have at the latest.

    avoided_boards: those that the fault may keep from answering.
    """

    noted_s: float
    acts_s: float
    avoided_boards: Collection[str]


class OnsetPace:
    """The pace of one client's probes. All times are those of the clients' task."""

    def __init__(self, max_rate_per_s: float, seed: int) -> None:
        self._min_period_s = 1 / max_rate_per_s
        self._random = Random(f"{seed} phase of the probes")
        self._edges: dict[Hashable, Edge] = {}
        self._answers_s = deque([-math.inf] * ONSET_ANSWER_COUNT, maxlen=ONSET_ANSWER_COUNT)
        self._newest_served_s = -math.inf  # when the newest request was sent that has been served
        self._latencies_s: deque[float] = deque(maxlen=LATENCY_SAMPLE_COUNT)
        self._sampled_s = -math.inf  # when the last of those was taken

    def note_edge(self, name: Hashable, edge: Edge) -> None:
        """Replaces what was known or expected of that edge."""
        self._edges[name] = edge

    def note_answer(self, sent_s: float, now_s: float) -> None:
        self._answers_s.append(now_s)
        self._newest_served_s = max(self._newest_served_s, sent_s)

        # All requests that have waited through one outage count as one sample, so that they do not move the median.
        if sent_s >= self._sampled_s:
            self._latencies_s.append(now_s - sent_s)
            self._sampled_s = now_s

    def is_dense(self, now_s: float) -> bool:
        self._edges = {name: edge for name, edge in self._edges.items() if not self._is_over(edge, now_s)}
        return bool(self._edges)

    def _is_over(self, edge: Edge, now_s: float) -> bool:
        is_service_back = self._newest_served_s >= edge.acts_s + ONSET_S and self._answers_s[0] > edge.acts_s
        return is_service_back or now_s > edge.acts_s + MAX_ASKING_S

    @property
    def has_served_since_edges(self) -> bool:
        """Whether a request was served that had been sent after the faults acted."""
        return all(edge.acts_s <= self._newest_served_s for edge in self._edges.values())

    def iter_avoided_boards(self) -> Iterator[str]:
        return (board for edge in self._edges.values() for board in edge.avoided_boards)

    def find_period_s(self, now_s: float) -> float:
        """The time between two probes while they are dense."""
        latency_s = median_low(self._latencies_s or [ASSUMED_LATENCY_S])
        unserved_s = now_s - max([self._answers_s[-1], *(edge.noted_s for edge in self._edges.values())])
        return max(self._min_period_s, PERIOD_IN_LATENCIES * latency_s, PERIOD_SHARE_OF_OUTAGE * unserved_s)

    def draw_phase_s(self, now_s: float) -> float:
        """The wait for the first probe. If it were the same each time, every fault would be off by the same amount."""
        return self._random.random() * self.find_period_s(now_s)
