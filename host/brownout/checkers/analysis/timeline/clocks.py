"""Maps each board's clock to the host's, with a bound on the error.

A board counts milliseconds from its boot. Every event happened before the host received it, and an event that names a
client's command happened after the client sent it. Events therefore give an upper and a lower bound on the host time at
which the count began. The estimate is the midpoint of the bounds, if they are close, and its error is half their
distance.

Each time window has its own estimate, to follow a drift of up to MAX_DRIFT_PPM. If the bounds still cross, the clock
jumped or drifts more than a crystal can. Shorter windows are then used, and the error covers the whole range that a
window and its neighbours allow. What a fault did to a clock is known, and is undone (clock_faults.py); the events of
such a boot have no bound. This module must not assume that messages take equally long in both directions.
"""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Any

from ....history.table_files import Connection
from ....history.types import BoardEvent, Operation
from ....protocols.registry import client_request_event_names
from .clock_faults import ClockChange, DisturbedClock

WINDOW_MS = 5_000
NARROW_WINDOW_MS = 100
MAX_DRIFT_PPM = 100  # the crystals on boards are accurate to 50 ppm
NS_PER_MS = 1_000_000  # boards count whole milliseconds
# Bounds further apart than this usually mean that the few commands of a short boot had waited somewhere. The upper
# bound is then the better estimate.
MAX_MIDPOINT_WIDTH_NS = 12_000_000
CHANGE_SLACK_NS = 250_000_000  # how long before its record a clock fault may have taken effect

# The lower bound: an event that names a client's request happened after the client sent that request.
BOUNDS_SQL = """
SELECT board, boot, now_ms // {window} AS number,
    max(sent_ns - (now_ms + 1) * 1000000 - abs(now_ms - (now_ms // {window} + 0.5) * {window}) * {drift}) AS below,
    min(received_ns - now_ms * 1000000 + abs(now_ms - (now_ms // {window} + 0.5) * {window}) * {drift}) AS above,
    min(received_ns - now_ms * 1000000) AS latest
FROM asked GROUP BY ALL ORDER BY ALL
"""
REQUEST_TIMES_SQL = """
CREATE TEMP TABLE asked AS SELECT e.board, e.boot, e.now_ms, e.received_ns, o.invoked_ns AS sent_ns
FROM (SELECT board, boot, now_ms, received_ns,
        CASE WHEN kind IN ({kinds}) THEN CAST(fields->>'client' AS BIGINT) END AS client,
        CASE WHEN kind IN ({kinds}) THEN CAST(fields->>'request' AS BIGINT) END AS request FROM events) AS e
    LEFT JOIN (SELECT client, request, min(invoked_ns) AS invoked_ns FROM operations GROUP BY ALL) AS o
    ON e.client = o.client AND e.request = o.request
"""
TIMED_VIEW_SQL = """
CREATE TEMP VIEW timed AS SELECT e.*, CAST(least(c.base_ns + e.now_ms * 1000000, e.received_ns) AS BIGINT) AS at_ns,
    c.bound_ns AS bound_ns
FROM events AS e ASOF LEFT JOIN clocks AS c ON e.board = c.board AND e.boot = c.boot AND e.now_ms >= c.from_ms
"""


@dataclass(frozen=True)
class ClockWindow:
    """Converts a board's count to host time: base_ns + now_ms * NS_PER_MS, to within bound_ns (None: unknown).

    An event is never later than its arrival, which is all that dates it while its clock stands still.
    """

    board: str
    boot: int
    from_ms: int
    until_ms: int
    base_ns: int
    bound_ns: int | None


BootTimes = Mapping[str, Mapping[str, int | None]]  # see BOOT_TIMES_KEY


def list_true_windows(boot_times_ns: BootTimes, board: str, boot: int, until_ms: int = 0) -> list[ClockWindow]:
    """The one window of a simulated boot whose clock no fault has touched; none for any other rig."""
    base_ns = boot_times_ns.get(board, {}).get(str(boot))
    return [] if base_ns is None else [ClockWindow(board, boot, 0, until_ms, base_ns, NS_PER_MS)]


