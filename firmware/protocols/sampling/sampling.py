"""Snowball: boards agree on one value per key by repeatedly polling a few others at random (Team Rocket et al., 2019).

Each board prefers one value for a key. A poll asks `k` boards for their preference, and a value that `alpha` of them
name wins the poll. The board prefers the value with the most wins, and accepts one that wins `beta` polls in a row.
If no value can win, as when five boards are divided three to two, boards go over to the commonest one.
sampling.md gives the options, the limits and the probability of an error.

Preferred and accepted values are persisted before anybody hears of them; a reboot loses only the counts of polls. An
accepted value must never change, and a client must not be told a value before it is accepted.
"""

import hashlib

from . import codec, schema
from .errors import ConfigError

# Kinds of messages.
QUERY = 144
ANSWER = 145
KNOWN = 146
# Operations of clients. Messages, operations and events are numbered independently.
CHOOSE = 144
CHOSEN = 145

# Rows of (number, name, fields). schema.py lists the types: u is an unsigned integer, k a key, t a text.
MESSAGES = (
    (QUERY, "sample_query", "poll:u key:k value:t"),  # value: what the asker prefers
    (ANSWER, "sample_answer", "poll:u key:k value:t"),
    (KNOWN, "sample_known", "preferred:[kt]40"),  # for boards that have not heard of these keys
)
EVENTS = (
    (144, "preferred", "key:k value:t polls:u"),
    # unclear: how many of the polls had no outcome. since: the last poll whose outcome differed from the one before.
    (145, "accepted", "key:k value:t polls:u unclear:u since:u"),
)
OPERATIONS = (
    # `choose` is answered ok if its value was accepted, and otherwise mismatch, with the accepted value.
    (CHOOSE, "choose", {"value": "colour", "weight": 4, "edges": ("red", "green", "blue")}),
    (CHOSEN, "chosen", {"value": None, "closing": True}),
)
OPTIONS = "k:5:1:20 alpha:4:1:20 beta:8:1:200 query_ms:600:10:60000 keys:16:1:64"  # name:default:minimum:maximum
# For the host only: which events the report shows as votes, and which one means that the shared state changed.
VOTES = (("preferred", "preferred", "key", "", "value"), ("accepted", "decision", "key", "", "value"))
ABOUT = {"changes": "accepted", "small": {"keys": 4}}

_JOURNAL_KEY = 0x23000  # first journal key. Each slot holds (key, preferred value, whether it is accepted)
_RECORD_SPEC = "kto"
_MAX_VALUES = 4  # per key whose wins are counted
_STUCK_POLLS = 8  # fully answered polls in a row without a winner, after which a board prefers the commonest value
_MAX_WAITERS = 16  # requests that may wait for an accepted value
_MAX_TIMEOUT_FACTOR = 16
_MAX_QUERIES = 48  # of all running polls. More fill the heap, and queue on the links until the polls time out
_MAX_KNOWN_BYTES = 440  # room for keys and values in a KNOWN message: MAX_MESSAGE less the longest header


class Decision:
    """The state of one key. `value` is the preferred value, and final once `accepted` is true."""

    def __init__(self, slot, value, accepted):
        self.slot = slot
        self.value = value
        self.accepted = accepted
        self.successes = {value: 0}  # value -> polls that it has won
        self.last = None  # the value that won last
        self.row = 0  # how many polls in a row it has won
        self.polls = 0
        self.unclear = 0  # polls that no value won
        self.change = (None, 0)  # the last outcome, and the poll that first had it: evidence, kept apart from `row`
        self.stuck = 0  # those since the last win that all boards answered
        self.poll = 0  # the number of the running poll, or 0
        self.asked = []  # boards that have not answered it yet
        self.answers = {}  # value -> how many boards have named it
        self.patience = 1  # factor of the time-outs; it doubles when a poll times out
        self.began_ms = 0  # when the poll began
        self.until_ms = 0  # when it times out
        self.again_ms = 0  # when its queries are resent


