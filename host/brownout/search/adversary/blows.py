"""Decides what exactly the adversary does to a board: which links it cuts, and which requests clients make.

The probabilities here apply to the seeds that have the means at all. They were tuned on the published bugs.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from random import Random
from string import digits

from ...config.campaign.file import FaultSpec
from .cues import Action
from .moves import Moves, make_fault
from .past import Past
from .setting import CLIENT_COUNT, LAST_CUT_TIMEOUTS, Setting
from .tactics import Means

CUT_TIMEOUTS = 2.0, 15.0  # the range of a cut's length, unless the next strike ends it
MAX_REQUESTS = 150  # more could fill a log that has room for the campaign's own load
REQUEST_BURST = 5
RESERVED_CLIENTS = 2  # the steady load leaves these for requests at cues
RECENT_COUNT = 4  # so many requests count as the latest

Boards = tuple[str, ...]


class Blows:
    """Chooses the faults and requests of each strike.

    habit, in several methods: draws the choices that strikes at the same sort of cue may have in common.
    """

    def __init__(self, setting: Setting, moves: Moves, past: Past, random: Random) -> None:
        self._setting, self._moves, self._past, self._random = setting, moves, past, random
        self._cut_off: Boards = ()  # the boards around which the last cut was made
        self._has_wiped = False
        specs = setting.mix.specs
        self._writes = [name for name in setting.mix.names if specs[name].is_write and specs[name].again]
        self._reads = [name for name in setting.mix.names if not specs[name].is_write]

    def uses(self, means: Means, probability: float, habit: Random | None = None) -> bool:
        return (habit or self._random).random() < probability and means in self._setting.means

    def is_cut_off(self, board: str) -> bool:
        return board in self._cut_off and bool(self._moves.active_cuts)

    def strike(self, board: str, actions: Sequence[Action], habit: Random) -> None:
        """actions: of the step that the board is taking; none if it is taking none."""
        random, moves = self._random, self._moves
        is_restart = self.uses(Means.RESTARTS, self._setting.restart_share, habit)
        if is_restart:
            self._restart(board, habit)
        # A restart alone leaves the last cut in place, so a board may forget what only one other knows too.
        if not is_restart or habit.random() < 0.4:
            timeouts = math.exp(random.uniform(*map(math.log, CUT_TIMEOUTS)))
            if not self._setting.strikes_at_cues:  # a chase or a patient seed waits for another board to take over
                timeouts = max(CUT_TIMEOUTS)
            self.cut_links(board, actions, habit, round(timeouts * self._setting.timeout_ms))
        if self.uses(Means.DOUBLES, 0.8, habit):
            doubles = make_fault("duplicate", parameters={"to": (board,), "copies": 1})
            moves.cut(doubles, 3 * self._setting.transit_ms)  # briefly: answers to doubles are doubled again
        if self.uses(Means.LATE_COPIES, 0.5):
            self._past.copy_old_messages(random.choice(moves.boards))
        # What a board takes on behind a cut makes its state differ. The answer of another shows a recovery.
        if self.uses(Means.REQUESTS, 0.6, habit):
            for _request in range(habit.choice((1, 1, 2, 4))):
                self.request(board)
        if self._setting.mix.names and moves.request_count < MAX_REQUESTS and not self._is_request_waiting((board,)):
            is_write = self._writes and (self.uses(Means.REQUESTS, 0.3) or Means.PATIENCE in self._setting.means)
            name = random.choice(self._writes) if is_write else self._setting.mix.draw_name(random)
            self._send_request(random.choice(self._list_others(board)), name, 0)

    def _is_request_waiting(self, struck_boards: Boards) -> bool:
        """Whether one of the latest requests is waiting at another board."""
        latest = (pending for _entry, pending in self._moves.started_requests[-RECENT_COUNT:])
        return any(not pending.has_ended and pending.operation.board not in struck_boards for pending in latest)

    def _list_others(self, board: str) -> list[str]:
        return [other for other in self._moves.boards if other != board]

    def _restart(self, board: str, habit: Random) -> None:
        everybody = self._moves.boards
        boards = habit.choices(([board], [self._random.choice(self._list_others(board))], everybody), (6, 3, 1))[0]
        # A power cut takes longer than a reset, but can fall inside a step. That matters only for a program, which may
        # store after it has sent.
        is_inside_step = self._setting.campaign.subject.stores_by_itself and habit.random() < 0.8
        self._moves.restart(boards, "cut" if is_inside_step else "reset")

    def wipe(self, board: str, for_ms: int) -> None:
        """Erases the board's journal. Half of the time it then finds itself alone, and must act on its own."""
        self._has_wiped = True
        self._moves.heal()
        self._moves.restart([board], "wipe")
        if self._random.random() < 0.5:
            self._cut_off = (board,)
            self._moves.cut(make_fault("split", groups=((board,), tuple(self._list_others(board)))), for_ms)

    # Links.

    def cut_links(self, board: str, actions: Sequence[Action], habit: Random, for_ms: int) -> None:
        """Heals all links, and cuts some or all of those between the board, or a few boards, and the rest."""
        random, moves, others = self._random, self._moves, self._list_others(board)
        near = [board]
        if len(others) > 1 and self.uses(Means.COMPANIONS, 0.5 if len(others) > 2 else 0.2, habit):
            near += random.sample(others, random.choice((1, random.randint(1, len(others) - 1))))
        self._cut_off = tuple(sorted(near))
        far = tuple(other for other in others if other not in near)
        moves.heal()
        after_ms = 0
        if actions and self.uses(Means.BROADCAST_CUTS, 0.4, habit):
            # What the board is sending now reaches some of the others, or all. Only then does the cut begin.
            after_ms = self._setting.transit_ms
            if deaf := tuple(sorted(random.sample(others, random.randrange(len(others))))):
                moves.cut(make_fault("one_way", parameters={"from": (board,), "to": deaf}), after_ms)
        moves.cut(self._draw_cut(self._cut_off, far, actions, habit), for_ms, after_ms)

    def _draw_cut(self, near: Boards, far: Boards, actions: Sequence[Action], habit: Random) -> FaultSpec:
        if self.uses(Means.CUTS_BY_KIND, 0.4, habit) and (sorts := self._past.list_sorts(self._moves.boards)):
            is_outward = habit.random() < 0.6
            ends = {"from": near, "to": far} if is_outward else {"from": far, "to": near}
            sent_now = [sort for sort in sorts if (Means.MESSAGE_CUES, sort) in actions]
            sort = habit.choice(sent_now if sent_now and is_outward and habit.random() < 0.6 else sorts)
            return make_fault("drop", sort, parameters=ends if habit.random() < 0.7 else {})
        return make_fault("split", groups=(near, far))

    def lay_siege(self) -> Boards:
        """Cuts off a minority for as long as the others may stall, and heals all else. Returns those others.

        This is for boards that have not recovered from a strike. It returns none if the cuts are reason enough for
        that, or if this seed lays no sieges.
        """
        moves, voters = self._moves, self._moves.boards[: self._setting.campaign.voters]
        minority_size = (len(voters) - 1) // 2
        cuts = [move.spec for move in moves.active_cuts]
        is_due = not cuts or (cuts[0].kind == "split" and len(self._cut_off) <= minority_size)
        # A board that has lost its journal may never vote again, so the others could be no majority.
        if self._has_wiped or not self.uses(Means.SIEGES, 1.0 if is_due else 0.3):
            return ()
        # The boards that were struck last stay away, and others fill the minority up.
        ranked = sorted(self._random.sample(voters, len(voters)), key=lambda board: board not in self._cut_off)
        self._cut_off = tuple(sorted(ranked[:minority_size]))
        majority = tuple(board for board in moves.boards if board not in self._cut_off)
        moves.heal()
        moves.cut(make_fault("split", groups=(self._cut_off, majority)), self._setting.siege_ms)
        return majority

    def make_last_cut(self) -> None:
        """Cuts off the boards of the last strike until the end, or another board, and heals all else."""
        moves = self._moves
        if not (moves.active_cuts and self._cut_off) or self._random.random() < 0.75:
            self._cut_off = (self._random.choice(moves.boards),)
        others = tuple(board for board in moves.boards if board not in self._cut_off)
        moves.heal()
        moves.cut(make_fault("split", groups=(self._cut_off, others)), self._setting.last_cut_ms)

    def make_last_request(self, busiest: str | None) -> None:
        """Boards beside the last cut miss what this request leads to, and no later one tells them so."""
        random, setting = self._random, self._setting
        others = [board for board in self._moves.boards if board not in self._cut_off]
        asked = busiest if busiest in others and random.random() < 0.75 else random.choice(others)
        others.remove(asked)
        if others:
            laggards = tuple(sorted(random.sample(others, random.randint(1, len(others)))))
            ahead = tuple(sorted({asked, *others} - {*laggards}))
            for_ms = round(random.choice((0.2, 0.5, LAST_CUT_TIMEOUTS)) * setting.timeout_ms)
            self._moves.cut(make_fault("split", groups=(laggards, ahead)), for_ms)
        if setting.mix.names:
            self._send_request(asked, random.choice(self._writes or setting.mix.names), 0)

    def begin_last_exchange(self) -> None:
        """Asks a board that has served a write before, since the others may leave writes to a leader."""
        mix, started = self._setting.mix, self._moves.started_requests
        served = [pending.operation.board for _entry, pending in started if pending.operation.status == "ok"]
        if mix.names:
            board = self._random.choice(served or self._moves.boards)
            self._send_request(board, self._random.choice(self._writes or mix.names), 0)

    def make_last_restart(self, board: str) -> None:
        self._moves.restart([board], "cut" if self._setting.campaign.subject.stores_by_itself else "reset")

    # Requests.

    def request(self, board: str, *, is_steady: bool = False) -> None:
        mix, moves = self._setting.mix, self._moves
        # A request makes boards act, which gives cues for more requests. Those would take most of a run's time.
        budget = CLIENT_COUNT + REQUEST_BURST + self._setting.requests_per_ms * moves.next_ms
        if mix.names and moves.request_count < min(budget, MAX_REQUESTS):
            self._send_request(board, mix.draw_name(self._random), RESERVED_CLIENTS * is_steady)

    def write_beside_cut(self) -> None:
        """Asks a board that is not cut off for a write, unless one of the latest requests is still waiting there."""
        board = self._random.choice(self._moves.boards)
        is_allowed = self._writes and self._moves.request_count < MAX_REQUESTS
        if is_allowed and not self.is_cut_off(board) and not self._is_request_waiting(self._cut_off):
            self._send_request(board, self._random.choice(self._writes), 0)

    def read_behind_cut(self) -> None:
        """Asks a board that is cut off for what the others have written last. It cannot know, so it must not answer."""
        moves = self._moves
        written_keys = [
            entry.key
            for entry, pending in moves.started_requests[-RECENT_COUNT:]
            if pending.operation.status == "ok" and entry.operation in self._writes
        ]
        if written_keys and self._reads and moves.active_cuts and self.uses(Means.REQUESTS, 1.0):
            board, name = self._random.choice(self._cut_off), self._random.choice(self._reads)
            self._send_request(board, name, 0, key=written_keys[-1])

    def request_in_siege(self, board: str) -> None:
        """Often a write, since a read may need no majority. Of any key, since some may live on the minority."""
        names = self._writes if self._writes and self._random.random() < 0.4 else self._setting.mix.names
        self._send_request(board, self._random.choice(names), 0, has_any_key=True)

    def count_served_writes(self, first_index: int = 0) -> int:
        """How many writes have succeeded from this index on, or how many requests if the load has no writes."""
        return sum(
            pending.operation.status in ("ok", "mismatch") and (entry.operation in self._writes or not self._writes)
            for entry, pending in self._moves.started_requests[first_index:]
        )

    def _send_request(
        self, board: str, name: str, reserved_count: int, *, has_any_key: bool = False, key: str | None = None
    ) -> None:
        """key: replaces the one that is drawn, unless the operation makes keys of another form."""
        moves, mix = self._moves, self._setting.mix
        clients = moves.workload.list_idle_clients()
        if len(clients) <= reserved_count:
            return
        client = self._random.choice(clients)
        context = moves.workload.describe_client(client, self._random, name)
        name, drawn_key = mix.draw_request(name, context, has_any_key)
        if key is None or key.rstrip(digits) != drawn_key.rstrip(digits):
            key = drawn_key
        moves.request(client, name, key, mix.choose_board(name, client, board, moves.boards))