def estimate_clocks(
    connection: Connection,
    clock_changes: Mapping[str, Sequence[ClockChange]] | None = None,
    boot_times_ns: BootTimes | None = None,
) -> list[ClockWindow]:
    """Creates the table `clocks` and the view `timed`; returns the windows of every boot.

    clock_changes: board -> what faults did to its clock. boot_times_ns: the true ones, which the simulator knows.
    """
    kinds = ", ".join(f"'{kind}'" for kind in client_request_event_names())
    connection.execute(REQUEST_TIMES_SQL.format(kinds=kinds))
    windows: list[ClockWindow] = []
    wide_bounds = _query_window_bounds(connection, WINDOW_MS)
    inconsistent_boots = {boot_key for boot_key, rows in wide_bounds.items() if _do_bounds_cross(rows, WINDOW_MS)}
    narrow_bounds = _query_window_bounds(connection, NARROW_WINDOW_MS) if inconsistent_boots else {}
    for boot_key, rows in wide_bounds.items():
        if changes := (clock_changes or {}).get(boot_key[0]):
            query = "SELECT now_ms, received_ns FROM asked WHERE board = ? AND boot = ?"
            readings = connection.execute(query, list(boot_key)).fetchall()
            if disturbed_windows := _build_disturbed_clock_windows(boot_key, readings, changes):
                windows += disturbed_windows
                continue
        elif true_windows := list_true_windows(boot_times_ns or {}, *boot_key, (rows[-1][0] + 1) * WINDOW_MS):
            windows += true_windows
            continue
        windows += (
            _build_fallback_clock_windows(boot_key, narrow_bounds[boot_key])
            if boot_key in inconsistent_boots
            else _build_clock_windows(boot_key, rows, WINDOW_MS)
        )
    connection.execute("DROP TABLE asked")
    _create_clock_tables(connection, windows)
    return windows


# One row per window: (its number, the lower and the upper bound on when the count began, the latest start time that
# puts none of the window's events after its receipt).
BoundRows = list[tuple[int, float, float, int]]


def _query_window_bounds(connection: Connection, window_ms: int) -> dict[tuple[str, int], BoundRows]:
    """(board, boot) -> its windows that have events. A drift of 1 ppm is 1 ns per millisecond."""
    rows_by_boot: dict[tuple[str, int], BoundRows] = {}
    query = BOUNDS_SQL.format(window=window_ms, drift=MAX_DRIFT_PPM)
    for board, boot, window_number, lower, upper, latest_start_ns in connection.execute(query).fetchall():
        rows = rows_by_boot.setdefault((board, boot), [])
        rows.append(
            (int(window_number), -math.inf if lower is None else float(lower), float(upper), int(latest_start_ns))
        )
    return rows_by_boot


def estimate_boot_clock(
    events: Sequence[BoardEvent], send_times: Mapping[tuple[Any, Any], int], changes: Sequence[ClockChange] = ()
) -> list[ClockWindow]:
    """Like `estimate_clocks`, for the events of one boot. send_times: (client, request) -> when it was first sent."""
    boot_key = (events[0].board, events[0].boot)
    readings = [(event.now_ms, event.received_ns) for event in events] if changes else []
    if readings and (disturbed_windows := _build_disturbed_clock_windows(boot_key, readings, changes)):
        return disturbed_windows
    rows = _compute_window_bounds(events, send_times, WINDOW_MS)
    if _do_bounds_cross(rows, WINDOW_MS):
        return list(
            _build_fallback_clock_windows(boot_key, _compute_window_bounds(events, send_times, NARROW_WINDOW_MS))
        )
    return list(_build_clock_windows(boot_key, rows, WINDOW_MS))


def group_events_by_boot(events: Iterable[BoardEvent]) -> dict[tuple[str, int], list[BoardEvent]]:
    """(board, boot) -> its events."""
    events_by_boot: dict[tuple[str, int], list[BoardEvent]] = defaultdict(list)
    for event in events:
        events_by_boot[event.board, event.boot].append(event)
    return events_by_boot


def first_send_times(operations: Iterable[Operation]) -> dict[tuple[int, int], int]:
    """(client, request) -> when it was first sent."""
    send_times: dict[tuple[int, int], int] = {}
    for operation in operations:
        send_times[operation.client, operation.request] = min(
            send_times.get((operation.client, operation.request), operation.invoked_ns), operation.invoked_ns
        )
    return send_times


class EventTimeBounds:
    """Gives the earliest and the latest host time at which a board's event can have happened.

    send_times: as for `estimate_boot_clock`.
    trust_clocks: whether the boards' clocks ran correctly. If not, only the host's time of receipt is used.
    """

    def __init__(self, send_times: Mapping[tuple[Any, Any], int], trust_clocks: bool) -> None:
        self._send_times = send_times
        self._trust_clocks = trust_clocks

    def iter_bounds(
        self, boot_events: Sequence[BoardEvent], events: Iterable[BoardEvent]
    ) -> Iterator[tuple[float, float]]:
        """Yields (earliest, latest) for each of these events. boot_events: all events of their boot."""
        windows = estimate_boot_clock(boot_events, self._send_times) if self._trust_clocks and boot_events else []
        starts_ms = [window.from_ms for window in windows]
        for event in events:
            window = windows[max(0, bisect_right(starts_ms, event.now_ms) - 1)] if windows else None
            if window is None or window.bound_ns is None:
                yield -math.inf, event.received_ns
            else:
                at_ns = window.base_ns + event.now_ms * NS_PER_MS
                yield at_ns - window.bound_ns, min(at_ns + window.bound_ns, event.received_ns)


