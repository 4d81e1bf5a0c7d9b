"""Proof of stake on the voted log: clients move voting weight through the log, and turns are proportional to it.

A voter's weight is its stake. `bond` (key: the voter, value: the amount) moves stake from the purse to the voter, and
`unbond` moves it back. A change takes effect on every board at the next epoch, and unbonded stake is free only then. An
epoch is `epoch` heights long. A board votes at a height only once it has all earlier decisions, so all voters at a
height use the same stakes. As in vote.py, a quorum is more than half of the stake in force.

Proposers are chosen by priority, as in Tendermint (spec/consensus/proposer-selection.md). At each height every voter's
priority grows by its stake; the highest proposes, and the total stake is subtracted from its priority. Later rounds of
the height rotate through all voters with stake. A board without stake follows the log, but its votes have no weight.

All this state is kept in the store's registers stake/<board> and stake/purse, so it is part of the journal, the digest
and state copies. Clients can read these registers but not write them. Stakes and turns must depend only on decided
commands and the height, never on time, randomness or anything that only one board knows.
"""

from . import schema
from .errors import ConfigError
from .register import Register
from .vote import Vote

BOND = 176
UNBOND = 177
OPERATIONS = (  # edges, for the default unit of 10: half of a voter's stake, all of it, and two voters' stakes
    (BOND, "bond", {"key": "voter", "value": "stake", "weight": 3, "edges": ("5", "10", "10", "20"), "amounts": True}),
    (
        UNBOND,
        "unbond",
        {
            "key": "voter",
            "value": "stake",
            "weight": 2,
            "edges": ("5", "10", "10", "20"),
            "amounts": True,
            "takes": True,
        },
    ),
)
EVENTS = (
    # stake: the board's stake from height `since` on. free: in the purse now. leaving: returns to it at `since`.
    (176, "bonded", "height:u board:u amount:i stake:u free:u leaving:u since:u"),
    # For each voter, at boot and when the epoch at `height` begins. coming: its stake from the next epoch on.
    (177, "staked", "height:u board:u stake:u coming:u priority:i"),
    (178, "purse", "height:u free:u leaving:u"),  # precedes the `staked` events
    (179, "turn", "height:u board:u"),  # the first proposer of the height that is beginning
)
OPTIONS = "epoch:16:1:1024 unit:10:1:1000 purse:40:0:1000000"
ABOUT = {"weighs": True}
NAME = "vote"  # the name by which other protocols look it up

_KEY_PREFIX = "stake/"
_PURSE_KEY = "stake/purse"


def amount_of(text):
    """Parses a whole number of at most 9 digits. Returns 0 for anything else."""
    if text is None or not 0 < len(text) <= 9:
        return 0
    for character in text:
        if character not in "0123456789":
            return 0
    return int(text)


