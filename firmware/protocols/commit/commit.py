"""Atomic commit: a transfer between accounts on different boards takes effect on both or on neither.

Each account belongs to one board, its shard. The board that the client asks is the coordinator. commit.md describes the
two modes: two-phase commit with presumed abort, and `non_blocking`, in which the first decision in the voted log is the
outcome (commit_log.py). A transaction never waits for a locked account; it is answered `busy`.

A board must not answer `ok` before the outcome is durable, and must not unlock an account on a time-out after voting
yes.
"""

from . import codec, const, schema
from .commit_shard import ASK_MS, BLOCKED, MAX_SLOTS, SINCE_MS, TRANSACTION, TXN, Numbers, Shard
from .errors import MessageError

PREPARE = 120
VOTE = 121
DECISION = 122
ACK = 123
INQUIRE = 124
FORWARD = 125
TRANSFER = 120  # operations
BALANCE = 121

MESSAGES = (
    (PREPARE, "commit_prepare", "number:u slot:u client:u request:u source:k target:k amount:u"),
    (VOTE, "commit_vote", "number:u yes:o status:u"),  # status: the reason for a no; ok if the request was already done
    (DECISION, "commit_decision", "number:u commit:o"),
    (ACK, "commit_ack", "number:u"),  # the shard has applied the commit and no longer needs the coordinator
    (INQUIRE, "commit_inquire", "number:u"),
    (FORWARD, "commit_forward", "client:u request:u operation:u key:k value:v"),  # for a single shard, which replies
)
EVENTS = (
    (120, "commit_prepared", "coordinator:u number:u client:u request:u source:k target:k amount:u"),
    # A change to an account is durable on its shard. balance: after the change. version: the number of changes so far.
    (121, "commit_applied", "coordinator:u number:u client:u request:u key:k change:i balance:u version:u"),
    (122, "commit_aborted", "coordinator:u number:u"),  # from a shard that had prepared
    (123, "commit_decided", "number:u commit:o client:u request:u"),  # from the coordinator; client 0: no longer known
    (124, "commit_blocked", "coordinator:u number:u blocked_ms:u"),  # in doubt for longer than the time-out
    (125, "commit_resolved", "coordinator:u number:u commit:o blocked_ms:u"),  # blocked_ms: counted in this boot only
    (126, "commit_shard", "total:u accounts:u prepared:u"),  # what this board holds
)
OPERATIONS = (
    (TRANSFER, "transfer", {"value": "transfer", "weight": 4}),
    (BALANCE, "balance", {"value": None, "closing": True}),
)
VOTES = (
    ("commit_prepared", "prepared", "coordinator number", "", "=yes"),
    ("commit_decided", "decision", "teller number", "", "commit"),
    ("commit_applied", "decision", "coordinator number", "", "=yes"),
    ("commit_aborted", "decision", "coordinator number", "", "=no"),
)
ABOUT = {"holds": "commit_shard", "told": "commit_blocked commit_resolved", "roomy": True}
OPTIONS = (
    "initial:100:0:1000000000 slots:4:1:8 vote_timeout_ms:400:10:60000 doubt_timeout_ms:800:10:60000 non_blocking:0:0:1"
)

_DECIDED_EVENT = const(123)
_BLOCKED_EVENT = const(124)
_RESOLVED_EVENT = const(125)
_SHARD_EVENT = const(126)
_COMMITTED_KEY = const(0x21240)  # + slot: a transaction that this board committed, until both shards have applied it

# Each transaction that this board coordinates is a list with these indexes, kept in `active` by slot.
_NUMBER = const(0)
_TRANSACTION = const(1)  # None: committed in an earlier boot, and known only from the log
_WAITING = const(2)  # shards whose vote, then whose acknowledgement, is awaited
_STATE = const(3)
_DEADLINE_MS = const(4)
_RESEND_MS = const(5)
_INTERVAL_MS = const(6)

_COLLECTING = const(0)
_DECIDING = const(1)  # the commit has been proposed to the log
_COMMITTED = const(2)


