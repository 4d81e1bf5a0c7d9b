"""Gives the recorded inputs of simulated boards to the firmware of whatever interpreter runs this, and compares.

Usage: rungs_replay.py FIRMWARE TRANSCRIPT ..   Each file holds one board's items, as
tests/support/board_transcripts.py says. Prints a line for each board: what was the same,
or the first item that differs; the exit code is then 1. Runs under MicroPython and CPython alike.
"""

import hashlib
import json
import struct
import sys

sys.path.insert(0, sys.argv[1])

from brownout_node.core.config import Config  # noqa: E402
from brownout_node.core.node import Node  # noqa: E402
from brownout_node.core.step import step  # noqa: E402
from brownout_node.storage.journal import Journal, format_genesis  # noqa: E402

BLOCK_BYTES = 4096
BLOCK_COUNT = 32
DONE, FAILED, CUT = 0, 1, 2


class RecordedPowerLossError(Exception):
    pass


class ReplayMismatchError(Exception):
    pass


class TranscriptReader:
    """The items of a file, one after the other; `number` counts them from 1, `steps` the steps among them."""

    def __init__(self, file):
        self._file = file
        self._lookahead = None
        self.number = 0
        self.steps = 0
        self.last_input = "its start"

    def peek(self):
        if self._lookahead is None:
            header = self._file.read(5)
            self._lookahead = ("", b"")
            if header:
                size = struct.unpack_from("<I", header, 1)[0]
                self._lookahead = (chr(header[0]), self._file.read(size))
        return self._lookahead

    def pop_item(self):
        item = self.peek()
        self._lookahead = None
        self.number += 1
        return item

    def raise_mismatch(self, description):
        raise ReplayMismatchError(f"item {self.number}, step {self.steps}, after {self.last_input}: {description}")


class ReplayedFlash:
    """What the simulated flash did: programs clear bits, erases set them, unless the recording has it otherwise."""

    def __init__(self, transcript, block_count):
        self.transcript = transcript
        self.blocks = block_count
        self.cells = bytearray(b"\xff" * (BLOCK_COUNT * BLOCK_BYTES))

    def readblocks(self, block, buffer, offset=0):
        address = block * BLOCK_BYTES + offset
        buffer[:] = memoryview(self.cells)[address : address + len(buffer)]

    def writeblocks(self, block, buffer, offset=0):
        address = block * BLOCK_BYTES + offset
        data = bytes(buffer)
        outcome = self._pop_recorded_outcome("P", block, offset, data)
        if outcome[0] == DONE:
            for index in range(len(data)):
                self.cells[address + index] &= data[index]
        self._apply_outcome(address, outcome)

    def ioctl(self, operation, argument):
        if operation == 6:
            address = argument * BLOCK_BYTES
            outcome = self._pop_recorded_outcome("Z", argument, 0, b"")
            if outcome[0] == DONE:
                self.cells[address : address + BLOCK_BYTES] = b"\xff" * BLOCK_BYTES
            self._apply_outcome(address, outcome)
        return self.blocks if operation == 4 else BLOCK_BYTES

    def _pop_recorded_outcome(self, tag, block, offset, data):
        request = struct.pack("<III", block, offset, len(data)) + hashlib.sha256(data).digest()[:8]
        recorded_tag, payload = self.transcript.pop_item()
        if recorded_tag != tag or payload[:20] != request:
            description = f"a program of {len(data)} bytes" if tag == "P" else "an erase"
            self.transcript.raise_mismatch(
                f"{description} at block {block} + {offset} is not what was recorded ({recorded_tag})"
            )
        return payload[20:]

    def _apply_outcome(self, address, outcome):
        for index in range(1, len(outcome)):
            self.cells[address + index - 1] = outcome[index]
        if outcome[0] == FAILED:
            raise OSError(5)
        if outcome[0] == CUT:
            raise RecordedPowerLossError


class ReplayedNode(Node):
    def take_ready(self):
        ready = super().take_ready()
        self.hash = output_hash(ready, self.protocols)
        return ready


