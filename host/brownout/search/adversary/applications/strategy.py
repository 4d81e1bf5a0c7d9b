"""Decides when the adversary strikes at an application. It is a task of the simulator, and waits like any other.

A round begins with an ambush: the adversary picks something that boards do, and strikes when one of them next does it.
Up to two more blows follow, each while the last one is in place, or while its boards recover. Then clients read what
is left. A wait for a cue is short, and ends with a blow anyway, since this application may never give that cue.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Sequence
from random import Random

from ....util.clock import Clock
from ..cues import Action
from ..tactics import Means
from .blows import BURST_OPERATIONS, Blow, BlowKind, Blows, draw_between, vary_weights
from .clients import ApplicationClients
from .moves import ApplicationMoves
from .watch import CUE_MEANS, FIRST_MESSAGE, FIRST_WORK, ApplicationWatch, Sighting

# A later write often mends what a round has broken, so only the last round can show some bugs. Short attacks have more
# of those, and long ones spend less of their time on the start and the end of a run.
ROUND_COUNTS = (2, 3, 4, 6, 8)
BLOW_COUNTS = (1, 1, 2, 2, 2, 3)  # of a round
MEANS_WEIGHTS = (5.0, 2.0, 2.0, 2.0)  # of each of CUE_MEANS, as the aim of an ambush
EXACT_AIM_SHARE = 0.75  # of the ambushes: they wait for one action, and not for any rare one of its means
PATIENCES_MS = (2500, 5000, 10_000)  # a seed waits at most one of these times for a cue
ANSWER_MS = 1500  # the same, for the cues that a write brings about
HESITATION_SHARE, HESITATION_MS = 0.35, (5, 700)  # of the blows: they come so much after their cue
CONFLICT_SHARE, CONFLICT_MS = 0.35, 40  # of the writes before a blow: another follows within this time
WRITE_INSIDE_SHARE = 0.8  # of the blows
OWN_WRITE_SHARE = 0.7  # of the cuts in one board's save: the write is made at that board
OVERLAP_SHARE = 0.2  # of the further blows: they come while the last one is in place
EARLY_SHARE = 0.45  # of the others after a restart: they come at the first cue of a board, and not once all are back
REPEAT_SHARE = 0.7  # of the recoveries: recent writes are sent again
RECOVERY_MS = 6000  # the longest wait for boards to come back
SETTLING_MS = (100, 2000)  # how long boards are left alone then
DISPUTE_MS = 4000  # if boards then differ for so long, the attack ends
LOAD_GAPS_MS = (0, 0, 600, 250)  # a seed has a steady load with one of these mean gaps; none with 0
POLL_MS = 50


class ApplicationAdversary:
    """Plays the rounds of one attack.

    check_run: is called after each wait, and raises an exception if the run is to end.
    """

    def __init__(
        self,
        clock: Clock,
        moves: ApplicationMoves,
        watch: ApplicationWatch,
        blows: Blows,
        clients: ApplicationClients,
        random: Random,
        check_run: Callable[[], None],
    ) -> None:
        self._clock, self._moves, self._watch = clock, moves, watch
        self._blows, self._clients, self._random = blows, clients, random
        self._check_run = check_run
        self._means_weights = dict(zip(CUE_MEANS, vary_weights(MEANS_WEIGHTS, random), strict=True))
        self._patience_ms = random.choice(PATIENCES_MS)
        self._load_gap_ms = random.choice(LOAD_GAPS_MS)
        self._misses = Counter[object]()  # by an action or its means: how often it was awaited in vain

    def run(self) -> None:
        if self._load_gap_ms and self._clients.can_write:
            self._clock.start(self._make_steady_load, "the adversary's load")
        for rounds_left in reversed(range(self._random.choice(ROUND_COUNTS))):
            if not rounds_left:
                self._load_gap_ms = 0  # it would mend what the last round breaks
            self._play_round()
            if self._is_dispute_lasting():
                return

    def _is_dispute_lasting(self) -> bool:
        """Then the checks must see it, before a further write mends it."""
        if self._load_gap_ms:
            return False
        self._wait_while(lambda: self._watch.is_disputed, DISPUTE_MS)
        return self._watch.is_disputed

    def _make_steady_load(self) -> None:
        while self._load_gap_ms:
            board = self._random.choice(self._moves.boards)
            if self._random.random() < 0.5:
                self._clients.write([board])
            else:
                self._clients.read(board)
            self._clock.sleep(self._random.expovariate(1e3 / self._load_gap_ms))

    def _play_round(self) -> None:
        actor, blow = self._lay_ambush(), None
        struck_boards: set[str] = set()
        for _blow in range(self._random.choice(BLOW_COUNTS)):
            if blow is not None:
                actor = self._await_next_chance(blow)
            if self._random.random() < HESITATION_SHARE:
                self._sleep(draw_between(HESITATION_MS, self._random))
            if (blow := self._blows.strike(actor, blow)) is None:
                return
            struck_boards.update(blow.boards)
            self._ask_during(blow)
        self._await_recovery(sorted(struck_boards))
        self._sleep(draw_between(SETTLING_MS, self._random))
        for board in self._moves.boards:
            self._clients.read(board)
        self._sleep(POLL_MS * len(self._moves.boards))

    # Waits.

    def _sleep(self, duration_ms: float) -> None:
        self._clock.sleep(max(0.0, duration_ms) / 1e3)
        self._check_run()

    def _wait_while(self, condition: Callable[[], object], limit_ms: float) -> None:
        deadline_ms = self._moves.next_ms + limit_ms
        while condition() and self._moves.next_ms < deadline_ms:
            self._sleep(POLL_MS)

    def _await_cue(self, is_wanted: Callable[[Sighting], bool], limit_ms: float) -> str | None:
        """Returns the board that has given it, at that very instant. None if the time has run out."""
        boards: list[str] = []
        has_come = self._clock.signal()

        def on_sighting(sighting: Sighting) -> None:
            if not boards and is_wanted(sighting):
                boards.append(sighting.board)
                has_come.set()

        self._watch.listener = on_sighting
        has_come.wait(max(0.0, limit_ms) / 1e3)
        self._watch.listener = lambda _sighting: None
        self._check_run()
        return boards[0] if boards else None

    def _is_rare(self, sighting: Sighting) -> bool:
        return self._random.random() < sighting.rarity**2

    # The first blow of a round.

    def _lay_ambush(self) -> str:
        """Returns the board whose cue has come, or else any."""
        random, boards = self._random, self._moves.boards
        means, action = self._choose_aim()
        for after_ms in (0, random.randrange(CONFLICT_MS)) if random.random() < CONFLICT_SHARE else (0,):
            self._clients.write(boards, after_ms)

        def is_wanted(sighting: Sighting) -> bool:
            if action is None:
                return sighting.action[0] is means and self._is_rare(sighting)
            return sighting.action == action

        limit_ms = ANSWER_MS if self._clients.can_write and means is Means.WRITE_CUES else self._patience_ms
        actor = self._await_cue(is_wanted, limit_ms)
        if actor is None:
            self._misses[action or means] += 1
        return actor or random.choice(boards)

    def _choose_aim(self) -> tuple[Means, Action | None]:
        """All actions of a means are equally likely, however rare each is. Those that did not come lose weight."""
        random, usual_actions = self._random, self._watch.usual_actions
        seen_means = {means for means, _what in usual_actions} | self._watch.expected_means
        candidates = [means for means in CUE_MEANS if means in seen_means] or [Means.EVENT_CUES]
        weights = [self._means_weights[means] / (1 + self._misses[means]) ** 2 for means in candidates]
        (means,) = random.choices(candidates, weights)
        actions = [action for action in usual_actions if action[0] is means]
        if not actions or random.random() >= EXACT_AIM_SHARE:
            return means, None
        return means, random.choices(actions, [1 / (1 + self._misses[action]) ** 2 for action in actions])[0]

    # What comes with a blow, and after it.

    def _ask_during(self, blow: Blow) -> None:
        """Some boards miss these writes. A board behind a partition cannot know them, and so must not answer a read."""
        random, clients = self._random, self._clients
        others = [board for board in self._moves.boards if board not in blow.boards]
        if blow.kind is BlowKind.CUT_IN_BURST:
            self._write_until_cut(blow.boards)
            return
        if blow.kind is BlowKind.CUT_IN_SAVE:
            is_own_write = len(blow.boards) == 1 and random.random() < OWN_WRITE_SHARE
            clients.write(blow.boards if is_own_write else others or blow.boards, after_ms=1)
            return
        if not others or random.random() >= WRITE_INSIDE_SHARE:
            return
        length_ms = max(2, blow.until_ms - self._moves.next_ms)
        sides: list[Sequence[str]] = [others]
        if not blow.is_restart:
            choices: list[list[Sequence[str]]] = [sides, sides, [others, blow.boards], [blow.boards]]
            sides = random.choice(choices)
        for side in sides * random.choice((1, 1, 2)):
            clients.write(side, after_ms=draw_between((2, length_ms), random) // 2 + 1)
        if not blow.is_restart:
            clients.read(random.choice(blow.boards), after_ms=length_ms * 3 // 4)

    def _write_until_cut(self, boards: Sequence[str]) -> None:
        for _write in range(BURST_OPERATIONS):
            if self._moves.has_power(boards[0]):
                self._clients.write(boards)
                self._sleep(POLL_MS)

    def _await_next_chance(self, blow: Blow) -> str:
        """Returns the board at which the next blow of the round is aimed."""
        random, remaining_ms = self._random, blow.until_ms - self._moves.next_ms
        if blow.kind is BlowKind.LATE_MESSAGES:
            actor = self._await_cue(lambda one: one.board in blow.boards and self._is_rare(one), remaining_ms)
            return actor or random.choice(blow.boards)
        if random.random() < OVERLAP_SHARE and len(blow.boards) < len(self._moves.boards):
            actor = self._await_cue(lambda one: one.board not in blow.boards and self._is_rare(one), remaining_ms)
            return actor or random.choice(self._moves.boards)
        self._await_end_of_faults()
        if blow.is_restart and random.random() < EARLY_SHARE:
            return self._await_first_cue(blow.boards)
        if blow.is_restart:
            self._await_recovery(blow.boards)
            self._sleep(draw_between(SETTLING_MS, random) / 2)
            return random.choice(self._moves.boards)  # no write comes first, so that some board can miss the first
        # Boards that have been apart now learn what they have missed.
        return self._await_cue(self._is_rare, ANSWER_MS) or random.choice(self._moves.boards)

    def _await_end_of_faults(self) -> None:
        while self._moves.has_fault_in_place:
            self._sleep(POLL_MS)

    def _await_first_cue(self, boards: Collection[str]) -> str:
        """Of a board that has restarted: its first message, or the first thing that it shows or stores."""
        awaits_change = self._random.random() < 0.5

        def is_wanted(sighting: Sighting) -> bool:
            is_change = sighting.action[0] in (Means.WRITE_CUES, Means.OBSERVATION_CUES)
            is_first = is_change if awaits_change else sighting.action in (FIRST_MESSAGE, FIRST_WORK)
            return is_first and sighting.board in boards

        return self._await_cue(is_wanted, RECOVERY_MS / 2) or self._random.choice(sorted(boards))

    def _await_recovery(self, boards: Collection[str]) -> None:
        """A board that has just come back may answer before it has caught up, or take a repeat for a new request."""
        self._await_end_of_faults()
        self._wait_while(lambda: self._watch.starting_boards, RECOVERY_MS)
        for board in boards:
            self._clients.read(board)
        if self._random.random() < REPEAT_SHARE:
            self._clients.repeat_recent_writes()
