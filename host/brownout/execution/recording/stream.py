"""Parses the recording of one boot into the board's inputs, step by step. See core/recorder.py for the format.

Must not run anything.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property, lru_cache
from itertools import islice
from typing import Any, NamedTuple

from brownout_node.core import recorder
from brownout_node.follower import ORDER_DATA, ORDER_ENTRY
from brownout_node.hooks import TIMER_ENTRY

# Older firmware has no NEXT entries, and its recordings are replayed with that same firmware.
NEXT = getattr(recorder, "NEXT", None)
VALUES_AT = getattr(recorder, "VALUES_AT", 2**63)
TICK, RECEIVED, REFUSED, EMITTED, STATE, OUTPUT, STORED, TIMER, ORDER = "THREDOSWL"
INPUT_KINDS = frozenset((TICK, RECEIVED, REFUSED, EMITTED, TIMER))
STEPS_PER_BLOCK, CACHED_BLOCKS = 1024, 16
_MAX_INLINE_DELTA_MS = 31


class StreamEntry(NamedTuple):
    """kind: one of the letters above. crc: of a message, a state or the outputs.

    sequence_delta: a message's number relative to the last one from its source; 0 if `crc` identifies it instead.
    """

    kind: str
    now_ms: int
    end_offset: int
    source: int = 0
    crc: int = 0
    data: bytes = b""
    sequence_delta: int = 0


def find_held_ms(entries: Iterable[StreamEntry]) -> int:
    """For how long the host has held the protocols' clock, as the last order among these entries says."""
    held_ms = 0
    for entry in entries:
        if entry.kind == ORDER:
            _action, uptime_ms = struct.unpack(ORDER_DATA, entry.data)
            held_ms = uptime_ms - entry.now_ms
    return held_ms


@dataclass(frozen=True)
class StoredState:
    """The stored state that a board booted with. recent_values: by key, for those that were recorded."""

    condition: int
    entropy: int
    crc: int
    keys: tuple[int, ...]
    recent_values: dict[int, bytes]


class _StreamReader:
    def __init__(self, data: bytes) -> None:
        self.data = data
        self.offset = 0

    def read_byte(self) -> int:
        self.offset += 1
        return self.data[self.offset - 1]

    def read_varint(self) -> int:
        value = shift = 0
        while True:
            byte = self.data[self.offset]
            self.offset += 1
            value |= (byte & 127) << shift
            if byte < 128:
                return value
            shift += 7

    def read_crc(self) -> int:
        self.offset += 4
        return int(struct.unpack_from(">I", self.data, self.offset - 4)[0])

    def read_bytes(self, size: int) -> bytes:
        if self.offset + size > len(self.data):
            raise IndexError
        self.offset += size
        return self.data[self.offset - size : self.offset]


def parse_steps(data: bytes, width: int) -> list[list[StreamEntry]]:
    """Returns the entries of each step, without a truncated last entry. width: see recording.packing_width."""
    return list(_iter_steps(data, width))


def _iter_steps(data: bytes, width: int, offset: int = 0, now_ms: int = 0) -> Iterator[list[StreamEntry]]:
    """offset, now_ms: those of the last entry of a step, to go on after it."""
    step: list[StreamEntry] = []
    reader = _StreamReader(data)
    reader.offset = offset
    while reader.offset < len(data):
        try:
            entry, starts_step, now_ms = _read_entry(reader, now_ms, width)
        except (IndexError, struct.error):
            break
        if entry is None:
            continue
        if starts_step and step:
            yield step
            step = []
        step.append(entry)
    if step:
        yield step


class StepsOnDemand(Sequence[list[StreamEntry]]):
    """The result of `parse_steps` for a long recording. It parses a block of steps whenever one of them is needed."""

    def __init__(self, data: bytes, width: int) -> None:
        self._data, self._width = data, width

    @cached_property
    def _index(self) -> tuple[int, list[tuple[int, int]]]:
        """The number of steps, and (offset, time) at the start of each block."""
        count, starts = 0, [(0, 0)]
        for count, step in enumerate(self, start=1):
            if count % STEPS_PER_BLOCK == 0:
                starts.append((step[-1].end_offset, step[-1].now_ms))
        return count, starts

    def __iter__(self) -> Iterator[list[StreamEntry]]:
        return _iter_steps(self._data, self._width)

    def __len__(self) -> int:
        return self._index[0]

    def __getitem__(self, index: Any) -> Any:
        block, place = divmod(range(len(self))[index], STEPS_PER_BLOCK)
        return _parse_block(self._data, self._width, *self._index[1][block])[place]


