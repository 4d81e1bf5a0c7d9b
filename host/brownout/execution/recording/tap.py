"""Stores the messages between boards and host in the run's folder, for replay.

    flight/tap.bin.gz    records: type, nanoseconds, board (0: the host), size, then the bytes
    flight/firmware.zip  the source of the brownout_node that the boards ran
    flight/boards.json   each board's config.json, the names of messages, and how recordings arrived

Boards identify messages by CRC-32; the bytes are stored here. Real and virtual boards send their recordings as events.
Simulated boards write theirs here, so that recording does not affect a simulation. Must not interpret messages.
"""

from __future__ import annotations

import contextlib
import gzip
import io
import json
import os
import struct
import threading
import time
import zipfile
import zlib
from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache
from io import BufferedWriter
from pathlib import Path
from typing import Any, NamedTuple

from brownout_node import follower
from brownout_node.core import schema
from brownout_node.core.config import Config
from brownout_node.storage.journal import Journal

from ...config.rig.lock import BoardUse
from ...errors import UsageError
from ...history import integrity
from ...protocols.programs.exit_reason import LineListener
from ...protocols.programs.journal_store import STORE_ADDRESS
from ...protocols.programs.protocol import ProgramReplica
from ...protocols.registry import MESSAGES
from ...util import resources
from ...util.atomic_write import write_text
from .firmware import BOARDS_FILE, FLIGHT_FOLDER, PACKAGE, source_files, source_hash
from .firmware import FIRMWARE_ARCHIVE as FIRMWARE
from .node import PROGRAM_CHECKSUM, HostRecordedNode
from .quick_checksum import checksum_state, is_fold_verified
from .tap_header import CHUNK, HOST, MESSAGE, RECORD_HEADER
from .transcript import TRANSCRIPT_FILE

TAP_FILE = "tap.bin.gz"
MEMBER_INTERVAL_S = 1.0
ZIP_EPOCH = (1980, 1, 1, 0, 0, 0)  # the earliest date a zip file allows; a fixed date makes archives reproducible
_BOARDS_JSON_END = "\n}}\n"
_CHUNK_HEADER = struct.Struct("<II")
_ORDER_HEADER = struct.Struct(follower.ORDER)
MAX_TAPPED_BYTES = _ORDER_HEADER.size + schema.MAX_MESSAGE  # no board accepts more


class TapRecord(NamedTuple):
    """One record: a message sent by a board or the host, or a piece (boot, offset, bytes) of a board's recording."""

    kind: int
    at_ns: int
    board: int
    data: bytes


def unpack_chunk(record: TapRecord) -> tuple[int, int, bytes]:
    """Unpacks a CHUNK record into (boot, offset, bytes)."""
    boot, offset = _CHUNK_HEADER.unpack_from(record.data)
    return boot, offset, record.data[_CHUNK_HEADER.size :]


def _unwrap_order(record: TapRecord) -> TapRecord:
    """A board that follows steps gets each message inside an order of the host. Other records stay as they are."""
    if record.kind == MESSAGE and record.board == HOST and len(record.data) > _ORDER_HEADER.size:
        mark, _number, action, _now_ms, source = _ORDER_HEADER.unpack_from(record.data)
        if mark == follower.MARK and action == follower.DELIVER:
            return record._replace(
                board=HOST if source == schema.HOST else source, data=record.data[_ORDER_HEADER.size :]
            )
    return record


class _GzipAppender:
    """A gzip file that gets a complete member every second, so that another process can go on with it."""

    def __init__(self, path: Path) -> None:
        self._file = path.open("ab")
        self._waiting = bytearray()
        self._due_s = 0.0

    def write(self, data: bytes) -> None:
        self._waiting += data
        if time.monotonic() >= self._due_s:
            self._write_member()

    def _write_member(self) -> None:
        data, self._waiting, self._due_s = self._waiting, bytearray(), time.monotonic() + MEMBER_INTERVAL_S
        self._file.write(gzip.compress(data, compresslevel=1))
        self._file.flush()

    def close(self) -> None:
        with self._file:
            self._write_member()


@lru_cache(maxsize=1)
def _pack_firmware(files: tuple[tuple[str, bytes], ...]) -> bytes:
    """A process mostly makes all its runs with one firmware, and compressing that takes a tenth of a short run."""
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in files:
            archive.writestr(zipfile.ZipInfo(f"{PACKAGE}/{name}", ZIP_EPOCH), content, zipfile.ZIP_DEFLATED)
    return packed.getvalue()


