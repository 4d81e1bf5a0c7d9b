"""Feeds boards their recorded inputs, using the firmware's own node and step, and compares the results.

A replayed board records itself as the original did, so the two streams must match byte for byte. They contain the
inputs, interleaved with checksums of state and outputs. The first difference identifies the step, the protocol and the
last matching step. Boards run side by side, so that a sender can supply a message that the tap missed. Must not know
what a protocol guarantees.
"""

from __future__ import annotations

import gc
import struct
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain, islice, takewhile
from pathlib import Path
from typing import Any

from brownout_node.core import schema
from brownout_node.core.config import Config
from brownout_node.core.recorder import RecordedNode
from brownout_node.core.step import step
from brownout_node.follower import ORDER_DATA, begin_order
from brownout_node.storage.journal import crc32

from ...config.campaign.led_steps import STEPS_OPTION
from ...errors import UsageError
from ...execution.recording.contents import MessageResolver, MessageStore, MissingMessageError
from ...execution.recording.node import HostRecordedNode
from ...execution.recording.recording import FLIGHT_EVENT, BoardRecord, BootRecord, Recording, genesis_journal
from ...execution.recording.stream import (
    EMITTED,
    ORDER,
    OUTPUT,
    RECEIVED,
    REFUSED,
    STATE,
    STORED,
    TICK,
    TIMER,
    StoredState,
    StreamEntry,
    find_held_ms,
)
from ...hardware.transport.events import HEADER_FIELD_COUNT, decode_event_arrays, decode_events
from ...history.folder import EVENT_BATCH_SIZE
from ...history.types import BoardEvent
from ...protocols.hooks import STATE_PAGE_EVENT
from ...protocols.own_modules import copy_config, own_modules
from ...protocols.programs.journal_store import STORE_ADDRESS, unpack_records
from ...protocols.programs.protocol import ProgramReplica
from ...protocols.registry import EVENTS
from . import effects

MAX_SILENT_BOOT_MS = 600  # a shorter boot may not have sent any of its recording
MAX_LISTED_KEYS = 6  # listed in a message
# The events that a replay does not reproduce. A state's pages have the board's own floats, and its order of keys.
UNREPLAYED_EVENTS = frozenset((FLIGHT_EVENT, "boot", "trapped", STATE_PAGE_EVENT))
MESSAGE_ENTRY_KINDS = frozenset((RECEIVED, REFUSED))
SEQUENCE_INDEX, NOW_MS_INDEX, KIND_INDEX = 1, 2, 4  # indexes into an event's array
SHELL_EVENT_FIELDS = ("?",)  # placeholder for the fields of an event that the shell reported
BLANK_ABOUT = ("", "", bytes(8), "")


@dataclass(frozen=True)
class ReplayDifference:
    """The first step at which a board's replay differs from its recording. since: the last step known to match.

    recorded, replayed: each side's checksum or content. state: the replayed board's state, by protocol.
    """

    board: str
    boot: int
    step: int
    since: int
    now_ms: int
    what: str
    recorded: str
    replayed: str
    after: str
    state: dict[str, Any] = field(default_factory=dict)
    found: str | None = None  # a possible explanation; see explain.py


@dataclass
class BootReplayResult:
    """How far one boot was replayed. why: the reason, if the replay stopped early or could not start."""

    board: str
    boot: int
    steps: int
    replayed: int
    inputs: int
    recorded_ms: int
    last_ms: int
    why: str | None = None
    difference: ReplayDifference | None = None


class ReplayedNode(HostRecordedNode):
    """Records into `stream`. by_events: whether each piece uses up an event number, as on a real board."""

    def __init__(self, by_events: bool, snapshot: bytes, config: Config, stored: MemoryJournal, entropy: int) -> None:
        self._is_recorded_by_events = by_events
        self._snapshot = snapshot
        self.stream = bytearray()
        self.program_checksum: int | None = None  # if set, it is taken on trust; the outputs are still compared
        with own_modules(config.protocols):
            super().__init__(copy_config(config), stored, BLANK_ABOUT, entropy)

    def snapshot(self, _stored: MemoryJournal, _entropy: int) -> bytes:
        """Returns the recorded snapshot: it depends on the layout of the flash, which a replay does not have."""
        return self._snapshot

    def state_of(self, target: Any) -> int:
        if self.program_checksum is not None and isinstance(target, ProgramReplica):
            return self.program_checksum
        return super().state_of(target)

    def leave(self, at: int, piece: bytes) -> None:
        self.stream += piece
        self._event_sequence += self._is_recorded_by_events


