"""Works out what the bench's own delays have added to a figure, and marks the figure if that is a large part of it.

A source of delay gives a list of `Delay`s with a cause of its own. `Timeline.delays` holds those of all sources, and
each figure passes through its `mark`. Gives no verdicts.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from ....history.disk_waits import DiskWait
from ....history.path_delays import RECORD_LAG_NS, PathDelay
from ....on_gateway.path_probe import SERIAL_AGENT
from ..stats.distribution import CERTAIN_KEY, STATISTICS, TOUCHED_BY_KEY, Duration, does_error_matter
from ..stats.interval_index import IntervalIndex

PROCESSOR, GATEWAY, DISK = "processor", "gateway", "disk"
# A cause of a figure's mark -> its name for people, and its remedy. Of two that mark as many, the first is named.
CAUSES = {
    PROCESSOR: ("the wait for this computer's busy processor", "stop other programs, or run fewer boards"),
    GATEWAY: ("the gateway's own delay", "stop other programs on the gateway, or lower the campaign's load"),
    DISK: ("the requests' wait for this computer's disk", "stop other programs, or choose a quicker disk with --out"),
}
# A figure waits for several messages in a row, such as a proposal and two votes. A board's report is sent once.
MESSAGES_IN_A_ROW = 3
RETRY_NS = 1_000_000_000  # about how long boards take to make up for a timeout that has run out


class Delay(NamedTuple):
    """In this period, the cause added about `added_ms` to any figure.

    lost_share: the boards may also have made no progress for this share of the period.
    """

    cause: str
    from_ns: int
    until_ns: int
    added_ms: float
    lost_share: float = 0.0


class Delays:
    """The delays of a run. Those of one cause add up where they overlap."""

    def __init__(self, delays: Iterable[Delay]) -> None:
        listed = list(delays)
        self.is_empty = not listed
        self._index = IntervalIndex(listed, lambda delay: (delay.from_ns, delay.until_ns))

    def mark(self, duration: Duration, from_ns: int) -> Duration:
        """The duration that began at that time, with the causes that may be a fifth of it.

        A duration that lost events have made uncertain gets no cause, since no remedy of a delay would help it.
        """
        if self.is_empty or not duration.ms or (duration.is_uncertain and not duration.touched_by):
            return duration
        length_ns = max(1, round(duration.ms * 1e6))
        added_ms_by_cause: dict[str, float] = {}
        for delay in self._index.iter_overlapping(from_ns, from_ns + length_ns):
            overlap_ns = min(delay.until_ns, from_ns + length_ns) - max(delay.from_ns, from_ns)
            added_ms = delay.added_ms * overlap_ns / length_ns + delay.lost_share * overlap_ns / 1e6
            added_ms_by_cause[delay.cause] = added_ms_by_cause.get(delay.cause, 0.0) + added_ms
        causes = [cause for cause, added_ms in added_ms_by_cause.items() if does_error_matter(duration.ms, added_ms)]
        if not causes:
            return duration
        # The larger error tells a percentile how far this sample can move it.
        return duration.mark_touched_by(causes).with_error(duration.error_ms + sum(added_ms_by_cause.values()))


def convert_path_delays(periods: Sequence[PathDelay], ended_ns: int, mock_cores: int | None = None) -> Iterator[Delay]:
    """The record learns of probes a little late, so the last period of each part is taken to last until its end.

    mock_cores: how many processor cores this computer has, if the gateways are those of a mock bench and run on it.
    """
    last_by_part = {(period.gateway, period.part): period for period in periods}
    for period in periods:
        until_ns = period.until_ns
        if period is last_by_part[period.gateway, period.part] and ended_ns - until_ns <= RECORD_LAG_NS:
            until_ns = max(until_ns, ended_ns)
        message_count = 1 if period.part == SERIAL_AGENT else MESSAGES_IN_A_ROW
        cause = PROCESSOR if mock_cores is not None and period.load > mock_cores else GATEWAY
        if period.is_slow:
            yield Delay(cause, period.from_ns, until_ns + RETRY_NS, 0.0, lost_share=1.0)
        else:
            yield Delay(cause, period.from_ns, until_ns, message_count * period.mean_ms)


def convert_processor_waits(spells: Iterable[Sequence[int]]) -> Iterator[Delay]:
    """spells: from when, until when, and for how many percent of that time a board's process had to wait."""
    for from_ns, until_ns, percent in spells:
        yield Delay(PROCESSOR, from_ns, until_ns, 0.0, lost_share=percent / 100)


def convert_disk_waits(waits: Iterable[Sequence[int]], other_delays: Sequence[Delay] = ()) -> Iterator[Delay]:
    """No latency includes such a wait. But it shifts and thins the load, on which all figures depend.

    A request also waits for the thread that writes it to the disk. So while the processor is busy, that is the cause.
    """
    busy_periods = [delay for delay in other_delays if delay.cause == PROCESSOR]
    busy_index = IntervalIndex(busy_periods, lambda delay: (delay.from_ns, delay.until_ns))
    for wait in map(DiskWait._make, waits):
        is_busy = any(True for _ in busy_index.iter_overlapping(wait.from_ns, wait.until_ns))
        yield Delay(PROCESSOR if is_busy else DISK, wait.from_ns, wait.until_ns, wait.longest_ns / 1e6)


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


def count_marks(figures: Any) -> Counter[str]:
    """For each cause, how many of these figures it has marked. They may be nested in lists and tables."""
    if isinstance(figures, list):
        return sum(map(count_marks, figures), Counter())
    if not isinstance(figures, Mapping):
        return Counter()
    # A distribution counts its touched samples even if they are too few to move any of its statistics.
    is_certain = set(figures.get(CERTAIN_KEY, ())) >= STATISTICS.keys() - {"min"}
    own_counts = Counter(() if is_certain else figures.get(TOUCHED_BY_KEY, ()))
    return sum(map(count_marks, figures.values()), own_counts)


def describe_marks(metrics: Mapping[str, Any]) -> str:
    """Names the cause that has marked the most figures in these metrics of verdict.json, and its remedy."""
    counts = count_marks(metrics)
    if not counts:
        return ""
    cause = max(CAUSES, key=lambda cause: counts[cause])
    name, remedy = CAUSES[cause]
    share = "the" if len(counts) == 1 else "most"
    note = f"{name} may be a fifth or more of {share} metrics that the report marks with ?"
    if cause == GATEWAY:
        note += f" ({describe_path_delays(metrics['bench_delay'])})"
    return f"{note}; {remedy}"
