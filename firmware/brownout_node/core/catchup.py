"""Lets a replica catch up on decisions that it missed, with FETCH and ENTRIES or by copying the state in pages.

A peer serves entries from the last config.log_entries decisions in its journal. A board that is further behind fetches
a snapshot of the peer's state (its "frozen" state). Learners, and voters that may not vote, poll continuously. Voters
poll at boot, when they hear of a later height, and occasionally otherwise, because a voter that missed decisions hears
nothing while the cluster is idle. Peers answer only if they have newer decisions. A voter that lost its journal first
catches up, then asks through the log to be readmitted. This module decides nothing: it passes values to vote.py.

With `catch_up_early`, a board also asks at once when its link has come up, when a peer has returned, and when it first
hears of a later height. Its FETCH tells its own height, so a peer that is behind asks in turn.
"""

from . import codec, const, schema
from .boot_code import boot_only
from .register import page_of
from .schema import ENTRIES, FETCH, STATE_FETCH, STATE_PAGE

ENTRY = "ub"  # journal record of a decided value. It includes the height, because the ring's slots are reused
_MAX_VALUES_BYTES = const(420)  # per ENTRIES message: a 384-byte value fits, and the message stays within 512
_EAGER_POLLS = const(4)  # polls at the normal rate by a voter that has booted or caught up
_MAX_ASKED = const(2)  # voters that a board asks when its link has come up, and each may answer with a full message
_IDLE_FACTOR = const(8)  # after those, a voter that knows of nothing newer polls this many times less often
_SNAPSHOT_TIMEOUT_MS = const(5000)  # a snapshot is dropped after this long without a request for it


@boot_only
def has_standing(config, stored, next_height):
    """Whether this board may vote, which requires that all its earlier promises are still in its journal."""
    if not config.is_voter:
        return False
    packed = stored.get(schema.JOURNAL_STANDING)
    if packed is not None:
        may_vote, height = codec.unpack("ou", packed)
        return may_vote and next_height >= height
    # A cluster that was restored from a saved state has no votes below that state's height; see recovery.py.
    return next_height >= config.options.get("recovery", {}).get("from_height", 0) and is_own_genesis(config, stored)


@boot_only
def is_own_genesis(config, stored):
    """Whether the journal has this board's genesis record, written by the flasher. If not, promises may be lost."""
    packed = stored.get(schema.JOURNAL_GENESIS)
    return packed is not None and codec.unpack("uu", packed) == (config.cluster, config.board)


