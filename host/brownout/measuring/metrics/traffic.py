"""Measures the cost of messages: how many and how large, copies of an update per useful copy, bytes per decision.

Boards record which messages they received, by number or CRC-32, and the host's tap records the contents. Both are in
the run's folder (docs/guides/replay.md), so only recorded runs have these figures. A message counts once at its sender
and once at every board that received it. This module must not run a board, and must not keep the contents.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import cbor2
from brownout_node.core import schema
from brownout_node.storage.journal import crc32

from ...checkers.analysis.run.run import Run
from ...checkers.analysis.stats.confidence import round_significant
from ...execution.recording import tap
from ...execution.recording.contents import read_boot_and_sequence
from ...execution.recording.recording import packing_width
from ...execution.recording.stream import RECEIVED, REFUSED, StreamEntry, parse_steps
from ...history.examination import examination_start_ns
from ...history.integrity import FLIGHT_BOARDS, FLIGHT_TAP, verify_checksums
from ...protocols.registry import MESSAGES, PROTOCOLS, filter_protocols, vote_steps_by_event
from ...protocols.votes import DECISION
from .run_database import RunDatabase

# Message kind -> index of the field that lists its updates.
UPDATES_FIELD_INDEX = {schema.RUMOUR: 6, schema.REPAIR: 8}
SYNC_PAGE_INDEX, SYNC_IS_REPLY_INDEX = 7, 9
LOG_MESSAGE_KINDS = range(schema.REQUEST, schema.COMMAND)  # the numbers that the schema sets aside for `vote`
MAX_RECORDING_BYTES = 8_000_000  # limit on recordings read, about 1.2 million messages; further boards are skipped
HEADER_FIELD_COUNT = 6  # the number of fields in a message's header
UNREADABLE_KIND = -1

# Recordings arrive in pieces. Nothing after a missing piece can be read.
CHUNKS_SQL = """
SELECT board, boot, CAST(fields->>'at' AS BIGINT) AS place, fields->>'data' FROM events WHERE kind = 'flight'
    AND board IN ({boards}) ORDER BY board, boot, place
"""


class MessageSummary(NamedTuple):
    """A message's kind, size in bytes, number of updates, and whether it begins an exchange of anti-entropy."""

    kind: int
    size_bytes: int
    update_count: int
    opens_repair: bool = False


@dataclass
class ReceivedMessageCounts:
    """Counts of received messages. unknown_count: missed by the tap. boards: whose recordings were read."""

    boards: tuple[str, ...] = ()
    counts_by_kind: Counter[int] = field(default_factory=Counter)
    bytes_by_kind: Counter[int] = field(default_factory=Counter)
    update_copy_count: int = 0
    unknown: int = 0
    repair_count: int = 0

    def add_messages(self, summary: MessageSummary, count: int = 1) -> None:
        self.counts_by_kind[summary.kind] += count
        self.bytes_by_kind[summary.kind] += count * summary.size_bytes
        self.update_copy_count += count * summary.update_count
        self.repair_count += count * summary.opens_repair


def measure_traffic(database: RunDatabase) -> dict[str, Any] | None:
    """Returns redundancy, bytes per decision, and messages by kind; None if the run was not recorded."""
    if not (database.folder / tap.FLIGHT_FOLDER / tap.BOARDS_FILE).exists():
        return None
    verify_checksums(database.folder, database.history.manifest, (FLIGHT_BOARDS, FLIGHT_TAP))
    recording_info = tap.read_board_configs(database.folder)
    board_configs = recording_info["boards"]
    board_ids = {name: int(board_config["board"]) for name, board_config in board_configs.items()}
    packing_widths = {name: packing_width(board_config) for name, board_config in board_configs.items()}
    tapped, sent_by_kind, chunks = _read_tapped_messages(
        database.folder,
        {board_id: name for name, board_id in board_ids.items()},
        examination_start_ns(database.history),
    )
    received = _count_received_messages(database, packing_widths, tapped, chunks)
    if (costs := measure_costs(database.figures.run, received, sent_by_kind)) is None:
        return None
    read_fraction, kind_names = len(received.boards) / len(board_ids), recording_info.get("messages", {})
    return {**costs, "kinds": _traffic_rows_by_kind(received, sent_by_kind, read_fraction, kind_names)}


