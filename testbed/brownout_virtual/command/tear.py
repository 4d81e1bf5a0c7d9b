"""Computes what a power cut inside one change to a flash file leaves behind, from the file before and after it.

Bits that changed to 1 were erased; if bits only changed to 0, they were programmed. brownout_chip.torn models the
cells. Bytes that the change left alone are never touched, since the emulated flash's sector layout is unknown. Must not
produce a state that real flash could not be in, because correct firmware would be blamed for it.
"""

from __future__ import annotations

from typing import Any

from brownout_chip.torn import ERASE_PARTS, torn

PAGE_BYTES = 256
SECTOR_BYTES = 4096
BLOCK_BYTES = 128 << 10  # a longer erase proceeds block by block, and power fails in the first block
ERASED = b"\xff"


def tear(before: bytes, after: bytes, byte: int, seed: int, *, is_one_write: bool) -> tuple[bytes, dict[str, Any]]:
    """Returns the file's content after power failed `byte` bytes into the change, and the evidence for the cut.

    is_one_write: the change came from one system call. Otherwise it is a series of stores to a mapped file whose order
    is unknown. Only an erase that must have preceded all of them is torn then.
    """
    if len(after) < len(before):
        return after, {"operation": "truncate", "at": len(after), "torn": False}
    before = before.ljust(len(after), ERASED)
    old, new = int.from_bytes(before, "little"), int.from_bytes(after, "little")
    if old == new:
        return after, {"operation": "extend", "torn": False}
    first, end = _span(old ^ new)
    risen = new & ~old
    evidence = {"operation": "erase" if risen else "program", "at": first, "of": end - first, "torn": True}
    if not (is_one_write or (risen and _is_one_erase(_span(risen), first, end))):
        return after, {**evidence, "operation": "several stores", "torn": False}
    if risen:
        end = min(end, first + BLOCK_BYTES)
        cells, byte = _erase(before[first:end], after[first:end], byte, seed)
    else:
        cells, byte = _program(before[first:end], after[first:end], first, byte, seed)
    return before[:first] + cells + before[end:], {**evidence, "bytes": byte}


def _span(bits: int) -> tuple[int, int]:
    """Returns the index of the first byte that has one of these bits, and the index after the last."""
    return ((bits & -bits).bit_length() - 1) // 8, (bits.bit_length() + 7) // 8


def _is_one_erase(risen: tuple[int, int], first: int, end: int) -> bool:
    """Whether all changed bytes lie in one sector, in the pages that were certainly erased."""
    in_pages = first // PAGE_BYTES == risen[0] // PAGE_BYTES and (end - 1) // PAGE_BYTES == (risen[1] - 1) // PAGE_BYTES
    return in_pages and first // SECTOR_BYTES == (end - 1) // SECTOR_BYTES


def _erase(old: bytes, new: bytes, byte: int, seed: int) -> tuple[bytes, int]:
    """Tears an erase. Data overwritten in place must have been erased first; the cut comes late in that erase."""
    part = min(byte, ERASE_PARTS)
    if any(was != now != 0xFF for was, now in zip(old, new, strict=True)):
        part = (ERASE_PARTS + part) // 2
    cells = torn(bytes(0xFF if was == now else was for was, now in zip(old, new, strict=True)), None, part, seed)
    return bytes(was if was == now else cell for was, now, cell in zip(old, new, cells, strict=True)), part


def _program(old: bytes, new: bytes, at: int, byte: int, seed: int) -> tuple[bytes, int]:
    """Pages are programmed in turn: those before the cut are complete, one is torn, and the rest are untouched."""
    if byte >= len(new):
        byte = len(new) // 2
    page = byte - (at + byte) % PAGE_BYTES
    begin, end = max(page, 0), page + PAGE_BYTES
    return new[:begin] + torn(old[begin:end], new[begin:end], byte - begin, seed) + old[end:], byte
