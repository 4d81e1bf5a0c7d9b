"""Failure detection with SWIM (Das, Gupta, Motivala 2002), over a fixed roster.

In each probe period a board pings the next target in a shuffled pass (a "lap") over the roster. If no answer comes in
time, it asks three other boards to ping the target. If none has come by the end of the period, it suspects the target,
and declares it dead after the suspicion time. State changes are piggybacked on the probe messages. Refinements:
- Every message carries the sender's own record and its record of the receiver. A board that is suspected or believed
  dead therefore finds out at the first contact, and refutes it with a higher incarnation.
- While there are suspects, one of them is also pinged in each period, so that it can refute in time.
- A death reported by another board only raises a suspicion, and the local timeout decides. So after a partition, the
  deaths that one side believed in do not spread to the other side.
- Dead boards stay in the lap, so that a board is found again after it restarts or a partition heals.
- With `catch_up_early`, the node is told when a peer returns, and one more absent peer is pinged, since boards often
  return together. A board that misses the majority, or hears nobody at all, pings more often to notice the end of that.
At boot all boards count as alive. Incarnations are persisted before use and never decrease; a board that lost its
journal learns its old incarnation from the others. Must not make decisions for the other protocols.
"""

import hashlib

from . import codec, const, schema
from .boot_code import boot_only

_ALIVE = const(0)
_SUSPECT = const(1)
_DEAD = const(2)
_HELPER_COUNT = const(3)
_MAX_UPDATES = const(8)  # per message, as in the schema
_MAX_RELAYS = const(8)  # outstanding pings on behalf of other boards; beyond that, the oldest is dropped
_MAX_RETURNS = const(4)  # acted on per probe period, so that the end of a large split causes no stampede
_MAX_PING_NUMBER = const(0x3FFFFFFF)  # the largest small integer of a 32-bit board
_MAX_INCARNATION = const(0x3FFFFFFF)  # no board boots or refutes that often, so a higher incarnation is ignored


