"""The record of when the host did not keep up, and of when the boards kept it busy. Must not judge."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

HOST_LAG_KEY = "host_lag"  # in the manifest
# Its lists of periods. Earlier releases have only the first.
LATE_KEY, BRIEF_STANDSTILLS_KEY, FLOODS_KEY = PERIOD_KEYS = ("late_ns", "standstills_ns", "floods")
FLOOD_MESSAGES_PER_S = 300  # of all boards together


class Flood(NamedTuple):
    """A period in which the host received that many messages from the boards."""

    from_ns: int
    until_ns: int
    messages: int


def read_floods(manifest: Mapping[str, Any]) -> list[Flood]:
    return [Flood(*entry) for entry in manifest.get(HOST_LAG_KEY, {}).get(FLOODS_KEY, ())]


def read_brief_standstills(manifest: Mapping[str, Any]) -> list[tuple[int, int]]:
    entries = manifest.get(HOST_LAG_KEY, {}).get(BRIEF_STANDSTILLS_KEY, ())
    return [(from_ns, until_ns) for from_ns, until_ns in entries]
