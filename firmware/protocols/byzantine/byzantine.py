"""A replicated log that tolerates f malicious boards out of n >= 3f+1 (by weight), using TetraBFT for each height.

ballot.py decides one height at a time. The previous height's ballot stays active, because boards that have not decided
may need this board's votes. It is dropped once the current height is decided, because a blocking set then knows the
earlier decision and can serve it. A height stays idle until a command is pending or a blocking set sends messages about
it. Every message between boards is sealed for its recipient (seal.py).

It must not trust a single board, except about what that board's own clients requested. It must not answer a client
before the decision is among the effects of the same step.
"""

from hashlib import sha256

from . import codec, const, schema
from .ballot import ASK, PROOF, PROPOSAL, SUGGESTION, VALUE_FETCH, VOTE, Ballot
from .byzantine_catchup import ENTRIES, FETCH, STATE_FETCH, STATE_PAGE, CatchUp, has_standing
from .byzantine_pool import ADMIT, BATCH, BEGIN, BGET, BPUT, REQUEST, Pool, Sessions
from .errors import MessageError
from .seal import Seal

KEYS = True

VALUE = 103

# view -1: no such vote
_REPORT_FIELDS = "height:u view:u highest_view:i highest:b other_view:i other:b late_view:i late:b mac:b"

# value: an encoded batch of commands (origin, client, request, operation, key, value). value_id: its SHA-256. origin:
# the board that the client asked. Every message has one recipient and ends with its seal.
MESSAGES = (
    (REQUEST, "byzantine_request", "origin:u client:u request:u operation:u key:k value:v mac:b"),
    (PROPOSAL, "byzantine_proposal", "height:u view:u value:b mac:b"),
    (VOTE, "byzantine_vote", "height:u view:u phase:u value_id:b mac:b"),
    (ASK, "byzantine_ask", "height:u view:u mac:b"),  # asks to enter this view
    (PROOF, "byzantine_proof", _REPORT_FIELDS),  # highest vote-1, highest vote-1 for another value, highest vote-4
    (
        SUGGESTION,
        "byzantine_suggestion",
        _REPORT_FIELDS,
    ),  # highest vote-2, highest vote-2 for another value, highest vote-3
    (VALUE_FETCH, "byzantine_value_fetch", "height:u value_id:b mac:b"),
    (VALUE, "byzantine_value", "height:u value:b mac:b"),
    (FETCH, "byzantine_fetch", "height:u mac:b"),  # the sender's next undecided height
    (ENTRIES, "byzantine_entries", "first:u next:u values:[b]8 mac:b"),
    (STATE_FETCH, "byzantine_state_fetch", "height:u page:u mac:b"),
    (STATE_PAGE, "byzantine_state_page", "height:u digest:d page:u pages:u data:b mac:b"),
)

OPERATIONS = (
    (BPUT, "bput", {"weight": 4, "elsewhere": False}),
    (BGET, "bget", {"value": None, "weight": 4, "closing": True}),
)

_DECIDED_EVENT = const(98)
_APPLIED_EVENT = const(99)
_VIEW_EVENT = const(100)
_CONTRADICTION_EVENT = const(101)
_ADMITTED_EVENT = const(103)
_SUBMITTED_EVENT = const(104)
_VOTING_RIGHT_EVENT = const(105)
_DISSENT_EVENT = const(106)

