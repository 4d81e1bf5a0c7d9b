"""What real chips do that programs tend to overlook. The lab notes each fact that a board meets, for its findings.

tests/system/test_chip_facts.py has the source of each.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

MANIFEST_KEY = "chip_facts"  # board -> the facts that it met
# The stand-ins in rom/lib report the first four by these names.
LATE_NOTICE, NO_RSSI, SHORT_LONG, EMPTY_RECEIVE = "late notice", "no rssi", "short long", "empty receive"
SEARCHING, OTHER_CHANNEL, SHORT_QUEUE = "searching", "other channel", "short queue"
ABORTED_REQUEST = "aborted request"
LONG_SILENCE_S = 320.0  # longer than ESP-NOW's `recv` waits by default


class ChipFact(NamedTuple):
    """needs_lost_wifi: it can explain only a failure in an outage of Wi-Fi."""

    text: str
    remedy: str
    needs_lost_wifi: bool = True


# Of those that a run has met, the first is the likeliest cause.
CHIP_FACTS = {
    NO_RSSI: ChipFact('status("rssi") raises OSError on an ESP32 that is not joined', "catch that error"),
    OTHER_CHANNEL: ChipFact(
        "stations follow a router to another channel, and their ESP-NOW peers stay behind",
        "give the router a fixed channel, or have the peers search all channels",
    ),
    SEARCHING: ChipFact(
        "a station misses ESP-NOW messages while it searches for its access point",
        "set config(reconnects=0), and try to join only now and then",
    ),
    ABORTED_REQUEST: ChipFact(
        "an ESP32 that loses Wi-Fi aborts the request that it is serving", "catch OSError around each request"
    ),
    LATE_NOTICE: ChipFact(
        "isconnected() stays true for 6 s after an ESP32 has lost its access point",
        "expect any call to fail and any message to be lost, whatever isconnected() says",
    ),
    EMPTY_RECEIVE: ChipFact(
        "ESP-NOW's recv() returns (None, None) after five minutes without a message",
        "test the message for None",
        needs_lost_wifi=False,
    ),
    SHORT_QUEUE: ChipFact(
        "a socket keeps only 6 datagrams on an ESP32, and 4 on a Pico W",
        "read more often, or send fewer at once",
        needs_lost_wifi=False,
    ),
    SHORT_LONG: ChipFact(
        "struct's l and L have 4 bytes on a board", "use q or Q for larger numbers", needs_lost_wifi=False
    ),
}


def describe_likeliest_fact(facts_by_board: Mapping[str, Sequence[str]], fault_kinds: Collection[str]) -> str:
    """A sentence to append to a finding in an outage with these faults; empty if no fact can explain it."""
    for name, fact in CHIP_FACTS.items():
        boards = [board for board, names in facts_by_board.items() if name in names]
        if boards and ("roaming" in fault_kinds or not fact.needs_lost_wifi):
            return f". It may rest on this, which {boards[0]} met: {fact.text}; {fact.remedy}"
    return ""
