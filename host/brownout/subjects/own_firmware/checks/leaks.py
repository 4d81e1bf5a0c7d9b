"""Finds free memory that falls with each reconnect. Only virtual MicroPython boards report theirs.

A program may also fill a buffer as time goes by. What it loses per second while it stays connected is therefore not
blamed on its reconnects.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import pairwise
from typing import Any

from ....checkers.analysis.run.run import Run
from ....checkers.evidence import Findings
from ....config.faults.kinds import kinds_where
from ....history.finding_kinds import Rule
from .causes import advise

LEAK_CAUSE = "it keeps an old client, socket, task or buffer after each reconnect"
LEAK_REMEDY = "create them once, or drop every reference to the old ones"
SETTLING_LOGINS = 2  # the first reconnects may load modules, or fill caches for good
GROUP_COUNT, MIN_GROUP_SIZE = 4, 2
MIN_LEAK_BYTES = 200  # per reconnect
MIN_CONNECTION_MS = 2000  # a shorter one does not show what the program loses per second
RECONNECTING_KINDS = kinds_where(lambda kind: kind.group == "broker" and kind.is_intermittent)


def report_leak(run: Run, board: str, findings: Findings) -> None:
    memory = run.manifest.memory.get(board, {})
    leak_bytes = measure_leak(memory) if memory else None
    if leak_bytes is None:
        return
    (_, first_bytes), *_, (_, last_bytes) = logins = memory["logins"]
    drops = [outage for outage in run.outages if outage.kind in RECONNECTING_KINDS]
    findings.wrong(
        f"the free memory of {board} fell with each reconnect, from {first_bytes / 1024:.0f} to {last_bytes / 1024:.0f}"
        f" KB in {len(logins) - 1}"
        + advise(f"{LEAK_CAUSE}, and loses about {round(leak_bytes, -1):.0f} bytes each time", LEAK_REMEDY),
        {"board": board, **({"at_s": round(run.undone_ns(drops[0]) / 1e9, 6)} if drops else {})},
        rule=Rule.LEAK,
    )


def measure_leak(memory: Mapping[str, Any]) -> float | None:
    """The bytes that are lost per reconnect; None unless the loss is large, and goes on to the end.

    memory: `logins`, with (time in ms, free bytes) of each, and `longest_connection`, its ms and the bytes lost in it.
    """
    connected_ms, lost_bytes = memory["longest_connection"]
    bytes_per_ms = max(0, lost_bytes) / connected_ms if connected_ms >= MIN_CONNECTION_MS else 0
    free_bytes = [free + bytes_per_ms * now_ms for now_ms, free in memory["logins"][SETTLING_LOGINS:]]
    size = len(free_bytes) // GROUP_COUNT
    if size < MIN_GROUP_SIZE:
        return None
    # The collector may keep garbage for a while, so each group of logins counts with its best.
    free_bytes = free_bytes[-size * GROUP_COUNT :]
    peaks = [max(free_bytes[start : start + size]) for start in range(0, len(free_bytes), size)]
    falls = sorted((earlier - later) / size for earlier, later in pairwise(peaks))
    return float(falls[len(falls) // 2]) if falls[0] >= MIN_LEAK_BYTES else None
