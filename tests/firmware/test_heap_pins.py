"""The pins that keep an ESP32's heap from giving a piece back, under the real MicroPython.

The heap here has one area, of which the firmware is told only the beginning. A "piece" is the next stretch of it. So
blocks are handed out in the same order as on a chip, and an object's address says which piece it is in.
"""

from __future__ import annotations

import random

import pytest

SCRIPT = """
import gc
from brownout_node.ports import esp_memory

PIECE_BLOCKS = 300
old_area = [None] * 3000
pieces = [[None] * PIECE_BLOCKS for _ in range({piece_count})]
bounds = [[0, 0] for _ in pieces]

def fill(slots):
    gc.collect()
    for index in range((heap_bytes - gc.mem_alloc()) // esp_memory._BLOCK_BYTES):
        slots[index] = (index,)

def count_pins(first_address, last_address):
    count = 0
    for pin in [pair[0] for pair in esp_memory._pins] + [esp_memory._early_pins]:
        while pin:
            count += first_address <= id(pin) <= last_address
            pin = pin[0]
    return count

def main():
    global heap_bytes
    gc.collect()
    heap_bytes = gc.mem_alloc() + 2500 * esp_memory._BLOCK_BYTES
    esp_memory.take_pieces(0)

    # Between two ticks, the heap takes pieces and fills them. Then the old area has room again, but they have none.
    fill(old_area)
    for index in range(len(pieces)):
        heap_bytes += PIECE_BLOCKS * esp_memory._BLOCK_BYTES
        fill(pieces[index])
        bounds[index][0] = id(pieces[index][0])
        bounds[index][1] = id(pieces[index][0]) + (PIECE_BLOCKS - 1) * esp_memory._BLOCK_BYTES
    for index in range({old_free_blocks}):
        old_area[index] = None
    for _ in range({check_count}):
        esp_memory.pin_new_pieces()
    print("done while full:", len(esp_memory._pins))

    for piece, first_block, block_count in {frees}:
        for index in range(first_block, first_block + block_count):
            pieces[piece][index] = None
        esp_memory.pin_new_pieces()
        print("pinned:", count_pins(*bounds[piece]) >= 2)

    for piece in pieces:
        for index in range(PIECE_BLOCKS):
            piece[index] = None
    for _ in range(3):
        esp_memory.pin_new_pieces()
    print("done:", len(esp_memory._pins), all([count_pins(*pair) >= 2 for pair in bounds]))

heap_bytes = 0
esp_memory._measure_heap = lambda: (heap_bytes, 0)
esp_memory.free = lambda: 0
main()
"""


@pytest.mark.parametrize("seed", range(12))
def test_full_piece_is_pinned_once_it_has_room(run_micropython, seed: int) -> None:
    draw = random.Random(seed)
    piece_count = draw.randint(1, 2)
    order = draw.sample(range(piece_count), piece_count)
    frees = tuple((piece, draw.randrange(250), draw.randint(10, 50)) for piece in order)
    script = SCRIPT.format(
        piece_count=piece_count, old_free_blocks=draw.randint(500, 2000), check_count=draw.randint(1, 5), frees=frees
    )
    lines = run_micropython(script, standins=True).splitlines()
    assert lines == ["done while full: 0", *["pinned: True"] * piece_count, "done: 1 True"]
