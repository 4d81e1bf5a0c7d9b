"""A board for tests of the shell: the firmware in a folder, run by the real MicroPython on a pseudo-terminal."""

from __future__ import annotations

import atexit
import functools
import io
import json
import os
import pty
import queue
import select
import shutil
import signal
import subprocess
import tempfile
import termios
import threading
import time
import tty
from pathlib import Path
from typing import Any

import cbor2
import mpy_cross
from brownout.hardware.flashing.board_image import JOURNAL_BLOCKS, build_journal_image
from brownout_node.core import codec, schema
from brownout_node.transport import serial

FIRMWARE = Path(__file__).resolve().parent.parent.parent / "firmware"
TIMEOUT_S = 30.0  # only so that what hangs ends: a busy machine is no failure
CLIENT_ID = 1001
EVENT_NAMES = {row[0]: row[1] for row in schema.EVENTS}

# A protocol of few lines: PUT stores a value, tells everybody and replies; GET replies; a REQUEST heard is reported.
# CAS tells of `value` events, which for the key "rounds" are such that no verdict needs them.
# After a command for the key "pieces" no more than `value` bytes of the heap are free in one piece.
TINY_PROTOCOL_SOURCE = '''
"""A protocol for tests."""
import gc
from . import codec, schema

def shatter(size):
    held = [None] * 2000
    gc.collect()
    try:
        for index in range(len(held)):
            held[index] = bytearray(size)
    except MemoryError:
        for other in range(0, index, 2):
            held[other] = None
    return held

class Tiny:
    kinds = (schema.REQUEST,)
    operations = (schema.PUT, schema.GET, schema.CAS)

    def __init__(self, node, stored):
        self.node = node
        packed = stored.get(schema.JOURNAL_REGISTER)
        self.value = codec.unpack("v", packed)[0] if packed else None

    def on_message(self, source, kind, fields):
        self.node.emit(schema.SUBMITTED, fields[:3])

    def on_tick(self):
        pass

    def on_command(self, client, request, operation, key, value, expected):
        if key == "crash":
            raise ValueError("a mistake")
        if key == "pieces":
            self.held = shatter(int(value))
        if operation == schema.PUT:
            self.value = value
            self.node.persist(schema.JOURNAL_REGISTER, codec.pack("v", (value,)))
            self.node.send(schema.ALL, schema.REQUEST, (client, request, operation, key, value, expected))
            self.node.emit(schema.SUBMITTED, (client, request, operation))
        if operation == schema.CAS:
            for _ in range(int(value)):
                self.node.emit(schema.ROUND if key == "rounds" else schema.SUBMITTED, (client, request, operation))
        self.node.reply(client, request, schema.OK, self.value, 0)

PROTOCOL = Tiny
'''


def make_config(**changes: Any) -> dict[str, Any]:
    settings: dict[str, Any] = {
        "cluster": 7,
        "board": 1,
        "bed": "bed",
        "seed": 42,
        "roster": [[1, "b1", 1], [2, "b2", 0]],
        "protocols": ["tiny"],
        "metrics_period_ms": 200,
    }
    settings.update(changes)
    return settings


@functools.cache
def _build_firmware_folder(compiled: bool) -> Path:
    """The firmware with the tiny protocol in a folder of its own, as sources or compiled as on a board."""
    folder = Path(tempfile.mkdtemp(prefix="firmware-"))
    atexit.register(shutil.rmtree, folder)
    for name in ("boot.py", "main.py"):
        shutil.copy(FIRMWARE / name, folder)
    shutil.copytree(FIRMWARE / "brownout_node", folder / "brownout_node", ignore=shutil.ignore_patterns("__pycache__"))
    (folder / "brownout_node/core/tiny.py").write_text(TINY_PROTOCOL_SOURCE)
    if compiled:
        for source_file in (folder / "brownout_node").rglob("*.py"):
            mpy_cross.run("-O3", str(source_file)).wait()
            source_file.unlink()
    return folder


def install_firmware(folder: Path, config: dict[str, Any] | None, *, compiled: bool = True) -> None:
    """Put the firmware into a folder, with the tiny protocol and a configuration."""
    shutil.copytree(_build_firmware_folder(compiled), folder, dirs_exist_ok=True)
    if config is not None:
        (folder / "config.json").write_text(json.dumps(config))


def write_genesis_journal(folder: Path) -> None:
    """What the flasher does: a fresh journal with its first record, in the file that the unix port uses."""
    (folder / "journal.bin").write_bytes(build_journal_image(7, 1, JOURNAL_BLOCKS))


def encode_command(request: int, operation: int, key: str, value: str | None = None) -> bytes:
    return codec.encode_message(7, CLIENT_ID, 0, request, schema.COMMAND, (request, operation, key, value, None))