class MessageTally:
    """Counts the messages of a run without a recording. Append them to the two lists, and call `count` now and then."""

    def __init__(self, boards: Iterable[str]) -> None:
        self.new_sent: list[bytes] = []
        self.new_received: list[bytes] = []
        self.received = ReceivedMessageCounts(tuple(boards))
        self.sent_by_kind: dict[int, Counter[str]] = defaultdict(Counter)

    def count(self) -> None:
        summarise = cache(summarise_message)
        for summary, count in Counter(map(summarise, self.new_sent)).items():
            self.sent_by_kind[summary.kind].update(messages=count, bytes=count * summary.size_bytes)
        for summary, count in Counter(map(summarise, self.new_received)).items():
            self.received.add_messages(summary, count)
        self.new_sent.clear()
        self.new_received.clear()


def measure_costs(
    run: Run, received: ReceivedMessageCounts, sent_by_kind: Mapping[int, Counter[str]]
) -> dict[str, Any] | None:
    """Relates the messages between boards to what they achieved. None if there were none."""
    sent = sum((counts for kind, counts in sent_by_kind.items() if kind != schema.REPLY), Counter[str]())
    if not received.counts_by_kind and not sent:
        return None
    # In a large run only some boards are read, so the figures are scaled up to all boards.
    boards = set(received.boards)
    read_fraction = len(boards) / len(run.boards)
    useful_count = sum(event.board in boards for event in run.by_kind.get("merged", ()))
    needed_count = len(run.by_kind.get("written", ())) * len(boards)
    uptimes = (uptime for board in boards for uptime in run.timeline.uptimes.get(board, ()))
    running_ms = sum(max(0, min(uptime.until_ns, run.ended_ns) - uptime.from_ns) for uptime in uptimes) / 1e6
    decision_count = _count_decided_heights(run)
    # Bytes per decision count all messages of the protocols that decide, including those used for catching up.
    deciding_protocols = filter_protocols(lambda protocol: protocol.decides, run.protocols)
    kinds = {*LOG_MESSAGE_KINDS, *(kind for name in deciding_protocols for kind in PROTOCOLS[name].messages)}
    log_bytes = sum(size for kind, size in received.bytes_by_kind.items() if kind in kinds)
    message_count, byte_count = (
        counts.total() / read_fraction for counts in (received.counts_by_kind, received.bytes_by_kind)
    )
    first_boot_ns = min((boots[0].began_ns for boots in run.boots.values()), default=run.zero_ns)
    length_s = max(1, run.judged_time.length_ns(first_boot_ns, run.ended_ns)) / 1e9
    update_count = sum(len(meter.holdings.updates) for meter in {run.store, run.own_store} if meter)
    return {
        "boards": len(received.boards),
        "messages_sent": sent["messages"],
        "bytes_sent": sent["bytes"],
        "messages_received": round(message_count),
        "bytes_received": round(byte_count),
        "messages_sent_per_s": round_significant(sent["messages"] / length_s),
        "bytes_sent_per_s": round_significant(sent["bytes"] / length_s),
        "messages_per_update": round_significant(sent["messages"] / update_count) if update_count else None,
        "bytes_per_update": round_significant(sent["bytes"] / update_count) if update_count else None,
        "copies": received.update_copy_count,
        "useful": useful_count,
        "redundancy": round_significant(received.update_copy_count / useful_count) if useful_count else None,
        "copies_per_board": round_significant(received.update_copy_count / needed_count) if needed_count else None,
        "repair_interval_ms": round_significant(running_ms / received.repair_count) if received.repair_count else None,
        "decisions": decision_count,
        "bytes_per_decision": round_significant(log_bytes / read_fraction / decision_count) if decision_count else None,
        "all_bytes_per_decision": round_significant(received.bytes_by_kind.total() / read_fraction / decision_count)
        if decision_count
        else None,
        "unknown": received.unknown,
    }


