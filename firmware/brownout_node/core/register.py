"""The replicated store behind vote.py, persisted item by item, and the pool of commands that await a decision.

Every board applies the same decided commands in the same order and reaches the same state. So each result must depend
only on that state and the command, never on the time, the board or random numbers. An absent register is the same as
one that holds null, so putting null removes it. The store must not send anything.

Sessions make retries safe: each (client, request) is applied once, and each client's last answer is kept. Beyond
config.sessions, the lowest client id is evicted. A client with no session and an id up to that "floor" has expired.

The state lives in one of two banks of journal keys. A copy fetched from a peer is written to the other bank page by
page. One write of the JOURNAL_HEIGHT record then switches banks, so a power cut leaves either the old or the new state.
Each record carries the height at which its bank was installed, so that leftovers of an unfinished copy are ignored.
"""

from hashlib import sha256

from . import codec, const, schema
from .boot_code import boot_only
from .errors import MessageError
from .schema import ADMIT, CAS, GET, MAX_KEYS, MAX_SESSIONS, OK

PAGE = "u[kv]2[uuuvu]1"  # floor, registers, sessions: at most 320 bytes
_HEIGHT_SPEC = "uuuu"  # next_height, base, floor, bank
_REGISTER_SPEC = "ukv"  # base, key, value
_SESSION_SPEC = "uuuuvu"  # base, client, request, status, value, height

# A pending command is a list: the command's six fields, then these.
_IS_LOCAL = const(6)  # a client of this board waits for the answer
_SOURCE = const(7)  # the board that sent it
_RESEND_MS = const(8)  # when to resend it
_INTERVAL_MS = const(9)


