"""Answers a `get` from the board's own store, without an entry in the log, once a quorum has shown that it is current.

The board asks each voter for the first height in which that voter has taken no part. Once a quorum has named heights
up to the board's own next one, nobody can have decided that height before the read began: a decision needs the
precommits of a quorum, and two quorums share a voter. So the store holds every write that any client has heard of.

A voter that has begun a height names the one after it. The read then waits for that decision, and so never overtakes a
write that is held up. An answer names the client's request, so it cannot be older than that. A read that has no such
quorum in time goes through the log. This module must not write to the journal, and no time-out may answer a read.
"""

from . import schema
from .boot_code import boot_only


class Reads:
    """Both sides of a read. It waits in `pool.reads`, as (command, deadline, voter -> the height that it named)."""

    @boot_only
    def __init__(self, vote):
        self.vote = vote
        self.node = vote.node
        self.pool = vote.pool

    def find(self, client, request):
        for read in self.pool.reads:
            if read[0][0] == client and read[0][1] == request:
                return read
        return None

    def begin(self, command):
        node = self.node
        vote = self.vote
        heights = {node.board: vote.register.next_height + vote.active} if vote.voting else {}
        wait_ms = min(vote.attendance.find_patience_ms(), node.config.resend_ms)
        self.pool.reads.append((command, node.now_ms + wait_ms, heights))
        node.send(schema.VOTERS, schema.READ_QUESTION, command[:2])
        self.settle()

    def on_message(self, source, kind, fields):
        vote = self.vote
        if kind == schema.READ_QUESTION:
            # A voter that has lost its journal does not know in which heights it has taken part.
            if vote.voting:
                self.node.send(source, schema.READ_ANSWER, fields + (vote.register.next_height, vote.active))
            return
        client, request, next_height, is_active = fields
        read = self.find(client, request)
        if read is not None and source in vote.weights:
            read[2][source] = next_height + is_active
            vote.catchup.hint(next_height, source, not vote.active)
            self.settle()

    def settle(self):
        """Answers the reads that a quorum has confirmed. It counts by the weights of the board's next height."""
        register = self.vote.register
        index = 0
        while index < len(self.pool.reads):  # a reply may end other reads; see breaker.py
            command, _, heights = self.pool.reads[index]
            confirmed_weight = 0
            for board, weight in self.vote.voters:
                if board in heights and heights[board] <= register.next_height:
                    confirmed_weight += weight
            # Another board may have put the same request into the log, or its client may have gone on to a later one.
            outcome = register.outcome(command[0], command[1])
            if outcome is None and self.vote.quorum(confirmed_weight):
                row = register.values.get(command[3])
                outcome = (schema.OK, row and row[1], register.next_height - 1)
            if outcome is None:
                index += 1
            else:
                self.pool.reads.pop(index)
                if outcome:
                    self.node.reply(command[0], command[1], *outcome)

    def on_tick(self):
        while self.pool.reads and self.node.now_ms >= self.pool.reads[0][1]:
            self.vote.submit(self.pool.reads.pop(0)[0])