class MemoryJournal:
    """A journal in a dictionary, for replays, searches and tests. Protocols never see the flash layout."""

    def __init__(self, content: dict[int, bytes], condition: int) -> None:
        self.content = dict(content)
        self.condition = condition
        self.appended: list[tuple[int, bytes | None]] | None = None  # if set, it collects the records

    def get(self, key: int) -> bytes | None:
        return self.content.get(key)

    def keys(self, low: int, high: int) -> list[int]:
        return sorted(key for key in self.content if low <= key < high)

    def append(self, records: list[tuple[int, bytes | None]]) -> None:
        if self.appended is not None:
            self.appended += records
        for key, value in records:
            if value is None:
                self.content.pop(key, None)
            else:
                self.content[key] = bytes(value)


def journal_crc(content: dict[int, bytes]) -> int:
    crc = 0
    for key in sorted(content):
        crc = crc32(content[key], crc32(struct.pack(">I", key), crc))
    return crc


def ignore_message(_source: int, _kind: int, _fields: Any) -> None:
    """Discards a message that the shell would handle, since it does not affect the core."""


class BoardReplay:
    """Replays one board, step by step. `node` and `boot` are the current ones; `step` spans all boots."""

    def __init__(
        self, record: BoardRecord, message_store: MessageStore, by_events: bool, reference_folder: Path | None = None
    ) -> None:
        """reference_folder: has the effects that each step must have; see effects.py."""
        self.record = record
        self._reference_folder = reference_folder
        self._reference_steps: Iterator[list[effects.Effect]] = iter(())
        self.on_effects: Callable[[int, list[effects.Effect]], None] | None = None  # with the boot's number
        self.message_store = message_store
        self.config = Config(dict(record.config))
        self.results: list[BootReplayResult] = []
        self.step = 0
        self.held_ms = 0  # how far the protocols' clock is behind the uptime, which events carry
        self._follows_steps = STEPS_OPTION in record.config.get("options", ())
        self.node: ReplayedNode | None = None
        self.boot: BootRecord | None = None
        self.last_step_entries: list[StreamEntry] = []
        self.sent_messages: list[tuple[int, bytes]] = []
        self.on_boot: Callable[[BoardReplay], None] | None = None
        self.before_inputs: Callable[[BoardReplay], None] | None = None
        self._is_recorded_by_events = by_events
        self.keeps_events = True  # False: `events_by_boot` has only the current boot
        # For each boot so far: the step before it, the boot before it, and what that one left in the journal.
        self._boot_starts: list[tuple[int, BootRecord | None, dict[int, bytes]]] = []
        self._previous_journal_content = genesis_journal(record.config)
        self._journal = MemoryJournal({}, 0)
        self._resolver = MessageResolver(message_store)
        self._compared_bytes = 0
        self._step_in_boot = 0
        self._last_matching_step = 0
        self.events_by_boot: dict[int, list[bytes]] = {}  # boot -> all events that the replay produced
        self._boot_events: list[bytes] = []  # the events of the current boot
        self._earlier_event_count = 0  # the number of events before the most recent step

    # Boots.

    @property
    def last_step_events(self) -> list[bytes]:
        """The events that the most recent step reported."""
        return self._boot_events[self._earlier_event_count :]

    def describe_last_step_events(self) -> list[tuple[str, dict[str, Any]]]:
        """Their kinds and fields. The shell is not replayed, so its events come from the record, if they arrived."""
        events = []
        recorded_events = next(boot.events for boot in self.record.boots if boot.number == self.current_result.boot)
        for _boot, sequence, _now_ms, _stamp, kind, fields in decode_events(b"".join(self.last_step_events)):
            is_placeholder = fields.get("transport") == SHELL_EVENT_FIELDS[0]
            if (recorded := recorded_events.get(sequence)) and (is_placeholder or kind == recorded.kind == "boot"):
                kind, fields = recorded.kind, dict(recorded.fields)
            elif is_placeholder:
                kind, fields = "unknown", {}
            events.append((kind, fields))
        return events

    @property
    def current_result(self) -> BootReplayResult:
        return self.results[-1]

    def replay_next_step(self) -> bool:
        """Runs the next step; False at the end. Raises MissingMessageError, and runs nothing, if it must wait."""
        while self.node is None or self.boot is None or self._step_in_boot >= len(self.boot.steps):
            self._end_boot()
            if len(self.results) == len(self.record.boots):
                return False
            self._boot_starts.append((self.step, self.boot, self._previous_journal_content))
            self._start_boot(self.record.boots[len(self.results)])
        self._replay_step(self.node, self.boot)
        return True

    def rewind_to_boot_of(self, step: int) -> None:
        """Goes back to just before the boot that has this step, which has been replayed. For step 0, the first."""
        index = max(0, bisect_left(self._boot_starts, step, key=lambda start: start[0]) - 1)
        if self._boot_starts:
            self.step, self.boot, self._previous_journal_content = self._boot_starts[index]
            del self._boot_starts[index:], self.results[index:]
        self.node, self.last_step_entries, self.sent_messages = None, [], []

    def abandon_boot(self, reason: str) -> None:
        """Skips the rest of this boot."""
        self.current_result.why = reason
        self._end_boot()

    def _end_boot(self) -> None:
        if self.node is not None and self.boot is not None:
            self._compare_events(self.boot)
            self._previous_journal_content = self._journal.content
        self.node = None

    def _start_boot(self, boot: BootRecord) -> None:
        if self.boot is not None:
            self._previous_journal_content = self._previous_journal_content | self.boot.journal_values
        self.boot, self._step_in_boot, self._compared_bytes = boot, 0, 0
        self._resolver = MessageResolver(self.message_store)
        self.held_ms = 0
        final_held_ms = find_held_ms(chain.from_iterable(boot.steps)) if self._follows_steps else 0
        step_count, last_ms = len(boot.steps), max(boot.last_ms - final_held_ms, boot.recorded_ms)
        result = BootReplayResult(
            self.record.name, boot.number, step_count, 0, boot.input_count, boot.recorded_ms, last_ms
        )
        self.results.append(result)
        if boot.gap_offset is not None:
            result.why = f"pieces of its recording are missing after {boot.recorded_ms} ms"
        if boot.stored_state is None:
            if last_ms > MAX_SILENT_BOOT_MS:
                result.why = result.why or "nothing of its recording arrived"
            return
        # Use the recorded values, and take the others from the previous boot's journal.
        stored = boot.stored_state
        content = {
            key: stored.recent_values.get(key, self._previous_journal_content.get(key, b"")) for key in stored.keys
        }
        if journal_crc(content) != stored.crc:
            self._record_journal_mismatch(stored, content)
            return
        self._journal = MemoryJournal(content, stored.condition)
        snapshot = boot.steps[0][0].data
        self.node = ReplayedNode(self._is_recorded_by_events, snapshot, self.config, self._journal, stored.entropy)
        for kind in (schema.TRAP, schema.DESCRIBE, schema.TELEMETRY_ACK):
            self.node.handle(kind, ignore_message)
        self._last_matching_step = self.step
        if self._reference_folder is not None:
            self._reference_steps = effects.read_effects(self._reference_folder, self.record.number, boot.number)
        if not self.keeps_events:
            self.events_by_boot.clear()
        self._boot_events = self.events_by_boot[boot.number] = []
        if self.on_boot is not None:
            self.on_boot(self)

    def _record_journal_mismatch(self, stored: StoredState, content: dict[int, bytes]) -> None:
        """Records that the journal at boot differs from what the previous boot had stored."""
        unknown_keys = [
            key for key in stored.keys if key not in stored.recent_values and key not in self._previous_journal_content
        ]
        key_list = ", ".join(f"{key:#x}" for key in unknown_keys[:MAX_LISTED_KEYS])
        self.current_result.why = (
            f"its journal at boot has unrecorded values that the previous boot did not store: keys {key_list}"
            if unknown_keys
            else "its journal at boot differs from what the previous boot stored: an older value was lost or changed"
        )
        self._previous_journal_content = content

    # Steps.

    def _replay_step(self, node: ReplayedNode, boot: BootRecord) -> None:
        entries = boot.steps[self._step_in_boot]
        payloads = self._resolver.resolve_payloads(entries)  # may raise, before the node has taken any input
        self._step_in_boot += 1
        self.step += 1
        self.last_step_entries = entries
        self.sent_messages = []
        self._earlier_event_count = len(self._boot_events)
        if self.before_inputs is not None:
            self.before_inputs(self)
        if not self.record.has_program_checksum:
            node.program_checksum = next((entry.crc for entry in entries if entry.kind == STATE), None)
        for (kind, now_ms, _end, source, _crc, _data, _sequence_delta), data in zip(entries, payloads, strict=True):
            if kind in MESSAGE_ENTRY_KINDS:
                node.receive(source, data, now_ms)
            elif kind == TICK:
                node.tick(now_ms)
            elif kind == TIMER and (hooks := getattr(node, "hooks", None)):
                hooks.wake(now_ms)
            elif kind == EMITTED:
                node.emit(schema.CONNECTED, SHELL_EVENT_FIELDS)
            elif kind == ORDER:
                begin_order(node, now_ms, *struct.unpack(ORDER_DATA, data))
                self.held_ms = find_held_ms(entries)
        records = self._journal.appended = []
        step(node, self._journal, self._record_sent_message, self._boot_events.append)
        self.results[-1].replayed += 1
        if self.on_effects is not None:
            self.on_effects(boot.number, self._list_effects(records))
        if self._reference_folder is not None and self.current_result.difference is None:
            self._compare_effects(node, boot, self._list_effects(records))
        if len(node.stream) > self._compared_bytes:
            self._compare_streams(node, boot)

    def _record_sent_message(self, recipient: int, data: bytes) -> None:
        if recipient == STORE_ADDRESS:
            self._journal.append(unpack_records(data))
            return
        self.sent_messages.append((recipient, data))
        self.message_store.add(self.config.board, data)

    def _list_effects(self, records: list[tuple[int, bytes | None]]) -> list[effects.Effect]:
        return [
            *((effects.STORED, key, None if value is None else bytes(value)) for key, value in records),
            *((effects.SENT, recipient, bytes(data)) for recipient, data in self.sent_messages),
            *((effects.REPORTED, 0, bytes(event)) for event in self.last_step_events),
        ]

    # Comparing.

    def _compare_effects(self, node: ReplayedNode, boot: BootRecord, replayed: list[effects.Effect]) -> None:
        """Compares this step with what the run's own firmware does in it."""
        recorded = next(self._reference_steps, replayed)
        if recorded == replayed:
            return
        entries = self.last_step_entries
        last_input = next((entry for entry in reversed(entries) if entry.kind not in (STATE, OUTPUT)), entries[-1])
        what, recorded_text, replayed_text = effects.describe_difference(recorded, replayed)
        self.current_result.difference = ReplayDifference(
            self.record.name,
            boot.number,
            self.step,
            self.step - 1,
            last_input.now_ms,
            what,
            recorded_text,
            replayed_text,
            _describe_timed_entry(last_input),
            node_state(node),
        )

    def _compare_streams(self, node: ReplayedNode, boot: BootRecord) -> None:
        """Compares what both recorders have written since the last call."""
        start, end = self._compared_bytes, min(len(node.stream), len(boot.stream))
        self._compared_bytes = len(node.stream)
        if node.stream[start:end] == boot.stream[start:end]:
            self._last_matching_step = self.step
            return
        offset = next(index for index in range(start, end) if node.stream[index] != boot.stream[index])
        first_step = self.step - self._step_in_boot + 1  # the step with which the boot begins
        for step_index, entries in enumerate(boot.steps):
            for entry in entries:
                if entry.end_offset > offset:
                    self._record_difference(node, boot, entry, first_step + step_index)
                    return

    def _record_difference(self, node: ReplayedNode, boot: BootRecord, entry: StreamEntry, step_number: int) -> None:
        crc_bytes = 4
        replayed = bytes(node.stream[entry.end_offset - crc_bytes : entry.end_offset]).hex()
        recorded = boot.stream[entry.end_offset - crc_bytes : entry.end_offset].hex()
        subject, last_matching_step = "an input was handled differently", self._last_matching_step
        if entry.kind == STATE:
            target, last_matching_step = self._find_checksummed_target(node, boot, entry)
            subject = f"the state of {target}"
        elif entry.kind == OUTPUT:
            subject, last_matching_step = "what it received, stored and sent", max(1, self._last_matching_step - 1)
        if self.current_result.difference is None:
            self.current_result.difference = ReplayDifference(
                self.record.name,
                boot.number,
                step_number,
                last_matching_step,
                entry.now_ms,
                subject,
                recorded,
                replayed,
                _describe_timed_entry(entry),
                node_state(node),
            )

    def _find_checksummed_target(self, node: ReplayedNode, boot: BootRecord, entry: StreamEntry) -> tuple[str, int]:
        """Returns the part whose state this entry records, and the step of its previous record (or of the boot)."""
        names = [state_target_name(target) for target in node.targets()]
        first_step = self.step - self._step_in_boot + 1
        state_entries = [
            (first_step + step_index, candidate)
            for step_index, entries in enumerate(boot.steps)
            for candidate in entries
            if candidate.kind == STATE and candidate.end_offset <= entry.end_offset
        ]
        index = len(state_entries) - 1
        previous_index = index - len(names)
        return names[index % len(names)], state_entries[previous_index][0] if previous_index >= 0 else first_step

    def _compare_events(self, boot: BootRecord) -> None:
        """Compares every event that arrived, except the shell's, with the replayed one."""
        if self.current_result.difference is not None:
            return
        replayed_events = self.events_by_boot[boot.number]
        batches = (
            replayed_events[start : start + EVENT_BATCH_SIZE]
            for start in range(0, len(replayed_events), EVENT_BATCH_SIZE)
        )
        for position, array in enumerate(array for batch in batches for array in decode_event_arrays(b"".join(batch))):
            recorded = boot.events.get(array[SEQUENCE_INDEX])
            if recorded is None or recorded.kind in UNREPLAYED_EVENTS or _is_same_event(recorded, array):
                continue
            _boot, sequence, now_ms, _stamp, kind, fields = decode_events(replayed_events[position])[0]
            # The events of a board that follows steps carry its uptime, which its protocols never see.
            has_same_time = self._follows_steps or recorded.now_ms == now_ms
            is_same = has_same_time and (recorded.kind, recorded.fields) == (kind, fields)
            if is_same or fields.get("transport") == SHELL_EVENT_FIELDS[0]:
                continue
            first_step = self.step - self._step_in_boot + 1
            index = next(
                (step_index for step_index, entries in enumerate(boot.steps) if entries[-1].now_ms >= now_ms),
                len(boot.steps) - 1,
            )
            self.current_result.difference = ReplayDifference(
                self.record.name,
                boot.number,
                first_step + index,
                first_step + index - 1,
                now_ms,
                f"event {sequence}",
                f"{recorded.kind} {dict(recorded.fields)}",
                f"{kind} {fields}",
                _describe_timed_entry(boot.steps[index][-1]),
            )
            return


