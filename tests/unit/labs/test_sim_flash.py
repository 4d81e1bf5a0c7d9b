"""The model of NOR flash: what programs, erases and cuts leave behind."""

from __future__ import annotations

import pytest
from brownout.labs.simulated.flash import BLOCK_BYTES, PowerLostError, SimFlash
from brownout_chip.torn import torn_cells
from brownout_node.core import schema
from brownout_node.storage.journal import Journal, format_genesis
from hypothesis import given, settings
from hypothesis import strategies as st


def read_flash(flash: SimFlash, block: int, offset: int, size: int) -> bytes:
    buffer = bytearray(size)
    flash.readblocks(block, buffer, offset)
    return bytes(buffer)


@given(st.integers(0, 7), st.integers(0, BLOCK_BYTES - 32), st.binary(max_size=32), st.binary(max_size=32))
def test_program_clears_bits_and_erase_sets_them(block: int, offset: int, first: bytes, second: bytes) -> None:
    flash = SimFlash(blocks=8)
    flash.writeblocks(block, first, offset)
    assert read_flash(flash, block, offset, len(first)) == first
    flash.writeblocks(block, second, offset)
    size = max(len(first), len(second))
    expected = bytes(
        first_byte & second_byte
        for first_byte, second_byte in zip(first.ljust(size, b"\xff"), second.ljust(size, b"\xff"), strict=True)
    )
    assert read_flash(flash, block, offset, size) == expected
    flash.ioctl(6, block)
    assert flash.data == b"\xff" * len(flash.data)
    assert (flash.program_count, flash.erase_count) == (2, 1)


@given(st.integers(1, 4), st.integers(0, 40))
def test_armed_cut_tears_chosen_operation(cut_operation_number: int, cut_byte: int) -> None:
    flash = SimFlash(blocks=8)
    flash.arm_power_cut(cut_operation_number, cut_byte)
    for number in range(1, cut_operation_number):
        flash.writeblocks(0, b"\0" * 32, 32 * number)
    with pytest.raises(PowerLostError):
        flash.writeblocks(1, b"\0" * 32, 0)
    set_bit_count = int.from_bytes(read_flash(flash, 1, 0, 32), "big").bit_count()
    assert set_bit_count == 256 - 8 * min(cut_byte, 32)
    assert read_flash(flash, 1, 32, 1) == b"\xff"
    flash.writeblocks(1, b"\0" * 32, 0)  # it is over
    assert read_flash(flash, 1, 0, 32) == b"\0" * 32


def test_cut_can_be_disarmed_and_hit_erase() -> None:
    flash = SimFlash(blocks=8)
    flash.arm_power_cut(1, 0)
    flash.arm_power_cut(0, 0)
    flash.writeblocks(0, b"\0" * BLOCK_BYTES)
    flash.arm_power_cut(1, 200)
    with pytest.raises(PowerLostError):
        flash.ioctl(6, 0)
    assert 0 < BLOCK_BYTES - read_flash(flash, 0, 0, BLOCK_BYTES).count(0xFF) < BLOCK_BYTES / 50


@given(st.binary(min_size=1, max_size=64), st.binary(min_size=64, max_size=64), st.integers(0, 64), st.integers(0, 9))
def test_torn_program_clears_subset_of_bits(old: bytes, new: bytes, progress: int, seed: int) -> None:
    new = new[: len(old)]
    complete = bytes(old_byte & new_byte for old_byte, new_byte in zip(old, new, strict=True))
    cells = torn_cells(old, new, progress, seed)
    assert all(
        old_byte & torn_byte == torn_byte and torn_byte & complete_byte == complete_byte
        for old_byte, complete_byte, torn_byte in zip(old, complete, cells, strict=True)
    )
    assert cells == torn_cells(old, new, progress, seed)
    assert progress < len(old) or cells == complete
    assert torn_cells(old, new, 0, seed) == old


def test_torn_erase_spreads_over_whole_block() -> None:
    """Before its middle a few bits have risen; then all have, but for stragglers, which get fewer."""
    old = bytes(4096)
    zero_bit_counts = []
    for progress in range(0, 257, 16):
        cells = torn_cells(old, None, progress, 3)
        zero_bit_counts.append(8 * 4096 - int.from_bytes(cells, "big").bit_count())
    assert zero_bit_counts[0] == 32768 > zero_bit_counts[1] and zero_bit_counts[7] >= 32768 - 2048
    assert zero_bit_counts == sorted(zero_bit_counts, reverse=True)
    assert (zero_bit_counts[8], zero_bit_counts[-2], zero_bit_counts[-1]) == (2048, 2, 0)
    mid_erase = torn_cells(old, None, 130, 3)
    first_half_count, second_half_count = (2048 - half.count(0xFF) for half in (mid_erase[:2048], mid_erase[2048:]))
    assert abs(first_half_count - second_half_count) < first_half_count / 4


def test_flash_models_lost_writes_wear_and_bit_flips() -> None:
    flash = SimFlash(blocks=8)
    flash.lost_writes = 1
    flash.writeblocks(0, b"\0")
    assert read_flash(flash, 0, 0, 1) == b"\xff"
    flash.writeblocks(0, b"\0")
    assert read_flash(flash, 0, 0, 1) == b"\0"
    flash.flip_bit(0, 3)
    assert read_flash(flash, 0, 0, 1) == b"\x08"
    flash.worn_blocks.add(2)
    with pytest.raises(OSError):
        flash.writeblocks(2, b"\0")


@given(st.integers(1, 60), st.integers(0, 300))
@settings(max_examples=100)
def test_journal_survives_cut_at_any_point(cut_operation_number: int, cut_byte: int) -> None:
    flash = SimFlash()
    format_genesis(flash, 7, 1)
    journal = Journal(flash)
    journal.open()
    flash.arm_power_cut(cut_operation_number, cut_byte)
    committed: dict[int, bytes] = {}
    in_flight: tuple[int, bytes] | None = None
    for number in range(200):
        in_flight = (100 + number % 5, b"%d" % number * 20)
        try:
            journal.append([in_flight])
        except PowerLostError:
            break
        committed[in_flight[0]] = in_flight[1]
    reopened = Journal(flash)
    reopened.open()
    assert reopened.condition == schema.JOURNAL_VALID
    assert in_flight is not None
    for key, value in committed.items():
        allowed = {value} | ({in_flight[1]} if in_flight[0] == key else set())
        assert reopened.get(key) in allowed
