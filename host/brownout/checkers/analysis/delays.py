"""Works out what the bench's own delays have added to a figure, and marks the figure if that is a large part of it.

A source of delay gives a list of `Delay`s with a cause of its own. `Timeline.delays` holds those of all sources, and
each figure passes through its `mark`. Gives no verdicts.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from ...history.disk_waits import DiskWait
from ...history.path_delays import RECORD_LAG_NS, PathDelay
from ...on_gateway.path_probe import SERIAL_AGENT
from .distribution import TOUCHED_BY_KEY, Duration, does_error_matter
from .interval_index import IntervalIndex

GATEWAY, DISK = "gateway", "disk"
# A cause of a figure's mark -> its name for people.
CAUSE_NAMES = {GATEWAY: "the gateway's own delay", DISK: "the requests' wait for this computer's disk"}
# A figure waits for several messages in a row, such as a proposal and two votes. A board's report is sent once.
MESSAGES_IN_A_ROW = 3


class Delay(NamedTuple):
    """In this period, the cause added about `added_ms` to any figure.

    is_unbounded: it may have added much more, as when it has made timeouts run out.
    """

    cause: str
    from_ns: int
    until_ns: int
    added_ms: float
    is_unbounded: bool = False


class Delays:
    """The delays of a run. Those of one cause add up where they overlap."""

    def __init__(self, delays: Iterable[Delay]) -> None:
        listed = list(delays)
        self.is_empty = not listed
        self._index = IntervalIndex(listed, lambda delay: (delay.from_ns, delay.until_ns))

    def mark(self, duration: Duration, from_ns: int) -> Duration:
        """The duration that began at that time, with the causes that may be a large part of it."""
        if self.is_empty or not duration.ms:
            return duration
        length_ns = max(1, round(duration.ms * 1e6))
        added_ms_by_cause: dict[str, float] = {}
        causes = set()
        for delay in self._index.iter_overlapping(from_ns, from_ns + length_ns):
            overlap_ns = min(delay.until_ns, from_ns + length_ns) - max(delay.from_ns, from_ns)
            added_ms = added_ms_by_cause.get(delay.cause, 0.0) + delay.added_ms * overlap_ns / length_ns
            added_ms_by_cause[delay.cause] = added_ms
            if delay.is_unbounded or does_error_matter(duration.ms, added_ms):
                causes.add(delay.cause)
        return duration.mark_touched_by(causes)


def convert_path_delays(periods: Sequence[PathDelay], ended_ns: int) -> Iterator[Delay]:
    """The record learns of probes a little late, so the last period of each part is taken to last until its end."""
    last_by_part = {(period.gateway, period.part): period for period in periods}
    for period in periods:
        until_ns = period.until_ns
        if period is last_by_part[period.gateway, period.part] and ended_ns - until_ns <= RECORD_LAG_NS:
            until_ns = max(until_ns, ended_ns)
        message_count = 1 if period.part == SERIAL_AGENT else MESSAGES_IN_A_ROW
        yield Delay(GATEWAY, period.from_ns, until_ns, message_count * period.mean_ms, period.is_slow)


def convert_disk_waits(waits: Iterable[Sequence[int]]) -> Iterator[Delay]:
    """No latency includes such a wait. But it shifts and thins the load, on which all figures depend."""
    for wait in map(DiskWait._make, waits):
        yield Delay(DISK, wait.from_ns, wait.until_ns, wait.longest_ns / 1e6)


def summarise_path_delays(periods: Sequence[PathDelay]) -> list[dict[str, Any]]:
    """One row for each part of each gateway, for the metrics of verdict.json."""
    rows = []
    for gateway, part in dict.fromkeys((period.gateway, period.part) for period in periods):
        own = [period for period in periods if (period.gateway, period.part) == (gateway, part)]
        probe_count = sum(period.probes for period in own)
        rows.append(
            {
                "gateway": gateway,
                "part": part,
                "probes": probe_count,
                "mean_ms": round(sum(period.mean_ms * period.probes for period in own) / probe_count, 2),
                "worst_ms": round(max(period.worst_ms for period in own), 2),
            }
        )
    return rows


def describe_path_delays(rows: Sequence[Mapping[str, Any]]) -> str:
    """rows: of `summarise_path_delays`. Names the slowest gateway for each part; empty if nothing was measured."""
    clauses = []
    for part in sorted({row["part"] for row in rows}):
        row = max((row for row in rows if row["part"] == part), key=lambda row: row["mean_ms"])
        times_text = f"{format_delay(row['mean_ms'])} (at most {format_delay(row['worst_ms'])})"
        clauses.append(f"{times_text} in the {part} of {row['gateway']}")
    return f"the bench added to a message on average {', and '.join(clauses)}" if clauses else ""


def format_delay(delay_ms: float) -> str:
    return f"{delay_ms:.{1 if delay_ms < 9.95 else 0}f} ms"


def find_causes(figures: Any) -> set[str]:
    """The causes that have touched any of these figures, which may be nested in lists and tables."""
    if isinstance(figures, Mapping):
        return set(figures.get(TOUCHED_BY_KEY, ())).union(*map(find_causes, figures.values()))
    if isinstance(figures, list):
        return set().union(*map(find_causes, figures))
    return set()


def describe_marks(metrics: Mapping[str, Any]) -> list[str]:
    """For each cause that has touched a figure in these metrics of verdict.json, a note that says so."""
    notes = []
    for cause in sorted(find_causes(metrics)):
        note = f"{CAUSE_NAMES[cause]} may be a large part of the figures that are marked with ?"
        if cause == GATEWAY:
            note += f": {describe_path_delays(metrics['bench_delay'])}"
        notes.append(note)
    return notes
