"""What a manifest says of the times in which the host's disk has held up the clients' requests."""

from __future__ import annotations

from typing import NamedTuple

DISK_WAITS_KEY = "disk_waits"  # in a manifest, if there were any: a list of DiskWait
DISK_STALL = "waiting for its disk"  # the `how` of a failure of the host


class DiskWait(NamedTuple):
    """A spell in which requests left late. longest_ns: the longest delay of a single request."""

    from_ns: int
    until_ns: int
    longest_ns: int
