"""The record of mishaps: errors of the equipment, and boards that the run had to do without. Must not judge."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from .types import FaultRecord

ABSENCES_KEY = "absences"  # in a manifest; runs of earlier releases did not watch for them, and lack the key
EQUIPMENT_FAILURES_KEY = "equipment_failures"  # in a manifest, if there were any
BOOT_LIMITS_KEY = "boots_within_s"  # in a manifest: board -> the time that it was allowed for a boot
BEGAN_AT_KEY = "began_at"  # in the manifest of a run in real time: when its campaign began, in local time
LAB_FAILURE_KEY = "lab_failure"  # in a manifest: `from_ns` and `what` of a failure that changed what boards had stored
POWERED_NS = "powered_ns"  # in a board's entry in a fault's evidence: when the fault had given its power back
BOARD_GATEWAYS_KEY = "board_gateways"  # in the manifest: board -> the gateways of its port and of its switch
# A gateway that is back still counts as away for at least this long, until the events that waited have arrived.
MIN_GATEWAY_SETTLING_NS = 2_000_000_000
GATEWAY_AWAY = "out of reach"  # the `how` of an InfrastructureFailure of a gateway
RESUMES_KEY = "resumes"  # in a manifest: `from_ns` and `until_ns` of each break after which the run was resumed
BROKER_STALLED = "there and did not answer"  # the `how` of an InfrastructureFailure of a broker
HOST_AWAY = "away from the run"  # the `how` of the InfrastructureFailure that stands for such a break

# The causes of an absence. GONE has evidence from outside the firmware: the board's serial port has disappeared. With
# NOT_BOOTED the port is there, but no boot was reported in time, and the firmware may be to blame.
GONE, NOT_BOOTED = "gone", "not booted"
# With these two, the run has set aside a board that may well be running. NO_PORT: it is still heard through the broker,
# but the events that checks need go by cable. STUCK: the equipment did not undo what a fault had done to it.
NO_PORT, STUCK = "no port", "stuck"


@dataclass(frozen=True)
class BoardAbsence:
    """A time in which a board was missing."""

    board: str
    cause: str
    from_ns: int  # when it was last heard from, or should have started
    noticed_ns: int  # when the run stopped counting on it
    until_ns: int | None = None  # when it was heard again; None if it was lost for good
    fault: str = ""  # if it is STUCK: the id of the fault, and its kind
    fault_kind: str = ""
    power_cycles_ns: Sequence[int] = ()  # when the run tried to bring it back


@dataclass(frozen=True)
class EquipmentFailure:
    """An error that a driver, gateway, port or link has raised during the run."""

    step: str  # what the run was doing, for people: "f02 (cut)", or "the final healing"
    error: str
    from_ns: int
    fault: str = ""
    boards: Sequence[str] = ()  # those that the failed command may have changed
    until_ns: int | None = None  # when the run had dealt with it; None while it is still trying
    is_given_up: bool = False  # the step was not completed

    def describe(self) -> str:
        text = f"the equipment failed in {self.step}: {self.error}"
        if self.until_ns is None:
            return f"{text}; trying again"
        return f"{text}; the fault went on" if self.fault and not self.is_given_up else text


def read_equipment_failures(manifest: Mapping[str, Any]) -> list[EquipmentFailure]:
    return [EquipmentFailure(**entry) for entry in manifest.get(EQUIPMENT_FAILURES_KEY, ())]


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