class Register:
    """next_height: the first undecided height. base: the height of the last installed copy, where the log begins."""

    operations = (schema.PUT, GET, CAS)  # available to clients

    @boot_only
    def __init__(self, node, stored):
        self._persist = node.persist
        self.config = node.config
        packed = stored.get(schema.JOURNAL_HEIGHT)
        state = (1, 1, 0, 0) if packed is None else codec.unpack(_HEIGHT_SPEC, packed)
        self.next_height, self.base, self.floor, self._bank = state
        # values: key -> (slot, value). sessions: client -> (slot, request, status, value, height).
        self.values, self.sessions = self._create_tables(self._bank)
        self._dirty = {}  # journal key -> record, changed by the decision being applied
        self.copy = None  # [height, next page, values, sessions] of a state being fetched
        self.snapshot = None  # what freeze() returned, while peers fetch it
        for slot in range(MAX_KEYS):
            packed = stored.get(self._register_key(self._bank, slot))
            if packed is not None:
                base, key, value = codec.unpack(_REGISTER_SPEC, packed)
                if base == self.base:
                    self.values[key] = (slot, value)
        for slot in range(MAX_SESSIONS):
            packed = stored.get(self._session_key(self._bank, slot))
            if packed is not None:
                row = codec.unpack(_SESSION_SPEC, packed)
                if row[0] == self.base:
                    self.sessions[row[1]] = (slot,) + row[2:]

    def _create_tables(self, bank):
        values = self._create_table(self._register_key(bank, 0), MAX_KEYS, _REGISTER_SPEC)
        return values, self._create_table(self._session_key(bank, 0), MAX_SESSIONS, _SESSION_SPEC)

    def _create_table(self, first_key, slot_count, spec):
        return {}  # but see journal_register.py

    def _register_key(self, bank, slot):
        return schema.JOURNAL_REGISTER + bank * MAX_KEYS + slot

    def _session_key(self, bank, slot):
        return schema.JOURNAL_SESSION + bank * MAX_SESSIONS + slot

    @property
    def is_copy(self):
        # Whether the state was just copied from a peer. If so, a session may have been created and evicted unseen.
        return self.base == self.next_height > 1

    def outcome(self, client, request):
        """Returns (status, value, height) if the request is settled, () if a later one replaced it, otherwise None."""
        session = self.sessions.get(client)
        if session is None:
            return (schema.EXPIRED, None, 0) if client <= self.floor else None
        if request > session[1]:
            return None
        return session[2:] if request == session[1] else ()

    # native
    def apply(self, height, command):
        """Applies a decided command. Returns (status, result), or None for a duplicate or an expired session."""
        client, request, operation, key, value, expected = command
        if self.outcome(client, request) is not None:
            return None
        session = self.sessions.get(client)
        slot = self._allocate_session_slot(height) if session is None else session[0]
        status, result = self._execute(operation, key, value, expected)
        self.sessions[client] = (slot, request, status, result, height)
        record = codec.pack(_SESSION_SPEC, (self.base, client, request, status, result, height))
        self._dirty[self._session_key(self._bank, slot)] = record
        return status, result

    def _allocate_session_slot(self, height):
        if len(self.sessions) < self.config.sessions:
            return self._free(self.sessions)
        # Never evict a session that this decision has used: its client still has to be answered.
        evicted = min([client for client in self.sessions if self.sessions[client][4] < height])
        self.floor = max(self.floor, evicted)
        return self.sessions.pop(evicted)[0]

    def _free(self, table):
        used_slots = [row[0] for row in table.values()]
        slot = 0
        while slot in used_slots:
            slot += 1
        return slot

    def _execute(self, operation, key, value, expected):
        row = self.values.get(key)
        current = None if row is None else row[1]
        if operation == GET:
            return OK, current
        if operation == CAS and current != expected:
            return schema.MISMATCH, current
        if row is not None:
            slot = row[0]
        elif value is None:
            return OK, None
        elif len(self.values) >= self.config.store_keys:
            return schema.FULL, None
        else:
            slot = self._free(self.values)
        record = None
        if value is None:
            self.values.pop(key)
        else:
            self.values[key] = (slot, value)
            record = codec.pack(_REGISTER_SPEC, (self.base, key, value))
        self._dirty[self._register_key(self._bank, slot)] = record
        return OK, None

    def finish(self, height):
        """Persists the changes and the next height, once all commands of `height` have been applied."""
        self.next_height = height + 1
        for key in sorted(self._dirty):
            self._persist(key, self._dirty[key])
        self._dirty = {}
        self._persist_height()

    def _persist_height(self):
        state = (self.next_height, self.base, self.floor, self._bank)
        self._persist(schema.JOURNAL_HEIGHT, codec.pack(_HEIGHT_SPEC, state))

    def freeze(self):
        """Returns a snapshot, (next height, floor, registers, sessions), in the same order on every board."""
        values = [(key, self.values[key][1]) for key in sorted(self.values)]
        sessions = [(client,) + self.sessions[client][1:] for client in sorted(self.sessions)]
        return self.next_height, self.floor, values, sessions

    def take_snapshot(self):
        """Sets `snapshot`. A board has room for that or for a fetched copy, so an unfinished copy is dropped."""
        self.copy = None
        self.snapshot = self.freeze()

    def digest(self):
        """An 8-byte hash of the height and the state, for comparing boards."""
        return digest(self.freeze())

    def take_page(self, height, page, pages, data):
        """Stores a page of a peer's snapshot. Returns the next page to fetch (`pages` when done), None if unusable."""
        copy = self.copy
        bank = self._bank ^ 1
        if copy is None or copy[0] != height:
            copy = [height, 0] + list(self._create_tables(bank))
        if height <= self.next_height or page != copy[1]:
            return None
        self.copy = copy
        self.snapshot = None
        floor, values, sessions = codec.unpack(PAGE, data)
        for key, value in values:
            slot = len(copy[2])
            copy[2][key] = (slot, value)
            self._persist(self._register_key(bank, slot), codec.pack(_REGISTER_SPEC, (height, key, value)))
        for row in sessions:
            slot = len(copy[3])
            copy[3][row[0]] = (slot,) + row[1:]
            self._persist(self._session_key(bank, slot), codec.pack(_SESSION_SPEC, (height,) + row))
        copy[1] = page + 1
        if page + 1 >= pages:
            self.next_height = self.base = height
            self.floor = floor
            self._bank = bank
            self.values = copy[2]
            self.sessions = copy[3]
            self.copy = None
            self._persist_height()
        return page + 1


def digest(frozen):
    """The digest of a snapshot from Register.freeze()."""
    height, floor, values, sessions = frozen
    hasher = sha256(codec.pack("uu", (height, floor)))
    for row in values:
        hasher.update(codec.pack("kv", row))
    for row in sessions:
        hasher.update(codec.pack("uuuvu", row))
    return hasher.digest()[:8]


