"""The pending commands of byzantine.py, the boards that vouch for each, and the clients' sessions.

A board votes only for a command that it "knows": the command came from its own client, from the board that the client
asked (its origin), or from a blocking set. So malicious boards can forge requests from their own clients, but never
from an honest board's. The pool must not decide an order: each leader takes the oldest commands that it knows.
"""

from . import codec, const, schema
from .errors import MessageError
from .register import Register

REQUEST = 96  # a message kind; see byzantine.py
BPUT = 96  # operations
BGET = 97
ADMIT = 98  # client: board id, request: its boot; made by boards, never by clients

BATCH = "[uuuukv]8"  # (origin, client, request, operation, key, value)
_COMMAND_SPEC = "uuuukv"
BEGIN = (0, 0, 0, ADMIT, "s", None)  # a command that admits no board; see Sessions

_MAX_LOCAL_COMMANDS = const(12)  # pending commands from this board's clients; any more are answered with `busy`
_MAX_PER_ORIGIN = const(12)  # the same for each other origin, so that an honest board's commands fit on every board
_MAX_UNCONFIRMED = const(12)  # per relaying board: commands that this board does not "know" yet
_STALE_MS = const(10000)  # a command that has not been received for this long is dropped
_MAX_RELAYED = const(16)

# A pending command is a list: the command's six fields, then these.
_IS_LOCAL = const(6)  # a client of this board waits for the answer
_VOUCHERS = const(7)  # the boards that sent it, this one included where it did
_RESEND_MS = const(8)  # when to resend it
_INTERVAL_MS = const(9)
_SEEN_MS = const(10)
_WAS_PROPOSED = const(11)  # this board has proposed it


class Pool:
    """`entries`: oldest first."""

    def __init__(self, log):
        self._log = log
        self._node = log.node
        self.entries = []

    def _find_entry(self, command):
        for entry in self.entries:
            if tuple(entry[:6]) == command:
                return entry
        return None

    def submit(self, command):
        """Adds a command from this board or its client. Returns False if the pool is full, None if it is in it."""
        relayed = self._find_entry(command)
        if relayed is not None and relayed[_IS_LOCAL]:
            return None
        if len([pending for pending in self.entries if pending[_IS_LOCAL]]) >= _MAX_LOCAL_COMMANDS:
            return False
        if relayed is not None:
            self.entries.remove(relayed)
        node = self._node
        interval_ms = node.config.resend_ms
        entry = list(command) + [True, [node.board], node.now_ms + interval_ms, interval_ms, node.now_ms, False]
        self.entries.append(entry)
        self._log.broadcast(REQUEST, command)
        return True

    def take(self, source, command):
        """Adds a command that another board sent, either from its own client or relayed.

        Returns whether that board vouches for the command for the first time.
        """
        origin, client, _request, operation, _key, value = command
        if operation == ADMIT:
            if client != origin:
                raise MessageError("board %d asks for the admission of board %d" % (origin, client))
        elif operation not in (BPUT, BGET) or client < schema.FIRST_CLIENT or (operation == BGET and value is not None):
            raise MessageError("operation %d of client %d" % (operation, client))
        elif self._log.register.settled(command) is not None:
            return False
        if not origin:
            return False  # BEGIN is never requested
        # A board also takes back its own clients' commands, which it has forgotten in a power cut. The others keep
        # proposing those, and may need its vote.
        entry = self._find_entry(command)
        if entry is not None and entry[_IS_LOCAL]:
            return False
        if entry is None:
            if source == origin:
                self._evict_oldest_if_full(origin)
            elif (
                len(
                    [
                        pending
                        for pending in self.entries
                        if source in pending[_VOUCHERS] and not self._is_vouched_for(pending)
                    ]
                )
                >= _MAX_UNCONFIRMED
            ):
                return False
            entry = list(command) + [False, [], 0, 0, 0, False]
            self.entries.append(entry)
        entry[_SEEN_MS] = self._node.now_ms
        if source in entry[_VOUCHERS]:
            return False
        entry[_VOUCHERS].append(source)
        return True

    def _evict_oldest_if_full(self, origin):
        # Drops the origin's least recently sent command, which the origin may have lost in a power cut.
        origin_entries = [entry for entry in self.entries if entry[0] == origin and origin in entry[_VOUCHERS]]
        if len(origin_entries) >= _MAX_PER_ORIGIN:
            oldest_ms = min([entry[_SEEN_MS] for entry in origin_entries])
            self.entries.remove([entry for entry in origin_entries if entry[_SEEN_MS] == oldest_ms][0])

    def _is_vouched_for(self, entry):
        vouchers = entry[_VOUCHERS]
        return entry[_IS_LOCAL] or entry[0] in vouchers or self._log.blocks(self._log.weight_of(vouchers))

    def knows(self, command):
        """Whether a client requested the command, as far as this board can tell. Settled ones are harmless and pass."""
        if command[3] != ADMIT and self._log.register.settled(command) is not None:
            return True
        entry = self._find_entry(command)
        return entry is not None and self._is_vouched_for(entry)

    def has_known(self):
        for entry in self.entries:
            if self._is_vouched_for(entry):
                return True
        return False

    def batch(self, only_own):
        """Returns the oldest known commands, as many as fit into a proposal.

        A command that was proposed before but not decided may be known only here, so it waits until others relay it.
        """
        commands = []
        free_bytes = schema.MAX_BATCH_BYTES - 2
        for entry in self.entries:
            if not entry[_IS_LOCAL] and (only_own or not self._is_vouched_for(entry)):
                continue
            if (
                entry[_WAS_PROPOSED]
                and not entry[_IS_LOCAL]
                and not self._log.blocks(self._log.weight_of(entry[_VOUCHERS]))
            ):
                continue
            command = tuple(entry[:6])
            free_bytes -= len(codec.pack(_COMMAND_SPEC, command))
            if free_bytes < 0 or len(commands) == 8:
                break
            entry[_WAS_PROPOSED] = True
            commands.append(command)
        return commands

    def relay(self, commands):
        """Broadcasts `commands` and the known pending commands, including those of other boards' clients."""
        to_relay = [tuple(entry[:6]) for entry in self.entries if self._is_vouched_for(entry)]
        for command in commands:
            if command not in to_relay:
                to_relay.insert(0, command)
        for command in to_relay[:_MAX_RELAYED]:
            self._log.broadcast(REQUEST, command)

    def on_tick(self):
        """Resends this board's pending commands with exponential backoff, and drops those no longer being sent."""
        now_ms = self._node.now_ms
        has_stale = False
        for entry in self.entries:
            if not entry[_IS_LOCAL]:
                has_stale = has_stale or now_ms - entry[_SEEN_MS] > _STALE_MS
            elif now_ms >= entry[_RESEND_MS]:
                self._log.broadcast(REQUEST, entry[:6])
                entry[_INTERVAL_MS] = min(2 * entry[_INTERVAL_MS], 8 * self._node.config.resend_ms)
                entry[_RESEND_MS] = now_ms + entry[_INTERVAL_MS]
        if has_stale:
            self.entries = [
                entry for entry in self.entries if entry[_IS_LOCAL] or now_ms - entry[_SEEN_MS] <= _STALE_MS
            ]

    def forget_admission(self, board, boot):
        self.entries = [entry for entry in self.entries if entry[3] != ADMIT or entry[1] != board or entry[2] != boot]

    def settle(self):
        """Answers and removes the commands that are settled."""
        unsettled = []
        register = self._log.register
        for entry in self.entries:
            outcome = None if entry[3] == ADMIT else register.settled(entry)
            if outcome is None:
                unsettled.append(entry)
            elif outcome and entry[_IS_LOCAL] and (outcome[0] != schema.EXPIRED or not register.is_copy):
                self._node.reply(entry[1], entry[2], *outcome)
        self.entries = unsettled


