"""Planned hand-over of a voter's turns as proposer, so that restarting it causes no time-out.

This is Raft's leadership transfer (Ongaro 2014, section 3.10), adapted to rotating proposers. It is loaded last: after
vote or stake, and after any other protocol that serves the log's operations. On `hand_over`, a board stops proposing
from some height on and notifies the voters, who promise to skip its rounds. It reports completion once a quorum of
others has promised, its successor (the proposer of the next round) has decided everything below that height, and none
of its clients is waiting. Meanwhile it refuses new operations on the log, but keeps voting.

Skipping a round is always safe, just as after a time-out, so this cannot violate vote.py's safety guarantees and
needs no durable state: a board that forgets its promise waits for the time-out or follows the others' votes. A
hand-over is refused if the remaining proposers would not form a quorum, and ends if they cease to be one.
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
# Metadata for the host's tools; class ProtocolInfo in host/brownout/protocols/registry.py explains each key.
ABOUT = {"told": "handed_over", "bounded": True, "refuses": True, "hasty": {"patience_ms": 300, "hold_ms": 1200}}

_PASS = const(192)
_PROMISE = const(193)
_HAND_OVER = const(192)
_IS_LOCAL = const(6)  # index into a pool entry: whether a client of this board waits for it
_MAX_BOOT_STEP = const(64)  # a delayed message is from at most this many boots ago
_REMINDER_FACTOR = const(8)  # the interval between reminders, in multiples of resend_ms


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
        self._timeout_ms = options["patience_ms"]
        self._hold_ms = options["hold_ms"]
        self.operations = vote.operations + (_HAND_OVER,)
        self._servers = dict(node._servers)  # each operation's previous server: the log, or a protocol in front of it
        vote.skips = self.skips
        self._previous_watch = vote.watch
        vote.watch = self._on_log_grown
        self.away = {}  # board -> (boot, number, from_height) of its last pass message; includes this board
        self.from_height = 0
        self.number = 0
        self.successor = 0
        self.done = False
        self._promises = {}  # board -> its next height
        self._operator_request = None  # (client, request) of the waiting hand_over operation
        self._resume_ms = 0  # when this board takes its turns back
        self._resend_ms = 0
        self._announced_return = False  # whether this board has announced its return since it booted
        self._announced_catch_up = False  # whether it has repeated that after catching up

    def digest(self):
        return b"\0" * 8  # there is no state to compare between boards

    # Skipping turns.

    def skips(self, round):
        """Whether to skip this round of the current height.

        Some voter has a turn while a quorum remains, so fewer rounds in a row are skipped than there are voters.
        """
        self._resume_if_needed()
        return self._has_given_up_turns(self.vote.proposer(round)) and self._has_remaining_quorum(0)

    def _resume_if_needed(self):
        # With stake, the others can lose their weight after this board has handed over.
        if self.from_height and not self._has_remaining_quorum(0):
            self._resume_proposing()

    def _has_given_up_turns(self, board):
        announcement = self.away.get(board)
        return announcement is not None and 0 < announcement[2] <= self.vote.register.next_height

    def _has_remaining_quorum(self, excluding):
        # Whether the remaining proposers form a quorum, even without the board `excluding` (0 for none).
        weight = 0
        for board, board_weight in self.vote.voters:
            if board != excluding and not (board in self.away and self.away[board][2]):
                weight += board_weight
        return self.vote.quorum(weight)

    def _has_enough_promises(self, weight):
        # `weight` includes this board's own, and the others must be a quorum without it. They are running, and none
        # was leaving when it promised. So the last of several hand-overs always leaves a quorum, even after reboots.
        return self.vote.quorum(weight - dict(self.vote.voters)[self.node.board])

    def _next_proposer(self, board):
        # Returns the next proposer after `board`, or 0 if there is none or `board` has no turns.
        ring = [other for other, weight in self.vote.voters if weight]
        if board not in ring:
            return 0
        index = ring.index(board)
        for other in ring[index + 1 :] + ring[:index]:
            if not (other in self.away and self.away[other][2]):
                return other
        return 0

    # The board that hands over.

    def on_command(self, client, request, operation, key, value, expected):
        if operation == _HAND_OVER:
            self._begin_hand_over(client, request)
        elif self.from_height and not self._is_accepted_request(client, request):
            self.node.reply(client, request, schema.REFUSED, None, 0)
        else:
            self._servers[operation].on_command(client, request, operation, key, value, expected)

    def _is_accepted_request(self, client, request):
        # A retry of an accepted request must not be refused, because it may still take effect.
        if self.vote.register.outcome(client, request) is not None or self.vote.reads.find(client, request):
            return True
        for entry in self.vote.pool.entries:
            if entry[0] == client and entry[1] == request:
                return True
        return False

    def _begin_hand_over(self, client, request):
        node = self.node
        vote = self.vote
        if not self.from_height:
            self.successor = self._next_proposer(node.board)
            if not vote.voting or not self.successor or not self._has_remaining_quorum(node.board):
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
            self._resume_ms = node.now_ms + self._timeout_ms
            node.emit(192, (self.number, height, self.successor))
            self._announce_status(schema.VOTERS)
        self._operator_request = (client, request)
        self._complete_if_safe()

    def _announce_status(self, to):
        self._resend_ms = self.node.now_ms + self.node.config.resend_ms
        self._send(to, self.node.board, (self.node.boot, self.number, self.from_height))

    def _send(self, to, board, announcement):
        self.node.send(to, _PASS, (board,) + announcement + (self.vote.register.next_height,))

    def _complete_if_safe(self):
        # Completes the hand-over once it is safe to cut this board's power.
        vote = self.vote
        if not self.done:
            weight = 0
            for board, board_weight in vote.voters:
                if board == self.node.board or board in self._promises:
                    weight += board_weight
            height = self._promises.get(self.successor, 0)
            if not self._has_enough_promises(weight) or min(height, vote.register.next_height) < self.from_height:
                return
            if vote.pool.reads:
                return
            for entry in vote.pool.entries:
                if entry[_IS_LOCAL] and entry[0] >= schema.FIRST_CLIENT:
                    return
            self.done = True
            self._resume_ms = self.node.now_ms + self._hold_ms
            self.node.emit(194, (self.number, self.from_height, self.successor, height, weight))
        self._reply_to_operator(schema.OK)

    def _reply_to_operator(self, status):
        if self._operator_request is not None:
            client, request = self._operator_request
            self._operator_request = None
            self.node.reply(client, request, status, None, self.from_height)

    def _resume_proposing(self):
        self.node.emit(195, (self.number, self.done))
        self._reply_to_operator(schema.REFUSED)
        self.number += 1
        self.from_height = 0
        del self.away[self.node.board]
        self._announce_status(schema.VOTERS)

    def _on_promise(self, source, boot, number, height):
        if boot != self.node.boot or number != self.number or not self.from_height:
            return
        self._promises[source] = max(height, self._promises.get(source, 0))
        if source == self.successor and height < self.from_height:
            self.vote.catchup.offer(source, height)
        self._complete_if_safe()

    # The other voters.

    def on_message(self, source, kind, fields):
        if kind == _PROMISE:
            self._on_promise(source, *fields)
            return
        board, boot, number, from_height, height = fields
        if board == self.node.board:
            if (boot, number) != (self.node.boot, self.number):
                self._announce_status(source)  # the sender's information is out of date
            return
        if board not in self.vote.weights:
            self.node._reject(source, "board %d has no turns to pass" % board)
            return
        previous = self.away.get(board)
        if previous is not None and previous[2] and not from_height and height + 1 < self.vote.register.next_height:
            return  # it is back but too far behind to propose; it will announce itself again
        if from_height and not self._has_remaining_quorum(board):
            return  # too many boards have already given up their turns
        # A board that has lost its journal counts its boots from a random number, which may be lower than before.
        is_counting_anew = previous is not None and source == board and 1 << 28 <= boot < previous[0] - _MAX_BOOT_STEP
        if previous is None or (boot, number) > previous[:2] or is_counting_anew:
            self.away[board] = (boot, number, from_height)
            if from_height:
                self.node.emit(193, (board, boot, number, from_height, self.vote.register.next_height))
        if source == board and self.away[board] == (boot, number, from_height) and from_height:
            self._send_promise(board)
        if board == self.successor and from_height and self.from_height and not self.done:
            self.successor = self._next_proposer(self.node.board)  # it is leaving too
        self.vote.run()

    def _send_promise(self, board):
        if not self.from_height:  # a board that is leaving cannot stand in for another
            self.node.send(board, _PROMISE, self.away[board][:2] + (self.vote.register.next_height,))

    def _on_log_grown(self):
        # Called when the log grows. Promises again with the new height, which a hand-over may be waiting for.
        if self._previous_watch is not None:
            self._previous_watch()
        self._resume_if_needed()
        height = self.vote.register.next_height
        for board in sorted(self.away):
            if self.away[board][2] == height and board != self.node.board:
                self._send_promise(board)
        if self.from_height:
            self._complete_if_safe()

    def on_tick(self):
        now_ms = self.node.now_ms
        self._announce_return()
        if self.from_height and now_ms >= self._resume_ms:
            self._resume_proposing()
        if now_ms < self._resend_ms:
            return
        if self.from_height and not self.done:
            self._replace_silent_successor()
            self._announce_status(schema.VOTERS)
            return
        # Remind each absent board, in case its return went unheard, and its successor, in case it has forgotten.
        self._resend_ms = now_ms + _REMINDER_FACTOR * self.node.config.resend_ms
        for board in sorted(self.away):
            announcement = self.away[board]
            if announcement[2] and board != self.node.board:
                for to in (board, self._next_proposer(board)):
                    if to and to != self.node.board:
                        self._send(to, board, announcement)

    def _replace_silent_successor(self):
        # A successor that is down never promises. Its rounds time out anyway, so the next proposer takes its place.
        waited_ms = self.node.now_ms - (self._resume_ms - self._timeout_ms)
        if self.successor in self._promises or 3 * waited_ms < self._timeout_ms:
            return
        successor = self._next_proposer(self.successor)
        if successor:
            self.successor = successor
            self._complete_if_safe()

    def _announce_return(self):
        # Cancels any hand-over by an earlier boot. This is announced at once, since the log may not have grown
        # meanwhile, and again once the board has caught up.
        cluster_height = self.vote.catchup.known
        if not self._announced_catch_up and (
            not self._announced_return or 0 < cluster_height <= self.vote.register.next_height
        ):
            self._announced_catch_up = self._announced_return
            self._announced_return = True
            self._announce_status(schema.VOTERS)


PROTOCOL = HandOver


# Meanings, for firmware/schema.md:
# message pass: Announces that `board` proposes no log entries from position `from_height` on. A `from_height` of 0
#   announces that it proposes again.
# message promise: Answers `pass`: the sender will skip the rounds in which the board named in `pass` would propose.
# event passing: The board proposes nothing from log position `from_height` on.
# event promised: The reporting board has promised to skip the rounds in which `board` would propose.
# event handed_over: The board has passed its turns to propose to `successor`, and can be switched off.
# event resumed: The board proposes again, because the hand-over timed out, its power was never cut, or the others are
#   no quorum any more.
# operation hand_over: Asks a board to give up its turns to propose, before a planned power cut.
# option patience_ms: How long a board tries to hand over its turns before it answers `refused`.
# option hold_ms: How long a board that has handed over waits for its power cut before it proposes again.
