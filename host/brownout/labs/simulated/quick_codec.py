"""A faster version of the firmware's codec for simulated boards, with the same bytes, values and errors.

    with quick_codec(): ...

Inside the block, `codec.pack` and its siblings call one function per kind, generated from that kind's row in the
schema. Results are cached, so a message is not decoded again for each board that receives it. Any input that is not
"plain" (a value of the wrong type or out of range, damaged bytes) falls back to the firmware's own function, so all
errors come from the firmware. A modified codec has not been compared with this one, so it is never replaced. This
module must not know what a message means, and must never hand the same list to two boards.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache, lru_cache
from hashlib import sha256
from pathlib import Path
from threading import Lock
from typing import Any

from brownout_node import telemetry
from brownout_node.core import codec, schema
from brownout_node.storage import journal

COMPARED_WITH = "068a988661145e13"  # the codec's hash when the tests last compared the two implementations
IS_COMPARED = sha256(Path(codec.__file__).read_bytes()).hexdigest().startswith(COMPARED_WITH)
MOST_VALUES = 1 << 14  # cached encodings per type: enough for a few runs
MOST_TOLD = 4096  # cached events: more than the rings of all boards hold together
MOST_KEPT = 512  # cached decoded messages, and as many values: more than are in flight at once

Items = tuple[Any, ...]  # a parsed spec: each item is the code of a type letter, or (limit, items of a list's rows)
Function = Callable[..., Any]

_NAMES = ("pack", "unpack", "encode_message", "decode_message", "encode_event")
_own: dict[str, Function] = {name: getattr(codec, name) for name in _NAMES}
told: dict[bytes, tuple[Any, ...]] = {}  # encoded event -> the values it was encoded from
_own_kind = telemetry._kind
_own_entry = journal._entry
_entry = lru_cache(MOST_KEPT)(
    lambda key, size: bytes(_own_entry(key, size))
)  # the headers of journal entries; there are few distinct ones


def _kind(data: bytes) -> int:
    event = told.get(data)
    kind: int = _own_kind(data) if event is None else event[4]
    return kind


class Odd(Exception):
    """The input is not plain. Like any other exception here, this falls back to the firmware's own function."""


_middle, _large, _largest = (struct.Struct(form).pack for form in (">BH", ">BI", ">BQ"))


def _number(value: int) -> bytes:
    """Encodes an integer from 256 to 2**63 - 1."""
    if value < 1 << 16:
        return _middle(25, value)
    return _large(26, value) if value < 1 << 32 else _largest(27, value)


class _Table(dict[Any, bytes]):
    """Maps values of one type letter to their encodings, which are computed on first use."""

    def __init__(self, letter: str) -> None:
        self._letter = letter

    def __missing__(self, value: Any) -> bytes:
        # The most common misses are sequence numbers, stamps, and the values that clients write.
        if type(value) is int and 255 < value < 1 << 63:
            data = _number(value)
        elif type(value) is str and 0 < len(value) < 24 and value.isascii():
            data = bytes((0x60 | len(value),)) + value.encode()
        else:
            data = _own["pack"](self._letter, (value,))[1:]
        if len(self) >= MOST_VALUES:
            self.clear()
        self[value] = data
        return data


def _heads(major: int, least: int, most: int) -> dict[int, bytes]:
    """Maps each allowed size to the header of a list or string of that size. Other sizes raise KeyError."""
    heads = {}
    for size in range(least, most + 1):
        head = bytearray()
        codec._head(head, major, size)
        heads[size] = bytes(head)
    return heads