class Sampling:
    kinds = (QUERY, ANSWER, KNOWN)
    operations = (CHOOSE, CHOSEN)

    def __init__(self, node, stored):
        self.node = node
        self._random = node.random("sampling")
        options = node.config.options_of("sampling", OPTIONS)
        if not options["k"] < 2 * options["alpha"] <= 2 * options["k"]:
            raise ConfigError("options.sampling.alpha: %d; allowed: more than half of k, up to k" % options["alpha"])
        self._peers = [entry[0] for entry in node.config.roster if entry[0] != node.board]
        self.k = min(options["k"], len(self._peers))
        self.alpha = -(-options["alpha"] * self.k // options["k"])  # scaled to the actual k, and rounded up
        self._beta = options["beta"]
        self._query_ms = options["query_ms"]
        self._max_keys = options["keys"]
        self.keys = {}
        self._waiting = []  # (client, request, key, value)
        # of polls; random, so that answers to an earlier boot do not match
        self._poll_number = self._random.below(1 << 28)
        self._reported_digest = None
        self._last_gossiped_key = ""  # the last key in the previous KNOWN message
        self._max_polls = _MAX_QUERIES // max(1, self.k)
        self._last_polled_key = ""  # undecided keys take turns, beginning after this one
        for slot in range(self._max_keys):
            packed = stored.get(_JOURNAL_KEY + slot)
            if packed is not None:
                key, value, accepted = codec.unpack(_RECORD_SPEC, packed)
                self.keys[key] = Decision(slot, value, accepted)
        self._next_gossip_ms = self._random.below(node.config.sync_period_ms)
        self._next_digest_ms = self._random.below(node.config.digest_period_ms)

    def digest(self):
        """A hash of the accepted values, by which the host compares boards."""
        hasher = hashlib.sha256()
        for key in sorted(self.keys):
            if self.keys[key].accepted:
                hasher.update(codec.pack("kt", (key, self.keys[key].value)))
        return hasher.digest()[:8]

    # Clients.

    def on_command(self, client, request, operation, key, value, expected):
        decision = self.keys.get(key)
        if operation == CHOSEN:
            chosen = decision.value if decision is not None and decision.accepted else None
            self.node.reply(client, request, schema.OK, chosen, 0)
        elif value is None:
            self.node.reply(client, request, schema.REFUSED, None, 0)
        elif decision is None and len(self.keys) >= self._max_keys:
            self.node.reply(client, request, schema.FULL, None, 0)
        elif decision is not None and decision.accepted:
            self._reply_to_waiter((client, request, key, value), decision)
        elif len(self._waiting) >= _MAX_WAITERS:
            self.node.reply(client, request, schema.BUSY, None, 0)
        else:
            if (client, request, key, value) not in self._waiting:
                self._waiting.append((client, request, key, value))
            if decision is None:
                self._start_decision(key, value)
                self.node.send(schema.ALL, KNOWN, ([(key, value)],))

    def _reply_to_waiter(self, waiter, decision):
        status = schema.OK if waiter[3] == decision.value else schema.MISMATCH
        self.node.reply(waiter[0], waiter[1], status, decision.value, decision.polls)

    # Time.

    def on_tick(self):
        now_ms = self.node.now_ms
        self._advance_polls(now_ms)
        if now_ms >= self._next_gossip_ms:
            self._next_gossip_ms = now_ms + self.node.config.sync_period_ms
            for peer in self._random.sample(self._peers, 1):
                self._gossip_keys(peer)
        if now_ms >= self._next_digest_ms:
            self._next_digest_ms = now_ms + self.node.config.digest_period_ms
            digest = self.digest()
            if digest != self._reported_digest:
                self._reported_digest = digest
                accepted_count = len([key for key in self.keys if self.keys[key].accepted])
                self.node.emit(schema.DIGEST, ("sampling", 0, digest, accepted_count))

    def _advance_polls(self, now_ms):
        """Ends or repeats the polls that are overdue, and starts as many new ones as there is room for."""
        room = self._max_polls - len([key for key in self.keys if self.keys[key].poll])
        is_any_waiting = False
        for key in self._keys_after(self._last_polled_key):
            decision = self.keys[key]
            if decision.poll and now_ms >= decision.until_ms:
                decision.patience = min(2 * decision.patience, _MAX_TIMEOUT_FACTOR)
                self._end_poll(key, decision, None)
                room += 1
            elif decision.poll and now_ms >= decision.again_ms:
                self._send_queries(key, decision)
            if not decision.poll and not decision.accepted:
                is_any_waiting = is_any_waiting or not room  # later keys must not overtake it
                if not is_any_waiting:
                    room -= 1
                    self._last_polled_key = key
                    self._start_poll(key, decision)
        if not is_any_waiting:
            self._last_polled_key = ""

    def _keys_after(self, last_key):
        """All keys in order, beginning after that one and wrapping around."""
        keys = sorted(self.keys)
        return [key for key in keys if key > last_key] + [key for key in keys if key <= last_key]

    def _gossip_keys(self, peer):
        """Sends the next keys in turn, as many as fit, in case the peer has never been polled about them."""
        batch = []
        size = 0
        for key in self._keys_after(self._last_gossiped_key):
            entry = (key, self.keys[key].value)
            size += len(codec.pack("kt", entry))
            if size > _MAX_KNOWN_BYTES or len(batch) == 40:
                break
            batch.append(entry)
            self._last_gossiped_key = key
        if batch:
            self.node.send(peer, KNOWN, (batch,))

    # Messages.

    def on_message(self, source, kind, fields):
        if source not in self._peers:
            return
        if kind == KNOWN:
            for key, value in fields[0]:
                if key not in self.keys and len(self.keys) < self._max_keys:
                    self._start_decision(key, value)
            return
        poll, key, value = fields
        decision = self.keys.get(key)
        if kind == QUERY:
            if decision is None:
                if len(self.keys) >= self._max_keys:
                    return
                decision = self._start_decision(key, value)
            self.node.send(source, ANSWER, (poll, key, decision.value))
        elif decision is not None and poll == decision.poll and source in decision.asked:
            decision.asked.remove(source)
            answers = decision.answers
            answers[value] = answers.get(value, 0) + 1
            if answers[value] >= self.alpha:
                self._end_poll(key, decision, value)
            elif not decision.asked:
                self._end_poll(key, decision, None)

    # Polls.

    def _start_decision(self, key, value):
        used_slots = [decision.slot for decision in self.keys.values()]
        slot = 0
        while slot in used_slots:
            slot += 1
        decision = self.keys[key] = Decision(slot, value, False)
        self._prefer_value(key, decision, value)
        if not self._peers:
            self._accept_value(key, decision, value)
        return decision

    def _start_poll(self, key, decision):
        self._poll_number += 1
        decision.poll = self._poll_number
        decision.asked = self._random.sample(self._peers, self.k)
        decision.answers = {}
        decision.began_ms = self.node.now_ms
        decision.until_ms = self.node.now_ms + self._query_ms * decision.patience
        self._send_queries(key, decision)

    def _send_queries(self, key, decision):
        decision.again_ms = self.node.now_ms + self.node.config.resend_ms * decision.patience
        for peer in decision.asked:
            self.node.send(peer, QUERY, (decision.poll, key, decision.value))

    def _end_poll(self, key, decision, value):
        """Ends a poll. value: the one that at least alpha boards named, or None."""
        decision.poll = 0
        decision.polls += 1
        if value != decision.change[0]:
            decision.change = (value, decision.polls)
        if 2 * (self.node.now_ms - decision.began_ms) < self._query_ms * (decision.patience // 2):
            decision.patience //= 2  # the poll was fast, so shorten the time-outs again
        if value is None:
            decision.row = 0
            decision.unclear += 1
            decision.stuck += not decision.asked
            if decision.stuck >= _STUCK_POLLS:
                self._prefer_commonest(key, decision)
            return
        decision.stuck = 0
        successes = decision.successes
        self._count_successes(decision, value, successes.get(value, 0) + 1)
        # Two boards would swap their values for ever, so the lower one keeps its own until it accepts the other's.
        is_steady = len(self._peers) == 1 and self.node.board < self._peers[0]
        if value != decision.value and successes[value] > successes[decision.value] and not is_steady:
            self._prefer_value(key, decision, value)
        decision.row = decision.row + 1 if value == decision.last else 1
        decision.last = value
        if decision.row >= self._beta:
            self._accept_value(key, decision, value)

    def _count_successes(self, decision, value, count):
        """Makes room for a further value by forgetting the one with the fewest successes."""
        successes = decision.successes
        if value not in successes and len(successes) >= _MAX_VALUES:
            del successes[min([(successes[other], other) for other in successes if other != decision.value])[1]]
        successes[value] = count

    def _prefer_commonest(self, key, decision):
        """Goes by the last poll and the board's own preference. All boards break a tie in the same way."""
        decision.stuck = 0
        answers = decision.answers
        answers[decision.value] = answers.get(decision.value, 0) + 1
        value = max([(answers[other], other) for other in answers])[1]
        if value != decision.value:
            self._count_successes(decision, value, decision.successes[decision.value])
            self._prefer_value(key, decision, value)

    def _prefer_value(self, key, decision, value):
        decision.value = value
        self.node.persist(_JOURNAL_KEY + decision.slot, codec.pack(_RECORD_SPEC, (key, value, False)))
        self.node.emit(144, (key, value, decision.polls))

    def _accept_value(self, key, decision, value):
        decision.value = value
        decision.accepted = True
        self.node.persist(_JOURNAL_KEY + decision.slot, codec.pack(_RECORD_SPEC, (key, value, True)))
        self.node.emit(145, (key, value, decision.polls, decision.unclear, decision.change[1]))
        for waiter in self._waiting:
            if waiter[2] == key:
                self._reply_to_waiter(waiter, decision)
        self._waiting = [waiter for waiter in self._waiting if waiter[2] != key]


PROTOCOL = Sampling


# Meanings, for firmware/schema.md:
# message sample_query: Asks which value a board prefers for a key; `value` is the sender's preference.
# message sample_answer: Answers `sample_query` with the preferred value.
# message sample_known: Lists keys and preferred values, for boards that have not heard of those keys.
# event preferred: The board now prefers this value for the key.
# event accepted: The board has accepted this value as final, after `polls` polls of which `unclear` had no result. It
#   has won every poll from number `since` on. A reboot resets the counts.
# operation choose: Proposes a value for a key. The status is `mismatch` if another value is accepted.
# operation chosen: Reads the value that was accepted for a key.
# option k: The number of boards that a poll asks for their preferred value. If there are fewer other boards, it asks
#   them all, and `alpha` is scaled to match.
# option alpha: The number of boards that must name the same value for it to win a poll: more than half of `k`, and at
#   most `k`.
# option beta: The number of polls in a row that a value must win to be accepted.
# option query_ms: The initial timeout of a poll.
# option keys: The most keys that a board holds.
