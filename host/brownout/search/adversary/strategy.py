"""Decides when the adversary acts, and on which board. blows.py decides what exactly it does.

For each sort of cue, a seed draws once how it reacts. So one seed always strikes at a new leader, and another never
does: a bug that needs the same blow twice gets it, and most of what the boards try goes far enough to matter. Other
seeds leave the strikes to a chase (chase.py), or strike only after a recovery. They use cues only for old messages and
for requests.

Nothing rare happens among boards that are left alone. So the adversary also strikes soon after they have recovered from
its last strike, which it knows from a request that they serve, or when it has waited for that in vain. A protocol's own
speed thus sets the pace.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any

from .blows import Blows
from .chase import Chase
from .cues import RECONNECTED, Action, Cue, CueFinder, CueSort
from .moves import Moves
from .past import Past
from .setting import Setting
from .tactics import Means, Tactics

# Times, in timeouts of the protocol.
POLL_TIMEOUTS = 0.2
PATIENCE_TIMEOUTS = 2.5, 4.0  # the range of the time for which it waits for a recovery
TAKE_OVER_FACTOR = 1.7  # for that range, in the styles that need another board to take over
AMBUSH_TIMEOUTS = 0.5  # how long it waits for a chosen board or action, before it strikes anyway
MAX_SIEGE_PAUSE_MS = 250  # between two requests
WIPE_MS, AFTER_WIPE_TIMEOUTS = 300, 3  # how long the board is off, and how long it is left alone then
# Factors for the probability of a strike at a cue.
MESSAGE_WEIGHT = 0.2  # a step that only sends has changed little
CUT_OFF_WEIGHT = 0.15  # what a board does behind a cut reaches nobody
FOLLOWER_WEIGHT = 0.3  # a board that only answers is one of several
FOLLOW_UP_WEIGHT = 0.5  # within a timeout of the last strike, so that not every strike cuts the one before short
DELAYED_SHARE = 0.25  # of the strikes at cues: they come a few steps later
MAX_DELAY_STEPS = 4
MAX_LAST_EXCHANGE_STEPS = 10  # the last restart hits the board that takes one of so many steps after the last request
STEADY_SHARE = 0.5  # of the load; the other requests come at cues


@dataclass(frozen=True)
class Reaction:
    """How one seed reacts to one sort of cue: the probability of each move, if the cue is rare."""

    strike: float
    copy: float
    request: float
    habit: int  # seeds the choices of half of the strikes at this cue, which are therefore alike


class Adversary:
    """Acts from its creation, when the campaign begins, until `is_over`. All links are healed by then."""

    def __init__(self, setting: Setting, tactics: Tactics, moves: Moves, random: Random) -> None:
        self.is_over = False
        self._setting, self._tactics, self._moves, self._random = setting, tactics, moves, random
        self._past = Past(setting, moves, random)
        self._blows = Blows(setting, moves, self._past, random)
        self._chase = Chase(random) if Means.CHASES in setting.means else None
        self._echo_share = random.choice((0.3, 1.0)) * (Means.ECHOES in setting.means)  # of the rare cues
        self._cues = CueFinder(setting.means, setting.timeout_ms)
        self._reactions: dict[CueSort | Action, Reaction] = {}
        self._end_ms = setting.length_ms
        # The means that are used only once, each with the time from which it takes the place of the next strike.
        self._due_times_ms = {
            means: random.uniform(0.1, 0.9) * setting.length_ms
            for means in (Means.LONG_CUT, Means.WIPE)
            if means in setting.means
        }
        self._is_waiting = False  # for the end of a siege, a long cut or a wipe, which no strike may disturb

        # What has happened since the last strike, and where the next is to come.
        self._round = 0  # counts the strikes; a timer of an earlier round does nothing
        self._last_strike_ms = 0
        self._sent_counts = Counter[str]()  # by board: the messages of those steps that changed its state
        self._fuses: dict[str, tuple[int, Reaction]] = {}  # board -> how many of its steps are to pass first
        self._busiest: str | None = None  # by those counts, of the boards that are not cut off
        self._victim: str | None = None
        self._awaited_action: Action | None = None
        self._steps_until_restart = 0  # of all boards, in the last exchange

        self._begin_round()
        if setting.mix.names:
            self._schedule_steady_request()
        moves.call_at(self._end_ms, self._end_if_due)

    def _end_if_due(self) -> None:
        if self._is_waiting or self._moves.next_ms <= self._end_ms:
            return
        if self._setting.last_cut_ms:
            self._wait()
            if self._setting.has_last_restart:
                self._moves.heal()
            else:
                self._blows.make_last_cut()
            latest_ms = self._moves.next_ms + self._setting.last_cut_ms - self._setting.silence_ms
            self._call_after(POLL_TIMEOUTS, self._begin_silence, latest_ms)
        else:
            self._end()

    def _begin_silence(self, latest_ms: int) -> None:
        """It waits for the earlier requests to end, since their clients would repeat them."""
        moves = self._moves
        if moves.next_ms < latest_ms and not all(pending.has_ended for _entry, pending in moves.started_requests):
            self._call_after(POLL_TIMEOUTS, self._begin_silence, latest_ms)
            return
        if self._setting.has_last_restart:
            self._steps_until_restart = self._random.randint(1, MAX_LAST_EXCHANGE_STEPS)
            self._blows.begin_last_exchange()
        else:
            self._blows.make_last_request(self._busiest)
        moves.call_at(moves.next_ms + self._setting.silence_ms, self._end)

    def _end(self) -> None:
        self._moves.heal()
        self.is_over = True

    def _call_after(self, timeouts: float, function: Callable[..., None], *arguments: Any) -> None:
        """Calls the function later, unless the adversary has struck again or finished by then."""
        current_round = self._round

        def call_if_current() -> None:
            if current_round == self._round and not self.is_over:
                function(*arguments)

        self._moves.call_at(self._moves.next_ms + round(timeouts * self._setting.timeout_ms), call_if_current)

    # Cues.

    def on_step(self, board: str, actions: Sequence[Action]) -> None:
        if self.is_over:
            return
        if self._steps_until_restart and actions:
            self._steps_until_restart -= 1
            if not self._steps_until_restart:  # no later request will repair what this restart breaks
                self._blows.make_last_restart(board)
        sent_count = sum(means is Means.MESSAGE_CUES for means, _what in actions)
        has_reconnected = RECONNECTED in actions
        has_changed = len(actions) > sent_count + has_reconnected
        if has_changed:
            self._sent_counts[board] += sent_count
            is_busier = self._busiest is None or self._sent_counts[board] > self._sent_counts[self._busiest]
            if is_busier and not self._blows.is_cut_off(board):
                self._busiest = board
        cue = self._cues.find_cue(board, actions, self._moves.next_ms, board == self._busiest)
        if self._is_waiting:
            return
        if cue is not None and self._echo_share and self._random.random() < self._echo_share * cue.rarity**2:
            self._past.begin_echoes(board)
        self._past.echo_if_due(board)
        is_in_grace = self._moves.next_ms - self._last_strike_ms < self._tactics.grace * self._setting.timeout_ms
        is_chased = has_changed and board == self._busiest and not is_in_grace
        if self._chase is not None and is_chased and self._chase.count_step(board, actions):
            self._strike(board, actions, self._find_reaction(actions[0]))
        elif cue is not None:
            self._strike_if_due(board, actions, cue, has_changed)
            self._disturb(board, cue, has_changed, has_reconnected)

    def _strike_if_due(self, board: str, actions: Sequence[Action], cue: Cue, has_changed: bool) -> None:
        reaction, draw = self._find_reaction(cue.sort), self._random.random
        if board in self._fuses:
            self._burn_fuse(board, actions)
        elif self._awaited_action in actions or (board == self._victim and has_changed):
            self._strike(board, actions, reaction)
        elif self._setting.strikes_at_cues and draw() < reaction.strike * self._weigh_cue(board, cue, has_changed):
            if draw() < DELAYED_SHARE:
                self._fuses[board] = self._random.randrange(MAX_DELAY_STEPS), reaction
            else:
                self._strike(board, actions, reaction)

    def _disturb(self, board: str, cue: Cue, has_changed: bool, has_reconnected: bool) -> None:
        """Now and then, meets the cue with old messages or with a request."""
        reaction, draw = self._find_reaction(cue.sort), self._random.random
        weight = cue.rarity**2 * (1 if has_changed or has_reconnected else MESSAGE_WEIGHT)
        if draw() < reaction.copy * weight:
            self._past.copy_old_messages(board)
        if draw() < reaction.request * weight or (has_reconnected and self._blows.uses(Means.REQUESTS, 0.5)):
            self._blows.request(board)

    def _weigh_cue(self, board: str, cue: Cue, has_changed: bool) -> float:
        weight = max(cue.rarity**2, self._tactics.frenzy) if has_changed else MESSAGE_WEIGHT * cue.rarity**3
        if self._blows.is_cut_off(board):
            weight *= CUT_OFF_WEIGHT
        elif board != self._busiest and Means.BUSIEST in self._setting.means:
            weight *= FOLLOWER_WEIGHT
        if self._moves.next_ms - self._last_strike_ms < self._setting.timeout_ms:
            weight *= FOLLOW_UP_WEIGHT
        return weight

    def _burn_fuse(self, board: str, actions: Sequence[Action]) -> None:
        step_count, reaction = self._fuses.pop(board)
        if step_count:
            self._fuses[board] = step_count - 1, reaction
        else:
            self._strike(board, actions, reaction)

    def _find_reaction(self, sort: CueSort | Action) -> Reaction:
        if sort not in self._reactions:
            self._reactions[sort] = self._draw_reaction()
        return self._reactions[sort]

    def _draw_reaction(self) -> Reaction:
        random = self._random
        return Reaction(
            strike=random.choice((0.3, 0.6, 1.0)) * (random.random() < self._tactics.cue_share),
            copy=random.choice((0.5, 1.0)) * self._blows.uses(Means.LATE_COPIES, 0.4),
            request=random.choice((0.5, 1.0)) * self._blows.uses(Means.REQUESTS, 0.3),
            habit=random.getrandbits(32),
        )

    # Rounds: a strike, and the wait for the boards to recover.

    def _strike(self, board: str, actions: Sequence[Action], reaction: Reaction) -> None:
        habit = Random(reaction.habit) if self._random.random() < 0.5 else self._random
        self._last_strike_ms = self._moves.next_ms
        self._begin_round()
        due = next((means for means, from_ms in self._due_times_ms.items() if from_ms <= self._moves.next_ms), None)
        if due is None:
            self._blows.strike(board, actions, habit)
            return
        del self._due_times_ms[due]
        if due is Means.WIPE:
            for_ms = WIPE_MS + AFTER_WIPE_TIMEOUTS * self._setting.timeout_ms
            self._blows.wipe(board, for_ms)
        else:
            # Some timeouts are long and not declared, such as one after which a record is forgotten.
            for_ms = round(self._random.uniform(0.2, 1.0) * self._setting.longest_cut_ms)
            self._blows.cut_links(board, actions, habit, for_ms)
        self._end_ms += for_ms
        self._wait()
        self._call_after(for_ms / self._setting.timeout_ms, self._resume)

    def _begin_round(self) -> None:
        self._round += 1
        self._sent_counts.clear()
        self._busiest = self._victim = self._awaited_action = None
        patience = self._random.uniform(*PATIENCE_TIMEOUTS)
        if self._chase is not None:
            self._chase.begin()
        if not self._setting.strikes_at_cues:
            patience *= TAKE_OVER_FACTOR
        deadline_ms = self._moves.next_ms + round(patience * self._setting.timeout_ms)
        # Answers that are on their way by now say nothing about this strike, so the count is taken a little later.
        self._call_after(POLL_TIMEOUTS, lambda: self._await_recovery(deadline_ms, self._count_served()))

    def _count_served(self) -> int:
        """A patient seed takes only a write as a recovery, since a board may answer a read by itself."""
        return self._blows.count_served_writes() if Means.PATIENCE in self._setting.means else self._moves.served_count

    def _await_recovery(self, deadline_ms: int, served_count: int) -> None:
        if self._count_served() > served_count:
            self._blows.read_behind_cut()
            self._call_after(POLL_TIMEOUTS + self._random.random() * self._tactics.respite, self._lay_ambush, True)
        elif self._moves.next_ms < deadline_ms:
            if Means.PATIENCE in self._setting.means:
                self._blows.write_beside_cut()
            self._call_after(POLL_TIMEOUTS, self._await_recovery, deadline_ms, served_count)
        elif majority := self._blows.lay_siege():
            self._wait()
            self._watch_siege(majority, self._moves.next_ms, len(self._moves.started_requests))
        else:
            self._lay_ambush(False)

    def _lay_ambush(self, has_recovered: bool) -> None:
        """The strike is to come at the next step of the busiest board, or at the next action of a random sort."""
        busiest = [
            board
            for board, _count in self._sent_counts.most_common()
            if has_recovered or not self._blows.is_cut_off(board)
        ]
        if busiest and self._blows.uses(Means.BUSIEST, 0.8):
            self._victim = busiest[0]
        elif self._cues.known_actions:
            self._awaited_action = self._random.choice(list(self._cues.known_actions))
        fallback = self._victim or self._random.choice(self._moves.boards)
        self._call_after(AMBUSH_TIMEOUTS, self._strike, fallback, (), self._draw_reaction())

    def _wait(self) -> None:
        self._round += 1
        self._is_waiting = True

    def _resume(self) -> None:
        self._is_waiting = False
        self._lay_ambush(True)
        self._moves.call_at(self._end_ms, self._end_if_due)

    def _watch_siege(self, majority: Sequence[str], from_ms: int, first_index: int) -> None:
        """Keeps a minority away until the others have served a write. If they never do, the run ends with a stall."""
        waited_ms = self._moves.next_ms - from_ms
        if self._blows.count_served_writes(first_index) or waited_ms >= self._setting.siege_ms:
            self._resume()
            return
        self._blows.request_in_siege(self._random.choice(majority))
        # The longer it takes, the less often it asks, or all clients would be waiting.
        timeouts = 0.5 + min(waited_ms / 4, MAX_SIEGE_PAUSE_MS) / self._setting.timeout_ms
        self._call_after(timeouts, self._watch_siege, majority, from_ms, first_index)

    # The steady load.

    def _schedule_steady_request(self) -> None:
        pause_ms = round(self._random.expovariate(STEADY_SHARE * self._tactics.load) * self._setting.timeout_ms)
        self._moves.call_at(self._moves.next_ms + pause_ms, self._make_steady_request)

    def _make_steady_request(self) -> None:
        if self.is_over:
            return
        if not self._is_waiting:
            self._blows.request(self._random.choice(self._moves.boards), is_steady=True)
        self._schedule_steady_request()
