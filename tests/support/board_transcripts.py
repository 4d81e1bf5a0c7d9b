"""Records every input and flash operation of a simulated board, so that tests can repeat them under MicroPython.

    recorder = TranscriptRecorder()
    simulate(plan, rig, parts=recorder.create_recording_factories)
    recorder.transcripts["b1"].items  ->  bytes

The board's node, journal and flash are replaced by subclasses that record every outside call, every flash result and a
hash of every output. Each item is a tag (1 byte), a size (4 bytes, little endian) and a payload:

    C  the configuration, as JSON; a replay then writes the journal's first record, as the flasher would
    O  journal.open()
    A  journal.append(), with the records of the previous step
    M  journal.maintain()
    B  a boot: the Node's arguments `about` and `entropy`, as JSON
    H  node.handle() registers a handler: message kind (8 bytes)
    R  node.receive(): now_ms (8), source (4), message
    T  node.tick(): now_ms (8)
    E  node.emit(): kind and fields, as JSON
    D  node.emit_at(): at_ms, kind and fields, as JSON
    Y  node.take_ready(): the `hash_node_output` of what it returned
    X  the previous call raised an exception: the name of its type
    P  a write to flash: the request (see `encode_flash_request`), its outcome (1) and, unless that is
       OUTCOME_DONE, the resulting bytes
    Z  an erase: the same payload as P
    F  a bit of the flash flips: position (4), bit (4)
    W  the flash is wiped

Recording must not change a board's behaviour. This module only records; it checks nothing.
"""

from __future__ import annotations

import hashlib
import json
import struct
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any

from brownout.labs.simulated.factories import BoardFactories
from brownout.labs.simulated.flash import BLOCK_BYTES, PowerLostError, SimFlash
from brownout_node.core.config import Config
from brownout_node.core.node import Node
from brownout_node.storage.journal import Journal

HASH_BYTES = 8
RECEIVE_HEADER_BYTES = 12  # bytes of an R before its message
# The outcomes of a flash write or erase. A mismatch: it reported success, but the flash holds other bytes.
OUTCOME_DONE, OUTCOME_FAILED, OUTCOME_CUT, OUTCOME_MISMATCH = b"\0", b"\1", b"\2", b"\3"


def hash_node_output(ready: Any, protocols: list[Any]) -> bytes:
    """Hashes every byte that is ready to be stored, sent or reported, and the digest of every protocol's state."""
    digest = hashlib.sha256()
    records, messages, events = ready or ((), (), ())
    for letter, rows in (("r", records), ("m", messages), ("e", [(0, event) for event in events])):
        for number, data in rows:
            size = -1 if data is None else len(data)
            digest.update(f"{letter}{number} {size} ".encode() + (data or b""))
    for protocol in protocols:
        digest.update(getattr(protocol, "digest", bytes)())
    return digest.digest()[:HASH_BYTES]


def encode_flash_request(block: int, offset: int, data: bytes) -> bytes:
    """Encodes a request to the flash: block, offset, size, and a hash of the data."""
    return struct.pack("<III", block, offset, len(data)) + hashlib.sha256(data).digest()[:HASH_BYTES]


class BoardTranscript:
    """One board's items so far."""

    def __init__(self, config: Mapping[str, Any]) -> None:
        self.items = bytearray()
        self._is_in_call = False
        self.append_item(b"C", json.dumps(config).encode())

    def append_item(self, tag: bytes, payload: bytes = b"") -> None:
        self.items += tag + struct.pack("<I", len(payload)) + payload

    def record_call(
        self, tag: bytes, build_payload: Callable[[], bytes], call: Callable[..., Any], *arguments: Any
    ) -> Any:
        """Records and makes a call into the firmware. Calls that the firmware makes inside it are not recorded."""
        if self._is_in_call:
            return call(*arguments)
        self.append_item(tag, build_payload())
        self._is_in_call = True
        try:
            return call(*arguments)
        except PowerLostError:
            raise
        except Exception as error:
            self.append_item(b"X", type(error).__name__.encode())
            raise
        finally:
            self._is_in_call = False

    def recording_factories(self) -> BoardFactories:
        """The recording classes to build the board from."""
        return BoardFactories(
            flash=partial(RecordedFlash, self), journal=partial(RecordedJournal, self), node=partial(RecordedNode, self)
        )


class TranscriptRecorder:
    """Holds the transcripts of all boards, by name. Pass `create_recording_factories` to a simulated testbed."""

    def __init__(self) -> None:
        self.transcripts: dict[str, BoardTranscript] = {}

    def create_recording_factories(self, config: Mapping[str, Any]) -> BoardFactories:
        transcript = self.transcripts[config["name"]] = BoardTranscript(config)
        return transcript.recording_factories()


