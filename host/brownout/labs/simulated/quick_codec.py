"""A faster version of the firmware's codec for simulated boards, with the same bytes, values and errors.

    with use_quick_codec(): ...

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

VERIFIED_CODEC_HASH = "e45577cd826c6913"  # the codec's hash when the tests last compared the two implementations
IS_CODEC_VERIFIED = sha256(Path(codec.__file__).read_bytes()).hexdigest().startswith(VERIFIED_CODEC_HASH)
FLOAT_LETTER = ord("f")
MAX_ARRAY_ITEMS = 23  # of a message, including its header
MAX_CACHED_VALUES = 1 << 14  # cached encodings per type: enough for a few runs
MAX_CACHED_EVENTS = 1 << 14  # cached events: more than the rings of all boards hold together
MAX_CACHED_MESSAGES = 512  # cached decoded messages at first, and as many values
MAX_MESSAGES_IN_FLIGHT = 1 << 18  # the cache of messages grows up to this, if they outlive it

SpecItems = tuple[Any, ...]  # a parsed spec: each item is the code of a type letter, or (limit, items of a list's rows)
CodecFunction = Callable[..., Any]

_REPLACED_NAMES = ("pack", "unpack", "encode_message", "decode_message", "encode_event")
_original_functions: dict[str, CodecFunction] = {name: getattr(codec, name) for name in _REPLACED_NAMES}
event_cache: dict[bytes, tuple[Any, ...]] = {}  # encoded event -> the values it was encoded from
_original_kind = telemetry._kind
_original_entry = journal._entry
# the headers of journal entries; there are few distinct ones
_cached_entry_header = lru_cache(MAX_CACHED_MESSAGES)(lambda key, size: bytes(_original_entry(key, size)))


def _cached_event_kind(data: bytes) -> int:
    event = event_cache.get(data)
    kind: int = _original_kind(data) if event is None else event[4]
    return kind


class NotPlainError(Exception):
    """The input is not plain. Like any other exception here, this falls back to the firmware's own function."""


_pack_uint16, _pack_uint32, _pack_uint64 = (
    struct.Struct(struct_format).pack for struct_format in (">BH", ">BI", ">BQ")
)


def _encode_large_int(value: int) -> bytes:
    """Encodes an integer from 256 to 2**63 - 1."""
    if value < 1 << 16:
        return _pack_uint16(25, value)
    return _pack_uint32(26, value) if value < 1 << 32 else _pack_uint64(27, value)


class _EncodingCache(dict[Any, bytes]):
    """Maps values of one type letter to their encodings, which are computed on first use."""

    def __init__(self, letter: str) -> None:
        self._letter = letter

    def __missing__(self, value: Any) -> bytes:
        # The most common misses are sequence numbers, stamps, and the values that clients write.
        if type(value) is int and 255 < value < 1 << 63:
            data = _encode_large_int(value)
        elif type(value) is str and 0 < len(value) < 24 and value.isascii():
            data = bytes((0x60 | len(value),)) + value.encode()
        else:
            data = _original_functions["pack"](self._letter, (value,))[1:]
        if len(self) >= MAX_CACHED_VALUES:
            self.clear()
        self[value] = data
        return data


def _headers_by_size(major: int, min_size: int, max_size: int) -> dict[int, bytes]:
    """Maps each allowed size to the header of a list or string of that size. Other sizes raise KeyError."""
    headers = {}
    for size in range(min_size, max_size + 1):
        header = bytearray()
        codec._head(header, major, size)
        headers[size] = bytes(header)
    return headers


_encoding_caches = {letter: _EncodingCache(letter) for letter in "uiktv"}
_bytes_headers = {letter: _headers_by_size(0x40, *codec._SIZES[ord(letter)]) for letter in "db"}
# Code templates for each type letter: the test that a value is plain, and the expression that encodes it.
_TYPE_TEMPLATES = {
    "u": ("type({0}) is int", "u[{0}]"),
    "i": ("type({0}) is int", "i[{0}]"),
    "o": ("type({0}) is bool", "(b'\\xf5' if {0} else b'\\xf4')"),
    "d": ("({0} is None or type({0}) is bytes)", "b'\\xf6' if {0} is None else d[len({0})] + {0}"),
    "b": ("type({0}) is bytes", "b[len({0})], {0}"),
    "f": ("type({0}) is float", "single(0xFA, {0})"),
    "k": ("type({0}) is str", "k[{0}]"),
    "t": ("type({0}) is str", "t[{0}]"),
    "v": ("({0} is None or type({0}) is str)", "v[{0}]"),
}
# Encoding templates for the two clocks in an event's header, whose values rarely repeat and are not worth caching.
_CLOCK_TEMPLATES = {
    name: f"u[{name}] if not 255 < {name} < {1 << 63} else uint16(25, {name}) if {name} < {1 << 16}"
    f" else uint32(26, {name}) if {name} < {1 << 32} else uint64(27, {name})"
    for name in ("now_ms", "stamp")
}