class Membership:
    kinds = (schema.PING, schema.PING_REQUEST, schema.ACK)
    operations = ()
    health = 0  # set by lifeguard.py: the probe period and timeout are multiplied by health + 1

    @boot_only
    def __init__(self, node, stored):
        self.node = node
        self._random = node.random("membership")
        self._boards = [entry[0] for entry in node.config.roster]
        board_count = len(self._boards)
        self._index = {}
        for index in range(board_count):
            self._index[self._boards[index]] = index
        self._me = self._index[node.board]
        self._peer_indexes = [index for index in range(board_count) if index != self._me]
        self._states = bytearray(board_count)
        self._incarnations = [0] * board_count
        self._left = bytearray(board_count)  # how many more times each board's record is to be piggybacked
        self._copies = 0  # the least c with 2**c >= (n + 1)**3, which is 3 log2(n + 1) rounded up
        while 1 << self._copies < (board_count + 1) ** 3:
            self._copies += 1
        self._deadlines = {}  # index of a suspect -> when it will be declared dead
        self._probe_queue = []
        self._relays = []  # (number of our ping, requester, requester's probe number, target)
        self._alive_cache = None
        self._ping_number = self._random.below(1 << 20)  # an answer to an earlier boot's ping must not count
        self._target = None
        self._probe = 0
        self._answered = True
        self._next_period_ms = self._due = self._helpers_due_ms = self._random.below(node.config.probe_period_ms)
        self._returns_left = 0  # of _MAX_RETURNS
        self._heard_ms = None  # when the link came up or a peer was last heard; only with `catch_up_early`
        self._call_ms = 0  # when to ping somebody, if nobody has been heard until then
        self._call_count = 0  # such pings since `_heard_ms`
        packed = stored.get(schema.JOURNAL_INCARNATION)
        self._incarnate(1 if packed is None else codec.unpack("u", packed)[0] + 1)

    # Queries from other protocols and the node.

    def state_of(self, board):
        """Returns schema.ALIVE, SUSPECT or DEAD. A board that is not in the roster counts as dead."""
        index = self._index.get(board)
        return _DEAD if index is None else self._states[index]

    def alive(self):
        """The sorted ids of the other boards that are not considered dead. The caller must not modify the list."""
        if self._alive_cache is None:
            self._alive_cache = [self._boards[index] for index in self._peer_indexes if self._states[index] != _DEAD]
        return self._alive_cache

    def digest(self):
        view = [(self._boards[i], self._states[i], self._incarnations[i]) for i in range(len(self._boards))]
        return hashlib.sha256(str(view).encode()).digest()[:8]

    @boot_only
    def fill_boot(self, state):
        state[9] = self._incarnations[self._me]

    def on_reachable(self, board):
        if board == schema.ALL and self._peer_indexes:
            self._end_silence()
            self._call_next_peer()  # that peer learns of this board's return, and tells the others
        if board == schema.ALL or self._index.get(board) == self._target:
            self._answered = True  # the ping under way had no chance, and must not raise a new suspicion

    def _ping_absent_peer(self, tolerated_count):
        absent = [index for index in self._peer_indexes if self._states[index] != _ALIVE]
        if len(absent) > tolerated_count:
            self._send_ping(absent[self._random.below(len(absent))])

    def _call_next_peer(self):
        # Each board begins with another peer, so that none is flooded after a blackout.
        self._send_ping(self._peer_indexes[(self._me + self._call_count) % len(self._peer_indexes)])

    def _end_silence(self):
        # A board that is in touch hears an answer in each period.
        config = self.node.config
        self._heard_ms = self.node.now_ms
        self._call_ms = self._heard_ms + (config.probe_period_ms + config.probe_timeout_ms) * (self.health + 1)
        self._call_count = 0

    # Time.

    def on_tick(self):
        now_ms = self.node.now_ms
        if self._heard_ms is not None and now_ms >= self._call_ms:
            # These pings raise no suspicion. They become rarer as the silence lasts: one per 1/256 of its length.
            self._call_ms = now_ms + max(self.node.config.probe_period_ms // 12, (now_ms - self._heard_ms) >> 8)
            self._call_count += 1
            self._call_next_peer()
        if now_ms < self._due:
            return
        for index in sorted(self._deadlines):
            if now_ms >= self._deadlines[index]:
                self._change(index, _DEAD, self._incarnations[index])
        if now_ms >= self._next_period_ms:
            self._end_period()
            self._start_probe_period(now_ms)
        elif now_ms >= self._helpers_due_ms:
            self._helpers_due_ms = self._next_period_ms
            if not self._answered and self._states[self._target] != _DEAD:
                self._ask_helpers()
            if self.node.config.catch_up_early:
                # The side of a split that has no majority looks for the other, and in an even split both do.
                self._ping_absent_peer((len(self._boards) - self.node.config.notice_absence) // 2)
        self._due = min(self._helpers_due_ms, self._next_period_ms)
        for index in self._deadlines:
            self._due = min(self._due, self._deadlines[index])

    def _end_period(self):
        if not self._answered and self._states[self._target] == _ALIVE:
            self._change(self._target, _SUSPECT, self._incarnations[self._target])
        if self._probe and self._answered and not self._probe_queue and len(self.node.protocols) == 1:
            # Alone it has no clients, so nothing else would show that its pings are answered.
            self.node.emit(schema.DIGEST, ("membership", 0, self.digest(), len(self.alive())))

    def _start_probe_period(self, now_ms):
        config = self.node.config
        period_ms = config.probe_period_ms * (self.health + 1)
        self._returns_left = _MAX_RETURNS * config.catch_up_early
        self._next_period_ms += period_ms
        if self._next_period_ms <= now_ms:  # ticks came late: periods are skipped, not made up for
            self._next_period_ms = now_ms + period_ms
        self._helpers_due_ms = now_ms + config.probe_timeout_ms * (self.health + 1)
        self._target = self.next_target()
        self._answered = self._target is None
        if self._target is not None:
            self._probe = self._send_ping(self._target)
        suspects = [index for index in sorted(self._deadlines) if index != self._target]
        if suspects:
            self._send_ping(suspects[self._random.below(len(suspects))])

    def next_target(self):
        """The index of the next board to probe, or None. Shuffled laps probe each board within 2n - 1 periods."""
        if self.node.config.random_order:
            self._probe_queue = self._random.sample(self._peer_indexes, 1)
        elif not self._probe_queue:
            self._probe_queue = list(self._peer_indexes)
            self._random.shuffle(self._probe_queue)
        return self._probe_queue.pop() if self._probe_queue else None

    def _ask_helpers(self):
        target = self._boards[self._target]
        for board in self._random.sample([board for board in self.alive() if board != target], _HELPER_COUNT):
            self._send(self._index[board], schema.PING_REQUEST, (self._probe, target))

    # Messages.

    def on_message(self, source, kind, fields):
        peer = self._index.get(source)
        if peer is None:
            return
        if self._heard_ms is not None:
            was_isolated = self._call_count > 2  # a few pings may have gone to peers that are down
            self._end_silence()
            if was_isolated:
                self.node.announce(schema.ALL)
        self._hear_from(peer, fields[-1])
        number = fields[0]
        if kind == schema.PING:
            self._send(peer, schema.ACK, (number, self.node.board))
        elif kind == schema.PING_REQUEST:
            target = self._index.get(fields[1])
            if target is not None and target != self._me:
                self._relays = self._relays[1 - _MAX_RELAYS :]
                self._relays.append((self._send_ping(target), peer, number, target))
        else:
            if number == self._probe and self._index.get(fields[1]) == self._target:
                self._answered = True
            for relay in self._relays:
                if relay[0] == number and relay[3] == peer:
                    self._relays.remove(relay)
                    self._send(relay[1], schema.ACK, (relay[2], source))
                    break

    def _send_ping(self, index):
        self._ping_number = self._ping_number % _MAX_PING_NUMBER + 1
        self._send(index, schema.PING, (self._ping_number,))
        return self._ping_number

    def _send(self, peer, kind, fields):
        indexes = [self._me, peer]
        if any(self._left):
            # The records sent least often go first; 1023 - index breaks ties the same way on every interpreter.
            remaining = self._left
            ranks = [remaining[i] << 10 | (1023 - i) for i in self._peer_indexes if remaining[i] and i != peer]
            ranks.sort(reverse=True)
            for rank in ranks[: _MAX_UPDATES - 2]:
                indexes.append(1023 - (rank & 1023))
                remaining[indexes[-1]] -= 1
        self.node.send(self._boards[peer], kind, fields + (self._records(indexes),))

    # Hooks that lifeguard.py overrides.

    def _records(self, indexes):
        return [(self._boards[i], self._states[i], self._incarnations[i]) for i in indexes]

    def _suspicion_ms(self, index):
        return self.node.config.suspicion_ms

    def _hear_from(self, peer, updates):
        self._hear(updates)

    def _hear(self, updates):
        for board, state, incarnation in updates:
            index = self._index.get(board)
            if index is None or state > _DEAD or incarnation > _MAX_INCARNATION:
                continue
            old_incarnation = self._incarnations[index]
            old_state = self._states[index]
            if state == _DEAD and old_state != _DEAD:
                state = _SUSPECT
            if incarnation < old_incarnation or (incarnation == old_incarnation and state <= old_state):
                continue
            if index == self._me:
                self._incarnate(incarnation + 1)
                self.node.emit(schema.MEMBER, (board, _ALIVE, incarnation + 1))
                continue
            self._change(index, state, incarnation)

    def _incarnate(self, incarnation):
        self._incarnations[self._me] = incarnation
        self.node.persist(schema.JOURNAL_INCARNATION, codec.pack("u", (incarnation,)))

    def _change(self, index, state, incarnation):
        old_state = self._states[index]
        self._states[index] = state
        self._incarnations[index] = incarnation
        self._left[index] = self._copies
        if state == _SUSPECT:
            self._deadlines[index] = self.node.now_ms + self._suspicion_ms(index)
            self._due = min(self._due, self._deadlines[index])
        elif index in self._deadlines:
            del self._deadlines[index]
        if state != old_state:
            self._alive_cache = None
            self.node.emit(schema.MEMBER, (self._boards[index], state, incarnation))
            if state == _ALIVE and self._returns_left:
                self._returns_left -= 1
                self.node.announce(self._boards[index])
                self._ping_absent_peer(0)


PROTOCOL = Membership