# value_id: the first 8 bytes of the value's SHA-256.
EVENTS = (
    (96, "byzantine_proposed", "height:u view:u value_id:d"),
    (97, "byzantine_voted", "height:u view:u phase:u value_id:d"),
    (_DECIDED_EVENT, "byzantine_decided", "height:u view:u value_id:d weight:u caught_up:o"),
    (
        _APPLIED_EVENT,
        "byzantine_applied",
        "height:u origin:u client:u request:u operation:u key:k value:v status:u result:v",
    ),
    (_VIEW_EVENT, "byzantine_view", "height:u view:u leader:u"),  # entered a view above 0
    # Two conflicting messages from one board. Phase 0 means proposals, other phases votes.
    (_CONTRADICTION_EVENT, "contradiction", "board:u height:u view:u phase:u first:d second:d"),
    # A board's message for a value other than the one decided in that view. Phase 0 means its proposal.
    (_DISSENT_EVENT, "byzantine_heard", "board:u height:u view:u phase:u value_id:d"),
    (102, "byzantine_caught_up", "first:u next:u copied:o"),
    (_ADMITTED_EVENT, "byzantine_admitted", "board:u height:u"),  # may vote from this height on
    (_SUBMITTED_EVENT, "byzantine_submitted", "client:u request:u operation:u"),
    (_VOTING_RIGHT_EVENT, "byzantine_standing", "may_vote:o next_height:u"),  # on the first tick of a boot
)

OPTIONS = "view_timeout_ms:1000:50:60000 view_step_ms:300:0:60000"
VOTES = (
    ("byzantine_proposed", "proposal", "height", "view", "value_id"),
    ("byzantine_voted", "vote {phase}", "height", "view", "value_id"),
    ("byzantine_decided", "decision", "height", "view", "value_id"),
)
ABOUT = {
    "decides": True,
    "told": "byzantine_view byzantine_admitted byzantine_caught_up contradiction",
    "loud": True,
    "hasty": {"view_timeout_ms": 80, "view_step_ms": 20},
}

_JOURNAL_OFFSET = const(0x20000)  # the register's keys are at the same offsets as in schema.py
_LOG_KEY = const(0x20800)  # + height modulo config.log_entries
_ENTRY_SPEC = "ub"
_MAX_CONFLICT_EVENTS = const(64)  # per boot: events that report other boards' conflicting messages
_DIGEST_INTERVAL_HEIGHTS = const(16)


class Shelf:
    """The journal for register.py, with keys offset by _JOURNAL_OFFSET, because its usual keys belong to vote."""

    def __init__(self, node, stored):
        self.config = node.config
        self._node = node
        self._stored = stored

    def get(self, key):
        return self._stored.get(_JOURNAL_OFFSET + key)

    def persist(self, key, value):
        self._node.persist(_JOURNAL_OFFSET + key, value)