def _count_decided_heights(run: Run) -> int:
    """Without those that boards only caught up on."""
    steps = (step for step in vote_steps_by_event(run.history.plan).values() if step.name == DECISION)
    decisions = (event.fields for step in steps for event in run.by_kind.get(step.event, ()))
    voted = (fields for fields in decisions if ("round" in fields or "view" in fields) and not fields.get("caught_up"))
    return len({fields["height"] for fields in voted if "height" in fields})


def _traffic_rows_by_kind(
    received: ReceivedMessageCounts,
    sent_by_kind: Mapping[int, Counter[str]],
    read_fraction: float,
    recorded_names: Mapping[str, str],
) -> list[dict[str, Any]]:
    """One row per message kind, most bytes first. recorded_names: kind (as a string) -> name."""
    kind_names = {
        str(UNREADABLE_KIND): "unreadable",
        **{str(kind): row[1] for kind, row in MESSAGES.items()},
        **recorded_names,
    }
    rows = [
        {
            "kind": kind_names.get(str(kind), f"kind {kind}"),
            "sent": sent_by_kind.get(kind, Counter())["messages"],
            "sent_bytes": sent_by_kind.get(kind, Counter())["bytes"],
            "heard": round(received.counts_by_kind[kind] / read_fraction),
            "heard_bytes": round(received.bytes_by_kind[kind] / read_fraction),
        }
        for kind in sorted({*received.counts_by_kind, *sent_by_kind})
    ]
    return sorted(rows, key=lambda row: (-int(row["heard_bytes"]), str(row["kind"])))


RecordingChunks = dict[tuple[str, int], list[tuple[int, bytes]]]


def _checksum_key(source: int, crc: int) -> int:
    """Packs source and CRC-32 into one integer, which halves the memory for a run with millions of messages."""
    return (source + 2) << 32 | crc


class TappedMessageIndex:
    """The tapped messages. An id packs source, boot and number into one integer, so the next message is id + 1."""

    def __init__(self) -> None:
        self._id_by_checksum: dict[int, int] = {}
        self._summary_by_id: dict[int, MessageSummary] = {}
        self._interned: dict[MessageSummary, MessageSummary] = {}  # equal contents are stored once

    def add(self, source: int, data: bytes) -> MessageSummary:
        decoded = summarise_message(data)
        summary = self._interned.setdefault(decoded, decoded)
        checksum_key = _checksum_key(source, crc32(data))
        boot, number = read_boot_and_sequence(data)
        message_id = (source << 32 | boot) << 32 | number
        if source < 0 or boot < 0 or self._summary_by_id.setdefault(message_id, summary) is not summary:
            message_id = -1 - checksum_key  # from the host, corrupt, or with a reused number: identified by its CRC-32
            self._summary_by_id[message_id] = summary
        self._id_by_checksum[checksum_key] = message_id
        return summary

    def find_summary(self, entry: StreamEntry, last_ids: dict[int, int]) -> MessageSummary | None:
        """The content of a recorded message; None if the tap missed it. last_ids: source -> its previous id."""
        previous_id = last_ids.pop(entry.source, None)
        message_id = (
            self._id_by_checksum.get(_checksum_key(entry.source, entry.crc))
            if not entry.sequence_delta
            else previous_id and previous_id + entry.sequence_delta
        )
        if message_id is None or message_id not in self._summary_by_id:
            return None
        last_ids[entry.source] = message_id
        return self._summary_by_id[message_id]


