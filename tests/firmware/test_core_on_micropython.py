"""Codec, random numbers, clock, configuration and journal: MicroPython must print what CPython prints."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

VECTORS_SCRIPT = Path(__file__).with_name("core_vectors.py")
FIRMWARE = VECTORS_SCRIPT.parent.parent.parent / "firmware"


@pytest.mark.rest
def test_micropython_output_matches_cpython(run_micropython: Callable[..., str]) -> None:
    script = VECTORS_SCRIPT.read_text()
    cpython_result = subprocess.run(
        [sys.executable, "-c", f"import sys\nsys.path[:0] = [{str(FIRMWARE)!r}]\n" + script],
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    expected = cpython_result.stdout.splitlines()
    actual = run_micropython(script).splitlines()
    assert len(expected) > 800
    for number, (expected_line, actual_line) in enumerate(zip(expected, actual, strict=False)):
        assert actual_line == expected_line, f"line {number}"
    assert len(actual) == len(expected)


CODEC_SPEED_SCRIPT = """
import time
from brownout_node.core import codec, schema

fields = (5, 0, b"12345678")
data = codec.encode_message(7, 1, 3, 1000, schema.PREVOTE, fields)
best = 1000000
for _ in range(200):
    start = time.ticks_us()
    for _ in range(20):
        codec.decode_message(codec.encode_message(7, 1, 3, 1000, schema.PREVOTE, fields))
    best = min(best, time.ticks_diff(time.ticks_us(), start))
print(best // 20)
"""


def test_prevote_round_trip_takes_under_100_us(run_micropython: Callable[..., str]) -> None:
    assert int(run_micropython(CODEC_SPEED_SCRIPT)) < 100


JOURNAL_MEMORY_SCRIPT = """
import gc
from brownout_node.storage.journal import Journal, format_genesis
from nor import BLOCK, Nor, Region

flash = Region(Nor(32), 0, 32 * BLOCK)
format_genesis(flash, 1, 1)
journal = Journal(flash)
journal.open()
value = bytes(45)
gc.collect()
empty = gc.mem_alloc()
for number in range(200):
    journal.append([(0x200 + number, value)])
    journal.maintain()
gc.collect()
filled = gc.mem_alloc()
for number in range(4000):
    journal.append([(0x200 + number % 200, value)])
    journal.maintain()
gc.collect()
print(filled - empty, gc.mem_alloc() - filled)
"""


def test_journal_memory_is_small_and_stable(run_micropython: Callable[..., str]) -> None:
    filled_bytes, growth_bytes = map(int, run_micropython(JOURNAL_MEMORY_SCRIPT, standins=True).split())
    assert filled_bytes < 8192
    assert growth_bytes < 1024
