"""Writes and stores to a flash file become operations that real flash could have done."""

from __future__ import annotations

import random

from brownout.power_cuts.linux.file_image import FileImage
from brownout.power_cuts.linux.flash_recording import FlashRecording
from brownout.power_cuts.target import Moment

MOMENT = Moment(0.0, 0)


def new_recording(contents: bytes = b"", sector_bytes: int = 512, page_bytes: int = 64) -> FlashRecording:
    return FlashRecording(FileImage(2048, b"\xff").with_write(0, contents), sector_bytes, page_bytes)


def list_operations(recording: FlashRecording) -> list[tuple[str, int, int]]:
    return [(operation.kind, operation.address, operation.length) for operation in recording.operations]


def test_writes_split_at_pages_and_erases_at_sectors() -> None:
    recording = new_recording()
    recording.add_write(500, bytes(100), MOMENT)
    recording.add_write(0, b"\xff" * 2048, MOMENT)
    assert list_operations(recording) == [
        *(("write", 500, 12), ("write", 512, 64), ("write", 576, 24)),
        *(("erase", 0, 512), ("erase", 512, 512)),
    ]


def test_overwrite_is_erase_then_write() -> None:
    recording = new_recording(b"old settings")
    recording.add_write(0, b"new settings", MOMENT)
    assert list_operations(recording) == [("erase", 0, 12), ("write", 0, 12)]
    assert recording.storage_after(1).read(0, 12) == b"\xff\xff\xff settings"


def test_only_stores_of_one_erase_are_merged() -> None:
    recording = new_recording(bytes(32) + b"kept" + bytes(4))
    for address, data in [(64, b"new"), (67, b"!"), (16, b"\xff" * 16), (0, b"\xff" * 16), (36, b"\xff" * 4)]:
        recording.add_store(address, data, MOMENT)
    recording.end_erasing_stores()
    assert list_operations(recording) == [("write", 64, 3), ("write", 67, 1), ("erase", 0, 32), ("erase", 36, 4)]


def test_one_byte_pages_leave_whole_bytes_in_order() -> None:
    recording = new_recording(page_bytes=1)
    recording.add_write(0, b"abc", MOMENT)
    assert [state.storage.read(0, 3) for state in recording.cut_states(0)] == [b"a\xff\xff", b"ab\xff", b"abc"]


def test_one_byte_flag_can_be_half_programmed() -> None:
    recording = new_recording()
    recording.add_write(0, b"\0", MOMENT)
    assert {state.storage.read(0, 1)[0].bit_count() for state in recording.cut_states(0)} == {4, 0}


def test_torn_bits_move_only_one_way_within_operation() -> None:
    generator, recording, flash = random.Random(1), new_recording(), bytearray(b"\xff" * 2048)
    for _ in range(60):
        address, length = generator.randrange(1900), generator.randrange(1, 100)
        flash[address : address + length] = data = generator.choice((generator.randbytes(length), b"\xff" * length))
        generator.choice((recording.add_write, recording.add_store))(address, data, MOMENT)
    recording.end_erasing_stores()
    assert recording.storage_after(len(recording.operations)).read(0, 2048) == flash
    for index, operation in enumerate(recording.operations):
        before, after = (int.from_bytes(recording.storage_after(count).read(0, 2048)) for count in (index, index + 1))
        assert before & after == (before if operation.kind == "erase" else after)
        for state in recording.cut_states(index):
            cells = int.from_bytes(state.storage.read(0, 2048))
            assert "zeroed" in state.description or not (cells ^ before) & ~(before ^ after)
            assert state.is_torn == (cells != after)


def test_first_write_can_be_cut_before_its_only_bit() -> None:
    recording = new_recording()
    recording.add_write(0, b"\xfe", MOMENT)
    assert [(state.storage.read(0, 1), state.is_torn) for state in recording.cut_states(0)] == [
        (b"\xfe", False),
        (b"\xff", True),
    ]


def test_erase_is_cut_when_zeroed_early_and_late() -> None:
    old = random.Random(1).randbytes(512)
    recording = new_recording(old)
    recording.add_write(0, b"\xff" * 512, MOMENT)
    states = recording.cut_states(0)
    sectors = [state.storage.read(0, 512) for state in states]
    zero_count = 8 * 512 - int.from_bytes(old).bit_count()
    risen_shares = [(int.from_bytes(cells) & ~int.from_bytes(old)).bit_count() / zero_count for cells in sectors]
    assert [state.is_complete for state in states].index(True) == 6  # stored names of cuts count on it
    assert bytes(512) in sectors and 1 / zero_count in risen_shares and any(0.4 < share < 0.6 for share in risen_shares)
    assert any(cells[:32] == old[:32] and share > 0.03 for cells, share in zip(sectors, risen_shares, strict=True))
    assert not recording.notes


def test_write_that_raises_bits_gets_note() -> None:
    recording = new_recording(b"old")
    recording.add_write(0, b"new", MOMENT)
    assert "AND" in recording.notes[0]
