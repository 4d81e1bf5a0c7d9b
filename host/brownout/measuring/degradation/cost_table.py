"""Gathers what each board costs between the faults, by the time of night and by the board's uptime.

Each figure of each board is kept in at most about a hundred bins on either axis, so a night's table does not grow with
its length. A long run adds one piece after another. cost_series.py reads the table. Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from brownout_node.core import schema

from ...checkers.analysis.run.run import Run
from ...checkers.analysis.service.waiting import GOSSIP, LOG
from ...checkers.analysis.stats.distribution import Duration
from ...checkers.analysis.stats.interval_index import Span, subtract_spans
from ...hardware.flashing.board_image import JOURNAL_BLOCKS, find_journal_capacity
from ...history.cost_readings import (
    TRAFFIC_WINDOW_NS,
    CostReading,
    iter_simulated_readings,
    iter_traffic_readings,
    read_metrics_event,
)
from ...history.piece import STATE_PREFIX
from ..metrics.metric_table import ERASES, JOURNAL, LATENCY, MEMORY, MESSAGES, SPREAD, SUSPICIONS, TRAFFIC

TIME, UPTIME = "time", "uptime"
WRITTEN, RECEIVED = "written", "received"  # the updates that a board wrote, and those that it got from others
OWN = "own"  # the updates of a user's protocol that runs beside another store
COUNT, SECONDS, REQUESTS = "count", "seconds", "requests"  # the sums in a bin of a rate
PROGRAMS = "programs"  # a further sum in a bin of erases: the writes of pages that lead to them
BYTES, READINGS, ITEMS = "bytes", "readings", "items"  # those in a bin of the journal or of memory
STATE_KEY = f"{STATE_PREFIX}costs"

MAX_EVEN_BINS, MIN_BIN_S, BIN_GROWTH = 96, 2.0, 1 / 6
SETTLING_NS = 1_000_000_000  # after a fault, the boards are still catching up
MIN_UPTIME_MS = 10_000  # until then, a board is still filling its buffers
MAX_RECEIVERS = 20  # in a larger cluster, an update is followed only until all boards have it
# An item is a log entry, a client or a key. A new one rightly takes room, until the boards keep so many of its kind.
MAX_ITEMS = {"entry": 64, "client": 48, "key": 512}
ITEM_SIZES = {"entry": 0.4, "client": 0.3, "key": 1.0}  # as shares of the room that a key takes


class SeriesKey(NamedTuple):
    """Names the values of one figure.

    detail: LOG, GOSSIP or an operation for a latency, and WRITTEN, RECEIVED or OWN for a spread.
        PROGRAMS marks erases that are estimated from the writes. No board means all.
    is_tail: the values are the 90th percentiles of a time, and not its medians.
    """

    figure: str
    board: str = ""
    detail: str = ""
    is_tail: bool = False


class Load(NamedTuple):
    """Counts the requests that cause work on all boards, and those of them that the boards write to their flash."""

    requests: int = 0
    writes: int = 0

    def since(self, earlier: Load) -> Load:
        return Load(self.requests - earlier.requests, self.writes - earlier.writes)


class Spending(NamedTuple):
    """What one board has spent in the campaign. A size of 0 is unknown."""

    latest: CostReading
    first_ns: int
    load: Load  # of the whole run, until its latest reading
    erases: int = 0
    most_journal_bytes: int = 0
    most_memory_bytes: int = 0
    least_free_bytes: int = 0


Item = tuple[str, str]  # its kind and its name
Bin = dict[Any, float]  # sums; for a time, how often each rounded value occurred
BinKey = tuple[SeriesKey, str, int]  # the series, the axis, and the bin's index


@dataclass(frozen=True)
class CostTable:
    """The costs of a run so far. edges_s: where each bin begins, on either axis."""

    edges_s: list[float]
    bins: Mapping[BinKey, Bin] = field(default_factory=dict)
    spending: Mapping[str, Spending] = field(default_factory=dict)
    used_items: frozenset[Item] = frozenset()
    load: Load = Load()


def list_bin_edges_s(duration_s: float) -> list[float]:
    """The first bins are narrow, so that even a night shows the seconds before its first fault, or after a boot."""
    widest_s = max(MIN_BIN_S, duration_s / MAX_EVEN_BINS)
    edges_s = [0.0]
    while edges_s[-1] < 2 * duration_s:  # on a bench, a campaign lasts longer than its plan
        edges_s.append(edges_s[-1] + min(widest_s, max(MIN_BIN_S, BIN_GROWTH * edges_s[-1])))
    return edges_s


def join_bins(bins: Iterable[Bin]) -> Bin:
    joined: Bin = {}
    for one_bin in bins:
        for name, count in one_bin.items():
            joined[name] = joined.get(name, 0) + count
    return joined


def gather_costs(run: Run) -> CostTable:
    """The table of the run until the end of its piece."""
    earlier = run.piece.earlier_totals.get(STATE_KEY) or CostTable(list_bin_edges_s(run.plan.duration_s))
    table = _PieceGatherer(run, earlier).gather()
    return run.piece.add_up(STATE_KEY, table, lambda _earlier, later: later)


def count_journal_blocks(run: Run) -> int:
    return min(JOURNAL_BLOCKS, run.manifest.timing.get("journal_blocks", JOURNAL_BLOCKS))


def _list_calm_spans(run: Run) -> list[Span]:
    """The times of the campaign in which no fault, mishap or lack of processor time touched any board."""
    spans = [(from_ns + SETTLING_NS, min(until_ns, run.healed_ns)) for from_ns, until_ns in run.stretches.of_cluster]
    spans = [(from_ns, until_ns) for from_ns, until_ns in spans if from_ns < until_ns]
    return run.judged_time.restrict(subtract_spans(spans, [*run.timeline.starved_ns, *run.timeline.slow_ns]))


class _PieceGatherer:
    def __init__(self, run: Run, earlier: CostTable) -> None:
        self._run, self._earlier = run, earlier
        self._calm_spans = _list_calm_spans(run)
        self._bins: dict[BinKey, Bin] = defaultdict(dict)
        self._new_items = _find_new_items(run, earlier.used_items)
        self._earlier_item_counts = Counter(kind for kind, _name in earlier.used_items)
        self._spending = dict(earlier.spending)

        # One board alone answers a read of the gossip store, so that is no load.
        updates_ns = [request.planned_ns for request in run.waits[GOSSIP].requests if request.is_write]
        self._request_times_ns = sorted([*updates_ns, *(request.planned_ns for request in run.waits[LOG].requests)])
        self._write_times_ns = sorted([*updates_ns, *_list_entry_times_ns(run)])

    def gather(self) -> CostTable:
        self._add_latencies()
        self._add_spreads()
        self._add_own_spreads()
        for reading in self._list_readings():
            self._add_reading(reading)
        self._add_tapped_traffic()

        # The earlier table must stay as it is, since a piece may be judged twice.
        bins = dict(self._earlier.bins)
        for key, own_bin in self._bins.items():
            bins[key] = join_bins([own_bin, bins.get(key, {})])
        load = self._count_load_until(self._run.piece.until_ns)
        used_items = self._earlier.used_items.union(self._new_items)
        return CostTable(self._earlier.edges_s, bins, self._spending, used_items, load)

    def _is_calm(self, from_ns: int, until_ns: int) -> bool:
        index = bisect_right(self._calm_spans, from_ns, key=lambda span: span[0]) - 1
        return index >= 0 and until_ns <= self._calm_spans[index][1]

    def _count_load_until(self, at_ns: int) -> Load:
        def count_in_piece(times_ns: list[int]) -> int:
            return bisect_left(times_ns, at_ns) - bisect_left(times_ns, self._run.piece.from_ns)

        requests, writes = self._earlier.load
        return Load(requests + count_in_piece(self._request_times_ns), writes + count_in_piece(self._write_times_ns))

    def _add(self, series: SeriesKey, at_ns: int, uptime_s: float | None, counts: Mapping[Any, float]) -> None:
        for axis, place_s in ((TIME, self._run.since_s(at_ns)), (UPTIME, uptime_s)):
            if place_s is not None:
                own_bin = self._bins[series, axis, bisect_right(self._earlier.edges_s, max(0.0, place_s)) - 1]
                for name, count in counts.items():
                    own_bin[name] = own_bin.get(name, 0) + count

    # Times.

    def _add_latencies(self) -> None:
        for class_name, waits in self._run.waits.items():
            for request in waits.planned_between(self._run.piece.from_ns, self._run.piece.until_ns):
                if request.tries and self._is_calm(request.planned_ns, request.planned_ns):
                    keys = [SeriesKey(LATENCY, request.tries[0][1], detail) for detail in (class_name, request.name)]
                    self._add_time(keys, request.planned_ns, request.latency)

    def _add_spreads(self) -> None:
        run, store = self._run, self._run.store
        if store is None:
            return
        receivers = run.boards if len(run.boards) <= MAX_RECEIVERS and not store.holdings.is_inferred else ()
        for index in store.updates_between(run.piece.from_ns, run.piece.until_ns):
            update, spread = store.spreads[index].update, store.spreads[index].all
            if spread.is_unfinished or not self._is_calm(update.at_ns, update.at_ns):
                continue
            arrivals_ns = {board: store.latest_arrival_ns(board, update, update.at_ns) for board in receivers}
            writer = min(arrivals_ns, key=arrivals_ns.__getitem__, default="")
            self._add_time([SeriesKey(SPREAD, writer, WRITTEN)], update.at_ns, spread)
            for board in arrivals_ns.keys() - {writer}:
                arrival_ms = min(spread.ms, (arrivals_ns[board] - update.at_ns) / 1e6)
                self._add_time([SeriesKey(SPREAD, board, RECEIVED)], update.at_ns, spread._replace(ms=arrival_ms))

    def _add_own_spreads(self) -> None:
        run, store = self._run, self._run.own_store
        if store is None or store is run.store:
            return
        for index in store.updates_between(run.piece.from_ns, run.piece.until_ns):
            if not (spread := store.spreads[index]).all.is_unfinished:
                self._add_time([SeriesKey(SPREAD, "", OWN)], spread.update.at_ns, spread.all)

    def _add_time(self, keys: Iterable[SeriesKey], at_ns: int, time: Duration) -> None:
        """A time that reaches into a fault, or that the bench's own delays may have made, says nothing of a board."""
        if time.is_uncertain or not self._is_calm(at_ns, at_ns + round(time.ms * 1e6)):
            return
        for key in keys:
            self._add(key, at_ns, self._find_uptime_s(key.board, at_ns), {float(f"{time.ms:.2g}"): 1})

    def _find_uptime_s(self, board: str, at_ns: int) -> float | None:
        starts_ns = (boot.began_ns for boot in reversed(self._run.boots.get(board, ())))
        return next(((at_ns - began_ns) / 1e9 for began_ns in starts_ns if began_ns <= at_ns), None)

    # The boards' own counters.

    def _list_readings(self) -> list[CostReading]:
        run, piece = self._run, self._run.piece
        capacity = find_journal_capacity(count_journal_blocks(run))
        events = piece.select(run.of("metrics"))
        readings = [read_metrics_event(event, run.times.happened_ns(event), capacity) for event in events]
        readings += iter_simulated_readings(run.history.manifest, piece.from_ns, piece.until_ns)
        return sorted((reading for reading in readings if reading.at_ns <= run.healed_ns), key=lambda one: one.at_ns)

    def _add_reading(self, reading: CostReading) -> None:
        load = self._count_load_until(reading.at_ns)
        before = self._spending.get(reading.board)
        if before is None or reading.at_ns <= self._run.zero_ns:  # the campaign counts from here
            before = Spending(reading, reading.at_ns, load)
        elif reading.at_ns <= before.latest.at_ns:  # a later report has overtaken it
            return
        elif reading.boot == before.latest.boot:
            self._add_rates(before.latest, reading, load.since(before.load))
        self._add_sizes(reading)

        # A board's counters begin at zero with each boot.
        earlier_erases = before.latest.erases if reading.counted_since == before.latest.counted_since else 0
        self._spending[reading.board] = Spending(
            reading,
            before.first_ns,
            load,
            erases=before.erases + max(0, reading.erases - earlier_erases),
            most_journal_bytes=max(before.most_journal_bytes, reading.journal_bytes),
            most_memory_bytes=max(before.most_memory_bytes, reading.memory_bytes),
            least_free_bytes=min(filter(None, (before.least_free_bytes, reading.free_memory_bytes)), default=0),
        )

    def _add_rates(self, earlier: CostReading, later: CostReading, load: Load) -> None:
        """Erases count during faults too: they are rare, and a board puts them off until it is idle."""
        middle_ns, uptime_s = (earlier.at_ns + later.at_ns) // 2, (earlier.uptime_ms + later.uptime_ms) / 2000
        work = {SECONDS: (later.at_ns - earlier.at_ns) / 1e9, REQUESTS: load.requests}

        # A board that reopens its journal counts anew, and one that is cut off has little to write.
        if later.erases >= earlier.erases and not self._was_mostly_cut_off(later.board, earlier.at_ns, later.at_ns):
            erases = {COUNT: later.erases - earlier.erases, PROGRAMS: max(0, later.programs - earlier.programs)}
            self._add(SeriesKey(ERASES, later.board), middle_ns, uptime_s, {**work, **erases, REQUESTS: load.writes})
        if later.sent < earlier.sent or not self._is_calm(earlier.at_ns, later.at_ns):
            return
        self._add(SeriesKey(MESSAGES, later.board), middle_ns, uptime_s, {COUNT: later.sent - earlier.sent, **work})
        if later.sent_bytes:
            traffic = {COUNT: later.sent_bytes - earlier.sent_bytes, **work}
            self._add(SeriesKey(TRAFFIC, later.board), middle_ns, uptime_s, traffic)

        # False suspicions belong to all boards, so they are counted between the readings of only one.
        if later.board == self._run.boards[0] and (views := self._run.views) is not None:
            first, last = (bisect_left(views.false_suspicions, (one.at_ns,)) for one in (earlier, later))
            count = sum(not suspicion.is_uncertain for suspicion in views.false_suspicions[first:last])
            self._add(SeriesKey(SUSPICIONS), middle_ns, None, {COUNT: count, **work})

    def _add_tapped_traffic(self) -> None:
        manifest, piece = self._run.history.manifest, self._run.piece
        for until_ns, sent_bytes, board in iter_traffic_readings(manifest, piece.from_ns, piece.until_ns):
            from_ns = until_ns - TRAFFIC_WINDOW_NS
            if self._is_calm(from_ns, until_ns):
                load = self._count_load_until(until_ns).since(self._count_load_until(from_ns))
                traffic = {COUNT: sent_bytes, SECONDS: TRAFFIC_WINDOW_NS / 1e9, REQUESTS: load.requests}
                middle_ns = (from_ns + until_ns) // 2
                self._add(SeriesKey(TRAFFIC, board), middle_ns, self._find_uptime_s(board, middle_ns), traffic)

    def _was_mostly_cut_off(self, board: str, from_ns: int, until_ns: int) -> bool:
        cut_off_ns = 0
        for period in self._run.timeline.periods_between(from_ns, until_ns):
            if any(board in link for link in period.cut_links):
                cut_off_ns += min(until_ns, period.until_ns) - max(from_ns, period.from_ns)
        return 2 * cut_off_ns > until_ns - from_ns

    def _add_sizes(self, reading: CostReading) -> None:
        if reading.uptime_ms < MIN_UPTIME_MS:
            return
        counts = self._earlier_item_counts + Counter(
            kind for (kind, _name), used_ns in self._new_items.items() if used_ns <= reading.at_ns
        )
        item_count = sum(ITEM_SIZES[kind] * count for kind, count in counts.items())
        for figure, size_bytes in ((JOURNAL, reading.journal_bytes), (MEMORY, reading.memory_bytes)):
            if size_bytes:
                sums = {BYTES: size_bytes, READINGS: 1, ITEMS: item_count}
                self._add(SeriesKey(figure, reading.board), reading.at_ns, reading.uptime_ms / 1000, sums)


def _list_entry_times_ns(run: Run) -> list[int]:
    """Each request to the log stands for one entry. With the short vote, a read does so only if a board submits it."""
    requests = run.waits[LOG].requests
    if not run.manifest.has_short_vote:
        return [request.planned_ns for request in requests]
    reads_ns = [event.received_ns for event in run.of("submitted") if event.fields["operation"] == schema.GET]
    return [*reads_ns, *(request.planned_ns for request in requests if request.name != "get")]


def _find_new_items(run: Run, used_items: frozenset[Item]) -> dict[Item, int]:
    """The items that this piece uses for the first time -> when."""
    uses = [(at_ns, "entry", str(at_ns)) for at_ns in _list_entry_times_ns(run)]
    for operation in run.history.operations:
        uses += [(operation.invoked_ns, "client", str(operation.client)), (operation.invoked_ns, "key", operation.key)]
    counts = Counter(kind for kind, _name in used_items)
    new_items: dict[Item, int] = {}
    for at_ns, kind, name in sorted(use for use in uses if run.piece.has(use[0])):
        if counts[kind] < MAX_ITEMS[kind] and (kind, name) not in used_items and (kind, name) not in new_items:
            new_items[kind, name] = at_ns
            counts[kind] += 1
    return new_items
