"""Measures on a timeline of holdings when the running boards held different states. Gives no verdicts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable
from itertools import groupby
from typing import Any

from ..stats.distribution import UNCERTAIN_FROM_MS, Duration, does_error_matter
from ..stats.interval_index import IntervalIndex, Span, merge_spans, subtract_spans
from ..timeline.judged_time import JudgedTime
from ..timeline.timeline import Timeline
from .holdings import Holdings


def count_distinct_states(holdings: Holdings, timeline: Timeline) -> list[tuple[int, int]]:
    """(time, how many different states the running boards hold) for each change of that number."""
    changes: list[tuple[int, str | None, Any]] = [*holdings.states]
    changes += [(from_ns, None, running) for from_ns, running in timeline.running_sets]
    states: dict[str, Hashable] = {}
    holder_counts: Counter[Hashable] = Counter()
    running: frozenset[str] = frozenset()
    counts: list[tuple[int, int]] = []
    for at_ns, simultaneous_changes in groupby(sorted(changes, key=lambda row: row[0]), key=lambda row: row[0]):
        for _, board, value in simultaneous_changes:
            if board is None:
                running = value
                holder_counts = Counter(states[name] for name in running)
                continue
            if board in running:
                holder_counts[states[board]] -= 1
                if not holder_counts[states[board]]:
                    del holder_counts[states[board]]
                holder_counts[value] += 1
            states[board] = value
        if not counts or counts[-1][1] != len(holder_counts):
            counts.append((at_ns, len(holder_counts)))
    return counts


class Divergence:
    """The times in which states differed.

    counts: as `count_distinct_states` returns them. whole_periods_ns: (from, until) for each such time.
    periods_ns: their judged parts.
    """

    def __init__(self, holdings: Holdings, timeline: Timeline, end_ns: int) -> None:
        self._judged_time = JudgedTime.of(timeline)
        self.counts = count_distinct_states(holdings, timeline)
        self.periods_ns: list[tuple[int, int]] = []
        from_ns = None
        for at_ns, count in self.counts:
            if count > 1 and from_ns is None:
                from_ns = at_ns
            elif count <= 1 and from_ns is not None:
                self.periods_ns.append((from_ns, at_ns))
                from_ns = None
        self._is_open_at_end = from_ns is not None
        if from_ns is not None:
            self.periods_ns.append((from_ns, max(from_ns, end_ns)))
        self.whole_periods_ns, self.periods_ns = self.periods_ns, self._judged_time.restrict(self.periods_ns)
        self._end_ns, self._error_ms = end_ns, holdings.error_ms
        self._periods = IntervalIndex(self.periods_ns, lambda period: period)
        self._blind_periods = IntervalIndex(
            [*holdings.blind_periods_ns, *timeline.unsure_periods_ns], lambda period: period
        )
        self._delays = timeline.delays
        self._best_case = holdings.best_case and Divergence(holdings.best_case, timeline, end_ns)

    def is_blind(self, from_ns: int, until_ns: int) -> bool:
        """Whether changes of state in that period may be missing."""
        return self._blind_periods.has_overlap(from_ns, until_ns)

    def is_blind_while_judged(self, from_ns: int, until_ns: int) -> bool:
        stretches = self._judged_time.list_stretches(from_ns, until_ns)
        return not stretches or any(self.is_blind(*stretch) for stretch in stretches)

    def measure_doubt_ms(self, from_ns: int, until_ns: int) -> tuple[float, float]:
        """How far missing events can move the total time in which states differed, and the longest stretch of it."""
        periods_ns = self._clip(self._periods.iter_overlapping(from_ns, until_ns), from_ns, until_ns)
        blind_ns = self._clip(self._blind_periods.iter_overlapping(from_ns, until_ns), from_ns, until_ns)
        blind_ns = self._judged_time.restrict(blind_ns)

        # In a blind time the states may have differed throughout, or not at all.
        cases = [merge_spans([*periods_ns, *blind_ns]), subtract_spans(periods_ns, blind_ns)]
        cases_ms = [[0.0, *((end_ns - start_ns) / 1e6 for start_ns, end_ns in case)] for case in cases]
        cases_ms += [self._best_case._lengths_ms(from_ns, until_ns)] if self._best_case else []
        lengths_ms = self._lengths_ms(from_ns, until_ns)
        total_doubt_ms = max(abs(sum(case_ms) - sum(lengths_ms)) for case_ms in cases_ms)
        return total_doubt_ms, max(abs(max(case_ms) - max(lengths_ms)) for case_ms in cases_ms)

    @staticmethod
    def _clip(spans: Iterable[Span], from_ns: int, until_ns: int) -> list[Span]:
        return merge_spans((max(from_ns, start_ns), min(until_ns, end_ns)) for start_ns, end_ns in spans)

    def measure(self, from_ns: int, until_ns: int) -> tuple[float, Duration]:
        """Returns (the share of its judged time in which states differed, the longest stretch of it)."""
        lengths_ms, judged_ns = self._lengths_ms(from_ns, until_ns), self._judged_time.length_ns(from_ns, until_ns)
        _, doubt_ms = self.measure_doubt_ms(from_ns, until_ns)
        is_uncertain = not judged_ns or doubt_ms >= UNCERTAIN_FROM_MS
        is_unfinished = self._is_open_at_end and until_ns >= self._end_ns
        share = sum(lengths_ms) * 1e6 / max(1, judged_ns)
        longest = Duration(max(lengths_ms), is_unfinished, is_uncertain)
        longest = longest.mark_touched_by(self._find_delay_causes(from_ns, until_ns))
        # Only sampled states have a bound. Otherwise a clock's smallest error may join two stretches, or part them.
        return share, longest.with_error(self._error_ms) if self._error_ms else longest

    def _find_delay_causes(self, from_ns: int, until_ns: int) -> set[str]:
        """The causes that may be a fifth of the longest stretch, or have touched a fifth of all stretches' time."""
        periods = () if self._delays.is_empty else self._periods.iter_overlapping(from_ns, until_ns)
        stretches = [self._delays.mark(Duration((end_ns - start_ns) / 1e6), start_ns) for start_ns, end_ns in periods]
        touched = [stretch for stretch in stretches if stretch.touched_by]
        if does_error_matter(sum(stretch.ms for stretch in stretches), sum(stretch.ms for stretch in touched)):
            return {cause for stretch in touched for cause in stretch.touched_by}
        return set(max(stretches, key=lambda stretch: stretch.ms).touched_by) if stretches else set()

    def _lengths_ms(self, from_ns: int, until_ns: int) -> list[float]:
        periods_ns = self._periods.iter_overlapping(from_ns, until_ns)
        return [0.0, *((min(until_ns, end_ns) - max(from_ns, start_ns)) / 1e6 for start_ns, end_ns in periods_ns)]
