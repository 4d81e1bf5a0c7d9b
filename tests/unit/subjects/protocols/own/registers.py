"""Registers with one primary: the first voter orders what clients ask, and answers once a majority keeps it."""

from hashlib import sha256

from . import codec, schema

FORWARD, COPY, HAVE, ASK = 210, 211, 212, 213
_ROW_FIELDS = "registers:[kv]8 answers:[uuuv]8"
MESSAGES = (
    (FORWARD, "registers_forward", "client:u request:u operation:u key:k value:v expected:v"),
    (COPY, "registers_copy", "asked:u version:u " + _ROW_FIELDS),
    (HAVE, "registers_have", "version:u"),
    (ASK, "registers_ask", "boot:u"),
)
_JOURNAL_KEY = 0x30000 + COPY
_STATE_FORMAT = "u[kv]8[uuuv]8"
_VERSION_STEP_PER_BOOT = 1000  # of versions, at each life of the primary: beyond all that an earlier one may have given
_MAX_ENTRIES = 8  # registers, and clients: what a message has room for
_MAX_STATE_BYTES = 440  # a message also has a header, and a write adds a row
_MAX_PENDING = 100  # operations that wait for a majority


class Registers:
    kinds = (FORWARD, COPY, HAVE, ASK)
    operations = (schema.PUT, schema.GET, schema.CAS)

    def __init__(self, node, stored):
        self.node = node
        packed = stored.get(_JOURNAL_KEY)
        self.has_lost_journal = packed is None and stored.get(schema.JOURNAL_GENESIS) is None
        self.version, self.registers, self.answers = 0, {}, {}
        if packed is not None:
            self._load_state(*codec.unpack(_STATE_FORMAT, packed))
        voters = [board for board, _ in node.config.voters]
        self.primary = voters[0]
        self.majority = len(voters) // 2 + 1
        # boards that kept their journals, one of whom has every answer
        self.recovery_quorum = len(voters) - self.majority + 1
        self.is_ready = False
        self.intact_boards = set() if self.has_lost_journal else {node.board}
        self.acked_versions = {}  # board -> version that it keeps
        self.pending = []  # (version, client, request)
        self.reads = {}  # client -> its last one, as `answers` has the others
        self._next_broadcast_ms = 0

    # What is kept.

    def _state_rows(self):
        registers = [(key, self.registers[key]) for key in sorted(self.registers)]
        return registers, [(client,) + self.answers[client] for client in sorted(self.answers)]

    def _load_state(self, version, registers, answers):
        self.version = version
        self.registers = dict(registers)
        self.answers = {row[0]: tuple(row[1:]) for row in answers}

    def _persist_state(self):
        self.node.persist(_JOURNAL_KEY, codec.pack(_STATE_FORMAT, (self.version,) + self._state_rows()))

    # Clients.

    def on_command(self, client, request, operation, key, value, expected):
        if self.node.board != self.primary:
            self.node.send(self.primary, FORWARD, (client, request, operation, key, value, expected))
        elif self.is_ready and len(self.pending) < _MAX_PENDING:
            if self._is_full(client, request, key, operation, value):
                self.node.reply(client, request, schema.FULL, None, 0)
            else:
                self._execute_operation(client, request, operation, key, value, expected)

    def _execute_operation(self, client, request, operation, key, value, expected):
        last_answer = self.answers.get(client, (0, 0, None))
        if request < last_answer[0]:
            return
        if operation == schema.GET:  # may be done again, so nobody keeps it
            self.reads[client] = (request, schema.OK, self.registers.get(key))
        elif request > last_answer[0]:
            current = self.registers.get(key)
            status, result = schema.OK, None
            if operation == schema.CAS and current != expected:
                status, result = schema.MISMATCH, current
            else:
                self.registers[key] = value
            self.answers[client] = (request, status, result)
            self.version += 1
            self._persist_state()
        self.pending.append((self.version, client, request))
        self._broadcast_state()
        self._reply_to_committed()

    def _is_full(self, client, request, key, operation, value):
        if operation == schema.GET or request <= self.answers.get(client, (0,))[0]:
            return False
        # A write stores its value, or else an answer with the present one.
        state_bytes = len(codec.pack(_STATE_FORMAT, (self.version,) + self._state_rows()))
        if state_bytes + max(len(value or ""), len(self.registers.get(key) or "")) > _MAX_STATE_BYTES:
            return True
        exceeds_keys = key not in self.registers and len(self.registers) == _MAX_ENTRIES
        return exceeds_keys or (client not in self.answers and len(self.answers) == _MAX_ENTRIES)

    def _reply_to_committed(self):
        """Whoever waits for what a majority keeps."""
        versions = sorted(self.acked_versions.values(), reverse=True)
        committed_version = versions[self.majority - 2] if len(versions) >= self.majority - 1 else -1
        if self.majority == 1:
            committed_version = self.version
        for version, client, request in self.pending:
            for answer in (self.answers.get(client), self.reads.get(client)):
                if version <= committed_version and answer is not None and answer[0] == request:
                    self.node.reply(client, request, answer[1], answer[2], version)
        self.pending = [row for row in self.pending if row[0] > committed_version]

    # Boards.

    def on_message(self, source, kind, fields):
        if kind == FORWARD:
            if self.node.board == self.primary:
                self.on_command(*fields)
        elif kind == ASK:
            if not self.has_lost_journal and (self.is_ready or self.node.board != self.primary):
                self.node.send(source, COPY, (fields[0], self.version) + self._state_rows())
        elif kind == HAVE:
            self.acked_versions[source] = max(self.acked_versions.get(source, 0), fields[0])
            self._reply_to_committed()
        elif self.node.board == self.primary:
            self._recover_from_copy(source, fields)
        elif source == self.primary and (not self.has_lost_journal or fields[0] == self.node.boot):
            self._apply_primary_copy(fields)

    def _recover_from_copy(self, source, fields):
        if self.is_ready or fields[0] != self.node.boot:
            return
        self.intact_boards.add(source)
        if fields[1] > self.version:
            self._load_state(*fields[1:])
        if len(self.intact_boards) >= self.recovery_quorum:
            self.is_ready, self.has_lost_journal = True, False
            self.version += _VERSION_STEP_PER_BOOT
            self._persist_state()
            self._broadcast_state()

    def _apply_primary_copy(self, fields):
        if fields[1] > self.version:
            self._load_state(*fields[1:])
            self._persist_state()
            self.has_lost_journal = False
        if fields[1] == self.version:
            self.node.send(self.primary, HAVE, (self.version,))

    def _broadcast_state(self):
        self._next_broadcast_ms = self.node.now_ms + self.node.config.resend_ms
        self.node.send(schema.VOTERS, COPY, (0, self.version) + self._state_rows())

    def on_tick(self):
        if self.node.now_ms < self._next_broadcast_ms:
            return
        if self.is_ready:
            self._broadcast_state()
        elif self.has_lost_journal or self.node.board == self.primary:
            self._next_broadcast_ms = self.node.now_ms + self.node.config.resend_ms
            self.node.send(schema.VOTERS, ASK, (self.node.boot,))

    def digest(self):
        return sha256(codec.pack(_STATE_FORMAT, (self.version,) + self._state_rows())).digest()[:8]


PROTOCOL = Registers