_tables = {letter: _Table(letter) for letter in "uiktv"}
_bytes_heads = {letter: _heads(0x40, *codec._SIZES[ord(letter)]) for letter in "db"}
# Code templates for each type letter: the test that a value is plain, and the expression that encodes it.
_PLAIN = {
    "u": ("type({0}) is int", "u[{0}]"),
    "i": ("type({0}) is int", "i[{0}]"),
    "o": ("type({0}) is bool", "(b'\\xf5' if {0} else b'\\xf4')"),
    "d": ("({0} is None or type({0}) is bytes)", "b'\\xf6' if {0} is None else d[len({0})] + {0}"),
    "b": ("type({0}) is bytes", "b[len({0})], {0}"),
    "k": ("type({0}) is str", "k[{0}]"),
    "t": ("type({0}) is str", "t[{0}]"),
    "v": ("({0} is None or type({0}) is str)", "v[{0}]"),
}
# Encoding templates for the two clocks in an event's header, whose values rarely repeat and are not worth caching.
_CLOCKS = {name: f"number({name}) if 255 < {name} < {1 << 63} else u[{name}]" for name in ("now_ms", "stamp")}


@cache
def _packing(items: Items, header: str = "", first: bytes = b"") -> Function:
    """Generates a function that encodes (*header values, fields) as one array, and raises if anything is not plain.

    first: the bytes that the result starts with; by default, the array's header.
    """
    names = header.split()
    own = [f"f{at}" for at in range(len(items) - len(names))]
    space: dict[str, Any] = {**_tables, **_bytes_heads, "join": b"".join, "Odd": Odd}
    space |= {"number": _number, "first": first or bytes([0x80 | len(items)])}
    conditions, parts = ["True"], ["first"]
    for item, name in zip(items, names + own, strict=True):
        if isinstance(item, tuple):
            limit, row = item
            space[f"heads_{name}"], space[f"pack_{name}"] = _heads(0x80, 0, limit), _packing(row)
            conditions.append(f"(type({name}) is list or type({name}) is tuple)")
            parts.append(f"heads_{name}[len({name})], *map(pack_{name}, {name})")
        else:
            condition, part = _PLAIN[chr(item)]
            conditions.append(condition.format(name))
            parts.append(_CLOCKS.get(name, part.format(name)))
    source = f"""
def pack({"".join(name + ", " for name in names)}fields):
    if type(fields) is tuple or type(fields) is list:
        [{", ".join(own)}] = fields
        if {" and ".join(conditions)}:
            return join(({", ".join(parts)},))
    raise Odd
"""
    exec(source, space)
    pack: Function = space["pack"]
    return pack


@cache
def _copying(items: Items) -> Function | None:
    """Generates a function that deep-copies fields into their decoded form. Returns None if they contain no list."""
    if not any(isinstance(item, tuple) for item in items):
        return None
    names, made = [f"f{at}" for at in range(len(items))], []
    space: dict[str, Any] = {}
    for item, name in zip(items, names, strict=True):
        if isinstance(item, tuple):
            space[f"copy_{name}"] = _copying(item[1]) or tuple
            made.append(f"[*map(copy_{name}, {name})]")
        else:
            made.append(name)
    exec(f"def copy(fields):\n    [{', '.join(names)}] = fields\n    return {', '.join(made)},", space)
    copy: Function = space["copy"]
    return copy


def _is_plain(packing: Function, *values: Any) -> bool:
    """Whether `packing` accepts these values."""
    try:
        packing(*values)
    except Exception:
        return False
    return True


def _remembering(packing: Function, spec: str, copy: Function, values: dict[Any, Any]) -> Function:
    """Wraps `packing` to cache its input, since boards soon unpack what they pack (mostly batches of commands)."""

    def pack(fields: Any) -> bytes:
        data: bytes = packing(fields)
        if len(values) >= MOST_KEPT:
            values.clear()
        values[spec, data] = copy(fields), copy
        return data

    return pack