def _read_tapped_messages(
    folder: Path, board_names: Mapping[int, str], until_ns: int | None = None
) -> tuple[TappedMessageIndex, dict[int, Counter[str]], RecordingChunks]:
    """Reads the tap. Returns contents, counts of sent messages by kind, and recording pieces not sent as events."""
    tapped = TappedMessageIndex()
    sent_by_kind: dict[int, Counter[str]] = {}
    chunks: RecordingChunks = {}
    for entry in tap.read_tap(folder):
        if until_ns is not None and entry.at_ns > until_ns:
            continue
        if entry.kind == tap.MESSAGE:
            summary = tapped.add(entry.board or schema.HOST, entry.data)
            if entry.board:
                counts = sent_by_kind.setdefault(summary.kind, Counter())
                counts["messages"] += 1
                counts["bytes"] += summary.size_bytes
        elif entry.board in board_names:
            boot, offset, data = tap.unpack_chunk(entry)
            chunks.setdefault((board_names[entry.board], boot), []).append((offset, data))
    return tapped, sent_by_kind, chunks


def summarise_message(data: bytes) -> MessageSummary:
    """Decodes a message's kind, size and updates. One that an adversary or a fault has corrupted is UNREADABLE_KIND."""
    try:
        fields = cbor2.loads(data)
        kind = fields[HEADER_FIELD_COUNT - 1]
        update_count = len(fields[UPDATES_FIELD_INDEX[kind]]) if kind in UPDATES_FIELD_INDEX else 0
        opens_repair = kind == schema.SYNC and not fields[SYNC_PAGE_INDEX] and not fields[SYNC_IS_REPLY_INDEX]
    except (cbor2.CBORDecodeError, LookupError, TypeError):
        return MessageSummary(UNREADABLE_KIND, len(data), 0)
    return (
        MessageSummary(kind, len(data), update_count, opens_repair)
        if isinstance(kind, int)
        else MessageSummary(UNREADABLE_KIND, len(data), 0)
    )


def _count_received_messages(
    database: RunDatabase, packing_widths: Mapping[str, int], tapped: TappedMessageIndex, chunks: RecordingChunks
) -> ReceivedMessageCounts:
    """Reads one board's recordings after another, up to MAX_RECORDING_BYTES."""
    received = ReceivedMessageCounts()
    bytes_read = 0
    for board, width in packing_widths.items():
        if bytes_read > MAX_RECORDING_BYTES:
            break
        received.boards += (board,)
        for stream in _assemble_recordings(database, board, chunks):
            bytes_read += len(stream)
            _count_stream_messages(received, stream, width, tapped)
    return received


def _assemble_recordings(database: RunDatabase, board: str, chunks: RecordingChunks) -> Iterator[bytes]:
    """The recording of each boot of a board, up to the first missing piece."""
    chunks_by_boot = {boot: boot_chunks for (name, boot), boot_chunks in chunks.items() if name == board}
    for _, boot, offset, data in database.fetch_rows(CHUNKS_SQL.format(boards="?"), board):
        chunks_by_boot.setdefault(boot, []).append((offset, bytes.fromhex(data)))
    for boot_chunks in chunks_by_boot.values():
        stream = bytearray()
        for offset, data in sorted(boot_chunks):
            if offset > len(stream):
                break
            stream[offset:] = data
        yield bytes(stream)


def _count_stream_messages(
    received: ReceivedMessageCounts, stream: bytes, width: int, tapped: TappedMessageIndex
) -> None:
    last_ids: dict[int, int] = {}
    for step in parse_steps(stream, width):
        for entry in step:
            if entry.kind == RECEIVED:
                summary = tapped.find_summary(entry, last_ids)
            elif entry.kind == REFUSED and entry.data:  # an empty one only says that the link has come up
                summary = summarise_message(entry.data)
            else:
                continue
            if summary is None:
                received.unknown += 1
            elif entry.source != schema.HOST:
                received.add_messages(summary)
