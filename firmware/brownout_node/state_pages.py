"""Gives the host all that `observe` returns, in pages. Boards load this when the host first asks.

A value is a letter for its type, a decimal number and a colon. For a container the number counts the values that
follow, two for each entry of a dictionary; otherwise it counts the bytes that follow. So [7, "a"] is `l2:i1:7s1:a`.
Unlike the reports of observations.py, this rounds nothing and leaves nothing out.
"""

import struct

from .core import const

_PIECE_BYTES = const(128)
_PIECES_PER_PAGE = const(3)
_PAGE_BYTES = const(384)
_MAX_NEW_PIECES = const(12)
# A block of this size is held while the copy is made, so that the board can go on working beside the copy.
_RESERVE_BYTES = const(2048)
_CONTAINER_LETTERS = {tuple: "t", list: "l", dict: "d", set: "e", frozenset: "z"}


class Pages:
    """A copy of one value. It is kept in small pieces, which fit into the gaps of a fragmented heap.

    Raises TypeError if the value is not plain, and MemoryError.
    """

    def __init__(self, value):
        self._pieces = []
        self._size = 0
        reserve = _reserve_block()
        _write_value(value, self)
        del reserve
        self.count = (self._size + _PAGE_BYTES - 1) // _PAGE_BYTES

    def append(self, data):
        start = 0
        while start < len(data):
            index, offset = self._size // _PIECE_BYTES, self._size % _PIECE_BYTES
            if index == len(self._pieces):
                # One by one, they would lie scattered among the garbage of this work, and leave no large gap.
                self._pieces += [bytearray(_PIECE_BYTES) for _ in range(min(index + 1, _MAX_NEW_PIECES))]
            size = min(_PIECE_BYTES - offset, len(data) - start)
            self._pieces[index][offset : offset + size] = data[start : start + size]
            self._size += size
            start += size

    def take(self, page):
        """Returns that page, and frees the earlier ones. None if it has been freed."""
        first = page * _PIECES_PER_PAGE
        if page >= self.count or self._pieces[first] is None:
            return None
        for index in range(first):
            self._pieces[index] = None
        data = b"".join([bytes(piece) for piece in self._pieces[first : first + _PIECES_PER_PAGE]])
        if page == self.count - 1:
            del self._pieces[first + _PIECES_PER_PAGE :]
        return data[: self._size - page * _PAGE_BYTES]


def _reserve_block():
    """The largest block there is, up to _RESERVE_BYTES."""
    size = _RESERVE_BYTES
    while size > _PAGE_BYTES:
        try:
            return bytearray(size)
        except MemoryError:
            size = size * 3 // 4
    return bytearray(size)


def _write_value(value, pages):
    kind = type(value)
    if kind in _CONTAINER_LETTERS:
        pages.append(("%s%d:" % (_CONTAINER_LETTERS[kind], len(value) * (2 if kind is dict else 1))).encode())
        for item in value:
            _write_value(item, pages)
            if kind is dict:
                _write_value(value[item], pages)
        return
    if value is None:
        letter, data = "n", b""
    elif kind is bool:
        letter, data = "o", b"1" if value else b""
    elif kind is int:
        letter, data = "i", str(value).encode()
    elif kind is float:
        letter, data = "f", struct.pack(">d", value)
    elif kind is str:
        letter, data = "s", value.encode()
    elif kind is bytes or kind is bytearray:
        letter, data = "b", value
    else:
        raise TypeError("returned a value of type %s" % kind.__name__)
    pages.append(("%s%d:" % (letter, len(data))).encode())
    pages.append(data)
