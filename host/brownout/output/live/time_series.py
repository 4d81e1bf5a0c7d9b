"""A run's time series, per second: decisions, their latency, operation latency, and the number of distinct states.

Pure. Values may arrive late, since operations and events come from two files; a second that changes is sent again.
"""

from __future__ import annotations

from statistics import median
from typing import Any

MAX_RETAINED_SECONDS = 1800
RAW_VALUE_RETENTION_S = 15  # how long individual values are kept for computing the median
MAX_VALUES_PER_SECOND = 2000
LATENCY_BOUNDS_MS = (1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10000)


class LatencyHistogram:
    """Counts of values by upper bound, and their sum, as Prometheus expects them."""

    def __init__(self) -> None:
        self.counts = [0] * (len(LATENCY_BOUNDS_MS) + 1)
        self.sum_ms = 0.0

    def add(self, value_ms: float) -> None:
        bucket = next(
            (index for index, bound in enumerate(LATENCY_BOUNDS_MS) if value_ms <= bound), len(LATENCY_BOUNDS_MS)
        )
        self.counts[bucket] += 1
        self.sum_ms += value_ms


class TimeSeries:
    """points: second of the campaign -> what happened in it."""

    def __init__(self) -> None:
        self.points: dict[int, dict[str, Any]] = {}
        self.last_second = -1
        self.start_ns = 0
        self._latencies: dict[tuple[int, str], list[float]] = {}
        self._changed_seconds: set[int] = set()
        self._digest_count = 0

    def restart_at(self, at_ns: int) -> None:
        """Makes `at_ns` second 0 of the campaign, and drops all earlier data."""
        self.start_ns, self.last_second = at_ns, -1
        self.points.clear()
        self._latencies.clear()
        self._changed_seconds.clear()

    def _campaign_second(self, at_ns: int) -> int:
        return (at_ns - self.start_ns) // 10**9

    def advance_to(self, at_ns: int) -> None:
        """Adds all seconds up to this time, even if nothing happened in them."""
        current_second = self._campaign_second(at_ns)
        if current_second <= self.last_second:
            return
        for second in range(max(self.last_second + 1, current_second - MAX_RETAINED_SECONDS), current_second + 1):
            self.points[second] = {
                "second": second,
                "decisions": 0,
                "decision_ms": None,
                "operation_ms": None,
                "digests": self._digest_count,
            }
            self._changed_seconds.add(second)
        self.last_second = current_second
        for second in [old_second for old_second in self.points if old_second <= current_second - MAX_RETAINED_SECONDS]:
            del self.points[second]
        for key in [key for key in self._latencies if key[0] < current_second - RAW_VALUE_RETENTION_S]:
            del self._latencies[key]

    def count_decision(self, at_ns: int) -> None:
        """Counts one decision."""
        point = self._point_for_update(at_ns)
        if point is not None:
            point["decisions"] += 1

    def record_latency(self, at_ns: int, series_name: str, value_ms: float) -> None:
        """Records a latency. series_name: decision_ms | operation_ms."""
        point = self._point_for_update(at_ns)
        if point is None or self._campaign_second(at_ns) < self.last_second - RAW_VALUE_RETENTION_S:
            return
        values = self._latencies.setdefault((self._campaign_second(at_ns), series_name), [])
        if len(values) < MAX_VALUES_PER_SECOND:
            values.append(value_ms)
            point[series_name] = round(median(values), 3)

    def record_digest_count(self, at_ns: int, digest_count: int) -> None:
        """Sets the number of distinct states from now on. Each second keeps its last number.

        Its maximum would hardly ever be 1, since stores differ for a moment after every write.
        """
        self._digest_count = digest_count
        point = self._point_for_update(at_ns)
        if point is not None:
            point["digests"] = digest_count
        for second in range(self._campaign_second(at_ns) + 1, self.last_second + 1):  # later seconds that already exist
            if second in self.points:
                self.points[second]["digests"] = digest_count
                self._changed_seconds.add(second)

    def _point_for_update(self, at_ns: int) -> dict[str, Any] | None:
        self.advance_to(at_ns)
        point = self.points.get(self._campaign_second(at_ns))
        if point is not None:
            self._changed_seconds.add(point["second"])
        return point

    def pop_changes(self) -> list[dict[str, Any]]:
        """The seconds that changed since the last call."""
        points = [dict(self.points[second]) for second in sorted(self._changed_seconds) if second in self.points]
        self._changed_seconds.clear()
        return points
