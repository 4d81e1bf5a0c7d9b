"""The record of mishaps: boards that were missing although no fault kept them away, and when. Must not judge."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from .types import FaultRecord

ABSENCES_KEY = "absences"  # in a manifest; runs of earlier releases did not watch for them, and lack the key
BOOT_LIMITS_KEY = "boots_within_s"  # in a manifest: board -> the time that it was allowed for a boot
BEGAN_AT_KEY = "began_at"  # in the manifest of a run in real time: when its campaign began, in local time
LAB_FAILURE_KEY = "lab_failure"  # in a manifest: `from_ns` and `what` of a failure that changed what boards had stored
POWERED_NS = "powered_ns"  # in a board's entry in a fault's evidence: when the fault had given its power back
GATEWAY_AWAY = "out of reach"  # the `how` of an InfrastructureFailure of a gateway

# The causes of an absence. GONE has evidence from outside the firmware: the board's serial port has disappeared. With
# NOT_BOOTED the port is there, but no boot was reported in time, and the firmware may be to blame.
GONE, NOT_BOOTED = "gone", "not booted"


@dataclass(frozen=True)
class BoardAbsence:
    """A time in which a board was missing."""

    board: str
    cause: str
    from_ns: int  # when it was last heard from, or should have started
    noticed_ns: int  # when the run stopped counting on it
    until_ns: int | None = None  # when it was heard again; None if it was lost for good


def read_absences(manifest: Mapping[str, Any]) -> list[BoardAbsence]:
    return [BoardAbsence(**entry) for entry in manifest.get(ABSENCES_KEY, ())]


def list_overdue_boards(record: FaultRecord) -> list[str]:
    """The boards that, by this record of a fault, did not boot in time although no other fault kept them from it."""
    entries = ((board, entry) for board, entry in record.evidence.items() if isinstance(entry, Mapping))
    return [board for board, entry in entries if entry.get("booted") is False and "held_by" not in entry]


def format_time_of_day(manifest: Mapping[str, Any], at_ns: int) -> str | None:
    """A recorded time as HH:MM:SS, in the time zone of the run's host; None if the run did not take real time."""
    if BEGAN_AT_KEY not in manifest:
        return None
    elapsed_s = (at_ns - manifest["began_ns"]) / 1e9
    # The run's clock stands still while the computer sleeps.
    for failure in manifest.get("surroundings", ()):
        asleep = re.fullmatch(r"asleep for (\d+) s", failure["how"])
        if asleep and manifest["began_ns"] <= failure["from_ns"] < at_ns:
            elapsed_s += int(asleep[1])
    return f"{datetime.fromisoformat(manifest[BEGAN_AT_KEY]) + timedelta(seconds=elapsed_s):%H:%M:%S}"
