"""What a board had spent at one moment: messages, flash erases, journal and memory. Must not judge.

Boards report these in their `metrics` events. The simulator reads them from outside, so that measuring changes nothing
in a run, and keeps them in the manifest. The bytes that real boards send are counted by the host,
and are kept there too.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from .types import BoardEvent

COST_READINGS_KEY = "cost_readings"  # in the manifest: board -> its lines of `format_reading`, in order of time
MEMORY_GROWTH_KEY = "memory_growth"  # in the manifest: board -> the attribute or variable that has grown most
TRAFFIC_READINGS_KEY = "traffic_readings"  # in the manifest: the lines of `format_traffic_reading`, in order of time
TRAFFIC_WINDOW_NS = 2_000_000_000
WHOLE_RUN = -1  # in place of a boot's number: the counters go on through restarts


class CostReading(NamedTuple):
    """One board's counters and sizes. A size of 0 is unknown.

    counted_since: the boot at which the counters began at zero, or WHOLE_RUN.
    """

    board: str
    at_ns: int
    boot: int
    uptime_ms: int
    sent: int
    programs: int  # writes of a flash page
    erases: int
    journal_bytes: int
    journal_capacity: int
    memory_bytes: int
    sent_bytes: int = 0  # only the simulator counts these
    free_memory_bytes: int = 0
    counted_since: int = WHOLE_RUN


class TrafficReading(NamedTuple):
    """The bytes that a real or virtual board has sent to others in the TRAFFIC_WINDOW_NS before a time."""

    until_ns: int
    sent_bytes: int
    board: str


def read_metrics_event(event: BoardEvent, happened_ns: int, journal_capacity: int) -> CostReading:
    """The firmware of earlier releases does not report its journal."""
    fields = event.fields
    return CostReading(
        event.board,
        happened_ns,
        event.boot,
        event.now_ms,
        sent=fields.get("sent", 0),
        programs=fields.get("programs", 0),
        erases=fields.get("erases", 0),
        journal_bytes=fields.get("journal_bytes", 0),
        journal_capacity=journal_capacity,
        memory_bytes=fields.get("heap_used", 0),
        free_memory_bytes=fields.get("heap_free", 0),
        counted_since=event.boot,
    )


def format_reading(reading: CostReading) -> str:
    """The numbers from `at_ns` to `sent_bytes` in one line, which keeps a night's manifest short."""
    return " ".join(map(str, reading[1:-2]))


def iter_simulated_readings(manifest: Mapping[str, Any], from_ns: int, until_ns: int) -> Iterator[CostReading]:
    lines_by_board: Mapping[str, Sequence[str]] = manifest.get(COST_READINGS_KEY, {})
    for board, lines in lines_by_board.items():
        for line in _select_lines(lines, from_ns, until_ns):
            yield CostReading(board, *map(int, line.split()))


def format_traffic_reading(reading: TrafficReading) -> str:
    return " ".join(map(str, reading))


def iter_traffic_readings(manifest: Mapping[str, Any], from_ns: int, until_ns: int) -> Iterator[TrafficReading]:
    for line in _select_lines(manifest.get(TRAFFIC_READINGS_KEY, ()), from_ns, until_ns):
        at_ns, sent_bytes, board = line.split(" ", 2)
        yield TrafficReading(int(at_ns), int(sent_bytes), board)


def _select_lines(lines: Sequence[str], from_ns: int, until_ns: int) -> Sequence[str]:
    first, last = (bisect_left(lines, at_ns, key=_read_time_ns) for at_ns in (from_ns, until_ns))
    return lines[first:last]


def _read_time_ns(line: str) -> int:
    return int(line.partition(" ")[0])