def encode_control(kind: int, *fields: int) -> bytes:
    return codec.encode_message(7, CLIENT_ID, 0, 1, kind, fields)


class PtyBoard:
    """One process on a pseudo-terminal; a thread reads the cable, which the test can stop."""

    def __init__(self, micropython: str, folder: Path, script: str = "main.py", heap_kib: int = 224) -> None:
        self.folder = folder
        self._master, slave = pty.openpty()
        tty.setraw(slave)
        settings = termios.tcgetattr(slave)
        settings[3] |= termios.ISIG
        termios.tcsetattr(slave, termios.TCSANOW, settings)
        self._process = subprocess.Popen(
            [micropython, "-X", f"heapsize={heap_kib}k", "-i", script],
            cwd=folder,
            stdin=slave,
            stdout=slave,
            stderr=slave,
            preexec_fn=lambda: _acquire_controlling_terminal(),
        )
        self._slave = slave
        self.events: queue.Queue[tuple[str, list[Any]]] = queue.Queue()
        self.messages: queue.Queue[tuple[str, tuple[Any, ...]]] = queue.Queue()
        self.replies: queue.Queue[tuple[int, tuple[Any, ...]]] = queue.Queue()
        self.event_frames: list[tuple[int, list[int]]] = []  # (previous, numbers of the events)
        self.event_payloads: queue.Queue[tuple[int, bytes]] = queue.Queue()  # (previous, events) as they came
        self.console_text = b""
        self.reading_enabled = threading.Event()
        self.reading_enabled.set()
        self._stopped = False
        self._thread = threading.Thread(target=self._read_serial, daemon=True)
        self._thread.start()

    def _read_serial(self) -> None:
        decoder = serial.HostDecoder()
        while not self._stopped:
            self.reading_enabled.wait()
            ready, _, _ = select.select([self._master], [], [], 0.05)
            if not ready:
                continue
            try:
                data = os.read(self._master, 4096)
            except OSError:
                return
            for is_frame, chunk in decoder.feed(data):
                if is_frame:
                    self._on_frame(chunk)
                else:
                    self.console_text += chunk

    def _on_frame(self, payload: bytes) -> None:
        if payload[0] == serial.EVENTS:
            previous, events = serial.read_events(payload)
            self.event_payloads.put((previous, events))
            stream = io.BytesIO(events)
            sequence_numbers = []
            while stream.tell() < len(events):
                event = cbor2.load(stream)
                sequence_numbers.append(event[1])
                self.events.put((EVENT_NAMES[event[4]], event))
            self.event_frames.append((previous, sequence_numbers))
        elif payload[0] == serial.MESH:
            name, message = serial.read_mesh(payload)
            self.messages.put((name, codec.decode_message(message)))
        else:
            client, message = serial.read_reply(payload)
            self.replies.put((client, codec.decode_message(message)))

    def send(self, payload: bytes) -> None:
        os.write(self._master, serial.encode_to_board(payload))

    def send_command(self, request: int, operation: int, key: str, value: str | None = None) -> None:
        self.send(bytes([serial.CLIENT]) + encode_command(request, operation, key, value))

    def send_control(self, kind: int, *fields: int) -> None:
        self.send(bytes([serial.CLIENT]) + encode_control(kind, *fields))

    def wait_for_reply(self) -> tuple[Any, ...]:
        """(client, request, status, value, height) of the next reply."""
        return self.replies.get(timeout=TIMEOUT_S)[1][5]

    def wait_for_event(self, name: str, timeout_s: float = TIMEOUT_S) -> list[Any]:
        deadline = time.monotonic() + timeout_s
        while True:
            event_name, event = self.events.get(timeout=max(0.001, deadline - time.monotonic()))
            if event_name == name:
                return event

    def type_text(self, text: bytes) -> None:
        os.write(self._master, text)

    def wait_for_text(self, text: bytes, timeout_s: float = TIMEOUT_S) -> None:
        deadline = time.monotonic() + timeout_s
        while text not in self.console_text:
            assert time.monotonic() < deadline, self.console_text
            time.sleep(0.01)

    def wait_for_exit(self) -> int:
        return self._process.wait(TIMEOUT_S)

    def kill(self) -> None:
        if self._stopped:
            return
        self.reading_enabled.set()
        self._stopped = True
        self._process.send_signal(signal.SIGKILL)
        self._process.wait()
        self._thread.join(TIMEOUT_S)
        os.close(self._slave)
        os.close(self._master)


def _acquire_controlling_terminal() -> None:
    # The terminal's signals reach the process only if it leads a session with this terminal.
    import fcntl

    os.setsid()
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)
