"""Reads a run's recording: the inputs of each board in each boot, and the contents of the messages.

Must not run a board.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from brownout_node.core import codec, recorder, schema
from brownout_node.core.config import Config

from ...config.campaign.plan_file import parse_plan
from ...errors import UsageError
from ...history import integrity
from ...history.documents import read_plan
from ...history.events import SERIAL
from ...history.examination import whole_history
from ...history.folder import PLAN, count_events, load_history
from ...history.types import BoardEvent, History
from ...protocols.programs.processes import register_program
from ...subject_table import find_subject
from . import tap
from .contents import MessageStore
from .node import PROGRAM_CHECKSUM
from .on_disk import BootEventsOnDisk, EventsOnDisk, MessagesOnDisk
from .stream import (
    INPUT_KINDS,
    STORED,
    VALUES_AT,
    StepsOnDemand,
    StoredState,
    StreamEntry,
    parse_journal_values,
    parse_steps,
    parse_stored_state,
)

FLIGHT_EVENT = "flight"
MIN_EVENTS_ON_DISK = 50_000  # a recording with so many is not loaded whole


@dataclass
class BootRecord:
    """One recorded boot. offset_ns: the run's time at this boot's time 0, or None if unknown."""

    number: int
    stream: bytes = b""
    stored_state: StoredState | None = None
    steps: Sequence[list[StreamEntry]] = field(default_factory=list)
    events: Mapping[int, BoardEvent] = field(default_factory=dict)
    offset_ns: int | None = None
    gap_offset: int | None = None  # the byte offset of the first gap in the recording
    last_ms: int = 0  # the board's time at the last event that arrived
    journal_values: dict[int, bytes] = field(default_factory=dict)  # those that the board sent after the gap

    @property
    def input_count(self) -> int:
        return sum(entry.kind in INPUT_KINDS for step in self.steps for entry in step)

    @property
    def recorded_ms(self) -> int:
        """The board's time at its last entry."""
        return self.steps[-1][-1].now_ms if self.steps else 0


@dataclass
class BoardRecord:
    """One board. config: its config.json.

    has_program_checksum: False in runs of earlier releases, whose checksums of a program's state cannot be recomputed.
    """

    name: str
    number: int
    config: dict[str, Any]
    boots: list[BootRecord] = field(default_factory=list)
    has_program_checksum: bool = True


@dataclass
class Recording:
    """The recording of a whole run. source_hash: that of the code that the boards ran."""

    folder: Path
    history: History
    boards: dict[str, BoardRecord]
    contents: MessageStore
    source_hash: str
    by_events: bool
    truncation_reason: str | None = None  # why the recording of a finished run could be read only in part
    events_on_disk: EventsOnDisk | None = None  # set for a long run, whose `history` has only the boot events
    program_folder: str = ""  # where the boards' program is run, if they have one
    has_other_firmware: bool = False  # whether it is replayed with other firmware than the run's
    reference_folder: Path | None = None  # then the effects of each step with the run's own, if they are known


def require_replayable(folder: Path) -> None:
    """Raises UsageError if this is a run of a subject that cannot be replayed."""
    if (folder / PLAN).exists() and (reason := find_subject(read_plan(folder)).why_not_replayed):
        raise UsageError(f"{folder}: {reason}")


def read_recording(folder: Path, program_folder: Path | None = None) -> Recording:
    """Raises UsageError if the folder is not a recorded run. program_folder: where its program is now, if it moved."""
    require_replayable(folder)
    boards_json = tap.read_board_configs(folder)
    is_long = (folder / integrity.EVENTS).exists() and count_events(folder) >= MIN_EVENTS_ON_DISK
    history = whole_history(load_history(folder, ("boot",) if is_long else None, include_recordings=True))
    integrity.verify_checksums(folder, history.manifest, (integrity.FLIGHT_BOARDS,))
    if "boards" not in history.plan:
        raise UsageError(f"{folder}: plan.json is needed to know what the boards ran; copy the whole folder")
    program = parse_plan(dict(history.plan)).program  # also registers the run's own protocols
    if program_folder is not None:
        if program is None:
            raise UsageError(f"--program-folder: the boards of {folder} ran no program")
        register_program(program.with_folder(program_folder), program.numeric_id)
    has_program_checksum = bool(boards_json.get(PROGRAM_CHECKSUM))
    boards = {
        name: BoardRecord(name, int(configuration["board"]), configuration, has_program_checksum=has_program_checksum)
        for name, configuration in boards_json["boards"].items()
        if configuration.get("flight", 1)
    }
    if not boards:
        raise UsageError(
            f"{folder}: none of its boards made a recording, because the rig file says so or memory was short. An"
            " ESP32 without PSRAM has room for it from MicroPython 1.30 on, without TLS. With less, set `flight = true`"
            " and run a short campaign with --force, or fewer protocols. Or run the campaign, or the file that"
            " `brownout shrink` makes of this run, with --rig sim, and replay that"
        )
    pieces = RecordedPieces(boards.values())
    tap_errors: list[str] = []
    contents = _store_messages(pieces.take_from_tap(tap.read_tap(folder, tap_errors)), is_long)
    if not tap_errors:  # a truncated tap is still useful, but one from a different run is not
        integrity.verify_checksums(folder, history.manifest, (integrity.FLIGHT_TAP,))
    events_on_disk = EventsOnDisk(folder) if is_long else None
    if events_on_disk is None:
        _add_loaded_events(pieces, history)
    else:
        _add_events_on_disk(pieces, events_on_disk)
    pieces.assemble(StepsOnDemand if is_long else parse_steps)
    if not any(boot.stream for board in boards.values() for boot in board.boots):
        reasons = "".join(f": {error}" for error in tap_errors)
        raise UsageError(f"{folder}: none of the boards' recordings arrived; there is nothing to replay{reasons}")
    source_hash, by_events = str(boards_json["source"]), bool(boards_json["by_events"])
    is_complete = not tap_errors or not history.manifest.get("finished")
    truncation_reason = None if is_complete else tap_errors[0]
    working_folder = "" if program is None else str(program_folder or program.folder)
    return Recording(
        folder, history, boards, contents, source_hash, by_events, truncation_reason, events_on_disk, working_folder
    )


