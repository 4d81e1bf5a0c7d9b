"""Follows one function of the boards' observations over time, in bounded memory. Gives no verdicts."""

from __future__ import annotations

from math import isfinite

from ....history.manifest import ObservedSeries
from ....protocols.observation_rules import ObservationRules, Observations

MAX_POINTS = 1000  # beyond them the curve is thinned out; its mean stays exact


class SeriesRecorder:
    """A value holds from one change to the next. With `every_s`, it is taken only at the multiples of that time."""

    def __init__(self, rules: ObservationRules, name: str, began_ns: int) -> None:
        self._rules, self._name, self._began_ns = rules, name, began_ns
        every_s = rules.metrics[name].every_s
        self._every_ns = None if every_s is None else round(every_s * 1e9)
        self._next_sample_ns = began_ns
        self._boards: Observations | None = None  # as they have been since the last change; only with `every_s`
        self._points: list[tuple[int, float]] = []
        self._spacing_ns = 1
        self._last: tuple[int, float | None] = began_ns, None
        self._area = self._covered_ns = 0.0

    def note_change(self, at_ns: int, boards: Observations) -> None:
        if self._every_ns is None:
            self._add_value(at_ns, boards)
            return
        self._take_samples_before(at_ns)
        self._boards = dict(boards)

    def _take_samples_before(self, until_ns: int) -> None:
        while self._every_ns is not None and self._boards is not None and self._next_sample_ns < until_ns:
            self._add_value(self._next_sample_ns, self._boards)
            self._next_sample_ns += self._every_ns

    def _add_value(self, at_ns: int, boards: Observations) -> None:
        self._add_area(at_ns)
        value = self._rules.evaluate(self._name, boards) if boards else None
        self._last = at_ns, value if value is not None and isfinite(value) else None
        if self._last[1] is None:
            return
        if self._points and at_ns == self._points[-1][0]:
            self._points.pop()
        if not self._points or at_ns - self._points[-1][0] >= self._spacing_ns:
            self._points.append((at_ns, self._last[1]))
        if len(self._points) > MAX_POINTS:
            self._points = self._points[::2]
            self._spacing_ns = 2 * (at_ns - self._began_ns) // MAX_POINTS

    def _add_area(self, until_ns: int) -> None:
        since_ns, value = self._last
        if value is not None:
            self._area += value * (until_ns - since_ns)
            self._covered_ns += until_ns - since_ns

    def finish(self, at_ns: int) -> ObservedSeries:
        self._take_samples_before(at_ns + 1)
        self._add_area(at_ns)
        last_ns, value = self._last
        points = dict(self._points) | ({} if value is None else {last_ns if self._every_ns else at_ns: value})
        return {
            "points": [(round((ns - self._began_ns) / 1e9, 6), y) for ns, y in points.items()],
            "mean": self._area / self._covered_ns if self._covered_ns else value,
        }