def output_hash(ready, protocols):
    # The same as in transcript.py.
    digest = hashlib.sha256()
    records, messages, events = ready or ((), (), ())
    for letter, rows in (("r", records), ("m", messages), ("e", [(0, event) for event in events])):
        for number, data in rows:
            size = -1 if data is None else len(data)
            digest.update(f"{letter}{number} {size} ".encode() + (data or b""))
    for protocol in protocols:
        digest.update(protocol.digest())
    return digest.digest()[:8]


class ReplayedBoard:
    def __init__(self, transcript):
        self.transcript = transcript
        tag, payload = transcript.pop_item()
        assert tag == "C", tag
        self.config = Config(json.loads(payload.decode()))
        self.flash = ReplayedFlash(transcript, self.config.journal_blocks)
        self.journal = self.node = None
        self.output_count = self.append_count = 0
        format_genesis(self.flash, self.config.cluster, self.config.board)

    def append(self, records):
        # The board's journal, to `step`: where the recording has no append, power went before it.
        if self.transcript.peek()[0] != "A":
            raise RecordedPowerLossError
        self.transcript.pop_item()
        self.append_count += 1
        self.journal.append(records)

    def replay(self):
        transcript = self.transcript
        while transcript.peek()[0]:
            tag, payload = transcript.pop_item()
            try:
                self.replay_item(tag, payload)
            except (RecordedPowerLossError, ReplayMismatchError) as error:
                if isinstance(error, ReplayMismatchError):
                    raise
            except Exception as error:
                if transcript.peek() != ("X", type(error).__name__.encode()):
                    transcript.raise_mismatch(f"{type(error).__name__}: {error}, which was not recorded")
                transcript.pop_item()

    def replay_item(self, tag, payload):
        if tag == "Y":
            self.replay_step(payload)
        elif tag == "R":
            now_ms, source = struct.unpack_from("<qi", payload, 0)
            self.transcript.last_input = f"a message of {len(payload) - 12} bytes from {source} at {now_ms} ms"
            self.node.receive(source, payload[12:], now_ms)
        elif tag == "T":
            now_ms = struct.unpack("<q", payload)[0]
            self.transcript.last_input = f"a tick at {now_ms} ms"
            self.node.tick(now_ms)
        elif tag == "M":
            self.journal.maintain()
        elif tag == "E":
            kind, fields = json.loads(payload.decode())
            self.node.emit(kind, tuple(fields))
        elif tag == "D":
            at_ms, kind, fields = json.loads(payload.decode())
            self.node.emit_at(at_ms, kind, tuple(fields))
        elif tag == "H":
            self.node.handle(struct.unpack("<q", payload)[0], lambda source, kind, fields: None)
        elif tag == "O":
            self.transcript.last_input = "its journal was opened"
            self.journal = Journal(self.flash)
            self.journal.open()
        elif tag == "B":
            boot_info, entropy = json.loads(payload.decode())
            implementation, version, firmware, cause = boot_info
            boot_info = (implementation, version, bytes.fromhex(firmware), cause)
            self.transcript.last_input = "its boot"
            self.node = ReplayedNode(self.config, self.journal, boot_info, entropy)
        elif tag == "W":
            self.flash.cells[:] = b"\xff" * len(self.flash.cells)
        elif tag == "F":
            position, bit = struct.unpack("<II", payload)
            self.flash.cells[position] ^= 1 << bit
        else:
            self.transcript.raise_mismatch(f"the recording has {tag}, which did not happen")

    def replay_step(self, expected_hash):
        self.transcript.steps += 1
        self.node.hash = None
        try:
            self.output_count += step(self.node, self, self.ignore_effect, self.ignore_effect)
        finally:
            if self.node.hash != expected_hash:
                self.transcript.raise_mismatch("the output differs")

    def ignore_effect(self, *effect):
        pass


def main():
    exit_code = 0
    for path in sys.argv[2:]:
        name = path.split("/")[-1]
        with open(path, "rb") as file:  # noqa: PTH123
            transcript = TranscriptReader(file)
            try:
                board = ReplayedBoard(transcript)
                board.replay()
                print(
                    f"{name} same: {transcript.number} items, {transcript.steps} steps, {board.output_count} outputs, "
                    f"{board.append_count} appends"
                )
            except ReplayMismatchError as error:
                exit_code = 1
                print(f"{name} differs: {error}")
    sys.exit(exit_code)


main()