def page_of(frozen, page):
    """Returns (number of pages, data of that page) for a snapshot from Register.freeze()."""
    _height, floor, values, sessions = frozen
    pages = max((len(values) + 1) // 2, len(sessions), 1)
    return pages, codec.pack(PAGE, (floor, values[2 * page : 2 * page + 2], sessions[page : page + 1]))


class Pool:
    """Commands that await a decision, oldest first in `entries`.

    Those submitted here may fill half of the pool, together with the waiting `reads`, which may yet join them.
    """

    @boot_only
    def __init__(self, node, register):
        self._node = node
        self._register = register
        self.entries = []
        self.reads = []  # see reads.py

    def find(self, command):
        for entry in self.entries:
            if entry[0] == command[0] and entry[1] == command[1]:
                return entry
        return None

    def has_room(self):
        return 2 * (len([row for row in self.entries if row[_IS_LOCAL]]) + len(self.reads)) < self._node.config.pool

    def submit(self, command):
        """Adds a command of this board or its client. Returns False if too many are pending, None if it already is."""
        entry = self.find(command)
        if entry is None:
            entry = list(command) + [False, self._node.board, 0, 0]
        elif entry[_IS_LOCAL]:
            return None
        if not self.has_room():
            return False
        if entry not in self.entries:
            self.entries.append(entry)
        entry[_IS_LOCAL] = True
        entry[_INTERVAL_MS] = self._node.config.resend_ms
        entry[_RESEND_MS] = self._node.now_ms + entry[_INTERVAL_MS]
        self._node.send(schema.VOTERS, schema.REQUEST, command)
        return True

    def take(self, source, command):
        """Adds a command from another board. If the pool is full it is dropped; that board will resend it."""
        client, request, operation = command[:3]
        if operation == ADMIT:
            if client != source:
                raise MessageError("board %d asks for the admission of board %d" % (source, client))
        elif operation not in self._register.operations or client < schema.FIRST_CLIENT:
            raise MessageError("operation %d of client %d" % (operation, client))
        elif self._register.outcome(client, request) is not None:
            return
        config = self._node.config
        if len(self.entries) < min(config.pool, config.pool_intake) and self.find(command) is None:
            self.entries.append(list(command) + [False, source, 0, 0])

    def on_tick(self):
        """Resends the commands submitted on this board, with exponential backoff."""
        now_ms = self._node.now_ms
        for entry in self.entries:
            if entry[_IS_LOCAL] and now_ms >= entry[_RESEND_MS]:
                self._node.send(schema.VOTERS, schema.REQUEST, entry[:6])
                entry[_INTERVAL_MS] = min(2 * entry[_INTERVAL_MS], 8 * self._node.config.resend_ms)
                entry[_RESEND_MS] = now_ms + entry[_INTERVAL_MS]

    def batch(self):
        """The oldest commands, as many as fit into a proposal."""
        commands = []
        free_bytes = min(schema.MAX_BATCH_BYTES, self._node.config.batch_bytes) - 2
        for entry in self.entries:
            command = tuple(entry[:6])
            free_bytes -= len(codec.pack("uuukvv", command))
            if free_bytes < 0 or len(commands) == 8:
                break
            commands.append(command)
        return commands

    def sources(self, commands):
        """The boards that sent any of these commands."""
        return sorted({entry[_SOURCE] for entry in self.entries if tuple(entry[:6]) in commands})

    def forget(self, command):
        self.entries = [entry for entry in self.entries if entry[0] != command[0] or entry[1] != command[1]]

    def settle(self):
        """Removes the commands whose outcome is settled, and answers their clients."""
        pending = []
        for entry in self.entries:
            outcome = None if entry[2] == ADMIT else self._register.outcome(entry[0], entry[1])
            if outcome is None:
                pending.append(entry)
            elif not outcome or not entry[_IS_LOCAL] or schema.FIRST_OWN <= entry[0] <= schema.LAST_OWN:
                pass  # no client of this board waits for it
            elif outcome[0] != schema.EXPIRED or not self._register.is_copy:
                self._node.reply(entry[0], entry[1], *outcome)
        self.entries = pending
