"""Names an outage in the user's words, with the usual cause if a board did not get over it. Must not judge."""

from __future__ import annotations

from collections.abc import Collection

from ...config.faults.kinds import FLICKER_KINDS, POWER_FAULTS
from ...history.types import MqttEventKind
from ..analysis.run import Run
from ..analysis.uptime import event_time_ns, sorted_board_events
from ..analysis.work_timeline import WorkTimeline

FLICKER = "the mains flickered; usual cause: the firmware takes quick power cycles for a factory reset"
# The kind of a fault -> what happened if the board booted during it, and what happened otherwise.
EXPLANATIONS = {
    "roaming": (
        "it booted before its access point; usual cause: it tries Wi-Fi only once, or stays in a setup portal",
        "its Wi-Fi was gone; usual cause: it does not wait for Wi-Fi to return, or gives up connecting",
    ),
    "broker_refuse": (
        "the broker refused its login for a while; usual cause: it takes a refusal as final, or counts its tries",
    )
    * 2,
    "broker_drop": ("its connection was reset over and over; usual cause: each reconnect leaks a socket or memory",)
    * 2,
    "broker_off": (
        "it booted before its broker, whose port did not answer; usual cause: it gives up after a timeout at startup",
        "the broker's machine was off; usual cause: it gives up after a timeout",
    ),
    "broker_kill": (
        "it booted before its broker, whose port refused it; usual cause: it connects only once, at startup",
        "the broker restarted; usual cause: it does not reconnect, or gives up when its connection is refused",
    ),
}


def find_fault_kinds(timeline: WorkTimeline, restored_ns: int) -> list[str]:
    """The kinds of the faults whose outage was the last to begin by that time."""
    outage = timeline.find_excused_period(restored_ns)
    return (
        list(dict.fromkeys(fault.kind for fault in timeline.find_faults(outage.from_ns, outage.until_ns)))
        if outage
        else []
    )


def explain_outage(fault_kinds: Collection[str]) -> str:
    """Returns a clause to append to a finding; empty if the faults' own names say it all."""
    if not FLICKER_KINDS.isdisjoint(fault_kinds):
        return f": {FLICKER}"
    has_booted = not POWER_FAULTS.isdisjoint(fault_kinds)
    explanations = (texts[0 if has_booted else 1] for kind, texts in EXPLANATIONS.items() if kind in fault_kinds)
    return next((f": {text}" for text in explanations), "")


def describe_unnoticed_dead_connection(run: Run, board: str, from_ns: int, deadline_ns: int) -> str:
    """Returns the finding if the board held a dead connection from `from_ns` to the deadline; else an empty string."""
    events = sorted_board_events(run, board, MqttEventKind.CUT, MqttEventKind.ATTEMPT, "boot")
    cut = next((event for event in reversed(events) if event_time_ns(event) <= deadline_ns), None)
    if cut is None or not cut.fields.get("for_good") or event_time_ns(cut) > from_ns:
        return ""
    keep_alive_s, cut_ns = cut.fields["keep_alive_s"], event_time_ns(cut)
    if cut.fields.get("at_login"):
        return (
            f"{board} waited {(deadline_ns - cut_ns) / 1e9:.0f} s for a CONNACK that never came, from"
            f" {run.moment(cut_ns)}; usual cause: it connects without a timeout"
        )
    cause = f"{keep_alive_s} s; usual cause: it does not ping, or ignores a missing answer" if keep_alive_s else "0"
    return (
        f"{board} did not notice a dead connection in {(deadline_ns - cut_ns) / 1e9:.0f} s, from {run.moment(cut_ns)};"
        f" its keep-alive is {cause}"
    )
