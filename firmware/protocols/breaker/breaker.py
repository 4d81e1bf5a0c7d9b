"""A circuit breaker for the voted log: a board that cannot serve requests fails fast (Nygard, Release It!).

It is loaded after vote or stake, and intercepts their client operations. breaker.md describes its states and what opens
and closes it. It must not change what the log decides.
"""

from hashlib import sha256

from . import codec, const, schema
from .errors import ConfigError

MESSAGES = ((160, "breaker_digest", "height:u digest:d"),)
EVENTS = ((160, "breaker", "state:u cause:u height:u"),)  # state: CLOSED, OPEN or HALF_OPEN; cause: 0 or see below
OPERATIONS = (  # for operators; sent only occasionally if a load's mix names them
    (160, "trip", {"value": None, "weight": 0, "again": False}),
    (161, "reset", {"value": None, "weight": 0, "again": False, "mends": True}),
)
OPTIONS = (
    "quorum_ms:600:10:60000 answer_ms:2500:10:600000 window:12:1:64 errors_percent:50:1:100 cooldown_ms:1000:10:600000"
    " least:1:-1000000000:1000000000 most:0:-1000000000:1000000000"  # register range; off if least > most
)
ABOUT = {"told": "breaker", "refuses": True}

CLOSED = const(0)
OPEN = const(1)
HALF_OPEN = const(2)
QUORUM = const(1)
DIVERGENCE = const(2)
ERRORS = const(3)
OPERATOR = const(4)
RANGE = const(5)

_DIGEST = const(160)
_TRIP = const(160)
_RESET = const(161)
_JOURNAL_KEY = const(0x25000)  # cause:u ; present while the breaker stays open until a reset
_DIGEST_INTERVAL_HEIGHTS = const(16)
_MAX_DIGESTS = const(4)
_MAX_WAITING = const(32)


