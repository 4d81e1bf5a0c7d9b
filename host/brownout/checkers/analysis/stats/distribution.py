"""Order statistics of a sample, shared so that every output computes them the same way."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from ....history.fault_dates import Dated

STATISTICS = {"min": 0, "p50": 50, "p90": 90, "p99": 99, "max": 100}  # name -> percentile
# A time is uncertain if lost events can move it by this much. Its error matters if it also reaches this share of it.
UNCERTAIN_FROM_MS, MAX_ERROR_SHARE = 20.0, 0.2
UNKNOWN_ERROR = math.inf
TOUCHED_BY_KEY, CERTAIN_KEY = "touched_by", "certain"


def percentile(ordered: Sequence[float], percent: float) -> float:
    """A percentile of a sorted, non-empty sample.

    The 50th is the usual median, which lies halfway between the two middle values of an even count. Any other is the
    value at the nearest rank, and so one that was measured.
    """
    rank = max(1, math.ceil(len(ordered) * percent / 100))
    if percent == 50 and len(ordered) % 2 == 0:
        return (ordered[rank - 1] + ordered[rank]) / 2
    return ordered[rank - 1]


def bound_percentile_errors(values_and_errors: Sequence[tuple[float, float]], percents: Iterable[float]) -> list[float]:
    """How far each of these percentiles can move, if each value may be off by its error."""
    errors = {error for _, error in values_and_errors}
    if len(errors) == 1 or UNKNOWN_ERROR in errors:
        return [max(errors) for _ in percents]
    lowest = sorted(value - error for value, error in values_and_errors)
    measured = sorted(value for value, _ in values_and_errors)
    highest = sorted(value + error for value, error in values_and_errors)
    bounds = []
    for percent in percents:
        value = percentile(measured, percent)
        bounds.append(max(value - percentile(lowest, percent), percentile(highest, percent) - value))
    return bounds


def round_error(error_ms: float) -> float | None:
    """Rounds up to a tenth, so that it remains a bound. None if it is unknown."""
    return None if error_ms == UNKNOWN_ERROR else math.ceil(round(10 * error_ms, 3)) / 10


def does_error_matter(value_ms: float, error_ms: float | None) -> bool:
    """Whether people should see the error beside the value."""
    return error_ms is not None and max(UNCERTAIN_FROM_MS, MAX_ERROR_SHARE * value_ms) <= error_ms < UNKNOWN_ERROR


def summarise_distribution(values: Iterable[float | None]) -> dict[str, Any]:
    """Returns count and, unless it is 0, min, p50, p90, p99 and max. Skips None, which means "never happened"."""
    ordered = sorted(value for value in values if value is not None)
    if not ordered:
        return {"count": 0}
    return {"count": len(ordered), **{name: round(percentile(ordered, rank), 3) for name, rank in STATISTICS.items()}}


class Figure(NamedTuple):
    """A value in any unit, with the marks of a Duration. Every output shows `marks` beside the value."""

    value: float
    is_lower_bound: bool = False
    is_uncertain: bool = False
    is_upper_bound: bool = False
    error_ms: float = UNKNOWN_ERROR
    touched_by: tuple[str, ...] = ()

    @property
    def marks(self) -> dict[str, Any]:
        """As JSON has them; `at_most` and `touched_by` only if they apply, and `error_ms` only if it is known."""
        marks: dict[str, Any] = {"more_than": self.is_lower_bound, "uncertain": self.is_uncertain}
        if self.error_ms != UNKNOWN_ERROR and not self.is_uncertain:
            marks["error_ms"] = round_error(self.error_ms)
        if self.touched_by:
            marks[TOUCHED_BY_KEY] = list(self.touched_by)
        return {**marks, "at_most": True} if self.is_upper_bound else marks


class Duration(NamedTuple):
    """A measured time.

    is_unfinished: what was awaited had not happened yet, so the true time is longer.
    is_uncertain: events that never arrived could change it, so its error has no bound.
    is_upper_bound: it comes from digests, which show an update only once two states are equal.
    error_ms: how far it may be off, because the moments between which it is measured are not known exactly.
    touched_by: the causes outside the boards that may be a large part of it (delays.py). They make it uncertain.
    """

    ms: float
    is_unfinished: bool = False
    is_uncertain: bool = False
    is_upper_bound: bool = False
    error_ms: float = UNKNOWN_ERROR
    touched_by: tuple[str, ...] = ()

    @classmethod
    def between(cls, start: Dated, end: Dated, *, is_unfinished: bool = False) -> Duration:
        duration = cls(max(0, end.at_ns - start.at_ns) / 1e6, is_unfinished)
        shortest_ns, longest_ns = end.earliest_ns - start.latest_ns, end.latest_ns - start.earliest_ns
        return duration.with_bounds(shortest_ns / 1e6, longest_ns / 1e6)

    def with_error(self, error_ms: float) -> Duration:
        return self._replace(error_ms=error_ms)

    def mark_touched_by(self, causes: Collection[str]) -> Duration:
        if not causes:
            return self
        return self._replace(is_uncertain=True, touched_by=tuple(sorted({*self.touched_by, *causes})))

    def with_bounds(self, shortest_ms: float, longest_ms: float) -> Duration:
        """Gives it the error that covers this range. No duration is negative."""
        return self.with_error(max(0.0, self.ms - max(0.0, shortest_ms), longest_ms - self.ms))

    def to_json(self) -> dict[str, Any]:
        return {"ms": round(self.ms, 3), **Figure(*self).marks}

    @classmethod
    def from_json(cls, document: Mapping[str, Any]) -> Duration:
        marks = document["more_than"], document["uncertain"], document.get("at_most", False)
        duration = cls(document["ms"], *marks, document.get("error_ms", UNKNOWN_ERROR))
        return duration.mark_touched_by(document.get(TOUCHED_BY_KEY, ()))


def duration_to_json(duration: Duration | None) -> dict[str, Any] | None:
    return None if duration is None else duration.to_json()


def _find_possible_range(duration: Duration, error_ms: float) -> tuple[float, float]:
    """The least and the most that the duration may truly be. A delay of the bench has only made it longer."""
    if duration.touched_by:
        return max(0.0, duration.ms - duration.error_ms), duration.ms + error_ms
    return (0.0, math.inf) if duration.is_uncertain else (duration.ms - error_ms, duration.ms + error_ms)


def _bound_moves(
    ranges: Sequence[tuple[float, float]], measured: Sequence[float], percents: Iterable[float]
) -> list[float]:
    """How far each percentile of `measured` can be off, if the true values lie in these ranges."""
    lowest = sorted(least for least, _most in ranges)
    highest = sorted(most for _least, most in ranges)
    moves = []
    for percent in percents:
        value = percentile(measured, percent)
        moves.append(max(value - percentile(lowest, percent), percentile(highest, percent) - value))
    return moves


def _pick_percentiles(durations: Sequence[Duration], percents: Sequence[float], missing_count: int) -> list[Duration]:
    """A percentile is a lower bound if it depends on how long the unfinished durations take.

    A duration that is missing, or that lost events have made uncertain, may have any length. One that the bench has
    delayed may be shorter by that delay. That widens a percentile's error by what it can move it. The percentile is
    itself uncertain only if that has no bound, or if it is much and either has a cause to name, or cannot be stated as
    an error.
    """
    measured_ms = sorted(duration.ms for duration in durations)
    worst_case_ms = sorted(math.inf if duration.is_unfinished else duration.ms for duration in durations)
    errors_ms = bound_percentile_errors([(duration.ms, duration.error_ms) for duration in durations], percents)
    moves_ms = [0.0] * len(percents)
    if missing_count or any(duration.is_uncertain for duration in durations):
        missing = [(0.0, math.inf)] * missing_count
        moves_ms = _bound_moves([_find_possible_range(one, 0.0) for one in durations] + missing, measured_ms, percents)
        errors_ms = [UNKNOWN_ERROR] * len(percents)
        if all(duration.is_uncertain or duration.error_ms != UNKNOWN_ERROR for duration in durations):
            ranges = [_find_possible_range(one, one.error_ms) for one in durations]
            errors_ms = _bound_moves(ranges + missing, measured_ms, percents)
    has_upper_bounds = any(duration.is_upper_bound for duration in durations)
    causes = {cause for duration in durations for cause in duration.touched_by}
    picks = []
    for percent, error_ms, move_ms in zip(percents, errors_ms, moves_ms, strict=True):
        ms = percentile(measured_ms, percent)
        needs_mark = does_error_matter(ms, move_ms) and (bool(causes) or error_ms == UNKNOWN_ERROR)
        is_uncertain = move_ms == math.inf or needs_mark
        is_unfinished = percentile(worst_case_ms, percent) > ms
        pick = Duration(ms, is_unfinished, is_uncertain, has_upper_bounds and not is_unfinished, error_ms)
        picks.append(pick.mark_touched_by(causes if is_uncertain and move_ms < math.inf else ()))
    return picks


def duration_percentile(durations: Iterable[Duration], percent: float, missing_count: int = 0) -> Duration | None:
    """Like `percentile`: 0 gives the shortest, and 100 the longest. None if there are no durations.

    missing_count: how many more there are, of which nothing is known.
    """
    sample = list(durations)
    return _pick_percentiles(sample, [percent], missing_count)[0] if sample else None


def summarise_durations(durations: Iterable[Duration], missing_count: int = 0) -> dict[str, Any]:
    """Like `summarise_distribution`, with more keys where they apply.

    unfinished, uncertain, at_most: how many durations have that mark. Missing ones count as uncertain.
    certain: the statistics that the uncertain durations have not made uncertain.
    touched_by: cause -> how many durations it has touched.
    more_than: the statistics that are only lower bounds.
    errors_ms: the error of each statistic that is not uncertain.
    """
    sample = list(durations)
    summary: dict[str, Any] = {"count": len(sample)}
    if uncertain_count := sum(duration.is_uncertain for duration in sample) + missing_count:
        summary["uncertain"] = uncertain_count
    if not sample:
        return summary
    picks = dict(zip(STATISTICS, _pick_percentiles(sample, list(STATISTICS.values()), missing_count), strict=True))
    summary |= {name: round(pick.ms, 3) for name, pick in picks.items()}
    if unfinished_count := sum(duration.is_unfinished for duration in sample):
        summary["unfinished"] = unfinished_count
        summary["more_than"] = [name for name, pick in picks.items() if pick.is_unfinished]
    certain_picks = {name: pick for name, pick in picks.items() if not pick.is_uncertain}
    if uncertain_count and certain_picks:
        summary[CERTAIN_KEY] = list(certain_picks)
    if certain_picks and all(pick.error_ms != UNKNOWN_ERROR for pick in certain_picks.values()):
        summary["errors_ms"] = {name: round_error(pick.error_ms) for name, pick in certain_picks.items()}
    if upper_bound_count := sum(duration.is_upper_bound for duration in sample):
        summary["at_most"] = upper_bound_count
    if touched_counts := Counter(cause for duration in sample for cause in duration.touched_by):
        summary[TOUCHED_BY_KEY] = dict(sorted(touched_counts.items()))
    return summary


def pick_statistic(summary: Mapping[str, Any], name: str) -> Figure:
    """One statistic of what `summarise_durations` returns for a sample that is not empty."""
    is_lower_bound = name in summary.get("more_than", ())
    is_upper_bound = bool(summary.get("at_most")) and not is_lower_bound
    error_ms = summary.get("errors_ms", {}).get(name, UNKNOWN_ERROR)
    is_uncertain = bool(summary.get("uncertain")) and name not in summary.get(CERTAIN_KEY, ())
    causes = tuple(summary.get(TOUCHED_BY_KEY, ())) if is_uncertain else ()
    return Figure(summary[name], is_lower_bound, is_uncertain, is_upper_bound, error_ms, causes)
