"""One board's durable state for commit.py: balances, locks, prepared transactions and answers to clients.

A transaction is the tuple (coordinator, number, slot, client, request, source, target, amount), which moves `amount`
from the account `source` to `target`. After a yes vote, it stays in the journal and its account stays locked until the
outcome is known. The balance, the client's answer and the end of the transaction are then persisted in one append. An
abort is presumed, so it needs no append of its own: its record is written with the next one.

Sessions make retries harmless: the source account's shard keeps the last answer to each client. Beyond MAX_SESSIONS,
the lowest client id is evicted; a client at or below that floor without a session has expired. Numbers increase within
a coordinator's slot, and `marks` holds the last one committed here, so that late messages are recognised as stale.

This module must not send anything. It must not create an account after losing its journal, which would create money.
"""

from hashlib import sha256

from . import codec, const, schema

MAX_ACCOUNTS = 64
MAX_SLOTS = 8  # concurrent transactions per coordinator
MAX_PREPARED = const(16)
MAX_SESSIONS = const(32)

_ACCOUNT_KEY = const(0x21000)  # + slot: key, balance, version
_SESSION_KEY = const(0x21100)  # + slot: client, request, status
_FLOOR_KEY = const(0x21180)
_RANGE_KEY = const(0x21181)  # the highest range of numbers that was used, if that is above the boot number
_PREPARED_KEY = const(0x21200)  # + index: a transaction
_MARKS_KEY = const(0x21400)  # + coordinator: the last number committed here, by slot
_REFUSED_KEY = const(0x21800)  # + coordinator: boot and sequence of the message
_ACCOUNT_SPEC = "kuu"
_SESSION_SPEC = "uuu"
_MARKS_SPEC = "[u]8"
TRANSACTION = "uuuuukku"

# Events, see commit.py.
_PREPARED_EVENT = const(120)
_APPLIED_EVENT = const(121)
_ABORTED_EVENT = const(122)

# A prepared transaction is a list.
TXN = 0
PLACE = 1
SINCE_MS = 2  # when the doubt began in this boot
ASK_MS = 3  # when to ask for the outcome
BLOCKED = 4  # whether commit_blocked was emitted

_NO_MARKS = (0,) * MAX_SLOTS


def _lowest_free_slot(rows, field_index):
    """Returns the lowest number that no row has at `field_index`."""
    used_slots = [row[field_index] for row in rows]
    slot = 0
    while slot in used_slots:
        slot += 1
    return slot


class Numbers:
    """Numbers that increase across reboots too. Each boot begins a range of 2**24, so they rarely need the journal."""

    def __init__(self, node, stored):
        self._node = node
        packed = stored.get(_RANGE_KEY)
        self._used_range = 0 if packed is None else codec.unpack("u", packed)[0]
        self._last = max(node.boot, self._used_range + 1) << 24

    def take(self):
        self._last += 1
        current_range = self._last >> 24
        if current_range > max(self._node.boot, self._used_range):  # the next boot would begin in this range
            self._used_range = current_range
            self._node.persist(_RANGE_KEY, codec.pack("u", (current_range,)))
        return self._last