def bound_event_times(
    events: Sequence[BoardEvent], send_times: Mapping[tuple[Any, Any], int], max_transit_ns: int
) -> list[tuple[int, int]]:
    """(earliest, latest) for all events of one boot, also if no client's request gives a lower bound.

    max_transit_ns: how long the quickest of the events is assumed to have travelled, at most.
    """
    rows = _compute_window_bounds(events, send_times, WINDOW_MS)
    bounds_by_window = dict(zip((row[0] for row in rows), _propagate_bounds(rows, WINDOW_MS), strict=True))
    slack_ns = NS_PER_MS + MAX_DRIFT_PPM * WINDOW_MS // 2
    bounds = []
    for event in events:
        lower, upper = bounds_by_window[event.now_ms // WINDOW_MS]
        if not upper - max_transit_ns <= lower <= upper:
            lower = upper - max_transit_ns
        since_boot_ns = event.now_ms * NS_PER_MS
        bounds.append((int(lower) + since_boot_ns - slack_ns, int(upper) + since_boot_ns + slack_ns))
    return bounds


def _compute_window_bounds(
    events: Sequence[BoardEvent], send_times: Mapping[tuple[Any, Any], int], window_ms: int
) -> BoundRows:
    # laid out like BoundRows; a hot path, since a search reads all its events here
    rows_by_window: dict[int, list[Any]] = {}
    now_ms, received_ns = -1, math.inf
    for event in events:
        if event.now_ms != now_ms or event.received_ns < received_ns:  # a step's later events add no upper bound
            now_ms, received_ns = event.now_ms, event.received_ns
            window_number = now_ms // window_ms
            row = rows_by_window.get(window_number) or rows_by_window.setdefault(
                window_number, [window_number, -math.inf, math.inf, received_ns]
            )
            drift_ns = abs(now_ms - (window_number + 0.5) * window_ms) * MAX_DRIFT_PPM
            start_ns = received_ns - now_ms * NS_PER_MS
            if start_ns + drift_ns < row[2]:
                row[2] = start_ns + drift_ns
            if start_ns < row[3]:
                row[3] = start_ns
        if "client" in (fields := event.fields):
            sent_ns = send_times.get((fields["client"], fields.get("request")), -math.inf)
            if (earliest_ns := sent_ns - (now_ms + 1) * NS_PER_MS - drift_ns) > row[1]:
                row[1] = earliest_ns
    return [(row[0], row[1], row[2], row[3]) for _, row in sorted(rows_by_window.items())]


def _propagate_bounds(rows: BoundRows, window_ms: int) -> list[tuple[float, float]]:
    """Tightens each window's bounds by its neighbours', after adding the drift that is possible in between."""
    drift_per_window_ns = MAX_DRIFT_PPM * window_ms
    bounds = [[lower, upper] for _, lower, upper, _ in rows]
    indexes = range(1, len(rows))
    for index, neighbour in [(i, i - 1) for i in indexes] + [(i - 1, i) for i in reversed(indexes)]:
        drift_ns = drift_per_window_ns * abs(rows[index][0] - rows[neighbour][0])
        bounds[index][0] = max(bounds[index][0], bounds[neighbour][0] - drift_ns)
        bounds[index][1] = min(bounds[index][1], bounds[neighbour][1] + drift_ns)
    return [(lower, upper) for lower, upper in bounds]


def _do_bounds_cross(rows: BoundRows, window_ms: int) -> bool:
    return any(lower > upper for lower, upper in _propagate_bounds(rows, window_ms))


def _build_clock_windows(boot_key: tuple[str, int], rows: BoundRows, window_ms: int) -> Iterable[ClockWindow]:
    board, boot = boot_key
    bounds = _propagate_bounds(rows, window_ms)
    for (window_number, _, _, latest_start_ns), (lower, upper) in zip(rows, bounds, strict=True):
        base_ns, error_ns = _midpoint_and_error(lower, upper, latest_start_ns)
        # The bounds hold for the middle of a window; the clock may drift further towards its ends.
        error_ns = None if error_ns is None else error_ns + MAX_DRIFT_PPM * window_ms // 2
        yield ClockWindow(board, boot, window_number * window_ms, (window_number + 1) * window_ms, base_ns, error_ns)


def _build_fallback_clock_windows(boot_key: tuple[str, int], rows: BoundRows) -> Iterable[ClockWindow]:
    board, boot = boot_key
    bounded_rows = [row for row in rows if row[1] != -math.inf]
    window_numbers = [row[0] for row in bounded_rows]
    for window_number, _, upper, latest_start_ns in rows:
        first_index, end_index = bisect_left(window_numbers, window_number), bisect_right(window_numbers, window_number)
        nearby_bounds = [
            bound_ns for row in bounded_rows[max(0, first_index - 1) : end_index + 1] for bound_ns in row[1:3]
        ]
        # no bounds before the first or after the last
        is_open_ended = first_index == end_index and not 0 < first_index < len(bounded_rows)
        bounds = (-math.inf, upper) if is_open_ended else (min(nearby_bounds), max(nearby_bounds))
        base_ns, error_ns = _midpoint_and_error(*bounds, latest_start_ns)
        yield ClockWindow(
            board, boot, window_number * NARROW_WINDOW_MS, (window_number + 1) * NARROW_WINDOW_MS, base_ns, error_ns
        )


def _build_disturbed_clock_windows(
    boot_key: tuple[str, int], readings: Sequence[tuple[int, int]], changes: Sequence[ClockChange]
) -> list[ClockWindow]:
    """One window for each time that the boot reported; none if no fault disturbed its clock.

    readings: (now_ms, received_ns) of its events.
    """
    first_ns, last_ns = min(at_ns for _, at_ns in readings), max(at_ns for _, at_ns in readings)
    earlier_changes = [change for change in changes if change.at_ns <= first_ns]
    # A jump outlasts a restart: the boot event, at 0 ms, is the only one that does not show it.
    carried_jump_ns = sum(change.jump_ns for change in earlier_changes)
    is_changed_later = any(first_ns < change.at_ns <= last_ns + CHANGE_SLACK_NS for change in changes)
    if not (is_changed_later or carried_jump_ns or sum(change.ppm for change in earlier_changes)):
        return []
    clock = DisturbedClock(changes, first_ns)
    safe_readings = [
        (now_ms, received_ns)
        for now_ms, received_ns in readings
        if not any(0 <= change.at_ns - received_ns <= CHANGE_SLACK_NS for change in changes)
    ]
    offset_ns = min(
        clock.shown_ns(received_ns) - now_ms * NS_PER_MS for now_ms, received_ns in safe_readings or readings
    )
    return [
        ClockWindow(
            *boot_key,
            now_ms,
            now_ms + 1,
            clock.latest_host_time_ns(offset_ns + (now_ms * NS_PER_MS or carried_jump_ns)) - now_ms * NS_PER_MS,
            None,
        )
        for now_ms in sorted({now_ms for now_ms, _ in readings})
    ]


def _midpoint_and_error(lower: float, upper: float, latest_start_ns: int) -> tuple[int, int | None]:
    """Returns (estimate, error). Adds half a millisecond, because boards round their time down."""
    if lower == -math.inf:
        return latest_start_ns, None
    if upper - lower > MAX_MIDPOINT_WIDTH_NS:
        # If all of a window's events came late, its neighbours give a far tighter upper bound than its own.
        return min(latest_start_ns, round(upper)), round(upper - lower + NS_PER_MS)
    middle = (lower + upper) / 2
    return min(latest_start_ns, round(middle + NS_PER_MS / 2)), round(abs(upper - lower) / 2 + NS_PER_MS / 2)


def _create_clock_tables(connection: Connection, windows: Sequence[ClockWindow]) -> None:
    columns = {"board": "VARCHAR", "boot": "BIGINT", "from_ms": "BIGINT", "base_ns": "BIGINT", "bound_ns": "BIGINT"}
    select_list = ", ".join(f"unnest(CAST(? AS {sql_type}[])) AS {name}" for name, sql_type in columns.items())
    values = [[getattr(window, name) for window in windows] for name in columns]
    connection.execute(f"CREATE TEMP TABLE clocks AS SELECT {select_list}", values)
    connection.execute(TIMED_VIEW_SQL)


def summarise_clocks(windows: Sequence[ClockWindow], zero_ns: int = 0) -> list[dict[str, object]]:
    """One row per boot: when its count began, in ms since zero_ns, the error of that time, and the clock's drift."""
    rows = []
    for (board, boot), group in groupby(windows, key=lambda window: (window.board, window.boot)):
        boot_windows = list(group)
        bounded_windows = [window for window in boot_windows if window.bound_ns is not None]
        tightest_window = (
            min(bounded_windows, key=lambda window: window.bound_ns or 0) if bounded_windows else boot_windows[0]
        )
        drift_ppm = (boot_windows[-1].base_ns - boot_windows[0].base_ns) / max(
            1, boot_windows[-1].from_ms - boot_windows[0].from_ms
        )
        rows.append(
            {
                "board": board,
                "boot": boot,
                "began_ms": round((tightest_window.base_ns - zero_ns) / 1e6, 3),
                "bound_ms": None if tightest_window.bound_ns is None else round(tightest_window.bound_ns / 1e6, 3),
                "drift_ppm": round(drift_ppm, 1) if len(bounded_windows) > 1 else None,
                "windows": len(boot_windows),
                "windows_bounded": len(bounded_windows),
            }
        )
    return rows
