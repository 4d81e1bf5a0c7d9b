"""Replaces the node of a board whose flash or heap has failed, until the board can restart.

The node's state in memory is ahead of what it has persisted, so the node must not run any more. Its replacement gives
clients a definite refusal, reports the reason once, and retests the flash or the heap periodically. Must not vote,
answer another board, or persist a promise. This module is loaded only when it is needed.
"""

from .core import codec, schema
from .core.errors import JournalError, MessageError

RETRY_MS = 1000
_MIN_FREE_KIB = 20  # a running board has about 45 KiB free, less this module and fragments that others left
# A write that fails halfway uses up a page of the journal. After this many, the interval doubles with each, up to 8
# minutes. A write that leaves no trace, as on a full flash, costs nothing.
_MAX_TORN_TESTS = 8


def has_room():
    """Whether memory is available again. A restart frees the whole heap, so the usual headroom is enough."""
    try:
        return len([bytearray(1024) for _ in range(_MIN_FREE_KIB)]) > 0
    except MemoryError:
        return False


class Degraded:
    """A stand-in for `node`. It sets `over` when the board should restart.

    told: the number of the last event that was handed to telemetry.
    has_room(): whether memory is available again.
    """

    def __init__(self, node, journal, error, told, has_room=has_room):
        self.config = node.config
        self.cluster = node.cluster
        self.board = node.board
        self.boot = node.boot
        self.clock = node.clock
        self.clock._node = self  # so that the old node can be garbage-collected
        self._restore_clock_ceiling(journal)
        self.now_ms = node.now_ms
        self.over = False
        self.refused = 0
        self._journal = journal
        self._is_out_of_memory = isinstance(error, MemoryError)
        self._has_free_memory = has_room
        self._handlers = {}
        self._sequence = node.now_ms << 8  # for replies: above any number that the node can have used
        self._event_sequence = told
        self._messages = []
        self._events = []
        self._due_ms = self.now_ms + RETRY_MS
        self._torn_test_count = 0
        self._journal_head = None  # where the last test wrote
        reason = "memory" if self._is_out_of_memory else str(error)
        self.emit(schema.DEGRADED, (reason[:64],))

    def _restore_clock_ceiling(self, journal):
        # The clock may have raised its ceiling in the step that could not be written. The next boot knows only the
        # ceiling in the journal, and its stamps must not fall below those of the events emitted here.
        try:
            packed = journal.get(schema.JOURNAL_CLOCK)
        except JournalError:
            return  # the next boot begins without a journal
        if packed is not None:
            self.clock._ceiling = codec.unpack("u", packed)[0]

    def handle(self, kind, handler):
        self._handlers[kind] = handler

    def receive(self, source, data, now_ms):
        self.now_ms = now_ms
        try:
            cluster, sender, _boot, _sequence, kind, fields = codec.decode_message(data)
        except MessageError:
            self.refused += 1
            return
        if cluster != self.cluster or source != schema.HOST or sender < schema.FIRST_CLIENT:
            return
        if kind == schema.COMMAND:
            self._reject_request(sender, fields[0])
        elif kind in self._handlers:
            self._handlers[kind](sender, kind, fields)

    def _reject_request(self, client, request):
        self.refused += 1
        self._sequence += 1
        status = schema.BUSY if self._is_out_of_memory else schema.FULL
        fields = (client, request, status, None, 0)
        message = codec.encode_message(self.cluster, self.board, self.boot, self._sequence, schema.REPLY, fields)
        self._messages.append((client, message))

    def tick(self, now_ms):
        self.now_ms = now_ms
        if now_ms >= self._due_ms:
            self.over = self._has_free_memory() if self._is_out_of_memory else self._is_journal_writable()
            self._due_ms = now_ms + (RETRY_MS << min(max(self._torn_test_count - _MAX_TORN_TESTS, 0), 9))

    def _is_journal_writable(self):
        # Rewriting the boot number is a harmless test. An invalid journal is left for the next boot to handle.
        try:
            self._journal.open()
            head = (self._journal._sequence, self._journal._offset)
            self._torn_test_count += head != self._journal_head
            self._journal_head = head
            if self._journal.condition == schema.JOURNAL_VALID:
                packed = self._journal.get(schema.JOURNAL_BOOT)
                if packed is not None:
                    self._journal.append([(schema.JOURNAL_BOOT, packed)])
        except JournalError:
            return False
        return True

    def emit(self, kind, fields):
        """Reports an event, unless this boot never reported one: its boot number may then be used again."""
        if self._event_sequence:
            self._event_sequence += 1
            stamp = self.clock.told()
            self._events.append(codec.encode_event(self.boot, self._event_sequence, self.now_ms, stamp, kind, fields))

    def count_pending_bytes(self):
        return sum([len(data) for _client, data in self._messages])

    def take_ready(self):
        if not (self._messages or self._events):
            return None
        ready = ([], self._messages, self._events)
        self._messages = []
        self._events = []
        return ready
