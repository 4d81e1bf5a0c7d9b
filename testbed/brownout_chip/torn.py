"""Models the contents of NOR flash after power fails during an operation. Every rung uses this model.

    torn(b"\\xff" * 256, page, 12, seed=1)  ->  a program of `page` that lost power after 12 of 256 parts of its time
    torn(sector, None, 200, seed=1)        ->  an erase, which is counted in 256 parts
    weak(b"\\xff" * 256, page, 50, seed=1)  ->  a program on a weak supply: 1 bit in 50 stayed at 1
    misread(page, 1000, seed=1)            ->  a read on a weak supply: 1 bit in 1000 is wrong

A program drives all cells of its page at once, so the bits that have already changed to 0 can be anywhere in the page.
In an erase, most cells change to 1 together halfway through, and a few straggle: on an STM32F103, one in 22 old zeros
remains, and 15 us later one in 300. Must not know what is stored, or use any randomness other than its seed.
"""

from __future__ import annotations

ERASE_PARTS = 256
_MOST = 2**64 - 1


def torn(before: bytes, data: bytes | None, part: int, seed: int = 0) -> bytes:
    """Returns the cells after `part` parts of programming `data` (one part per byte), or of an erase (None)."""
    size = len(before)
    old = int.from_bytes(before, "little")
    if data is None:
        ones = (1 << 8 * size) - 1
        if part >= ERASE_PARTS:
            return b"\xff" * size
        if part < ERASE_PARTS // 2:
            return before
        zeros = ones & ~old
        count = zeros.bit_count() >> (4 + (part - ERASE_PARTS // 2) // 11)  # from one in 16 to one in 32768
        return (ones & ~_some(zeros, size, max(count, 1), seed)).to_bytes(size, "little")
    falls = old & ~int.from_bytes(data, "little")
    if part >= size:
        return (old & ~falls).to_bytes(size, "little")
    return (old & ~_some(falls, size, falls.bit_count() * part // size, seed)).to_bytes(size, "little")


def weak(before: bytes, data: bytes | None, one_in: int, seed: int) -> bytes:
    """Returns the cells after programming `data`, or an erase (None), with one bit in `one_in` stuck; 0: none."""
    size = len(before)
    old = int.from_bytes(before, "little")
    new = (1 << 8 * size) - 1 if data is None else old & int.from_bytes(data, "little")
    count = ((old ^ new).bit_count() + _draw(seed) % one_in) // one_in if one_in else 0
    return (new ^ _some(old ^ new, size, count, seed)).to_bytes(size, "little")


def misread(cells: bytes, one_in: int, seed: int) -> bytes:
    """Returns what a read of these cells gives if one bit in `one_in` is read incorrectly."""
    read, state = bytearray(cells), _draw(seed)
    for _ in range((8 * len(cells) + state % one_in) // one_in):
        state = _draw(state)
        place = state % (8 * len(cells))
        read[place // 8] ^= 1 << place % 8
    return bytes(read)


def _draw(seed: int) -> int:
    """Returns a 64-bit number that depends on every bit of the seed: one step of splitmix64."""
    state = (seed + 1) * 0x9E3779B97F4A7C15 & _MOST
    state = (state ^ state >> 30) * 0xBF58476D1CE4E5B9 & _MOST
    state = (state ^ state >> 27) * 0x94D049BB133111EB & _MOST
    return state ^ state >> 31


def _some(bits: int, size: int, count: int, seed: int) -> int:
    """Picks `count` of the set bits in `bits`, pseudo-randomly from the seed."""
    places = [
        at * 8 + bit
        for at, byte in enumerate(bits.to_bytes(size, "little"))
        if byte
        for bit in range(8)
        if byte >> bit & 1
    ]
    chosen, state = 0, (seed + 1) * 0x9E3779B97F4A7C15 & _MOST
    for done in range(min(count, len(places))):
        state ^= state << 13 & _MOST
        state ^= state >> 7
        state ^= state << 17 & _MOST
        other = done + state % (len(places) - done)
        places[done], places[other] = places[other], places[done]
        chosen |= 1 << places[done]
    return chosen