class Shard:
    """accounts: key -> (slot, balance, version); version counts the changes. lost: the journal is gone."""

    def __init__(self, node, stored, initial, patience_ms):
        self.node = node
        self._inquiry_delay_ms = patience_ms  # how long to wait for the coordinator before asking it
        self.initial = initial
        self.lost = stored.get(schema.JOURNAL_GENESIS) is None
        self.accounts = {}
        self.sessions = {}  # client -> (slot, request, status)
        self.prepared = {}  # (coordinator, number) -> list as above
        self.locks = {}  # key -> (coordinator, number)
        self._obsolete_keys = []  # obsolete journal keys, deleted with the next append
        self._marks = {}  # coordinator -> list
        self._last_refused = {}  # coordinator -> (boot, sequence) of its last forwarded transfer that got busy or full
        packed = stored.get(_FLOOR_KEY)
        self._floor = 0 if packed is None else codec.unpack("u", packed)[0]
        self._boards = [entry[0] for entry in node.config.roster]
        for slot in range(MAX_ACCOUNTS):
            packed = stored.get(_ACCOUNT_KEY + slot)
            if packed is not None:
                key, balance, version = codec.unpack(_ACCOUNT_SPEC, packed)
                self.accounts[key] = (slot, balance, version)
        for slot in range(MAX_SESSIONS):
            packed = stored.get(_SESSION_KEY + slot)
            if packed is not None:
                row = codec.unpack(_SESSION_SPEC, packed)
                self.sessions[row[0]] = (slot,) + row[1:]
        for board in self._boards:
            packed = stored.get(_MARKS_KEY + board)
            if packed is not None:
                self._marks[board] = [row[0] for row in codec.unpack(_MARKS_SPEC, packed)[0]]
            packed = stored.get(_REFUSED_KEY + board)
            if packed is not None:
                self._last_refused[board] = codec.unpack("uu", packed)
        for index in range(MAX_PREPARED):
            packed = stored.get(_PREPARED_KEY + index)
            if packed is not None:
                self._lock_prepared(codec.unpack(TRANSACTION, packed), index, 0)

    def owner(self, key):
        """Returns the board that owns an account. Every board computes the same result."""
        return self._boards[int.from_bytes(sha256(key.encode()).digest()[:4], "big") % len(self._boards)]

    def persist(self, key, value):
        """Persists a record before this step's messages are sent, and deletes obsolete records in the same append."""
        for obsolete_key in self._obsolete_keys:
            self.node.persist(obsolete_key, None)
        self._obsolete_keys = []
        self.node.persist(key, value)

    def forget(self, key):
        """Marks an obsolete record for deletion with the next append."""
        self._obsolete_keys.append(key)

    # Answers.

    def outcome(self, client, request):
        """Returns the request's final status: None if it has none yet, BUSY if a later request replaced it."""
        session = self.sessions.get(client)
        if session is None:
            return schema.EXPIRED if client <= self._floor else None
        if request > session[1]:
            return None
        return session[2] if request == session[1] else schema.BUSY

    def _save_session(self, client, request, status):
        if self.outcome(client, request) is not None:
            return  # a late commit must not hide that the client's later requests were carried out
        session = self.sessions.get(client)
        if session is not None:
            slot = session[0]
        elif len(self.sessions) < MAX_SESSIONS:
            slot = _lowest_free_slot(self.sessions.values(), 0)
        else:
            evicted = min(self.sessions)
            slot = self.sessions.pop(evicted)[0]
            self._floor = max(self._floor, evicted)
            self.persist(_FLOOR_KEY, codec.pack("u", (self._floor,)))
        self.sessions[client] = (slot, request, status)
        self.persist(_SESSION_KEY + slot, codec.pack(_SESSION_SPEC, (client, request, status)))

    # Accounts.

    def balance(self, key):
        """Returns (status, balance as text, version). The status is BUSY while the account is locked."""
        if self.lost:
            return schema.REFUSED, None, 0
        if key in self.locks:
            return schema.BUSY, None, 0
        account = self.accounts.get(key, (0, self.initial, 0))
        return schema.OK, str(account[1]), account[2]

    def _change_balance(self, txn, key, change):
        account = self.accounts.get(key)
        if account is None:
            account = (_lowest_free_slot(self.accounts.values(), 0), self.initial, 0)
        account = (account[0], account[1] + change, account[2] + 1)
        self.accounts[key] = account
        self.persist(_ACCOUNT_KEY + account[0], codec.pack(_ACCOUNT_SPEC, (key, account[1], account[2])))
        self.node.emit(_APPLIED_EVENT, (txn[0], txn[1], txn[3], txn[4], key, change, account[1], account[2]))

    def _validate_transaction(self, txn, keys):
        """Returns the status that refuses a transaction on these local accounts, or OK if it can go ahead."""
        if self.lost:
            return schema.REFUSED
        source, amount = txn[5], txn[7]
        if source in keys:
            for other in self.prepared.values():
                if other[TXN][3] == txn[3] and other[TXN][4] == txn[4]:
                    return schema.BUSY  # the same request, under another number or from another coordinator
        for key in keys:
            if key in self.locks:
                return schema.BUSY
        # Prepared transactions need room too, whatever their outcome.
        new_keys = [key for key in list(self.locks) + list(keys) if key not in self.accounts]
        if len(self.accounts) + len(new_keys) > MAX_ACCOUNTS:
            return schema.FULL
        if source in keys and self.accounts.get(source, (0, self.initial))[1] < amount:
            # This is final: the client may retry at another board, and must get the same answer.
            self._save_session(txn[3], txn[4], schema.MISMATCH)
            return schema.MISMATCH
        return schema.OK

    def move(self, txn):
        """Applies a transfer between two accounts of this board at once, and returns its status."""
        settled = self.outcome(txn[3], txn[4])
        if settled is not None:
            return settled
        status = self._validate_transaction(txn, txn[5:7])
        if status == schema.OK:
            self._change_balance(txn, txn[5], -txn[7])
            self._change_balance(txn, txn[6], txn[7])
            self._save_session(txn[3], txn[4], schema.OK)
        return status

    def pass_on(self, source, sent, txn):
        """move() for a forwarded transfer. Returns None if message `sent` may be a duplicate of a refused one."""
        if sent <= self._last_refused.get(source, (0, 0)):
            return None
        status = self.move(txn)
        if status == schema.BUSY or status == schema.FULL:
            self._last_refused[source] = sent
            self.persist(_REFUSED_KEY + source, codec.pack("uu", sent))
        return status

    # Transactions across boards.

    def key_of(self, txn):
        """Returns the transaction's account that this board owns."""
        return txn[5] if self.owner(txn[5]) == self.node.board else txn[6]

    def prepare(self, txn):
        """Returns this board's vote (yes, status), or None if it already committed. A yes is persisted."""
        if txn[:2] in self.prepared:
            return True, schema.OK
        if txn[1] <= self._marks.get(txn[0], _NO_MARKS)[txn[2]]:
            return None
        key = self.key_of(txn)
        if key == txn[5]:
            settled = self.outcome(txn[3], txn[4])
            if settled is not None:
                return False, settled  # OK: already done through another coordinator
        status = schema.BUSY if len(self.prepared) >= MAX_PREPARED else self._validate_transaction(txn, (key,))
        if status != schema.OK:
            return False, status
        index = _lowest_free_slot(self.prepared.values(), PLACE)
        self._lock_prepared(txn, index, self._inquiry_delay_ms)
        self.persist(_PREPARED_KEY + index, codec.pack(TRANSACTION, txn))
        self.node.emit(_PREPARED_EVENT, txn[:2] + txn[3:])
        return True, schema.OK

    def _lock_prepared(self, txn, index, inquiry_delay_ms):
        now_ms = self.node.now_ms
        self.prepared[txn[:2]] = [txn, index, now_ms, now_ms + inquiry_delay_ms, False]
        self.locks[self.key_of(txn)] = txn[:2]

    def finish(self, name, commit):
        """Applies a transaction's outcome; a commit is persisted at once. Does nothing if it is not prepared here."""
        prepared = self.prepared.pop(name, None)
        if prepared is None:
            return
        txn = prepared[TXN]
        key = self.key_of(txn)
        del self.locks[key]
        self.forget(_PREPARED_KEY + prepared[PLACE])
        if not commit:
            self.node.emit(_ABORTED_EVENT, name)
            return
        self._change_balance(txn, key, -txn[7] if key == txn[5] else txn[7])
        if key == txn[5]:
            self._save_session(txn[3], txn[4], schema.OK)
        marks = list(self._marks.get(txn[0], _NO_MARKS))
        marks[txn[2]] = txn[1]
        self._marks[txn[0]] = marks
        self.persist(_MARKS_KEY + txn[0], codec.pack(_MARKS_SPEC, ([(number,) for number in marks],)))

    def total(self):
        """Returns (sum of all balances, number of accounts)."""
        return sum([account[1] for account in self.accounts.values()]), len(self.accounts)

    def digest(self):
        hasher = sha256()
        for key in sorted(self.accounts):
            hasher.update(codec.pack(_ACCOUNT_SPEC, (key,) + self.accounts[key][1:]))
        for txn_id in sorted(self.prepared):
            hasher.update(codec.pack("uu", txn_id))
        return hasher.digest()[:8]
