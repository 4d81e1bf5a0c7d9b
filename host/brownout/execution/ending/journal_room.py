"""Tells for how long the journals last under the load, so that requests which a run adds never fill them.

A replica with a plain log may be sound for its campaign, and still not last through the further round. Must not judge.
"""

from __future__ import annotations

import math
from typing import Protocol, runtime_checkable

from ...config.campaign.planner import Plan
from ...hardware.flashing.board_image import JOURNAL_BLOCKS, find_journal_capacity
from ...protocols.registry import custom_protocols
from ..replica_testbed import ReplicaTestbed

USABLE_SHARE = 0.9  # of a journal's capacity; the rest is for the closing requests, and for the write in progress
MIN_RATE_PERIOD_NS = 2_000_000_000  # boards report their journals no more often


@runtime_checkable
class ReadableJournals(Protocol):
    """A testbed that can look into its boards' journals."""

    def list_journal_fills(self) -> list[float]:
        """For each running board, the share of its journal that is in use."""


class JournalRoom:
    """The fullest journal of a run, and how fast it fills. The shipped protocols keep theirs within bounds."""

    def __init__(self, plan: Plan, testbed: ReplicaTestbed) -> None:
        self._plan, self._testbed = plan, testbed
        self._is_watched = bool(custom_protocols(plan.protocols))
        self._first_fill = self._last_fill = self._read_fill()
        self._last_ns = testbed.now_ns()
        self._fill_per_s = 0.0

    def _read_fill(self) -> float:
        if not self._is_watched:
            return 0.0
        if isinstance(self._testbed, ReadableJournals) and (fills := self._testbed.list_journal_fills()):
            return max(fills)
        capacity = find_journal_capacity(min(JOURNAL_BLOCKS, self._plan.timing.get("journal_blocks", JOURNAL_BLOCKS)))
        return self._testbed.cluster_state.find_most_journal_bytes() / capacity

    def estimate_time_left_s(self) -> float:
        """At the rate since it was last asked."""
        fill, now_ns = self._read_fill(), self._testbed.now_ns()
        if now_ns - self._last_ns >= MIN_RATE_PERIOD_NS:
            self._fill_per_s = (fill - self._last_fill) * 1e9 / (now_ns - self._last_ns)
            self._last_fill, self._last_ns = fill, now_ns
        return max(0.0, USABLE_SHARE - fill) / self._fill_per_s if self._fill_per_s > 0 else math.inf

    def estimate_filling_count(self, request_count: int) -> int:
        """How many requests would fill an empty journal, if so many have been made."""
        return round(request_count * (1 - self._first_fill) / max(1e-9, self._read_fill() - self._first_fill))
