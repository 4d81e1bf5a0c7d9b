"""The kinds of outage that a user's own firmware should survive, and which of them a campaign's faults are.

Faults that overlap in the plan are one outage. Its kind follows from those faults alone, so no campaign can claim a
kind that it does not try.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple, TypeVar

from .lengths import TimedFault

POWER_CUT, WRITE_CUT, FLICKER = "power cut", "power cut in a write", "flickering power"
MANY_RECONNECTS, RETAINED_COMMAND = "many reconnects", "retained command"
OTHER_CHANNEL = "router on another channel"  # not among OUTAGE_KINDS, since it matters only beside ESP-NOW
POWER_CUT_FAULTS = ("cut", "cycle", "blackout")
_ACCESS_POINT = "a virtual MicroPython board, or an access point that Brownout controls"
_PROJECT = "a virtual MicroPython board"
_RETRY = "after an error, close the socket and connect again, without a limit on the tries"
_RETRY_AT_BOOT = "make the first connection in the same loop that reconnects"
PING_REMEDY = "ping, and reconnect if no answer comes"
_LOAD = "write to a new file and rename it, and start with defaults if loading fails"


class OutageKind(NamedTuple):
    """fault: as `_describe_fault` names it. at_boot: the board restarts while that lasts.

    happened: for a finding, unless the faults' names say it all. remedy: the usual one, if the board fails.
    needs: equipment that many rigs lack.
    """

    fault: str
    happened: str
    remedy: str
    at_boot: bool = False
    needs: str = ""


OUTAGE_KINDS = {
    POWER_CUT: OutageKind("cut", "", _LOAD),
    WRITE_CUT: OutageKind("cut_mid_write", "", _LOAD, needs="emulated flash"),
    "broker restart": OutageKind(
        "broker_kill", "the broker restarted",
        _RETRY),
    "login refused": OutageKind(
        "broker_refuse", "the broker refused its login for a while",
        "try again after a refusal too, without a limit"),
    "login unanswered": OutageKind(
        "broker_refuse: no answer", "the broker did not answer its login",
        _RETRY),
    "long outage": OutageKind(
        "broker_refuse: tries", "the broker refused its login for a long time",
        "keep trying for ever, with a delay of at most a minute"),
    MANY_RECONNECTS: OutageKind(
        "broker_drop", "its connection was reset over and over",
        "close the old socket, and connect again in a loop, not by recursion"),
    "Wi-Fi lost": OutageKind(
        "roaming", "its Wi-Fi was gone",
        "join Wi-Fi again if it is gone, and go on after any error of a socket", needs=_ACCESS_POINT),
    "path lost, then returns": OutageKind(
        "isolate: resumes", "no packet passed for a while", _RETRY),
    "router restart, resets TCP": OutageKind(
        "isolate: reset", "the router forgot its connection", _RETRY),
    "connection dropped silently": OutageKind(
        "isolate", "its connection was dropped silently", _RETRY),
    "Wi-Fi without internet": OutageKind(
        "isolate: no internet", "the router lost its uplink",
        _RETRY, needs=_PROJECT),
    "broker stopped at boot": OutageKind(
        "broker_kill", "it booted before its broker, whose port refused it",
        _RETRY_AT_BOOT, at_boot=True),
    "broker unreachable at boot": OutageKind(
        "broker_off", "it booted before its broker, whose port did not answer",
        _RETRY_AT_BOOT, at_boot=True),
    "no Wi-Fi at boot": OutageKind(
        "roaming", "it booted before its access point",
        "keep trying to join Wi-Fi until it is there", at_boot=True, needs=_ACCESS_POINT),
    "Wi-Fi without internet at boot": OutageKind(
        "isolate: no internet", "it booted before the router had its uplink",
        "repeat name lookups, NTP and the first connection until they succeed", at_boot=True, needs=_PROJECT),
    RETAINED_COMMAND: OutageKind(
        "retained_command", "", "check each command, and ignore or clear retained ones", at_boot=True),
    FLICKER: OutageKind(
        "power_flap", "the mains flickered", "ask for a button as well before erasing the settings"),
}  # fmt: skip
POWER_KINDS = (POWER_CUT, WRITE_CUT, FLICKER)
NEW_FILE_CUT, SLOW_JOIN, OLD_STAMPS = "power cut in a new file", "slow Wi-Fi join", "old timestamps"
_SLOW_JOIN = OutageKind(
    "slow_join", "joining Wi-Fi took several seconds", "give each join 15 s, and then try again")  # fmt: skip
_KINDS_AT_ANY_TIME = {
    SLOW_JOIN: _SLOW_JOIN,
    "web server refuses": OutageKind(
        "web_error: refused", "its web server refused the connection", "send a request again later if it fails"),
    "web server silent": OutageKind(
        "web_error: silent", "its web server did not answer",
        "give each request a `timeout`, and go on if that runs out"),
    "web server answers 503": OutageKind(
        "web_error: 503", "its web server answered with status 503", "check the status before using an answer"),
}  # fmt: skip
# These need a MicroPython project. EN 303 645 does not ask for them, and a verdict lists only those that were planned.
PROJECT_KINDS = {
    **_KINDS_AT_ANY_TIME,
    **{f"{name} at boot": kind._replace(at_boot=True) for name, kind in _KINDS_AT_ANY_TIME.items()},
    NEW_FILE_CUT: OutageKind("cut_new_file", "a new file was left empty", _LOAD),
    OLD_STAMPS: OutageKind(
        "age", "its timestamps grew 6.3 days old", "renew the timestamp, or keep a flag once its time has passed"),
    "silent visitor": OutageKind(
        "silent_visitor: stays", "a visitor connected and sent nothing",
        "give each accepted socket a timeout, and close it if that runs out"),
    "visitor leaves early": OutageKind(
        "silent_visitor: leaves", "a visitor left without a request", "close the connection if a read returns nothing"),
}  # fmt: skip
_END_OF_STREAM = "take a read that returns too few bytes for a lost connection, and connect again after any exception"
# The stream ends in order, so a read returns nothing instead of raising an error. Likewise listed only if planned.
CLOSING_KINDS = {
    "login closed": OutageKind("broker_refuse: closed", "its connection was closed at the login", _END_OF_STREAM),
    "connection closed": OutageKind("broker_drop: closed", "the broker closed its connection", _END_OF_STREAM),
}
KNOWN_KINDS = OUTAGE_KINDS | PROJECT_KINDS | CLOSING_KINDS


FaultT = TypeVar("FaultT", bound=TimedFault)


def group_into_outages(faults: Iterable[FaultT]) -> list[list[FaultT]]:
    outages: list[list[FaultT]] = []
    end_s = 0.0
    for fault in sorted(faults, key=lambda fault: fault.at_s):
        if not outages or (fault.at_s >= end_s and fault.at_s > outages[-1][-1].at_s):
            outages.append([])
        outages[-1].append(fault)
        end_s = max(end_s, fault.end_s)
    return outages


def name_outage(faults: Sequence[TimedFault]) -> str:
    """A key of KNOWN_KINDS, or else the names of the faults."""
    if any("channel" in fault.parameters for fault in faults):
        return OTHER_CHANNEL
    restarts = [fault for fault in faults if fault.kind in (*POWER_CUT_FAULTS, "reset")]
    booted_s = max((fault.end_s for fault in restarts), default=-1.0)
    lasting = [fault for fault in faults if fault.end_s > booted_s]
    descriptions, at_boot = {*map(_describe_fault, lasting or restarts)}, bool(lasting and restarts)
    if _SLOW_JOIN.fault in descriptions:  # the access point goes away only to make the boards join again
        descriptions.discard("roaming")
    names = (name for name, kind in KNOWN_KINDS.items() if ({kind.fault}, kind.at_boot) == (descriptions, at_boot))
    return next(names, " with ".join(sorted({fault.kind for fault in faults})))


def _describe_fault(fault: TimedFault) -> str:
    if fault.parameters.get("reason") == "no answer":
        return f"{fault.kind}: no answer"
    if fault.parameters.get("reason") in ("closed", "closed afterwards"):
        return f"{fault.kind}: closed"
    if fault.parameters.get("tries", 1) > 1:
        return f"{fault.kind}: tries"
    if (way := fault.parameters.get("way", "dropped")) != "dropped":
        return f"{fault.kind}: {way}"
    return "cut" if fault.kind in POWER_CUT_FAULTS else fault.kind
