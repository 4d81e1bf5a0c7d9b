"""Computes how much of a 32-bit board's heap the code in an .mpy file uses while its module is loaded.

This is what freezing saves: frozen code stays in flash, while the rest of a module (functions, classes, globals) uses
the same heap either way. Names are counted separately, since modules share them. As in MicroPython's own loader, every
piece takes whole blocks of 16 bytes. This module must not run any of the code.
"""

from __future__ import annotations

BLOCK = 16
WORD = 4
STR, BYTES, INT, TUPLE = 5, 6, 7, 10  # kinds of constants; lower numbers have no data
LOAD_NAME = 0x11  # the first opcode of a class body; functions never use it


def code_bytes(data: bytes) -> int:
    """Returns the heap bytes that stay allocated. Raises ValueError unless this is an .mpy file of version 6."""
    if data[:2] != b"M\x06":
        raise ValueError("not an .mpy file of version 6")
    return _Reader(data).module()


def _blocks(size: int) -> int:
    return -(-size // BLOCK) * BLOCK


class _Reader:
    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 4

    def _number(self) -> int:
        value = 0
        while True:
            byte = self._data[self._at]
            self._at += 1
            value = value << 7 | byte & 127
            if byte < 128:
                return value

    def module(self) -> int:
        names, constants = self._number(), self._number()
        for _ in range(names):
            size = self._number()
            if not size & 1:  # odd: a name that is built into MicroPython
                self._at += (size >> 1) + 1
        taken = _blocks(2 * names + WORD * constants)
        taken += sum(self._constant() for _ in range(constants))
        return taken + self._code(runs_once=True)

    def _constant(self) -> int:
        kind = self._data[self._at]
        self._at += 1
        if kind < STR:
            return 0
        size = self._number()
        if kind == TUPLE:
            return _blocks(2 * WORD + WORD * size) + sum(self._constant() for _ in range(size))
        self._at += size + (kind in (STR, BYTES))
        return BLOCK + (_blocks(size + 1) if kind in (STR, BYTES) else BLOCK if kind == INT else 0)

    def _code(self, runs_once: bool = False) -> int:
        """Returns the heap of a function and those nested in it. A module or class body is freed after it has run."""
        head = self._number()
        size = head >> 3
        code = self._data[self._at : self._at + size]
        self._at += size
        runs_once = runs_once or code[_start(code)] == LOAD_NAME
        inner = [self._code() for _ in range(self._number())] if head & 4 else []
        if runs_once:
            return sum(inner)
        return _blocks(size) + (_blocks(WORD * len(inner)) + BLOCK * len(inner) if inner else 0) + sum(inner)


def _start(code: bytes) -> int:
    """Returns the offset of a function's first instruction, after its prelude."""
    at = 0
    while code[at] & 128:  # the signature
        at += 1
    at += 1
    shift = info = cells = 0
    while True:
        byte = code[at]
        at += 1
        info |= (byte & 126) >> 1 << shift
        cells |= (byte & 1) << shift // 6
        shift += 6
        if byte < 128:
            return at + info + cells
