"""Says in a few words how two dictionaries differ."""

from __future__ import annotations

import reprlib
from collections.abc import Mapping, Sequence
from os.path import commonprefix
from typing import Any
from zlib import crc32

MAX_VALUE_LENGTH = 44


class _ShortRepr(reprlib.Repr):
    def repr_bytes(self, value: bytes, level: int) -> str:
        """Bytes that are no text get a checksum, which is enough to tell them apart."""
        is_text = value.isascii() and value.decode().isprintable()
        return self.repr_instance(value, level) if is_text else f"<bytes {crc32(value) & 0xFFFF:04x}>"


def describe_value_changes(old: Mapping[str, Any], new: Mapping[str, Any]) -> str:
    """Such as `term 3 → 2, log[5:] [(3, 7)] → []`. If nothing has changed, it lists the values."""
    changes = [
        _describe_change(name, old.get(name), new.get(name))
        for name in {**old, **new}
        if old.get(name) != new.get(name)
    ]
    return ", ".join(changes or (f"{name} {format_value(value)}" for name, value in new.items()))


def describe_differing_values(sides: Sequence[Mapping[str, Any]]) -> list[str]:
    """Lists the values of one or two boards, which have the same names. Of two, it leaves out what they share."""
    if len(sides) == 1:
        return [describe_value_changes(sides[0], sides[0])]
    rows = [_narrow_to_difference(name, value, sides[1][name]) for name, value in sides[0].items()]
    return [", ".join(f"{name} {format_value(values[side])}" for name, *values in rows) for side in (0, 1)]


def has_shrunk(old: object, new: object) -> bool:
    """Whether a number has fallen, or a collection has lost items."""
    if type(old) is int and type(new) is int:
        return new < old
    return isinstance(old, list | set | dict) and isinstance(new, list | set | dict) and len(new) < len(old)


def format_value(value: Any) -> str:
    """A long one shows fewer of its items, and says how many it has."""
    if value is ...:
        return "(too large to report)"
    short = _ShortRepr()
    text = short.repr(value)
    for count in (3, 2, 1):
        if len(text) > MAX_VALUE_LENGTH:
            short.maxlist = short.maxset = short.maxdict = count
            short.maxtuple = count + 2
            is_cut = isinstance(value, list | set | dict) and len(value) > count
            text = short.repr(value) + (f" ({len(value)} items)" if is_cut else "")
    return text


def _describe_change(name: str, old: Any, new: Any) -> str:
    name, old, new = _narrow_to_difference(name, old, new)
    return f"{name} {format_value(old)} → {format_value(new)}"


def _narrow_to_difference(name: str, old: Any, new: Any) -> tuple[str, Any, Any]:
    """Of long lists and sets, and of dictionaries, it keeps only the part that differs."""
    is_long = max(len(repr(old)), len(repr(new))) > MAX_VALUE_LENGTH
    if isinstance(old, list | tuple) and isinstance(new, list | tuple) and (is_long or max(len(old), len(new)) > 3):
        differing = (index for index, pair in enumerate(zip(old, new, strict=False)) if pair[0] != pair[1])
        if first := next(differing, min(len(old), len(new))):
            name, old, new = f"{name}[{first}:]", old[first:], new[first:]
    elif isinstance(old, dict) and isinstance(new, dict):
        keys = {key for key in {**old, **new} if key not in old or key not in new or old[key] != new[key]}
        if len(keys) == 1 and old.keys() - keys:
            (key,) = keys
            return f"{name}[{key!r}]", old.get(key), new.get(key)
        name += " (in part)" if old.keys() - keys else ""
        old, new = ({key: value for key, value in side.items() if key in keys} for side in (old, new))
    elif isinstance(old, set | frozenset) and isinstance(new, set | frozenset) and is_long and old & new:
        name, old, new = f"{name} (in part)", old - new, new - old
    elif isinstance(old, str) and isinstance(new, str) and old != new and format_value(old) == format_value(new):
        first = len(commonprefix([old, new]))
        name, old, new = f"{name}[{first}:]", old[first:], new[first:]
    return name, old, new
