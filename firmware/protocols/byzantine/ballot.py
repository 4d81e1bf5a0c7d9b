"""One height of TetraBFT (Yu, Losa, Wang, arXiv 2405.02615): views, four phases of votes, and which values are safe.

The leader of a view proposes. A quorum (more than 2/3 of all weight) of votes in one phase lets a board vote in the
next, and a quorum in phase 4 decides. On entering a later view, a board reports its highest votes to all voters (proof)
and to the leader (suggestion). From these reports, the rules of the specification nano-o/tetrabft-tla (ShowsSafeAt,
ClaimsSafeAt) determine which values cannot conflict with an earlier view. No single board is trusted: a claim counts
only if it comes from a blocking set (more than 1/3 of all weight), which includes at least one honest board.

Votes name a value by its SHA-256. A board votes only for a value that it holds, and fetches any that it lacks. Each
vote is persisted before it is sent. This module must not apply values, and may use time only to resend messages and to
decide when to ask for the next view.
"""

from hashlib import sha256

from . import codec, const
from .errors import MessageError

PROPOSAL = 97  # message kinds; see byzantine.py
VOTE = 98
ASK = 99
PROOF = 100
SUGGESTION = 101
VALUE_FETCH = 102
_PROPOSED_EVENT = const(96)  # event kinds
_VOTED_EVENT = const(97)

_NO_VOTE = (-1, b"")  # no vote; -1 is below every view
_VALUE_SLOT_COUNT = const(8)  # journal slots for values; at most seven are in use
_BALLOT_KEY = const(0x20400)  # + 16 for odd heights
_RECORD_SPEC = "uu[iu]7"  # height, view, (view, slot) of each of `marks`
_MAX_VALUES = const(12)  # values in memory, plus one per voter; beyond that, unreferenced ones are dropped
_MAX_MISSING_VALUES = const(32)  # per view; each malicious board can name three values that do not exist
_MAX_TIMEOUT_STEPS = const(10)  # time-outs stop growing at this view
_MAX_VIEW = const(0x3FFFFFFF)  # more than a height that stays undecided for decades can have

# Indexes into `marks`: each phase's highest vote; the highest for another value in phases 1 and 2; own proposal.
_MARK_HIGHEST = const(0)  # + phase - 1
_MARK_OTHER = const(4)  # + phase - 1
_MARK_PROPOSED = const(6)


