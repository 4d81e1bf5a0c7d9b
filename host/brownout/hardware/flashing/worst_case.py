"""Adds up the most heap that the firmware's stores and queues can take, from the limits in a board's config.json.

    count_worst_case(config, word_bits=32, is_esp32=True)  ->  {"pool": 2784, "inbox": 2560, ..}

Every part is counted full, with the longest keys and values, and all at the same time. That hardly ever happens, and
the difference is what leaves room for gaps in the heap. Not counted: the code, which heap_needs.py has; the state of
protocols other than COUNTED_PROTOCOLS; the recorder's buffers; and the version vectors of boards that have lost their
journal more than once. Must not choose limits (memory_limits.py does), or talk to a board.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any

from brownout_node.core import schema

from ...protocols.registry import DEFAULT_PROTOCOLS

VOTING_PROTOCOLS = frozenset({"vote", "hand_over", "stake"})
HEAP_STORE_PROTOCOLS = frozenset({"stake", "byzantine"})  # their voted store never stays in the journal
# Membership keeps a few numbers for each board, which heap_needs.py has measured.
COUNTED_PROTOCOLS = frozenset({"membership", "lifeguard", "gossip", "vote", "recovery"})
# What the firmware assumes if config.json does not say. The one that the host has imported may be an earlier release's.
DEFAULT_LIMITS = {
    "store_keys": 64,
    "sessions": 32,
    "pool": 64,
    "batch_bytes": 384,  # commands that one proposal holds
    "gossip_feedback": 0,
    "cached_rows": 0,  # rows of the stores that are in the heap as well as in the journal; with 0, all are
    "hot_keys": 192,  # gossip keys whose updates are being pushed as rumours
    "hidden_updates": 192,  # updates that a repair has fetched, and that newer ones hide
    "step_rows": 192,  # rows that one step may drop from the gossip store
    "pool_intake": 64,  # the pool takes no commands from other boards once it has this many
    "early_votes": 0,  # votes for the next height that are kept; with 0, MAX_EARLY_VOTES
    "proposals": 0,  # proposed values that are kept for one height; with 0, MAX_PROPOSALS
    "queue_bytes": 4096,  # messages that wait to be handled, and likewise those that wait to be sent
    "mqtt_window": 8,  # batches of events that the broker has not acknowledged
    "ring_bytes": 0,  # events that the host has not acknowledged; with 0, the board chooses
}
MAX_EARLY_VOTES, MAX_PROPOSALS = 16, 8
KEY_BYTES, VALUE_BYTES = 32, 64
GOSSIP_SLOTS = 192  # items of the gossip store, tombstones included
GOSSIP_CLIENTS = 16  # whose last request it remembers
LINES_PER_BOARD = 2
VECTOR_COPIES = 5  # its own, the persisted one, that of `base`, and one on each side of a repair
OTHER_JOURNAL_KEYS = 20  # beside those of the stores and the log
INDEX_GROUP_KEYS = 64
LARGE_CACHE_ROWS = 32  # from this many on, a board trades heap for speed
LARGEST_RING_BYTES = 24 * 1024  # what a board with much free heap chooses by itself
EVENT_BATCH_BYTES = 960  # an ESP32 on Wi-Fi sends fewer at a time
EVENT_PIECE_BYTES = 240  # but never fewer than this
LEFT_OUT_BYTES = 400
SOCKET_READ_BYTES = 768
CABLE_READ_BYTES = 2048
HOST_INBOX_BYTES = 256
SHORT_MESSAGE_BYTES = 48  # a vote with its topic or frame; queues of these have the most overhead
PACKET_HEADER_BYTES = 48
TABLE_FIELDS = 8
EVENT_BYTES = 24  # without its key and value
COMMANDS_PER_BATCH = 8
# A dictionary grows to the next of these when it is full (MicroPython's py/map.c).
DICTIONARY_SIZES = (0, 2, 4, 6, 8, 10, 12, 17, 23, 29, 37, 47, 59, 73, 97, 127, 167, 223, 293, 389, 521, 691, 919)


@dataclass(frozen=True)
class ObjectSizes:
    """The heap that MicroPython's objects take. It allocates in blocks of four words."""

    word: int

    def of_data(self, size: int) -> int:
        block = 4 * self.word
        return -(-size // block) * block

    def of_text(self, length: int) -> int:
        """A str, bytes or bytearray."""
        return 4 * self.word + self.of_data(length + 1)

    def of_tuple(self, length: int) -> int:
        return self.of_data((2 + length) * self.word)

    def of_list(self, length: int) -> int:
        return 4 * self.word + self.of_data(length * self.word)

    def of_dictionary(self, length: int) -> int:
        slot_count = next((size for size in DICTIONARY_SIZES if size >= length), length * 3 // 2)
        return 4 * self.word + self.of_data(2 * self.word * slot_count)

    def of_queue(self, size: int) -> int:
        """A list of short messages that have so many bytes in all."""
        return size // SHORT_MESSAGE_BYTES * (self.of_text(SHORT_MESSAGE_BYTES) + self.word)

    @property
    def long_number(self) -> int:
        """A stamp or a client's id, which has more than 30 bits."""
        return 32 if self.word == 4 else 0

    @property
    def key(self) -> int:
        return self.of_text(KEY_BYTES)

    @property
    def value(self) -> int:
        return self.of_text(VALUE_BYTES)

    @property
    def update(self) -> int:
        """An update of the gossip store, which is also the largest row of any table."""
        return self.of_tuple(5) + self.key + self.value + 2 * self.long_number


def with_defaults(document: Mapping[str, Any]) -> SimpleNamespace:
    """The keys of a board's config.json as attributes, with those that it leaves out and that bear on its memory."""
    return SimpleNamespace(**{"protocols": DEFAULT_PROTOCOLS, "mqtt": None, **DEFAULT_LIMITS, **document})


def count_worst_case(document: Mapping[str, Any], *, word_bits: int, is_esp32: bool) -> dict[str, int]:
    """Returns the bytes of heap for each part. document: the board's config.json."""
    config, sizes = with_defaults(document), ObjectSizes(word_bits // 8)
    protocols = set(config.protocols)
    parts = _count_queues(config, sizes, is_esp32 and config.mqtt is not None)
    journal_key_counts = []
    if "gossip" in protocols:
        parts["gossip store"] = _count_gossip_store(config, sizes)
        journal_key_counts.append(2 * GOSSIP_SLOTS)
    if protocols & (VOTING_PROTOCOLS | HEAP_STORE_PROTOCOLS):
        parts["voted store"] = _count_voted_store(config, sizes)
        journal_key_counts += [2 * schema.MAX_KEYS, 2 * schema.MAX_SESSIONS, schema.LOG_ENTRIES]
    if protocols & VOTING_PROTOCOLS:
        parts["pool"] = _count_pool(config, sizes)
        parts["proposals"] = _count_proposals(config, sizes)
    if config.cached_rows:
        parts["cached rows"] = sizes.of_dictionary(config.cached_rows) + config.cached_rows * sizes.update
    if config.cached_rows >= LARGE_CACHE_ROWS:  # it also has each row by its key
        parts["cached rows"] += sizes.of_dictionary(config.cached_rows) + config.cached_rows * sizes.of_tuple(5)
    if 0 < config.cached_rows < LARGE_CACHE_ROWS:
        group_count = sum(journal_key_counts) // INDEX_GROUP_KEYS
        parts["journal index"] = sizes.of_dictionary(OTHER_JOURNAL_KEYS) + group_count * sizes.of_text(255)
    else:  # while a dictionary grows, it exists twice
        key_count = OTHER_JOURNAL_KEYS + sum(journal_key_counts)
        parts["journal index"] = sizes.of_dictionary(key_count) + sizes.of_dictionary(key_count * 3 // 4)
    return parts


def _count_gossip_store(config: SimpleNamespace, sizes: ObjectSizes) -> int:
    if config.cached_rows:  # the tags of both tables, and the outlines; see core/table.py
        stored_bytes = 2 * sizes.of_text(GOSSIP_SLOTS * 3 // 2) + sizes.of_text(10 * GOSSIP_SLOTS)
        stored_bytes += 2 * sizes.of_dictionary(TABLE_FIELDS)
    else:  # each item, the update that it hides, and its outline
        stored_bytes = GOSSIP_SLOTS * (2 * sizes.update + sizes.of_tuple(2) + sizes.of_tuple(6))
        stored_bytes += 2 * sizes.of_dictionary(GOSSIP_SLOTS)
    hot_bytes = sizes.of_dictionary(config.hot_keys) + config.hot_keys * sizes.key
    if config.gossip_feedback:
        hot_bytes += sizes.of_dictionary(config.hot_keys) + config.hot_keys * sizes.of_tuple(3)
    hidden_bytes = sizes.of_dictionary(config.hidden_updates) + config.hidden_updates * sizes.update
    client_bytes = sizes.of_list(GOSSIP_CLIENTS) + GOSSIP_CLIENTS * sizes.of_tuple(3)
    board_count = len(config.roster)
    vector_bytes = VECTOR_COPIES * sizes.of_dictionary(LINES_PER_BOARD * board_count)
    # For each board: the long numbers of its second line, and the bit mask of the tombstones that it has seen.
    vector_bytes += board_count * (2 * sizes.long_number + sizes.of_text(GOSSIP_SLOTS // 5))
    return int(stored_bytes + hot_bytes + hidden_bytes + client_bytes + vector_bytes)


def _count_voted_store(config: SimpleNamespace, sizes: ObjectSizes) -> int:
    """Beside the store itself, a board has either a snapshot for its peers or a copy that it fetches."""
    if config.cached_rows and HEAP_STORE_PROTOCOLS.isdisjoint(config.protocols):
        # Each of the two tables has its tags and its order.
        tags_bytes = sizes.of_text(schema.MAX_KEYS) + sizes.of_text(schema.MAX_SESSIONS)
        return 2 * (2 * tags_bytes + 2 * sizes.of_dictionary(TABLE_FIELDS))
    register_bytes = config.store_keys * (sizes.of_tuple(2) + sizes.key + sizes.value)
    session_bytes = config.sessions * (sizes.of_tuple(5) + sizes.long_number + sizes.value)
    table_bytes = sizes.of_dictionary(config.store_keys) + sizes.of_dictionary(config.sessions)
    copy_count = 3 if "byzantine" in config.protocols else 2  # it keeps its snapshot all the time
    return int(copy_count * (register_bytes + session_bytes + table_bytes))


def _count_pool(config: SimpleNamespace, sizes: ObjectSizes) -> int:
    own_count = (config.pool + 1) // 2
    command_count = min(config.pool, config.pool_intake) + own_count  # from other boards, and its own
    command_bytes = sizes.of_list(10) + sizes.key + 2 * sizes.value
    # Each of its own may be a read instead, which has no values, but an answer from each voter.
    voter_count = sum(1 for _board, _name, weight in config.roster if weight)
    read_bytes = sizes.of_tuple(3) + sizes.of_tuple(6) + sizes.key + sizes.of_dictionary(voter_count)
    reads_bytes = sizes.of_list(own_count) + own_count * max(0, read_bytes - command_bytes)
    return int(sizes.of_list(command_count) + command_count * command_bytes + reads_bytes)


def _count_proposals(config: SimpleNamespace, sizes: ObjectSizes) -> int:
    """Those of this height, and those of the next that came early."""
    value_count, early_count = config.proposals or MAX_PROPOSALS, config.early_votes or MAX_EARLY_VOTES
    value_bytes = sizes.of_text(config.batch_bytes)
    early_bytes = early_count * (sizes.of_tuple(3) + sizes.of_tuple(4) + value_bytes)
    return int(sizes.of_dictionary(value_count) + value_count * (sizes.of_text(8) + value_bytes) + early_bytes)


def _count_queues(config: SimpleNamespace, sizes: ObjectSizes, reads_during_steps: bool) -> dict[str, int]:
    """reads_during_steps: whether it is an ESP32 on Wi-Fi, which empties its socket while it works."""
    event_bytes = EVENT_BATCH_BYTES
    if reads_during_steps:
        event_bytes = max(EVENT_PIECE_BYTES, min(EVENT_BATCH_BYTES // 2, config.queue_bytes // 4))
    batch_bytes = sizes.of_text(event_bytes + PACKET_HEADER_BYTES)
    if reads_during_steps:  # it counts each message's overhead itself, as a 32-bit board has it
        inbox_bytes = (config.queue_bytes + HOST_INBOX_BYTES) * sizes.word // 4 + sizes.of_queue(SOCKET_READ_BYTES)
    else:
        inbox_bytes = sizes.of_queue(CABLE_READ_BYTES)
    # A step is nearly full when it takes its last message. That message is a decision, or it changes many rows.
    decision_bytes = 3 * config.batch_bytes + COMMANDS_PER_BATCH * 3 * sizes.of_text(EVENT_BYTES)
    rows_bytes = config.step_rows * (sizes.of_text(EVENT_BYTES + KEY_BYTES) + 2 * sizes.of_tuple(4))
    # Messages wait either for the broker or for the cable. Beside them, one batch of events is being sent.
    outbox_bytes = sizes.of_queue(config.queue_bytes) + 2 * batch_bytes
    return {
        "inbox": inbox_bytes,
        "step": sizes.of_queue(config.queue_bytes // 2) + max(decision_bytes, rows_bytes),
        "outbox": outbox_bytes + (config.mqtt_window * batch_bytes if config.mqtt is not None else 0),
        "events": (config.ring_bytes or LARGEST_RING_BYTES) * (8 + sizes.word // 4) // 8 + LEFT_OUT_BYTES,
    }
