"""Measures on a timeline of holdings how updates spread, how stale reads were, and how boards caught up.

Only running boards count, and a time in which none runs completes nothing. Gives no verdicts.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from typing import Any, NamedTuple

from ....history.fault_dates import Dated
from ..stats.distribution import UNCERTAIN_FROM_MS, Duration
from ..stats.interval_index import IntervalIndex
from ..timeline.board_lives import NEVER_NS
from ..timeline.timeline import Timeline
from .holdings import Holdings, Update

SHARES = (0.5, 0.9, 1.0)  # of the running boards
# A figure is uncertain if lost events can move it by this much.
UNCERTAIN_FROM_NS = round(UNCERTAIN_FROM_MS * 1e6)
UNCERTAIN_FROM_SHARE = 0.01


class Spread(NamedTuple):
    """The time from an update until half, nine tenths and all of the running boards had it or something newer."""

    update: Update
    half: Duration
    nine_tenths: Duration
    all: Duration


class SpreadMeter:
    """end_ns: when the run ended. What has not happened by then is unfinished."""

    def __init__(self, holdings: Holdings, timeline: Timeline, end_ns: int) -> None:
        self.holdings = holdings
        self._timeline = self.timeline = timeline
        self._end_ns = end_ns
        self._blind_periods = IntervalIndex(
            [*holdings.blind_periods_ns, *holdings.untraced_periods_ns, *timeline.unsure_periods_ns],
            lambda period: period,
        )
        self._update_times_ns = [update.at_ns for update in holdings.updates]
        # for each update: the start of a period in which the same boards ran -> their sorted arrival times
        self._arrivals_ns: list[dict[int, list[int]]] = [{} for _ in holdings.updates]
        self._versions_by_time: dict[int, Mapping[str, Any]] = {}
        self._best_case = SpreadMeter(holdings.best_case, timeline, end_ns) if holdings.best_case else None

    def is_blind(self, from_ns: int, until_ns: int) -> bool:
        """Whether changes in that period may be missing from the timeline."""
        return self._blind_periods.has_overlap(from_ns, until_ns)

    def latest_arrival_ns(self, board: str, update: Update, from_ns: int) -> int:
        """From that time on, when the board surely had this update."""
        return self.holdings.arrival_ns(board, update.key, update.version, from_ns)

    def surely_lacks(self, board: str, update: Update, from_ns: int, until_ns: int) -> bool:
        """Whether the board lacked this update for that whole time, whatever its lost events may hide."""
        arrival_ns = (self._best_case or self).latest_arrival_ns(board, update, from_ns)
        return arrival_ns > until_ns and not self.is_blind(from_ns, until_ns)

    def updates_between(self, from_ns: int, until_ns: int) -> range:
        """The indexes of the updates from from_ns on, and before until_ns."""
        return range(bisect_left(self._update_times_ns, from_ns), bisect_left(self._update_times_ns, until_ns))

    def _make_duration(self, from_ns: int, end_ns: int, best_end_ns: int) -> Duration:
        known_until_ns = max(from_ns, min(end_ns, self._end_ns))
        is_uncertain = abs(end_ns - best_end_ns) >= UNCERTAIN_FROM_NS or self.is_blind(from_ns, known_until_ns)
        # The events of the run's very last moment were still on their way.
        is_uncertain |= end_ns == NEVER_NS and known_until_ns - from_ns < UNCERTAIN_FROM_NS
        is_unfinished, is_inferred = end_ns == NEVER_NS, self.holdings.is_inferred
        is_uncertain |= is_inferred and is_unfinished  # states that differ may all include it
        duration = Duration.between(self._timeline.report_dates.date(from_ns), self._date_arrival(known_until_ns))
        is_upper_bound = is_inferred and not is_unfinished
        duration = Duration(duration.ms, is_unfinished, is_uncertain, is_upper_bound, duration.error_ms)
        return self._timeline.delays.mark(duration, from_ns)

    def _date_arrival(self, at_ns: int) -> Dated:
        """Gives bounds to the end of a wait. It may have ended because the last board that was awaited has stopped."""
        report = self._timeline.report_dates.date(at_ns)
        sampling_error_ns = round(self.holdings.error_ms * 1e6)
        latest_ns = max(report.latest_ns, at_ns + round(self._timeline.stop_error_ms(at_ns) * 1e6))
        return Dated(at_ns, report.earliest_ns - sampling_error_ns, latest_ns + sampling_error_ns)

    # Spread and staleness.

    @cached_property
    def spreads(self) -> list[Spread]:
        """One for each update, in the same order."""
        spreads = []
        for index, update in enumerate(self.holdings.updates):
            reached_ns = self._find_reached_ns(index)
            best_reached_ns = self._best_case._find_reached_ns(index) if self._best_case else reached_ns
            durations = (
                self._make_duration(update.at_ns, *ends) for ends in zip(reached_ns, best_reached_ns, strict=True)
            )
            spreads.append(Spread(update, *durations))
        return spreads

    def _find_reached_ns(self, index: int) -> list[int]:
        """When each of SHARES was first reached."""
        reached_ns = [NEVER_NS] * len(SHARES)
        for from_ns, until_ns, running in self._timeline.iter_running(self._update_times_ns[index]):
            arrivals_ns = self._sorted_arrivals_ns(index, from_ns, running)
            for place, share in enumerate(SHARES if running else ()):
                at_ns = arrivals_ns[math.ceil(share * len(running) - 1e-9) - 1]
                if at_ns < until_ns and reached_ns[place] == NEVER_NS:
                    reached_ns[place] = at_ns
            if reached_ns[-1] != NEVER_NS:
                break
        return reached_ns

    def _sorted_arrivals_ns(self, index: int, from_ns: int, running: Iterable[str]) -> list[int]:
        arrivals_ns = self._arrivals_ns[index].get(from_ns)
        if arrivals_ns is None:
            _, key, version = self.holdings.updates[index]
            arrival_ns = self.holdings.arrival_ns
            arrivals_ns = sorted([arrival_ns(board, key, version, from_ns) for board in running])
            self._arrivals_ns[index][from_ns] = arrivals_ns
        return arrivals_ns

    def stale_shares(self, indexes: Iterable[int], delays_ms: Sequence[float]) -> list[float | None]:
        """For each of these rising delays, the share of running boards that lacked an update that long after it.

        None if no board ran at any of those moments.
        """
        return [stale / reads if reads else None for stale, reads in self.count_stale_reads(indexes, delays_ms)]

    def count_stale_reads(self, indexes: Iterable[int], delays_ms: Sequence[float]) -> list[tuple[int, int]]:
        """The two numbers of which each of `stale_shares` is the quotient."""
        stale_counts, read_counts = [0] * len(delays_ms), [0] * len(delays_ms)
        delays_ns = [round(delay_ms * 1e6) for delay_ms in delays_ms]
        for index in indexes:
            written_ns = self._update_times_ns[index]
            periods = self._timeline.iter_running(written_ns)
            from_ns, until_ns, running = next(periods)
            arrivals_ns = None
            for place, delay_ns in enumerate(delays_ns):
                if (at_ns := written_ns + delay_ns) > self._end_ns:
                    break
                while at_ns >= until_ns:
                    (from_ns, until_ns, running), arrivals_ns = next(periods), None
                if arrivals_ns is None:
                    arrivals_ns = self._sorted_arrivals_ns(index, from_ns, running)
                read_counts[place] += len(arrivals_ns)
                stale_counts[place] += len(arrivals_ns) - bisect_right(arrivals_ns, at_ns)
        return list(zip(stale_counts, read_counts, strict=True))

    def are_stale_shares_uncertain(self, indexes: range, delays_ms: Sequence[float]) -> bool:
        until_ns = self._update_times_ns[indexes[-1]] + round(delays_ms[-1] * 1e6)
        if self.is_blind(self._update_times_ns[indexes[0]], until_ns):
            return True
        return self._best_case is not None and any(
            abs((share or 0) - (best_share or 0)) >= UNCERTAIN_FROM_SHARE
            for share, best_share in zip(
                self.stale_shares(indexes, delays_ms), self._best_case.stale_shares(indexes, delays_ms), strict=True
            )
        )

    def residue(self) -> float | None:
        """The share of the running boards that lacked an update at the end, as a mean over all updates."""
        running = self._timeline.period_at(self._end_ns).running
        arrivals_ns = [
            self.holdings.arrival_ns(board, key, version, self._end_ns)
            for _, key, version in self.holdings.updates
            for board in running
        ]
        return arrivals_ns.count(NEVER_NS) / len(arrivals_ns) if arrivals_ns else None

    # Catching up.

    def catch_up(self, healed_ns: int, board: str | None = None) -> Duration:
        """The time from a heal until every running board, or this one, had all that any running board had then."""
        boards = None if board is None else frozenset([board])
        end_ns, best_end_ns = (
            meter._find_held_ns(healed_ns, meter._newest_versions(healed_ns), boards)
            for meter in (self, self._best_case or self)
        )
        if self.holdings.is_inferred:  # a running board may have any earlier update, without its digest showing that
            earlier = self.holdings.updates[: bisect_right(self._update_times_ns, healed_ns)]
            best_end_ns = self._find_held_ns(healed_ns, {key: version for _, key, version in earlier}, boards)
            end_ns = end_ns if best_end_ns == NEVER_NS else best_end_ns
        return self._make_duration(healed_ns, end_ns, best_end_ns)

    def measure_catch_up(self, start: Dated, board: str | None = None) -> Duration:
        """`catch_up` from a moment that is not known exactly, with the error that follows from that."""
        duration = self.catch_up(start.at_ns, board)
        end_ns = start.at_ns + round(duration.ms * 1e6)
        earliest_end_ns = latest_end_ns = end_ns
        if not (duration.is_unfinished or duration.is_upper_bound):
            # An update that was written about the start may have come before it, and so be awaited, or after it. The
            # end is therefore found again for the fewest and for the most updates that the boards can have had.
            earlier_ns, later_ns = self._timeline.report_dates.bound_clock_errors_ns(start.at_ns)
            surely_before_ns = start.earliest_ns - later_ns
            possibly_before_ns = start.latest_ns + earlier_ns
            earliest_end_ns = min(end_ns, self._find_caught_up_ns(start.at_ns, surely_before_ns, board))
            latest_end_ns = max(end_ns, self._find_caught_up_ns(start.at_ns, possibly_before_ns, board))
        if latest_end_ns == NEVER_NS:
            return duration._replace(is_uncertain=True, touched_by=())
        shortest_ns = self._date_arrival(earliest_end_ns).earliest_ns - start.latest_ns
        longest_ns = self._date_arrival(latest_end_ns).latest_ns - start.earliest_ns
        return duration.with_bounds(shortest_ns / 1e6, longest_ns / 1e6)

    def was_any_left_behind(self, start: Dated, catch_up: Duration, usual_ms: float) -> bool:
        """Whether a fault that ended then has left anything to catch up on.

        An update may be on its usual way at that moment. So a board is behind only if it was out of contact just
        before, or if what it lacks takes longer from its writing to its arrival than `usual_ms`.
        """
        if catch_up.is_unfinished or catch_up.ms > usual_ms:
            return True
        at_ns, usual_ns = start.earliest_ns, round(usual_ms * 1e6)
        running = self._timeline.period_at(start.at_ns).running
        periods = self._timeline.periods_between(at_ns - usual_ns, at_ns)
        for board in running:
            only_board = frozenset([board])
            held_ns = self._find_held_ns(at_ns, self._newest_versions(at_ns), only_board)
            if held_ns <= at_ns:
                continue
            if any(not running <= period.contacts.get(board, frozenset()) for period in periods):
                return True
            old_versions = self.holdings.newest_versions(running, min(at_ns, held_ns - usual_ns))
            if self._find_held_ns(at_ns, old_versions, only_board) > at_ns:
                return True
        return False

    def find_last_board(self, healed_ns: int) -> str | None:
        """The board whose catch-up took longest."""
        versions = self._newest_versions(healed_ns)
        boards = sorted(self._timeline.period_at(healed_ns).running)
        return max(boards, key=lambda board: self._find_held_ns(healed_ns, versions, frozenset([board])), default=None)

    def _find_caught_up_ns(self, start_ns: int, held_at_ns: int, board: str | None) -> int:
        """When the boards had all that those which ran at the start held at another time."""
        versions = self.holdings.newest_versions(self._timeline.period_at(start_ns).running, held_at_ns)
        return self._find_held_ns(start_ns, versions, None if board is None else frozenset([board]))

    def time_until_held(self, from_ns: int, versions: Mapping[str, Any], boards: frozenset[str]) -> Duration:
        """The time until those of these boards that ran had these versions of their keys."""
        end_ns = self._find_held_ns(from_ns, versions, boards)
        return self._make_duration(from_ns, end_ns, end_ns)

    def _newest_versions(self, at_ns: int) -> Mapping[str, Any]:
        if at_ns not in self._versions_by_time:
            running = self._timeline.period_at(at_ns).running
            self._versions_by_time[at_ns] = self.holdings.newest_versions(running, at_ns)
        return self._versions_by_time[at_ns]

    def _find_held_ns(self, start_ns: int, versions: Mapping[str, Any], only_boards: frozenset[str] | None) -> int:
        arrival_ns = self.holdings.arrival_ns
        for from_ns, until_ns, running in self._timeline.iter_running(start_ns):
            boards = running if only_boards is None else running & only_boards
            arrivals_ns = [arrival_ns(board, key, versions[key], from_ns) for board in boards for key in versions]
            if boards and (at_ns := max(arrivals_ns, default=from_ns)) < until_ns:
                return at_ns
        return NEVER_NS