def _functions() -> dict[str, Function]:
    """Returns replacements for the codec's functions, by name. Their caches are valid until a message kind changes."""
    told.clear()
    own_pack, own_unpack = _own["pack"], _own["unpack"]
    own_message, own_decode, own_event = _own["encode_message"], _own["decode_message"], _own["encode_event"]
    packings: dict[str, Function] = {}
    messages: dict[int, tuple[Function, Function | None]] = {}  # kind -> (its encoder, the copier of its fields)
    events: dict[int, Function] = {}
    # encoded message -> (decoded message, the copier of its fields if they contain lists)
    heard: dict[bytes, tuple[tuple[Any, ...], Function | None]] = {}
    values: dict[tuple[str, bytes], tuple[tuple[Any, ...], Function | None]] = {}

    def pack(spec: str, fields: Any) -> Any:
        try:
            return packings[spec](fields)
        except Exception:
            if spec not in packings:
                packing, copy = _packing(codec._spec(spec)), _copying(codec._spec(spec))
                packings[spec] = packing if copy is None else _remembering(packing, spec, copy, values)
            return own_pack(spec, fields)

    def unpack(spec: str, data: bytes) -> Any:
        key = spec, data
        try:
            fields, copy = values[key]
        except (KeyError, TypeError):
            fields = own_unpack(spec, data)
            if type(data) is bytes:
                if len(values) >= MOST_KEPT:
                    values.clear()
                copy = _copying(codec._spec(spec))
                values[key] = (fields if copy is None else copy(fields)), copy
            return fields
        return fields if copy is None else copy(fields)

    def encode_message(cluster: int, source: int, boot: int, sequence: int, kind: int, fields: Any) -> Any:
        try:
            packing, copy = messages[kind]
            data = packing(cluster, source, boot, sequence, kind, fields)
            if len(data) > schema.MAX_MESSAGE:
                raise Odd
        except Exception:
            data = own_message(cluster, source, boot, sequence, kind, fields)
            if kind in messages:
                return data
            items = codec.messages[kind]
            first = bytes((0x80 | len(items), schema.VERSION))
            packing = _packing(items[1:], "cluster source boot sequence kind", first)
            copy = _copying(items[codec._HEADER_FIELDS :])
            messages[kind] = packing, copy
            if not _is_plain(packing, cluster, source, boot, sequence, kind, fields):
                return data
        if len(heard) >= MOST_KEPT:
            heard.clear()
        heard[data] = (cluster, source, boot, sequence, kind, copy(fields) if copy else tuple(fields)), copy
        return data

    def decode_message(data: bytes) -> Any:
        try:
            decoded, copy = heard[data]
        except (KeyError, TypeError):
            decoded = own_decode(data)
            if type(data) is bytes:
                copy = _copying(codec.messages[decoded[4]][codec._HEADER_FIELDS :])
                if len(heard) >= MOST_KEPT:
                    heard.clear()
                heard[data] = (*decoded[:5], copy(decoded[5]) if copy else decoded[5]), copy
            return decoded
        return decoded if copy is None else (*decoded[:5], copy(decoded[5]))

    def encode_event(boot: int, sequence: int, now_ms: int, stamp: int, kind: int, fields: Any) -> Any:
        try:
            data = events[kind](boot, sequence, now_ms, stamp, kind, fields)
        except Exception:
            data = own_event(boot, sequence, now_ms, stamp, kind, fields)
            if kind in events:
                return data
            events[kind] = _packing(codec._events[kind], "boot sequence now_ms stamp kind")
            if not _is_plain(events[kind], boot, sequence, now_ms, stamp, kind, fields):
                return data
        if len(told) >= MOST_TOLD:
            told.clear()
        told[data] = boot, sequence, now_ms, stamp, kind, tuple(fields)
        return data

    made = (pack, unpack, encode_message, decode_message, encode_event)
    return dict(zip(_NAMES, made, strict=True))


_lock = Lock()
_users = 0


@contextmanager
def quick_codec() -> Iterator[None]:
    """Makes the firmware's core in this process use the fast functions. Several threads may do so at once."""
    global _users
    if not IS_COMPARED:
        yield
        return
    with _lock:
        _users += 1
        for name, function in _functions().items():
            setattr(codec, name, function)
        journal._entry = _entry
        telemetry._kind = _kind
    try:
        yield
    finally:
        with _lock:
            _users -= 1
            if not _users:
                for name, function in _own.items():
                    setattr(codec, name, function)
                told.clear()
                journal._entry = _own_entry
                telemetry._kind = _own_kind
