"""Makes rollouts: short runs of random faults, each from a fresh cluster or from a moment of the archives.

Each leaves some means out, and has its own rates. That is swarm testing (Groce et al., ISSTA 2012).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from random import Random
from typing import Any

from .archive import Archive
from .cluster import LASTING, Input, LeanCluster, Letter, Setting
from .endings import Ending
from .links import WHOLE_PAST, Links
from .relations import Relations
from .rules import QuickRules

FRESH_SHARE = 0.1  # of the rollouts
OUTAGE_SHARE = 0.02  # the same: they leave a split alone for seconds, so that boards give up or forget
LAST_RESTART_SHARE = 0.25  # the same: boards restart before the ending, which then shows what they have lost
MAX_OUTAGE_MS = 8000
MAX_HISTORY = 2000  # no moment of the archives comes after more inputs
MAX_WAITING_CLIENTS = 6
CUE_SHARE = 0.35  # of the sorts of effect, at which a rollout may strike


@dataclass(slots=True)
class Moment:
    """The state after the first `length` inputs of a trail. Most are never picked, so the boards are saved only then.

    saved: the cluster at this moment or an earlier one. focus: the board that has just done something rare.
    forgotten: what a restart of that board would lose of its last step; None until the moment is picked.
    """

    setting: Setting
    saved: tuple[Any, ...] | None
    trail: list[Input]
    length: int
    focus: int
    under_way: tuple[Letter, ...]
    links: tuple[Any, ...]
    peaks: tuple[tuple[int, ...], ...]
    forgotten: tuple[str, ...] | None = None


class Rollouts:
    """The maker of rollouts, with its archives.

    settings: from which a fresh cluster draws one. timeouts_ms: the same for the pace of each rollout.
    """

    def __init__(
        self, cluster: LeanCluster, settings: Sequence[Setting], timeouts_ms: Sequence[int], random: Random
    ) -> None:
        """Raises SuspicionError if the boards do not start."""
        self._settings, self._timeouts_ms, self._random = settings, timeouts_ms, random
        # The longest wait is usually the timeout that matters most, but its rollouts also take longest.
        self._timeout_weights = [(1 if rank else 4) / ms**0.5 for rank, ms in enumerate(timeouts_ms)]
        campaign = settings[0].campaign
        self.cluster = cluster
        cluster.begin(settings[0])
        self.rules, self._links, self.relations = QuickRules(cluster), Links(cluster, random), Relations(cluster)
        self.ending = Ending(cluster, self._links, self.rules, random)
        self._by_path, self._by_relations = Archive(random, self._take_moment), Archive(random, self._take_moment)
        self._count, self._total_timeouts, self._known_effects = 0, 0.0, 0
        self._minority_bit, self._late_bit = cluster.bits["is in a minority"], cluster.bits["the message is late"]
        self._cued: tuple[int, int] | None = None  # a board to strike at, and after how many further messages
        self._saved: tuple[Any, ...] | None = None  # the cluster from which this rollout has begun
        self._effect_counts: dict[int, float] = {}  # by bit: roughly how often it has occurred
        self._restart_counts = Counter[tuple[str, ...]]()  # by what the restart loses
        load = campaign.workload
        self._mix = dict(load.mix) if load.clients and load.operations_per_s else {}
        self._mix |= {"write": sum(self._mix.values()) or 1.0} if load.rumours_per_s else {}
        self._may_restart, self._may_split = {"reset", "cut"} <= self._links.allowed, "split" in self._links.allowed

    def roll_out(self) -> None:
        """Raises SuspicionError or BadLuckError."""
        cluster, random = self.cluster, self._random
        self._count += 1
        cluster.on_step = self._cued = None
        moment = random.choice((self._by_path, self._by_relations)).pick() if random.random() > FRESH_SHARE else None
        self._go_to(moment)
        self._draw_tactics()
        cluster.on_step = self._on_step
        if moment is not None:
            self._act_at(moment)
        if random.random() < OUTAGE_SHARE and self._may_split:
            self._make_outage()
        self._attack(self._timeout_ms * random.choice((0, 0, 1, 2, 4) if moment else (2, 4, 8)))
        self._cue_bits = 0
        if self._may_restart and random.random() < LAST_RESTART_SHARE:
            for board in cluster.boards:
                if random.random() < 0.6:
                    self._restart(board)
        self.ending.run(self._focus)

    # Moments.

    def _go_to(self, moment: Moment | None) -> None:
        cluster, links = self.cluster, self._links
        if moment is None:
            cluster.begin(self._random.choice(self._settings))
            links.held, self._focus, self._saved = (), 1, None
            links.connect([cluster.boards])
        else:
            self._restore(moment)
            cluster.queue.clear()
            cluster.queue.extend(moment.under_way)
            (links.hearers, links.minority, links.held), self._focus = moment.links, moment.focus
            self._saved = moment.saved
        self.relations.reset(moment.peaks if moment else None)
        self._paths: list[set[int]] = [set() for _ in cluster.nodes]
        self._size_bit = cluster.bits["boards", len(cluster.boards)]

    def _restore(self, moment: Moment) -> None:
        cluster = self.cluster
        if moment.saved is None:
            cluster.begin(moment.setting)
        else:
            cluster.restore(moment.saved)
        inputs = moment.trail[len(cluster.trail) : moment.length]
        if moment.forgotten is not None:
            cluster.replay(inputs)
            return
        cluster.replay(inputs[:-1])
        before = {name: repr(value) for name, value in self.relations.read_state(cluster.nodes[moment.focus]).items()}
        cluster.queue.clear()
        cluster.replay(inputs[-1:])
        # The moment was taken after one board's step, and that input may have made other boards take one too.
        moment.under_way = tuple(dict.fromkeys((*moment.under_way, *cluster.queue)))
        moment.forgotten = self.relations.list_forgotten(moment.focus, before)
        with suppress(Exception):  # boards that cannot be copied get here by a replay each time
            moment.saved = cluster.save()

    def _take_moment(self, board: int) -> Moment:
        cluster, links = self.cluster, self._links
        link_state, peaks = (links.hearers, links.minority, links.held), tuple(self.relations.peaks)
        length, under_way = len(cluster.trail), tuple(cluster.queue)
        return Moment(cluster.setting, self._saved, cluster.trail, length, board, under_way, link_state, peaks)

    def _on_step(self, board: int, path: int, effects: int) -> None:
        cluster = self.cluster
        if (length := len(cluster.trail)) < MAX_HISTORY:
            context = effects | self._size_bit | (board in self._links.minority and self._minority_bit)
            last = cluster.trail[-1]
            path |= context | (type(last) is tuple and last[4] != cluster.now_ms and self._late_bit)
            # Most steps only repeat what a board has just done, such as heartbeats.
            is_new = path not in self._paths[board]
            if is_new:
                self._paths[board].add(path)
                self._by_path.note_step(board, path, self._count, length)
            if effects & LASTING or (effects and is_new):
                self._by_relations.note_step(board, context | self.relations.describe(board), self._count, length)
        if new_effects := effects & ~self._known_effects:
            self._effect_counts |= {bit: 1.0 for bit in cluster.bits.values() if bit & new_effects}
            self._known_effects |= effects
        if effects & self._cue_bits:
            for bit, chance in self._cue_chances.items():
                if effects & bit:
                    self._effect_counts[bit] += 1 / CUE_SHARE
                    if self._cued is None and self._random.random() < chance:
                        self._cued = board, self._random.choice((0, 0, 0, 1, 2, 4, 8))

    # Faults and requests.

    def _draw_tactics(self) -> None:
        """Rates are per timeout."""
        random, choose, links = self._random, self._random.choice, self._links
        self._timeout_ms = random.choices(self._timeouts_ms, self._timeout_weights)[0]
        # A cue is a sort of effect. The rarer it is, the likelier is a strike at the board that shows it.
        zeal = choose((0.2, 0.5, 1, 2))
        cues = [bit for bit in self._effect_counts if random.random() < CUE_SHARE]
        self._cue_chances = {bit: min(0.9, zeal * self._total_timeouts / self._effect_counts[bit]) for bit in cues}
        self._cue_bits = sum(cues)
        self._change_rate, self._request_rate = choose((0.15, 0.3, 0.6)), choose((0.3, 1, 1, 3, 8))
        self._echo_rate = links.may_echo * choose((0, 0, 0.5, 2))
        self._echo_share = links.may_echo * choose((0, 0.3, 0.8))  # of the strikes, like the next
        self._restart_share = self._may_restart * choose((0, 0, 0.1, 0.4))
        self._lag_ms = ("hold" in links.allowed) * choose((0, 0, 0, 0.1, 0.3)) * self._timeout_ms
        links.draw_noise(self.cluster.nodes[1].protocols[-1].kinds)
        all_keys = self.cluster.setting.campaign.workload.keys
        self._key_count = min(all_keys, choose((1, 1, 2, all_keys)))
        self._weights = [weight * choose((0.25, 1, 1, 4)) for weight in self._mix.values()]
        self.ending.timeout_ms, self.ending.key_count = self._timeout_ms, self._key_count

    def _act_at(self, moment: Moment) -> None:
        """A restart is likeliest where it loses something that few restarts have lost."""
        draw = self._random.random
        if moment.forgotten and self._may_restart and draw() < 0.1 + 2 / (3 + self._restart_counts[moment.forgotten]):
            self._restart_counts[moment.forgotten] += 1
            if draw() < 0.5:  # the others may first act on what it has told them
                self._cued = None
                self._links.drain()
            self._restart(moment.focus)
        if draw() < 0.5:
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

    def _strike(self, board: int) -> None:
        draw, self._focus = self._random.random, board
        if draw() < self._restart_share:
            boards = self.cluster.boards
            for each in self._random.choice((boards, [board], [board], [board], [self._random.choice(boards)])):
                self._restart(each)
        if draw() < 0.75:
            self._change_links(board)
        if draw() < 0.3:
            self._request(board)
        if draw() < self._echo_share:
            self._links.echo(board)
        if draw() < 0.2:
            self._links.double_next_messages(board)
        self._cued = None

    def _restart(self, board: int) -> None:
        """What a board has lost, and how it stood before, may make the restart rare."""
        cluster, relations = self.cluster, self.relations
        bits, before = relations.describe(board), relations.read_state(cluster.nodes[board])
        cluster.restart(board)
        lost_names = relations.list_lost(before, relations.read_state(cluster.nodes[board]))
        if lost_names and len(cluster.trail) < MAX_HISTORY:
            bits |= sum(cluster.bits[name, "is lost"] for name in lost_names) | self._size_bit
            self._by_relations.note_step(board, bits, self._count, len(cluster.trail))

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
        if repeaters and random.random() < (0.8 if is_crowded else 0.15):
            request = clients.draw_repeat(random.choice(list(repeaters)), board)
        name = random.choices(list(self._mix), self._weights)[0]
        cluster.ask(request or clients.draw_request(name, board, len(cluster.boards), self._key_count, random))
