"""Aligns the cells of a table for a terminal. No cell is ever cut short."""

from __future__ import annotations

from collections.abc import Sequence


def pad_columns(rows: Sequence[Sequence[str]], *, are_numbers: bool = False) -> list[list[str]]:
    """Pads each cell to the width of its column.

    are_numbers: the first column has names, and the others have numbers, which are set flush right.
    """
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    pad = str.rjust if are_numbers else str.ljust
    return [[row[0].ljust(widths[0]), *map(pad, row[1:], widths[1:])] for row in rows]
