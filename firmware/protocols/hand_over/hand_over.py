"""Planned hand-over of a voter's turns as proposer, so that restarting it causes no time-out.

This is Raft's leadership transfer (Ongaro 2014, section 3.10), adapted to rotating proposers. It is loaded last: after
vote or stake, and after any other protocol that serves the log's operations. On `hand_over`, a board stops proposing
from some height on and notifies the voters, who promise to skip its rounds. It reports completion once a quorum has
promised, its successor (the proposer of the next round) has decided everything below that height, and none of its
clients is waiting. Meanwhile it refuses new operations on the log, but keeps voting.

Skipping a round is always safe, just as after a time-out, so this cannot violate vote.py's safety guarantees and
needs no durable state: a board that forgets its promise waits for the time-out or follows the others' votes. A
hand-over is refused if the remaining proposers would not form a quorum.
"""

from . import const, schema
from .errors import ConfigError

MESSAGES = (
    # `board` stops proposing at `from_height`; a from_height of 0 means that it has resumed. `boot` is its boot number,
    # and `number` orders its announcements within that boot.
    (192, "pass", "board:u boot:u number:u from_height:u height:u"),  # height: the sender's next height
    (193, "promise", "boot:u number:u height:u"),
)
EVENTS = (
    (192, "passing", "number:u from_height:u successor:u"),  # proposes nothing from that height on
    (193, "promised", "board:u boot:u number:u from_height:u height:u"),  # to skip that board's rounds
    (194, "handed_over", "number:u from_height:u successor:u height:u weight:u"),  # height: the successor's next one
    (195, "resumed", "number:u handed_over:o"),  # proposes again: the hand-over timed out, or power was never cut
)
# An operation for operators: clients issue it only if a campaign names it (weight), and never retry it (again).
OPERATIONS = ((192, "hand_over", {"value": None, "weight": 0, "again": False}),)
OPTIONS = "patience_ms:3000:10:600000 hold_ms:10000:10:600000"
# Metadata for the host's tools; class Protocol in host/brownout/protocols/registry.py explains each key.
ABOUT = {"told": "handed_over", "bounded": True, "refuses": True, "hasty": {"patience_ms": 300, "hold_ms": 1200}}

_PASS = const(192)
_PROMISE = const(193)
_HAND_OVER = const(192)
_MINE = const(6)  # index into a pool entry: whether a client of this board waits for it
_REMIND = const(8)  # the interval between reminders, in multiples of resend_ms


