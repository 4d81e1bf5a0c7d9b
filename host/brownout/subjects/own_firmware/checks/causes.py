"""Names an outage in the user's words, with the remedy, and with the cause as far as that was observed."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from ....checkers.analysis.run.run import Run
from ....checkers.finding import Diagnosis
from ....config.faults.outage_kinds import KNOWN_KINDS, PING_REMEDY, OutageKind, group_into_outages, name_outage
from ....config.faults.planned import PlannedFault
from ....history.types import MqttEventKind
from ....on_gateway.devices.lwip import GIVES_UP_AFTER_S
from ....util.plurals import format_times
from .uptime import event_time_ns, sorted_board_events, under_test_config
from .work_timeline import WorkTimeline

GUIDE = "docs/guides/own-firmware.md"
MIN_FUTILE_ATTEMPTS = 3


def advise(cause: str, remedy: str) -> Diagnosis:
    return Diagnosis(cause=cause, remedy=remedy)


def list_planned_faults(run: Run) -> list[PlannedFault]:
    return [
        PlannedFault(
            entry["id"], entry["kind"], entry.get("at_s", 0), entry.get("for_s", 0), (),
            parameters=entry.get("parameters", {}),
        )
        for entry in run.plan.faults
    ]  # fmt: skip


class OutageStart(NamedTuple):
    at_ns: int
    kind: str
    is_proven: bool


def list_outage_starts(run: Run) -> list[OutageStart]:
    """The planned outages that have begun, in the order of time."""
    starts = []
    for faults in group_into_outages(list_planned_faults(run)):
        if times_ns := [record.at_ns for fault in faults for record in run.fault_records.get(fault.id, ())]:
            is_proven = all(fault.id in run.effective for fault in faults)
            starts.append(OutageStart(min(times_ns), name_outage(faults), is_proven))
    return sorted(starts)


def find_last_faults(run: Run, timeline: WorkTimeline, restored_ns: int) -> list[PlannedFault]:
    """The faults whose outage was the last to begin by that time."""
    outage, planned = timeline.find_excused_period(restored_ns), {fault.id: fault for fault in list_planned_faults(run)}
    faults = timeline.find_faults(outage.from_ns, outage.until_ns) if outage else []
    return [planned.get(fault.fault) or PlannedFault(fault.fault, fault.cause, 0, 0, ()) for fault in faults]


def join_fault_names(faults: Sequence[PlannedFault]) -> str:
    return " and ".join(dict.fromkeys(fault.kind.replace("_", " ") for fault in faults))


def explain_outage(faults: Sequence[PlannedFault]) -> Diagnosis | str:
    """Returns a clause to append to a finding; empty if these faults are no known kind of outage."""
    kind = KNOWN_KINDS.get(name_outage(faults))
    return "" if kind is None else explain_kind(kind)


def explain_kind(kind: OutageKind) -> Diagnosis:
    """The kind of outage alone does not show what the program did wrong, so this names no cause."""
    return Diagnosis(f": {kind.happened}" if kind.happened else "", remedy=kind.remedy)


def describe_unnoticed_dead_connection(run: Run, board: str, from_ns: int, deadline_ns: int) -> Diagnosis | str:
    """Returns the finding if the board held a dead connection from `from_ns` to the deadline; else an empty string."""
    ending_kinds = (MqttEventKind.ATTEMPT, MqttEventKind.RESUMED, MqttEventKind.RESET, "boot", "crash")
    events = sorted_board_events(run, board, MqttEventKind.CUT, *ending_kinds)
    cut = next((event for event in reversed(events) if event_time_ns(event) <= deadline_ns), None)
    if cut is None or not cut.fields.get("for_good") or event_time_ns(cut) > from_ns:
        return ""
    cut_ns = event_time_ns(cut)
    waited_s = (deadline_ns - cut_ns) / 1e9
    if cut.fields.get("at_login"):
        detail = f"{board} waited {waited_s:.0f} s for a CONNACK that never came, from {run.moment(cut_ns)}"
        return detail + advise("it connects without a timeout", "give the socket a timeout before it logs in")
    if cut.fields.get("is_closed"):
        detail = f"{board} did not notice a closed connection in {waited_s:.0f} s, from {run.moment(cut_ns)}"
        return detail + advise(
            "it ignores the end of the stream", "connect again if a read returns b'' or raises an error"
        )
    detail = f"{board} did not notice a dead connection in {waited_s:.0f} s, from {run.moment(cut_ns)}"
    return detail + _advise_on_dead_connection(run, board, cut.received_ns, deadline_ns)


def _advise_on_dead_connection(run: Run, board: str, cut_ns: int, deadline_ns: int) -> Diagnosis:
    """A program that pings already is told what is still missing."""
    sends = sorted_board_events(run, board, MqttEventKind.UNANSWERED, MqttEventKind.STILL_SENDING)
    send_times_ns = [event.received_ns for event in sends if cut_ns <= event.received_ns <= deadline_ns]
    pings = sorted_board_events(run, board, MqttEventKind.PING)
    if not any(ping.received_ns <= deadline_ns for ping in pings):
        if not send_times_ns:
            return advise("it does not ping, or ignores a missing answer", PING_REMEDY)
        cause = f"it sends but ignores missing answers, and TCP gives up only after {GIVES_UP_AFTER_S / 60:.0f} min"
        return advise(cause, PING_REMEDY)
    if not send_times_ns:  # what a real board sends into a dead connection is not seen
        return advise(
            "it pings, but waits for the answer without a timeout, or does not miss it",
            f"give every wait a timeout, and reconnect when the broker has long been silent, as in {GUIDE}",
        )
    # It has fallen silent if it sent nothing in the last two thirds of its time.
    if 3 * (max(send_times_ns) - min(send_times_ns)) < deadline_ns - min(send_times_ns):
        return advise(
            "it pings, but then waits for the answer without a timeout",
            f"set the timeout before each wait, since umqtt's wait_msg() and check_msg() remove it; see {GUIDE}",
        )
    return advise(
        "it pings, but goes on although no answer comes",
        f"note when the broker was last heard, and reconnect when that is too long ago, as in {GUIDE}",
    )


def advise_on_futile_attempts(run: Run, board: str, from_ns: int, until_ns: int) -> Diagnosis | str:
    """For a board that tried the broker again after an outage, and so needs no advice to do that. Else empty."""
    events = sorted_board_events(run, board, MqttEventKind.ATTEMPT, MqttEventKind.LOGIN)
    kinds = [event.kind for event in events if from_ns <= event_time_ns(event) <= until_ns]
    if len(kinds) < MIN_FUTILE_ATTEMPTS or MqttEventKind.LOGIN in kinds:
        return ""
    return f", although it tried {format_times(len(kinds))}" + advise(
        "it keeps trying, but its attempts end before they log in",
        f"make a new client and socket for each attempt, and give it time to log in, as in {GUIDE}",
    )


def advise_on_memory(run: Run, board: str) -> Diagnosis | str:
    """For a project that has printed a MemoryError, as a web framework does before it answers 500. Else empty."""
    lines = sorted_board_events(run, board, "line")
    if not (under_test_config(run).program and any(line.fields["text"].startswith("MemoryError") for line in lines)):
        return ""
    return advise("it runs out of memory", "use less; if it fits your real board, set `heap_kib = 320`")