def parsed(value):
    """Parses "account:amount" into (account, amount). Returns None if the value is malformed."""
    target, _, amount = (value or "").rpartition(":")
    if not 0 < len(target.encode()) <= 32 or not 0 < len(amount) <= 9:
        return None
    for character in amount:
        if character not in "0123456789":
            return None
    return (target, int(amount)) if int(amount) else None


class Commit:
    kinds = (PREPARE, VOTE, DECISION, ACK, INQUIRE, FORWARD)
    operations = (TRANSFER, BALANCE)

    def __init__(self, node, stored):
        self.node = node
        options = node.config.options_of("commit", OPTIONS)
        self._slots = options["slots"]
        self._vote_timeout_ms = options["vote_timeout_ms"]
        self._doubt_timeout_ms = options["doubt_timeout_ms"]
        self._boards = [entry[0] for entry in node.config.roster]
        self.numbers = Numbers(node, stored)  # of transactions, and of requests to the log
        self.shard = Shard(node, stored, options["initial"], self._doubt_timeout_ms)
        self.active = {}  # slot -> list
        self.log = None
        self._has_recovered = False
        self._last_shard_report = None  # the fields of the last commit_shard event
        self._digest_ms = 0
        if options["non_blocking"]:
            from .commit_log import Decisions

            self.log = Decisions(node, self._slots, self._apply_log_decisions, self.numbers)
        else:
            self._recover_transactions(stored)

    def _recover_transactions(self, stored):
        """Resumes committed transactions, and aborts this board's own that were prepared but never committed."""
        for slot in range(MAX_SLOTS):
            packed = stored.get(_COMMITTED_KEY + slot)
            if packed is not None:
                txn = codec.unpack(TRANSACTION, packed)
                self._start_commit_phase(slot, txn[1], txn, self._participant_shards(txn))
        for txn_id in sorted(self.shard.prepared):
            if txn_id[0] == self.node.board:
                self.shard.finish(txn_id, False)

    def digest(self):
        return self.shard.digest()

    def _participant_shards(self, txn):
        return [self.shard.owner(txn[5]), self.shard.owner(txn[6])]

    # Clients.

    def on_command(self, client, request, operation, key, value, expected):
        target = None
        if operation == TRANSFER:
            target = parsed(value)
            if target is None or target[0] == key:
                self.node.reply(client, request, schema.REFUSED, None, 0)
                return
        shard = self.shard.owner(key)
        if operation == BALANCE or self.shard.owner(target[0]) == shard:
            if shard == self.node.board:
                self._serve(client, request, key, target, None)
            else:
                self.node.send(shard, FORWARD, (client, request, operation, key, value))
        else:
            self._begin_transaction(client, request, key, target)

    def _serve(self, client, request, key, target, forwarder):
        """Serves an operation that involves only this shard. forwarder: the board that forwarded it, or None."""
        if target is None:
            self.node.reply(client, request, *self.shard.balance(key))
            return
        txn = (self.node.board, self.numbers.take(), 0, client, request, key) + target
        if forwarder is None:
            status = self.shard.move(txn)
        else:
            status = self.shard.pass_on(forwarder, (self.node.heard_boot, self.node._heard_sequence), txn)
        if status is not None:
            self.node.reply(client, request, status, None, 0)

    # The coordinator.

    def _begin_transaction(self, client, request, source, target):
        slot = None
        for candidate in range(self._slots - 1, -1, -1):
            entry = self.active.get(candidate)
            if entry is None:
                if self.log is None or self.log.has_register(candidate):
                    slot = candidate
            elif entry[_TRANSACTION] is not None and entry[_TRANSACTION][3:5] == (client, request):
                if entry[_STATE] == _COMMITTED:
                    self.node.reply(client, request, schema.OK, None, 0)
                return
        if slot is None or self.shard.lost or (self.log is not None and not self.log.ready):
            self.node.reply(client, request, schema.BUSY, None, 0)
            return
        txn = (self.node.board, self.numbers.take(), slot, client, request, source) + target
        now_ms = self.node.now_ms
        interval_ms = self.node.config.resend_ms
        entry = [txn[1], txn, self._participant_shards(txn), _COLLECTING]
        entry += [now_ms + self._vote_timeout_ms, now_ms + interval_ms, interval_ms]
        self.active[slot] = entry
        if self.node.board not in entry[_WAITING] or self._record_vote(slot, self.node.board, *self.shard.prepare(txn)):
            self._send_prepare(entry)

    def _send_prepare(self, entry):
        """Sends PREPARE to the shards that have not voted yet."""
        for shard in entry[_WAITING]:
            self.node.send(shard, PREPARE, entry[_TRANSACTION][1:])

    def _record_vote(self, slot, shard, yes, status):
        """Records a shard's vote. Returns whether the transaction is still collecting votes."""
        entry = self.active[slot]
        if entry[_STATE] != _COLLECTING or shard not in entry[_WAITING]:
            return False
        if not yes:
            self._abort_transaction(slot, status)
            return False
        entry[_WAITING].remove(shard)
        if entry[_WAITING]:
            return True
        txn = entry[_TRANSACTION]
        if self.log is None:
            self.shard.persist(_COMMITTED_KEY + slot, codec.pack(TRANSACTION, txn))
            self._complete_commit(slot, self._participant_shards(txn))
        else:
            entry[_STATE] = _DECIDING
            self.log.propose(self.node.board, slot, entry[_NUMBER], self._participant_shards(txn))
        return False

    def _complete_commit(self, slot, shards):
        """Answers the client and notifies the shards, once the commit is durable."""
        number, txn = self.active[slot][:2]
        client, request = txn[3:5] if txn is not None else (0, 0)
        self.node.emit(_DECIDED_EVENT, (number, True, client, request))
        if txn is not None:
            self.node.reply(client, request, schema.OK, None, 0)
        self._start_commit_phase(slot, number, txn, shards)

    def _start_commit_phase(self, slot, number, txn, shards):
        interval_ms = self.node.config.resend_ms
        entry = [number, txn, shards, _COMMITTED, 0, self.node.now_ms + interval_ms, interval_ms]
        self.active[slot] = entry
        self._send_decision(entry, True)
        if self.node.board in shards:
            self._apply_outcome((self.node.board, number), True)
            self._record_ack(slot, self.node.board)

    def _send_decision(self, entry, commit):
        for shard in entry[_WAITING]:
            if shard != self.node.board:
                self.node.send(shard, DECISION, (entry[_NUMBER], commit))

    def _record_ack(self, slot, shard):
        entry = self.active[slot]
        if entry[_STATE] == _COMMITTED and shard in entry[_WAITING]:
            entry[_WAITING].remove(shard)
            if not entry[_WAITING]:
                del self.active[slot]
                if self.log is None:
                    self.shard.forget(_COMMITTED_KEY + slot)

    def _abort_transaction(self, slot, status):
        """Aborts without a journal record. Shards that miss the message ask the coordinator or the log."""
        entry = self.active.pop(slot)
        number, txn = entry[:2]
        entry[_WAITING] = self._participant_shards(txn)
        self._send_decision(entry, False)
        self._apply_outcome((self.node.board, number), False)
        self.node.emit(_DECIDED_EVENT, (number, False, txn[3], txn[4]))
        self.node.reply(txn[3], txn[4], status, None, 0)

    # Messages.

    def on_message(self, source, kind, fields):
        try:
            if source not in self._boards:
                raise MessageError("board %d is not in the roster" % source)
            if kind == PREPARE:
                self._on_prepare(source, fields)
            elif kind == DECISION:
                txn_id = (source, fields[0])
                self._apply_outcome(txn_id, fields[1])
                if fields[1]:
                    self.node.send(source, ACK, (fields[0],))
            elif kind == FORWARD:
                self._on_forward(source, *fields)
            else:
                self._on_shard_message(source, kind, fields)
        except MessageError as error:
            self.node._reject(source, str(error))

    def _on_prepare(self, source, fields):
        txn = (source,) + tuple(fields)
        if txn[2] >= MAX_SLOTS or txn[3] < schema.FIRST_CLIENT or not txn[7] or txn[5] == txn[6]:
            raise MessageError("a transaction that is none")
        if self._participant_shards(txn).count(self.node.board) != 1:
            raise MessageError("accounts of other shards")
        vote = self.shard.prepare(txn)
        if vote is not None:
            self.node.send(source, VOTE, (txn[1],) + vote)

    def _on_forward(self, source, client, request, operation, key, value):
        target = parsed(value) if operation == TRANSFER else None
        keys = [key] if target is None else [key, target[0]]
        foreign_keys = [account for account in keys if self.shard.owner(account) != self.node.board]
        if (
            client < schema.FIRST_CLIENT
            or foreign_keys
            or (operation == TRANSFER and (target is None or target[0] == key))
        ):
            raise MessageError("nothing for this shard")
        self._serve(client, request, key, target, source)

    def _on_shard_message(self, source, kind, fields):
        """Handles a shard's vote, acknowledgement or inquiry, as its coordinator."""
        slot = None
        for candidate in self.active:
            if self.active[candidate][_NUMBER] == fields[0]:
                slot = candidate
        if kind == INQUIRE:
            # Presumed abort: an unknown transaction was either not committed or already applied by both shards. A board
            # that lost its journal does not know what it committed, so it stays silent.
            if slot is None and self.log is None and not self.shard.lost:
                self.node.send(source, DECISION, (fields[0], False))
            elif slot is not None and self.active[slot][_STATE] == _COMMITTED:
                self.node.send(source, DECISION, (fields[0], True))
        elif slot is not None and kind == VOTE:
            self._record_vote(slot, source, fields[1], fields[2])
        elif slot is not None:
            self._record_ack(slot, source)

    # The shard.

    def _apply_outcome(self, txn_id, commit):
        prepared = self.shard.prepared.get(txn_id)
        if prepared is None:
            return
        self.shard.finish(txn_id, commit)
        if prepared[BLOCKED]:
            self.node.emit(_RESOLVED_EVENT, txn_id + (commit, self.node.now_ms - prepared[SINCE_MS]))

    def _is_coordinating(self, txn_id):
        """Whether this board is still coordinating the transaction in the current boot."""
        for entry in self.active.values():
            if txn_id == (self.node.board, entry[_NUMBER]):
                return True
        return False

    def _apply_log_decisions(self):
        """Carries out the log's decisions."""
        last_decision = self.log.look
        for txn_id in sorted(self.shard.prepared):
            if not self._is_coordinating(txn_id):
                number, shards = last_decision(txn_id[0], self.shard.prepared[txn_id][TXN][2])
                if number >= txn_id[1]:  # if higher, it was not committed: a commit would have waited for this shard
                    self._apply_outcome(txn_id, number == txn_id[1] and shards is not None)
        if not self.log.ready:
            return
        if not self._has_recovered:
            self._has_recovered = True
            for slot in range(self._slots):
                number, shards = last_decision(self.node.board, slot)
                if shards is not None:
                    self.active[slot] = [number, None]
                    self._complete_commit(slot, shards)
        for slot in range(self._slots):
            entry = self.active.get(slot)
            if entry is not None and entry[_STATE] != _COMMITTED:
                number, shards = last_decision(self.node.board, slot)
                if number == entry[_NUMBER]:
                    if shards is None:
                        self._abort_transaction(slot, schema.BUSY)
                    else:
                        self._complete_commit(slot, shards)

    # Time.

    def on_tick(self):
        now_ms = self.node.now_ms
        resend_ms = self.node.config.resend_ms
        for slot in range(MAX_SLOTS):
            entry = self.active.get(slot)
            if entry is None or entry[_STATE] == _DECIDING:
                continue
            if entry[_STATE] == _COLLECTING and now_ms >= entry[_DEADLINE_MS]:
                self._abort_transaction(slot, schema.BUSY)
            elif now_ms >= entry[_RESEND_MS]:
                entry[_INTERVAL_MS] = min(2 * entry[_INTERVAL_MS], 8 * resend_ms)
                entry[_RESEND_MS] = now_ms + entry[_INTERVAL_MS]
                if entry[_STATE] == _COLLECTING:
                    self._send_prepare(entry)
                else:
                    self._send_decision(entry, True)
        if self.log is not None:
            self._apply_log_decisions()  # the log may have decided before this shard voted yes on a delayed PREPARE
            self.log.on_tick()
        for txn_id in sorted(self.shard.prepared):
            self._resolve_in_doubt(txn_id, now_ms)
        if now_ms - self._digest_ms >= self.node.config.digest_period_ms:
            self._digest_ms = now_ms
            self._emit_shard_totals()

    def _resolve_in_doubt(self, txn_id, now_ms):
        """Pursues the outcome of a transaction for which this shard voted yes, and reports if it is blocked."""
        prepared = self.shard.prepared[txn_id]
        waited_ms = now_ms - prepared[SINCE_MS]
        if waited_ms >= self._doubt_timeout_ms and not prepared[BLOCKED]:
            prepared[BLOCKED] = True
            self.node.emit(_BLOCKED_EVENT, txn_id + (waited_ms,))
        if self._is_coordinating(txn_id) or now_ms < prepared[ASK_MS]:
            return
        prepared[ASK_MS] = now_ms + self.node.config.resend_ms
        if self.log is None:
            self.node.send(txn_id[0], INQUIRE, (txn_id[1],))
        elif txn_id[0] == self.node.board or waited_ms >= self._doubt_timeout_ms:
            self.log.propose(txn_id[0], prepared[TXN][2], txn_id[1], None)

    def _emit_shard_totals(self):
        totals = self.shard.total() + (len(self.shard.prepared),)
        if totals != self._last_shard_report:
            self._last_shard_report = totals
            self.node.emit(_SHARD_EVENT, totals)


