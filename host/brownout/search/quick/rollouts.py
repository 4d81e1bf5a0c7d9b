"""Makes rollouts: short runs of random faults, each from a fresh cluster or from a rare moment of an earlier one.

Each leaves some means out, and has its own rates. That is swarm testing (Groce et al., ISSTA 2012). chances.py has
all probabilities.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from random import Random

from ...history.types import Operation
from . import chances
from .cluster import LASTING, LeanCluster, Setting
from .endings import Ending
from .large import LargeStates
from .links import WHOLE_PAST, Links
from .moments import Moment, Moments
from .relations import Relations
from .relay import Relay
from .rules import QuickRules

MAX_OUTAGE_MS = 8000
MAX_WAITING_CLIENTS = 6
MAX_PICKS = 4


class Rollouts:
    """The maker of rollouts.

    settings: from which a fresh cluster draws one. timeouts_ms: the same for the pace of each, the longest first.
    """

    def __init__(
        self, cluster: LeanCluster, settings: Sequence[Setting], timeouts_ms: Sequence[int], random: Random
    ) -> None:
        """Raises SuspicionError if the boards do not start."""
        self.cluster, self._settings, self._timeouts_ms, self._random = cluster, settings, timeouts_ms, random
        self._timeout_weights = [1 / ms**chances.TIMEOUT_COST_EXPONENT for ms in timeouts_ms]
        self._timeout_weights[0] *= chances.LONGEST_TIMEOUT_WEIGHT
        cluster.begin(settings[0])
        self.rules, self._links, self.relations = QuickRules(cluster), Links(cluster, random), Relations(cluster)
        self.ending = Ending(cluster, self._links, self.rules, random)
        self.moments = Moments(cluster, self._links, self.relations, random)
        self.large = LargeStates(cluster, self._links, self.moments, random)
        self._relay = Relay(cluster, self._links, self.moments, random, self._request)
        self.large_from_step = math.inf  # no state is made large before the cluster has taken so many steps
        self._large_step_count = 0
        self._step_counts = Counter[int]()  # by the number of boards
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
        first_step = self.cluster.executed_call_count
        is_relay = bool(self._mix) and not self._next_moments and self._relay.is_due
        try:
            self.cluster.on_step = self._cued = None
            if is_relay:
                self._run_relay()
            else:
                self._run_attack()
            self._run_ending()
        finally:
            step_count = self.cluster.executed_call_count - first_step
            self._step_counts[len(self.cluster.boards)] += step_count
            if is_relay:
                self._relay.step_count += step_count
            if self.moments.scale.key_count:
                self._large_step_count += step_count

    @property
    def _can_afford_large_state(self) -> bool:
        step_count = self.cluster.executed_call_count - self.large_from_step
        return self._large_step_count < chances.LARGE_STEPS_SHARE * step_count

    def _run_relay(self) -> None:
        self._begin_afresh()
        self._draw_tactics()
        self._cue_bits = 0
        self.cluster.on_step = self._on_step
        self._focus = self._relay.run(self._timeout_ms, may_restart=self._may_restart)

    def _run_attack(self) -> None:
        cluster, random = self.cluster, self._random
        moment = self._begin()
        self._draw_tactics()
        cluster.on_step = self._on_step
        duration_ms = self._timeout_ms * random.choice(
            chances.TIMEOUTS_FROM_MOMENT if moment else chances.TIMEOUTS_FROM_FRESH
        )
        if moment is not None:
            self._act_at(moment, duration_ms)
        elif self._can_afford_large_state:
            duration_ms = self._timeout_ms * random.choice(chances.LARGE_ATTACK_TIMEOUTS)
            self._make_large_state()
        if self._may_split and random.random() < chances.OUTAGE:
            self._make_outage()
        self._attack(duration_ms)

    def _run_ending(self) -> None:
        """Some boards may restart first. The ending then shows what they have lost."""
        cluster, random = self.cluster, self._random
        self._cue_bits = 0
        if self._may_split and random.random() < chances.TWO_QUORUMS:
            self._end_with_two_quorums()
            return
        restart_chance = chances.RESTARTS_AT_END_DAMAGED if self.moments.has_seen_damage else chances.RESTARTS_AT_END
        if self._may_restart and random.random() < restart_chance:
            for board in cluster.boards:
                if random.random() < chances.BOARD_RESTARTS_AT_END:
                    self.moments.restart(board)
        boards = self._rank_boards()
        self.ending.run(boards, chances.BARE_QUORUM_DAMAGED if any(self.relations.damage) else chances.BARE_QUORUM)

    def _end_with_two_quorums(self) -> None:
        """One bare quorum serves clients, and then another. All depends on what the board that is in both remembers."""
        random, boards = self._random, self.cluster.boards
        witness = self._focus if random.random() < chances.WITNESS_IS_FOCUS else random.choice(boards)
        others = random.sample([board for board in boards if board != witness], len(boards) - 1)
        if not self.ending.run([witness, *others], quorum_share=1):
            return

        # The witness is alone while it gets its reasons to forget, so that nobody can remind it.
        self._links.connect([[witness], others])
        if self._links.may_echo and random.random() < chances.WHOLE_PAST_AT_WITNESS:
            self._links.echo(witness, WHOLE_PAST)
        if self._may_restart and random.random() < chances.WITNESS_RESTARTS:
            self.moments.restart(witness)
        self.ending.run([witness, *reversed(others)], quorum_share=1)

    def _choose_board_count(self) -> int:
        """Each size of cluster gets as many steps per board. The larger has more rare moments, and would get all."""
        board_counts = (setting.campaign.boards for setting in self._settings)
        return min(board_counts, key=lambda count: self._step_counts[count] / count)

    def _begin(self) -> Moment | None:
        if not self._next_moments and self._random.random() > chances.FRESH_CLUSTER:
            self._next_moments = [self._pick_affordable_moment()] * chances.ROLLOUTS_PER_MOMENT
        moment = self._next_moments.pop() if self._next_moments else None
        if moment is None:
            self._begin_afresh()
        else:
            self.moments.begin_at(moment)
            self._focus = moment.focus
        return moment

    def _begin_afresh(self) -> None:
        board_count = self._choose_board_count()
        settings = [setting for setting in self._settings if setting.campaign.boards == board_count]
        self.moments.begin_afresh(self._random.choice(settings))
        self._focus = 1

    def _pick_affordable_moment(self) -> Moment | None:
        for _try in range(MAX_PICKS):
            moment = self.moments.pick(self._choose_board_count())
            if moment is None or not moment.scale.key_count or self._can_afford_large_state:
                return moment
        return None

    def _make_large_state(self) -> None:
        """The links are calm meanwhile. The attack then meets the boards as they catch up."""
        self._links.calm_down()
        self._focus = self.large.grow(self._timeout_ms, may_split=self._may_split, may_restart=self._may_restart)
        self._cued = None
        self._links.draw_noise()
        self._key_count = self.ending.key_count = self.moments.scale.key_count

    def _draw_tactics(self) -> None:
        """Rates are per timeout, and shares are of the strikes."""
        random, choose, links = self._random, self._random.choice, self._links
        self._timeout_ms = random.choices(self._timeouts_ms, self._timeout_weights)[0]
        # A cue is a sort of effect, or a rare step. The rarer it is, the likelier is a strike at its board.
        zeal = choose(chances.EFFECT_ZEALS)
        self._rarity_zeal = choose(chances.RARE_STEP_ZEALS)
        cues = [bit for bit in self._effect_counts if random.random() < chances.EFFECT_IS_CUE]
        self._cue_chances = {
            bit: min(chances.STRIKE_AT_MOST, zeal * self._total_timeouts / self._effect_counts[bit]) for bit in cues
        }
        self._cue_bits = sum(cues)
        self._grace_ms = choose(chances.GRACE_TIMEOUTS) * self._timeout_ms
        self._calm_until_ms = 0.0
        self._change_rate = choose(chances.LINK_CHANGE_RATES)
        self._request_rate = choose(chances.REQUEST_RATES)
        self._echo_rate = links.may_echo * choose(chances.ECHO_RATES)
        self._echo_share = links.may_echo * choose(chances.ECHOES_IN_STRIKE)
        restart_shares = chances.RESTARTS_AFTER_DAMAGE if self.moments.has_seen_damage else chances.RESTARTS_IN_STRIKE
        self._restart_share = self._may_restart * choose(restart_shares)
        self._lag_ms = ("hold" in links.allowed) * choose(chances.LAG_TIMEOUTS) * self._timeout_ms
        links.draw_noise()
        all_keys = self.moments.scale.key_count or self.cluster.setting.campaign.workload.keys
        self._key_count = min(all_keys, choose((*chances.FEW_KEY_COUNTS, all_keys)))
        self._weights = [weight * choose(chances.OPERATION_WEIGHTS) for weight in self._mix.values()]
        self.ending.timeout_ms, self.ending.key_count = self._timeout_ms, self._key_count

    def _rank_boards(self) -> list[int]:
        """The first are to form a quorum. It mostly has a damaged board, and lacks one that is ahead or active."""
        random, relations = self._random, self.relations
        boards = random.sample(self.cluster.boards, len(self.cluster.boards))
        if random.random() < chances.QUORUM_FROM_MAJORITY:
            boards.sort(key=lambda board: board in self._links.minority)
        if random.random() < chances.QUORUM_FROM_LAGGARDS:
            boards.sort(key=relations.count_leads)
        if random.random() < chances.QUORUM_WITHOUT_FOCUS:
            boards.sort(key=lambda board: board == self._focus)
        if random.random() < chances.QUORUM_WITH_DAMAGED:
            boards.sort(key=lambda board: not relations.damage[board - 1])
        return boards

    # Cues.

    def _on_step(self, board: int, path: int, effects: int) -> None:
        hit_count = self.moments.note_step(board, path, effects)
        if effects & LASTING:
            self._relay.note_lasting_step(board)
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
                self._effect_counts[bit] += 1 / chances.EFFECT_IS_CUE
                is_cued = is_cued or (not is_calm and draw() < chance)
        if is_cued and self._cued is None:
            self._cued = board, self._random.choice(chances.CUE_DELAYS)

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
        restart_chance = chances.RESTART_AT_MOMENT + 2 / (3 + self._restart_counts[moment.forgotten or ()])
        if moment.forgotten and self._may_restart and draw() < restart_chance:
            self._restart_counts[moment.forgotten] += 1
            if draw() < chances.DRAIN_BEFORE_RESTART:
                self._links.drain()
            self.moments.restart(moment.focus)
        if duration_ms and draw() < chances.STRIKE_AT_MOMENT:
            self._strike(moment.focus)
        if self._links.may_echo and draw() < chances.WHOLE_PAST_AT_MOMENT:
            self._links.echo(moment.focus, WHOLE_PAST)

    def _make_outage(self) -> None:
        cluster, random = self.cluster, self._random
        if random.random() < chances.OUTAGE_PARTS_ALL:
            self._links.connect([board] for board in cluster.boards)
        for board in [*cluster.boards] * random.choice(chances.OUTAGE_REQUESTS):
            self._request(board)
        until_ms = cluster.now_ms + random.uniform(*chances.OUTAGE_LENGTHS) * MAX_OUTAGE_MS
        while cluster.now_ms < until_ms:
            self._links.drain()
            cluster.advance()

    def _attack(self, duration_ms: float) -> None:
        """After that time, it stops at the next cue. The ending then begins in the middle of something."""
        cluster, random, timeout_ms = self.cluster, self._random, self._timeout_ms
        rates = self._change_rate, self._request_rate, self._echo_rate
        self._until_ms, drain_ms = cluster.now_ms + duration_ms, 0.0
        move_ms = cluster.now_ms + random.expovariate(sum(rates)) * timeout_ms
        self._total_timeouts += duration_ms / timeout_ms + chances.ENDING_TIMEOUTS
        is_over = not duration_ms or self._links.drain(self._strike_if_cued)
        while not is_over and cluster.now_ms < self._until_ms + timeout_ms:
            cluster.advance()
            while move_ms <= cluster.now_ms:
                move_ms += random.expovariate(sum(rates)) * timeout_ms
                move = random.choices((self._change_links, self._request, self._links.echo), rates)[0]
                move(self._focus if random.random() < chances.MOVE_AT_FOCUS else random.choice(cluster.boards))
            if (cluster.queue or self._cued) and cluster.now_ms >= drain_ms:
                drain_ms = cluster.now_ms + self._lag_ms
                is_over = self._links.drain(self._strike_if_cued)

    def _strike(self, board: int) -> None:
        draw, choose, boards = self._random.random, self._random.choice, self.cluster.boards
        self._focus, self._calm_until_ms = board, self.cluster.now_ms + self._grace_ms
        if draw() < self._restart_share:
            for each in choose((boards, [board], [board], [board], [choose(boards)])):
                self.moments.restart(each)
        if draw() < chances.LINK_CHANGE_IN_STRIKE:
            self._change_links(board)
        # What a board takes on behind a cut makes its state differ, and a request keeps the others at work.
        for _request in range(choose(chances.REQUESTS_IN_STRIKE)):
            self._request(board)
        if draw() < chances.REQUEST_ELSEWHERE:
            self._request(choose(boards))
        if draw() < self._echo_share:
            self._links.echo(board)
        if draw() < chances.DOUBLES_IN_STRIKE:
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
        if "one_way" in self._links.allowed and random.random() < chances.ONE_WAY_LINKS:
            hearers = frozenset(each for each in boards if random.random() < chances.HEARS_ONE_WAY)
            self._links.hearers[random.choice(boards)] = hearers

    def _request(self, board: int) -> None:
        """A new request, or now and then an earlier one again."""
        if not self._mix:
            return
        earlier = self._choose_earlier_operation()
        if earlier is not None and (repeat := self.cluster.clients.repeat(earlier, board)):
            self.cluster.ask(repeat)
        else:
            (name,) = self._random.choices(list(self._mix), self._weights)
            self.large.ask(name, board, self._key_count)

    def _choose_earlier_operation(self) -> Operation | None:
        """A client repeats a request that has no answer yet. Any other comes again only as a late copy."""
        random, clients = self._random, self.cluster.clients
        is_crowded = len(clients.waiting) >= MAX_WAITING_CLIENTS
        has_copies = self._links.may_echo and not is_crowded
        repeaters = clients.latest if has_copies else clients.waiting
        if repeaters and (is_crowded or random.random() < chances.LAST_REQUEST_AGAIN):
            return clients.find_last_operation(random.choice(list(repeaters)))
        if has_copies and clients.operations and random.random() < chances.OLD_REQUEST_AGAIN:
            return random.choice(clients.operations)
        return None
