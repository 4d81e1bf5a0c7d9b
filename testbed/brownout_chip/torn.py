"""Models the contents of NOR flash after power fails during an operation. Every backend uses this model.

    torn_cells(b"\\xff" * 256, page, 12, seed=1)  ->  a program of `page` that lost power after 12 of its 256 parts
    torn_cells(sector, None, 200, seed=1)        ->  an erase, which is counted in 256 parts
    weakly_written_cells(b"\\xff" * 256, page, 50, seed=1)  ->  a program on a weak supply: 1 bit in 50 stayed at 1
    misread_cells(page, 1000, seed=1)  ->  a read on a weak supply: 1 bit in 1000 is wrong

A program drives all cells of its page at once, so the bits that have already changed to 0 can be anywhere in the page.
In an erase, most cells change to 1 together halfway through. A few are early, and a few straggle: on an STM32F103, one
in 22 old zeros remains, and 15 us later one in 300. Must not know what is stored, or use any randomness other than its
seed.
"""

from __future__ import annotations

ERASE_PARTS = 256
_UINT64_MASK = 2**64 - 1


def torn_cells(old_cells: bytes, data: bytes | None, part: int, seed: int = 0) -> bytes:
    """Returns the cells after `part` parts of programming `data` (one part per byte), or of an erase (None)."""
    size_bytes = len(old_cells)
    old_bits = int.from_bytes(old_cells, "little")
    if data is None:
        all_ones = (1 << 8 * size_bytes) - 1
        if part >= ERASE_PARTS:
            return b"\xff" * size_bytes
        zero_bits = all_ones & ~old_bits
        if part < ERASE_PARTS // 2:  # from one in 32768 to one in 16
            early_count = max(1, zero_bits.bit_count() >> (4 + (ERASE_PARTS // 2 - 1 - part) // 11)) if part else 0
            return (old_bits | _sample_set_bits(zero_bits, size_bytes, early_count, seed)).to_bytes(
                size_bytes, "little"
            )
        # from one in 16 to one in 32768
        straggler_count = zero_bits.bit_count() >> (4 + (part - ERASE_PARTS // 2) // 11)
        return (all_ones & ~_sample_set_bits(zero_bits, size_bytes, max(straggler_count, 1), seed)).to_bytes(
            size_bytes, "little"
        )
    bits_to_clear = old_bits & ~int.from_bytes(data, "little")
    if part >= size_bytes:
        return (old_bits & ~bits_to_clear).to_bytes(size_bytes, "little")
    return (
        old_bits & ~_sample_set_bits(bits_to_clear, size_bytes, bits_to_clear.bit_count() * part // size_bytes, seed)
    ).to_bytes(size_bytes, "little")


def has_rising_bits(old_cells: bytes, new_cells: bytes) -> bool:
    """Whether this change needs an erase."""
    return bool(int.from_bytes(new_cells, "little") & ~int.from_bytes(old_cells, "little"))


def weakly_written_cells(old_cells: bytes, data: bytes | None, one_in: int, seed: int) -> bytes:
    """Returns the cells after programming `data`, or an erase (None), with one bit in `one_in` stuck; 0: none."""
    size_bytes = len(old_cells)
    old_bits = int.from_bytes(old_cells, "little")
    new_bits = (1 << 8 * size_bytes) - 1 if data is None else old_bits & int.from_bytes(data, "little")
    stuck_count = ((old_bits ^ new_bits).bit_count() + _splitmix64(seed) % one_in) // one_in if one_in else 0
    return (new_bits ^ _sample_set_bits(old_bits ^ new_bits, size_bytes, stuck_count, seed)).to_bytes(
        size_bytes, "little"
    )


def misread_cells(cells: bytes, one_in: int, seed: int) -> bytes:
    """Returns what a read of these cells gives if one bit in `one_in` is read incorrectly."""
    result, state = bytearray(cells), _splitmix64(seed)
    for _ in range((8 * len(cells) + state % one_in) // one_in):
        state = _splitmix64(state)
        bit_index = state % (8 * len(cells))
        result[bit_index // 8] ^= 1 << bit_index % 8
    return bytes(result)


def _splitmix64(seed: int) -> int:
    """Returns a 64-bit number that depends on every bit of the seed: one step of splitmix64."""
    state = (seed + 1) * 0x9E3779B97F4A7C15 & _UINT64_MASK
    state = (state ^ state >> 30) * 0xBF58476D1CE4E5B9 & _UINT64_MASK
    state = (state ^ state >> 27) * 0x94D049BB133111EB & _UINT64_MASK
    return state ^ state >> 31


def _sample_set_bits(bits: int, size_bytes: int, count: int, seed: int) -> int:
    """Picks `count` of the set bits in `bits`, pseudo-randomly from the seed."""
    positions = [
        byte_index * 8 + bit
        for byte_index, byte in enumerate(bits.to_bytes(size_bytes, "little"))
        if byte
        for bit in range(8)
        if byte >> bit & 1
    ]
    chosen_bits, state = 0, (seed + 1) * 0x9E3779B97F4A7C15 & _UINT64_MASK
    for index in range(min(count, len(positions))):
        state ^= state << 13 & _UINT64_MASK
        state ^= state >> 7
        state ^= state << 17 & _UINT64_MASK
        swap_index = index + state % (len(positions) - index)
        positions[index], positions[swap_index] = positions[swap_index], positions[index]
        chosen_bits |= 1 << positions[index]
    return chosen_bits
