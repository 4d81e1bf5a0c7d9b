"""Proof of work: a board that finds a hash below the target makes the next block, and the chain with most work wins.

A board tries `hashes` SHA-256 hashes per tick. It adopts the branch with more total work, and on a tie keeps the one
that it saw first (Nakamoto 2008). Every `retarget` blocks the target is adjusted, by at most a factor of 4, so that a
block takes `interval_ms`. Boards have no wall clock, so each block records how long its miner worked on it.

- A new block is broadcast. A board that hears of a chain with more work sends the ids of a few of its own blocks, and
  receives the blocks after the last one in common.
- RAM holds the last `window` blocks and their side branches, and the journal the last LOG blocks of the chain. A branch
  that would undo more than `window` blocks is refused and reported, and an operator has to resolve the fork.
- A post (a short text) is broadcast, and answered once it is `confirmations` deep in the chain. A post that is not
  included within `window` blocks is dropped without an answer, so that it cannot be included twice.
- A board that lost its journal adopts another board's chain on trust, from the oldest block on offer. It starts its own
  chain only if all others report that they have none either.

It must not treat a block as final before it is `confirmations` deep. Deeper blocks can still be undone; that is
unlikely only while messages are faster than blocks, and one side of any partition has most of the hash rate.
"""

import hashlib

from . import codec, const, schema
from .errors import ConfigError, MessageError

BLOCK = 136
POST = 137
TIP = 138
LOCATE = 139
BLOCKS = 140
ASK_POST = 136  # the operation

MESSAGES = (
    (BLOCK, "work_block", "block:b"),
    (POST, "work_post", "client:u request:u value:t"),
    (TIP, "work_tip", "height:u total:u id:d"),
    (LOCATE, "work_locate", "empty:o known:[ud]10"),  # (height, id), highest first
    # The blocks follow one of `known`, or none if `anchor` is set. total and id describe the sender's tip.
    (BLOCKS, "work_blocks", "anchor:o total:u id:d blocks:[b]6"),
)
EVENTS = (
    (136, "mined", "height:u id:d parent:d target:u elapsed_ms:u"),
    (137, "adopted", "height:u id:d parent:d target:u total:u miner:u elapsed_ms:u"),  # joined this board's chain
    (138, "reorganised", "depth:u height:u old:d new:d"),  # `depth` blocks above `height` were undone
    (139, "included", "height:u id:d client:u request:u value:v"),  # a post of an adopted block
    (140, "fork_refused", "height:u id:d source:u"),  # it is deeper than the window, or has no common block
)
OPERATIONS = ((ASK_POST, "post", {}),)
VOTES = (  # building on a chain is a vote for it; nothing is ever certain, so there is no decision
    ("mined", "proposal", "height", "", "id"),
    ("adopted", "adopted", "height", "", "id"),
)
ABOUT = {"told": "reorganised fork_refused", "slow": True, "chance": True}
OPTIONS = (
    "bits:10:1:24 hashes:20:1:2000 interval_ms:2000:100:600000 retarget:8:0:32 window:16:4:32 confirmations:6:1:32"
)

LOG = 96  # blocks of the chain in the journal, for boards that catch up
ONE = 1 << 30  # the first 30 bits of a hash count, so a block takes ONE / target tries on average
_MAX_TARGET = 1 << 29
_MIN_TARGET = 1 << 8
_TIP_KEY = 0x22000  # the highest and the lowest height of this board's chain
_LOG_KEY = 0x22100
_CLIENT_KEY = 0x22200  # + slot: client, request, height
_HEADER_SPEC = "duuuuu[uut]4"  # parent, height, target, total, miner, elapsed_ms, posts (client, request, text)
_MAX_ELAPSED_MS = const(3600000)
_MAX_POSTS_PER_BLOCK = const(4)
_MAX_POOL_SIZE = const(16)
_MAX_CLIENTS = const(32)
_MAX_BATCH_BYTES = const(430)
# events about refused blocks per boot, so that a flood of them cannot crowd out other events
_MAX_REJECT_EVENTS = const(32)

