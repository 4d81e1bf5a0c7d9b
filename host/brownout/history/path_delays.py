"""The record of how long a bench's own programs kept messages waiting. Must not judge."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

PATH_DELAYS_KEY = "path_delays"  # in the manifest of a run on a bench; earlier releases did not measure them
RECORD_LAG_NS = 10_000_000_000  # while a run goes on, its record may lack the probes of this much time


@dataclass(frozen=True)
class PathDelay:
    """What the probes of one part of a gateway took in one period."""

    gateway: str
    part: str  # as on_gateway/path_probe.py names it
    from_ns: int
    until_ns: int
    probes: int
    mean_ms: float
    worst_ms: float
    is_slow: bool  # slow enough for the boards' timeouts to run out
    load: float  # the gateway's highest load average
    messages_per_s: float | None = None  # into its proxy and out of it; None if it has none that counts them


def read_path_delays(manifest: Mapping[str, Any]) -> list[PathDelay]:
    return [PathDelay(**entry) for entry in manifest.get(PATH_DELAYS_KEY, ())]