class Sessions(Register):
    """The store, with a session for each pair (board that was asked, client), because clients have no keys.

    A decision adds up to 8 sessions. Before the next one, sessions are evicted until config.sessions - 8 remain: the
    board with the most sessions loses its lowest client. From then on, that board's clients below its lowest remaining
    one are expired; a board always keeps one. Boards whose ids are equal modulo config.sessions - 8 share sessions.

    This scheme applies only if the value at height 1 holds BEGIN, which older releases treat as a void admission. A log
    begun by such a release keeps one session per client, because all boards must behave alike. `sessions` is keyed by
    name_of(). A `floor` of 2**62 or more selects this scheme, and its low bits mark the boards that had evictions.
    """

    def name_of(self, origin, client):
        if not self.floor >> 62:
            return client
        return origin % (self.config.sessions - 8) << 56 | client % (1 << 56)

    def settled(self, command):
        """Returns outcome() for a command of byzantine.py or an entry of its pool."""
        return self.outcome(self.name_of(command[0], command[1]), command[2])

    def outcome(self, client, request):
        if not self.floor >> 62 or client in self.sessions:
            return Register.outcome(self, client, request)
        group = client >> 56
        if self.floor >> group & 1 and client < self._group_session_ids(group)[0]:
            return schema.EXPIRED, None, 0
        return None

    def _group_session_ids(self, group):
        return sorted([session_id for session_id in self.sessions if session_id >> 56 == group])

    def let_go(self):
        """Evicts sessions to make room for those of one decision."""
        max_sessions = self.config.sessions - 8
        while self.floor >> 62 and len(self.sessions) > max_sessions:
            largest_group = []
            for group in range(max_sessions):
                session_ids = self._group_session_ids(group)
                if len(session_ids) > len(largest_group):
                    largest_group = session_ids
            self.floor |= 1 << (largest_group[0] >> 56)
            self._dirty[self._session_key(self._bank, self.sessions.pop(largest_group[0])[0])] = None
