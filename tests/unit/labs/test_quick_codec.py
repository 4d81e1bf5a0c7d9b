"""Simulated boards' codec against the firmware's own: the same bytes, values and errors, whatever they are given."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from random import Random
from typing import Any

import pytest
from brownout.labs.simulated.quick_codec import IS_CODEC_VERIFIED, use_quick_codec
from brownout.protocols.registry import EVENTS, MESSAGES
from brownout_node.core import codec, schema
from patched_firmware import copy_and_patch_firmware
from small_campaign import write_small_campaign

pytestmark = pytest.mark.rest

SPECS = (schema.BATCH, "uuidid", "[uu]40", "[kv]2[u[uu]3]4", "b", "")
BOUNDARY_INTEGERS = (0, 23, 24, 255, 256, 65535, 65536, 2**32 - 1, 2**32, 2**63 - 1)


class StrSubclass(str):
    """A text that is of no plain type."""


EDGE_CASE_SCALARS = (
    -1,
    -257,
    2**63,
    2**64,
    True,
    1.0,
    None,
    "",
    "x" * 65,
    "\ud800",
    "ä" * 20,
    "ä" * 40,
    StrSubclass("text"),
    b"",
    b"x" * 8,
)
EDGE_CASE_VALUES = (
    *EDGE_CASE_SCALARS,
    b"x" * 401,
    bytearray(b"12345678"),
    memoryview(b"12345678"),
    (),
    [],
    [[1]],
    [(1, 2)],
    [None],
    {},
    {1: 2},
)


def _random_value(spec_item: Any, random: Random, edge_case_rate: float) -> Any:
    if random.random() < edge_case_rate:
        return random.choice(EDGE_CASE_VALUES)
    if isinstance(spec_item, tuple):
        limit, row = spec_item
        rows = [_random_fields(row, random, edge_case_rate) for _ in range(random.randrange(min(limit, 4) + 1))]
        return random.choice((list, tuple))(rows)
    type_code = chr(spec_item)
    if type_code in "ui":
        sign = random.choice((1, -1)) if type_code == "i" else 1
        return sign * random.choice((*BOUNDARY_INTEGERS, random.randrange(30)))
    if type_code in "vd" and random.random() < 0.3:
        return None
    if type_code in "db":
        return random.randbytes(8 if type_code == "d" else random.choice((0, 9, 400)))
    return random.random() < 0.5 if type_code == "o" else random.choice(("k", "a key", "ключ"))


def _random_fields(spec_items: tuple[Any, ...], random: Random, edge_case_rate: float) -> Any:
    fields = [_random_value(item, random, edge_case_rate) for item in spec_items]
    if random.random() < edge_case_rate:
        fields = [*fields, 0] if random.random() < 0.5 else fields[1:]
    return fields if random.random() < 0.2 else tuple(fields)


def _call_outcome(function: Callable[..., Any], *arguments: Any) -> tuple[str, Any]:
    try:
        result = function(*arguments)
    except Exception as error:
        return type(error).__name__, str(error)
    return "", (repr(result), result)  # in which True is not 1


def _corrupted_copy(data: bytes, random: Random) -> bytes:
    offset = random.randrange(len(data))
    return random.choice((data[:offset], data + b"\0", data[:offset] + random.randbytes(1) + data[offset + 1 :]))


FIRMWARE_FUNCTIONS = (codec.pack, codec.unpack, codec.encode_message, codec.decode_message, codec.encode_event)


@pytest.mark.repeats(keep=1)
@pytest.mark.parametrize("edge_case_rate", (0.0, 0.1))
def test_quick_codec_matches_firmware_codec(edge_case_rate: float) -> None:
    random = Random(f"codec {edge_case_rate}")
    pack, unpack, encode_message, decode_message, encode_event = FIRMWARE_FUNCTIONS
    encoded_count = rejected_count = 0
    with use_quick_codec():
        for _ in range(60):
            for spec in SPECS:
                fields = _random_fields(codec._spec(spec), random, edge_case_rate)
                expected = _call_outcome(pack, spec, fields)
                assert _call_outcome(codec.pack, spec, fields) == expected
                for data in [expected[1][1], _corrupted_copy(expected[1][1], random)] * 2 if not expected[0] else ():
                    assert _call_outcome(codec.unpack, spec, data) == _call_outcome(unpack, spec, data)
            for kind in MESSAGES:
                header = [_random_value(0x75, random, edge_case_rate / 4) for _ in range(4)] + [kind]
                fields = _random_fields(
                    codec._spec_for_kind(codec.messages, codec._message_tables, schema.HEADER, kind)[6:],
                    random,
                    edge_case_rate,
                )
                expected = _call_outcome(encode_message, *header, fields)
                assert _call_outcome(codec.encode_message, *header, fields) == expected
                encoded_count, rejected_count = encoded_count + (not expected[0]), rejected_count + bool(expected[0])
                for data in [expected[1][1], _corrupted_copy(expected[1][1], random)] * 2 if not expected[0] else ():
                    assert _call_outcome(codec.decode_message, data) == _call_outcome(decode_message, data)
                    assert _call_outcome(codec.decode_message, bytearray(data)) == _call_outcome(
                        decode_message, bytearray(data)
                    )
            for kind in EVENTS:
                header = [_random_value(0x75, random, edge_case_rate / 4) for _ in range(4)] + [kind]
                fields = _random_fields(
                    codec._spec_for_kind(codec._events, codec._event_tables, schema.EVENT_HEADER, kind)[5:],
                    random,
                    edge_case_rate,
                )
                assert _call_outcome(codec.encode_event, *header, fields) == _call_outcome(
                    encode_event, *header, fields
                )
    assert encoded_count > 5 * len(MESSAGES)
    assert (rejected_count > 5 * len(MESSAGES)) == (edge_case_rate > 0)


def test_decoded_lists_are_not_shared() -> None:
    batch = [(1000, 1, schema.PUT, "key", "value", None)]
    rumour = [("key", "value", 5, 1, 1)]
    with use_quick_codec():
        for _ in range(3):
            data = codec.encode_message(1, 2, 3, 4, schema.RUMOUR, (rumour,))
            for _board in range(3):
                received = codec.decode_message(data)[5][0]
                assert received == [("key", "value", 5, 1, 1)]
                received.clear()
            packed = codec.pack(schema.BATCH, (batch,))
            for _board in range(3):
                commands = codec.unpack(schema.BATCH, packed)[0]
                assert commands == [(1000, 1, schema.PUT, "key", "value", None)]
                commands.append(None)


def test_firmware_functions_are_restored_on_exit() -> None:
    with pytest.raises(KeyError), use_quick_codec():
        with use_quick_codec():
            pass
        assert codec.pack is not FIRMWARE_FUNCTIONS[0]
        raise KeyError
    assert (
        codec.pack,
        codec.unpack,
        codec.encode_message,
        codec.decode_message,
        codec.encode_event,
    ) == FIRMWARE_FUNCTIONS


def test_firmware_codec_hash_matches_verified_version() -> None:
    assert IS_CODEC_VERIFIED, (
        "the codec has changed: put the start of its SHA-256 into VERIFIED_CODEC_HASH, and run these again"
    )


def test_modified_codec_is_used_by_simulated_boards(tmp_path: Path) -> None:
    line = "    spec = _spec_for_kind(messages, _message_tables, schema.HEADER, kind)\n    data = pack_fields("
    injected_bug = f"    if kind == {schema.PRECOMMIT} and fields[0] == 1:\n        raise IndexError('one')\n"
    firmware = copy_and_patch_firmware(tmp_path / "firmware", "core/codec.py", line, injected_bug + line)
    argv = [sys.executable, "-m", "brownout", "run", str(write_small_campaign(tmp_path)), "--rig", "sim"]
    argv += ["--seed", "1", "--out", str(tmp_path)]
    environment = {**os.environ, "PYTHONPATH": str(firmware)}
    result = subprocess.run(argv, env=environment, capture_output=True, text=True, timeout=120, check=False)
    assert result.returncode == 1 and "IndexError: one" in result.stdout, result


@pytest.mark.parametrize("field_count", [17, 18, 25])
def test_message_with_too_many_fields_is_refused_as_on_a_board(monkeypatch, field_count):
    monkeypatch.setitem(codec.messages, 250, codec._HEADER_SPEC + codec._spec("u" * field_count))
    fields = (1,) * field_count
    with use_quick_codec():
        for sequence in (1, 2):
            with pytest.raises(codec.MessageError) if field_count > 17 else nullcontext():
                assert codec.decode_message(codec.encode_message(1, 1, 1, sequence, 250, fields))[5] == fields