def received_messages(items: bytes | bytearray) -> Iterator[bytes]:
    """The messages that a board received, from its transcript."""
    offset = 0
    while offset < len(items):
        (size,) = struct.unpack_from("<I", items, offset + 1)
        if items[offset : offset + 1] == b"R" and size > RECEIVE_HEADER_BYTES:  # an empty one stands for the link
            yield bytes(items[offset + 5 + RECEIVE_HEADER_BYTES : offset + 5 + size])
        offset += 5 + size


class RecordedNode(Node):
    def __init__(self, transcript: BoardTranscript, config: Config, journal: Journal, about: Any, entropy: int) -> None:
        self._transcript = transcript
        payload = json.dumps([[part.hex() if isinstance(part, bytes) else part for part in about], entropy])
        transcript.record_call(b"B", payload.encode, super().__init__, config, journal, about, entropy)

    def handle(self, kind: int, handler: Any) -> None:
        self._transcript.record_call(b"H", lambda: struct.pack("<q", kind), super().handle, kind, handler)

    def receive(self, source: int, data: bytes, now_ms: int) -> None:
        header = struct.pack("<qi", now_ms, source)
        self._transcript.record_call(b"R", lambda: header + data, super().receive, source, data, now_ms)

    def tick(self, now_ms: int) -> None:
        self._transcript.record_call(b"T", lambda: struct.pack("<q", now_ms), super().tick, now_ms)

    def emit(self, kind: int, fields: tuple[Any, ...]) -> None:
        self._transcript.record_call(b"E", lambda: json.dumps([kind, fields]).encode(), super().emit, kind, fields)

    def emit_at(self, at_ms: int, kind: int, fields: tuple[Any, ...]) -> None:
        arguments = at_ms, kind, fields
        self._transcript.record_call(b"D", lambda: json.dumps(arguments).encode(), super().emit_at, *arguments)

    def take_ready(self) -> Any:
        ready = super().take_ready()
        self._transcript.append_item(b"Y", hash_node_output(ready, self.protocols))
        return ready


class RecordedJournal(Journal):
    def __init__(self, transcript: BoardTranscript, flash: SimFlash) -> None:
        self._transcript = transcript
        super().__init__(flash)

    def open(self, is_sure: bool = False) -> None:
        self._transcript.record_call(b"O", bytes, super().open, is_sure)

    def append(self, records: Any) -> None:
        self._transcript.record_call(b"A", bytes, super().append, records)

    def maintain(self) -> Any:
        return self._transcript.record_call(b"M", bytes, super().maintain)


class RecordedFlash(SimFlash):
    def __init__(self, transcript: BoardTranscript, program_ns: int, erase_ns: int) -> None:
        self._transcript = transcript
        super().__init__(program_ns, erase_ns)

    def writeblocks(self, block: int, buffer: bytes | bytearray | memoryview, offset: int = 0) -> None:
        address = block * BLOCK_BYTES + offset
        data = bytes(buffer)
        expected = bytes(old & byte for old, byte in zip(self.data[address : address + len(data)], data, strict=True))
        self._record_flash_operation(
            b"P",
            encode_flash_request(block, offset, data),
            address,
            expected,
            super().writeblocks,
            block,
            buffer,
            offset,
        )

    def _erase_block(self, block: int) -> None:
        blank = b"\xff" * BLOCK_BYTES
        self._record_flash_operation(
            b"Z", encode_flash_request(block, 0, b""), block * BLOCK_BYTES, blank, super()._erase_block, block
        )

    def _record_flash_operation(
        self, tag: bytes, request: bytes, address: int, expected: bytes, call: Callable[..., None], *arguments: Any
    ) -> None:
        outcome = OUTCOME_DONE
        try:
            call(*arguments)
        except PowerLostError:
            outcome = OUTCOME_CUT
            raise
        except OSError:
            outcome = OUTCOME_FAILED
            raise
        finally:
            actual = bytes(self.data[address : address + len(expected)])
            if outcome == OUTCOME_DONE and actual != expected:
                outcome = OUTCOME_MISMATCH
            self._transcript.append_item(tag, request + outcome + (b"" if outcome == OUTCOME_DONE else actual))

    def flip_bit(self, position: int, bit: int) -> None:
        self._transcript.append_item(b"F", struct.pack("<II", position, bit))
        super().flip_bit(position, bit)

    def wipe(self) -> None:
        self._transcript.append_item(b"W")
        super().wipe()
