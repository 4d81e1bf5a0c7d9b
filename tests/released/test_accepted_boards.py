"""A board that an earlier release flashed is not refused because the firmware has grown since."""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Any

import pytest
from brownout.errors import RigError
from brownout.hardware.flashing import heap_needs
from brownout.hardware.flashing.board_heap import STOCK_ESP32_HEAP, BoardHeap, HeapFit, require_enough_heap

# The tables of commit 1f8463e9.
RELEASED_TABLES = {
    "NEEDS": {
        "membership gossip vote": (100, 43),
        "membership vote breaker": (92, 40),
        "adversary byzantine": (129, 66),
        "membership commit": (81, 34),
        "vote commit": (99, 43),
        "membership gossip vote recovery": (100, 42),
        "gossip": (78, 34),
        "membership vote hand_over": (92, 39),
        "lifeguard gossip vote": (101, 42),
        "membership mirror": (88, 42),
        "membership sampling": (90, 46),
        "membership stake": (93, 40),
        "membership work": (82, 36),
    },
    "SIZES": {
        "adversary": 3334,
        "breaker": 2953,
        "byzantine": 21125,
        "commit": 9307,
        "gossip": 9600,
        "hand_over": 3240,
        "lifeguard": 5688,
        "membership": 3586,
        "mirror": 6597,
        "recovery": 6695,
        "sampling": 3973,
        "stake": 15826,
        "vote": 13178,
        "work": 6221,
    },
    "FACTORS": (1.42, 0.45),
}


def draw_board(rng: random.Random) -> dict[str, Any]:
    """Returns arguments of require_enough_heap, for a board whose memory is about what its protocols need."""
    if rng.random() < 0.6:
        protocols = rng.choice(list(RELEASED_TABLES["NEEDS"])).split()
    else:
        protocols = rng.sample(list(RELEASED_TABLES["SIZES"]), rng.randint(1, 4))
    board_count = rng.randint(3, 60)
    uses_romfs = rng.random() < 0.2
    size_kib = heap_needs.required_heap_kib(protocols, frozen=False, boards=board_count) - rng.randint(0, 30)
    heaps = [
        STOCK_ESP32_HEAP,
        BoardHeap(size_kib * 1024, 32, uses_romfs=uses_romfs),
        BoardHeap(round(size_kib / 0.7) * 1024, 64, uses_romfs=uses_romfs),
    ]
    return {
        "heap": rng.choice(heaps),
        "protocols": protocols,
        "board_count": board_count,
        "mqtt_settings": rng.choice([None, {"tls": None}]),
        "has_recorder": rng.random() < 0.5,
    }


def find_fit(board: dict[str, Any], tolerated_kib: int = 0) -> HeapFit | None:
    try:
        return require_enough_heap(
            "b1",
            estimate_heap_kib=heap_needs.required_heap_kib,
            releases=("", ""),
            tolerated_kib=tolerated_kib,
            **board,
        )
    except RigError:
        return None


def find_released_fits(boards: Sequence[dict[str, Any]]) -> list[HeapFit | None]:
    with pytest.MonkeyPatch.context() as patch:
        for name, table in RELEASED_TABLES.items():
            patch.setattr(heap_needs, name, table)
        return [find_fit(board) for board in boards]


def test_board_that_was_accepted_is_at_most_warned_of() -> None:
    rng = random.Random(1)
    boards = [draw_board(rng) for _ in range(3000)]
    warned_count = refused_count = 0
    for board, released_fit in zip(boards, find_released_fits(boards), strict=True):
        fit = find_fit(board, heap_needs.heap_growth_kib(board["protocols"]))
        if fit is None:
            assert released_fit is None, board
            refused_count += 1
        else:
            assert fit.may_run_out == (find_fit(board) is None), board
            warned_count += fit.may_run_out
    assert warned_count > 100 and refused_count > 100