class Breaker:
    kinds = (_DIGEST,)
    operations = (schema.PUT, schema.GET, schema.CAS, _TRIP, _RESET)

    def __init__(self, node, stored):
        self.node = node
        self.guarded = node.protocol("vote")
        if self.guarded is None:
            raise ConfigError("protocols: breaker must be listed after vote or stake")
        self.operations = tuple(self.guarded.operations) + (_TRIP, _RESET)  # including those of stake
        self.options = node.config.options_of("breaker", OPTIONS)
        packed = stored.get(_JOURNAL_KEY)
        self.cause = 0 if packed is None else codec.unpack("u", packed)[0]
        self.state = OPEN if self.cause else CLOSED
        self._state_since_ms = 0  # when the current state began
        self._quorum_lost_ms = None  # when the quorum was lost, or None
        self._waiting = {}  # (client, request) -> when it counts as unanswered
        self._recent_failures = []  # for each recent operation, whether it failed
        self._digests = []  # (height, digest), newest last
        self._has_range = self.options["least"] <= self.options["most"]
        # keys that are already out of range; they do not open the breaker
        self._out_of_range_keys = self._find_out_of_range_keys()
        self._original_reply = node.reply
        node.reply = self._on_reply
        self._original_finish = self.guarded.register.finish
        self.guarded.register.finish = self._on_height_finished
        if self.cause:
            self._emit_state()

    def digest(self):
        return sha256(bytes((self.state, self.cause))).digest()[:8]

    # Operations.

    def on_command(self, client, request, operation, key, value, expected):
        if operation == _TRIP or operation == _RESET:
            self._trip_or_reset(operation)
            self._original_reply(client, request, schema.OK, None, 0)
        elif self.state == CLOSED or (self.state == HALF_OPEN and not self._waiting):
            if len(self._waiting) < _MAX_WAITING:
                self._waiting[client, request] = self.node.now_ms + self.options["answer_ms"]
            self.guarded.on_command(client, request, operation, key, value, expected)
        else:
            self._fail_fast(client, request, operation, key)

    def _fail_fast(self, client, request, operation, key):
        register = self.guarded.register
        if operation == schema.GET:
            row = register.values.get(key)
            self._original_reply(
                client, request, schema.STALE, None if row is None else row[1], register.next_height - 1
            )
            return
        # A retry of an accepted request must not be refused: it has taken effect, or still may.
        outcome = register.outcome(client, request)
        if outcome is None:
            for entry in self.guarded.pool.entries:
                if entry[0] == client and entry[1] == request:
                    return
            outcome = (schema.REFUSED, None, 0)
        if outcome:
            self._original_reply(client, request, *outcome)

    def _trip_or_reset(self, operation):
        if operation == _TRIP:
            self._open(OPERATOR)
        elif self.state == OPEN:
            self.node.persist(_JOURNAL_KEY, None)
            self._enter_state(HALF_OPEN, 0)

    def _on_reply(self, client, request, status, value, height):
        if self._waiting.pop((client, request), None) is not None:
            self._record_outcome(status != schema.OK and status != schema.MISMATCH)
        self._original_reply(client, request, status, value, height)

    def _record_outcome(self, has_failed):
        if self.state == HALF_OPEN:
            if has_failed:
                self._open(ERRORS)
            else:
                self._enter_state(CLOSED, 0)
        elif self.state == CLOSED:
            self._recent_failures.append(has_failed)
            if len(self._recent_failures) > self.options["window"]:
                self._recent_failures.pop(0)
            if len(self._recent_failures) == self.options["window"]:
                if sum(self._recent_failures) * 100 >= self.options["errors_percent"] * len(self._recent_failures):
                    self._open(ERRORS)

    # Time, and the other voters.

    def on_tick(self):
        now_ms = self.node.now_ms
        for request_id in sorted(self._waiting):
            if now_ms >= self._waiting.get(request_id, now_ms + 1):  # opening the breaker clears _waiting
                del self._waiting[request_id]
                self._record_outcome(True)
        if self._has_quorum():
            self._quorum_lost_ms = None
        elif self._quorum_lost_ms is None:
            self._quorum_lost_ms = now_ms
        lacks_quorum = self._quorum_lost_ms is not None
        if lacks_quorum and self.state != OPEN and now_ms - self._quorum_lost_ms >= self.options["quorum_ms"]:
            self._open(QUORUM)
        elif self.state == OPEN and not lacks_quorum and self.cause in (QUORUM, ERRORS):
            if now_ms - self._state_since_ms >= self.options["cooldown_ms"]:
                self._enter_state(HALF_OPEN, self.cause)

    def _has_quorum(self):
        membership = self.node.protocol("membership")
        if membership is None:
            return True
        weight = 0
        for board, board_weight in self.guarded.voters:  # the weights at this board's height
            if board == self.node.board or membership.state_of(board) == schema.ALIVE:
                weight += board_weight
        return self.guarded.quorum(weight)

    def _on_height_finished(self, height):
        self._original_finish(height)
        if self._has_range:
            out_of_range_keys = self._find_out_of_range_keys()
            if out_of_range_keys - self._out_of_range_keys:
                self._open(RANGE)
            self._out_of_range_keys = out_of_range_keys
        if self.guarded.register.next_height % _DIGEST_INTERVAL_HEIGHTS == 0:
            digest = self.guarded.digest()
            self._digests.append((self.guarded.register.next_height, digest))
            if len(self._digests) > _MAX_DIGESTS:
                self._digests.pop(0)
            self.node.send(schema.VOTERS, _DIGEST, self._digests[-1])

    def _find_out_of_range_keys(self):
        if not self._has_range:
            return frozenset()
        values = self.guarded.register.values
        return frozenset([key for key in values if not self._is_in_range(values[key][1])])

    def _is_in_range(self, value):
        # A value that is not a number is out of range.
        if value is None:
            return True
        digits = value[1:] if value[:1] == "-" else value
        if not digits or len(digits) > 10:
            return False
        for digit in digits:
            if not "0" <= digit <= "9":
                return False
        return self.options["least"] <= int(value) <= self.options["most"]

    def on_message(self, source, kind, fields):
        for height, digest in self._digests:
            if height == fields[0] and digest != fields[1]:
                self._open(DIVERGENCE)

    # States.

    def _open(self, cause):
        needs_reset = cause in (DIVERGENCE, OPERATOR, RANGE)
        if self.state == OPEN and (self.cause == cause or not needs_reset):
            return
        if needs_reset:
            self.node.persist(_JOURNAL_KEY, codec.pack("u", (cause,)))
        self._enter_state(OPEN, cause)
        # Reads that still wait for a quorum would otherwise enter the log while the breaker is open.
        while self.guarded.pool.reads:
            self._fail_fast(*self.guarded.pool.reads.pop()[0][:4])

    def _enter_state(self, state, cause):
        self.state = state
        self.cause = cause
        self._state_since_ms = self.node.now_ms
        self._recent_failures = []
        self._waiting = {}
        self._emit_state()

    def _emit_state(self):
        self.node.emit(160, (self.state, self.cause, self.guarded.register.next_height))


PROTOCOL = Breaker


# Meanings, for firmware/schema.md:
# message breaker_digest: A hash of the sender's state at a log position, by which boards notice that they have
#   diverged.
# event breaker: The circuit breaker is closed (`state` 0), open and refusing writes (1), or half open and letting one
#   trial operation through (2). `cause` is none (0), a lost quorum (1), differing stores (2), failed operations (3),
#   `trip` (4) or a value out of range (5).
# operation trip: Opens the circuit breaker, so that the board refuses new writes to the voted store.
# operation reset: Makes an open circuit breaker let one trial operation through, and close if that succeeds.
# option quorum_ms: The circuit breaker opens and refuses writes once too few voters for a quorum have seemed alive for
#   this long.
# option answer_ms: The time after which an unanswered operation counts as failed. While the breaker is closed, a retry
#   at the same board can restart this time.
# option window: The number of recent operations over which failures are counted.
# option errors_percent: The share of failed operations at which the breaker opens, once `window` operations have been
#   counted.
# option cooldown_ms: The least time that a breaker opened by failed operations or a lost quorum waits before it lets a
#   trial operation through by itself. Other causes need a `reset`.
# option least: The breaker opens when a value in the voted store leaves the range of integers from `least` to `most`.
#   This check is off if `least` is above `most`, as it is by default.
# option most: The upper end of the range of allowed values; see `least`.