# A block in memory is (parent, height, target, total, elapsed_ms, bytes).
_PARENT = const(0)
_HEIGHT = const(1)
_TARGET = const(2)
_TOTAL = const(3)
_ELAPSED_MS = const(4)
_RAW = const(5)


def id_of(raw):
    """Returns a block's id: bytes of its hash that the proof of work does not constrain."""
    return hashlib.sha256(raw).digest()[8:16]


def proven(raw, target):
    return hashlib.sha256(raw).digest()[:4] < (target << 2).to_bytes(4, "big")


class Work:
    kinds = (BLOCK, POST, TIP, LOCATE, BLOCKS)
    operations = (ASK_POST,)

    def __init__(self, node, stored):
        self.node = node
        self._stored = stored
        self._random = node.random("work")
        options = node.config.options_of("work", OPTIONS)
        self._hashes_per_tick = options["hashes"]
        self._interval_ms = options["interval_ms"]
        self._retarget_period = options["retarget"]
        self._window = options["window"]
        self._confirmations = options["confirmations"]
        if self._confirmations > self._window:
            raise ConfigError("options.work.confirmations: %d; allowed: up to the window" % self._confirmations)
        self._retained_block_count = self._window + self._retarget_period
        self._peers = [entry[0] for entry in node.config.roster if entry[0] != node.board]
        self._journal_lost = stored.get(schema.JOURNAL_GENESIS) is None
        self._empty_peers = []  # peers that reported having no chain either
        self.blocks = {}  # id -> block
        self.main = {}  # height -> id, for the main chain
        self._included = {}  # (client, request) -> height, for the main chain
        self._last_posts = {}  # client -> (slot, request, height) of its last post that is too deep for `_included`
        for slot in range(_MAX_CLIENTS):
            packed = stored.get(_CLIENT_KEY + slot)
            if packed is not None:
                client, request, height = codec.unpack("uuu", packed)
                self._last_posts[client] = (slot, request, height)
        self._first_height = 1
        self._load_chain(stored, max(_MIN_TARGET, ONE >> options["bits"]))
        self._pool = []  # [client, request, text, height on arrival, whether the client waits on this board]
        self._nonce = self._random.below(ONE)
        self._mining_since_ms = node.now_ms
        self._last_request_ms = -60000
        self._reject_count = 0
        self._next_tip_ms = 0
        self._next_digest_ms = self._random.below(node.config.digest_period_ms)

    def _load_chain(self, stored, target):
        genesis = hashlib.sha256(("brownout work %d" % self.node.cluster).encode()).digest()[:8]
        self._genesis = genesis
        packed = stored.get(_TIP_KEY)
        height, self._first_height = (0, 1) if packed is None else codec.unpack("uu", packed)
        low_height = max(height - self._retained_block_count, self._first_height - 1)
        if low_height == 0:
            self.blocks[genesis] = (None, 0, target, 0, 0, b"")
            self.main[0] = self.best = genesis
        for block_height in range(max(low_height, self._first_height), height + 1):
            raw = self._read_logged_block(block_height)
            fields = codec.unpack(_HEADER_SPEC, raw[:-4])
            self.best = self._store_block(raw, fields)
            self.main[block_height] = self.best
            self._index_posts(raw, block_height)

    # The protocol interface.

    def digest(self):
        return self.best

    @property
    def tip(self):
        return self.blocks[self.best]

    def on_command(self, client, request, operation, key, value, expected):
        for post in self._pool:
            if post[0] == client and post[1] == request:
                post[4] = True
                return
        height = self._included.get((client, request))
        if height is None and self._is_old_request(client, request):
            if request < self._last_posts[client][1]:
                return  # the client has already moved on to a later request
            height = self._last_posts[client][2]
        if height is not None and self._is_confirmed(height):
            self.node.reply(client, request, schema.OK, None, height)
        elif value is None:
            self.node.reply(client, request, schema.REFUSED, None, 0)
        elif not self._add_to_pool(client, request, value, True):
            self.node.reply(client, request, schema.BUSY, None, 0)
        else:
            self.node.send(schema.ALL, POST, (client, request, value))

    def _is_old_request(self, client, request):
        return client in self._last_posts and request <= self._last_posts[client][1]

    def _remember_post(self, client, request, height):
        """Remembers a post that leaves `_included`, in case it is retried. If full, evicts the lowest client."""
        if self._is_old_request(client, request):
            return
        slot = len(self._last_posts)
        if client in self._last_posts or slot == _MAX_CLIENTS:
            slot = self._last_posts.pop(client if client in self._last_posts else min(self._last_posts))[0]
        self._last_posts[client] = (slot, request, height)
        self.node.persist(_CLIENT_KEY + slot, codec.pack("uuu", (client, request, height)))

    def _add_to_pool(self, client, request, text, is_local):
        if len(self._pool) >= _MAX_POOL_SIZE:
            return False
        self._pool.append([client, request, text, self.tip[_HEIGHT], is_local])
        return True

    def _is_confirmed(self, height):
        return self.tip[_HEIGHT] - height + 1 >= self._confirmations

    # Time.

    def on_tick(self):
        node = self.node
        now_ms = node.now_ms
        if now_ms >= self._next_tip_ms:
            self._next_tip_ms = (
                now_ms + node.config.sync_period_ms * 3 // 4 + self._random.below(node.config.sync_period_ms // 2 + 1)
            )
            node.send(schema.ALL, TIP, (self.tip[_HEIGHT], self.tip[_TOTAL], self.best))
            for post in self._pool:
                if post[4] and (post[0], post[1]) not in self._included:
                    node.send(schema.ALL, POST, (post[0], post[1], post[2]))
        if now_ms >= self._next_digest_ms:
            self._next_digest_ms = now_ms + node.config.digest_period_ms
            final_height = max(0, self.tip[_HEIGHT] + 1 - self._confirmations)
            if final_height in self.main:
                node.emit(schema.DIGEST, ("work", final_height, self.main[final_height], self.tip[_HEIGHT]))
        if self.tip[_HEIGHT] or not self._journal_lost or len(self._empty_peers) == len(self._peers):
            self._try_mine_block()

    def _try_mine_block(self):
        tip = self.tip
        target = self._next_target(tip)
        elapsed_ms = max(1, min(_MAX_ELAPSED_MS, self.node.now_ms - self._mining_since_ms))
        posts = [tuple(post[:3]) for post in self._pool if (post[0], post[1]) not in self._included][
            :_MAX_POSTS_PER_BLOCK
        ]
        fields = (self.best, tip[_HEIGHT] + 1, target, tip[_TOTAL] + ONE // target, self.node.board, elapsed_ms, posts)
        body = codec.pack(_HEADER_SPEC, fields)
        limit = (target << 2).to_bytes(4, "big")
        nonce = self._nonce
        for _try in range(self._hashes_per_tick):
            nonce = (nonce + 1) % ONE
            raw = body + nonce.to_bytes(4, "big")
            if hashlib.sha256(raw).digest()[:4] < limit:
                block_id = self._store_block(raw, fields)
                self.node.emit(136, (fields[1], block_id, fields[0], target, elapsed_ms))
                self._adopt_branch(block_id, self.node.board)
                self.node.send(schema.ALL, BLOCK, (raw,))
                break
        self._nonce = nonce

    def _next_target(self, block):
        """Returns the target for the block after this one."""
        target = block[_TARGET]
        if not self._retarget_period or not block[_HEIGHT] or block[_HEIGHT] % self._retarget_period:
            return target
        elapsed_ms = 0
        for _block in range(self._retarget_period):
            elapsed_ms += block[_ELAPSED_MS]
            block = self.blocks.get(block[_PARENT], block)
        expected_ms = self._interval_ms * self._retarget_period
        adjusted = target * max(expected_ms // 4, min(expected_ms * 4, elapsed_ms)) // expected_ms
        return max(_MIN_TARGET, min(_MAX_TARGET, adjusted))

    # Messages.

    def on_message(self, source, kind, fields):
        if source not in self._peers:
            return
        if kind == BLOCK:
            self._receive_block(source, fields[0], False)
        elif kind == POST:
            self._on_post(fields[0], fields[1], fields[2])
        elif kind == TIP:
            if not fields[1] and source not in self._empty_peers:
                self._empty_peers.append(source)
            if fields[1] > self.tip[_TOTAL] and fields[2] not in self.blocks:
                self._request_blocks(source, None)
        elif kind == LOCATE:
            self._on_locate(source, fields[0], fields[1])
        else:
            self._on_blocks(source, fields)

    def _on_post(self, client, request, text):
        for post in self._pool:
            if post[0] == client and post[1] == request:
                return
        if (client, request) not in self._included and not self._is_old_request(client, request):
            self._add_to_pool(client, request, text, False)

    def _request_blocks(self, source, branch):
        """Asks `source` for missing blocks. branch: the last known block of its branch, or None."""
        now_ms = self.node.now_ms
        if branch is None and now_ms < self._last_request_ms + self.node.config.resend_ms:
            return
        self._last_request_ms = now_ms
        locator = [] if branch is None else [(self.blocks[branch][_HEIGHT], branch)]
        height = self.tip[_HEIGHT]
        depth = 0
        while height - depth in self.main:
            locator.append((height - depth, self.main[height - depth]))
            depth = depth * 2 if depth > 1 else depth + 1
        low_height = min(self.main)
        locator.append((low_height, self.main[low_height]))
        self.node.send(source, LOCATE, (height == 0, locator))

    def _on_locate(self, source, is_empty, locator):
        tip_height = self.tip[_HEIGHT]
        anchor = False
        start = 0
        for height, block_id in locator:
            if self._can_serve_after(height, block_id):
                start = height + 1
                break
        else:
            anchor = is_empty
            anchor_height = max(self._first_height, tip_height - LOG + 1)
            while (
                anchor
                and anchor_height <= tip_height
                and self._retarget_period > 1
                and anchor_height % self._retarget_period != 1
            ):
                anchor_height += 1  # start at a retargeting period, so that the asker can compute the next target
            start = anchor_height if anchor else tip_height + 1
        batch = []
        size = 0
        while start <= tip_height and len(batch) < 6:
            raw = self._read_logged_block(start)
            size += 3 + (0 if raw is None else len(raw))
            if raw is None or size > _MAX_BATCH_BYTES:
                break
            batch.append((raw,))
            start += 1
        self.node.send(source, BLOCKS, (anchor, self.tip[_TOTAL], self.best, batch))

    def _can_serve_after(self, height, block_id):
        """Whether the block is in the chain, and the blocks after it can be sent."""
        if height == 0:
            return block_id == self._genesis and self._first_height == 1 and self._read_logged_block(1) is not None
        return height <= self.tip[_HEIGHT] and self._read_logged_block(height, block_id) is not None

    def _read_logged_block(self, height, block_id=None):
        """Returns the chain's block at this height from the journal, or None if it is missing or not `block_id`."""
        raw = self._stored.get(_LOG_KEY + height % LOG)
        if (
            raw is None
            or codec.unpack(_HEADER_SPEC, raw[:-4])[1] != height
            or (block_id is not None and id_of(raw) != block_id)
        ):
            return None
        return raw

    def _on_blocks(self, source, fields):
        anchor, total_work, tip_id, batch = fields
        block_id = None
        for entry in batch:
            block_id = self._receive_block(source, entry[0], anchor)
            if block_id is None:
                return
        if not batch and total_work > self.tip[_TOTAL] and tip_id not in self.blocks and self.tip[_HEIGHT]:
            self._report_refused_fork(self.tip[_HEIGHT], tip_id, source)
        elif block_id is not None and total_work > self.tip[_TOTAL] and tip_id not in self.blocks:
            self._request_blocks(source, block_id)

    # Blocks.

    def _receive_block(self, source, raw, anchor):
        """Processes a received block. Returns its id if the block is now known, or else None."""
        try:
            fields = codec.unpack(_HEADER_SPEC, raw[:-4])
        except MessageError as error:
            self._reject(source, str(error))
            return None
        block_id = id_of(raw)
        if block_id in self.blocks:
            return block_id
        parent = self.blocks.get(fields[0])
        if parent is None and not (anchor and not self.tip[_HEIGHT]):
            if fields[3] > self.tip[_TOTAL]:
                self._request_blocks(source, None)
            return None
        reason = self._rejection_reason(raw, fields, parent)
        if reason is not None:
            self._reject(source, reason)
            return None
        if parent is None:
            self._first_height = fields[1]
        elif self.main.get(parent[_HEIGHT]) == fields[0] and self.tip[_HEIGHT] - parent[_HEIGHT] > self._window:
            if fields[3] > self.tip[_TOTAL]:
                self._report_refused_fork(fields[1], block_id, source)
                return None
        self._store_block(raw, fields)
        if fields[3] > self.tip[_TOTAL]:
            self._adopt_branch(block_id, source)
        return block_id if block_id in self.blocks else None

    def _rejection_reason(self, raw, fields, parent):
        """Returns why a block is invalid, or None. Without a parent, only the block's own fields are checked."""
        if not _MIN_TARGET <= fields[2] <= _MAX_TARGET or not proven(raw, fields[2]):
            return "work: no proof"
        if not 0 < fields[5] <= _MAX_ELAPSED_MS or fields[4] not in self.node.config.names:
            return "work: not a miner's"
        if parent is None:
            return None
        if fields[1] != parent[_HEIGHT] + 1 or fields[2] != self._next_target(parent):
            return "work: another target"
        if fields[3] != parent[_TOTAL] + ONE // fields[2]:
            return "work: another total"
        requests = [post[:2] for post in fields[6]]
        for post in fields[6]:
            if requests.count(post[:2]) > 1 or self._branch_contains_post(parent, post):
                return "work: a post twice"
        return None

    def _branch_contains_post(self, block, post):
        for _block in range(self._window):
            if block is None or not block[_HEIGHT]:
                break
            for other in codec.unpack(_HEADER_SPEC, block[_RAW][:-4])[6]:
                if other[:2] == post[:2]:
                    return True
            block = self.blocks.get(block[_PARENT])
        return False

    def _store_block(self, raw, fields):
        block_id = id_of(raw)
        self.blocks[block_id] = (fields[0], fields[1], fields[2], fields[3], fields[5], raw)
        return block_id

    def _reject(self, source, reason):
        self._reject_count += 1
        if self._reject_count <= _MAX_REJECT_EVENTS:
            self.node.emit(schema.REJECTED, (source, reason[:64]))

    def _report_refused_fork(self, height, block_id, source):
        self._reject_count += 1
        if self._reject_count <= _MAX_REJECT_EVENTS:
            self.node.emit(140, (height, block_id, source))

    # The chain.

    def _adopt_branch(self, tip_id, source):
        """Makes the branch that ends in `tip_id` the main chain."""
        branch = []
        block_id = tip_id
        block = self.blocks[block_id]
        anchor = block[_HEIGHT] == self._first_height and not self.tip[_HEIGHT]
        while block is not None and self.main.get(block[_HEIGHT]) != block_id:
            branch.append(block_id)
            block_id = block[_PARENT]
            block = self.blocks.get(block_id)
        old_tip_id = self.best
        old_height = self.tip[_HEIGHT]
        fork_height = block[_HEIGHT] if block is not None else branch and self.blocks[branch[-1]][_HEIGHT] - 1
        if (block is None and not anchor) or old_height - fork_height > self._window:
            self._report_refused_fork(self.blocks[tip_id][_HEIGHT], tip_id, source)
            for branch_id in branch:
                del self.blocks[branch_id]
            return
        for height in range(fork_height + 1, old_height + 1):
            for post in self._block_posts(self.main.pop(height)):
                self._included.pop(post[:2], None)
        self.best = tip_id
        if old_height > fork_height:
            self.node.emit(138, (old_height - fork_height, fork_height, old_tip_id, tip_id))
        branch.reverse()
        for branch_id in branch:
            self._append_block(branch_id)
        self.node.persist(_TIP_KEY, codec.pack("uu", (self.tip[_HEIGHT], self._first_height)))
        self._mining_since_ms = self.node.now_ms
        self._settle_pool()
        self._prune_blocks()

    def _block_posts(self, block_id):
        raw = self.blocks[block_id][_RAW]
        return codec.unpack(_HEADER_SPEC, raw[:-4])[6] if raw else ()

    def _append_block(self, block_id):
        parent, height, target, total, elapsed_ms, raw = self.blocks[block_id]
        self.main[height] = block_id
        self.node.persist(_LOG_KEY + height % LOG, raw)
        miner = codec.unpack(_HEADER_SPEC, raw[:-4])[4]
        self.node.emit(137, (height, block_id, parent, target, total, miner, elapsed_ms))
        for post in self._index_posts(raw, height):
            self.node.emit(139, (height, block_id) + post)

    def _index_posts(self, raw, height):
        posts = codec.unpack(_HEADER_SPEC, raw[:-4])[6]
        for post in posts:
            self._included[post[:2]] = height
        return posts

    def _settle_pool(self):
        """Answers the posts that are deep enough, and drops those that waited too long to be included."""
        remaining = []
        for post in self._pool:
            height = self._included.get((post[0], post[1]))
            if height is not None and self._is_confirmed(height):
                if post[4]:
                    self.node.reply(post[0], post[1], schema.OK, None, height)
            elif height is not None or self.tip[_HEIGHT] - post[3] < self._window:
                remaining.append(post)
        self._pool = remaining

    def _prune_blocks(self):
        tip_height = self.tip[_HEIGHT]
        side_blocks = []
        for block_id in sorted(self.blocks):
            block = self.blocks[block_id]
            if self.main.get(block[_HEIGHT]) == block_id:
                if block[_HEIGHT] < tip_height - self._retained_block_count:
                    for post in self._block_posts(block_id):
                        self._included.pop(post[:2], None)
                        self._remember_post(post[0], post[1], block[_HEIGHT])
                    del self.blocks[block_id]
                    del self.main[block[_HEIGHT]]
            elif block[_HEIGHT] <= tip_height - self._window:
                del self.blocks[block_id]
            else:
                side_blocks.append((block[_TOTAL], block_id))
        side_blocks.sort()
        for _total, block_id in side_blocks[: -2 * self._window]:
            del self.blocks[block_id]


PROTOCOL = Work


# Meanings, for firmware/schema.md:
# message work_block: Announces a block of the proof-of-work chain.
# message work_post: Spreads a client's value, to be included in a block.
# message work_tip: Announces the last block of the sender's chain, and the chain's total work.
# message work_locate: Asks for missing blocks; `known` lists some that the sender has, as (height, id).
# message work_blocks: Answers `work_locate` with blocks.
# event mined: The board has mined a block.
# event adopted: A block has become part of the board's chain.
# event reorganised: The board has changed to another branch, and undone `depth` blocks above `height`.
# event included: A block in the board's chain contains this client's value.
# event fork_refused: The board has rejected a branch that forks too far back or shares no block with its chain, or it
#   has fallen too far behind to catch up.
# operation post: Adds a value to the proof-of-work chain.
# option bits: The initial difficulty, as the number of leading zero bits that a block's hash needs.
# option hashes: The number of hashes that a board tries every `tick_ms`.
# option interval_ms: The desired time between blocks.
# option retarget: The number of blocks between adjustments of the difficulty, or 0 for none.
# option window: The most blocks that a board undoes to change to another branch.
# option confirmations: How many blocks deep a client's value must be, counting its own block, before it is
#   acknowledged; at most `window`.