def sort_by_time(recording: Recording, results: Sequence[BootReplayResult]) -> list[BootReplayResult]:
    """Those of these boots that differ, the earliest difference first. Each board counts its steps for itself."""

    def find_time_ns(result: BootReplayResult) -> int:
        assert result.difference is not None
        boot = next(boot for boot in recording.boards[result.board].boots if boot.number == result.boot)
        earlier_boots = takewhile(lambda other: other is not result, results)
        step_count = result.difference.step - sum(
            other.replayed for other in earlier_boots if other.board == result.board
        )
        held_ms = find_held_ms(chain.from_iterable(islice(boot.steps, step_count)))
        return (boot.offset_ns or 0) + (result.difference.now_ms + held_ms) * 1_000_000

    return sorted((result for result in results if result.difference is not None), key=find_time_ns)


def _is_same_event(recorded: BoardEvent, array: list[Any]) -> bool:
    """Quickly checks that an event matches the recorded one, without decoding it by the schema. Nearly all do."""
    values = [value.hex() if type(value) is bytes else value for value in array[HEADER_FIELD_COUNT:]]
    return (
        recorded.now_ms == array[NOW_MS_INDEX]
        and recorded.kind == EVENTS[array[KIND_INDEX]][1]
        and list(recorded.fields.values()) == values
    )