class Byzantine:
    """`voting`: whether this board may vote. `ballots`: by height, from the last decided one to the one after next."""

    kinds = tuple([row[0] for row in MESSAGES])
    operations = (BPUT, BGET)

    def __init__(self, node, stored):
        self.node = node
        self.options = node.config.options_of("byzantine", OPTIONS)
        self.seal = Seal(node.config)
        self.weights = dict(node.config.voters)
        self.shelf = Shelf(node, stored)
        self.register = Sessions(self.shelf, self.shelf)
        self.stored = stored
        self.persist = node.persist
        self.voting = has_standing(node.config, stored, self.shelf, self.register.next_height)
        packed = self.shelf.get(schema.JOURNAL_STANDING)
        self.since = 1 if packed is None else codec.unpack("ou", packed)[1]  # promises below it may be lost
        self.pool = Pool(self)
        self.catchup = CatchUp(self)
        self.ballots = {}
        for height in (self.register.next_height - 1, self.register.next_height):
            if height >= self.since:
                self.ballots[height] = Ballot(self, height, stored)
                self.ballots[height].decided = height < self.register.next_height
        self._conflict_count = 0
        self._digest_height = 0
        self._digest_ms = 0
        self.decided_ms = 0
        self._voting_right_emitted = False  # that waits for the first tick, to follow the boot event

    def digest(self):
        return self.register.digest()

    def value_of(self, value_id):
        """Returns the value with this id from any ballot in memory, or None."""
        for ballot in self.ballots.values():
            if value_id in ballot.values:
                return ballot.values[value_id]
        return None

    # Weight.

    def weight_of(self, boards):
        return sum([self.weights.get(board, 0) for board in boards])

    def is_quorum(self, weight):
        return 3 * weight > 2 * self.node.config.total_weight

    def blocks(self, weight):
        """Whether this weight is a blocking set: it includes an honest board unless too many are malicious."""
        return 3 * weight > self.node.config.total_weight

    def leader(self, height, view):
        """Leaders rotate by weight from height to height, and through all voters from view to view."""
        voters = self.node.config.voters
        offset = height % self.node.config.total_weight
        index = 0
        while offset >= voters[index][1]:
            offset -= voters[index][1]
            index += 1
        return voters[(index + view) % len(voters)][0]

    # Inputs.

    def on_message(self, source, kind, fields):
        height = self.register.next_height
        try:
            fields = self.seal.open(source, kind, fields)
            if kind == REQUEST:
                needs_run = self.voting and self.pool.take(source, fields)
            elif kind <= VALUE:
                needs_run = self._dispatch_to_ballot(source, kind, fields)
                height = fields[0]
            else:
                self.catchup.on_message(source, kind, fields)
                needs_run = height != self.register.next_height
        except MessageError as error:
            self.node._reject(source, str(error))
            return
        if needs_run:
            self.run(height)

    def _dispatch_to_ballot(self, source, kind, fields):
        # Passes a message to its ballot. Returns whether the ballot may now be able to make progress.
        height = fields[0]
        self.catchup.hint(source, height)
        next_height = self.register.next_height
        if height < next_height and kind != VALUE_FETCH:
            self.catchup.help(source, height)
        if not self.voting or source not in self.weights:
            return False
        if not max(next_height - 1, self.since) <= height <= next_height + 1:
            return False
        ballot = self.ballots.get(height)
        if ballot is None:
            ballot = self.ballots[height] = Ballot(self, height)
            ballot.decided = height < next_height  # a board that has caught up on a height had no ballot for it
        if kind == PROPOSAL:
            codec.unpack(BATCH, fields[2])
            return ballot.take_proposal(source, fields[1], fields[2])
        if kind == VOTE:
            return ballot.take_vote(source, fields[1], fields[2], fields[3])
        if kind == ASK:
            return ballot.take_ask(source, fields[1])
        if kind == VALUE:
            return ballot.take_value(fields[1])
        if kind != VALUE_FETCH:
            return ballot.take_report(source, kind == PROOF, fields[1:])
        if fields[1] in ballot.values:
            self.send(source, VALUE, (height, ballot.values[fields[1]]))
        return False

    def on_command(self, client, request, operation, key, value, expected):
        command = (self.node.board, client, request, operation, key, value if operation == BPUT else None)
        outcome = self.register.settled(command)
        if outcome is not None:
            if outcome:
                self.node.reply(client, request, *outcome)
            return
        accepted = self.pool.submit(command)
        if accepted:
            self.node.emit(_SUBMITTED_EVENT, (client, request, operation))
            self.run()
        elif accepted is False:
            self.node.reply(client, request, schema.BUSY, None, 0)

    def on_tick(self):
        if not self._voting_right_emitted:
            self._voting_right_emitted = True
            self.node.emit(_VOTING_RIGHT_EVENT, (self.voting, self.register.next_height))
        self.pool.on_tick()
        self.catchup.on_tick()
        needs_run = False
        if self.voting:
            for height in sorted(self.ballots):
                if height <= self.register.next_height and self.ballots[height].on_tick():
                    needs_run = True
        if needs_run:
            self.run()
        if self.node.now_ms - self._digest_ms >= self.node.config.digest_period_ms:
            self._digest_ms = self.node.now_ms
            self._emit_digest()

    def run(self, height=None):
        """Advances the ballots after input about `height`, or all ballots if it is None."""
        next_height = self.register.next_height
        if not self.voting or (height is not None and height > next_height):
            return
        if height != next_height and next_height - 1 in self.ballots:
            self.ballots[next_height - 1].run()
        current_height = 0
        while current_height != self.register.next_height:
            current_height = self.register.next_height
            if current_height not in self.ballots:
                self.ballots[current_height] = Ballot(self, current_height)
            self.ballots[current_height].run()

    def _emit_digest(self):
        height = self.register.next_height
        if height != self._digest_height:
            self._digest_height = height
            self.node.emit(schema.DIGEST, ("byzantine", height, self.digest(), len(self.register.values)))

    # Called by ballots.

    def has_pending(self, ballot):
        return ballot.height == self.register.next_height and self.pool.has_known()

    def fresh_value(self, view):
        """Returns a new batch, or None if there is nothing to propose in view 0.

        In later views the batch holds only this board's own commands, which it sends to every voter itself. If it held
        a command that a malicious board had sent to this board alone, no other board would vote for it.
        """
        commands = self.pool.batch(view > 0)
        if self.register.next_height == 1 and (commands or view):
            commands = [BEGIN] + commands[:7]
        return codec.pack(BATCH, (commands,)) if commands or view else None

    def is_known(self, value, view):
        commands = codec.unpack(BATCH, value)[0]
        for command in commands:
            if command != BEGIN and not self.pool.knows(command):
                return False
        begin_count = commands.count(BEGIN)
        return (len(commands) > begin_count or view > 0) and (begin_count > 0 or self.register.next_height > 1)

    def entered(self, height, view):
        self.node.emit(_VIEW_EVENT, (height, view, self.leader(height, view)))
        commands = []
        ballot = self.ballots[height]
        for value_id in sorted(ballot.values):
            if ballot.promised(value_id):
                commands += codec.unpack(BATCH, ballot.values[value_id])[0]
        self.pool.relay(commands)

    def heard(self, board, height, view, phase, value_id, before):
        """Reports that `board` backed a value that was not decided or, if `before` is given, two different values."""
        self._conflict_count += 1
        if self._conflict_count > _MAX_CONFLICT_EVENTS:
            return
        if before is None:
            self.node.emit(_DISSENT_EVENT, (board, height, view, phase, value_id[:8]))
        else:
            self.node.emit(_CONTRADICTION_EVENT, (board, height, view, phase, before[:8], value_id[:8]))

    def send(self, to, kind, fields):
        self.node.send(to, kind, self.seal.close(to, kind, fields))

    def broadcast(self, kind, fields):
        for board, _ in self.node.config.voters:
            if board != self.node.board:
                self.send(board, kind, fields)

    # Decisions.

    def decide(self, height, value, view, weight, caught_up):
        """Applies `value` as the next height's decision, persists it atomically and answers waiting clients."""
        node = self.node
        node.persist(_LOG_KEY + height % node.config.log_entries, codec.pack(_ENTRY_SPEC, (height, value)))
        node.emit(_DECIDED_EVENT, (height, view, sha256(value).digest()[:8], weight, caught_up))
        commands = codec.unpack(BATCH, value)[0]
        if height == 1 and BEGIN in commands:
            self.register.floor = 1 << 62
        self.register.let_go()
        for origin, client, request, operation, key, put_value in commands:
            if operation == ADMIT:
                self._apply_admission(height, client, request)
                continue
            session_id = self.register.name_of(origin, client)
            command = (session_id, request, schema.PUT if operation == BPUT else schema.GET, key, put_value, None)
            result = self.register.apply(height, command)
            if result is not None:
                node.emit(_APPLIED_EVENT, (height, origin, client, request, operation, key, put_value) + result)
        self.register.finish(height)
        self.superseded()
        self.catchup.decided(self.register)
        if self.register.next_height % _DIGEST_INTERVAL_HEIGHTS == 0:
            self._emit_digest()

    def entry(self, height):
        """Returns the value decided at this height, or None if it is no longer or not yet in the journal."""
        packed = self.stored.get(_LOG_KEY + height % self.node.config.log_entries)
        if packed is None:
            return None
        stored_height, value = codec.unpack(_ENTRY_SPEC, packed)
        return value if stored_height == height else None

    def _apply_admission(self, height, board, boot):
        # An admission counts only if it was requested in the current boot. Only then is it certain to be newer than the
        # loss of the journal, so that this board cannot have voted at a later height.
        node = self.node
        self.pool.forget_admission(board, boot)
        if board == node.board and boot == node.boot and not self.voting:
            self.voting = True
            self.since = height + 1
            self.ballots = {}
            self.shelf.persist(schema.JOURNAL_STANDING, codec.pack("ou", (True, height + 1)))
            node.emit(_ADMITTED_EVENT, (board, height + 1))

    def lose_standing(self):
        """Stops voting until the log admits this board again, because its journal lacks some of its promises."""
        self.voting = False
        self.shelf.persist(schema.JOURNAL_STANDING, codec.pack("ou", (False, 0)))

    def superseded(self):
        """Moves on to a new next height, and drops the ballots that are older than the last decided one."""
        next_height = self.register.next_height
        self.ballots = {height: self.ballots[height] for height in self.ballots if height >= next_height - 1}
        if next_height - 1 in self.ballots:
            self.ballots[next_height - 1].decided = True
        self.decided_ms = self.node.now_ms
        self.pool.settle()


