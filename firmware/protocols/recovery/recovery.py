"""Restores a state that the host saved, page by page. It runs beside vote.py, which serves the pages for backups.

Only a board that is not voting accepts a state. A saved state lacks the board's later promises, so restoring does not
let it vote: it must be admitted through the log, like any board that lost its journal. The exception is a whole cluster
that restarts from one saved state under a new cluster number, so that no old promise or message counts. `from_height`
and `from_check` then identify that state in every board's configuration, and a board with the new cluster's genesis
votes once it has reached that height. This module must not touch the state of a voting board.
"""

from hashlib import sha256

from . import schema
from .catchup import is_own_genesis
from .errors import ConfigError, MessageError

RESTORE = 168
RESTORE_ANSWER = 169
RESTORED = 168
RESTORE_REFUSED = 169

MESSAGES = (
    # check: the first 8 bytes of SHA-256 over the data of all pages, the same in each message.
    (RESTORE, "restore", "height:u page:u pages:u check:d data:b"),
    # next: the board's next undecided height. page: the page that it wants next. refused: it rejects this state.
    (RESTORE_ANSWER, "restore_answer", "next:u page:u refused:o reason:t"),
)
EVENTS = (
    (RESTORED, "restored", "height:u check:d digest:d votes:o"),  # votes: true if the cluster restarts from it
    (RESTORE_REFUSED, "restore_refused", "height:u reason:t"),
)
# from_height: the height of the cluster's initial state, or 0 if empty. from_check: the first 62 bits of its check.
OPTIONS = "from_height:0:0:4611686018427387903 from_check:0:0:4611686018427387903"
ABOUT = {"restores": True}


def check_number(check):
    """Converts `check` to the form of the option from_check."""
    return int.from_bytes(check, "big") >> 2


class Recovery:
    """The progress of a restore. `_target_state` is the state's (height, check)."""

    kinds = (RESTORE,)
    operations = ()

    def __init__(self, node, stored):
        self.node = node
        self.vote = node.protocol("vote")
        if self.vote is None:
            raise ConfigError("protocols: recovery stands without vote; name vote before it")
        options = node.config.options_of("recovery", OPTIONS)
        self._initial_state = (options["from_height"], options["from_check"])
        # The board cannot have voted in this cluster below from_height, so it may vote on reaching that height.
        self._awaits_initial_state = (
            node.config.is_voter
            and self.vote.register.next_height < self._initial_state[0]
            and stored.get(schema.JOURNAL_STANDING) is None
            and is_own_genesis(node.config, stored)
        )
        self._target_state = None
        self._next_page = 0
        self._page_hasher = None

    def digest(self):
        return self.vote.digest()

    def on_tick(self):
        self._enable_voting_if_ready()

    def on_command(self, client, request, operation, key, value, expected):
        """No operation is served."""

    def on_message(self, source, kind, fields):
        if source < schema.FIRST_CLIENT:
            self.node._reject(source, "a board restores no other")
            return
        height, page, page_count, check, data = fields
        register = self.vote.register
        reason = self._rejection_reason(height, check)
        if reason is None and height > register.next_height:
            reason = self._accept_page(height, page, page_count, check, data)
        if reason is not None:
            self.node.emit(RESTORE_REFUSED, (height, reason))
        answer = (register.next_height, self._next_page, reason is not None, reason or "")
        self.node.send(source, RESTORE_ANSWER, answer)

    def _rejection_reason(self, height, checksum):
        if self.vote.voting:
            return "it votes: a saved state lacks what it has promised since"
        if (
            self.vote.register.next_height < self._initial_state[0]
            and (height, check_number(checksum)) != self._initial_state
        ):
            return "not the state that this cluster begins with"
        return None

    def _accept_page(self, height, page, page_count, checksum, data):
        # Takes one page. Returns the reason for rejecting the state, or None.
        register = self.vote.register
        if self._target_state != (height, checksum):
            self._reset_restore((height, checksum))
        if page != self._next_page:
            return None  # a duplicate; the answer names the page that is needed
        self._page_hasher.update(data)
        if page + 1 >= page_count and self._page_hasher.digest()[:8] != checksum:
            self._reset_restore(None)
            return "damaged: the pages are not those of the check"
        try:
            height_before = register.next_height
            next_page = register.take_page(height, page, page_count, data)
        except MessageError as error:
            self._reset_restore(None)
            return str(error)[:64]
        if next_page is None:
            self._reset_restore(None)  # a copy from a peer intervened
            return None
        self._next_page = next_page
        if next_page >= page_count:
            self.vote.superseded()
            self._enable_voting_if_ready()
            self.node.emit(schema.CAUGHT_UP, (height_before, height, 0))  # 0: not from a peer
            self.node.emit(RESTORED, (height, checksum, register.digest(), self.vote.voting))
        return None

    def _reset_restore(self, target_state):
        self._target_state = target_state
        self._next_page = 0
        self._page_hasher = sha256()
        self.vote.register.copy = None

    def _enable_voting_if_ready(self):
        if self._awaits_initial_state and self.vote.register.next_height >= self._initial_state[0]:
            self._awaits_initial_state = False
            self.vote.voting = True


PROTOCOL = Recovery


# Meanings, for firmware/schema.md:
# message restore: The host sends one page of a backup; `check` is a hash of all pages.
# message restore_answer: The board asks for the next page of a backup, or refuses the backup. It needs no more pages
#   once `next` has reached the backup's `height`.
# event restored: The board has taken over the state from a backup.
# event restore_refused: The board has refused a backup, for the given reason.
# option from_height: The log position of the backup that the cluster starts from, or 0 for none. `brownout restore`
#   sets it.
# option from_check: The first 62 bits of the hash of the backup that the cluster starts from.