def describe_entry(entry: StreamEntry) -> str:
    if entry.kind == REFUSED and not entry.data:
        return "the news that its link is up"
    descriptions = {
        TICK: "a tick",
        TIMER: "a timer",
        RECEIVED: f"a message from {'the host' if entry.source == schema.HOST else f'board {entry.source}'}",
        STATE: "a checksum of the state",
        OUTPUT: "a checksum of the outputs",
        EMITTED: "an event from outside the protocols",
        STORED: "the boot",
        ORDER: "an order of the host",
    }
    return descriptions.get(entry.kind, "a message that was refused")


def _describe_timed_entry(entry: StreamEntry) -> str:
    return f"{describe_entry(entry)} at {entry.now_ms} ms"


def state_target_name(target: Any) -> str:
    return str(getattr(target, "name", "clock"))


def node_state(node: RecordedNode) -> dict[str, Any]:
    """Returns the plain fields of all protocols and the clock, as part -> path -> value."""
    targets = node.targets()
    return {
        state_target_name(target): _flatten_fields(target, "", [node, node.config, node._stored, *targets])
        for target in targets
    }


def _flatten_fields(component: Any, path: str, seen: list[Any]) -> dict[str, Any]:
    fields: dict[str, Any] = {}
    for name in sorted(vars(component)):
        value = vars(component)[name]
        if callable(value) or any(other is value for other in seen):
            continue
        if hasattr(value, "row_of"):  # a table whose rows are in the journal; it is shown as a dictionary would be
            fields[path + name] = {key: value[key] for key in value}
        elif hasattr(value, "__dict__"):
            seen.append(value)
            fields |= _flatten_fields(value, f"{path}{name}.", seen)
        else:
            fields[path + name] = copy_containers(value)
    return fields