PROTOCOL = Byzantine


# Meanings, for firmware/schema.md:
# message byzantine_request: Passes on a client's command. `mac` authenticates the sender, in all messages of this
#   protocol.
# message byzantine_proposal: The leader of a view (a voting round) proposes a batch of commands.
# message byzantine_vote: A vote for a batch, in one of a view's four phases.
# message byzantine_ask: Asks the other voters to move to this view.
# message byzantine_proof: Reports the sender's votes in earlier views, from which boards judge whether a proposal is
#   safe to vote for. `highest` is its latest vote of phase 1, `other` its latest of phase 1 for another batch, and
#   `late` its latest of phase 4.
# message byzantine_suggestion: Reports the sender's votes in earlier views, from which a new leader chooses a batch.
#   `highest` is its latest vote of phase 2, `other` its latest of phase 2 for another batch, and `late` its latest of
#   phase 3.
# message byzantine_value_fetch: Asks for the batch that has this hash.
# message byzantine_value: Answers `byzantine_value_fetch` with the batch.
# message byzantine_fetch: Asks for the decided log entries from `height` on.
# message byzantine_entries: Carries decided log entries, from position `first` on.
# message byzantine_state_fetch: Asks for a page of the store, when the sender is too far behind to catch up from the
#   log. If `height` is 0, it only asks which copy of the store is on offer.
# message byzantine_state_page: Carries one page of a copy of the store or, if `pages` is 0, only offers a copy.
# event byzantine_proposed: The board has proposed a batch, as the leader of a view (a voting round).
# event byzantine_voted: The board has voted in one of a view's four phases.
# event byzantine_decided: The board has learned which batch is decided for a log position.
# event byzantine_applied: The board has carried out a command from the log; `origin` is the board that the client
#   asked.
# event byzantine_view: The board has entered a view after the first for this log position.
# event contradiction: `board` has sent two conflicting proposals (`phase` 0) or votes.
# event byzantine_heard: `board` proposed (`phase` 0) or voted for another batch than the one decided in that view.
# event byzantine_caught_up: The board has advanced from log position `first` to `next` with data from other boards.
# event byzantine_admitted: `board` may vote again from log position `height` on.
# event byzantine_submitted: The board has accepted a client's command for the log.
# event byzantine_standing: After a boot: whether the board may vote, and its first undecided log position.
# operation bput: Sets a key in the store that tolerates lying boards.
# operation bget: Reads a key of the store that tolerates lying boards.
# option view_timeout_ms: How long a board waits for a decision in the first view (voting round) before it asks for the
#   next.
# option view_step_ms: How much longer a board waits in each further view, up to a limit.
