"""Leaves a program about as much free heap in one piece as its chip has.

The host's heap is larger than the chip's, because objects take more room with 64 bits. A buffer does not, so without a
divider one would fit here that fits on no board.
"""

import gc

_CHIP_SHARE = 2 / 3  # of the host's free heap
_WORD_BYTES = 8
_DIVIDER_WORDS = 62
_LOADING_GARBAGE_BYTES = 64 * 1024
_dividers = []


def load_compactly(load):
    """Calls a function that imports stand-ins. Collections on the way keep them together at the heap's start."""
    earlier_threshold = gc.threshold()
    gc.threshold(_LOADING_GARBAGE_BYTES)
    load()
    gc.threshold(earlier_threshold)
    gc.collect()


def divide():
    """Puts a small object behind the largest piece that a program may have."""
    gc.collect()
    piece_bytes = int(gc.mem_free() * _CHIP_SHARE)
    piece, fillers = [], []
    try:
        piece = [None] * (piece_bytes // _WORD_BYTES)
        # Objects fill the gaps from the heap's start, so a leap in their addresses shows the first behind the piece.
        while len(fillers) < 2 or id(fillers[-1]) - id(fillers[-2]) < piece_bytes:
            fillers.append((None,) * _DIVIDER_WORDS)
        _dividers.append(fillers[-1])
    except MemoryError:
        pass  # the heap is divided already
    finally:
        piece.clear()
        fillers.clear()
        gc.collect()