class Stakes(Register):
    """stakes: board -> stake in force. coming: the same for the next epoch. turn: the next height's proposer."""

    operations = Register.operations + (BOND, UNBOND)

    def __init__(self, node, stored):
        super().__init__(node, stored)
        self._node = node
        options = node.config.options_of("stake", OPTIONS)
        self._epoch_length = options["epoch"]
        voters = node.config.voters
        max_voters = node.config.store_keys // 2
        if len(voters) > max_voters:
            raise ConfigError("roster: %d voters; allowed with stake: up to %d" % (len(voters), max_voters))
        self._boards = [board for board, _weight in voters]
        # The initial values are the same on every board, so they are persisted only once they change.
        for board, weight in voters:
            stake = weight * options["unit"]
            self._set_initial_value(_KEY_PREFIX + str(board), "%d %d 0" % (stake, stake))
        self._set_initial_value(_PURSE_KEY, "%d 0" % options["purse"])
        self._load_stakes()

    def _set_initial_value(self, key, value):
        if key not in self.values:
            self.values[key] = (self._free(self.values), value)

    def _read_register_numbers(self, key):
        return [int(token) for token in self.values[key][1].split()]

    def _write_numbers(self, key, numbers):
        super()._execute(schema.PUT, key, " ".join([str(number) for number in numbers]), None)

    def _load_stakes(self):
        # Loads the registers, and replays the turns that this epoch has had so far.
        self.stakes = {}
        self.coming = {}
        self._priorities = {}
        for board in self._boards:
            self.stakes[board], self.coming[board], self._priorities[board] = self._read_register_numbers(
                _KEY_PREFIX + str(board)
            )
        self.free, self.leaving = self._read_register_numbers(_PURSE_KEY)
        self.total = sum(self.stakes.values())
        self._emit_stakes()
        self.turn = self._pick_proposer()
        for _height in range((self.next_height - 1) % self._epoch_length):
            self.turn = self._pick_proposer()

    def _emit_stakes(self):
        height = self.next_height - (self.next_height - 1) % self._epoch_length
        self._node.emit(178, (height, self.free, self.leaving))
        for board in self._boards:
            row = (height, board, self.stakes[board], self.coming[board], self._priorities[board])
            self._node.emit(177, row)

    def _pick_proposer(self):
        # Picks the proposer of one height. On equal priorities, the lower board wins.
        best = 0
        for board in self._boards:
            self._priorities[board] += self.stakes[board]
            if self.stakes[board] and (not best or self._priorities[board] > self._priorities[best]):
                best = board
        self._priorities[best] -= self.total
        return best

    def _execute(self, operation, key, value, expected):
        if operation == BOND or operation == UNBOND:
            return self._move_stake(operation, key, value)
        if operation != schema.GET and key.startswith(_KEY_PREFIX):
            return schema.REFUSED, None
        return super()._execute(operation, key, value, expected)

    def _move_stake(self, operation, key, value):
        amount = amount_of(value)
        board = amount_of(key)
        if not amount or board not in self.coming:
            return schema.REFUSED, None
        if operation == BOND:
            has_enough = amount <= self.free
        else:
            has_enough = amount <= self.coming[board] and amount < sum(self.coming.values())
        if not has_enough:
            return schema.MISMATCH, "%d %d" % (self.coming[board], self.free)
        if operation == BOND:
            self.free -= amount
        else:
            self.leaving += amount
            amount = -amount
        self.coming[board] += amount
        numbers = self._read_register_numbers(_KEY_PREFIX + str(board))
        numbers[1] = self.coming[board]
        self._write_numbers(_KEY_PREFIX + str(board), numbers)
        self._write_numbers(_PURSE_KEY, (self.free, self.leaving))
        height = self.next_height
        effective_height = height + self._epoch_length - (height - 1) % self._epoch_length
        self._node.emit(176, (height, board, amount, self.coming[board], self.free, self.leaving, effective_height))
        return schema.OK, "%d from %d" % (self.coming[board], effective_height)

    def finish(self, height):
        starts_epoch = height % self._epoch_length == 0
        if starts_epoch:
            self._start_epoch()
        super().finish(height)
        if starts_epoch:
            self._emit_stakes()
        self.turn = self._pick_proposer()

    def _start_epoch(self):
        # Begins a new epoch, in which the moved stakes take effect.
        for board in self._boards:
            self.stakes[board] = self.coming[board]
        self.total = sum(self.stakes.values())
        self.free += self.leaving
        self.leaving = 0
        self._rescale_priorities()
        for board in self._boards:
            stake = self.stakes[board]
            self._write_numbers(_KEY_PREFIX + str(board), (stake, stake, self._priorities[board]))
        self._write_numbers(_PURSE_KEY, (self.free, 0))

    def _rescale_priorities(self):
        # Keeps priorities within twice the total, so that those built up under much larger stakes do not dominate.
        spread = max(self._priorities.values()) - min(self._priorities.values())
        ratio = (spread + 2 * self.total - 1) // (2 * self.total)
        if ratio > 1:
            for board in self._boards:
                self._priorities[board] //= ratio
        mean = sum(self._priorities.values()) // len(self._boards)
        for board in self._boards:
            self._priorities[board] -= mean

    def take_page(self, height, page, pages, data):
        next_page = super().take_page(height, page, pages, data)
        if next_page is not None and next_page >= pages:
            self._load_stakes()
        return next_page


class Stake(Vote):
    operations = Stakes.operations

    def open_store(self, node, stored):
        return Stakes(node, stored)

    def _reset(self):
        super()._reset()
        register = self.register
        self.total_weight = register.total
        self.voters = [(board, register.stakes[board]) for board in sorted(register.stakes)]
        if self.voting:
            self.node.emit(179, (register.next_height, register.turn))

    def proposer(self, round):
        """The first round goes by priority; later rounds rotate from there through all voters with stake."""
        turn = self.register.turn
        if not round:
            return turn
        ring = [board for board, stake in self.voters if stake]
        return ring[(ring.index(turn) + round) % len(ring)]


PROTOCOL = Stake


# Meanings, for firmware/schema.md:
# event bonded: The stake (voting weight) of `board` changes by `amount`, from log position `since` on.
# event staked: The stake of `board` in this epoch, and in the next one (`coming`). An epoch is a series of log
#   positions during which stakes are fixed. `priority` is the board's starting score in the rotation of proposers.
#   At each position every score grows by its board's stake; of the boards with stake, the highest scorer has the turn.
# event purse: The state of the purse, the reserve from which boards draw stake. `free` is in it now, and `leaving` has
#   been given up by boards and returns to it in the next epoch.
# event turn: `board` has the first turn to propose for this log position.
# operation bond: Raises a board's stake, which is its voting weight.
# operation unbond: Lowers a board's stake.
# option epoch: The number of log positions in an epoch, during which stakes (voting weights) are fixed.
# option unit: A voter's initial stake for each unit of its configured weight.
# option purse: The stake that no board holds at the start.