PROTOCOL = Commit


# Meanings, for firmware/schema.md:
# message commit_prepare: The coordinator asks a board to *prepare* a transfer: to lock the account that it holds until
#   the outcome is known.
# message commit_vote: Answers `commit_prepare` with yes or no; `status` is the reason for a no.
# message commit_decision: Says whether transfer `number` is committed or aborted.
# message commit_ack: Tells the coordinator that the sender has applied a committed transfer.
# message commit_inquire: Asks for the outcome of a transfer that the sender has prepared.
# message commit_forward: Passes a client's command to the one board that holds its accounts.
# event commit_prepared: The board has locked its account for a transfer.
# event commit_applied: The board has stored a change to an account; `balance` is the new balance.
# event commit_aborted: The board has dropped a transfer that it had prepared.
# event commit_decided: The coordinator reports whether a transfer is committed or aborted.
# event commit_blocked: The board has waited at least `doubt_timeout_ms` for the outcome of a transfer that it has
#   prepared.
# event commit_resolved: The board has learned the outcome of a transfer that it had reported in `commit_blocked`.
# event commit_shard: The sum of the balances on this board, and its numbers of accounts and prepared transfers. Only
#   accounts that a transfer has changed are included.
# operation transfer: Moves an amount from one account to another.
# operation balance: Reads the balance of an account.
# option initial: The opening balance of an account.
# option slots: The number of transfers that a board coordinates at a time.
# option vote_timeout_ms: How long a transfer's coordinator waits for votes before it aborts.
# option doubt_timeout_ms: How long a board that has prepared a transfer waits before it asks for the outcome or, with
#   `non_blocking`, proposes to abort. A reboot can cut the wait short.
# option non_blocking: With 1, outcomes are decided in the voted log, so that a failed coordinator does not block
#   accounts.