@cache
def _generate_packer(items: SpecItems, header_field_names: str = "", prefix: bytes = b"") -> CodecFunction:
    """Generates a function that encodes (*header values, fields) as one array, and raises if anything is not plain.

    prefix: the bytes that the result starts with; by default, the array's header.
    """
    names = header_field_names.split()
    field_names = [f"f{index}" for index in range(len(items) - len(names))]
    namespace: dict[str, Any] = {**_encoding_caches, **_bytes_headers, "join": b"".join, "NotPlainError": NotPlainError}
    namespace["single"] = struct.Struct(">Bf").pack
    namespace |= {"uint16": _pack_uint16, "uint32": _pack_uint32, "uint64": _pack_uint64}
    namespace["first"] = prefix or bytes([0x80 | len(items)])
    conditions, parts = ["True"], ["first"]
    for item, name in zip(items, names + field_names, strict=True):
        if isinstance(item, tuple):
            limit, row = item
            namespace[f"heads_{name}"], namespace[f"pack_{name}"] = (
                _headers_by_size(0x80, 0, limit),
                _generate_packer(row),
            )
            conditions.append(f"(type({name}) is list or type({name}) is tuple)")
            parts.append(f"heads_{name}[len({name})], *map(pack_{name}, {name})")
        else:
            condition, part = _TYPE_TEMPLATES[chr(item)]
            conditions.append(condition.format(name))
            parts.append(_CLOCK_TEMPLATES.get(name, part.format(name)))
    source = f"""
def pack({"".join(name + ", " for name in names)}fields):
    if type(fields) is tuple or type(fields) is list:
        [{", ".join(field_names)}] = fields
        if {" and ".join(conditions)}:
            return join(({", ".join(parts)},))
    raise NotPlainError
"""
    exec(source, namespace)
    pack: CodecFunction = namespace["pack"]
    return pack


def _round_to_32_bits(value: float) -> float:
    rounded: float = struct.unpack(">f", struct.pack(">f", value))[0]
    return rounded


@cache
def _generate_copier(items: SpecItems) -> CodecFunction | None:
    """Generates a function that copies fields into their decoded form. Returns None if they are in it already."""
    if not any(isinstance(item, tuple) or item == FLOAT_LETTER for item in items):
        return None
    names, expressions = [f"f{index}" for index in range(len(items))], []
    namespace: dict[str, Any] = {"rounded": _round_to_32_bits}
    for item, name in zip(items, names, strict=True):
        if isinstance(item, tuple):
            namespace[f"copy_{name}"] = _generate_copier(item[1]) or tuple
            expressions.append(f"[*map(copy_{name}, {name})]")
        else:
            expressions.append(f"rounded({name})" if item == FLOAT_LETTER else name)
    exec(f"def copy(fields):\n    [{', '.join(names)}] = fields\n    return {', '.join(expressions)},", namespace)
    copy: CodecFunction = namespace["copy"]
    return copy


def _is_accepted_by_packer(packer: CodecFunction, *values: Any) -> bool:
    """Whether `packer` accepts these values."""
    try:
        packer(*values)
    except Exception:
        return False
    return True


def _caching_packer(
    packer: CodecFunction, spec: str, copy: CodecFunction, value_cache: dict[Any, Any]
) -> CodecFunction:
    """Wraps `packer` to cache its input, since boards soon unpack what they pack (mostly batches of commands)."""

    def pack(fields: Any) -> bytes:
        data: bytes = packer(fields)
        if len(value_cache) >= MAX_CACHED_MESSAGES:
            value_cache.clear()
        value_cache[spec, data] = copy(fields), copy
        return data

    return pack


