"""Membership with local health: Lifeguard (Dadgar, Phillips, Currey, arXiv 1707.00788, 2018) on top of membership.py.

A slow board misses answers that arrived in time, and with plain SWIM it then suspects healthy boards. With Lifeguard it
doubts itself first; see lifeguard.md. List it in `protocols` instead of membership, on all boards.
"""

from . import const, schema
from .membership import Membership

NAME = "membership"  # the name by which other protocols look it up
MESSAGES = ((184, "nack", "probe:u target:u updates:[uuu]8"),)
OPTIONS = "suspicion_most:6:1:20 health_most:8:1:16"

_NACK = const(184)
_SUSPECT = const(1)
_SUSPECTED_BY_ME = const(3)  # a state in updates: suspected because the sender's own probe failed
_CONFIRMATIONS = const(3)
# log(c + 1) / log(4) in thousandths: how far c confirmations shorten the time-out
_SHORTENING_PERMILLE = (0, 500, 792, 1000)
_MAX_PENDING_NACKS = const(8)  # pending NACKs; beyond that, the oldest is dropped


class Lifeguard(Membership):
    kinds = Membership.kinds + (_NACK,)

    def __init__(self, node, stored):
        options = node.config.options_of("lifeguard", OPTIONS)
        self._max_suspicion_factor = options["suspicion_most"]
        self._max_health = options["health_most"]
        # suspect's index -> [since when, boards that confirmed it, whether this board's probe did]
        self._suspicions = {}
        self._pending_nacks = []  # NACKs to send as a helper: (when, requester, its probe number, target, own ping)
        self._helper_count = 0  # helpers asked in the current probe
        self._nack_count = 0
        super().__init__(node, stored)

    # Local health.

    def _adjust_health(self, change):
        self.health = max(0, min(self._max_health, self.health + change))

    def _end_period(self):
        if self._target is not None:
            if self._answered:
                self._adjust_health(-1)
            elif self._helper_count:
                # a missing NACK suggests that the problem is local
                self._adjust_health(self._helper_count - self._nack_count)
            else:
                self._adjust_health(1)
        previous_state = self._states[self._target] if self._target is not None else None
        super()._end_period()
        if previous_state == 0 and self._states[self._target] == _SUSPECT:
            self._suspicions[self._target][2] = True
        self._helper_count = self._nack_count = 0

    def _ask_helpers(self):
        target = self._boards[self._target]
        self._helper_count = min(3, len([board for board in self.alive() if board != target]))
        super()._ask_helpers()

    def _incarnate(self, incarnation):
        if self._incarnations[self._me]:
            self._adjust_health(1)  # this board is refuting a suspicion of itself
        super()._incarnate(incarnation)

    # Suspicion.

    def _suspicion_ms(self, index):
        confirmed = self._suspicions[index][1] if index in self._suspicions else ()
        needed = min(_CONFIRMATIONS, max(0, len(self._boards) - 2))
        min_ms = self.node.config.suspicion_ms
        if not needed:
            return min_ms
        # Confirmations that a cluster of three or four boards can never provide count as given.
        permille = _SHORTENING_PERMILLE[min(len(confirmed), needed) + _CONFIRMATIONS - needed]
        return self._max_suspicion_factor * min_ms - (self._max_suspicion_factor - 1) * min_ms * permille // 1000

    def _change(self, index, state, incarnation):
        if state == _SUSPECT:
            self._suspicions[index] = [self.node.now_ms, [], False]
        elif index in self._suspicions:
            del self._suspicions[index]
        super()._change(index, state, incarnation)

    def _records(self, indexes):
        locally_suspected = [index for index in self._suspicions if self._suspicions[index][2]]
        return [
            (
                self._boards[index],
                _SUSPECTED_BY_ME if index in locally_suspected else self._states[index],
                self._incarnations[index],
            )
            for index in indexes
        ]

    def _hear_from(self, peer, updates):
        suspects = [(board, incarnation) for board, state, incarnation in updates if state == _SUSPECTED_BY_ME]
        swim_updates = [
            (board, _SUSPECT if state == _SUSPECTED_BY_ME else state, incarnation)
            for board, state, incarnation in updates
        ]
        self._hear(swim_updates)
        for board, incarnation in suspects:
            index = self._index.get(board)
            if index in self._suspicions and self._incarnations[index] == incarnation:
                self._confirm_suspicion(index, peer)

    def _confirm_suspicion(self, index, peer):
        since_ms, confirmed, _ = self._suspicions[index]
        if peer in confirmed or len(confirmed) >= _CONFIRMATIONS:
            return
        confirmed.append(peer)
        self._left[index] = self._copies  # gossip it again
        self._deadlines[index] = since_ms + self._suspicion_ms(index)
        self._due = min(self._due, self._deadlines[index])

    # Messages.

    def on_message(self, source, kind, fields):
        peer = self._index.get(source)
        if peer is None:
            return
        if kind == _NACK:
            self._hear_from(peer, fields[-1])
            if fields[0] == self._probe and self._index.get(fields[1]) == self._target:
                self._nack_count += 1
            return
        super().on_message(source, kind, fields)
        if kind == schema.PING_REQUEST and self._relays and self._relays[-1][1:3] == (peer, fields[0]):
            due_ms = self.node.now_ms + self.node.config.probe_timeout_ms * 4 // 5
            self._pending_nacks = self._pending_nacks[1 - _MAX_PENDING_NACKS :]
            self._pending_nacks.append((due_ms, peer, fields[0], fields[1], self._relays[-1][0]))
            self._due = min(self._due, due_ms)

    def on_tick(self):
        now_ms = self.node.now_ms
        for nack in [nack for nack in self._pending_nacks if now_ms >= nack[0]]:
            self._pending_nacks.remove(nack)
            if [relay for relay in self._relays if relay[0] == nack[4]]:  # the target has not answered
                self._send(nack[1], _NACK, (nack[2], nack[3]))
        super().on_tick()
        for nack in self._pending_nacks:
            self._due = min(self._due, nack[0])


PROTOCOL = Lifeguard


# Meanings, for firmware/schema.md:
# message nack: Answers `ping_request`: `target` has not answered the sender either.
# option suspicion_most: An upper limit on the time that a suspected board gets to show that it is alive, in multiples
#   of `suspicion_ms`.
# option health_most: The limit of a score that a board raises when it seems to be slow itself. The board multiplies the
#   period and timeout of its pings by this score plus 1, so that it is less likely to suspect healthy boards.