def copy_containers(value: Any) -> Any:
    """Returns a deep copy of mutable containers, and any other value as it is."""
    if isinstance(value, dict):
        return {key: copy_containers(item) for key, item in value.items()}
    if isinstance(value, list):
        return [copy_containers(item) for item in value]
    if isinstance(value, set):
        return set(value)
    return bytes(value) if isinstance(value, bytearray) else value


class RunReplay:
    """Replays all boards of a recording."""

    def __init__(self, recording: Recording) -> None:
        self.recording = recording
        self.boards = {
            name: BoardReplay(record, recording.contents, recording.by_events, recording.reference_folder)
            for name, record in recording.boards.items()
        }
        for board in self.boards.values():
            board.keeps_events = recording.events_on_disk is None

    def board(self, name: str) -> BoardReplay:
        if name not in self.boards:
            raise UsageError(f"--board {name}: the run had {', '.join(self.boards)}")
        return self.boards[name]

    def run(self, progress: Callable[[int], None] = lambda _steps: None) -> list[BootReplayResult]:
        gc.freeze()  # a single garbage collection over a whole recording took a tenth of the replay time
        try:
            return self._run_all_boards(progress)
        finally:
            gc.unfreeze()

    def _run_all_boards(self, on_progress: Callable[[int], None]) -> list[BootReplayResult]:
        unfinished = list(self.boards.values())
        while unfinished:
            has_progressed = False
            for board in list(unfinished):
                previous_step = board.step
                if self.advance_until_blocked(board):
                    unfinished.remove(board)
                    has_progressed = True
                has_progressed = has_progressed or board.step > previous_step
                on_progress(sum(other.step for other in self.boards.values()))
            if not has_progressed:
                self.abandon_blocked_boots(unfinished)
        return self.results()

    def advance_until_blocked(self, board: BoardReplay) -> bool:
        """Runs a board until it needs an unknown message. Returns True if it reached the end of its recording."""
        try:
            while board.replay_next_step():
                pass
        except MissingMessageError:
            return False
        return True

    @staticmethod
    def abandon_blocked_boots(blocked_boards: list[BoardReplay]) -> None:
        """Abandons boots that wait for a message that nothing can supply, so that the replay can continue."""
        for board in blocked_boards:
            try:
                board.replay_next_step()
            except MissingMessageError as missing:
                source = missing.entry.source
                sender = "the host" if source == schema.HOST else f"board {source}"
                board.abandon_boot(
                    f"a message from {sender} at {missing.entry.now_ms} ms was not captured by the host, "
                    "and its sender's recording ends before it"
                )

    def results(self) -> list[BootReplayResult]:
        return [result for board in self.boards.values() for result in board.results]