def _build_codec_replacements() -> dict[str, CodecFunction]:
    """Returns replacements for the codec's functions, by name. Their caches are valid until a message kind changes."""
    event_cache.clear()
    original_pack, original_unpack = _original_functions["pack"], _original_functions["unpack"]
    original_encode_message, original_decode_message, original_encode_event = (
        _original_functions["encode_message"],
        _original_functions["decode_message"],
        _original_functions["encode_event"],
    )
    packers: dict[str, CodecFunction] = {}
    # kind -> (its encoder, the copier of its fields)
    message_packers: dict[int, tuple[CodecFunction, CodecFunction | None]] = {}
    event_packers: dict[int, CodecFunction] = {}
    # encoded message -> (decoded message, the copier of its fields if they contain lists)
    message_cache: dict[bytes, tuple[tuple[Any, ...], CodecFunction | None]] = {}
    value_cache: dict[tuple[str, bytes], tuple[tuple[Any, ...], CodecFunction | None]] = {}
    message_limit = MAX_CACHED_MESSAGES

    def pack(spec: str, fields: Any) -> Any:
        try:
            return packers[spec](fields)
        except Exception:
            if spec not in packers:
                packer, copy = _generate_packer(codec._spec(spec)), _generate_copier(codec._spec(spec))
                packers[spec] = packer if copy is None else _caching_packer(packer, spec, copy, value_cache)
            return original_pack(spec, fields)

    def unpack(spec: str, data: bytes) -> Any:
        key = spec, data
        try:
            fields, copy = value_cache[key]
        except (KeyError, TypeError):
            fields = original_unpack(spec, data)
            if type(data) is bytes:
                if len(value_cache) >= MAX_CACHED_MESSAGES:
                    value_cache.clear()
                copy = _generate_copier(codec._spec(spec))
                value_cache[key] = (fields if copy is None else copy(fields)), copy
            return fields
        return fields if copy is None else copy(fields)

    def encode_message(cluster: int, source: int, boot: int, sequence: int, kind: int, fields: Any) -> Any:
        try:
            packer, copy = message_packers[kind]
            data = packer(cluster, source, boot, sequence, kind, fields)
            if len(data) > schema.MAX_MESSAGE:
                raise NotPlainError
        except Exception:
            data = original_encode_message(cluster, source, boot, sequence, kind, fields)
            if kind in message_packers:
                return data
            items = codec.messages[kind]
            if len(items) > MAX_ARRAY_ITEMS:  # boards refuse it, so it must not be decoded from the cache
                return data
            prefix = bytes((0x80 | len(items), schema.VERSION))
            packer = _generate_packer(items[1:], "cluster source boot sequence kind", prefix)
            copy = _generate_copier(items[codec._HEADER_FIELDS :])
            message_packers[kind] = packer, copy
            if not _is_accepted_by_packer(packer, cluster, source, boot, sequence, kind, fields):
                return data
        if len(message_cache) >= message_limit:
            message_cache.clear()
        message_cache[data] = (cluster, source, boot, sequence, kind, copy(fields) if copy else tuple(fields)), copy
        return data

    def decode_message(data: bytes) -> Any:
        nonlocal message_limit
        try:
            decoded, copy = message_cache[data]
        except (KeyError, TypeError):
            decoded = original_decode_message(data)
            message_limit = min(MAX_MESSAGES_IN_FLIGHT, message_limit + 32)
            if type(data) is bytes:
                copy = _generate_copier(codec.messages[decoded[4]][codec._HEADER_FIELDS :])
                if len(message_cache) >= message_limit:
                    message_cache.clear()
                message_cache[data] = (*decoded[:5], copy(decoded[5]) if copy else decoded[5]), copy
            return decoded
        return decoded if copy is None else (*decoded[:5], copy(decoded[5]))

    def encode_event(boot: int, sequence: int, now_ms: int, stamp: int, kind: int, fields: Any) -> Any:
        try:
            data = event_packers[kind](boot, sequence, now_ms, stamp, kind, fields)
        except Exception:
            data = original_encode_event(boot, sequence, now_ms, stamp, kind, fields)
            if FLOAT_LETTER in codec._events[kind] or kind in event_packers:
                return data  # the cache would hold floats that are not rounded
            event_packers[kind] = _generate_packer(codec._events[kind], "boot sequence now_ms stamp kind")
            if not _is_accepted_by_packer(event_packers[kind], boot, sequence, now_ms, stamp, kind, fields):
                return data
        if len(event_cache) >= MAX_CACHED_EVENTS:
            event_cache.clear()
        event_cache[data] = boot, sequence, now_ms, stamp, kind, tuple(fields)
        return data

    replacements = (pack, unpack, encode_message, decode_message, encode_event)
    return dict(zip(_REPLACED_NAMES, replacements, strict=True))


_lock = Lock()
_active_use_count = 0


@contextmanager
def use_quick_codec() -> Iterator[None]:
    """Makes the firmware's core in this process use the fast functions. Several threads may do so at once."""
    global _active_use_count
    if not IS_CODEC_VERIFIED:
        yield
        return
    with _lock:
        _active_use_count += 1
        for name, function in _build_codec_replacements().items():
            setattr(codec, name, function)
        journal._entry = _cached_entry_header
        telemetry._kind = _cached_event_kind
    try:
        yield
    finally:
        with _lock:
            _active_use_count -= 1
            if not _active_use_count:
                for name, function in _original_functions.items():
                    setattr(codec, name, function)
                event_cache.clear()
                journal._entry = _original_entry
                telemetry._kind = _original_kind
