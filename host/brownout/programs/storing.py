"""Values that a program stores, as records of its board's journal; and stores that follow something that has left.

A board's step makes all its records durable before anything leaves. A program may do it the other way round, which is
the bug that a power cut shows, so each of its stores stands among the messages of a step, addressed to STORE; whoever
carries the step out appends it to the journal when its turn comes.
"""

from __future__ import annotations

import heapq
import struct
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from .lines import LONGEST_NAME, STORE_BYTES

STORE = 0x3FFFFFFF  # no board and no client has that number
FIRST_KEY = 0x40000
KEYS_A_VALUE = 64  # in a row; a longer value has as many again in each further bank
BANK = 1 << 22  # keys
LAST_KEY = 1 << 28  # that a journal takes
MOST_VALUES = 60_000  # whose keys fit into a bank
_PIECE_BYTES = 1000  # that a record of the journal holds
PAGE_BYTES = 200  # of values in a page, about
_RECORD = struct.Struct("<Ii")
FORGOTTEN = -1

Records = list[tuple[int, bytes | None]]


def packed(records: Records) -> bytes:
    """Records as one message to STORE."""
    return b"".join(
        _RECORD.pack(key, FORGOTTEN) if value is None else _RECORD.pack(key, len(value)) + value
        for key, value in records
    )


def unpacked(data: bytes) -> Records:
    records: Records = []
    at = 0
    while at < len(data):
        key, size = _RECORD.unpack_from(data, at)
        at += _RECORD.size
        records.append((key, None if size == FORGOTTEN else data[at : at + size]))
        at += max(0, size)
    return records


def pages_of(messages: Iterable[tuple[int, bytes]]) -> int:
    """How many pages of the journal the stores among a step's messages take, as a recorded node counts them."""
    return sum(len(data) // PAGE_BYTES + 1 for to, data in messages if to == STORE)


def journal_bytes(store_bytes: int) -> int:
    """The flash that a store of that size needs; 0 where that of a board suffices.

    A journal fills two fifths of its flash at most, keeps what is replaced until the new value is whole, and adds 8
    bytes to each record.
    """
    return 0 if store_bytes <= STORE_BYTES else 5 * (store_bytes + 8 * min(MOST_VALUES, store_bytes // 4))


def values_in(journal: Any) -> dict[str, tuple[int, str]]:
    """name -> (which keys are its own, the value's JSON): what is durable. journal: has `keys` and `get`."""
    pieces: dict[int, list[bytes]] = {}
    for key in journal.keys(FIRST_KEY, LAST_KEY):
        pieces.setdefault((key % BANK - FIRST_KEY) // KEYS_A_VALUE, []).append(journal.get(key))
    found = {}
    for place, parts in pieces.items():
        name, _, value = b"".join(parts).partition(b"\0")
        found[name.decode()] = place, value.decode()
    return found


class Stored:
    """Where in the journal the values of a program lie: each has some keys for its own, and is cut into pieces.

    values: as `values_in` finds them at a boot. most_bytes: of all values with their names.
    """

    def __init__(self, values: Mapping[str, tuple[int, str]], most_bytes: int = STORE_BYTES) -> None:
        self._most_bytes = most_bytes
        self._places = {name: (place, len(f"{name}\0{value}".encode())) for name, (place, value) in values.items()}
        self._bytes = sum(size for _, size in self._places.values())
        taken = {place for place, _ in values.values()}
        self._free = sorted(set(range(max(taken, default=0))) - taken)  # a heap of the unused places between the others

    def records(self, values: Mapping[str, str | None]) -> Records:
        """What makes these the values of their names; None forgets one. ValueError where they are too large."""
        return [record for name, value in values.items() for record in self._records_of(name, value)]

    def _records_of(self, name: str, value: str | None) -> Iterator[tuple[int, bytes | None]]:
        if not 0 < len(name) <= LONGEST_NAME or "\0" in name:
            raise ValueError(f"stores under a name of {len(name)} characters; 1 to {LONGEST_NAME} are allowed")
        place, before = self._places.pop(name, (None, 0))
        data = b"" if value is None else f"{name}\0{value}".encode()
        self._bytes += len(data) - before
        if self._bytes > self._most_bytes:
            raise ValueError(f"stores {self._bytes} bytes; store_bytes in [program] allows {self._most_bytes}")
        if place is None:
            if value is None:
                return
            place = heapq.heappop(self._free) if self._free else len(self._places)
            if place >= MOST_VALUES:
                raise ValueError(f"stores more than {MOST_VALUES} values")
        if value is None:
            heapq.heappush(self._free, place)
        else:
            self._places[name] = place, len(data)
        first = FIRST_KEY + place * KEYS_A_VALUE
        for at in range(0, max(before, len(data)), _PIECE_BYTES):
            bank, piece = divmod(at // _PIECE_BYTES, KEYS_A_VALUE)
            yield first + bank * BANK + piece, data[at : at + _PIECE_BYTES] or None
