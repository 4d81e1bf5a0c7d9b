"""Makes rollouts: short runs of random faults, each from a fresh cluster or from a rare moment of an earlier one.

Each leaves some means out, and has its own rates. That is swarm testing (Groce et al., ISSTA 2012). The probabilities
here were tuned on the published bugs.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from random import Random

from .cluster import LASTING, LeanCluster, Setting
from .endings import Ending
from .links import WHOLE_PAST, Links
from .moments import Moment, Moments
from .relations import Relations
from .rules import QuickRules

FRESH_SHARE = 0.25  # of the picks
ROLLOUTS_PER_PICK = 3  # to reach a moment for the first time takes a replay, so several rollouts in a row begin there
OUTAGE_SHARE = 0.02  # of the rollouts: they leave a split alone for seconds, so that boards give up or forget
MAX_OUTAGE_MS = 8000
MAX_WAITING_CLIENTS = 6
CUE_SHARE = 0.35  # of the sorts of effect, at which a rollout may strike
CUE_DELAYS = (0, 0, 0, 1, 2, 4, 8)  # a strike comes so many messages after its cue


class Rollouts:
    """The maker of rollouts.

    settings: from which a fresh cluster draws one. timeouts_ms: the same for the pace of each, the longest first.
    """

    def __init__(
        self, cluster: LeanCluster, settings: Sequence[Setting], timeouts_ms: Sequence[int], random: Random
    ) -> None:
        """Raises SuspicionError if the boards do not start."""
        self.cluster, self._settings, self._timeouts_ms, self._random = cluster, settings, timeouts_ms, random
        # The longest wait is usually the timeout that matters most, but its rollouts also take longest.
        self._timeout_weights = [(1 if rank else 4) / ms**0.5 for rank, ms in enumerate(timeouts_ms)]
        cluster.begin(settings[0])
        self.rules, self._links, self.relations = QuickRules(cluster), Links(cluster, random), Relations(cluster)
        self.ending = Ending(cluster, self._links, self.rules, random)
        self.moments = Moments(cluster, self._links, self.relations, random)
        self._next_moments: list[Moment | None] = []
        self._total_timeouts, self._known_effects = 0.0, 0
        self._cued: tuple[int, int] | None = None  # a board to strike at, and after how many further messages
        self._effect_counts: dict[int, float] = {}  # by bit: roughly how often it has occurred
        self._restart_counts = Counter[tuple[str, ...]]()  # by what the restart loses
        load = settings[0].campaign.workload
        self._mix = dict(load.mix) if load.clients and load.operations_per_s else {}
        self._mix |= {"write": sum(self._mix.values()) or 1.0} if load.rumours_per_s else {}
        self._may_restart, self._may_split = {"reset", "cut"} <= self._links.allowed, "split" in self._links.allowed

    def roll_out(self) -> None:
        """Raises SuspicionError or BadLuckError."""
        cluster, random = self.cluster, self._random
        cluster.on_step = self._cued = None
        moment = self._begin()
        self._draw_tactics()
        cluster.on_step = self._on_step
        duration_ms = self._timeout_ms * random.choice((0, 0, 1, 2, 4) if moment else (2, 4, 8))
        if moment is not None:
            self._act_at(moment, duration_ms)
        if self._may_split and random.random() < OUTAGE_SHARE:
            self._make_outage()
        self._attack(duration_ms)

        # The ending then shows what these boards have lost.
        self._cue_bits = 0
        if self._may_restart and random.random() < (0.45 if self.moments.has_seen_damage else 0.2):
            for board in cluster.boards:
                if random.random() < 0.6:
                    self.moments.restart(board)
        self.ending.run(self._rank_boards(), 0.85 if any(self.relations.damage) else 0.7)

    def _begin(self) -> Moment | None:
        if not self._next_moments and self._random.random() > FRESH_SHARE:
            self._next_moments = [self.moments.pick()] * ROLLOUTS_PER_PICK
        moment = self._next_moments.pop() if self._next_moments else None
        if moment is None:
            self.moments.begin_afresh(self._random.choice(self._settings))
        else:
            self.moments.begin_at(moment)
        self._focus = 1 if moment is None else moment.focus
        return moment

    def _draw_tactics(self) -> None:
        """Rates are per timeout, and shares are of the strikes."""
        random, choose, links = self._random, self._random.choice, self._links
        self._timeout_ms = random.choices(self._timeouts_ms, self._timeout_weights)[0]
        # A cue is a sort of effect, or a rare step. The rarer it is, the likelier is a strike at its board.
        zeal, self._rarity_zeal = choose((0.2, 0.5, 1, 2)), choose((0, 0.02, 0.06))
        cues = [bit for bit in self._effect_counts if random.random() < CUE_SHARE]
        self._cue_chances = {bit: min(0.9, zeal * self._total_timeouts / self._effect_counts[bit]) for bit in cues}
        self._cue_bits = sum(cues)
        self._grace_ms, self._calm_until_ms = choose((0, 0.3, 1)) * self._timeout_ms, 0.0
        self._change_rate, self._request_rate = choose((0.05, 0.15, 0.4)), choose((0.3, 1, 1, 3, 6))
        self._echo_rate = links.may_echo * choose((0, 0, 0.5, 2))
        self._echo_share = links.may_echo * choose((0, 0.3, 0.8))
        restart_shares = (0, 0.1, 0.4, 0.8) if self.moments.has_seen_damage else (0, 0, 0.1, 0.4)
        self._restart_share = self._may_restart * choose(restart_shares)
        self._lag_ms = ("hold" in links.allowed) * choose((0, 0, 0, 0.1, 0.3)) * self._timeout_ms
        links.draw_noise()
        all_keys = self.cluster.setting.campaign.workload.keys
        self._key_count = min(all_keys, choose((1, 1, 2, all_keys)))
        self._weights = [weight * choose((0.25, 1, 1, 4)) for weight in self._mix.values()]
        self.ending.timeout_ms, self.ending.key_count = self._timeout_ms, self._key_count

    def _rank_boards(self) -> list[int]:
        """The first are to form a quorum. It mostly has a damaged board, and lacks one that is ahead or active."""
        random, relations = self._random, self.relations
        boards = random.sample(self.cluster.boards, len(self.cluster.boards))
        if random.random() < 0.3:
            boards.sort(key=lambda board: board in self._links.minority)
        if random.random() < 0.5:
            boards.sort(key=relations.count_leads)
        if random.random() < 0.5:
            boards.sort(key=lambda board: board == self._focus)
        if random.random() < 0.7:
            boards.sort(key=lambda board: not relations.damage[board - 1])
        return boards

    # Cues.

    def _on_step(self, board: int, path: int, effects: int) -> None:
        hit_count = self.moments.note_step(board, path, effects)
        if new_effects := effects & ~self._known_effects:
            self._effect_counts |= {bit: 1.0 for bit in self.cluster.bits.values() if bit & new_effects}
            self._known_effects |= effects
        if self._cue_bits and effects & (self._cue_bits | LASTING):
            self._draw_cue(board, effects, hit_count)

    def _draw_cue(self, board: int, effects: int, hit_count: int) -> None:
        draw, is_calm = self._random.random, self.cluster.now_ms < self._calm_until_ms
        is_cued = effects & LASTING and draw() * hit_count < self._rarity_zeal * self.moments.rollout_count
        for bit, chance in self._cue_chances.items():
            if effects & bit:
                self._effect_counts[bit] += 1 / CUE_SHARE
                is_cued = is_cued or (not is_calm and draw() < chance)
        if is_cued and self._cued is None:
            self._cued = board, self._random.choice(CUE_DELAYS)

    def _strike_if_cued(self) -> bool:
        """A strike comes after so many further messages, or when none is left. Returns whether the attack is over."""
        if self._cued is None:
            return False
        board, delay = self._cued
        if delay and self.cluster.queue:
            self._cued = board, delay - 1
        elif self.cluster.now_ms < self._until_ms:
            self._strike(board)
        else:
            self._focus = board
            return True
        return False

    # Faults and requests.

    def _act_at(self, moment: Moment, duration_ms: float) -> None:
        """A restart is likeliest where it loses something that few restarts have lost."""
        draw = self._random.random
        if moment.forgotten and self._may_restart and draw() < 0.1 + 2 / (3 + self._restart_counts[moment.forgotten]):
            self._restart_counts[moment.forgotten] += 1
            if draw() < 0.5:  # the others may first act on what it has told them
                self._links.drain()
            self.moments.restart(moment.focus)
        if duration_ms and draw() < 0.65:
            self._strike(moment.focus)
        if self._links.may_echo and draw() < 0.3:  # in this rare state, does any old message have a new effect?
            self._links.echo(moment.focus, WHOLE_PAST)

    def _make_outage(self) -> None:
        cluster, random = self.cluster, self._random
        if random.random() < 0.5:
            self._links.connect([board] for board in cluster.boards)
        for board in [*cluster.boards] * random.choice((0, 1, 3)):
            self._request(board)
        until_ms = cluster.now_ms + random.uniform(0.2, 1) * MAX_OUTAGE_MS
        while cluster.now_ms < until_ms:
            self._links.drain()
            cluster.advance()

    def _attack(self, duration_ms: float) -> None:
        """After that time, it stops at the next cue. The ending then begins in the middle of something."""
        cluster, random, timeout_ms = self.cluster, self._random, self._timeout_ms
        rates = self._change_rate, self._request_rate, self._echo_rate
        self._until_ms, drain_ms = cluster.now_ms + duration_ms, 0.0
        move_ms = cluster.now_ms + random.expovariate(sum(rates)) * timeout_ms
        self._total_timeouts += duration_ms / timeout_ms + 0.5
        is_over = not duration_ms or self._links.drain(self._strike_if_cued)
        while not is_over and cluster.now_ms < self._until_ms + timeout_ms:
            cluster.advance()
            while move_ms <= cluster.now_ms:
                move_ms += random.expovariate(sum(rates)) * timeout_ms
                move = random.choices((self._change_links, self._request, self._links.echo), rates)[0]
                move(self._focus if random.random() < 0.4 else random.choice(cluster.boards))
            if (cluster.queue or self._cued) and cluster.now_ms >= drain_ms:
                drain_ms = cluster.now_ms + self._lag_ms
                is_over = self._links.drain(self._strike_if_cued)

    def _strike(self, board: int) -> None:
        draw, choose, boards = self._random.random, self._random.choice, self.cluster.boards
        self._focus, self._calm_until_ms = board, self.cluster.now_ms + self._grace_ms
        if draw() < self._restart_share:
            for each in choose((boards, [board], [board], [board], [choose(boards)])):
                self.moments.restart(each)
        if draw() < 0.75:
            self._change_links(board)
        # What a board takes on behind a cut makes its state differ, and a request keeps the others at work.
        for _request in range(choose((0, 0, 0, 1, 2, 4))):
            self._request(board)
        if draw() < 0.3:
            self._request(choose(boards))
        if draw() < self._echo_share:
            self._links.echo(board)
        if draw() < 0.2:
            self._links.double_next_messages(board)
        self._cued = None

    def _change_links(self, board: int) -> None:
        random, boards = self._random, self.cluster.boards
        if not self._may_split:
            return
        others = random.sample([other for other in boards if other != board], len(boards) - 1)
        quorum = len(boards) // 2 + 1
        companion_count = max(0, random.choice((1, 1, quorum - 1, quorum - 1, quorum, len(boards))) - 1)
        self._links.connect([[board, *others[:companion_count]], others[companion_count:]])
        if "one_way" in self._links.allowed and random.random() < 0.2:
            self._links.hearers[random.choice(boards)] = frozenset(each for each in boards if random.random() < 0.5)

    def _request(self, board: int) -> None:
        """A new request, or now and then an earlier one again."""
        cluster, random, clients = self.cluster, self._random, self.cluster.clients
        if not self._mix:
            return
        request, is_crowded = None, len(clients.waiting) >= MAX_WAITING_CLIENTS
        repeaters = clients.latest if self._links.may_echo and not is_crowded else clients.waiting
        if repeaters and (is_crowded or random.random() < 0.15):
            request = clients.draw_repeat(random.choice(list(repeaters)), board)
        name = random.choices(list(self._mix), self._weights)[0]
        cluster.ask(request or clients.draw_request(name, board, len(cluster.boards), self._key_count, random))