@lru_cache(CACHED_BLOCKS)
def _parse_block(data: bytes, width: int, offset: int, now_ms: int) -> list[list[StreamEntry]]:
    return list(islice(_iter_steps(data, width, offset, now_ms), STEPS_PER_BLOCK))


def _read_entry(reader: _StreamReader, now_ms: int, width: int) -> tuple[StreamEntry | None, bool, int]:
    header = reader.read_byte()
    kind, starts_step = header & 3, bool(header & recorder.FIRST)
    if kind == recorder.OTHER and reader.data[reader.offset] == recorder.BACK and header == recorder.OTHER:
        reader.offset += 1
        return None, False, now_ms - reader.read_varint()
    now_ms += header >> 3 if header >> 3 < _MAX_INLINE_DELTA_MS else _MAX_INLINE_DELTA_MS + reader.read_varint()
    if kind == recorder.TICK:
        return StreamEntry(TICK, now_ms, reader.offset), starts_step, now_ms
    if kind == recorder.HEARD:
        source, crc = reader.read_varint() - 2, reader.read_crc()
        return StreamEntry(RECEIVED, now_ms, reader.offset, source, crc), starts_step, now_ms
    if kind == NEXT:
        sequence_delta, source = divmod(reader.read_varint(), width) if width else (0, 0)
        if not source:
            raise IndexError  # no recorder writes this, so the rest cannot be parsed
        return (
            StreamEntry(RECEIVED, now_ms, reader.offset, source, sequence_delta=sequence_delta + 1),
            starts_step,
            now_ms,
        )
    subtype = reader.read_byte()
    source = crc = 0
    content = b""
    if subtype == recorder.REFUSED:
        source = reader.read_varint() - 2
        content = reader.read_bytes(reader.read_varint())
    elif subtype in (recorder.STATE, recorder.OUTPUT):
        crc = reader.read_crc()
    elif subtype == recorder.STORED:
        content = reader.read_bytes(reader.read_varint())
    elif subtype == ORDER_ENTRY:
        content = reader.read_bytes(struct.calcsize(ORDER_DATA))
    letter = {
        recorder.REFUSED: REFUSED,
        recorder.EMITTED: EMITTED,
        recorder.STATE: STATE,
        recorder.OUTPUT: OUTPUT,
        recorder.STORED: STORED,
        TIMER_ENTRY: TIMER,
        ORDER_ENTRY: ORDER,
    }.get(subtype)
    if letter is None:
        raise IndexError  # unknown entry type, so the rest cannot be parsed
    return StreamEntry(letter, now_ms, reader.offset, source, crc, content), starts_step, now_ms


def parse_stored_state(data: bytes) -> StoredState:
    """Parses the content of a STORED entry."""
    reader = _StreamReader(data)
    condition, entropy, crc = reader.read_varint(), reader.read_varint(), reader.read_crc()
    keys = []
    key = 0
    for _ in range(reader.read_varint()):
        key += reader.read_varint()
        keys.append(key)
    recent_values = {}
    for _ in range(reader.read_varint()):
        index = reader.read_varint()
        recent_values[keys[index]] = reader.read_bytes(reader.read_varint())
    return StoredState(condition, entropy, crc, tuple(keys), recent_values)


def parse_journal_values(pieces: Iterable[bytes]) -> dict[int, bytes]:
    """The latest value of each key, from the pieces that a board sends after a gap in its recording."""
    values: dict[int, bytes] = {}
    for reader in map(_StreamReader, pieces):
        with suppress(IndexError):  # at the end of the piece
            while True:
                key, offset = reader.read_varint(), reader.read_varint()
                values[key] = values.get(key, b"")[:offset] + reader.read_bytes(reader.read_varint())
    return values
