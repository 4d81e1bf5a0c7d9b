"""The timeline of what each board held, for any state that is replicated.

A state is a set of keys, each with a version that only rises: a key of the gossip store and its newest update, the log
and its length, or a writer and how many of its updates a digest includes. A board has an update if it holds that
version of its key, or a newer one. Where the versions come from is the business of the files named
*_holdings.py. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Container, Hashable, Iterable, Iterator, Mapping
from functools import cached_property
from itertools import pairwise
from typing import Any, NamedTuple

from ....config.faults.kinds import CABLE_KINDS, STEPS_AND_WAITS, kind_named
from ....history.held_versions import find_height_fields, read_next_height
from ..timeline.board_lives import NEVER_NS
from ..timeline.link_faults import HOST
from ..timeline.run_index import RunIndex
from ..timeline.timeline import Timeline
from ..timeline.views import RESEND_NS

LOG_KEY = "log"
VersionSeries = tuple[list[int], list[Any]]  # the times at which a key's version rose, and the versions


class Update(NamedTuple):
    """A version of a key, and when it first existed."""

    at_ns: int
    key: str
    version: Any


class Holdings:
    """Fill it in order of time, before you read it.

    boards: all boards of the run; with them, a long run need not look at its old keys again and again.
    updates: in order of time.
    states: (time, board, fingerprint) for each change; boards with equal fingerprints hold the same.
    blind_periods_ns: (from, until) in which changes may be missing or wrongly dated.
    untraced_periods_ns: (from, until) in which the states are known, but not which updates they include.
    best_case: the same timeline if boards had every update that they may have got unreported; None if there is none.
    unreported_count: updates that boards wrote, and of which nothing else is known.
    is_inferred: boards may have had updates earlier than this timeline says, so its figures are upper bounds.
    error_ms: how much later than a change its report may be, if boards show their state only now and then.
    """

    def __init__(self, boards: Iterable[str] = ()) -> None:
        self._boards = tuple(boards)
        self.updates: list[Update] = []
        self.states: list[tuple[int, str, Hashable]] = []
        self.blind_periods_ns: list[tuple[int, int]] = []
        self.untraced_periods_ns: list[tuple[int, int]] = []
        self.best_case: Holdings | None = None
        self.unreported_count = 0
        self.unreported_in_piece: int | None = None  # of those, if their times are known
        self.is_inferred = False
        self.error_ms = 0.0
        # A board begins a new life when it loses its state. Board -> when each began, and its keys.
        self._life_starts_ns: dict[str, list[int]] = defaultdict(lambda: [-NEVER_NS])
        self._lives: dict[str, list[dict[str, VersionSeries]]] = defaultdict(lambda: [{}])

    def record_version(self, at_ns: int, board: str, key: str, version: Any) -> None:
        """Notes that the board holds at least this version from now on."""
        life = self._lives[board][-1]
        series = life.get(key)
        if series is None:
            life[key] = [at_ns], [version]
        elif series[1][-1] < version:
            series[0].append(at_ns)
            series[1].append(version)

    def record_loss(self, at_ns: int, board: str) -> None:
        """Notes that the board has lost all that it held."""
        self._life_starts_ns[board].append(at_ns)
        self._lives[board].append({})

    def select(self, keys: Container[str]) -> Holdings:
        """The timeline of only these keys, with the doubts of the whole. It has no states."""
        part = Holdings(self._boards)
        part.updates = [update for update in self.updates if update.key in keys]
        part.blind_periods_ns, part._life_starts_ns = self.blind_periods_ns, self._life_starts_ns
        for board, lives in self._lives.items():
            part._lives[board] = [{key: series for key, series in life.items() if key in keys} for life in lives]
        return part

    def _life_at(self, board: str, at_ns: int) -> Mapping[str, VersionSeries]:
        return self._lives[board][bisect_right(self._life_starts_ns[board], at_ns) - 1]

    def arrival_ns(self, board: str, key: str, version: Any, from_ns: int) -> int:
        """The first time from from_ns on at which the board has that version; NEVER_NS if not before a loss."""
        lives = self._lives[board]
        series = (lives[0] if len(lives) == 1 else self._life_at(board, from_ns)).get(key)
        if series is None:
            return NEVER_NS
        times_ns, versions = series
        index = bisect_left(versions, version)
        if index == len(versions):
            return NEVER_NS
        return times_ns[index] if times_ns[index] > from_ns else from_ns

    def newest_versions(self, boards: Iterable[str], at_ns: int) -> dict[str, Any]:
        """Key -> the newest version that any of these boards held then. Without keys that none will lack again."""
        keys = [key for key, from_ns, until_ns in self._unsettled_periods if from_ns <= at_ns < until_ns]
        newest: dict[str, Any] = {}
        for board in boards:
            life = self._life_at(board, at_ns)
            for key in life.keys() & keys:
                times_ns, versions = life[key]
                index = bisect_right(times_ns, at_ns)
                if index and (key not in newest or newest[key] < versions[index - 1]):
                    newest[key] = versions[index - 1]
        return newest

    @cached_property
    def _unsettled_periods(self) -> list[tuple[str, int, int]]:
        """(key, when a board first had it, when the last board got its last version for good)."""
        series_by_key: dict[str, list[VersionSeries]] = defaultdict(list)
        for life in (life for lives in self._lives.values() for life in lives):
            for key, series in life.items():
                series_by_key[key].append(series)
        periods = []
        for key, all_series in series_by_key.items():
            last_version = max(versions[-1] for _, versions in all_series)
            arrivals_ns = (
                self.arrival_ns(board, key, last_version, self._life_starts_ns[board][-1]) for board in self._boards
            )
            periods.append((key, min(times_ns[0] for times_ns, _ in all_series), max(arrivals_ns, default=NEVER_NS)))
        return periods

    def list_lives(self, board: str) -> list[tuple[int, int]]:
        """(from, until) for each time in which the board lost nothing."""
        return list(pairwise([*self._life_starts_ns[board], NEVER_NS]))

    def iter_lags(self, board: str, end_ns: int) -> Iterator[tuple[int, int, int]]:
        """Yields (from, until, written) in order: in that time, the oldest update that the board lacked was written."""
        starts_ns = self._life_starts_ns[board]
        for from_ns, life_end_ns in zip(starts_ns, [*starts_ns[1:], end_ns], strict=True):
            lacking_until_ns = from_ns
            for update in self.updates:
                if lacking_until_ns >= life_end_ns or update.at_ns >= life_end_ns:
                    break
                arrival_ns = min(life_end_ns, self.arrival_ns(board, update.key, update.version, from_ns))
                if arrival_ns > max(lacking_until_ns, update.at_ns):
                    yield max(lacking_until_ns, update.at_ns), arrival_ns, update.at_ns
                    lacking_until_ns = arrival_ns


def find_event_gaps_ns(run: RunIndex) -> list[tuple[str, int, int]]:
    """(board, from, until) for each period from which an event that checks depend on is missing."""
    periods = []
    for gap in run.history.gaps:
        boots = run.boots.get(gap.board, ())
        events = next((boot.events for boot in boots if boot.number == gap.boot), ())
        if gap.has_safety_events and events:
            index = bisect_left(events, gap.first, key=lambda event: event.sequence)
            after_index = min(len(events) - 1, bisect_right(events, gap.last, key=lambda event: event.sequence))
            from_ns = run.times.happened_ns(events[index - 1]) if index else 0
            periods.append((gap.board, from_ns, run.times.happened_ns(events[after_index])))
    return periods


def iter_unheard_periods(run: RunIndex, timeline: Timeline) -> Iterator[tuple[int, int]]:
    """Yields (from, until) in which a board's events could not get to the host, if they or their times were then lost.

    The events are lost if the board stops. Their times are if its clock stands still, so that only arrival dates them.
    """
    unplugs = [outage for outage in run.outages if outage.kind in CABLE_KINDS]
    for skew in (outage for outage in run.outages if kind_named(outage.kind).clock_effect == STEPS_AND_WAITS):
        for unplug in unplugs:
            if skew.boards & unplug.boards and skew.overlaps(unplug.from_ns, run.undone_ns(unplug)):
                yield max(skew.from_ns, unplug.from_ns), run.undone_ns(unplug) + RESEND_NS
    for board, uptimes in timeline.uptimes.items():
        for end_ns, events in (
            (uptime.until_ns, uptime.boot.events) for uptime in uptimes if uptime.until_ns != NEVER_NS
        ):
            is_unplugged = any(board in outage.boards and outage.overlaps(end_ns, end_ns) for outage in unplugs)
            cable_event = next((event for event in reversed(events) if event.channel == "serial"), None)
            if is_unplugged or (cable_event is None and (board, HOST) in timeline.period_at(end_ns).cut_links):
                yield run.times.happened_ns(cable_event or events[-1]), end_ns  # with a cable, changes go over it


def build_log_holdings(run: RunIndex, timeline: Timeline) -> Holdings | None:
    """How long each board's log was; None if the boards keep none. Each height is an update from its first decision."""
    height_fields = find_height_fields(run.history.plan)
    if not height_fields:
        return None
    happened_ns = run.times.happened_ns
    changes = []
    for event in (event for kind in height_fields for event in run.by_kind.get(kind, ())):
        if (next_height := read_next_height(event, height_fields)) is not None:
            changes.append((happened_ns(event), event.board, next_height))
    wiped_boots = (boot for boots in run.boots.values() for boot in boots if boot.lost_journal)
    changes += [(happened_ns(boot.events[0]), boot.board, -1) for boot in wiped_boots]
    holdings, longest = Holdings(), 1
    for at_ns, board, next_height in sorted(changes):
        if next_height < 0:
            holdings.record_loss(at_ns, board)
        elif next_height > 1:
            holdings.record_version(at_ns, board, LOG_KEY, next_height)
            if next_height > longest:
                longest = next_height
                holdings.updates.append(Update(at_ns, LOG_KEY, next_height))
    holdings.blind_periods_ns = [(from_ns, until_ns) for _, from_ns, until_ns in find_event_gaps_ns(run)]
    holdings.blind_periods_ns += iter_unheard_periods(run, timeline)
    return holdings