class HandOver:
    """from_height: this board proposes nothing from this height on; 0 if it is proposing as usual."""

    kinds = (_PASS, _PROMISE)
    operations = (_HAND_OVER,)

    def __init__(self, node, stored):
        self.node = node
        self.vote = vote = node.protocol("vote")
        if vote is None:
            raise ConfigError("protocols: hand_over must be listed after vote or stake")
        options = node.config.options_of("hand_over", OPTIONS)
        self._patience_ms = options["patience_ms"]
        self._hold_ms = options["hold_ms"]
        self.operations = vote.operations + (_HAND_OVER,)
        self._servers = dict(node._servers)  # each operation's previous server: the log, or a protocol in front of it
        vote.skips = self.skips
        self._watch = vote.watch
        vote.watch = self._grown
        self.away = {}  # board -> (boot, number, from_height) of its last pass message; includes this board
        self.from_height = 0
        self.number = 0
        self.successor = 0
        self.done = False
        self._promises = {}  # board -> its next height
        self._operator = None  # (client, request) of the waiting hand_over operation
        self._until_ms = 0  # when this board takes its turns back
        self._resend_ms = 0
        self._greeted = False  # whether this board has announced its return since it booted
        self._greeted_again = False  # whether it has repeated that after catching up

    def digest(self):
        return b"\0" * 8  # there is no state to compare between boards

    # Skipping turns.

    def skips(self, round):
        """Whether to skip this round of the current height. A board always skips the rounds that it gave up itself."""
        proposer = self.vote.proposer(round)
        return self._has_given_up_turns(proposer) and (proposer == self.node.board or self._quorum_remains(0))

    def _has_given_up_turns(self, board):
        row = self.away.get(board)
        return row is not None and 0 < row[2] <= self.vote.register.next_height

    def _quorum_remains(self, excluding):
        # Whether the remaining proposers form a quorum, even without the board `excluding` (0 for none).
        weight = 0
        for board, share in self.vote.voters:
            if board != excluding and not (board in self.away and self.away[board][2]):
                weight += share
        return self.vote.quorum(weight)

    def _is_enough(self, weight):
        # Whether enough weight has promised to rule out concurrent hand-overs that together leave no quorum. Such a
        # group has at most `boards` members, if none is superfluous. No voter promises to all of them, so the weight
        # withheld from them sums to at least total_weight. If each lacks less than total_weight / boards, they cannot
        # all complete.
        vote = self.vote
        left = vote.total_weight
        boards = 0
        for share in sorted([share for _board, share in vote.voters if share]):
            if vote.quorum(left):
                left -= share
                boards += 1
        return vote.quorum(weight) and boards * (vote.total_weight - weight) < vote.total_weight

    def _next_in_turn(self, board):
        # Returns the next proposer after `board`, or 0 if there is none or `board` has no turns.
        ring = [other for other, weight in self.vote.voters if weight]
        if board not in ring:
            return 0
        at = ring.index(board)
        for other in ring[at + 1 :] + ring[:at]:
            if not (other in self.away and self.away[other][2]):
                return other
        return 0

    # The board that hands over.

    def on_command(self, client, request, operation, key, value, expected):
        if operation == _HAND_OVER:
            self._begin(client, request)
        elif self.from_height and not self._is_known(client, request):
            self.node.reply(client, request, schema.REFUSED, None, 0)
        else:
            self._servers[operation].on_command(client, request, operation, key, value, expected)

    def _is_known(self, client, request):
        # A retry of an accepted request must not be refused, because it may still take effect.
        if self.vote.register.outcome(client, request) is not None:
            return True
        for entry in self.vote.pool.entries:
            if entry[0] == client and entry[1] == request:
                return True
        return False

    def _begin(self, client, request):
        node = self.node
        vote = self.vote
        if not self.from_height:
            self.successor = self._next_in_turn(node.board)
            if not vote.voting or not self.successor or not self._quorum_remains(node.board):
                node.reply(client, request, schema.REFUSED, None, 0)
                return
            height = vote.register.next_height
            if vote.active and vote.proposal is not None and vote.proposer(vote.round) == node.board:
                height += 1  # an open proposal is not withdrawn
            self.number += 1
            self.from_height = height
            self.away[node.board] = (node.boot, self.number, height)
            self.done = False
            self._promises = {}
            self._until_ms = node.now_ms + self._patience_ms
            node.emit(192, (self.number, height, self.successor))
            self._pass(schema.VOTERS)
        self._operator = (client, request)
        self._check()

    def _pass(self, to):
        self._resend_ms = self.node.now_ms + self.node.config.resend_ms
        self._send(to, self.node.board, (self.node.boot, self.number, self.from_height))

    def _send(self, to, board, row):
        self.node.send(to, _PASS, (board,) + row + (self.vote.register.next_height,))

    def _check(self):
        # Completes the hand-over once it is safe to cut this board's power.
        vote = self.vote
        if not self.done:
            weight = 0
            for board, share in vote.voters:
                if board == self.node.board or board in self._promises:
                    weight += share
            height = self._promises.get(self.successor, 0)
            if not self._is_enough(weight) or min(height, vote.register.next_height) < self.from_height:
                return
            for entry in vote.pool.entries:
                if entry[_MINE] and entry[0] >= schema.FIRST_CLIENT:
                    return
            self.done = True
            self._until_ms = self.node.now_ms + self._hold_ms
            self.node.emit(194, (self.number, self.from_height, self.successor, height, weight))
        self._answer(schema.OK)

    def _answer(self, status):
        if self._operator is not None:
            client, request = self._operator
            self._operator = None
            self.node.reply(client, request, status, None, self.from_height)

    def _resume(self):
        self.node.emit(195, (self.number, self.done))
        self._answer(schema.REFUSED)
        self.number += 1
        self.from_height = 0
        del self.away[self.node.board]
        self._pass(schema.VOTERS)

    def _take_promise(self, source, boot, number, height):
        if boot != self.node.boot or number != self.number or not self.from_height:
            return
        self._promises[source] = max(height, self._promises.get(source, 0))
        if source == self.successor and height < self.from_height:
            self.vote.catchup.offer(source, height)
        self._check()

    # The other voters.

    def on_message(self, source, kind, fields):
        if kind == _PROMISE:
            self._take_promise(source, *fields)
            return
        board, boot, number, from_height, height = fields
        if board == self.node.board:
            if (boot, number) != (self.node.boot, self.number):
                self._pass(source)  # the sender's information is out of date
            return
        if board not in self.vote.weights:
            self.node._reject(source, "board %d has no turns to pass" % board)
            return
        known = self.away.get(board)
        if known is not None and known[2] and not from_height and height + 1 < self.vote.register.next_height:
            return  # it is back but too far behind to propose; it will announce itself again
        if from_height and not self._quorum_remains(board):
            return  # too many boards have already given up their turns
        if known is None or (boot, number) > known[:2]:
            self.away[board] = (boot, number, from_height)
            if from_height:
                self.node.emit(193, (board, boot, number, from_height, self.vote.register.next_height))
        if source == board and self.away[board] == (boot, number, from_height) and from_height:
            self.node.send(board, _PROMISE, (boot, number, self.vote.register.next_height))
        self.vote.run()

    def _grown(self):
        # Called when the log grows. Promises again with the new height, which a hand-over may be waiting for.
        if self._watch is not None:
            self._watch()
        height = self.vote.register.next_height
        for board in sorted(self.away):
            boot, number, from_height = self.away[board]
            if from_height == height and board != self.node.board:
                self.node.send(board, _PROMISE, (boot, number, height))
        if self.from_height:
            self._check()

    def on_tick(self):
        now_ms = self.node.now_ms
        self._greet()
        if self.from_height and now_ms >= self._until_ms:
            self._resume()
        if now_ms < self._resend_ms:
            return
        if self.from_height and not self.done:
            self._pass(schema.VOTERS)
            return
        # Remind each absent board, in case its return went unheard, and its successor, in case it has forgotten.
        self._resend_ms = now_ms + _REMIND * self.node.config.resend_ms
        for board in sorted(self.away):
            row = self.away[board]
            if row[2] and board != self.node.board:
                for to in (board, self._next_in_turn(board)):
                    if to and to != self.node.board:
                        self._send(to, board, row)

    def _greet(self):
        # Cancels any hand-over by an earlier boot. This is announced at once, since the log may not have grown
        # meanwhile, and again once the board has caught up.
        known = self.vote.catchup.known
        if not self._greeted_again and (not self._greeted or 0 < known <= self.vote.register.next_height):
            self._greeted_again = self._greeted
            self._greeted = True
            self._pass(schema.VOTERS)


PROTOCOL = HandOver