class RecordedPieces:
    """Collects the pieces of each boot's recording, and adds the boots to their boards in the order of appearance."""

    def __init__(self, boards: Collection[BoardRecord]) -> None:
        self.boards = {board.name: board for board in boards}
        self._boots: dict[tuple[str, int], BootRecord] = {}
        self._streams: dict[tuple[str, int], bytearray] = defaultdict(bytearray)
        self._early_pieces: dict[tuple[str, int], dict[int, bytes]] = defaultdict(dict)  # those after a gap, by offset

    def get_or_add_boot(self, board: str, number: int) -> BootRecord:
        if (board, number) not in self._boots:
            self._boots[board, number] = BootRecord(number)
            self.boards[board].boots.append(self._boots[board, number])
        return self._boots[board, number]

    def add(self, board: str, number: int, offset: int, data: bytes) -> None:
        self.get_or_add_boot(board, number)
        stream, early_pieces = self._streams[board, number], self._early_pieces[board, number]
        if offset >= len(stream):
            early_pieces[offset] = data
        while len(stream) in early_pieces:
            stream += early_pieces.pop(len(stream))

    def take_from_tap(self, records: Iterable[tap.TapRecord]) -> Iterator[tuple[int, bytes]]:
        """Takes the pieces among the records, and yields (source, data) of the messages."""
        names = {board.number: name for name, board in self.boards.items()}
        for record in records:
            if record.kind == tap.MESSAGE:
                yield record.board or schema.HOST, record.data
            elif record.board in names:
                self.add(names[record.board], *tap.unpack_chunk(record))

    def assemble(self, parse: Callable[[bytes, int], Sequence[list[StreamEntry]]]) -> None:
        widths = {name: packing_width(board.config) for name, board in self.boards.items()}
        for key, boot in self._boots.items():
            boot.stream, pieces = bytes(self._streams.pop(key, b"")), self._early_pieces.pop(key, {})
            boot.gap_offset = len(boot.stream) if pieces else None
            boot.journal_values = parse_journal_values(
                pieces[offset] for offset in sorted(pieces) if offset >= VALUES_AT
            )
            boot.steps = parse(boot.stream, widths[key[0]])
            if (first_step := next(iter(boot.steps), None)) and first_step[0].kind == STORED:
                boot.stored_state = parse_stored_state(first_step[0].data)


def _store_messages(messages: Iterable[tuple[int, bytes]], is_long: bool) -> MessageStore:
    if is_long:
        on_disk = MessagesOnDisk()
        on_disk.add_tapped(messages)
        return on_disk
    store = MessageStore()
    for source, data in messages:
        store.add(source, data)
    return store


def _add_loaded_events(pieces: RecordedPieces, history: History) -> None:
    events_by_boot: dict[tuple[str, int], dict[int, BoardEvent]] = defaultdict(dict)
    for event in history.events:
        if event.board in pieces.boards:
            events_by_boot[event.board, event.boot][event.sequence] = event
    for key, events in events_by_boot.items():
        boot = pieces.get_or_add_boot(*key)
        boot.events, boot.last_ms = events, max(event.now_ms for event in events.values())
        by_cable = [event for event in events.values() if event.channel == SERIAL]
        boot.offset_ns = min(event.received_ns - event.now_ms * 1_000_000 for event in by_cable or events.values())
        for event in events.values():
            if event.kind == FLIGHT_EVENT:
                pieces.add(*key, event.fields["at"], bytes.fromhex(event.fields["data"]))


def _add_events_on_disk(pieces: RecordedPieces, events: EventsOnDisk) -> None:
    for key, summary in events.summaries.items():
        if key[0] in pieces.boards:
            boot = pieces.get_or_add_boot(*key)
            boot.events, boot.last_ms, boot.offset_ns = BootEventsOnDisk(events, *key), *summary
    for chunk in events.iter_chunks():
        if chunk[0] in pieces.boards:
            pieces.add(*chunk)


def packing_width(config: Mapping[str, Any]) -> int:
    """Returns the factor with which a board's recorder packs (distance, source) into one number; 0 in old releases."""
    width_of = getattr(recorder, "width_of", None)
    return int(width_of(Config(dict(config)))) if width_of is not None and "roster" in config else 0


def genesis_journal(config: Mapping[str, Any]) -> dict[int, bytes]:
    """Returns the journal's contents right after flashing."""
    return {schema.JOURNAL_GENESIS: codec.pack("uu", (config["cluster"], config["board"]))}
