"""What the firmware does for a Pico W's TLS and for an ESP32's PSRAM, under the real MicroPython's allocator."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
from lwip_board import run_board_script

ROOT = Path(__file__).resolve().parents[2]
# Lasting objects come and go in a crowded heap, while connections are made and lost.
RECONNECT_SCRIPT = """
import gc, io, random, board_tls
from brownout_node.transport.trust import TlsRoom

context = board_tls.SSLContext(board_tls.PROTOCOL_TLS_CLIENT)
room, lasting = TlsRoom(), [None] * 150
filler = bytearray(gc.mem_free() - 60000)
gc.threshold(32768)

def work():
    for _ in range(random.randrange(200)):
        lasting[random.randrange(len(lasting))] = bytes(random.randrange(200))

def reconnect():
    for count in range(150):
        work()
        stream = io.BytesIO()
        room.release()
        try:
            connection = context.wrap_socket(stream, "broker", False)
        except OSError:
            return count
        work()
        connection.close()
        if KEEPS_ROOM:
            room.hold()
        connection = None
    return "all"

random.seed(SEED)
print(reconnect())
"""
# The areas that the heap has not taken yet are held by lists. A request that fails frees the next, as py/gc.c adds one.
PSRAM_SCRIPT = """
import gc, random

class Chip:
    HEAP_DATA, held_bytes, system_bytes = 4, 0, 7000 * 1024
    collect, enable, disable = gc.collect, gc.enable, gc.disable
    def mem_alloc():
        return gc.mem_alloc() - Chip.held_bytes
    def mem_free():
        return gc.mem_free() + Chip.system_bytes
    def idf_heap_info(_kind):
        return [(0, Chip.system_bytes, Chip.system_bytes, 0)]

sys.modules["gc"] = sys.modules["esp32"] = Chip
from brownout_node.ports import esp_memory
from uctypes import addressof

gc.collect()
first = [None] * ((224 * 1024 - gc.mem_alloc()) // 8)
markers, areas, rest = [], [], None
for kib in (224, 448, 896):
    markers.append((None,) * 1000)  # too large for a gap, so it lies just before its area
    areas.append([None] * (kib * 128))
for size in (65536, 1024, 1):
    try:
        while True:
            rest = (rest,) * size
    except MemoryError:
        pass
first.clear()
Chip.held_bytes = gc.mem_alloc() - 100000
heap_kib = 112

def allocate(size):  # sizes are doubled, since a block has 32 bytes here and 16 on the chip
    global heap_kib
    while True:
        try:
            return [None] * (size // 4)
        except MemoryError:
            size_of_area = 8 * len(areas[0])
            areas.pop(0).clear()
            Chip.held_bytes -= size_of_area
            Chip.system_bytes -= size_of_area
            heap_kib *= 2

random.seed(SEED)
esp_memory.take_pieces(0)
stores = None
for number in range(600):
    stores = (stores, allocate(160))
    if number % 4 == 0:
        allocate(random.randrange(50001)).clear()
    esp_memory.pin_new_pieces()
    assert len(esp_memory._pins) == 3 - len(areas)
print(heap_kib, all([id(pin) > id(marker) for pin, marker in zip(esp_memory._pins, markers)]))
"""


def run_in_heap(micropython, heap, script, **values):
    path = [str(ROOT / "firmware"), str(ROOT / "testbed/brownout_virtual/rom")]
    preamble = f"import sys\nsys.path[:0] = {path!r}\n" + "".join(
        f"{name} = {value}\n" for name, value in values.items()
    )
    command = [micropython, "-X", f"heapsize={heap}", "-c", preamble + script]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout.split()


@pytest.mark.parametrize("seed", range(8))
def test_tls_always_finds_its_buffers_again(micropython, seed):
    assert run_in_heap(micropython, "200k", RECONNECT_SCRIPT, SEED=seed, KEEPS_ROOM=True) == ["all"]


def test_without_the_room_tls_does_not(micropython):
    results = [run_in_heap(micropython, "200k", RECONNECT_SCRIPT, SEED=seed, KEEPS_ROOM=False) for seed in range(4)]
    assert any(result != ["all"] for result in results)


@pytest.mark.parametrize("seed", range(4))
def test_temporaries_leave_the_heap_in_psram_small_and_each_area_gets_one_pin(micropython, seed):
    heap_kib, has_pins_in_new_areas = run_in_heap(micropython, "2m", PSRAM_SCRIPT, SEED=seed)
    assert 112 < int(heap_kib) < 512 and has_pins_in_new_areas == "True"


def test_board_with_psram_makes_no_economies_and_walks_its_heap_once_a_second(run_micropython):
    script = """
import esp32, gc
esp32.regions = [(4200000, 4100000, 4063232, 4100000)]
del sys.modules["brownout_node.ports.esp_memory"]
memory = Port.memory = __import__("brownout_node.ports.esp_memory", None, None, ("start",))
board = boot(protocols=[])
run(board, 1000)
walks = []

class CountingGc:
    collect, threshold = gc.collect, gc.threshold
    def mem_alloc():
        walks.append(Link.now_ms)
        return gc.mem_alloc()
    def mem_free():
        walks.append(Link.now_ms)
        return gc.mem_free()

memory.gc = shell.gc = CountingGc
run(board, 21000)
report(walks=len(walks), economies=[board.guard, memory.separators], ring=board.telemetry.room, up=board.mqtt.connected)
"""
    results = run_board_script(run_micropython, "esp32", script)[1]
    assert results == {"walks": 20, "economies": [None, None], "ring": 24 * 1024, "up": True}
