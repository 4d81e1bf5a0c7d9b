"""Works out for the timeline (timeline.py) when each boot of a board got power, had booted, had joined, and stopped.

Gives no verdicts.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ....config.faults import kinds
from ....history.absences import POWERED_NS
from ....history.events import MQTT
from ....history.fault_dates import Dated
from ....history.types import BoardEvent, FaultRecord
from .boots import Boot, Outage
from .run_index import POWER_OFF_KINDS, RunIndex

CLOCK_SLACK_NS = 20_000_000  # how much later than its true time an event may be dated
NEVER_NS = 2**62
CONNECTED_KINDS = frozenset(("connected",))
WAITED_KINDS = frozenset(("waited",))
POWER_KINDS = frozenset(("power",))
MAX_FLASH_WAIT_NS = 2_100_000_000  # a board that has retried a write may wait this long before it tries again
DEGRADED_KINDS = frozenset(("degraded", "safe_mode"))
WEAK_FLASH_KINDS = kinds.kinds_where(lambda kind: kind.damages_flash and kind.journal_effect != kinds.JOURNAL_LOST)
DEFAULT_JOIN_LIMIT_S = 30.0  # for runs of earlier releases, which did not record what a boot was allowed


@dataclass(frozen=True)
class Uptime:
    """The time in which one boot ran."""

    boot: Boot
    from_ns: int  # its boot event: the firmware has loaded its protocols and opened its journal
    until_ns: int
    is_end_known: bool  # if not, it ran at least until then, and perhaps until the next boot
    # When it had reached its broker; from_ns if it needs none. If it did not (has_joined is false), this is when it
    # stopped or when its time was up: firmware that never joins still owes its work.
    joined_ns: int
    has_joined: bool
    powered_ns: int | None  # when a fault gave it power or reset it; None if the record does not say
    powered_error_ms: float  # how much earlier that may have been


def find_uptimes(run: RunIndex) -> dict[str, list[Uptime]]:
    """Board -> the uptimes of its boots, in order."""
    stop_times_ns, power_returns = _find_stop_times(run), _find_power_returns(run)
    networked_boards = {event.board for event in run.by_kind.get("connected", ())}
    uptimes: dict[str, list[Uptime]] = {}
    for board in run.history.board_names().values():
        uptimes[board], previous_ns = [], -NEVER_NS
        for boot, from_ns, until_ns, is_end_known in _iter_boot_spans(run, board, stop_times_ns[board]):
            join = _find_join(run, boot, from_ns, until_ns) if board in networked_boards else (from_ns, True)
            # Power that was cut again before the boot is not what the board booted from.
            stop_count = bisect_left(stop_times_ns[board], from_ns - CLOCK_SLACK_NS)
            last_stop_ns = stop_times_ns[board][stop_count - 1] if stop_count else -NEVER_NS
            since_ns = max(previous_ns + CLOCK_SLACK_NS, last_stop_ns - CLOCK_SLACK_NS)
            power = _find_power_return(power_returns[board], since_ns, from_ns)
            uptimes[board].append(Uptime(boot, from_ns, until_ns, is_end_known, *join, *power))
            previous_ns = from_ns
    return uptimes


# Starting.


def _find_power_returns(run: RunIndex) -> dict[str, list[tuple[int, float]]]:
    """Board -> (time, its error in milliseconds) for each time that a fault switched it on or reset it, in order."""
    returns: dict[str, list[tuple[int, float]]] = defaultdict(list)
    for outage in run.outages:
        for board, at_ns, error_ms in iter_power_returns(outage, run.fault_records[outage.fault]):
            returns[board].append((at_ns, error_ms))
    for board_returns in returns.values():
        board_returns.sort()
    return returns


def iter_power_returns(outage: Outage, records: Sequence[FaultRecord]) -> Iterator[tuple[str, int, float]]:
    """Yields (board, time, its error in milliseconds) for each time that this fault made a board start."""
    # In real time each change has an observed interval. Power starts a board when it returns, a reset when it strikes.
    for change in outage.changes:
        is_reset = change.resource == "firmware" and not kinds.kind_named(outage.kind).journal_effect
        if change.is_taken == is_reset and (is_reset or change.resource == "power"):
            yield change.board, min(change.latest_ns, change.likely_ns or NEVER_NS), change.width_ms
    for board, entry in () if outage.changes else records[-1].evidence.items():
        if isinstance(entry, Mapping) and POWERED_NS in entry:
            yield board, entry[POWERED_NS], 0.0


def _find_power_return(returns: Sequence[tuple[int, float]], since_ns: int, boot_ns: int) -> tuple[int | None, float]:
    """The last of these returns between `since_ns` and a boot."""
    index = bisect_right(returns, boot_ns + CLOCK_SLACK_NS, key=lambda entry: entry[0])
    if not index or returns[index - 1][0] <= since_ns:
        return None, 0.0
    at_ns, error_ms = returns[index - 1]
    return min(at_ns, boot_ns), error_ms


def _find_join(run: RunIndex, boot: Boot, from_ns: int, until_ns: int) -> tuple[int, bool]:
    """Returns `joined_ns` and `has_joined` for a boot of a board that uses a broker."""
    limit_s = run.manifest.boots_within_s.get(boot.board, DEFAULT_JOIN_LIMIT_S)
    latest_ns = max(from_ns, min(until_ns, from_ns + int(limit_s * 1e9)))
    if connections := boot.of(CONNECTED_KINDS):
        joined_ns = max(from_ns, run.times.happened_ns(connections[0]))
    elif run.plan.sites:  # its cable may have stood in for the broker
        joined_ns = from_ns
    else:  # that event may be lost, but any other that came through the broker shows a connection too
        joined_ns = min((event.received_ns for event in boot.events if event.channel == MQTT), default=NEVER_NS)
    return min(joined_ns, latest_ns), joined_ns <= latest_ns


def date_boot(run: RunIndex, uptime: Uptime) -> Dated:
    """`from_ns` with its bounds."""
    earlier_ns, later_ns = run.times.bound_clock_error_ns(uptime.boot.board, uptime.boot.number, uptime.from_ns)
    return Dated(uptime.from_ns, uptime.from_ns - earlier_ns, uptime.from_ns + later_ns)


def date_join(run: RunIndex, uptime: Uptime) -> Dated:
    """`joined_ns` with its bounds."""
    if not uptime.has_joined:
        return Dated.exactly(uptime.joined_ns)
    connections = uptime.boot.of(CONNECTED_KINDS)
    if not connections:
        boot = date_boot(run, uptime)
        return Dated(uptime.joined_ns, boot.earliest_ns, max(boot.latest_ns, uptime.joined_ns))
    # Firmware of earlier releases gives this event the time of the board's last step, which may be a tick ago.
    connection = run.times.date_event(connections[0])
    latest_ns = min(connections[0].received_ns, connection.latest_ns + run.setting("tick_ms") * 1_000_000)
    return Dated(uptime.joined_ns, connection.earliest_ns, max(uptime.joined_ns, latest_ns))


# Stopping.


def _find_stop_times(run: RunIndex) -> dict[str, list[int]]:
    """Board -> the known times at which a fault, a crash or a mishap stopped it, in order."""
    stop_times_ns: dict[str, list[int]] = defaultdict(list)
    for outage in run.outages:
        parameters = run.planned_faults.get(outage.fault, {}).get("parameters", {})
        for board, at_ns in _iter_fault_stop_times(outage, run.fault_records[outage.fault], parameters):
            stop_times_ns[board].append(at_ns)
    for board, crash_times_ns in run.crashed_ns.items():
        stop_times_ns[board] += crash_times_ns
    for absence in run.absences:
        stop_times_ns[absence.board].append(absence.from_ns)
    for times_ns in stop_times_ns.values():
        times_ns.sort()
    return stop_times_ns


def _iter_fault_stop_times(
    outage: Outage, records: Sequence[FaultRecord], parameters: Mapping[str, Any]
) -> Iterator[tuple[str, int]]:
    """Yields (board, time) for each stop that one fault caused at a known time."""
    applied = outage.applied
    kind = kinds.kind_named(outage.kind)
    if outage.stops:
        yield from ((board, stop.earliest_ns) for board, stops in outage.stops.items() for stop in stops)
    if outage.stops and kind.power_effect != kinds.OFF_WHEN_TRIGGERED and not kind.is_stop_delayed:
        return
    if recorded := next((record.evidence["off_ns"] for record in records if "off_ns" in record.evidence), None):
        yield from ((board, at_ns) for board, times_ns in recorded.items() for at_ns in times_ns)
    elif kind.power_effect == kinds.OFF_WHEN_TRIGGERED:
        # The proof is recorded when the last board has gone off; of a halt, only after a silence.
        if len(applied.boards) == 1 and outage.from_ns != applied.at_ns and parameters.get("action") != "halt":
            yield applied.boards[0], outage.from_ns
    elif kind.power_effect and not kind.is_stop_delayed and applied.evidence.get("board") != "running":
        stagger_ns = int(parameters.get("stagger_s", 0) * 1e9)
        yield from ((board, applied.at_ns - place * stagger_ns) for place, board in enumerate(applied.boards[::-1]))


def _iter_boot_spans(run: RunIndex, board: str, stop_times_ns: Sequence[int]) -> Iterator[tuple[Boot, int, int, bool]]:
    """Yields (boot, from, until, whether that end is known) for each boot of a board."""
    boots, happened_ns = run.boots.get(board, []), run.times.happened_ns
    starts_ns = [happened_ns(boot.start) if boot.start else boot.began_ns for boot in boots]
    observed_stops = sorted(
        (stop.earliest_ns, stop.latest_ns) for outage in run.outages for stop in outage.stops.get(board, ())
    )
    for boot, from_ns, next_ns in zip(boots, starts_ns, [*starts_ns[1:], NEVER_NS], strict=False):
        last_event_ns = happened_ns(boot.events[-1])
        alive_ns = max(from_ns, last_event_ns - CLOCK_SLACK_NS)
        index = bisect_left(stop_times_ns, alive_ns)
        stop_index = bisect_left(observed_stops, (alive_ns,)) - 1
        if degraded_events := boot.of(DEGRADED_KINDS):
            yield boot, from_ns, _date_degradation_ns(run, degraded_events[0]), True
        elif (seen_off_ns := _find_seen_stop_ns(boot)) is not None:
            earlier_ns = (earliest_ns for earliest_ns, _ in observed_stops if from_ns <= earliest_ns)
            yield boot, from_ns, min([seen_off_ns, *earlier_ns]), True
        elif stop_index >= 0 and from_ns <= observed_stops[stop_index][0] and alive_ns <= observed_stops[stop_index][1]:
            yield boot, from_ns, alive_ns, True  # its last events arrived after the stop was dated
        elif index < len(stop_times_ns) and stop_times_ns[index] <= next_ns:
            yield boot, from_ns, stop_times_ns[index], True
        elif next_ns == NEVER_NS:
            yield boot, from_ns, NEVER_NS, True
        else:
            yield boot, from_ns, min(_earliest_stop_ns(run, board, last_event_ns, next_ns), next_ns), False


def _find_seen_stop_ns(boot: Boot) -> int | None:
    """The host adds its own events to a boot of users' own firmware, even after the one that says it has stopped."""
    changes = (event for event in boot.of(POWER_KINDS) if event.channel == "host")
    return next((one.received_ns for one in changes if not one.fields["there"] or one.fields["why"] == "reset"), None)


