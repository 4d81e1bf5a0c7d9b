"""`struct` of a 32-bit board, whose native `l`, `L` and `P` have four bytes."""

import struct

from . import meet


def _narrow(layout):
    layout = layout if isinstance(layout, str) else str(layout, "ascii")
    if layout[:1] in "<>!=":
        return layout
    narrow_layout = layout.replace("l", "i").replace("L", "I").replace("P", "I")
    if narrow_layout != layout:
        meet("short long")
    return narrow_layout


def _with_narrow_layout(function):
    return lambda layout, *arguments: function(_narrow(layout), *arguments)


calcsize, pack, pack_into, unpack, unpack_from = map(
    _with_narrow_layout, (struct.calcsize, struct.pack, struct.pack_into, struct.unpack, struct.unpack_from)
)
