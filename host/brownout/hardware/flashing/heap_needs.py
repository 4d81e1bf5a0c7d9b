"""Estimates the heap that a 32-bit board needs for a campaign, from the protocols that it loads.

    required_heap_kib(["membership", "gossip", "vote"], frozen=False, boards=5)  ->  KiB

The result is comparable with gc.mem_alloc() + gc.mem_free() on a board. `make heap` measures and writes the tables,
with a connection to the broker; TLS needs another `TLS_KIB`. Must not query a board.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence

TLS_KIB = 25  # a connection's buffers and certificates, at most
SPARE_KIB = 10  # MicroPython's own modules take about 3 KiB, and campaigns differ from the measured ones
LOAD_KIB = 6  # the part of that which an ESP32 under load, with events on its cable, was seen to hold
RECORDER_KIB = 4  # the part of each row that records the board's inputs, which an ESP32 does only on request
# An emulated ESP32 that is idle and connected holds this much less than its row, apart from what worst_case.py counts.
IDLE_BELOW_NEED_KIB = 7
MACHINE_CODE_KIB = 38  # what a Pico holds beyond its row, since parts of its firmware are machine code

# <heap>
# Protocols -> KiB, with the firmware as files and frozen into the image.
NEEDS = {
    "membership gossip vote": (110, 44),
    "membership vote breaker": (101, 42),
    "adversary byzantine": (131, 66),
    "membership commit": (88, 38),
    "vote commit": (108, 46),
    "membership gossip vote recovery": (112, 44),
    "gossip": (85, 35),
    "membership vote hand_over": (100, 41),
    "lifeguard gossip vote": (114, 46),
    "membership mirror": (91, 42),
    "membership sampling": (91, 43),
    "membership stake": (101, 42),
    "membership work": (88, 40),
}
# Protocol -> bytes of compiled files that it brings, and bytes of heap for each, as files and frozen.
SIZES = {
    "adversary": 3357,
    "breaker": 3016,
    "byzantine": 21329,
    "commit": 9646,
    "gossip": 13161,
    "hand_over": 3375,
    "lifeguard": 5760,
    "membership": 3666,
    "mirror": 6666,
    "recovery": 2413,
    "sampling": 3984,
    "stake": 20717,
    "vote": 18205,
    "work": 6261,
}
FACTORS = (1.45, 0.45)
# The roster that was measured with, and KiB for each further board.
ROSTER = 5
BOARD_KIB = 0.13
# </heap>


def required_heap_kib(protocols: Sequence[str], *, frozen: bool, boards: int, custom_bytes: int = 0) -> int:
    """Returns the KiB of heap that a 32-bit board needs for a campaign with these protocols and this many boards.

    frozen: the firmware is part of the board's image, so its code takes no heap.
    custom_bytes: the compiled size (.mpy) of the user's own protocols, which are never frozen.

    An unmeasured combination counts as the nearest measured one plus the extra code, which tends to overestimate.
    """
    column = 1 if frozen else 0
    requested_protocols = _select_shipped_protocols(protocols)
    # Each row has its own campaign's load, so one with more protocols may be lower.
    rows = _find_measured_rows(requested_protocols) or list(NEEDS)
    base_kib = min(_heap_upper_bound_kib(row.split(), requested_protocols, column) for row in rows)
    roster_kib = BOARD_KIB * max(0, boards - ROSTER)
    return math.ceil(base_kib + SPARE_KIB + roster_kib + FACTORS[0] * custom_bytes / 1024)


def _select_shipped_protocols(protocols: Sequence[str]) -> set[str]:
    return {name for name in protocols if name in SIZES or any(name in row.split() for row in NEEDS)}


def _find_measured_rows(protocols: set[str]) -> list[str]:
    return [row for row in NEEDS if set(row.split()) == protocols]


def _heap_upper_bound_kib(
    measured_protocols: Collection[str], requested_protocols: Collection[str], column: int
) -> float:
    """Returns the measured need of `measured_protocols`, plus the code of any further requested protocols."""
    extra_bytes = sum(SIZES.get(name, 0) for name in requested_protocols if name not in measured_protocols)
    return NEEDS[" ".join(measured_protocols)][column] + FACTORS[column] * extra_bytes / 1024