class RecordingWriter:
    """Writes the recording of one run. All methods may be called from any thread.

    If a write to the tap fails, the tap ends there and the run continues; `ended_ns` records when.
    use: given if the run can be resumed, or is.
    """

    ended_ns: int | None = None

    def __init__(
        self,
        folder: Path,
        clock: Callable[[], int],
        *,
        by_events: bool,
        firmware: Path | None = None,
        use: BoardUse | None = None,
    ) -> None:
        self.path = folder / FLIGHT_FOLDER
        self.path.mkdir(parents=True, exist_ok=True)
        self._clock = clock
        self._by_events = by_events
        self._lock = threading.Lock()
        self._file: BufferedWriter | _GzipAppender | None
        if use is None:  # buffered, because calling zlib for each short message would be slow
            self._file = BufferedWriter(gzip.open(self.path / TAP_FILE, "wb", compresslevel=1))  # noqa: SIM115
        else:
            self._file = _GzipAppender(self.path / TAP_FILE)
        self._has_boards = use is not None and use.is_continued
        if not self._has_boards:
            self._archive_firmware(firmware)

    def _archive_firmware(self, firmware: Path | None) -> None:
        package = resources.firmware_package_directory() if firmware is None else firmware / PACKAGE
        files = source_files(package)
        self._source_hash = source_hash(files)
        (self.path / FIRMWARE).write_bytes(_pack_firmware(tuple(files.items())))

    def add_board(self, config: Mapping[str, Any]) -> None:
        """Adds a board's config.json before it is used. If a board is added twice, the last one counts.

        Appends to the file. Every configuration lists all boards, so rewriting the file each time would take time cubic
        in the number of boards.
        """
        entry = f"\n{json.dumps(config['name'])}: {json.dumps(config)}{_BOARDS_JSON_END}".encode()
        with self._lock:
            if not self._has_boards:
                header = {
                    "by_events": self._by_events,
                    "source": self._source_hash,
                    PROGRAM_CHECKSUM: True,
                    "messages": {number: row[1] for number, row in MESSAGES.items()},  # may differ in later releases
                    "boards": {},
                }
                write_text(self.path / BOARDS_FILE, json.dumps(header).removesuffix("}}") + _BOARDS_JSON_END)
            with (self.path / BOARDS_FILE).open("r+b") as file:
                file.seek(-len(_BOARDS_JSON_END), os.SEEK_END)
                file.write(b"," + entry if self._has_boards else entry)
            self._has_boards = True

    def record_message(self, board: int, data: bytes) -> None:
        """Records a message sent by a board or the host, unless it is too long for any board to accept."""
        if len(data) <= schema.MAX_MESSAGE:
            self._append_record(MESSAGE, board, data)

    def record_chunk(self, board: int, boot: int, offset: int, data: bytes) -> None:
        """Records a piece of a board's recording that did not arrive as an event."""
        self._append_record(CHUNK, board, _CHUNK_HEADER.pack(boot, offset) + data)

    def _append_record(self, kind: int, board: int, data: bytes) -> None:
        self.append_packed_records(RECORD_HEADER.pack(kind, max(0, self._clock()), board, len(data)) + data)

    def append_packed_records(self, data: bytes) -> None:
        """Appends whole records that are already packed, such as a listener's."""
        with self._lock:
            if self._file is not None:
                try:
                    self._file.write(data)
                except OSError:
                    self.ended_ns = self._clock()
                    self._close_tap()

    def close(self) -> None:
        with self._lock:
            self._close_tap()

    def _close_tap(self) -> None:
        file, self._file = self._file, None
        if file is not None:
            with contextlib.suppress(OSError):  # the disk is full, but the file still gets closed
                file.close()


class RecordedSimNode(HostRecordedNode):
    """The node of a simulated board, which writes its recording and its messages directly to a RecordingWriter."""

    def __init__(
        self,
        flight: RecordingWriter,
        config: Config,
        stored: Journal,
        about: tuple[Any, ...],
        entropy: int,
        listener: LineListener | None = None,
    ) -> None:
        self._flight = flight
        self.listener = listener  # receives the lines that the board's program reads and writes
        super().__init__(config, stored, about, entropy)

    def receive(self, source: int, data: bytes, now_ms: int) -> None:
        if source == schema.HOST:
            self._flight.record_message(HOST, data)
        super().receive(source, data, now_ms)

    def state_of(self, target: Any) -> int:
        if isinstance(target, ProgramReplica) or not is_fold_verified():
            return super().state_of(target)
        others = (other for other in self.targets() if other is not target)
        return checksum_state(target, (self, self.config, self._stored, *others))

    def take_ready(self) -> Any:
        ready = super().take_ready()
        if ready is not None:
            for to, data in ready[1]:
                if to != STORE_ADDRESS:
                    self._flight.record_message(self.board, data)
        return ready

    def leave(self, at: int, piece: bytes) -> None:
        self._flight.record_chunk(self.board, self.boot, at, piece)


def read_board_configs(folder: Path) -> dict[str, Any]:
    """Reads boards.json. Raises UsageError if the run was not recorded."""
    path = folder / FLIGHT_FOLDER / BOARDS_FILE
    if not folder.is_dir():
        raise UsageError(f"{folder}: not a folder; give the folder of a run")
    if not path.exists():
        if (folder / TRANSCRIPT_FILE).exists():
            raise UsageError(f"{folder}: real-time programs cannot be replayed; --lines shows their input and output")
        raise UsageError(
            f"{folder}: there is no {FLIGHT_FOLDER}/{BOARDS_FILE} in it; only runs that were recorded can be replayed"
        )
    with integrity.translate_read_errors(path):
        boards_json: dict[str, Any] = json.loads(path.read_text(encoding="utf-8"))
        _ = (
            boards_json["source"],
            boards_json["by_events"],
            [int(config["board"]) for config in boards_json["boards"].values()],
        )
    for configuration in boards_json["boards"].values():
        configuration.pop("wifi", None)  # a replay needs no Wi-Fi, and the entry is invalid without its password
    return boards_json


def read_tap(folder: Path, errors: list[str] | None = None) -> Iterator[TapRecord]:
    """Yields all complete records, even if the file is damaged or the host was killed during the run.

    errors: a message is appended to this list if the file ends prematurely.
    """
    path = folder / FLIGHT_FOLDER / TAP_FILE
    if not path.exists():
        return
    errors = [] if errors is None else errors
    with integrity.translate_read_errors(path):
        file = gzip.open(path, "rb")  # noqa: SIM115
    with file:
        try:
            while header := file.read(RECORD_HEADER.size):
                kind, at_ns, board, size = RECORD_HEADER.unpack(header)
                data = file.read(size)
                if len(data) < size:
                    raise EOFError
                yield _unwrap_order(TapRecord(kind, at_ns, board, data))
        except (EOFError, struct.error, gzip.BadGzipFile, zlib.error):
            errors.append(f"{FLIGHT_FOLDER}/{TAP_FILE} is damaged, or incomplete; only its intact part was read")