def _date_degradation_ns(run: RunIndex, event: BoardEvent) -> int:
    """The estimate of a board's clock can date this just before the fault that caused it. Then that start counts."""
    estimated_ns = run.times.happened_ns(event)
    latest_ns = min(event.received_ns, estimated_ns + CLOCK_SLACK_NS)
    starts_ns = (
        outage.from_ns
        for outage in run.outages
        if outage.overlaps(estimated_ns, latest_ns)
        and event.board in outage.boards
        and kinds.kind_named(outage.kind).group in ("storage", "memory")
    )
    return max(estimated_ns, min(starts_ns, default=estimated_ns))


def _earliest_stop_ns(run: RunIndex, board: str, last_event_ns: int, next_boot_ns: int) -> int:
    """A board that stopped at an unknown time ran until its last event, or until the fault that stopped it began."""
    causes = (outage for outage in run.outages if board in outage.boards and outage.kind in POWER_OFF_KINDS)
    starts_ns = (outage.applied.at_ns for outage in causes if outage.overlaps(last_event_ns, next_boot_ns))
    return max(last_event_ns, min(starts_ns, default=last_event_ns))


def _iter_flash_waits(run: RunIndex, uptime: Uptime) -> Iterator[tuple[int, int]]:
    """Yields (from, until) in which the board did nothing but retry a write. It reports that with the step's time."""
    for event in uptime.boot.of(WAITED_KINDS):
        from_ns = run.times.happened_ns(event)
        if event.now_ms > uptime.boot.events[0].now_ms:  # not a wait before it could boot
            yield from_ns, min(from_ns + event.fields["ms"] * 1_000_000, event.received_ns)