class CatchUp:
    """Both sides of catching up. `vote` receives the fetched values."""

    @boot_only
    def __init__(self, vote, stored):
        self.vote = vote
        self.node = vote.node
        self.register = vote.register
        self._stored = stored
        self.entries = vote.node.config.log_entries
        self._random = vote.node.random("catchup")
        self.known = 0  # the highest next height seen on another board, and that board
        self._leading_peer = 0
        self._poll_count = 0
        self._snapshot_used_ms = 0
        self._state_source = 0  # the peer whose state is being copied, or 0
        self._state_height = 0
        self._state_page = 0
        self._page_attempts = 0
        # Boards that boot together must not poll together.
        self._last_poll_ms = -self._random.below(vote.node.config.fetch_period_ms)

    def hint(self, height, source, is_urgent=False):
        """Notes that `source` has decided all heights below `height`. is_urgent: they will not come by themselves."""
        if height > self.known:
            # A board that already knew that it is behind has asked, or will when its timer expires.
            if is_urgent and self.known <= self.register.next_height < height and self.node.config.catch_up_early:
                self._fetch_entries(source)
            self.known = height
            self._leading_peer = source

    def on_reachable(self, board):
        """Asks the peer that has returned, or a few voters if this board's own link has come up."""
        peers = (board,)
        if board == schema.ALL:
            self._poll_count = 0  # the eager polls before it were lost
            voters = [voter for voter, _weight in self.node.config.voters if voter != self.node.board]
            peers = self._random.sample(voters, _MAX_ASKED)
        for peer in peers:
            self._fetch_entries(peer)

    def on_message(self, source, kind, fields):
        if kind == FETCH:
            self.hint(fields[0], source, True)
            self.offer(source, fields[0])
        elif kind == ENTRIES:
            self._on_entries(source, fields[0], fields[1], fields[2])
        elif kind == STATE_FETCH:
            self._send_state_page(source, fields[0], fields[1])
        else:
            self._on_state_page(source, fields)

    def on_tick(self):
        now_ms = self.node.now_ms
        config = self.node.config
        if config.is_voter and not self.vote.voting:
            self._request_admission()
        if now_ms - self._snapshot_used_ms > _SNAPSHOT_TIMEOUT_MS:
            self.register.snapshot = None
        is_behind = self.known > self.register.next_height
        period_ms = config.fetch_period_ms
        peer = 0
        if is_behind or self._state_source:
            period_ms = config.resend_ms
        elif self.vote.voting and self._poll_count >= _EAGER_POLLS:
            period_ms *= _IDLE_FACTOR
            peer = schema.VOTERS  # these polls are too rare to be wasted on a peer that is out of reach
        if now_ms - self._last_poll_ms < period_ms:
            return
        if self._state_source and self._page_attempts < 8:
            self._page_attempts += 1
            self._last_poll_ms = now_ms
            self.node.send(self._state_source, STATE_FETCH, (self._state_height, self._state_page))
            return
        self._state_source = 0
        # The peer that is known to be ahead may be down, so every other poll goes to a random peer.
        peer = peer or (self._leading_peer if is_behind and self._poll_count & 1 else self._choose_peer())
        if peer:
            self._fetch_entries(peer)

    def _request_admission(self):
        # Wait until the board has nearly caught up, so that it can vote as soon as it is admitted.
        node = self.node
        if node.now_ms >= 2 * node.config.fetch_period_ms and self.known <= self.register.next_height + 8:
            command = (node.board, node.boot, schema.ADMIT, str(node.board), str(node.boot), None)
            self.vote.pool.submit(command)

    def _fetch_entries(self, peer):
        self._poll_count += 1
        self._last_poll_ms = self.node.now_ms
        self.node.send(peer, FETCH, (self.register.next_height,))

    def _choose_peer(self):
        # Picks a voter mostly, but sometimes any board: a learner that is cut off from all voters can still ask other
        # learners. Returns 0 if it picked itself or a dead board; the next tick then tries again.
        config = self.node.config
        boards = config.voters if self._random.below(4) else config.roster
        board = boards[self._random.below(len(boards))][0]
        return 0 if board == self.node.board or self.vote.is_dead(board) else board

    def offer(self, peer, height):
        """Sends the decided values from `height` on, if there are any."""
        next_height = self.register.next_height
        if height >= next_height:
            return
        values = []
        if height < max(self.register.base, next_height - self.entries):
            height = next_height  # the log no longer reaches back that far; an empty list signals this
        else:
            free_bytes = _MAX_VALUES_BYTES
            while height + len(values) < next_height and len(values) < 8:
                value = self._read_decided_value(height + len(values))
                if value is None or len(value) + 4 > free_bytes:
                    break
                free_bytes -= len(value) + 4
                values.append((value,))
                if _MAX_VALUES_BYTES - free_bytes >= self.node.config.fetch_bytes:
                    break
            if not values:
                return  # decided in the current step, so not in the journal yet
        self.node.send(peer, ENTRIES, (height, next_height, values))

    def _read_decided_value(self, height):
        packed = self._stored.get(schema.JOURNAL_LOG + height % self.entries)
        if packed is None:
            return None
        stored_height, value = codec.unpack(ENTRY, packed)
        return value if stored_height == height else None

    def _on_entries(self, source, first_height, next_height, values):
        self.hint(next_height, source)
        old_height = self.register.next_height
        if not values:
            if first_height > old_height and not self._state_source:
                self.register.copy = None
                self._request_state_page(source, 0, 0)
            return
        # A step holds the records and events of all its decisions, so a board with little memory takes only a few.
        free_bytes = self.node.config.fetch_bytes
        for index in range(len(values)):
            if first_height + index == self.register.next_height:
                self.vote.decide(values[index][0], 0, 0, True)
                free_bytes -= len(values[index][0]) + 4
                if free_bytes <= 0:
                    break
        new_height = self.register.next_height
        if new_height > old_height:
            self._poll_count = 0
            self.node.emit(schema.CAUGHT_UP, (old_height, new_height, source))
        if first_height > old_height or old_height < new_height < next_height:
            self._fetch_entries(source)

    def _request_state_page(self, source, height, page):
        self._state_source = source
        self._state_height = height
        self._state_page = page
        self._page_attempts = 0
        self._last_poll_ms = self.node.now_ms
        self.node.send(source, STATE_FETCH, (height, page))

    def _send_state_page(self, source, height, page):
        if self._state_source:
            return  # this board is itself far behind, and a snapshot would end the copy that it is fetching
        next_height = self.register.next_height
        snapshot = self.register.snapshot
        # Replace an old snapshot: the decisions after it must still be in the log when the copy is complete.
        min_height = max(self.register.base, next_height - self.entries // 2)
        if snapshot is None or (snapshot[0] != height and snapshot[0] < min_height):
            self.register.take_snapshot()
            snapshot = self.register.snapshot
        if snapshot[0] != height:
            page = 0
        self._snapshot_used_ms = self.node.now_ms
        page_count, data = page_of(snapshot, page)
        self.node.send(source, STATE_PAGE, (snapshot[0], page, page_count, data))

    def _on_state_page(self, source, fields):
        height, page, page_count, data = fields
        if source != self._state_source:
            return
        old_height = self.register.next_height
        if height <= old_height:
            self._state_source = 0
            return
        next_page = self.register.take_page(height, page, page_count, data)
        if next_page is None:
            return
        if next_page < page_count:
            self._request_state_page(source, height, next_page)
            return
        self._state_source = 0
        self._poll_count = 0
        self.vote.superseded()
        self.node.emit(schema.CAUGHT_UP, (old_height, height, source))
        self._fetch_entries(source)