class Ballot:
    """The vote on one height. owner: its Byzantine. A `decided` ballot keeps voting, to help boards that lag."""

    def __init__(self, owner, height, stored=None):
        self.owner = owner
        self.node = owner.node
        self.height = height
        self._journal_key = _BALLOT_KEY + height % 2 * 16  # the journal key of its promises; its values follow
        self.view = 0
        self.asked = 0  # the highest view that this board has asked for
        self.marks = [_NO_VOTE] * 7
        self.decided = False
        self.values = {}  # value id -> value
        self.wanted = []  # ids of values to ask for
        self.assist_ms = 0  # a decided ballot resends until this time
        self._votes = ({}, {}, {}, {})  # by phase: board -> (view, value id) of its latest vote
        self._quorums = [None] * 4  # the latest quorum of each phase; None: must be recounted
        self._view_requests = {}  # board -> highest view that it asked for
        self._proposals = {}  # board -> (view, value id) of its latest proposal
        self._suggestions = {}  # leader only: board -> (view, highest vote-2, other vote-2, highest vote-3)
        self._proofs = {}  # board -> (view, highest vote-1, other vote-1, highest vote-4)
        self._slots = [b""] * _VALUE_SLOT_COUNT
        self._deadline_ms = None
        self._resend_ms = 0
        if stored is not None:
            self._restore_from_journal(stored)

    def _restore_from_journal(self, stored):
        journal_key = self._journal_key
        packed = stored.get(journal_key)
        if packed is None:
            return
        height, view, marks = codec.unpack(_RECORD_SPEC, packed)
        if height != self.height:
            return
        self.view = self.asked = view
        for index in range(7):
            if marks[index][0] >= 0:
                slot = marks[index][1]
                packed = stored.get(journal_key + 1 + slot)
                if packed is None:
                    self.owner.lose_standing()  # the board no longer knows what it promised
                    continue
                value_id = self._store_value(codec.unpack("b", packed)[0])
                self._slots[slot] = value_id
                self.marks[index] = (marks[index][0], value_id)
        board = self.node.board
        for phase in range(4):
            self._votes[phase][board] = self.marks[phase]
        if self.marks[_MARK_PROPOSED][0] >= 0:
            self._proposals[board] = self.marks[_MARK_PROPOSED]
        if view and max([mark[0] for mark in self.marks[:_MARK_PROPOSED]]) < view:
            self._record_local_reports()  # otherwise they were already sent, and cannot be reconstructed

    @property
    def begun(self):
        """Whether this board has taken part in this height, or has heard of it from a blocking set."""
        if self.view or self.asked or self.marks[0][0] >= 0 or self.marks[_MARK_PROPOSED][0] >= 0:
            return True
        senders = set(self._proposals) | set(self._view_requests)
        for votes in self._votes:
            senders |= set(votes)
        return self.owner.blocks(self.owner.weight_of(senders))

    def promised(self, value_id):
        """Whether this board voted for or proposed the value, and so has already found it valid."""
        for view, marked_id in self.marks:
            if view >= 0 and marked_id == value_id:
                return True
        return False

    # Messages. Each handler only records its message, and returns whether run() may now be able to make progress.

    def take_proposal(self, source, view, value):
        if source != self.owner.leader(self.height, view) or view > _MAX_VIEW:
            raise MessageError("proposal of view %d is not board %d's to make" % (view, source))
        previous = self._proposals.get(source, _NO_VOTE)
        value_id = sha256(value).digest()
        if previous[0] < view >= self.view:
            self._store_value(value)
            self._proposals[source] = (view, value_id)
        elif previous[0] == view and previous[1] != value_id:
            self.owner.heard(source, self.height, view, 0, value_id, previous[1])
            return False
        elif value_id in self.wanted:
            self._store_value(value)
        else:
            return False
        return True

    def take_vote(self, source, view, phase, value_id):
        if not 1 <= phase <= 4 or len(value_id) != 32:
            raise MessageError("vote of phase %d" % phase)
        votes = self._votes[phase - 1]
        previous = votes.get(source, _NO_VOTE)
        if previous[0] < view:
            votes[source] = (view, value_id)
            self._quorums[phase - 1] = None
            if phase < 4 and self._latest_quorum(phase, self.view)[0] > self.marks[phase][0]:
                return True
            return not self.decided and (
                self._deadline_ms is None or (phase == 4 and self._latest_quorum(4, 0)[0] >= 0)
            )
        if previous[0] == view and previous[1] != value_id:
            self.owner.heard(source, self.height, view, phase, value_id, previous[1])
        return False

    def take_ask(self, source, view):
        if view <= self._view_requests.get(source, 0):
            return False
        self._view_requests[source] = view
        return True

    def take_report(self, source, is_proof, fields):
        view = fields[0]
        report = (view, (fields[1], fields[2]), (fields[3], fields[4]), (fields[5], fields[6]))
        for vote in report[1:]:
            if not -1 <= vote[0] < view or len(vote[1]) != (0 if vote[0] < 0 else 32):
                raise MessageError("report of votes that view %d has not seen" % view)
        if report[2][0] >= 0 and (report[2][0] >= report[1][0] or report[2][1] == report[1][1]):
            raise MessageError("report of another vote that is none")
        reports = self._proofs if is_proof else self._suggestions
        if source in reports and reports[source][0] >= view:
            return False
        reports[source] = report
        return True

    def take_value(self, value):
        if sha256(value).digest() not in self.wanted:
            return False
        self._store_value(value)
        return True

    def _store_value(self, value):
        value_id = sha256(value).digest()
        if value_id in self.wanted:
            self.wanted.remove(value_id)
        if value_id not in self.values:
            if len(self.values) >= _MAX_VALUES + len(self.owner.weights):
                referenced_ids = [mark[1] for mark in self.marks] + [
                    proposal[1] for proposal in self._proposals.values()
                ]
                self.values = {
                    stored_id: self.values[stored_id] for stored_id in self.values if stored_id in referenced_ids
                }
            self.values[value_id] = value
        return value_id

    def _has_value_or_fetch(self, value_id):
        # Fetches the value if it is missing. If a quorum voted for it, at least one honest board holds it.
        if value_id in self.values:
            return True
        if value_id not in self.wanted and len(self.wanted) < _MAX_MISSING_VALUES:
            self.wanted.append(value_id)
            self.owner.broadcast(VALUE_FETCH, (self.height, value_id))
        return False

    # The state machine. Each transition is made as soon as the received messages allow it.

    def run(self):
        """Makes transitions until none is possible or the ballot is replaced."""
        while self.owner.ballots.get(self.height) is self and self._try_transition():
            pass

    def _try_transition(self):
        if not self.decided:
            view, value_id, weight = self._latest_quorum(4, 0)
            if view >= 0 and self._has_value_or_fetch(value_id):
                self._report_dissenting_messages(view, value_id)
                self.owner.decide(self.height, self.values[value_id], view, weight, False)
                return True
        for phase in (3, 2, 1):
            view, value_id, _ = self._latest_quorum(phase, self.view)
            if view > self.marks[phase][0] and self._has_value_or_fetch(value_id):
                if view > self.view:
                    self._enter_view(view)
                self._cast_vote(phase + 1, value_id)
                return True
        if self._try_view_change():
            return True
        if not self.decided and self._deadline_ms is None and self.asked <= self.view and self.begun_or_pending():
            self._set_deadline()
        if self.owner.leader(self.height, self.view) == self.node.board and self._try_propose():
            return True
        return self._try_first_vote()

    def _report_dissenting_messages(self, view, decided_id):
        # Reports messages of the deciding view for other values, which can expose an equivocating board.
        messages_by_phase = (self._proposals,) + self._votes
        for phase in range(5):
            for board in sorted(messages_by_phase[phase]):
                message_view, value_id = messages_by_phase[phase][board]
                if message_view == view and value_id != decided_id:
                    self.owner.heard(board, self.height, view, phase, value_id, None)

    def begun_or_pending(self):
        return self.begun or self.owner.has_pending(self)

    def _latest_quorum(self, phase, min_view):
        # Returns (view, value id, weight) of the phase's latest quorum in `min_view` or later; view -1 if none.
        latest = self._quorums[phase - 1]
        if latest is None:
            latest = (-1, b"", 0)
            votes = self._votes[phase - 1]
            for vote in set(votes.values()):
                weight = self.owner.weight_of([board for board in votes if votes[board] == vote])
                if vote[0] > latest[0] and self.owner.is_quorum(weight):
                    latest = vote + (weight,)
            self._quorums[phase - 1] = latest
        return latest if latest[0] >= min_view else (-1, b"", 0)

    def _try_view_change(self):
        # Joins a request for a later view once a blocking set (so an honest board) asks. Enters it once a quorum asks.
        requests = self._view_requests
        view_to_join = view_to_enter = 0
        for view in set(requests.values()):
            weight = self.owner.weight_of([board for board in requests if requests[board] >= view])
            if view > view_to_join and self.owner.blocks(weight):
                view_to_join = view
            if view > view_to_enter and self.owner.is_quorum(weight):
                view_to_enter = view
        if view_to_join > self.asked:
            self._request_view(view_to_join)
            return True
        if view_to_enter > self.view:
            self._enter_view(view_to_enter)
            return True
        return False

    def _request_view(self, view):
        self.asked = view
        self._deadline_ms = None
        self._view_requests[self.node.board] = view
        self.owner.broadcast(ASK, (self.height, view))

    def _enter_view(self, view):
        self.view = view
        self.wanted = []
        self.asked = max(self.asked, view)
        self._view_requests[self.node.board] = self.asked
        self._set_deadline()
        self._persist_promises()  # after reporting, the board must never vote in an earlier view
        self._record_local_reports()
        self.owner.entered(self.height, view)
        self._send_reports()

    def _set_deadline(self):
        step_count = min(self.view, _MAX_TIMEOUT_STEPS)
        options = self.owner.options
        self._deadline_ms = self.node.now_ms + options["view_timeout_ms"] + step_count * options["view_step_ms"]
        self._resend_ms = self.node.now_ms + self.node.config.resend_ms

    def _record_local_reports(self):
        marks = self.marks
        self._proofs[self.node.board] = (self.view, marks[0], marks[4], marks[3])
        self._suggestions[self.node.board] = (self.view, marks[1], marks[5], marks[2])

    def _send_reports(self):
        # Sends the reports as they were on entering the view, without this view's votes.
        proof = self._proofs.get(self.node.board)
        if proof is not None and proof[0] == self.view:
            self.owner.broadcast(PROOF, (self.height, self.view) + proof[1] + proof[2] + proof[3])
            leader = self.owner.leader(self.height, self.view)
            report = self._suggestions[self.node.board]
            if leader != self.node.board:
                self.owner.send(leader, SUGGESTION, (self.height, self.view) + report[1] + report[2] + report[3])

    def _try_propose(self):
        if self.marks[_MARK_PROPOSED][0] >= self.view or self._proposals.get(self.node.board, _NO_VOTE)[0] >= self.view:
            return False
        value_id = None
        if self.view == 0:
            value = self.owner.fresh_value(0)
            value_id = value and self._store_value(value)
        elif self.owner.is_quorum(self._weight_of_reports(self._suggestions)):
            value_id = self._choose_safe_value()
        if value_id is None:
            return False
        self._proposals[self.node.board] = self.marks[_MARK_PROPOSED] = (self.view, value_id)
        self._persist_promises()
        self.owner.broadcast(PROPOSAL, (self.height, self.view, self.values[value_id]))
        self.node.emit(_PROPOSED_EVENT, (self.height, self.view, value_id[:8]))
        return True

    def _choose_safe_value(self):
        # Prefers a reported value that is safe and valid; otherwise picks a new value, if that is safe.
        for board in sorted(self._suggestions):
            report = self._suggestions[board]
            if report[0] != self.view:
                continue
            for vote in (report[3], report[1], report[2]):
                if vote[0] >= 0 and self.is_safe(vote[1], self._suggestions) and self._has_value_or_fetch(vote[1]):
                    if self._is_valid_value(vote[1]):
                        return vote[1]
        value = self.owner.fresh_value(self.view)
        value_id = sha256(value).digest()
        return self._store_value(value) if self.is_safe(value_id, self._suggestions) else None

    def _try_first_vote(self):
        if self.marks[0][0] >= self.view:
            return False
        view, value_id = self._proposals.get(self.owner.leader(self.height, self.view), _NO_VOTE)
        if view != self.view or value_id not in self.values:
            return False
        if (view and not self.is_safe(value_id, self._proofs)) or not self._is_valid_value(value_id):
            return False
        self._cast_vote(1, value_id)
        return True

    def _is_valid_value(self, value_id):
        # A value is valid if its commands are known to come from their origins, or if an honest board voted for it.
        claimants = [
            board
            for board in self._proofs
            if value_id in (self._proofs[board][1][1], self._proofs[board][2][1], self._proofs[board][3][1])
        ]
        if self.promised(value_id) or self.owner.blocks(self.owner.weight_of(claimants)):
            return True
        return self.owner.is_known(self.values[value_id], self.view)

    def _weight_of_reports(self, reports):
        return self.owner.weight_of([board for board in reports if reports[board][0] == self.view])

    def is_safe(self, value_id, reports):
        """Whether no earlier view can decide a different value, judging by suggestions (rule 1) or proofs (rule 3).

        There must be an earlier view r (`earlier_view`) for which both of these hold:
        - A quorum cast no late vote (phase 3 or 4) after r, and none in r for another value.
        - A blocking set claims that the value is safe at r. A board claims this by an early vote (phase 2 or 1) for the
          value at r or later, or by two for different values, since the later one was safe regardless of earlier views.
        """
        view_reports = [(board, reports[board]) for board in reports if reports[board][0] == self.view]
        weight_of = self.owner.weight_of
        candidate_views = {0}
        for _, report in view_reports:
            if report[3][0] >= 0:
                candidate_views.add(report[3][0])
                candidate_views.add(report[3][0] + 1)
        for earlier_view in candidate_views:
            if earlier_view >= self.view:
                continue
            unopposed = []
            claimants = []
            for board, (_, highest, other, late) in view_reports:
                if late[0] < earlier_view or (late[0] == earlier_view and late[1] == value_id):
                    unopposed.append(board)
                if (highest[0] >= earlier_view and highest[1] == value_id) or other[0] >= earlier_view:
                    claimants.append(board)
            if self.owner.is_quorum(weight_of(unopposed)) and (
                earlier_view == 0 or self.owner.blocks(weight_of(claimants))
            ):
                return True
        return self.owner.is_quorum(weight_of([board for board, report in view_reports if report[3][0] < 0]))

    def _cast_vote(self, phase, value_id):
        previous = self.marks[phase - 1]
        if phase <= 2 and previous[0] >= 0 and previous[1] != value_id:
            self.marks[_MARK_OTHER + phase - 1] = previous
        self.marks[phase - 1] = (self.view, value_id)
        self._persist_promises()
        self._votes[phase - 1][self.node.board] = (self.view, value_id)
        self._quorums[phase - 1] = None
        self.owner.broadcast(VOTE, (self.height, self.view, phase, value_id))
        self.node.emit(_VOTED_EVENT, (self.height, self.view, phase, value_id[:8]))

    def _persist_promises(self):
        # Each value that a mark refers to keeps its journal slot, and the record stores the slot of each mark.
        journal_key = self._journal_key
        used_ids = [mark[1] for mark in self.marks if mark[0] >= 0]
        for value_id in used_ids:
            if value_id not in self._slots:
                slot = 0
                while self._slots[slot] in used_ids:
                    slot += 1
                self._slots[slot] = value_id
                self.owner.persist(journal_key + 1 + slot, codec.pack("b", (self.values[value_id],)))
        marks = [(mark[0], self._slots.index(mark[1]) if mark[0] >= 0 else 0) for mark in self.marks]
        self.owner.persist(journal_key, codec.pack(_RECORD_SPEC, (self.height, self.view, marks)))

    # Time.

    def on_tick(self):
        """Returns whether run() is needed. That includes every resend, in case an earlier step ran out of memory."""
        now_ms = self.node.now_ms
        needs_run = False
        if self._deadline_ms is not None and now_ms >= self._deadline_ms and not self.decided:
            if self.begun_or_pending():
                self._request_view(self.view + 1)
                needs_run = True
            else:
                self._deadline_ms = None  # nothing is pending any more, and the height has not begun
        if now_ms >= self._resend_ms and (now_ms < self.assist_ms if self.decided else self.begun_or_pending()):
            self._resend_ms = now_ms + self.node.config.resend_ms
            self._resend_messages()
            needs_run = True
        return needs_run

    def _resend_messages(self):
        # Resends all messages of the current view, until later ones supersede them.
        if self.asked:
            self.owner.broadcast(ASK, (self.height, self.asked))
        if self.view:
            self._send_reports()
        view, value_id = self.marks[_MARK_PROPOSED]
        if view == self.view:
            self.owner.broadcast(PROPOSAL, (self.height, view, self.values[value_id]))
        for phase in (1, 2, 3, 4):
            view, value_id = self.marks[phase - 1]
            if view == self.view:
                self.owner.broadcast(VOTE, (self.height, view, phase, value_id))
        for value_id in self.wanted:
            self.owner.broadcast(VALUE_FETCH, (self.height, value_id))