def find_unreported_wait(run: RunIndex, uptime: Uptime) -> tuple[int, int] | None:
    """The time before its stop in which a board with a failing flash may have waited, without living to report it."""
    board, stop_ns = uptime.boot.board, uptime.until_ns
    for outage in run.outages if stop_ns != NEVER_NS else ():
        if (
            outage.kind in WEAK_FLASH_KINDS
            and board in outage.boards
            and outage.overlaps(stop_ns - MAX_FLASH_WAIT_NS, stop_ns)
        ):
            own_stops = _iter_fault_stop_times(outage, run.fault_records[outage.fault], {})
            from_ns = max(outage.from_ns, run.times.happened_ns(uptime.boot.events[-1]))
            if from_ns < stop_ns and (board, stop_ns) not in own_stops:
                return from_ns, stop_ns
    return None


def iter_running_periods(run: RunIndex, uptime: Uptime) -> Iterator[tuple[int, int]]:
    """Yields (from, until) for the parts of an uptime in which the board did not wait for its flash."""
    from_ns = uptime.from_ns
    for wait_from_ns, wait_until_ns in _iter_flash_waits(run, uptime):
        yield from_ns, min(wait_from_ns, uptime.until_ns)
        from_ns = wait_until_ns
    yield from_ns, uptime.until_ns
