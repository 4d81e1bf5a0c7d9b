"""Measures how long boards' processes waited for a processor, using the kernel's scheduler statistics.

This distinguishes a board that was late because the machine was busy from one that is slow by itself; its ticks look
the same in both cases. Must not judge: the checkers do that, using the intervals recorded here.
"""

from __future__ import annotations

import json
import os
from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, NamedTuple

from ..history.types import InfrastructureFailure

POLL_INTERVAL_S = 0.5
STARVED_FRACTION = 0.5  # of the time between two polls; a process that waits for less keeps up
MAX_INTERVALS = 1000  # the oldest are forgotten first
STANDSTILL_S = 2.0  # a gap this long between polls means that the lab itself stalled, and its links carried nothing


class StarvedInterval(NamedTuple):
    """An interval, on the monotonic clock, in which a board's process waited longer than the bound."""

    from_ns: int
    until_ns: int
    worst_percent: int


def parse_schedstat_wait(text: str) -> int | None:
    """Returns the second number of /proc/PID/schedstat: nanoseconds spent runnable but not running.

    Returns None if the text is malformed or all zeros: then the kernel does not count, or nothing has run yet.
    """
    fields = text.split()
    if len(fields) != 3 or not all(field.isascii() and field.isdigit() for field in fields):
        return None
    return int(fields[1]) if any(map(int, fields)) else None


def read_processor_wait_ns(pid: int) -> int | None:
    """The total time a process has waited for a processor; None if it is gone, or the kernel does not count."""
    try:
        return parse_schedstat_wait(Path(f"/proc/{pid}/schedstat").read_text(encoding="utf-8"))
    except OSError:
        return None


def is_process_suspended(pid: int) -> bool:
    """Whether a signal has stopped this process."""
    try:
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[0] == b"T"
    except OSError:
        return False


class StarvationMonitor:
    """Polls the boards' processes to find intervals in which they were starved of processor time.

    The kernel counts a wait only when it ends, so a long one may have begun before the previous poll. A late poll also
    counts as a wait.
    """

    def __init__(self) -> None:
        self.starved_intervals: deque[StarvedInterval] = deque(maxlen=MAX_INTERVALS)
        self.standstills: deque[tuple[str, int, int]] = deque(maxlen=MAX_INTERVALS)  # who, from when, until when
        self._last_poll_ns: int | None = None
        self._last_waits_ns: Mapping[int | str, int] = {}

    def poll(
        self,
        now_ns: int,
        pids: Iterable[int],
        stopped_boards: Iterable[str] = (),
        other_waits_ns: Mapping[str, int] | None = None,
    ) -> None:
        """Polls these processes; call it every POLL_INTERVAL_S. stopped_boards: the boards that are suspended.

        other_waits_ns: anything else that boards wait for, such as a slow reader of their console -> their total wait.
        """
        waits_ns: dict[int | str, int] = {
            pid: wait_ns for pid in pids if (wait_ns := read_processor_wait_ns(pid)) is not None
        }
        self.record_waits(
            now_ns,
            waits_ns | {cause: wait_ns for cause, wait_ns in (other_waits_ns or {}).items() if wait_ns},
            stopped_boards,
        )

    def record_waits(self, now_ns: int, waits_ns: Mapping[int | str, int], stopped_boards: Iterable[str] = ()) -> None:
        """waits_ns: pid -> its total wait in nanoseconds. A pid that is new since the last poll counts from 0."""
        previous_poll_ns, previous_waits_ns = self._last_poll_ns, self._last_waits_ns
        self._last_poll_ns, self._last_waits_ns = now_ns, waits_ns
        if previous_poll_ns is None:
            return
        if now_ns - previous_poll_ns > STANDSTILL_S * 1e9:
            self.standstills.append(("lab", previous_poll_ns, now_ns))
        for board in stopped_boards:
            since_ns = next(
                (
                    start_ns
                    for name, start_ns, end_ns in self.standstills
                    if (name, end_ns) == (board, previous_poll_ns)
                ),
                None,
            )
            if since_ns is not None:
                self.standstills.remove((board, since_ns, previous_poll_ns))
            self.standstills.append((board, previous_poll_ns if since_ns is None else since_ns, now_ns))
        worst_wait_ns = max((wait_ns - previous_waits_ns.get(pid, 0) for pid, wait_ns in waits_ns.items()), default=0)
        worst_wait_ns = max(worst_wait_ns, now_ns - previous_poll_ns - int(POLL_INTERVAL_S * 1e9))
        if worst_wait_ns > STARVED_FRACTION * (now_ns - previous_poll_ns):
            self._add_starved_interval(min(previous_poll_ns, now_ns - worst_wait_ns), now_ns, worst_wait_ns)

    def _add_starved_interval(self, from_ns: int, until_ns: int, worst_wait_ns: int) -> None:
        """Adds an interval, merging it with any that it touches or overlaps."""
        percent = 100 * worst_wait_ns // (until_ns - from_ns)
        while self.starved_intervals and self.starved_intervals[-1].until_ns >= from_ns:
            earlier = self.starved_intervals.pop()
            from_ns, percent = min(earlier.from_ns, from_ns), max(earlier.worst_percent, percent)
        self.starved_intervals.append(StarvedInterval(from_ns, until_ns, percent))

    def to_json(self) -> dict[str, Any] | None:
        """The intervals and standstills as plain data; None if the kernel does not count."""
        if not self._last_waits_ns:
            return None
        return {
            "cores": os.cpu_count(),
            "bound_percent": round(100 * STARVED_FRACTION),
            "spells": [list(interval) for interval in self.starved_intervals],
            "standstills": [list(interval) for interval in self.standstills],
        }


def mock_bench_starvation_file(address: str) -> Path:
    """The file in which a mock bench on this machine keeps its `to_json`. address: of any of its gateways or boards.

    Each mock bench has a network 10.x.0.0/16 of its own. That identifies it even by a rig file that the user wrote.
    """
    network = ".".join(address.split(".")[:2])
    return Path(f"/run/brownout-bench-{network}.json")


def read_mock_bench_starvation(address: str) -> dict[str, Any] | None:
    """Returns what the mock bench with this address has measured; None for a real bench, which has no such file."""
    try:
        return dict(json.loads(mock_bench_starvation_file(address).read_bytes()))
    except (OSError, ValueError):
        return None


def starvation_and_failure_manifest_entries(
    starvation: Mapping[str, Any] | None, failures: Iterable[InfrastructureFailure], run_start_ns: int = 0
) -> dict[str, Any]:
    """Builds a manifest's `surroundings` and `processor` from a lab's `to_json` and failures seen elsewhere.

    run_start_ns: the start of the run, on the clock that both use. Anything that had ended by then is left out.
    """
    processor = dict(starvation or {})
    standstills = [
        InfrastructureFailure(name, "at a standstill", *times) for name, *times in processor.pop("standstills", ())
    ]
    surroundings = [
        asdict(
            replace(failure, from_ns=max(0, failure.from_ns - run_start_ns), until_ns=failure.until_ns - run_start_ns)
        )
        for failure in (*failures, *standstills)
        if failure.until_ns > run_start_ns
    ]
    if starvation is None:
        return {"surroundings": surroundings}
    intervals = [
        [start_ns - run_start_ns, end_ns - run_start_ns, percent]
        for start_ns, end_ns, percent in processor["spells"]
        if end_ns > run_start_ns
    ]
    return {"surroundings": surroundings, "processor": {**processor, "spells": intervals}}
