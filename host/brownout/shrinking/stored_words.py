"""Says what a board has written to its journal, and what it finds there after a restart. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress

import cbor2
from brownout_node.core import schema

from ..execution.steps.orders import Records
from ..protocols.programs import journal_store
from ..util.plurals import join_names
from ..util.value_changes import format_value

FIRST_OWN_KEY = 0x30000  # of the journal keys of users' protocols
MAX_VALUES = 8  # in one list
MAX_JSON_LENGTH = 100
# The first key of each part of the built-in protocols' state. The others only keep books.
PARTS = {
    schema.JOURNAL_VOTE: "its votes",
    schema.JOURNAL_LOCK: "its lock",
    schema.JOURNAL_HEIGHT: "",
    schema.JOURNAL_REGISTER: "the voted store",
    schema.JOURNAL_ITEM: "the gossip store",
    0x480: "",
    schema.JOURNAL_LOG: "the log",
    schema.JOURNAL_LOG + schema.LOG_ENTRIES: "",
}


def describe_writes(batches: Sequence[Records], *, is_program: bool) -> str:
    """Such as `stores cursor = 1, then rows = [7]`, where `then` begins the next write. Empty if there is none."""
    writes = []
    for records in batches:
        if values := _list_values(dict(records), is_program):
            writes.append(_join_values(values))
        elif parts := [part for part in dict.fromkeys(_name_part(key) for key, _value in records) if part]:
            writes.append(join_names(parts))
    return f"stores {', then '.join(writes)}" if writes else ""


def describe_contents(records: Mapping[int, bytes | None], *, is_program: bool) -> str:
    """What a user's code finds in the journal."""
    values = _list_values(records, is_program)
    return f"finds stored {_join_values(values)}" if values else "finds nothing stored"


def _name_part(key: int) -> str:
    return PARTS.get(max((first_key for first_key in PARTS if first_key <= key), default=0), "")


def _list_values(records: Mapping[int, bytes | None], is_program: bool) -> list[str]:
    values = []
    for key, data in records.items():
        if key < FIRST_OWN_KEY:
            continue
        if not is_program:
            values.append(f"{key:#x} = {'nothing' if data is None else format_value(_decode(data))}")
        elif key < journal_store.KEYS_PER_BANK and (key - journal_store.FIRST_KEY) % journal_store.KEYS_PER_VALUE == 0:
            # The first piece of a program's value begins with its name.
            name, _, text = (data or b"").decode(errors="replace").partition("\0")
            text = text[:MAX_JSON_LENGTH] + "…" * (len(text) > MAX_JSON_LENGTH)
            values.append(f"{name} = {text}" if data else "a deletion")
    return values


def _decode(data: bytes) -> object:
    """`codec.pack` writes an array in CBOR. Other bytes stay as they are."""
    with suppress(cbor2.CBORError, ValueError, OverflowError):
        fields = cbor2.loads(data)
        if isinstance(fields, list):
            return tuple(fields) if len(fields) != 1 else fields[0]
    return data


def _join_values(values: Sequence[str]) -> str:
    further = f" and {len(values) - MAX_VALUES} more" if len(values) > MAX_VALUES else ""
    return ", ".join(values[:MAX_VALUES]) + further
